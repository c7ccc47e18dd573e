//! Tells the acceptors and proposers how far a learner has got.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Effect, Learner, Outbound, StateMachine, ToAcceptor, ToProposer, ask};
use crate::types::{
    Ballot, Bug, FormatVersion, Instant, LearnerId, ProposerId, Role, Slot, planted,
};

/// After this many reports without progress, tell the acceptors and proposers again.
const REPORTS_A_REPEAT: u32 = 10;

/// What the learner has reported, and what it still owes.
#[derive(Debug)]
pub(super) struct Reports {
    due_at: Instant,
    until_repeat: u32,
    /// The durable slot that the acceptors were told.
    slot: Slot,
    /// The delivered slot that the proposers were told, and the leader at that time.
    told: Option<(Slot, Option<Ballot>)>,
    /// The requests of leaders to say when a slot is on disk: nonce, slot and leaving learners.
    awaited: BTreeMap<ProposerId, (u64, Slot, BTreeSet<LearnerId>)>,
}

impl Reports {
    pub(super) fn new(now: Instant) -> Self {
        let (until_repeat, awaited) = (REPORTS_A_REPEAT, BTreeMap::new());
        Self { due_at: now, until_repeat, slot: Slot::ZERO, told: None, awaited }
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.due_at
    }

    pub(super) const fn slot(&self) -> Slot {
        self.slot
    }

    /// Whether a report is due. Then the next one is due after `period`.
    pub(super) fn begin_if_due(&mut self, now: Instant, period: Duration) -> bool {
        let is_due = now >= self.due_at;
        if is_due {
            self.due_at = now + period;
        }
        is_due
    }

    /// The next report is due no later than `at`.
    pub(super) fn hasten(&mut self, at: Instant) {
        self.due_at = self.due_at.min(at);
    }

    /// The next report is sent even without progress.
    pub(super) const fn repeat_next(&mut self) {
        self.until_repeat = 1;
    }

    pub(super) fn await_stored(
        &mut self,
        leader: ProposerId,
        nonce: u64,
        slot: Slot,
        leaving: BTreeSet<LearnerId>,
    ) {
        self.awaited.insert(leader, (nonce, slot, leaving));
    }

    /// There may be a proposer that has heard nothing yet.
    pub(super) const fn on_peers(&mut self) {
        self.told = None;
    }

    /// What was told or asked in the last epoch does not count in this one.
    pub(super) fn on_epoch(&mut self) {
        self.awaited.clear();
        (self.slot, self.told) = (Slot::ZERO, None);
    }
}

impl Learner {
    /// The last slot with which this learner could restart, in a state that nobody doubts.
    fn safe_slot(&self) -> Slot {
        let is_at_risk = self.repairs.condition().is_at_risk && !planted(Bug::DurableWhileDamaged);
        if is_at_risk || self.audit.is_disputed() { Slot::ZERO } else { self.durable }
    }

    /// Tells the leaders that asked for it that a slot is on disk.
    pub(super) fn report_stored(&mut self, out: &mut Vec<Effect>) {
        let (learner, durable) = (self.config.me, self.safe_slot());
        self.reports.awaited.retain(|&proposer, &mut (nonce, slot, ref leaving)| {
            let is_stored = slot <= durable && !leaving.iter().any(|it| self.repairs.needs(*it));
            if is_stored {
                let stored = ToProposer::Stored { learner, nonce };
                out.push(Effect::Send(Outbound::Proposer(proposer, stored)));
            }
            !is_stored
        });
    }

    pub(super) fn durable_report(&self) -> ToAcceptor {
        ToAcceptor::Durable {
            learner: self.config.me,
            storage: self.config.storage,
            slot: if planted(Bug::ReportUndurable) {
                self.delivered_slot()
            } else {
                self.safe_slot()
            },
            format: self.format(),
        }
    }

    pub(super) fn delivered_report(&self) -> ToProposer {
        let (learner, slot) = (self.config.me, self.delivered_slot());
        let quota = self.log.as_ref().and_then(|log| log.store().quota());
        let file = self.log.as_ref().and_then(StateMachine::file);
        ToProposer::Delivered { learner, slot, format: Some(self.format()), quota, file }
    }

    /// How many learners have a lower id.
    #[doc(hidden)]
    #[must_use]
    pub fn place(&self) -> usize {
        self.learners.range(..self.config.me).count()
    }

    /// The format version in force.
    pub(super) fn format(&self) -> FormatVersion {
        self.log.as_ref().map_or(FormatVersion::FIRST, StateMachine::format)
    }

    /// Tells the acceptors what is on disk, and the proposers what is delivered. Before the epoch
    /// is known, asks for it instead.
    pub(super) fn report(&mut self, out: &mut Vec<Effect>) {
        if self.membership.is_none() {
            let acceptors = self.acceptors_to_ask();
            let acceptors = acceptors.iter().map(|it| (Role::Acceptor, it.node()));
            // They may know acceptors that neither the configuration nor gossip names.
            let learners = self.learners.iter().map(|it| (Role::Learner, it.node()));
            out.extend(
                acceptors.chain(learners).filter_map(|(role, it)| ask(role, it)).map(Effect::Send),
            );
            return;
        }
        // Repeat the report sometimes, even without progress. An acceptor whose journal has grown
        // may then be able to trim it.
        self.reports.until_repeat = self.reports.until_repeat.saturating_sub(1);
        let is_due = self.safe_slot() != self.reports.slot || self.reports.until_repeat == 0;
        if is_due {
            self.reports.slot = self.safe_slot();
            self.reports.until_repeat = REPORTS_A_REPEAT;
            for acceptor in self.acceptors() {
                out.push(Effect::Send(Outbound::Acceptor(acceptor, self.durable_report())));
            }
        }
        let news = (self.delivered_slot(), self.leader);
        if self.reports.told.replace(news) == Some(news) && !is_due {
            return;
        }
        for &proposer in &self.proposers {
            out.push(Effect::Send(Outbound::Proposer(proposer, self.delivered_report())));
        }
    }
}
