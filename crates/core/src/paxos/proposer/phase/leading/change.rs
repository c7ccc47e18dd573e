//! One change of the members, from its first round of questions to its seal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::machines::Draft;
use crate::paxos::message::Identity;
use crate::paxos::proposer::{ChangeStatus, Members};
use crate::types::machines::SealedTable;
use crate::types::{
    AcceptorId, Backoff, Ballot, Bug, Epoch, FormatVersion, Instant, LearnerId, Listing,
    Membership, Quorum, Slot, StorageId, Succession, planted,
};

/// For how long no slot opens. Then the leader goes on writing, and tries again later. The time
/// doubles whenever it was too short, because disks and links may be slow.
const DRAIN_MIN: Duration = Duration::from_millis(100);

/// How long new acceptors may take to answer before the change is given up, and how long a change
/// keeps others waiting.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// How long a call waits for the first sign that the machine to promote has caught up.
const PROMOTED_ANSWER_MAX: Duration = Duration::from_secs(2);

/// How long one attempt at an automatic promotion lasts.
const PROMOTION_MAX: Duration = Duration::from_secs(30);

/// A change of the members on its way to the seal.
#[derive(Debug)]
pub(crate) struct Change {
    members: Members,
    renewed: BTreeSet<AcceptorId>,
    /// The configuration file that the seal records.
    file: Option<Listing>,
    /// The next table of machines, if it changes.
    table: Option<SealedTable>,
    /// The learner of the machine that gets its vote, and whether it has answered in any round.
    promoted: Option<(LearnerId, bool)>,
    /// When the call ends that waits for it.
    deadline: Option<Instant>,
    began: Instant,
    /// The number of the round of questions. Answers to earlier rounds do not count.
    nonce: u64,
    asked_at: Instant,
    /// When the next step is due, whatever answers arrive.
    due_at: Instant,
    acceptors: BTreeMap<AcceptorId, StorageId>,
    learners: BTreeSet<LearnerId>,
    /// While this is set, no further slot opens.
    draining_until: Option<Instant>,
    /// When it may drain next, and how often it did so in vain.
    drain_at: Instant,
    drains: Backoff<6>,
    /// How long the next drain may take.
    drain: Backoff<5>,
    /// How many rounds have ended without enough answers. A new round discards them.
    silent_rounds: Backoff<3>,
}

/// What the leader does next for a change.
#[derive(Debug)]
pub(super) enum Step {
    Wait,
    /// Begin another round of questions.
    Ask,
    /// Propose the seal, with these acceptors and their directories.
    Seal(BTreeMap<AcceptorId, StorageId>),
    GiveUp,
}

impl Change {
    pub(super) fn new(
        now: Instant,
        members: Members,
        renewed: BTreeSet<AcceptorId>,
        file: Option<Listing>,
    ) -> Self {
        Self {
            members,
            renewed,
            file,
            table: None,
            promoted: None,
            deadline: None,
            began: now,
            nonce: 0,
            asked_at: now,
            due_at: now,
            acceptors: BTreeMap::new(),
            learners: BTreeSet::new(),
            draining_until: None,
            drain_at: now,
            drains: Backoff::default(),
            drain: Backoff::default(),
            silent_rounds: Backoff::default(),
        }
    }

    pub(super) const fn is_draining(&self) -> bool {
        self.draining_until.is_some()
    }

    pub(super) const fn members(&self) -> &Members {
        &self.members
    }

    pub(super) const fn table(&self) -> Option<&SealedTable> {
        self.table.as_ref()
    }

    pub(super) const fn set_file(&mut self, file: Option<Listing>) {
        self.file = file;
    }

    pub(super) fn set_table(
        &mut self,
        table: SealedTable,
        promoted: Option<LearnerId>,
        deadline: Option<Instant>,
    ) {
        (self.file, self.table, self.deadline) = (None, Some(table), deadline);
        self.promoted = promoted.filter(|_| !planted(Bug::PromoteBehind)).map(|it| (it, false));
    }

    /// Whether any other change may take its place: it only waits for a new machine to catch up.
    pub(super) const fn yields(&self) -> bool {
        matches!(self.promoted, Some((_, false))) && self.deadline.is_none()
    }

    /// A change that waits in vain must not block all others.
    pub(super) fn blocks_others(&self, now: Instant) -> bool {
        now.since(self.began) <= ANSWER_MAX && !self.yields()
    }

    /// Whether nobody waits for it any more.
    pub(super) fn has_lapsed(&self, now: Instant) -> bool {
        let age = now.since(self.began);
        match self.deadline {
            Some(deadline) => {
                now >= deadline
                    || matches!(self.promoted, Some((_, false))) && age > PROMOTED_ANSWER_MAX
            }
            None => self.promoted.is_some() && age > PROMOTION_MAX,
        }
    }

    /// Discards the answers of the last round.
    pub(super) fn begin_round(&mut self, now: Instant, nonce: u64, resend: Duration) {
        (self.nonce, self.asked_at) = (nonce, now);
        self.due_at = now + self.silent_rounds.wait(resend);
        self.acceptors.clear();
        if !planted(Bug::CountOldReports) {
            self.learners.clear();
        }
    }

    /// An acceptor whose program reads `format` has said who it is.
    pub(super) fn on_acceptor(
        &mut self,
        identity: &Identity,
        format: Option<FormatVersion>,
        present: &Membership,
    ) {
        // One that has joined another cluster cannot join this one.
        let is_free =
            identity.epoch.as_ref().is_none_or(|epoch| epoch.id().shares_cluster(&present.id()));
        // Nor can an older program join an epoch that it cannot read.
        let needed = if self.table.is_some() || present.epoch().machines.is_some() {
            Some(FormatVersion::MACHINES)
        } else {
            self.file.map(|_| FormatVersion::RECORDS)
        };
        let is_too_old = format.is_some() && format < needed;
        // One that has missed its readmission is about to give up the identity that it names.
        let named = present.epoch().acceptors.get(&identity.acceptor);
        let is_replaced = named.is_some_and(|it| *it != identity.storage)
            && identity.epoch.as_ref().is_some_and(|it| it.number() < present.id().number);
        if identity.nonce == self.nonce
            && !is_replaced
            && is_free
            && !is_too_old
            && self.members.acceptors.contains(&identity.acceptor)
        {
            self.acceptors.insert(identity.acceptor, identity.storage);
        }
    }

    pub(super) fn on_stored(&mut self, learner: LearnerId, nonce: u64) {
        if self.nonce == nonce && self.members.learners.contains(&learner) {
            self.learners.insert(learner);
            if let Some((promoted, has_answered)) = &mut self.promoted {
                *has_answered |= *promoted == learner;
            }
        }
    }

    /// Decides the next step. The leader `is_idle` if it has no slot in flight.
    pub(super) fn advance(&mut self, now: Instant, epoch: &Epoch, is_idle: bool) -> Step {
        let next = self.next_acceptors(epoch).filter(|_| self.is_stored());
        match (self.draining_until, next) {
            // This round has asked for every slot, so the next learners have all before the seal.
            (Some(_), Some(acceptors)) if is_idle => Step::Seal(acceptors),
            (Some(until), _) if now < until => Step::Wait,
            (Some(_), _) => self.end_drain(now),
            (None, Some(_)) => self.try_to_drain(now),
            (None, None) if now < self.due_at => Step::Wait,
            // Learners may take any time to catch up. An acceptor only has to answer.
            (None, None)
                if now.since(self.began) > ANSWER_MAX && self.next_acceptors(epoch).is_none() =>
            {
                Step::GiveUp
            }
            (None, None) => {
                if self.nonce > 0 {
                    self.silent_rounds.grow();
                }
                Step::Ask
            }
        }
    }

    /// Callers wait during a drain. So it begins only if the last round was quick enough for one.
    fn try_to_drain(&mut self, now: Instant) -> Step {
        if now < self.drain_at {
            self.due_at = self.drain_at;
            return Step::Wait;
        }
        let drain = self.drain.wait(DRAIN_MIN);
        if now.since(self.asked_at) <= drain {
            self.draining_until = Some(now + drain);
        } else if self.asked_at >= self.drain_at {
            // No pause has delayed this round, so the disks or links are that slow.
            self.lengthen_drain();
        }
        Step::Ask
    }

    /// The drain was too short. Callers get at least as much time as the next one may take.
    fn end_drain(&mut self, now: Instant) -> Step {
        self.draining_until = None;
        self.drains.grow();
        self.lengthen_drain();
        self.drain_at = now + self.drain.wait(DRAIN_MIN).max(self.drains.wait(DRAIN_MIN));
        Step::Ask
    }

    /// The epoch that follows the `present` one, if a leader proposes its `seal` with `ballot`.
    pub(super) fn into_epoch(
        self,
        present: &Membership,
        acceptors: BTreeMap<AcceptorId, StorageId>,
        (seal, ballot): (Slot, Ballot),
    ) -> Epoch {
        let (id, present) = (present.id(), present.epoch());
        let (number, founded) = (id.number + 1, id.founded);
        let kept = || Some(Draft::of(present, present.machines.as_ref()?).table.into());
        Epoch {
            cluster: present.cluster.clone(),
            acceptors,
            learners: self.members.learners,
            limits: present.limits,
            succession: Some(Succession { number, founded, seal, ballot, file: self.file }),
            machines: self.table.or_else(kept),
        }
    }

    fn lengthen_drain(&mut self) {
        if !planted(Bug::KeepShortDrain) {
            self.drain.grow();
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.draining_until.unwrap_or(self.due_at)
    }

    /// The acceptors of the next epoch with their directories, once enough of them have answered:
    /// every new one, and a phase-2 quorum. The others are in `epoch` already.
    fn next_acceptors(&self, epoch: &Epoch) -> Option<BTreeMap<AcceptorId, StorageId>> {
        let present = |id| epoch.acceptors.get(id).filter(|_| !self.renewed.contains(id));
        let directory = |id| self.acceptors.get(id).or_else(|| present(id));
        let next = self.members.acceptors.iter().map(|id| Some((*id, *directory(id)?)));
        let next: BTreeMap<AcceptorId, StorageId> = next.collect::<Option<_>>()?;
        let answered = self.acceptors.keys().copied().collect();
        let quorum = Quorum::majority(next.keys().copied().collect()).ok()?;
        quorum.is_phase2(&answered).then_some(next)
    }

    /// Whether a majority of the next learners has everything on disk that this round asked for.
    /// That of a promoted machine must be among them.
    fn is_stored(&self) -> bool {
        self.learners.len() > self.members.learners.len() / 2
            && self.promoted.is_none_or(|(it, _)| self.learners.contains(&it))
            || planted(Bug::SealBeforeStored)
    }

    pub(super) fn status(&self) -> ChangeStatus {
        let answered = |id: &AcceptorId| self.acceptors.contains_key(id);
        ChangeStatus {
            members: self.members.clone(),
            silent: self.members.acceptors.iter().copied().filter(|id| !answered(id)).collect(),
            behind: self.members.learners.difference(&self.learners).copied().collect(),
            is_over: false,
        }
    }
}
