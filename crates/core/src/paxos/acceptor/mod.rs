//! The acceptor's rules: which ballots it promises, and which proposals it votes for.
//!
//! The acceptors are the memory of Paxos. A value is chosen once a quorum has voted for it, and
//! every later leader must find that value again in phase 1. So an acceptor never votes below its
//! promise, and reports its votes with each promise. Each request gets one reply, which is sent
//! only after its record is on disk. Votes are *trimmed* (forgotten) once a majority of the
//! learners has their slots on disk.
//!
//! `member` decides in which epoch the acceptor votes, and `epoch_reply` turns a reply into
//! messages. `idle` serves reads while no other request waits. `repair` deals with a damaged
//! journal, `exclusion` with a directory that another one has replaced, and `restart` with a
//! directory that may be an old copy.

mod epoch_reply;
mod exclusion;
mod idle;
mod member;
mod repair;
mod restart;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Ballot, Batch, Epoch, EpochId, FormatVersion, Instant, LearnerId, Membership,
    NodeId, Relation, Slot, StorageId,
};

use super::journal::Pending;
use super::message::{Accepted, Identity, JournalPressure, Refusal, ToAcceptor, Vote};
use super::pre_vote::Voter;
use crate::paxos::codec::record::{Record, Summary};

pub use self::epoch_reply::EpochReply;
pub use self::idle::IdleAcceptor;
pub use self::member::Standing;
pub use self::restart::LEARNER_WAIT_MAX;
use self::restart::Restart;

/// Settings of an acceptor.
#[derive(Debug, Clone)]
pub struct AcceptorConfig {
    /// The acceptor's id.
    pub me: AcceptorId,
    /// The cluster's name.
    pub cluster: String,
    /// The storage identity of the acceptor's directory.
    pub storage: StorageId,
    /// Maximum bytes of accepted values in one page of a promise. A page always contains at least
    /// one value.
    pub page_bytes: usize,
    /// How many slots above the highest known slot the acceptor accepts. This keeps a single
    /// request from creating a huge gap in the log.
    pub accept_window_slots: u64,
    /// How many slots must be ready for trimming before the acceptor trims again.
    pub trim_slots: u64,
    /// Whether the acceptor asks to be readmitted after it has lost its votes. It has lost them if
    /// the epoch names another data directory for it, or if its directory is an old copy.
    pub asks_to_vote: bool,
}

/// A message to the acceptor, with its sender.
#[derive(Debug, Clone)]
pub struct Request {
    /// The node that sent the message.
    pub from: NodeId,
    /// The epoch of the message.
    pub epoch: Option<EpochId>,
    /// The message.
    pub message: ToAcceptor,
}

/// The acceptor's reply to one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The reply to `Identify`, `Form` and `Begun`.
    Identity(Identity),
    /// Phase 1b. [`super::message::ToProposer::Promise`] explains the fields.
    Promise {
        /// The promised ballot.
        ballot: Ballot,
        /// The first slot of this page.
        from_slot: Slot,
        /// The accepted proposals of this page.
        accepted: Vec<Accepted>,
        /// The first slot of the next page. Absent on the last page.
        next_slot: Option<Slot>,
        /// Every slot through this one is chosen and trimmed.
        trimmed_slot: Slot,
        /// Every slot through this one is chosen, and the acceptor may have forgotten its vote.
        learned_slot: Slot,
        /// For each slot in which a manual proposal (`POST /accept`) has overwritten a vote for a
        /// leader, the ballot of that leader.
        led: Vec<(Slot, Ballot)>,
    },
    /// Phase 2b, for the proposer and for the learners.
    Vote {
        /// The vote.
        vote: Vote,
        /// The only learner to which the vote is sent. If absent, it is sent to all learners.
        learner: Option<LearnerId>,
    },
    /// Refuses a prepare request. If `slot` is set, refuses an accept request.
    Nack {
        /// The refused ballot.
        ballot: Ballot,
        /// The refused slot, for an accept request.
        slot: Option<Slot>,
        /// The reason.
        refusal: Refusal,
    },
    /// The reply to `HighestVote`.
    HighestVote {
        /// The nonce of the request, which matches this reply with it.
        nonce: u64,
        /// The highest slot that the acceptor has voted in, or knows to be chosen.
        slot: Slot,
    },
    /// The reply to `Fetch`.
    Votes {
        /// The first slot of this page.
        from_slot: Slot,
        /// The votes of this page.
        votes: Vec<Accepted>,
        /// The first slot of the next page. Absent on the last page.
        next_slot: Option<Slot>,
        /// Every slot through this one is chosen and trimmed.
        trimmed_slot: Slot,
    },
    /// The acceptor has processed a `Durable` or `Remembered` message, which needs no reply.
    Noted {
        /// The last trimmed slot, if the request made the acceptor trim.
        trimmed: Option<Slot>,
    },
    /// The sender is in an earlier epoch. The acceptor ignored the request, and returns its own
    /// epoch.
    Begun(Epoch),
    /// The sender is in a later epoch. The acceptor ignored the request, and asks for that epoch.
    AskEpoch,
    /// The request was ignored: the sender belongs to another cluster, the acceptor does not vote,
    /// or it has restarted and waits for the reports of the learners.
    OtherEpoch,
}

/// The acceptor of Paxos Made Simple §2.2, for all slots at once.
///
/// This type is only the state in memory. Run it through [`Durable`](super::durable::Durable),
/// which restores it with `replay`, passes requests to `step`, and holds back each reply until its
/// record is on disk. Only these two methods change the promise and the votes.
///
/// The promise and the trimmed slot never decrease. The acceptor handles Paxos messages only if
/// they are from its own epoch, and only if that epoch names its storage identity.
#[derive(Debug, Clone)]
pub struct Acceptor {
    config: AcceptorConfig,
    /// The epoch that the acceptor has joined.
    membership: Option<Membership>,
    /// Whether the joined epoch has begun. The first epoch begins only once all its acceptors have
    /// joined it.
    is_epoch_in_force: bool,
    /// An epoch that the acceptor was told of but could not join. Usually that epoch lists the
    /// acceptor with another data directory.
    excluded_from_epoch: Option<EpochId>,
    /// `Some` once the acceptor has found that its data directory is an outdated copy, so that it
    /// must not vote. The set has the nodes to which it has already reported that.
    nodes_told_of_old_copy: Option<BTreeSet<NodeId>>,
    /// The highest ballot that was promised or voted for. One promise covers all slots.
    promised: Option<Ballot>,
    /// The latest vote in each slot above `trimmed_through`.
    votes: BTreeMap<Slot, Accepted>,
    /// Remembers votes for a leader that a manual proposal (`POST /accept`) has overwritten: for
    /// each such slot, the leader's ballot. A new leader needs that ballot to tell whether an
    /// earlier proposal to end the epoch can still be chosen. Only journals of version 0.5.0 and
    /// older contain such votes.
    replaced_leader_ballots: BTreeMap<Slot, Ballot>,
    /// The highest slot that the acceptor has voted in, even if that vote is trimmed. A new epoch
    /// makes earlier votes void, and resets this to the slot that ended the previous epoch.
    highest_voted: Slot,
    /// The last trimmed slot. Every slot through it is chosen.
    trimmed_through: Slot,
    /// Each learner's latest report: its storage identity, and the last slot on its disk.
    learner_reports: BTreeMap<LearnerId, (StorageId, Slot)>,
    /// The cluster's current format version, as reported by the learners.
    format: FormatVersion,
    /// Whether the journal is so long that trimming can free whole segments.
    is_journal_long: bool,
    /// Whether the acceptor may have forgotten votes: its journal was damaged and quarantined, and
    /// it has not joined an epoch since.
    has_lost_votes: bool,
    /// The storage id of the standby identity, if the directory has one.
    standby_storage: Option<StorageId>,
    /// What the learners have reported since the start. `None` unless the host has called
    /// `await_learners`.
    restart: Option<Restart>,
}

/// With this many segments or more, the acceptor trims whenever it can, even a single slot.
const LONG_JOURNAL_SEGMENTS_MIN: usize = 3;

impl Acceptor {
    /// An acceptor that has not promised or accepted anything yet.
    #[must_use]
    pub fn new(config: AcceptorConfig) -> Self {
        Self {
            config,
            membership: None,
            is_epoch_in_force: false,
            excluded_from_epoch: None,
            nodes_told_of_old_copy: None,
            promised: None,
            votes: BTreeMap::new(),
            replaced_leader_ballots: BTreeMap::new(),
            highest_voted: Slot::ZERO,
            trimmed_through: Slot::ZERO,
            learner_reports: BTreeMap::new(),
            format: FormatVersion::FIRST,
            is_journal_long: false,
            has_lost_votes: false,
            standby_storage: None,
            restart: None,
        }
    }

    /// Begins to collect the learners' reports. Call this after the journal has been replayed.
    pub(super) fn await_learners(&mut self) {
        self.restart = Some(Restart::new(self.promised.is_some()));
    }

    /// Ends the wait for the learners if its time is up, and then returns the silent ones.
    pub(super) fn tick(&mut self, now: Instant) -> BTreeSet<LearnerId> {
        let (Some(restart), Some(membership)) = (&mut self.restart, &self.membership) else {
            return BTreeSet::new();
        };
        restart.tick(now, &membership.epoch().learners)
    }

    /// Returns whether the acceptor has restarted, and still waits for the learners' reports.
    #[must_use]
    pub fn awaits_learners(&self) -> bool {
        self.restart.as_ref().is_some_and(Restart::is_waiting)
    }

    /// Returns the slot through which learners had stored the log when the acceptor started.
    fn learned_slot(&self) -> Slot {
        self.restart.as_ref().map_or(Slot::ZERO, Restart::learned_slot)
    }

    /// Returns the slot for which a linearizable read must wait.
    fn slot_for_reads(&self) -> Slot {
        if planted(Bug::ReadBelowLearnedSlot) {
            return self.highest_vote();
        }
        self.highest_vote().max(self.learned_slot())
    }

    /// Changes the maximum size of one page of votes in a reply, and how many slots ahead the
    /// acceptor accepts. Earlier promises and votes do not depend on these limits, so this is safe
    /// at any time.
    pub(super) fn set_limits(&mut self, page_bytes: usize, accept_window_slots: u64) {
        self.config.page_bytes = page_bytes;
        self.config.accept_window_slots = accept_window_slots;
    }

    /// Returns the maximum bytes of accepted values in one page of a reply.
    pub(super) const fn page_bytes(&self) -> usize {
        self.config.page_bytes
    }

    /// The highest promised ballot.
    #[must_use]
    pub fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// Returns the highest slot that the acceptor has voted in, even if that vote is trimmed.
    #[must_use]
    pub fn highest_voted(&self) -> Slot {
        self.highest_voted
    }

    /// Returns the cluster's current format version, as reported by the learners.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        self.format
    }

    /// The last trimmed slot. Every slot through it is chosen.
    #[must_use]
    pub fn trimmed_slot(&self) -> Slot {
        self.trimmed_through
    }

    /// The vote in the highest slot, unless that slot is trimmed.
    #[must_use]
    pub fn newest_vote(&self) -> Option<&Accepted> {
        self.votes.values().next_back()
    }

    /// The vote in `slot`, unless there is none or the slot is trimmed.
    #[must_use]
    pub fn vote_in(&self, slot: Slot) -> Option<&Accepted> {
        self.votes.get(&slot)
    }

    /// The epoch that the acceptor has joined.
    #[must_use]
    pub fn formed(&self) -> Option<&Epoch> {
        self.membership.as_ref().map(Membership::epoch)
    }

    /// The id of the epoch that the acceptor has joined.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochId> {
        self.membership.as_ref().map(Membership::id)
    }

    /// Returns the part of the acceptor's state that is needed to reply to pre-votes and
    /// heartbeats. Call this after each journal sync. `journal_bytes` is the size of the journal,
    /// and `journal_bytes_max` its limit.
    #[must_use]
    pub(super) fn voter(&self, journal_bytes: u64, journal_bytes_max: u64) -> Voter {
        let full = journal_bytes >= journal_bytes_max;
        let lagging = if full { self.lagging_learners() } else { BTreeSet::new() };
        Voter {
            membership: self.membership.clone(),
            votes: matches!(self.standing(), Standing::Member(_)),
            promised: self.promised,
            pressure: JournalPressure { full, lagging },
        }
    }

    /// Returns the voting learners that keep the journal from shrinking. Such a learner is behind
    /// by more than `trim_slots` slots, or by more than half of the untrimmed slots.
    #[must_use]
    pub fn lagging_learners(&self) -> BTreeSet<LearnerId> {
        let Some(membership) = &self.membership else { return BTreeSet::new() };
        let untrimmed = self.highest_voted.beyond(self.trimmed_through);
        let lag_max = self.config.trim_slots.min(untrimmed / 2);
        membership
            .epoch()
            .learners
            .iter()
            .copied()
            .filter(|learner| {
                let through =
                    self.learner_reports.get(learner).map_or(Slot::ZERO, |&(_, slot)| slot);
                self.highest_voted.beyond(through) > lag_max
            })
            .collect()
    }

    /// The summary for the beginning of a new journal segment.
    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary::Acceptor {
            storage: self.config.storage,
            promised: self.promised,
            trimmed_slot: self.trimmed_through,
            highest_voted: self.highest_voted,
            epoch: self.formed().map(|epoch| (epoch.clone(), self.is_epoch_in_force)),
            format: self.format,
        }
    }

    /// Records how many segments the journal has now. A long journal is trimmed sooner.
    pub(super) fn set_segment_count(&mut self, segments: usize) {
        self.is_journal_long = segments >= LONG_JOURNAL_SEGMENTS_MIN;
    }

    /// Handles one request. The state changes at once, but the reply is withheld until its record
    /// is on disk. A repeated promise or vote writes its record again, because the first record may
    /// not be synced yet.
    pub(super) fn step(&mut self, request: &Request) -> Pending<Reply> {
        match &request.message {
            ToAcceptor::Identify { nonce } => {
                Pending::in_order(Reply::Identity(self.identity(*nonce)))
            }
            ToAcceptor::Form { epoch } => self.on_form(epoch),
            ToAcceptor::Begun { epoch } => self.on_epoch_begun(epoch),
            // Unlike for other messages, do not ask the sender for its epoch. The sender would
            // reply and then repeat `Remembered`. If this acceptor cannot join that epoch, the
            // exchange would never end.
            ToAcceptor::Remembered { .. } if !self.is_voter_in(request.epoch) => {
                Pending::in_order(Reply::OtherEpoch)
            }
            // Quorums are defined per epoch, so ignore these requests unless the acceptor votes in
            // the sender's epoch.
            ToAcceptor::Prepare { .. }
            | ToAcceptor::Accept { .. }
            | ToAcceptor::HighestVote { .. }
            | ToAcceptor::Fetch { .. }
            | ToAcceptor::Durable { .. }
                if !self.is_voter_in(request.epoch) =>
            {
                Pending::in_order(self.reply_to_ignored_request(request.from, request.epoch))
            }
            ToAcceptor::Remembered { ballot, slot } => {
                Pending::in_order(self.on_reminder_of_replies(request.from, *ballot, *slot))
            }
            // These two replies claim that there are no further votes, which an old copy of the
            // directory cannot know. The senders repeat their requests. An operator's manual
            // request is not repeated, so it is served.
            ToAcceptor::Prepare { ballot, .. } if self.awaits_learners() && !ballot.is_manual() => {
                Pending::in_order(Reply::OtherEpoch)
            }
            ToAcceptor::HighestVote { .. } if self.awaits_learners() => {
                Pending::in_order(Reply::OtherEpoch)
            }
            ToAcceptor::Prepare { ballot, from_slot } => self.on_prepare(*ballot, *from_slot),
            ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch } => {
                self.on_accept(*ballot, *slot, *first_unchosen, *learner, batch)
            }
            ToAcceptor::HighestVote { nonce } => {
                Pending::in_order(Reply::HighestVote { nonce: *nonce, slot: self.slot_for_reads() })
            }
            ToAcceptor::Fetch { from_slot } => {
                let (votes, next_slot) = self.page_of_votes(*from_slot);
                Pending::in_order(Reply::Votes {
                    from_slot: *from_slot,
                    votes,
                    next_slot,
                    trimmed_slot: self.trimmed_through,
                })
            }
            ToAcceptor::Durable { learner, storage, slot, format } => {
                if let (Some(restart), Some(membership)) = (&mut self.restart, &self.membership) {
                    restart.on_report(*learner, *slot, &membership.epoch().learners);
                }
                if *format > self.format {
                    // The learner reports a newer format version, which must be written to the
                    // journal. Each request can write only one record, so trimming waits for the
                    // learner's next report.
                    self.format = *format;
                    let record = Record::Format { version: self.format };
                    return Pending::after(record, Reply::Noted { trimmed: None });
                }
                self.on_durable(*learner, *storage, *slot)
            }
        }
    }

    /// Restores the state from one record of the journal.
    ///
    /// A segment's summary describes the state after the commit that created the segment. The
    /// records that follow it can be older, so the highest value always wins.
    ///
    /// # Errors
    /// When the record belongs to another directory, epoch or role.
    pub(super) fn replay(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Summary(Summary::Acceptor {
                storage,
                promised,
                trimmed_slot,
                highest_voted,
                epoch,
                format,
            }) => {
                self.format = self.format.max(format);
                ensure(storage == self.config.storage, "it belongs to another storage directory")?;
                if let Some((epoch, active)) = epoch {
                    self.replay_epoch(epoch, active)?;
                }
                self.promised = self.promised.max(promised);
                self.highest_voted = self.highest_voted.max(highest_voted);
                self.trim_through(trimmed_slot.max(self.trimmed_through));
            }
            Record::Epoch { epoch, active } => self.replay_epoch(epoch, active)?,
            Record::Promise { .. } if planted(Bug::ForgetPromise) => {}
            Record::Promise { ballot } => {
                self.raise_promise(self.promised.map_or(ballot, |promised| promised.max(ballot)));
            }
            Record::Vote { epoch, ballot, slot, batch } => {
                self.raise_promise(self.promised.map_or(ballot, |promised| promised.max(ballot)));
                // Skip a vote of an earlier epoch, because it is void. It can come after a summary
                // record of a later epoch: a summary is written first, but describes the state at
                // the end of the same journal write.
                if self.epoch().is_some_and(|mine| epoch < mine.number)
                    && !planted(Bug::RestoreOldVotes)
                {
                    return Ok(());
                }
                self.highest_voted = self.highest_voted.max(slot);
                if slot > self.trimmed_through {
                    self.store_vote(Accepted { slot, ballot, batch });
                }
            }
            Record::Trim { .. } if planted(Bug::ForgetTrim) => {}
            Record::Trim { slot } => self.trim_through(slot.max(self.trimmed_through)),
            Record::Format { version } => self.format = self.format.max(version),
            Record::Summary(Summary::Learner { .. }) | Record::Entry { .. } => {
                return Err("it is a learner's record".to_owned());
            }
        }
        Ok(())
    }

    /// Replays a record or a summary that names `epoch`. Fails if that epoch is of another cluster.
    fn replay_epoch(&mut self, epoch: Epoch, active: bool) -> Result<(), String> {
        let membership = Membership::new(epoch).map_err(|error| error.to_string())?;
        let Some(joined) = &self.membership else {
            self.join_epoch(membership, active);
            return Ok(());
        };
        let old = joined.id();
        let new = membership.id();
        match joined.relation(Some(new)) {
            Relation::Same => self.is_epoch_in_force |= active,
            Relation::Newer => self.join_epoch(membership, active),
            // The segment's summary has already put the acceptor in a later epoch.
            Relation::Older => {}
            Relation::Foreign => {
                return Err(format!("it belongs to epoch {new}, and not to epoch {old}"));
            }
        }
        Ok(())
    }

    /// Returns the highest slot that the acceptor has voted in or trimmed.
    #[must_use]
    pub fn highest_vote(&self) -> Slot {
        let voted = if planted(Bug::MarkBelowNewestVote) {
            self.highest_voted.previous()
        } else {
            self.highest_voted
        };
        voted.max(self.trimmed_through)
    }

    /// Phase 1b: promises `ballot`, and reports one page of the votes from `from_slot` on.
    fn on_prepare(&mut self, ballot: Ballot, from_slot: Slot) -> Pending<Reply> {
        // Refuse only a lower ballot. An equal ballot is a retry, or requests the next page of
        // votes, so it is promised again.
        if let Some(promised) = self.promised
            && ballot < promised
        {
            return nack(ballot, None, Refusal::Promised(promised));
        }
        self.raise_promise(ballot);
        if let Some(restart) = &mut self.restart {
            restart.on_promise(ballot);
        }
        let (accepted, next_slot) = self.page_of_votes(from_slot);
        let led = accepted
            .iter()
            .filter_map(|vote| Some((vote.slot, *self.replaced_leader_ballots.get(&vote.slot)?)))
            .collect();
        let trimmed_slot = self.trimmed_through;
        let learned_slot =
            if planted(Bug::HideLearnedSlot) { Slot::ZERO } else { self.learned_slot() };
        Pending::after(
            Record::Promise { ballot },
            Reply::Promise {
                ballot,
                from_slot,
                accepted,
                next_slot,
                trimmed_slot,
                learned_slot,
                led,
            },
        )
    }

    /// Phase 2b: votes for `batch` in `slot`, unless a rule forbids it.
    fn on_accept(
        &mut self,
        ballot: Ballot,
        slot: Slot,
        first_unchosen: Slot,
        learner: Option<LearnerId>,
        batch: &Batch,
    ) -> Pending<Reply> {
        if let Some(refusal) = self.reason_to_refuse_accept(ballot, slot, first_unchosen, batch) {
            return nack(ballot, Some(slot), refusal);
        }
        self.cast_vote(Accepted { slot, ballot, batch: batch.clone() });
        assert!(self.promised == Some(ballot), "an accept raises the promise");
        let vote = Vote { acceptor: self.config.me, slot, ballot, digest: batch.digest() };
        let epoch = self.epoch().map_or(1, |epoch| epoch.number);
        Pending::after(
            Record::Vote { epoch, ballot, slot, batch: batch.clone() },
            Reply::Vote { vote, learner },
        )
    }

    /// Returns why the acceptor must not vote for this proposal, or `None` if it may.
    fn reason_to_refuse_accept(
        &self,
        ballot: Ballot,
        slot: Slot,
        first_unchosen: Slot,
        batch: &Batch,
    ) -> Option<Refusal> {
        // Never vote below the promise (Paxos Made Simple, P1a). The leader with the higher ballot
        // assumes that the promise has reported all such votes.
        if let Some(promised) = self.promised
            && ballot < promised
            && !planted(Bug::AcceptBelowPromise)
        {
            return Some(Refusal::Promised(promised));
        }
        // A leader proposes only after phase 1, but a person who calls `POST /accept` might skip
        // that phase. So accept a manual ballot only if this acceptor has promised exactly that
        // ballot.
        if ballot.is_manual() && self.promised != Some(ballot) {
            return Some(Refusal::NotPromised);
        }
        // The slot is chosen and its vote is forgotten, so it must not get another value.
        if slot <= self.trimmed_through {
            return Some(Refusal::Trimmed(self.trimmed_through));
        }
        // The slot is chosen, and the vote for it may have been lost with an old copy of the
        // directory.
        if let Some(restart) = &self.restart
            && !ballot.is_manual()
            && restart.may_be_unaware(ballot, slot)
        {
            return Some(Refusal::Trimmed(restart.learned_slot()));
        }
        // Limit the gap in the log that one request can create. The limit starts from the leader's
        // `first_unchosen`, so that an acceptor that has been offline can vote at once. For a
        // manual proposal (`POST /accept`), that field is not trusted.
        let trusted_slot = if ballot.is_manual() { Slot::ZERO } else { first_unchosen };
        let limit = self.highest_voted.max(self.trimmed_through).max(trusted_slot);
        let limit = limit.plus(self.config.accept_window_slots);
        if slot > limit {
            return Some(Refusal::BeyondWindow(limit));
        }
        let vote = self.votes.get(&slot)?;
        // Learners count votes by slot and ballot, so that pair must never have two values.
        if vote.ballot == ballot && vote.batch != *batch {
            return Some(Refusal::OtherValue);
        }
        // The earlier vote may be part of a chosen value. A leader has checked that in phase 1, but
        // a person may not have. So a manual proposal can only repeat a manual vote's value.
        let is_repeated = vote.ballot.is_manual() && vote.batch == *batch;
        (ballot.is_manual() && !is_repeated && !planted(Bug::ManualReplacesVote))
            .then_some(Refusal::OtherValue)
    }

    /// Records a learner's report, and trims the slots that a majority of the learners has on disk.
    fn on_durable(&mut self, learner: LearnerId, storage: StorageId, slot: Slot) -> Pending<Reply> {
        // Replace the previous report, even by a lower slot: the learner may have lost its
        // directory.
        self.learner_reports.insert(learner, (storage, slot));
        let through = self.majority_durable_slot();
        // A few slots with large batches can fill the journal, so a long journal does not wait for
        // `trim_slots`.
        let slots_min = if self.is_journal_long { 1 } else { self.config.trim_slots.max(1) };
        if through.beyond(self.trimmed_through) < slots_min {
            return Pending::in_order(Reply::Noted { trimmed: None });
        }
        self.trim_through(through);
        Pending::after(Record::Trim { slot: through }, Reply::Noted { trimmed: Some(through) })
    }

    /// Returns the highest slot that a majority of the voting learners has on disk.
    fn majority_durable_slot(&self) -> Slot {
        let Some(membership) = &self.membership else { return Slot::ZERO };
        let mut slots: Vec<Slot> = membership
            .epoch()
            .learners
            .iter()
            .map(|learner| self.learner_reports.get(learner).map_or(Slot::ZERO, |&(_, slot)| slot))
            .collect();
        slots.sort_unstable_by(|a, b| b.cmp(a));
        let majority_index = membership.epoch().learner_majority() - 1;
        let majority_index = if planted(Bug::TrimWhatOneHolds) { 0 } else { majority_index };
        slots.get(majority_index).copied().unwrap_or(Slot::ZERO)
    }

    fn raise_promise(&mut self, ballot: Ballot) {
        assert!(Some(ballot) >= self.promised, "promises only rise");
        self.promised = Some(ballot);
        // Proposers send a prepare request only if every acceptor has joined the epoch. So the
        // first promise proves that the epoch has begun.
        self.is_epoch_in_force = self.membership.is_some();
    }

    /// Casts a vote. A vote is also a promise not to accept lower ballots.
    fn cast_vote(&mut self, accepted: Accepted) {
        if !planted(Bug::AcceptWithoutPromise) {
            self.raise_promise(accepted.ballot);
        }
        self.highest_voted = self.highest_voted.max(accepted.slot);
        self.store_vote(accepted);
    }

    /// Stores a vote in place of the earlier vote in its slot. If a manual proposal
    /// (`POST /accept`) overwrites a vote for a leader, that leader's ballot is remembered.
    fn store_vote(&mut self, accepted: Accepted) {
        let slot = accepted.slot;
        let is_manual = accepted.ballot.is_manual();
        let before = self.votes.insert(slot, accepted).map(|before| before.ballot);
        if !is_manual {
            self.replaced_leader_ballots.remove(&slot);
        } else if let Some(before) = before.filter(|ballot| !ballot.is_manual()) {
            self.replaced_leader_ballots.insert(slot, before);
        }
    }

    /// Trims the votes in all slots through `slot`.
    fn trim_through(&mut self, slot: Slot) {
        assert!(slot >= self.trimmed_through, "trimmed slots only rise");
        self.trimmed_through = slot;
        let kept = if planted(Bug::TrimOneTooMany) { slot.plus(2) } else { slot.next() };
        self.votes = self.votes.split_off(&kept);
        self.replaced_leader_ballots = self.replaced_leader_ballots.split_off(&slot.next());
    }

    /// Returns one page of the votes from `from_slot` on, and the first slot of the next page, if
    /// there is one. A page has at least one vote, however large.
    fn page_of_votes(&self, from_slot: Slot) -> (Vec<Accepted>, Option<Slot>) {
        let mut page: Vec<Accepted> = Vec::new();
        let mut bytes = 0;
        for (slot, accepted) in self.votes.range(from_slot..) {
            if bytes + accepted.batch.len() > self.config.page_bytes && !page.is_empty() {
                let is_last = planted(Bug::EndAfterOnePage);
                return (page, (!is_last).then_some(*slot));
            }
            // Count some bytes for each vote itself, so that a page cannot contain too many no-ops.
            bytes += accepted.batch.len() + 64;
            page.push(accepted.clone());
        }
        (page, None)
    }
}

/// Returns the error `otherwise` unless the condition `holds`.
fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

/// Returns a refusal. It changes no state, so it needs no record.
fn nack(ballot: Ballot, slot: Option<Slot>, refusal: Refusal) -> Pending<Reply> {
    if let Refusal::Promised(promised) = refusal {
        assert!(promised > ballot, "a refusal names a higher ballot");
    }
    Pending::in_order(Reply::Nack { ballot, slot, refusal })
}
