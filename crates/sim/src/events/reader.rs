//! A reader that connects again and again. It must get every value once, or an error with a cause.

use paxosd_core::reads::Bookmark;
use paxosd_core::resume::{ListState, Position, Refusal, Start};
use paxosd_core::types::Index;
use rand::RngExt as _;

use super::list::List;
use crate::rng::SimRng;

/// A reader of all values.
#[derive(Debug)]
pub(super) struct Reader {
    /// Whether it resumes with a cursor, instead of the index of its last value.
    uses_cursors: bool,
    /// The reader's position after its last value. The model uses the id of that value as the
    /// cursor's digest.
    cursor: Option<Bookmark>,
    /// The id of the newest write when it last read.
    known_id: u64,
}

impl Reader {
    pub(super) const fn with_cursors() -> Self {
        Self { uses_cursors: true, cursor: None, known_id: 0 }
    }

    pub(super) const fn with_indices() -> Self {
        Self { uses_cursors: false, cursor: None, known_id: 0 }
    }

    /// Connects, checks where it resumes, and reads some values.
    pub(super) fn read(&mut self, list: &List, rng: &mut SimRng) -> &'static str {
        let state = list.state();
        let (first, kind) = match self.cursor {
            Some(cursor) => self.resume(cursor, list, &state),
            None => (state.oldest, "a reader begins"),
        };
        let newest = list.values.range(first..).take(rng.random_range(1..60)).last();
        if let Some((index, value)) = newest {
            self.cursor =
                Some(Bookmark { next: index.next(), history: state.history, last: value.id });
            self.known_id = list.last_id;
        } else if kind != "a reader resumes" {
            self.cursor = None;
        }
        kind
    }

    /// Returns the index at which the reader goes on, and why.
    fn resume(&self, cursor: Bookmark, list: &List, state: &ListState) -> (Index, &'static str) {
        let previous = cursor.next.previous();
        let start = if self.uses_cursors { Start::Cursor(cursor) } else { Start::After(previous) };
        let id_at = |index| list.values.get(&index).map(|value| value.id);
        let digest = state.value_before(cursor.next).and_then(id_at).unwrap_or(0);
        let has_lost = id_at(previous) != Some(cursor.last);
        let following =
            list.values.range(cursor.next..).next().map_or(state.end, |(index, _)| *index);
        let is_overtaken = following < state.oldest;
        let refusal = match state.resume(&Position { start, earlier: None }, true, digest) {
            Ok(first) => {
                // A rollback leaves no trace once retention has deleted the reader's last index.
                let is_told = !has_lost || cursor.history == state.history && digest == 0;
                let is_told = is_told && cursor.next <= state.end;
                assert!(is_told, "a reader is not told that a restore has lost its values");
                assert!(first == following && !is_overtaken, "a reader misses values");
                return (first, "a reader resumes");
            }
            Err(refusal) => refusal,
        };
        let is_unverifiable = refusal == Refusal::Unverifiable && previous < state.oldest;
        assert!(has_lost || is_overtaken || is_unverifiable, "a reader is refused for no reason");
        let first = match refusal {
            Refusal::Missing(index) => state.gaps.next_value(index.max(state.oldest)),
            Refusal::Replaced | Refusal::Unverifiable => state.index_after_loss(cursor.next),
        };
        let mut skipped = list.values.range(state.oldest.min(first)..first);
        assert!(skipped.all(|(_, it)| it.id <= self.known_id), "a refusal leads past new values");
        (first, if has_lost { "a reader learns of a loss" } else { "retention overtakes a reader" })
    }
}
