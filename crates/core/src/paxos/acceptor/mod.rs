//! The acceptor's rules: which leader it promises to follow, and which writes it votes for. Each
//! request gets one reply, which leaves only after its record is on disk.
//!
//! `member` decides in which epoch it votes, and `answer` turns a reply into messages. `idle`
//! answers reads while the acceptor has nothing else to do. `repair` deals with a damaged journal.

mod answer;
mod idle;
mod member;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{
    AcceptorId, Ballot, Batch, Bug, Epoch, EpochId, FormatVersion, LearnerId, Membership, NodeId,
    Relation, Slot, StorageId, planted,
};

use super::journal::Pending;
use super::message::{Accepted, Identity, JournalPressure, Refusal, ToAcceptor, Vote};
use super::witness::Voter;
use crate::paxos::codec::record::{Record, Summary};

pub use self::answer::EpochReply;
pub use self::idle::IdleAcceptor;
pub use self::member::Standing;

/// Settings of an acceptor.
#[derive(Debug, Clone)]
pub struct AcceptorConfig {
    /// The acceptor's id.
    pub me: AcceptorId,
    /// The cluster's name.
    pub cluster: String,
    /// The id of its storage directory.
    pub storage: StorageId,
    /// Maximum bytes of accepted values in one page of a promise. A page always contains at least
    /// one value.
    pub page_bytes: usize,
    /// How many slots above the highest known one it accepts.
    pub accept_window_slots: u64,
    /// How many slots must be ready to trim before it trims again.
    pub trim_slots: u64,
    /// Whether it asks to vote again, should the cluster have been formed with another directory.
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

/// The answer to one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Answers `Identify`, `Form` and `Begun`.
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
        /// The ballots of leaders that later votes by hand hide.
        led: Vec<(Slot, Ballot)>,
    },
    /// Phase 2b, for the proposer and for the learners.
    Vote {
        /// The vote.
        vote: Vote,
        /// The only learner that counts the vote. If absent, all learners count.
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
    /// Answers `HighestVote`.
    HighestVote {
        /// The nonce of the request.
        nonce: u64,
        /// The highest slot that the acceptor has voted in or trimmed.
        slot: Slot,
    },
    /// Answers `Fetch`.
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
    /// The acceptor has noted what a learner has on disk.
    Noted {
        /// If this let the acceptor trim slots, the last trimmed one.
        trimmed: Option<Slot>,
    },
    /// The sender is in an earlier epoch. The acceptor did nothing but name its own.
    Begun(Epoch),
    /// The sender is in a later epoch. The acceptor did nothing but ask for it.
    AskEpoch,
    /// The sender belongs to another cluster, or the acceptor does not vote. It did nothing.
    OtherEpoch,
}

/// The acceptor of Paxos Made Simple §2.2, for all slots at once. Only `step` and `replay` change
/// its promise and votes.
#[derive(Debug, Clone)]
pub struct Acceptor {
    config: AcceptorConfig,
    membership: Option<Membership>,
    /// Whether the epoch is in force: for the first one, whether all its acceptors have joined it.
    active: bool,
    /// An epoch that it was told of but did not join, because it names another directory.
    stranger_to: Option<EpochId>,
    /// Set while it runs on an old copy of its directory: who has heard of it.
    outdated: Option<BTreeSet<NodeId>>,
    promised: Option<Ballot>,
    votes: BTreeMap<Slot, Accepted>,
    /// For votes by hand, the highest ballot of a leader that was accepted in the slot before.
    led: BTreeMap<Slot, Ballot>,
    highest_voted: Slot,
    trimmed: Slot,
    durable: BTreeMap<LearnerId, (StorageId, Slot)>,
    /// The format version in force, as far as learners have said.
    format: FormatVersion,
    /// Whether the journal is so long that trimming can free whole segments.
    is_long: bool,
    /// Whether it has set a damaged journal aside, and has not joined an epoch since.
    has_lost_votes: bool,
}

/// With this many segments or more, the acceptor trims whenever it can, even if only one slot.
const SEGMENTS_LONG: usize = 3;

impl Acceptor {
    /// An acceptor that has not promised or accepted anything yet.
    #[must_use]
    pub fn new(config: AcceptorConfig) -> Self {
        Self {
            config,
            membership: None,
            active: false,
            stranger_to: None,
            outdated: None,
            promised: None,
            votes: BTreeMap::new(),
            led: BTreeMap::new(),
            highest_voted: Slot::ZERO,
            trimmed: Slot::ZERO,
            durable: BTreeMap::new(),
            format: FormatVersion::FIRST,
            is_long: false,
            has_lost_votes: false,
        }
    }

    /// Changes the size of pages and the accept window. Earlier promises and votes do not depend on
    /// them, so this is safe at any time.
    pub(super) fn set_limits(&mut self, page_bytes: usize, accept_window_slots: u64) {
        self.config.page_bytes = page_bytes;
        self.config.accept_window_slots = accept_window_slots;
    }

    pub(super) const fn page_bytes(&self) -> usize {
        self.config.page_bytes
    }

    /// The highest promised ballot.
    #[must_use]
    pub fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// The highest slot that it has ever voted in.
    #[must_use]
    pub fn highest_voted(&self) -> Slot {
        self.highest_voted
    }

    /// The format version in force, as far as learners have said.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        self.format
    }

    /// The last trimmed slot. Every slot through it is chosen.
    #[must_use]
    pub fn trimmed_slot(&self) -> Slot {
        self.trimmed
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

    /// The id of that epoch.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochId> {
        self.membership.as_ref().map(Membership::id)
    }

    /// What the acceptor's witness must know of it after each turn. `journal_bytes` is the length
    /// of the journal, and `journal_bytes_max` its limit.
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

    /// The voting learners that keep the journal from shrinking. They miss more than `trim_slots`
    /// slots, or more than half of the slots that this acceptor has not trimmed.
    #[must_use]
    pub fn lagging_learners(&self) -> BTreeSet<LearnerId> {
        let Some(membership) = &self.membership else { return BTreeSet::new() };
        let held = self.highest_voted.beyond(self.trimmed);
        let most = self.config.trim_slots.min(held / 2);
        membership
            .epoch()
            .learners
            .iter()
            .copied()
            .filter(|learner| {
                let through = self.durable.get(learner).map_or(Slot::ZERO, |&(_, slot)| slot);
                self.highest_voted.beyond(through) > most
            })
            .collect()
    }

    /// The summary for the beginning of a new journal segment.
    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary::Acceptor {
            storage: self.config.storage,
            promised: self.promised,
            trimmed_slot: self.trimmed,
            highest_voted: self.highest_voted,
            epoch: self.formed().map(|epoch| (epoch.clone(), self.active)),
            format: self.format,
        }
    }

    /// Tells the acceptor how many segments its journal has now.
    pub(super) fn on_journal(&mut self, segments: usize) {
        self.is_long = segments >= SEGMENTS_LONG;
    }

    /// Answers one request. The state changes at once, but the reply stays sealed until its record
    /// is on disk. A repeated positive reply carries its record again, because the first record may
    /// not be synced yet.
    pub(super) fn step(&mut self, request: &Request) -> Pending<Reply> {
        match &request.message {
            ToAcceptor::Identify { nonce } => {
                Pending::in_order(Reply::Identity(self.identity(*nonce)))
            }
            ToAcceptor::Form { epoch } => self.on_form(epoch),
            ToAcceptor::Begun { epoch } => self.on_begun(epoch),
            // It never asks for the epoch: whoever names that reminds it again, for ever.
            ToAcceptor::Remembered { .. } if !self.acts_in(request.epoch) => {
                Pending::in_order(Reply::OtherEpoch)
            }
            ToAcceptor::Prepare { .. }
            | ToAcceptor::Accept { .. }
            | ToAcceptor::HighestVote { .. }
            | ToAcceptor::Fetch { .. }
            | ToAcceptor::Durable { .. }
                if !self.acts_in(request.epoch) =>
            {
                Pending::in_order(self.other_epoch(request.from, request.epoch))
            }
            ToAcceptor::Remembered { ballot, slot } => {
                Pending::in_order(self.on_remembered(request.from, *ballot, *slot))
            }
            ToAcceptor::Prepare { ballot, from_slot } => self.on_prepare(*ballot, *from_slot),
            ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch } => {
                self.on_accept(*ballot, *slot, *first_unchosen, *learner, batch)
            }
            ToAcceptor::HighestVote { nonce } => {
                Pending::in_order(Reply::HighestVote { nonce: *nonce, slot: self.highest_vote() })
            }
            ToAcceptor::Fetch { from_slot } => {
                let (votes, next_slot) = self.page(*from_slot);
                Pending::in_order(Reply::Votes {
                    from_slot: *from_slot,
                    votes,
                    next_slot,
                    trimmed_slot: self.trimmed,
                })
            }
            ToAcceptor::Durable { learner, storage, slot, format } => {
                if *format > self.format {
                    // The next report lets it trim.
                    self.format = *format;
                    let record = Record::Format { version: self.format };
                    return Pending::after(record, Reply::Noted { trimmed: None });
                }
                self.on_durable(*learner, *storage, *slot)
            }
        }
    }

    /// Restores the state from one record of the journal. A segment's summary describes the state
    /// after the commit that created the segment. The records behind it can be older, so the
    /// highest value wins.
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
                check(storage == self.config.storage, "it belongs to another storage directory")?;
                if let Some((epoch, active)) = epoch {
                    self.rejoin(epoch, active)?;
                }
                self.promised = self.promised.max(promised);
                self.highest_voted = self.highest_voted.max(highest_voted);
                self.forget_through(trimmed_slot.max(self.trimmed));
            }
            Record::Epoch { epoch, active } => self.rejoin(epoch, active)?,
            Record::Promise { .. } if planted(Bug::ForgetPromise) => {}
            Record::Promise { ballot } => {
                self.raise_promise(self.promised.map_or(ballot, |promised| promised.max(ballot)));
            }
            Record::Vote { epoch, ballot, slot, batch } => {
                self.raise_promise(self.promised.map_or(ballot, |promised| promised.max(ballot)));
                // Votes of an earlier epoch are over. The summary of a segment names the epoch of
                // its end, so such a vote can come after it.
                if self.epoch().is_some_and(|mine| epoch < mine.number)
                    && !planted(Bug::RestoreOldVotes)
                {
                    return Ok(());
                }
                self.highest_voted = self.highest_voted.max(slot);
                if slot > self.trimmed {
                    self.keep(Accepted { slot, ballot, batch });
                }
            }
            Record::Trim { .. } if planted(Bug::ForgetTrim) => {}
            Record::Trim { slot } => self.forget_through(slot.max(self.trimmed)),
            Record::Format { version } => self.format = self.format.max(version),
            Record::Summary(Summary::Learner { .. }) | Record::Entry { .. } => {
                return Err("it is a learner's record".to_owned());
            }
        }
        Ok(())
    }

    fn rejoin(&mut self, epoch: Epoch, active: bool) -> Result<(), String> {
        let membership = Membership::new(epoch).map_err(|error| error.to_string())?;
        let Some(joined) = &self.membership else {
            self.join(membership, active);
            return Ok(());
        };
        let (old, new) = (joined.id(), membership.id());
        match joined.relation(Some(new)) {
            Relation::Same => self.active |= active,
            Relation::Newer => self.join(membership, active),
            // The summary of the segment names a later epoch already.
            Relation::Older => {}
            Relation::Foreign => {
                return Err(format!("it belongs to epoch {new}, and not to epoch {old}"));
            }
        }
        Ok(())
    }

    /// The highest slot that it has voted in or trimmed.
    #[must_use]
    pub fn highest_vote(&self) -> Slot {
        let voted = if planted(Bug::MarkBelowNewestVote) {
            self.highest_voted.previous()
        } else {
            self.highest_voted
        };
        voted.max(self.trimmed)
    }

    fn on_prepare(&mut self, ballot: Ballot, from_slot: Slot) -> Pending<Reply> {
        if let Some(promised) = self.promised
            && ballot < promised
        {
            return nack(ballot, None, Refusal::Promised(promised));
        }
        self.raise_promise(ballot);
        let (accepted, next_slot) = self.page(from_slot);
        let led = accepted.iter().filter_map(|it| Some((it.slot, *self.led.get(&it.slot)?)));
        let (led, trimmed_slot) = (led.collect(), self.trimmed);
        Pending::after(
            Record::Promise { ballot },
            Reply::Promise { ballot, from_slot, accepted, next_slot, trimmed_slot, led },
        )
    }

    fn on_accept(
        &mut self,
        ballot: Ballot,
        slot: Slot,
        first_unchosen: Slot,
        learner: Option<LearnerId>,
        batch: &Batch,
    ) -> Pending<Reply> {
        if let Some(refusal) = self.refuses(ballot, slot, first_unchosen, batch) {
            return nack(ballot, Some(slot), refusal);
        }
        self.vote(Accepted { slot, ballot, batch: batch.clone() });
        assert!(self.promised == Some(ballot), "an accept raises the promise");
        let vote = Vote { acceptor: self.config.me, slot, ballot, digest: batch.digest() };
        let epoch = self.epoch().map_or(1, |epoch| epoch.number);
        Pending::after(
            Record::Vote { epoch, ballot, slot, batch: batch.clone() },
            Reply::Vote { vote, learner },
        )
    }

    fn refuses(
        &self,
        ballot: Ballot,
        slot: Slot,
        first_unchosen: Slot,
        batch: &Batch,
    ) -> Option<Refusal> {
        if let Some(promised) = self.promised
            && ballot < promised
            && !planted(Bug::AcceptBelowPromise)
        {
            return Some(Refusal::Promised(promised));
        }
        if ballot.is_manual() && self.promised != Some(ballot) {
            return Some(Refusal::NotPromised);
        }
        if slot <= self.trimmed {
            return Some(Refusal::Trimmed(self.trimmed));
        }
        // An acceptor that was away can vote again at once, because it may trust the leader about
        // what is chosen.
        let known = if ballot.is_manual() { Slot::ZERO } else { first_unchosen };
        let limit = self.highest_voted.max(self.trimmed).max(known);
        let limit = limit.plus(self.config.accept_window_slots);
        if slot > limit {
            return Some(Refusal::BeyondWindow(limit));
        }
        match self.votes.get(&slot) {
            Some(vote) if vote.ballot == ballot && vote.batch != *batch => {
                Some(Refusal::OtherValue)
            }
            _ => None,
        }
    }

    fn on_durable(&mut self, learner: LearnerId, storage: StorageId, slot: Slot) -> Pending<Reply> {
        self.durable.insert(learner, (storage, slot));
        let through = self.majority_durable();
        // A few slots with large batches can fill the journal, so a long journal does not wait for
        // `trim_slots`.
        let step = if self.is_long { 1 } else { self.config.trim_slots.max(1) };
        if through.beyond(self.trimmed) < step {
            return Pending::in_order(Reply::Noted { trimmed: None });
        }
        self.forget_through(through);
        Pending::after(Record::Trim { slot: through }, Reply::Noted { trimmed: Some(through) })
    }

    /// The highest slot that a majority of the voting learners has on disk.
    fn majority_durable(&self) -> Slot {
        let Some(membership) = &self.membership else { return Slot::ZERO };
        let mut slots: Vec<Slot> = membership
            .epoch()
            .learners
            .iter()
            .map(|learner| self.durable.get(learner).map_or(Slot::ZERO, |&(_, slot)| slot))
            .collect();
        slots.sort_unstable_by(|a, b| b.cmp(a));
        let last = membership.epoch().learner_majority() - 1;
        let last = if planted(Bug::TrimWhatOneHolds) { 0 } else { last };
        slots.get(last).copied().unwrap_or(Slot::ZERO)
    }

    fn raise_promise(&mut self, ballot: Ballot) {
        assert!(Some(ballot) >= self.promised, "promises only rise");
        self.promised = Some(ballot);
        // Proposers send a prepare request only if every acceptor has joined the epoch. So the
        // first promise proves that the epoch is in force.
        self.active = self.membership.is_some();
    }

    fn vote(&mut self, accepted: Accepted) {
        if !planted(Bug::AcceptWithoutPromise) {
            self.raise_promise(accepted.ballot);
        }
        self.highest_voted = self.highest_voted.max(accepted.slot);
        self.keep(accepted);
    }

    /// Keeps a vote in place of the earlier one in its slot.
    fn keep(&mut self, accepted: Accepted) {
        let (slot, is_manual) = (accepted.slot, accepted.ballot.is_manual());
        let before = self.votes.insert(slot, accepted).map(|before| before.ballot);
        if !is_manual {
            self.led.remove(&slot);
        } else if let Some(before) = before.filter(|ballot| !ballot.is_manual()) {
            self.led.insert(slot, before);
        }
    }

    fn forget_through(&mut self, slot: Slot) {
        assert!(slot >= self.trimmed, "trimmed slots only rise");
        self.trimmed = slot;
        let kept = if planted(Bug::TrimOneTooMany) { slot.plus(2) } else { slot.next() };
        self.votes = self.votes.split_off(&kept);
        self.led = self.led.split_off(&slot.next());
    }

    fn page(&self, from_slot: Slot) -> (Vec<Accepted>, Option<Slot>) {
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

fn check(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

fn nack(ballot: Ballot, slot: Option<Slot>, refusal: Refusal) -> Pending<Reply> {
    if let Refusal::Promised(promised) = refusal {
        assert!(promised > ballot, "a refusal names a higher ballot");
    }
    Pending::in_order(Reply::Nack { ballot, slot, refusal })
}
