//! Sends a request to the nodes until one of them serves it, without applying a write twice.
//!
//! A node that does not respond may still apply a request, so the strategy depends on the request's
//! [`Effect`]:
//! - A request that is safe to repeat is hedged: it goes to one node after another (`turns`), and
//!   the first successful response wins.
//! - Puts, deletes and transactions get an idempotency key, which makes them safe to repeat
//!   (`once`).
//! - Any other write goes only to a node that has just passed a probe or applied a write, and to a
//!   second node only if the first certainly did not apply it.
//!
//! If no node serves the request, `failures` combines their errors into one.

mod call;
mod failures;
mod once;
mod raw_response;
mod turns;

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub use self::call::{Call, Effect};
use self::failures::AttemptErrors;
pub use self::raw_response::RawResponse;
pub use self::turns::HedgedAttempts;
use crate::{Client, Error, ErrorKind, Outcome, Response, Result};

/// The path of the health probe, a cheap read that tests whether a node reaches a quorum. The probe
/// reads a lease instead of a key, because a caller whose permissions cover only some key prefixes
/// may still read leases.
const QUORUM_PROBE_PATH: &str = "/leases/1";

/// For this long after a node has applied a write, the next write is sent to it without a health
/// probe.
const SKIP_PROBE_AFTER_WRITE_FOR: Duration = Duration::from_millis(100);

/// The node to try first, which is the node that responded last. Shared by the clones of a client.
#[derive(Debug, Default)]
pub(crate) struct PreferredNode(Mutex<PreferredNodeState>);

/// What the client has learned from earlier calls, and uses to route and send the next call.
#[derive(Debug, Default, Clone, Copy)]
struct PreferredNodeState {
    /// The index of the preferred node in `Client::nodes`.
    node: usize,
    /// When the preferred node last applied an `Effect::Write` request.
    last_write_at: Option<Instant>,
    /// Whether any node has ever responded successfully.
    has_any_response: bool,
    /// Whether the cluster is known to accept idempotency keys on puts, deletes and transactions.
    idempotency_support: once::IdempotencySupport,
    /// The total time that cancelled calls have waited since the last response. See
    /// `CancellationGuard` in `turns.rs`.
    cancelled_wait: Duration,
}

impl PreferredNode {
    fn lock_state(&self) -> MutexGuard<'_, PreferredNodeState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that `node` has served a request, and makes it the preferred node.
    fn on_response(&self, node: usize, effect: Effect) {
        let mut state = self.lock_state();
        state.has_any_response = true;
        state.cancelled_wait = Duration::ZERO;
        if state.node != node || effect == Effect::Write {
            *state = PreferredNodeState {
                node,
                last_write_at: (effect == Effect::Write).then(Instant::now),
                ..*state
            };
        }
    }

    /// Returns the preferred node if it has applied a write so recently that it needs no health
    /// probe.
    fn recently_proven_node(&self) -> Option<usize> {
        let PreferredNodeState { node, last_write_at: wrote_at, .. } = *self.lock_state();
        wrote_at.filter(|at| at.elapsed() < SKIP_PROBE_AFTER_WRITE_FOR).map(|_| node)
    }
}

#[doc(hidden)]
impl Client {
    /// Sends `call`, and decodes the response.
    pub async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<Response<T>> {
        let outcome =
            if call.effect == Effect::None { Outcome::NotApplied } else { Outcome::Unknown };
        Response::decode(self.ask(&call).await?.body).map_err(|error| error.with_outcome(outcome))
    }

    /// Sends `call`, and returns the undecoded response. After a temporary error, tries the next
    /// node if the call's [`Effect`] allows that. Any other refusal is final.
    pub async fn ask(&self, call: &Call) -> Result<RawResponse> {
        let response = match call.effect {
            Effect::None | Effect::Idempotent => self.send_hedged(call).await,
            Effect::Write => Box::pin(self.send_at_most_once(call)).await,
        };
        response.inspect(|response| self.preferred.on_response(response.node, call.effect))
    }

    /// Returns a driver that sends a request to one node after another, for a caller that evaluates
    /// each response itself.
    pub fn turns(&self) -> HedgedAttempts<'_> {
        HedgedAttempts::new(self, self.nodes_in_order(), self.timeout)
    }
}

impl Client {
    pub(crate) fn preferred_node(&self) -> usize {
        self.preferred.lock_state().node
    }

    /// Returns a clone that keeps its own record of which node to try first. A failover of the
    /// clone then does not affect the original, and the reverse holds too.
    pub(crate) fn with_separate_preferred_node(&self) -> Self {
        let preferred = PreferredNode(Mutex::new(*self.preferred.lock_state()));
        Self { preferred: preferred.into(), ..self.clone() }
    }

    /// Returns whether a long-running reader should retry after `error` instead of failing.
    ///
    /// A certificate error counts as permanent if no node has ever responded and no `on_notice`
    /// listener is set. The CA is then probably wrong, and the reader would otherwise wait forever
    /// in silence.
    pub(crate) fn should_retry_after(&self, error: &Error) -> bool {
        let is_unnoticed =
            self.notice_listener.is_none() && !self.preferred.lock_state().has_any_response;
        error.is_temporary() && !(is_unnoticed && error.kind() == ErrorKind::Certificate)
    }

    /// If `node` is the preferred node, prefers the next node from now on.
    pub(crate) fn stop_preferring_node(&self, node: usize) {
        let mut state = self.preferred.lock_state();
        if state.node == node {
            *state = PreferredNodeState {
                node: (node + 1) % self.nodes.len(),
                last_write_at: None,
                ..*state
            };
        }
    }

    /// Returns whether `node` responds within the time `left` and reaches a quorum.
    pub(crate) async fn is_node_healthy(&self, node: usize, left: Duration) -> bool {
        probe_failure(self.send_to_node(node, &Call::get(QUORUM_PROBE_PATH), left).await).is_none()
    }

    /// Returns the indices of all nodes in the order in which to try them.
    fn nodes_in_order(&self) -> VecDeque<usize> {
        let first = self.preferred_node();
        (first..self.nodes.len()).chain(0..first).collect()
    }

    /// Sends `call` once, to the node with the index `node`. `left` is the time that remains for
    /// the call.
    async fn send_to_node(&self, node: usize, call: &Call, left: Duration) -> Result<RawResponse> {
        let transport = self.nodes.get(node).expect("positions come from this list");
        raw_response::send_with_timeout(node, transport.as_ref(), call, left).await
    }

    /// Sends a request that is safe to repeat, and returns the first successful response.
    async fn send_hedged(&self, call: &Call) -> Result<RawResponse> {
        let mut turns = self.turns();
        let mut failures = AttemptErrors::default();
        while let Some((_, response)) = turns.next(call).await {
            let Err(error) = response else { return response };
            if !failures.record_and_check_retryable(error) {
                // Trying another node would not help. For a write, still wait for the attempts in
                // flight: the caller must learn whether one of them may have been applied.
                if call.effect == Effect::None {
                    break;
                }
                turns.stop_new_attempts();
            }
        }
        Err(failures.into_error())
    }

    /// Sends a write that is not safe to repeat. Tries the next node only if the previous node
    /// certainly did not apply the write.
    async fn send_at_most_once(&self, call: &Call) -> Result<RawResponse> {
        let deadline = Instant::now() + self.timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        let mut rest = self.nodes_in_order();
        let mut failures = AttemptErrors::default();
        let mut unprobed_choice =
            if rest.len() == 1 { Some(0) } else { self.preferred.recently_proven_node() };
        while !rest.is_empty() {
            let chosen = match unprobed_choice.take() {
                Some(node) => Ok(node),
                None => self.find_healthy_node(rest.clone(), left()).await,
            };
            let Ok(node) = chosen.map_err(|probes| failures.add_probe_errors(probes)) else {
                break;
            };
            rest.rotate_left(rest.iter().take_while(|slower| **slower != node).count());
            rest.pop_front();
            let response = self.send_to_node(node, call, left()).await;
            let Err(error) = response else { return response };
            if error.is_temporary() {
                self.stop_preferring_node(node);
            }
            let may_be_applied = error.outcome() != Outcome::NotApplied;
            if !failures.record_and_check_retryable(error) || may_be_applied || left().is_zero() {
                break;
            }
        }
        Err(failures.into_error())
    }

    /// Probes `nodes`, and returns the first node that neither hangs nor is cut off from a quorum.
    async fn find_healthy_node(
        &self,
        nodes: VecDeque<usize>,
        left: Duration,
    ) -> Result<usize, AttemptErrors> {
        let mut turns = HedgedAttempts::new(self, nodes, left);
        let began = Instant::now();
        let mut failures = AttemptErrors::default();
        let mut first_responder = None;
        while let Some((node, response)) = turns.next(&Call::get(QUORUM_PROBE_PATH)).await {
            let Some(error) = probe_failure(response) else { return Ok(node) };
            first_responder = first_responder.or(error.problem().map(|_| node));
            failures.record_and_check_retryable(error);
        }
        // No health probe succeeded. Fall back to a node that at least responded, if enough time is
        // left. It may be unable to read yet, for example just after its start, and still apply the
        // write.
        first_responder
            .filter(|_| left.saturating_sub(began.elapsed()) > self.timeout / 2)
            .ok_or(failures)
    }
}

/// Returns the error of a health probe if it shows that the node is unhealthy. The probe reads an
/// arbitrary lease, so a 4xx response is healthy: the lease need not exist, the token may have no
/// permission to read, and a proposer serves no leases.
fn probe_failure(response: Result<RawResponse>) -> Option<Error> {
    response.err().filter(|error| error.problem().is_none_or(|it| it.http_status.is_server_error()))
}
