//! The position of a reader in the list of values. The API calls it the `cursor` of a page.
//!
//! If the list has gone back to an earlier state, the same index may hold a different value. A
//! reader that is limited to a prefix cannot detect this itself, because it may have no permission
//! to read the value before its position. So the bookmark contains a digest of that write, and a
//! learner checks the digest.

use std::fmt;
use std::str::FromStr;

use crate::types::xxh3::xxh3_64;
use crate::types::{CommandId, EpochDigest, Index};

/// A reader's position in the list of values, with enough information to detect a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bookmark {
    /// The index at which the reader continues.
    pub next: Index,
    /// Identifies the history of the list of values. Each restore from a backup begins a new
    /// history.
    pub history: EpochDigest,
    /// The [digest](Self::digest) of the last value before `next`, or 0 if there is no such value.
    pub last: u64,
}

impl Bookmark {
    /// Returns a digest of `write`, the id of the command that wrote a value. Readers get only the
    /// digest, because they may have no permission to see that value or its command.
    #[must_use]
    pub fn digest(write: CommandId) -> u64 {
        xxh3_64(&[&write.session.0.as_bytes()[..], &write.sequence.0.to_le_bytes()].concat())
    }
}

impl fmt::Display for Bookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}{:016x}", self.next, self.history.0, self.last)
    }
}

impl FromStr for Bookmark {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (next, rest) = text.split_once('-').filter(|(_, rest)| rest.len() == 32)?;
            let [history, last] = <[_; 2]>::from(rest.split_at_checked(16)?)
                .map(|hex| u64::from_str_radix(hex, 16).ok());
            let next = Index::new(next.parse().ok().filter(|index| *index > 0)?);
            Some(Self { next, history: EpochDigest(history?), last: last? })
        };
        parse().ok_or("it is not the cursor of a page")
    }
}
