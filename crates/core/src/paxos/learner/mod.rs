//! The learner: counts votes, delivers chosen slots in order and without a gap, and decides when a
//! read can be answered.
//!
//! - `epoch` finds and follows the epoch, from what `joining` knows at first.
//! - `tally` counts votes, `delivery` applies what is chosen, and `reports` tells how far it is.
//! - `catch_up` fetches missing slots, and `snapshots` takes the place of those that were deleted.
//!   `offers` and `holds` keep what other learners are taking.
//! - `reads` asks a quorum for each linearizable read.
//! - `ticks` lets the time of the log pass, which ends leases. `history` compacts old history of
//!   the keys. `long` warns of slots that take long to apply; `deputy` answers renewals meanwhile.
//! - `audit` compares the state with that of other learners, and `hashes` does so before format
//!   version 8. `repair` fetches values that were lost to damage.
//!
//! The host asks `admission` and `read_queue` which reads it may answer and when, `verdict` what
//! became of a write, and `entries` what to send to a learner that catches up.

mod audit;
mod catch_up;
mod history;
mod invariants;
mod long_slots;
mod reads;
mod renewal_responder;
mod repair;
mod replica;
mod reports;
mod state;
mod tally;
#[cfg(test)]
mod tests;
mod ticks;
mod upload;
mod verdict;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use crate::kv::{Store, Usage};
use crate::types::{
    AcceptorId, Ballot, Epoch, EpochId, FormatVersion, Index, Instant, LearnerId, Membership,
    NodeId, ProposerId, Relation, Revision, Role, Slot, StorageId,
};

use self::audit::Audit;
use self::catch_up::CatchUp;
use self::catch_up::download::Arriving;
use self::history::History;
use self::reads::Reads;
use self::repair::RepairState;
use self::replica::checkpoints::Hashes;
use self::reports::Reports;
use self::state::joining::Joining;
use self::tally::Votes;
use self::ticks::Ticks;
use self::upload::holds::Holds;
use self::upload::offers::Offers;
use super::codec::snapshot::Snapshot;
use super::epochs::{EpochAnnouncer, ask};
use super::event::Event;
use super::message::{Accepted, Outbound, SnapshotPart, ToAcceptor, ToLearner, ToProposer};
use super::reminders::HighWaterMarks;
use super::state_machine::{Delivered, StateMachine, UnreadableSlot};

pub use self::catch_up::download::Arrived;
pub use self::reads::ReadToken;
pub use self::reads::admission::{ReadKind, ReadRefusal, Readiness};
pub use self::reads::queue::ReadQueue;
pub use self::renewal_responder::Deputy;
pub use self::repair::Duty;
pub use self::ticks::DueTick;
pub use self::upload::entries::{DiskEntries, EntriesSource};
pub use self::verdict::{Inquiry, Known, Undecided, Verdict};

/// Settings of a learner.
#[derive(Debug, Clone)]
pub struct LearnerConfig {
    /// The learner's id.
    pub me: LearnerId,
    /// The cluster's name.
    pub cluster: String,
    /// The id of its storage directory.
    pub storage: StorageId,
    /// The acceptors to ask for the epoch. Ignored when the epoch is already known.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The number of its first question to the acceptors. It is drawn at each start, so that a late
    /// answer from before the restart cannot match a new question.
    pub first_nonce: u64,
    /// A random number for the clock that this learner reads for leases. It is drawn at each start.
    pub clock: u64,
    /// Settings that can change while the learner runs.
    pub settings: LearnerSettings,
}

/// Settings that can change while the learner runs. They set waiting times, limits, and how often
/// learners compare their states. They never affect safety.
#[derive(Debug, Clone)]
pub struct LearnerSettings {
    /// How many slots after the next one are counted. Later slots are fetched when it is their
    /// turn.
    pub window_slots: u64,
    /// How long to wait for a missing slot before fetching it.
    pub gap: Duration,
    /// How long to wait for a missing slot before asking the leader to decide it.
    pub fill_after: Duration,
    /// How long to wait for an answer before a question is repeated.
    pub resend: Duration,
    /// How often to tell the other nodes which slots are delivered and on disk.
    pub report: Duration,
    /// How many indices lie between two comparisons of the learners' state hashes.
    pub checkpoint_indices: u64,
    /// How many bytes to fetch from another learner without a pause. If more is missing, the
    /// learner pauses between pages.
    pub prompt_bytes: usize,
    /// How many bytes clients may write while this learner catches up. The acceptors must keep them
    /// for this learner, and their journals have a limit.
    pub kept_bytes_max: usize,
}

impl LearnerSettings {
    /// The value of `kept_bytes_max` for journals of `journal_bytes_max` bytes. It is only three
    /// quarters of them, because it is compared with an estimate, and journals are deleted in whole
    /// files.
    #[must_use]
    pub fn kept_bytes_of(journal_bytes_max: u64) -> usize {
        usize::try_from(journal_bytes_max / 4 * 3).unwrap_or(usize::MAX)
    }
}

/// Inputs of a learner.
#[derive(Debug, Clone)]
pub enum Input {
    /// A message has arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The epoch of the message.
        epoch: Option<EpochId>,
        /// The message.
        message: ToLearner,
    },
    /// The link to this node is up. Earlier messages to it may be lost.
    LinkUp(NodeId),
    /// The other nodes have changed, according to the configuration or gossip.
    Peers {
        /// The other learners.
        learners: BTreeSet<LearnerId>,
        /// The proposers.
        proposers: BTreeSet<ProposerId>,
        /// The acceptors. A learner that knows no epoch yet asks them for it.
        acceptors: BTreeSet<AcceptorId>,
    },
    /// The settings have changed.
    Settings(LearnerSettings),
    /// Every slot through this one is on disk.
    Durable(Slot),
    /// The slots through this one are deleted, and there is a snapshot of the state after it. The
    /// values are deleted through this index.
    Deleted(Slot, Index),
    /// A linearizable read has arrived.
    Read(ReadToken),
    /// The caller of this read has gone.
    Forget(ReadToken),
}

/// What the learner's host must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message.
    Send(Outbound),
    /// Read the clock for leases, and send this tick with what it shows.
    Tick(DueTick),
    /// Report this event.
    Event(Event),
    /// This epoch is known, or has begun. Store it before all slots that are delivered from now on.
    /// Messages after this effect belong to it.
    Epoch(Epoch),
    /// A slot was delivered. Store it. Callers can get their answers before it is on disk, because
    /// a quorum of acceptors has it on disk already.
    Deliver(Delivered),
    /// The read can be answered now, with the values through this index.
    Ready {
        /// The read to answer.
        token: ReadToken,
        /// The last index that the answer may contain.
        index: Index,
    },
    /// Read entries from disk and send them to another learner.
    SendEntries {
        /// The learner that asked.
        to: LearnerId,
        /// The first slot to send.
        from_slot: Slot,
    },
    /// Read a part of a snapshot from disk, and send it to another learner.
    SendSnapshot {
        /// The learner that asked.
        to: LearnerId,
        /// Where the part begins.
        part: SnapshotPart,
    },
    /// Keep these bytes of a transfer from another learner. At offset 0, a new one begins. Only
    /// after [`Learner::keep_parts_on_disk`].
    KeepPart {
        /// Where they begin: after the previous part, or at 0.
        offset: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// The parts that were kept are not needed any more.
    DropParts,
    /// The learner continues after this snapshot of another learner. Store it before all slots that
    /// are delivered from now on, and delete everything before it.
    Restore(Box<Snapshot>),
    /// The next slot needs a newer program: this one must stop.
    Unreadable(UnreadableSlot),
    /// The states of two learners differ. This learner must not answer reads any more.
    Diverged {
        /// The other learner.
        learner: LearnerId,
        /// The index at which their states differ.
        index: Index,
    },
    /// The learner was restored from another backup than its cluster. It must not answer reads.
    Foreign,
}

/// A learner. Its host stores the values.
#[derive(Debug)]
pub struct Learner {
    config: LearnerConfig,
    membership: Option<Membership>,
    joining: Joining,
    announcer: EpochAnnouncer,
    /// The log. Absent until the epoch is known, because the epoch limits its memory.
    log: Option<StateMachine>,
    learners: BTreeSet<LearnerId>,
    proposers: BTreeSet<ProposerId>,
    acceptors: BTreeSet<AcceptorId>,
    votes: Votes,
    /// What the acceptors have answered in this epoch.
    high_water: HighWaterMarks,
    catch_up: CatchUp,
    reads: Reads,
    ticks: Ticks,
    history: History,
    durable: Slot,
    /// The last slot and index that were deleted.
    deleted: (Slot, Index),
    /// The snapshot that another learner is sending.
    arriving: Option<Arriving>,
    /// Whether the host keeps the parts of a snapshot.
    has_parts_on_disk: bool,
    holds: Holds,
    offers: Offers,
    reports: Reports,
    hashes: Hashes,
    diverged: bool,
    leader: Option<Ballot>,
    audit: Audit,
    repairs: RepairState,
}

/// The state of a learner, for status pages and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LearnerStatus {
    /// The epoch, if known.
    pub epoch: Option<EpochId>,
    /// The last delivered slot.
    pub delivered_slot: Slot,
    /// The highest delivered index.
    pub delivered_index: Index,
    /// The lowest index that is not deleted.
    pub oldest_index: Index,
    /// The highest slot that the learner knows of.
    pub highest_seen: Slot,
    /// The last slot on disk.
    pub durable_slot: Slot,
    /// The hash of the list at `delivered_index`.
    pub state_hash: u128,
    /// The newest revision of the keys.
    pub keys_revision: Revision,
    /// The hash of the keys at that revision.
    pub keys_hash: u128,
    /// How full the store of the keys is. Absent until the epoch is known.
    pub keys_usage: Option<Usage>,
    /// Whether so many slots are missing that the learner does not count new votes yet.
    pub is_far_behind: bool,
    /// Whether its state differs from another learner's. Then it answers no reads.
    pub diverged: bool,
    /// The highest ballot in a vote or heartbeat.
    pub leader: Option<Ballot>,
    /// Number of waiting reads.
    pub reads_waiting: usize,
    /// The format version in force.
    pub format: FormatVersion,
    /// [`Store::cluster_id`]. Absent until a format version with keys is in force.
    pub cluster_id: Option<u64>,
}

impl Learner {
    /// Starts a learner with the epoch and log that it had on disk, if any.
    #[must_use]
    pub fn new(config: LearnerConfig, now: Instant, kept: Option<(Epoch, StateMachine)>) -> Self {
        let mut learner = Self {
            votes: Votes::default(),
            high_water: HighWaterMarks::default(),
            catch_up: CatchUp::new(now),
            reads: Reads::new(config.first_nonce),
            ticks: Ticks::new(config.clock, now),
            history: History::default(),
            config,
            membership: None,
            joining: Joining::default(),
            announcer: EpochAnnouncer::default(),
            log: None,
            learners: BTreeSet::new(),
            proposers: BTreeSet::new(),
            acceptors: BTreeSet::new(),
            durable: Slot::ZERO,
            deleted: (Slot::ZERO, Index::ZERO),
            arriving: None,
            has_parts_on_disk: false,
            holds: Holds::default(),
            offers: Offers::default(),
            reports: Reports::new(now),
            hashes: Hashes::default(),
            diverged: false,
            leader: None,
            audit: Audit::default(),
            repairs: RepairState::default(),
        };
        if let Some((epoch, log)) = kept {
            learner.durable = log.slot();
            learner.offers.restart(if log.has_requests() { log.slot() } else { Slot::ZERO });
            learner.catch_up.on_epoch(epoch.seal());
            learner.joining = Joining::after(&epoch);
            learner.membership = Membership::new(epoch).ok();
            learner.log = Some(log);
        }
        learner
    }

    /// This learner was made to join a cluster that exists. No empty cluster is formed with it.
    pub fn only_join(&mut self) {
        self.joining.only_join();
    }

    /// Handles one input, and appends what the host must do to `out`. When no more inputs wait,
    /// call [`Learner::flush`].
    ///
    /// # Panics
    /// When the host reports a slot as durable or deleted that was not delivered.
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        let lagged = self.lag_through().is_some();
        match input {
            Input::Received { from, epoch, message } => {
                self.receive(now, (from, epoch), message, out);
            }
            Input::LinkUp(node) => {
                self.catch_up.on_link_up(now, self.config.settings.resend);
                self.on_link_up(node, out);
            }
            Input::Peers { learners, proposers, acceptors } => {
                self.acceptors = acceptors;
                self.learners = learners;
                self.learners.remove(&self.config.me);
                self.proposers = proposers;
                self.reports.on_peers();
            }
            Input::Settings(settings) => self.on_settings(now, settings),
            Input::Durable(slot) => {
                assert!(slot <= self.delivered_slot(), "only delivered slots are on disk");
                self.durable = self.durable.max(slot);
                self.report_stored(out);
            }
            Input::Deleted(slot, index) => {
                assert!(slot <= self.delivered_slot(), "only delivered slots are deleted");
                self.deleted = self.deleted.max((slot, index));
            }
            Input::Read(token) => self.reads.wait(token),
            Input::Forget(token) => self.reads.forget(token),
        }
        if !lagged && self.lag_through().is_some() {
            self.catch_up.on_lag(now, &self.config.settings);
        }
    }

    /// Ends a round of inputs. Delivers what is complete, and notifies each gateway once. All
    /// reads that have arrived share one question to the acceptors.
    pub fn flush(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.deliver(now, out);
        self.catch_up.hasten(now, self.delivered_slot());
        self.drop_overtaken(out);
        if let Some(log) = &self.log {
            self.audit.answer(log, out);
        }
        self.note_caught_up();
        self.start_round(now, out);
        if let Some(log) = &self.log {
            self.ticks.follow(now, log.store());
            self.history.follow(now, log.store());
        }
        self.assert_invariants();
    }

    /// Handles everything that is due at `now`. Call [`Learner::flush`] afterwards.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.reports.begin_if_due(now, self.config.settings.report) {
            self.tick_audit(now, out);
            self.report(out);
            self.expire_history(now, out);
            self.tick_repair(now, out);
            self.expire_offers(now);
        }
        self.free_history(now);
        if self.membership.is_some() {
            self.tick_round(now, out);
            self.tick_catch_up(now, out);
            self.tick_leases(now, out);
        }
    }

    /// When to call [`Learner::tick`] next.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let mut at = self.reports.deadline();
        if let Some(round) = self.reads.deadline() {
            at = at.min(round);
        }
        if self.lag_through().is_some() {
            at = at.min(self.catch_up.deadline());
        }
        if let Some(tick) = self.ticks.deadline().filter(|_| self.membership.is_some()) {
            at = at.min(tick);
        }
        Some(self.history.deadline().map_or(at, |free| at.min(free)))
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

    /// The log. Absent until the epoch is known.
    #[must_use]
    pub fn log(&self) -> Option<&StateMachine> {
        self.log.as_ref()
    }

    /// Whether so many slots are missing that the learner does not count new votes yet, or it
    /// cannot get or keep the next ones, or they take seconds to arrive.
    #[must_use]
    pub fn is_far_behind(&self) -> bool {
        let window = self.config.settings.window_slots;
        self.repairs.is_paused()
            || self.is_stranded()
            || self.lag_through().is_some_and(|target| {
                target.beyond(self.delivered_slot()) > window || self.is_in_long_transfer()
            })
    }

    /// The current state, for status pages and metrics.
    #[must_use]
    pub fn status(&self) -> LearnerStatus {
        let with_keys = self.log.as_ref().filter(|log| log.format() >= FormatVersion::KEYS);
        let epoch = self.membership.as_ref().map(Membership::epoch);
        LearnerStatus {
            cluster_id: with_keys.zip(epoch).map(|(log, epoch)| log.store().cluster_id(epoch)),
            epoch: self.epoch(),
            delivered_slot: self.delivered_slot(),
            delivered_index: self.delivered_index(),
            oldest_index: self.deleted.1.next(),
            highest_seen: self.catch_up.target().max(self.delivered_slot()),
            durable_slot: self.durable,
            state_hash: self.log.as_ref().map_or(0, StateMachine::list_hash),
            keys_revision: self.log.as_ref().map_or(Revision::FIRST, |it| it.store().revision()),
            keys_hash: self.log.as_ref().map_or(0, StateMachine::keys_hash),
            keys_usage: self.log.as_ref().map(StateMachine::store).map(Store::usage),
            is_far_behind: self.is_far_behind(),
            diverged: self.is_faulty(),
            leader: self.leader,
            reads_waiting: self.reads.waiting(),
            format: self.format(),
        }
    }

    /// Applies new settings. Waits that would now be too long are shortened.
    fn on_settings(&mut self, now: Instant, settings: LearnerSettings) {
        self.reports.hasten(now + settings.report);
        self.reads.shorten_waits(now + settings.resend);
        self.catch_up.shorten_waits(now, &settings);
        self.config.settings = settings;
    }

    fn delivered_slot(&self) -> Slot {
        self.log.as_ref().map_or(Slot::ZERO, StateMachine::slot)
    }

    fn delivered_index(&self) -> Index {
        self.log.as_ref().map_or(Index::ZERO, StateMachine::index)
    }

    fn receive(
        &mut self,
        now: Instant,
        (from, epoch): (NodeId, Option<EpochId>),
        message: ToLearner,
        out: &mut Vec<Effect>,
    ) {
        if let ToLearner::Identity(identity) = message {
            return self.on_identity(now, identity, out);
        }
        if let ToLearner::Epoch(epoch) = message {
            return self.on_epoch(now, epoch, out);
        }
        if matches!(message, ToLearner::AskEpoch) {
            return self.on_ask_epoch(from, out);
        }
        let Some(membership) = &self.membership else {
            // The cluster has formed, and its first writes wait for this learner.
            if epoch.is_some() && self.joining.on_message_of_epoch() {
                self.report(out);
            }
            return;
        };
        let relation = membership.relation(epoch);
        // Learners exchange what they have whatever epoch they are in.
        let is_bound = message.sender() != Some(Role::Learner);
        if relation == Relation::Foreign || relation != Relation::Same && is_bound {
            let pause = self.config.settings.resend;
            let answer = message.sender().and_then(|role| {
                self.announcer.answer(now, pause, membership, relation, (role, from))
            });
            let answers = answer.into_iter().flat_map(|it| self.high_water.with_reminder(it));
            out.extend(answers.map(Effect::Send));
            return;
        }
        let next = self.delivered_slot().next();
        let window_end = next.plus(self.window_slots());
        match message {
            ToLearner::Identity(_)
            | ToLearner::Epoch(_)
            | ToLearner::AskEpoch
            | ToLearner::Questions { .. } => {}
            ToLearner::AwaitStored { nonce, slot, leaving } => {
                self.catch_up.aim(slot);
                self.reports.await_stored(ProposerId(from), nonce, slot, leaving);
                self.report_stored(out);
            }
            ToLearner::Vote(vote) => {
                self.high_water.note(vote.acceptor, vote.ballot, vote.slot);
                self.see_leader(vote.ballot);
                self.catch_up.aim(vote.slot);
                if (next..window_end).contains(&vote.slot) {
                    self.votes.count(vote);
                }
            }
            ToLearner::Proposed(accepted) => {
                self.catch_up.on_live(accepted.batch.len());
                if (next..window_end).contains(&accepted.slot) {
                    self.votes.keep(accepted);
                }
            }
            ToLearner::Chosen(accepted) => {
                self.see_leader(accepted.ballot);
                self.catch_up.aim(accepted.slot);
                self.catch_up.on_live(accepted.batch.len());
                if (next..window_end).contains(&accepted.slot) {
                    self.votes.choose(accepted);
                }
            }
            ToLearner::Heartbeat { ballot, first_unchosen } => {
                self.see_leader(ballot);
                self.catch_up.on_heartbeat(ballot, first_unchosen);
            }
            ToLearner::Votes { acceptor, votes, next_slot, trimmed_slot, .. } => {
                self.on_votes(now, acceptor, votes, next_slot, trimmed_slot, out);
            }
            ToLearner::HighestVote { acceptor, nonce, slot } => {
                self.on_highest_vote(now, acceptor, nonce, slot, out);
            }
            ToLearner::FetchEntries { learner, from_slot, part } => {
                out.push(self.on_fetch_entries(now, learner, from_slot, part));
            }
            ToLearner::Entries { learner, entries, delivered_slot } => {
                self.on_entries(now, learner, entries, delivered_slot, out);
            }
            ToLearner::Snapshot { learner, part, length, bytes } => {
                self.on_snapshot(now, (learner, part, length), bytes, out);
            }
            ToLearner::Repair(repair) => self.on_repair(now, LearnerId(from), repair, out),
            ToLearner::Checkpoint { learner, index, requests, hash } => {
                self.catch_up.aim_index(index);
                self.compare(learner, index.plus(requests), hash, out);
            }
        }
    }

    fn see_leader(&mut self, ballot: Ballot) {
        self.leader = self.leader.max(Some(ballot));
    }

    fn on_link_up(&mut self, node: NodeId, out: &mut Vec<Effect>) {
        let acceptor = AcceptorId(node);
        if self.membership.is_none() {
            if self.acceptors_to_ask().contains(&acceptor) {
                out.extend(ask(Role::Acceptor, node).map(Effect::Send));
            }
            return;
        }
        if self.acceptors().any(|it| it == acceptor) {
            out.extend(self.high_water.remind(acceptor).map(Effect::Send));
            out.push(Effect::Send(Outbound::Acceptor(acceptor, self.durable_report())));
            // Ask for votes that were lost while the link was down.
            let from_slot = self.delivered_slot().next();
            out.push(Effect::Send(Outbound::Acceptor(acceptor, ToAcceptor::Fetch { from_slot })));
        }
        if self.proposers.contains(&ProposerId(node)) {
            let delivered = self.delivered_report();
            out.push(Effect::Send(Outbound::Proposer(ProposerId(node), delivered)));
        }
    }

    fn acceptors(&self) -> impl Iterator<Item = AcceptorId> + use<'_> {
        self.formed().into_iter().flat_map(|epoch| epoch.acceptors.keys().copied())
    }
}
