//! The journal: a write-ahead log that releases a reply only after its record is on disk.
//!
//! Paxos is safe only if an acceptor never forgets a promise or a vote that it has reported. The
//! types enforce this. A role returns each reply wrapped in a [`Pending`], and only
//! [`Journal::commit`] can unwrap it, after the sync. The records of all waiting replies form one
//! *batch*, which takes one contiguous write and one sync. Batches are stored in numbered files of
//! a fixed size, called *segments*. Each segment begins with a summary of the state, so that the
//! segments before it can be deleted. A learner stores its log in the same kind of journal.
//!
//! Batch n+1 is written only after batch n is synced. So recovery can distinguish two cases:
//!
//! - If a bad batch is followed by a good batch, or by the header of a later batch, the bad batch
//!   was once durable. The journal is *damaged*, and recovery refuses it.
//! - If the last batch is bad, it is a *torn tail*: a crash interrupted the write. No reply was
//!   sent for that batch, so recovery removes it.
//!
//! Damage to only the last batch, or to everything from some batch to the end, looks like a torn
//! tail. Recovery detects such damage only before the position that was last recorded with
//! [`Storage::note_end`].
//!
//! `frame.rs` describes the byte format, and `recovery.rs` opens a journal after a restart.

mod body;
mod frame;
mod harmless;
#[cfg(test)]
pub(crate) mod memory;
mod recovery;
mod salvage;
mod storage;
#[cfg(test)]
pub(crate) mod torture;
mod upkeep;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use self::body::Body;
pub(crate) use self::frame::Salt;
use self::frame::{ALIGNMENT, FrameReader, FrameScanResult, FrameStamp, HEADER_BYTES};
pub use self::recovery::{Recovery, Torn};
pub(crate) use self::salvage::{Salvaged, SegmentEnd, is_intact_value_file};
pub use self::storage::{Extent, Storage, StorageError};
use super::log_file::ValueFile;
use super::scrub::FileId;
use crate::paxos::codec::record::{Record, Summary};
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Index, NewerFormat, Slot};

/// The number of a segment: 1, 2, 3, … A number is never used twice, even if the file is reused.
/// Each batch stores this number, which distinguishes it from stale batches in a reused file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(u64);

impl Generation {
    /// The number of the first segment.
    pub const FIRST: Self = Self(1);

    /// Returns the generation with this number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the number as a plain integer.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the generation of the next segment.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The position of a batch in a journal: a segment, and a byte offset in that segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The segment that contains the batch.
    pub generation: Generation,
    /// Bytes from the start of the segment.
    pub offset: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} offset {}", FileId::Log(self.generation), self.offset)
    }
}

/// Names the failed operation in a [`JournalError::Storage`] when recovery cannot read a segment.
/// Only this operation and `GET_SEGMENT_SIZE_OPERATION` can indicate damage; see
/// [`JournalError::is_damage`].
const READ_SEGMENT_OPERATION: &str = "read a segment";
/// Names the failed operation in a [`JournalError::Storage`] when recovery cannot get the size of a
/// segment.
const GET_SEGMENT_SIZE_OPERATION: &str = "measure a segment";

/// The reason why a journal cannot continue. The disk has everything up to the last successful
/// commit, and perhaps a torn batch after it.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The storage returned an error.
    #[error("cannot {act} at {position}")]
    Storage {
        /// The failed operation.
        act: &'static str,
        /// The position in the journal.
        position: Position,
        /// The error of the storage.
        source: StorageError,
    },
    /// Data that was durable cannot be read any more.
    #[error("the journal is damaged at {} offset {offset}: {reason}", FileId::Log(*segment))]
    Damaged {
        /// The damaged segment.
        segment: Generation,
        /// Bytes from the start of the segment.
        offset: u64,
        /// A description of the problem.
        reason: String,
    },
    /// A segment that is still needed does not exist.
    #[error("segment {segment} of the journal is missing")]
    Missing {
        /// The missing segment.
        segment: Generation,
    },
    /// The caller of [`Journal::open`] refused a record, because the record contradicts the earlier
    /// ones or belongs to another node.
    #[error("the journal has an invalid record at {position}: {reason}")]
    Refused {
        /// The position of the record's batch.
        position: Position,
        /// A description of the problem.
        reason: String,
    },
    /// A record does not fit into a segment.
    #[error("a record needs {bytes} bytes, but a segment has room for only {capacity}")]
    TooLarge {
        /// Size of the record, in bytes.
        bytes: usize,
        /// The space that an empty segment has for records, in bytes.
        capacity: usize,
    },
    /// The configured segment size is out of range.
    #[error("segments cannot have {bytes} bytes; use at least 256 bytes and less than 4 GiB")]
    SegmentSize {
        /// The configured size.
        bytes: u64,
    },
}

impl JournalError {
    /// Returns whether the files are damaged, missing or inconsistent, so that a retry cannot help.
    /// Other errors, such as a timeout or a missing permission, say nothing about the files.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } | Self::Missing { .. } | Self::Refused { .. } => true,
            Self::Storage { act, source, .. } => {
                [READ_SEGMENT_OPERATION, GET_SEGMENT_SIZE_OPERATION].contains(act)
                    && source.is_bad_sector()
            }
            Self::TooLarge { .. } | Self::SegmentSize { .. } => false,
        }
    }

    /// Returns the newer format, if the files cannot be read because a newer binary wrote them.
    #[must_use]
    pub fn newer_format(&self) -> Option<NewerFormat> {
        let Self::Storage { source, .. } = self else { return None };
        source.cause().copied()
    }

    /// Returns the error for an intact batch that a newer binary wrote. That is not damage.
    pub(crate) fn newer(position: Position, newer: NewerFormat) -> Self {
        Self::Storage { act: "read a newer format", position, source: StorageError::new(newer) }
    }

    /// Returns a function for `map_err` that adds the operation and position to a storage error.
    fn storage(act: &'static str, position: Position) -> impl FnOnce(StorageError) -> Self {
        move |source| Self::Storage { act, position, source }
    }

    pub(crate) fn damaged(position: Position, reason: impl fmt::Display) -> Self {
        let Position { generation: segment, offset } = position;
        Self::Damaged { segment, offset, reason: reason.to_string() }
    }
}

/// A reply that must not be sent yet. Only [`Journal::commit`] can unwrap it, once its record is
/// durable.
///
/// A positive reply to a repeated request carries its record again, because the first copy of the
/// record may not be synced yet. Other code cannot read the reply early:
///
/// ```compile_fail,E0616
/// fn early<T>(pending: paxosd_core::paxos::journal::Pending<T>) -> T {
///     pending.reply
/// }
/// ```
#[must_use = "only a commit releases the reply"]
pub struct Pending<T> {
    /// The record that must be durable before the reply is sent, if the reply needs one.
    record: Option<Record>,
    reply: T,
}

impl<T> fmt::Debug for Pending<T> {
    /// Shows only the record, so that the reply cannot leak early as debug text either.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").field("record", &self.record).finish_non_exhaustive()
    }
}

impl<T> Pending<T> {
    /// Wraps a reply that may be sent after `record` is durable.
    pub const fn after(record: Record, reply: T) -> Self {
        Self { record: Some(record), reply }
    }

    /// Wraps a reply that needs no record, such as a refusal. The reply still waits for the commit,
    /// so that it cannot overtake earlier replies.
    pub const fn in_order(reply: T) -> Self {
        Self { record: None, reply }
    }

    /// Attaches `companion` to the wrapped reply, for example the connection that waits for it.
    pub fn with<U>(self, companion: U) -> Pending<(U, T)> {
        Pending { record: self.record, reply: (companion, self.reply) }
    }
}

/// The facts about a segment that the journal keeps in memory, to avoid reading the segment again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The summary at the beginning of the segment.
    pub summary: Summary,
    /// The slot and first index of the segment's first [`Record::Entry`].
    pub first_entry: Option<(Slot, Index)>,
    /// The highest slot of a [`Record::Vote`] in the segment, or zero. If [`Journal::open`] skipped
    /// the segment, only its first batch counts.
    pub highest_vote: Slot,
}

/// One batch of records, read from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The records in the order in which they were committed. A segment's first record is its
    /// summary.
    pub records: Vec<Record>,
    /// The position directly after this batch, where the next batch of the segment begins if there
    /// is one.
    pub next: Position,
}

/// An open journal, which appends batches of records to the segments of a [`Storage`].
///
/// - [`Journal::open`] recovers the journal and replays its records.
/// - [`Journal::commit`] and [`Journal::append`] write records and sync them. Both block until the
///   records are durable.
/// - [`Journal::release_before`] and [`Journal::release_votes`] mark old segments as unneeded. The
///   next commit that has records makes this durable, and only then deletes the segments.
///
/// A failed commit consumes the journal, so that the caller cannot retry. After a failed sync, the
/// contents of the disk are unknown, and only a restart can find them out.
///
/// ```
/// use paxosd_core::paxos::journal::{Journal, JournalError, Pending, Storage};
/// use paxosd_core::paxos::codec::record::Summary;
///
/// fn turn<S: Storage>(
///     journal: Journal<S>,
///     summary: fn() -> Summary,
/// ) -> Result<Journal<S>, JournalError> {
///     let (journal, replies) = journal.commit(vec![Pending::in_order("no")], summary)?;
///     assert_eq!(replies, ["no"]);
///     Ok(journal)
/// }
/// ```
///
/// ```compile_fail,E0382
/// use paxosd_core::paxos::journal::{Journal, Pending, Storage};
/// use paxosd_core::paxos::codec::record::Summary;
///
/// fn again<S: Storage>(journal: Journal<S>, summary: fn() -> Summary) {
///     if journal.commit(vec![Pending::in_order(())], summary).is_err() {
///         drop(journal.commit(vec![Pending::in_order(())], summary));
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Journal<S> {
    storage: S,
    /// Segments that contain a durable batch, in ascending order.
    segments: Vec<(Generation, SegmentInfo)>,
    /// The position of the next batch. At offset 0, the segment exists but is still empty.
    tail: Option<Position>,
    /// The size of the segment that contains `tail`, in bytes. The configured size may have changed
    /// since that segment was created.
    tail_segment_bytes: u64,
    /// The sequence number of the last durable batch. The first batch of a journal has number 1.
    sequence: u64,
    /// The oldest segment that the acceptor or learner still needs. The next commit makes this
    /// value durable, in the `retention_floor` field of its last batch.
    oldest_needed_segment: Generation,
    /// The oldest needed segment according to the last durable batch. Older segments may be
    /// deleted.
    retention_floor: Generation,
    /// The highest durable promise.
    promised: Option<Ballot>,
    /// The random number in each batch header, which keeps a client's value from being mistaken for
    /// a batch. `None` before format version 8.
    salt: Option<Salt>,
    /// The sequence number of the first batch in each segment.
    first_sequence_by_segment: BTreeMap<Generation, u64>,
    /// The newest segment that may be damaged. Its file and all older files are never reused.
    newest_damaged_segment: Option<Generation>,
    /// The encoded records of the current commit.
    body: Body,
    /// The encoded summary record with which the current commit begins a new segment.
    encoded_summary: BytesMut,
    /// One item for each record in `body`, in order.
    staged: Vec<StagedRecord>,
}

/// Describes a record of the current commit, whose bytes are in `Journal::body`.
#[derive(Debug, Clone, Copy)]
struct StagedRecord {
    /// The offset in the body at which the record ends.
    end: usize,
    /// The slot of the record if it is a vote, and zero otherwise.
    vote_slot: Slot,
    /// The slot and first index of the record if it is a learner's entry.
    entry_slot_and_index: Option<(Slot, Index)>,
}

impl StagedRecord {
    /// Describes `record`, whose encoding ends at the offset `end` in the commit's payload.
    fn of(record: &Record, end: usize) -> Self {
        let (vote_slot, entry_slot_and_index) = match record {
            Record::Vote { slot, .. } => (*slot, None),
            Record::Entry { slot, first_index, .. } => (Slot::ZERO, Some((*slot, *first_index))),
            Record::Summary(_)
            | Record::Epoch { .. }
            | Record::Promise { .. }
            | Record::Trim { .. }
            | Record::Format { .. } => (Slot::ZERO, None),
        };
        Self { end, vote_slot, entry_slot_and_index }
    }
}

impl SegmentInfo {
    const fn new(summary: Summary) -> Self {
        Self { summary, first_entry: None, highest_vote: Slot::ZERO }
    }

    /// Updates the information for one more record in the segment.
    fn include_record(&mut self, staged: StagedRecord) {
        self.highest_vote = self.highest_vote.max(staged.vote_slot);
        self.first_entry = self.first_entry.or(staged.entry_slot_and_index);
    }
}

impl<S: Storage> Journal<S> {
    /// Writes the records of `batch`, syncs once, and returns the replies.
    ///
    /// `summary` must return the state after this batch. It is called only if the commit may need a
    /// new segment. If no reply has a record, nothing is written. If the records do not fit into
    /// one segment, they are written in parts, each synced before the next. The replies wait for
    /// the last part.
    ///
    /// # Errors
    /// When the storage fails, or a single record does not fit into a segment. The journal is
    /// consumed.
    ///
    /// # Panics
    /// When a record has a lower ballot than the highest promise. An acceptor with such a bug must
    /// not reply.
    pub fn commit<T>(
        mut self,
        batch: Vec<Pending<T>>,
        summary: impl FnOnce() -> Summary,
    ) -> Result<(Self, Vec<T>), JournalError> {
        self.stage_records(batch.iter().filter_map(|pending| pending.record.as_ref()));
        self.write_staged(summary, |_| ())?;
        Ok((self, batch.into_iter().map(|pending| pending.reply).collect()))
    }

    /// Writes and syncs `records` like [`Journal::commit`], and returns the position of each
    /// record's batch.
    ///
    /// # Errors
    /// When the storage fails, or a single record does not fit into a segment. The journal is
    /// consumed.
    ///
    /// # Panics
    /// When a record has a lower ballot than the highest promise.
    pub fn append(
        mut self,
        records: &[Record],
        summary: impl FnOnce() -> Summary,
    ) -> Result<(Self, Vec<Position>), JournalError> {
        let mut positions = Vec::with_capacity(records.len());
        self.stage_records(records.iter());
        self.write_staged(summary, |position| positions.push(position))?;
        Ok((self, positions))
    }

    /// Reads and checks the batch at `position`.
    ///
    /// # Errors
    /// When the batch cannot be read or is damaged.
    pub fn read(&self, position: Position) -> Result<Frame, JournalError> {
        read_batch(position, |offset, length| {
            self.storage.read(position.generation, offset, length)
        })
    }

    /// Returns the segments that contain a durable batch, in ascending order.
    #[must_use]
    pub fn segments(&self) -> &[(Generation, SegmentInfo)] {
        &self.segments
    }

    /// Returns the total size of all segments that are still needed, in bytes.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        let live = self
            .tail
            .map_or(0, |tail| tail.generation.get() + 1 - self.oldest_needed_segment.get());
        live.saturating_mul(self.storage.segment_bytes())
    }

    /// Returns the size of a new segment, in bytes.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.storage.segment_bytes()
    }

    /// Allows the journal to delete the segments before `oldest_needed_segment`. The current
    /// segment is always kept.
    ///
    /// The segments are deleted only after the next commit with records, whose batch stores the
    /// release durably. So recovery can distinguish a released segment from a lost file.
    pub fn release_before(&mut self, oldest_needed_segment: Generation) {
        if let Some((current, _)) = self.segments.last() {
            self.oldest_needed_segment =
                self.oldest_needed_segment.max(oldest_needed_segment.min(*current));
        }
    }

    /// Allows the journal to delete the votes through `slot`, by releasing the oldest segments that
    /// contain no higher vote (see [`Journal::release_before`]). The caller must commit the
    /// [`Record::Trim`] next.
    pub fn release_votes(&mut self, slot: Slot) {
        let oldest_needed_segment = self.segments.iter().find(|(_, info)| info.highest_vote > slot);
        if let Some((generation, _)) = oldest_needed_segment.or(self.segments.last()) {
            self.release_before(*generation);
        }
    }

    /// Creates an empty segment, so that the next commit does not write into the current one. Does
    /// nothing if the current segment is still empty.
    ///
    /// # Errors
    /// When the storage fails. The journal must not be used after that.
    pub fn begin_segment(&mut self) -> Result<(), JournalError> {
        self.ensure_empty_segment().map(|_| ())
    }

    /// Encodes the records of a commit into `body`, and checks that no record lowers the promise.
    fn stage_records<'a>(&mut self, records: impl Iterator<Item = &'a Record>) {
        self.staged.clear();
        for record in records {
            if let Some(ballot) = record.promises() {
                assert!(Some(ballot) >= self.promised, "a durable promise never falls");
                self.promised = Some(ballot);
            }
            self.body.push(record);
            self.staged.push(StagedRecord::of(record, self.body.len()));
        }
    }

    /// Writes the staged records, as one batch if they fit into a segment. Calls `on_written` once
    /// for each record, with the position of its batch.
    fn write_staged(
        &mut self,
        summary: impl FnOnce() -> Summary,
        mut on_written: impl FnMut(Position),
    ) -> Result<(), JournalError> {
        let mut summary = LazySummary::NotComputed(Some(summary));
        let count = self.staged.len();
        let mut from = 0;
        while from < count {
            let open_tail = self.tail.filter(|tail| tail.offset > 0);
            let left_in_open = open_tail
                .map_or(0, |tail| free_payload_bytes(self.tail_segment_bytes, tail.offset));
            let unwritten_bytes = self.body.len() - self.staged_record_start(from);
            // Choose where the next batch goes, and which records (`from..until`) it takes.
            let (position, until) = match open_tail {
                Some(tail) if unwritten_bytes <= left_in_open => (tail, count),
                Some(_) | None => {
                    let promised = self.promised;
                    let summary_bytes = summary.encode_once(&mut self.encoded_summary, promised);
                    let capacity_of_next = free_payload_bytes(self.next_segment_bytes(), 0)
                        .saturating_sub(summary_bytes);
                    // Prefer one batch in a new segment, which takes one sync. Fill up the current
                    // segment only if the records must be split anyway.
                    match open_tail {
                        Some(tail)
                            if unwritten_bytes > capacity_of_next
                                && self.end_of_fitting_records(from, left_in_open) > from =>
                        {
                            (tail, self.end_of_fitting_records(from, left_in_open))
                        }
                        Some(_) | None => (
                            self.ensure_empty_segment()?,
                            self.end_of_fitting_records(from, capacity_of_next),
                        ),
                    }
                }
            };
            if until == from {
                return Err(JournalError::TooLarge {
                    bytes: self.staged_record_end(from) - self.staged_record_start(from),
                    capacity: free_payload_bytes(self.tail_segment_bytes, 0)
                        .saturating_sub(self.encoded_summary.len()),
                });
            }
            self.write_batch(position, from, until, &summary)?;
            for _ in from..until {
                on_written(position);
            }
            from = until;
        }
        self.body.clear();
        Ok(())
    }

    /// Writes the staged records `from..until` as one batch, syncs it, and deletes the segments
    /// that are no longer needed.
    fn write_batch<F>(
        &mut self,
        position: Position,
        from: usize,
        until: usize,
        summary: &LazySummary<F>,
    ) -> Result<(), JournalError> {
        let Position { generation, offset } = position;
        // Only the last batch of a commit may mark old segments as deletable. The record that makes
        // a segment unnecessary may be in that last batch. So after a crash that follows an earlier
        // batch, recovery still needs every segment.
        if until == self.staged.len() || planted(Bug::ReleaseWithFirstPart) {
            self.retention_floor = self.oldest_needed_segment;
        }
        if planted(Bug::RetireEarly) {
            self.retire_released_segments()?;
        }
        let end = self
            .write_frame(position, self.staged_record_start(from)..self.staged_record_start(until))
            .map_err(JournalError::storage("write a batch", position))?;
        if !planted(Bug::AnswerBeforeSync) {
            self.storage
                .sync(generation)
                .map_err(JournalError::storage("sync a batch", position))?;
        }

        self.sequence += 1;
        self.tail = Some(Position { generation, offset: end });
        if offset == 0
            && let LazySummary::Computed(summary) = summary
        {
            self.segments.push((generation, SegmentInfo::new(Summary::clone(summary))));
            self.first_sequence_by_segment.insert(generation, self.sequence);
        }
        if let Some((_, info)) = self.segments.last_mut() {
            self.staged
                .iter()
                .take(until)
                .skip(from)
                .for_each(|staged| info.include_record(*staged));
        }
        self.retire_released_segments()
    }

    /// Writes a frame with this byte range of the body, and returns the offset at which the frame
    /// ends. The first frame of a segment begins with the summary.
    fn write_frame(
        &mut self,
        position: Position,
        range: Range<usize>,
    ) -> Result<u64, StorageError> {
        let Position { generation, offset } = position;
        let encoded_summary: &[u8] = if offset == 0 { &self.encoded_summary } else { &[] };
        let payload = encoded_summary.len() + range.len();
        let mut parts = Vec::with_capacity(4);
        parts.extend(Some(encoded_summary).filter(|summary| !summary.is_empty()));
        self.body.append_slices(range, &mut parts);
        let stamp = FrameStamp {
            generation,
            sequence: self.sequence + 1,
            retention_floor: self.retention_floor,
            salt: self.salt,
        };
        let header = frame::encode_header(&parts, stamp);
        parts.insert(0, &header);

        let end = offset + u64::try_from(frame::frame_bytes(payload)).unwrap_or(u64::MAX);
        let bytes_after_frame =
            usize::try_from(self.tail_segment_bytes.saturating_sub(end)).unwrap_or(usize::MAX);
        // Pad the frame to the alignment, and add a header of zeros if the segment has space for
        // it. The zeros separate this batch from stale data in a reused file.
        let zeros =
            payload.next_multiple_of(ALIGNMENT) - payload + bytes_after_frame.min(HEADER_BYTES);
        parts.push([0; ALIGNMENT + HEADER_BYTES].split_at(zeros).0);
        self.storage.write_parts(generation, offset, &parts)?;
        Ok(end)
    }

    /// Hands the segments before `retention_floor`, which are no longer needed, to the storage for
    /// reuse or deletion. The oldest segment goes first.
    fn retire_released_segments(&mut self) -> Result<(), JournalError> {
        let released =
            self.segments.partition_point(|(generation, _)| *generation < self.retention_floor);
        for (generation, _) in self.segments.drain(..released) {
            let position = Position { generation, offset: 0 };
            self.first_sequence_by_segment.remove(&generation);
            // Reuse a file only if batch headers carry the journal's salt, a random number that
            // clients cannot know. Otherwise an old client value in the file could be mistaken for
            // a batch.
            let may_reuse = self.salt.is_some() && Some(generation) > self.newest_damaged_segment;
            let release = if may_reuse { S::retire } else { S::discard };
            release(&mut self.storage, generation)
                .map_err(JournalError::storage("retire a segment", position))?;
        }
        Ok(())
    }

    /// Returns the start of an empty segment, which is created unless the current segment is empty.
    fn ensure_empty_segment(&mut self) -> Result<Position, JournalError> {
        let generation = match self.tail {
            Some(tail) if tail.offset == 0 => return Ok(tail),
            Some(tail) => tail.generation.next(),
            None => self.oldest_needed_segment,
        };
        let position = Position { generation, offset: 0 };
        self.storage
            .create(generation)
            .map_err(JournalError::storage("create a segment", position))?;
        self.tail = Some(position);
        self.tail_segment_bytes = self.storage.segment_bytes();
        Ok(position)
    }

    /// Returns the size in bytes of the segment that [`Self::ensure_empty_segment`] will return.
    fn next_segment_bytes(&self) -> u64 {
        match self.tail {
            Some(tail) if tail.offset == 0 => self.tail_segment_bytes,
            Some(_) | None => self.storage.segment_bytes(),
        }
    }

    /// Returns the largest `until` for which the staged records `from..until` fit into
    /// `free_bytes`. That is `from` if not even one record fits.
    fn end_of_fitting_records(&self, from: usize, free_bytes: usize) -> usize {
        let start = self.staged_record_start(from);
        self.staged
            .partition_point(|staged| staged.end.saturating_sub(start) <= free_bytes)
            .max(from)
    }

    /// Returns the offset in `body` at which the current commit's record with this index begins.
    fn staged_record_start(&self, staged: usize) -> usize {
        staged.checked_sub(1).map_or(0, |before| self.staged_record_end(before))
    }

    /// Returns the offset in `body` at which the current commit's record with this index ends.
    fn staged_record_end(&self, staged: usize) -> usize {
        self.staged.get(staged).map_or(self.body.len(), |staged| staged.end)
    }
}

/// Returns how many bytes of payload a frame at `offset` can have in a segment of `segment_bytes`.
fn free_payload_bytes(segment_bytes: u64, offset: u64) -> usize {
    let bytes = usize::try_from(segment_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
    (bytes / ALIGNMENT * ALIGNMENT).saturating_sub(HEADER_BYTES)
}

/// The summary of the owner's state, which is the first record of a new segment. It is computed on
/// first use, because most commits begin no segment. The caller's function runs at most once for
/// each commit.
enum LazySummary<F> {
    NotComputed(Option<F>),
    Computed(Box<Summary>),
}

impl<F: FnOnce() -> Summary> LazySummary<F> {
    /// Encodes the summary into `encoded_summary` on the first call, and returns its length in
    /// bytes.
    fn encode_once(&mut self, encoded_summary: &mut BytesMut, promised: Option<Ballot>) -> usize {
        if let Self::NotComputed(compute) = self
            && let Some(compute) = compute.take()
        {
            let summary = compute();
            if let Summary::Acceptor { promised: in_summary, .. } = &summary {
                assert!(*in_summary >= promised, "a summary never forgets a promise");
            }
            let record = Record::Summary(summary);
            encoded_summary.clear();
            frame::push(encoded_summary, &record);
            if let Record::Summary(summary) = record {
                *self = Self::Computed(Box::new(summary));
            }
        }
        encoded_summary.len()
    }
}

/// Encodes `records` as one batch of a value file. When a learner deletes old slots, it first
/// copies the values that they appended to the list into such a file. A value file is read like a
/// segment. But it is written all at once, so its batch headers need no sequence number, and no
/// random marker (salt) to tell them from stale data.
pub(crate) fn encode_value_file_batch(generation: Generation, records: &[Record]) -> BytesMut {
    let mut batch = BytesMut::new();
    frame::reserve_header(&mut batch);
    for record in records {
        frame::push(&mut batch, record);
    }
    frame::fill_in_header(
        &mut batch,
        FrameStamp { generation, sequence: 0, retention_floor: generation, salt: None },
    );
    batch
}

/// The size of the first read of a single batch. Most batches are shorter, and need no second read.
const FIRST_READ_BYTES: usize = 16 << 10;

/// Reads and checks the batch at `position`. `read(offset, length)` must read from the file that
/// `position` names.
///
/// # Errors
/// When the batch cannot be read or is damaged, or when its segment has been released or reused.
pub fn read_batch(
    position: Position,
    read: impl FnMut(u64, usize) -> Result<Bytes, StorageError>,
) -> Result<Frame, JournalError> {
    let frame = find_batch(position, read)?;
    frame.ok_or_else(|| JournalError::damaged(position, "there is no batch here"))
}

/// Reads the batch at `position` like [`read_batch`], but returns `None` if the batches of the file
/// end there.
///
/// # Errors
/// When the batch cannot be read or is damaged, or when its segment has been released or reused.
pub fn find_batch(
    position: Position,
    mut read: impl FnMut(u64, usize) -> Result<Bytes, StorageError>,
) -> Result<Option<Frame>, JournalError> {
    let found = FrameReader::new(&mut read, FIRST_READ_BYTES)
        .read_frame_at(position.offset)
        .map_err(JournalError::storage("read a batch", position))?;
    let valid_frame = match found {
        FrameScanResult::ValidFrame(valid_frame) => valid_frame,
        // A value file (a learner's archive of old values) has at least one batch, and ends
        // directly after its last batch. So a blank header is damage, unless the file really ends
        // here.
        FrameScanResult::Blank
            if ValueFile::number_of(position.generation).is_some()
                && (position.offset == 0
                    || !read(position.offset, 1).is_ok_and(|it| it.is_empty())) =>
        {
            return Err(JournalError::damaged(position, "a batch is missing"));
        }
        FrameScanResult::Blank => return Ok(None),
        FrameScanResult::Bad { reason, .. } => return Err(JournalError::damaged(position, reason)),
    };
    if valid_frame.stamp.generation != position.generation {
        let reason = format!("this batch belongs to segment {}", valid_frame.stamp.generation);
        return Err(JournalError::damaged(position, reason));
    }
    let records = valid_frame.records().map_err(|error| error.at(position))?;
    Ok(Some(Frame { records, next: Position { offset: valid_frame.end, ..position } }))
}
