//! Runs an operator's request at the leader: begins it as soon as the proposer allows that, and
//! then waits for its result.

use std::collections::BTreeSet;
use std::task::Poll;
use std::time::Duration;

use super::table::TableFollower;
use super::{CallOutcome, Context, Coordinator};
use crate::paxos::machines::{CallRefusal, FileEdit, LocalMemberTable, MemberCall, VoidLine};
use crate::paxos::proposer::{
    Calling, ChangeMembers, ChangeRefusal, ChangeStatus, HandOverRefusal, Members,
};
use crate::types::machines::SealedTable;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Epoch, Instant, NodeId, ProposerId};

/// How long a request tries again after a refusal that usually passes. A leader must be elected
/// again after each change. The report of another proposer's file can take a round there, some
/// gossip, and a round here.
const TRANSIENT_REFUSAL_WAIT_MAX: Duration = Duration::from_secs(3);

/// What an operator asks the leader to do.
#[derive(Debug, Clone)]
pub enum Request {
    /// Change the acceptors and the learners.
    ChangeMembers(ChangeMembers),
    /// Apply the pending edit of the configuration file, although it would otherwise wait for
    /// other machines or for this confirmation.
    ApplyFile,
    /// Hand the leadership to this proposer.
    MoveLeader(ProposerId),
    /// Let this leader hand over by itself again, although an operator has chosen it.
    Unpin,
}

/// Why a [`Request`] has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestFailure {
    /// The proposer knows no epoch yet.
    NotFormed,
    /// The proposer has refused to begin. Nothing has changed.
    Refused(ChangeRefusal),
    /// The leader has given up, because acceptors did not reply. Nothing has changed.
    Abandoned(ChangeStatus),
    /// The edit of the file still waits for these nodes. Nothing has changed.
    FileWaitsFor(BTreeSet<NodeId>),
    /// The leader has refused the edit of the table of machines. Nothing has changed.
    TableEditRefused(CallRefusal),
    /// The leader's file has a line that makes its whole edit void. Nothing has changed.
    VoidFile(VoidLine),
    /// Another change came first, so the edit of the table of machines was not applied.
    TableEditOvertaken,
    /// This proposer has stopped leading. The change may still take effect.
    LeadershipLost,
    /// The request has timed out, with this progress if it is known. The change may still take
    /// effect.
    Unfinished(Option<ChangeStatus>),
    /// The edit changes no member, and the log has not recorded the file in time.
    FileNotRecorded,
    /// The leader has no link to the requested successor.
    SuccessorUnreachable(ProposerId),
    /// The leader has resigned, but the requested successor has not been elected.
    SuccessorNotElected(ProposerId),
}

/// The progress of one [`Request`].
#[derive(Debug)]
pub(super) struct RunningRequest {
    stage: Stage,
    /// Until when the request tries again after a transient refusal.
    retry_deadline: Instant,
    deadline: Instant,
    /// Whether the first half of the request has already changed the members.
    is_half_done: bool,
}

#[derive(Debug)]
enum Stage {
    /// The proposer has not accepted the request yet.
    Beginning(Request),
    /// The epoch with the number `ending` must end, and the next one must have these `members`.
    AwaitingEpoch { ending: u64, members: Members },
    /// The `change` names nodes of removed machines, so the leader first lists these machines
    /// again.
    Relisting(Box<Relisting>),
    /// The leader applies an edit to the table of machines.
    EditingTable(Box<Calling>),
    /// The leader with the ballot `resigning` hands over to `successor`.
    AwaitingSuccessor { successor: ProposerId, resigning: Option<Ballot> },
    /// This leader hands over to a proposer that has the edit. The caller must then ask there.
    AwaitingResignation,
}

/// The first half of a change that brings back removed machines.
#[derive(Debug)]
struct Relisting {
    /// The call that lists the machines, until it has ended. They are then promoted automatically.
    calling: Option<Calling>,
    /// The members once all these machines vote.
    members_after_promotion: Members,
    /// The operator's request, of which a rest may remain after the promotion.
    change: ChangeMembers,
}

/// What one step of a request has achieved, unless it has failed.
#[derive(Debug)]
enum Step {
    Wait,
    Enter(Stage),
    Done,
}

impl RunningRequest {
    pub(super) fn new(request: Request, now: Instant, timeout: Duration) -> Self {
        Self {
            stage: Stage::Beginning(request),
            retry_deadline: now + timeout.min(TRANSIENT_REFUSAL_WAIT_MAX),
            deadline: now + timeout,
            is_half_done: false,
        }
    }

    /// Takes all steps that are possible now. Returns the result once the request has ended.
    pub(super) fn advance(
        &mut self,
        context: &mut Context<'_>,
        coordinator: &Coordinator,
    ) -> Poll<Result<(), RequestFailure>> {
        loop {
            let mut step = self.step(context, coordinator);
            // The caller must not hear that nothing has changed if something has.
            if self.is_half_done {
                step = step.or(Err(RequestFailure::Unfinished(None)));
            }
            match step? {
                Step::Wait => return Poll::Pending,
                Step::Enter(stage) => {
                    self.is_half_done |= matches!(self.stage, Stage::Relisting(_));
                    self.stage = stage;
                    self.retry_deadline =
                        self.deadline.min(context.now + TRANSIENT_REFUSAL_WAIT_MAX);
                }
                Step::Done => return Poll::Ready(Ok(())),
            }
        }
    }

    fn step(
        &mut self,
        context: &mut Context<'_>,
        coordinator: &Coordinator,
    ) -> Result<Step, RequestFailure> {
        let is_late = context.now >= self.deadline;
        match &mut self.stage {
            Stage::Beginning(Request::ChangeMembers(change)) => {
                let change = change.clone();
                self.begin_change(context, change)
            }
            Stage::Beginning(Request::ApplyFile) => self.begin_apply(context, coordinator),
            Stage::Beginning(Request::MoveLeader(successor)) => begin_move(context, *successor),
            Stage::Beginning(Request::Unpin) if is_leader(context) => {
                context.proposer.unpin();
                Ok(Step::Done)
            }
            Stage::Beginning(Request::Unpin) => {
                Err(RequestFailure::Refused(ChangeRefusal::NotLeader))
            }
            Stage::AwaitingEpoch { ending, members } => {
                await_epoch(context, *ending, members, is_late)
            }
            Stage::Relisting(relisting) => relisting.step(context, is_late),
            Stage::EditingTable(calling) => await_table_edit(context, calling),
            Stage::AwaitingSuccessor { successor, resigning } => {
                if context.leader.is_some_and(|ballot| ballot.proposer == *successor) {
                    return Ok(Step::Done);
                }
                // If another proposer, possibly the previous leader, now leads with a higher
                // ballot, the successor has lost the election, and waiting longer is useless.
                if context.leader > *resigning || is_late {
                    return Err(RequestFailure::SuccessorNotElected(*successor));
                }
                Ok(Step::Wait)
            }
            Stage::AwaitingResignation if is_leader(context) && !is_late => Ok(Step::Wait),
            Stage::AwaitingResignation => Err(RequestFailure::Refused(ChangeRefusal::NotLeader)),
        }
    }

    fn begin_change(
        &self,
        context: &mut Context<'_>,
        change: ChangeMembers,
    ) -> Result<Step, RequestFailure> {
        if let Some(relisting) = Relisting::if_needed(context, &change, self.deadline) {
            return Ok(Step::Enter(Stage::Relisting(Box::new(relisting))));
        }
        let next = Stage::AwaitingEpoch { ending: change.epoch, members: change.members.clone() };
        let Err(refusal) = context.proposer.change(context.now, change) else {
            return Ok(Step::Enter(next));
        };
        let is_transient = match refusal {
            // After each change, this proposer must be elected again. So keep waiting, unless
            // another proposer leads.
            ChangeRefusal::NotLeader => {
                context.leader.is_none_or(|ballot| ballot.proposer == context.proposer.id())
            }
            // A new leader does not know the format version yet. The learners report it a moment
            // later.
            ChangeRefusal::Format(_) => true,
            ChangeRefusal::OtherEpoch(_) | ChangeRefusal::Busy | ChangeRefusal::Nobody => false,
        };
        if is_transient && context.now < self.retry_deadline {
            return Ok(Step::Wait);
        }
        Err(RequestFailure::Refused(refusal))
    }

    fn begin_apply(
        &self,
        context: &mut Context<'_>,
        coordinator: &Coordinator,
    ) -> Result<Step, RequestFailure> {
        let epoch = formed_epoch(context)?.clone();
        if !is_leader(context) {
            return Err(RequestFailure::Refused(ChangeRefusal::NotLeader));
        }
        match context.member_table {
            Some(member_table) => self.begin_table_edit(context, coordinator, member_table),
            None => self.begin_file_plan(context, coordinator, &epoch),
        }
    }

    /// Applies this leader's edit to the table of machines, without asking the other machines.
    fn begin_table_edit(
        &self,
        context: &mut Context<'_>,
        coordinator: &Coordinator,
        member_table: &LocalMemberTable,
    ) -> Result<Step, RequestFailure> {
        if let Some(line) = member_table.void_line().filter(|_| member_table.edit().is_empty()) {
            return Err(RequestFailure::VoidFile(line.clone()));
        }
        // An operator seldom gives a machine the file that removes it. So the leader may lack a
        // held edit that most machines have, and one of those machines must then apply it.
        let holders = TableFollower::holders_of_foreign_edit(context, &coordinator.observed);
        if !holders.is_empty() && !planted(Bug::ApplyOnlyOwnEdit) {
            let hands_over = |holder: &ProposerId| {
                context.proposer.hand_over_for_edit(context.now, *holder).is_ok()
            };
            if holders.iter().any(hands_over) {
                return Ok(Step::Enter(Stage::AwaitingResignation));
            }
            return self.retry_or(context, RequestFailure::Refused(ChangeRefusal::Busy));
        }
        let call = MemberCall::Edit(member_table.epoch().number(), member_table.edit().clone());
        Ok(Step::Enter(Stage::EditingTable(Box::new(Calling::new(call, self.deadline)))))
    }

    /// Applies the members of this leader's file, without waiting for a majority of the proposers
    /// that the previous file listed.
    fn begin_file_plan(
        &self,
        context: &mut Context<'_>,
        coordinator: &Coordinator,
        epoch: &Epoch,
    ) -> Result<Step, RequestFailure> {
        let current = Members::of(epoch);
        let plan = coordinator.file_members.plan(context, &coordinator.observed);
        let plan = plan.filter(|plan| plan.edit.next != current || !plan.unconfirmed_by.is_empty());
        let Some(plan) = plan else { return Ok(Step::Done) };
        let plan = plan.confirmed();
        let members = plan.edit.next.clone();
        let running_change = context.proposer.status(context.now).change;
        let is_under_way = members != current
            && running_change.is_some_and(|change| !change.is_over && change.members == members);
        match context.proposer.follow_file(context.now, &plan) {
            Err(refusal) if !is_under_way && plan.edit.waits_for.is_empty() => {
                self.retry_or(context, RequestFailure::Refused(refusal))
            }
            Err(_) if !is_under_way => {
                self.retry_or(context, RequestFailure::FileWaitsFor(plan.edit.waits_for))
            }
            Ok(()) | Err(_) if members != current => {
                Ok(Step::Enter(Stage::AwaitingEpoch { ending: epoch.number(), members }))
            }
            // The edit changes no member, so no new epoch follows. The plan disappears once the log
            // has recorded the file.
            Ok(()) | Err(_) if context.now < self.deadline => Ok(Step::Wait),
            Ok(()) | Err(_) => Err(RequestFailure::FileNotRecorded),
        }
    }

    /// Waits for the next attempt, or fails with `failure` if the time for attempts is over.
    fn retry_or(
        &self,
        context: &Context<'_>,
        failure: RequestFailure,
    ) -> Result<Step, RequestFailure> {
        if context.now < self.retry_deadline { Ok(Step::Wait) } else { Err(failure) }
    }
}

impl Relisting {
    /// Returns the first half of `change`, if this leader can begin it now and it names nodes of
    /// machines that may return.
    fn if_needed(context: &Context<'_>, change: &ChangeMembers, deadline: Instant) -> Option<Self> {
        let table = context.member_table.filter(|table| table.epoch().number() == change.epoch)?;
        let mut members_after_promotion = Members::of(table.epoch());
        let mut edit = FileEdit::new();
        for machine in table.returnable_machines() {
            if change.members.acceptors.contains(&machine.acceptor())
                || change.members.learners.contains(&machine.learner())
            {
                members_after_promotion.acceptors.insert(machine.acceptor());
                members_after_promotion.learners.insert(machine.learner());
                edit.insert(machine.number, Some(machine.clone()));
            }
        }
        (!edit.is_empty() && is_leader(context) && !planted(Bug::NeverRelist)).then(|| Self {
            calling: Some(Calling::new(MemberCall::Edit(change.epoch, edit), deadline)),
            members_after_promotion,
            change: change.clone(),
        })
    }

    fn step(&mut self, context: &mut Context<'_>, is_late: bool) -> Result<Step, RequestFailure> {
        if let Some(calling) = &mut self.calling {
            let Poll::Ready(outcome) = CallOutcome::poll(context, calling) else {
                return Ok(Step::Wait);
            };
            let is_listed = |table: &SealedTable| {
                let mut acceptors = self.members_after_promotion.acceptors.iter();
                acceptors.all(|acceptor| table.of_node(acceptor.node()).is_some())
            };
            let epoch = table_edit_result(outcome)?;
            if !epoch.is_some_and(|epoch| epoch.machines.as_ref().is_some_and(is_listed)) {
                return Err(RequestFailure::TableEditOvertaken);
            }
            self.calling = None;
        }
        let epoch = formed_epoch(context)?;
        let members = Members::of(epoch);
        if members == self.change.members {
            Ok(Step::Done)
        } else if members == self.members_after_promotion {
            let rest = ChangeMembers { epoch: epoch.number(), ..self.change.clone() };
            Ok(Step::Enter(Stage::Beginning(Request::ChangeMembers(rest))))
        } else if is_late {
            Err(RequestFailure::Unfinished(context.proposer.status(context.now).change))
        } else {
            Ok(Step::Wait)
        }
    }
}

fn begin_move(context: &mut Context<'_>, successor: ProposerId) -> Result<Step, RequestFailure> {
    match context.proposer.hand_over(context.now, successor) {
        Ok(()) => {
            Ok(Step::Enter(Stage::AwaitingSuccessor { successor, resigning: context.leader }))
        }
        Err(HandOverRefusal::NotLeader) => Err(RequestFailure::Refused(ChangeRefusal::NotLeader)),
        Err(HandOverRefusal::Busy) => Err(RequestFailure::Refused(ChangeRefusal::Busy)),
        Err(HandOverRefusal::Unreachable) => Err(RequestFailure::SuccessorUnreachable(successor)),
    }
}

/// Checks whether the epoch with the number `ending` has ended, and the next one has `members`.
fn await_epoch(
    context: &Context<'_>,
    ending: u64,
    members: &Members,
    is_late: bool,
) -> Result<Step, RequestFailure> {
    let epoch = formed_epoch(context)?;
    if epoch.number() > ending && Members::of(epoch) != *members {
        return Err(RequestFailure::Refused(ChangeRefusal::OtherEpoch(epoch.number())));
    }
    if epoch.number() > ending || planted(Bug::AnswerChangeAtOnce) {
        return Ok(Step::Done);
    }
    let status = context.proposer.status(context.now);
    match status.change {
        Some(change) if change.is_over => Err(RequestFailure::Abandoned(change)),
        None if !status.is_leader => Err(RequestFailure::LeadershipLost),
        change if is_late => Err(RequestFailure::Unfinished(change)),
        Some(_) | None => Ok(Step::Wait),
    }
}

fn await_table_edit(
    context: &mut Context<'_>,
    calling: &mut Calling,
) -> Result<Step, RequestFailure> {
    let Poll::Ready(outcome) = CallOutcome::poll(context, calling) else { return Ok(Step::Wait) };
    table_edit_result(outcome)?;
    // An edit is ignored in any epoch but the one for which it was made.
    if context.member_table.is_some_and(|table| !table.edit().is_empty()) {
        return Err(RequestFailure::TableEditOvertaken);
    }
    Ok(Step::Done)
}

/// Returns the epoch after a call that edits the table of machines, or why that call has failed.
fn table_edit_result(outcome: CallOutcome) -> Result<Option<Epoch>, RequestFailure> {
    let is_unknown = outcome.is_unknown();
    outcome.result.map_err(|refusal| {
        if is_unknown {
            RequestFailure::Unfinished(None)
        } else if refusal == CallRefusal::NotLeader {
            RequestFailure::Refused(ChangeRefusal::NotLeader)
        } else {
            RequestFailure::TableEditRefused(refusal)
        }
    })
}

fn formed_epoch<'c>(context: &'c Context<'_>) -> Result<&'c Epoch, RequestFailure> {
    context.proposer.formed().ok_or(RequestFailure::NotFormed)
}

fn is_leader(context: &Context<'_>) -> bool {
    context.proposer.status(context.now).is_leader
}
