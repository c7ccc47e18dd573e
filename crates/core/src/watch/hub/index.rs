//! Finds the watches whose range contains a key, without visiting the other watches.
//!
//! This is an interval tree: an AVL tree of ranges, ordered by their first keys. Each node stores
//! the highest end in its subtree. So the search for a key that no range contains follows one path
//! from the root.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use bytes::Bytes;

use crate::kv::KeyRange;

/// Watches by their key range.
#[derive(Debug)]
pub(super) struct WatchIndex<T>(Option<Box<Node<T>>>);

/// A node of the tree: one range with its watches, and the subtrees of lower and higher ranges.
#[derive(Debug)]
struct Node<T> {
    /// The lower bound of the range, inclusive.
    first_key: Bytes,
    /// The upper bound of the range.
    end: RangeEnd,
    /// The watches that have exactly this range.
    watches: BTreeSet<T>,
    /// The subtree of lower ranges.
    left: WatchIndex<T>,
    /// The subtree of higher ranges.
    right: WatchIndex<T>,
    /// The highest end of any range in this node's subtree.
    subtree_max_end: RangeEnd,
    /// The height of this node's subtree, for AVL balancing.
    height: u8,
}

/// The upper bound of a range. The derived order is that of the keys, with `Never` last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum RangeEnd {
    At { key: Bytes, is_included: bool },
    Never,
}

impl<T> Default for WatchIndex<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Copy + Ord> WatchIndex<T> {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn insert(&mut self, keys: &KeyRange, watch: T) {
        self.edit_range_watches(keys.first(), &RangeEnd::of(keys), |watches| watches.insert(watch));
    }

    /// Removes a watch, if it is there.
    pub(super) fn remove(&mut self, keys: &KeyRange, watch: T) {
        self.edit_range_watches(keys.first(), &RangeEnd::of(keys), |watches| {
            watches.remove(&watch)
        });
    }

    /// Adds the watches whose range contains `key` to `found`.
    pub(super) fn collect_matching(&self, key: &[u8], found: &mut Vec<T>) {
        self.visit_candidate_ranges(key, &mut |node| {
            if node.end.includes(key) {
                found.extend(&node.watches);
            }
            false
        });
    }

    /// Whether the range of any watch contains `key`.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.visit_candidate_ranges(key, &mut |node| node.end.includes(key))
    }

    /// Consumes the index, and returns all its watches.
    pub(super) fn into_watches(mut self) -> impl Iterator<Item = T> {
        std::iter::from_fn(move || self.take_lowest_node()).flat_map(|node| node.watches)
    }

    /// Calls `stops` for each range that begins at or before `key` and may contain it, until
    /// `stops` returns `true`. Returns whether it did.
    fn visit_candidate_ranges(&self, key: &[u8], stops: &mut impl FnMut(&Node<T>) -> bool) -> bool {
        let mut next = &self.0;
        while let Some(node) = next {
            #[cfg(test)]
            tests::count_visit();
            if node.first_key > *key {
                next = &node.left.0;
            } else if node.left.visit_ranges_by_end(key, stops) || stops(node) {
                return true;
            } else {
                next = &node.right.0;
            }
        }
        false
    }

    /// Like `visit_candidate_ranges`, for a subtree whose ranges all begin at or before `key`, so
    /// that only their ends need checking.
    fn visit_ranges_by_end(&self, key: &[u8], stops: &mut impl FnMut(&Node<T>) -> bool) -> bool {
        self.0.as_ref().is_some_and(|node| {
            #[cfg(test)]
            tests::count_visit();
            node.subtree_max_end.includes(key)
                && (node.left.visit_ranges_by_end(key, stops)
                    || stops(node)
                    || node.right.visit_ranges_by_end(key, stops))
        })
    }

    /// Applies `change` to the watches of the range from `first` to `end`. Creates the range's node
    /// if necessary, and removes it when it has no watches left.
    fn edit_range_watches(
        &mut self,
        first: &Bytes,
        end: &RangeEnd,
        change: impl FnOnce(&mut BTreeSet<T>) -> bool,
    ) {
        let mut node = self.0.take().unwrap_or_else(|| Node::leaf(first, end));
        match (first, end).cmp(&(&node.first_key, &node.end)) {
            Ordering::Less => node.left.edit_range_watches(first, end, change),
            Ordering::Greater => node.right.edit_range_watches(first, end, change),
            Ordering::Equal => drop(change(&mut node.watches)),
        }
        if node.watches.is_empty() {
            // Replace the node with its successor, or with its left child if it has none.
            let Some(mut successor) = node.right.take_lowest_node() else {
                return *self = node.left;
            };
            successor.left = node.left;
            successor.right = node.right;
            node = successor;
        }
        self.0 = Some(node.rebalanced());
    }

    /// Removes and returns the node with the lowest range.
    fn take_lowest_node(&mut self) -> Option<Box<Node<T>>> {
        let mut node = self.0.take()?;
        let Some(first) = node.left.take_lowest_node() else {
            self.0 = node.right.0.take();
            return Some(node);
        };
        self.0 = Some(node.rebalanced());
        Some(first)
    }

    fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }
}

impl<T: Copy + Ord> Node<T> {
    fn leaf(first: &Bytes, end: &RangeEnd) -> Box<Self> {
        Box::new(Self {
            first_key: first.clone(),
            end: end.clone(),
            watches: BTreeSet::new(),
            left: WatchIndex::default(),
            right: WatchIndex::default(),
            subtree_max_end: end.clone(),
            height: 1,
        })
    }

    /// Restores the AVL balance after one side has grown or shrunk by a level. Returns the new
    /// root.
    fn rebalanced(mut self: Box<Self>) -> Box<Self> {
        if let Some(mut left) = self.left.0.take_if(|child| child.height > self.right.height() + 1)
        {
            if let Some(inner) = left.right.0.take_if(|child| child.height > left.left.height()) {
                left = inner.rotate_left(left);
            }
            return left.rotate_right(self);
        }
        if let Some(mut right) = self.right.0.take_if(|child| child.height > self.left.height() + 1)
        {
            if let Some(inner) = right.left.0.take_if(|child| child.height > right.right.height()) {
                right = inner.rotate_right(right);
            }
            return right.rotate_left(self);
        }
        self.with_updated_height_and_end()
    }

    /// Rotates left: this node was the right child of `parent`, which becomes its left child.
    fn rotate_left(mut self: Box<Self>, mut parent: Box<Self>) -> Box<Self> {
        parent.right.0 = self.left.0.take();
        self.left.0 = Some(parent.with_updated_height_and_end());
        self.with_updated_height_and_end()
    }

    /// Rotates right: this node was the left child of `parent`, which becomes its right child.
    fn rotate_right(mut self: Box<Self>, mut parent: Box<Self>) -> Box<Self> {
        parent.left.0 = self.right.0.take();
        self.right.0 = Some(parent.with_updated_height_and_end());
        self.with_updated_height_and_end()
    }

    /// Recomputes this node's height and highest end from its children.
    fn with_updated_height_and_end(mut self: Box<Self>) -> Box<Self> {
        self.height = 1 + self.left.height().max(self.right.height());
        let below = self.left.0.iter().chain(&self.right.0).map(|node| &node.subtree_max_end);
        self.subtree_max_end = below.fold(&self.end, Ord::max).clone();
        self
    }
}

impl RangeEnd {
    /// Returns the upper bound of `keys`.
    fn of(keys: &KeyRange) -> Self {
        match keys {
            KeyRange::One(key) => Self::At { key: key.clone(), is_included: true },
            KeyRange::Between(_, end) => Self::At { key: end.clone(), is_included: false },
            KeyRange::From(_) => Self::Never,
        }
    }

    /// Whether the key `other` lies within this upper bound.
    fn includes(&self, other: &[u8]) -> bool {
        let Self::At { key, is_included } = self else { return true };
        (&**key, *is_included) > (other, false)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    thread_local! {
        static VISITS: Cell<u32> = const { Cell::new(0) };
    }

    proptest! {
        #[test]
        fn it_finds_exactly_the_ranges_that_contain_a_key(
            ends in vec((vec(0..3_u8, 1..4), vec(0..3_u8, 0..4)), 0..90),
            key in vec(0..3_u8, 1..5),
        ) {
            let ranges = ends.into_iter().map(|(key, end)| KeyRange::new(key.into(), end.into()));
            let ranges: Vec<(usize, KeyRange)> = ranges.enumerate().collect();
            let (removed, kept) = ranges.split_at(ranges.len() / 3);
            let mut index = WatchIndex::default();
            for (watch, keys) in &ranges {
                index.insert(keys, *watch);
            }
            for (watch, keys) in removed.iter().chain(removed) {
                index.remove(keys, *watch);
                prop_assert!(is_balanced(&index));
            }

            let mut found = Vec::new();
            index.collect_matching(&key, &mut found);
            prop_assert_eq!(index.contains(&key), !found.is_empty());
            found.sort_unstable();
            let expected = kept.iter().filter(|(_, keys)| keys.contains(&key)).map(|it| it.0);
            prop_assert_eq!(found, expected.collect::<Vec<_>>());

            let all: BTreeSet<usize> = index.into_watches().collect();
            prop_assert_eq!(all, kept.iter().map(|it| it.0).collect());
        }
    }

    #[test]
    fn ten_times_the_ranges_make_the_search_for_an_unwatched_key_at_most_twice_as_long() {
        let key = |name: &str, number: u32| Bytes::from(format!("{name}{number:06}"));
        let shapes: [&dyn Fn(u32) -> KeyRange; 5] = [
            &|number| KeyRange::One(key("m", 2 * number)),
            &|number| KeyRange::prefix(key("m", 2 * number)),
            &|number| KeyRange::From(key("z", number)),
            &|number| KeyRange::Between(key("a", number), key("b", number)),
            &|number| {
                let (first, end) = if number % 2 == 0 { ("a", "b") } else { ("n", "z") };
                KeyRange::Between(key(first, number), key(end, 99_999 - number))
            },
        ];
        for shape in shapes {
            let [few, many] = [500, 5000].map(|count| {
                let mut index = WatchIndex::default();
                (0..count).for_each(|watch| index.insert(&shape(watch), watch));
                let keys = (0..count).map(|number| key("m", 2 * number + 1));
                let visits = keys.map(|key| visits(&index, &key)).max().unwrap();
                assert!(is_balanced(&index));
                // One path from the root, and the left child of each node on it.
                assert!((1..=2 * u32::from(index.height())).contains(&visits));
                (0..count).for_each(|watch| index.remove(&shape(watch), watch));
                assert!(index.is_empty());
                visits
            });
            assert!(many <= 2 * few, "{:?}: {few}, {many}", shape(0));
        }
    }

    pub(super) fn count_visit() {
        VISITS.set(VISITS.get() + 1);
    }

    fn visits(index: &WatchIndex<u32>, key: &[u8]) -> u32 {
        VISITS.set(0);
        assert!(!index.contains(key));
        VISITS.get()
    }

    fn is_balanced<T: Copy + Ord>(index: &WatchIndex<T>) -> bool {
        index.0.iter().all(|node| {
            let (left, right) = (node.left.height(), node.right.height());
            left.abs_diff(right) <= 1
                && node.height == 1 + left.max(right)
                && is_balanced(&node.left)
                && is_balanced(&node.right)
        })
    }
}
