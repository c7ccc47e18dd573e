//! Decides which node is asked when.
//!
//! A node that hangs looks like one that is slow. So a request that is safe to repeat also goes to
//! the next node after a second, and the first answer counts. Any other write goes only to a node
//! that has just answered a probe.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::{Effect, Setbacks};
use crate::cli::endpoint::Endpoint;
use crate::http::{ClientError, Reply};

/// How long a node may take before the next one is asked as well.
const HEDGE: Duration = Duration::from_secs(1);

/// What asking one node gives: the result, an unsuccessful answer, or no answer.
pub(super) type Attempt<T> = Result<Result<T, Reply>, ClientError>;

/// A node, and its position among those that the user named.
pub(super) type Turn<'e> = (usize, &'e Endpoint);

/// Asks the nodes in turn: the next one as soon as one fails or takes too long. Returns the first
/// result, with the position of its node. `attempt` gets the time that is left of `timeout`.
pub(super) async fn hedged<T>(
    turns: &[Turn<'_>],
    timeout: Duration,
    effect: Effect,
    attempt: impl AsyncFn(&Endpoint, Duration) -> Attempt<T>,
) -> Result<(usize, T), Setbacks> {
    let (attempt, deadline) = (&attempt, Instant::now() + timeout);
    let hedge = HEDGE.min(timeout / u32::try_from(turns.len()).unwrap_or(u32::MAX).max(1));
    let (mut rest, mut open) = (turns, FuturesUnordered::new());
    let (mut setbacks, mut left) = (Setbacks::new(effect), timeout);
    loop {
        if let Some((&(position, endpoint), later)) = rest.split_first() {
            open.push(async move { (position, endpoint, attempt(endpoint, left).await) });
            rest = later;
        }
        let may_go_on = tokio::select! {
            biased;
            ended = open.next() => match ended {
                None => return Err(setbacks),
                Some((position, _, Ok(Ok(result)))) => return Ok((position, result)),
                Some((at, endpoint, Ok(Err(reply)))) => setbacks.on_reply(at, endpoint, &reply),
                Some((_, endpoint, Err(error))) => setbacks.on_error(endpoint, error),
            },
            () = sleep_until(Instant::now() + hedge), if !rest.is_empty() => true,
        };
        // The user must hear whether the attempts of a write that are still open may be applied.
        if !may_go_on && effect == Effect::None {
            return Err(setbacks);
        }
        left = deadline.saturating_duration_since(Instant::now());
        if !may_go_on || left.is_zero() {
            rest = &[];
        }
    }
}

/// Sends a write to one node at a time, and to the next one only if it was certainly not applied.
/// If there is a choice, `probe` finds a node that neither hangs nor is cut off.
pub(super) async fn at_most_once<T>(
    mut turns: Vec<Turn<'_>>,
    timeout: Duration,
    probe: impl AsyncFn(&Endpoint, Duration) -> Attempt<()>,
    attempt: impl AsyncFn(&Endpoint, Duration) -> Attempt<T>,
) -> Result<(usize, T), Setbacks> {
    let deadline = Instant::now() + timeout;
    let left = || deadline.saturating_duration_since(Instant::now());
    let (mut setbacks, has_choice) = (Setbacks::new(Effect::Write), turns.len() > 1);
    while !turns.is_empty() {
        if has_choice {
            let chosen = match hedged(&turns, left(), Effect::None, &probe).await {
                Ok((position, ())) => position,
                // A node that cannot read yet, as just after its start, may still write in time.
                Err(probes) => match probes.first_answered() {
                    Some(position) if left() > timeout / 2 => position,
                    Some(_) | None => {
                        setbacks.add_probes(probes);
                        break;
                    }
                },
            };
            let slower = turns.iter().take_while(|(position, _)| *position != chosen).count();
            turns.rotate_left(slower);
        }
        let (position, endpoint) = turns.remove(0);
        let may_go_on = match attempt(endpoint, left()).await {
            Ok(Ok(result)) => return Ok((position, result)),
            Ok(Err(reply)) => setbacks.on_reply(position, endpoint, &reply),
            Err(error) => setbacks.on_error(endpoint, error),
        };
        if !may_go_on || left().is_zero() {
            break;
        }
    }
    Err(setbacks)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use hyper::StatusCode;

    use super::*;
    use crate::cli::exit::Exit;

    #[tokio::test]
    async fn a_request_that_is_safe_to_repeat_passes_nodes_that_fail_in_any_way() {
        for effect in [Effect::None, Effect::Idempotent] {
            for first in ["hangs", "breaks", "closed", "busy", "late"] {
                assert_eq!(ask(effect, &[first, "works"]).await.0, Ok(1), "{effect:?} {first}");
            }
            let refused = ask(effect, &["refuses", "works"]).await;
            assert_eq!(refused, (Err(Exit::Refused), "refuses".into()));
        }
    }

    #[tokio::test]
    async fn a_doubt_about_a_write_outlasts_what_later_nodes_say() {
        for first in ["hangs", "breaks", "late"] {
            for second in ["busy", "refuses"] {
                let (outcome, _) = ask(Effect::Idempotent, &[first, second]).await;
                assert_eq!(outcome, Err(Exit::Unknown), "{first} {second}");
            }
        }
    }

    #[tokio::test]
    async fn any_other_write_never_reaches_two_nodes_that_may_apply_it() {
        for (nodes, outcome, sent_to) in [
            (["hangs", "works"], Ok(1), "works"),
            (["closed", "works"], Ok(1), "works"),
            (["busy", "works"], Ok(1), "busy works"),
            (["breaks", "works"], Err(Exit::Unknown), "breaks"),
            (["late", "works"], Err(Exit::Unknown), "late"),
            (["hangs", "hangs"], Err(Exit::Unavailable), ""),
            (["closed", "starts"], Ok(1), "starts"),
        ] {
            assert_eq!(ask(Effect::Write, &nodes).await, (outcome, sent_to.into()), "{nodes:?}");
        }
    }

    /// Asks nodes that behave as their names say. Also returns which ones got the request.
    async fn ask(effect: Effect, names: &[&str]) -> (Result<usize, Exit>, String) {
        let endpoints: Vec<Endpoint> = names.iter().map(|name| name.parse().unwrap()).collect();
        let turns: Vec<Turn<'_>> = endpoints.iter().enumerate().collect();
        let sent_to = RefCell::new(Vec::new());
        let attempt = async |endpoint: &Endpoint, left| {
            sent_to.borrow_mut().push(endpoint.address.host.clone());
            behave(&endpoint.address.host, endpoint, left).await
        };
        let probe = async |endpoint: &Endpoint, left| match endpoint.address.host.as_str() {
            name @ ("hangs" | "closed") => behave(name, endpoint, left).await,
            "starts" => behave("busy", endpoint, left).await,
            _ => Ok(Ok(())),
        };
        // Only a node that hangs needs the timeout. Elsewhere, a stalled test must not reach it.
        let timeout = Duration::from_millis(if names.contains(&"hangs") { 900 } else { 60_000 });
        let outcome = match effect {
            Effect::Write => at_most_once(turns, timeout, probe, attempt).await,
            Effect::None | Effect::Idempotent => hedged(&turns, timeout, effect, attempt).await,
        };
        (outcome.map(|(at, ())| at).map_err(|it| it.sum_up().exit), sent_to.take().join(" "))
    }

    async fn behave(name: &str, endpoint: &Endpoint, after: Duration) -> Attempt<()> {
        let (to, cause) = (endpoint.address.clone(), String::new());
        let status = match name {
            "hangs" => {
                tokio::time::sleep(after).await;
                return Err(ClientError::Timeout { to, after });
            }
            "breaks" => return Err(ClientError::Broken { to, cause }),
            "closed" => return Err(ClientError::NotSent { to, cause }),
            "busy" => StatusCode::SERVICE_UNAVAILABLE,
            "late" => StatusCode::GATEWAY_TIMEOUT,
            "refuses" => StatusCode::BAD_REQUEST,
            _ => return Ok(Ok(())),
        };
        Ok(Err(Reply { status, headers: hyper::HeaderMap::new(), body: "{}".into() }))
    }
}
