//! The conditions under which learners append the values of a write (ADR 0081).

use std::num::NonZeroU64;

use super::{IdempotencyKey, Sequence};

/// What learners check before they append the values of a write, from format version 12 on. A
/// gateway leaves the guards out until it knows that this version is in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WriteGuards {
    /// The caller to whom the write's idempotency key and its file belong.
    pub owner: KeyOwner,
    /// The previous line of the write's stream, as a command of the same session. The write is
    /// applied only after that line. The gateway sets this field for each attempt.
    pub after: Option<Sequence>,
    /// The lines of a file that the write contains.
    pub lines: Option<FileLines>,
}

/// Identifies the caller to whom an idempotency key belongs: a hash of the caller's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct KeyOwner(pub u64);

impl KeyOwner {
    /// The owner of a key that was written without guards. It may be any caller.
    pub const UNKNOWN: Self = Self(0);

    /// Returns the owner for a caller whose identity has this `hash`.
    #[must_use]
    pub fn of_hash(hash: u64) -> Self {
        Self(NonZeroU64::new(hash).unwrap_or(NonZeroU64::MAX).get())
    }
}

/// Consecutive lines of a *file*: any input whose lines are sent under one idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileLines {
    /// The idempotency key of the whole file.
    pub file: IdempotencyKey,
    /// The number of the first line, counted from 1.
    pub first: u64,
    /// The number of the last line.
    pub last: u64,
}
