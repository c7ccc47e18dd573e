//! Puts back old copies of the directories of a minority. One seed of sixteen does this after its
//! cluster.
//!
//! The machines form three groups. The *copied* machines get their old directories back. The
//! *lagging* machines miss the writes that those copies lack. Together they are a quorum that knows
//! nothing of these writes. The acceptors of the remaining machines, which have the votes, stay
//! away. So only a learner can save the writes. If it responds in time, no rule may break.
//! Otherwise the writes must survive, or a learner must notice the conflict. The learner that has
//! the writes never drops them, not even for a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::{Op, Put, Request, Txn};
use paxosd_core::paxos::acceptor::LEARNER_WAIT_MAX;
use paxosd_core::paxos::message::{Envelope, Message, ToProposer};
use paxosd_core::paxos::proposer::{Members, ProposerStatus};
use paxosd_core::types::{AcceptorId, LearnerId, NodeId, Role};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use crate::costs::{Layout, node};
use crate::disk::Disk;
use crate::host::{Arrival, Host};
use crate::network::Route;
use crate::oracle::Violation;
use crate::report::{LEARNERS, place_in_role, role_of};
use crate::rng::SimRng;
use crate::world::{Happening, Liveness, World};

/// Enough time for an election, or for the learners to store and compare what is chosen.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Nodes that start have all their links within this time.
const CONNECT_TIME: Duration = Duration::from_millis(1100);

/// How long cut links stay cut. That is enough for several elections.
const CUT_TIME: Duration = Duration::from_secs(8);

/// The time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(37);

/// One rollback.
#[derive(Debug, Clone, Copy)]
struct Rollback {
    layout: Layout,
    /// Decides the groups of the machines, and the numbers of writes.
    seed: u64,
    /// What is put back.
    copies: Copies,
    /// What the lagging machines were doing when they were separated from the others.
    lag: Lag,
    /// Whether the members change after the copy was taken.
    changes_members: bool,
    /// When the first learner that has the writes starts, counted from the start of the acceptors.
    learner_delay: Duration,
    /// The roles to which that learner has no links at first.
    cut_from: &'static [Role],
    /// Whether the cluster deletes its old slots before the stopped learners return. They must then
    /// catch up from a snapshot.
    needs_snapshots: bool,
}

/// Which directories of a copied machine are put back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Copies {
    Acceptor,
    /// The learner's directory too, unless no other learner has the writes.
    Machine,
}

/// How the lagging machines miss the writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lag {
    /// They are killed while the cluster is idle.
    Killed,
    /// One of them leads. They vote for a write that is never chosen, and are killed.
    OutdatedVote,
    /// One of them leads. They are suspended, and it still believes that it leads when they resume.
    SuspendedLeader,
}

/// The nodes of each group.
#[derive(Debug)]
struct Groups {
    copied: BTreeSet<NodeId>,
    lagging: BTreeSet<NodeId>,
}

/// The case that an operator meets most often.
const PLAIN: Rollback = Rollback {
    layout: Layout::TenNodes,
    seed: 0,
    copies: Copies::Acceptor,
    lag: Lag::Killed,
    changes_members: false,
    learner_delay: Duration::ZERO,
    cut_from: &[],
    needs_snapshots: false,
};

/// Plays the rollback of `seed`, if it has one.
pub(crate) fn run(seed: u64) {
    if seed % 16 != 3 {
        return;
    }
    let mut rng = SimRng::of_seed(seed);
    let layout = match rng.random_range(0..5) {
        0 | 1 => Layout::TenNodes,
        2 | 3 => Layout::ThreeMachines,
        _ => Layout::FiveMachines,
    };
    let copies = if rng.random() { Copies::Acceptor } else { Copies::Machine };
    let plain = Rollback { layout, seed, copies, ..PLAIN };
    let lag = if rng.random() { Lag::Killed } else { Lag::OutdatedVote };
    let rollback = match rng.random_range(0..6) {
        0 => Rollback { lag: Lag::SuspendedLeader, ..plain },
        1 => Rollback { lag, changes_members: true, ..plain },
        2 => Rollback { lag, cut_from: &[Role::Learner], ..plain },
        3 => Rollback { lag, learner_delay: rng.millis(3_000..=8_000), ..plain },
        _ => Rollback { lag, learner_delay: rng.millis(0..=800), ..plain },
    };
    let needs_snapshots = rollback.learner_delay > LEARNER_WAIT_MAX && rng.random();
    Rollback { needs_snapshots, ..rollback }.play();
}

impl Rollback {
    /// Plays the rollback, and returns whether a learner has noticed a conflict.
    fn play(self) -> bool {
        let mut rng = SimRng::of_seed(self.seed).fork(1);
        let mut world = World::calm_with(self.layout, |options| {
            if self.needs_snapshots {
                options.segment_bytes = 16 << 10;
                options.checkpoint_indices = 16;
                options.trim_slots = 8;
            }
        });
        let groups = self.groups(&world, &mut rng);
        let holders = self.holders(&world, &groups);
        world.write_everywhere(rng.random_range(1..=5));
        // Let all votes reach the copies. A suspended node would remember a later one.
        world.run_for(3 * WRITE_INTERVAL);
        let copies = world.copy_directories(&groups.copied, &holders, &mut rng);
        if self.changes_members {
            let members = Members { acceptors: world.acceptors(), learners: world.learners() };
            world.give(world.leading_proposer(), Arrival::ChangeMembers(members));
            world.run_for(SETTLE_TIME);
        }
        let blocked = self.separate(&mut world, &groups.lagging);
        let before = world.oracle.answered();
        world.write_everywhere(rng.random_range(1..=40));
        world.run_for(SETTLE_TIME);
        assert!(world.oracle.answered() > before, "a quorum confirms no write: {self:?}");
        let holder = *holders.first().expect("a learner has confirmed the writes");
        let confirmed = world.learner_host(holder.get().into()).values();

        let running = world.nodes.keys().copied().filter(|id| world.is_up(*id));
        for id in running.collect::<Vec<_>>() {
            world.lose(id);
        }
        world.put_back(copies);
        world.schedule(Duration::ZERO, Happening::Unblock(blocked));
        let is_in_time = self.restart(&mut world, &groups, &holders);
        world.bring_back_lost();
        world.run_for(CUT_TIME);
        self.judge(&mut world, holder, &confirmed, is_in_time)
    }

    /// Assigns the machines to the groups.
    fn groups(self, world: &World, rng: &mut SimRng) -> Groups {
        let mut places: Vec<u64> = (0..world.options.acceptors).collect();
        places.shuffle(rng);
        // The first machines lag. Among ten nodes, only two of the three have a learner.
        let leader = place_in_role(world.leading_proposer());
        if self.lag != Lag::Killed || self.layout == Layout::TenNodes {
            places.sort_by_key(|place| *place != leader);
        }
        let minority = places.len() / 2;
        let copied_count = rng.random_range(1..=minority);
        let nodes_at = |places: &[u64]| {
            world.nodes.keys().copied().filter(|id| places.contains(&place_in_role(*id))).collect()
        };
        let (lagging, others) = places.split_at(minority);
        Groups { copied: nodes_at(others.split_at(copied_count).0), lagging: nodes_at(lagging) }
    }

    /// Returns the learners that will have the writes, beginning with those of copied machines.
    fn holders(self, world: &World, groups: &Groups) -> Vec<NodeId> {
        let learners = world.learners().into_iter().map(LearnerId::node);
        let (mut copied, others): (Vec<_>, Vec<_>) = learners
            .filter(|id| !groups.lagging.contains(id))
            .partition(|id| groups.copied.contains(id));
        if self.copies == Copies::Machine && !others.is_empty() {
            copied.clear();
        }
        [copied, others].concat()
    }

    /// Separates the `lagging` nodes from the others, which then elect a leader if they need one.
    /// Returns the routes that this has blocked.
    fn separate(self, world: &mut World, lagging: &BTreeSet<NodeId>) -> BTreeSet<Route> {
        let others = world.nodes.keys().copied().filter(|id| !lagging.contains(id));
        let routes = routes_between(lagging, &others.collect());
        world.network.block(&routes);
        if self.lag == Lag::OutdatedVote {
            world.write_at(lagging);
            world.run_for(WRITE_INTERVAL);
        }
        for &id in lagging {
            match self.lag {
                Lag::SuspendedLeader => world.pause(id, Duration::from_hours(1)),
                Lag::Killed | Lag::OutdatedVote => world.lose(id),
            }
        }
        world.run_for(SETTLE_TIME);
        routes
    }

    /// Starts the copied and the lagging machines and one of the `holders`, while callers write and
    /// read. Returns whether that learner has started in time.
    fn restart(self, world: &mut World, groups: &Groups, holders: &[NodeId]) -> bool {
        let holder = *holders.first().expect("a learner has confirmed the writes");
        let mut first: BTreeSet<NodeId> = &groups.copied | &groups.lagging;
        let is_with_acceptor = world.neighbours(holder).iter().any(|id| first.contains(id));
        if !is_with_acceptor {
            first.retain(|id| !holders.contains(id));
        }
        let others = world.nodes.keys().copied().filter(|id| self.cut_from.contains(&role_of(*id)));
        let mut cut = routes_between(&[holder].into(), &others.collect());
        cut.retain(|&route| !world.options.is_in_memory(route));
        world.network.block(&cut);
        world.schedule(CUT_TIME, Happening::Unblock(cut));

        world.bring_back(first);
        world.call_for(self.learner_delay);
        if self.needs_snapshots {
            world.overwrite_key(100);
        }
        world.bring_back(world.neighbours(holder).into_iter().chain([holder]));
        if self.lag == Lag::SuspendedLeader {
            world.run_for(CONNECT_TIME);
            groups.lagging.iter().for_each(|&id| world.resume(id));
            // This write reaches the leader before any news of the slots that it has missed.
            world.write_at(&groups.lagging);
        }
        let is_in_time = is_with_acceptor || self.learner_delay + CONNECT_TIME < LEARNER_WAIT_MAX;
        let before = world.oracle.answered();
        world.call_for(CUT_TIME);
        if is_in_time && self.cut_from.is_empty() {
            self.assert_rules_hold(world);
            assert!(world.oracle.answered() > before, "a quorum does not restart\n{self:?}");
        }
        is_in_time
    }

    /// Checks that every learner has the `confirmed` values, unless a learner has noticed a
    /// conflict. The `holder` must have them in any case, because a simulated learner does not move
    /// its state aside. Returns whether a learner has noticed a conflict.
    fn judge(
        self,
        world: &mut World,
        holder: NodeId,
        confirmed: &[Bytes],
        is_in_time: bool,
    ) -> bool {
        let before = world.oracle.answered();
        world.write_everywhere(3);
        world.run_for(SETTLE_TIME);
        let learners = world.learners().into_iter();
        let hosts: Vec<_> = learners.map(|id| world.learner_host(id.node().get().into())).collect();
        let is_noticed = hosts.iter().any(|host| host.learner().readiness().is_faulty);
        if is_in_time {
            self.assert_rules_hold(world);
            assert!(world.oracle.answered() > before, "the cluster confirms no write: {self:?}");
        }
        let is_kept = hosts.iter().all(|host| host.values().starts_with(confirmed));
        assert!(is_kept || is_noticed, "a write is lost, and no learner notices: {self:?}");
        let kept = world.learner_host(holder.get().into()).values();
        assert!(kept.starts_with(confirmed), "a learner drops a confirmed write: {self:?}");
        is_noticed
    }

    fn assert_rules_hold(self, world: &World) {
        if let Some(Violation { rule, detail }) = world.oracle.violation() {
            panic!("a rollback breaks \"{rule}\"\n{detail}\n{self:?}");
        }
    }
}

/// Returns the routes from each of `these` nodes to each of `others`, and back.
fn routes_between(these: &BTreeSet<NodeId>, others: &BTreeSet<NodeId>) -> BTreeSet<Route> {
    let pairs = these.iter().flat_map(|&this| others.iter().map(move |&that| (this, that)));
    pairs.flat_map(|(from, to)| [Route { from, to }, Route { from: to, to: from }]).collect()
}

impl World {
    fn leading_proposer(&self) -> NodeId {
        self.nodes.keys().copied().find(|id| self.leads(*id)).expect("a proposer leads")
    }

    fn running_with_role(&self, role: Role) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|id| role_of(*id) == role && self.is_up(*id)).collect()
    }

    fn proposer_statuses(&self) -> impl Iterator<Item = ProposerStatus> {
        self.nodes.values().filter_map(|node| match &node.host {
            Some(Host::Proposer(host)) => Some(host.proposer.status(self.now)),
            _ => None,
        })
    }

    /// Appends one value at each running client node among `nodes`.
    fn write_at<'n>(&mut self, nodes: impl IntoIterator<Item = &'n NodeId>) {
        for &id in nodes {
            if role_of(id) == Role::Client && self.is_up(id) {
                self.append(id, 0);
            }
        }
    }

    /// Appends `count` values at each running client node.
    fn write_everywhere(&mut self, count: u64) {
        for _ in 0..count {
            self.write_at(&self.running_with_role(Role::Client));
            self.run_for(WRITE_INTERVAL);
        }
    }

    /// Writes a large value to one key, `count` times. The learners soon delete such slots.
    fn overwrite_key(&mut self, count: u64) {
        let then = vec![Op::Put(Put::new("large", vec![b'x'; 2000]))];
        let request = Request::Txn(Txn { compares: Vec::new(), then, or_else: Vec::new() });
        let gateway = *self.running_with_role(Role::Client).first().expect("a client node runs");
        for _ in 0..count {
            self.ask(gateway, &request);
            self.run_for(WRITE_INTERVAL);
        }
    }

    /// Lets `span` pass, while callers read at each running learner and write now and then.
    fn call_for(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            for learner in self.running_with_role(Role::Learner) {
                self.read_now(learner);
            }
            self.write_at(&self.running_with_role(Role::Client));
            self.run_for(end.since(self.now).min(Duration::from_millis(400)));
        }
    }

    /// Copies the directories of `nodes` while they run, except for those of the `holders`.
    fn copy_directories(
        &self,
        nodes: &BTreeSet<NodeId>,
        holders: &[NodeId],
        rng: &mut SimRng,
    ) -> BTreeMap<NodeId, Disk> {
        let copied = self.nodes.iter().filter(|(id, node)| {
            nodes.contains(id)
                && !holders.contains(id)
                && matches!(node.role, Role::Acceptor | Role::Learner)
        });
        copied
            .map(|(&id, node)| {
                let mut copy = node.disk.borrow().clone();
                copy.crash(rng);
                (id, copy)
            })
            .collect()
    }

    /// Replaces the directories of stopped nodes with `copies`.
    fn put_back(&mut self, copies: BTreeMap<NodeId, Disk>) {
        for (id, copy) in copies {
            self.with_disk(id, |disk| *disk = copy);
            if role_of(id) == Role::Acceptor {
                self.oracle.on_old_copy(AcceptorId(id));
            } else {
                self.oracle.on_learner_wiped(LearnerId(id));
            }
        }
    }

    /// Starts those of `nodes` that were gone for good.
    fn bring_back(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for id in nodes {
            if let Some(node) = self.nodes.get_mut(&id).filter(|it| it.liveness == Liveness::Lost) {
                node.liveness = Liveness::Down;
                self.start(id);
            }
        }
        self.plan_connections();
    }

    /// Kills the machine at `place`, and returns its nodes.
    fn lose_machine(&mut self, place: u64) -> Vec<NodeId> {
        let nodes: Vec<_> =
            self.nodes.keys().copied().filter(|id| place_in_role(*id) == place).collect();
        for &id in &nodes {
            self.lose(id);
        }
        nodes
    }

    /// Kills the leader's machine, and asserts that its successor needs one round of promises and
    /// no learner.
    fn assert_prompt_failover(&mut self, after: &str) {
        const STEP: Duration = Duration::from_micros(100);
        // Two messages of 250 µs, a sync of 500 µs, and the turns of the nodes. A request that
        // must be repeated takes 300 ms.
        const ONE_ROUND_MAX: Duration = Duration::from_millis(2);
        let has_leader = |world: &Self| world.proposer_statuses().any(|it| it.is_leader);
        let round = |world: &Self| world.proposer_statuses().map(|it| it.highest_round).max();
        let give_up_at = self.now + SETTLE_TIME;
        while !has_leader(self) && self.now < give_up_at {
            self.run_for(STEP);
        }
        let old_round = round(self);
        self.lose_machine(place_in_role(self.leading_proposer()));
        for learner in self.running_with_role(Role::Learner) {
            self.pause(learner, 2 * SETTLE_TIME);
        }
        while round(self) <= old_round && self.now < give_up_at {
            self.run_for(STEP);
        }
        self.run_for(ONE_ROUND_MAX);
        assert!(has_leader(self), "the failover after {after} waits");
    }
}

pub(crate) fn a_learner_that_starts_later_saves_its_writes() {
    Rollback { learner_delay: Duration::from_millis(850), ..PLAIN }.play();
}

pub(crate) fn an_outdated_vote_does_not_replace_a_stored_write() {
    Rollback { layout: Layout::ThreeMachines, lag: Lag::OutdatedVote, ..PLAIN }.play();
}

pub(crate) fn a_learner_that_reaches_no_proposer_saves_its_writes() {
    Rollback { cut_from: &[Role::Proposer], ..PLAIN }.play();
}

pub(crate) fn a_learner_that_reaches_no_other_learner_saves_its_writes() {
    Rollback { lag: Lag::OutdatedVote, cut_from: &[Role::Learner], ..PLAIN }.play();
}

pub(crate) fn a_stored_slot_without_votes_gets_no_other_value() {
    Rollback { cut_from: &[Role::Learner, Role::Proposer], ..PLAIN }.play();
}

pub(crate) fn a_replaced_leader_overwrites_nothing() {
    Rollback { lag: Lag::SuspendedLeader, cut_from: &[Role::Proposer], ..PLAIN }.play();
}

pub(crate) fn a_snapshot_does_not_hide_a_conflict() {
    for layout in [Layout::ThreeMachines, Layout::FiveMachines] {
        let learner_delay = 2 * LEARNER_WAIT_MAX;
        let late = Rollback { layout, copies: Copies::Machine, learner_delay, ..PLAIN };
        assert!(Rollback { needs_snapshots: true, ..late }.play(), "no write is overwritten");
    }
}

/// The learner beside the old copy saves the writes, and the third machine returns much later.
pub(crate) fn a_snapshot_of_the_same_log_is_no_conflict() {
    let learner_delay = 2 * LEARNER_WAIT_MAX;
    Rollback { layout: Layout::ThreeMachines, learner_delay, needs_snapshots: true, ..PLAIN }
        .play();
}

pub(crate) fn a_leader_continues_after_the_reported_slots() {
    let mut world = World::calm(Layout::TenNodes);
    let (leader, learner) = (world.leading_proposer(), LearnerId(node(LEARNERS)));
    let slot = world.state_of(LEARNERS).slot().plus(10);
    let report = ToProposer::Delivered { learner, slot, format: None, quota: None, file: None };
    let epoch = world.learner_host(LEARNERS).learner().epoch();
    let envelope = Envelope::new(learner.node(), epoch, Message::Proposer(report));
    world.give(leader, Arrival::Message(envelope));
    world.run_for(Duration::from_millis(1));
    let status = world.proposer_statuses().find(|it| it.is_leader).expect("it still leads");
    assert!(status.first_unchosen > slot, "a leader would propose in a delivered slot");
}

/// The failovers begin as soon as the links are up, before the wait for the learners could time
/// out. With a dead learner, they begin after that wait.
pub(crate) fn a_failover_takes_one_round_of_promises() {
    for layout in [Layout::ThreeMachines, Layout::TenNodes] {
        World::calm(layout).assert_prompt_failover("the first start");

        let mut world = World::calm(layout);
        (0..3).for_each(|place| drop(world.lose_machine(place)));
        world.bring_back_lost();
        world.run_for(CONNECT_TIME);
        world.assert_prompt_failover("a cold start");

        let mut world = World::calm(layout);
        for place in 0..3 {
            world.run_for(SETTLE_TIME);
            world.lose_machine(place);
            world.run_for(SETTLE_TIME);
            world.bring_back_lost();
        }
        world.run_for(CONNECT_TIME);
        world.assert_prompt_failover("a rolling restart");
    }
    let mut world = World::calm(Layout::FiveMachines);
    let machines: Vec<_> = (0..5).map(|place| world.lose_machine(place)).collect();
    world.bring_back(machines.into_iter().skip(1).flatten());
    world.run_for(CONNECT_TIME + LEARNER_WAIT_MAX + SETTLE_TIME);
    world.assert_prompt_failover("a cold start with a dead machine");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_that_returns_too_late_notices_the_conflict() {
        for layout in [Layout::TenNodes, Layout::ThreeMachines, Layout::FiveMachines] {
            let learner_delay = 4 * LEARNER_WAIT_MAX;
            let late = Rollback { layout, copies: Copies::Machine, learner_delay, ..PLAIN };
            assert!(late.play(), "{late:?}");
        }
    }
}
