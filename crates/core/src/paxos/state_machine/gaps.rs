//! The indices in the list of values that never get a value.
//!
//! Callers may have seen indices that a backup does not contain. A cluster that is restored from it
//! continues at a higher index, so that no index ever has two different values.

use std::ops::Range;

use crate::types::Index;

/// A range of indices without a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The first index of the gap.
    pub from: Index,
    /// The first index after the gap.
    pub until: Index,
}

/// All ranges of skipped indices in the list of values, in ascending order. Most clusters have
/// none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Gaps(Vec<Gap>);

impl Gaps {
    /// Restores the gaps from a snapshot. Returns `None` if they are not in order.
    pub(in crate::paxos) fn restore(gaps: impl IntoIterator<Item = Gap>) -> Option<Self> {
        let mut restored = Self::default();
        for gap in gaps {
            if gap.until <= gap.from || restored.0.last().is_some_and(|last| gap.from < last.until)
            {
                return None;
            }
            restored.extend(Some(gap));
        }
        Some(restored)
    }

    /// Appends `gap`, unless it is `None`. It must lie after all other gaps.
    pub fn extend(&mut self, gap: Option<Gap>) {
        self.0.extend(gap);
    }

    /// Whether every index has a value.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The gaps in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Gap> {
        self.0.iter()
    }

    /// Returns how many indices up to and including `index` have a value.
    pub(super) fn values_through(&self, index: Index) -> u64 {
        let missing = |gap: &Gap| gap.until.min(index.next()).beyond(gap.from);
        index.get().saturating_sub(self.0.iter().map(missing).sum())
    }

    /// Returns how many values there are after the index `after`, up to and including `last`.
    #[must_use]
    pub fn values_between(&self, after: Index, last: Index) -> u64 {
        self.values_through(last).saturating_sub(self.values_through(after))
    }

    /// The first index from `index` on that is in no gap.
    #[must_use]
    pub fn next_value(&self, index: Index) -> Index {
        // One gap can begin where another one ends.
        let step = |index, gap: &Gap| {
            if (gap.from..gap.until).contains(&index) { gap.until } else { index }
        };
        self.0.iter().fold(index, step)
    }

    /// Returns the start of the first gap that begins at or after `index`.
    #[must_use]
    pub fn next_gap(&self, index: Index) -> Option<Index> {
        self.0.iter().map(|gap| gap.from).find(|from| *from >= index)
    }

    /// Returns the gap that contains `index`, if any.
    #[must_use]
    pub fn around(&self, index: Index) -> Option<Gap> {
        self.0.iter().copied().find(|gap| (gap.from..gap.until).contains(&index))
    }

    /// Returns the last range of indices before `end` that all have a value. The range is empty if
    /// no index before `end` has a value.
    #[must_use]
    pub fn values_before(&self, mut end: Index) -> Range<Index> {
        for gap in self.0.iter().rev() {
            if gap.until < end {
                return gap.until..end;
            }
            end = end.min(gap.from);
        }
        Index::FIRST..end
    }

    /// Returns the index at which the last `count` values before `end` begin. If there are fewer,
    /// the result is the first index that is in no gap.
    #[must_use]
    pub fn start_of_last(&self, mut count: u64, mut end: Index) -> Index {
        loop {
            let values = self.values_before(end);
            let length = values.end.beyond(values.start);
            if count <= length {
                return self.next_value(Index::new(values.end.get() - count));
            }
            if values.start == Index::FIRST {
                return self.next_value(Index::FIRST);
            }
            count -= length;
            end = values.start;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap((from, until): (u64, u64)) -> Gap {
        Gap { from: Index::new(from), until: Index::new(until) }
    }

    #[test]
    fn values_are_counted_and_found_around_gaps() {
        let gaps = Gaps::restore([gap((4, 10)), gap((12, 13))]).unwrap();
        let counts = [3, 4, 9, 10, 11, 12, 13].map(|index| gaps.values_through(Index::new(index)));
        assert_eq!(counts, [3, 3, 3, 4, 5, 5, 6]);
        assert_eq!(gaps.values_between(Index::new(3), Index::new(11)), 2);
        let next = [3, 4, 9, 10, 12, 13].map(|index| gaps.next_value(Index::new(index)).get());
        assert_eq!(next, [3, 10, 10, 10, 13, 13]);
        let ends = [1, 4, 5, 13].map(|index| gaps.next_gap(Index::new(index)).map(Index::get));
        assert_eq!(ends, [Some(4), Some(4), Some(12), None]);
        let starts = [0, 1, 2, 3, 5, 9].map(|count| gaps.start_of_last(count, Index::new(13)));
        assert_eq!(starts.map(Index::get), [13, 11, 10, 3, 1, 1]);
    }

    #[test]
    fn the_next_value_is_behind_all_gaps_that_follow_each_other() {
        let gaps = Gaps::restore([gap((2, 100)), gap((100, 200))]).unwrap();
        assert_eq!(gaps.next_value(Index::new(2)), Index::new(200));
    }

    #[test]
    fn gaps_that_overlap_are_refused() {
        for wrong in [[(4, 10), (9, 12)], [(4, 10), (2, 3)], [(4, 4), (5, 6)]] {
            assert_eq!(Gaps::restore(wrong.map(gap)), None, "{wrong:?}");
        }
    }
}
