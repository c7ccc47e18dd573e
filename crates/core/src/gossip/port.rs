//! The types through which gossip and the rest of the node exchange inputs, effects and events.

use crate::types::NodeId;

use super::config::NUMBER_MAX;
use super::member::{Address, Member};
use super::message::{GossipMessage, GossipReply, LeaderHint, Refusal};
use super::table::{Fault, State};

/// Identifies a request that waits for its reply. The I/O layer chooses the number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Inputs of gossip.
#[derive(Debug, Clone, PartialEq)]
pub enum Input {
    /// Another node has sent `POST /gossip`. Gossip responds at once, with one `Effect::Reply` that
    /// has the same ticket.
    Asked {
        /// Identifies the request.
        ticket: Ticket,
        /// The message.
        message: GossipMessage,
    },
    /// Another node has replied.
    Answered {
        /// The address of that node.
        to: Address,
        /// The reply.
        reply: GossipReply,
    },
    /// An exchange has failed: there was no connection, a timeout, or a refusal.
    Failed {
        /// The address of that node.
        to: Address,
    },
    /// This node has learned who the leader is.
    LeaderSeen(LeaderHint),
}

/// An action that gossip asks the I/O layer to perform.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Send `POST /gossip`. Report the result as `Answered` or `Failed`.
    Exchange {
        /// The address of the other node.
        to: Address,
        /// The message to send.
        request: GossipMessage,
    },
    /// Reply to a request.
    Reply {
        /// Identifies the request.
        ticket: Ticket,
        /// The reply, or the reason for refusing the request.
        answer: Result<GossipReply, Refusal>,
    },
    /// Report a change.
    Changed(Event),
}

/// A change in what is known about the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The first heartbeat of a node has arrived.
    Joined {
        /// The node and its address.
        member: Member,
    },
    /// A node has restarted, perhaps at a new address.
    Restarted {
        /// The node and its address.
        member: Member,
        /// The node's new incarnation.
        incarnation: u64,
    },
    /// A node has been silent for longer than usual.
    Suspect {
        /// The node.
        id: NodeId,
    },
    /// A node has been silent for too long.
    Dead {
        /// The node.
        id: NodeId,
    },
    /// A heartbeat of a suspected or dead node has arrived.
    Revived {
        /// The node.
        id: NodeId,
        /// The node's earlier state.
        from: State,
    },
    /// A node was removed, because it was dead for too long and the configuration does not list it.
    Forgotten {
        /// The node.
        id: NodeId,
    },
    /// There seems to be a new leader, or the leader has a higher ballot.
    Leader(LeaderHint),
    /// Another process uses this node's id, or this node's clock was set back before it started.
    Contested {
        /// The incarnation (run number) under this node's id that other nodes have reported.
        heard: u64,
        /// The larger incarnation that this node now uses.
        now: u64,
    },
    /// Information about a node was refused. Each reason is reported only once, until the node
    /// joins or restarts.
    Refused {
        /// The node that the information was about.
        id: NodeId,
        /// The reason.
        fault: Fault,
    },
}

/// The reason why gossip cannot start, or why metadata cannot be published.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GossipError {
    /// Two seeds describe the same id differently, or a seed contradicts this node.
    #[error("node {0} is configured twice, with different roles or addresses")]
    Conflict(NodeId),
    /// The incarnation is not between 1 and [`NUMBER_MAX`].
    #[error("incarnation {0} is not between 1 and {NUMBER_MAX}")]
    Incarnation(u64),
    /// The key or value is too long or has invalid characters, or there are too many keys.
    #[error("metadata `{0}` is invalid, or there are too many keys")]
    Metadata(String),
}
