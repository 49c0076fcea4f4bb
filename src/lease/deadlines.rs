//! Which lease ends when, in a time that is handed in.
//!
//! **Promises**: a renewal is one look-up; the next one that ends is found in O(log n). Memory: 16 bytes
//! and some tenths for the time, as much for the order, where ids in a row (as a member chooses them) share a
//! place. **Never** a clock, and never ends anything: it tells.

use super::ById;
use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    time::Duration,
};

/// Places in the order beyond twice what is needed, before it is made anew.
const STALE_MIN: usize = 1_024;

/// Ids that differ in their last four bits alone are a row; this is its first one.
fn row(id: i64) -> i64 {
    id & !15
}

/// Nanoseconds, which reach for 584 years.
type Nanos = u64;

fn nanos(time: Duration) -> Nanos {
    time.as_nanos().try_into().unwrap_or(Nanos::MAX)
}

#[derive(Debug, Default)]
pub struct Deadlines {
    /// When each ends.
    ends: ById<Nanos>,
    /// A time at or before the first end of each row, and perhaps others: a renewal only moves the end, and
    /// a row that comes up too early goes back.
    order: BinaryHeap<Reverse<(Nanos, i64)>>,
    /// Told as ended, and neither removed nor given back: the order does not speak for them.
    told: BTreeSet<i64>,
}

impl Deadlines {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn end(&self, id: i64) -> Option<Duration> {
        self.ends.get(id).copied().map(Duration::from_nanos)
    }

    /// Every lease with its end.
    pub fn iter(&self) -> impl Iterator<Item = (i64, Duration)> {
        self.ends.iter().map(|(id, end)| (id, Duration::from_nanos(*end)))
    }

    /// The lease ends then, whatever was said before.
    pub fn set(&mut self, id: i64, end: Duration) {
        let end = nanos(end);
        let before = self.ends.insert(id, end);
        let was_told = self.told.remove(&id);
        let lacks_place = was_told || before.is_none_or(|before| end < before);
        if lacks_place && !self.untold(row(id)).any(|(sooner, other)| other != id && sooner <= end) {
            self.order.push(Reverse((end, row(id))));
            if self.order.len() > 2 * self.ends.len() + STALE_MIN {
                let rows: BTreeSet<i64> = self.ends.iter().map(|(id, _)| row(id)).collect();
                let place = |row| Some(Reverse((self.untold(row).min()?.0, row)));
                self.order = rows.into_iter().filter_map(place).collect();
            }
        }
    }

    /// End and id of those in a row that the order speaks for.
    fn untold(&self, first: i64) -> impl Iterator<Item = (Nanos, i64)> {
        let all = self.ends.from(first).take_while(move |(id, _)| row(*id) == first);
        all.filter(|(id, _)| !self.told.contains(id)).map(|(id, end)| (*end, id))
    }

    pub fn remove(&mut self, id: i64) {
        self.ends.remove(id);
        self.told.remove(&id);
    }

    /// Up to `most` leases that have ended by `now`, the first one first. Each is to be removed, or given
    /// back with [`Deadlines::tell_again`]: until then it may not be told again.
    pub fn take_ended(&mut self, now: Duration, most: usize) -> Vec<i64> {
        let (now, mut ended) = (nanos(now), Vec::new());
        while ended.len() < most
            && let Some(place @ Reverse((at, row))) = self.order.peek().copied()
            && at <= now
        {
            // Places of one row meet at its first end, and become one.
            while self.order.peek() == Some(&place) {
                self.order.pop();
            }
            let Some((end, id)) = self.untold(row).min() else { continue };
            if end <= at {
                self.told.insert(id);
                ended.push(id);
            }
            self.order.push(Reverse((end, row)));
        }
        ended
    }

    /// Gives back a lease that was told as ended, and was renewed or is still there.
    pub fn tell_again(&mut self, id: i64) {
        if let Some(end) = self.end(id) {
            self.set(id, end);
        }
    }

    /// How many have ended by `now` and are still there. Looks at all.
    pub fn count_ended(&self, now: Duration) -> usize {
        let now = nanos(now);
        self.ends.iter().filter(|(_, end)| **end <= now).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_renewed_lease_ends_later_and_a_shorter_one_earlier() {
        let mut deadlines = Deadlines::default();
        for id in 1..4 {
            deadlines.set(id, seconds(id as u64));
        }
        deadlines.set(1, seconds(9));
        deadlines.remove(2);
        assert_eq!(deadlines.take_ended(seconds(5), 9), [3]);
        assert!(deadlines.take_ended(seconds(5), 9).is_empty());
        deadlines.tell_again(3);
        deadlines.set(1, seconds(2));
        assert_eq!(deadlines.take_ended(seconds(5), 1), [1]);
        assert_eq!(deadlines.take_ended(seconds(5), 9), [3]);
        assert_eq!(deadlines.count_ended(seconds(2)), 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, cases: 100, ..Default::default() })]

        /// Granted, renewed, revoked and granted anew in any order: each is told once when it has ended.
        #[test]
        fn none_is_told_early_or_forgotten(
            steps in prop::collection::vec((0..4_u8, -20..20_i64, 1..30_u64), 1..2_000),
        ) {
            let mut deadlines = Deadlines::default();
            let mut model = BTreeMap::new();
            let mut now = 0;
            for (kind, id, time) in steps {
                match kind {
                    0 | 1 => {
                        deadlines.set(id, seconds(now + time));
                        model.insert(id, now + time);
                    }
                    2 => {
                        deadlines.remove(id);
                        model.remove(&id);
                    }
                    _ => {
                        now += time / 4;
                        let mut told = deadlines.take_ended(seconds(now), usize::MAX);
                        told.sort_unstable();
                        let ended: Vec<i64> =
                            model.iter().filter(|(_, end)| **end <= now).map(|(id, _)| *id).collect();
                        prop_assert_eq!(&told, &ended);
                        for id in ended {
                            if (id + time as i64) % 3 == 0 {
                                deadlines.tell_again(id);
                                continue;
                            }
                            deadlines.remove(id);
                            model.remove(&id);
                        }
                    }
                }
                prop_assert!(deadlines.order.len() <= 2 * deadlines.len() + STALE_MIN + 1);
            }
        }
    }
}
