//! Opens a journal after a restart: replays the durable records, removes a torn tail, and refuses
//! damage.
//!
//! Recovery must never drop a batch that was synced, because a reply may have been sent for it. But
//! it must drop a batch that a crash interrupted, or no node could restart after a power failure.
//! Both appear as a bad checksum. Batches are written strictly one after another, so a bad batch is
//! a torn tail only if all of these hold:
//!
//! - it is in the last segment;
//! - no later batch, and no header of one, follows it in the file;
//! - it is not before the end that the storage has recorded ([`Storage::noted_end`]).
//!
//! Recovery also checks that segments and sequence numbers have no gaps, and that the promise never
//! decreases.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::body::Body;
use super::frame::{
    ExpectedBatch, FrameReader, FrameScanResult, LaterBatch, SCAN_READ_BYTES, Salt, ValidFrame,
};
use super::harmless::{self, BadSectors};
use super::{
    Extent, FIRST_READ_BYTES, GET_SEGMENT_SIZE_OPERATION, Generation, Journal, JournalError,
    Position, READ_SEGMENT_OPERATION, SegmentInfo, StagedRecord, Storage, StorageError,
};
use crate::paxos::codec::record::{Record, Summary};
use crate::types::Ballot;
use crate::types::planted::{Bug, planted};

/// Statistics on what [`Journal::open`] has read and repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Recovery {
    /// Segments that contain a durable batch, including the skipped ones.
    pub segments: usize,
    /// Number of batches read.
    pub batches: u64,
    /// Number of records read, including summaries.
    pub records: u64,
    /// The batch that a crash interrupted, if there was one. No reply was sent for that batch.
    pub torn: Option<Torn>,
}

/// A torn batch that was removed from the end of a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Torn {
    /// The position of the batch.
    pub position: Position,
    /// How many bytes were overwritten with zeros, through the end of the segment.
    pub bytes: u64,
    /// What was wrong with the batch.
    pub reason: &'static str,
}

impl<S: Storage> Journal<S> {
    /// Opens the journal in `storage`, which may be empty, and passes every durable record to
    /// `visit`, in order.
    ///
    /// If `from` is given, the segments before it are skipped: only their first batch is read, for
    /// [`Journal::segments`], and its records are not passed to `visit`. `visit` can return an
    /// error to refuse a record.
    ///
    /// Overwrites a torn tail with zeros. Always syncs the last segment, because a batch that was
    /// read may so far exist only in the page cache. Deletes the segments that were released before
    /// a crash.
    ///
    /// # Errors
    /// When a durable batch cannot be read, a segment is missing, `visit` refuses a record, or the
    /// storage fails. Nothing on disk has changed then, except that a torn tail may be overwritten.
    pub fn open(
        storage: S,
        from: Option<Generation>,
        visit: impl FnMut(Position, Record) -> Result<(), String>,
    ) -> Result<(Self, Recovery), JournalError> {
        Self::open_with(storage, from, None, visit)
    }

    /// Opens the journal of an acceptor like [`Journal::open`], but tolerates
    /// [harmless](super::harmless) damage, which has lost no data. An acceptor that cannot open its
    /// journal must stop voting under its identity, and such damage does not justify that.
    pub(crate) fn open_for_acceptor(
        storage: S,
        visit: impl FnMut(Position, Record) -> Result<(), String>,
    ) -> Result<(Self, Recovery), JournalError> {
        let first_needed_segment = harmless::first_needed_segment(&storage);
        Self::open_with(storage, None, Some(first_needed_segment), visit)
    }

    /// Opens a journal. Of the segments before `from`, only the first batch is read. If
    /// `first_needed_segment` is given, the segments before it are not read at all, and harmless
    /// damage is tolerated.
    fn open_with(
        mut storage: S,
        from: Option<Generation>,
        first_needed_segment: Option<Generation>,
        visit: impl FnMut(Position, Record) -> Result<(), String>,
    ) -> Result<(Self, Recovery), JournalError> {
        let bytes = storage.segment_bytes();
        if !(256..u64::from(u32::MAX)).contains(&bytes) {
            return Err(JournalError::SegmentSize { bytes });
        }
        let all = storage.segments();
        let (trimmed_segments, generations) = all
            .split_at(all.partition_point(|generation| Some(*generation) < first_needed_segment));
        check_contiguous(generations, from)?;
        let tolerates_harmless_damage = first_needed_segment.is_some();
        let mut tail_segment_bytes =
            check_not_truncated(&storage, generations, tolerates_harmless_damage)?;
        let mut replay = Replay {
            visit,
            state: ReplayState::default(),
            recovery: Recovery::default(),
            tolerates_harmless_damage,
            last_segment_with_bad_sectors: None,
        };
        let mut tail = None;
        if let Some((last, before)) = generations.split_last() {
            for generation in before {
                if from.is_some_and(|from| *generation < from) {
                    replay.read_first_batch_only(&storage, *generation)?;
                } else {
                    storage.on_replay(*generation);
                    replay.replay_closed_segment(&storage, *generation)?;
                }
            }
            storage.on_replay(*last);
            tail = Some(replay.replay_last_segment_and_clear_torn_tail(&mut storage, *last)?);
        }
        let Replay { mut state, mut recovery, last_segment_with_bad_sectors, .. } = replay;
        recovery.segments = state.segments.len();
        let retention_floor = state.retention_floor.unwrap_or(Generation::FIRST);
        let oldest_needed_segment =
            retention_floor.max(first_needed_segment.unwrap_or(retention_floor));
        if generations.first().is_some_and(|first| *first > oldest_needed_segment) {
            // The oldest needed segment is missing. The journal deletes a segment only after a
            // durable batch has marked it as unneeded, so this one was lost.
            return Err(JournalError::Missing { segment: oldest_needed_segment });
        }
        if let Some((_, SegmentInfo { summary, .. })) = state.segments.first().cloned() {
            // Recovery has skipped the oldest segments, whose votes are all trimmed. Keep them in
            // `state.segments` until a commit marks them as unneeded. Their summary records were
            // not read, so use that of the first segment that was read.
            let unread =
                trimmed_segments.iter().map(|old| (*old, SegmentInfo::new(summary.clone())));
            state.segments.splice(..0, unread);
        }
        if let Some(tail) = tail.filter(|tail| {
            Some(tail.generation) == last_segment_with_bad_sectors && tail.offset > 0
        }) {
            // Treat the segment as full, so that no new batch is written onto its bad sectors.
            tail_segment_bytes = tail.offset;
        }
        let mut journal = Self {
            storage,
            segments: state.segments,
            tail,
            tail_segment_bytes,
            sequence: state.sequence.unwrap_or(0),
            oldest_needed_segment,
            retention_floor,
            promised: state.promised.max(state.summary_promised),
            salt: state.salt,
            first_sequence_by_segment: state.first_sequence_by_segment,
            newest_damaged_segment: last_segment_with_bad_sectors
                .max(trimmed_segments.last().copied()),
            body: Body::default(),
            encoded_summary: BytesMut::new(),
            staged: Vec::new(),
        };
        journal.retire_released_segments()?;
        Ok((journal, recovery))
    }
}

/// Refuses a gap between segments, and a missing segment `from`.
fn check_contiguous(
    generations: &[Generation],
    from: Option<Generation>,
) -> Result<(), JournalError> {
    for (one, other) in generations.iter().zip(generations.iter().skip(1)) {
        if one.next() != *other {
            return Err(JournalError::Missing { segment: one.next() });
        }
    }
    match from {
        Some(segment) if generations.last().is_none_or(|last| *last < segment) => {
            Err(JournalError::Missing { segment })
        }
        Some(_) | None => Ok(()),
    }
}

/// Refuses a segment that was truncated, even by a few bytes. Segments have their full length
/// before they are used, so a crash cannot cause this, and the missing part may have held batches.
/// Returns the size of the last segment, in bytes.
fn check_not_truncated<S: Storage>(
    storage: &S,
    generations: &[Generation],
    tolerates_harmless_damage: bool,
) -> Result<u64, JournalError> {
    let mut last = 0;
    for &generation in generations {
        let position = Position { generation, offset: 0 };
        let extent = storage
            .extent(generation)
            .map_err(JournalError::storage(GET_SEGMENT_SIZE_OPERATION, position))?;
        match extent {
            Extent::Whole(bytes) => last = bytes,
            // The storage reports the segment as truncated, but the file has its full length. So
            // only the marker at the end of the file is damaged, and no batch is lost.
            Extent::Cut(bytes)
                if tolerates_harmless_damage && harmless::has_full_length(storage, bytes) =>
            {
                last = storage.segment_bytes();
            }
            Extent::Cut(offset) => {
                let position = Position { generation, offset };
                return Err(JournalError::damaged(position, "the segment was cut short here"));
            }
        }
    }
    Ok(last)
}

/// The state after the batches that were read so far, against which the next batch is checked.
#[derive(Debug, Default)]
struct ReplayState {
    /// The segments in which a batch was read, in ascending order.
    segments: Vec<(Generation, SegmentInfo)>,
    /// The sequence number of the last batch that was read.
    sequence: Option<u64>,
    /// Whether the batches after the last read batch were skipped, so that the next sequence number
    /// may be higher than usual.
    has_skipped_batches: bool,
    /// The oldest needed segment, according to the last batch that was read.
    retention_floor: Option<Generation>,
    /// The random number that the journal writes into each batch header, if one was read.
    salt: Option<Salt>,
    /// The sequence number of the first batch in each segment.
    first_sequence_by_segment: BTreeMap<Generation, u64>,
    /// The highest promised ballot in the records that were read, other than the summaries.
    promised: Option<Ballot>,
    /// The highest promised ballot in a summary, the record that begins each segment. A summary
    /// describes the state at the end of its commit, so the records after it can have lower
    /// ballots. They are therefore not compared with this ballot.
    summary_promised: Option<Ballot>,
}

impl ReplayState {
    /// Checks that the header of a batch continues the earlier batches, and records it.
    /// `is_segment_skipped` says that the rest of this segment will not be read. The error
    /// describes the damage.
    fn check_batch(
        &mut self,
        position: Position,
        valid_frame: &ValidFrame,
        is_segment_skipped: bool,
    ) -> Result<(), String> {
        let stamp = valid_frame.stamp;
        if stamp.generation != position.generation {
            return Err(format!("this batch belongs to segment {}", stamp.generation));
        }
        if let Some(expected) = self.expected_sequence(position) {
            let follows =
                stamp.sequence == expected || self.has_skipped_batches && stamp.sequence > expected;
            if !follows {
                return Err(format!(
                    "batch {expected} is missing: this is batch {}",
                    stamp.sequence
                ));
            }
        }
        if self.salt.zip(stamp.salt).is_some_and(|(known, found)| known != found) {
            return Err("this batch belongs to another journal".to_owned());
        }
        if Some(stamp.retention_floor) < self.retention_floor {
            return Err(format!(
                "the oldest needed segment goes back to {}",
                stamp.retention_floor
            ));
        }
        self.sequence = Some(stamp.sequence);
        self.has_skipped_batches = is_segment_skipped;
        self.retention_floor = Some(stamp.retention_floor);
        self.salt = stamp.salt;
        self.first_sequence_by_segment.entry(stamp.generation).or_insert(stamp.sequence);
        Ok(())
    }

    /// Returns whether a frame with a valid checksum is really part of a client's value. That is so
    /// if it has the wrong segment number, or not the journal's random salt. No value is stored at
    /// offset 0, so a mismatch there is damage instead.
    fn is_frame_inside_value(
        &self,
        Position { generation, offset }: Position,
        valid_frame: &ValidFrame,
    ) -> bool {
        offset > 0
            && !ExpectedBatch { generation, sequence: None, salt: self.salt }
                .could_match(valid_frame.stamp, 0)
    }

    /// Returns the sequence number that the batch at `position` must have, or its minimum if
    /// batches were skipped. `None` for the first batch that is read after older segments were
    /// deleted.
    fn expected_sequence(&self, position: Position) -> Option<u64> {
        let first = position.generation == Generation::FIRST && position.offset == 0;
        if first { Some(1) } else { self.sequence.map(|before| before + 1) }
    }

    /// Checks that a record does not contradict the earlier records, and updates the state.
    /// `is_first_record` says that the record is the first of its segment, which must be the
    /// segment's only summary.
    fn check_record(
        &mut self,
        is_first_record: bool,
        generation: Generation,
        record: &Record,
    ) -> Result<(), String> {
        if let Record::Summary(summary) = record {
            if !is_first_record {
                return Err("there is a summary in the middle of the segment".to_owned());
            }
            if let Summary::Acceptor { promised, .. } = summary {
                if *promised < self.promised.max(self.summary_promised) {
                    return Err(
                        "the summary has a lower promise than the records before it".to_owned()
                    );
                }
                self.summary_promised = *promised;
            }
            self.segments.push((generation, SegmentInfo::new(summary.clone())));
            return Ok(());
        }
        if is_first_record {
            return Err("the segment does not begin with a summary".to_owned());
        }
        if let Some(ballot) = record.promises() {
            if Some(ballot) < self.promised {
                return Err(format!("the promise goes back to {ballot}"));
            }
            self.promised = Some(ballot);
        }
        if let Some((_, info)) = self.segments.last_mut() {
            info.include_record(StagedRecord::of(record, 0));
        }
        Ok(())
    }
}

/// Where the good batches of a segment end.
struct EndOfBatches {
    /// The position directly after the last good batch.
    position: Position,
    /// Why the bytes at `position` are not a batch. `None` if the segment ends cleanly there.
    bad_frame_reason: Option<&'static str>,
    /// The length of the segment, in bytes.
    length: u64,
}

/// Reads the segments of one journal in order, and passes their records to `visit`.
struct Replay<V> {
    /// The callback that receives each replayed record.
    visit: V,
    /// The facts from the batches so far, against which the next batch is checked.
    state: ReplayState,
    /// Statistics on what was read and repaired so far.
    recovery: Recovery,
    /// Whether bad sectors after the readable end of a segment's batches are tolerated.
    tolerates_harmless_damage: bool,
    /// The newest segment in which harmless bad sectors were found.
    last_segment_with_bad_sectors: Option<Generation>,
}

impl<V: FnMut(Position, Record) -> Result<(), String>> Replay<V> {
    /// Reads only the first batch of a segment, because the caller does not need the rest.
    fn read_first_batch_only<S: Storage>(
        &mut self,
        storage: &S,
        generation: Generation,
    ) -> Result<(), JournalError> {
        let position = Position { generation, offset: 0 };
        let found = FrameReader::new(segment_read_fn(storage, generation), FIRST_READ_BYTES)
            .read_frame_at(0)
            .map_err(JournalError::storage(READ_SEGMENT_OPERATION, position))?;
        match found {
            FrameScanResult::ValidFrame(valid_frame) => {
                self.replay_batch(position, &valid_frame, true)
            }
            FrameScanResult::Blank => Err(JournalError::damaged(position, "the segment is empty")),
            FrameScanResult::Bad { reason, .. } => Err(JournalError::damaged(position, reason)),
        }
    }

    /// Reads a segment that is not the last one. It was complete when the next one was created, so
    /// anything bad in it is damage.
    fn replay_closed_segment<S: Storage>(
        &mut self,
        storage: &S,
        generation: Generation,
    ) -> Result<(), JournalError> {
        let EndOfBatches { position, bad_frame_reason, .. } =
            self.read_segment(storage, generation)?;
        match bad_frame_reason {
            Some(reason) => Err(JournalError::damaged(position, reason)),
            None if position.offset == 0 => {
                Err(JournalError::damaged(position, "the segment is empty"))
            }
            None => Ok(()),
        }
    }

    /// Reads the last segment, removes a torn tail, and returns the position for the next batch.
    ///
    /// A torn tail is overwritten with zeros through the end of the segment, so that none of its
    /// bytes can ever be mistaken for a later batch.
    fn replay_last_segment_and_clear_torn_tail<S: Storage>(
        &mut self,
        storage: &mut S,
        generation: Generation,
    ) -> Result<Position, JournalError> {
        let EndOfBatches { position, bad_frame_reason, length: file_end } =
            self.read_segment(storage, generation)?;
        // The storage has recorded a position up to which the journal was synced. If the batches
        // end before that position, synced data was lost, and this is not a torn write.
        if let Some(end) =
            storage.noted_end().filter(|end| *end > position && !planted(Bug::LostTailIsTorn))
        {
            let reason = format!(
                "{}, but all before {end} was synced",
                bad_frame_reason.unwrap_or("no batch")
            );
            return Err(JournalError::damaged(position, reason));
        }
        if let Some(reason) = bad_frame_reason {
            let zeros = vec![0; SCAN_READ_BYTES];
            let mut offset = position.offset;
            while offset < file_end {
                let length = usize::try_from(file_end - offset)
                    .map_or(SCAN_READ_BYTES, |n| n.min(SCAN_READ_BYTES));
                let part = zeros.get(..length).unwrap_or(&zeros);
                storage
                    .write(generation, offset, part)
                    .map_err(JournalError::storage("clear a torn batch", position))?;
                offset += u64::try_from(length).unwrap_or(u64::MAX);
            }
            let bytes = file_end - position.offset;
            self.recovery.torn = Some(Torn { position, bytes, reason });
        }
        // Sync even without a torn tail. If only the process crashed, the last batch may have been
        // read from the page cache, and replies will depend on it from now on.
        storage
            .sync(generation)
            .map_err(JournalError::storage("sync what was recovered", position))?;
        Ok(position)
    }

    /// Replays the batches of a segment, and returns where they end. Fails if another batch follows
    /// after that end, because the end is then damage and not a torn tail.
    fn read_segment<S: Storage>(
        &mut self,
        storage: &S,
        generation: Generation,
    ) -> Result<EndOfBatches, JournalError> {
        let mut position = Position { generation, offset: 0 };
        let sectors = BadSectors::default();
        let tolerates_harmless_damage = self.tolerates_harmless_damage;
        let read = |offset, length| match storage.read(generation, offset, length) {
            Err(error) if tolerates_harmless_damage && error.is_bad_sector() => {
                sectors.read_skipping_bad_blocks(storage, Position { generation, offset }, length)
            }
            read => read,
        };
        let mut frames = FrameReader::new(read, SCAN_READ_BYTES);
        let bad_frame_reason = loop {
            let found = frames
                .read_frame_at(position.offset)
                .map_err(JournalError::storage(READ_SEGMENT_OPERATION, position))?;
            match found {
                // A stale batch from the previous use of this file: the current batches end here.
                FrameScanResult::ValidFrame(valid_frame)
                    if valid_frame.stamp.generation < generation =>
                {
                    break None;
                }
                // This frame was never a batch of this journal. Segment files are reused, so each
                // write appends zeros to separate its batch from the file's old contents. If a
                // crash keeps the batch but not the zeros, the old contents follow directly. They
                // may include a client's value that looks like a valid frame.
                FrameScanResult::ValidFrame(valid_frame)
                    if self.state.is_frame_inside_value(position, &valid_frame) =>
                {
                    break Some("a batch of another journal");
                }
                FrameScanResult::ValidFrame(valid_frame) => {
                    self.replay_batch(position, &valid_frame, false)?;
                    position.offset = valid_frame.end;
                }
                FrameScanResult::Blank => break None,
                FrameScanResult::Bad { reason, .. } => break Some(reason),
            }
        };
        let expected =
            self.state.expected_sequence(position).filter(|_| !self.state.has_skipped_batches);
        let (later_batch, file_end) = frames
            .search(
                position.offset,
                ExpectedBatch { generation, sequence: expected, salt: self.state.salt },
            )
            .map_err(JournalError::storage(READ_SEGMENT_OPERATION, position))?;
        if sectors.are_harmless(position, bad_frame_reason.is_none())? {
            self.last_segment_with_bad_sectors = Some(generation);
        }
        if let Some(later_batch) = later_batch
            && !planted(Bug::CutTheMiddle)
        {
            let what = bad_frame_reason.unwrap_or("no batch");
            let reason = match later_batch {
                LaterBatch::Whole { offset } => {
                    format!("{what}, but a good batch follows at offset {offset}")
                }
                LaterBatch::Torn { offset, sequence } => {
                    format!("{what}, but batch {sequence} was begun after it, at offset {offset}")
                }
            };
            return Err(JournalError::damaged(position, reason));
        }
        Ok(EndOfBatches { position, bad_frame_reason, length: file_end })
    }

    /// Checks one batch, and passes its records to `visit` unless the segment is skipped.
    fn replay_batch(
        &mut self,
        position: Position,
        valid_frame: &ValidFrame,
        is_segment_skipped: bool,
    ) -> Result<(), JournalError> {
        self.state
            .check_batch(position, valid_frame, is_segment_skipped)
            .map_err(|reason| JournalError::damaged(position, reason))?;
        let records = valid_frame.records().map_err(|error| error.at(position))?;
        if position.offset == 0 && records.is_empty() {
            return Err(JournalError::damaged(
                position,
                "the segment does not begin with a summary",
            ));
        }
        self.recovery.batches += 1;
        for (nth, record) in records.into_iter().enumerate() {
            let is_first_record = position.offset == 0 && nth == 0;
            self.state
                .check_record(is_first_record, position.generation, &record)
                .map_err(|reason| JournalError::damaged(position, reason))?;
            self.recovery.records += 1;
            if !is_segment_skipped {
                (self.visit)(position, record)
                    .map_err(|reason| JournalError::Refused { position, reason })?;
            }
        }
        Ok(())
    }
}

/// Returns a function that reads from the segment `generation`, given an offset and a length.
fn segment_read_fn<S: Storage>(
    storage: &S,
    generation: Generation,
) -> impl FnMut(u64, usize) -> Result<Bytes, StorageError> {
    move |offset, length| storage.read(generation, offset, length)
}
