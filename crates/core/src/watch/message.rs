//! The messages of the channel between a client node and a hub.

use super::Piece;
use crate::kv::{Event, Watch};
use crate::types::Revision;

/// Identifies a channel. Each end numbers its channels itself, and never reuses a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChannelId(pub u64);

/// Identifies the stream of one caller. A client node never reuses a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// Identifies a watch. This is not the watch id of etcd's API, which a caller can reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId {
    /// The stream that the watch belongs to.
    pub stream: StreamId,
    /// The number of the watch, which is higher than that of every earlier watch of the stream.
    pub number: u64,
}

/// What a client node sends to a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToHub {
    /// Creates a watch. The hub replies to the `Create` messages of one stream in order.
    Create {
        /// The watch.
        id: WatchId,
        /// The keys and kinds of events to watch.
        watch: Watch,
        /// The first revision to watch. With `None`, the watch starts after every write that was
        /// acknowledged before this message.
        from: Option<Revision>,
    },
    /// Ends a watch.
    Cancel(WatchId),
    /// Ends a stream with all its watches.
    Close(StreamId),
    /// Grants the stream this many more bytes of credit.
    Credit(StreamId, u64),
    /// Asks the hub to return up to this many bytes of the stream's unused credit.
    Reclaim(StreamId, u64),
    /// Requests a [`FromHub::Progress`] as soon as the stream has reached at least this revision.
    /// Replaces an earlier request.
    AskProgress(StreamId, Revision),
}

impl ToHub {
    /// The stream that this message is about.
    #[must_use]
    pub const fn stream(&self) -> StreamId {
        match self {
            Self::Create { id, .. } | Self::Cancel(id) => id.stream,
            Self::Close(stream)
            | Self::Credit(stream, _)
            | Self::Reclaim(stream, _)
            | Self::AskProgress(stream, _) => *stream,
        }
    }
}

/// What a hub sends to a client node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromHub {
    /// A quorum has confirmed that the learner is up to date. Also implies [`FromHub::Announced`]
    /// for this revision.
    Confirmed(Revision),
    /// The hub has sent all events up to and including this revision, for the watches that are not
    /// catching up.
    Announced(Revision),
    /// The hub created the watch while it was at this revision. The watch is not current yet.
    Created(WatchId, Revision),
    /// The watch has caught up, and continues at this revision.
    Current(WatchId, Revision),
    /// The watch is not current any more. It will catch up from this revision.
    Behind(WatchId, Revision),
    /// The watch has ended, because the history does not go back to its position.
    Compacted {
        /// The watch.
        id: WatchId,
        /// The hub's revision.
        revision: Revision,
        /// The first revision that can be watched.
        oldest: Revision,
    },
    /// The events of one revision. Each watch that appears here gets all its events of that
    /// revision.
    Events {
        /// The events, each once, in the order in which they happened.
        matches: Vec<Match>,
        /// The credit that the events have used, for each stream.
        charges: Vec<Charge>,
    },
    /// The next piece of a revision that exceeded the credit.
    Piece {
        /// The watch.
        id: WatchId,
        /// The piece.
        piece: Piece,
        /// The credit that the piece has used, in bytes.
        charge: u64,
    },
    /// The hub has given back this many bytes of the stream's credit, in reply to
    /// [`ToHub::Reclaim`].
    Returned(StreamId, u64),
    /// All events of the stream through this revision were sent. Also implies
    /// [`FromHub::Announced`] for this revision.
    Progress(StreamId, Revision),
}

/// An event with the watches that it matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Match {
    /// The event. It has the previous version if one of the watches wants it.
    pub event: Event,
    /// The watches.
    pub watches: Vec<WatchId>,
}

/// Credit that a stream has used. An event is charged once for each watch, because each watch gets
/// its own encoded copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charge {
    /// The stream.
    pub stream: StreamId,
    /// The amount of credit, in bytes.
    pub bytes: u64,
}
