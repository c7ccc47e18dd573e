//! The messages of the channel between a client node and a hub.

use super::Piece;
use crate::kv::{Event, Watch};
use crate::types::Revision;

/// A channel. Each end has its own numbers, and never uses one twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChannelId(pub u64);

/// The stream of one caller. A client node never uses a number twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// A watch. This is not the id that a caller of etcd's API sees, which can be used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId {
    /// Its stream.
    pub stream: StreamId,
    /// Higher than that of every earlier watch of the stream.
    pub number: u64,
}

/// What a client node sends to a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToHub {
    /// Creates a watch. The hub answers those of one stream in order.
    Create {
        /// The watch.
        id: WatchId,
        /// What it wants to know.
        watch: Watch,
        /// Its first revision. Without one, it begins after every write that was answered before.
        from: Option<Revision>,
    },
    /// Ends a watch.
    Cancel(WatchId),
    /// Ends a stream with all its watches.
    Close(StreamId),
    /// The stream can take so many more bytes.
    Credit(StreamId, u64),
    /// Asks the hub to return up to so many bytes of the stream's credit.
    Reclaim(StreamId, u64),
    /// Asks for the progress of a stream, as soon as it is this revision or more. It replaces an
    /// earlier request.
    AskProgress(StreamId, Revision),
}

impl ToHub {
    /// The stream that it is about.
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
    /// A quorum has confirmed that the learner is up to date. It also announces this revision.
    Confirmed(Revision),
    /// All events of current watches through this revision were sent.
    Announced(Revision),
    /// The hub has created the watch when it was at this revision. The watch is not current yet.
    Created(WatchId, Revision),
    /// The watch is current, and continues at this revision.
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
    /// One revision. Each watch in it gets all its events of that revision.
    Events {
        /// The events, each once, in the order in which they happened.
        matches: Vec<Match>,
        /// The credit that they have used.
        charges: Vec<Charge>,
    },
    /// The next piece of a revision that exceeded the credit.
    Piece {
        /// The watch.
        id: WatchId,
        /// The piece.
        piece: Piece,
        /// The bytes of credit that it has used.
        charge: u64,
    },
    /// The hub has given up so many bytes of the stream's credit.
    Returned(StreamId, u64),
    /// All events of the stream through this revision were sent. It also announces the revision.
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

/// Credit that a stream has used. An event counts once for each watch, as its encoded copies do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charge {
    /// The stream.
    pub stream: StreamId,
    /// How many bytes.
    pub bytes: u64,
}
