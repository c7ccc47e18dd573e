//! The faults of a run, and what must be true when they are over.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use paxosd_core::paxos::journal::{JournalError, StorageError};
use paxosd_core::paxos::proposer::Members;
use paxosd_core::types::{
    AcceptorId, FormatVersion, LearnerId, NodeId, ProposerId, Role, StorageId,
};
use rand::RngExt;

use crate::disk::{Disk, SimStorage};
use crate::host::{Arrival, Host, ids};
use crate::kv::KvCallers;
use crate::network::Route;
use crate::options::{FaultKind, Options};
use crate::report::PROPOSERS;
use crate::rng::{Of, SimRng};
use crate::trace::Kind;
use crate::world::{Doom, Happening, Liveness, World};

/// How long the cluster may take to recover before it is probed.
const RECOVERY: Duration = Duration::from_secs(3);
/// How long after the probe all must be well.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a proposer that was asked to leave may take.
const LEAVE_MAX: Duration = Duration::from_secs(2);

/// What may be lost for ever: no cluster survives more.
#[derive(Debug)]
pub(crate) struct Budget {
    /// Learners that may.
    learners: u64,
    /// Nodes whose directory may turn out damaged.
    pub(crate) rotten: BTreeSet<NodeId>,
    /// Whether a leader was ever elected: the cluster is formed for good.
    pub(crate) is_formed: bool,
    /// Whether directories were deleted before: then it may have to be formed anew by hand.
    is_doubtful: bool,
}

impl Budget {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            learners: u64::from(options.listed(Role::Learner) > 1),
            rotten: BTreeSet::new(),
            is_formed: false,
            is_doubtful: false,
        }
    }
}

impl World {
    /// One fault strikes, and the next is planned.
    pub(crate) fn on_strike(&mut self) {
        if self.workload.is_quiet {
            return;
        }
        self.strikes += 1;
        let number = self.strikes;
        let mut rng = self.rngs.of(Of::Strike(number));
        let pause = self.options.fault_pause.mul_f64(rng.random_range(0.1..1.9));
        self.schedule(pause, Happening::Strike);
        if self.options.changes_delays && number % 5 == 1 {
            self.options.change_delays(&mut rng);
        }
        let nth = rng.random_range(0..self.options.faults.len().max(1));
        let drawn = self.options.faults.iter().nth(nth).copied();
        let is_change = self.options.changes_members && number.is_multiple_of(3);
        let Some(kind) = is_change.then_some(FaultKind::ChangeMembers).or(drawn) else {
            return;
        };
        if !self.plan.keeps_fault(number) {
            return;
        }
        self.trace.note(self.now, None, (Kind::Strikes, &[number]), || {
            format!("fault {number}: {}", kind.name())
        });
        if let Some(schedule) = self.trace.schedule() {
            schedule.faults.push(number);
        }
        if self.options.edits_file && number % 4 == 2 {
            self.edit_file(&mut rng.fork(number));
        }
        if self.options.edits_file && number % 4 == 1 {
            self.move_leader(&mut rng.fork(number));
        }
        self.begin_mishap(&mut rng.fork(number << 32));
        if self.strike(kind, &mut rng) {
            *self.counters.faults.entry(kind.name()).or_default() += 1;
        }
    }

    /// Whether the fault could strike.
    fn strike(&mut self, kind: FaultKind, rng: &mut SimRng) -> bool {
        match kind {
            FaultKind::Crash => {
                self.any_up(rng, |_| true).is_some_and(|id| self.crash_and_return(id, rng))
            }
            FaultKind::MassCrash => self.mass_crash(rng),
            FaultKind::Pause => self.any_up(rng, |_| true).is_some_and(|id| {
                self.pause_process(id, rng.millis(5..=1_500));
                true
            }),
            FaultKind::Leave => self.any_up(rng, proposes).is_some_and(|id| {
                let now = self.now;
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.leaves_since.get_or_insert(now);
                }
                self.give(id, Arrival::Leave);
                true
            }),
            FaultKind::Reset => {
                for _ in 0..rng.random_range(1..=5) {
                    if let Some(route) = self.any_route(rng) {
                        self.break_link(route);
                    }
                }
                true
            }
            FaultKind::Partition => self.partition(rng),
            FaultKind::TornWrite => {
                let doom = match rng.random_range(0..3_u32) {
                    0 => Doom::InWrite,
                    1 => Doom::BetweenSegments,
                    _ => Doom::BetweenParts,
                };
                let id = self.any_up(rng, has_disk);
                if let Some(node) = id.and_then(|id| self.nodes.get_mut(&id)) {
                    node.doom = Some(doom);
                }
                // It is counted when the node dies.
                false
            }
            FaultKind::SyncError => self.any_up(rng, has_disk).is_some_and(|id| {
                self.with_disk(id, |disk| disk.is_failing = true);
                true
            }),
            FaultKind::DiskFull => self.any_up(rng, has_disk).is_some_and(|id| {
                self.with_disk(id, |disk| disk.is_full = true);
                self.schedule(rng.millis(100..=2_000), Happening::RoomAgain(id));
                true
            }),
            FaultKind::SlowDisk => self.any_up(rng, has_disk).is_some_and(|id| {
                self.set_slowness(id, rng.random_range(10..=200));
                self.schedule(rng.millis(100..=2_000), Happening::FastAgain(id));
                true
            }),
            FaultKind::BitRot => self.rot(rng),
            FaultKind::Wipe => self.wipe(rng),
            FaultKind::ChangeMembers => self.change_members(rng),
        }
    }

    /// Some of the acceptors and learners that there are.
    pub(crate) fn any_members(&self, rng: &mut SimRng) -> Members {
        // With hidden damage in one of two acceptors, no majority would be sound.
        let lives = |id: &NodeId| {
            !self.budget.rotten.contains(id)
                && self.nodes.get(id).is_some_and(|node| node.liveness != Liveness::Lost)
        };
        let mut acceptors: Vec<AcceptorId> =
            self.all_acceptors().into_iter().filter(|id| lives(&id.node())).collect();
        let most = acceptors.len().min(5);
        let count = rng.random_range(most.min(2)..=most);
        while acceptors.len() > count {
            acceptors.swap_remove(rng.random_range(0..acceptors.len()));
        }
        let mut learners = self.listed_learners();
        if rng.random_ratio(1, 4) {
            let all = self.learners();
            learners = all.iter().copied().filter(|_| rng.random_bool(0.7)).collect();
            if learners.len() < 2 {
                learners = all;
            }
        }
        Members { acceptors: acceptors.into_iter().collect(), learners }
    }

    pub(crate) fn leads(&self, id: NodeId) -> bool {
        let host = self.nodes.get(&id).and_then(|node| node.host.as_ref());
        matches!(host, Some(Host::Proposer(it)) if it.proposer.status(self.now).is_leader)
    }

    /// Asks the leader for other members.
    fn change_members(&mut self, rng: &mut SimRng) -> bool {
        let members = self.any_members(rng);
        let leaders = self.nodes.keys().copied().filter(|id| self.leads(*id));
        let Some(leader) = rng.any(leaders) else { return false };
        self.on_members_command();
        self.give(leader, Arrival::ChangeMembers(members));
        true
    }

    /// Asks all proposers to let one of them lead.
    fn move_leader(&mut self, rng: &mut SimRng) {
        let Some(successor) = self.any_up(rng, proposes) else { return };
        for proposer in ids(PROPOSERS, self.options.proposers, |id| id) {
            self.give(proposer, Arrival::HandOver(ProposerId(successor)));
        }
    }

    pub(crate) fn any_up(&self, rng: &mut SimRng, of: impl Fn(Role) -> bool) -> Option<NodeId> {
        let up = self.nodes.iter().filter(|(_, it)| it.liveness == Liveness::Up && of(it.role));
        rng.any(up.map(|(&id, _)| id))
    }

    fn any_route(&self, rng: &mut SimRng) -> Option<Route> {
        let from = self.any_up(rng, |_| true)?;
        let to = self.any_up(rng, |_| true)?;
        Some(Route { from, to }).filter(|&route| from != to && !self.options.is_in_memory(route))
    }

    pub(crate) fn crash_and_return(&mut self, id: NodeId, rng: &mut SimRng) -> bool {
        self.crash(id);
        self.schedule(rng.millis(5..=2_000), Happening::Start(id));
        true
    }

    fn mass_crash(&mut self, rng: &mut SimRng) -> bool {
        let share = rng.random_range(0.3..1.0);
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in all {
            let mut rng = rng.fork(id.get().into());
            if self.is_up(id) && rng.random_bool(share) {
                self.crash_and_return(id, &mut rng);
            }
        }
        true
    }

    fn partition(&mut self, rng: &mut SimRng) -> bool {
        let all: Vec<(NodeId, Role)> =
            self.nodes.iter().map(|(&id, node)| (id, node.role)).collect();
        let both = |set: &mut BTreeSet<Route>, a: NodeId, b: NodeId| {
            set.insert(Route { from: a, to: b });
            set.insert(Route { from: b, to: a });
        };
        let mut routes = BTreeSet::new();
        match rng.random_range(0..8_u32) {
            // One node alone, of a role drawn first: there are far fewer gateways than acceptors.
            0 => {
                let role = any_role(rng);
                let Some(alone) = self.any_up(rng, |it| it == role) else { return false };
                for &(other, _) in &all {
                    both(&mut routes, alone, other);
                }
            }
            // Two halves, cut both ways or one way.
            cut @ (1 | 2) => {
                let is_left = |id: &NodeId| rng.fork(id.get().into()).random_bool(0.5);
                let left: BTreeSet<NodeId> =
                    all.iter().map(|&(id, _)| id).filter(is_left).collect();
                for &from in &left {
                    for &(to, _) in all.iter().filter(|(id, _)| !left.contains(id)) {
                        if cut == 1 {
                            both(&mut routes, from, to);
                        } else {
                            routes.insert(Route { from, to });
                        }
                    }
                }
            }
            // Quorum loss: one proposer alone reaches the acceptors.
            3 => {
                let Some(hub) = self.any_up(rng, proposes) else { return false };
                for &(from, _) in all.iter().filter(|&&(id, role)| proposes(role) && id != hub) {
                    for &(to, _) in all.iter().filter(|&&(_, role)| role == Role::Acceptor) {
                        both(&mut routes, from, to);
                    }
                }
            }
            // Each proposer reaches its own part of the others: constrained and chained elections.
            4 => {
                for &(from, _) in all.iter().filter(|&&(_, role)| proposes(role)) {
                    for &(to, _) in all.iter().filter(|&&(id, _)| id != from) {
                        let way = u64::from(from.get()) << 8 | u64::from(to.get());
                        if rng.fork(way).random_bool(0.4) {
                            both(&mut routes, from, to);
                        }
                    }
                }
            }
            // One node without its likes and without another role: such as a leader that hears
            // gateways and no acceptor.
            5 => {
                let (role, lost) = (any_role(rng), any_role(rng));
                let Some(lonely) = self.any_up(rng, |it| it == role) else { return false };
                for &(other, _) in all.iter().filter(|(_, of)| *of == lost || *of == role) {
                    both(&mut routes, lonely, other);
                }
            }
            // A few single ways.
            _ => {
                for _ in 0..rng.random_range(1..=6) {
                    routes.extend(self.any_route(rng));
                }
            }
        }
        routes.retain(|&route| !self.options.is_in_memory(route));
        self.network.block(&routes);
        self.trace
            .note(self.now, None, (Kind::Partitions, &[]), || format!("partition: {routes:?}"));
        let breaks = rng.random_bool(0.5);
        let span = rng.millis(50..=2_500);
        for &route in routes.iter().filter(|_| breaks) {
            self.schedule(rng.millis(20..=1_000), Happening::Break(route));
        }
        self.schedule(span, Happening::Unblock(routes));
        true
    }

    /// Whether this node may lose its directory. A learner that does takes one unit of the budget.
    fn spend(&mut self, id: NodeId) -> bool {
        match self.role(id) {
            Role::Acceptor => self.can_lose(AcceptorId(id)),
            Role::Learner => {
                let has = self.budget.learners > 0 && !self.is_changing() && self.has_copy(id);
                self.budget.learners = self.budget.learners.saturating_sub(1);
                has
            }
            Role::Proposer | Role::Client => false,
        }
    }

    /// Whether a leader is changing the members now: it counts on the directories that it was told
    /// of.
    fn is_changing(&self) -> bool {
        self.nodes.values().any(|node| match &node.host {
            Some(Host::Proposer(host)) => {
                host.proposer.status(self.now).change.is_some_and(|change| !change.is_over)
            }
            _ => false,
        })
    }

    /// Whether every epoch that may still matter has a quorum without this acceptor.
    pub(crate) fn can_lose(&self, lost: AcceptorId) -> bool {
        let is_lost = |id: AcceptorId, storage: Option<StorageId>| {
            let node = self.nodes.get(&id.node());
            id == lost
                || self.budget.rotten.contains(&id.node())
                || node.is_none_or(|node| {
                    node.liveness == Liveness::Lost
                        || storage.is_some_and(|storage| node.disk.borrow().id != storage)
                })
        };
        !self.is_changing() && self.oracle.survives(&self.acceptors(), is_lost)
    }

    fn rot(&mut self, rng: &mut SimRng) -> bool {
        let Some(id) = self.any_up(rng, has_disk) else { return false };
        let role = self.role(id);
        if !self.budget.is_formed || self.edit_needs(id) || !self.spend(id) {
            return false;
        }
        let Some(files) = self.nodes.get(&id).map(|node| SimStorage(Rc::clone(&node.disk))) else {
            return false;
        };
        if files.0.borrow().is_busy() || rng.random_bool(0.5) {
            self.crash_and_return(id, rng);
        }
        self.end_mishap(id);
        let harms: Vec<_> =
            (0..rng.random_range(1..=3)).filter_map(|_| files.harm_any(rng)).collect();
        self.trace.note(self.now, Some(id), (Kind::Rots, &[]), || format!("rots: {harms:?}"));
        self.budget.rotten.insert(id);
        if role == Role::Learner {
            self.oracle.on_learner_wiped(LearnerId(id));
        }
        self.schedule(rng.millis(0..=3_000), Happening::Scrub(id));
        !harms.is_empty()
    }

    /// A node checks all its files, now or after its next start.
    pub(crate) fn scrub(&mut self, id: NodeId) {
        self.with_disk(id, |disk| disk.is_scrub_due = true);
        self.give(id, Arrival::Timer);
    }

    fn wipe(&mut self, rng: &mut SimRng) -> bool {
        let is_early = !self.budget.is_formed;
        let Some(id) = self.any_up(rng, has_disk) else { return false };
        let role = self.role(id);
        if is_early && !self.options.wipes_early || !self.spend(id) {
            return false;
        }
        self.budget.is_doubtful |= is_early && role == Role::Acceptor;
        self.crash(id);
        self.plan_return_of_volume(id);
        self.renew_disk(id);
        self.schedule(rng.millis(5..=2_000), Happening::Start(id));
        true
    }

    pub(crate) fn renew_disk(&mut self, id: NodeId) {
        self.trace.note(self.now, Some(id), (Kind::LosesDirectory, &[]), || {
            "loses its directory".to_owned()
        });
        let disk = Disk::new(self.storage_id(id), self.options.segment_bytes);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.disk = Rc::new(RefCell::new(disk));
            if node.role == Role::Learner {
                self.oracle.on_learner_wiped(LearnerId(id));
            }
        }
    }

    fn role(&self, id: NodeId) -> Role {
        self.nodes.get(&id).map_or(Role::Client, |node| node.role)
    }

    /// A node did not start: its disk still fails. Damage keeps no node from starting.
    pub(crate) fn on_failed_start(&mut self, id: NodeId, error: &StorageError) {
        self.trace.note(self.now, Some(id), (Kind::DoesNotStart, &[]), || {
            format!("does not start: {error}")
        });
        if error.cause().is_some_and(JournalError::is_damage) {
            self.oracle.accuse("an undamaged directory can be read", format!("node {id}: {error}"));
            return;
        }
        self.crash(id);
        let after = self.rngs.node(id).millis(50..=500);
        self.schedule(after, Happening::Start(id));
    }

    /// Faults end; by the seed's choice a minority stays dead.
    pub(crate) fn on_heal(&mut self) {
        self.trace.note(self.now, None, (Kind::Heals, &[]), || "faults end".to_owned());
        self.workload.is_quiet = true;
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        for &id in &all {
            self.with_disk(id, |disk| {
                disk.is_full = false;
                disk.is_failing = false;
            });
            self.set_slowness(id, 1);
            self.end_mishap(id);
            if let Some(node) = self.nodes.get_mut(&id) {
                node.doom = None;
            }
            self.resume(id);
        }
        let flights = self.network.heal(self.now, &self.options);
        self.launch(flights);
        if self.options.leaves_some_dead {
            self.leave_some_dead(&all);
        }
        self.schedule(RECOVERY, Happening::Probe);
    }

    fn leave_some_dead(&mut self, all: &[NodeId]) {
        // With one of two learners gone nothing is trimmed, and a small journal would fill up.
        let can_trim =
            self.options.listed(Role::Learner) > 2 || self.options.journal_bytes_max > 1 << 21;
        if !self.budget.is_formed {
            return;
        }
        let rng = self.rngs.of(Of::Heal);
        for &id in all {
            let role = self.role(id);
            let stays = rng.fork(id.get().into()).random_bool(0.5);
            if role == Role::Learner && !can_trim || stays {
                continue;
            }
            if self.nodes.get(&id).is_some_and(|node| node.liveness != Liveness::Lost)
                && self.spend(id)
            {
                self.lose(id);
            }
        }
    }

    /// The cluster has had time: every gateway writes, every learner reads.
    pub(crate) fn on_probe(&mut self) {
        let stays = self.nodes.iter().find(|(_, node)| {
            node.leaves_since.is_some_and(|since| self.now.since(since) > LEAVE_MAX)
        });
        if let Some((id, _)) = stays {
            let detail = format!("proposer {id} was asked to stop and still runs");
            self.oracle.accuse("a stopping proposer ends in time", detail);
        }
        self.is_healed = true;
        self.check_recovery();
        for id in
            self.nodes.keys().copied().filter(|id| has_disk(self.role(*id))).collect::<Vec<_>>()
        {
            self.scrub(id);
        }
        for gateway in self.clients() {
            self.probe_write(gateway);
        }
        for learner in self.learners() {
            if self.is_up(learner.node()) {
                self.probe_read(learner.node());
            }
        }
        self.schedule(TIMEOUT, Happening::Judge);
    }

    /// Time is up.
    pub(crate) fn on_judge(&mut self) {
        if self.budget.is_doubtful && self.counters.slots == 0 {
            // Directories vanished while the cluster was being formed: a person has to look.
            self.workload.give_up();
            return;
        }
        let mut missing = self.workload.missing();
        missing.extend(self.keys.iter().flat_map(KvCallers::missing));
        missing.extend(self.is_edit_overdue().then(|| "the file is not applied".to_owned()));
        for (id, node) in &self.nodes {
            if let Some(lack) = self.lack(node.host.as_ref()) {
                missing.push(format!("node {id} {lack}"));
            }
        }
        self.oracle.accuse("progress after the faults", missing.join("; "));
    }

    /// Whether every node that lives has all that was answered, and nobody is left in doubt.
    pub(crate) fn is_well(&self) -> bool {
        let has_seen_all = || self.keys.as_ref().is_none_or(|keys| keys.missing().is_empty());
        self.workload.has_given_up()
            || self.nodes.values().all(|node| self.lack(node.host.as_ref()).is_none())
                && has_seen_all()
                && !self.is_edit_overdue()
    }

    fn lack(&self, host: Option<&Host>) -> Option<String> {
        match host? {
            Host::Learner(host) => {
                let index = host.learner().status().delivered_index;
                let answered = self.oracle.answered();
                if index < answered {
                    return Some(format!("has delivered {index} of {answered}"));
                }
                let unrepaired =
                    host.unrepaired().filter(|_| self.format >= FormatVersion::REPAIRS);
                unrepaired.or_else(|| {
                    host.wants_checkpoint().then(|| "keeps slots that it should delete".to_owned())
                })
            }
            Host::Client(host) => {
                let open = host.gateway().status().in_flight;
                (open > 0).then(|| format!("has {open} commands with an unknown outcome"))
            }
            Host::Acceptor(host) if host.rereads.is_some() && self.budget.rotten.is_empty() => {
                Some("does not return to its intact journal".to_owned())
            }
            Host::Acceptor(host) => (!host.is_sound()).then(|| "is not repaired".to_owned()),
            Host::Proposer(_) => None,
        }
    }
}

fn has_disk(role: Role) -> bool {
    matches!(role, Role::Acceptor | Role::Learner)
}

fn any_role(rng: &mut SimRng) -> Role {
    match rng.random_range(0..4_u32) {
        0 => Role::Proposer,
        1 => Role::Acceptor,
        2 => Role::Learner,
        _ => Role::Client,
    }
}

fn proposes(role: Role) -> bool {
    role == Role::Proposer
}
