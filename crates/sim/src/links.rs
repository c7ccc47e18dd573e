//! Links in the simulator: what nodes send each other, and when connections come and go.

use std::time::Duration;

use paxosd_core::paxos::codec::frame;
use paxosd_core::paxos::message::{Envelope, Message, Outbound, ToLearner, ToProposer};
use paxosd_core::types::{EpochId, FormatVersion, NodeId, Role};
use rand::RngExt;

use crate::host::{Arrival, proposal};
use crate::network::{Flight, Route};
use crate::report::role_of;
use crate::trace::{Kind, What};
use crate::world::{Happening, Liveness, World, number};

impl World {
    pub(crate) fn send(&mut self, from: NodeId, epoch: Option<EpochId>, outbound: Outbound) {
        let (to, mut message) = outbound.into_parts();
        self.formats.on_send(from, &message, self.format, &mut self.oracle);
        if self.programs.get(&from).is_some_and(|&program| program < FormatVersion::MEMBERS) {
            if let Message::Proposer(ToProposer::Identity(identity)) = &mut message {
                identity.nonce = 0;
            }
            // The first release forms a cluster without asking the learners.
            if role_of(from) == Role::Proposer
                && matches!(message, Message::Learner(ToLearner::AskEpoch))
            {
                let message = Message::Proposer(ToProposer::Epoch(None));
                let answer = Envelope { from: to, epoch: None, message };
                return self.give(from, Arrival::Message(answer));
            }
        }
        self.route(to, Envelope::new(from, epoch, message));
    }

    /// Hands a message to the link to `to`.
    pub(crate) fn send_hop(&mut self, to: NodeId, envelope: Envelope) {
        let Envelope { from, epoch, .. } = envelope;
        // As the daemon does: no program gets what it cannot read.
        if self.programs.get(&to).is_some_and(|&program| envelope.format() > program) {
            return;
        }
        if let Message::Acceptor(message) = &envelope.message
            && let Some((ballot, slot, batch)) = proposal(message)
        {
            self.oracle.on_proposal(number(epoch), ballot, slot, batch);
            // Around its command, a batch has a length and the stamp.
            if batch.len() > self.options.command_bytes_max() + 4 + 6 {
                let detail = format!("slot {slot} has {} bytes", batch.len());
                self.oracle.accuse("a batch fits into a message", detail);
            }
        }
        let route = Route { from, to };
        self.count_message(route, || frame::encode(&envelope).len());
        let told = self.trace.keeps_moments().then(|| envelope.message.clone());
        let (id, fate, flights) = self.network.send(self.now, route, envelope, &self.options);
        if fate.is_unruly()
            && let Some(schedule) = self.trace.schedule()
        {
            schedule.messages.push(id);
        }
        if let Some(message) = told {
            self.trace.keep(self.now, from, || What::Sends { id, message, fate });
        }
        self.launch(flights);
    }

    pub(crate) fn launch(&mut self, flights: Vec<Flight>) {
        for flight in flights {
            self.schedule_at(flight.at, Happening::Arrive(Box::new(flight)));
        }
    }

    /// Lets each node try to connect to all that it speaks to.
    pub(crate) fn plan_connections(&mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for &from in &ids {
            for &to in &ids {
                if from != to && speaks_to(role_of(from), role_of(to)) {
                    let route = Route { from, to };
                    let after = self.network.rng(route).millis(0..=800);
                    self.schedule(after, Happening::Connect(route));
                }
            }
        }
    }

    pub(crate) fn on_connect(&mut self, route: Route) {
        let Route { from, to } = route;
        let is_alive = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.host.is_some());
        let is_lost =
            |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.liveness == Liveness::Lost);
        if self.network.is_up(route) || is_lost(&from) || is_lost(&to) {
            return;
        }
        let back = Route { from: to, to: from };
        if !self.nodes.get(&from).is_some_and(|node| node.liveness == Liveness::Up)
            || !is_alive(&to)
            || !self.knows(from, to)
            || self.network.is_blocked(route)
            || self.network.is_blocked(back)
        {
            let after = self.network.rng(route).millis(20..=250);
            self.schedule(after, Happening::Connect(route));
            return;
        }
        self.network.connect(route);
        self.trace.note(self.now, Some(from), (Kind::Connects, &[to.get().into()]), || {
            format!("connects to {to}")
        });
        self.tell_link_up(from, to);
    }

    fn tell_link_up(&mut self, from: NodeId, to: NodeId) {
        self.with_detours(from, |detours, now, out| detours.on_link(now, to, true, out));
        self.give(from, Arrival::LinkUp(to));
        if let (Role::Proposer, Some(&program)) = (role_of(from), self.programs.get(&to)) {
            self.give(from, Arrival::Readable(to, program));
        }
    }

    /// A node hears that a link to or from `peer` is broken. As in the program, it then hears again
    /// that the link to `peer` is up, if it is.
    pub(crate) fn on_broken(&mut self, node: NodeId, peer: NodeId) {
        self.with_detours(node, |detours, now, out| detours.on_link(now, peer, false, out));
        self.give(node, Arrival::LinkDown(peer));
        if self.network.is_up(Route { from: node, to: peer }) {
            self.tell_link_up(node, peer);
        }
    }

    /// A connection ends; both ends hear of it, each in its time, before it comes again.
    pub(crate) fn break_link(&mut self, route: Route) {
        if !self.network.disconnect(route) {
            return;
        }
        let Route { from, to } = route;
        self.trace.note(self.now, Some(from), (Kind::Loses, &[to.get().into()]), || {
            format!("loses {to}")
        });
        let mut last = Duration::ZERO;
        for (node, peer) in [(from, to), (to, from)] {
            let rng = self.network.rng(route);
            let is_prompt = rng.random_bool(0.5);
            let after = rng.millis(if is_prompt { 0..=2 } else { 10..=400 });
            last = last.max(after);
            self.schedule(after, Happening::Broken { node, peer });
        }
        let after = last + self.network.rng(route).millis(1..=100);
        self.schedule(after, Happening::Connect(route));
    }
}

/// Whether nodes of these roles keep a connection.
pub(crate) fn speaks_to(from: Role, to: Role) -> bool {
    match from {
        Role::Proposer | Role::Learner => true,
        Role::Acceptor => to != Role::Acceptor,
        Role::Client => matches!(to, Role::Proposer | Role::Acceptor),
    }
}
