//! Limits the memory for answers that slow callers have not read yet.

use std::sync::Arc;

use bytes::Bytes;
use paxosd_http::budget::{Budgets, MemoryBudget, OwnedPermit, hold};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The longest piece of an answer.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// The shortest piece, except for the last one of an answer. Each piece from the disk reads a whole
/// batch of the log again.
const PIECE_BYTES_MIN: usize = 64 << 10;

/// A piece takes the free memory divided by this, so that hundreds of slow callers still leave some
/// for the next one.
const PARTS: usize = 64;

/// The budget that all readers of a learner share for the pieces of long answers.
#[derive(Debug, Clone)]
pub struct PieceBudget(Arc<MemoryBudget>);

/// One reader. It has one piece at a time: the next is made when the socket has taken the last.
#[derive(Debug)]
pub struct Caller {
    budget: Arc<MemoryBudget>,
    turn: Arc<Semaphore>,
}

/// The right to make one piece, and the memory for it.
#[derive(Debug)]
pub(super) struct Share {
    _turn: OwnedSemaphorePermit,
    /// `None` for a short piece: one for each connection is little.
    permit: Option<OwnedPermit>,
}

impl Default for PieceBudget {
    fn default() -> Self {
        Self(Budgets::of_process().response_pieces.create())
    }
}

impl PieceBudget {
    /// A new reader.
    #[must_use]
    pub fn caller(&self) -> Caller {
        Caller { budget: self.0.clone(), turn: Arc::new(Semaphore::new(1)) }
    }
}

impl Caller {
    /// Waits until the last piece is taken.
    pub(super) async fn turn(&self) -> Share {
        let turn = self.turn.clone().acquire_owned().await;
        Share { _turn: turn.expect("it is never closed"), permit: None }
    }

    /// Waits for the memory of a long piece, after earlier waiters.
    pub(super) async fn reserve(&self, share: Share) -> Share {
        let bytes = (self.budget.free_bytes() / PARTS).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
        Share { permit: Some(self.budget.take_owned(bytes).await), ..share }
    }
}

impl Share {
    /// Bytes of the piece.
    pub(super) fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, OwnedPermit::bytes)
    }

    /// The piece, which keeps its permit until the socket has taken it.
    pub(super) fn hold(mut self, mut text: Vec<u8>) -> Bytes {
        text.shrink_to_fit();
        if let Some(permit) = &mut self.permit {
            permit.shrink_to(text.len());
        }
        hold(Bytes::from(text), self)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::Poll;

    use super::*;

    /// What `future` gives, if it does now.
    async fn now<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
        // Otherwise tokio makes a task yield after it has been busy for long.
        let mut future = tokio::task::unconstrained(future);
        std::future::poll_fn(|cx| {
            Poll::Ready(match Pin::new(&mut future).poll(cx) {
                Poll::Ready(output) => Some(output),
                Poll::Pending => None,
            })
        })
        .await
    }

    /// The next piece of `caller`, if there is memory for it now.
    async fn piece(caller: &Caller) -> Option<Bytes> {
        let share = now(pin!(async { caller.reserve(caller.turn().await).await })).await?;
        let text = vec![b'x'; share.bytes()];
        Some(share.hold(text))
    }

    #[tokio::test]
    async fn slow_callers_leave_memory_for_others() {
        let budget = PieceBudget::default();
        let callers: Vec<Caller> = (0..200).map(|_| budget.caller()).collect();
        let mut held = Vec::new();
        for caller in &callers {
            held.push(piece(caller).await.expect("one more fits"));
            assert!(piece(caller).await.is_none(), "it has not taken its last piece");
        }
        assert_eq!(held[0].len(), PIECE_BYTES_MAX);
        assert!(held.iter().map(Bytes::len).sum::<usize>() <= budget.0.bytes_max());
        drop(held);
        assert_eq!(budget.0.used_bytes(), 0);
    }

    #[tokio::test]
    async fn a_caller_waits_until_another_one_frees_memory() {
        let budget = PieceBudget::default();
        let mut held = Vec::new();
        while let Some(piece) = piece(&budget.caller()).await {
            held.push(piece);
        }
        assert!(held.iter().map(Bytes::len).sum::<usize>() <= budget.0.bytes_max());
        let late = budget.caller();
        let mut waiting = pin!(async { late.reserve(late.turn().await).await });
        assert!(now(waiting.as_mut()).await.is_none());
        drop(held.pop());
        assert_eq!(waiting.await.bytes(), PIECE_BYTES_MIN);
    }
}
