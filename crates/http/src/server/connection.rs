//! Serves one connection: HTTP/1.1 here, and HTTP/2 through [`Http2Connection`].

use std::convert::Infallible;
use std::future::pending;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::select;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HOST, HeaderValue, UPGRADE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioTimer;
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, debug};

use super::ServerLimits;
use super::any_service::AnyService;
use super::handshake::{OpenedConnection, detect_protocol_and_handshake};
use super::listener::until_writes_stall;
use super::quota::ConnectionQuota;
use super::slots::{BusyBody, ConnectionActivity};
use super::socket::ServedSocket;
use crate::body::Body;
use crate::http2::Http2Connection;
use crate::listen::set_socket_options;
use crate::poll_on_wake::PollOnWake;
use crate::problem::Problem;
use crate::tls::{OpenedPlain, Secured, Tls, TlsMode};
use crate::{duplex, link};

/// How long a connection above the port's connection limit may take to send its request. The time
/// can be short, because other nodes send their requests immediately.
const OVER_LIMIT_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a connection waits for one more request after the caller's certificate has expired or
/// is no longer trusted.
pub(super) const LAST_REQUEST_WAIT_AFTER_CERT_EXPIRY: Duration = Duration::from_secs(1);

/// How long a stopping server waits for another request after a connection was opened or last used.
/// A caller that sends requests back to back cannot know yet that the server is stopping.
const NEXT_REQUEST_WAIT_AT_SHUTDOWN: Duration = Duration::from_millis(500);

/// How long the last responses of a closing connection may take. They may be streams.
const CLOSING_CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum buffer size of a connection, which also limits the size of a request header. It is
/// small because thousands of connections may be open.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// An accepted connection, and what it needs from its server.
pub(super) struct Connection {
    pub(super) service: Arc<dyn AnyService>,
    /// The port's limits at the time when the connection was accepted.
    pub(super) limits: ServerLimits,
    pub(super) shutdown: CancellationToken,
    pub(super) tracker: TaskTracker,
    /// Tracks to which caller the connection is charged within the port's connection limit.
    pub(super) quota: Arc<ConnectionQuota>,
}

impl Connection {
    /// Spawns the task that serves the connection. `from` is the caller's address, or `None` for a
    /// Unix socket.
    pub(super) fn spawn(self, stream: TcpStream, from: Option<IpAddr>) -> JoinHandle<()> {
        let tracker = self.tracker.clone();
        let stall_timeout = self.limits.stall_timeout;
        // A Unix socket has no `TCP_USER_TIMEOUT`, so a duplicate of its descriptor is watched for
        // a caller that stops reading.
        let unix_socket =
            from.is_none().then(|| stream.as_fd().try_clone_to_owned().ok()).flatten();
        let served = self.run(stream, from).in_current_span();
        let Some(socket) = unix_socket else { return tracker.spawn(served) };
        let served_or_stalled =
            select(Box::pin(served), Box::pin(until_writes_stall(socket, stall_timeout)));
        tracker.spawn(async { drop(served_or_stalled.await) })
    }

    /// Serves the connection until it ends.
    async fn run(self, stream: TcpStream, from: Option<IpAddr>) {
        let Self { service, limits, shutdown, tracker, quota } = self;
        let has_slot = quota.has_slot();
        let activity = quota.activity.clone();
        set_socket_options(&stream, limits.stall_timeout);
        let tls = service.tls();
        let must_encrypt = || tls.now().is_some_and(|current| current.mode() == TlsMode::Required);
        let was_plaintext_allowed = !must_encrypt();
        let timeout =
            if has_slot { limits.header_read_timeout } else { OVER_LIMIT_REQUEST_TIMEOUT };
        let certificates = tls.now();
        let takes_http2 = service.takes_http2();
        let port_certificates = certificates.as_deref();
        let opened = tokio::select! {
            biased;
            opened = detect_protocol_and_handshake(
                stream, port_certificates, takes_http2, &activity, timeout,
            ) => opened,
            () = until_shutdown_grace_ends(&shutdown, &activity) => None,
        };
        let Some(OpenedConnection { stream, is_http2, is_high_latency }) = opened else { return };
        let secured = certificates.as_ref().and_then(|current| current.caller_tls_details(&stream));
        if is_http2 {
            let connection = Http2Connection {
                quota,
                limits,
                idle_timeout: timeout,
                shutdown,
                tracker,
                tls,
                secured,
                was_plaintext_allowed,
            };
            return connection.serve(stream, service, is_high_latency).await;
        }
        let is_outdated = AtomicBool::new(false);
        let has_expired = || {
            let own = certificates.as_ref().and_then(|it| it.own());
            is_outdated.load(Ordering::Relaxed) || own.is_some_and(|own| own.left().is_zero())
        };
        let socket = ServedSocket::new(stream, Arc::clone(&activity));
        let handler = service_fn(|mut request: Request<Incoming>| {
            add_tls_extensions(&mut request, secured.as_ref(), was_plaintext_allowed, &tls);
            if let Some(from) = from.filter(|_| is_peer_upgrade(&request)) {
                request.extensions_mut().insert(link::CalledFrom(from));
            }
            // An encrypted connection must close if the caller's certificate is no longer valid, or
            // if this node's certificate has expired. A plain connection must close if TLS has
            // become required. This request is still served, because the caller could not know
            // that. The response announces the close.
            let must_close = if secured.is_some() { has_expired() } else { must_encrypt() };
            let busy = activity.mark_busy();
            let shutdown = &shutdown;
            let call = if !is_peer_upgrade(&request) && !quota.admit_request(&mut request) {
                Err(too_many_connections_response(limits.connections_max))
            } else if let Err(problem) = check_host(&request) {
                Err(problem.into_response())
            } else {
                Ok(quota.call(service.clone(), request))
            };
            async move {
                let response = match call {
                    Ok(call) => call.await,
                    Err(refusal) => refusal,
                };
                let mut response = response.map(|body| BusyBody::new(body, busy));
                let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
                if must_close || (shutdown.is_cancelled() || !has_slot) && !is_upgrade {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response)
            }
        });
        let connection = http1_builder(timeout).serve_connection(socket, handler).with_upgrades();
        let mut connection = pin!(connection);
        let must_close = PollOnWake::new(async {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = until_caller_certificate_invalid(&tls, secured.as_ref(), &is_outdated) => {}
                // When the connection is evicted to make space for another caller, only wake the
                // task. The connection then reads again, and ends if no request has arrived.
                () = async { loop { activity.eviction_notified().await; yield_now().await } } => {}
            }
        });
        let ended = tokio::select! {
            biased;
            ended = connection.as_mut() => ended,
            () = must_close => {
                let last_requests = async {
                    // At shutdown, wait briefly for one more request. Its response tells the caller
                    // that the connection closes.
                    tokio::select! {
                        biased;
                        ended = connection.as_mut(), if shutdown.is_cancelled() => return ended,
                        () = activity.until_idle(NEXT_REQUEST_WAIT_AT_SHUTDOWN),
                            if shutdown.is_cancelled() => {}
                        else => {}
                    }
                    connection.as_mut().graceful_shutdown();
                    connection.await
                };
                drain(last_requests, &shutdown, limits).await
            }
        };
        if let Err(error) = ended {
            debug!(%error, "a connection broke");
        }
    }
}

fn http1_builder(header_read_timeout: Duration) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(header_read_timeout)
        .max_buf_size(BUFFER_BYTES_MAX);
    builder
}

/// Completes when the server is stopping and this new connection has had enough time to send its
/// first request.
async fn until_shutdown_grace_ends(shutdown: &CancellationToken, activity: &ConnectionActivity) {
    shutdown.cancelled().await;
    activity.until_idle(NEXT_REQUEST_WAIT_AT_SHUTDOWN).await;
}

/// Lets a connection that accepts no more requests finish its responses, up to a timeout.
pub(crate) async fn drain(
    connection: impl Future<Output = hyper::Result<()>>,
    shutdown: &CancellationToken,
    limits: ServerLimits,
) -> hyper::Result<()> {
    tokio::select! {
        biased;
        ended = connection => return ended,
        () = async { shutdown.cancelled().await; sleep(limits.drain_timeout).await } => {}
        () = sleep(CLOSING_CONNECTION_TIMEOUT) => {}
    }
    debug!("cut a connection that did not drain");
    Ok(())
}

/// Records in the extensions of `request` how its connection uses TLS.
pub(crate) fn add_tls_extensions(
    request: &mut Request<Incoming>,
    secured: Option<&Secured>,
    was_plaintext_allowed: bool,
    tls: &Tls,
) {
    if let Some(secured) = secured {
        request.extensions_mut().insert(secured.clone());
    } else if was_plaintext_allowed && tls.now().is_some() {
        request.extensions_mut().insert(OpenedPlain);
    }
}

/// Completes when a connection must close because the caller's certificate has expired or is no
/// longer trusted. Sets `is_outdated` first, and then waits a moment for one more request, which
/// the caller may already be sending.
async fn until_caller_certificate_invalid(
    tls: &Tls,
    secured: Option<&Secured>,
    is_outdated: &AtomicBool,
) {
    let Some(secured) = secured.filter(|secured| secured.certificate.is_some()) else {
        return pending().await;
    };
    let why = tls.until_outdated(Some(secured)).await;
    debug!(%why, "a connection must end");
    is_outdated.store(true, Ordering::Relaxed);
    sleep(LAST_REQUEST_WAIT_AFTER_CERT_EXPIRY).await;
}

/// Returns whether `request` is another node's upgrade to a link or a watch connection. The path
/// must be checked, because other callers send `Upgrade` too, such as `curl --http2`.
fn is_peer_upgrade<B>(request: &Request<B>) -> bool {
    [link::PATH, duplex::PATH].contains(&request.uri().path())
        && request.headers().contains_key(UPGRADE)
}

/// Checks that a request has exactly one Host header, as HTTP/1.1 requires (RFC 9112 §3.2). With
/// several, a proxy and this server could each use a different one.
fn check_host<B>(request: &Request<B>) -> Result<(), Problem> {
    let hosts = request.headers().get_all(HOST).iter().count();
    let what = match hosts {
        0 if request.version() >= Version::HTTP_11 => "no Host header",
        0 | 1 => return Ok(()),
        _ => "more than one Host header",
    };
    Err(Problem::bad_request("Bad Host")
        .detail(format!("the request has {what}; HTTP/1.1 requires exactly one")))
}

/// Returns the 503 response for a connection above the port's connection limit.
pub(crate) fn too_many_connections_response(connections_max: usize) -> Response<Body> {
    let mut response = Problem::unavailable("Too many connections", Duration::from_secs(1))
        .detail(format!("all {connections_max} connections of this node are in use"))
        .hint("reuse connections, and open fewer of them")
        .into_response();
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
