//! The position in the long answer to a range, which comes in parts. All learners cut the same
//! parts, so another one can continue.

use bytes::{Buf as _, Bytes};

use crate::kv::{Extent, Range};
use crate::types::{Bug, planted};

/// How often in a row learners may fail before one of them sends a new byte.
const FAILURES_MAX: u32 = 3;

/// The answer cannot be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aborted;

/// What the learner must send next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The length of a part.
    Length,
    /// At most so many bytes of a part.
    Bytes(usize),
}

/// How much of an answer the caller has.
#[derive(Debug)]
pub struct Cursor {
    /// The range, at the revision of the answer.
    range: Range,
    bytes: u64,
    /// The bytes of the parts that have not begun.
    bytes_left: u64,
    /// How many parts have begun.
    begun: u64,
    /// The length of the part that began last.
    length: usize,
    /// How much of that part the caller has.
    passed: usize,
    /// How much of that part the current learner has sent. `None` before it has sent the length.
    received: Option<usize>,
    failures: u32,
}

impl Cursor {
    /// The beginning of the answer to `range`.
    #[must_use]
    pub fn new(mut range: Range, Extent { revision, bytes, .. }: Extent) -> Self {
        if !planted(Bug::ResumeAtOtherRevision) {
            range.at = range.at.or(Some(revision));
        }
        Self {
            range,
            bytes,
            bytes_left: bytes,
            begun: 0,
            length: 0,
            passed: 0,
            received: None,
            failures: 0,
        }
    }

    /// Whether no further part begins.
    #[must_use]
    pub const fn has_begun_all(&self) -> bool {
        self.bytes_left == 0
    }

    /// How many bytes the caller lacks of the part that has begun.
    #[must_use]
    pub const fn left_in_part(&self) -> usize {
        self.length - self.passed
    }

    /// What to read from the learner.
    #[must_use]
    pub const fn need(&self) -> Need {
        match self.received {
            Some(received) if received < self.length => Need::Bytes(self.length - received),
            Some(_) | None => Need::Length,
        }
    }

    /// The learner begins a part of this length.
    ///
    /// # Errors
    /// When that part does not belong to the answer.
    pub fn on_length(&mut self, length: usize) -> Result<(), Aborted> {
        if self.left_in_part() == 0 && length > 0 {
            let bytes = u64::try_from(length).map_err(|_| Aborted)?;
            self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Aborted)?;
            (self.begun, self.length, self.passed) = (self.begun + 1, length, 0);
        } else if length != self.length || length == 0 {
            return Err(Aborted);
        }
        self.received = Some(0);
        Ok(())
    }

    /// The learner has sent `chunk`. Returns those of its bytes that are new to the caller.
    ///
    /// # Panics
    /// When these bytes were not [needed](Self::need).
    pub fn on_chunk(&mut self, mut chunk: Bytes) -> Bytes {
        let before = self.received.expect("the length of a part comes first");
        assert!(before + chunk.len() <= self.length, "a chunk lies within its part");
        self.received = Some(before + chunk.len());
        chunk.advance(chunk.len().min(self.passed - before));
        self.passed += chunk.len();
        if !chunk.is_empty() {
            self.failures = 0;
        }
        chunk
    }

    /// The learner has failed. Returns the range to ask another one for, and how many parts it must
    /// leave out. That read must be linearizable, so that the learner has reached the revision.
    ///
    /// # Errors
    /// When learners fail again and again.
    pub fn on_failure(&mut self) -> Result<(Range, u64), Aborted> {
        self.failures += 1;
        self.received = None;
        let repeats_part = self.left_in_part() > 0 && !planted(Bug::SkipPart);
        let skipped = self.begun - u64::from(repeats_part);
        (self.failures <= FAILURES_MAX).then(|| (self.range.clone(), skipped)).ok_or(Aborted)
    }

    /// Another learner has begun to answer.
    ///
    /// # Errors
    /// When its answer has another size.
    pub const fn on_resumed(&self, extent: Extent) -> Result<(), Aborted> {
        if extent.bytes == self.bytes { Ok(()) } else { Err(Aborted) }
    }
}
