//! Values by lease id, in the order of the ids' bytes, for millions of them.
//!
//! **Promises**: 16 bytes and some tenths for a number with its id; a copy of the whole costs a few
//! dozen microseconds for a million, and holds what is there while the original changes.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Ids of one leaf at most: what a change moves, and copies while someone holds the older state.
const LEAF_MAX: usize = 256;
/// A leaf grows by a part of this size, and gives back what it does not use.
const SLACK_PART: usize = 8;

/// Ids ascend as unsigned numbers do: as their big-endian bytes.
type Leaf<V> = Vec<(u64, V)>;

#[derive(Clone, Debug)]
pub struct ById<V> {
    /// By a number at or below every id of the leaf, and above every one of the leaf before.
    leaves: BTreeMap<u64, Arc<Leaf<V>>>,
    length: usize,
}

impl<V> Default for ById<V> {
    fn default() -> Self {
        ById { leaves: BTreeMap::new(), length: 0 }
    }
}

impl<V: Clone> ById<V> {
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    fn leaf(&self, id: u64) -> Option<&Arc<Leaf<V>>> {
        self.leaves.range(..=id).next_back().map(|(_, leaf)| leaf)
    }

    pub fn get(&self, id: i64) -> Option<&V> {
        let leaf = self.leaf(id as u64)?;
        let at = leaf.binary_search_by_key(&(id as u64), |(id, _)| *id).ok()?;
        Some(&leaf[at].1)
    }

    pub fn get_mut(&mut self, id: i64) -> Option<&mut V> {
        let (_, leaf) = self.leaves.range_mut(..=id as u64).next_back()?;
        let at = leaf.binary_search_by_key(&(id as u64), |(id, _)| *id).ok()?;
        Some(&mut Arc::make_mut(leaf)[at].1)
    }

    /// Puts a value there; gives back the one before.
    pub fn insert(&mut self, id: i64, value: V) -> Option<V> {
        let id = id as u64;
        let Some((_, leaf)) = self.leaves.range_mut(..=id).next_back() else {
            return self.insert_first(id, value);
        };
        // Most come in order.
        let behind = leaf.last().is_some_and(|(last, _)| *last < id);
        let found = if behind { Err(leaf.len()) } else { leaf.binary_search_by_key(&id, |(id, _)| *id) };
        let at = match found {
            Ok(at) => return Some(std::mem::replace(&mut Arc::make_mut(leaf)[at].1, value)),
            Err(at) => at,
        };
        self.length += 1;
        let leaf = Arc::make_mut(leaf);
        if leaf.len() < LEAF_MAX {
            if leaf.len() == leaf.capacity() {
                leaf.reserve_exact(leaf.len() / SLACK_PART + 1);
            }
            leaf.insert(at, (id, value));
            return None;
        }
        // Ids that come in order leave full leaves behind them.
        let middle = if at == LEAF_MAX { LEAF_MAX } else { LEAF_MAX / 2 };
        let mut right = leaf.split_off(middle);
        // Made anew: an allocator that is asked for half of a block leaves the whole.
        *leaf = leaf.to_vec();
        match at < middle {
            true => leaf.insert(at, (id, value)),
            false => right.insert(at - middle, (id, value)),
        }
        self.leaves.insert(right[0].0, Arc::new(right));
        None
    }

    /// An id below every other one.
    fn insert_first(&mut self, id: u64, value: V) -> Option<V> {
        self.length += 1;
        // The first leaf begins at the lowest number there is: every id finds one from now on.
        let before = self.leaves.insert(0, Arc::new(vec![(id, value)]));
        assert!(before.is_none(), "an id that found no leaf is in none");
        None
    }

    pub fn remove(&mut self, id: i64) -> Option<V> {
        let id = id as u64;
        let (first, leaf) = self.leaves.range_mut(..=id).next_back()?;
        let at = leaf.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        let first = *first;
        let leaf = Arc::make_mut(leaf);
        let (_, value) = leaf.remove(at);
        if leaf.is_empty() {
            self.leaves.remove(&first);
        } else if leaf.len() < leaf.capacity() / 2 {
            leaf.shrink_to_fit();
        }
        self.length -= 1;
        Some(value)
    }

    /// All from an id on, in order.
    pub fn from(&self, id: i64) -> impl Iterator<Item = (i64, &V)> {
        let id = id as u64;
        let first = self.leaves.range(..=id).next_back().map_or(0, |(first, _)| *first);
        let leaves = self.leaves.range(first..);
        let all = leaves.flat_map(move |(_, leaf)| &leaf[leaf.partition_point(|(other, _)| *other < id)..]);
        all.map(|(id, value)| (*id as i64, value))
    }

    /// All in order.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &V)> {
        self.from(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Op {
        Insert(i64, u32),
        Change(i64, u32),
        Remove(i64),
        Hold,
    }

    fn an_op() -> impl Strategy<Value = Op> {
        let id = || prop_oneof![-5..2_000_i64, 0..60_i64, Just(i64::MAX), Just(i64::MIN)];
        prop_oneof![
            8 => (id(), any::<u32>()).prop_map(|(id, value)| Op::Insert(id, value)),
            1 => (id(), any::<u32>()).prop_map(|(id, value)| Op::Change(id, value)),
            4 => id().prop_map(Op::Remove),
            1 => Just(Op::Hold),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, cases: 50, ..Default::default() })]

        #[test]
        fn it_is_a_map_and_its_copies_stay(ops in prop::collection::vec(an_op(), 1..3_000)) {
            let (mut ours, mut model) = (ById::default(), BTreeMap::new());
            let mut held = (ours.clone(), model.clone());
            for op in ops {
                match op {
                    Op::Insert(id, value) => {
                        prop_assert_eq!(ours.insert(id, value), model.insert(id as u64, value));
                    }
                    Op::Change(id, value) => {
                        let there = ours.get_mut(id).map(|there| *there = value);
                        prop_assert_eq!(there, model.get_mut(&(id as u64)).map(|there| *there = value));
                    }
                    Op::Remove(id) => prop_assert_eq!(ours.remove(id), model.remove(&(id as u64))),
                    Op::Hold => held = (ours.clone(), model.clone()),
                }
                prop_assert_eq!(ours.len(), model.len());
            }
            for (ours, model) in [(ours, model), held] {
                prop_assert!(ours.iter().eq(model.iter().map(|(id, value)| (*id as i64, value))));
                for from in [-1, 0, 7, 500, 1_999, i64::MAX] {
                    let wanted = model.range(from as u64..).map(|(id, value)| (*id as i64, value));
                    prop_assert!(ours.from(from).eq(wanted));
                    prop_assert_eq!(ours.get(from), model.get(&(from as u64)));
                }
            }
        }
    }

    #[test]
    fn ids_in_order_fill_their_leaves() {
        let mut ours = ById::default();
        (0..10_000).for_each(|id| assert_eq!(ours.insert(id, id), None));
        assert!(ours.leaves.len() <= 10_000 / LEAF_MAX + 1);
        (0..10_000).rev().for_each(|id| assert_eq!(ours.remove(id), Some(id)));
        assert!(ours.leaves.is_empty() && ours.is_empty());
    }
}
