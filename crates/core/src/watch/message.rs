//! The messages between a client node and the *hub*, the part of a learner that serves watches.

use super::Piece;
use crate::kv::{Event, Watch};
use crate::types::Revision;

/// Identifies a channel, which is the connection for watches between a client node and a learner.
/// Each end numbers its channels itself, and never reuses a number.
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

/// What a client node sends to the learner that serves its watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToHub {
    /// Creates a watch. The learner replies to the `Create` messages of one stream in order.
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
    /// Flow control: allows the learner to send this many more bytes on the stream.
    Credit(StreamId, u64),
    /// Asks the learner to give up at most this many of the bytes that it may still send on the
    /// stream.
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

/// What a learner sends to a client node whose watches it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromHub {
    /// A quorum has confirmed that the learner is up to date. Also implies [`FromHub::Announced`]
    /// for this revision.
    Confirmed(Revision),
    /// The learner has sent all events up to and including this revision, except to the watches
    /// that are catching up.
    Announced(Revision),
    /// The learner has created the watch while it was at this revision. The watch has not caught up
    /// yet.
    Created(WatchId, Revision),
    /// The watch has caught up, and continues at this revision.
    Current(WatchId, Revision),
    /// The watch has fallen behind. It will catch up from the history, beginning at this revision.
    Behind(WatchId, Revision),
    /// The watch has ended, because the revisions that it still needs have been compacted.
    Compacted {
        /// The watch.
        id: WatchId,
        /// The learner's current revision.
        revision: Revision,
        /// The first revision that can be watched.
        oldest: Revision,
    },
    /// The events of one revision. Each watch that appears here gets all its events of that
    /// revision.
    Events {
        /// The events, each once, in the order in which they happened.
        matches: Vec<Match>,
        /// For each stream, how many bytes the events have used of its flow-control allowance.
        charges: Vec<Charge>,
    },
    /// The next piece of a revision that flow control did not allow to be sent at once.
    Piece {
        /// The watch.
        id: WatchId,
        /// The piece.
        piece: Piece,
        /// How many bytes the piece has used of the stream's flow-control allowance.
        charge: u64,
    },
    /// In reply to [`ToHub::Reclaim`], the learner has given up this many of the bytes that it was
    /// allowed to send on the stream.
    Returned(StreamId, u64),
    /// All events of the stream through this revision were sent. Also implies
    /// [`FromHub::Announced`] for this revision.
    Progress(StreamId, Revision),
}

/// An event with the watches that it matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Match {
    /// The event. It includes the key's previous version if one of the watches wants that.
    pub event: Event,
    /// The watches.
    pub watches: Vec<WatchId>,
}

/// The bytes that a stream has used of its flow-control allowance (credit). An event is charged
/// once for each watch, because each watch gets its own encoded copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charge {
    /// The stream.
    pub stream: StreamId,
    /// The number of bytes used.
    pub bytes: u64,
}
