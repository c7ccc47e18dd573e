//! A sparse in-memory index from slots and list indices to positions in the log's files, so that a
//! read need not scan from the start.

use super::{Cut, LogStart, Mark, ValueFile};
use crate::types::{Index, Slot};

/// The minimum distance in bytes between two indexed positions (marks) in a file. After a restart,
/// each old segment has only one mark, until scans add more.
const MARK_SPACING_BYTES: u64 = 64 << 10;

/// A sparse index of a log: a list of [`Mark`]s, in the order of their slots.
#[derive(Debug, Clone, Default)]
pub struct Marks {
    marks: Vec<Mark>,
    /// Where the log begins. Marks of data that was deleted before this start are not kept.
    start: LogStart,
}

impl Marks {
    /// Adds a position (mark) to the index, unless it is close to the previous one, or points to
    /// deleted data.
    pub fn add(&mut self, mark: Mark) {
        let place = self.marks.partition_point(|known| known.slot < mark.slot);
        let is_known = self.marks.get(place).is_some_and(|known| known.slot == mark.slot);
        let before = place.checked_sub(1).and_then(|place| self.marks.get(place));
        let is_far = before.is_none_or(|before| {
            before.position.generation != mark.position.generation
                || mark.position.offset >= before.position.offset + MARK_SPACING_BYTES
        });
        if is_far && !is_known && self.start.has(mark) {
            self.marks.insert(place, mark);
        }
    }

    /// Returns the last indexed position at or before `slot`, where a scan for that slot must
    /// begin. `None` if all marks are after that slot.
    #[must_use]
    pub fn before(&self, slot: Slot) -> Option<Mark> {
        let after = self.marks.partition_point(|mark| mark.slot <= slot);
        after.checked_sub(1).and_then(|at| self.marks.get(at)).copied()
    }

    /// Returns the marks that are needed to read all values from `index` on. For [`Index::ZERO`],
    /// returns all marks.
    #[must_use]
    pub fn from(&self, index: Index) -> &[Mark] {
        let after = self.marks.partition_point(|mark| mark.index <= index);
        self.marks.get(after.saturating_sub(1)..).unwrap_or_default()
    }

    /// Updates the marks for a log that now begins at `start`. `durable` is the last slot on disk.
    /// Returns `false`, and changes nothing, if this start or a later one is already known.
    pub fn begin_at(&mut self, start: &LogStart, durable: Slot) -> bool {
        if *start == self.start || start.is_before(&self.start) {
            return false;
        }
        // Rebuild the index entries (marks) that point into value files. Add one at the start of
        // each file, and keep those inside the files that still exist.
        let is_in_value_file =
            |mark: &Mark| ValueFile::number_of(mark.position.generation).is_some();
        let mut moved: Vec<Mark> =
            self.marks.extract_if(.., |mark| is_in_value_file(mark)).collect();
        moved.retain(|mark| start.has(*mark) && mark.position.offset > 0);
        moved.extend(start.volumes.iter().map(ValueFile::mark));
        moved.sort_unstable_by_key(|mark| mark.slot);
        self.delete_before(start.cut, durable);
        self.marks.splice(..0, moved);
        self.start = start.clone();
        true
    }

    /// Returns where the log begins.
    #[must_use]
    pub const fn start(&self) -> &LogStart {
        &self.start
    }

    /// Removes the marks that are not needed once the log begins after `cut.slot`. `durable` is the
    /// last slot on disk.
    fn delete_before(&mut self, cut: Cut, durable: Slot) {
        if durable <= cut.slot {
            return self.marks.clear();
        }
        let next = cut.slot.next();
        let first = self.marks.partition_point(|mark| mark.slot <= next).saturating_sub(1);
        self.marks.drain(..first);
        self.marks.retain(|mark| mark.position.generation.get() >= cut.segment);
        // The first remaining batch may begin with slots that now lie before the start of the log.
        // Their values are in value files or deleted, so move the mark past them.
        if let Some(first) = self.marks.first_mut().filter(|first| first.slot < next) {
            first.slot = next;
            first.index = cut.index.next();
        }
    }

    /// Returns all indexed positions (marks), in the order of their slots.
    #[must_use]
    pub fn all(&self) -> &[Mark] {
        &self.marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::journal::{Generation, Position};

    /// Returns a mark for the batch at `offset`. Its slot and index are derived from the position,
    /// so they ascend with it.
    fn mark(generation: u64, offset: u64) -> Mark {
        let position = Position { generation: Generation::new(generation), offset };
        let number = (generation << 32) + offset;
        Mark { slot: Slot::new(number), index: Index::new(number), position }
    }

    #[test]
    fn marks_stand_apart_and_each_file_has_its_own() {
        let mut marks = Marks::default();
        let all =
            [mark(1, 0), mark(1, MARK_SPACING_BYTES - 1), mark(1, MARK_SPACING_BYTES), mark(2, 8)];
        for mark in all {
            marks.add(mark);
        }
        assert_eq!(marks.all(), [mark(1, 0), mark(1, MARK_SPACING_BYTES), mark(2, 8)]);
    }

    #[test]
    fn marks_of_deleted_entries_are_forgotten() {
        let mut marks = Marks::default();
        for mark in [mark(1, 0), mark(2, 0), mark(2, MARK_SPACING_BYTES), mark(3, 0)] {
            marks.add(mark);
        }
        let last = mark(2, MARK_SPACING_BYTES);
        let cut = |slot, segment| Cut { slot, segment, ..Cut::default() };
        let durable = mark(3, 0).slot;
        marks.delete_before(cut(last.slot.previous(), 2), durable);
        assert_eq!(marks.all(), [last, mark(3, 0)]);
        marks.delete_before(cut(last.slot.next(), 3), durable);
        assert_eq!(marks.all(), [mark(3, 0)]);
        marks.delete_before(cut(durable, 3), durable);
        assert_eq!(marks.all(), [], "nothing is left to read");
    }

    #[test]
    fn what_a_scan_has_found_is_used_by_the_next() {
        let mut marks = Marks::default();
        marks.add(mark(1, 0));
        marks.add(mark(2, 0));
        let found = mark(1, 3 * MARK_SPACING_BYTES);
        assert_eq!(marks.before(found.slot), Some(mark(1, 0)));
        for again in [found, found, mark(1, 3 * MARK_SPACING_BYTES + 8)] {
            marks.add(again);
        }
        assert_eq!(marks.before(found.slot), Some(found));
        assert_eq!(marks.all(), [mark(1, 0), found, mark(2, 0)]);
        assert_eq!(marks.before(Slot::new(1)), None, "nothing is known of what comes before");
    }
}
