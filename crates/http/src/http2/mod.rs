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
use paxosd_core::types::locks::Mutex;
use tokio::task;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::{Instrument as _, debug};

use self::authority::{FRAME_BYTES_MAX, Repaired};
pub use self::unread::MayWait;
use self::unread::{Parts, Unread};
use super::body::Body;
use super::grpc;
use super::poll_on_wake::PollOnWake;
use super::server::any_service::AnyService;
use super::server::{
    Answering, ConnectionQuota, ServerLimits, Wire, drain, record_tls, too_many_connections,
};
use super::stream::Stream;
use super::tls::{Secured, Tls};

/// The first bytes of the HTTP/2 connection preface, by which a caller without TLS selects HTTP/2.
/// No HTTP/1.1 method begins with them.
pub(super) const PREFACE: &[u8] = b"PRI";

/// The ALPN protocols that a node offers, in order of preference.
pub(super) const PROTOCOLS: [&[u8]; 2] = [HTTP2, b"http/1.1"];

/// The ALPN name of HTTP/2.
pub(super) const HTTP2: &[u8] = b"h2";

/// The maximum number of concurrent requests on one connection. Kubernetes keeps a watch open for
/// each kind of object.
const REQUESTS_MAX: u32 = 4096;

/// The flow-control window of a request: how many bytes of its body a caller may send before the
/// handler reads them.
const UNREAD_BYTES_MAX: u32 = 64 << 10;

/// The flow-control window of a request from a distant caller, for which each window costs a long
/// round trip. The price is that fewer such bodies can wait for the memory budget.
const FAR_UNREAD_BYTES_MAX: u32 = 1 << 20;

tokio::task_local! {
    /// The flow-control window, in bytes, of the request that this task serves.
    static WINDOW: u32;
}

/// Returns how many bytes to reserve for the data of a body of length `bytes` that can arrive
/// before the current task reads it. The result lies between the default window and this request's
/// window.
pub(super) fn unread_bytes_max(bytes: usize) -> usize {
    let window = WINDOW.try_with(|window| *window).unwrap_or(UNREAD_BYTES_MAX);
    let bytes = u32::try_from(bytes).unwrap_or(window).clamp(UNREAD_BYTES_MAX, window);
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The flow-control window of the whole connection. It is larger than the budget for bodies that
/// wait for memory. Waiting bodies could fill a smaller window, and the bodies that hold the memory
/// could then never finish.
const ALL_UNREAD_BYTES_MAX: u32 = REQUESTS_MAX * UNREAD_BYTES_MAX;

/// How many requests may arrive together with their cancellation, before the connection's task has
/// accepted them. Above this limit, `h2` closes the connection. Its default is 20, but a node that
/// was paused finds thousands.
const CANCELLED_MAX: usize = 1 << 16;

/// How many streams `h2` may reset because of errors during the life of a connection, before it
/// closes the connection. The default is 1024, but correct clients cause such resets too, when a
/// body arrives after its request was refused. Some limit must remain, because each reset stays in
/// memory until the caller reads it.
const RESETS_MAX: usize = 1 << 16;

/// How many bytes of one response may be buffered for the socket, if the caller's window allows
/// them.
const UNSENT_BYTES_MAX: usize = 400 << 10;

/// The maximum size of a request's headers, in bytes.
const HEADER_BYTES_MAX: u32 = 64 << 10;

/// How often the server pings a caller to check that it is still there. A streamed response may be
/// silent for hours.
const PING: Duration = Duration::from_secs(30);

/// How long the reply to a ping may take. If the caller's machine is gone, the kernel notices
/// sooner.
const PING_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a connection looks for responses that the caller has stopped reading.
const CHECK: Duration = Duration::from_secs(1);

/// How long the graceful shutdown of an idle connection may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings and shared state that an HTTP/2 connection gets from its server.
pub(super) struct Http2 {
    /// The connection's slot within the port's connection limit.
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
    pub(super) is_plain_allowed: bool,
}

impl Http2 {
    /// Serves the connection until it closes. A connection that gets no slot is closed after its
    /// first response. `is_far` selects the larger flow-control window.
    pub(super) async fn serve(self, stream: Stream, service: Arc<dyn AnyService>, is_far: bool) {
        let Self { quota, limits, idle_timeout, shutdown, tracker, tls, secured, .. } = self;
        let is_plain_allowed = self.is_plain_allowed;
        let unread = Unread::default();
        let activity = quota.activity.clone();
        let has_slot = quota.has_slot();
        // Cancelled once a caller without a slot has its response.
        let refused = CancellationToken::new();
        // The request handler owns these clones.
        let (handler_activity, handler_unread) = (activity.clone(), unread.clone());
        let (handler_secured, handler_tls) = (secured.clone(), tls.clone());
        let refusal = refused.clone();
        let handler = service_fn(move |mut request: Request<Incoming>| {
            name_host(&mut request);
            record_tls(&mut request, handler_secured.as_ref(), is_plain_allowed, &handler_tls);
            let busy = handler_activity.busy();
            let unread = handler_unread.clone();
            let is_head = request.method() == Method::HEAD;
            let is_grpc = grpc::is_declared(request.headers());
            let call = quota.passes(&mut request).then(|| quota.call(service.clone(), request));
            let above_limit = (!has_slot).then(|| (quota.clone(), refusal.clone()));
            async move {
                let mut answer = match call {
                    Some(call) => call.await,
                    None => too_many_connections(limits.connections_max),
                };
                if let Some((_, refusal)) = above_limit.filter(|(quota, _)| !quota.has_slot()) {
                    refusal.cancel();
                }
                if is_grpc {
                    answer = grpc::with_status(answer);
                }
                if is_head {
                    strip_body(&mut answer);
                }
                finish_headers(answer.headers_mut());
                let may_wait = answer.extensions().get().copied();
                Ok::<_, Infallible>(
                    answer.map(|body| Parts::new(Answering::new(body, busy), may_wait, unread)),
                )
            }
        });
        let running = Arc::default();
        let window = if is_far { FAR_UNREAD_BYTES_MAX } else { UNREAD_BYTES_MAX };
        let connection = builder(Tasks { tracker, running: Arc::downgrade(&running), window })
            .serve_connection(Repaired::new(Wire::for_http2(stream, activity.clone())), handler);
        let mut connection = pin!(connection);
        let mut must_end = PollOnWake::new(async {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = refused.cancelled() => {}
                // If TLS was already required when a plain connection opened, keep the connection,
                // so that its responses can tell the caller to use TLS.
                why = tls.outdates(secured.as_ref()), if secured.is_some() || is_plain_allowed => {
                    debug!(%why, "a connection must end");
                }
            }
        });
        let done = loop {
            tokio::select! {
                biased;
                done = connection.as_mut() => break done,
                () = &mut must_end => {
                    connection.as_mut().graceful_shutdown();
                    break drain(connection, &shutdown, limits).await;
                }
                () = PollOnWake::new(activity.unused(idle_timeout)) => {
                    connection.as_mut().graceful_shutdown();
                    tokio::select! {
                        biased;
                        done = connection.as_mut() => break done,
                        // A request may have arrived just before the shutdown. If so, keep serving
                        // it.
                        () = sleep(CLOSE_TIMEOUT) => if !activity.is_busy() { return },
                    }
                }
                () = sleep(CHECK) => {
                    let stalled = unread.stalled(limits.stall_timeout);
                    let mut running = running.lock();
                    running.forget_ended();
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
fn builder(tasks: Tasks) -> http2::Builder<Tasks> {
    let window = tasks.window;
    let mut builder = http2::Builder::new(tasks);
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(REQUESTS_MAX)
        .initial_connection_window_size(ALL_UNREAD_BYTES_MAX)
        .initial_stream_window_size(window)
        .max_frame_size(u32::from(FRAME_BYTES_MAX))
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buf_size(UNSENT_BYTES_MAX)
        .max_pending_accept_reset_streams(CANCELLED_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .keep_alive_interval(PING)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

/// Copies the authority of the URI, where HTTP/2 carries the host, into the `Host` header. The
/// check for cross-site requests reads that header.
fn name_host(request: &mut Request<Incoming>) {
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
fn finish_headers(headers: &mut HeaderMap) {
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
struct Tasks {
    tracker: TaskTracker,
    /// A weak reference, because the connection owns the tasks, so that they are aborted when it
    /// closes.
    running: Weak<Mutex<Running>>,
    /// The flow-control window of each request, in bytes.
    window: u32,
}

impl<F> Executor<F> for Tasks
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        let Some(running) = self.running.upgrade() else { return };
        let request = WINDOW.scope(self.window, request);
        running.lock().spawn(self.tracker.track_future(request).in_current_span());
    }
}

/// The request tasks of one connection, including some that have finished. A `JoinSet` would cost
/// each request one more allocation and several more locks.
#[derive(Debug, Default)]
struct Running(Vec<AbortOnDropHandle<()>>);

impl Running {
    fn spawn(&mut self, request: impl Future<Output = ()> + Send + 'static) {
        if self.0.len() == self.0.capacity() {
            self.forget_ended();
        }
        self.0.push(AbortOnDropHandle::new(tokio::spawn(request)));
    }

    /// Removes the finished tasks. Leaves capacity for as many new tasks as remain, so that the
    /// cost of the next pass is amortized over them.
    fn forget_ended(&mut self) {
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
