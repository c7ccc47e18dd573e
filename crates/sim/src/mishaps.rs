//! Faults that destroy no byte, but mislead a machine: read errors that pass, a wrong file, and a
//! return to a snapshot. Read errors may hit all machines at once. The cluster must heal without a
//! command, and no automatic step may remove the last intact copy of anything.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use paxosd_core::backup::votes::OldVotes;
use paxosd_core::paxos::journal::Storage as _;
use paxosd_core::paxos::scrub::sound_records;
use paxosd_core::paxos::state_machine::Delivered;
use paxosd_core::types::{
    AcceptorId, EpochId, FormatVersion, Instant, NodeId, Role, Slot, StorageId,
};
use rand::RngExt as _;

use crate::disk::SimStorage;
use crate::host::{Arrival, ClientHost, Host, SharedDisk};
use crate::network::Route;
use crate::rng::SimRng;
use crate::trace::Kind;
use crate::world::{Happening, World};

/// The mishaps that are under way.
#[derive(Debug, Default)]
pub(crate) struct Mishaps {
    /// The proposer that has a wrong file.
    pub(crate) wrong_file: Option<NodeId>,
    snapshots: BTreeMap<NodeId, Snapshot>,
    /// The volumes that acceptors have lost, and will get back.
    pub(crate) unmounted_volumes: BTreeMap<NodeId, SharedDisk>,
    /// The first slot whose format lets a learner repair its log.
    repairs_from: Option<Slot>,
}

impl Mishaps {
    pub(crate) fn on_delivered(&mut self, delivered: &Delivered) {
        if delivered.format >= FormatVersion::REPAIRS {
            self.repairs_from.get_or_insert(delivered.slot);
        }
    }
}

/// The memory of a client node.
#[derive(Debug)]
struct Snapshot {
    host: ClientHost,
    life: u64,
    /// When it was taken, if the machine's clock will go back too.
    clock: Option<Instant>,
}

impl World {
    /// In two runs of seven, a mishap may come with each fault.
    pub(crate) fn begin_mishap(&mut self, rng: &mut SimRng) {
        if !matches!(self.plan.seed % 7, 1 | 3) || self.format < FormatVersion::REPAIRS {
            return;
        }
        // A learner with files of an older format needs the copy of another one.
        let can_repair = self.mishaps.repairs_from.is_some_and(|it| self.oracle.is_stored(it));
        let (name, nodes) = match rng.random_range(0..6_u32) {
            0 => ("read errors", self.fail_reads(Role::Acceptor, rng)),
            1 if can_repair => ("read errors", self.fail_reads(Role::Learner, rng)),
            2 => ("wrong file", Vec::from_iter(self.give_wrong_file(rng))),
            3 | 4 => ("snapshot", Vec::from_iter(self.take_snapshot(rng))),
            _ => return,
        };
        for id in nodes {
            self.trace.note(self.now, Some(id), (Kind::Strikes, &[]), || name.to_owned());
            *self.counters.faults.entry(name).or_default() += 1;
            self.schedule(rng.millis(100..=2_500), Happening::MishapEnds(id));
        }
    }

    pub(crate) fn end_mishap(&mut self, id: NodeId) {
        self.with_disk(id, |disk| disk.unreadable = 0..0);
        self.mishaps.wrong_file.take_if(|it| *it == id);
        if let Some(snapshot) = self.mishaps.snapshots.remove(&id) {
            self.return_to(id, snapshot);
        }
    }

    /// Some nodes with `role` restart, and cannot read one block of each file.
    fn fail_reads(&mut self, role: Role, rng: &mut SimRng) -> Vec<NodeId> {
        let all = self.nodes.iter().filter(|(id, node)| node.role == role && self.is_up(**id));
        let hit: Vec<NodeId> = all.map(|(id, _)| *id).filter(|_| rng.random_bool(0.6)).collect();
        for &id in &hit {
            let block = 4096 * rng.random_range(0..=1_usize);
            self.restart(id);
            self.with_disk(id, |disk| {
                (disk.unreadable, disk.has_rotted) = (block..block + 4096, true);
                disk.sound_values.clear();
            });
        }
        hit
    }

    fn give_wrong_file(&mut self, rng: &mut SimRng) -> Option<NodeId> {
        let is_minority = self.options.edits_file && self.options.listed(Role::Proposer) > 1;
        self.mishaps.wrong_file = self.any_up(rng, |role| is_minority && role == Role::Proposer);
        self.mishaps.wrong_file
    }

    /// Saves an idle gateway. The guarantees leave out the requests that a snapshot contains, and
    /// sessions that the learners forget meanwhile.
    fn take_snapshot(&mut self, rng: &mut SimRng) -> Option<NodeId> {
        let id = self.any_up(rng, |role| role == Role::Client)?;
        let Some(Host::Client(host)) = &self.nodes.get(&id)?.host else { return None };
        if host.gateway().status().in_flight > 0 || self.options.limits.session_window < 1_000 {
            return None;
        }
        let (host, clock) = (ClientHost::clone(host), rng.random_bool(0.5).then_some(self.now));
        self.mishaps.snapshots.insert(id, Snapshot { host, life: self.life(id), clock });
        Some(id)
    }

    fn return_to(&mut self, id: NodeId, Snapshot { mut host, life, clock }: Snapshot) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.life == life) else { return };
        host.behind += clock.map_or(Duration::ZERO, |then| self.now.since(then));
        node.host = Some(Host::Client(Box::new(host)));
        self.workload.streams.on_disconnected(id);
        self.trace.note(self.now, Some(id), (Kind::Strikes, &[]), || "goes back".to_owned());
        for other in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.break_link(Route { from: id, to: other });
            self.give(id, Arrival::LinkDown(other));
        }
        self.give(id, Arrival::Known(self.known_to(id)));
        self.give(id, Arrival::Timer);
    }

    pub(crate) fn restart(&mut self, id: NodeId) {
        self.crash(id);
        self.schedule(Duration::from_millis(5), Happening::Start(id));
    }

    /// An acceptor must resume with all that it has answered.
    pub(crate) fn on_resumed(&mut self, id: NodeId, epoch: Option<EpochId>) {
        *self.counters.faults.entry("resumed journal").or_default() += 1;
        if let Some(node) = self.nodes.get(&id)
            && let Some(Host::Acceptor(host)) = &node.host
            && let Some(durable) = host.durable()
            // If the same turn has ended that epoch, its last answers have not left yet.
            && durable.acceptor().epoch() == epoch
        {
            self.oracle
                .on_acceptor_start((AcceptorId(id), node.disk.borrow().id), durable.acceptor());
        }
    }

    pub(crate) fn on_adopted(&mut self, id: NodeId, old: StorageId) {
        *self.counters.faults.entry("adopted standby").or_default() += 1;
        self.budget.rotten.remove(&id);
        if self.oracle.is_named_last((AcceptorId(id), old)) {
            self.oracle.accuse("a journal stays while its votes count", format!("node {id}"));
        }
    }

    /// Checks the values that `paxosd recover` would call certain, with the journals as they are.
    pub(crate) fn check_recovery(&mut self) {
        let epochs = self.nodes.values().filter_map(|node| match &node.host {
            Some(Host::Acceptor(host)) => host.durable()?.acceptor().formed(),
            _ => None,
        });
        let Some(epoch) = epochs.max_by_key(|epoch| epoch.number()) else { return };
        let mut votes = OldVotes::of(epoch.clone());
        for (id, node) in self.nodes.iter().filter(|(_, node)| node.role == Role::Acceptor) {
            let files = SimStorage(Rc::clone(&node.disk));
            votes
                .add(AcceptorId(*id), sound_records(&files, &files.segments()).unwrap_or_default());
        }
        for slot in (1..=self.counters.slots).map(Slot::new) {
            let Some((_, batch, true)) = votes.choose(slot) else { continue };
            self.oracle.on_recovered(slot, batch);
            if batch.sealed().is_some() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::runner;

    #[test]
    fn a_restored_cluster_heals_although_only_acceptors_know_its_epoch() {
        assert_eq!(runner::run(400, false).violation, None);
    }

    #[test]
    fn read_errors_spare_an_only_copy_in_a_format_without_repairs() {
        assert_eq!(runner::run(403_682_026_639, false).violation, None);
    }
}
