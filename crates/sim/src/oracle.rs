//! The oracle: checks the rules of the protocol on everything that leaves a node, after every
//! event.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use paxosd_core::paxos::acceptor;
use paxosd_core::paxos::gateway::WriteResult;
use paxosd_core::paxos::message::{Accepted, Vote};
use paxosd_core::paxos::state_machine::{Delivered, Outcome};
use paxosd_core::types::{
    AcceptorId, Ballot, Batch, BatchDigest, CommandId, Epoch, FormatVersion, IdempotencyKey, Index,
    LearnerId, LogLimits, NodeId, Operation, SessionId, Slot, StorageId,
};

/// A rule that a run has broken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {detail}")]
pub struct Violation {
    /// The short name of the rule. It stays the same.
    pub rule: &'static str,
    /// What happened.
    pub detail: String,
}

impl Violation {
    const ASSERTION: &str = "assertions hold";

    /// A panic of the core, in its words.
    pub(crate) fn assertion(detail: String) -> Self {
        Self { rule: Self::ASSERTION, detail }
    }

    /// Whether the core itself noticed.
    #[must_use]
    pub fn is_assertion(&self) -> bool {
        self.rule == Self::ASSERTION
    }
}

/// What a judgement is about: a story tells of what concerns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Subject {
    /// The node that acted.
    pub actor: Option<NodeId>,
    /// The slot.
    pub slot: Option<Slot>,
    /// The ballot.
    pub ballot: Option<Ballot>,
    /// The operation, by its number.
    pub operation: Option<u64>,
    /// The command.
    pub name: Option<CommandId>,
}

/// The number of an operation of the workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OperationId(pub(crate) u64);

/// A write as its caller made it.
#[derive(Debug)]
struct Write {
    key: Option<IdempotencyKey>,
    values: Vec<Bytes>,
    /// The highest index that any caller had been told of when it was submitted.
    floor: Index,
    /// Where it stands, each time it was applied.
    applied: Vec<(Index, Index)>,
    /// It was answered that it never was and never will be applied.
    is_denied: bool,
}

/// What learners delivered in a slot, the same for all of them.
#[derive(Debug)]
struct DeliveredSlot {
    digest: BatchDigest,
    first_index: Index,
    last_index: Index,
    outcomes: Vec<(CommandId, Outcome)>,
}

/// What one acceptor has said for good.
#[derive(Debug, Default)]
struct Acceptor {
    /// The epoch it was in. Its votes of earlier ones do not count any more.
    epoch: u64,
    promised: Option<Ballot>,
    votes: BTreeMap<Slot, (Ballot, BatchDigest)>,
    trimmed: Slot,
}

/// What one proposal has gathered.
#[derive(Debug)]
struct Proposal {
    /// The epoch in which it was made.
    epoch: u64,
    digest: BatchDigest,
    voters: BTreeSet<AcceptorId>,
}

/// An epoch that has begun.
#[derive(Debug)]
struct Begun {
    /// How many votes choose a value.
    quorum: usize,
    /// The learners that count.
    counted: BTreeSet<LearnerId>,
    /// The acceptors with their directories. Unknown until the cluster is formed.
    acceptors: BTreeMap<AcceptorId, StorageId>,
    /// The seal before it.
    seal: Slot,
    /// Whether a slot was chosen in it. From then on, nobody needs the epoch before.
    has_chosen: bool,
}

impl Begun {
    fn of(epoch: &Epoch) -> Self {
        Self {
            quorum: epoch.acceptors.len() / 2 + 1,
            counted: epoch.learners.clone(),
            acceptors: epoch.acceptors.clone(),
            seal: epoch.seal(),
            has_chosen: false,
        }
    }
}

/// The judge of one run.
#[derive(Debug)]
pub(crate) struct Oracle {
    /// The epochs that have begun, by number.
    epochs: BTreeMap<u64, Begun>,
    /// The epochs that seals would begin, by the digest of the seal.
    seals: BTreeMap<BatchDigest, Epoch>,
    limits: LogLimits,
    acceptors: BTreeMap<(AcceptorId, StorageId), Acceptor>,
    proposals: BTreeMap<(Slot, Ballot), Proposal>,
    chosen: BTreeMap<Slot, (Ballot, BatchDigest)>,
    log: Vec<DeliveredSlot>,
    hashes: BTreeMap<Slot, u128>,
    writes: BTreeMap<OperationId, Write>,
    by_values: BTreeMap<Vec<Bytes>, Vec<OperationId>>,
    /// Sessions that were opened, with the slot that did it.
    opened: BTreeMap<SessionId, Slot>,
    /// Names that a delivered cancellation has settled as never applied, or forgotten for ever.
    dead: BTreeMap<CommandId, Slot>,
    /// Cancellations that were delivered: a later copy repeats the first outcome.
    cancelled: BTreeSet<CommandId>,
    applied_names: BTreeMap<CommandId, (Index, Index)>,
    key_uses: BTreeMap<IdempotencyKey, Index>,
    durable: BTreeMap<LearnerId, Slot>,
    wiped_learners: BTreeSet<LearnerId>,
    /// The acceptors that got an old copy of their directory.
    old_copies: BTreeSet<AcceptorId>,
    /// What had been answered when each learner began with an empty directory.
    began_at: BTreeMap<LearnerId, Index>,
    answered: Index,
    subject: Subject,
    violation: Option<Violation>,
}

impl Oracle {
    pub(crate) fn new(acceptors: usize, counted: BTreeSet<LearnerId>, limits: LogLimits) -> Self {
        let first = Begun {
            quorum: acceptors / 2 + 1,
            counted,
            acceptors: BTreeMap::new(),
            seal: Slot::ZERO,
            has_chosen: false,
        };
        Self {
            epochs: BTreeMap::from([(1, first)]),
            seals: BTreeMap::new(),
            limits,
            acceptors: BTreeMap::new(),
            proposals: BTreeMap::new(),
            chosen: BTreeMap::new(),
            log: Vec::new(),
            hashes: BTreeMap::new(),
            writes: BTreeMap::new(),
            by_values: BTreeMap::new(),
            opened: BTreeMap::new(),
            dead: BTreeMap::new(),
            cancelled: BTreeSet::new(),
            applied_names: BTreeMap::new(),
            key_uses: BTreeMap::new(),
            durable: BTreeMap::new(),
            wiped_learners: BTreeSet::new(),
            old_copies: BTreeSet::new(),
            began_at: BTreeMap::new(),
            answered: Index::ZERO,
            subject: Subject::default(),
            violation: None,
        }
    }

    /// The first rule that was broken.
    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// What was judged last; what broke the rule, once one is broken.
    pub(crate) fn subject(&self) -> Subject {
        self.subject
    }

    fn turn_to(&mut self, subject: Subject) {
        if self.violation.is_none() {
            self.subject = subject;
        }
    }

    /// The highest index that any caller was told of.
    pub(crate) fn answered(&self) -> Index {
        self.answered
    }

    /// Says that a rule is broken; the first one counts.
    pub(crate) fn accuse(&mut self, rule: &'static str, detail: String) {
        self.violation.get_or_insert(Violation { rule, detail });
    }

    fn check(&mut self, holds: bool, rule: &'static str, detail: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some(Violation { rule, detail: detail() });
        }
    }

    /// The cluster begins with these slots of an older one. The callers of that one have seen the
    /// indices through `answered`.
    pub(crate) fn on_restored(&mut self, slots: &[Delivered], answered: Index) {
        for delivered in slots {
            let (slot, ballot, digest) =
                (delivered.slot, delivered.ballot, delivered.batch.digest());
            self.chosen.insert(slot, (ballot, digest));
            let proposal = Proposal { epoch: 1, digest, voters: BTreeSet::new() };
            self.proposals.insert((slot, ballot), proposal);
            if let Some(first) = self.epochs.get_mut(&1) {
                first.seal = slot;
            }
            self.on_delivered(LearnerId(delivered.ballot.proposer.node()), delivered);
        }
        self.answered = answered;
    }

    /// Whether a learner has on disk what the cluster began with. No acceptor has it.
    pub(crate) fn has_beginning(&self, learner: LearnerId) -> bool {
        let beginning = self.epochs.get(&1).map_or(Slot::ZERO, |first| first.seal);
        self.durable.get(&learner).copied().unwrap_or(Slot::ZERO) >= beginning
    }

    /// A proposer knows the epoch it is in.
    pub(crate) fn on_epoch(&mut self, epoch: &Epoch) {
        let number = epoch.number();
        let Some(known) = self.epochs.get_mut(&number) else {
            self.accuse("an epoch begins with its seal", format!("epoch {number} has not begun"));
            return;
        };
        if number == 1 && known.acceptors.is_empty() {
            known.acceptors.clone_from(&epoch.acceptors);
        }
        let is_same = known.acceptors == epoch.acceptors && known.seal == epoch.seal();
        self.check(is_same, "one epoch follows another", || {
            format!("there are two epochs {number}; one is {epoch:?}")
        });
    }

    /// Whether enough acceptors are left in every epoch that may still matter: the newest one, the
    /// one before it until something is chosen in the newest, and those that a proposed seal may
    /// begin. `first` are the acceptors of the first epoch, before it is known.
    pub(crate) fn survives(
        &self,
        first: &BTreeSet<AcceptorId>,
        is_lost: impl Fn(AcceptorId, Option<StorageId>) -> bool,
    ) -> bool {
        let Some((&newest, begun)) = self.epochs.last_key_value() else { return false };
        let before = self.epochs.get(&(newest - 1)).filter(|_| !begun.has_chosen);
        let next = self.seals.values().filter(|epoch| epoch.number() == newest + 1);
        let known = [Some(begun), before].into_iter().flatten().map(|it| &it.acceptors);
        known.chain(next.map(|epoch| &epoch.acceptors)).all(|acceptors| {
            let (count, lost) = if acceptors.is_empty() {
                (first.len(), first.iter().filter(|&&id| is_lost(id, None)).count())
            } else {
                let lost = acceptors.iter().filter(|&(&id, &storage)| is_lost(id, Some(storage)));
                (acceptors.len(), lost.count())
            };
            lost <= (count - 1) / 2
        })
    }

    /// A proposer sends phase 2a.
    pub(crate) fn on_proposal(&mut self, epoch: u64, ballot: Ballot, slot: Slot, batch: &Batch) {
        self.turn_to(Subject { slot: Some(slot), ballot: Some(ballot), ..Subject::default() });
        let digest = batch.digest();
        if let Some(next) = batch.sealed() {
            self.seals.entry(digest).or_insert(next);
        }
        let proposal = self.proposals.entry((slot, ballot)).or_insert_with(|| Proposal {
            epoch,
            digest,
            voters: BTreeSet::new(),
        });
        let is_same = proposal.digest == digest && proposal.epoch == epoch;
        self.check(is_same, "one batch per slot and ballot", || {
            format!("slot {slot} ballot {ballot:?}: two different batches are proposed")
        });
        // A late copy of a proposal of an earlier epoch is harmless: nobody votes for it.
        let is_over = self.epochs.contains_key(&(epoch + 1));
        if let Some(&(chosen, value)) = self.chosen.get(&slot).filter(|_| !is_over) {
            self.check(ballot < chosen || digest == value, "the value rule", || {
                format!(
                    "slot {slot}: chosen at {chosen:?}, another batch is proposed at {ballot:?}"
                )
            });
        }
    }

    /// An acceptor answers in this epoch.
    pub(crate) fn on_part(&mut self, who: (AcceptorId, StorageId), epoch: u64) {
        let seal = self.epochs.get(&epoch).map(|begun| begun.seal);
        let said = self.acceptors.entry(who).or_default();
        if let Some(seal) = seal
            && epoch > said.epoch
        {
            said.epoch = epoch;
            said.votes.clear();
            said.trimmed = said.trimmed.max(seal);
        }
    }

    /// Whether the newest epoch that has the acceptor of `who` names this directory.
    pub(crate) fn is_named_last(&self, who: (AcceptorId, StorageId)) -> bool {
        self.epochs.values().rev().find_map(|begun| begun.acceptors.get(&who.0)) == Some(&who.1)
    }

    /// A recovery would take `batch` for the value that was chosen in `slot`.
    pub(crate) fn on_recovered(&mut self, slot: Slot, batch: &Batch) {
        let is_right = self.chosen.get(&slot).is_none_or(|(_, it)| *it == batch.digest());
        self.check(is_right, "a recovery takes chosen values", || format!("slot {slot}"));
    }

    /// An acceptor takes part in choosing: its epoch must name its directory.
    fn check_member(&mut self, who: (AcceptorId, StorageId)) {
        let epoch = self.acceptors.get(&who).map_or(1, |said| said.epoch);
        let begun = self.epochs.get(&epoch);
        let is_member = begun.is_some_and(|begun| {
            begun.acceptors.is_empty() || begun.acceptors.get(&who.0) == Some(&who.1)
        });
        self.check(is_member, "only members vote", || {
            format!("acceptor {} takes part in epoch {epoch}, which does not name it", who.0)
        });
    }

    /// An acceptor's vote has left it.
    pub(crate) fn on_vote(&mut self, storage: StorageId, vote: Vote) {
        let Vote { acceptor, slot, ballot, digest } = vote;
        self.turn_to(Subject { slot: Some(slot), ballot: Some(ballot), ..Subject::default() });
        self.check_member((acceptor, storage));
        let said = self.acceptors.entry((acceptor, storage)).or_default();
        let is_kept = Some(ballot) >= said.promised;
        let is_above = slot > said.trimmed;
        said.promised = said.promised.max(Some(ballot));
        said.votes.insert(slot, (ballot, digest));
        self.check(is_kept, "promises only rise", || {
            format!("acceptor {acceptor} votes at {ballot:?} in slot {slot} below its promise")
        });
        self.check(is_above, "no vote in a trimmed slot", || {
            format!("acceptor {acceptor} votes in slot {slot}, which it has trimmed")
        });
        self.on_voted(vote);
    }

    /// A durable vote was seen: as it left, or told later of one whose answer a crash swallowed.
    pub(crate) fn on_voted(&mut self, vote: Vote) {
        let Vote { acceptor, slot, ballot, digest } = vote;
        self.turn_to(Subject { slot: Some(slot), ballot: Some(ballot), ..Subject::default() });
        let Some(proposal) = self.proposals.get_mut(&(slot, ballot)) else {
            self.accuse("a vote needs a proposal", format!("acceptor {acceptor} slot {slot}"));
            return;
        };
        let is_same = proposal.digest == digest;
        let number = proposal.epoch;
        proposal.voters.insert(acceptor);
        let quorum = self.epochs.get(&number).map_or(usize::MAX, |begun| begun.quorum);
        let is_chosen = proposal.voters.len() >= quorum;
        self.check(is_same, "one batch per slot and ballot", || {
            format!("acceptor {acceptor} voted for another batch in slot {slot} at {ballot:?}")
        });
        if is_chosen {
            let (first, value) = *self.chosen.entry(slot).or_insert((ballot, digest));
            self.check(value == digest, "one value per slot", || {
                format!("slot {slot}: one value was chosen at {first:?}, another at {ballot:?}")
            });
            self.on_chosen(number, slot, digest);
        }
    }

    /// A quorum of an epoch has chosen a slot.
    fn on_chosen(&mut self, number: u64, slot: Slot, digest: BatchDigest) {
        let Some(begun) = self.epochs.get_mut(&number) else { return };
        begun.has_chosen = true;
        let first = begun.seal.next();
        let next = self.epochs.get(&(number + 1)).map(|next| next.seal);
        let is_within = slot >= first && next.is_none_or(|seal| slot <= seal);
        self.check(is_within, "an epoch chooses its own slots", || {
            format!("slot {slot} is chosen in epoch {number}, which has {first} to {next:?}")
        });
        if let Some(epoch) = self.seals.get(&digest)
            && next.is_none()
        {
            let above = self.chosen.keys().next_back().copied().filter(|&above| above > slot);
            self.epochs.insert(number + 1, Begun::of(epoch));
            self.check(above.is_none(), "an epoch chooses its own slots", || {
                format!("epoch {number} ends with slot {slot}, but has chosen slot {above:?}")
            });
        }
    }

    /// An acceptor tells of votes that it holds.
    pub(crate) fn on_votes(&mut self, who: (AcceptorId, StorageId), accepted: &[Accepted]) {
        let (acceptor, _) = who;
        for Accepted { slot, ballot, batch } in accepted {
            self.on_voted(Vote { acceptor, slot: *slot, ballot: *ballot, digest: batch.digest() });
        }
    }

    /// A page of an acceptor's promise has left it.
    pub(crate) fn on_promise(
        &mut self,
        (acceptor, storage): (AcceptorId, StorageId),
        ballot: Ballot,
        (from_slot, next_slot): (Slot, Option<Slot>),
        accepted: &[Accepted],
        trimmed: Slot,
    ) {
        self.turn_to(Subject { ballot: Some(ballot), ..Subject::default() });
        self.check_member((acceptor, storage));
        self.on_votes((acceptor, storage), accepted);
        let said = self.acceptors.entry((acceptor, storage)).or_default();
        let is_kept = Some(ballot) >= said.promised;
        let is_rising = trimmed >= said.trimmed;
        said.promised = said.promised.max(Some(ballot));
        said.trimmed = said.trimmed.max(trimmed);
        said.votes = said.votes.split_off(&trimmed.next());
        let until = next_slot.unwrap_or(Slot::new(u64::MAX));
        let told: BTreeMap<Slot, Ballot> = accepted.iter().map(|it| (it.slot, it.ballot)).collect();
        let forgotten = said
            .votes
            .range(from_slot.min(until)..until)
            .find(|(slot, (voted, _))| told.get(slot).is_none_or(|told| told < voted))
            .map(|(slot, (voted, _))| (*slot, *voted));
        let slot = forgotten.map(|(slot, _)| slot);
        self.turn_to(Subject { slot, ballot: Some(ballot), ..Subject::default() });
        self.check(is_kept, "promises only rise", || {
            format!("acceptor {acceptor} promises {ballot:?} below its promise")
        });
        self.check(is_rising, "trimmed slots only rise", || format!("acceptor {acceptor}"));
        self.check(forgotten.is_none(), "a promise reports every vote", || {
            format!("acceptor {acceptor} promises {ballot:?} but leaves out its vote {forgotten:?}")
        });
    }

    /// An acceptor reports its highest vote.
    pub(crate) fn on_mark(&mut self, (acceptor, storage): (AcceptorId, StorageId), mark: Slot) {
        self.turn_to(Subject::default());
        self.check_member((acceptor, storage));
        let Some(said) = self.acceptors.get(&(acceptor, storage)) else { return };
        let highest = said.votes.keys().next_back().copied().unwrap_or(Slot::ZERO);
        let highest = highest.max(said.trimmed);
        self.turn_to(Subject { slot: Some(highest), ..Subject::default() });
        self.check(mark >= highest, "acceptors report their highest vote", || {
            format!(
                "acceptor {acceptor} reports slot {mark} as its highest vote; it had voted in slot \
                 {highest}"
            )
        });
    }

    /// An acceptor trimmed slots.
    pub(crate) fn on_trim(&mut self, (acceptor, storage): (AcceptorId, StorageId), through: Slot) {
        let said = self.acceptors.entry((acceptor, storage)).or_default();
        said.trimmed = said.trimmed.max(through);
        said.votes = said.votes.split_off(&through.next());
        let epoch = said.epoch.max(1);
        self.turn_to(Subject { slot: Some(through), ..Subject::default() });
        let Some(Begun { counted, .. }) = self.epochs.get(&epoch) else { return };
        let holds = |learner| self.durable.get(learner).is_some_and(|&slot| slot >= through);
        let holders = counted.iter().filter(|learner| holds(learner)).count();
        let wiped = self.wiped_learners.intersection(counted).count();
        let majority = counted.len() / 2 + 1;
        self.check(
            holders + wiped >= majority,
            "only slots that learners stored are trimmed",
            || format!("acceptor {acceptor} trims slot {through}, which {holders} learners stored"),
        );
    }

    /// An acceptor was read back from its disk.
    pub(crate) fn on_acceptor_start(
        &mut self,
        (id, storage): (AcceptorId, StorageId),
        started: &acceptor::Acceptor,
    ) {
        let epoch = started.epoch().map_or(1, |epoch| epoch.number);
        // It may have joined an epoch without saying anything in it.
        if self.acceptors.contains_key(&(id, storage)) {
            self.on_part((id, storage), epoch);
        }
        let Some(said) = self.acceptors.get(&(id, storage)) else { return };
        let is_in_epoch = said.epoch <= epoch;
        let (promised, trimmed) = (started.promised(), started.trimmed_slot());
        let forgotten = said.votes.range(trimmed.next()..).find(|(slot, (ballot, _))| {
            started.vote_in(**slot).is_none_or(|vote| vote.ballot < *ballot)
        });
        let forgotten = forgotten.map(|(slot, _)| *slot);
        let holds = promised >= said.promised
            && trimmed >= said.trimmed
            && is_in_epoch
            && forgotten.is_none();
        let highest = said.votes.keys().next_back().copied();
        let subject =
            Subject { slot: forgotten.or(highest), ballot: said.promised, ..Subject::default() };
        let said = format!(
            "promise {:?}, votes up to {highest:?}, trimmed {}",
            said.promised, said.trimmed
        );
        self.turn_to(subject);
        self.check(holds, "an acceptor's answers survive a crash", || {
            format!(
                "acceptor {id} had answered with {said}; it restarts with promise {promised:?}, \
                 trimmed {trimmed}, and without its vote in slot {forgotten:?}"
            )
        });
    }

    /// An acceptor got an old copy of its directory, so it is not held to its earlier replies.
    /// What was chosen must still never change.
    pub(crate) fn on_old_copy(&mut self, acceptor: AcceptorId) {
        self.acceptors.retain(|(id, _), _| *id != acceptor);
        self.old_copies.insert(acceptor);
    }

    /// An acceptor has noticed that it has forgotten replies.
    pub(crate) fn on_forgetful(&mut self, acceptor: AcceptorId) {
        let has_old_copy = self.old_copies.contains(&acceptor);
        self.check(has_old_copy, "acceptors remember their answers", || format!("node {acceptor}"));
    }

    /// A learner has a slot on its disk.
    pub(crate) fn on_durable(&mut self, learner: LearnerId, slot: Slot) {
        self.durable.insert(learner, slot);
    }

    /// Whether any learner has `slot` on its disk.
    pub(crate) fn is_stored(&self, slot: Slot) -> bool {
        self.durable.values().any(|durable| *durable >= slot)
    }

    /// A learner's directory was deleted.
    pub(crate) fn on_learner_wiped(&mut self, learner: LearnerId) {
        self.durable.remove(&learner);
        self.began_at.remove(&learner);
        self.wiped_learners.insert(learner);
    }

    /// A learner was read back from its disk.
    pub(crate) fn on_learner_start(&mut self, learner: LearnerId, slot: Slot, hash: u128) {
        self.turn_to(Subject { slot: Some(slot), ..Subject::default() });
        let durable = self.durable.get(&learner).copied().unwrap_or(Slot::ZERO);
        self.check(slot >= durable, "a learner's slots survive a crash", || {
            format!("learner {learner} starts at slot {slot}, but it had reported {durable}")
        });
        self.durable.insert(learner, slot);
        if slot == Slot::ZERO {
            self.began_at.insert(learner, self.answered);
        }
        self.on_hash(learner, slot, hash);
    }

    /// A learner begins to answer stale reads, with the values through `index`.
    pub(crate) fn on_serves(&mut self, learner: LearnerId, index: Index) {
        let floor = self.began_at.get(&learner).copied().unwrap_or(Index::ZERO);
        self.turn_to(Subject::default());
        self.check(index >= floor, "a new learner catches up before it serves", || {
            format!("learner {learner} serves at {index}; {floor} was answered before it began")
        });
    }

    /// A learner's state hash after a slot.
    pub(crate) fn on_hash(&mut self, learner: LearnerId, slot: Slot, hash: u128) {
        self.turn_to(Subject { slot: Some(slot), ..Subject::default() });
        let known = *self.hashes.entry(slot).or_insert(hash);
        self.check(known == hash, "state hashes agree", || {
            format!("learner {learner} has another state hash after slot {slot}")
        });
    }

    /// A learner delivered a slot.
    pub(crate) fn on_delivered(&mut self, learner: LearnerId, delivered: &Delivered) {
        let slot = delivered.slot;
        let ballot = Some(delivered.ballot);
        self.turn_to(Subject { slot: Some(slot), ballot, ..Subject::default() });
        let digest = delivered.batch.digest();
        let value = self.chosen.get(&slot).map(|&(_, value)| value);
        self.check(value == Some(digest), "only chosen values are delivered", || {
            format!("learner {learner} delivers slot {slot}; chosen is {value:?}, not {digest:?}")
        });
        let proposed = self.proposals.get(&(slot, delivered.ballot)).map(|it| it.digest);
        self.check(proposed == Some(digest), "values are delivered under their ballot", || {
            format!("learner {learner} delivers slot {slot} under ballot {:?}", delivered.ballot)
        });
        let outcomes: Vec<(CommandId, Outcome)> =
            delivered.deliveries.iter().map(|it| (it.id, it.outcome)).collect();
        let place = usize::try_from(slot.get()).unwrap_or(usize::MAX).saturating_sub(1);
        if let Some(known) = self.log.get(place) {
            let is_same = known.digest == digest
                && known.first_index == delivered.first_index
                && known.last_index == delivered.last_index
                && known.outcomes == outcomes;
            self.check(is_same, "learners are prefixes of each other", || {
                format!("learner {learner} delivers slot {slot} differently from the first learner")
            });
            return;
        }
        self.check(place == self.log.len(), "no gap is delivered", || {
            format!("learner {learner} delivers slot {slot}, but nobody delivered the one before")
        });
        self.log.push(DeliveredSlot {
            digest,
            first_index: delivered.first_index,
            last_index: delivered.last_index,
            outcomes: outcomes.clone(),
        });
        self.judge_commands(slot, delivered, &outcomes);
    }

    /// A format version has begun, which the programs of `behind` cannot read.
    pub(crate) fn on_format(&mut self, version: FormatVersion, behind: &[NodeId]) {
        self.check(behind.is_empty(), "a format version begins when all nodes can read it", || {
            format!("version {version} begins, and nodes {behind:?} cannot read it")
        });
    }

    fn judge_commands(
        &mut self,
        slot: Slot,
        delivered: &Delivered,
        outcomes: &[(CommandId, Outcome)],
    ) {
        // The requests of learners have no outcome.
        let commands = delivered.batch.commands().filter(|command| {
            let by_hand = command.as_ref().ok().filter(|it| it.id.session.is_by_hand());
            !by_hand.is_some_and(|it| matches!(it.operation, Operation::Keys { .. }))
        });
        for (command, &(name, outcome)) in commands.zip(outcomes) {
            let ballot = Some(delivered.ballot);
            let subject = Subject { slot: Some(slot), ballot, ..Subject::default() };
            self.turn_to(Subject { name: Some(name), ..subject });
            let Ok(command) = command else {
                self.accuse("only what was sent is delivered", format!("slot {slot}: no command"));
                return;
            };
            match command.operation {
                Operation::Write { key, values, .. } => {
                    self.judge_write(slot, name, outcome, key, &values);
                }
                Operation::Cancel { target } => {
                    if outcome.is_of_target() && self.cancelled.insert(name) {
                        self.judge_settled(slot, target, outcome.of_target());
                    }
                }
                // They have no outcome, and batches of their own.
                Operation::RaiseFormat { .. }
                | Operation::Seal { .. }
                | Operation::RecordFile { .. }
                | Operation::WithPass { .. }
                | Operation::Skip { .. }
                | Operation::Keys { .. } => {}
                Operation::Open => {
                    if outcome == Outcome::Opened {
                        self.opened.entry(name.session).or_insert(slot);
                    }
                }
            }
        }
    }

    fn judge_write(
        &mut self,
        slot: Slot,
        name: CommandId,
        outcome: Outcome,
        key: Option<IdempotencyKey>,
        values: &[Bytes],
    ) {
        let Some(ids) = self.by_values.get(values).cloned() else {
            self.accuse("only what was sent is delivered", format!("slot {slot} name {name}"));
            return;
        };
        let Outcome::Applied { first, last } = outcome else { return };
        let known = self.applied_names.insert(name, (first, last));
        if known.is_some_and(|known| known != (first, last)) {
            self.accuse("each command is applied once", format!("{name}: {known:?}, slot {slot}"));
        }
        if known.is_some() {
            return;
        }
        let died = self.dead.get(&name).copied();
        self.check(died.is_none(), "a final outcome never changes", || {
            format!("{name} is applied in slot {slot}, but was cancelled in slot {died:?}")
        });
        if let Some(key) = key {
            let used = self.key_uses.insert(key, last);
            let window = self.limits.idempotency_window;
            let is_far = used.is_none_or(|used| first.previous().beyond(used) >= window);
            self.check(is_far, "one effect per idempotency key", || {
                format!(
                    "{name} is applied at {first} although its key was already used at {used:?}"
                )
            });
        }
        let is_keyed = key.is_some();
        let mut denied = None;
        let mut again = None;
        for id in ids {
            let Some(write) = self.writes.get_mut(&id) else { continue };
            if !is_keyed && !write.applied.is_empty() {
                again = Some(id);
            }
            if write.is_denied && !is_keyed {
                denied = Some(id);
            }
            write.applied.push((first, last));
        }
        self.check(again.is_none(), "each command is applied once", || {
            format!("operation {again:?} is applied again in slot {slot}, as command {name}")
        });
        self.check(denied.is_none(), "not applied means never", || {
            format!("operation {denied:?} is applied in slot {slot} after all, as command {name}")
        });
    }

    fn judge_settled(&mut self, slot: Slot, target: CommandId, settled: Outcome) {
        let applied = self.applied_names.get(&target).copied();
        if settled == Outcome::NotApplied {
            self.check(applied.is_none(), "a cancellation reports the true outcome", || {
                format!("slot {slot} says {target} was not applied; it was, at {applied:?}")
            });
            self.dead.entry(target).or_insert(slot);
        }
        // Of a session that was not open yet nothing can be known.
        if settled == Outcome::Forgotten && self.opened.contains_key(&target.session) {
            self.dead.entry(target).or_insert(slot);
        }
    }

    /// A caller submits a write.
    pub(crate) fn on_submit(
        &mut self,
        id: OperationId,
        key: Option<IdempotencyKey>,
        values: Vec<Bytes>,
    ) {
        self.by_values.entry(values.clone()).or_default().push(id);
        let floor = self.answered;
        let write = Write { key, values, floor, applied: Vec::new(), is_denied: false };
        self.writes.insert(id, write);
    }

    /// A caller is answered.
    pub(crate) fn on_answer(&mut self, id: OperationId, answer: &WriteResult) {
        self.turn_to(Subject { operation: Some(id.0), ..Subject::default() });
        let Some(write) = self.writes.get_mut(&id) else { return };
        let (applied, floor, is_keyed) = (write.applied.clone(), write.floor, write.key.is_some());
        match answer.outcome {
            Outcome::Applied { first, last } => {
                let count = u64::try_from(write.values.len()).unwrap_or(u64::MAX);
                let is_true = applied.contains(&(first, last))
                    || is_keyed && self.is_applied_somewhere(id, (first, last));
                self.check(is_true, "answers match the log", || {
                    format!("operation {id:?} got {first}..={last}, the log has {applied:?}")
                });
                self.check(last.beyond(first) + 1 == count, "all values or none", || {
                    format!("operation {id:?} of {count} values got {first}..={last}")
                });
                self.check(first > floor || is_keyed, "writes follow real time", || {
                    format!("operation {id:?} got {first}; {floor} was answered before it began")
                });
                self.answered = self.answered.max(last);
            }
            Outcome::Repeated { first, last } => {
                let is_true = self.is_applied_somewhere(id, (first, last));
                self.check(is_true, "answers match the log", || {
                    format!("operation {id:?} was answered as a repetition of {first}..={last}")
                });
                self.answered = self.answered.max(last);
            }
            Outcome::NotApplied | Outcome::OutOfOrder => {
                write.is_denied = true;
                self.check(applied.is_empty() || is_keyed, "not applied means never", || {
                    format!("operation {id:?} was not applied, but the log has it at {applied:?}")
                });
            }
            Outcome::KeyReused | Outcome::AlreadySent { .. } => {
                // A repetition shares its values with an earlier one, which may well stand.
                self.check(applied.is_empty() || is_keyed, "answers match the log", || {
                    format!("operation {id:?} was refused, but the log has it at {applied:?}")
                });
            }
            Outcome::Opened
            | Outcome::Keys { .. }
            | Outcome::KeysRefused(_)
            | Outcome::Refused
            | Outcome::TargetApplied { .. }
            | Outcome::TargetKeys { .. }
            | Outcome::TargetNotApplied
            | Outcome::TargetForgotten
            | Outcome::Pending
            | Outcome::Unknown
            | Outcome::Forgotten => {}
        }
    }

    fn is_applied_somewhere(&self, id: OperationId, place: (Index, Index)) -> bool {
        let Some(write) = self.writes.get(&id) else { return false };
        let Some(ids) = self.by_values.get(&write.values) else { return false };
        ids.iter().filter_map(|id| self.writes.get(id)).any(|it| it.applied.contains(&place))
    }

    /// A linearizable read that began when `floor` had been answered is served through `index`.
    pub(crate) fn on_read(&mut self, id: u64, learner: LearnerId, floor: Index, index: Index) {
        self.turn_to(Subject { operation: Some(id), ..Subject::default() });
        self.check(index >= floor, "reads follow real time", || {
            format!(
                "learner {learner} serves a read at {index}; {floor} was answered before it began"
            )
        });
        self.answered = self.answered.max(index);
    }

    /// A stale read that waits for the index `after` is served through `index`.
    pub(crate) fn on_stale_read(
        &mut self,
        id: u64,
        learner: LearnerId,
        after: Index,
        index: Index,
    ) {
        self.on_serves(learner, index);
        self.turn_to(Subject { operation: Some(id), ..Subject::default() });
        self.check(index >= after, "a read contains the index that it waits for", || {
            format!("learner {learner} serves a read at {index}; its caller waits for {after}")
        });
    }

    /// A node has met a learner with another state.
    pub(crate) fn on_diverged(&mut self, learner: LearnerId, other: LearnerId, index: Index) {
        self.accuse(
            "learners agree",
            format!("learner {learner} differs from learner {other} at index {index}"),
        );
    }
}
