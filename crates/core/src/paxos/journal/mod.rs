//! The journal: makes records durable, and releases a reply only after its record is on disk.
//!
//! A role returns each reply sealed, as a [`Pending`]. Only [`Journal::commit`] can open it, after
//! the sync. All replies that wait form one batch, with one contiguous write and one sync.
//!
//! Batch n+1 is written only after batch n is synced. So after a crash, the journal can tell two
//! cases apart. If a bad batch is followed by a good one, or by the header of one, the journal is
//! *damaged*, and is refused. If the last batch is bad, it is a *torn tail*: a crash interrupted
//! the write, nobody got an answer for it, and it is removed.
//!
//! If only the last batch is damaged, or everything from some batch to the end, it looks like a
//! torn tail. The journal detects this only before an end that its storage has noted.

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
use self::frame::{ALIGNMENT, HEADER, Scanned, Stamp, Window};
pub use self::recovery::{Recovery, Torn};
pub(crate) use self::salvage::{Salvaged, SegmentEnd, is_whole_volume};
pub use self::storage::{Extent, Storage, StorageError};
use super::log_file::Volume;
use super::scrub::FileId;
use crate::paxos::codec::record::{Record, Summary};
use crate::types::{Ballot, Bug, Index, Slot, planted};

/// The number of a segment: 1, 2, 3, … A number is never used twice, even if the file is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(u64);

impl Generation {
    /// The first segment.
    pub const FIRST: Self = Self(1);

    /// The segment with this number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The number as a plain integer.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The segment after this one.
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

/// The position of a batch.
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

/// The acts of a start that only read.
const READ: &str = "read a segment";
const MEASURE: &str = "measure a segment";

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
        /// What is wrong.
        reason: String,
    },
    /// A segment that is still needed does not exist.
    #[error("segment {segment} of the journal is missing")]
    Missing {
        /// The missing segment.
        segment: Generation,
    },
    /// A record contradicts the earlier ones, or belongs to another node.
    #[error("the journal has an invalid record at {position}: {reason}")]
    Refused {
        /// The position of the record's batch.
        position: Position,
        /// What is wrong.
        reason: String,
    },
    /// A record does not fit into a segment.
    #[error("a record needs {bytes} bytes, but a segment has room for only {capacity}")]
    TooLarge {
        /// Size of the record, in bytes.
        bytes: usize,
        /// Bytes that a segment has for it.
        capacity: usize,
    },
    /// The segment size is not possible.
    #[error("segments cannot have {bytes} bytes; use at least 256 bytes and less than 4 GiB")]
    SegmentSize {
        /// The configured size.
        bytes: u64,
    },
}

impl JournalError {
    /// Whether the files are not as this program writes them. Trying again does not help then.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } | Self::Missing { .. } | Self::Refused { .. } => true,
            Self::Storage { act, source, .. } => {
                [READ, MEASURE].contains(act) && source.is_bad_sector()
            }
            Self::TooLarge { .. } | Self::SegmentSize { .. } => false,
        }
    }

    fn storage(act: &'static str, position: Position) -> impl FnOnce(StorageError) -> Self {
        move |source| Self::Storage { act, position, source }
    }

    pub(crate) fn damaged(position: Position, reason: impl fmt::Display) -> Self {
        let Position { generation: segment, offset } = position;
        Self::Damaged { segment, offset, reason: reason.to_string() }
    }
}

/// A sealed reply. Only [`Journal::commit`] can open it, once its record is durable.
///
/// A repeated positive reply carries its record again, because the first record may not be synced
/// yet. Other code cannot read the reply early:
///
/// ```compile_fail,E0616
/// fn early<T>(pending: paxosd_core::paxos::journal::Pending<T>) -> T {
///     pending.reply
/// }
/// ```
#[must_use = "only a commit releases the reply"]
pub struct Pending<T> {
    record: Option<Record>,
    reply: T,
}

impl<T> fmt::Debug for Pending<T> {
    /// Shows only the record, because the reply must not leave as text either.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").field("record", &self.record).finish_non_exhaustive()
    }
}

impl<T> Pending<T> {
    /// A reply that may leave after `record` is durable.
    pub const fn after(record: Record, reply: T) -> Self {
        Self { record: Some(record), reply }
    }

    /// A reply without a record, such as a refusal. It still waits for the replies before it.
    pub const fn in_order(reply: T) -> Self {
        Self { record: None, reply }
    }

    /// Adds `companion` to the sealed reply, for example the connection that waits for it.
    pub fn with<U>(self, companion: U) -> Pending<(U, T)> {
        Pending { record: self.record, reply: (companion, self.reply) }
    }
}

/// What the journal knows about a segment without reading it again.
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
    /// The position of the next batch in this segment, if there is one.
    pub next: Position,
}

/// A journal, stored in segments.
///
/// A failed commit consumes the journal, so nobody can repeat a failed sync. Only a restart can
/// find out what is on the disk then.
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
    /// Size of the segment of `tail`. The configured size may have changed since it was created.
    tail_bytes: u64,
    /// The number of the last durable batch. The first one has number 1.
    sequence: u64,
    /// The oldest segment that is still needed. This becomes durable with the last batch of the
    /// next commit.
    needed: Generation,
    /// The oldest needed segment according to the last durable batch. Older ones may be deleted.
    floor: Generation,
    /// The highest durable promise.
    promised: Option<Ballot>,
    salt: Option<Salt>,
    /// The number of the first batch in each segment.
    first_batches: BTreeMap<Generation, u64>,
    /// No later segment was found damaged.
    damaged_through: Option<Generation>,
    body: Body,
    opening: BytesMut,
    staged: Vec<Staged>,
}

/// A record of the current commit, encoded in `body`.
#[derive(Debug, Clone, Copy)]
struct Staged {
    end: usize,
    vote: Slot,
    entry: Option<(Slot, Index)>,
}

impl Staged {
    fn of(record: &Record, end: usize) -> Self {
        let (vote, entry) = match record {
            Record::Vote { slot, .. } => (*slot, None),
            Record::Entry { slot, first_index, .. } => (Slot::ZERO, Some((*slot, *first_index))),
            Record::Summary(_)
            | Record::Epoch { .. }
            | Record::Promise { .. }
            | Record::Trim { .. }
            | Record::Format { .. } => (Slot::ZERO, None),
        };
        Self { end, vote, entry }
    }
}

impl SegmentInfo {
    const fn new(summary: Summary) -> Self {
        Self { summary, first_entry: None, highest_vote: Slot::ZERO }
    }

    fn note(&mut self, staged: Staged) {
        self.highest_vote = self.highest_vote.max(staged.vote);
        self.first_entry = self.first_entry.or(staged.entry);
    }
}

impl<S: Storage> Journal<S> {
    /// Writes the records of `batch`, syncs once, and returns the replies.
    ///
    /// `summary` returns the state after this batch. It is called only if a new segment is needed.
    /// If no reply has a record, nothing is written. If the records do not fit into one segment,
    /// they are written in parts, each synced before the next. The replies wait for the last part.
    ///
    /// # Errors
    /// When the storage fails, or a single record does not fit into a segment. The journal is
    /// consumed.
    ///
    /// # Panics
    /// When a record has a lower ballot than the highest promise. An acceptor with such a bug must
    /// not answer.
    pub fn commit<T>(
        mut self,
        batch: Vec<Pending<T>>,
        summary: impl FnOnce() -> Summary,
    ) -> Result<(Self, Vec<T>), JournalError> {
        self.stage(batch.iter().filter_map(|pending| pending.record.as_ref()));
        self.write_staged(summary, |_| ())?;
        Ok((self, batch.into_iter().map(|pending| pending.reply).collect()))
    }

    /// Writes and syncs `records` like [`Journal::commit`], and returns the position of each
    /// record's batch.
    ///
    /// # Errors
    /// The same as for [`Journal::commit`].
    ///
    /// # Panics
    /// The same as for [`Journal::commit`].
    pub fn append(
        mut self,
        records: &[Record],
        summary: impl FnOnce() -> Summary,
    ) -> Result<(Self, Vec<Position>), JournalError> {
        let mut positions = Vec::with_capacity(records.len());
        self.stage(records.iter());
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

    /// Segments that contain a durable batch, in ascending order.
    #[must_use]
    pub fn segments(&self) -> &[(Generation, SegmentInfo)] {
        &self.segments
    }

    /// The total size of all segments that are still needed, in bytes.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        let live = self.tail.map_or(0, |tail| tail.generation.get() + 1 - self.needed.get());
        live.saturating_mul(self.storage.segment_bytes())
    }

    /// The size of a new segment, in bytes.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.storage.segment_bytes()
    }

    /// Allows the journal to delete the segments before `needed`. It always keeps the current
    /// segment.
    ///
    /// They are deleted after the next commit with records, when the disk says that they are no
    /// longer needed. So if a file disappears for another reason, the journal notices it.
    pub fn release_before(&mut self, needed: Generation) {
        if let Some((current, _)) = self.segments.last() {
            self.needed = self.needed.max(needed.min(*current));
        }
    }

    /// Allows the journal to delete the votes through `slot`. [`Journal::release_before`] releases
    /// the oldest segments that contain no higher vote. Commit the [`Record::Trim`] next.
    pub fn release_votes(&mut self, slot: Slot) {
        let needed = self.segments.iter().find(|(_, info)| info.highest_vote > slot);
        if let Some((generation, _)) = needed.or(self.segments.last()) {
            self.release_before(*generation);
        }
    }

    /// Lets the next commit begin a new segment.
    ///
    /// # Errors
    /// When the storage fails. The journal must not be used any more then.
    pub fn begin_segment(&mut self) -> Result<(), JournalError> {
        self.next_segment().map(|_| ())
    }

    /// Encodes each record once.
    fn stage<'a>(&mut self, records: impl Iterator<Item = &'a Record>) {
        self.staged.clear();
        for record in records {
            if let Some(ballot) = record.promises() {
                assert!(Some(ballot) >= self.promised, "a durable promise never falls");
                self.promised = Some(ballot);
            }
            self.body.push(record);
            self.staged.push(Staged::of(record, self.body.len()));
        }
    }

    /// Writes the staged records, as one batch if they fit.
    fn write_staged(
        &mut self,
        summary: impl FnOnce() -> Summary,
        mut written: impl FnMut(Position),
    ) -> Result<(), JournalError> {
        let mut summary = Opening::Uncalled(Some(summary));
        let count = self.staged.len();
        let mut from = 0;
        while from < count {
            let open = self.tail.filter(|tail| tail.offset > 0);
            let left = open.map_or(0, |tail| free_bytes(self.tail_bytes, tail.offset));
            let rest = self.body.len() - self.start_of(from);
            let (position, until) = match open {
                Some(tail) if rest <= left => (tail, count),
                Some(_) | None => {
                    let promised = self.promised;
                    let bytes = summary.encoded(&mut self.opening, promised);
                    let fresh = free_bytes(self.fresh_bytes(), 0).saturating_sub(bytes);
                    match open {
                        Some(tail) if rest > fresh && self.fitting(from, left) > from => {
                            (tail, self.fitting(from, left))
                        }
                        Some(_) | None => (self.next_segment()?, self.fitting(from, fresh)),
                    }
                }
            };
            if until == from {
                return Err(JournalError::TooLarge {
                    bytes: self.end_of(from) - self.start_of(from),
                    capacity: free_bytes(self.tail_bytes, 0).saturating_sub(self.opening.len()),
                });
            }
            self.write_batch(position, from, until, &summary)?;
            for _ in from..until {
                written(position);
            }
            from = until;
        }
        self.body.clear();
        Ok(())
    }

    /// Writes one batch, syncs it, and deletes the segments that are no longer needed.
    fn write_batch<F>(
        &mut self,
        position: Position,
        from: usize,
        until: usize,
        summary: &Opening<F>,
    ) -> Result<(), JournalError> {
        let Position { generation, offset } = position;
        // The record that makes a segment unnecessary may be in the last part of this commit. If
        // the process crashes after an earlier part, it still needs every segment.
        if until == self.staged.len() || planted(Bug::ReleaseWithFirstPart) {
            self.floor = self.needed;
        }
        if planted(Bug::RetireEarly) {
            self.retire_released()?;
        }
        let end = self
            .write_frame(position, self.start_of(from)..self.start_of(until))
            .map_err(JournalError::storage("write a batch", position))?;
        if !planted(Bug::AnswerBeforeSync) {
            self.storage
                .sync(generation)
                .map_err(JournalError::storage("sync a batch", position))?;
        }

        self.sequence += 1;
        self.tail = Some(Position { generation, offset: end });
        if offset == 0
            && let Opening::Called(summary) = summary
        {
            self.segments.push((generation, SegmentInfo::new(Summary::clone(summary))));
            self.first_batches.insert(generation, self.sequence);
        }
        if let Some((_, info)) = self.segments.last_mut() {
            self.staged.iter().take(until).skip(from).for_each(|staged| info.note(*staged));
        }
        self.retire_released()
    }

    /// Writes a frame with this range of the body, and returns where it ends. In a new segment, it
    /// begins with the summary.
    fn write_frame(&mut self, at: Position, range: Range<usize>) -> Result<u64, StorageError> {
        let Position { generation, offset } = at;
        let opening: &[u8] = if offset == 0 { &self.opening } else { &[] };
        let payload = opening.len() + range.len();
        let mut parts = Vec::with_capacity(4);
        parts.extend(Some(opening).filter(|it| !it.is_empty()));
        self.body.list(range, &mut parts);
        let stamp =
            Stamp { generation, sequence: self.sequence + 1, floor: self.floor, salt: self.salt };
        let header = frame::header_of(&parts, stamp);
        parts.insert(0, &header);

        let end = offset + u64::try_from(frame::frame_bytes(payload)).unwrap_or(u64::MAX);
        let behind = usize::try_from(self.tail_bytes.saturating_sub(end)).unwrap_or(usize::MAX);
        let zeros = payload.next_multiple_of(ALIGNMENT) - payload + behind.min(HEADER);
        parts.push([0; ALIGNMENT + HEADER].split_at(zeros).0);
        self.storage.write_parts(generation, offset, &parts)?;
        Ok(end)
    }

    /// Releases the segments that are no longer needed according to the disk, the oldest first.
    fn retire_released(&mut self) -> Result<(), JournalError> {
        let released = self.segments.partition_point(|(generation, _)| *generation < self.floor);
        for (generation, _) in self.segments.drain(..released) {
            let position = Position { generation, offset: 0 };
            self.first_batches.remove(&generation);
            // Without a salt, the old values in a reused file could pass for batches.
            let may_reuse = self.salt.is_some() && Some(generation) > self.damaged_through;
            let release = if may_reuse { S::retire } else { S::discard };
            release(&mut self.storage, generation)
                .map_err(JournalError::storage("retire a segment", position))?;
        }
        Ok(())
    }

    /// The start of an empty segment. Creates one if necessary.
    fn next_segment(&mut self) -> Result<Position, JournalError> {
        let generation = match self.tail {
            Some(tail) if tail.offset == 0 => return Ok(tail),
            Some(tail) => tail.generation.next(),
            None => self.needed,
        };
        let position = Position { generation, offset: 0 };
        self.storage
            .create(generation)
            .map_err(JournalError::storage("create a segment", position))?;
        self.tail = Some(position);
        self.tail_bytes = self.storage.segment_bytes();
        Ok(position)
    }

    /// The size of the segment that [`Self::next_segment`] will return.
    fn fresh_bytes(&self) -> u64 {
        match self.tail {
            Some(tail) if tail.offset == 0 => self.tail_bytes,
            Some(_) | None => self.storage.segment_bytes(),
        }
    }

    /// The end of the longest run of staged records from `from` on that fits into `free_bytes`
    /// bytes.
    fn fitting(&self, from: usize, free_bytes: usize) -> usize {
        let start = self.start_of(from);
        self.staged
            .partition_point(|staged| staged.end.saturating_sub(start) <= free_bytes)
            .max(from)
    }

    fn start_of(&self, staged: usize) -> usize {
        staged.checked_sub(1).map_or(0, |before| self.end_of(before))
    }

    fn end_of(&self, staged: usize) -> usize {
        self.staged.get(staged).map_or(self.body.len(), |staged| staged.end)
    }
}

/// How many bytes of payload fit after `offset` in a segment of `segment_bytes` bytes.
fn free_bytes(segment_bytes: u64, offset: u64) -> usize {
    let bytes = usize::try_from(segment_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
    (bytes / ALIGNMENT * ALIGNMENT).saturating_sub(HEADER)
}

/// The summary for a new segment. The caller's function runs at most once for each commit.
enum Opening<F> {
    Uncalled(Option<F>),
    Called(Box<Summary>),
}

impl<F: FnOnce() -> Summary> Opening<F> {
    /// Encodes the summary into `opening` the first time it is needed, and returns its length.
    fn encoded(&mut self, opening: &mut BytesMut, promised: Option<Ballot>) -> usize {
        if let Self::Uncalled(ask) = self
            && let Some(ask) = ask.take()
        {
            let summary = ask();
            if let Summary::Acceptor { promised: summed, .. } = &summary {
                assert!(*summed >= promised, "a summary never forgets a promise");
            }
            let record = Record::Summary(summary);
            opening.clear();
            frame::push(opening, &record);
            if let Record::Summary(summary) = record {
                *self = Self::Called(Box::new(summary));
            }
        }
        opening.len()
    }
}

/// The bytes of a batch for a file that is written as a whole, and read like a segment.
pub(crate) fn batch_of(generation: Generation, records: &[Record]) -> BytesMut {
    let mut batch = BytesMut::new();
    frame::begin(&mut batch);
    for record in records {
        frame::push(&mut batch, record);
    }
    frame::seal(&mut batch, Stamp { generation, sequence: 0, floor: generation, salt: None });
    batch
}

/// How many bytes to read first. Most batches are shorter.
const FIRST_READ: usize = 16 << 10;

/// Reads and checks the batch at `position`. `read` reads at any offset of the segment.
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

/// The same as [`read_batch`], but returns `None` if the segment has no more batches at `position`.
///
/// # Errors
/// The same as for [`read_batch`].
pub fn find_batch(
    position: Position,
    mut read: impl FnMut(u64, usize) -> Result<Bytes, StorageError>,
) -> Result<Option<Frame>, JournalError> {
    let found = Window::new(&mut read, FIRST_READ)
        .examine(position.offset)
        .map_err(JournalError::storage("read a batch", position))?;
    let sealed = match found {
        Scanned::Sealed(sealed) => sealed,
        // A volume has at least one batch, and no zeros after the last one.
        Scanned::Blank
            if Volume::number_of(position.generation).is_some()
                && (position.offset == 0
                    || !read(position.offset, 1).is_ok_and(|it| it.is_empty())) =>
        {
            return Err(JournalError::damaged(position, "a batch is missing"));
        }
        Scanned::Blank => return Ok(None),
        Scanned::Bad { reason, .. } => return Err(JournalError::damaged(position, reason)),
    };
    if sealed.stamp.generation != position.generation {
        let reason = format!("this batch belongs to segment {}", sealed.stamp.generation);
        return Err(JournalError::damaged(position, reason));
    }
    let records = sealed.records().map_err(|reason| JournalError::damaged(position, reason))?;
    Ok(Some(Frame { records, next: Position { offset: sealed.end, ..position } }))
}
