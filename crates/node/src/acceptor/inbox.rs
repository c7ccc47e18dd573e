//! The queue of requests that wait for an acceptor's disk.

use std::sync::Arc;

use paxosd_core::paxos::acceptor::{Reply, Request};
use paxosd_core::paxos::message::ToAcceptor;
use paxosd_http::budget::{Budgets, MemoryBudget, OwnedPermit};
use tokio::sync::{mpsc, oneshot};

use super::idle::IdleResponder;

/// Where the reply to a request must go.
#[derive(Debug)]
pub enum Caller {
    /// To the node that sent the request, over its link.
    Peer,
    /// To an HTTP handler in this process.
    Http(oneshot::Sender<Reply>),
}

/// A group of requests that the acceptor's thread handles together, with one sync of the journal.
pub type Turn = Vec<(Caller, Request)>;

/// The maximum number of request groups that may wait for the acceptor's thread.
const QUEUED_REQUEST_GROUPS_MAX: usize = 1024;

/// The queue of requests for an acceptor.
#[derive(Debug, Clone)]
pub struct AcceptorInbox {
    /// Passes groups of requests to the acceptor's thread, each with the permit for its memory.
    pub(super) request_queue: mpsc::Sender<(Turn, OwnedPermit)>,
    /// Limits the memory of queued requests. A request holds its permit until the acceptor has
    /// handled it and published the new status. So an unused budget means that the acceptor is
    /// idle.
    pub(super) budget: Arc<MemoryBudget>,
    /// Replies to requests for the highest vote while the acceptor is idle, without waking its
    /// thread.
    pub(super) idle_responder: Option<IdleResponder>,
}

/// The error for requests that were dropped because the acceptor's queue is full, or its disk has
/// failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overloaded;

impl AcceptorInbox {
    pub(super) fn new() -> (Self, mpsc::Receiver<(Turn, OwnedPermit)>) {
        let (turns, receiver) = mpsc::channel(QUEUED_REQUEST_GROUPS_MAX);
        let budget = Budgets::of_process().acceptor_queue.create();
        (Self { request_queue: turns, budget, idle_responder: None }, receiver)
    }

    /// Queues requests that arrived together.
    ///
    /// # Errors
    /// When the queue is full, or the disk has failed.
    pub fn offer(&self, turn: Turn) -> Result<(), Overloaded> {
        let idle = self.idle_responder.as_ref().filter(|_| self.is_idle());
        if idle.is_some_and(|idle| idle.try_reply(&turn)) {
            return Ok(());
        }
        let permit = self.budget.try_take_owned(request_memory_bytes(&turn)).ok_or(Overloaded)?;
        self.request_queue.try_send((turn, permit)).map_err(|_| Overloaded)
    }

    /// Returns whether the acceptor has handled all requests so far, and has published the
    /// resulting status.
    ///
    /// A failed acceptor never looks idle: its thread drops the permits too, but only after it has
    /// closed the queue.
    pub(super) fn is_idle(&self) -> bool {
        self.budget.used_bytes() == 0 && !self.request_queue.is_closed()
    }
}

/// Estimates the memory, in bytes, that the requests in `turn` occupy.
pub(super) fn request_memory_bytes(turn: &Turn) -> usize {
    turn.iter()
        .map(|(_, request)| match &request.message {
            ToAcceptor::Accept { batch, .. } => batch.len() + 64,
            ToAcceptor::Identify { .. }
            | ToAcceptor::Form { .. }
            | ToAcceptor::Begun { .. }
            | ToAcceptor::Prepare { .. }
            | ToAcceptor::HighestVote { .. }
            | ToAcceptor::Fetch { .. }
            | ToAcceptor::Remembered { .. }
            | ToAcceptor::Durable { .. } => 64,
        })
        .sum()
}
