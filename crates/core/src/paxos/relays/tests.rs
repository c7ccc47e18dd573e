//! Tests of relaying, on a small network whose links can be cut in either direction.

use super::*;
use crate::paxos::fixture::{at, ballot, node};

const TIMEOUT: u64 = 300;
const HEARTBEAT: u64 = 50;

const LEADER: u64 = 1;
const HELPERS: [u64; 2] = [4, 5];
const CLIENT: u64 = 9;

#[test]
fn while_heartbeats_arrive_nothing_else_is_sent() {
    let mut lab = Lab::new();
    lab.pass(10 * TIMEOUT);
    assert_eq!(lab.relayed, 0);
}

#[test]
fn messages_are_relayed_in_both_directions_while_the_link_is_cut() {
    let mut lab = Lab::new();
    lab.cut = [(LEADER, CLIENT), (CLIENT, LEADER)].into();
    assert!(!lab.reaches(CLIENT, LEADER));
    lab.pass(TIMEOUT + 2 * HEARTBEAT);
    for _ in 0..10 {
        assert!(lab.reaches(CLIENT, LEADER) && lab.reaches(LEADER, CLIENT));
        assert_eq!(lab.nodes[&node(CLIENT)].leader(), Some(node(LEADER)));
        lab.pass(TIMEOUT);
    }
    lab.cut.clear();
    lab.pass(HEARTBEAT);
    assert_eq!(lab.nodes[&node(CLIENT)].leader(), None);
    lab.pass(4 * TIMEOUT);
    assert!(lab.nodes.values().all(|relays| relays.routes().count() == 0));
}

#[test]
fn a_node_that_hears_the_leader_but_has_no_link_to_it_uses_a_relay() {
    let mut lab = Lab::new();
    lab.cut = [(CLIENT, LEADER)].into();
    lab.act(CLIENT, |relays, now, out| relays.on_link(now, node(LEADER), false, out));
    lab.pass(TIMEOUT + 2 * HEARTBEAT);
    assert!(lab.reaches(CLIENT, LEADER));
}

#[test]
fn another_relay_is_tried_if_an_offer_leads_nowhere() {
    let mut lab = Lab::new();
    lab.cut = [(LEADER, CLIENT), (CLIENT, LEADER), (HELPERS[0], LEADER)].into();
    lab.pass(2 * TIMEOUT + 2 * HEARTBEAT);
    assert!(lab.reaches(CLIENT, LEADER) && lab.reaches(LEADER, CLIENT));
}

#[test]
fn a_relay_that_fails_is_replaced() {
    for is_noticed in [true, false] {
        let mut lab = Lab::new();
        lab.cut = [(LEADER, CLIENT), (CLIENT, LEADER)].into();
        lab.pass(2 * TIMEOUT);
        let (_, helper) = lab.nodes[&node(CLIENT)].routes().next().unwrap();
        let failed = u64::from(helper.get());
        lab.cut.extend([(failed, CLIENT), (CLIENT, failed)]);
        if is_noticed {
            lab.act(CLIENT, |relays, now, out| relays.on_link(now, helper, false, out));
        }
        lab.pass(if is_noticed { HEARTBEAT } else { 2 * TIMEOUT + HEARTBEAT });
        assert!(lab.reaches(CLIENT, LEADER) && lab.reaches(LEADER, CLIENT), "{is_noticed}");
    }
}

#[test]
fn no_node_offers_to_relay_to_a_silent_leader() {
    let mut lab = Lab::new();
    lab.cut = [(LEADER, CLIENT), (LEADER, HELPERS[0]), (LEADER, HELPERS[1])].into();
    lab.pass(5 * TIMEOUT);
    assert_eq!(lab.nodes[&node(CLIENT)].way, Way::Seeking);
}

#[test]
fn a_leader_that_has_stepped_down_accepts_no_route() {
    let mut lab = Lab::new();
    // The leader's last heartbeat arrives late at a relay, which therefore still makes an offer.
    lab.now += 1;
    let message = Message::Gateway(ToGateway::Leading { ballot: ballot(1, LEADER) });
    let heartbeat = Envelope::new(node(LEADER), None, message);
    lab.act(HELPERS[0], |relays, now, out| drop(relays.receive(now, heartbeat, out)));
    lab.now += TIMEOUT - 1;
    lab.act(CLIENT, Detours::tick);
    assert!(matches!(lab.nodes[&node(CLIENT)].way, Way::Trying(_)));
    assert_eq!(lab.nodes[&node(LEADER)].routes().count(), 0);
}

#[test]
fn a_message_passes_one_relay_at_most() {
    let mut lab = Lab::new();
    let envelope = Box::new(plain_message(CLIENT));
    let carry = Message::Relay(ToRelay::Carry { to: node(LEADER), envelope });
    let from_relay = Envelope::new(node(HELPERS[0]), None, carry);
    lab.act(HELPERS[1], |relays, now, out| assert_eq!(relays.receive(now, from_relay, out), None));
    assert_eq!(lab.relayed, 0);
}

/// An arbitrary message that is not a heartbeat.
fn plain_message(from: u64) -> Envelope {
    Envelope::new(node(from), None, Message::Proposer(ToProposer::AskEpoch))
}

/// A leader, two acceptors and a client. Messages take no time.
struct Lab {
    nodes: BTreeMap<NodeId, Detours>,
    now: u64,
    /// The directed links, as sender and receiver, that lose all messages.
    cut: BTreeSet<(u64, u64)>,
    /// What the roles of the nodes have received.
    received: Hops,
    /// How many `ToRelay` messages were sent.
    relayed: usize,
}

impl Lab {
    fn new() -> Self {
        let roles = [
            (node(LEADER), Role::Proposer),
            (node(HELPERS[0]), Role::Acceptor),
            (node(HELPERS[1]), Role::Acceptor),
            (node(CLIENT), Role::Client),
        ];
        let nodes = roles.map(|(me, role)| {
            let mut detours = Detours::new(me, role, at(0), Duration::from_millis(TIMEOUT));
            let others = roles.into_iter().filter(|&(other, _)| other != me);
            detours.set_peers(others.clone());
            others.for_each(|(other, _)| detours.on_link(at(0), other, true, &mut Vec::new()));
            (me, detours)
        });
        let (cut, received) = (BTreeSet::new(), Vec::new());
        let mut lab = Self { nodes: nodes.into(), now: 0, cut, received, relayed: 0 };
        lab.pass(HEARTBEAT);
        lab
    }

    /// Runs `act` on the node `id`, and delivers all messages that result from it.
    fn act(&mut self, id: u64, act: impl FnOnce(&mut Detours, Instant, &mut Hops)) {
        let mut hops = Vec::new();
        act(self.nodes.get_mut(&node(id)).unwrap(), at(self.now), &mut hops);
        while !hops.is_empty() {
            let (to, envelope) = hops.remove(0);
            self.relayed += usize::from(matches!(envelope.message, Message::Relay(_)));
            if !self.cut.contains(&(envelope.from.get().into(), to.get().into())) {
                let detours = self.nodes.get_mut(&to).unwrap();
                let received = detours.receive(at(self.now), envelope, &mut hops);
                self.received.extend(received.map(|envelope| (to, envelope)));
            }
        }
    }

    /// Lets `ms` milliseconds pass, with regular heartbeats from the leader.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / HEARTBEAT {
            self.now += HEARTBEAT;
            for id in [LEADER, CLIENT] {
                self.act(id, Detours::tick);
            }
            for to in [HELPERS[0], HELPERS[1], CLIENT] {
                let message = Message::Gateway(ToGateway::Leading { ballot: ballot(1, LEADER) });
                let heartbeat = Envelope::new(node(LEADER), None, message);
                self.act(LEADER, |relays, now, out| relays.send(now, node(to), heartbeat, out));
            }
        }
    }

    /// Whether a message of `from` arrives at `to`, once and unchanged.
    fn reaches(&mut self, from: u64, to: u64) -> bool {
        self.received.clear();
        self.act(from, |relays, now, out| relays.send(now, node(to), plain_message(from), out));
        self.received == [(node(to), question(from))]
    }
}
