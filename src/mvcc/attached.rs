//! Which lease each live key is attached to, and which keys a lease has: what the newest records name.
//!
//! Derived from the records, like the index, and read where a record's page would have to be fetched
//! otherwise. **Promises**: memory for keys with a lease only, about twice the key and thirty bytes; the
//! same however the store was opened; both directions say the same.
//! **Never** knows whether a lease exists: see [`super::Outside`].

use super::{
    keys::Keys,
    tree::{Counts, Tree},
};
use bytes::Bytes;
use std::ops::Bound;

/// Bytes of a lease's id before each of its keys.
const ID_BYTES: usize = 8;
/// Keys that are put into their places together.
const RUN_KEYS: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Attached {
    /// Key → its lease.
    leases: Tree<Lease>,
    /// Lease (big-endian) and key together, so that the keys of one lease are a range.
    keys: Tree<()>,
    /// A checkpoint is being loaded: `keys` waits for the end of that.
    is_loading: bool,
}

#[derive(Debug)]
struct Lease(i64);

/// Nobody asks how many there are in a range.
impl Counts for Lease {
    fn counts(&self) -> bool {
        false
    }
}

impl Counts for () {
    fn counts(&self) -> bool {
        false
    }
}

fn together(lease: i64, key: &[u8]) -> Vec<u8> {
    [&lease.to_be_bytes()[..], key].concat()
}

impl Attached {
    /// 0: the key has none, or is not live.
    pub fn lease(&self, key: &[u8]) -> i64 {
        self.leases.get(key).map_or(0, |lease| lease.0)
    }

    /// Up to `keys_max` keys of a lease in order, from `from` on.
    pub fn keys(&self, lease: i64, from: &[u8], keys_max: usize) -> Vec<Bytes> {
        let first = together(lease, from);
        // Ids ascend as their bytes do; behind the last one comes nothing.
        let next = (lease as u64).checked_add(1).map(u64::to_be_bytes);
        let end = next.as_ref().map_or(Bound::Unbounded, |next| Bound::Excluded(&next[..]));
        let keys = self.keys.range((Bound::Included(&first[..]), end)).take(keys_max);
        keys.map(|(both, ())| Bytes::copy_from_slice(&both[ID_BYTES..])).collect()
    }

    /// The first key from `from` on that has a lease.
    pub fn first_key(&self, from: &[u8]) -> Option<Bytes> {
        let mut keys = self.leases.range((Bound::Included(from), Bound::Unbounded));
        keys.next().map(|(key, _)| Bytes::copy_from_slice(key))
    }

    /// The key's newest record is a put with this lease; 0: with none.
    pub fn set(&mut self, key: &[u8], lease: i64) {
        if lease == 0 {
            return self.detach(key);
        }
        let mut before = None;
        self.leases.edit(key, |attached| match attached {
            Some(attached) => {
                before = Some(std::mem::replace(&mut attached.0, lease));
                None
            }
            None => Some(Lease(lease)),
        });
        if before == Some(lease) {
            return;
        }
        if let Some(before) = before {
            self.forget_key(before, key);
        }
        self.keys.edit(&together(lease, key), |there| {
            assert!(there.is_none(), "a key that is attached has one lease");
            Some(())
        });
    }

    /// The key's newest record is a deletion.
    pub fn detach(&mut self, key: &[u8]) {
        // Few stores have leases at all.
        if self.leases.len() > 0
            && let Some(Lease(lease)) = self.leases.remove(key)
        {
            self.forget_key(lease, key);
        }
    }

    fn forget_key(&mut self, lease: i64, key: &[u8]) {
        let there = self.keys.remove(&together(lease, key));
        assert!(there.is_some(), "an attached key is among those of its lease");
    }

    /// [`Attached::set`] while a checkpoint is loaded, for keys in order that have no lease yet.
    pub fn load(&mut self, keys: &Keys, leases: Vec<i64>) {
        self.is_loading = true;
        self.leases.insert_run(keys, leases.into_iter().map(Lease).collect());
    }

    /// [`Attached::detach`] while a checkpoint is loaded.
    pub fn unload(&mut self, key: &[u8]) {
        self.leases.remove(key);
    }

    /// The checkpoint is loaded: finds the keys of every lease. One after the other, a million of them
    /// would find no leaf in the processor's cache.
    pub fn end_loading(&mut self) {
        if !std::mem::take(&mut self.is_loading) {
            return;
        }
        let all = self.leases.range((Bound::Unbounded, Bound::Unbounded));
        let mut all: Vec<(u64, &[u8])> = all.map(|(key, lease)| (lease.0 as u64, key)).collect();
        all.sort_unstable();
        for keys in all.chunks(RUN_KEYS) {
            let mut run = Keys::default();
            keys.iter().for_each(|(lease, key)| run.push(&[&lease.to_be_bytes(), key]));
            self.keys.insert_run(&run, vec![(); run.len()]);
        }
    }

    /// Every key with its lease, in order; both directions are compared.
    #[cfg(test)]
    pub fn list(&self) -> Vec<(Vec<u8>, i64)> {
        let all = (Bound::Unbounded, Bound::Unbounded);
        let list: Vec<_> = self.leases.range(all).map(|(key, lease)| (key.to_vec(), lease.0)).collect();
        let mut both: Vec<Vec<u8>> = list.iter().map(|(key, lease)| together(*lease, key)).collect();
        both.sort();
        assert!(self.keys.range(all).map(|(both, ())| both).eq(both.iter().map(Vec::as_slice)));
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_one_lease_and_a_lease_its_keys() {
        let mut attached = Attached::default();
        for (key, lease) in [("b", 5), ("a", 5), ("c", -1), ("d", 6), ("d", 5), ("a", 0), ("e", i64::MAX)] {
            attached.set(key.as_bytes(), lease);
        }
        assert_eq!(attached.keys(5, b"", 9), ["b", "d"]);
        assert_eq!(attached.keys(5, b"c", 9), ["d"]);
        assert_eq!(attached.keys(5, b"", 1), ["b"]);
        assert_eq!(attached.keys(-1, b"", 9), ["c"]);
        assert_eq!(attached.keys(i64::MAX, b"", 9), ["e"]);
        assert!(attached.keys(6, b"", 9).is_empty());
        assert_eq!(attached.first_key(b"").unwrap(), "b");
        assert_eq!(attached.first_key(b"ca").unwrap(), "d");
        assert_eq!(attached.first_key(b"f"), None);
        assert_eq!((attached.lease(b"d"), attached.lease(b"a")), (5, 0));
        attached.detach(b"b");
        attached.detach(b"d");
        attached.detach(b"e");
        assert_eq!(attached.list(), [(b"c".to_vec(), -1)]);
    }

    #[test]
    fn what_was_loaded_is_as_if_set() {
        let (mut loaded, mut set) = (Attached::default(), Attached::default());
        for number in 0..20_000_i64 {
            let key = format!("{}", number * 7_919 % 20_000);
            let lease = number % 5 - 2;
            if lease != 0 {
                let mut run = Keys::default();
                run.push(&[key.as_bytes()]);
                loaded.load(&run, vec![lease]);
            }
            set.set(key.as_bytes(), lease);
        }
        loaded.unload(b"7");
        set.detach(b"7");
        loaded.end_loading();
        assert_eq!(loaded.list(), set.list());
        loaded.set(b"8", 9);
        assert_eq!(loaded.keys(9, b"", 9), ["8"]);
    }
}
