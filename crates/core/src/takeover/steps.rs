//! Decides the next step of one member in a takeover.
//!
//! A member keeps no state between the steps except its files. So it can be killed at any time, and
//! its next start goes on from what the files and the other members show.

use super::choice::{Choice, other_reports};
use super::{Decision, EtcdMember, Obstacle, Report, Response, Responses};
use crate::types::planted::{Bug, planted};

/// What a member does next. Each change must be durable before the member reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Ask the other members again.
    Wait(Obstacle),
    /// Import the database and replay the log, in place of any earlier import. The new cluster
    /// begins with this term.
    Import(u64),
    /// Create the file that keeps etcd from starting.
    Fence,
    /// Store this decision. Only the source does that before it finishes.
    Decide(Decision),
    /// Delete the stored decision, because etcd has run since.
    Withdraw,
    /// Store this decision, move etcd's files aside, and start the nodes. Only the source keeps its
    /// import. The nodes must never form a cluster without data.
    Finish(Decision),
    /// Exit with an error, because etcd has removed this member.
    RefuseRemoved,
}

/// Decides what the member with the report `own` does next. `responses` must come from requests
/// that this process has sent.
#[must_use]
pub fn next_step(own: &Report, responses: &Responses) -> Step {
    let own_id = own.log.member_id;
    // A decision of another member is stored only if a crash has interrupted `Finish` before it
    // moved any file. The source still waits then, or has withdrawn the decision.
    if let Some(decision) = own.decision.as_ref().filter(|decision| decision.source == own_id) {
        return step_after_deciding(own, decision, responses);
    }
    let mut deciders = other_reports(own, responses).filter_map(|report| {
        let decision = report.decision.as_ref()?;
        (decision.source == report.log.member_id).then_some((report, decision))
    });
    if let Some((source, decision)) = deciders.next() {
        return step_towards_decision(own, source, decision);
    }
    Choice::make(own, responses)
        .and_then(|choice| step_before_decision(own, &choice))
        .unwrap_or_else(Step::Wait)
}

/// Decides the step of a member that has chosen a source, and knows no decision.
fn step_before_decision(own: &Report, choice: &Choice<'_>) -> Result<Step, Obstacle> {
    let source = choice.source;
    let is_source = source.log.member_id == own.log.member_id;
    if source.log.member(own.log.member_id).is_none() {
        return Ok(Step::RefuseRemoved);
    }
    // No member is fenced before the import has succeeded, so etcd still starts after a refusal.
    let Some(import) = choice.current_import() else {
        return match (is_source, own.is_fenced || !planted(Bug::FenceBeforeImport)) {
            (_, false) => Ok(Step::Fence),
            (true, true) => Ok(Step::Import(choice.first_term())),
            (false, true) => Err(Obstacle::Importing(choice.member_of(source))),
        };
    };
    choice.check_revisions(import)?;
    if !own.is_fenced {
        return Ok(Step::Fence);
    }
    if !is_source {
        return Err(Obstacle::NextStepOf(vec![choice.member_of(source)]));
    }
    let unfenced = choice.reports.iter().filter(|report| !report.is_fenced);
    let unfenced: Vec<_> = unfenced.map(|report| choice.member_of(report)).collect();
    if !unfenced.is_empty() && !planted(Bug::DecideBeforeFences) {
        return Err(Obstacle::NextStepOf(unfenced));
    }
    let positions = choice.reports.iter().map(|report| (report.log.member_id, report.log.position));
    Ok(Step::Decide(Decision {
        source: own.log.member_id,
        members: own.log.members.clone(),
        positions: positions.collect(),
    }))
}

/// Decides the step of a member that sees the `decision` in the report of its `source`.
fn step_towards_decision(own: &Report, source: &Report, decision: &Decision) -> Step {
    let is_outdated = decision.is_outdated_by(&own.log) && !planted(Bug::FinishWithChangedLog);
    let is_listed = decision.members.iter().any(|member| member.id == own.log.member_id);
    if is_outdated || !is_listed {
        // The source withdraws an outdated decision as soon as it sees a changed log.
        let source = source.log.member(decision.source).cloned();
        Step::Wait(Obstacle::NextStepOf(source.into_iter().collect()))
    } else if own.is_fenced {
        Step::Finish(decision.clone())
    } else {
        Step::Fence
    }
}

/// Decides the step of the source after its `decision`.
///
/// The source finishes last, because only its report carries the decision. Until then it can
/// withdraw the decision: a member that has finished runs no etcd and has no data, so it counts in
/// the next choice like a member that has lost its disk.
fn step_after_deciding(own: &Report, decision: &Decision, responses: &Responses) -> Step {
    let is_own_outdated = decision.is_outdated_by(&own.log) && !planted(Bug::FinishWithChangedLog);
    let is_other_outdated = other_reports(own, responses)
        .any(|report| decision.is_outdated_by(&report.log) && !planted(Bug::KeepOutdatedDecision));
    if is_own_outdated || is_other_outdated || own.import.is_none() {
        return Step::Withdraw;
    }
    if !own.is_fenced {
        return Step::Fence;
    }
    let has_finished = |member: &&EtcdMember| {
        member.id == own.log.member_id
            || !decision.positions.contains_key(&member.id)
            || responses.get(&member.id) == Some(&Response::WithoutLog)
    };
    let unfinished: Vec<_> = decision.members.iter().filter(|it| !has_finished(it)).collect();
    if unfinished.is_empty() || planted(Bug::SourceFinishesFirst) {
        return Step::Finish(decision.clone());
    }
    let is_reporting = |member: &EtcdMember| {
        other_reports(own, responses).any(|report| report.log.member_id == member.id)
    };
    let (reporting, absent): (Vec<_>, Vec<_>) =
        unfinished.into_iter().cloned().partition(is_reporting);
    if absent.is_empty() {
        return Step::Wait(Obstacle::NextStepOf(reporting));
    }
    let with_response = |member: EtcdMember| {
        let response = responses.get(&member.id).cloned();
        (member, response)
    };
    Step::Wait(Obstacle::Absent(absent.into_iter().map(with_response).collect()))
}
