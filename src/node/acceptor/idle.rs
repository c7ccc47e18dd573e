//! Reports an idle acceptor's highest vote to learners, without waking the acceptor's thread.
//!
//! The thread publishes its state after each sync. While it has nothing to do, that state is the
//! one from which it would answer itself.

use std::sync::{Arc, Weak};

use tokio::sync::watch;

use super::{AcceptorState, AcceptorStatus, Caller, Turn};
use crate::node::Shared;
use crate::paxos::acceptor::{Reply, Request};
use crate::paxos::message::ToAcceptor;
use crate::types::AcceptorId;

/// Stands in for the thread while no request waits for it.
#[derive(Debug, Clone)]
pub(super) struct Idle {
    shared: Weak<Shared>,
    status: watch::Receiver<AcceptorStatus>,
}

impl Idle {
    pub(super) fn new(shared: &Arc<Shared>, status: watch::Receiver<AcceptorStatus>) -> Self {
        Self { shared: Arc::downgrade(shared), status }
    }

    /// Answers `turn`, if it only asks for the highest vote. Returns whether it did.
    pub(super) fn answers(&self, turn: &Turn) -> bool {
        let [(Caller::Peer, request)] = &turn[..] else { return false };
        let Some(reply) = reply(&self.status.borrow(), request) else { return false };
        let Some(shared) = self.shared.upgrade() else { return false };
        let role = shared.peers.known().0.get(&request.from).map(|peer| peer.role);
        let answer =
            role.and_then(|role| reply.to_sender(AcceptorId(shared.me.id), request.from, role));
        shared.send_now(request.epoch, answer.into_iter().collect());
        true
    }
}

fn reply(status: &AcceptorStatus, request: &Request) -> Option<Reply> {
    let ToAcceptor::HighestVote { nonce } = request.message else { return None };
    let votes = status.state == AcceptorState::Voting(request.epoch?);
    votes.then_some(Reply::HighestVote { nonce, slot: status.highest_vote })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{EpochDigest, EpochId, NodeId, Slot};

    #[test]
    fn only_an_acceptor_that_votes_in_the_epoch_of_the_question_answers() {
        let epoch = |number| EpochId { founded: EpochDigest(7), number, digest: EpochDigest(8) };
        let message = ToAcceptor::HighestVote { nonce: 3 };
        let request = Request { from: NodeId::new(7).unwrap(), epoch: Some(epoch(2)), message };
        let slot = Slot::new(9);
        let ask = |state| {
            reply(
                &AcceptorStatus {
                    state,
                    highest_vote: slot,
                    ..AcceptorStatus::damaged(String::new())
                },
                &request,
            )
        };
        assert_eq!(
            ask(AcceptorState::Voting(epoch(2))),
            Some(Reply::HighestVote { nonce: 3, slot })
        );
        assert_eq!(ask(AcceptorState::Voting(epoch(1))), None);
        assert_eq!(ask(AcceptorState::Outdated(epoch(2))), None);
        assert_eq!(ask(AcceptorState::Stranger(epoch(2))), None);
    }
}
