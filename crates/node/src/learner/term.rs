//! Announces the term to the client nodes.

use std::time::Duration;

use paxosd_core::paxos::message::{Outbound, ToGateway};
use paxosd_core::paxos::state_machine::{StateMachine, Term};
use paxosd_core::reads::KnownTerms;
use paxosd_core::types::{Instant, LearnerId, Role};

use super::Task;

/// A full queue may drop an announcement, so it is repeated after this time.
const REPEAT: Duration = Duration::from_secs(20);

impl Task {
    /// Call this before the answers of a turn are sent, so that none overtakes its term.
    pub(super) fn announce_term(&mut self, now: Instant) {
        let term = self.learner.log().map_or(Term::FIRST, StateMachine::term);
        let is_known = |(told, until)| told == term && now < until;
        if term == Term::FIRST || self.announced.is_some_and(is_known) {
            return;
        }
        self.announced = Some((term, now + REPEAT));
        let (learner, peers) = (LearnerId(self.shared.me.id), &self.shared.peers);
        let message = ToGateway::Pages { learner, pages: vec![KnownTerms::announcement(term)] };
        let clients: Vec<_> = peers.known().with_role(Role::Client).map(|it| it.id).collect();
        let sends = clients.into_iter().map(|to| Outbound::Gateway(to, message.clone()));
        peers.send_now(self.learner.epoch(), sends.collect());
    }
}
