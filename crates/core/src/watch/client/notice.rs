//! The notices that a client node sends to the caller of a stream.

use crate::kv::Event;
use crate::types::Revision;
use crate::watch::{Piece, WatchId, length_as_u64};

/// A notice for the caller of a stream. Notices must be delivered in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The watch was created at this revision, which is not below any revision that this node has
    /// returned earlier. This is the first notice of a watch, and the watches of a stream are
    /// created in the order of their numbers.
    Created(WatchId, Revision),
    /// All events that the watch has in one revision. There is at least one.
    Events(WatchId, Vec<Event>),
    /// One piece of a revision whose events for this watch are too large to send at once. No other
    /// notice comes between the pieces, unless the stream ends.
    Piece(WatchId, Piece),
    /// The watch has had no event for its requested interval, and has received all its events
    /// through this revision.
    Quiet(WatchId, Revision),
    /// All watches of the stream have received all their events through this revision.
    Progress(Revision),
    /// The watch was canceled at its caller's request. The store had at least this revision then.
    Canceled(WatchId, Revision),
    /// The watch has ended, because the revisions that it still needs have been compacted.
    Compacted {
        /// The watch.
        id: WatchId,
        /// The revision of the store.
        revision: Revision,
        /// The first revision that can be watched.
        oldest: Revision,
    },
    /// The stream has ended with all its watches. The I/O layer must drop the unread notices,
    /// because they no longer count against the memory budget. The caller can resume on a new
    /// stream.
    Ended(Reason),
}

/// Why a stream has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The connection to the learner was lost after only some pieces of a large revision had
    /// arrived.
    Interrupted,
    /// The caller stopped reading in the middle of a large revision, and the learner holds too much
    /// memory for such stalled streams.
    Stalled,
    /// The stream requires a leader, and no learner can confirm with a quorum that it is up to
    /// date.
    NoLeader,
}

impl Notice {
    /// The bytes to report with [`Input::Read`](super::Input::Read) when the caller has taken this
    /// notice.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Events(_, events) => length_as_u64(events.iter().map(Event::bytes).sum()),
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
