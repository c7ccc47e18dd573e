//! Hedges a request: decides when to send it to which node.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::{Call, RawResponse};
use crate::{Client, Result};

/// How long to wait for a node before the request is also sent to the next node.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// Sends a request to each node at most once. A hanging node cannot be told from a slow one, so the
/// next node is tried as soon as an attempt fails or takes too long. Slow attempts stay in flight.
#[derive(Debug)]
#[must_use]
pub struct HedgedAttempts<'c> {
    client: &'c Client,
    /// The nodes that have not been tried yet.
    untried_nodes: VecDeque<usize>,
    /// The running attempts. Each yields the index of its node, and its result.
    in_flight: FuturesUnordered<BoxFuture<'c, (usize, Result<RawResponse>)>>,
    /// The time limit for all attempts together. Without hedging, it applies to each attempt.
    timeout: Duration,
    /// When the first attempt was started. With hedging, `timeout` counts from this time.
    first_attempt_at: Option<Instant>,
    /// The delay before the next node is tried as well. `None` disables hedging.
    hedge_delay: Option<Duration>,
}

impl<'c> HedgedAttempts<'c> {
    pub(super) fn new(client: &'c Client, nodes: VecDeque<usize>, timeout: Duration) -> Self {
        let share = timeout / u32::try_from(nodes.len()).unwrap_or(u32::MAX).max(1);
        Self {
            client,
            untried_nodes: nodes,
            in_flight: FuturesUnordered::new(),
            timeout,
            first_attempt_at: None,
            hedge_delay: Some(HEDGE_DELAY.min(share)),
        }
    }

    /// Shortens the delay before the next node is tried. `None` disables hedging: the nodes are
    /// tried one at a time, each with the full timeout.
    pub fn hedge(self, hedge: Option<Duration>) -> Self {
        Self { hedge_delay: hedge.min(self.hedge_delay), ..self }
    }

    /// Waits for the next attempt to finish, and returns the index of its node and its result.
    /// `None` if there are no more attempts.
    pub async fn next(&mut self, call: &Call) -> Option<(usize, Result<RawResponse>)> {
        let first = self.client.preferred_node();
        let mut waiting = CancellationGuard {
            client: self.client,
            preferred_at_start: first,
            waiting_since: Some(Instant::now()),
        };
        let ended = self.wait_for_next_result(call).await;
        waiting.waiting_since.take();
        ended
    }

    /// Starts an attempt, and waits until any attempt finishes. Starts a further attempt each time
    /// that `hedge_delay` passes without a result.
    async fn wait_for_next_result(&mut self, call: &Call) -> Option<(usize, Result<RawResponse>)> {
        loop {
            self.start_next_attempt(call);
            let Some(hedge) = self.hedge_delay.filter(|_| !self.untried_nodes.is_empty()) else {
                return self.in_flight.next().await;
            };
            if let Ok(ended) = timeout(hedge, self.in_flight.next()).await {
                return ended;
            }
        }
    }

    /// Starts no further attempts. Those in flight continue.
    pub(super) fn stop_new_attempts(&mut self) {
        self.untried_nodes.clear();
    }

    /// Sends `call` to the next untried node, unless no node or no time is left.
    fn start_next_attempt(&mut self, call: &Call) {
        let spent = self
            .first_attempt_at
            .filter(|_| self.hedge_delay.is_some())
            .map(|began| began.elapsed());
        if spent.is_some_and(|spent| spent >= self.timeout) {
            self.stop_new_attempts();
        }
        let Some(node) = self.untried_nodes.pop_front() else { return };
        self.first_attempt_at.get_or_insert_with(Instant::now);
        let left = self.timeout.saturating_sub(spent.unwrap_or_default());
        let client = self.client;
        let call = call.clone();
        self.in_flight
            .push(Box::pin(async move { (node, client.send_to_node(node, &call, left).await) }));
    }
}

/// A drop guard that notices when the caller cancels a call's future. A caller that always cancels
/// early, as in `select!`, would never get past a hanging node. So the client adds up the waiting
/// times of cancelled calls, and prefers the next node when they reach `HEDGE_DELAY`.
struct CancellationGuard<'c> {
    client: &'c Client,
    /// The node that was preferred when the wait began.
    preferred_at_start: usize,
    /// When the wait began. `None` if it finished without being cancelled.
    waiting_since: Option<Instant>,
}

impl Drop for CancellationGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.client.preferred.lock_state();
        let Some(since) = self.waiting_since.filter(|_| state.node == self.preferred_at_start)
        else {
            return;
        };
        state.cancelled_wait += since.elapsed();
        if state.cancelled_wait >= HEDGE_DELAY {
            state.cancelled_wait = Duration::ZERO;
            drop(state);
            self.client.stop_preferring_node(self.preferred_at_start);
        }
    }
}
