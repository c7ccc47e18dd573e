//! A learner's log on disk, from which the learner restarts and serves old values of the list.
//!
//! The log has one *entry* for each delivered slot, in the same kind of journal as an acceptor's
//! votes. A log that only grew would fill the disk and make restarts slow, so the learner's
//! directory has these files:
//!
//! - The *segments* of the journal hold the entries.
//! - The *checkpoint* holds a recent state. A restart loads it, and replays only the newer slots.
//! - A *snapshot* is a copy of a checkpoint that is kept at a [`Cut`]. Slots are deleted only
//!   before a cut, so a learner that needs deleted slots can get the snapshot instead.
//! - *Value files* ([`ValueFile`]) keep the list's values from deleted slots, unless a retention
//!   limit deletes the values too. A *hole* takes the place of a value file whose values were lost.
//! - The file `start` ([`LogStart`]) names the cut at which the log begins, and the value files.
//!
//! Every change writes its new files first, then takes effect by replacing the checkpoint or
//! `start`, and deletes old files last. So a crash at any point leaves a log that opens.
//!
//! `opening` and `repairs` decide what to do about damage, and `value_repair` does it. `space`
//! adapts the use of the disk to the size of the data and to the free space.

mod advance;
mod background_job;
mod checkpoint;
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
mod value_file;
mod value_repair;

use std::cmp::Reverse;

use crate::types::{Epoch, FormatVersion, Index, Slot, StorageId};

use super::codec::record::{Record, Summary};
use super::journal::{Journal, JournalError, Position, Recovery, SegmentInfo, Storage};
use super::state_machine::{Delivered, Gaps, StateMachine};

pub use self::background_job::BackgroundJob;
use self::background_job::CopyPermission;
pub use self::checkpoint::Field;
pub use self::checkpoint::{Checkpoint, Decoder, Unreadable, snapshot_parts};
pub use self::entry::{StoredEntry, ValueAt};
pub use self::marks::Marks;
pub use self::opening::{Inventory, LogDirectory, Opened, QuarantineScope};
pub use self::reception::Reception;
use self::repairs::Repairs;
pub use self::repairs::{Condition, Supply};
pub use self::retention::{Cut, Files, Retention};
use self::retention::{Cuts, KV_WRITE_AGE_SEGMENTS_MAX};
pub use self::save::{Saving, WrongMemory};
pub use self::scan::LogReader;
pub use self::schedule::CheckpointSchedule;
pub use self::search::{FoundCommand, Search};
use self::space::DiskUsage;
pub use self::start::LogStart;
pub use self::stream::StateStream;
pub use self::transfer::{ReadAt, Transfer, TransferSource, Unpacked};
pub use self::value_file::{Packer, ValueFile};

/// The state that a learner recovers from disk when it starts.
#[derive(Debug)]
pub struct Kept {
    /// The epoch, and the state after the last durable slot. `None` if no epoch was stored yet.
    pub state: Option<(Epoch, StateMachine)>,
    /// The positions of entries in ascending order, with at least one for each segment.
    pub marks: Vec<Mark>,
    /// Statistics on the recovery of the journal.
    pub recovery: Recovery,
}

/// An entry in the log's sparse index: the position of a batch of entries on disk, with the first
/// slot and the first list index in that batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// The slot of the batch's first entry.
    pub slot: Slot,
    /// The list index of the first value in the batch's first entry, as in
    /// `StoredEntry::first_index`.
    pub index: Index,
    /// The position of the batch.
    pub position: Position,
}

/// A delivered slot with its time of delivery, to be appended to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The delivered slot.
    pub delivered: Delivered,
    /// The time of delivery, in milliseconds since 1970.
    pub at_ms: u64,
}

/// A learner's log on disk.
///
/// The *host* (the node's log thread, or the simulator) uses it as follows:
///
/// 1. Open the log with [`LogFile::open_directory`].
/// 2. Store the epoch with [`LogFile::keep_epoch`], and then [`LogFile::append`] the delivered
///    slots in order. Check [`LogFile::has_space_for`] first, because a failed write is fatal.
/// 3. Get slow work from [`LogFile::next_chore`] and [`LogFile::checkpoint_chore`], run one job at
///    a time, and return it with [`LogFile::finish_chore`]. Appends may continue meanwhile.
/// 4. To continue from another learner's state, call [`LogFile::unpack`] and then
///    [`LogFile::restore`].
/// 5. Run the [`LogFile::checks`] from time to time, and report each failure with
///    [`LogFile::on_damage`]. Later jobs repair the file.
///
/// A failed write consumes the log, as it does a [`Journal`]: only a restart can find out what is
/// on the disk.
#[derive(Debug)]
pub struct LogFile<S> {
    /// The segment files, which hold one entry for each delivered slot.
    journal: Journal<S>,
    /// The identity of the data directory. It is stored in each checkpoint, and in the summary
    /// record that begins each segment.
    storage: StorageId,
    /// The last stored epoch. `None` until an epoch is stored.
    epoch: Option<Epoch>,
    /// The last durable slot.
    slot: Slot,
    /// The index of the last value in the list, as of `slot`.
    index: Index,
    /// The format version as of the last durable slot.
    format: FormatVersion,
    /// The ranges of indices that the list of values has skipped. No value exists at them.
    gaps: Gaps,
    /// Where the log begins, and the snapshot points at which it can be cut later.
    cuts: Cuts,
    /// The last slot that the checkpoint on disk covers.
    checkpoint_slot: Slot,
    /// The checkpoint schedule with which the learner starts. It has counted the slots that were
    /// replayed when the log was opened.
    replayed_schedule: CheckpointSchedule,
    /// An upper bound for the last slot that has a request to the key-value store.
    last_kv_request_slot: Slot,
    /// Old key-value writes may be deleted once this many newer segments exist, or sooner.
    kv_write_age_segments_max: u64,
    /// If set, the slots after this slot must not be deleted, because another learner is fetching
    /// them.
    keep_slots_after: Option<Slot>,
    /// The number of the next value file. A number is never reused while a reader may still refer
    /// to it.
    next_value_file_number: u64,
    /// The value files that the next [`LogFile::restore`] keeps along with its snapshot. `None`
    /// unless that call is expected.
    value_files_for_restore: Option<Vec<ValueFile>>,
    /// Whether the directory may have snapshots or value files that are no longer needed.
    needs_cleanup: bool,
    /// The last slot that was found in the segments when the log was opened.
    last_slot_in_segments: Slot,
    /// The damaged files, and the sources from which they can be repaired.
    repairs: Repairs,
    /// Whether the next background job may copy old values out of the segments. After a failed job
    /// it must not, because the copy may not fit on the disk.
    copy_permission: CopyPermission,
    /// Whether the last [`Retention`] passed to `next_chore` had no limit, so that no value is
    /// deleted.
    keeps_all_values: bool,
    /// The latest measurement of the free disk space and the size of the data.
    usage: DiskUsage,
}

impl<S: Storage> LogFile<S> {
    /// Continues from `checkpoint`, if there is one, and replays the newer entries. Call
    /// [`LogFile::with_start`] and [`LogFile::with_snapshots`] next, if there may be such files.
    /// [`LogFile::open_directory`] does all of this, and also handles damage.
    ///
    /// # Errors
    /// When the journal is damaged or contradicts the checkpoint.
    pub fn open(
        storage_id: StorageId,
        storage: S,
        checkpoint: Option<Checkpoint>,
    ) -> Result<(Self, Kept), JournalError> {
        let from = checkpoint.as_ref().map(|checkpoint| checkpoint.generation);
        let start = checkpoint.as_ref().map_or_default(|saved| saved.start.clone());
        let checkpoint_slot =
            checkpoint.as_ref().map_or(Slot::ZERO, |saved| saved.state_machine.slot());
        let mut state = checkpoint.map(|checkpoint| (checkpoint.epoch, checkpoint.state_machine));
        let mut marks: Vec<Mark> = Vec::new();
        let mut replayed_schedule = CheckpointSchedule::after(checkpoint_slot);
        let mut last_entry = None;
        let (journal, recovery) = Journal::open(storage, from, |position, record| {
            if let Record::Entry { slot, .. } = &record {
                last_entry = Some(*slot);
            }
            replay_record(
                storage_id,
                &mut state,
                &mut marks,
                &mut replayed_schedule,
                position,
                record,
            )
        })?;
        let slot = state.as_ref().map_or(Slot::ZERO, |(_, state_machine)| state_machine.slot());
        // Add an index entry (a mark) for the start of each segment. The segments before the
        // checkpoint were not replayed, so they have none yet.
        for (generation, info) in journal.segments() {
            if let Some((first, index)) = first_entry(info)
                && first <= slot
            {
                let position = Position { generation: *generation, offset: 0 };
                marks.push(Mark { slot: first, index, position });
            }
        }
        // If two marks have the same slot, keep the one at the later position: it points exactly at
        // the entry.
        marks.sort_by_key(|mark| (mark.slot, Reverse(mark.position)));
        marks.dedup_by_key(|mark| mark.slot);
        let has_requests =
            state.as_ref().is_some_and(|(_, state_machine)| state_machine.has_requests());
        let newest = journal.segments().last().and_then(|(_, info)| first_entry(info));
        let store = Self {
            last_slot_in_segments: last_entry
                .or(newest.map(|(first, _)| first.previous()))
                .unwrap_or_default(),
            repairs: Repairs::default(),
            copy_permission: CopyPermission::Allowed,
            keeps_all_values: false,
            usage: DiskUsage::default(),
            journal,
            storage: storage_id,
            epoch: state.as_ref().map(|(epoch, _)| epoch.clone()),
            slot,
            index: state.as_ref().map_or(Index::ZERO, |(_, state_machine)| state_machine.index()),
            format: state
                .as_ref()
                .map_or(FormatVersion::FIRST, |(_, state_machine)| state_machine.format()),
            gaps: state
                .as_ref()
                .map_or_else(Gaps::default, |(_, state_machine)| state_machine.gaps().clone()),
            cuts: Cuts::default(),
            checkpoint_slot,
            replayed_schedule,
            last_kv_request_slot: if has_requests { slot } else { Slot::ZERO },
            kv_write_age_segments_max: KV_WRITE_AGE_SEGMENTS_MAX,
            keep_slots_after: None,
            next_value_file_number: 1,
            value_files_for_restore: None,
            needs_cleanup: true,
        };
        Ok((store.with_start(Some(start)), Kept { state, marks, recovery }))
    }

    /// Makes the log begin at the position `stored`, which was read from the file `start` (see
    /// [`Files::write_start`]). Does nothing if the checkpoint names the same position or a later
    /// one.
    #[must_use]
    pub fn with_start(mut self, stored: Option<LogStart>) -> Self {
        if let Some(start) = stored.filter(|start| self.cuts.start().is_before(start)) {
            self.skip_used_file_numbers(&start.volumes);
            self.cuts = Cuts::restore(&[], start, self.slot);
        }
        self
    }

    /// Registers the snapshots that were `found` on disk, as points at which the log can be cut.
    #[must_use]
    pub fn with_snapshots(mut self, found: &[Cut]) -> Self {
        let mut start = self.start().clone();
        let first = self.journal.segments().first().and_then(|(_, info)| first_entry(info));
        if let Some((first, _)) = first.filter(|(first, _)| *first > start.cut.slot.next()) {
            // The oldest segment begins later than the recorded start of the log. This happens if
            // the checkpoint was lost and an older snapshot has taken its place, although more
            // slots were deleted after that snapshot. Begin at the first snapshot whose following
            // slots still exist.
            let begins = found.iter().filter(|cut| cut.slot.next() >= first).min();
            start = begins.map_or(start, |&cut| LogStart { cut, ..LogStart::default() });
        }
        self.cuts = Cuts::restore(found, start, self.slot);
        self
    }

    /// Sets the number of newer segments after which old key-value writes may be deleted at the
    /// latest. The simulator uses a small number.
    #[must_use]
    pub fn with_key_segments(self, kv_write_age_segments_max: u64) -> Self {
        Self { kv_write_age_segments_max, ..self }
    }

    /// Prevents the deletion of the slots after `slot`, which another learner is fetching. If the
    /// log begins at that slot, the snapshot and the value files are kept too. `None` allows
    /// deletion again.
    pub const fn hold(&mut self, slot: Option<Slot>) {
        self.keep_slots_after = slot;
    }

    /// Makes the epoch durable. Call this before the first delivery, and before appending a seal
    /// (the slot that switches to a new epoch).
    ///
    /// # Errors
    /// When the disk fails. The log is consumed.
    pub fn keep_epoch(mut self, epoch: Epoch) -> Result<Self, JournalError> {
        self.epoch = Some(epoch.clone());
        let (store, _) = self.write(&[Record::Epoch { epoch, active: true }])?;
        Ok(store)
    }

    /// Writes `entries`, syncs them, and returns one mark for each batch that was written.
    ///
    /// # Errors
    /// When the disk fails. The log is consumed.
    ///
    /// # Panics
    /// When the slots of the entries do not continue the log without a gap.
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
                self.last_kv_request_slot = delivered.slot;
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

    /// Returns the last durable slot.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// Returns the total size of the log's segments, in bytes.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        self.journal.bytes_in_use()
    }

    /// Returns the snapshot point at which the log begins. All earlier slots are deleted. Its slot
    /// is 0 if no slot is deleted.
    #[must_use]
    pub const fn deleted(&self) -> Cut {
        self.cuts.deleted()
    }

    /// Returns the checkpoint schedule with which the learner starts. The schedule includes the
    /// replayed slots; otherwise a learner that restarts often would never write a checkpoint.
    #[must_use]
    pub fn schedule(&self) -> CheckpointSchedule {
        self.replayed_schedule.clone()
    }

    /// Returns where the log begins.
    #[must_use]
    pub const fn start(&self) -> &LogStart {
        self.cuts.start()
    }

    /// Returns a writer for new value files, which numbers them so that they collide with no
    /// existing file.
    #[must_use]
    pub fn packer(&self) -> Packer {
        Packer::new(self.next_value_file_number, self.journal.segment_bytes())
    }

    /// Prepares for a call of [`LogFile::restore`], which will keep these received value files. The
    /// log does not list them yet, so a cleanup would delete them. No background job is therefore
    /// planned until that call.
    pub fn expect_restore(&mut self, value_files: Vec<ValueFile>) {
        self.skip_used_file_numbers(&value_files);
        self.value_files_for_restore = Some(value_files);
    }

    /// Raises the number for the next value file above the numbers of `value_files`.
    fn skip_used_file_numbers(&mut self, value_files: &[ValueFile]) {
        self.next_value_file_number = value_files
            .iter()
            .map(|file| file.number + 1)
            .fold(self.next_value_file_number, u64::max);
    }

    /// Returns the current end of the log as a `Cut`, that is, as a point at which a snapshot could
    /// be taken. `None` if nothing was written yet.
    fn end_as_cut(&self, now_ms: u64) -> Option<Cut> {
        let (newest, _) = self.journal.segments().last()?;
        Some(Cut { slot: self.slot, index: self.index, segment: newest.get(), at_ms: now_ms })
    }

    /// Writes a `Format` record if `version` is higher than the log's. An older binary refuses that
    /// record, and so never reaches later entries that it could misread.
    fn raise_format(mut self, version: FormatVersion) -> Result<Self, JournalError> {
        if version > self.format {
            self.format = version;
            (self, _) = self.write(&[Record::Format { version }])?;
        }
        Ok(self)
    }

    /// Returns the summary of the log's current state. Each segment and each checkpoint begins with
    /// such a summary.
    fn summary(&self) -> Summary {
        Summary::Learner {
            storage: self.storage,
            epoch: self.epoch.clone(),
            slot: self.slot,
            index: self.index,
            format: self.format,
        }
    }

    /// Appends `records` to the journal and syncs them. Also returns their positions on disk.
    fn write(mut self, records: &[Record]) -> Result<(Self, Vec<Position>), JournalError> {
        // Switch the journal to the new format only after the `Format` record. The new format adds
        // a random marker (the salt) to batch headers, which an older binary cannot read. But that
        // binary must be able to read the `Format` record, which tells it to stop.
        if !matches!(records, [Record::Format { .. }]) {
            self.journal.set_format_version(self.format);
        }
        // Build the summary lazily: it clones the epoch, and only a new segment needs it.
        let Self { storage, ref epoch, slot, index, format, .. } = self;
        let summary = || Summary::Learner { storage, epoch: epoch.clone(), slot, index, format };
        let (journal, positions) = self.journal.append(records, summary)?;
        Ok((Self { journal, ..self }, positions))
    }
}

/// Applies one record of the journal to `state`. For each batch of entries, adds its position to
/// `marks`. The error says why the record cannot belong to this log.
fn replay_record(
    storage: StorageId,
    state: &mut Option<(Epoch, StateMachine)>,
    marks: &mut Vec<Mark>,
    replayed_schedule: &mut CheckpointSchedule,
    position: Position,
    record: Record,
) -> Result<(), String> {
    match record {
        Record::Summary(Summary::Learner { storage: theirs, epoch, .. }) => {
            if theirs != storage {
                return Err("it belongs to another storage directory".to_owned());
            }
            if let Some(epoch) = epoch {
                enter_epoch(state, epoch);
            }
            Ok(())
        }
        Record::Epoch { epoch, .. } => {
            enter_epoch(state, epoch);
            Ok(())
        }
        Record::Entry { slot, ballot, first_index, batch, .. } => {
            let Some((_, state_machine)) = state else {
                return Err("there is an entry before the epoch".to_owned());
            };
            if marks.last().is_none_or(|last| last.position != position) {
                marks.push(Mark { slot, index: first_index, position });
            }
            // The replay begins at the start of a segment, so the checkpoint may include this slot.
            if slot <= state_machine.slot() {
                return Ok(());
            }
            if slot != state_machine.slot().next() || first_index != state_machine.index().next() {
                return Err(format!("slot {slot} does not follow slot {}", state_machine.slot()));
            }
            let delivered =
                state_machine.deliver(slot, ballot, batch).map_err(|error| error.to_string())?;
            replayed_schedule.on_delivered(&delivered);
            Ok(())
        }
        Record::Format { .. } => Ok(()),
        Record::Summary(Summary::Acceptor { .. })
        | Record::Promise { .. }
        | Record::Vote { .. }
        | Record::Trim { .. } => Err("it is an acceptor's record".to_owned()),
    }
}

/// Returns the slot and the first list index of the first entry in a segment. If no entry of the
/// segment is known, they are derived from the summary record at its start.
fn first_entry(info: &SegmentInfo) -> Option<(Slot, Index)> {
    info.first_entry.or(match info.summary {
        Summary::Learner { slot, index, .. } => Some((slot.next(), index.next())),
        Summary::Acceptor { .. } => None,
    })
}

/// Makes `epoch` the current epoch, unless the state is already in this epoch or a later one. An
/// epoch without members, as in a restored backup, is always replaced.
fn enter_epoch(state: &mut Option<(Epoch, StateMachine)>, epoch: Epoch) {
    match state {
        None => {
            let state_machine = StateMachine::new(epoch.limits);
            *state = Some((epoch, state_machine));
        }
        Some((current, _)) if current.number() < epoch.number() || !current.has_members() => {
            *current = epoch;
        }
        Some(_) => {}
    }
}
