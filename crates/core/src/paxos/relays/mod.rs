//! Detours: a node that cannot reach the leader exchanges its messages with it through a helper.
//!
//! A leader keeps its place while a quorum of acceptors answers it, whoever else is cut from it. A
//! node that reaches a majority of the acceptors reaches one of that quorum, so it always finds a
//! helper. Proposers help too.
//!
//! ```text
//!  node ── Seek ──► helper                   no heartbeat for one election timeout
//!  node ◄─ Offer ── helper                   the helper hears the leader
//!  node ── Route ─► helper ── Route ─► leader   repeated while the node needs the detour
//!  node ◄─ Carry ─► helper ◄─ Carry ─► leader   all messages between the two
//! ```
//!
//! The roles do not notice a detour. Like a link, it loses or delays messages, but never repeats
//! one. Messages to and from acceptors never take one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::{Envelope, Message, ToGateway, ToLearner, ToProposer, ToRelay, ToWitness};
use crate::types::{Ballot, Bug, Instant, NodeId, Role, planted};

/// A leader uses a detour for this many timeouts after the node has asked for it.
const ROUTE_TIMEOUTS: u32 = 3;

/// Arriving bytes explain the lack of heartbeats for at most so many timeouts.
const ARRIVING_TIMEOUTS: u32 = 10;

/// Messages to send over links, each with the node at the other end.
pub type Hops = Vec<(NodeId, Envelope)>;

/// The detours of one node. Its host passes it the messages that the node sends and receives.
#[derive(Debug)]
#[doc(alias = "relays")]
pub struct Detours {
    me: NodeId,
    role: Role,
    /// The election timeout.
    timeout: Duration,
    /// The acceptors and proposers.
    helpers: BTreeSet<NodeId>,
    up: BTreeSet<NodeId>,
    /// The leader whose heartbeats arrive directly, and the time of the last one.
    heard: Option<(Ballot, Instant)>,
    /// When this node last sent a heartbeat as the leader.
    led_at: Option<Instant>,
    way: Way,
    /// When to look for a detour, or to check the one in use.
    check_at: Instant,
    /// The helpers that have offered a detour in vain. Others go first.
    tried: BTreeSet<NodeId>,
    /// The nodes that reach this leader through a helper: the helper, and when the route expires.
    routes: BTreeMap<NodeId, (NodeId, Instant)>,
}

/// How this node reaches the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Direct,
    /// It waits for an offer.
    Seeking,
    /// It has asked the leader to use this helper, and waits for a heartbeat.
    Trying(Detour),
    /// Heartbeats arrive through this helper. The last one came at this time.
    Using(Detour, Instant),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Detour {
    helper: NodeId,
    leader: NodeId,
}

impl Detours {
    /// The detours of a node that has just started. `timeout` is the election timeout.
    #[must_use]
    pub fn new(me: NodeId, role: Role, now: Instant, timeout: Duration) -> Self {
        Self {
            me,
            role,
            timeout,
            helpers: BTreeSet::new(),
            up: BTreeSet::new(),
            heard: None,
            led_at: None,
            way: Way::Direct,
            check_at: now + timeout,
            tried: BTreeSet::new(),
            routes: BTreeMap::new(),
        }
    }

    /// Whether [`Detours::receive`] must see this message. So must [`Detours::send`], which needs
    /// to see other messages only while there are [`Detours::routes`].
    #[must_use]
    pub fn concerns(message: &Message) -> bool {
        matches!(message, Message::Relay(_)) || heartbeat(message).is_some()
    }

    /// Changes the election timeout.
    pub fn set_timeout(&mut self, now: Instant, timeout: Duration) {
        self.timeout = timeout;
        self.check_at = self.check_at.min(now + timeout);
    }

    /// Names the other nodes, with their roles.
    pub fn set_peers(&mut self, peers: impl IntoIterator<Item = (NodeId, Role)>) {
        let helps = |role| {
            role == Role::Proposer || role == Role::Acceptor && !planted(Bug::AskOnlyProposers)
        };
        self.helpers = peers.into_iter().filter(|&(_, role)| helps(role)).map(|it| it.0).collect();
    }

    /// The link to `node` is up, or a link to or from it is broken.
    pub fn on_link(&mut self, now: Instant, node: NodeId, is_up: bool, out: &mut Hops) {
        if is_up {
            self.up.insert(node);
            return;
        }
        self.up.remove(&node);
        self.routes.retain(|_, (helper, _)| *helper != node);
        if matches!(self.way, Way::Trying(it) | Way::Using(it, _) if it.helper == node) {
            self.seek(now, out);
        }
    }

    /// Sends a message of this node to `to`, over a detour if there is one.
    pub fn send(&mut self, now: Instant, to: NodeId, envelope: Envelope, out: &mut Hops) {
        let is_heartbeat = heartbeat(&envelope.message).is_some();
        if is_heartbeat {
            self.led_at = Some(now);
            self.go_direct(now);
        }
        let Some((_, helper)) = self.routes().find(|&(node, _)| node == to) else {
            return out.push((to, envelope));
        };
        if is_heartbeat {
            // It tells the node when the link works again.
            out.push((to, envelope.clone()));
        }
        self.tell(helper, ToRelay::Carry { to, envelope: Box::new(envelope) }, out);
    }

    /// Handles a message from a link. Returns the message for a role of this node, if there is one.
    pub fn receive(
        &mut self,
        now: Instant,
        envelope: Envelope,
        out: &mut Hops,
    ) -> Option<Envelope> {
        let Envelope { from, epoch, message } = envelope;
        let Message::Relay(message) = message else {
            if let Some(ballot) = heartbeat(&message) {
                self.on_heartbeat(now, ballot);
            }
            return Some(Envelope { from, epoch, message });
        };
        match message {
            ToRelay::Seek => self.on_seek(now, from, out),
            ToRelay::Offer { leader } => self.on_offer(now, Detour { helper: from, leader }, out),
            ToRelay::Route { node, leader } if leader == self.me => {
                // When a leader steps down, some nodes miss it a moment before their helpers do.
                if self.led_at.is_some_and(|at| now.since(at) < self.timeout) {
                    self.routes.insert(node, (from, now + self.timeout * ROUTE_TIMEOUTS));
                }
            }
            ToRelay::Carry { to, envelope } if to == self.me => {
                self.on_carried(now, from, &envelope);
                return Some(*envelope);
            }
            // A helper passes on only what comes from the sender itself, so nothing can circle.
            ToRelay::Route { node, leader } if node == from => self.tell(leader, message, out),
            ToRelay::Carry { to, ref envelope } if envelope.from == from => {
                self.tell(to, message, out);
            }
            ToRelay::Route { .. } | ToRelay::Carry { .. } => {}
        }
        None
    }

    /// A long message is arriving at this process. Heartbeats may wait behind it, and a detour
    /// would only add copies to a full link. Call this before [`Detours::tick`].
    #[doc(hidden)]
    pub fn on_arriving(&mut self, now: Instant) {
        let waits = self.way == Way::Direct && !planted(Bug::DetourOnFullLink);
        if let Some((_, at)) = self.heard.filter(|_| waits) {
            let until = (now + self.timeout).min(at + self.timeout * ARRIVING_TIMEOUTS);
            self.check_at = self.check_at.max(until);
        }
    }

    /// Handles everything that is due at `now`.
    pub fn tick(&mut self, now: Instant, out: &mut Hops) {
        self.routes.retain(|_, (_, until)| now < *until);
        if now < self.check_at {
            return;
        }
        match self.way {
            Way::Using(detour, at) if now.since(at) < self.timeout => {
                return self.ask_for(now, detour, out);
            }
            Way::Direct | Way::Using(..) => {}
            // No other helper has made an offer, so all get another chance.
            Way::Seeking => self.tried.clear(),
            Way::Trying(detour) => drop(self.tried.insert(detour.helper)),
        }
        self.seek(now, out);
    }

    /// When to call [`Detours::tick`] next. Only a new timeout can make it earlier. An acceptor
    /// only helps, so nothing is ever due for it.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let first = self.routes.values().map(|&(_, until)| until).fold(self.check_at, Instant::min);
        (self.role != Role::Acceptor).then_some(first)
    }

    /// The leader, if this node reaches it through a helper.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.in_use().map(|detour| detour.leader)
    }

    /// The nodes that this one reaches over a detour, each with its helper.
    pub fn routes(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let own = self.in_use().map(|detour| (detour.leader, detour.helper));
        own.into_iter().chain(self.routes.iter().map(|(&node, &(helper, _))| (node, helper)))
    }

    fn in_use(&self) -> Option<Detour> {
        match self.way {
            Way::Using(detour, _) => Some(detour),
            Way::Direct | Way::Seeking | Way::Trying(_) => None,
        }
    }

    /// A heartbeat has come directly from a leader. If the link back is down, it does not help.
    fn on_heartbeat(&mut self, now: Instant, ballot: Ballot) {
        if !self.up.contains(&ballot.proposer.node()) && !planted(Bug::TrustOneWay) {
            return;
        }
        if self.heard.is_none_or(|(heard, at)| ballot >= heard || now.since(at) > self.timeout) {
            self.heard = Some((ballot, now));
        }
        self.go_direct(now);
    }

    fn go_direct(&mut self, now: Instant) {
        self.way = Way::Direct;
        self.check_at = now + self.timeout;
        self.tried.clear();
    }

    fn seek(&mut self, now: Instant, out: &mut Hops) {
        self.way = Way::Seeking;
        self.check_at = now + self.timeout;
        if self.role == Role::Client && planted(Bug::WriteWithoutDetour)
            || self.role == Role::Learner && planted(Bug::TickWithoutDetour)
        {
            return;
        }
        for &helper in self.helpers.intersection(&self.up) {
            self.tell(helper, ToRelay::Seek, out);
        }
    }

    fn on_seek(&self, now: Instant, node: NodeId, out: &mut Hops) {
        let Some((ballot, at)) = self.heard else { return };
        let leader = ballot.proposer.node();
        if now.since(at) < self.timeout && self.up.contains(&leader) && leader != node {
            self.tell(node, ToRelay::Offer { leader }, out);
        }
    }

    fn on_offer(&mut self, now: Instant, detour: Detour, out: &mut Hops) {
        if self.way == Way::Seeking && !self.tried.contains(&detour.helper) {
            self.way = Way::Trying(detour);
            self.ask_for(now, detour, out);
        }
    }

    /// Asks the leader to send its messages through the helper.
    fn ask_for(&mut self, now: Instant, Detour { helper, leader }: Detour, out: &mut Hops) {
        self.check_at = now + self.timeout;
        self.tell(helper, ToRelay::Route { node: self.me, leader }, out);
    }

    /// A heartbeat through the helper proves that the detour works in both directions.
    fn on_carried(&mut self, now: Instant, helper: NodeId, envelope: &Envelope) {
        let detour = Detour { helper, leader: envelope.from };
        let is_wanted = matches!(self.way, Way::Trying(it) | Way::Using(it, _) if it == detour);
        if is_wanted && heartbeat(&envelope.message).is_some() {
            self.way = Way::Using(detour, now);
            self.tried.clear();
        }
    }

    fn tell(&self, to: NodeId, message: ToRelay, out: &mut Hops) {
        out.push((to, Envelope::new(self.me, None, Message::Relay(message))));
    }
}

/// The ballot of the leader, if `message` is a heartbeat for any role.
fn heartbeat(message: &Message) -> Option<Ballot> {
    if let Message::Witness(ToWitness::Heartbeat { ballot })
    | Message::Proposer(ToProposer::Heartbeat { ballot })
    | Message::Learner(ToLearner::Heartbeat { ballot, .. })
    | Message::Gateway(ToGateway::Leading { ballot }) = message
    {
        Some(*ballot)
    } else {
        None
    }
}
