//! Reports an idle acceptor's highest vote to learners, without waking the acceptor's thread.

use std::sync::{Arc, Weak};

use paxosd_core::types::AcceptorId;
use tokio::sync::watch;

use super::{AcceptorStatus, Caller, Turn};
use crate::Shared;

/// Replies to requests for the highest vote on behalf of the acceptor's thread, while no request is
/// queued. The published status then includes every vote, so a linearizable read can rely on it.
#[derive(Debug, Clone)]
pub(super) struct IdleResponder {
    /// The state that all tasks of this node share.
    shared: Weak<Shared>,
    /// The acceptor's state, as its thread last published it.
    status: watch::Receiver<AcceptorStatus>,
}

impl IdleResponder {
    pub(super) fn new(shared: &Arc<Shared>, status: watch::Receiver<AcceptorStatus>) -> Self {
        Self { shared: Arc::downgrade(shared), status }
    }

    /// Replies to the requests in `turn` if they consist of a single request for the highest vote.
    /// Returns whether it replied.
    pub(super) fn try_reply(&self, turn: &Turn) -> bool {
        let [(Caller::Peer, request)] = &turn[..] else { return false };
        let Some(reply) = self.status.borrow().idle_reply_state.answer(request) else {
            return false;
        };
        let Some(shared) = self.shared.upgrade() else { return false };
        let role = shared.peers.known().0.get(&request.from).map(|peer| peer.role);
        let outbound =
            role.and_then(|role| reply.to_sender(AcceptorId(shared.me.id), request.from, role));
        shared.send_now(request.epoch, outbound.into_iter().collect());
        true
    }
}
