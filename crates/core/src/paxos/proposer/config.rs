//! The configuration with which a proposer is created: its identity, its settings and its peers.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Effect;
use crate::paxos::message::{Outbound, ToProposer};
use crate::types::{
    AcceptorId, Ballot, FormatVersion, Incarnation, Instant, LearnerId, LogLimits, NodeId,
    ProposerId,
};

/// The configuration with which a proposer starts.
#[derive(Debug, Clone)]
pub struct ProposerConfig {
    /// The proposer's id.
    pub me: ProposerId,
    /// A random number that must be drawn anew at each start, and must not be 0. It distinguishes
    /// this process's ballots from those before a restart.
    pub incarnation: Incarnation,
    /// The cluster's name.
    pub cluster: String,
    /// The acceptors to form the cluster with. Ignored when the cluster is already formed.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The learners to form the cluster with.
    pub learners: BTreeSet<LearnerId>,
    /// How much the learners remember about sessions and commands. Used only to form the cluster.
    pub limits: LogLimits,
    /// The wall-clock time at which `Instant` is zero, in milliseconds since 1970. The round
    /// numbers of ballots are derived from the wall clock.
    pub clock_ms_at_zero: u64,
    /// Settings that can change while the proposer runs.
    pub settings: ProposerSettings,
}

impl ProposerConfig {
    /// Returns the time of day at `now`, in milliseconds since 1970.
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
    /// How long to wait for a reply before a request is sent again.
    pub resend: Duration,
    /// How long a leader that must stop may take to finish its slots in flight.
    pub drain: Duration,
    /// Maximum number of slots in flight.
    pub window_slots: usize,
    /// The leader sends each accept request at once to one phase-2 quorum, and later to the
    /// remaining (spare) acceptors. This is the longest such delay, capped at one heartbeat
    /// interval. With zero, all acceptors get the request at once.
    pub spare_delay: Duration,
    /// How many bytes must be queued before a second slot opens while one is in flight. With two
    /// slots in flight it takes twice as many bytes, and so on.
    pub batch_bytes_min: usize,
    /// Maximum size of a batch, in bytes. A single larger command still gets a batch of its own.
    pub batch_bytes_max: usize,
    /// Maximum number of commands in a batch.
    pub batch_commands_max: usize,
    /// Maximum number of queued commands. Lease renewals wait in a separate lane of the queue, and
    /// the limit applies to each lane.
    pub queue_commands_max: usize,
    /// Maximum number of queued bytes. The limit applies separately to lease renewals and to all
    /// other commands.
    pub queue_bytes_max: usize,
    /// Maximum number of empty slots that a leader fills with no-ops for one request of a learner.
    pub fill_slots_max: u64,
    /// The highest format version to which this proposer upgrades the cluster.
    pub format_max: FormatVersion,
    /// The delay before the leader readmits an acceptor that has come back with an empty directory.
    /// The acceptor must keep asking for readmission during that time. `None` means that it is
    /// never readmitted automatically.
    pub replace_after: Option<Duration>,
}

/// The other nodes of the cluster, according to the configuration and gossip. They receive the
/// proposer's messages, but only the epoch decides who votes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// All acceptors, including those that are not in the epoch.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The other proposers.
    pub proposers: BTreeSet<ProposerId>,
    /// All learners, including those that are not in the epoch.
    pub learners: BTreeSet<LearnerId>,
    /// All nodes that run a gateway: client nodes and proposers.
    pub gateways: BTreeSet<NodeId>,
    /// The nodes that this proposer reaches without crossing a network. A leader prefers them when
    /// it picks the acceptors to ask first, and the learner that counts the votes.
    pub near: BTreeSet<NodeId>,
}

impl Peers {
    /// Returns the heartbeats that the leader with `ballot` sends to the other proposers.
    pub(super) fn heartbeats(&self, ballot: Ballot) -> impl Iterator<Item = Effect> {
        let others = self.proposers.iter().filter(move |id| **id != ballot.proposer);
        others
            .map(move |&to| Effect::Send(Outbound::Proposer(to, ToProposer::Heartbeat { ballot })))
    }
}
