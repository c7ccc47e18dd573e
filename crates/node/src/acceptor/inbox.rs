//! The queue of requests that wait for an acceptor's disk.

use std::sync::Arc;

use paxosd_core::paxos::acceptor::{Reply, Request};
use paxosd_core::paxos::message::ToAcceptor;
use paxosd_http::budget::{Budgets, MemoryBudget, OwnedPermit};
use tokio::sync::{mpsc, oneshot};

use super::idle::Idle;

/// Who waits for a reply.
#[derive(Debug)]
pub enum Caller {
    /// The node that asked, over its link.
    Peer,
    /// An HTTP handler.
    Http(oneshot::Sender<Reply>),
}

/// Requests that arrived together.
pub type Turn = Vec<(Caller, Request)>;

/// Turns that may wait for the disk.
const TURNS_WAITING_MAX: usize = 1024;

/// The queue of requests for an acceptor.
#[derive(Debug, Clone)]
pub struct AcceptorInbox {
    pub(super) turns: mpsc::Sender<(Turn, OwnedPermit)>,
    /// Each request holds a permit until the status covers it, so an unused budget means that the
    /// acceptor is idle.
    pub(super) budget: Arc<MemoryBudget>,
    pub(super) idle: Option<Idle>,
}

/// The queue is full, or the disk has failed. The offered requests are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overloaded;

impl AcceptorInbox {
    pub(super) fn new() -> (Self, mpsc::Receiver<(Turn, OwnedPermit)>) {
        let (turns, receiver) = mpsc::channel(TURNS_WAITING_MAX);
        let budget = Budgets::of_process().acceptor_queue.create();
        (Self { turns, budget, idle: None }, receiver)
    }

    /// Queues requests that arrived together.
    ///
    /// # Errors
    /// When the queue is full, or the disk has failed.
    pub fn offer(&self, turn: Turn) -> Result<(), Overloaded> {
        let idle = self.idle.as_ref().filter(|_| self.is_idle());
        if idle.is_some_and(|idle| idle.answers(&turn)) {
            return Ok(());
        }
        let permit = self.budget.try_take_owned(turn_bytes(&turn)).ok_or(Overloaded)?;
        self.turns.try_send((turn, permit)).map_err(|_| Overloaded)
    }

    /// Whether the status covers all requests so far. A thread that fails drops its permits too,
    /// but only after it has closed the queue.
    pub(super) fn is_idle(&self) -> bool {
        self.budget.used_bytes() == 0 && !self.turns.is_closed()
    }
}

pub(super) fn turn_bytes(turn: &Turn) -> usize {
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
