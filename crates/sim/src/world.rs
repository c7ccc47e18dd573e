//! The simulated world: one queue of events on a virtual clock, with every node, link and disk, and
//! the oracle that checks them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use paxosd_core::gossip::Gossip;
use paxosd_core::paxos::acceptor::{EpochReply, Reply};
use paxosd_core::paxos::event::Event as CoreEvent;
use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::message::{Envelope, Message, ToPreVoteResponder};
use paxosd_core::paxos::relays::RelayRouter;
use paxosd_core::types::{
    AcceptorId, EpochId, FormatVersion, Instant, LearnerId, NodeId, ProposerId, Role, Slot,
    StorageId,
};
use rand::RngExt;

use crate::costs::Counts;
use crate::disk::{Disk, Full};
use crate::faults::Budget;
use crate::formats::Formats;
pub(crate) use crate::happening::Happening;
use crate::host::{Arrival, Host, Output, SharedDisk, ids};
use crate::kv::KvCallers;
use crate::machines::shares_processes;
use crate::member_file::MemberFiles;
use crate::mishaps::Mishaps;
use crate::network::{Flight, Network, Route};
use crate::options::{FaultKind, Options};
use crate::oracle::{Oracle, Subject};
use crate::plan::Plan;
use crate::queue::Queue;
use crate::report::{ACCEPTORS, CLIENTS, Counters, LEARNERS, PROPOSERS, Report};
use crate::rng::{Of, Randomness, Rngs};
use crate::split::Split;
use crate::trace::{Keeps, Kept, Kind, Trace, What};
use crate::verdicts::Verdicts;
use crate::waste::Waste;
use crate::workload::Workload;

/// Events of one run at most: more mean that something turns in a circle.
const EVENTS_MAX: u64 = 3_000_000;

/// Gossip waits for a paused node that continues within this time.
const SHORT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Whether a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Liveness {
    Up,
    /// It stands still; its connections and disk do not.
    Paused,
    Down,
    /// It is down for good.
    Lost,
}

/// What a node is to die in the middle of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doom {
    /// Its next write.
    InWrite,
    /// The next write for which it opens a segment or gives one up.
    BetweenSegments,
    /// A turn that is too long for one segment, and is written in parts.
    BetweenParts,
}

/// A node, through all its lives.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) role: Role,
    pub(crate) liveness: Liveness,
    /// Counts its starts.
    pub(crate) life: u64,
    pub(crate) host: Option<Host>,
    pub(crate) gossip: Option<Gossip>,
    pub(crate) detours: Option<RelayRouter>,
    /// Counts what its gossip drew chance for.
    pub(crate) words: u64,
    pub(crate) disk: SharedDisk,
    pub(crate) slowness: u32,
    /// When its last pause ends.
    paused_until: Instant,
    /// Since when it has been asked to leave.
    pub(crate) leaves_since: Option<Instant>,
    pub(crate) doom: Option<Doom>,
    inbox: Vec<Arrival>,
    /// Messages that came while it stood still.
    unread: Vec<Envelope>,
    has_turn: bool,
    rings_at: Option<Instant>,
    /// What its disk finished while it stood still.
    disk_waits: bool,
}

/// The world of one plan.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) now: Instant,
    pub(crate) plan: Plan,
    pub(crate) rngs: Rngs,
    pub(crate) options: Options,
    pub(crate) network: Network,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) oracle: Oracle,
    pub(crate) trace: Trace,
    pub(crate) workload: Workload,
    /// The callers of the keys, if there are any in this run.
    pub(crate) keys: Option<KvCallers>,
    pub(crate) budget: Budget,
    pub(crate) counters: Counters,
    /// What the nodes have sent, if this run counts it.
    pub(crate) traffic: Option<Counts>,
    pub(crate) waste: Waste,
    pub(crate) is_healed: bool,
    pub(crate) split: Option<Split>,
    pub(crate) files: MemberFiles,
    pub(crate) mishaps: Mishaps,
    pub(crate) verdicts: Verdicts,
    pub(crate) formats: Formats,
    queue: Queue,
    /// How many elections were won.
    pub(crate) elections: u64,
    /// How often a leader has handed over because another proposer was faster.
    pub(crate) automatic_handovers: u64,
    /// The proposers whose new round trips do not reach the others.
    pub(crate) silent_proposers: BTreeSet<NodeId>,
    /// Faults drawn by now.
    pub(crate) strikes: u64,
    /// The node that acts.
    actor: Option<NodeId>,
    /// The format version that the program of each node reads.
    pub(crate) programs: BTreeMap<NodeId, FormatVersion>,
    /// The format version in force.
    pub(crate) format: FormatVersion,
}

impl World {
    /// The world that `plan` determines, before anything has started.
    pub(crate) fn new(plan: &Plan, keeps: Keeps) -> Self {
        Self::with_options(plan, keeps, |options| plan.reduce(options))
    }

    /// Likewise, after `change` has changed what the seed has drawn.
    pub(crate) fn with_options(
        plan: &Plan,
        keeps: Keeps,
        change: impl FnOnce(&mut Options),
    ) -> Self {
        let source = Randomness::new(plan.seed, &plan.schedule);
        let rngs = Rngs::new(source.clone());
        let mut options = Options::draw(&mut rngs.of(Of::Options), shares_processes(plan.seed));
        change(&mut options);
        let acceptors = usize::try_from(options.acceptors).unwrap_or(usize::MAX);
        let counted = listed_learners(&options);
        let oracle = Oracle::new(acceptors, counted, options.limits);
        let mut world = Self {
            now: Instant::default(),
            network: Network::new(source, plan.messages.clone()),
            nodes: BTreeMap::new(),
            oracle,
            trace: Trace::new(keeps),
            workload: Workload::default(),
            keys: KvCallers::of(plan.seed, options.limits),
            budget: Budget::new(&options),
            counters: Counters::default(),
            traffic: None,
            waste: Waste::default(),
            is_healed: false,
            split: None,
            files: MemberFiles::default(),
            mishaps: Mishaps::default(),
            verdicts: Verdicts::default(),
            formats: Formats::default(),
            queue: Queue::default(),
            elections: 0,
            automatic_handovers: 0,
            silent_proposers: BTreeSet::new(),
            strikes: 0,
            actor: None,
            programs: BTreeMap::new(),
            format: FormatVersion::FIRST,
            plan: plan.clone(),
            rngs,
            options,
        };
        world.trace.note(world.now, None, (Kind::Begins, &[plan.seed]), || {
            format!("{:#?}", world.options)
        });
        world.populate();
        world
    }

    /// Runs until a rule is broken or all is well in the end.
    pub(crate) fn run(&mut self) {
        while self.oracle.violation().is_none() {
            let Some((at, happening)) = self.queue.pop() else {
                self.oracle.accuse("progress", "nothing is left to happen".to_owned());
                return;
            };
            self.now = at;
            self.counters.events += 1;
            if self.counters.events > EVENTS_MAX {
                self.oracle.accuse("progress", format!("more than {EVENTS_MAX} events"));
                return;
            }
            self.happen(happening);
            let is_well = || self.is_healed && self.workload.is_over() && self.is_well();
            if (self.split.is_some() || is_well()) && self.ends_or_splits() {
                return self.judge_waste();
            }
        }
    }

    /// Lets `span` pass.
    pub(crate) fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        while self.queue.next_at().is_some_and(|at| at <= end)
            && let Some((at, happening)) = self.queue.pop()
        {
            self.now = at;
            self.happen(happening);
        }
        self.now = end;
    }

    /// What became of it.
    pub(crate) fn into_report(self) -> Report {
        let mut counters = self.counters;
        counters.leader_changes = self.elections.saturating_sub(1);
        counters.leases_ended = self.keys.as_ref().map_or(0, KvCallers::ended);
        let Kept { hash, lines, moments, schedule } = self.trace.finish();
        let violation = self.oracle.violation().cloned();
        let subject = Subject { actor: self.actor, ..self.oracle.subject() };
        let (sizes, chaos_ms) = Plan::left_of(&self.options);
        let plan = self.plan;
        Report {
            plan,
            sizes,
            chaos_ms,
            violation,
            subject,
            counters,
            hash,
            lines,
            moments,
            schedule,
        }
    }

    pub(crate) fn schedule(&mut self, after: Duration, happening: Happening) {
        self.schedule_at(self.now + after, happening);
    }

    pub(crate) fn schedule_at(&mut self, at: Instant, happening: Happening) {
        self.queue.push(at.max(self.now), happening);
    }

    /// The acceptors of the first epoch.
    pub(crate) fn acceptors(&self) -> BTreeSet<AcceptorId> {
        ids(ACCEPTORS, self.options.acceptors, AcceptorId)
    }

    /// All acceptors.
    pub(crate) fn all_acceptors(&self) -> BTreeSet<AcceptorId> {
        ids(ACCEPTORS, all_acceptors(&self.options), AcceptorId)
    }

    pub(crate) fn learners(&self) -> BTreeSet<LearnerId> {
        ids(LEARNERS, self.options.learners, LearnerId)
    }

    /// The learners that count.
    pub(crate) fn listed_learners(&self) -> BTreeSet<LearnerId> {
        listed_learners(&self.options)
    }

    pub(crate) fn clients(&self) -> BTreeSet<NodeId> {
        ids(CLIENTS, self.options.clients, |id| id)
    }

    pub(crate) fn storage_id(&mut self, id: NodeId) -> StorageId {
        StorageId(uuid::Uuid::from_u128(self.rngs.node(id).random()))
    }

    fn populate(&mut self) {
        let roles: Vec<(NodeId, Role)> = [
            (PROPOSERS, self.options.proposers, Role::Proposer),
            (ACCEPTORS, all_acceptors(&self.options), Role::Acceptor),
            (LEARNERS, self.options.learners, Role::Learner),
            (CLIENTS, self.options.clients, Role::Client),
        ]
        .into_iter()
        .flat_map(|(first, count, role)| ids(first, count, |id| (id, role)))
        .collect();
        for &(id, role) in &roles {
            self.programs.insert(id, first_program(self.plan.seed, id));
            let disk = Disk::new(self.storage_id(id), self.options.segment_bytes);
            let node = Node {
                role,
                liveness: Liveness::Down,
                life: 0,
                host: None,
                gossip: None,
                detours: None,
                words: 0,
                disk: Rc::new(RefCell::new(disk)),
                slowness: 1,
                paused_until: Instant::default(),
                leaves_since: None,
                doom: None,
                inbox: Vec::new(),
                unread: Vec::new(),
                has_turn: false,
                rings_at: None,
                disk_waits: false,
            };
            self.nodes.insert(id, node);
            let after = self.rngs.node(id).millis(0..=500);
            self.schedule(after, Happening::Start(id));
            if role == Role::Client {
                let after = self.rngs.node(id).millis(0..=1_000);
                self.schedule(after, Happening::Think(id));
                if self.keys.is_some() {
                    self.schedule(after, Happening::Look(id));
                }
            }
        }
        self.begin_with_backup();
        self.plan_connections();
        let after = self.options.fault_pause;
        self.schedule(after, Happening::Strike);
        self.schedule(after, Happening::CompareFiles);
        self.schedule(self.options.chaos, Happening::Heal);
    }

    fn happen(&mut self, happening: Happening) {
        if let Some(resumes_at) = self.end_of_short_pause(&happening) {
            return self.schedule_at(resumes_at, happening);
        }
        match happening {
            Happening::Arrive(flight) => self.on_arrive(*flight),
            Happening::Turn(id, life) => self.on_turn(id, life),
            Happening::Ring(id, life) => self.on_ring(id, life),
            Happening::DiskDone(id, life) => self.on_disk_done(id, life),
            Happening::Broken { node, peer } => self.on_broken(node, peer),
            Happening::Connect(route) => self.on_connect(route),
            Happening::Break(route) => self.break_link(route),
            Happening::Start(id) => self.start_process(id),
            Happening::Resume(id) => self.resume(id),
            Happening::Unblock(routes) => {
                self.trace.note(self.now, None, (Kind::Unblocks, &[]), || {
                    format!("partition ends: {routes:?}")
                });
                let flights = self.network.unblock(self.now, &routes, &self.options);
                self.launch(flights);
            }
            Happening::RoomAgain(id) => self.with_disk(id, |disk| disk.is_full = false),
            Happening::Scrub(id) => self.scrub(id),
            Happening::FastAgain(id) => self.set_slowness(id, 1),
            Happening::Die(id, life) => self.on_die(id, life),
            Happening::Exit(id, life) => self.on_exit(id, life),
            Happening::MishapEnds(id) => self.end_mishap(id),
            Happening::VolumeReturns(id) => self.return_volume(id),
            Happening::Strike => self.on_strike(),
            Happening::Think(id) => self.on_think(id),
            Happening::GossipDue(id, life) => self.on_gossip_due(id, life),
            Happening::DetoursDue(id, life) => self.on_detours_due(id, life),
            Happening::ExchangeRoundTrips(id, life) => self.exchange_round_trips(id, life),
            Happening::Word(route, word) => self.on_word(route, word),
            Happening::Read { learner, token } => self.on_read(learner, token),
            Happening::ReadAnswered { learner, token, index, keys } => {
                self.actor = Some(learner);
                self.on_read_answered(learner, token, index, keys.as_deref());
            }
            Happening::Look(gateway) => self.on_look(gateway),
            Happening::Watched { gateway, found } => self.on_watched(gateway, &found),
            Happening::ReadForgotten { learner, token } => self.on_read_forgotten(learner, token),
            Happening::FileArrives(id) => self.on_file_arrives(id),
            Happening::CompareFiles => self.on_compare_files(),
            Happening::Watch(step) => self.on_watch_step(step),
            Happening::Heal => self.on_heal(),
            Happening::Probe => self.on_probe(),
            Happening::ProbeWrite(gateway) => self.send_probe(gateway),
            Happening::LookAtSplit => self.on_look_at_split(),
            Happening::Judge if self.is_split() => {}
            Happening::Judge => {
                self.actor = None;
                self.on_judge();
            }
        }
    }

    /// Returns when the node continues that `happening` is for, if that is gossip and the node is
    /// paused only briefly. Such gossip waits in the node's socket, and does not time out.
    fn end_of_short_pause(&self, happening: &Happening) -> Option<Instant> {
        let (Happening::GossipDue(id, _) | Happening::Word(Route { to: id, .. }, _)) = happening
        else {
            return None;
        };
        let node = self.nodes.get(id).filter(|node| node.liveness == Liveness::Paused)?;
        let left = node.paused_until.since(self.now);
        (!left.is_zero() && left <= SHORT_PAUSE_MAX).then_some(node.paused_until)
    }

    pub(crate) fn is_up(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.liveness == Liveness::Up)
    }

    pub(crate) fn with_disk(&mut self, id: NodeId, act: impl FnOnce(&mut Disk)) {
        if let Some(node) = self.nodes.get(&id) {
            act(&mut node.disk.borrow_mut());
        }
    }

    pub(crate) fn set_slowness(&mut self, id: NodeId, slowness: u32) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.slowness = slowness;
        }
    }

    /// Puts something before a node's next turn.
    pub(crate) fn give(&mut self, id: NodeId, arrival: Arrival) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.host.is_none() {
            return;
        }
        node.inbox.push(arrival);
        self.plan_turn(id);
    }

    fn plan_turn(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let waits = node.host.as_ref().is_none_or(Host::waits_for_disk);
        if node.has_turn || node.inbox.is_empty() || waits || node.liveness != Liveness::Up {
            return;
        }
        node.has_turn = true;
        let life = node.life;
        let nanos = self.rngs.node(id).random_range(1_000..=100_000);
        let after = Duration::from_nanos(nanos);
        self.schedule(after, Happening::Turn(id, life));
    }

    fn on_arrive(&mut self, flight: Flight) {
        let id = flight.id;
        let Route { from, to } = id.route;
        let Some(envelope) = self.network.arrive(flight, &self.options) else { return };
        self.waste.on_arrival(&envelope.message);
        let kind = kind(&envelope.message);
        self.trace.note(self.now, Some(to), (Kind::Arrives, &[from.get().into(), kind]), || {
            format!("<- {from}: {:?}", envelope.message)
        });
        self.trace.keep(self.now, to, || What::Receives(id));
        if self.is_up(to) {
            self.receive(to, envelope);
        } else if let Some(node) = self.nodes.get_mut(&to).filter(|node| node.host.is_some()) {
            node.unread.push(envelope);
        }
    }

    /// A witness answers outside of its acceptor's turns.
    pub(crate) fn ask_witness(
        &mut self,
        id: NodeId,
        sender: (NodeId, Option<EpochId>),
        message: &ToPreVoteResponder,
    ) {
        let now = self.now;
        self.actor = Some(id);
        let host = self.nodes.get_mut(&id).and_then(|node| node.host.as_mut());
        if let Some(Host::Acceptor(acceptor)) = host {
            let out = acceptor.on_witness(now, sender, message);
            self.carry_out(id, out.into_iter().collect());
        }
    }

    fn on_turn(&mut self, id: NodeId, life: u64) {
        let now = self.now;
        self.actor = Some(id);
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.life == life) else { return };
        node.has_turn = false;
        if node.liveness != Liveness::Up {
            return;
        }
        let Some(host) = &mut node.host else { return };
        if let Host::Learner(learner) = host {
            if self.options.bandwidth.is_some()
                && let Some(span) = self.network.arriving_for(id, now)
            {
                learner.on_arriving(now, span);
            }
            // Version 0.3.0 was the first to read this format.
            let is_older = |format: &FormatVersion| *format < FormatVersion::MACHINES;
            learner.set_beside_older(self.programs.values().any(is_older));
        }
        let arrivals = std::mem::take(&mut node.inbox);
        let out = host.turn(now, arrivals);
        self.carry_out(id, out);
        self.plan_ring(id);
    }

    fn on_ring(&mut self, id: NodeId, life: u64) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.life == life) else { return };
        if node.rings_at != Some(now) || node.liveness != Liveness::Up {
            return;
        }
        node.rings_at = None;
        self.give(id, Arrival::Timer);
    }

    fn plan_ring(&mut self, id: NodeId) {
        let soon = self.now + Duration::from_micros(1);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let at = node.host.as_ref().and_then(Host::deadline).map(|at| at.max(soon));
        if at == node.rings_at {
            return;
        }
        node.rings_at = at;
        let life = node.life;
        if let Some(at) = at {
            self.schedule_at(at, Happening::Ring(id, life));
        }
    }

    fn on_disk_done(&mut self, id: NodeId, life: u64) {
        let now = self.now;
        self.actor = Some(id);
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.life == life) else { return };
        if node.liveness == Liveness::Paused {
            node.disk_waits = true;
            return;
        }
        let Some(host) = &mut node.host else { return };
        let out = host.on_disk_done(now);
        self.carry_out(id, out);
        self.plan_turn(id);
        self.plan_ring(id);
    }

    fn carry_out(&mut self, id: NodeId, out: Vec<Output>) {
        self.show_hub(id, &out);
        for output in out {
            match output {
                Output::Send(epoch, outbound) => self.send(id, epoch, outbound),
                Output::Epoch(epoch) => self.oracle.on_epoch(&epoch),
                Output::Event(event) => self.on_event(id, &event),
                Output::Left => {
                    self.trace.note(self.now, Some(id), (Kind::Leaves, &[]), || "left".to_owned());
                    // What it said last is still on its way: a process that ends in order lets its
                    // links carry that first.
                    let after = self.rngs.node(id).millis(1..=100);
                    let life = self.life(id);
                    self.schedule(after, Happening::Exit(id, life));
                }
                Output::FormatQuery(query) => self.on_format_query(id, query),
                Output::DiskStarted => self.on_disk_started(id),
                Output::Failed(error @ JournalError::TooLarge { .. }) => {
                    self.oracle.accuse("no command ends a node", format!("node {id}: {error}"));
                }
                Output::Failed(JournalError::Storage { source, .. })
                    if source.cause::<Full>().is_some() =>
                {
                    self.oracle.accuse("a full disk ends no node", format!("node {id}"));
                }
                Output::FalseDamage(what) => {
                    self.oracle
                        .accuse("an undamaged directory can be read", format!("node {id}: {what}"));
                }
                Output::DropsJournal => {
                    self.oracle
                        .accuse("a damaged journal stays until a seal", format!("node {id}"));
                }
                Output::Resumes(epoch) => self.on_resumed(id, epoch),
                Output::Adopts(old) => self.on_adopted(id, old),
                Output::Reopens => {
                    self.restart(id);
                    return self.repeat_probe_reads(id);
                }
                Output::Outvoted => self.oracle.accuse("learners agree", format!("learner {id}")),
                Output::Failed(error) => {
                    self.trace
                        .note(self.now, Some(id), (Kind::Fails, &[]), || format!("fails: {error}"));
                    self.crash(id);
                    let after = self.rngs.node(id).millis(10..=1_000);
                    self.schedule(after, Happening::Start(id));
                    return;
                }
                Output::Early => {
                    self.oracle.accuse("no reply before its sync", format!("node {id}"));
                }
                Output::Forgetful => self.oracle.on_forgetful(AcceptorId(id)),
                Output::Replied(answer) => self.on_replied(AcceptorId(id), &answer),
                Output::Unreadable(error) => {
                    self.oracle.accuse("no program misreads a slot", format!("node {id}: {error}"));
                }
                Output::Delivered(delivered) => {
                    self.oracle.on_delivered(LearnerId(id), &delivered);
                    self.waste.delivered += delivered.batch.len();
                    self.on_keys_delivered(&delivered);
                    self.on_file_delivered(&delivered);
                    self.on_writes_delivered(&delivered);
                    self.on_format(delivered.format);
                    self.mishaps.on_delivered(&delivered);
                    self.counters.slots = self.counters.slots.max(delivered.slot.get());
                }
                Output::Hash(slot, hash) => self.oracle.on_hash(LearnerId(id), slot, hash),
                Output::Serves(index) => self.oracle.on_serves(LearnerId(id), index),
                Output::Durable(slot) => self.oracle.on_durable(LearnerId(id), slot),
                Output::Ready(token, index, store) => {
                    let latency = self.options.latency.clone();
                    let after = self.rngs.node(id).random_range(latency);
                    let keys = store.filter(|_| self.keys.is_some());
                    let answered = Happening::ReadAnswered { learner: id, token, index, keys };
                    self.schedule(after, answered);
                }
                Output::StaleRead(read, index) => {
                    self.oracle.on_stale_read(read.token, LearnerId(id), read.after, index);
                }
                Output::Verdict(request, verdict) => {
                    self.verdicts.on_verdict(id, request, verdict, &mut self.oracle);
                }
                Output::ValuesLost => {
                    self.oracle.accuse("moved values stay readable", format!("learner {id}"));
                }
                Output::SecondCheckpoint => {
                    self.oracle.accuse("one checkpoint at a time", format!("learner {id}"));
                }
                Output::Diverged(other, index) => {
                    self.oracle.on_diverged(LearnerId(id), other, index);
                }
                Output::Foreign => {
                    let detail = format!("learner {id} has another backup than its cluster");
                    self.oracle.accuse("a restored cluster begins with its backup", detail);
                }
                Output::Named(operation, name) => self.on_named(operation, name),
                Output::Turned(operation) => self.on_turned(operation),
                Output::Done(name, answer) => self.on_done(id, name, &answer),
            }
        }
    }

    fn on_event(&mut self, id: NodeId, event: &CoreEvent) {
        if matches!(event, CoreEvent::Restores { .. }) {
            self.counters.restores += 1;
        }
        if matches!(event, CoreEvent::Elected { .. }) {
            self.elections += 1;
            self.budget.is_formed = true;
        }
        if let CoreEvent::Elected { ballot, .. } | CoreEvent::Follows { ballot } = event {
            self.gossip_leader(id, *ballot);
        }
        let slot = event.slot().map_or(0, Slot::get);
        let round = event.ballot().map_or(0, |ballot| ballot.round);
        self.trace.note(self.now, Some(id), (Kind::Tells, &[slot, round]), || format!("{event}"));
        self.trace.keep(self.now, id, || What::Tells(event.clone()));
    }

    fn on_disk_started(&mut self, id: NodeId) {
        let mut after = Duration::from_micros(1);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let life = node.life;
        let disk = node.disk.borrow();
        let is_busy = disk.is_busy();
        if is_busy {
            after = self.rngs.node(id).random_range(self.options.sync.clone());
            after *= node.slowness;
        }
        let dies = match node.doom {
            Some(Doom::InWrite) => is_busy,
            Some(Doom::BetweenSegments) => disk.turns_segments(),
            Some(Doom::BetweenParts) => disk.is_in_parts(),
            None => false,
        };
        drop(disk);
        if dies {
            node.doom = None;
            self.schedule(after / 2, Happening::Die(id, life));
        }
        self.schedule(after, Happening::DiskDone(id, life));
    }

    fn on_die(&mut self, id: NodeId, life: u64) {
        let mut rng = self.rngs.node(id).fork(life);
        if self.life(id) == life && self.crash_and_return(id, &mut rng) {
            *self.counters.faults.entry(FaultKind::TornWrite.name()).or_default() += 1;
        }
    }

    fn on_exit(&mut self, id: NodeId, life: u64) {
        if self.life(id) == life {
            self.stop(id);
            let after = self.rngs.node(id).millis(10..=2_000);
            self.schedule(after, Happening::Start(id));
        }
    }

    pub(crate) fn life(&self, id: NodeId) -> u64 {
        self.nodes.get(&id).map_or(0, |node| node.life)
    }

    fn on_replied(&mut self, acceptor: AcceptorId, EpochReply { epoch, reply }: &EpochReply) {
        let Some(node) = self.nodes.get(&acceptor.node()) else { return };
        let storage = node.disk.borrow().id;
        let who = (acceptor, storage);
        // Before it has joined an epoch, it says only who it is.
        if epoch.is_some() {
            self.oracle.on_part(who, number(*epoch));
        }
        match reply {
            Reply::Vote { vote, .. } => self.oracle.on_vote(storage, *vote),
            Reply::Promise { ballot, from_slot, accepted, next_slot, trimmed_slot, .. } => {
                let page = (*from_slot, *next_slot);
                self.oracle.on_promise(who, *ballot, page, accepted, *trimmed_slot);
            }
            Reply::Votes { votes, .. } => self.oracle.on_votes(who, votes),
            Reply::HighestVote { slot, .. } => self.oracle.on_mark(who, *slot),
            Reply::Noted { trimmed: Some(through) } => self.oracle.on_trim(who, *through),
            Reply::Noted { trimmed: None }
            | Reply::Identity(_)
            | Reply::Nack { .. }
            | Reply::Begun(_)
            | Reply::AskEpoch
            | Reply::OtherEpoch => {}
        }
    }

    /// A node dies, and what it had begun on its disk with it.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.stop(id);
        if let Some(node) = self.nodes.get(&id) {
            node.disk.borrow_mut().crash(self.rngs.node(id));
        }
    }

    fn stop(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.liveness == Liveness::Lost {
            return;
        }
        self.trace.note(self.now, Some(id), (Kind::Dies, &[]), || "crashes".to_owned());
        node.liveness = Liveness::Down;
        node.life += 1;
        node.host = None;
        node.gossip = None;
        node.detours = None;
        node.inbox.clear();
        node.unread.clear();
        node.has_turn = false;
        node.rings_at = None;
        node.disk_waits = false;
        node.leaves_since = None;
        let others: Vec<NodeId> = self.nodes.keys().copied().collect();
        for other in others {
            self.break_link(Route { from: id, to: other });
            self.break_link(Route { from: other, to: id });
        }
        self.on_gateway_stopped(id);
        self.stop_watches(id);
        self.crash_neighbours(id);
    }

    /// A node is gone for good.
    pub(crate) fn lose(&mut self, id: NodeId) {
        self.crash(id);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.liveness = Liveness::Lost;
        }
    }

    /// Starts the nodes again that were gone for good.
    pub(crate) fn bring_back_lost(&mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in self.nodes.values_mut().filter(|node| node.liveness == Liveness::Lost) {
            node.liveness = Liveness::Down;
        }
        for id in ids {
            self.start(id);
        }
        self.plan_connections();
    }

    pub(crate) fn pause(&mut self, id: NodeId, span: Duration) {
        if let Some(node) = self.nodes.get_mut(&id)
            && node.liveness == Liveness::Up
        {
            node.liveness = Liveness::Paused;
            node.paused_until = self.now + span;
            // On some machines, everything stands still.
            if let Some(Host::Learner(learner)) = &mut node.host
                && id.get().is_multiple_of(2)
            {
                learner.clock.slept += span;
            }
            self.trace.note(self.now, Some(id), (Kind::Stalls, &[]), || "pauses".to_owned());
            self.schedule(span, Happening::Resume(id));
        }
    }

    pub(crate) fn resume(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.liveness != Liveness::Paused {
            return;
        }
        node.liveness = Liveness::Up;
        node.rings_at = None;
        let life = node.life;
        let disk_waits = std::mem::take(&mut node.disk_waits);
        self.trace.note(self.now, Some(id), (Kind::RunsOn, &[]), || "continues".to_owned());
        if disk_waits {
            self.on_disk_done(id, life);
        }
        let unread = self.nodes.get_mut(&id).map(|node| std::mem::take(&mut node.unread));
        for envelope in unread.into_iter().flatten() {
            self.receive(id, envelope);
        }
        self.plan_turn(id);
        self.plan_ring(id);
    }

    pub(crate) fn start(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get(&id) else { return };
        if node.liveness != Liveness::Down || node.host.is_some() {
            return;
        }
        let (role, disk) = (node.role, Rc::clone(&node.disk));
        if node.life > 0 {
            // A node that restarts is upgraded.
            self.programs.insert(id, FormatVersion::NEWEST);
        }
        self.actor = Some(id);
        let gossip = self.new_gossip(id);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.gossip = Some(gossip);
        }
        let host = match role {
            Role::Proposer => Ok(self.new_proposer(ProposerId(id))),
            Role::Acceptor => self.new_acceptor(AcceptorId(id), disk),
            Role::Learner => self.new_learner(LearnerId(id), disk),
            Role::Client => Ok(self.new_client(id)),
        };
        match host {
            Ok(host) => {
                let Some(node) = self.nodes.get_mut(&id) else { return };
                node.host = Some(host);
                node.liveness = Liveness::Up;
                let life = node.life;
                self.trace
                    .note(self.now, Some(id), (Kind::Starts, &[life]), || format!("starts {role}"));
                self.plan_ring(id);
                self.plan_gossip(id);
                self.start_detours(id);
                if role == Role::Proposer {
                    self.plan_round_trip_exchange(id);
                }
            }
            Err(error) => self.on_failed_start(id, &error),
        }
    }
}

/// The program that a node begins with: in one run of three some nodes have that of the first
/// release.
fn first_program(seed: u64, id: NodeId) -> FormatVersion {
    let is_old = seed.is_multiple_of(3) && (seed / 3 + u64::from(id.get())).is_multiple_of(3);
    if is_old { FormatVersion::FIRST } else { FormatVersion::NEWEST }
}

fn all_acceptors(options: &Options) -> u64 {
    options.acceptors + if options.changes_members { options.spares } else { 0 }
}

/// The number of the epoch that a message carries.
pub(crate) fn number(epoch: Option<EpochId>) -> u64 {
    epoch.map_or(1, |epoch| epoch.number)
}

fn listed_learners(options: &Options) -> BTreeSet<LearnerId> {
    ids(LEARNERS, options.listed(Role::Learner), LearnerId)
}

/// A number for the trace's hash: which message, in a few bits.
fn kind(message: &Message) -> u64 {
    match message {
        Message::Acceptor(_) => 1,
        Message::Witness(_) => 2,
        Message::Proposer(_) => 3,
        Message::Learner(_) => 4,
        Message::Gateway(_) => 5,
        Message::Relay(_) => 6,
    }
}
