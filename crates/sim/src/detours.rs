//! Runs the detours of each node, between its role and the simulated links.

use std::time::Duration;

use paxosd_core::paxos::message::{Envelope, Message};
use paxosd_core::paxos::relays::{Hops, RelayRouter};
use paxosd_core::types::{FormatVersion, Instant, NodeId, Role};

use crate::host::Arrival;
use crate::report::role_of;
use crate::world::{Happening, World};

/// How long after its time a node that stands still looks again whether something is due.
const STALLED: Duration = Duration::from_millis(50);

impl World {
    /// Gives a node that starts its detours, unless its program is too old to know them.
    pub(crate) fn start_detours(&mut self, id: NodeId) {
        let is_new = self.programs.get(&id).is_some_and(|&it| it >= FormatVersion::DETOURS);
        let detours = RelayRouter::new(id, role_of(id), self.now, self.options.timeout);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.detours = is_new.then_some(detours);
        let life = node.life;
        self.name_helpers(id);
        self.on_detours_due(id, life);
    }

    /// Tells the detours of a node which other nodes it knows of.
    pub(crate) fn name_helpers(&mut self, id: NodeId) {
        let known = self.nodes.keys().filter(|&&other| other != id && self.knows(id, other));
        let peers: Vec<_> = known.map(|&other| (other, role_of(other))).collect();
        self.with_detours(id, |detours, _, _| detours.set_peers(peers));
    }

    /// Something may be due.
    pub(crate) fn on_detours_due(&mut self, id: NodeId, life: u64) {
        if self.nodes.get(&id).is_none_or(|node| node.life != life) {
            return;
        }
        if !self.is_up(id) {
            return self.schedule(STALLED, Happening::DetoursDue(id, life));
        }
        let is_arriving =
            self.options.bandwidth.is_some() && self.network.arriving_for(id, self.now).is_some();
        let due = self.with_detours(id, |detours, now, out| {
            if is_arriving {
                detours.on_arriving(now);
            }
            detours.tick(now, out);
            detours.deadline()
        });
        if let Some(at) = due.flatten() {
            self.schedule_at(at, Happening::DetoursDue(id, life));
        }
    }

    /// Sends a message of a role, over a detour if there is one.
    pub(crate) fn route(&mut self, to: NodeId, envelope: Envelope) {
        let from = envelope.from;
        if self.nodes.get(&from).is_some_and(|node| node.detours.is_some()) {
            self.with_detours(from, |detours, now, out| detours.send(now, to, envelope, out));
        } else {
            self.send_hop(to, envelope);
        }
    }

    /// A node that runs takes a message from a link.
    pub(crate) fn receive(&mut self, id: NodeId, envelope: Envelope) {
        let has_detours = self.nodes.get(&id).is_some_and(|node| node.detours.is_some());
        let envelope = if has_detours && RelayRouter::concerns(&envelope.message) {
            self.with_detours(id, |detours, now, out| detours.receive(now, envelope, out)).flatten()
        } else {
            Some(envelope)
        };
        let Some(envelope) = envelope else { return };
        if let Message::Witness(message) = &envelope.message {
            self.ask_witness(id, (envelope.from, envelope.epoch), message);
        } else {
            self.give(id, Arrival::Message(envelope));
        }
    }

    /// Lets the detours of a node act, and sends what they want. `None` if it has none.
    pub(crate) fn with_detours<T>(
        &mut self,
        id: NodeId,
        act: impl FnOnce(&mut RelayRouter, Instant, &mut Hops) -> T,
    ) -> Option<T> {
        let detours = self.nodes.get_mut(&id)?.detours.as_mut()?;
        let (before, mut hops) = (detours.leader(), Hops::new());
        let result = act(detours, self.now, &mut hops);
        let leader = detours.leader();
        if leader != before && role_of(id) == Role::Client {
            self.give(id, Arrival::Detour(leader));
        }
        for (to, envelope) in hops {
            self.send_hop(to, envelope);
        }
        Some(result)
    }
}
