//! Changes the voting members. The leader writes the new ones into the log, in a command that is
//! called a *seal* and ends the epoch.
//!
//! The leader first asks the new acceptors who they are, and waits until a majority of the new
//! learners has nearly everything on disk. Clients write on meanwhile. Then it opens no further
//! slot (it *drains*), asks again, and proposes the seal as the last command of the epoch. Whoever
//! learns that the seal is chosen goes on in the next epoch.

use std::collections::{BTreeMap, BTreeSet};

use super::change::{Change, Step};
use super::{Effect, Event, Phase, Proposer};
use crate::paxos::message::{Identity, Outbound, ToAcceptor, ToLearner};
use crate::types::machines::Table;
use crate::types::{AcceptorId, Batch, Epoch, FormatVersion, Instant, LearnerId, StorageId};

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

/// What a proposer remembers of earlier changes.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The last one that it gave up.
    given_up: Option<ChangeStatus>,
    /// How many automatic promotions it has tried.
    promotions: usize,
}

impl Changes {
    pub(super) fn forget_given_up(&mut self) {
        self.given_up = None;
    }

    /// The machines that are `due` take turns, because one may never catch up.
    pub(super) fn next_to_promote<'d, T>(&mut self, due: &'d [T]) -> Option<&'d T> {
        let next = due.get(self.promotions.checked_rem(due.len())?);
        self.promotions += 1;
        next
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
        let format = self.formats.in_force().unwrap_or_default();
        let file = self.record_of_command(&request.members);
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return Err(ChangeRefusal::NotLeader);
        };
        let ChangeMembers { epoch, members, renewed } = request;
        if epoch != membership.id().number {
            return Err(ChangeRefusal::OtherEpoch(membership.id().number));
        }
        let is_busy = leading.change.as_ref().is_some_and(|change| change.blocks_others(now));
        if is_busy || leading.is_sealed || leading.is_draining() {
            return Err(ChangeRefusal::Busy);
        }
        if format < FormatVersion::MEMBERS {
            return Err(ChangeRefusal::Format(format));
        }
        if members.acceptors.is_empty() || members.learners.is_empty() {
            return Err(ChangeRefusal::Nobody);
        }
        self.changes.forget_given_up();
        Ok(leading.change.insert(Box::new(Change::new(now, members, renewed, file))))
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
        let due = self.voters.asking(now, after);
        let renewed: BTreeSet<_> = due.filter(|it| epoch.acceptors.contains_key(it)).collect();
        if renewed.is_empty() {
            return;
        }
        let (epoch, members) = (epoch.number(), Members::of(epoch));
        let request = ChangeMembers { epoch, members, renewed: renewed.clone() };
        if self.change(now, request).is_ok() {
            for acceptor in renewed {
                out.push(Effect::Event(Event::Readmits { acceptor }));
                self.voters.on_readmission(now, acceptor);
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
        under_way.or_else(|| self.changes.given_up.clone())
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
        change.begin_round(now, nonce, self.config.settings.resend);
        let members = change.members();
        for &acceptor in &members.acceptors {
            let identify = ToAcceptor::Identify { nonce };
            out.push(Effect::Send(Outbound::Acceptor(acceptor, identify)));
        }
        let present = self.membership.iter().flat_map(|it| &it.epoch().learners).copied();
        let removed: BTreeSet<LearnerId> = present
            .filter(|it| !members.learners.contains(it) && self.up.contains(&it.node()))
            .collect();
        for &learner in &members.learners {
            let wait = ToLearner::AwaitStored { nonce, slot, leaving: removed.clone() };
            out.push(Effect::Send(Outbound::Learner(learner, wait)));
        }
    }

    /// An acceptor has said who it is.
    pub(super) fn on_next_acceptor(&mut self, identity: &Identity) {
        if let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
            && let Some(change) = &mut leading.change
        {
            let format = self.formats.readable_by(identity.acceptor.node());
            change.on_acceptor(identity, format, membership);
        }
    }

    /// A learner has everything on disk that was asked for with this nonce.
    pub(super) fn on_stored(&mut self, learner: LearnerId, nonce: u64) {
        if let Phase::Leading(leading) = &mut self.phase
            && let Some(change) = &mut leading.change
        {
            change.on_stored(learner, nonce);
        }
    }

    /// Takes the next step of a change.
    pub(super) fn advance_change(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return;
        };
        let is_idle = leading.in_flight() == 0;
        leading.change.take_if(|change| change.has_lapsed(now));
        let Some(change) = &mut leading.change else { return };
        match change.advance(now, membership.epoch(), is_idle) {
            Step::Wait => {}
            Step::Ask => self.ask_members(now, out),
            Step::Seal(acceptors) => self.seal(acceptors),
            Step::GiveUp => {
                self.changes.given_up = Some(ChangeStatus { is_over: true, ..change.status() });
                leading.change = None;
            }
        }
    }

    /// Proposes the seal in the next slot. This leader never proposes anything above it.
    fn seal(&mut self, acceptors: BTreeMap<AcceptorId, StorageId>) {
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return;
        };
        let Some(change) = leading.change.take() else { return };
        let epoch = change.into_epoch(membership, acceptors, (leading.next_slot(), leading.ballot));
        leading.propose_alone(Batch::seal(&epoch));
        leading.is_sealed = true;
    }
}
