//! Tests of relaying, on a small network whose links can be cut in either direction.

use std::assert_matches;

use super::*;
use crate::paxos::fixture::{at, ballot, node};
use crate::types::FormatVersion;

const TIMEOUT_MS: u64 = 300;
const HEARTBEAT_MS: u64 = 50;

const LEADER: u64 = 1;
const RELAYS: [u64; 2] = [4, 5];
const CLIENT: u64 = 9;

#[test]
fn while_heartbeats_arrive_nothing_else_is_sent() {
    let mut network = Network::new();
    network.advance(10 * TIMEOUT_MS);
    assert_eq!(network.relayed, 0);
}

#[test]
fn messages_are_relayed_in_both_directions_while_the_link_is_cut() {
    let mut network = Network::new();
    network.cut = [(LEADER, CLIENT), (CLIENT, LEADER)].into();
    assert!(!network.reaches(CLIENT, LEADER));
    network.advance(TIMEOUT_MS + 2 * HEARTBEAT_MS);
    for _ in 0..10 {
        assert!(network.reaches(CLIENT, LEADER) && network.reaches(LEADER, CLIENT));
        assert_eq!(network.nodes[&node(CLIENT)].leader(), Some(node(LEADER)));
        network.advance(TIMEOUT_MS);
    }
    network.cut.clear();
    network.advance(HEARTBEAT_MS);
    assert_eq!(network.nodes[&node(CLIENT)].leader(), None);
    network.advance(4 * TIMEOUT_MS);
    assert!(network.nodes.values().all(|relays| relays.routes().count() == 0));
}

#[test]
fn a_node_that_hears_the_leader_but_has_no_link_to_it_uses_a_relay() {
    let mut network = Network::new();
    network.cut = [(CLIENT, LEADER)].into();
    network.act(CLIENT, |relays, now, out| relays.on_link(now, node(LEADER), false, out));
    network.advance(TIMEOUT_MS + 2 * HEARTBEAT_MS);
    assert!(network.reaches(CLIENT, LEADER));
}

#[test]
fn another_relay_is_tried_if_an_offer_leads_nowhere() {
    let mut network = Network::new();
    network.cut = [(LEADER, CLIENT), (CLIENT, LEADER), (RELAYS[0], LEADER)].into();
    network.advance(2 * TIMEOUT_MS + 2 * HEARTBEAT_MS);
    assert!(network.reaches(CLIENT, LEADER) && network.reaches(LEADER, CLIENT));
}

#[test]
fn a_relay_that_fails_is_replaced() {
    for is_noticed in [true, false] {
        let mut network = Network::new();
        network.cut = [(LEADER, CLIENT), (CLIENT, LEADER)].into();
        network.advance(2 * TIMEOUT_MS);
        let (_, relay) = network.nodes[&node(CLIENT)].routes().next().unwrap();
        let failed = u64::from(relay.get());
        network.cut.extend([(failed, CLIENT), (CLIENT, failed)]);
        if is_noticed {
            network.act(CLIENT, |relays, now, out| relays.on_link(now, relay, false, out));
        }
        network.advance(if is_noticed { HEARTBEAT_MS } else { 2 * TIMEOUT_MS + HEARTBEAT_MS });
        assert!(network.reaches(CLIENT, LEADER) && network.reaches(LEADER, CLIENT), "{is_noticed}");
    }
}

#[test]
fn no_node_offers_to_relay_to_a_silent_leader() {
    let mut network = Network::new();
    network.cut = [(LEADER, CLIENT), (LEADER, RELAYS[0]), (LEADER, RELAYS[1])].into();
    network.advance(5 * TIMEOUT_MS);
    assert_eq!(network.nodes[&node(CLIENT)].leader_path, LeaderPath::Seeking);
}

#[test]
fn a_leader_that_has_stepped_down_accepts_no_route() {
    let mut network = Network::new();
    // The leader's last heartbeat arrives late at a relay, which therefore still makes an offer.
    network.now += 1;
    let message = Message::Gateway(ToGateway::Leading {
        ballot: ballot(1, LEADER),
        format: FormatVersion::FIRST,
    });
    let heartbeat = Envelope::new(node(LEADER), None, message);
    network.act(RELAYS[0], |relays, now, out| drop(relays.receive(now, heartbeat, out)));
    network.now += TIMEOUT_MS - 1;
    network.act(CLIENT, RelayRouter::tick);
    assert_matches!(network.nodes[&node(CLIENT)].leader_path, LeaderPath::Trying(_));
    assert_eq!(network.nodes[&node(LEADER)].routes().count(), 0);
}

#[test]
fn a_message_passes_one_relay_at_most() {
    let mut network = Network::new();
    let envelope = Box::new(plain_message(CLIENT));
    let carry = Message::Relay(ToRelay::Carry { to: node(LEADER), envelope });
    let from_relay = Envelope::new(node(RELAYS[0]), None, carry);
    network
        .act(RELAYS[1], |relays, now, out| assert_eq!(relays.receive(now, from_relay, out), None));
    assert_eq!(network.relayed, 0);
}

/// An arbitrary message that is not a heartbeat.
fn plain_message(from: u64) -> Envelope {
    Envelope::new(node(from), None, Message::Proposer(ToProposer::AskEpoch))
}

/// A leader, two acceptors and a client. Messages take no time.
struct Network {
    nodes: BTreeMap<NodeId, RelayRouter>,
    now: u64,
    /// The directed links, as sender and receiver, that lose all messages.
    cut: BTreeSet<(u64, u64)>,
    /// What the roles of the nodes have received.
    received: Hops,
    /// How many `ToRelay` messages were sent.
    relayed: usize,
}

impl Network {
    fn new() -> Self {
        let roles = [
            (node(LEADER), Role::Proposer),
            (node(RELAYS[0]), Role::Acceptor),
            (node(RELAYS[1]), Role::Acceptor),
            (node(CLIENT), Role::Client),
        ];
        let nodes = roles.map(|(me, role)| {
            let mut relays = RelayRouter::new(me, role, at(0), Duration::from_millis(TIMEOUT_MS));
            let others = roles.into_iter().filter(|&(other, _)| other != me);
            relays.set_peers(others.clone());
            others.for_each(|(other, _)| relays.on_link(at(0), other, true, &mut Vec::new()));
            (me, relays)
        });
        let (cut, received) = (BTreeSet::new(), Vec::new());
        let mut network = Self { nodes: nodes.into(), now: 0, cut, received, relayed: 0 };
        network.advance(HEARTBEAT_MS);
        network
    }

    /// Runs `act` on the node `id`, and delivers all messages that result from it.
    fn act(&mut self, id: u64, act: impl FnOnce(&mut RelayRouter, Instant, &mut Hops)) {
        let mut hops = Vec::new();
        act(self.nodes.get_mut(&node(id)).unwrap(), at(self.now), &mut hops);
        while !hops.is_empty() {
            let (to, envelope) = hops.remove(0);
            self.relayed += usize::from(matches!(envelope.message, Message::Relay(_)));
            if !self.cut.contains(&(envelope.from.get().into(), to.get().into())) {
                let relays = self.nodes.get_mut(&to).unwrap();
                let received = relays.receive(at(self.now), envelope, &mut hops);
                self.received.extend(received.map(|envelope| (to, envelope)));
            }
        }
    }

    /// Lets `ms` milliseconds pass, with regular heartbeats from the leader.
    fn advance(&mut self, ms: u64) {
        for _ in 0..ms / HEARTBEAT_MS {
            self.now += HEARTBEAT_MS;
            for id in [LEADER, CLIENT] {
                self.act(id, RelayRouter::tick);
            }
            for to in [RELAYS[0], RELAYS[1], CLIENT] {
                let message = Message::Gateway(ToGateway::Leading {
                    ballot: ballot(1, LEADER),
                    format: FormatVersion::FIRST,
                });
                let heartbeat = Envelope::new(node(LEADER), None, message);
                self.act(LEADER, |relays, now, out| relays.send(now, node(to), heartbeat, out));
            }
        }
    }

    /// Whether a message of `from` arrives at `to`, once and unchanged.
    fn reaches(&mut self, from: u64, to: u64) -> bool {
        self.received.clear();
        self.act(from, |relays, now, out| relays.send(now, node(to), plain_message(from), out));
        self.received == [(node(to), plain_message(from))]
    }
}
