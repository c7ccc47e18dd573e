//! What a client node tells the caller of a stream.

use crate::kv::Event;
use crate::types::Revision;
use crate::watch::{Piece, WatchId, bytes};

/// What the caller of a stream is told, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The watch has begun when the keys had this revision, which covers the earlier answers of
    /// this node. It is the first notice of a watch, and the watches of a stream begin in the order
    /// of their numbers.
    Created(WatchId, Revision),
    /// All events that the watch has in one revision. There is at least one.
    Events(WatchId, Vec<Event>),
    /// The same in pieces. No other notice comes between them, unless the stream ends.
    Piece(WatchId, Piece),
    /// The watch has been quiet, and has had all its events through this revision.
    Quiet(WatchId, Revision),
    /// All watches of the stream have had all their events through this revision.
    Progress(Revision),
    /// The watch has ended as its caller asked, when the keys had at least this revision.
    Canceled(WatchId, Revision),
    /// The watch has ended, because the history does not go back to its position.
    Compacted {
        /// The watch.
        id: WatchId,
        /// The revision of the keys.
        revision: Revision,
        /// The first revision that can be watched.
        oldest: Revision,
    },
    /// The stream has ended with all its watches. Drop what the caller has not read: it does not
    /// count against the budget any more. The caller can continue on a new stream.
    Ended(Reason),
}

/// Why a stream has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Its channel was lost in the middle of a revision.
    Interrupted,
    /// Its caller stopped reading in the middle of a revision, and the hub holds too many of these.
    Stalled,
    /// It needs a leader, and no learner can confirm with a quorum.
    NoLeader,
}

impl Notice {
    /// The bytes to report with [`Input::Read`](super::Input::Read) when the caller has taken it.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Events(_, events) => bytes(events.iter().map(Event::bytes).sum()),
            Self::Piece(_, piece) => piece.bytes(),
            Self::Created(..)
            | Self::Quiet(..)
            | Self::Progress(_)
            | Self::Canceled(..)
            | Self::Compacted { .. }
            | Self::Ended(_) => 0,
        }
    }
}
