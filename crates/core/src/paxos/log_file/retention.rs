//! Decides which old slots a learner deletes.
//!
//! A learner can only delete what comes before a [`Cut`]: there it has a snapshot of its state. So
//! a learner that lacks deleted slots takes that snapshot instead, and then the slots after it.

use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, StorageError};
use crate::paxos::state_machine::Gaps;
use crate::types::{Index, Slot};

/// Cuts kept at the same time. Each takes as much room on disk as a checkpoint.
const CUTS_MAX: usize = 12;

/// A learner makes a new cut after this part of what it keeps, so it keeps at most that much more.
const CUTS_PER_LIMIT: u64 = 8;

/// Slots without any value are deleted when they are so many segments old: 1 GiB, unless segments
/// have another size. They only have what the snapshots also have: the keys, for example.
const EMPTY_SEGMENTS: u64 = 64;

/// How much a learner keeps. It deletes what exceeds any of these limits. Without a limit, it keeps
/// all values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// How many of the newest values to keep.
    pub values: Option<u64>,
    /// How many bytes of the newest slots to keep.
    pub bytes: Option<u64>,
    /// How long to keep a slot, in milliseconds.
    pub age_ms: Option<u64>,
}

/// A slot after which the log can begin, because there is a snapshot of the state at that slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Cut {
    /// The last slot before the cut.
    pub slot: Slot,
    /// The highest index before the cut.
    pub index: Index,
    /// The number of the segment that contains the next slot.
    pub segment: u64,
    /// When the snapshot was made, in milliseconds since 1970.
    pub at_ms: u64,
}

/// The files that a learner has beside its segments. Each is written completely or not at all.
pub trait Files {
    /// Begins a new checkpoint. If another one was begun, it is dropped.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn begin_checkpoint(&mut self) -> Result<(), StorageError>;

    /// Writes the next bytes of the new checkpoint.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn add_to_checkpoint(&mut self, bytes: &[u8]) -> Result<(), StorageError>;

    /// Replaces the checkpoint with the new one, which is complete now. First keeps a copy as the
    /// snapshot at `cut`, if one is given. Both are durable when this returns.
    ///
    /// # Errors
    /// When the disk returns an error. The old checkpoint is still there then.
    fn finish_checkpoint(&mut self, cut: Option<Cut>) -> Result<(), StorageError>;

    /// Deletes all snapshots except those at `cuts`.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn keep_snapshots(&mut self, cuts: &[Cut]) -> Result<(), StorageError>;
}

/// The cuts of a log, and what was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Cuts {
    /// Everything before this one is deleted. All fields are 0 if nothing is.
    deleted: Cut,
    /// In ascending order. The first one is `deleted`, unless its snapshot is lost.
    all: Vec<Cut>,
}

impl Cuts {
    /// The cuts that are left after a restart. A crash may have left some that do not count.
    pub(super) fn restore(found: &[Cut], deleted: (Slot, Index), last: Slot) -> Self {
        let mut all: Vec<Cut> = found.to_vec();
        all.retain(|cut| (deleted.0..=last).contains(&cut.slot) && cut.slot > Slot::ZERO);
        all.sort_unstable();
        let deleted = Cut { slot: deleted.0, index: deleted.1, ..Cut::default() };
        let first = all.first().filter(|first| first.slot == deleted.slot);
        Self { deleted: first.copied().unwrap_or(deleted), all }
    }

    /// The cut before which everything is deleted.
    pub(super) const fn deleted(&self) -> Cut {
        self.deleted
    }

    pub(super) fn all(&self) -> &[Cut] {
        &self.all
    }

    /// Whether there should be a new cut `here`.
    pub(super) fn is_due(
        &self,
        here: Cut,
        (segment_bytes, gaps): (u64, &Gaps),
        retention: Retention,
    ) -> bool {
        let last = self.all.last().copied().unwrap_or(self.deleted);
        if here.slot <= last.slot {
            return false;
        }
        let has_grown = |limit: Option<u64>, by: u64| {
            limit.is_some_and(|limit| by >= (limit / CUTS_PER_LIMIT).max(1))
        };
        // Only whole segments are deleted, so more cuts would not help.
        let segments = here.segment.saturating_sub(last.segment);
        let bytes = segments.saturating_mul(segment_bytes);
        // If the clock was ahead when the last cut was made, it would seem new for too long.
        has_grown(retention.age_ms, here.at_ms.abs_diff(last.at_ms))
            || segments >= EMPTY_SEGMENTS && self.is_empty_before(here, gaps)
            || segments > 0
                && (has_grown(retention.values, gaps.values_between(last.index, here.index))
                    || has_grown(retention.bytes, bytes))
    }

    /// Adds a cut. If there are too many, removes the one that is nearest to its neighbours.
    pub(super) fn add(&mut self, cut: Cut) {
        self.all.push(cut);
        if self.all.len() > CUTS_MAX {
            let gaps = self.all.windows(3).enumerate().filter_map(|(at, three)| {
                let (first, last) = (three.first()?, three.last()?);
                Some((last.slot.beyond(first.slot), at + 1))
            });
            if let Some((_, nearest)) = gaps.min() {
                self.all.remove(nearest);
            }
        }
    }

    /// The newest cut before which everything exceeds a limit, if it lies after what is deleted.
    pub(super) fn exceeded(
        &self,
        here: Cut,
        (segment_bytes, gaps): (u64, &Gaps),
        retention: Retention,
    ) -> Option<Cut> {
        let exceeds = |cut: &&Cut| {
            let segments = here.segment.saturating_sub(cut.segment);
            let bytes = segments.saturating_mul(segment_bytes);
            let values = gaps.values_between(cut.index, here.index);
            segments >= EMPTY_SEGMENTS && self.is_empty_before(**cut, gaps)
                || retention.values.is_some_and(|most| values >= most)
                || retention.bytes.is_some_and(|most| bytes >= most)
                || retention.age_ms.is_some_and(|most| here.at_ms.saturating_sub(cut.at_ms) >= most)
        };
        self.all.iter().rev().find(exceeds).filter(|cut| cut.slot > self.deleted.slot).copied()
    }

    /// Whether no value would be lost if everything before `cut` were deleted.
    fn is_empty_before(&self, cut: Cut, gaps: &Gaps) -> bool {
        gaps.values_between(self.deleted.index, cut.index) == 0
    }

    /// Everything before `cut` is deleted from now on.
    pub(super) fn delete_before(&mut self, cut: Cut) {
        assert!(cut.slot > self.deleted.slot, "deleted slots do not come back");
        self.all.retain(|other| other.slot >= cut.slot);
        self.deleted = cut;
    }

    /// The log begins after `cut`, whatever there was before.
    pub(super) fn begin_at(&mut self, cut: Cut) {
        *self = Self { deleted: cut, all: vec![cut] };
    }
}

impl Cut {
    /// The cut at which `log` is the state.
    pub(super) fn of(log: &Snapshot, segment: Generation, at_ms: u64) -> Self {
        Self { slot: log.slot(), index: log.index(), segment: segment.get(), at_ms }
    }

    pub(super) const fn segment(self) -> Generation {
        Generation::new(self.segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::state_machine::Gap;

    const SEGMENT: u64 = 100;

    /// The size of a segment, for a list without gaps.
    fn whole() -> (u64, Gaps) {
        (SEGMENT, Gaps::default())
    }

    /// A cut after `number` slots, one value and one millisecond each, ten in a segment.
    fn cut(number: u64) -> Cut {
        let (slot, index) = (Slot::new(number), Index::new(number));
        Cut { slot, index, segment: 1 + number / 10, at_ms: number }
    }

    fn values(most: u64) -> Retention {
        Retention { values: Some(most), ..Retention::default() }
    }

    /// Lets a log grow to `last`, and returns the most values that it had at any time.
    fn grow(retention: Retention, last: u64) -> (Cuts, u64) {
        let (mut cuts, mut most) = (Cuts::default(), 0);
        let (segment, gaps) = whole();
        for here in (1..=last).map(cut) {
            if cuts.is_due(here, (segment, &gaps), retention) {
                cuts.add(here);
            }
            if let Some(exceeded) = cuts.exceeded(here, (segment, &gaps), retention) {
                cuts.delete_before(exceeded);
            }
            most = most.max(here.index.beyond(cuts.deleted().index));
        }
        (cuts, most)
    }

    #[test]
    fn without_a_limit_everything_is_kept() {
        let (cuts, most) = grow(Retention::default(), 5_000);
        assert_eq!((cuts, most), (Cuts::default(), 5_000));
    }

    #[test]
    fn each_limit_keeps_what_it_says_and_a_little_more() {
        let bytes = Retention { bytes: Some(8_000), ..Retention::default() };
        let age = Retention { age_ms: Some(800), ..Retention::default() };
        for retention in [values(800), bytes, age] {
            let (cuts, most) = grow(retention, 20_000);
            let kept = 20_000 - cuts.deleted().index.get();
            assert!((790..=920).contains(&kept), "{retention:?} keeps {kept}");
            assert!((800..=920).contains(&most), "{retention:?} had {most}");
            assert!(cuts.all().len() <= CUTS_MAX);
            assert_eq!(cuts.all().first(), Some(&cuts.deleted()));
        }
    }

    #[test]
    fn a_cut_from_the_future_does_not_keep_what_is_old() {
        let age = Retention { age_ms: Some(800), ..Retention::default() };
        let (segment, gaps) = whole();
        let mut cuts = Cuts::default();
        cuts.add(Cut { at_ms: 1_000_000, ..cut(100) });
        for here in (101..=1_000).map(cut) {
            if cuts.is_due(here, (segment, &gaps), age) {
                cuts.add(here);
            }
        }
        assert_eq!(cuts.exceeded(cut(1_000), (segment, &gaps), age), Some(cut(101)));
    }

    #[test]
    fn the_strictest_limit_counts() {
        let both = Retention { age_ms: Some(100), ..values(800) };
        assert_eq!(
            grow(both, 5_000).0.deleted(),
            grow(Retention { values: None, ..both }, 5_000).0.deleted()
        );
    }

    #[test]
    fn indices_without_a_value_do_not_count() {
        let mut cuts = Cuts::default();
        cuts.add(cut(100));
        let here = Cut { index: Index::new(9_000), ..cut(200) };
        let gap = Gap { from: Index::new(150), until: Index::new(8_950) };
        let gaps = Gaps::restore([gap]).unwrap();
        assert_eq!(cuts.exceeded(here, (SEGMENT, &gaps), values(101)), None);
        assert_eq!(cuts.exceeded(here, (SEGMENT, &gaps), values(100)), Some(cut(100)));
        assert!(!cuts.is_due(here, (SEGMENT, &gaps), values(8_000)));
    }

    #[test]
    fn slots_without_values_are_deleted_without_a_limit() {
        let (segment, gaps) = whole();
        let mut cuts = Cuts::default();
        // From slot 5,000 on, each one has a value.
        let here = |number: u64| {
            let index = Index::new(number.saturating_sub(5_000));
            Cut { index, ..cut(number) }
        };
        for here in (1..=20_000).map(here) {
            if cuts.is_due(here, (segment, &gaps), Retention::default()) {
                cuts.add(here);
            }
            if let Some(empty) = cuts.exceeded(here, (segment, &gaps), Retention::default()) {
                cuts.delete_before(empty);
            }
            let kept = here.segment - cuts.deleted().segment;
            assert!(here.index > Index::ZERO || kept <= 2 * EMPTY_SEGMENTS + 1, "{here:?}");
        }
        assert_eq!(cuts.deleted().index, Index::ZERO);
        assert!(cuts.deleted().slot > Slot::new(3_500));
    }

    #[test]
    fn a_higher_limit_needs_no_more_cuts() {
        let (cuts, _) = grow(values(100), 1_000);
        let (mut cuts, retention) = (cuts, values(100_000));
        let (segment, gaps) = whole();
        for here in (1_001..100_000).map(cut) {
            if cuts.is_due(here, (segment, &gaps), values(100)) {
                cuts.add(here);
            }
            assert_eq!(cuts.exceeded(here, (segment, &gaps), retention), None);
            assert!(cuts.all().len() <= CUTS_MAX);
        }
        let slots: Vec<u64> = cuts.all().iter().map(|cut| cut.slot.get()).collect();
        let widest = slots.windows(2).map(|two| two[1] - two[0]).max().unwrap();
        assert!(widest < 40_000, "{slots:?}");
    }

    #[test]
    fn cuts_that_a_crash_has_left_do_not_count() {
        let found = [cut(50), cut(20), cut(30), cut(10)];
        let cuts = Cuts::restore(&found, (Slot::new(20), Index::new(20)), Slot::new(40));
        assert_eq!((cuts.deleted(), cuts.all()), (cut(20), &[cut(20), cut(30)][..]));
        let lost = Cuts::restore(&found[..1], (Slot::new(20), Index::new(20)), Slot::new(40));
        assert_eq!((lost.deleted().index, lost.all()), (Index::new(20), &[][..]));
    }
}
