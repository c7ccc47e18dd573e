//! The other nodes: their addresses, and sending messages to them.

pub(super) mod learners;
pub(super) mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::paxos::message::{Envelope, Outbound};
use paxosd_core::paxos::relays::{Hops, RelayRouter};
use paxosd_core::types::{
    AcceptorId, EpochId, FormatVersion, Instant, LearnerId, NodeId, ProposerId, Role,
};
use paxosd_http::Address;
use paxosd_http::link::Links;
use tokio::sync::watch;
use tracing::debug;

use self::relay::Relay;
use super::neighbours::Neighbours;

/// Another node, as the configuration or gossip describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node's id.
    pub id: NodeId,
    /// The node's role.
    pub role: Role,
    /// The address of the node's API port.
    pub address: Address,
}

/// All known nodes except this one. Gossip keeps it up to date.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directory(pub BTreeMap<NodeId, Peer>);

impl Directory {
    /// The nodes of `role`.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &Peer> {
        self.0.values().filter(move |peer| peer.role == role)
    }

    /// The proposers.
    #[must_use]
    pub fn proposers(&self) -> BTreeSet<ProposerId> {
        self.with_role(Role::Proposer).map(|peer| ProposerId(peer.id)).collect()
    }

    /// The acceptors.
    #[must_use]
    pub fn acceptors(&self) -> BTreeSet<AcceptorId> {
        self.with_role(Role::Acceptor).map(|peer| AcceptorId(peer.id)).collect()
    }

    /// The learners.
    #[must_use]
    pub fn learners(&self) -> BTreeSet<LearnerId> {
        self.with_role(Role::Learner).map(|peer| LearnerId(peer.id)).collect()
    }

    /// Returns the nodes that accept requests from callers, and forward them to the cluster: client
    /// nodes and proposers.
    #[must_use]
    pub fn gateways(&self) -> BTreeSet<NodeId> {
        let is_gateway = |peer: &&Peer| matches!(peer.role, Role::Client | Role::Proposer);
        self.0.values().filter(is_gateway).map(|peer| peer.id).collect()
    }
}

/// Sends messages to other nodes.
#[derive(Debug, Clone)]
pub struct Peers {
    me: NodeId,
    /// The network links to the nodes in other processes.
    links: Arc<Links>,
    /// The nodes of this process, which receive messages in memory instead of over a link.
    neighbours: Arc<Neighbours>,
    /// The roles and addresses of all other known nodes.
    directory: watch::Receiver<Directory>,
    /// Routes messages through a third node while the direct link to the leader is down.
    relay: Option<Arc<Relay>>,
}

impl Peers {
    /// Creates a sender for the node `me` that reaches the nodes in `directory`. Messages to
    /// `neighbours`, the nodes of this process, are passed in memory. All others go over `links`.
    #[must_use]
    pub fn new(
        me: NodeId,
        links: Arc<Links>,
        neighbours: Arc<Neighbours>,
        directory: watch::Receiver<Directory>,
    ) -> Self {
        Self { me, links, neighbours, directory, relay: None }
    }

    /// Routes messages through `relay` when the direct link to the leader is cut.
    pub(super) fn with_relay(self, relay: Relay) -> Self {
        Self { relay: Some(Arc::new(relay)), ..self }
    }

    /// Sends a message, and returns whether a link accepted it. Without a link, the message is
    /// dropped: the protocol repeats every message that matters.
    pub fn send(&self, epoch: Option<EpochId>, outbound: Outbound) -> bool {
        let mut is_taken = false;
        self.route(epoch, outbound, |to, envelope| is_taken |= self.send_to_next_hop(to, envelope));
        is_taken
    }

    /// Sends messages at once, without waking another task. Drops them as [`Peers::send`] does, and
    /// returns how many were dropped.
    pub fn send_now(&self, epoch: Option<EpochId>, outbounds: Vec<Outbound>) -> usize {
        let mut by_node = Vec::<(NodeId, Vec<Parts>)>::new();
        let mut for_neighbours = Vec::<(NodeId, Vec<Envelope>)>::new();
        let mut dropped = 0;
        for outbound in outbounds {
            self.route(epoch, outbound, |to, envelope| {
                if self.neighbours.has(to) {
                    push_for_node(&mut for_neighbours, to, envelope);
                } else if let Some(frame) = self.encode_frame_for(to, &envelope) {
                    push_for_node(&mut by_node, to, frame);
                } else {
                    dropped += 1;
                }
            });
        }
        for error in self.links.send_all_now(by_node) {
            debug!(%error, "message dropped");
            dropped += 1;
        }
        // Deliver to nodes in this process last, because they may begin their work at once, on this
        // thread, and would delay the remote messages.
        for (to, messages) in for_neighbours {
            dropped += self.neighbours.send(to, messages);
        }
        dropped
    }

    /// Returns the nodes that are reached only through a relay, each with the node that relays for
    /// it.
    #[must_use]
    pub fn detours(&self) -> BTreeMap<NodeId, NodeId> {
        self.relay.as_ref().map_or_default(|relay| relay.routes())
    }

    /// Returns the leader, if it is reached only through a relay.
    #[must_use]
    pub fn leader_by_detour(&self) -> Option<NodeId> {
        self.relay.as_ref()?.leader()
    }

    /// Runs `step` on the router that relays messages around broken links, and sends the messages
    /// that it produces.
    pub(super) fn with_relay_state<T: Default>(
        &self,
        step: impl FnOnce(&mut RelayRouter, Instant, &mut Hops) -> T,
    ) -> T {
        let Some(relay) = &self.relay else { return T::default() };
        let (result, hops) = relay.step(step);
        for (to, envelope) in hops {
            self.send_to_next_hop(to, envelope);
        }
        result
    }

    /// Wraps `outbound` in an envelope, and calls `hop` with it and the next node on its route.
    fn route(
        &self,
        epoch: Option<EpochId>,
        outbound: Outbound,
        mut hop: impl FnMut(NodeId, Envelope),
    ) {
        let (to, message) = outbound.into_parts();
        let envelope = Envelope::new(self.me, epoch, message);
        match &self.relay {
            Some(relay) => relay.route(to, envelope, hop),
            None => hop(to, envelope),
        }
    }

    /// Sends a message directly to `to`. Returns whether the link accepted it.
    fn send_to_next_hop(&self, to: NodeId, envelope: Envelope) -> bool {
        if self.neighbours.has(to) {
            return self.neighbours.send(to, vec![envelope]) == 0;
        }
        let Some(frame) = self.encode_frame_for(to, &envelope) else { return false };
        let sent = self.links.send_parts(to, frame);
        if let Err(error) = &sent {
            debug!(%to, %error, "message dropped");
        }
        sent.is_ok()
    }

    /// Encodes `envelope` for the node `to`, and counts the traffic. Returns `None` if that node's
    /// binary is too old for the message, because it could misread it.
    fn encode_frame_for(&self, to: NodeId, envelope: &Envelope) -> Option<Parts> {
        if self.is_too_old(to, || envelope.format()) {
            debug!(%to, "message dropped: the node needs a newer version of paxosd to read it");
            return None;
        }
        let frame = Parts::of(envelope);
        match self.neighbours.traffic.get() {
            Some(traffic) if self.links.is_up(to) => {
                traffic.count(to, |counts| counts.sent_bytes += frame.bytes());
            }
            Some(traffic) => traffic.count(to, |counts| counts.send_failures += 1),
            None => {}
        }
        Some(frame)
    }

    /// Returns whether `node` runs a version of paxosd that is too old to read the data format that
    /// `format` returns.
    #[must_use]
    pub fn is_too_old(&self, node: NodeId, format: impl FnOnce() -> FormatVersion) -> bool {
        // Skip computing the format in the common case that no peer runs an older binary.
        self.links.has_old_peers()
            && self.readable_by(node).is_some_and(|readable| format() > readable)
    }

    /// Returns the highest format version that the binary of `node` can read, or `None` if there is
    /// no link to it.
    #[must_use]
    pub fn readable_by(&self, node: NodeId) -> Option<FormatVersion> {
        if self.neighbours.has(node) {
            return self.neighbours.is_up(node).then_some(FormatVersion::NEWEST);
        }
        self.links.format_of(node)
    }

    /// Whether there is a link to `node` now.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.neighbours.has(node) && self.neighbours.is_up(node) || self.links.is_up(node)
    }

    /// The nodes that are known now.
    #[must_use]
    pub fn known(&self) -> watch::Ref<'_, Directory> {
        self.directory.borrow()
    }

    /// Returns a receiver for the known nodes and each change of them.
    #[must_use]
    pub fn directory(&self) -> watch::Receiver<Directory> {
        self.directory.clone()
    }
}

/// Adds a message to those for `to`, in sending order. There are few nodes, so searching a list is
/// fast enough.
fn push_for_node<T>(by_node: &mut Vec<(NodeId, Vec<T>)>, to: NodeId, message: T) {
    match by_node.iter_mut().find(|(node, _)| *node == to) {
        Some((_, messages)) => messages.push(message),
        None => by_node.push((to, vec![message])),
    }
}
