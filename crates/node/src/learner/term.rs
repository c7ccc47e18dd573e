//! Announces the current term, the count of leaders that etcd's API reports, to the client nodes.

use paxosd_core::paxos::message::{Outbound, ToGateway};
use paxosd_core::paxos::state_machine::{StateMachine, Term};
use paxosd_core::paxos::terms::KnownTerms;
use paxosd_core::types::{Instant, LearnerId, Role};

use super::Task;

impl Task {
    /// Sends the current term, which etcd's API reports in each response, to all client nodes if an
    /// announcement is due. Call this before sending replies, so that a client node learns the term
    /// first.
    pub(super) fn announce_term(&mut self, now: Instant) {
        let term = self.learner.log().map_or(Term::FIRST, StateMachine::term);
        if !self.term_announcer.announces(now, term) {
            return;
        }
        let learner = LearnerId(self.shared.me.id);
        let peers = &self.shared.peers;
        let message = ToGateway::Pages { learner, pages: vec![KnownTerms::announcement(term)] };
        let clients: Vec<_> = peers.known().with_role(Role::Client).map(|it| it.id).collect();
        let sends = clients.into_iter().map(|to| Outbound::Gateway(to, message.clone()));
        peers.send_now(self.learner.epoch(), sends.collect());
    }
}
