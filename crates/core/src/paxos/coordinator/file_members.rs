//! Follows edits of the configuration file that add or remove acceptors or learners, while the
//! cluster has no table of machines.
//!
//! [`Edits`] and [`FilePlan`] decide what an edit means and whom it waits for. This module
//! publishes their reports, and lets the leader begin the change when it is ready.

use super::{Context, Effect, Event, Observation};
use crate::paxos::edits::{Edits, FilePlan, OtherNodes, RECORD_KEY, REPORT_KEY};
use crate::paxos::proposer::Members;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, ProposerId, Role};

/// A gossip key. A proposer sets it to the leader's ballot to announce that its own configuration
/// file no longer lists that leader.
pub(super) const REMOVED_LEADER_KEY: &str = "file_removes";

/// One proposer's part in following the members of the configuration file.
#[derive(Debug)]
pub(super) struct FileMembers {
    me: ProposerId,
    /// The edits that this proposer has seen, and that the cluster has not applied yet.
    pub(super) edits: Edits,
}

impl FileMembers {
    pub(super) fn new(me: ProposerId, listed: Members) -> Self {
        Self { me, edits: Edits::new(listed) }
    }

    /// Returns the change that the configuration file asks for, if any.
    pub(super) fn plan(&self, context: &Context<'_>, observed: &Observation) -> Option<FilePlan> {
        let epoch = context.proposer.formed()?;
        let file = context.proposer.file()?;
        let mut proposers = file.listed().with_role(Role::Proposer);
        let unlisted_leader = context.leader_node().filter(|leader| !proposers.contains(leader));
        proposers.remove(&self.me.node());
        let reports = observed.published(REPORT_KEY);
        let others = OtherNodes { proposers, reports, up: observed.alive.clone(), unlisted_leader };
        let seen = self.edits.pending(epoch, &others);
        file.plan(epoch, seen, &others, &observed.published(RECORD_KEY))
    }

    /// Publishes what this proposer's file lists. On the leader, also applies a change of that
    /// list, or hands over to a proposer whose file removes this leader.
    pub(super) fn run_round(
        &self,
        context: &mut Context<'_>,
        observed: &Observation,
        out: &mut Vec<Effect>,
    ) {
        let proposer = &*context.proposer;
        let Some(epoch) = proposer.formed().filter(|epoch| epoch.machines.is_none()) else {
            return;
        };
        let status = proposer.status(context.now);
        let plan = self.plan(context, observed);
        let is_removed = |leader: &Ballot| {
            plan.as_ref().is_some_and(|plan| plan.needs_successor_of(leader.proposer.node()))
        };
        let removed_leader = status.leader.filter(is_removed).map_or(0, Ballot::proposal_number);
        // A proposer without a file has nothing to report, but must still hand over if it leads.
        if let Some(file) = proposer.file() {
            let file =
                observed.listing_without_me.map_or(file, |listing| file.with_listing(listing));
            out.extend([
                Effect::Publish(REPORT_KEY, self.edits.report(epoch)),
                Effect::Publish(RECORD_KEY, file.report()),
                Effect::Publish(REMOVED_LEADER_KEY, removed_leader.to_string()),
            ]);
        }
        let Some(own_ballot) = status.leader.filter(|_| status.is_leader) else { return };
        hand_over_if_removed(context, observed, own_ballot, out);
        if let Some(plan) = plan {
            let begun = plan.is_ready().then(|| context.proposer.follow_file(context.now, &plan));
            out.push(Effect::Event(Event::FileEdited { plan: Box::new(plan), begun }));
        }
    }
}

/// Hands over if another proposer's configuration file no longer lists this leader. A leader cannot
/// run with a file that removes it, so that proposer takes over and applies the file.
fn hand_over_if_removed(
    context: &mut Context<'_>,
    observed: &Observation,
    own_ballot: Ballot,
    out: &mut Vec<Effect>,
) {
    let own_number = own_ballot.proposal_number().to_string();
    for (node, removed_leader) in observed.published(REMOVED_LEADER_KEY) {
        if removed_leader == own_number
            && !planted(Bug::RemovedLeaderStays)
            && context.proposer.hand_over_for_edit(context.now, ProposerId(node)).is_ok()
        {
            return out.push(Effect::Event(Event::RemovedByFileOf(node)));
        }
    }
}
