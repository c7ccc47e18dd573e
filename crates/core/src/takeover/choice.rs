//! Chooses the member whose log the new cluster begins with.
//!
//! Raft elects a member only if its log is at least as up to date as the logs of a majority, and
//! such a log contains every committed entry. The same rule chooses the source here.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{EtcdMember, Import, Report, Response, Responses};
use crate::types::planted::{Bug, planted};

/// Why a takeover cannot go on at the moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// These members do not take part. Each comes with its response, if it has been asked.
    Absent(Vec<(EtcdMember, Option<Response>)>),
    /// The most up-to-date log, which this member has, ends in an unfinished change of the members.
    OpenMemberChange(EtcdMember),
    /// This member was added to etcd, but has never started, so its name is unknown.
    NeverStarted(EtcdMember),
    /// This member has missed so many changes of the members that it cannot find the source.
    Lagging(EtcdMember),
    /// No majority of the voting members has a log. These members have none.
    NoMajority(Vec<EtcdMember>),
    /// This member's database has a revision that the replay of the chosen log does not reach.
    HigherRevision(EtcdMember),
    /// The chosen member has not finished its import.
    Importing(EtcdMember),
    /// The takeover goes on, and waits for the next step of these members.
    NextStepOf(Vec<EtcdMember>),
}

/// The chosen member, and the reports on which the choice rests.
pub(super) struct Choice<'a> {
    /// The report with the most up-to-date log.
    pub(super) source: &'a Report,
    /// The reports of all members that have a log, including the source.
    pub(super) reports: Vec<&'a Report>,
}

/// Returns the other members that the next round must ask: those in any known log. This member's
/// own log may lack members, and so may a longer log that Raft would have overwritten.
#[must_use]
pub fn members_to_ask(own: &Report, responses: &Responses) -> Vec<EtcdMember> {
    // The most up-to-date log comes last, so that its peer URLs count.
    let reports = other_reports(own, responses).chain([own, newest_report(own, responses)]);
    let members = reports.flat_map(|report| &report.log.members);
    let by_id: BTreeMap<_, _> = members.map(|member| (member.id, member)).collect();
    by_id.into_values().filter(|member| member.id != own.log.member_id).cloned().collect()
}

/// Returns the report with the most up-to-date log. Of equal logs, that of the lowest member id
/// wins.
#[must_use]
pub fn newest_report<'a>(own: &'a Report, responses: &'a Responses) -> &'a Report {
    let rank = |report: &&Report| {
        let term = if planted(Bug::ChooseLongestLog) { 0 } else { report.log.position.term };
        (term, report.log.position.index, Reverse(report.log.member_id))
    };
    other_reports(own, responses).chain([own]).max_by_key(rank).unwrap_or(own)
}

/// Returns the reports among `responses` that come from the expected member of the same cluster.
pub(super) fn other_reports<'a>(
    own: &'a Report,
    responses: &'a Responses,
) -> impl Iterator<Item = &'a Report> {
    responses.iter().filter_map(|(id, response)| {
        let Response::Report(report) = response else { return None };
        let is_same_cluster =
            report.log.cluster_id == own.log.cluster_id || planted(Bug::ChooseOtherCluster);
        (is_same_cluster && report.log.member_id == *id).then_some(&**report)
    })
}

impl<'a> Choice<'a> {
    /// Chooses the source, if all members of the most up-to-date log take part.
    pub(super) fn make(own: &'a Report, responses: &'a Responses) -> Result<Self, Obstacle> {
        let source = newest_report(own, responses);
        let members = &source.log.members;
        let reports: Vec<_> = other_reports(own, responses)
            .chain([own])
            .filter(|report| source.log.member(report.log.member_id).is_some())
            .collect();
        let choice = Self { source, reports };
        let without_log = || members.iter().filter(|member| !choice.has_log(member));
        let absent: Vec<_> = without_log()
            .map(|member| (member.clone(), responses.get(&member.id).cloned()))
            .filter(|(_, response)| *response != Some(Response::WithoutLog))
            .collect();
        // A member that has never started cannot take part, so name it before the absent ones.
        if let Some(member) = members.iter().find(|member| member.name.is_empty()) {
            return Err(Obstacle::NeverStarted(member.clone()));
        }
        if !absent.is_empty() && !planted(Bug::TakeOverWithoutAll) {
            return Err(Obstacle::Absent(absent));
        }
        let lagging = choice.reports.iter().find(|report| !choice.can_find_source(report));
        if let Some(report) = lagging.filter(|_| !planted(Bug::IgnoreLaggingMember)) {
            return Err(Obstacle::Lagging(choice.member_of(report)));
        }
        // A member of etcd uses a change only once it knows that the change is committed. So the
        // others may still confirm writes with the members of two changes ago, and such a majority
        // need not overlap a majority after an open change.
        if source.log.has_open_member_change && !planted(Bug::IgnoreOpenMemberChange) {
            return Err(Obstacle::OpenMemberChange(choice.member_of(source)));
        }
        let is_voter = |member: &&EtcdMember| !member.is_learner || planted(Bug::CountEtcdLearners);
        let voters = members.iter().filter(is_voter).count();
        let voters_with_log = voters - without_log().filter(is_voter).count();
        if 2 * voters_with_log <= voters && !planted(Bug::TakeOverFromMinority) {
            return Err(Obstacle::NoMajority(without_log().cloned().collect()));
        }
        Ok(choice)
    }

    /// Returns the term with which the new cluster must begin. Some clients of etcd ignore a
    /// server whose term is lower than one that they have seen.
    pub(super) fn first_term(&self) -> u64 {
        let counted = self
            .reports
            .iter()
            .filter(|report| **report == self.source || !planted(Bug::TermOfSourceOnly));
        counted.map(|report| report.log.term).max().unwrap_or(0).saturating_add(1)
    }

    /// Returns the source's import, unless etcd has run since that import.
    pub(super) fn current_import(&self) -> Option<Import> {
        self.source.import.filter(|import| {
            import.position == self.source.log.position && import.term >= self.first_term()
                || planted(Bug::KeepOutdatedImport)
        })
    }

    /// Checks that no member has applied more revisions than the source's `import` has. That
    /// happens only if etcd's members have diverged, or if the replay differs from etcd's.
    pub(super) fn check_revisions(&self, import: Import) -> Result<(), Obstacle> {
        let higher = self.reports.iter().find(|report| report.log.revision > import.revision);
        match higher.filter(|_| !planted(Bug::IgnoreHigherRevision)) {
            Some(report) => Err(Obstacle::HigherRevision(self.member_of(report))),
            None => Ok(()),
        }
    }

    /// Returns the member that has sent `report`.
    pub(super) fn member_of(&self, report: &Report) -> EtcdMember {
        let id = report.log.member_id;
        let unlisted = || EtcdMember { id, ..EtcdMember::default() };
        self.source.log.member(id).cloned().unwrap_or_else(unlisted)
    }

    /// Whether the sender of `report` asks the source, or a member that lists the source.
    fn can_find_source(&self, report: &Report) -> bool {
        let lists = |one: &Report, other: &Report| one.log.member(other.log.member_id).is_some();
        self.reports.iter().any(|other| lists(report, other) && lists(other, self.source))
    }

    fn has_log(&self, member: &EtcdMember) -> bool {
        self.reports.iter().any(|report| report.log.member_id == member.id)
    }
}
