//! The proposer: finds the epoch, takes part in elections, and can become the leader.
//!
//! `formation` forms the cluster or finds its epoch. `change` replaces the members. `election`
//! decides when to try to lead. `prepare` is phase 1 and `accept` is phase 2 of Paxos Made Simple.
//! `spares` are the acceptors that get phase-2 requests a little later. `stuck` tells learners
//! what is chosen if they do not see the votes. `quota` sets the size of the store of keys.
//! `file` keeps the log's record of the configuration file. `stalls` avoids needless elections.
//! `calls` changes the table of machines. `submissions` fills the `queue`. `distance` adapts
//! phase 2 to the round trips.

mod accept;
mod calls;
mod change;
mod distance;
mod election;
mod file;
mod format;
mod formation;
mod invariants;
mod prepare;
mod queue;
mod quota;
mod space;
mod spares;
mod stalls;
mod stuck;
mod submissions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::kv::NamedQuota;
use crate::types::{
    AcceptorId, Ballot, Bug, Epoch, EpochId, FormatVersion, Incarnation, Instant, LearnerId,
    LogLimits, Membership, NodeId, ProposerId, Quorum, Relation, Role, SessionId, Slot, Tally,
    planted,
};

use self::accept::Leading;
pub use self::calls::Calling;
pub use self::change::{ChangeMembers, ChangeRefusal, ChangeStatus, Members};
use self::distance::Distance;
pub use self::election::HandOverRefusal;
use self::file::Files;
use self::format::Formats;
use self::formation::Formation;
use self::prepare::Preparing;
use self::queue::Queue;
use self::quota::Quotas;
use self::space::Spaces;
use self::stalls::Stalls;
use self::stuck::StuckLearners;
use super::epochs::{Herald, tell};
use super::event::{Event, StepDown};
use super::message::{
    Outbound, RejectReason, ToAcceptor, ToGateway, ToLearner, ToProposer, ToWitness,
};
use super::reminders::Memory;

/// Settings of a proposer.
#[derive(Debug, Clone)]
pub struct ProposerConfig {
    /// The proposer's id.
    pub me: ProposerId,
    /// A random number drawn at this start. Never 0.
    pub incarnation: Incarnation,
    /// The cluster's name.
    pub cluster: String,
    /// The acceptors to form the cluster with. Ignored when the cluster is already formed.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The learners to form the cluster with.
    pub learners: BTreeSet<LearnerId>,
    /// The limits of the learners' memory to form the cluster with.
    pub limits: LogLimits,
    /// Milliseconds since 1970 when `Instant` is zero. The first ballot's round comes from the
    /// clock.
    pub clock_ms_at_zero: u64,
    /// Settings that can change while the proposer runs.
    pub settings: ProposerSettings,
}

/// A smaller change of the time of day is ignored.
const CLOCK_STEP_MS_MIN: u64 = 100;

impl ProposerConfig {
    /// The time of day, in milliseconds since 1970.
    fn clock_ms(&self, now: Instant) -> u64 {
        let passed_ms = u64::try_from(now.since(Instant::default()).as_millis()).unwrap_or(0);
        self.clock_ms_at_zero.saturating_add(passed_ms)
    }
}

/// Settings that can change while the proposer runs. They set waiting times and limits, and never
/// affect safety.
#[derive(Debug, Clone)]
pub struct ProposerSettings {
    /// How often a leader sends heartbeats.
    pub heartbeat: Duration,
    /// How long to wait for a heartbeat before asking whether there is still a leader.
    pub timeout: Duration,
    /// How long to wait for an answer before a message is sent again.
    pub resend: Duration,
    /// How long a leader that must stop may take to finish its slots in flight.
    pub drain: Duration,
    /// Maximum number of slots in flight.
    pub window_slots: usize,
    /// How much later the acceptors beyond a phase-2 quorum get a request, at most. Zero means at
    /// the same time. It is never longer than a heartbeat interval.
    pub spare_delay: Duration,
    /// How many bytes must be queued before another slot opens while one is in flight. For two
    /// slots in flight it is twice as many, and so on.
    pub batch_bytes_min: usize,
    /// Maximum size of a batch, in bytes. A batch always has room for one command.
    pub batch_bytes_max: usize,
    /// Maximum number of commands in a batch.
    pub batch_commands_max: usize,
    /// Maximum number of commands in the queue.
    pub queue_commands_max: usize,
    /// Maximum number of bytes in the queue.
    pub queue_bytes_max: usize,
    /// How many empty slots a leader fills with no-ops for one request of a learner, at most.
    pub fill_slots_max: u64,
    /// The highest format version to put in force.
    pub format_max: FormatVersion,
    /// When an acceptor that came back with an empty directory, and asks for it, is a member again.
    /// `None` means never.
    pub replace_after: Option<Duration>,
}

/// The nodes that a leader sends messages to, besides the acceptors.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peers {
    /// All acceptors, including those that are not in the epoch.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The other proposers.
    pub proposers: BTreeSet<ProposerId>,
    /// All learners, including those that are not in the epoch.
    pub learners: BTreeSet<LearnerId>,
    /// All gateways, in clients and proposers.
    pub gateways: BTreeSet<NodeId>,
    /// Nodes that messages reach without a network. They are preferred where several would do.
    pub near: BTreeSet<NodeId>,
}

impl Peers {
    /// The heartbeats of the leader with `ballot` to the other proposers.
    fn heartbeats(&self, ballot: Ballot) -> impl Iterator<Item = Effect> {
        let others = self.proposers.iter().filter(move |it| **it != ballot.proposer);
        others
            .map(move |&to| Effect::Send(Outbound::Proposer(to, ToProposer::Heartbeat { ballot })))
    }

    /// The learner that counts the votes, so that acceptors do not have to send them to every
    /// learner. The leader tells the other learners what is chosen. Callers wait for this learner,
    /// so one near the leader is preferred, and then one of the epoch: one that joined later may be
    /// far away. Returns `None` if the leader cannot reach all learners.
    fn counting_learner(&self, epoch: &Epoch, up: &BTreeSet<NodeId>) -> Option<LearnerId> {
        let is_up = |learner: &LearnerId| up.contains(&learner.node());
        let near = self.learners.iter().find(|learner| self.near.contains(&learner.node()));
        let of_epoch = self.learners.intersection(&epoch.learners).next();
        near.or(of_epoch)
            .or(self.learners.first())
            .copied()
            .filter(|_| self.learners.iter().all(is_up))
    }
}

/// Inputs of a proposer.
#[derive(Debug, Clone)]
pub enum Input {
    /// A message has arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The epoch of the message.
        epoch: Option<EpochId>,
        /// The message.
        message: ToProposer,
    },
    /// The link to this node is up. Earlier messages to it may be lost.
    LinkUp(NodeId),
    /// The link to or from this node is broken.
    LinkDown(NodeId),
    /// The program of a node that is connected reads format versions up to this one.
    Readable(NodeId, FormatVersion),
    /// The other nodes have changed, according to the configuration or gossip.
    Peers(Peers),
    /// The settings have changed.
    Settings(ProposerSettings),
    /// The configuration names this quota of the keys.
    Quota(NamedQuota),
    /// Stop: finish the slots in flight and hand over. [`Effect::Left`] follows.
    Leave,
}

/// What the proposer's host must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message.
    Send(Outbound),
    /// Report this event.
    Event(Event),
    /// This epoch is known, or has begun. Messages after this effect belong to it.
    Epoch(Epoch),
    /// The proposer has handed over, and the process may end.
    Left,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a proposer has only one")]
enum Phase {
    /// The epoch is not known yet.
    Forming(Formation),
    /// Another proposer leads, or nobody does.
    Following {
        /// When to ask the acceptors whether there is a leader. A heartbeat delays it.
        ask_at: Instant,
    },
    /// The proposer has asked the acceptors whether there is a leader.
    Asking {
        /// The number of the question.
        nonce: u64,
        /// The acceptors that have said no.
        unled: Tally,
        /// When to stop waiting for answers.
        until: Instant,
        /// When to ask again, because a witness may not know yet that the leader is gone.
        repeat_at: Option<Instant>,
    },
    /// Phase 1.
    Preparing(Preparing),
    /// Phase 2.
    Leading(Leading),
    /// The proposer has handed over.
    Left,
}

/// A proposer. It stores nothing on disk, because the acceptors remember everything that must
/// survive.
#[derive(Debug)]
pub struct Proposer {
    config: ProposerConfig,
    rng: ChaCha8Rng,
    peers: Peers,
    up: BTreeSet<NodeId>,
    membership: Option<Membership>,
    herald: Herald,
    /// The last change of the members that this leader gave up.
    given_up: Option<ChangeStatus>,
    /// How many automatic promotions it has tried.
    promotions: usize,
    /// What the acceptors have answered in this epoch.
    memory: Memory,
    /// The acceptors with another directory than the epoch's, or without the epoch.
    strangers: BTreeMap<AcceptorId, Stranger>,
    highest_round: u64,
    /// Every slot through this one is chosen, because a learner has delivered it.
    chosen_through: Slot,
    /// The first slot that the next phase 1 must cover, because a learner could not find out its
    /// value.
    settle_from: Option<Slot>,
    stuck: StuckLearners,
    /// The highest ballot of another leader, and the time of its last heartbeat.
    followed: Option<(Ballot, Instant)>,
    /// When the link to the leader broke, until a leader is heard or an election begins.
    lost_leader_at: Option<Instant>,
    deposed_at: Option<Instant>,
    stalls: Stalls,
    distance: Option<Distance>,
    heard: BTreeMap<AcceptorId, Instant>,
    queue: Queue,
    /// Requests to the keys that wait a moment, until their format version is in force.
    early: Queue,
    /// The longest command that messages and journals can take, in bytes.
    command_bytes_max: usize,
    /// By how much the clock was set since the start. Stamps follow that, and ballots do not.
    clock_step_ms: i64,
    /// The newest message of each gateway.
    submitted: BTreeMap<NodeId, (SessionId, u64)>,
    nonce: u64,
    leaving: bool,
    /// The proposer to which this leader is handing over, without stopping.
    successor: Option<ProposerId>,
    formats: Formats,
    quotas: Quotas,
    files: Files,
    spaces: Spaces,
    phase: Phase,
}

/// An acceptor of the epoch that does not vote.
#[derive(Debug, Clone, Copy)]
struct Stranger {
    since: Instant,
    /// Whether it has an empty directory, and asks to vote again.
    asks: bool,
    /// Whether it has lost the directory that the epoch names, and so cannot vote in this epoch.
    is_wiped: bool,
}

/// The state of a proposer, for status pages and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposerStatus {
    /// Whether this proposer is the leader.
    pub is_leader: bool,
    /// Whether this leader has a slot of its own chosen. Then no change of the members that an
    /// earlier leader began can take effect any more.
    pub is_settled: bool,
    /// Whether it is trying to become the leader.
    pub in_election: bool,
    /// The ballot of the current leader, if known. This may be the proposer itself.
    pub leader: Option<Ballot>,
    /// The epoch, if known.
    pub epoch: Option<EpochId>,
    /// The change of the members that is under way, or that was given up last.
    pub change: Option<ChangeStatus>,
    /// The highest round seen in any ballot.
    pub highest_round: u64,
    /// The lowest slot that is not known to be chosen.
    pub first_unchosen: Slot,
    /// Number of slots in flight.
    pub in_flight: usize,
    /// Number of commands in the queue.
    pub queued: usize,
    /// The newest slot in flight.
    pub current: Option<Current>,
    /// The format version in force, as far as learners have said.
    pub format: FormatVersion,
    /// Number of voting acceptors.
    pub acceptors: usize,
    /// The voting acceptors that cannot be reached or do not vote.
    pub missing: BTreeSet<AcceptorId>,
}

/// The newest proposal in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Current {
    /// Its slot.
    pub slot: Slot,
    /// Its ballot.
    pub ballot: Ballot,
    /// The proposed batch.
    pub batch: crate::types::Batch,
    /// Number of acceptors that have voted for it.
    pub votes: usize,
}

/// A gateway that is fewer messages behind its newest one gets past that by its retries.
const RETRIES_BEHIND: u64 = 8;

impl Proposer {
    /// A proposer that has just started.
    ///
    /// # Panics
    /// When the incarnation is 0, which marks ballots written by hand.
    #[must_use]
    pub fn new(config: ProposerConfig, now: Instant, seed: [u8; 32]) -> Self {
        assert!(config.incarnation.0 != 0, "incarnation 0 marks ballots written by hand");
        let formation = Formation::new(now);
        let mut rng = ChaCha8Rng::from_seed(seed);
        // Use other numbers than before the last start, so that a late answer cannot match a new
        // question.
        let nonce = u64::from(rng.next_u32()) << 32;
        Self {
            queue: Queue::new(config.settings.queue_commands_max, config.settings.queue_bytes_max),
            early: Queue::new(config.settings.queue_commands_max, config.settings.queue_bytes_max),
            command_bytes_max: usize::MAX,
            clock_step_ms: 0,
            config,
            rng,
            peers: Peers::default(),
            up: BTreeSet::new(),
            membership: None,
            herald: Herald::default(),
            given_up: None,
            promotions: 0,
            memory: Memory::default(),
            strangers: BTreeMap::new(),
            highest_round: 0,
            chosen_through: Slot::ZERO,
            settle_from: None,
            stuck: StuckLearners::default(),
            followed: None,
            lost_leader_at: None,
            deposed_at: None,
            stalls: Stalls::default(),
            distance: None,
            heard: BTreeMap::new(),
            submitted: BTreeMap::new(),
            nonce,
            leaving: false,
            successor: None,
            formats: Formats::default(),
            quotas: Quotas::default(),
            files: Files::default(),
            spaces: Spaces::default(),
            phase: Phase::Forming(formation),
        }
    }

    /// Refuses commands that are longer than `bytes` when they are encoded. No batch is longer
    /// either, apart from the length before its last command.
    #[must_use]
    pub const fn with_command_bytes_max(mut self, bytes: usize) -> Self {
        self.command_bytes_max = bytes;
        self
    }

    /// Tells it the time of day. Somebody may have set the clock since the start.
    #[doc(hidden)]
    pub fn set_clock(&mut self, now: Instant, clock_ms: u64) {
        let step_ms = clock_ms.wrapping_sub(self.config.clock_ms(now)).cast_signed();
        // Rounding alone must not make the stamps fall.
        if step_ms.abs_diff(self.clock_step_ms) > CLOCK_STEP_MS_MIN {
            self.clock_step_ms = step_ms;
        }
    }

    /// Handles one input, and appends what the host must do to `out`. When no more inputs wait,
    /// call [`Proposer::flush`].
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Received { from, epoch, message } => {
                self.receive(now, from, epoch, message, out);
            }
            Input::LinkUp(node) => self.on_link_up(node, out),
            Input::LinkDown(node) => self.on_link_down(now, node),
            Input::Readable(node, format) => drop(self.formats.readable.insert(node, format)),
            Input::Peers(peers) => self.peers = peers,
            Input::Settings(settings) => self.on_settings(now, settings),
            Input::Quota(named) => self.quotas.named = named,
            Input::Leave => self.on_leave(now, out),
        }
    }

    /// Ends a round of inputs. Proposes the queued commands, in one batch if possible.
    pub fn flush(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.probe(now, out);
        self.advance_change(now, out);
        self.admit_early(now, out);
        self.propose(now, out);
        self.tell_spares(now, out);
        self.finish_draining(now, out);
    }

    /// Handles everything that is due at `now`. Call [`Proposer::flush`] afterwards.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        match &self.phase {
            Phase::Forming(_) => self.tick_formation(now, out),
            Phase::Following { .. } | Phase::Asking { .. } => self.tick_election(now, out),
            Phase::Preparing(_) => self.tick_preparing(now, out),
            Phase::Leading(_) => self.tick_leading(now, out),
            Phase::Left => {}
        }
    }

    /// When to call [`Proposer::tick`] next.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Forming(formation) => Some(formation.ask_at),
            Phase::Following { ask_at } => Some(*ask_at),
            Phase::Asking { until, repeat_at, .. } => Some(repeat_at.unwrap_or(*until).min(*until)),
            Phase::Preparing(preparing) => Some(preparing.deadline()),
            Phase::Leading(leading) => Some(leading.deadline(self.spare_delays())),
            Phase::Left => None,
        }
    }

    /// The id of the epoch, if known.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochId> {
        self.membership.as_ref().map(Membership::id)
    }

    /// The epoch, if known.
    #[must_use]
    pub fn formed(&self) -> Option<&Epoch> {
        self.membership.as_ref().map(Membership::epoch)
    }

    /// The current state, for status pages and metrics.
    #[must_use]
    pub fn status(&self, now: Instant) -> ProposerStatus {
        let leading = match &self.phase {
            Phase::Leading(leading) => Some(leading),
            Phase::Forming(_)
            | Phase::Following { .. }
            | Phase::Asking { .. }
            | Phase::Preparing(_)
            | Phase::Left => None,
        };
        ProposerStatus {
            is_leader: leading.is_some(),
            is_settled: leading.is_some_and(Leading::is_settled),
            in_election: matches!(self.phase, Phase::Asking { .. } | Phase::Preparing(_)),
            leader: leading.map(|leading| leading.ballot).or_else(|| self.leader(now)),
            epoch: self.epoch(),
            change: self.change_status(),
            highest_round: self.highest_round,
            first_unchosen: leading.map_or(self.chosen_through.next(), Leading::first_unchosen),
            in_flight: leading.map_or(0, Leading::in_flight),
            queued: self.queue.len() + self.early.len(),
            current: leading.and_then(Leading::current),
            format: self.formats.in_force.unwrap_or_default(),
            acceptors: self
                .membership
                .as_ref()
                .map_or(self.config.acceptors.len(), |m| m.epoch().acceptors.len()),
            missing: self.missing(now),
        }
    }

    fn receive(
        &mut self,
        now: Instant,
        from: NodeId,
        epoch: Option<EpochId>,
        message: ToProposer,
        out: &mut Vec<Effect>,
    ) {
        if let ToProposer::Identity(identity) = message {
            return self.on_identity(now, identity, out);
        }
        if let ToProposer::Submit { session, number, commands } = message {
            // A gateway does not know the epoch before it has met a leader, and serves all epochs
            // of its cluster.
            let is_ours = epoch
                .is_none_or(|theirs| self.epoch().is_some_and(|ours| ours.shares_cluster(&theirs)));
            if !is_ours || !self.is_new(from, session, number, out) {
                return;
            }
            if session.is_by_hand() {
                self.on_tick(now, (from, number), commands);
            } else {
                self.on_submit(now, (from, number), commands, out);
            }
            return;
        }
        if let ToProposer::Epoch(epoch) = message {
            return self.on_told_epoch(now, from, epoch, out);
        }
        if matches!(message, ToProposer::Joins) {
            return self.on_joins(now, LearnerId(from), out);
        }
        if let ToProposer::Space(space) = message {
            return self.spaces.on_report(now, from, space);
        }
        if matches!(message, ToProposer::AskEpoch) {
            return self.on_ask_epoch(from, out);
        }
        let Some(membership) = &self.membership else { return };
        let relation = membership.relation(epoch);
        if relation != Relation::Same {
            let pause = self.config.settings.resend;
            let answer = message.sender().and_then(|role| {
                self.herald.answer(now, pause, membership, relation, (role, from))
            });
            let answers = answer.into_iter().flat_map(|it| self.memory.with_reminder(it));
            out.extend(answers.map(Effect::Send));
            return;
        }
        match message {
            ToProposer::Identity(_)
            | ToProposer::Submit { .. }
            | ToProposer::Epoch(_)
            | ToProposer::Space(_)
            | ToProposer::Joins
            | ToProposer::AskEpoch => {}
            ToProposer::Stored { learner, nonce } => self.on_stored(learner, nonce),
            ToProposer::Promise {
                acceptor,
                ballot,
                from_slot,
                accepted,
                next_slot,
                trimmed_slot,
                led,
            } => {
                self.hear(acceptor, now);
                self.memory.note(acceptor, ballot, Slot::ZERO);
                // Only a member promises, so it has read its journal after all.
                self.strangers.retain(|id, stranger| *id != acceptor || !stranger.is_wiped);
                let page =
                    prepare::PromisePage { from_slot, accepted, next_slot, trimmed_slot, led };
                self.on_promise(now, acceptor, ballot, page, out);
            }
            ToProposer::Vote(vote) => {
                self.hear(vote.acceptor, now);
                self.memory.note(vote.acceptor, vote.ballot, vote.slot);
                self.on_vote(now, vote, out);
            }
            ToProposer::Nack { acceptor, ballot, slot, refusal } => {
                self.hear(acceptor, now);
                out.push(Effect::Event(Event::Refused { ballot, slot, peer: acceptor.node() }));
                self.on_nack(now, ballot, refusal, out);
            }
            ToProposer::LeaderAlive { acceptor, nonce, led, promised } => {
                self.hear(acceptor, now);
                self.on_echo(now, acceptor, nonce);
                self.on_led(now, acceptor, nonce, led, promised, out);
            }
            ToProposer::HeartbeatAck { acceptor, ballot, pressure } => {
                self.hear(acceptor, now);
                self.stalls.on_heard(now, (acceptor.node(), ballot), &self.config.settings);
                if let Phase::Leading(leading) = &mut self.phase
                    && leading.ballot == ballot
                {
                    leading.on_pressure(acceptor, pressure);
                }
            }
            ToProposer::Heartbeat { ballot } => self.on_heartbeat(now, ballot, out),
            ToProposer::Resign { ballot } => self.on_resign(now, ballot, out),
            ToProposer::ResolveSlots { from_slot, through } => {
                self.on_fill(now, LearnerId(from), from_slot, through, out);
            }
            ToProposer::Delivered { slot, format, quota, file, .. } => {
                self.quotas.on_report(slot, quota);
                self.files.on_report(slot, file);
                self.on_format(now, format);
                self.record_first_file();
                self.on_delivered(slot);
            }
        }
    }

    /// Applies new settings. A shorter timeout must not replace a healthy leader, so answers that
    /// arrived within the old timeout count as new. Waits that would now be too long are shortened.
    fn on_settings(&mut self, now: Instant, settings: ProposerSettings) {
        let old_timeout = self.config.settings.timeout;
        // Only for a shorter timeout. Otherwise repeated changes of the settings would keep a
        // leader that nobody answers.
        let is_shorter = settings.timeout < old_timeout;
        let renew = |at: &mut Instant| {
            if is_shorter && now.since(*at) <= old_timeout {
                *at = now;
            }
        };
        self.heard.values_mut().for_each(&renew);
        if let Some((_, at)) = &mut self.followed {
            renew(at);
        }
        self.queue.set_bounds(settings.queue_commands_max, settings.queue_bytes_max);
        self.early.set_bounds(settings.queue_commands_max, settings.queue_bytes_max);
        let ProposerSettings { heartbeat, timeout, resend, .. } = settings;
        self.config.settings = settings;
        match &mut self.phase {
            Phase::Forming(formation) => formation.ask_at = formation.ask_at.min(now + resend),
            Phase::Following { ask_at } => *ask_at = (*ask_at).min(now + timeout * 3 / 2),
            Phase::Asking { until, .. } => *until = (*until).min(now + timeout),
            Phase::Preparing(preparing) => {
                preparing.shorten_waits(now + resend, now + timeout * 5, now + heartbeat);
            }
            Phase::Leading(leading) => leading.shorten_waits(now + heartbeat, renew),
            Phase::Left => {}
        }
    }

    fn on_link_up(&mut self, node: NodeId, out: &mut Vec<Effect>) {
        self.up.insert(node);
        let acceptor = AcceptorId(node);
        if self.candidates().contains(&acceptor) {
            let identify = ToAcceptor::Identify { nonce: 0 };
            out.extend(self.memory.remind(acceptor).map(Effect::Send));
            out.push(Effect::Send(Outbound::Acceptor(acceptor, identify)));
        }
        self.ask_new_learner(LearnerId(node), out);
        match &mut self.phase {
            Phase::Preparing(preparing) => preparing.resend_to(acceptor, out),
            Phase::Leading(leading) => {
                if let Some(membership) = &self.membership
                    && membership.epoch().acceptors.contains_key(&acceptor)
                {
                    leading.resend_to(acceptor, out);
                    let heartbeat = ToWitness::Heartbeat { ballot: leading.ballot };
                    out.push(Effect::Send(Outbound::Witness(acceptor, heartbeat)));
                }
                if self.peers.gateways.contains(&node) {
                    let leading = ToGateway::Leading { ballot: leading.ballot };
                    out.push(Effect::Send(Outbound::Gateway(node, leading)));
                }
            }
            Phase::Forming(_) | Phase::Following { .. } | Phase::Asking { .. } | Phase::Left => {}
        }
    }

    /// Another proposer or learner asks for the epoch.
    fn on_ask_epoch(&self, from: NodeId, out: &mut Vec<Effect>) {
        let epoch = self.formed().cloned();
        let acceptor = AcceptorId(from);
        if self.peers.acceptors.contains(&acceptor) || self.candidates().contains(&acceptor) {
            let told = epoch.and_then(|epoch| tell(Role::Acceptor, from, &epoch));
            let told = told.into_iter().flat_map(|it| self.memory.with_reminder(it));
            out.extend(told.map(Effect::Send));
            return;
        }
        out.push(Effect::Send(if self.peers.learners.contains(&LearnerId(from)) {
            Outbound::Learner(LearnerId(from), ToLearner::Epoch(epoch))
        } else {
            Outbound::Proposer(ProposerId(from), ToProposer::Epoch(epoch))
        }));
    }

    fn on_link_down(&mut self, now: Instant, node: NodeId) {
        self.up.remove(&node);
        self.formats.readable.remove(&node);
        self.heard.remove(&AcceptorId(node));
        self.strangers.remove(&AcceptorId(node));
        self.stalls.on_link_down(node);
        self.on_leader_link_down(now, node);
    }

    /// Whether a gateway's message is newer than all earlier ones. A proposer never accepts a
    /// message twice. So when it refuses commands, no copy of that message can have been proposed.
    fn is_new(
        &mut self,
        gateway: NodeId,
        session: SessionId,
        number: u64,
        out: &mut Vec<Effect>,
    ) -> bool {
        let is_new = self
            .submitted
            .get(&gateway)
            .is_none_or(|&(theirs, newest)| theirs != session || number > newest)
            || planted(Bug::TakeMessageTwice);
        if is_new {
            self.submitted.insert(gateway, (session, number));
        } else if let Some(&(_, newest)) = self.submitted.get(&gateway)
            && newest - number >= RETRIES_BEHIND
            && !session.is_by_hand()
        {
            // The gateway may have gone back in time. It knows whether it has sent so many.
            let (proposer, ids, reason) =
                (self.config.me, vec![session.probe()], RejectReason::Busy);
            let told = ToGateway::Abandoned { proposer, number: newest, ids, reason };
            out.push(Effect::Send(Outbound::Gateway(gateway, told)));
        }
        is_new
    }

    fn on_delivered(&mut self, slot: Slot) {
        // Keep the slots in flight although they are chosen, until a quorum has accepted them at
        // this ballot or an acceptor has trimmed them. The only learner that has them may be gone
        // when another one needs them.
        self.chosen_through = self.chosen_through.max(slot);
        if let Phase::Leading(leading) = &mut self.phase {
            leading.on_delivered(slot);
        }
    }

    fn hear(&mut self, acceptor: AcceptorId, now: Instant) {
        self.heard.insert(acceptor, now);
    }

    fn see(&mut self, ballot: Option<Ballot>) {
        if let Some(ballot) = ballot {
            self.highest_round = self.highest_round.max(ballot.round);
        }
    }

    /// The acceptors of the epoch. Before it is known, those that may know it.
    fn candidates(&self) -> BTreeSet<AcceptorId> {
        let known = match (&self.membership, &self.phase) {
            (Some(membership), _) => Some(membership.epoch()),
            (None, Phase::Forming(formation)) => formation.heard(&self.config.cluster),
            (None, _) => None,
        };
        known.map_or_else(
            || self.config.acceptors.clone(),
            |epoch| epoch.acceptors.keys().copied().collect(),
        )
    }

    /// Whether the acceptors in `tally` are a phase-1 quorum.
    fn is_phase1(&self, tally: &Tally) -> bool {
        let Some(membership) = &self.membership else { return false };
        if planted(Bug::TrustReachable) {
            let is_up = |acceptor: &AcceptorId| self.up.contains(&acceptor.node());
            let reachable = membership.quorum().acceptors().iter().copied().filter(is_up).collect();
            return Quorum::majority(reachable).is_ok_and(|quorum| quorum.is_phase1(tally));
        }
        membership.quorum().is_phase1(tally)
    }

    /// The acceptors that have not answered for a while, or do not vote.
    fn missing(&self, now: Instant) -> BTreeSet<AcceptorId> {
        let timeout = self.config.settings.timeout * 3;
        self.candidates()
            .into_iter()
            .filter(|acceptor| {
                self.strangers.contains_key(acceptor)
                    || !self.up.contains(&acceptor.node())
                    || self.heard.get(acceptor).is_none_or(|&at| now.since(at) > timeout)
            })
            .collect()
    }

    /// The reason why this proposer cannot propose commands now.
    fn reject_reason(&self, now: Instant) -> RejectReason {
        if let Some(leader) = self.leader(now) {
            return RejectReason::NotLeader { leader: Some(leader.proposer) };
        }
        let acceptors = self.candidates().len();
        let need = self.membership.as_ref().map_or(acceptors, |m| m.quorum().phase1());
        let missing = self.missing(now);
        let have = acceptors - missing.len();
        if have < need {
            return RejectReason::NoQuorum { need, have, missing };
        }
        RejectReason::NotLeader { leader: None }
    }

    /// Ends phase 1 or 2. The caller must set the next phase.
    fn step_down(&mut self, now: Instant, cause: StepDown, out: &mut Vec<Effect>) {
        let phase = std::mem::replace(&mut self.phase, Phase::Left);
        self.successor = None;
        let reason = self.reject_reason(now);
        if let Phase::Leading(leading) = phase {
            if planted(Bug::ReuseBallot) {
                self.highest_round = leading.ballot.round.saturating_sub(1);
            }
            out.push(Effect::Event(Event::SteppedDown { ballot: leading.ballot, cause }));
            for ((gateway, number), names) in leading.into_owners() {
                let (proposer, reason) = (self.config.me, reason.clone());
                let message = if planted(Bug::RefuseInFlight) {
                    ToGateway::Refused { proposer, number, ids: names, reason }
                } else {
                    ToGateway::Abandoned { proposer, number, ids: names, reason }
                };
                out.push(Effect::Send(Outbound::Gateway(gateway, message)));
            }
        }
    }

    fn return_queue(&mut self, reason: &RejectReason, out: &mut Vec<Effect>) {
        for ((gateway, number), names) in self.queue.drain() {
            let proposer = self.config.me;
            let message =
                ToGateway::Refused { proposer, number, ids: names, reason: reason.clone() };
            out.push(Effect::Send(Outbound::Gateway(gateway, message)));
        }
    }
}
