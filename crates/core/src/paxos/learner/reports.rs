//! Tells the acceptors and proposers how far a learner has got.

use super::{Effect, Learner, Outbound, StateMachine, ToAcceptor, ToProposer, ask};
use crate::types::{Bug, FormatVersion, Role, Slot, planted};

/// After this many reports without progress, tell the acceptors and proposers again.
pub(super) const REPORTS_A_REPEAT: u32 = 10;

impl Learner {
    /// The last slot with which this learner could restart, in a state that nobody doubts.
    fn safe_slot(&self) -> Slot {
        let is_at_risk = self.mending.condition.is_at_risk && !planted(Bug::DurableWhileDamaged);
        if is_at_risk || self.audit.is_disputed() { Slot::ZERO } else { self.durable }
    }

    /// Tells the leaders that asked for it that a slot is on disk.
    pub(super) fn report_stored(&mut self, out: &mut Vec<Effect>) {
        let (learner, durable) = (self.config.me, self.safe_slot());
        self.awaited.retain(|&proposer, &mut (nonce, slot, ref leaving)| {
            let is_stored = slot <= durable && !leaving.iter().any(|it| self.mending.needs(*it));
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
        self.reports_until_repeat = self.reports_until_repeat.saturating_sub(1);
        let is_due = self.safe_slot() != self.reported || self.reports_until_repeat == 0;
        if is_due {
            self.reported = self.safe_slot();
            self.reports_until_repeat = REPORTS_A_REPEAT;
            for acceptor in self.acceptors() {
                out.push(Effect::Send(Outbound::Acceptor(acceptor, self.durable_report())));
            }
        }
        let news = (self.delivered_slot(), self.leader);
        if self.told.replace(news) == Some(news) && !is_due {
            return;
        }
        for &proposer in &self.proposers {
            out.push(Effect::Send(Outbound::Proposer(proposer, self.delivered_report())));
        }
    }
}
