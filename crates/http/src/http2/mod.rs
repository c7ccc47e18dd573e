//! Serves HTTP/2 connections, which gRPC clients use, and browsers over TLS. Each connection
//! carries many concurrent requests.

mod authority;
#[cfg(test)]
mod tests;
mod unread;

use std::collections::HashSet;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use hyper::body::{Body as _, Incoming};
use hyper::header::{CONNECTION, CONTENT_LENGTH, DATE, HOST, HeaderMap, HeaderValue, UPGRADE};
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;
use tokio::task;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::{Instrument as _, debug};

use self::authority::{AuthorityRepair, FRAME_BYTES_MAX};
pub use self::unread::MayWait;
use self::unread::{ChunkedBody, UnreadChunks};
use super::body::Body;
use super::grpc;
use super::poll_on_wake::PollOnWake;
use super::server::any_service::AnyService;
use super::server::{
    BusyBody, ConnectionQuota, ServedSocket, ServerLimits, add_tls_extensions, drain,
    too_many_connections_response,
};
use super::stream::Stream;
use super::tls::{Secured, Tls};

/// The first bytes of the HTTP/2 connection preface, by which a caller without TLS selects HTTP/2.
/// No HTTP/1.1 method begins with them.
pub(super) const PREFACE_START: &[u8] = b"PRI";

/// The ALPN protocols that a node offers, in order of preference.
pub(super) const ALPN_PROTOCOLS: [&[u8]; 2] = [ALPN_HTTP2, b"http/1.1"];

/// The ALPN name of HTTP/2.
pub(super) const ALPN_HTTP2: &[u8] = b"h2";

/// The maximum number of concurrent requests on one connection. The limit is high because
/// Kubernetes keeps a watch open for each kind of object.
const CONCURRENT_REQUESTS_MAX: u32 = 4096;

/// The flow-control window of a request: how many bytes of its body a caller may send before the
/// handler reads them.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;

/// The larger flow-control window for requests from a caller with a long round-trip time. A small
/// window would slow down such a caller's uploads. The drawback is that fewer such bodies can wait
/// for the memory budget at once.
const HIGH_LATENCY_STREAM_WINDOW_BYTES: u32 = 1 << 20;

tokio::task_local! {
    /// The flow-control window, in bytes, of the request that this task serves.
    static REQUEST_WINDOW_BYTES: u32;
}

/// Returns the memory to reserve for a request body of length `bytes` while the current task is not
/// reading it. The caller can send one flow-control window meanwhile, so the result is `bytes`,
/// clamped between the default window and this request's window.
pub(super) fn unread_body_bytes_max(bytes: usize) -> usize {
    let window = REQUEST_WINDOW_BYTES.try_with(|window| *window).unwrap_or(STREAM_WINDOW_BYTES);
    let bytes = u32::try_from(bytes).unwrap_or(window).clamp(STREAM_WINDOW_BYTES, window);
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The flow-control window of the whole connection.
///
/// Request bodies that wait for memory are not read, so they occupy part of this window. If they
/// could fill it, the bodies that already hold the memory could never finish. So the window is
/// larger than the budget for waiting bodies.
const CONNECTION_WINDOW_BYTES: u32 = CONCURRENT_REQUESTS_MAX * STREAM_WINDOW_BYTES;

/// The maximum number of streams that a caller may open and reset before the connection's task has
/// accepted them. Above this limit, `h2` closes the connection. The default is 20, but a node that
/// resumes after a pause finds thousands of such streams.
const PENDING_RESETS_MAX: usize = 1 << 16;

/// How many streams `h2` may reset because of errors during the life of a connection, before it
/// closes the connection. The default is 1024, but correct clients cause such resets too, when a
/// body arrives after its request was refused. Some limit must remain, because each reset stays in
/// memory until the caller reads it.
const ERROR_RESETS_MAX: usize = 1 << 16;

/// How many bytes of one response may be buffered for the socket, if the caller's window allows
/// them.
const UNSENT_RESPONSE_BYTES_MAX: usize = 400 << 10;

/// The maximum size of a request's headers, in bytes.
const HEADER_BYTES_MAX: u32 = 64 << 10;

/// How often the server pings a caller to check that it is still there. A streamed response may be
/// silent for hours.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// How long the reply to a ping may take. If the caller's machine is gone, the kernel notices
/// sooner.
const PING_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a connection looks for responses that the caller has stopped reading.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the graceful shutdown of an idle connection may take.
const IDLE_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings and shared state that an HTTP/2 connection gets from its server.
pub(super) struct Http2Connection {
    /// Tracks whether the connection is within the port's connection limit, and which caller it is
    /// charged to.
    pub(super) quota: Arc<ConnectionQuota>,
    /// The limits of the port.
    pub(super) limits: ServerLimits,
    /// How long the connection stays open without a request.
    pub(super) idle_timeout: Duration,
    /// Cancelled when the server stops.
    pub(super) shutdown: CancellationToken,
    /// Tracks the tasks that serve the requests.
    pub(super) tracker: TaskTracker,
    /// The node's current certificates.
    pub(super) tls: Tls,
    /// The caller's TLS details, or `None` if the connection is not encrypted.
    pub(super) secured: Option<Secured>,
    /// Whether the node served callers without TLS when the connection opened.
    pub(super) was_plaintext_allowed: bool,
}

impl Http2Connection {
    /// Serves the connection until it closes. A connection above the port's connection limit is
    /// closed after its first response, unless its caller qualifies for one of the connections that
    /// the port keeps in reserve. `is_high_latency` selects the larger flow-control window.
    pub(super) async fn serve(
        self,
        stream: Stream,
        service: Arc<dyn AnyService>,
        is_high_latency: bool,
    ) {
        let Self { quota, limits, idle_timeout, shutdown, tracker, tls, secured, .. } = self;
        let was_plaintext_allowed = self.was_plaintext_allowed;
        let unread = UnreadChunks::default();
        let activity = quota.activity.clone();
        let has_slot = quota.has_slot();
        // Cancelled to close a connection above the port's connection limit, once its caller has a
        // response.
        let refused = CancellationToken::new();
        // The request handler owns these clones.
        let handler_activity = activity.clone();
        let handler_unread = unread.clone();
        let handler_secured = secured.clone();
        let handler_tls = tls.clone();
        let refusal = refused.clone();
        let handler = service_fn(move |mut request: Request<Incoming>| {
            copy_authority_to_host(&mut request);
            add_tls_extensions(
                &mut request,
                handler_secured.as_ref(),
                was_plaintext_allowed,
                &handler_tls,
            );
            let busy = handler_activity.mark_busy();
            let unread = handler_unread.clone();
            let is_head = request.method() == Method::HEAD;
            let is_grpc = grpc::is_declared(request.headers());
            let call =
                quota.admit_request(&mut request).then(|| quota.call(service.clone(), request));
            let above_limit = (!has_slot).then(|| (quota.clone(), refusal.clone()));
            async move {
                let mut response = match call {
                    Some(call) => call.await,
                    None => too_many_connections_response(limits.connections_max),
                };
                if let Some((_, refusal)) = above_limit.filter(|(quota, _)| !quota.has_slot()) {
                    refusal.cancel();
                }
                if is_grpc {
                    response = grpc::convert_http_error(response);
                }
                if is_head {
                    strip_body(&mut response);
                }
                adapt_response_headers_to_http2(response.headers_mut());
                let may_wait = response.extensions().get().copied();
                Ok::<_, Infallible>(
                    response
                        .map(|body| ChunkedBody::new(BusyBody::new(body, busy), may_wait, unread)),
                )
            }
        });
        let running = Arc::default();
        let window =
            if is_high_latency { HIGH_LATENCY_STREAM_WINDOW_BYTES } else { STREAM_WINDOW_BYTES };
        let executor = RequestExecutor {
            tracker,
            request_tasks: Arc::downgrade(&running),
            stream_window_bytes: window,
        };
        let socket = AuthorityRepair::new(ServedSocket::for_http2(stream, activity.clone()));
        let connection = connection_builder(executor).serve_connection(socket, handler);
        let mut connection = pin!(connection);
        let mut must_close = PollOnWake::new(async {
            // If TLS was already required when a plain connection opened, keep the connection, so
            // that its responses can tell the caller to use TLS.
            let can_become_outdated = secured.is_some() || was_plaintext_allowed;
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = refused.cancelled() => {}
                why = tls.until_outdated(secured.as_ref()), if can_become_outdated => {
                    debug!(%why, "a connection must end");
                }
            }
        });
        let done = loop {
            tokio::select! {
                biased;
                done = connection.as_mut() => break done,
                () = &mut must_close => {
                    connection.as_mut().graceful_shutdown();
                    break drain(connection, &shutdown, limits).await;
                }
                () = PollOnWake::new(activity.until_idle(idle_timeout)) => {
                    connection.as_mut().graceful_shutdown();
                    tokio::select! {
                        biased;
                        done = connection.as_mut() => break done,
                        // A request may have arrived just before the shutdown. If so, keep serving
                        // it.
                        () = sleep(IDLE_CLOSE_TIMEOUT) => if !activity.is_busy() { return },
                    }
                }
                () = sleep(STALL_CHECK_INTERVAL) => {
                    let stalled = unread.stalled_tasks(limits.stall_timeout);
                    let mut running = running.lock();
                    running.remove_finished();
                    running.cancel(&stalled);
                }
            }
        };
        if let Err(error) = done {
            debug!(%error, "a connection broke");
        }
    }
}

/// Removes the body from the response to a HEAD request, which hyper does only for HTTP/1.1.
fn strip_body(response: &mut Response<Body>) {
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    *response.body_mut() = Body::empty();
}

/// Returns a connection builder that sets every limit explicitly, so that no limit depends on
/// hyper's defaults.
fn connection_builder(executor: RequestExecutor) -> http2::Builder<RequestExecutor> {
    let window = executor.stream_window_bytes;
    let mut builder = http2::Builder::new(executor);
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(CONCURRENT_REQUESTS_MAX)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .initial_stream_window_size(window)
        .max_frame_size(u32::from(FRAME_BYTES_MAX))
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buf_size(UNSENT_RESPONSE_BYTES_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_local_error_reset_streams(ERROR_RESETS_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

/// Copies the authority of the URI, where HTTP/2 carries the host, into the `Host` header. The
/// check for cross-site requests reads that header.
fn copy_authority_to_host(request: &mut Request<Incoming>) {
    if request.headers().contains_key(HOST) {
        return;
    }
    let host = request.uri().authority().map(|host| HeaderValue::from_str(host.as_str()));
    if let Some(Ok(host)) = host {
        request.headers_mut().insert(HOST, host);
    }
}

/// Adds `Date` to a response, and removes the headers that apply only to HTTP/1.1 connections. gRPC
/// responses need neither change.
fn adapt_response_headers_to_http2(headers: &mut HeaderMap) {
    if grpc::is_declared(headers) {
        return;
    }
    headers.remove(CONNECTION);
    headers.remove(UPGRADE);
    if let Ok(now) = httpdate::fmt_http_date(SystemTime::now()).try_into() {
        headers.entry(DATE).or_insert(now);
    }
}

/// The executor that spawns a task for each request of a connection.
#[derive(Debug, Clone)]
struct RequestExecutor {
    tracker: TaskTracker,
    /// The running request tasks. The reference is weak because the connection must own the tasks,
    /// so that they are aborted when it closes.
    request_tasks: Weak<Mutex<RequestTasks>>,
    /// The flow-control window of each request, in bytes.
    stream_window_bytes: u32,
}

impl<F> Executor<F> for RequestExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        let Some(running) = self.request_tasks.upgrade() else { return };
        let request = REQUEST_WINDOW_BYTES.scope(self.stream_window_bytes, request);
        running.lock().spawn(self.tracker.track_future(request).in_current_span());
    }
}

/// The request tasks of one connection, including some that have finished. A `JoinSet` would cost
/// each request one more allocation and several more locks.
#[derive(Debug, Default)]
struct RequestTasks(Vec<AbortOnDropHandle<()>>);

impl RequestTasks {
    /// Spawns the task for one request. The task is aborted when this list is dropped.
    fn spawn(&mut self, request: impl Future<Output = ()> + Send + 'static) {
        if self.0.len() == self.0.capacity() {
            self.remove_finished();
        }
        self.0.push(AbortOnDropHandle::new(tokio::spawn(request)));
    }

    /// Removes the finished tasks. Leaves capacity for as many new tasks as there are running ones,
    /// which amortizes the cost of the next cleanup.
    fn remove_finished(&mut self) {
        self.0.retain(|task| !task.is_finished());
        let spare = self.0.len().max(4);
        self.0.shrink_to(4 * spare);
        self.0.reserve_exact(spare);
    }

    /// Aborts these request tasks. `h2` then resets their streams, and frees their unsent data.
    fn cancel(&self, tasks: &[task::Id]) {
        if tasks.is_empty() {
            return;
        }
        let tasks: HashSet<_> = tasks.iter().collect();
        for task in self.0.iter().filter(|task| tasks.contains(&task.abort_handle().id())) {
            debug!("cancelled an answer that its caller does not read");
            task.abort();
        }
    }
}
