//! Changes the voting members. The leader writes the new ones into the log, in a command that is
//! called a *seal* and ends the epoch.
//!
//! The leader first asks the new acceptors who they are, and waits until a majority of the new
//! learners has nearly everything on disk. Clients write on meanwhile. Then it opens no further
//! slot (it *drains*), asks again, and proposes the seal as the last command of the epoch. Whoever
//! learns that the seal is chosen goes on in the next epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::machines::Draft;
use crate::types::machines::{SealedTable, Table};
use crate::types::{
    AcceptorId, Backoff, Batch, Bug, Epoch, FormatVersion, Instant, LearnerId, Listing, Membership,
    NodeId, Quorum, Role, Slot, StorageId, Succession, planted,
};

use super::{Effect, Event, Phase, Proposer, StepDown, Stranger};
use crate::paxos::epochs::tell;
use crate::paxos::message::{Identity, Outbound, ToAcceptor, ToLearner};
use crate::paxos::reminders::Memory;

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

/// Who votes, and whose copies count.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    /// The acceptors.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The learners that count for trimming.
    pub learners: BTreeSet<LearnerId>,
}

impl Members {
    /// The members of `epoch`.
    #[must_use]
    pub fn of(epoch: &Epoch) -> Self {
        Self {
            acceptors: epoch.acceptors.keys().copied().collect(),
            learners: epoch.learners.clone(),
        }
    }

    /// Whether each of them runs on a machine of `table` that has joined.
    pub(super) fn are_in(&self, table: &Table) -> bool {
        let acceptors = self.acceptors.iter().map(|it| it.node());
        let mut nodes = acceptors.chain(self.learners.iter().map(|it| it.node()));
        nodes.all(|node| table.of_node(node).is_some_and(|it| it.has_started))
    }
}

/// A request to change the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeMembers {
    /// The number of the epoch that it changes. If another one has begun, the request is refused,
    /// because its sender does not know the present members.
    pub epoch: u64,
    /// The members of the next epoch.
    pub members: Members,
    /// The acceptors among them that vote now, but have a new directory. They must answer, as new
    /// acceptors must. The directories of the others can stay as they are.
    pub renewed: BTreeSet<AcceptorId>,
}

/// The reason why a proposer does not begin a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    /// Another proposer leads, or nobody.
    #[error("this proposer is not the leader")]
    NotLeader,
    /// The request is for another epoch.
    #[error("the members have changed meanwhile: the epoch is {0}")]
    OtherEpoch(u64),
    /// Another change is under way.
    #[error("another change of the members is under way")]
    Busy,
    /// Some nodes run a program that does not know such changes.
    #[error(
        "format version {0} is in force, but {needed} is needed",
        needed = FormatVersion::MEMBERS
    )]
    Format(FormatVersion),
    /// There would be no acceptor or no learner.
    #[error("at least one acceptor and one learner must remain")]
    Nobody,
}

/// How far a change is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeStatus {
    /// The members of the next epoch.
    pub members: Members,
    /// The acceptors that have not answered yet.
    pub silent: BTreeSet<AcceptorId>,
    /// The learners that do not have everything on disk yet.
    pub behind: BTreeSet<LearnerId>,
    /// Whether the leader has given it up. No other change can be under way then.
    pub is_over: bool,
}

/// A change of the members on its way to the seal.
#[derive(Debug)]
pub(super) struct Change {
    members: Members,
    renewed: BTreeSet<AcceptorId>,
    /// The configuration file that the seal records.
    pub(super) file: Option<Listing>,
    /// The next table of machines, if it changes.
    pub(super) table: Option<SealedTable>,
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

impl Change {
    fn new(now: Instant, members: Members, renewed: BTreeSet<AcceptorId>) -> Self {
        Self {
            members,
            renewed,
            file: None,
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

    /// Whether nobody waits for it any more.
    fn has_lapsed(&self, now: Instant) -> bool {
        let age = now.since(self.began);
        match self.deadline {
            Some(deadline) => {
                now >= deadline
                    || matches!(self.promoted, Some((_, false))) && age > PROMOTED_ANSWER_MAX
            }
            None => self.promoted.is_some() && age > PROMOTION_MAX,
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

    fn status(&self) -> ChangeStatus {
        let answered = |id: &AcceptorId| self.acceptors.contains_key(id);
        ChangeStatus {
            members: self.members.clone(),
            silent: self.members.acceptors.iter().copied().filter(|id| !answered(id)).collect(),
            behind: self.members.learners.difference(&self.learners).copied().collect(),
            is_over: false,
        }
    }
}

impl Proposer {
    /// Begins to change the members. [`ProposerStatus::change`](super::ProposerStatus) tells how
    /// far it is.
    ///
    /// # Errors
    /// When this proposer cannot begin it now.
    pub fn change(&mut self, now: Instant, request: ChangeMembers) -> Result<(), ChangeRefusal> {
        // A new line of the file must reach the table first.
        let table = self.formed().and_then(|epoch| epoch.machines.as_ref());
        if matches!(self.phase, Phase::Leading(_))
            && table.is_some_and(|it| !request.members.are_in(it))
        {
            return Err(ChangeRefusal::Busy);
        }
        self.begin_change(now, request).map(drop)
    }

    pub(super) fn begin_change(
        &mut self,
        now: Instant,
        request: ChangeMembers,
    ) -> Result<&mut Change, ChangeRefusal> {
        let format = self.formats.in_force.unwrap_or_default();
        let file = self.record_of_command(&request.members);
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return Err(ChangeRefusal::NotLeader);
        };
        let ChangeMembers { epoch, members, renewed } = request;
        if epoch != membership.id().number {
            return Err(ChangeRefusal::OtherEpoch(membership.id().number));
        }
        // A change that waits in vain must not block all others.
        let is_stuck = |change: &Change| now.since(change.began) > ANSWER_MAX || change.yields();
        let is_busy = leading.change.as_ref().is_some_and(|change| !is_stuck(change));
        if is_busy || leading.is_sealed || leading.is_draining() {
            return Err(ChangeRefusal::Busy);
        }
        if format < FormatVersion::MEMBERS {
            return Err(ChangeRefusal::Format(format));
        }
        if members.acceptors.is_empty() || members.learners.is_empty() {
            return Err(ChangeRefusal::Nobody);
        }
        self.given_up = None;
        Ok(leading.change.insert(Box::new(Change { file, ..Change::new(now, members, renewed) })))
    }

    /// Lets acceptors that came back with an empty directory vote again. Their old directories have
    /// not been seen for a while.
    pub(super) fn readmit(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let (Some(after), Some(membership)) =
            (self.config.settings.replace_after, &self.membership)
        else {
            return;
        };
        let epoch = membership.epoch();
        let is_due = |stranger: &Stranger| stranger.asks && now.since(stranger.since) >= after;
        let due = self.strangers.iter().filter(|(_, stranger)| is_due(stranger));
        let due = due.map(|(&acceptor, _)| acceptor);
        let renewed: BTreeSet<_> = due.filter(|it| epoch.acceptors.contains_key(it)).collect();
        if renewed.is_empty() {
            return;
        }
        let (epoch, members) = (epoch.number(), Members::of(epoch));
        let request = ChangeMembers { epoch, members, renewed: renewed.clone() };
        if self.change(now, request).is_ok() {
            for acceptor in renewed {
                out.push(Effect::Event(Event::Readmits { acceptor }));
                // If this change fails, the next one waits as long.
                self.strangers
                    .insert(acceptor, Stranger { since: now, asks: true, is_wiped: true });
            }
        }
    }

    /// How far the change of the members is, if there is one.
    pub(super) fn change_status(&self) -> Option<ChangeStatus> {
        let under_way = match &self.phase {
            Phase::Leading(leading) => leading.change.as_ref().map(|change| change.status()),
            Phase::Forming(_)
            | Phase::Following { .. }
            | Phase::Asking { .. }
            | Phase::Preparing(_)
            | Phase::Left => None,
        };
        under_way.or_else(|| self.given_up.clone())
    }

    /// Asks the next members again.
    fn ask_members(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.nonce += 1;
        let nonce = self.nonce;
        let Phase::Leading(leading) = &mut self.phase else { return };
        let slot = if leading.change.as_ref().is_some_and(|change| change.is_draining()) {
            leading.next_slot().previous()
        } else {
            leading.first_unchosen().previous()
        };
        let Some(change) = &mut leading.change else { return };
        change.nonce = nonce;
        change.asked_at = now;
        change.due_at = now + change.silent_rounds.wait(self.config.settings.resend);
        change.acceptors.clear();
        if !planted(Bug::CountOldReports) {
            change.learners.clear();
        }
        for &acceptor in &change.members.acceptors {
            let identify = ToAcceptor::Identify { nonce };
            out.push(Effect::Send(Outbound::Acceptor(acceptor, identify)));
        }
        let present = self.membership.iter().flat_map(|it| &it.epoch().learners).copied();
        let removed: BTreeSet<LearnerId> = present
            .filter(|it| !change.members.learners.contains(it) && self.up.contains(&it.node()))
            .collect();
        for &learner in &change.members.learners {
            let wait = ToLearner::AwaitStored { nonce, slot, leaving: removed.clone() };
            out.push(Effect::Send(Outbound::Learner(learner, wait)));
        }
    }

    /// An acceptor has answered a question with this nonce.
    pub(super) fn on_next_acceptor(&mut self, identity: &Identity) {
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return;
        };
        let Some(change) = &mut leading.change else { return };
        // One that has joined another cluster cannot join this one.
        let is_free =
            identity.epoch.as_ref().is_none_or(|epoch| epoch.id().shares_cluster(&membership.id()));
        // Nor can an older program join an epoch that it cannot read.
        let format = self.formats.readable.get(&identity.acceptor.node());
        let needed = if change.table.is_some() || membership.epoch().machines.is_some() {
            Some(FormatVersion::MACHINES)
        } else {
            change.file.map(|_| FormatVersion::RECORDS)
        };
        let is_too_old = format.is_some_and(|it| Some(*it) < needed);
        // One that has missed its readmission is about to give up the identity that it names.
        let named = membership.epoch().acceptors.get(&identity.acceptor);
        let is_replaced = named.is_some_and(|it| *it != identity.storage)
            && identity.epoch.as_ref().is_some_and(|it| it.number() < membership.id().number);
        if identity.nonce == change.nonce
            && !is_replaced
            && is_free
            && !is_too_old
            && change.members.acceptors.contains(&identity.acceptor)
        {
            change.acceptors.insert(identity.acceptor, identity.storage);
        }
    }

    /// A learner has everything on disk that was asked for with this nonce.
    pub(super) fn on_stored(&mut self, learner: LearnerId, nonce: u64) {
        if let Phase::Leading(leading) = &mut self.phase
            && let Some(change) = &mut leading.change
            && change.nonce == nonce
            && change.members.learners.contains(&learner)
        {
            change.learners.insert(learner);
            if let Some((promoted, has_answered)) = &mut change.promoted {
                *has_answered |= *promoted == learner;
            }
        }
    }

    /// Takes the next step of a change: asks, drains or proposes the seal.
    pub(super) fn advance_change(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return;
        };
        let is_idle = leading.in_flight() == 0;
        leading.change.take_if(|change| change.has_lapsed(now));
        let Some(change) = &mut leading.change else { return };
        let next = change.next_acceptors(membership.epoch()).filter(|_| change.is_stored());
        if let Some(until) = change.draining_until {
            if let Some(acceptors) = next
                && is_idle
            {
                self.seal(acceptors);
            } else if now >= until {
                change.draining_until = None;
                change.drains.grow();
                change.lengthen_drain();
                change.drain_at =
                    now + change.drain.wait(DRAIN_MIN).max(change.drains.wait(DRAIN_MIN));
                self.ask_members(now, out);
            }
            return;
        }
        if next.is_some() && now < change.drain_at {
            change.due_at = change.drain_at;
            return;
        }
        if next.is_some() {
            // Learners that took long to store what they had to are too far behind to drain now.
            if now.since(change.asked_at) <= change.drain.wait(DRAIN_MIN) {
                change.draining_until = Some(now + change.drain.wait(DRAIN_MIN));
            } else if change.asked_at >= change.drain_at {
                change.lengthen_drain();
            }
        } else if now < change.due_at {
            return;
        } else if now.since(change.began) > ANSWER_MAX
            && change.next_acceptors(membership.epoch()).is_none()
        {
            self.given_up = Some(ChangeStatus { is_over: true, ..change.status() });
            leading.change = None;
            return;
        } else if change.nonce > 0 {
            change.silent_rounds.grow();
        }
        self.ask_members(now, out);
    }

    /// Proposes the seal in the next slot. This leader never proposes anything above it.
    fn seal(&mut self, acceptors: BTreeMap<AcceptorId, StorageId>) {
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return;
        };
        let Some(change) = leading.change.take() else { return };
        let (present, id) = (membership.epoch(), membership.id());
        let succession = Succession {
            number: id.number + 1,
            founded: id.founded,
            seal: leading.next_slot(),
            ballot: leading.ballot,
            file: change.file,
        };
        let epoch = Epoch {
            cluster: present.cluster.clone(),
            acceptors,
            learners: change.members.learners,
            limits: present.limits,
            succession: Some(succession),
            machines: change
                .table
                .or_else(|| Some(Draft::of(present, present.machines.as_ref()?).table.into())),
        };
        leading.propose_alone(Batch::seal(&epoch));
        leading.is_sealed = true;
    }

    /// This leader has counted the votes for the seal: `epoch` has begun. Tells everybody, and goes
    /// on in it at once.
    pub(super) fn begin(&mut self, now: Instant, epoch: Epoch, out: &mut Vec<Effect>) {
        let before = self.candidates();
        if !self.enter(now, epoch, out) {
            return;
        }
        let Some(membership) = &self.membership else { return };
        let acceptors: BTreeSet<AcceptorId> = before.union(&self.candidates()).copied().collect();
        let acceptors = acceptors.into_iter().map(|it| (Role::Acceptor, it.node()));
        let learners = self.peers.learners.iter().map(|it| (Role::Learner, it.node()));
        let others = self.peers.proposers.iter().filter(|&&it| it != self.config.me);
        let proposers = others.map(|it| (Role::Proposer, it.node()));
        for (role, node) in acceptors.chain(learners).chain(proposers) {
            out.extend(tell(role, node, membership.epoch()).map(Effect::Send));
        }
        if self.leaving {
            self.follow(now, out);
        } else if let Some(seal) = membership.epoch().succession
            && !self.counts(self.config.me.node())
        {
            self.call_successor(seal.ballot, out);
            self.follow(now, out);
        } else {
            self.prepare(now, out);
        }
    }

    /// Leaves the epoch for a later one that has begun. Returns whether `epoch` is one. Its
    /// commands in flight may be chosen, and those in its queue go on to the next epoch.
    pub(super) fn enter(&mut self, now: Instant, epoch: Epoch, out: &mut Vec<Effect>) -> bool {
        let Some(next) = self
            .membership
            .as_ref()
            .filter(|membership| membership.precedes(&epoch) && !matches!(self.phase, Phase::Left))
            .and_then(|_| Membership::new(epoch).ok())
        else {
            return false;
        };
        self.step_down(now, StepDown::NewEpoch, out);
        out.push(Effect::Event(Event::EpochKnown { epoch: next.id() }));
        out.push(Effect::Epoch(next.epoch().clone()));
        self.chosen_through = self.chosen_through.max(next.epoch().seal());
        self.settle_from = None;
        self.followed = None;
        self.deposed_at = None;
        self.strangers.clear();
        self.memory = Memory::default();
        self.given_up = None;
        self.membership = Some(next);
        // The leader that counted the seal goes first.
        let wait = self.config.settings.timeout + self.jitter(self.config.settings.timeout / 2);
        self.phase = Phase::Following { ask_at: now + wait };
        true
    }

    /// Another node has named the epoch that it is in, or has said that it knows none.
    pub(super) fn on_told_epoch(
        &mut self,
        now: Instant,
        from: NodeId,
        epoch: Option<Epoch>,
        out: &mut Vec<Effect>,
    ) {
        if let Phase::Forming(formation) = &mut self.phase {
            formation.on_told(LearnerId(from), epoch.as_ref());
            self.try_to_form(now, out);
            return;
        }
        let Some(epoch) = epoch else { return };
        if matches!(self.phase, Phase::Leading(_)) {
            // A learner has counted the votes for the seal sooner than this leader.
            self.begin(now, epoch, out);
        } else if self.enter(now, epoch, out) && !self.queue.is_empty() {
            let reason = self.reject_reason(now);
            self.return_queue(&reason, out);
        }
    }
}

impl Proposer {
    /// The first slot that this epoch can still decide.
    pub(super) fn first_slot(&self) -> Slot {
        if planted(Bug::PrepareBelowSeal) {
            return Slot::FIRST;
        }
        self.membership.as_ref().map_or(Slot::FIRST, |it| it.epoch().seal().next())
    }
}
