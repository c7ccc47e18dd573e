//! The limits and timeouts of watches.

use std::time::Duration;

use crate::kv::Event;

/// The limits and timeouts of watches. A client node and the learner that serves it need the same
/// `piece_bytes`.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The maximum size of the pieces into which a large revision is split, in bytes. A stream
    /// waits for the next piece until flow control allows this many bytes.
    pub piece_bytes: u64,
    /// How many bytes each stream may have in flight or unread without borrowing. This must be at
    /// least twice `piece_bytes`.
    pub credit_bytes: u64,
    /// How many bytes one stream may borrow from `budget_bytes`, in addition to `credit_bytes`.
    pub borrowed_bytes_max: u64,
    /// How many bytes all streams of a client node may borrow together, to have more in flight.
    pub budget_bytes: u64,
    /// How many past changes a learner reads in one flush for the watches that are catching up. If
    /// there are more such watches than this, it reads as many changes as there are watches.
    pub page_changes: usize,
    /// How many watches a client node asks the learner to create before it waits for replies.
    pub batch_watches: usize,
    /// How often a learner confirms with a quorum that it is up to date, and how often a client
    /// node checks its streams.
    pub heartbeat: Duration,
    /// If a learner has not confirmed for this long that it is up to date, a client node looks for
    /// another learner.
    pub failover_timeout: Duration,
    /// When a client node has searched for an up-to-date learner for this long, it ends the streams
    /// that require a leader.
    pub leader_timeout: Duration,
    /// A stream counts as stalled if its caller reads nothing for this long in the middle of a
    /// large revision.
    pub stall_timeout: Duration,
    /// The limit on the memory that a learner holds for one client node's stalled streams, in
    /// bytes. A stream is stalled if its caller stops reading in the middle of a large revision.
    /// Above this limit, the client node ends stalled streams.
    pub held_bytes_max: u64,
    /// Computes the length of an event in a gRPC message. Such a message begins with its length, so
    /// the learner sends the total for a large revision in advance, in
    /// [`Piece::Begin`](super::Piece::Begin).
    pub encoded_len: fn(&Event) -> usize,
}

impl Settings {
    /// Returns the settings that paxosd runs with. `encoded_len` computes the length of an event in
    /// a gRPC message.
    #[must_use]
    pub const fn new(encoded_len: fn(&Event) -> usize) -> Self {
        Self {
            piece_bytes: 16 << 10,
            credit_bytes: 64 << 10,
            borrowed_bytes_max: 4 << 20,
            budget_bytes: 64 << 20,
            page_changes: 1_000,
            batch_watches: 1_000,
            heartbeat: Duration::from_millis(250),
            failover_timeout: Duration::from_secs(1),
            leader_timeout: Duration::from_secs(3),
            stall_timeout: Duration::from_secs(30),
            held_bytes_max: 64 << 20,
            encoded_len,
        }
    }
}
