//! Decides which old slots a learner deletes.
//!
//! Another learner may still need any slot that this learner deletes. So a learner deletes only the
//! slots before a [`Cut`], at which it has a snapshot of its state. A learner that needs deleted
//! slots gets that snapshot instead, and then the slots after it.

use super::{LogStart, ValueFile};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, StorageError};
use crate::paxos::state_machine::Gaps;
use crate::types::{Index, Slot};

/// The maximum number of snapshots that a log keeps. Each is a point at which the log can be cut,
/// and takes as much disk space as a checkpoint.
const CUTS_MAX: usize = 12;

/// Old slots can be deleted only up to a snapshot point (a cut). A learner adds one each time that
/// its log has grown by a retention limit divided by this number. So the log exceeds the limit by
/// at most that fraction.
const CUTS_PER_RETENTION_LIMIT: u64 = 8;

/// How long the log keeps commands that add no value to the list, measured in the number of newer
/// segments. That is 1 GiB with the default segment size.
///
/// A snapshot has the whole effect of such commands, for example of writes of keys. They are kept
/// for a while only so that a learner that was briefly away can catch up without a snapshot.
pub(super) const KV_WRITE_AGE_SEGMENTS_MAX: u64 = 64;

/// The limits on how much of the list of values a learner keeps. The learner deletes whatever
/// exceeds any one of them. Without any limit, it keeps all values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// How many of the newest values to keep.
    pub values: Option<u64>,
    /// How many bytes of the newest slots to keep.
    pub bytes: Option<u64>,
    /// How long to keep a slot, in milliseconds.
    pub age_ms: Option<u64>,
}

/// A snapshot point, at which the log can be cut. A snapshot has the state after `slot`, so the
/// slots up to there can be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[doc(alias = "snapshot point")]
pub struct Cut {
    /// The last slot that the snapshot covers.
    pub slot: Slot,
    /// The index of the last list value that the snapshot covers.
    pub index: Index,
    /// The number of the segment that contains the next slot.
    pub segment: u64,
    /// When the snapshot was made, in milliseconds since 1970.
    pub at_ms: u64,
}

/// Write access to the files of a learner other than its segments: the checkpoint, the snapshots,
/// the value files, the file `start`, and the quarantine.
///
/// Each write must be atomic: after a crash, a file is either complete or unchanged.
pub trait Files {
    /// Begins to write a new checkpoint. An earlier checkpoint that was begun but not finished is
    /// discarded.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn begin_checkpoint(&mut self) -> Result<(), StorageError>;

    /// Writes the next bytes of the new checkpoint.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn add_to_checkpoint(&mut self, bytes: &[u8]) -> Result<(), StorageError>;

    /// Replaces the checkpoint with the new one, which is now complete. If `cut` is given, first
    /// stores a copy as the snapshot for that point of the log. Both files are durable when this
    /// returns.
    ///
    /// # Errors
    /// When the disk returns an error. The old checkpoint then still exists.
    fn finish_checkpoint(&mut self, cut: Option<Cut>) -> Result<(), StorageError>;

    /// Deletes all snapshots except those at `cuts`.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn keep_snapshots(&mut self, cuts: &[Cut]) -> Result<(), StorageError>;

    /// Writes the value file with this number, replacing any existing one. The file is durable when
    /// this returns.
    ///
    /// # Errors
    /// When the disk returns an error, or the implementation does not support value files.
    fn write_volume(&mut self, _number: u64, _bytes: &[u8]) -> Result<(), StorageError> {
        Err(StorageError::new("these files cannot have volumes"))
    }

    /// Deletes all value files except those with these numbers, which are in ascending order.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn keep_volumes(&mut self, _numbers: &[u64]) -> Result<(), StorageError> {
        Ok(())
    }

    /// Replaces the file `start` with this encoded [`LogStart`]. The file is durable when this
    /// returns.
    ///
    /// # Errors
    /// When the disk returns an error, or the implementation does not support this file.
    fn write_start(&mut self, _bytes: &[u8]) -> Result<(), StorageError> {
        Err(StorageError::new("these files cannot have a start"))
    }

    /// Quarantines a segment or a value file under a second name, so that its contents survive the
    /// deletion of the first name. The second name is durable when this returns. Does nothing if
    /// the file is missing.
    ///
    /// # Errors
    /// When the disk returns an error, or the implementation has no quarantine.
    fn keep_aside(&mut self, _file: Generation) -> Result<(), StorageError> {
        Err(StorageError::new("these files cannot be set aside"))
    }

    /// Deletes one quarantined segment or value file.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn delete_quarantined(&mut self, _file: Generation) -> Result<(), StorageError> {
        Ok(())
    }

    /// Deletes all files that were quarantined because of damage.
    ///
    /// # Errors
    /// When the disk returns an error.
    fn release_aside(&mut self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// Where a log begins, and the snapshot points (cuts) up to which it can be deleted later.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Cuts {
    /// Where the log begins: its last deleted slot, and the files that keep the values up to there.
    start: LogStart,
    /// The snapshot points, in ascending order. The first is `start.cut`, unless that snapshot is
    /// lost.
    all: Vec<Cut>,
}

impl Cuts {
    /// Rebuilds the snapshot points after a restart, from the snapshots that were `found` on disk.
    /// A crash may have left snapshots before `start` or after the `last` durable slot, which are
    /// ignored.
    pub(super) fn restore(found: &[Cut], mut start: LogStart, last: Slot) -> Self {
        let mut all: Vec<Cut> = found.to_vec();
        all.retain(|cut| (start.cut.slot..=last).contains(&cut.slot) && cut.slot > Slot::ZERO);
        all.sort_unstable();
        // The stored `start.cut` has only a slot and an index. Fill in its segment and time from
        // the snapshot at the same slot.
        if let Some(first) = all.first().filter(|first| first.slot == start.cut.slot) {
            start.cut = *first;
        }
        Self { start, all }
    }

    /// Returns where the log begins.
    pub(super) const fn start(&self) -> &LogStart {
        &self.start
    }

    /// Returns the snapshot point at which the log begins. All earlier slots are deleted.
    pub(super) const fn deleted(&self) -> Cut {
        self.start.cut
    }

    /// Returns the newest snapshot point, or the start of the log if there is none.
    pub(super) fn last(&self) -> Cut {
        self.all.last().copied().unwrap_or(self.deleted())
    }

    /// Returns how many segments were begun between the newest snapshot point and `here`, the end
    /// of the log.
    pub(super) fn segments_since_last_cut(&self, here: Cut) -> u64 {
        here.segment.saturating_sub(self.last().segment)
    }

    /// Returns all points at which the log has a snapshot, in ascending order.
    pub(super) fn all(&self) -> &[Cut] {
        &self.all
    }

    /// Returns whether to take a snapshot at `here`, the end of the log, so that `retention` can
    /// later delete the slots before it.
    pub(super) fn is_cut_due(
        &self,
        here: Cut,
        segment_bytes: u64,
        gaps: &Gaps,
        retention: Retention,
    ) -> bool {
        let last = self.last();
        if here.slot <= last.slot {
            return false;
        }
        let has_grown = |limit: Option<u64>, by: u64| {
            limit.is_some_and(|limit| by >= (limit / CUTS_PER_RETENTION_LIMIT).max(1))
        };
        // Only whole segments are deleted, so the limits on values and bytes need at most one
        // snapshot for each segment.
        let segments = here.segment.saturating_sub(last.segment);
        let bytes = segments.saturating_mul(segment_bytes);
        // Use the absolute difference of the times. The clock may have been ahead when the last
        // snapshot was taken, and the next one must not wait until the clock gets there again.
        has_grown(retention.age_ms, here.at_ms.abs_diff(last.at_ms))
            || segments > 0
                && (has_grown(retention.values, gaps.values_between(last.index, here.index))
                    || has_grown(retention.bytes, bytes))
    }

    /// Adds a snapshot point. If there are then more than `CUTS_MAX`, removes the one whose two
    /// neighbours are closest together. The first and the last always stay.
    pub(super) fn add(&mut self, cut: Cut) {
        self.all.push(cut);
        if self.all.len() > CUTS_MAX {
            let gaps = self.all.windows(3).enumerate().filter_map(|(at, three)| {
                let first = three.first()?;
                let last = three.last()?;
                Some((last.slot.beyond(first.slot), at + 1))
            });
            if let Some((_, nearest)) = gaps.min() {
                self.all.remove(nearest);
            }
        }
    }

    /// Returns the newest snapshot point before which a retention limit allows deleting all slots.
    /// `None` if there is no such point after the log's start.
    pub(super) fn newest_cut_past_retention(
        &self,
        here: Cut,
        segment_bytes: u64,
        gaps: &Gaps,
        retention: Retention,
    ) -> Option<Cut> {
        self.newest_cut_matching(|cut| {
            let bytes = here.segment.saturating_sub(cut.segment).saturating_mul(segment_bytes);
            let values = gaps.values_between(cut.index, here.index);
            retention.is_exceeded(values, bytes, here.at_ms.saturating_sub(cut.at_ms))
        })
    }

    /// Returns the newest snapshot point up to which old key-value writes can be deleted. The point
    /// must be at least [`KV_WRITE_AGE_SEGMENTS_MAX`] segments old, and the slots before it must
    /// have appended nothing to the list of values. `None` if there is no such point after the
    /// log's start.
    pub(super) fn newest_old_cut_without_values(&self, here: Cut, gaps: &Gaps) -> Option<Cut> {
        self.newest_cut_matching(|cut| {
            here.segment.saturating_sub(cut.segment) >= KV_WRITE_AGE_SEGMENTS_MAX
                && self.has_no_values_before(cut, gaps)
        })
    }

    /// Returns the newest snapshot point after the log's start that `is_wanted` accepts.
    fn newest_cut_matching(&self, is_wanted: impl Fn(Cut) -> bool) -> Option<Cut> {
        let newest = self.all.iter().copied().rev().find(|cut| is_wanted(*cut));
        newest.filter(|cut| cut.slot > self.deleted().slot)
    }

    /// Returns the value files that exceed no retention limit, which are the newest ones.
    pub(super) fn value_files_to_keep(
        &self,
        here: Cut,
        segment_bytes: u64,
        gaps: &Gaps,
        retention: Retention,
    ) -> &[ValueFile] {
        let segments = here.segment.saturating_sub(self.deleted().segment);
        let mut later_bytes = segments.saturating_mul(segment_bytes);
        let is_kept = |value_file: &&ValueFile| {
            let values = gaps.values_between(value_file.last, here.index);
            let age_ms = here.at_ms.saturating_sub(value_file.at_ms);
            let is_exceeded = retention.is_exceeded(values, later_bytes, age_ms);
            later_bytes = later_bytes.saturating_add(value_file.bytes);
            !is_exceeded
        };
        let volumes = &self.start.volumes;
        let kept = volumes.iter().rev().take_while(is_kept).count();
        volumes.split_at(volumes.len() - kept).1
    }

    /// Returns whether the slots between the log's start and the snapshot point `cut` have appended
    /// nothing to the list of values.
    pub(super) fn has_no_values_before(&self, cut: Cut, gaps: &Gaps) -> bool {
        gaps.values_between(self.deleted().index, cut.index) == 0
    }

    /// Moves the start of the log to the snapshot point `cut`. Also forgets all value files, so the
    /// values before that point are deleted too.
    pub(super) fn delete_before(&mut self, cut: Cut) {
        self.advance(LogStart { cut, ..LogStart::default() });
    }

    /// Moves the start of the log forward to `start`, and forgets the snapshot points before it.
    pub(super) fn advance(&mut self, start: LogStart) {
        assert!(self.start.is_before(&start), "what is deleted does not come back");
        self.all.retain(|other| other.slot >= start.cut.slot);
        self.start = start;
    }

    /// Forgets a snapshot point, because its snapshot file is damaged.
    pub(super) fn remove(&mut self, cut: Cut) {
        self.all.retain(|other| *other != cut);
    }

    /// Makes the log begin at `start`, and forgets all other snapshot points.
    pub(super) fn begin_at(&mut self, start: LogStart) {
        *self = Self { all: vec![start.cut], start };
    }
}

impl Retention {
    /// Returns whether some old data exceeds a limit, and so may be deleted. The data is `age_ms`
    /// old, and is followed by this many newer `values` and `bytes`.
    fn is_exceeded(self, values: u64, bytes: u64, age_ms: u64) -> bool {
        let limits = [(self.values, values), (self.bytes, bytes), (self.age_ms, age_ms)];
        limits.iter().any(|(limit, found)| limit.is_some_and(|most| *found >= most))
    }
}

impl Cut {
    /// Returns the snapshot point for `snapshot`. `segment` contains the slot that follows it.
    pub(super) fn of(snapshot: &Snapshot, segment: Generation, at_ms: u64) -> Self {
        Self { slot: snapshot.slot(), index: snapshot.index(), segment: segment.get(), at_ms }
    }

    /// Returns the segment that contains the first slot after the snapshot.
    pub(super) const fn segment(self) -> Generation {
        Generation::new(self.segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::state_machine::Gap;

    const SEGMENT: u64 = 100;

    /// Returns the size of a segment, and the gaps of a list that has none.
    fn whole() -> (u64, Gaps) {
        (SEGMENT, Gaps::default())
    }

    /// Returns the cut after `number` slots. Each slot has one value and takes one millisecond, and
    /// a segment has ten slots.
    fn cut(number: u64) -> Cut {
        let (slot, index) = (Slot::new(number), Index::new(number));
        Cut { slot, index, segment: 1 + number / 10, at_ms: number }
    }

    fn values(most: u64) -> Retention {
        Retention { values: Some(most), ..Retention::default() }
    }

    /// Lets a log grow to slot `last`. Returns its cuts, and the most values that it had at any
    /// time.
    fn grow(retention: Retention, last: u64) -> (Cuts, u64) {
        let (mut cuts, mut most) = (Cuts::default(), 0);
        let (segment, gaps) = whole();
        for here in (1..=last).map(cut) {
            if cuts.is_cut_due(here, segment, &gaps, retention) {
                cuts.add(here);
            }
            if let Some(exceeded) = cuts.newest_cut_past_retention(here, segment, &gaps, retention)
            {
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
            if cuts.is_cut_due(here, segment, &gaps, age) {
                cuts.add(here);
            }
        }
        assert_eq!(cuts.newest_cut_past_retention(cut(1_000), segment, &gaps, age), Some(cut(101)));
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
        assert_eq!(cuts.newest_cut_past_retention(here, SEGMENT, &gaps, values(101)), None);
        assert_eq!(
            cuts.newest_cut_past_retention(here, SEGMENT, &gaps, values(100)),
            Some(cut(100))
        );
        assert!(!cuts.is_cut_due(here, SEGMENT, &gaps, values(8_000)));
    }

    #[test]
    fn slots_without_values_are_deleted_without_a_limit() {
        let gaps = Gaps::default();
        let mut cuts = Cuts::default();
        // From slot 5,000 on, each one has a value.
        let here = |number: u64| {
            let index = Index::new(number.saturating_sub(5_000));
            Cut { index, ..cut(number) }
        };
        for here in (1..=20_000).map(here) {
            if cuts.segments_since_last_cut(here) >= KV_WRITE_AGE_SEGMENTS_MAX {
                cuts.add(here);
            }
            if let Some(empty) = cuts.newest_old_cut_without_values(here, &gaps) {
                cuts.delete_before(empty);
            }
            let kept = here.segment - cuts.deleted().segment;
            assert!(
                here.index > Index::ZERO || kept <= 2 * KV_WRITE_AGE_SEGMENTS_MAX + 1,
                "{here:?}"
            );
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
            if cuts.is_cut_due(here, segment, &gaps, values(100)) {
                cuts.add(here);
            }
            assert_eq!(cuts.newest_cut_past_retention(here, segment, &gaps, retention), None);
            assert!(cuts.all().len() <= CUTS_MAX);
        }
        let slots: Vec<u64> = cuts.all().iter().map(|cut| cut.slot.get()).collect();
        let widest = slots.windows(2).map(|two| two[1] - two[0]).max().unwrap();
        assert!(widest < 40_000, "{slots:?}");
    }

    #[test]
    fn cuts_that_a_crash_has_left_do_not_count() {
        let found = [cut(50), cut(20), cut(30), cut(10)];
        let start = LogStart { cut: Cut { segment: 0, at_ms: 0, ..cut(20) }, volumes: [].into() };
        let cuts = Cuts::restore(&found, start.clone(), Slot::new(40));
        assert_eq!((cuts.deleted(), cuts.all()), (cut(20), &[cut(20), cut(30)][..]));
        let lost = Cuts::restore(&found[..1], start.clone(), Slot::new(40));
        assert_eq!((lost.deleted().index, lost.all()), (Index::new(20), &[][..]));
    }
}
