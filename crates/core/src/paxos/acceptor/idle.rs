//! A fast path for `HighestVote`, the request with which a learner begins a linearizable read.
//!
//! The I/O layer copies the acceptor's state into an [`IdleAcceptor`] after each journal sync.
//! While no other request waits, the acceptor would reply from exactly that state. So the I/O layer
//! can reply from the copy, without waking the journal's thread.

use super::{Acceptor, Reply, Request, Standing};
use crate::paxos::message::ToAcceptor;
use crate::types::planted::{Bug, planted};
use crate::types::{EpochId, Slot};

/// The part of an acceptor's state that linearizable reads need. The default value replies to no
/// request.
#[derive(Debug, Clone, Copy, Default)]
pub struct IdleAcceptor {
    /// The epoch in which the acceptor votes, if any. `None` while it waits for the learners.
    voting_epoch: Option<EpochId>,
    /// The highest slot that the acceptor has voted in, or knows to be chosen.
    highest_vote: Slot,
}

impl IdleAcceptor {
    /// Copies the state of `acceptor`. Call this after a journal sync, and before the replies that
    /// waited for that sync are sent. Otherwise a read could miss a write that is already
    /// confirmed.
    #[must_use]
    pub fn of(acceptor: &Acceptor) -> Self {
        let voting_epoch = match acceptor.standing() {
            Standing::Member(epoch) => (!acceptor.awaits_learners()).then_some(epoch),
            Standing::Unformed | Standing::Stranger(_) | Standing::Outdated(_) => None,
        };
        Self { voting_epoch, highest_vote: acceptor.slot_for_reads() }
    }

    /// Returns the reply to `request` from the copied state. The reply belongs to the epoch of the
    /// request. Returns `None` if the acceptor itself must handle the request.
    #[must_use]
    pub fn answer(&self, request: &Request) -> Option<Reply> {
        let ToAcceptor::HighestVote { nonce } = request.message else { return None };
        let is_voting = self.voting_epoch == Some(request.epoch?) || planted(Bug::IdleInAnyEpoch);
        is_voting.then_some(Reply::HighestVote { nonce, slot: self.highest_vote })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::acceptor::AcceptorConfig;
    use crate::paxos::fixture::*;
    use crate::types::StorageId;

    #[test]
    fn a_member_replies_only_to_highest_vote_requests_of_its_epoch() {
        let mut member = formed_with(directory(4));
        let (ballot, first_unchosen, batch) = (ballot(5, 1), slot(1), batch("a"));
        let accept =
            ToAcceptor::Accept { ballot, slot: slot(3), first_unchosen, learner: None, batch };
        send(&mut member, accept);
        let idle = IdleAcceptor::of(&member);

        assert_eq!(
            idle.answer(&highest_vote_request()),
            Some(Reply::HighestVote { nonce: 3, slot: slot(3) })
        );
        for epoch in [None, Some(successor(&epoch(), &ACCEPTORS, 9).id())] {
            assert_eq!(idle.answer(&Request { epoch, ..highest_vote_request() }), None);
        }
        assert_eq!(idle.answer(&request_of(ToAcceptor::Fetch { from_slot: slot(1) })), None);
    }

    #[test]
    fn an_acceptor_that_does_not_vote_answers_nothing() {
        let wiped = formed_with(empty_directory(4));
        let mut nodes_told_of_old_copy = formed_with(directory(4));
        send(
            &mut nodes_told_of_old_copy,
            ToAcceptor::Remembered { ballot: ballot(5, 1), slot: slot(1) },
        );
        for acceptor in [wiped, nodes_told_of_old_copy] {
            assert_eq!(IdleAcceptor::of(&acceptor).answer(&highest_vote_request()), None);
        }
        assert_eq!(IdleAcceptor::default().answer(&highest_vote_request()), None);
    }

    fn formed_with(storage: StorageId) -> Acceptor {
        let mut formed = Acceptor::new(AcceptorConfig {
            me: acceptor(4),
            cluster: CLUSTER.to_owned(),
            storage,
            page_bytes: 100,
            accept_window_slots: 10,
            trim_slots: 1,
            asks_to_vote: false,
        });
        send(&mut formed, ToAcceptor::Form { epoch: epoch() });
        formed
    }

    fn send(acceptor: &mut Acceptor, message: ToAcceptor) {
        drop(acceptor.step(&request_of(message)));
    }

    fn highest_vote_request() -> Request {
        request_of(ToAcceptor::HighestVote { nonce: 3 })
    }

    fn request_of(message: ToAcceptor) -> Request {
        Request { from: node(7), epoch: Some(epoch().id()), message }
    }
}
