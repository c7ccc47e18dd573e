//! Drives the hub of each learner and the client of each client node, as the daemon has to.

use std::time::Duration;

use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::learner::ReadKind;
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{Index, Instant, NodeId};
use paxosd_core::watch::{Client, Hub, client, hub};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::{RETRY, Scene, WatchStep};
use crate::host::{Arrival, Host, Output};
use crate::learner_host::Read;
use crate::world::World;

/// The read with which a hub confirms. No caller's read has this token.
const CONFIRMATION: Read =
    Read { token: u64::MAX, kind: ReadKind::Linearizable, after: Index::ZERO, request: None };

/// The time that a hub takes for one page of the history.
const PAGE: Duration = Duration::from_millis(2);

/// A hub or a client, with its timer.
#[derive(Debug)]
pub(super) struct End<T> {
    pub(super) role: T,
    rings_at: Option<Instant>,
}

impl<T> End<T> {
    /// Sets the timer, unless it rings early enough already. Returns when it has to ring then.
    fn set_timer(&mut self, now: Instant, deadline: Option<Instant>) -> Option<Duration> {
        let at = deadline?.max(now + PAGE);
        let is_earlier = self.rings_at.is_none_or(|set| at < set);
        is_earlier.then(|| self.rings_at.insert(at).since(now))
    }

    /// Whether the timer was set for `now`. Other rings are left over from earlier settings.
    fn rings(&mut self, now: Instant) -> bool {
        self.rings_at.take_if(|at| *at <= now).is_some()
    }
}

impl World {
    /// Shows the hub of a node, if it has one, what its learner has done in a turn.
    pub(crate) fn show_hub(&mut self, node: NodeId, outputs: &[Output]) {
        if self.keys.as_ref().is_some_and(|keys| keys.watches.hubs.contains_key(&node)) {
            self.with_watches(|scene| scene.show_hub(node, outputs));
        }
    }
}

impl Scene<'_> {
    fn show_hub(&mut self, node: NodeId, outputs: &[Output]) {
        let mut inputs = Vec::new();
        for output in outputs {
            if let Output::Delivered(slot) = output {
                // A learner that serves watches hardly ever needs a snapshot. So some slots reach
                // its hub as a snapshot would: the store moves on, and the changes are left out.
                if slot.changes.is_empty() || !self.watches.rng.random_bool(self.watches.trouble) {
                    inputs.extend(slot.changes.iter().cloned().map(hub::Input::Applied));
                }
            } else if matches!(output, Output::Event(Event::Restores { .. })) {
                self.count("snapshots");
            } else if matches!(output, Output::Ready(token, ..) if *token == CONFIRMATION.token) {
                inputs.push(hub::Input::Confirmed);
            }
        }
        self.run_hub(node, inputs);
    }

    pub(super) fn on_ring(&mut self, node: NodeId) {
        let now = self.world.now;
        let Some(has_host) = self.world.nodes.get(&node).map(|it| it.host.is_some()) else {
            return;
        };
        if has_host && !self.world.is_up(node) {
            return self.schedule(RETRY, WatchStep::Ring(node));
        }
        if let Some(end) = self.watches.hubs.get_mut(&node)
            && end.rings(now)
        {
            end.role.tick(now);
            self.run_hub(node, Vec::new());
        } else if let Some(end) = self.watches.clients.get_mut(&node)
            && end.rings(now)
        {
            let mut effects = Vec::new();
            end.role.tick(now, &mut effects);
            self.carry_out(node, effects);
            self.flush_client(node);
        }
    }

    /// Starts the hub of a learner, if it has none. Returns whether the learner can have one.
    pub(super) fn start_hub(&mut self, node: NodeId) -> bool {
        let can_serve = log_of(self.world, node).is_some();
        if can_serve {
            let new = || End { role: Hub::new(self.watches.settings), rings_at: None };
            self.watches.hubs.entry(node).or_insert_with(new);
        }
        can_serve
    }

    /// Runs one turn of a hub.
    pub(super) fn run_hub(&mut self, node: NodeId, inputs: Vec<hub::Input>) {
        let Some(end) = self.watches.hubs.get_mut(&node) else { return };
        let Some(log) = log_of(self.world, node) else { return };
        let mut effects = Vec::new();
        for input in inputs {
            end.role.step(input, &mut effects);
        }
        end.role.flush(log.store(), &mut effects);
        if let Some(after) = end.set_timer(self.world.now, end.role.deadline()) {
            self.schedule(after, WatchStep::Ring(node));
        }
        for effect in effects {
            match effect {
                hub::Effect::Send(id, message) => self.send_to_client(id, &message),
                hub::Effect::Confirm => self.world.give(node, Arrival::Read(CONFIRMATION)),
            }
        }
    }

    /// Starts the client of a node, if it has none. Each start prefers other learners.
    pub(super) fn start_client(&mut self, node: NodeId) {
        if self.watches.clients.contains_key(&node) {
            return;
        }
        let end = End { role: Client::new(self.watches.settings), rings_at: None };
        self.watches.clients.insert(node, end);
        let mut learners: Vec<_> = self.world.learners().into_iter().collect();
        learners.shuffle(&mut self.watches.rng);
        self.step_client(node, client::Input::Learners(learners));
    }

    pub(super) fn step_client(&mut self, node: NodeId, input: client::Input) {
        let Some(end) = self.watches.clients.get_mut(&node) else { return };
        let mut effects = Vec::new();
        end.role.step(self.world.now, input, &mut effects);
        self.carry_out(node, effects);
    }

    /// Ends the turn of a client.
    pub(super) fn flush_client(&mut self, node: NodeId) {
        let Some(end) = self.watches.clients.get_mut(&node) else { return };
        let mut effects = Vec::new();
        end.role.flush(self.world.now, &mut effects);
        if let Some(after) = end.set_timer(self.world.now, end.role.deadline()) {
            self.schedule(after, WatchStep::Ring(node));
        }
        self.carry_out(node, effects);
    }

    fn carry_out(&mut self, node: NodeId, effects: Vec<client::Effect>) {
        for effect in effects {
            match effect {
                client::Effect::Connect(id, learner) => self.connect(node, id, learner.node()),
                client::Effect::Disconnect(id) => self.disconnect(node, id),
                client::Effect::Send(id, message) => self.send_to_hub(node, id, &message),
                client::Effect::Tell(stream, notice) => self.tell(stream, notice),
            }
        }
    }
}

fn log_of(world: &World, node: NodeId) -> Option<&StateMachine> {
    let Host::Learner(host) = world.nodes.get(&node)?.host.as_ref()? else { return None };
    host.learner().log()
}
