//! Writes keys under an idempotency key, so that a write can be retried after a lost response.
//!
//! Nodes of older releases ignore the idempotency header on writes of keys, and would apply a retry
//! a second time. So every attempt goes to a path below `/once`, which those nodes do not serve. If
//! the cluster does not serve that path, and no attempt can have been applied, the client sends the
//! write without an idempotency key, at most once.

use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::failures::AttemptErrors;
use super::{Call, Effect, HedgedAttempts, RawResponse};
use crate::client::RETRY_PAUSE;
use crate::wire::problem::Problem;
use crate::{Client, Error, ErrorKind, Outcome, Response, Result};

/// After a cluster has refused idempotency keys, writes are sent without them for this long.
const SKIP_UNSUPPORTED_IDEMPOTENCY_FOR: Duration = Duration::from_secs(10);

/// Writes with an idempotency key go to paths that begin with `/once`, which older nodes do not
/// serve. Before sending a body larger than this, the client tests whether the cluster serves those
/// paths. An older node may close the connection while a large body is still being sent, and the
/// outcome of the write would then be unknown.
const UNPROBED_BODY_BYTES_MAX: usize = 4 << 10;

/// Whether the cluster supports idempotency keys on puts, deletes and transactions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdempotencySupport {
    #[default]
    Unknown,
    /// A write with an idempotency key has succeeded.
    Confirmed,
    RefusedAt(Instant),
}

/// Why a write has failed after each node was tried once.
enum RoundError {
    /// The cluster has stored this error as the outcome for the idempotency key. Every other
    /// attempt gets the same error, however late it arrives.
    Remembered(Error),
    /// A node does not support idempotency keys.
    Unsupported(Error),
    Refused(Error),
    Temporary(Error),
}

impl Client {
    /// Sends a put, a delete or a transaction under the idempotency key `own_key`, or under a
    /// random key if it is `None`. Only a write with a random key falls back to a plain write in an
    /// older cluster.
    pub(crate) async fn write_with_idempotency_key<T: DeserializeOwned>(
        &self,
        call: Call,
        own_key: Option<&str>,
    ) -> Result<Response<T>> {
        let support = self.preferred.lock_state().idempotency_support;
        if own_key.is_none()
            && matches!(support, IdempotencySupport::RefusedAt(at)
                if at.elapsed() < SKIP_UNSUPPORTED_IDEMPOTENCY_FOR)
        {
            return self.call(call).await;
        }
        let began = Instant::now();
        let key = own_key.map_or_else(random_idempotency_key, str::to_owned);
        let keyed_call = call.clone().with_once_path_and_key(&key)?;
        let error = match self
            .retry_until_outcome_known(&keyed_call, support == IdempotencySupport::Confirmed)
            .await
        {
            Ok(response) => {
                self.preferred.on_response(response.node, Effect::Idempotent);
                self.preferred.lock_state().idempotency_support = IdempotencySupport::Confirmed;
                return Response::decode(response.body)
                    .map_err(|error| error.with_outcome(Outcome::Unknown));
            }
            Err(RoundError::Unsupported(error)) if error.outcome() == Outcome::NotApplied => error,
            Err(failed) => {
                let mut error = failed.into_error();
                error.0.idempotency_key = Some(key);
                return Err(error);
            }
        };
        if own_key.is_some() {
            return Err(idempotency_unsupported_error(error));
        }
        let plain =
            self.with_timeout(self.timeout.saturating_sub(began.elapsed())).call(call).await;
        // Remember that the cluster is too old for idempotency keys, unless the plain write was
        // denied too. In that case, a proxy may have denied both attempts.
        if !plain.as_ref().is_err_and(|error| error.kind() == ErrorKind::Denied) {
            self.preferred.lock_state().idempotency_support =
                IdempotencySupport::RefusedAt(Instant::now());
        }
        plain
    }

    /// Tries all nodes, and repeats that while the outcome is unknown and time is left.
    /// `is_supported` says whether the cluster is known to support idempotency keys.
    async fn retry_until_outcome_known(
        &self,
        call: &Call,
        is_supported: bool,
    ) -> Result<RawResponse, RoundError> {
        let deadline = Instant::now() + self.timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        if !is_supported && call.body_bytes() > UNPROBED_BODY_BYTES_MAX {
            // Test whether the nodes serve `/once` paths. The test request has no idempotency key,
            // so a node that serves the path responds with 400 and writes nothing.
            let probe = Call::new(Effect::None, Method::PUT, "/once/keys/probe");
            if let Err(error) = self.ask(&probe).await {
                if error.problem().is_some_and(Problem::is_once_path_unsupported) {
                    return Err(RoundError::Unsupported(error));
                } else if error.is_temporary() {
                    return Err(RoundError::Temporary(error));
                }
            }
        }
        let mut nodes = self.nodes_in_order();
        if !is_supported && nodes.len() > 1 {
            // Start at a node that passes a health probe. If the cluster turns out to be too old
            // for idempotency keys, the write cannot be retried safely. An attempt that had gone to
            // a hanging node would then leave the outcome unknown.
            let chosen = self.find_healthy_node(nodes.clone(), left()).await;
            let node = chosen.map_err(|probes| RoundError::Temporary(probes.into_error()))?;
            nodes.rotate_left(nodes.iter().take_while(|slower| **slower != node).count());
        }
        let round = || try_each_node_once(HedgedAttempts::new(self, nodes.clone(), left()), call);
        let doubt = match round().await {
            Err(RoundError::Temporary(error)) if error.outcome() == Outcome::Unknown => error,
            ended => return ended,
        };
        while left() > RETRY_PAUSE * 2 {
            sleep(RETRY_PAUSE).await;
            match round().await {
                Err(RoundError::Temporary(_)) => {}
                Err(RoundError::Unsupported(_) | RoundError::Refused(_)) => break,
                ended @ (Ok(_) | Err(RoundError::Remembered(_))) => return ended,
            }
        }
        Err(RoundError::Temporary(doubt))
    }
}

/// Tries each node once. After a final refusal, starts no more attempts, but waits for those in
/// flight.
async fn try_each_node_once(
    mut turns: HedgedAttempts<'_>,
    call: &Call,
) -> Result<RawResponse, RoundError> {
    let mut failures = AttemptErrors::default();
    let mut failed: fn(Error) -> RoundError = RoundError::Temporary;
    while let Some((_, response)) = turns.next(call).await {
        let error = match response {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if error.problem().is_some_and(|it| it.repeated.is_some()) {
            return Err(RoundError::Remembered(error));
        }
        let is_unsupported = error.problem().is_some_and(Problem::is_once_path_unsupported);
        if !failures.record_and_check_retryable(error) || is_unsupported {
            failed = if is_unsupported { RoundError::Unsupported } else { RoundError::Refused };
            turns.stop_new_attempts();
        }
    }
    Err(failed(failures.into_error()))
}

impl RoundError {
    fn into_error(self) -> Error {
        let (Self::Remembered(error)
        | Self::Unsupported(error)
        | Self::Refused(error)
        | Self::Temporary(error)) = self;
        error
    }
}

fn random_idempotency_key() -> String {
    Uuid::new_v4().to_string()
}

/// Converts the error of a cluster that does not support idempotency keys. An older node only
/// responds with 404 for the unknown path. The caller must not mistake that response for "key not
/// found".
fn idempotency_unsupported_error(error: Error) -> Error {
    if error.is_temporary() || error.kind() == ErrorKind::Denied {
        return error;
    }
    let what = "idempotency keys on writes of keys need format version 9; upgrade all nodes";
    Error::new(ErrorKind::Refused, format!("{what}\n  {error}"))
}
