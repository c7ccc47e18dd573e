//! What the host tells a proposer about itself and the other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Effect;
use crate::paxos::message::{Outbound, ToProposer};
use crate::types::{
    AcceptorId, Ballot, FormatVersion, Incarnation, Instant, LearnerId, LogLimits, NodeId,
    ProposerId,
};

/// Settings of a proposer.
#[derive(Debug, Clone)]
pub struct ProposerConfig {
    /// The proposer's id.
    pub me: ProposerId,
    /// A random number drawn at this start. Never 0.
    pub incarnation: Incarnation,
    /// The cluster's name.
    pub cluster: String,
    /// The acceptors to form the cluster with. Ignored when the cluster is already formed.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The learners to form the cluster with.
    pub learners: BTreeSet<LearnerId>,
    /// The limits of the learners' memory to form the cluster with.
    pub limits: LogLimits,
    /// Milliseconds since 1970 when `Instant` is zero. The first ballot's round comes from the
    /// clock.
    pub clock_ms_at_zero: u64,
    /// Settings that can change while the proposer runs.
    pub settings: ProposerSettings,
}

impl ProposerConfig {
    /// The time of day, in milliseconds since 1970.
    pub(super) fn clock_ms(&self, now: Instant) -> u64 {
        let passed_ms = u64::try_from(now.since(Instant::default()).as_millis()).unwrap_or(0);
        self.clock_ms_at_zero.saturating_add(passed_ms)
    }
}

/// Settings that can change while the proposer runs. They set waiting times and limits, and never
/// affect safety.
#[derive(Debug, Clone)]
pub struct ProposerSettings {
    /// How often a leader sends heartbeats.
    pub heartbeat: Duration,
    /// How long to wait for a heartbeat before asking whether there is still a leader.
    pub timeout: Duration,
    /// How long to wait for an answer before a message is sent again.
    pub resend: Duration,
    /// How long a leader that must stop may take to finish its slots in flight.
    pub drain: Duration,
    /// Maximum number of slots in flight.
    pub window_slots: usize,
    /// How much later the acceptors beyond a phase-2 quorum get a request, at most. Zero means at
    /// the same time. It is never longer than a heartbeat interval.
    pub spare_delay: Duration,
    /// How many bytes must be queued before another slot opens while one is in flight. For two
    /// slots in flight it is twice as many, and so on.
    pub batch_bytes_min: usize,
    /// Maximum size of a batch, in bytes. A batch always has room for one command.
    pub batch_bytes_max: usize,
    /// Maximum number of commands in a batch.
    pub batch_commands_max: usize,
    /// Maximum number of commands in the queue.
    pub queue_commands_max: usize,
    /// Maximum number of bytes in the queue.
    pub queue_bytes_max: usize,
    /// How many empty slots a leader fills with no-ops for one request of a learner, at most.
    pub fill_slots_max: u64,
    /// The highest format version to put in force.
    pub format_max: FormatVersion,
    /// When an acceptor that came back with an empty directory, and asks for it, is a member again.
    /// `None` means never.
    pub replace_after: Option<Duration>,
}

/// The nodes that a leader sends messages to, besides the acceptors.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// All acceptors, including those that are not in the epoch.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The other proposers.
    pub proposers: BTreeSet<ProposerId>,
    /// All learners, including those that are not in the epoch.
    pub learners: BTreeSet<LearnerId>,
    /// All gateways, in clients and proposers.
    pub gateways: BTreeSet<NodeId>,
    /// Nodes that messages reach without a network. They are preferred where several would do.
    pub near: BTreeSet<NodeId>,
}

impl Peers {
    /// The heartbeats of the leader with `ballot` to the other proposers.
    pub(super) fn heartbeats(&self, ballot: Ballot) -> impl Iterator<Item = Effect> {
        let others = self.proposers.iter().filter(move |it| **it != ballot.proposer);
        others
            .map(move |&to| Effect::Send(Outbound::Proposer(to, ToProposer::Heartbeat { ballot })))
    }
}
