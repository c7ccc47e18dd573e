//! Writes keys under an idempotency key, so that a write can be sent again after a lost response.
//!
//! Released nodes ignore the header on keys, and would apply a retry again. So every attempt goes
//! to a path below `/once`, which they do not have. If the cluster lacks that path, and no attempt
//! is in doubt, the write goes out without a key, at most once.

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

/// A node that lacks the path does not read the body. It can break the connection while a longer
/// one is still being sent, and the outcome would be unknown.
const UNPROBED_BYTES_MAX: usize = 4 << 10;

/// Whether the cluster takes idempotency keys.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    #[default]
    Unknown,
    Seen,
    RefusedAt(Instant),
}

/// How a round of attempts has failed.
enum Failed {
    /// The cluster has remembered this error. Other attempts get the same, however late they are.
    Remembered(Error),
    /// A node takes no idempotency keys.
    Unsupported(Error),
    Refused(Error),
    Temporary(Error),
}

impl Client {
    /// Sends a write of keys. Without the caller's `own_key`, it gets a random one.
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
        let (began, key) = (Instant::now(), own_key.map_or_else(random_key, str::to_owned));
        let keyed = call.clone().once(&key)?;
        let error = match self.insist(&keyed, support == Support::Seen).await {
            Ok(answer) => {
                self.preferred.on_answer(answer.node, Effect::Idempotent);
                self.preferred.choice().support = Support::Seen;
                return Response::decode(answer.body)
                    .map_err(|it| it.with_outcome(Outcome::Unknown));
            }
            Err(Failed::Unsupported(error)) if error.outcome() == Outcome::NotApplied => error,
            Err(failed) => {
                let mut error = failed.into_error();
                error.0.idempotency_key = Some(key);
                return Err(error);
            }
        };
        if own_key.is_some() {
            return Err(too_old(error));
        }
        let plain =
            self.with_timeout(self.timeout.saturating_sub(began.elapsed())).call(call).await;
        // A proxy that denies both forms says nothing about the cluster.
        if !plain.as_ref().is_err_and(|it| it.kind() == ErrorKind::Denied) {
            self.preferred.choice().support = Support::RefusedAt(Instant::now());
        }
        plain
    }

    /// Asks all nodes, and again while an attempt is in doubt and time is left.
    async fn insist(&self, call: &Call, is_supported: bool) -> Result<Answer, Failed> {
        let deadline = Instant::now() + self.timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        if !is_supported && call.body_bytes() > UNPROBED_BYTES_MAX {
            // Without its key, a node that has the path answers 400.
            let probe = Call::new(Effect::None, Method::PUT, "/once/keys/probe");
            if let Err(error) = self.ask(&probe).await {
                if error.problem().is_some_and(Problem::lacks_once) {
                    return Err(Failed::Unsupported(error));
                } else if error.is_temporary() {
                    return Err(Failed::Temporary(error));
                }
            }
        }
        let mut nodes = self.order();
        if !is_supported && nodes.len() > 1 {
            // In an older cluster, nothing could settle an attempt at a node that hangs.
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

/// Asks each node once. After a refusal, it only waits for the attempts that are open.
async fn round(mut turns: Turns<'_>, call: &Call) -> Result<Answer, Failed> {
    let (mut failures, mut failed): (_, fn(Error) -> Failed) =
        (Failures::default(), Failed::Temporary);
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

/// An older node says only that it lacks the path. That must not look like an absent key.
fn too_old(error: Error) -> Error {
    if error.is_temporary() || error.kind() == ErrorKind::Denied {
        return error;
    }
    let what = "idempotency keys on writes of keys need format version 9; upgrade all nodes";
    Error::new(ErrorKind::Refused, format!("{what}\n  {error}"))
}
