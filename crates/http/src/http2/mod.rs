//! HTTP/2 connections, which clients with gRPC use, and browsers with TLS. Each carries many
//! requests at the same time.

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
use hyper::{Method, Request};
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
use super::grpc;
use super::poll_on_wake::PollOnWake;
use super::server::any_service::AnyService;
use super::server::{
    Answering, ConnectionQuota, ServerLimits, Wire, drain, record_tls, too_many_connections,
};
use super::stream::Stream;
use super::tls::{Secured, Tls};

/// How a caller who does not begin with TLS asks for HTTP/2. No other method begins so.
pub(super) const PREFACE: &[u8] = b"PRI";

/// The protocols that a node offers with TLS, the best one first.
pub(super) const PROTOCOLS: [&[u8]; 2] = [HTTP2, b"http/1.1"];

/// The name of HTTP/2 among them.
pub(super) const HTTP2: &[u8] = b"h2";

/// Requests at the same time on one connection. Kubernetes has one for each kind of object.
const REQUESTS_MAX: u32 = 4096;

/// Bytes of one body that a caller may send before anybody reads them.
const UNREAD_BYTES_MAX: u32 = 64 << 10;

/// The same for a caller that is far away, where each window takes a long round trip. Fewer of
/// these bodies can wait for memory.
const FAR_UNREAD_BYTES_MAX: u32 = 1 << 20;

tokio::task_local! {
    /// The window of the request that this task serves.
    static WINDOW: u32;
}

/// How many bytes of a body of `bytes` can arrive while this task does not read it.
pub(super) fn unread_bytes_max(bytes: usize) -> usize {
    let window = WINDOW.try_with(|window| *window).unwrap_or(UNREAD_BYTES_MAX);
    let bytes = u32::try_from(bytes).unwrap_or(window).clamp(UNREAD_BYTES_MAX, window);
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The window of the connection is larger than all that `body` lets wait for memory. Such bodies
/// could fill a smaller one, and those that have the memory could then never finish.
const ALL_UNREAD_BYTES_MAX: u32 = REQUESTS_MAX * UNREAD_BYTES_MAX;

/// Requests that arrive together with their cancellation, in one turn of the connection's task.
/// `h2` ends the connection above this, by default at 20. A node that was paused finds thousands.
const CANCELLED_MAX: usize = 1 << 16;

/// Streams that `h2` resets as errors in the whole life of a connection, before it ends that; by
/// default 1024. Correct clients cause them too, with a body that arrives after its refusal. A
/// limit must remain, because each reset waits in memory until the caller reads.
const RESETS_MAX: usize = 1 << 16;

/// Bytes of one answer that wait for the socket, if the caller's window allows them.
const UNSENT_BYTES_MAX: usize = 400 << 10;

/// The longest header of a request.
const HEADER_BYTES_MAX: u32 = 64 << 10;

/// How often a caller must show that it is still there. An answer that streams may say nothing for
/// hours.
const PING: Duration = Duration::from_secs(30);

/// How long its reply may take. The kernel notices sooner if the caller's machine is gone.
const PING_TIMEOUT: Duration = Duration::from_secs(60);

/// How often it is checked whether callers read their answers.
const CHECK: Duration = Duration::from_secs(1);

/// How long a connection without requests may take to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// What a connection needs from its server.
pub(super) struct Http2 {
    /// Its place at the port.
    pub(super) quota: Arc<ConnectionQuota>,
    /// The limits of the port.
    pub(super) limits: ServerLimits,
    /// How long it may have no request.
    pub(super) idle_timeout: Duration,
    /// Cancelled when the server stops.
    pub(super) shutdown: CancellationToken,
    /// Has the tasks of its requests.
    pub(super) tracker: TaskTracker,
    /// The certificates that count.
    pub(super) tls: Tls,
    /// With TLS, what is known about the caller.
    pub(super) secured: Option<Secured>,
    /// Whether callers without TLS were served when it opened.
    pub(super) is_plain_allowed: bool,
}

impl Http2 {
    /// Serves a connection until it ends. One that gets no slot ends after its first answer.
    pub(super) async fn serve(self, stream: Stream, service: Arc<dyn AnyService>, is_far: bool) {
        let Self { quota, limits, idle_timeout, shutdown, tracker, tls, secured, .. } = self;
        let is_plain_allowed = self.is_plain_allowed;
        let (unread, activity) = (Unread::default(), quota.activity.clone());
        let (its, parts, shown) = (activity.clone(), unread.clone(), secured.clone());
        // Cancelled when a caller without a slot has its answer.
        let refused = CancellationToken::new();
        let (certificates, has_slot) = (tls.clone(), quota.has_slot());
        let refusal = refused.clone();
        let answer = service_fn(move |mut request: Request<Incoming>| {
            name_host(&mut request);
            record_tls(&mut request, shown.as_ref(), is_plain_allowed, &certificates);
            let (busy, unread) = (its.busy(), parts.clone());
            let is_head = request.method() == Method::HEAD;
            let is_grpc = grpc::is_declared(request.headers());
            let call = quota.passes(&mut request);
            let call = call.then(|| quota.call(service.clone(), request));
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
                    // hyper leaves the body out only with HTTP/1.1.
                    if let Some(length) = answer.body().size_hint().exact() {
                        answer.headers_mut().insert(CONTENT_LENGTH, length.into());
                    }
                    *answer.body_mut() = super::Body::empty();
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
            .serve_connection(Repaired::new(Wire::for_http2(stream, activity.clone())), answer);
        let mut connection = pin!(connection);
        let mut must_end = PollOnWake::new(async {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = refused.cancelled() => {}
                // If TLS was required from the start, answers tell callers without it.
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
                        // A request may have arrived just before.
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

/// Sets every limit that hyper offers, so that none depends on its defaults.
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

/// Copies the host from the URI, where HTTP/2 has it, to the headers. The check for calls from
/// other websites looks there.
fn name_host(request: &mut Request<Incoming>) {
    if request.headers().contains_key(HOST) {
        return;
    }
    let host = request.uri().authority().map(|host| HeaderValue::from_str(host.as_str()));
    if let Some(Ok(host)) = host {
        request.headers_mut().insert(HOST, host);
    }
}

/// Adds the date, and removes what is about HTTP/1.1 connections. gRPC uses neither.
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

/// Runs the requests of a connection, at most until it ends.
#[derive(Debug, Clone)]
struct Tasks {
    tracker: TaskTracker,
    /// The connection owns them, so they end with it.
    running: Weak<Mutex<Running>>,
    /// Bytes of each body that may arrive unread.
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

/// The tasks of the requests of one connection, and some that have ended. A `JoinSet` would cost
/// each request an allocation and several locks more.
#[derive(Debug, Default)]
struct Running(Vec<AbortOnDropHandle<()>>);

impl Running {
    fn spawn(&mut self, request: impl Future<Output = ()> + Send + 'static) {
        if self.0.len() == self.0.capacity() {
            self.forget_ended();
        }
        self.0.push(AbortOnDropHandle::new(tokio::spawn(request)));
    }

    /// Leaves space for as many new tasks as remain, so that these pay for the next pass.
    fn forget_ended(&mut self) {
        self.0.retain(|task| !task.is_finished());
        let spare = self.0.len().max(4);
        self.0.shrink_to(4 * spare);
        self.0.reserve_exact(spare);
    }

    /// Ends these requests. `h2` resets their streams, and frees what they have not sent.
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
