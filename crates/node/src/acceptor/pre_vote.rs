//! The task of an acceptor's pre-vote responder. It replies at once to heartbeats and to queries
//! about the leader, even while the disk is slow.

use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::message::{Outbound, ToPreVoteResponder, ToProposer};
use paxosd_core::paxos::pre_vote::PreVoteResponder;
use paxosd_core::types::{AcceptorId, Membership};
use tokio::sync::{mpsc, watch};

use super::AcceptorStatus;
use crate::Shared;
use crate::inbox::{Input, Received};

/// The task that replies to heartbeats and to queries about the leader for an acceptor. It never
/// waits for the disk.
pub(super) struct PreVoteTask {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// The id of this acceptor.
    me: AcceptorId,
    /// The acceptor's state, as its thread last published it.
    status: watch::Receiver<AcceptorStatus>,
    /// The state machine that decides how to reply to heartbeats and to queries about the leader.
    responder: PreVoteResponder,
}

impl PreVoteTask {
    pub(super) fn new(
        shared: Arc<Shared>,
        me: AcceptorId,
        status: watch::Receiver<AcceptorStatus>,
    ) -> Self {
        let timeout = Duration::from_millis(shared.config().election.timeout_ms);
        let responder = PreVoteResponder::new(shared.clock.now(), timeout);
        Self { shared, me, status, responder }
    }

    /// Replies to the messages in `inbox`, and follows changes of the election timeout, until the
    /// node stops.
    pub(super) async fn run(mut self, mut inbox: mpsc::Receiver<Input<ToPreVoteResponder, ()>>) {
        let _guard = self.shared.failed.on_panic("witness");
        let shutdown = self.shared.stop.clone();
        let mut config = self.shared.config_changes();
        loop {
            let input = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                Ok(()) = config.changed() => {
                    let timeout = config.borrow_and_update().election.timeout_ms;
                    let timeout = Duration::from_millis(timeout);
                    self.responder.set_timeout(self.shared.clock.now(), timeout);
                    continue;
                }
                Some(input) = inbox.recv() => input,
                else => return,
            };
            match input {
                Input::Messages(messages) => {
                    for message in messages {
                        self.on_message(&message);
                    }
                }
                Input::LinkDown(node) => self.responder.on_link_down(node),
                Input::LinkUp(_) | Input::Call(()) => {}
            }
        }
    }

    fn on_message(&mut self, received: &Received<ToPreVoteResponder>) {
        let now = self.shared.clock.now();
        let status = self.status.borrow();
        let epoch = status.pre_vote_state.membership.as_ref().map(Membership::id);
        let reply = self.responder.answer(
            now,
            (self.me, &status.pre_vote_state),
            (received.from, received.epoch),
            &received.message,
        );
        drop(status);
        if let Some(reply) = reply {
            if let Outbound::Proposer(_, ToProposer::HeartbeatAck { ballot, .. }) = &reply {
                self.shared.see_leader(*ballot);
            }
            self.shared.send(epoch, reply);
        }
    }
}
