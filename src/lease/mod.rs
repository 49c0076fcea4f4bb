//! Leases, as far as members agree on them: which exist and for how long each was granted. And the
//! order in which they end, for whoever has a clock.
//!
//! | file | what |
//! |---|---|
//! | `by_id.rs` | values by lease id, for millions of them |
//! | `deadlines.rs` | which lease ends when |
//!
//! **Promises**: a lease costs 16 bytes and some tenths; a copy of all of them costs next to nothing and
//! stays as it is. **Never** a clock, and never keys: those belong to the records
//! ([`crate::mvcc::Mvcc::attached_keys`]).

mod by_id;
mod deadlines;

pub use by_id::ById;
pub use deadlines::Deadlines;

use bytes::Bytes;
use prost::Message;
use quorate_proto::leasepb;

/// Leases that came or went, kept for whoever follows them; beyond it, all are to be looked at anew.
const NEWS_MAX: usize = 1 << 20;

/// TTL beyond which none is granted, seconds (L1).
pub const TTL_MAX: i64 = 9_000_000_000;

/// A lease as the log made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// As granted, seconds.
    pub ttl: i64,
    /// What a checkpoint has left of it, seconds; 0: there was none since the last renewal.
    pub remaining: i64,
}

impl Lease {
    /// What a new leader starts it again at, seconds (L9).
    pub fn left(&self) -> i64 {
        if self.remaining > 0 { self.remaining } else { self.ttl }
    }

    /// As etcd's bucket `lease` has it: key and value.
    pub fn to_row(self, id: i64) -> (Bytes, Bytes) {
        let Lease { ttl, remaining } = self;
        let value = leasepb::Lease { id, ttl, remaining_ttl: remaining }.encode_to_vec();
        (Bytes::copy_from_slice(&id.to_be_bytes()), value.into())
    }

    /// `None`: bytes that no lease would be written as.
    pub fn of_row(key: &[u8], value: &[u8]) -> Option<(i64, Lease)> {
        let row = leasepb::Lease::decode(value).ok()?;
        // Three numbers with their tags; a million rows are read at a start.
        let mut own = [0; 33];
        row.encode(&mut &mut own[..]).ok()?;
        let is_own = row.id != 0 && key == row.id.to_be_bytes() && *value == own[..row.encoded_len()];
        is_own.then_some((row.id, Lease { ttl: row.ttl, remaining: row.remaining_ttl }))
    }
}

/// Every lease at one moment.
#[derive(Clone, Debug, Default)]
pub struct Table {
    ttls: ById<i64>,
    /// Of those that have a checkpoint.
    remaining: ById<i64>,
}

impl Table {
    pub fn len(&self) -> usize {
        self.ttls.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ttls.is_empty()
    }

    pub fn get(&self, id: i64) -> Option<Lease> {
        let ttl = *self.ttls.get(id)?;
        Some(Lease { ttl, remaining: self.remaining.get(id).copied().unwrap_or(0) })
    }

    /// From an id on, in the order of their bytes.
    pub fn from(&self, id: i64) -> impl Iterator<Item = (i64, Lease)> {
        let lease = |id, ttl| Lease { ttl, remaining: self.remaining.get(id).copied().unwrap_or(0) };
        self.ttls.from(id).map(move |(id, ttl)| (id, lease(id, *ttl)))
    }

    pub fn iter(&self) -> impl Iterator<Item = (i64, Lease)> {
        self.from(0)
    }

    fn set(&mut self, id: i64, lease: Lease) {
        assert!(id != 0, "0 is no lease");
        self.ttls.insert(id, lease.ttl);
        self.set_remaining(id, lease.remaining);
    }

    fn set_remaining(&mut self, id: i64, remaining: i64) {
        if remaining != 0 {
            self.remaining.insert(id, remaining);
        } else if !self.remaining.is_empty() {
            self.remaining.remove(id);
        }
    }

    fn remove(&mut self, id: i64) -> bool {
        self.set_remaining(id, 0);
        self.ttls.remove(id).is_some()
    }
}

/// Why a lease was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotGranted {
    #[error("lease already exists")]
    Exists,
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// Id 0, which stands for none.
    #[error("requested lease not found")]
    NoId,
}

/// The leases of the state machine, with what changed since it was last asked.
#[derive(Debug, Default)]
pub struct Leases {
    table: Table,
    /// Ids whose rows are to be written, as often as they changed.
    unsaved: Vec<i64>,
    /// Ids of leases that were granted or revoked; `None`: nobody follows, or they were too many.
    news: Option<Vec<i64>>,
    /// Taken from a store, oldest first, and not in the table yet.
    loose: Vec<(i64, Option<Lease>)>,
}

impl Leases {
    pub fn table(&self) -> &Table {
        assert!(self.loose.is_empty(), "nobody asks while a store is opened");
        &self.table
    }

    /// TTL and id are the proposer's: both mean the same to every member.
    pub fn grant(&mut self, id: i64, ttl: i64) -> Result<(), NotGranted> {
        if id == 0 {
            return Err(NotGranted::NoId);
        }
        if ttl > TTL_MAX {
            return Err(NotGranted::TtlTooLarge);
        }
        if self.table.ttls.get(id).is_some() {
            return Err(NotGranted::Exists);
        }
        self.table.set(id, Lease { ttl, remaining: 0 });
        self.changed(id);
        Ok(())
    }

    /// `false`: there is none.
    pub fn revoke(&mut self, id: i64) -> bool {
        let there = self.table.remove(id);
        if there {
            self.changed(id);
        }
        there
    }

    /// Notes how much is left of a lease; 0: all of it again. One that is gone stays so.
    pub fn checkpoint(&mut self, id: i64, remaining: i64) {
        if self.table.ttls.get(id).is_some() {
            self.table.set_remaining(id, remaining);
            self.unsaved.push(id);
        }
    }

    fn changed(&mut self, id: i64) {
        self.unsaved.push(id);
        if let Some(news) = &mut self.news {
            news.push(id);
            if news.len() > NEWS_MAX {
                crate::reached!("too much news of leases");
                self.news = None;
            }
        }
    }

    /// Takes a lease from a store; [`Leases::end_loading`] comes behind the last one.
    pub fn load(&mut self, id: i64, lease: Option<Lease>) {
        self.loose.push((id, lease));
    }

    /// Takes in what was loaded by id: in the order in which a million leases came they would find no leaf
    /// in the processor's cache, and move half of each.
    pub fn end_loading(&mut self) {
        let mut loose = std::mem::take(&mut self.loose);
        // What was said last of an id counts.
        loose.sort_by_key(|(id, _)| *id as u64);
        for (id, lease) in loose {
            match lease {
                Some(lease) => self.table.set(id, lease),
                None => drop(self.table.remove(id)),
            }
        }
    }

    /// Ids that changed since the last call, ascending, each with what it is now.
    pub fn take_unsaved(&mut self) -> Vec<(i64, Option<Lease>)> {
        let mut ids = std::mem::take(&mut self.unsaved);
        ids.sort_unstable();
        ids.dedup();
        ids.into_iter().map(|id| (id, self.table.get(id))).collect()
    }

    /// From now on what is granted and revoked is kept for [`Leases::take_news`].
    pub fn follow(&mut self) -> Table {
        self.news = Some(Vec::new());
        self.table.clone()
    }

    pub fn unfollow(&mut self) {
        self.news = None;
    }

    /// Leases granted or revoked since the last call, in that order, an id as often as it happened;
    /// `None`: not all is known, [`Leases::follow`] again.
    pub fn take_news(&mut self) -> Option<Vec<i64>> {
        self.news.as_mut().map(std::mem::take)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changes_is_told_once() {
        let mut leases = Leases::default();
        assert_eq!(leases.grant(7, 10), Ok(()));
        assert_eq!(leases.take_news(), None, "nobody followed");
        assert_eq!(leases.follow().len(), 1);
        assert_eq!(leases.grant(7, 10), Err(NotGranted::Exists));
        assert_eq!(leases.grant(0, 10), Err(NotGranted::NoId));
        assert_eq!(leases.grant(8, TTL_MAX + 1), Err(NotGranted::TtlTooLarge));
        assert_eq!(leases.grant(-8, TTL_MAX), Ok(()));
        leases.checkpoint(7, 4);
        leases.checkpoint(9, 4);
        assert!(leases.revoke(-8) && !leases.revoke(-8));
        assert_eq!(leases.take_news(), Some(vec![-8, -8]));
        let seven = Lease { ttl: 10, remaining: 4 };
        assert_eq!(leases.take_unsaved(), [(-8, None), (7, Some(seven))]);
        assert!(leases.take_unsaved().is_empty());
        assert_eq!((seven.left(), leases.table().get(7)), (4, Some(seven)));
        leases.checkpoint(7, 0);
        assert_eq!(leases.table().get(7).unwrap().left(), 10);
        leases.unfollow();
        assert_eq!(leases.take_news(), None);
    }

    #[test]
    fn rows_are_etcds() {
        let lease = Lease { ttl: 60, remaining: 0 };
        let (key, value) = lease.to_row(0x1234);
        assert_eq!(&key[..], [0, 0, 0, 0, 0, 0, 0x12, 0x34]);
        assert_eq!(&value[..], [8, 0xb4, 0x24, 16, 60]);
        assert_eq!(Lease::of_row(&key, &value), Some((0x1234, lease)));
        // Another lease's key, bytes behind it, and nothing at all.
        for (key, value) in [(&[7; 8][..], &value[..]), (&key, &[8, 0xb4, 0x24, 16, 60, 16, 60]), (&key, &[])]
        {
            assert_eq!(Lease::of_row(key, value), None);
        }
    }
}
