//! The proposer: finds the epoch, takes part in elections, and can become the leader.
//!
//! - `config` and `status` are what the host gives and gets. `messages` dispatches what arrives.
//! - `formation` forms the cluster or finds its epoch, and `epoch` enters a later one.
//! - `election` decides when to try to lead, by what `leadership` and `voters` have heard. `stalls`
//!   avoids needless elections.
//! - `prepare` is phase 1 and `accept` is phase 2 of Paxos Made Simple. `submissions` fills the
//!   `queue`. `spares` are the acceptors that get phase-2 requests a little later, and `distance`
//!   adapts that to the round trips. `stuck` tells learners what is chosen if they miss the votes.
//! - `reconfiguration` begins a `change` of the members, and `calls` one of the table of machines.
//!   `file` keeps the log's record of the configuration file.
//! - `format` raises the format version, `quota` sets the size of the store of keys, and `space`
//!   knows whose disks are full.

#[path = "phase/leading/accept.rs"]
mod accept;
#[path = "phase/leading/calls.rs"]
mod calls;
#[path = "phase/leading/change.rs"]
mod change;
mod config;
#[path = "shared/distance.rs"]
mod distance;
#[path = "phase/asking.rs"]
mod election;
#[path = "phase/transition.rs"]
mod epoch;
#[path = "shared/file.rs"]
mod file;
#[path = "phase/leading/control.rs"]
mod format;
#[path = "phase/formation.rs"]
mod formation;
mod invariants;
#[path = "shared/leadership.rs"]
mod leadership;
#[path = "phase/messages.rs"]
mod messages;
#[path = "phase/preparing.rs"]
mod prepare;
#[path = "shared/queue.rs"]
mod queue;
mod quota;
#[path = "phase/leading/reconfiguration.rs"]
mod reconfiguration;
#[path = "shared/space.rs"]
mod space;
#[path = "phase/leading/spares.rs"]
mod spares;
#[path = "shared/stalls.rs"]
mod stalls;
mod status;
#[path = "shared/stuck.rs"]
mod stuck;
#[path = "shared/submissions.rs"]
mod submissions;
#[cfg(test)]
mod tests;
#[path = "shared/voters.rs"]
mod voters;

use std::collections::BTreeSet;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::kv::NamedQuota;
use crate::types::{
    AcceptorId, Ballot, Bug, Epoch, EpochId, FormatVersion, Instant, LearnerId, Membership, NodeId,
    ProposerId, Quorum, Slot, Tally, planted,
};

use self::accept::Leading;
pub use self::calls::Calling;
pub use self::config::{Peers, ProposerConfig, ProposerSettings};
use self::distance::Distance;
pub use self::election::HandOverRefusal;
use self::file::Files;
use self::format::Formats;
use self::formation::Formation;
use self::leadership::Leadership;
use self::prepare::Preparing;
use self::queue::Queue;
use self::quota::Quotas;
use self::reconfiguration::Changes;
pub use self::reconfiguration::{ChangeMembers, ChangeRefusal, ChangeStatus, Members};
use self::space::Spaces;
use self::stalls::Stalls;
pub use self::status::{Current, ProposerStatus};
use self::stuck::StuckLearners;
use self::submissions::Senders;
use self::voters::Voters;
use super::epochs::EpochAnnouncer;
use super::event::{Event, StepDown};
use super::message::{Outbound, RejectReason, ToAcceptor, ToGateway, ToProposer, ToWitness};
use super::reminders::HighWaterMarks;

/// A smaller change of the time of day is ignored.
const CLOCK_STEP_MS_MIN: u64 = 100;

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
    announcer: EpochAnnouncer,
    /// What the acceptors have answered in this epoch.
    high_water: HighWaterMarks,
    voters: Voters,
    changes: Changes,
    highest_round: u64,
    /// Every slot through this one is chosen, because a learner has delivered it.
    chosen_through: Slot,
    /// The first slot that the next phase 1 must cover, because a learner could not find out its
    /// value.
    settle_from: Option<Slot>,
    stuck: StuckLearners,
    leadership: Leadership,
    stalls: Stalls,
    distance: Option<Distance>,
    queue: Queue,
    /// Requests to the keys that wait a moment, until their format version is in force.
    early: Queue,
    /// The longest command that messages and journals can take, in bytes.
    command_bytes_max: usize,
    /// By how much the clock was set since the start. Stamps follow that, and ballots do not.
    clock_step_ms: i64,
    senders: Senders,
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
            announcer: EpochAnnouncer::default(),
            high_water: HighWaterMarks::default(),
            voters: Voters::default(),
            changes: Changes::default(),
            highest_round: 0,
            chosen_through: Slot::ZERO,
            settle_from: None,
            stuck: StuckLearners::default(),
            leadership: Leadership::default(),
            stalls: Stalls::default(),
            distance: None,
            senders: Senders::default(),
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
            Input::Readable(node, format) => self.formats.on_readable(node, format),
            Input::Peers(peers) => self.peers = peers,
            Input::Settings(settings) => self.on_settings(now, settings),
            Input::Quota(named) => self.quotas.on_file(named),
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
            Phase::Forming(formation) => Some(formation.deadline()),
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
        self.voters.renew(renew);
        self.leadership.renew(renew);
        self.queue.set_bounds(settings.queue_commands_max, settings.queue_bytes_max);
        self.early.set_bounds(settings.queue_commands_max, settings.queue_bytes_max);
        let ProposerSettings { heartbeat, timeout, resend, .. } = settings;
        self.config.settings = settings;
        match &mut self.phase {
            Phase::Forming(formation) => formation.ask_by(now + resend),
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
            out.extend(self.high_water.remind(acceptor).map(Effect::Send));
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

    fn on_link_down(&mut self, now: Instant, node: NodeId) {
        self.up.remove(&node);
        self.formats.forget(node);
        self.voters.on_link_down(AcceptorId(node));
        self.stalls.on_link_down(node);
        self.on_leader_link_down(now, node);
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
