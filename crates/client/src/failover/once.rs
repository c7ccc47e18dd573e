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

use super::failures::Failures;
use super::{Answer, Call, Effect, Turns};
use crate::client::PAUSE;
use crate::wire::problem::Problem;
use crate::{Client, Error, ErrorKind, Outcome, Response, Result};

/// For this long after a cluster has refused idempotency keys, writes do not try them.
const REFUSED_FOR: Duration = Duration::from_secs(10);

/// The largest body that is sent below `/once` without first probing whether the cluster serves
/// that path. An older node does not read the body, and may close the connection while a larger
/// body is still being sent. The outcome of the write would then be unknown.
const UNPROBED_BYTES_MAX: usize = 4 << 10;

/// Whether the cluster supports idempotency keys on writes of keys.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    #[default]
    Unknown,
    /// A write with an idempotency key has succeeded.
    Seen,
    RefusedAt(Instant),
}

/// How a round of attempts has failed.
enum Failed {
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
    pub(crate) async fn write<T: DeserializeOwned>(
        &self,
        call: Call,
        own_key: Option<&str>,
    ) -> Result<Response<T>> {
        let support = self.preferred.choice().support;
        if own_key.is_none()
            && matches!(support, Support::RefusedAt(at) if at.elapsed() < REFUSED_FOR)
        {
            return self.call(call).await;
        }
        let began = Instant::now();
        let key = own_key.map_or_else(random_key, str::to_owned);
        let keyed = call.clone().once(&key)?;
        let error = match self.retry_until_settled(&keyed, support == Support::Seen).await {
            Ok(answer) => {
                self.preferred.on_answer(answer.node, Effect::Idempotent);
                self.preferred.choice().support = Support::Seen;
                return Response::decode(answer.body)
                    .map_err(|error| error.with_outcome(Outcome::Unknown));
            }
            Err(Failed::Unsupported(error)) if error.outcome() == Outcome::NotApplied => error,
            Err(failed) => {
                let mut error = failed.into_error();
                error.0.idempotency_key = Some(key);
                return Err(error);
            }
        };
        if own_key.is_some() {
            return Err(unsupported_error(error));
        }
        let plain =
            self.with_timeout(self.timeout.saturating_sub(began.elapsed())).call(call).await;
        // If both forms of the write are denied, a proxy may be the cause. That does not show that
        // the cluster is too old.
        if !plain.as_ref().is_err_and(|error| error.kind() == ErrorKind::Denied) {
            self.preferred.choice().support = Support::RefusedAt(Instant::now());
        }
        plain
    }

    /// Tries all nodes, and repeats that while the outcome is unknown and time is left.
    /// `is_supported` says whether the cluster is known to support idempotency keys.
    async fn retry_until_settled(&self, call: &Call, is_supported: bool) -> Result<Answer, Failed> {
        let deadline = Instant::now() + self.timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        if !is_supported && call.body_bytes() > UNPROBED_BYTES_MAX {
            // The probe has no idempotency key, so a node that serves the path responds with 400
            // and writes nothing.
            let probe = Call::new(Effect::None, Method::PUT, "/once/keys/probe");
            if let Err(error) = self.ask(&probe).await {
                if error.problem().is_some_and(Problem::lacks_once) {
                    return Err(Failed::Unsupported(error));
                } else if error.is_temporary() {
                    return Err(Failed::Temporary(error));
                }
            }
        }
        let mut nodes = self.nodes_in_order();
        if !is_supported && nodes.len() > 1 {
            // Start at a node that passes a probe. If the cluster turns out to be too old, no retry
            // could settle the outcome of an attempt on a hanging node.
            let chosen = self.choose(nodes.clone(), left()).await;
            let node = chosen.map_err(|probes| Failed::Temporary(probes.sum_up()))?;
            nodes.rotate_left(nodes.iter().take_while(|slower| **slower != node).count());
        }
        let round = || round(Turns::new(self, nodes.clone(), left()), call);
        let doubt = match round().await {
            Err(Failed::Temporary(error)) if error.outcome() == Outcome::Unknown => error,
            ended => return ended,
        };
        while left() > PAUSE * 2 {
            sleep(PAUSE).await;
            match round().await {
                Err(Failed::Temporary(_)) => {}
                Err(Failed::Unsupported(_) | Failed::Refused(_)) => break,
                ended @ (Ok(_) | Err(Failed::Remembered(_))) => return ended,
            }
        }
        Err(Failed::Temporary(doubt))
    }
}

/// Tries each node once. After a final refusal, starts no more attempts, but waits for those in
/// flight.
async fn round(mut turns: Turns<'_>, call: &Call) -> Result<Answer, Failed> {
    let mut failures = Failures::default();
    let mut failed: fn(Error) -> Failed = Failed::Temporary;
    while let Some((_, answer)) = turns.next(call).await {
        let error = match answer {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        if error.problem().is_some_and(|it| it.repeated.is_some()) {
            return Err(Failed::Remembered(error));
        }
        let is_unsupported = error.problem().is_some_and(Problem::lacks_once);
        if !failures.add(error) || is_unsupported {
            failed = if is_unsupported { Failed::Unsupported } else { Failed::Refused };
            turns.stop();
        }
    }
    Err(failed(failures.sum_up()))
}

impl Failed {
    fn into_error(self) -> Error {
        let (Self::Remembered(error)
        | Self::Unsupported(error)
        | Self::Refused(error)
        | Self::Temporary(error)) = self;
        error
    }
}

fn random_key() -> String {
    Uuid::new_v4().to_string()
}

/// Converts the error of a cluster that does not support idempotency keys. An older node only
/// reports that the path does not exist, which must not look like an absent key.
fn unsupported_error(error: Error) -> Error {
    if error.is_temporary() || error.kind() == ErrorKind::Denied {
        return error;
    }
    let what = "idempotency keys on writes of keys need format version 9; upgrade all nodes";
    Error::new(ErrorKind::Refused, format!("{what}\n  {error}"))
}
