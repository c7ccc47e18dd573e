//! What the coordinator needs from its host, and what it asks the host to do.

use std::collections::{BTreeMap, BTreeSet};

use super::{AttemptId, CallOutcome, ForwardedCall, GOSSIP_KEYS, RequestFailure, RequestId};
use crate::paxos::edits::FilePlan;
use crate::paxos::machines::{CallRefusal, LocalMemberTable, Reports};
use crate::paxos::message::Outbound;
use crate::paxos::proposer::{ChangeRefusal, Proposer};
use crate::types::machines::Machine;
use crate::types::{Ballot, Epoch, EpochId, Instant, Listing, NodeId};

/// The state of this node that the coordinator borrows for one call.
#[derive(Debug)]
pub struct Context<'a> {
    /// The time of a monotonic clock.
    pub now: Instant,
    /// The proposer beside which the coordinator runs.
    pub proposer: &'a mut Proposer,
    /// The ballot of the leader, if this node can reach one. This is only a hint.
    pub leader: Option<Ballot>,
    /// This machine's copy of the table of machines, if the cluster has such a table.
    pub member_table: Option<&'a LocalMemberTable>,
}

/// What the host knows about the other nodes, from gossip, its links and its configuration.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The nodes that gossip takes for alive.
    pub alive: BTreeSet<NodeId>,
    /// The nodes to which this node can send messages, including itself and the other nodes of its
    /// process.
    pub linked: BTreeSet<NodeId>,
    /// Whether this node reaches no working leader.
    pub is_cut_off: bool,
    /// The machines that this node connects to, including its own. Empty unless the configuration
    /// lists machines whose nodes share their ports.
    pub machines: Vec<Machine>,
    /// The nodes of a configuration file that this node has rejected, because the file no longer
    /// lists this node. The proposer still confirms that edit.
    pub listing_without_me: Option<Listing>,
    /// The values that the nodes have published by gossip, by key.
    published: BTreeMap<&'static str, BTreeMap<NodeId, String>>,
}

/// An action that the host of the coordinator must carry out.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Publish this value by gossip, under this key.
    Publish(&'static str, String),
    /// Send these messages of this epoch to the acceptor and the learner of this machine.
    Announce(EpochId, Box<[Outbound; 2]>),
    /// Send a call to a proposer, and report the outcome with `Coordinator::on_forward_ended`. If
    /// the response has an epoch, first pass that to the local member table. Any earlier attempt of
    /// the same request is obsolete.
    Forward {
        /// Identifies this attempt.
        attempt: AttemptId,
        /// The proposer that seems to lead.
        leader: NodeId,
        /// The argument for `Coordinator::decide_call` at that proposer.
        call: ForwardedCall,
    },
    /// Call another machine outside the links, and then call `Coordinator::on_contact_ended`.
    Contact(Box<Contact>),
    /// Pass these machine numbers to [`LocalMemberTable::hold_removals`].
    HoldRemovals(BTreeSet<u64>),
    /// Pass these machine numbers to [`LocalMemberTable::set_known_down`].
    SetKnownDown(BTreeSet<u64>),
    /// An operator's request has ended.
    RequestEnded(RequestId, Result<(), RequestFailure>),
    /// A call has ended. Nobody waits for the calls that the coordinator makes by itself.
    CallEnded(RequestId, CallOutcome),
    /// Report this event.
    Event(Event),
}

/// A short exchange with another machine at its address. It needs no link.
#[derive(Debug, Clone)]
pub struct Contact {
    /// What to do there.
    pub purpose: ContactPurpose,
    /// The machine, with the address to call.
    pub machine: Machine,
    /// This machine's newest epoch, if it has a table of machines.
    pub epoch: Option<Epoch>,
}

/// Why the coordinator contacts another machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContactPurpose {
    /// Give the epoch to a machine that reports an older one. That machine may have been down for
    /// so long that it knows no current member to ask.
    SendEpoch,
    /// Check whether a machine responds at its new address. If it does, call
    /// [`LocalMemberTable::on_arrived`].
    ProbeAddress,
    /// Exchange epochs with a machine to which there is no link. A removed machine learns of its
    /// removal this way, and an accidental second cluster learns of the first one.
    ExchangeEpochs,
}

/// Something that an operator may want to see in the log.
#[derive(Debug, Clone)]
pub enum Event {
    /// The file of this leader asks for a change of the members. Reported in every round until the
    /// change is made.
    FileEdited {
        /// The change, and what it waits for.
        plan: Box<FilePlan>,
        /// The result of beginning the change, or `None` if it still waits for other nodes.
        begun: Option<Result<(), ChangeRefusal>>,
    },
    /// This leader hands over to the given proposer, whose file no longer lists this leader.
    RemovedByFileOf(NodeId),
    /// This machine's file removes the running machines with these numbers, which a call has added.
    /// The edit now waits for an operator.
    RemovalHeld(BTreeSet<u64>),
    /// The leader has refused an edit of the table of machines.
    TableEditRefused(CallRefusal),
}

impl Context<'_> {
    /// Returns the node of the leader, if this node can reach one.
    pub(super) fn leader_node(&self) -> Option<NodeId> {
        self.leader.map(|ballot| ballot.proposer.node())
    }
}

impl Observation {
    /// Creates an observation that has only the reports from gossip. `published` returns the value
    /// that each node has published under a key.
    #[must_use]
    pub fn of_gossip<'v>(published: impl Fn(&str) -> Reports<'v>) -> Self {
        let owned = |key: &str| {
            published(key).into_iter().map(|(node, value)| (node, value.to_owned())).collect()
        };
        Self { published: GOSSIP_KEYS.map(|key| (key, owned(key))).into(), ..Self::default() }
    }

    /// Returns the value that each node has published under `key`.
    pub(super) fn published(&self, key: &str) -> Reports<'_> {
        let values = self.published.get(key).into_iter().flatten();
        values.map(|(node, value)| (*node, value.as_str())).collect()
    }

    /// Records that `node` has just published `value`, before gossip shows it.
    pub(super) fn set_published(&mut self, key: &'static str, node: NodeId, value: String) {
        self.published.entry(key).or_default().insert(node, value);
    }
}
