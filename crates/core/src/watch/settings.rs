//! The limits and timeouts of watches.

use std::time::Duration;

use crate::kv::Event;

/// The limits and timeouts of watches. Both ends of a channel need the same `piece_bytes`.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The maximum size of a piece, in bytes. A stream with less credit than this has to wait.
    pub piece_bytes: u64,
    /// The base credit of each stream, in bytes. It must be at least two pieces.
    pub credit_bytes: u64,
    /// The maximum credit that one stream may borrow from the budget, in bytes.
    pub borrowed_bytes_max: u64,
    /// The budget: the credit that all streams of a client node may borrow together, in bytes.
    pub budget_bytes: u64,
    /// How many changes of the history a hub reads in one flush. If more watches than this are
    /// catching up, the hub reads as many changes as there are such watches.
    pub page_changes: usize,
    /// How many watches a client asks the hub to create before it waits for replies.
    pub batch_watches: usize,
    /// How often a hub confirms with a quorum, and a client checks its streams.
    pub heartbeat: Duration,
    /// After this time without a confirmation, a client looks for another hub.
    pub failover_timeout: Duration,
    /// When a client has searched for a hub for this long, it ends the streams that require a
    /// leader.
    pub leader_timeout: Duration,
    /// A stream is stalled if its caller reads nothing for this time in the middle of a revision.
    pub stall_timeout: Duration,
    /// The maximum bytes of unfinished revisions that a hub holds for all stalled streams of one
    /// client node. The client ends the stalled streams that exceed this.
    pub held_bytes_max: u64,
    /// The length of an event in a gRPC message. Such a message begins with its length, so the hub
    /// adds these up for [`Piece::Begin`](super::Piece::Begin).
    pub encoded_len: fn(&Event) -> usize,
}

impl Settings {
    /// The settings for a daemon that encodes events with these lengths.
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
