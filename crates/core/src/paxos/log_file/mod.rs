//! A learner's log on disk. It has one record for each delivered slot, in the same kind of journal
//! as an acceptor's votes. After a restart, the learner loads its checkpoint and replays only the
//! newer slots.
//!
//! Old slots are deleted before a [`Cut`], at which there is a snapshot. Their values move into
//! volumes, unless the learner's retention lets them go too.
//!
//! `opening` and `repairs` decide what to do about damage, and `value_repair` does it. `space` lets
//! the use of the disk follow the size of the data.

mod advance;
mod checkpoint;
mod chore;
mod entry;
mod marks;
mod opening;
mod reception;
mod repairs;
mod retention;
mod save;
mod scan;
mod schedule;
mod search;
mod space;
mod start;
mod stream;
#[cfg(test)]
pub(super) mod tests;
mod transfer;
mod value_repair;
mod volume;

use std::cmp::Reverse;

use crate::types::{Epoch, FormatVersion, Index, Slot, StorageId};

use super::codec::record::{Record, Summary};
use super::journal::{Journal, JournalError, Position, Recovery, SegmentInfo, Storage};
use super::state_machine::{Delivered, Gaps, StateMachine};

#[doc(hidden)]
pub use self::checkpoint::Field;
pub use self::checkpoint::{Checkpoint, Decoder, Unreadable, snapshot_parts};
pub use self::chore::Chore;
use self::chore::Setback;
pub use self::entry::{StoredEntry, ValueAt};
pub use self::marks::Marks;
pub use self::opening::{Inventory, LogDirectory, Opened, SetAside};
#[doc(hidden)]
pub use self::reception::Reception;
use self::repairs::Repairs;
pub use self::repairs::{Condition, Supply};
pub use self::retention::{Cut, Files, Retention};
use self::retention::{Cuts, EMPTY_SEGMENTS};
pub use self::save::{Saving, WrongMemory};
pub use self::scan::LogReader;
pub use self::schedule::CheckpointSchedule;
pub use self::search::{FoundCommand, Search};
use self::space::Usage;
pub use self::start::LogStart;
#[doc(hidden)]
pub use self::stream::StateStream;
pub use self::transfer::{ReadAt, Transfer, TransferSource, Unpacked};
pub use self::volume::{Packer, Volume};

/// What a learner finds on disk when it starts.
#[derive(Debug)]
pub struct Kept {
    /// The epoch, and the state after the last durable slot.
    pub state: Option<(Epoch, StateMachine)>,
    /// The positions of entries in ascending order, with at least one for each segment.
    pub marks: Vec<Mark>,
    /// What the journal found when it was opened.
    pub recovery: Recovery,
}

/// The position of a batch of entries, with its first slot and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// The slot of the batch's first entry.
    pub slot: Slot,
    /// The first index of that entry.
    pub index: Index,
    /// The position of the batch.
    pub position: Position,
}

/// A delivered slot with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The delivered slot.
    pub delivered: Delivered,
    /// The time of delivery, in milliseconds since 1970.
    pub at_ms: u64,
}

/// A learner's log on disk. A failed write consumes it, like a journal.
#[derive(Debug)]
pub struct LogFile<S> {
    journal: Journal<S>,
    storage: StorageId,
    epoch: Option<Epoch>,
    slot: Slot,
    index: Index,
    format: FormatVersion,
    gaps: Gaps,
    cuts: Cuts,
    /// The slot of the checkpoint.
    checkpointed: Slot,
    /// What was replayed after it when the log was opened.
    replayed: CheckpointSchedule,
    /// No later slot has a request to the keys.
    last_request: Slot,
    /// How many segments old the writes of keys get at most before they are deleted.
    key_segments: u64,
    /// Another learner needs the slots after this one.
    held: Option<Slot>,
    /// The number of the next volume. No number is used twice while readers may know it.
    next_volume: u64,
    /// The volumes for the next restore, while that is expected.
    arrived: Option<Vec<Volume>>,
    /// Whether there may be snapshots or volumes that are not needed.
    is_untidy: bool,
    /// The last slot that the segments had when the log was opened.
    last_found: Slot,
    repairs: Repairs,
    setback: Setback,
    /// Whether no limit deletes values, as far as the host has said.
    keeps_all: bool,
    usage: Usage,
}

impl<S: Storage> LogFile<S> {
    /// Loads the checkpoint, if there is one, and replays the newer entries. Call
    /// [`LogFile::with_start`] and [`LogFile::with_snapshots`] next, if there may be such files.
    ///
    /// # Errors
    /// When the journal is damaged or contradicts the checkpoint.
    pub fn open(
        storage_id: StorageId,
        storage: S,
        checkpoint: Option<Checkpoint>,
    ) -> Result<(Self, Kept), JournalError> {
        let from = checkpoint.as_ref().map(|checkpoint| checkpoint.generation);
        let start = checkpoint.as_ref().map(|it| it.start.clone()).unwrap_or_default();
        let checkpointed = checkpoint.as_ref().map_or(Slot::ZERO, |it| it.log.slot());
        let mut state = checkpoint.map(|checkpoint| (checkpoint.epoch, checkpoint.log));
        let mut marks: Vec<Mark> = Vec::new();
        let mut replayed = CheckpointSchedule::after(checkpointed);
        let mut last_entry = None;
        let (journal, recovery) = Journal::open(storage, from, |position, record| {
            if let Record::Entry { slot, .. } = &record {
                last_entry = Some(*slot);
            }
            replay(storage_id, &mut state, (&mut marks, &mut replayed), position, record)
        })?;
        let slot = state.as_ref().map_or(Slot::ZERO, |(_, log)| log.slot());
        for (generation, info) in journal.segments() {
            if let Some((first, index)) = first_entry(info)
                && first <= slot
            {
                let position = Position { generation: *generation, offset: 0 };
                marks.push(Mark { slot: first, index, position });
            }
        }
        // If two marks have the same slot, the later one is exact.
        marks.sort_by_key(|mark| (mark.slot, Reverse(mark.position)));
        marks.dedup_by_key(|mark| mark.slot);
        let has_requests = state.as_ref().is_some_and(|(_, log)| log.has_requests());
        let newest = journal.segments().last().and_then(|(_, info)| first_entry(info));
        let store = Self {
            last_found: last_entry
                .or(newest.map(|(first, _)| first.previous()))
                .unwrap_or_default(),
            repairs: Repairs::default(),
            setback: Setback::None,
            keeps_all: false,
            usage: Usage::default(),
            journal,
            storage: storage_id,
            epoch: state.as_ref().map(|(epoch, _)| epoch.clone()),
            slot,
            index: state.as_ref().map_or(Index::ZERO, |(_, log)| log.index()),
            format: state.as_ref().map_or(FormatVersion::FIRST, |(_, log)| log.format()),
            gaps: state.as_ref().map_or_else(Gaps::default, |(_, log)| log.gaps().clone()),
            cuts: Cuts::default(),
            checkpointed,
            replayed,
            last_request: if has_requests { slot } else { Slot::ZERO },
            key_segments: EMPTY_SEGMENTS,
            held: None,
            next_volume: 1,
            arrived: None,
            is_untidy: true,
        };
        Ok((store.with_start(Some(start)), Kept { state, marks, recovery }))
    }

    /// Takes over what [`Files::write_start`] has stored, unless the checkpoint is newer.
    #[must_use]
    pub fn with_start(mut self, stored: Option<LogStart>) -> Self {
        if let Some(start) = stored.filter(|start| self.cuts.start().is_before(start)) {
            self.count_volumes(&start.volumes);
            self.cuts = Cuts::restore(&[], start, self.slot);
        }
        self
    }

    /// Takes over the snapshots that are on disk.
    #[must_use]
    pub fn with_snapshots(mut self, found: &[Cut]) -> Self {
        let mut start = self.start().clone();
        let first = self.journal.segments().first().and_then(|(_, info)| first_entry(info));
        if let Some((first, _)) = first.filter(|(first, _)| *first > start.cut.slot.next()) {
            // The checkpoint was lost, and an older snapshot has taken its place. More was deleted
            // since then.
            let begins = found.iter().filter(|cut| cut.slot.next() >= first).min();
            start = begins.map_or(start, |&cut| LogStart { cut, ..LogStart::default() });
        }
        self.cuts = Cuts::restore(found, start, self.slot);
        self
    }

    /// Deletes the writes of keys when they are so many segments old. The simulator needs few.
    #[must_use]
    pub fn with_key_segments(self, key_segments: u64) -> Self {
        Self { key_segments, ..self }
    }

    /// Keeps the slots after `slot` for another learner. If the log begins there, it also keeps the
    /// snapshot and the volumes.
    pub const fn hold(&mut self, slot: Option<Slot>) {
        self.held = slot;
    }

    /// Makes the epoch durable. Call this before the first delivery, and before the seal of an
    /// epoch is appended.
    ///
    /// # Errors
    /// When the disk fails. The store is consumed.
    pub fn keep_epoch(mut self, epoch: Epoch) -> Result<Self, JournalError> {
        self.epoch = Some(epoch.clone());
        let (store, _) = self.write(&[Record::Epoch { epoch, active: true }])?;
        Ok(store)
    }

    /// Writes `entries`, syncs once, and returns their positions.
    ///
    /// # Errors
    /// When the disk fails. The store is consumed.
    ///
    /// # Panics
    /// When the entries do not follow the ones before them.
    pub fn append(mut self, entries: &[Entry]) -> Result<(Self, Vec<Mark>), JournalError> {
        if let Some(Entry { delivered, .. }) = entries.last() {
            self = self.raise_format(delivered.format)?;
        }
        let mut records = Vec::with_capacity(entries.len());
        for Entry { delivered, at_ms } in entries {
            assert!(delivered.slot == self.slot.next(), "entries are kept without a gap");
            self.slot = delivered.slot;
            self.index = delivered.last_index;
            self.gaps.extend(delivered.gap());
            if delivered.deliveries.iter().any(|delivery| delivery.outcome.is_of_keys()) {
                self.last_request = delivered.slot;
            }
            records.push(Record::Entry {
                slot: delivered.slot,
                ballot: delivered.ballot,
                first_index: delivered.first_index,
                skipped: delivered.skipped.clone(),
                delivered_at_ms: *at_ms,
                batch: delivered.batch.clone(),
            });
        }
        let (store, positions) = self.write(&records)?;
        let mut marks: Vec<Mark> = entries
            .iter()
            .zip(positions)
            .map(|(Entry { delivered, .. }, position)| Mark {
                slot: delivered.slot,
                index: delivered.first_index,
                position,
            })
            .collect();
        marks.dedup_by_key(|mark| mark.position);
        Ok((store, marks))
    }

    /// The last durable slot.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// The total size of the log's segments, in bytes.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        self.journal.bytes_in_use()
    }

    /// The cut before which all slots are deleted. Its slot is 0 if none is.
    #[must_use]
    pub const fn deleted(&self) -> Cut {
        self.cuts.deleted()
    }

    /// The schedule with which a learner starts. It counts what was replayed, or a learner that
    /// restarts often would never write a checkpoint.
    #[must_use]
    pub fn schedule(&self) -> CheckpointSchedule {
        self.replayed.clone()
    }

    /// Where the log begins.
    #[must_use]
    pub const fn start(&self) -> &LogStart {
        self.cuts.start()
    }

    /// A packer for the next volumes.
    #[must_use]
    pub fn packer(&self) -> Packer {
        Packer::new(self.next_volume, self.journal.segment_bytes())
    }

    /// The next [`LogFile::restore`] keeps these volumes. There are no chores until then.
    pub fn expect_restore(&mut self, volumes: Vec<Volume>) {
        self.count_volumes(&volumes);
        self.arrived = Some(volumes);
    }

    fn count_volumes(&mut self, volumes: &[Volume]) {
        self.next_volume = volumes.iter().map(|it| it.number + 1).fold(self.next_volume, u64::max);
    }

    /// The end of the log, as a cut. `None` if nothing was written yet.
    fn here(&self, now_ms: u64) -> Option<Cut> {
        let (newest, _) = self.journal.segments().last()?;
        Some(Cut { slot: self.slot, index: self.index, segment: newest.get(), at_ms: now_ms })
    }

    /// Before entries that an older program could misread, writes a record that it refuses.
    fn raise_format(mut self, version: FormatVersion) -> Result<Self, JournalError> {
        if version > self.format {
            self.format = version;
            (self, _) = self.write(&[Record::Format { version }])?;
        }
        Ok(self)
    }

    fn summary(&self) -> Summary {
        Summary::Learner {
            storage: self.storage,
            epoch: self.epoch.clone(),
            slot: self.slot,
            index: self.index,
            format: self.format,
        }
    }

    fn write(mut self, records: &[Record]) -> Result<(Self, Vec<Position>), JournalError> {
        // An older program must be able to read the record that tells it to stop.
        if !matches!(records, [Record::Format { .. }]) {
            self.journal.use_format(self.format);
        }
        // Only a new segment needs the summary, with its copy of the epoch.
        let Self { storage, ref epoch, slot, index, format, .. } = self;
        let summary = || Summary::Learner { storage, epoch: epoch.clone(), slot, index, format };
        let (journal, positions) = self.journal.append(records, summary)?;
        Ok((Self { journal, ..self }, positions))
    }
}

fn replay(
    storage: StorageId,
    state: &mut Option<(Epoch, StateMachine)>,
    (marks, replayed): (&mut Vec<Mark>, &mut CheckpointSchedule),
    position: Position,
    record: Record,
) -> Result<(), String> {
    match record {
        Record::Summary(Summary::Learner { storage: theirs, epoch, .. }) => {
            if theirs != storage {
                return Err("it belongs to another storage directory".to_owned());
            }
            if let Some(epoch) = epoch {
                enter(state, epoch);
            }
            Ok(())
        }
        Record::Epoch { epoch, .. } => {
            enter(state, epoch);
            Ok(())
        }
        Record::Entry { slot, ballot, first_index, batch, .. } => {
            let Some((_, log)) = state else {
                return Err("there is an entry before the epoch".to_owned());
            };
            if marks.last().is_none_or(|last| last.position != position) {
                marks.push(Mark { slot, index: first_index, position });
            }
            if slot <= log.slot() {
                return Ok(());
            }
            if slot != log.slot().next() || first_index != log.index().next() {
                return Err(format!("slot {slot} does not follow slot {}", log.slot()));
            }
            let delivered = log.deliver(slot, ballot, batch).map_err(|error| error.to_string())?;
            replayed.on_delivered(&delivered);
            Ok(())
        }
        Record::Format { .. } => Ok(()),
        Record::Summary(Summary::Acceptor { .. })
        | Record::Promise { .. }
        | Record::Vote { .. }
        | Record::Trim { .. } => Err("it is an acceptor's record".to_owned()),
    }
}

/// The slot and first index of the first entry in a segment. If its first batch has no entry, they
/// follow from its summary.
fn first_entry(info: &SegmentInfo) -> Option<(Slot, Index)> {
    info.first_entry.or(match info.summary {
        Summary::Learner { slot, index, .. } => Some((slot.next(), index.next())),
        Summary::Acceptor { .. } => None,
    })
}

/// The log continues in `epoch`, unless it is in a later one already.
fn enter(state: &mut Option<(Epoch, StateMachine)>, epoch: Epoch) {
    match state {
        None => {
            let log = StateMachine::new(epoch.limits);
            *state = Some((epoch, log));
        }
        Some((current, _)) if current.number() < epoch.number() || !current.has_members() => {
            *current = epoch;
        }
        Some(_) => {}
    }
}
