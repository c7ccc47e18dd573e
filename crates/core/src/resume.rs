//! Decides where a reader of the list begins or resumes, for all routes that take a position.
//!
//! Retention deletes the oldest values. A restore from a backup loses the newest ones, and leaves a
//! gap in the indices. Putting back a copy of all volumes loses them without any trace. A reader
//! must go on if none of these affects it, and get an error otherwise.

use crate::paxos::state_machine::Gaps;
use crate::reads::Bookmark;
use crate::types::planted::{Bug, planted};
use crate::types::{EpochDigest, Index};

/// Which values a learner has.
#[derive(Debug, Clone)]
pub struct ListState {
    /// Identifies the history of the list. Each restore begins a new history.
    pub history: EpochDigest,
    /// The lowest index that is not deleted.
    pub oldest: Index,
    /// The index after the newest value.
    pub end: Index,
    /// The indices that restores have skipped.
    pub gaps: Gaps,
}

/// Where a reader asks to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At the oldest value that still exists.
    Oldest,
    /// At the next new value.
    End,
    /// At this index, or after the gap that begins there. An index beyond the end is waited for.
    From(Index),
    /// Like `From`, but no index in a gap is accepted.
    Exactly(Index),
    /// After this index, which is the last id that a stream has sent.
    After(Index),
    /// At a cursor that a page or a stream has returned.
    Cursor(Bookmark),
}

/// What a reader says about its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Where the reader asks to begin.
    pub start: Start,
    /// A cursor that the reader has passed earlier. It only serves to notice a restore.
    pub earlier: Option<Bookmark>,
}

/// Why a reader cannot begin at its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The value at this index is deleted, or the index lies in a gap.
    Missing(Index),
    /// The list has lost values that the reader has passed.
    Replaced,
    /// The list was restored, and the value that would show whether the reader is affected is gone.
    Unverifiable,
}

impl Position {
    /// Returns the first index that the reader asks for, if it names one.
    #[must_use]
    pub const fn index(&self) -> Option<Index> {
        match self.start {
            Start::Oldest | Start::End => None,
            Start::From(index) | Start::Exactly(index) => Some(index),
            Start::After(last) => Some(last.next()),
            Start::Cursor(cursor) => Some(cursor.next),
        }
    }

    /// Returns the cursor that shows which history the reader knows.
    const fn cursor(&self) -> Option<Bookmark> {
        if let Start::Cursor(cursor) = self.start { Some(cursor) } else { self.earlier }
    }
}

impl ListState {
    /// Returns the index at which the list begins: 1, unless values were deleted.
    #[must_use]
    pub fn beginning(&self) -> Index {
        let has_deleted = self.gaps.next_value(Index::FIRST) < self.oldest;
        if has_deleted { self.oldest } else { Index::FIRST }
    }

    /// Returns the index of the oldest value that still exists, or of the next new value if the
    /// list is empty.
    #[must_use]
    pub fn first_value(&self) -> Index {
        self.gaps.next_value(self.oldest)
    }

    /// Returns the index of the last value before `next`, if the learner has that value.
    #[must_use]
    pub fn value_before(&self, next: Index) -> Option<Index> {
        let last = self.gaps.values_before(next).end.previous();
        (self.oldest..self.end).contains(&last).then_some(last)
    }

    /// Returns the cursor of `position`, unless it belongs to this history and has passed no value.
    /// The digest of the value before that cursor must then be passed to [`ListState::resume`].
    #[must_use]
    pub fn cursor_to_verify(&self, position: &Position) -> Option<Bookmark> {
        position.cursor().filter(|cursor| {
            cursor.history != self.history || cursor.last != 0 && !planted(Bug::TrustSameHistory)
        })
    }

    /// Returns the index of the first value for a reader at `position`.
    ///
    /// `is_end_confirmed` says whether a quorum has confirmed `self.end` since the reader asked.
    /// Otherwise this learner may only be behind the reader. The end must be confirmed if it lies
    /// before the [cursor to verify](ListState::cursor_to_verify). `digest` belongs to the value
    /// before that cursor, and is 0 if the learner does not have that value.
    ///
    /// # Errors
    /// When the reader would miss a value, or has read one that the list no longer has.
    pub fn resume(
        &self,
        position: &Position,
        is_end_confirmed: bool,
        digest: u64,
    ) -> Result<Index, Refusal> {
        let next = match position.start {
            Start::Oldest => return Ok(self.first_value()),
            Start::End => return Ok(self.end),
            Start::From(index) | Start::Exactly(index) => index.max(Index::FIRST),
            Start::After(last) => last.next(),
            Start::Cursor(cursor) => cursor.next,
        };
        let first = self.gaps.next_value(next);
        if first < self.oldest && !planted(Bug::ResumeAfterDeleted) {
            return Err(Refusal::Missing(next));
        }
        self.verify(position, digest)?;
        let has_read_before = match position.start {
            Start::After(_) => true,
            // A cursor without a digest can come from a reader that still waits for its first
            // index.
            Start::Cursor(cursor) => cursor.last != 0,
            Start::Oldest | Start::End | Start::From(_) | Start::Exactly(_) => false,
        };
        if has_read_before && is_end_confirmed && next > self.end && !planted(Bug::AwaitLostIndex) {
            return Err(Refusal::Replaced);
        }
        // A reader inside a gap has passed indices that the restored list never had. A verified
        // cursor is the exception: it has only skipped a gap that a later restore has widened.
        let may_pass_gap = match position.start {
            Start::Cursor(_) => true,
            Start::Exactly(_) => false,
            Start::Oldest | Start::End | Start::From(_) | Start::After(_) => {
                self.gaps.next_gap(next) == Some(next) || planted(Bug::ResumeInsideGap)
            }
        };
        if first != next && !may_pass_gap {
            return Err(Refusal::Missing(next));
        }
        Ok(first.max(self.oldest))
    }

    /// Returns the index from which a reader at `next` gets all values that were appended since the
    /// restore that has lost its position. Only a gap shows where the restored values end. Without
    /// one, the reader must begin again.
    #[must_use]
    pub fn index_after_loss(&self, next: Index) -> Index {
        let last = next.previous();
        let is_in_gap = self.gaps.around(last).is_some();
        let index = if is_in_gap { last.max(self.oldest) } else { self.oldest };
        self.gaps.next_value(index)
    }

    /// Checks that the list still has the last value that a cursor has passed.
    fn verify(&self, position: &Position, digest: u64) -> Result<(), Refusal> {
        let Some(cursor) = self.cursor_to_verify(position) else { return Ok(()) };
        // A stream keeps its first cursor in its URL, and may be far beyond that cursor by now.
        let is_outdated = position.start != Start::Cursor(cursor) && cursor.next <= self.oldest;
        let is_intact = cursor.next <= self.end && digest == cursor.last;
        if is_outdated || is_intact || planted(Bug::TrustOldCursor) {
            Ok(())
        } else if digest != 0 || cursor.next > self.end {
            Err(Refusal::Replaced)
        } else if cursor.history == self.history {
            // Retention often deletes the last value of a reader that has missed nothing.
            Ok(())
        } else {
            Err(Refusal::Unverifiable)
        }
    }
}
