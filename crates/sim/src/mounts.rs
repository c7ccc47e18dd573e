//! Volumes that are missing at one start of an acceptor, and mounted again later.
//!
//! Meanwhile the cluster may admit the empty directory below the mount point. The returned volume
//! must then vote again, under a new identity, and only if that directory stays away.

use std::rc::Rc;
use std::time::Duration;

use paxosd_core::paxos::proposer::Members;
use paxosd_core::types::{AcceptorId, NodeId, Role, StorageId};

use crate::costs::{Layout, node, put};
use crate::happening::Happening;
use crate::host::{Arrival, Host, SharedDisk};
use crate::report::{ACCEPTORS, LEARNERS, PROPOSERS};
use crate::trace::Kind;
use crate::world::World;

/// How long a volume stays unmounted in a random run. That is usually enough for the cluster to
/// admit the empty directory.
const UNMOUNTED_FOR: Duration = Duration::from_secs(3);

/// The default of `acceptor.replace_after_ms`, which the directed cases use.
const REPLACE_AFTER: Duration = Duration::from_secs(5);

impl World {
    /// Call this before the node `id` loses its directory. In one run of seven, an acceptor's
    /// directory is only unmounted, and returns later.
    pub(crate) fn plan_return_of_volume(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get(&id) else { return };
        let is_intact_journal = node.role == Role::Acceptor && !node.disk.borrow().has_rotted;
        if self.plan.seed % 7 == 5 && self.budget.is_formed && is_intact_journal {
            self.mishaps.unmounted_volumes.insert(id, Rc::clone(&node.disk));
            self.schedule(UNMOUNTED_FOR, Happening::VolumeReturns(id));
        }
    }

    /// Restarts the acceptor `id` on its old volume, if the cluster can spare the directory that
    /// the volume hides.
    pub(crate) fn return_volume(&mut self, id: NodeId) {
        let Some(volume) = self.mishaps.unmounted_volumes.remove(&id) else { return };
        if !self.is_up(id) || self.budget.rotten.contains(&id) || !self.can_lose(AcceptorId(id)) {
            return;
        }
        self.trace.note(self.now, Some(id), (Kind::Strikes, &[]), || "volume returns".to_owned());
        *self.counters.faults.entry("returned volume").or_default() += 1;
        self.restart(id);
        self.mount(id, volume);
        self.with_disk(id, |disk| (disk.is_full, disk.is_failing) = (false, false));
    }

    /// Gives the stopped node `id` another disk, and returns the disk that it had.
    fn mount(&mut self, id: NodeId, disk: SharedDisk) -> SharedDisk {
        std::mem::replace(&mut self.nodes.get_mut(&id).expect("the node exists").disk, disk)
    }
}

/// A cluster whose last acceptor has started without its volume, and votes with an empty directory.
struct Unmounted {
    world: World,
    acceptor: NodeId,
    /// The disk that the acceptor does not use at the moment.
    hidden: SharedDisk,
}

impl Unmounted {
    fn new() -> Self {
        let mut world = World::calm(Layout::TenNodes);
        // Proposers read this option when they start.
        world.options.replace_after = Some(REPLACE_AFTER);
        proposers().for_each(|proposer| world.lose(proposer));
        let acceptor = node(ACCEPTORS + 2);
        world.lose(acceptor);
        let hidden = Rc::clone(&world.nodes.get(&acceptor).expect("it exists").disk);
        world.renew_disk(acceptor);
        world.bring_back_lost();
        let mut this = Self { world, acceptor, hidden };
        this.run_and_write(2 * REPLACE_AFTER);
        assert!(this.admitted() == this.mounted(), "an empty directory is not admitted");
        this
    }

    /// Restarts the acceptor on its other disk.
    fn swap_disks(&mut self) {
        self.world.lose(self.acceptor);
        self.hidden = self.world.mount(self.acceptor, Rc::clone(&self.hidden));
        self.world.bring_back_lost();
    }

    /// Lets the operator request a change that keeps all members.
    fn begin_next_epoch(&mut self) {
        let world = &mut self.world;
        let members = Members { acceptors: world.acceptors(), learners: world.learners() };
        let leader = proposers().find(|proposer| world.leads(*proposer)).expect("one leads");
        world.give(leader, Arrival::ChangeMembers(members));
        world.run_for(REPLACE_AFTER / 5);
    }

    fn run_and_write(&mut self, span: Duration) {
        self.world.count(|world| {
            world.run_for(span);
            put(world, 1, 100);
        });
    }

    /// The identity of the directory on which the acceptor runs.
    fn mounted(&self) -> StorageId {
        self.world.nodes.get(&self.acceptor).expect("it exists").disk.borrow().id
    }

    /// The identity that the current epoch names for the acceptor.
    fn admitted(&self) -> StorageId {
        let first = self.world.nodes.get(&node(ACCEPTORS)).and_then(|node| node.host.as_ref());
        let Some(Host::Acceptor(host)) = first else { panic!("it runs") };
        let epoch = host.stored_epoch().expect("the cluster has formed");
        *epoch.acceptors.get(&AcceptorId(self.acceptor)).expect("it is a member")
    }
}

fn proposers() -> impl Iterator<Item = NodeId> {
    (PROPOSERS..).take(3).map(node)
}

pub(crate) fn a_returned_volume_votes_again_under_a_new_identity() {
    let mut cluster = Unmounted::new();
    let (old, replacement) = (cluster.hidden.borrow().id, cluster.mounted());
    cluster.swap_disks();
    cluster.world.lose(node(ACCEPTORS + 1));
    cluster.world.run_for(3 * REPLACE_AFTER);
    assert!(cluster.admitted() == replacement, "an acceptor is readmitted without a quorum");
    assert!(cluster.mounted() == old, "an acceptor gives up its journal before it is readmitted");

    cluster.world.bring_back_lost();
    cluster.run_and_write(2 * REPLACE_AFTER);
    assert!(cluster.admitted() == cluster.mounted(), "a returned volume does not vote again");
    assert!(cluster.admitted() != old, "a returned volume votes under its old identity");

    // The quorum now needs the vote of the returned volume.
    cluster.world.lose(node(ACCEPTORS + 1));
    cluster.run_and_write(REPLACE_AFTER);
}

/// The old directory answers for a moment, and just then an operator changes the members.
pub(crate) fn a_replacement_that_restarts_keeps_its_vote() {
    let mut cluster = Unmounted::new();
    let replacement = cluster.mounted();
    // The simulated operator renews all acceptors in an even epoch, so move on to the third.
    cluster.begin_next_epoch();
    cluster.swap_disks();
    cluster.world.run_for(REPLACE_AFTER / 5);
    cluster.begin_next_epoch();
    assert!(cluster.world.epoch_of(LEARNERS) == 4, "a waiting directory blocks a change");
    assert!(cluster.admitted() == replacement, "a restart costs a replacement its vote");
    cluster.swap_disks();
    cluster.run_and_write(2 * REPLACE_AFTER);
    assert!(cluster.admitted() == replacement, "a restart costs a replacement its vote");
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::message::{Envelope, Identity, Message, ToProposer};

    use super::*;

    /// One request of the old machine gets through, while its replacement keeps running.
    #[test]
    fn a_replacement_that_runs_keeps_its_vote() {
        let mut cluster = Unmounted::new();
        let epoch = cluster.world.epoch_of(LEARNERS);
        let (acceptor, storage) = (AcceptorId(cluster.acceptor), cluster.hidden.borrow().id);
        let request = Identity { nonce: 0, acceptor, storage, epoch: None, active: true };
        for proposer in proposers() {
            let message = Message::Proposer(ToProposer::Identity(request.clone()));
            let envelope = Envelope::new(cluster.acceptor, None, message);
            cluster.world.give(proposer, Arrival::Message(envelope));
        }
        cluster.run_and_write(2 * REPLACE_AFTER);
        assert!(cluster.world.epoch_of(LEARNERS) == epoch, "a readmission begins beside a voter");
    }
}
