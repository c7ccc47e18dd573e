//! Tracks the position in a long response to a range, so that another learner can resume it.
//!
//! The response arrives in parts, each preceded by its length. At the same revision, all learners
//! split the response into the same parts. So after a failure, the next learner skips the complete
//! parts, and the cursor drops the bytes of the unfinished part that the caller already has.

use bytes::{Buf as _, Bytes};

use crate::kv::{Extent, Range};
use crate::types::planted::{Bug, planted};

/// How many times in a row learners may fail without delivering a new byte.
const FAILURES_WITHOUT_PROGRESS_MAX: u32 = 3;

/// The response cannot be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aborted;

/// What must be read next from the learner that sends a long response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The length prefix of the next part of the response.
    Length,
    /// At most this many bytes of the current part.
    Bytes(usize),
}

/// The position in a long response to a range request, from which another learner can resume it.
///
/// The code that performs the I/O reads from the learner whatever [`Cursor::need`] asks for, and
/// reports it with [`Cursor::on_length`] or [`Cursor::on_chunk`]. If the learner fails, that code
/// calls [`Cursor::on_failure`], requests the returned range from another learner, and checks that
/// learner's response with [`Cursor::on_resumed`].
#[derive(Debug)]
pub struct Cursor {
    /// The range request, pinned to the revision of the response.
    range: Range,
    /// The size of the whole response, in bytes.
    response_bytes: u64,
    /// The total size of the parts that have not begun, in bytes.
    unstarted_parts_bytes: u64,
    /// How many parts of the response have begun to arrive.
    parts_begun: u64,
    /// The length of the current part, in bytes.
    part_length: usize,
    /// How many bytes of the current part have been passed to the caller.
    part_bytes_delivered: usize,
    /// How many bytes of the current part the current learner has sent. `None` until it has sent
    /// the length. After a failover, this starts below `part_bytes_delivered`.
    part_bytes_received: Option<usize>,
    /// How many times learners have failed since the caller last got a new byte.
    failures_without_progress: u32,
}

impl Cursor {
    /// Returns a cursor at the start of the response to `range`.
    #[must_use]
    pub fn new(mut range: Range, Extent { revision, bytes, .. }: Extent) -> Self {
        if !planted(Bug::ResumeAtOtherRevision) {
            range.at = range.at.or(Some(revision));
        }
        Self {
            range,
            response_bytes: bytes,
            unstarted_parts_bytes: bytes,
            parts_begun: 0,
            part_length: 0,
            part_bytes_delivered: 0,
            part_bytes_received: None,
            failures_without_progress: 0,
        }
    }

    /// Whether the last part of the response has begun to arrive.
    #[must_use]
    pub const fn has_begun_all(&self) -> bool {
        self.unstarted_parts_bytes == 0
    }

    /// How many bytes of the current part the caller has not received yet.
    #[must_use]
    pub const fn left_in_part(&self) -> usize {
        self.part_length - self.part_bytes_delivered
    }

    /// Returns what must be read from the learner next.
    #[must_use]
    pub const fn need(&self) -> Need {
        match self.part_bytes_received {
            Some(received_bytes) if received_bytes < self.part_length => {
                Need::Bytes(self.part_length - received_bytes)
            }
            Some(_) | None => Need::Length,
        }
    }

    /// Handles the length with which the learner begins a part.
    ///
    /// # Errors
    /// When a part of this length cannot belong to the response.
    pub fn on_length(&mut self, length: usize) -> Result<(), Aborted> {
        if self.left_in_part() == 0 && length > 0 {
            let bytes = u64::try_from(length).map_err(|_| Aborted)?;
            self.unstarted_parts_bytes =
                self.unstarted_parts_bytes.checked_sub(bytes).ok_or(Aborted)?;
            self.parts_begun += 1;
            self.part_length = length;
            self.part_bytes_delivered = 0;
        } else if length != self.part_length || length == 0 {
            // The length is invalid. No part of a response is empty, and a learner that takes over
            // from a failed one must resend the unfinished part with the same length.
            return Err(Aborted);
        }
        self.part_bytes_received = Some(0);
        Ok(())
    }

    /// Handles a `chunk` of the current part. Returns the bytes of it that the caller does not have
    /// yet.
    ///
    /// # Panics
    /// When these bytes were not [needed](Self::need).
    pub fn on_chunk(&mut self, mut chunk: Bytes) -> Bytes {
        let before = self.part_bytes_received.expect("the length of a part comes first");
        assert!(before + chunk.len() <= self.part_length, "a chunk lies within its part");
        self.part_bytes_received = Some(before + chunk.len());
        chunk.advance(chunk.len().min(self.part_bytes_delivered - before));
        self.part_bytes_delivered += chunk.len();
        if !chunk.is_empty() {
            self.failures_without_progress = 0;
        }
        chunk
    }

    /// Handles the failure of the learner. Returns the range to request from another learner, and
    /// how many parts that learner must skip. The new read must be linearizable, so that the
    /// learner has reached the revision.
    ///
    /// # Errors
    /// When learners have failed too many times in a row.
    pub fn on_failure(&mut self) -> Result<(Range, u64), Aborted> {
        self.failures_without_progress += 1;
        self.part_bytes_received = None;
        let repeats_part = self.left_in_part() > 0 && !planted(Bug::SkipPart);
        let skipped = self.parts_begun - u64::from(repeats_part);
        (self.failures_without_progress <= FAILURES_WITHOUT_PROGRESS_MAX)
            .then(|| (self.range.clone(), skipped))
            .ok_or(Aborted)
    }

    /// Checks that the learner which resumes the response reports the same total size in `extent`.
    ///
    /// # Errors
    /// When that learner's response has a different size.
    pub const fn on_resumed(&self, extent: Extent) -> Result<(), Aborted> {
        if extent.bytes == self.response_bytes { Ok(()) } else { Err(Aborted) }
    }
}
