//! The types that a gateway exchanges with the I/O layer: settings, inputs, effects and results.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use crate::paxos::event::Event;
use crate::paxos::message::{Notice, Outbound, RejectReason, ToGateway};
use crate::paxos::state_machine::Outcome;
use crate::types::{Ballot, CommandId, EpochId, NodeId, ProposerId, Slot};

/// Settings of a gateway.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// The node that runs this gateway: a client node or a proposer.
    pub me: NodeId,
    /// Settings that can change while the gateway runs.
    pub settings: GatewaySettings,
}

/// Settings that can change while the gateway runs. They do not affect commands that it has already
/// accepted, except for the time between their retries.
#[derive(Debug, Clone, Copy)]
pub struct GatewaySettings {
    /// How long to wait for a reply before an attempt is repeated.
    pub retry: Duration,
    /// Maximum number of open commands, which are those without a known outcome.
    pub in_flight_max: usize,
    /// Maximum size of a message, in bytes. A single command is sent even if it is larger.
    pub message_bytes_max: usize,
}

/// Inputs of a gateway, besides the commands that it [accepts](super::Gateway::accept).
#[derive(Debug, Clone)]
pub enum Input {
    /// A message has arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The sender's epoch.
        epoch: Option<EpochId>,
        /// The message.
        message: ToGateway,
    },
    /// The link to this node is up.
    LinkUp(NodeId),
    /// The link to or from this node is broken.
    LinkDown(NodeId),
    /// All proposers, from the configuration and gossip.
    Proposers(BTreeSet<ProposerId>),
    /// The settings have changed.
    Settings(GatewaySettings),
    /// The election timeout of the cluster. The gateway derives from it how long to wait for a
    /// leader before it refuses writes. Until it has this input, it never refuses them for that
    /// reason.
    ElectionTimeout(Duration),
    /// The leader, if this node cannot reach it directly and a third node relays the messages.
    Detour(Option<NodeId>),
}

/// An action that the caller of the gateway must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message.
    Send(Outbound),
    /// Report this event.
    Event(Event),
    /// Return a result to the caller. After a result with [`Outcome::Unknown`], a second and final
    /// `Done` can follow for the same command.
    Done {
        /// The command's id, as the caller knows it.
        id: CommandId,
        /// The result for the caller.
        answer: WriteResult,
    },
}

/// The result of a command, as the gateway returns it to the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteResult {
    /// The outcome of the command. If it is [`Outcome::Unknown`], the command may have been
    /// proposed. The gateway then cancels it, and returns a second result when it knows the
    /// outcome.
    pub outcome: Outcome,
    /// The slot that contains the command, and the ballot at which the slot was chosen. Present if
    /// the command was applied.
    pub chosen: Option<(Slot, Ballot)>,
    /// The reason for the last refusal by a proposer, if the command was not applied in time.
    pub reason: Option<RejectReason>,
    /// The encoded result of a request to the key-value store. Empty if there is none, or if it is
    /// no longer available.
    pub keys: Bytes,
}

impl WriteResult {
    /// Creates a result that has only an outcome.
    #[must_use]
    pub const fn of(outcome: Outcome) -> Self {
        Self { outcome, chosen: None, reason: None, keys: Bytes::new() }
    }

    /// Creates a result with `outcome`, and with the details from a learner's `notice`.
    pub(super) fn from_notice(outcome: Outcome, notice: &Notice) -> Self {
        let is_applied = matches!(outcome, Outcome::Applied { .. } | Outcome::Keys { .. });
        let chosen = is_applied.then_some((notice.slot, notice.ballot));
        Self { chosen, keys: notice.keys.clone(), ..Self::of(outcome) }
    }
}

/// The error for a gateway that already has the maximum number of commands without a known outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} commands are already in flight; wait for some to finish")]
pub struct InFlightError(pub usize);

/// The state of a gateway, for status pages and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GatewayStatus {
    /// The number of commands whose outcome is not known yet.
    pub in_flight: usize,
    /// The ballot of the current leader, if known.
    pub leader: Option<Ballot>,
    /// Whether the session is open.
    pub ready: bool,
}
