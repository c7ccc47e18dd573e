//! Relaying: a node that cannot reach the leader exchanges its messages with it through a third
//! node, the *relay*.
//!
//! A leader stays in office while a quorum of acceptors replies to it, even if its links to other
//! nodes are cut. No election would help those nodes. But a node that reaches a majority of the
//! acceptors reaches a member of that quorum, so it always finds a relay. Proposers act as relays
//! too.
//!
//! ```text
//!  node ── Seek ──► relay                      no heartbeat for one election timeout
//!  node ◄─ Offer ── relay                      the relay receives heartbeats
//!  node ── Route ─► relay ── Route ─► leader   repeated while the node needs the relay
//!  node ◄─ Carry ─► relay ◄─ Carry ─► leader   all messages between the two
//! ```
//!
//! The roles do not notice a relay. Like a link, it may lose or delay messages, but never
//! duplicates one. Messages to and from acceptors are never relayed.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::{
    Envelope, Message, ToGateway, ToLearner, ToPreVoteResponder, ToProposer, ToRelay,
};
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Instant, NodeId, Role};

// The former name, under which this type was released.

/// A leader stops sending to a node through a relay this many election timeouts after the node's
/// last `Route` message.
const ROUTE_LIFETIME_ELECTION_TIMEOUTS: u32 = 3;

/// While a long message is arriving, heartbeats may be stuck behind it. So the search for a relay
/// is postponed, for at most this many election timeouts after the last heartbeat.
const LONG_MESSAGE_WAIT_ELECTION_TIMEOUTS_MAX: u32 = 10;

/// Messages to send over links, each with the node at the other end.
pub type Hops = Vec<(NodeId, Envelope)>;

/// The relay logic of one node, which sits between the node's roles and its links.
///
/// The I/O layer passes outgoing messages to [`RelayRouter::send`] and incoming ones to
/// [`RelayRouter::receive`]; [`RelayRouter::concerns`] says which can be skipped. It reports
/// changes of the links and the peers, calls [`RelayRouter::tick`] at [`RelayRouter::deadline`],
/// and sends the resulting [`Hops`] directly over its links.
///
/// The same type covers all three parts: the node that is cut off, the relay, and the leader.
#[derive(Debug)]
pub struct RelayRouter {
    me: NodeId,
    /// This node's role, such as acceptor or proposer.
    role: Role,
    /// The election timeout.
    timeout: Duration,
    /// The nodes that can act as a relay: all other acceptors and proposers.
    relay_candidates: BTreeSet<NodeId>,
    /// The nodes to which a link is up.
    links_up: BTreeSet<NodeId>,
    /// The leader whose heartbeats arrive directly, and the time of the last one.
    last_heartbeat: Option<(Ballot, Instant)>,
    /// When this node last sent a heartbeat as the leader.
    heartbeat_sent_at: Option<Instant>,
    /// Whether this node reaches the leader directly or through a relay, or is looking for a relay.
    leader_path: LeaderPath,
    /// When to look for a relay, or to check the relay in use.
    next_path_check_at: Instant,
    /// The relays that were tried, and through which no heartbeat arrived. They are not tried again
    /// while another node offers to relay.
    failed_relays: BTreeSet<NodeId>,
    /// On the leader, the nodes that it reaches through a relay: each with the relay, and when the
    /// route expires.
    routes: BTreeMap<NodeId, (NodeId, Instant)>,
}

/// How this node reaches the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderPath {
    /// The node uses its own link to the leader, without a relay.
    Direct,
    /// The node has sent `Seek` to the possible relays, and waits for one of them to offer its
    /// service.
    Seeking,
    /// The node has asked the leader to use this relay, and waits for a heartbeat through it.
    Trying(RelayedPath),
    /// Heartbeats arrive through this relay. The last one arrived at this time.
    Using(RelayedPath, Instant),
}

/// A path to the leader through a relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RelayedPath {
    /// The node that forwards the messages.
    relay: NodeId,
    leader: NodeId,
}

impl RelayRouter {
    /// Creates the state of a node that has just started. `timeout` is the election timeout.
    #[must_use]
    pub fn new(me: NodeId, role: Role, now: Instant, timeout: Duration) -> Self {
        Self {
            me,
            role,
            timeout,
            relay_candidates: BTreeSet::new(),
            links_up: BTreeSet::new(),
            last_heartbeat: None,
            heartbeat_sent_at: None,
            leader_path: LeaderPath::Direct,
            next_path_check_at: now + timeout,
            failed_relays: BTreeSet::new(),
            routes: BTreeMap::new(),
        }
    }

    /// Returns whether `message` must be passed to [`RelayRouter::receive`] or
    /// [`RelayRouter::send`]. Other incoming messages can bypass this type. Other outgoing messages
    /// can bypass it while there are no [`RelayRouter::routes`].
    #[must_use]
    pub fn concerns(message: &Message) -> bool {
        matches!(message, Message::Relay(_)) || heartbeat_ballot(message).is_some()
    }

    /// Changes the election timeout.
    pub fn set_timeout(&mut self, now: Instant, timeout: Duration) {
        self.timeout = timeout;
        self.next_path_check_at = self.next_path_check_at.min(now + timeout);
    }

    /// Sets the other nodes and their roles, which determine the possible relays.
    pub fn set_peers(&mut self, peers: impl IntoIterator<Item = (NodeId, Role)>) {
        let can_relay = |role| {
            role == Role::Proposer || role == Role::Acceptor && !planted(Bug::AskOnlyProposers)
        };
        self.relay_candidates =
            peers.into_iter().filter(|&(_, role)| can_relay(role)).map(|(node, _)| node).collect();
    }

    /// Records that the link to `node` is up, or that a link to or from it is broken. If `node` was
    /// the relay, looks for another one at once.
    pub fn on_link(&mut self, now: Instant, node: NodeId, is_up: bool, out: &mut Hops) {
        if is_up {
            self.links_up.insert(node);
            return;
        }
        self.links_up.remove(&node);
        self.routes.retain(|_, (relay, _)| *relay != node);
        if matches!(
            self.leader_path,
            LeaderPath::Trying(via) | LeaderPath::Using(via, _) if via.relay == node
        ) {
            self.seek_relay(now, out);
        }
    }

    /// Sends a message of this node to `to`: through a relay if there is a route, and otherwise
    /// directly.
    pub fn send(&mut self, now: Instant, to: NodeId, envelope: Envelope, out: &mut Hops) {
        let is_heartbeat = heartbeat_ballot(&envelope.message).is_some();
        if is_heartbeat {
            // This node is the leader, so it needs no relay of its own.
            self.heartbeat_sent_at = Some(now);
            self.use_direct_link(now);
        }
        let Some((_, relay)) = self.routes().find(|&(node, _)| node == to) else {
            return out.push((to, envelope));
        };
        if is_heartbeat {
            // Send heartbeats directly too, so that the node notices when the link works again.
            out.push((to, envelope.clone()));
        }
        self.send_relay_message(relay, ToRelay::Carry { to, envelope: Box::new(envelope) }, out);
    }

    /// Handles a message from another node. Returns the message that this node itself must process,
    /// or `None` if it only concerned relaying.
    pub fn receive(
        &mut self,
        now: Instant,
        envelope: Envelope,
        out: &mut Hops,
    ) -> Option<Envelope> {
        let Envelope { from, epoch, message } = envelope;
        let Message::Relay(message) = message else {
            if let Some(ballot) = heartbeat_ballot(&message) {
                self.on_heartbeat(now, ballot);
            }
            return Some(Envelope { from, epoch, message });
        };
        match message {
            ToRelay::Seek => self.on_seek(now, from, out),
            ToRelay::Offer { leader } => {
                self.on_offer(now, RelayedPath { relay: from, leader }, out);
            }
            ToRelay::Route { node, leader } if leader == self.me => {
                // Register the route through the relay only if this node is still the leader. Such
                // requests also arrive just after it has stepped down, because a node can miss the
                // heartbeats a moment before its relay does.
                if self.heartbeat_sent_at.is_some_and(|at| now.since(at) < self.timeout) {
                    self.routes.insert(
                        node,
                        (from, now + self.timeout * ROUTE_LIFETIME_ELECTION_TIMEOUTS),
                    );
                }
            }
            ToRelay::Carry { to, envelope } if to == self.me => {
                self.on_relayed_message(now, from, &envelope);
                return Some(*envelope);
            }
            // A relay forwards only what it got from the original sender, so no message can loop.
            ToRelay::Route { node, leader } if node == from => {
                self.send_relay_message(leader, message, out);
            }
            ToRelay::Carry { to, ref envelope } if envelope.from == from => {
                self.send_relay_message(to, message, out);
            }
            ToRelay::Route { .. } | ToRelay::Carry { .. } => {}
        }
        None
    }

    /// Postpones the search for a relay, because a long message is arriving at this process.
    /// Heartbeats may be queued behind it, and relaying would only add copies to a saturated link.
    /// Call this before [`RelayRouter::tick`].
    pub fn on_arriving(&mut self, now: Instant) {
        let may_postpone =
            self.leader_path == LeaderPath::Direct && !planted(Bug::DetourOnFullLink);
        if let Some((_, at)) = self.last_heartbeat.filter(|_| may_postpone) {
            let until = (now + self.timeout)
                .min(at + self.timeout * LONG_MESSAGE_WAIT_ELECTION_TIMEOUTS_MAX);
            self.next_path_check_at = self.next_path_check_at.max(until);
        }
    }

    /// Handles everything that is due at `now`.
    pub fn tick(&mut self, now: Instant, out: &mut Hops) {
        self.routes.retain(|_, (_, until)| now < *until);
        if now < self.next_path_check_at {
            return;
        }
        match self.leader_path {
            LeaderPath::Using(relayed, at) if now.since(at) < self.timeout => {
                // The relay works. Renew the route before it expires at the leader.
                return self.request_route(now, relayed, out);
            }
            LeaderPath::Direct | LeaderPath::Using(..) => {}
            // No new node has offered to relay, so the relays that failed earlier get another
            // chance.
            LeaderPath::Seeking => self.failed_relays.clear(),
            LeaderPath::Trying(relayed) => drop(self.failed_relays.insert(relayed.relay)),
        }
        self.seek_relay(now, out);
    }

    /// Returns when to call [`RelayRouter::tick`] next. Only a change of the timeout can move this
    /// earlier. An acceptor only acts as a relay, so it has no deadline.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let first = self
            .routes
            .values()
            .map(|&(_, until)| until)
            .fold(self.next_path_check_at, Instant::min);
        (self.role != Role::Acceptor).then_some(first)
    }

    /// Returns the leader, if this node reaches it through a relay.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.confirmed_path().map(|relayed| relayed.leader)
    }

    /// Returns the nodes that this node reaches through a relay, each with that relay.
    pub fn routes(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let own = self.confirmed_path().map(|relayed| (relayed.leader, relayed.relay));
        own.into_iter().chain(self.routes.iter().map(|(&node, &(relay, _))| (node, relay)))
    }

    /// Returns this node's relayed path to the leader, once a heartbeat has confirmed it.
    fn confirmed_path(&self) -> Option<RelayedPath> {
        match self.leader_path {
            LeaderPath::Using(relayed, _) => Some(relayed),
            LeaderPath::Direct | LeaderPath::Seeking | LeaderPath::Trying(_) => None,
        }
    }

    /// Handles a heartbeat that arrived directly from a leader, which ends any relaying.
    fn on_heartbeat(&mut self, now: Instant, ballot: Ballot) {
        // If the link back to the leader is down, the node still needs a relay.
        if !self.links_up.contains(&ballot.proposer.node()) && !planted(Bug::TrustOneWay) {
            return;
        }
        if self
            .last_heartbeat
            .is_none_or(|(last, at)| ballot >= last || now.since(at) > self.timeout)
        {
            self.last_heartbeat = Some((ballot, now));
        }
        self.use_direct_link(now);
    }

    fn use_direct_link(&mut self, now: Instant) {
        self.leader_path = LeaderPath::Direct;
        self.next_path_check_at = now + self.timeout;
        self.failed_relays.clear();
    }

    /// Asks all reachable candidates whether they can relay messages to the leader.
    fn seek_relay(&mut self, now: Instant, out: &mut Hops) {
        self.leader_path = LeaderPath::Seeking;
        self.next_path_check_at = now + self.timeout;
        if self.role == Role::Client && planted(Bug::WriteWithoutDetour)
            || self.role == Role::Learner && planted(Bug::TickWithoutDetour)
        {
            return;
        }
        for &relay in self.relay_candidates.intersection(&self.links_up) {
            self.send_relay_message(relay, ToRelay::Seek, out);
        }
    }

    /// Offers to relay for `node`, if this node has a working link to a live leader.
    fn on_seek(&self, now: Instant, node: NodeId, out: &mut Hops) {
        let Some((ballot, at)) = self.last_heartbeat else { return };
        let leader = ballot.proposer.node();
        if now.since(at) < self.timeout && self.links_up.contains(&leader) && leader != node {
            self.send_relay_message(node, ToRelay::Offer { leader }, out);
        }
    }

    /// Handles a node's offer to relay messages to the leader. Accepts it if this node is still
    /// seeking a relay, and that relay has not failed before.
    fn on_offer(&mut self, now: Instant, relayed: RelayedPath, out: &mut Hops) {
        if self.leader_path == LeaderPath::Seeking && !self.failed_relays.contains(&relayed.relay) {
            self.leader_path = LeaderPath::Trying(relayed);
            self.request_route(now, relayed, out);
        }
    }

    /// Asks the leader to send its messages for this node through the relay.
    fn request_route(
        &mut self,
        now: Instant,
        RelayedPath { relay, leader }: RelayedPath,
        out: &mut Hops,
    ) {
        self.next_path_check_at = now + self.timeout;
        self.send_relay_message(relay, ToRelay::Route { node: self.me, leader }, out);
    }

    /// Handles a relayed message. A heartbeat through the chosen relay proves that the path works
    /// in both directions, because the leader must have received the `Route`.
    fn on_relayed_message(&mut self, now: Instant, relay: NodeId, envelope: &Envelope) {
        let relayed = RelayedPath { relay, leader: envelope.from };
        let is_wanted = matches!(
            self.leader_path,
            LeaderPath::Trying(via) | LeaderPath::Using(via, _) if via == relayed
        );
        if is_wanted && heartbeat_ballot(&envelope.message).is_some() {
            self.leader_path = LeaderPath::Using(relayed, now);
            self.failed_relays.clear();
        }
    }

    fn send_relay_message(&self, to: NodeId, message: ToRelay, out: &mut Hops) {
        out.push((to, Envelope::new(self.me, None, Message::Relay(message))));
    }
}

/// Returns the leader's ballot, if `message` is a heartbeat for any role.
fn heartbeat_ballot(message: &Message) -> Option<Ballot> {
    if let Message::Witness(ToPreVoteResponder::Heartbeat { ballot })
    | Message::Proposer(ToProposer::Heartbeat { ballot })
    | Message::Learner(ToLearner::Heartbeat { ballot, .. })
    | Message::Gateway(ToGateway::Leading { ballot, .. }) = message
    {
        Some(*ballot)
    } else {
        None
    }
}
