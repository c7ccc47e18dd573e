//! Limits the memory of responses that slow callers have not read yet.

use std::sync::Arc;

use bytes::Bytes;
use paxosd_http::budget::{Budgets, MemoryBudget, OwnedPermit, hold};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum size of one piece. A long response is produced and sent in pieces.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// The minimum size of one piece of a long response, except for the last piece. Smaller pieces
/// would be wasteful, because each piece from disk reads an entire batch of the log again.
const PIECE_BYTES_MIN: usize = 64 << 10;

/// Each piece of a response may use the budget's free memory divided by this number, so that
/// hundreds of slow callers still leave memory for the next caller.
const FREE_MEMORY_DIVISOR: usize = 64;

/// The memory budget for the unsent pieces of long responses. All readers of a learner share it.
#[derive(Debug, Clone)]
pub struct PieceBudget(Arc<MemoryBudget>);

/// The flow control for one reader of a long response. The next piece of the response is produced
/// only after the socket has taken the previous piece.
#[derive(Debug)]
pub struct Caller {
    /// The memory for unsent pieces of responses, shared with all other readers of the learner.
    budget: Arc<MemoryBudget>,
    /// A semaphore with one permit, which is held until the current piece is sent or dropped.
    one_piece_at_a_time: Arc<Semaphore>,
}

/// The permission to produce the next piece of a response, and the memory for that piece.
#[derive(Debug)]
pub(super) struct PiecePermit {
    /// Keeps the reader from producing another piece while this one is unsent.
    _one_piece_permit: OwnedSemaphorePermit,
    /// The memory reserved for this piece of the response. Nothing is reserved for a short piece,
    /// because one short piece per connection is negligible.
    permit: Option<OwnedPermit>,
}

impl Default for PieceBudget {
    fn default() -> Self {
        Self(Budgets::of_process().response_pieces.create())
    }
}

impl PieceBudget {
    /// Creates the flow control for one reader of a long response. The reader's pieces take their
    /// memory from this budget.
    #[must_use]
    pub fn caller(&self) -> Caller {
        Caller { budget: self.0.clone(), one_piece_at_a_time: Arc::new(Semaphore::new(1)) }
    }
}

impl Caller {
    /// Waits until the previous piece of this reader's response has been sent or dropped.
    pub(super) async fn wait_for_previous_piece(&self) -> PiecePermit {
        let piece_slot = self.one_piece_at_a_time.clone().acquire_owned().await;
        PiecePermit { _one_piece_permit: piece_slot.expect("it is never closed"), permit: None }
    }

    /// Reserves the memory for a large piece of the response, and adds it to the permit `share`. If
    /// no memory is free, waits behind earlier readers.
    pub(super) async fn reserve_piece_memory(&self, share: PiecePermit) -> PiecePermit {
        let bytes = (self.budget.free_bytes() / FREE_MEMORY_DIVISOR)
            .clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
        PiecePermit { permit: Some(self.budget.take_owned(bytes).await), ..share }
    }
}

impl PiecePermit {
    /// Returns the number of bytes reserved for the piece.
    pub(super) fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, OwnedPermit::bytes)
    }

    /// Turns `text` into a buffer that holds this permit until the socket has taken the bytes.
    pub(super) fn attach_to_piece(mut self, mut text: Vec<u8>) -> Bytes {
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

    /// Polls `future` once, and returns its output if it is ready.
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
        let share = now(pin!(async {
            caller.reserve_piece_memory(caller.wait_for_previous_piece().await).await
        }))
        .await?;
        let text = vec![b'x'; share.bytes()];
        Some(share.attach_to_piece(text))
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
        let mut waiting =
            pin!(async { late.reserve_piece_memory(late.wait_for_previous_piece().await).await });
        assert!(now(waiting.as_mut()).await.is_none());
        drop(held.pop());
        assert_eq!(waiting.await.bytes(), PIECE_BYTES_MIN);
    }
}
