//! The limits and timeouts of watches.

use std::time::Duration;

use crate::kv::Event;

/// The limits and timeouts of watches. Both ends of a channel need the same `piece_bytes`.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The size of the largest piece. A stream with less credit than this has to wait.
    pub piece_bytes: u64,
    /// The credit that each stream has of its own. At least two pieces.
    pub credit_bytes: u64,
    /// The most credit that one stream borrows from the budget.
    pub borrowed_bytes_max: u64,
    /// The credit that all streams of a client node can borrow together.
    pub budget_bytes: u64,
    /// How many changes of the history a hub reads in one flush. With more watches that catch up,
    /// it reads one change for each of them.
    pub page_changes: usize,
    /// How many watches a client creates before it waits for the hub's answers.
    pub batch_watches: usize,
    /// How often a hub confirms with a quorum, and a client checks its streams.
    pub heartbeat: Duration,
    /// After this time without a confirmation, a client looks for another hub.
    pub failover_timeout: Duration,
    /// When it has looked for this time, the streams that need a leader end.
    pub leader_timeout: Duration,
    /// A stream is stalled if its caller reads nothing for this time in the middle of a revision.
    pub stall_timeout: Duration,
    /// The bytes of the revisions that a hub holds for all stalled streams of a client node. Those
    /// that do not fit end.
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
