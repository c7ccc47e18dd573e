//! Verifies segments and value files for the background check for damage. Also *salvages* a damaged
//! file for a repair, which means extracting its intact records.
//!
//! Unlike recovery, salvage continues after damage. It must then find the next frame without
//! mistaking a client's value for one, which is what the salt is for.

use bytes::Bytes;

use super::frame::{
    ALIGNMENT, ExpectedBatch, FrameReader, FrameScanResult, LaterBatch, SCAN_READ_BYTES, Salt,
    ValidFrame,
};
use super::{Generation, StorageError};
use crate::paxos::codec::record::Record;

/// Records how far a segment was written at one moment. The background check for damage (the
/// scrubber) verifies that the file still reaches this point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentEnd {
    /// The number of the segment.
    pub(crate) generation: Generation,
    /// The sequence number of the last batch in the segment.
    pub(super) last_batch_sequence: u64,
    /// Whether a later segment exists. If not, more batches may have been appended since.
    pub(super) is_closed: bool,
    /// The random number that the journal writes into each batch header, if any.
    pub(super) salt: Option<Salt>,
}

impl SegmentEnd {
    /// Returns whether `file` has all batches of the segment, undamaged.
    pub(crate) fn is_intact_in(self, file: &Bytes) -> bool {
        let mut batches = leading_intact_batches(file, self.generation);
        batches
            .find(|batch| batch.stamp.sequence == self.last_batch_sequence)
            .filter(|last| last.stamp.salt.is_none() || last.stamp.salt == self.salt)
            .is_some_and(|last| {
                // If a later segment exists, a bad frame after the last batch is damage, which
                // recovery would refuse. In the newest segment, such a frame may be a write in
                // progress.
                !self.is_closed
                    || !matches!(
                        frame_reader_of(file).read_frame_at(last.end),
                        Ok(FrameScanResult::Bad { .. })
                    )
            })
    }
}

/// Returns whether `file` has the length `bytes`, and consists only of intact batches of the value
/// file `generation`.
pub(crate) fn is_intact_value_file(file: &Bytes, generation: Generation, bytes: u64) -> bool {
    u64::try_from(file.len()) == Ok(bytes)
        && leading_intact_batches(file, generation).last().is_some_and(|last| last.end == bytes)
}

/// The intact contents of a segment or value file that may be damaged.
#[derive(Debug, Default)]
pub(crate) struct Salvaged {
    /// The intact records, in the order of the file. Lost records may be missing between them.
    pub(crate) records: Vec<Record>,
    /// Whether an intact batch has records that this binary cannot decode, which means that a newer
    /// binary wrote it.
    pub(crate) is_from_newer_binary: bool,
    /// Whether damage was found before, between or directly after the records.
    pub(crate) has_gaps: bool,
    /// The random number in the batch headers of the journal that wrote the file, if it is known.
    pub(crate) salt: Option<Salt>,
}

impl Salvaged {
    /// Extracts the intact records of a segment that may be damaged. `salt` is the random number in
    /// the batch headers of the neighbouring segments, in case the first header of this segment is
    /// lost. If `salt` yields no record, the salt in that first header is tried.
    ///
    /// Without any salt, a frame after a damaged header could be part of a client's value, so
    /// salvage stops at such a header.
    pub(crate) fn of_segment(file: &Bytes, generation: Generation, salt: Option<Salt>) -> Self {
        let claimed = frame_reader_of(file)
            .unverified_stamp_at(0)
            .ok()
            .flatten()
            .and_then(|stamp| stamp.salt);
        let found = Self::read(file, generation, salt.or(claimed), false);
        if found.records.is_empty() {
            Self::read(file, generation, claimed.or(salt), false)
        } else {
            found
        }
    }

    /// Returns the journal's random salt from the first batch header of a segment. `None` if that
    /// batch is damaged or has no salt.
    pub(crate) fn read_salt(file: &Bytes, generation: Generation) -> Option<Salt> {
        leading_intact_batches(file, generation).next()?.stamp.salt
    }

    /// Extracts the intact records of a value file that may be damaged. Such a file holds only JSON
    /// values, which cannot look like a batch header. So every header that is found in it is real.
    pub(crate) fn of_value_file(file: &Bytes, generation: Generation) -> Self {
        Self::read(file, generation, None, true)
    }

    /// Collects the records of all intact batches. `has_only_json` says that no value in the file
    /// can contain a frame.
    fn read(file: &Bytes, generation: Generation, salt: Option<Salt>, has_only_json: bool) -> Self {
        let mut found = Self { salt, ..Self::default() };
        let mut frames = frame_reader_of(file);
        let mut offset = 0;
        let mut expected = ExpectedBatch { generation, sequence: None, salt: None };
        loop {
            if let Ok(FrameScanResult::ValidFrame(batch)) = frames.read_frame_at(offset)
                && expected.could_match(batch.stamp, 0)
            {
                match batch.records() {
                    Ok(records) => found.records.extend(records),
                    Err(_) => found.is_from_newer_binary = true,
                }
                offset = batch.end;
                expected.salt = batch.stamp.salt;
                found.salt = expected.salt.or(found.salt);
                continue;
            }
            found.has_gaps |= !matches!(frames.read_frame_at(offset), Ok(FrameScanResult::Blank));
            if let Some(next) = frames.skip_damaged_frame(offset, expected) {
                offset = next;
                continue;
            }
            // The next frame can only be found by searching for a header. A client's value can
            // imitate a header, unless real headers carry a secret random number (the salt).
            // Without that protection, give up the rest of the file.
            if found.salt.is_none() && !has_only_json {
                return found;
            }
            expected.salt = found.salt;
            let after = offset + u64::try_from(ALIGNMENT).unwrap_or(1);
            let Ok((Some(LaterBatch::Whole { offset: next }), _)) = frames.search(after, expected)
            else {
                return found;
            };
            offset = next;
            found.has_gaps = true;
        }
    }
}

/// Returns the batches of `file` up to the first damage, or the first batch of another generation.
fn leading_intact_batches(
    file: &Bytes,
    generation: Generation,
) -> impl Iterator<Item = ValidFrame> {
    let mut frames = frame_reader_of(file);
    let mut offset = 0;
    std::iter::from_fn(move || {
        let Ok(FrameScanResult::ValidFrame(batch)) = frames.read_frame_at(offset) else {
            return None;
        };
        offset = batch.end;
        (batch.stamp.generation == generation).then_some(batch)
    })
}

/// Returns a reader for the frames of a file that is already in memory.
fn frame_reader_of(
    file: &Bytes,
) -> FrameReader<impl FnMut(u64, usize) -> Result<Bytes, StorageError>> {
    let read = |offset, length: usize| {
        let from = usize::try_from(offset).map_or(file.len(), |from| from.min(file.len()));
        Ok(file.slice(from..from.saturating_add(length).min(file.len())))
    };
    FrameReader::new(read, SCAN_READ_BYTES)
}
