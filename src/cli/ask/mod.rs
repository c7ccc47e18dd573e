//! Asks the nodes until one does what is asked. If none does, says what happened.
//!
//! - `turns`: which node is asked when. `failover`: the same for a command with many requests.
//! - `events`: reads a stream, and notices when its node hangs.
//! - `setbacks`: makes one error out of what the nodes said. `hints`: rewrites their hints.

mod events;
mod failover;
pub(super) mod hints;
mod setbacks;
mod turns;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::Request;
use hyper::header::{CONTENT_TYPE, EXPECT};
use tokio::time::{Instant, timeout_at};

pub(super) use self::events::Events;
pub(super) use self::failover::Failover;
pub(super) use self::setbacks::{Setbacks, why};
use self::turns::{Attempt, at_most_once, hedged};
use super::endpoint::{Endpoint, told_cluster};
use super::exit::Failure;
use super::token::{bearer, trusted};
use crate::config::{Config, Env};
use crate::http::client::CONTINUE;
use crate::http::{Body, ClientError, ClientLimits, HttpClient, Reply, Tls, sse};

/// How much longer we wait than the node does. When its time is up, the node answers with what is
/// missing, and this answer must reach us.
const MARGIN: Duration = Duration::from_secs(1);

/// The longest answer in bytes: ten thousand values of 25 KiB.
pub(super) const ANSWER_BYTES_MAX: usize = 256 << 20;

/// How long a node may take to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a stream of events may be silent. A node sends a sign of life at every
/// [`sse::HEARTBEAT`]; when three are missing, the connection is dead.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3 * sse::HEARTBEAT.as_secs());

/// How long a stream of events is read. It is meant to go on until Ctrl-C.
const STREAM_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A longer body is sent only when the node agrees to read it. A node that refuses a long body
/// closes the connection, and a caller that is still sending would never see the answer.
const UNANNOUNCED_BYTES_MAX: u64 = 64 << 10;

/// A client for a program that asks each node only a few times. It shows no token.
pub(super) fn anonymous_client(tls: Tls) -> HttpClient {
    let limits = ClientLimits {
        connect_timeout: CONNECT_TIMEOUT,
        idle_timeout: Duration::from_secs(5),
        idle_per_node_max: 2,
        answer_bytes_max: ANSWER_BYTES_MAX,
    };
    HttpClient::with_tls(&limits, tls)
}

/// The same, with the user's token if there is one. `config` names the nodes that are asked, unless
/// the user gave their URLs.
pub(super) fn http_client(config: Option<&Config>, env: &Env) -> Result<HttpClient, Failure> {
    Ok(anonymous_client(trusted(config, env)?).showing(bearer(config, env)?))
}

/// The same. If a file was named, with `flag` or in `env`, only nodes of its cluster are accepted.
pub(super) fn http_client_of(
    config: &Config,
    flag: Option<&Path>,
    env: &Env,
) -> Result<HttpClient, Failure> {
    let client = http_client(Some(config), env)?;
    let cluster = told_cluster(config, flag, env);
    Ok(cluster.map_or(client.clone(), |cluster| client.within(cluster)))
}

/// Whether a request changes data, and whether a second node may get it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// It reads, or nobody needs to know whether it was applied.
    None,
    /// It writes, but only once, however many nodes get it.
    Idempotent,
    /// It writes each time. A second node gets it only if the first one certainly did not apply it.
    Write,
}

/// Asks the `endpoints` in turn until one does what is asked, for at most `timeout` in all.
/// `request` makes the path and the request; it gets the time that is left.
///
/// If a node is unreachable, hangs or cannot serve now, the next one is asked, as far as `effect`
/// allows it. A refusal is final.
pub(super) async fn ask(
    client: &HttpClient,
    endpoints: &[Endpoint],
    timeout: Duration,
    effect: Effect,
    request: impl Fn(Duration) -> (String, Request<Full<Bytes>>),
) -> Result<Reply, Failure> {
    let (_, reply) =
        ask_with(client, endpoints, timeout, effect, request).await.map_err(Setbacks::sum_up)?;
    Ok(reply)
}

/// As [`ask`], with a `client` that keeps its connections. Also returns the position of the
/// endpoint that answered.
pub(super) async fn ask_with(
    client: &HttpClient,
    endpoints: &[Endpoint],
    timeout: Duration,
    effect: Effect,
    request: impl Fn(Duration) -> (String, Request<Full<Bytes>>),
) -> Result<(usize, Reply), Setbacks> {
    let attempt = async |endpoint: &Endpoint, left| {
        let (path, request) = request(left);
        call(client, endpoint, &path, request, left + MARGIN).await
    };
    let turns: Vec<_> = endpoints.iter().enumerate().collect();
    match effect {
        Effect::None | Effect::Idempotent => hedged(&turns, timeout, effect, attempt).await,
        Effect::Write => {
            let probe = async |endpoint: &Endpoint, left| probe(client, endpoint, left).await;
            at_most_once(turns, timeout, probe, attempt).await
        }
    }
}

/// Sends `request` to one node, and waits for its answer for at most `after`.
async fn call(
    client: &HttpClient,
    endpoint: &Endpoint,
    path: &str,
    mut request: Request<Full<Bytes>>,
    after: Duration,
) -> Attempt<Reply> {
    if hyper::body::Body::size_hint(request.body()).lower() > UNANNOUNCED_BYTES_MAX {
        request.headers_mut().insert(EXPECT, CONTINUE);
    }
    let client = client_for(client, endpoint);
    let reply = client.call(&endpoint.address, &endpoint.path(path), request, after).await?;
    Ok(if reply.status.is_success() { Ok(reply) } else { Err(reply) })
}

/// Finds out within `left` whether a node answers and reaches a quorum. It changes nothing.
///
/// It asks for a lease, because a caller with prefixes may do that too. A refusal counts as a yes:
/// the lease need not exist, the token may lack the right to read, and a proposer has no leases.
async fn probe(client: &HttpClient, endpoint: &Endpoint, left: Duration) -> Attempt<()> {
    let path = with_timeout("/leases/1", left);
    Ok(match call(client, endpoint, &path, Request::default(), left + MARGIN).await? {
        Err(reply) if reply.status.is_server_error() => Err(reply),
        Ok(_) | Err(_) => Ok(()),
    })
}

/// `path` with the time that the node has for its answer.
fn with_timeout(path: &str, left: Duration) -> String {
    let mark = if path.contains('?') { '&' } else { '?' };
    format!("{path}{mark}timeout_ms={}", left.as_millis().max(1))
}

/// A client that accepts only a node of the cluster of `endpoint`, if that is known.
fn client_for(client: &HttpClient, endpoint: &Endpoint) -> HttpClient {
    endpoint.cluster.clone().map_or_else(|| client.clone(), |it| client.within(it))
}

/// The answer to a GET request.
#[derive(Debug)]
pub(super) enum Received {
    /// All of it.
    Whole(Reply),
    /// A stream of events or a backup, which goes on.
    Events(Body),
}

/// Sends a GET request for `path` to `endpoint`. An answer must be here within `timeout`; a stream
/// of events only has to begin by then.
pub(super) async fn get(
    client: &HttpClient,
    endpoint: &Endpoint,
    path: &str,
    timeout: Duration,
) -> Result<Received, Failure> {
    let (_, answer) = get_any(client, std::slice::from_ref(endpoint), path, timeout).await?;
    Ok(answer)
}

/// As [`get`], from the first of the `endpoints` that answers. Also returns its position.
pub(super) async fn get_any(
    client: &HttpClient,
    endpoints: &[Endpoint],
    path: &str,
    timeout: Duration,
) -> Result<(usize, Received), Failure> {
    let attempt = async |endpoint: &Endpoint, left| {
        Ok(open(client, endpoint, path, left + MARGIN).await?.map(|(_, answer)| answer))
    };
    let turns: Vec<_> = endpoints.iter().enumerate().collect();
    hedged(&turns, timeout, Effect::None, attempt).await.map_err(Setbacks::sum_up)
}

/// Sends a GET request to one node. Also returns whether the node promises frequent events.
async fn open(
    client: &HttpClient,
    endpoint: &Endpoint,
    path: &str,
    after: Duration,
) -> Attempt<(bool, Received)> {
    let (to, deadline) = (&endpoint.address, Instant::now() + after);
    let late = |_| ClientError::Timeout { to: to.clone(), after };
    let client = client_for(client, endpoint);
    let path = endpoint.path(path);
    let answer = client.proxy(to, &path, Request::default(), STREAM_MAX);
    let (head, body) = timeout_at(deadline, answer).await.map_err(late)??.into_parts();
    let content_type = head.headers.get(CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    let is_stream = content_type.starts_with(b"text/event-stream")
        || content_type == b"application/octet-stream";
    if head.status.is_success() && is_stream {
        return Ok(Ok((head.headers.contains_key(sse::PROGRESS_MS), Received::Events(body))));
    }
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect();
    let body = timeout_at(deadline, body).await.map_err(late)?.map_err(|error| {
        if error.is::<LengthLimitError>() {
            return ClientError::TooLarge { to: to.clone(), bytes_max: ANSWER_BYTES_MAX };
        }
        ClientError::Broken { to: to.clone(), cause: error.to_string() }
    })?;
    let reply = Reply { status: head.status, headers: head.headers, body: body.to_bytes() };
    Ok(if reply.status.is_success() { Ok((false, Received::Whole(reply))) } else { Err(reply) })
}
