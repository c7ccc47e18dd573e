//! Finds the epoch of a learner, tells it to other nodes, and enters a later one.

use std::collections::BTreeSet;

use crate::paxos::epochs;
use crate::paxos::learner::{Effect, Event, HighWaterMarks, Learner, StateMachine, Votes};
use crate::paxos::message::{Identity, Outbound, ToLearner, ToProposer};
use crate::types::{
    AcceptorId, Bug, Epoch, Instant, LearnerId, Membership, NodeId, ProposerId, Role, planted,
};

impl Learner {
    pub(crate) fn on_identity(&mut self, now: Instant, identity: Identity, out: &mut Vec<Effect>) {
        if let Some(membership) = &self.membership {
            if identity.epoch.as_ref() == Some(membership.epoch()) {
                // It may have joined with an old copy of its directory.
                out.extend(self.high_water.remind(identity.acceptor).map(Effect::Send));
            }
            self.on_epoch(now, identity.epoch.filter(|_| identity.active), out);
            return;
        }
        let Some(found) = self.joining.hear(identity, &self.config.cluster) else { return };
        if self.joining.is_restored_unlike(found.epoch(), self.has_caught_up()) {
            // It was restored into a cluster that exists already, or that has another beginning.
            if !std::mem::replace(&mut self.diverged, true) {
                out.push(Effect::Event(Event::RestoredUnlike { learner: self.config.me }));
                out.push(Effect::Foreign);
            }
            return;
        }
        self.joining.on_joined();
        self.log.get_or_insert_with(|| StateMachine::new(found.epoch().limits));
        self.enter(found, out);
        self.report(out);
    }

    /// Another node has named the epoch that it is in.
    pub(crate) fn on_epoch(&mut self, now: Instant, epoch: Option<Epoch>, out: &mut Vec<Effect>) {
        let Some(epoch) = epoch else { return };
        let Some(membership) = &self.membership else {
            self.joining.hint(&epoch);
            return;
        };
        if membership.precedes(&epoch)
            && let Ok(next) = Membership::new(epoch)
        {
            self.enter(next, out);
            self.start_round(now, out);
            self.reports.hasten(now);
        }
    }

    pub(crate) fn on_ask_epoch(&self, from: NodeId, out: &mut Vec<Effect>) {
        let epoch = self.formed().cloned();
        let is_acceptor = self.acceptors.contains(&AcceptorId(from))
            || epoch.as_ref().is_some_and(|it| it.acceptors.contains_key(&AcceptorId(from)));
        if is_acceptor {
            let told = epoch.and_then(|it| epochs::tell(Role::Acceptor, from, &it));
            let told = told.into_iter().flat_map(|it| self.high_water.with_reminder(it));
            out.extend(told.map(Effect::Send));
            return;
        }
        let epoch = epoch.or_else(|| self.joining.restored().cloned());
        if epoch.is_none() && self.repairs.condition().has_aside {
            // It had data. Without its answer, no empty cluster is formed.
            return;
        }
        out.push(Effect::Send(if self.learners.contains(&LearnerId(from)) {
            Outbound::Learner(LearnerId(from), ToLearner::Epoch(epoch))
        } else if epoch.is_none() && self.joining.only_joins() {
            // An older proposer does not get this, and waits too.
            Outbound::Proposer(ProposerId(from), ToProposer::Joins)
        } else {
            Outbound::Proposer(ProposerId(from), ToProposer::Epoch(epoch))
        }));
    }

    /// Counts by another epoch from now on. Votes that were not counted yet do not count in it, and
    /// everything through its seal comes from the other learners.
    pub(crate) fn enter(&mut self, next: Membership, out: &mut Vec<Effect>) {
        let is_later = self.epoch().is_none_or(|epoch| epoch.number < next.id().number);
        assert!(is_later, "a learner only enters a later epoch");
        out.push(Effect::Event(Event::EpochKnown { epoch: next.id() }));
        out.push(Effect::Epoch(next.epoch().clone()));
        if !planted(Bug::KeepUncountedVotes) {
            self.votes = Votes::default();
        }
        self.catch_up.on_epoch(next.epoch().seal());
        self.reads.restart();
        self.reports.on_epoch();
        self.high_water = HighWaterMarks::default();
        self.membership = Some(next);
    }

    /// The acceptors that may know the epoch.
    pub(crate) fn acceptors_to_ask(&self) -> BTreeSet<AcceptorId> {
        let known = self.config.acceptors.iter().chain(&self.acceptors);
        known.chain(self.joining.hinted()).copied().collect()
    }

    /// Whether this learner must not pass on its restored backup yet. With a copy, the others could
    /// change the members. After a crash, it could not tell that their cluster began with it.
    pub(crate) fn withholds_backup(&self) -> bool {
        self.repairs.condition().awaits_epoch && !planted(Bug::ShareBackupEarly)
    }
}
