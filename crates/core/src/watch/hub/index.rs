//! Finds the watches whose range contains a key, without a look at the others.
//!
//! All keys of a range begin with the same *stem*: the common prefix of its two ends. So only the
//! ranges whose stem is a prefix of the key can contain it. At most 256 different prefix ranges
//! share a stem. Other ranges can share one in any number, and are then tested one by one.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::kv::KeyRange;

/// Watches by their key range.
#[derive(Debug)]
pub(super) struct Index<T> {
    stems: BTreeMap<Bytes, BTreeMap<KeyRange, BTreeSet<T>>>,
    /// How many stems there are of each length.
    lengths: BTreeMap<usize, usize>,
}

impl<T> Default for Index<T> {
    fn default() -> Self {
        Self { stems: BTreeMap::new(), lengths: BTreeMap::new() }
    }
}

impl<T: Copy + Ord> Index<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.stems.is_empty()
    }

    pub(super) fn insert(&mut self, keys: &KeyRange, watch: T) {
        let ranges = self.stems.entry(stem(keys)).or_insert_with_key(|stem| {
            *self.lengths.entry(stem.len()).or_default() += 1;
            BTreeMap::new()
        });
        ranges.entry(keys.clone()).or_default().insert(watch);
    }

    /// Removes a watch, if it is there.
    pub(super) fn remove(&mut self, keys: &KeyRange, watch: T) {
        let stem = stem(keys);
        let Some(ranges) = self.stems.get_mut(&stem) else { return };
        let Some(watches) = ranges.get_mut(keys) else { return };
        watches.remove(&watch);
        if watches.is_empty() {
            ranges.remove(keys);
        }
        if !ranges.is_empty() {
            return;
        }
        self.stems.remove(&stem);
        if let Entry::Occupied(mut count) = self.lengths.entry(stem.len()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// The watches whose range contains `key`.
    pub(super) fn matching(&self, key: &[u8]) -> impl Iterator<Item = T> {
        let ranges = self.candidates(key).filter(|(keys, _)| keys.contains(key));
        ranges.flat_map(|(_, watches)| watches.iter().copied())
    }

    /// All watches.
    pub(super) fn into_watches(self) -> impl Iterator<Item = T> {
        self.stems.into_values().flat_map(BTreeMap::into_values).flatten()
    }

    /// The ranges whose stem is a prefix of `key`.
    fn candidates(&self, key: &[u8]) -> impl Iterator<Item = (&KeyRange, &BTreeSet<T>)> {
        let prefixes = self.lengths.keys().map_while(|length| key.get(..*length));
        prefixes.filter_map(|prefix| self.stems.get(prefix)).flatten()
    }
}

fn stem(keys: &KeyRange) -> Bytes {
    match keys {
        KeyRange::One(key) => key.clone(),
        KeyRange::Between(first, end) => {
            first.slice(..first.iter().zip(end).take_while(|(one, other)| one == other).count())
        }
        KeyRange::From(_) => Bytes::new(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_finds_exactly_the_ranges_that_contain_a_key(
            ends in vec((vec(0..3_u8, 1..4), vec(0..3_u8, 0..4)), 0..30),
            key in vec(0..3_u8, 1..5),
        ) {
            let ranges = ends.into_iter().map(|(key, end)| KeyRange::new(key.into(), end.into()));
            let ranges: Vec<(usize, KeyRange)> = ranges.enumerate().collect();
            let (removed, kept) = ranges.split_at(ranges.len() / 3);
            let mut index = Index::default();
            for (watch, keys) in &ranges {
                index.insert(keys, *watch);
            }
            for (watch, keys) in removed {
                index.remove(keys, *watch);
            }

            let mut found: Vec<usize> = index.matching(&key).collect();
            found.sort_unstable();
            let expected = kept.iter().filter(|(_, keys)| keys.contains(&key)).map(|it| it.0);
            prop_assert_eq!(found, expected.collect::<Vec<_>>());

            for (watch, keys) in kept {
                index.remove(keys, *watch);
            }
            prop_assert!(index.is_empty() && index.lengths.is_empty());
        }
    }

    #[test]
    fn a_key_is_tested_against_few_of_50_000_ranges() {
        let mut index = Index::default();
        for number in 0..25_000 {
            index.insert(&KeyRange::prefix(format!("/pods/{number}/").into()), number);
            index.insert(&KeyRange::One(format!("/pods/{number}/a").into()), number);
        }
        assert_eq!(index.matching(b"/pods/12345/a").collect::<Vec<_>>(), [12345, 12345]);
        assert_eq!(index.candidates(b"/pods/12345/a").count(), 6);
    }
}
