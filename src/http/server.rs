//! The HTTP server. It limits the number of connections and their idle time, and serves each in its
//! own task.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::header::{CONNECTION, HOST, HeaderValue, UPGRADE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, Version};
use hyper_util::rt::TokioTimer;
use rustix::io::ioctl_fionread;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, debug, warn};

use super::body::Body;
use super::connection_slots::{Activity, Answering, ConnectionSlot, ConnectionSlots, Wire};
use super::http2::{Http2, PREFACE};
use super::link;
use super::listen::set_options;
use super::poll_on_wake::PollOnWake;
use super::problem::Problem;
use super::stream::Stream;
use super::tls::{Certificates, OpenedPlain, Secured, Tls, TlsMode};

/// How many connections above the limit one port keeps open. They get a 503, unless another node
/// asks for a link.
pub const REFUSALS_MAX: usize = 32;

/// How long such a connection may take to send its request. Nodes send theirs at once.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long it may take to agree about TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How much longer it may take when another caller needs the place.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(200);

/// When the certificate of a caller no longer counts, its connection waits so long for one more
/// request.
const NEXT_REQUEST: Duration = Duration::from_secs(1);

/// How long the last answer on such a connection may take. It may be a stream.
const LAST_ANSWER: Duration = Duration::from_secs(60);

/// Between two looks at the first bytes of a caller, if they do not yet tell the protocol.
const LOOK: Duration = Duration::from_millis(5);

/// The first byte of a caller that speaks TLS. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// The buffer of each connection, and its longest request header. Thousands of connections may be
/// open.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// How often the number of connections is compared with the limit while no new ones arrive. The
/// limit may have been lowered.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait when the process has no file descriptors left, so that some can be closed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers requests.
pub trait Service: Send + Sync + 'static {
    /// The answer to `request`. The future is dropped when the caller disconnects.
    fn call(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Body>> + Send;

    /// The certificates for callers who begin with TLS, if there are any.
    fn tls(&self) -> Tls {
        Tls::default()
    }
}

/// The limits of one port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLimits {
    /// Connections at the same time. When few are left, those that wait for a request are closed.
    /// Links between nodes do not count, and are accepted above the limit, so that callers cannot
    /// block the protocol.
    pub connections_max: usize,
    /// How long a connection may wait for the next complete request header. So a header that
    /// arrives slowly costs no more than an idle connection.
    pub header_read_timeout: Duration,
    /// How long an answer may wait for its caller to read. The connection is cut if the caller
    /// reads nothing in this time, or less than about a sixteenth of its socket's buffer. The rest
    /// of the answer stays in memory meanwhile. With HTTP/2, a caller can also stop reading one
    /// answer. Then only that one is cancelled, unless it [may wait](super::MayWait).
    pub stall_timeout: Duration,
    /// How long requests may continue after a shutdown has begun.
    pub drain_timeout: Duration,
}

/// Serves `listener` until `shutdown`. A connection keeps the `limits` that it started with, except
/// that the number of connections follows the limit.
///
/// Connections are tasks of `tracker`: when it is empty, every request has ended or was cut after
/// `drain_timeout`.
pub async fn serve<S: Service>(
    listener: TcpListener,
    limits: impl Fn() -> ServerLimits + Send + 'static,
    service: Arc<S>,
    shutdown: CancellationToken,
    tracker: TaskTracker,
) {
    let slots = ConnectionSlots::default();
    let mut refusals = Refusals::default();
    let mut is_full = false;
    let mut is_failing = false;
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            accepted = listener.accept() => accepted,
            () = sleep(CHECK_INTERVAL) => {
                slots.evict_idle(limits().connections_max);
                continue;
            }
        };
        let stream = match accepted {
            Ok((stream, _)) => {
                is_failing = false;
                stream
            }
            Err(error) if concerns_one_connection(&error) => {
                debug!(%error, "a connection broke before it was accepted");
                continue;
            }
            Err(error) => {
                if !is_failing {
                    warn!(%error, "cannot accept connections; trying again");
                }
                is_failing = true;
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let limits = limits();
        let slot = slots.take(limits.connections_max);
        if slots.evict_idle(limits.connections_max) {
            // This lets most of them end before the next one arrives.
            yield_now().await;
        }
        if slot.is_none() != is_full {
            is_full = slot.is_none();
            if is_full {
                warn!(connections_max = limits.connections_max, "all connections are in use");
            }
        }
        let connection = Connection {
            service: Arc::clone(&service),
            limits,
            shutdown: shutdown.clone(),
            tracker: tracker.clone(),
            slot,
        };
        let is_refused = connection.slot.is_none();
        let task = tracker.spawn(connection.run(stream).in_current_span());
        if is_refused {
            refusals.add(task).await;
        }
    }
}

/// Whether the error is about a single connection, and not the listener. After any other error the
/// server must pause, or it would spin when the process has no file descriptors left.
fn concerns_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::Interrupted
    )
}

struct Connection<S> {
    service: Arc<S>,
    limits: ServerLimits,
    shutdown: CancellationToken,
    tracker: TaskTracker,
    /// Without a place, the connection gets a 503, unless it becomes a link.
    slot: Option<ConnectionSlot>,
}

/// The connections without a place, oldest first.
#[derive(Debug, Default)]
struct Refusals(VecDeque<JoinHandle<()>>);

impl Refusals {
    /// Adds a connection. If there are too many, the oldest is closed, so that silent callers
    /// cannot keep other nodes out. Returns when the oldest is closed, so that there are never
    /// more.
    async fn add(&mut self, connection: JoinHandle<()>) {
        // This lets the connection be answered before many more arrive and it is closed itself.
        yield_now().await;
        self.0.push_back(connection);
        if self.0.len() > REFUSALS_MAX
            && let Some(oldest) = self.0.pop_front()
        {
            oldest.abort();
            drop(oldest.await);
        }
    }
}

impl<S: Service> Connection<S> {
    async fn run(self, stream: TcpStream) {
        let Self { service, limits, shutdown, tracker, slot } = self;
        let is_served = slot.is_some();
        // Nobody asks a connection without a place to leave: it ends soon anyway.
        let activity =
            slot.as_ref().map_or_else(|| Arc::new(Activity::new()), ConnectionSlot::activity);
        set_options(&stream, limits.stall_timeout);
        let tls = service.tls();
        let must_encrypt = || tls.now().is_some_and(|it| it.mode() == TlsMode::Required);
        let is_plain_allowed = !must_encrypt();
        let from = stream.peer_addr().ok().map(|from| link::CalledFrom(from.ip()));
        let timeout = if is_served { limits.header_read_timeout } else { REFUSAL_TIMEOUT };
        let certificates = tls.now();
        let opened = tokio::select! {
            biased;
            () = shutdown.cancelled() => None,
            opened = open(stream, certificates.as_deref(), &activity, timeout) => opened,
        };
        let Some((stream, is_http2)) = opened else { return };
        let secured = stream.secured();
        if is_http2 {
            let connection = Http2 {
                activity,
                limits,
                idle_timeout: timeout,
                shutdown,
                tracker,
                tls,
                is_plain_allowed,
            };
            return connection.serve(stream, service, is_served).await;
        }
        let is_outdated = AtomicBool::new(false);
        let has_ended = || {
            let ours = certificates.as_ref().and_then(|it| it.own());
            is_outdated.load(Ordering::Relaxed) || ours.is_some_and(|it| it.left().is_zero())
        };
        let wire = Wire::new(stream, Arc::clone(&activity));
        let answer = service_fn(|mut request: Request<Incoming>| {
            mark(&mut request, secured.as_ref(), is_plain_allowed, &tls);
            if let Some(from) = from.filter(|_| is_link(&request)) {
                request.extensions_mut().insert(from);
            }
            // The next request may be on its way already, so it is still answered.
            let must_end = if secured.is_some() { has_ended() } else { must_encrypt() };
            let busy = activity.busy();
            let call = if !is_served && !is_link(&request) {
                Err(crowded(limits.connections_max))
            } else if let Err(problem) = check_host(&request) {
                Err(problem.into_response())
            } else {
                // In a box, because hyper moves this future several times.
                Ok(Box::pin(Arc::clone(&service).call(request)))
            };
            async move {
                let answer = match call {
                    Ok(call) => call.await,
                    Err(refusal) => refusal,
                };
                let mut answer = answer.map(|body| Answering::new(body, busy));
                if must_end {
                    answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(answer)
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(timeout)
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(wire, answer)
            .with_upgrades();
        let mut connection = pin!(connection);
        let must_end = PollOnWake::new(async {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = outdates(&tls, secured.as_ref(), &is_outdated) => {}
                // This wakes the connection. It reads again, and ends if no request is there.
                () = async { loop { activity.notified().await; yield_now().await } } => {}
            }
        });
        let ended = tokio::select! {
            biased;
            ended = connection.as_mut() => ended,
            () = must_end => {
                connection.as_mut().graceful_shutdown();
                drain(connection, &shutdown, limits).await
            }
        };
        if let Err(error) = ended {
            debug!(%error, "a connection broke");
        }
    }
}

/// Lets a connection that takes no more requests finish its answers, for a while.
pub(super) async fn drain(
    connection: impl Future<Output = hyper::Result<()>>,
    shutdown: &CancellationToken,
    limits: ServerLimits,
) -> hyper::Result<()> {
    tokio::select! {
        biased;
        ended = connection => return ended,
        () = async { shutdown.cancelled().await; sleep(limits.drain_timeout).await } => {}
        () = sleep(LAST_ANSWER) => {}
    }
    debug!("cut a connection that did not drain");
    Ok(())
}

/// Notes how a request came.
pub(super) fn mark(
    request: &mut Request<Incoming>,
    secured: Option<&Secured>,
    is_plain_allowed: bool,
    tls: &Tls,
) {
    if let Some(secured) = secured {
        request.extensions_mut().insert(secured.clone());
    } else if is_plain_allowed && tls.now().is_some() {
        request.extensions_mut().insert(OpenedPlain);
    }
}

/// Completes when a connection must end because of the certificate that the caller has shown. It
/// may not know yet, so its next request is still answered, if it comes soon.
async fn outdates(tls: &Tls, secured: Option<&Secured>, is_outdated: &AtomicBool) {
    let Some(secured) = secured.filter(|secured| secured.certificate.is_some()) else {
        return pending().await;
    };
    let why = tls.outdates(Some(secured)).await;
    debug!(%why, "a connection must end");
    is_outdated.store(true, Ordering::Relaxed);
    sleep(NEXT_REQUEST).await;
}

/// Begins TLS if the caller does, who may take so long to begin. Returns whether the caller speaks
/// HTTP/2, and `None` if the connection ended before.
async fn open(
    stream: TcpStream,
    certificates: Option<&Certificates>,
    activity: &Activity,
    timeout: Duration,
) -> Option<(Stream, bool)> {
    let mut first = [0; PREFACE.len()];
    let begin = Instant::now();
    let first = loop {
        tokio::select! {
            biased;
            peeked = tokio::time::timeout(timeout, stream.peek(&mut first)) => match peeked {
                Ok(Ok(count @ 1..)) => {
                    let first = first.get(..count).unwrap_or_default();
                    if first == PREFACE || !PREFACE.starts_with(first) {
                        break first;
                    }
                    // So far it could be `POST`, too.
                    if begin.elapsed() > timeout {
                        return None;
                    }
                    sleep(LOOK).await;
                }
                Ok(Ok(0) | Err(_)) | Err(_) => return None,
            },
            // Others need the place.
            () = activity.notified() => if ioctl_fionread(&stream).is_ok_and(|unread| unread == 0) {
                return None;
            }
        }
    };
    activity.renew();
    let certificates = certificates.filter(|_| first.first() == Some(&TLS_HANDSHAKE));
    let Some(certificates) = certificates else {
        return Some((Stream::Plain(stream), first == PREFACE));
    };
    let opened = tokio::select! {
        biased;
        opened = certificates.accept(stream, HANDSHAKE_TIMEOUT) => opened?,
        () = async { activity.evicted().await; sleep(HANDSHAKE_GRACE).await } => return None,
    };
    activity.renew();
    let is_http2 = opened.is_http2();
    Some((opened, is_http2))
}

/// Whether another node asks for a link. Other callers send `Upgrade` too, such as `curl --http2`.
fn is_link<B>(request: &Request<B>) -> bool {
    request.uri().path() == link::PATH && request.headers().contains_key(UPGRADE)
}

/// Checks that a request has exactly one Host header, as HTTP/1.1 requires (RFC 9112 §3.2). With
/// several, programs on the way could read different hosts, which attackers make use of.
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

/// The answer on a connection without a place.
pub(super) fn crowded(connections_max: usize) -> Response<Body> {
    let mut response = Problem::unavailable("Too many connections", Duration::from_secs(1))
        .detail(format!("all {connections_max} connections of this node are in use"))
        .hint("reuse connections, and open fewer of them")
        .into_response();
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::address::Address;
    use crate::http::bind;
    use crate::http::fixture::{Authority, LIMITS, Raw, Responder, Server, TIMEOUT, in_time};
    use crate::http::tls::Pem;
    use hyper::StatusCode;
    use std::sync::atomic::AtomicUsize;
    use std::time::SystemTime;
    use tokio::sync::Notify;

    const GET: &str = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";

    fn ok() -> Response<Body> {
        crate::http::body::json_bytes(StatusCode::OK, "{}".into())
    }

    #[tokio::test]
    async fn a_connection_serves_one_request_after_the_other() {
        let server = Server::start(Responder(async |_| ok())).await;
        let mut raw = Raw::open(&server.address).await;
        for _ in 0..3 {
            raw.write(GET).await;
            assert_eq!(raw.read_answer().await.1, "{}");
        }
        raw.write("HEAD / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
        let head = raw.read_to_end().await;
        assert!(head.contains("content-length: 3\r\n") && head.ends_with("\r\n\r\n"), "{head}");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_caller_that_does_not_read_its_answer_is_disconnected() {
        let stall_timeout = Duration::from_millis(500);
        let limits = ServerLimits { connections_max: 1, stall_timeout, ..LIMITS };
        let answer = Responder(async |request: Request<Incoming>| match request.uri().path() {
            // More than the buffers of both sockets hold.
            "/long" => crate::http::body::json_bytes(StatusCode::OK, vec![b' '; 64 << 20].into()),
            _ => ok(),
        });
        let server = Server::start_with(limits, answer).await;
        let mut silent = Raw::open(&server.address).await;
        silent.write("GET /long HTTP/1.1\r\nhost: a\r\n\r\n").await;
        in_time(async {
            loop {
                let mut next = Raw::open(&server.address).await;
                next.write(GET).await;
                if next.read_answer().await.0.starts_with("HTTP/1.1 200 ") {
                    return;
                }
                sleep(Duration::from_millis(50)).await;
            }
        })
        .await;
        drop(silent);
        server.stop().await;
    }

    #[tokio::test]
    async fn a_connection_above_the_limit_gets_503_and_the_others_continue() {
        let limits = ServerLimits { connections_max: 1, ..LIMITS };
        let server = Server::start_with(limits, Responder(async |_| ok())).await;
        let mut first = Raw::open(&server.address).await;
        first.write(GET).await;
        first.read_answer().await;
        let mut second = Raw::open(&server.address).await;
        second.write(GET).await;
        let answer = second.read_to_end().await;
        assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
        assert!(answer.contains("all 1 connections of this node are in use"), "{answer}");
        first.write(GET).await;
        assert_eq!(first.read_answer().await.1, "{}");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_limit_that_changes_holds_for_the_next_connection() {
        let most = Arc::new(AtomicUsize::new(1));
        let now = Arc::clone(&most);
        let limits =
            move || ServerLimits { connections_max: now.load(Ordering::Relaxed), ..LIMITS };
        let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
        let server = Server::start_on(listener, limits, Responder(async |_| ok()));
        let status = async || {
            let mut raw = Raw::open(&server.address).await;
            raw.write(GET).await;
            let (head, _) = raw.read_answer().await;
            (head.starts_with("HTTP/1.1 200 "), raw)
        };
        let (first_is_served, _first) = status().await;
        let (second_is_served, _) = status().await;
        assert!(first_is_served && !second_is_served);
        most.store(2, Ordering::Relaxed);
        let (third_is_served, _third) = status().await;
        assert!(third_is_served);
        most.store(1, Ordering::Relaxed);
        assert!(!status().await.0);
        server.stop().await;
    }

    #[tokio::test]
    async fn callers_who_say_nothing_make_room_for_others() {
        let limits = ServerLimits { connections_max: 4, ..LIMITS };
        let server = Server::start_with(limits, Responder(async |_| ok())).await;
        let answered = async || {
            let mut raw = Raw::open(&server.address).await;
            raw.write(GET).await;
            assert_eq!(raw.read_answer().await.1, "{}");
            raw
        };
        let mut silent = Vec::new();
        // This one asks again and again, and is never cut off.
        let mut regular = answered().await;
        for _ in 0..10 {
            for _ in 0..4 {
                silent.push(Raw::open(&server.address).await);
            }
            drop(answered().await);
            regular.write(GET).await;
            assert_eq!(regular.read_answer().await.1, "{}");
        }
        // Those who got an answer and say nothing more make room a little later.
        for _ in 0..6 {
            silent.push(answered().await);
            sleep(Duration::from_millis(250)).await;
        }
        // The same is true for a caller who sends half a request.
        let mut half = Raw::open(&server.address).await;
        half.write("GET / HTTP/1.1\r\n").await;
        for _ in 0..4 {
            drop(answered().await);
            silent.push(Raw::open(&server.address).await);
        }
        let began = Instant::now();
        assert_eq!(half.read_to_end().await, "");
        assert!(began.elapsed() < limits.header_read_timeout / 2);
        server.stop().await;
    }

    #[tokio::test]
    async fn a_lower_limit_ends_the_connections_that_wait_for_a_request() {
        let most = Arc::new(AtomicUsize::new(100));
        let now = Arc::clone(&most);
        let limits =
            move || ServerLimits { connections_max: now.load(Ordering::Relaxed), ..LIMITS };
        let (entered, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (enter, wait) = (Arc::clone(&entered), Arc::clone(&go_on));
        let answer = Responder(move |request: Request<Incoming>| {
            let (enter, wait) = (Arc::clone(&enter), Arc::clone(&wait));
            async move {
                if request.uri().path() == "/late" {
                    enter.notify_one();
                    wait.notified().await;
                }
                ok()
            }
        });
        let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
        let server = Server::start_on(listener, limits, answer);
        let mut busy = Raw::open(&server.address).await;
        busy.write("GET /late HTTP/1.1\r\nhost: a\r\n\r\n").await;
        in_time(entered.notified()).await;
        let mut idle = Vec::new();
        for _ in 0..9 {
            let mut raw = Raw::open(&server.address).await;
            raw.write(GET).await;
            assert_eq!(raw.read_answer().await.1, "{}");
            idle.push(raw);
        }
        most.store(4, Ordering::Relaxed);
        // One of the four places stays free, and one is busy.
        for raw in idle.iter_mut().take(7) {
            assert_eq!(raw.read_to_end().await, "");
        }
        go_on.notify_one();
        assert_eq!(busy.read_answer().await.1, "{}");
        for raw in idle.iter_mut().skip(7) {
            raw.write(GET).await;
            assert_eq!(raw.read_answer().await.1, "{}");
        }
        server.stop().await;
    }

    #[tokio::test]
    async fn a_peer_may_open_a_link_above_the_limit() {
        let limits = ServerLimits { connections_max: 0, ..LIMITS };
        let server = Server::start_with(limits, Responder(async |_| ok())).await;
        let mut raw = Raw::open(&server.address).await;
        raw.write("GET /peer HTTP/1.1\r\nhost: a\r\nupgrade: paxosd/1\r\n\r\n").await;
        assert!(raw.read_answer().await.0.starts_with("HTTP/1.1 200 "));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_request_in_flight_is_answered_after_the_shutdown_began() {
        let (entered, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (enter, wait) = (Arc::clone(&entered), Arc::clone(&go_on));
        let server = Server::start(Responder(move |_| {
            let (enter, wait) = (Arc::clone(&enter), Arc::clone(&wait));
            async move {
                enter.notify_one();
                wait.notified().await;
                ok()
            }
        }))
        .await;
        let mut idle = Raw::open(&server.address).await;
        let mut raw = Raw::open(&server.address).await;
        raw.write(GET).await;
        in_time(entered.notified()).await;
        server.shutdown.cancel();
        assert_eq!(idle.read_to_end().await, "");
        go_on.notify_one();
        let answer = raw.read_to_end().await;
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("{}\n"), "{answer}");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_request_that_does_not_end_is_cut_when_its_time_is_up() {
        let limits = ServerLimits { drain_timeout: Duration::from_millis(20), ..LIMITS };
        let entered = Arc::new(Notify::new());
        let enter = Arc::clone(&entered);
        let server = Server::start_with(
            limits,
            Responder(move |_| {
                enter.notify_one();
                pending()
            }),
        )
        .await;
        let mut raw = Raw::open(&server.address).await;
        raw.write(GET).await;
        in_time(entered.notified()).await;
        server.stop().await;
        assert_eq!(raw.read_to_end().await, "");
    }

    #[tokio::test]
    async fn idle_connections_above_the_limit_keep_no_peer_out() {
        let limits = ServerLimits { connections_max: 0, ..LIMITS };
        let server = Server::start_with(limits, Responder(async |_| ok())).await;
        let mut idle = Vec::new();
        for _ in 0..2 * REFUSALS_MAX {
            idle.push(Raw::open(&server.address).await);
        }
        let mut peer = Raw::open(&server.address).await;
        peer.write("GET /peer HTTP/1.1\r\nhost: a\r\nupgrade: paxosd/1\r\n\r\n").await;
        assert!(peer.read_answer().await.0.starts_with("HTTP/1.1 200 "));
        // The oldest was closed to make room.
        assert_eq!(idle.remove(0).read_to_end().await, "");
        let mut caller = Raw::open(&server.address).await;
        caller.write("GET / HTTP/1.1\r\nhost: a\r\nupgrade: h2c\r\n\r\n").await;
        assert!(caller.read_to_end().await.starts_with("HTTP/1.1 503 "));
        server.stop().await;
    }

    /// A service with certificates.
    struct Encrypted<S>(Tls, Arc<S>);

    impl<S: Service> Service for Encrypted<S> {
        async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
            Arc::clone(&self.1).call(request).await
        }

        fn tls(&self) -> Tls {
            self.0.clone()
        }
    }

    /// What a process uses that has these `certificates`.
    fn using(certificates: &Arc<Certificates>) -> Tls {
        let tls = Tls::default();
        tls.set(Some(Arc::clone(certificates)));
        tls
    }

    /// Opens a connection with TLS.
    async fn encrypted(authority: &Authority, to: &Address) -> Stream {
        let tls = using(&authority.certify(TlsMode::Required, None));
        tls.connect("node", || TcpStream::connect((&*to.host, to.port))).await.unwrap()
    }

    #[tokio::test]
    async fn half_a_handshake_keeps_no_place_that_others_need() {
        let authority = Authority::new();
        let own = authority.issue("node", |_| {});
        let certificates = authority.certify(TlsMode::Optional, Some(own));
        let limits = ServerLimits { connections_max: 2, ..LIMITS };
        let service = Encrypted(using(&certificates), Arc::new(Responder(async |_| ok())));
        let server = Server::start_with(limits, service).await;
        let mut half = Raw::open(&server.address).await;
        half.write([TLS_HANDSHAKE]).await;
        sleep(Duration::from_millis(50)).await;
        let began = Instant::now();
        let _other = Raw::open(&server.address).await;
        assert_eq!(half.read_to_end().await, "");
        assert!(began.elapsed() < HANDSHAKE_TIMEOUT / 2, "{:?}", began.elapsed());
        server.stop().await;
    }

    #[tokio::test]
    async fn a_caller_who_completes_the_handshake_keeps_the_place() {
        let authority = Authority::new();
        let own = authority.issue("node", |_| {});
        let certificates = authority.certify(TlsMode::Optional, Some(own));
        let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
        let address = Address::from(listener.local_addr().unwrap());
        let slots = ConnectionSlots::default();
        let slot = slots.take(1).unwrap();
        let activity = slot.activity();
        let accepted = async {
            let (stream, _) = listener.accept().await.unwrap();
            stream.peek(&mut [0]).await.unwrap();
            let others = async {
                loop {
                    slots.evict_idle(0);
                    yield_now().await;
                }
            };
            tokio::select! {
                opened = open(stream, Some(&certificates), &activity, TIMEOUT) => opened,
                () = others => None,
            }
        };
        let (_caller, opened) = tokio::join!(encrypted(&authority, &address), accepted);
        assert!(opened.is_some());
        assert!(
            tokio::time::timeout(Duration::ZERO, activity.evicted()).await.is_err(),
            "it must leave"
        );
    }

    #[tokio::test]
    async fn no_request_fails_when_a_certificate_ends() {
        let authority = Authority::new();
        let own = authority.issue("node", |params| {
            params.not_after = (SystemTime::now() + Duration::from_secs(3)).into();
        });
        let certificates = authority.certify(TlsMode::Required, Some(own));
        let (entered, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (enter, wait) = (Arc::clone(&entered), Arc::clone(&go_on));
        let answer = Responder(move |request: Request<Incoming>| {
            let (enter, wait) = (Arc::clone(&enter), Arc::clone(&wait));
            async move {
                if request.uri().path() == "/late" {
                    enter.notify_one();
                    wait.notified().await;
                }
                ok()
            }
        });
        let limits = ServerLimits { drain_timeout: Duration::from_millis(20), ..LIMITS };
        let service = Encrypted(using(&certificates), Arc::new(answer));
        let server = Server::start_with(limits, service).await;
        let mut idle = Raw(encrypted(&authority, &server.address).await);
        let mut busy = Raw(encrypted(&authority, &server.address).await);
        idle.write(GET).await;
        assert!(!idle.read_answer().await.0.contains("connection: close"));
        busy.write("GET /late HTTP/1.1\r\nhost: a\r\n\r\n").await;
        in_time(entered.notified()).await;
        sleep(certificates.own().unwrap().left() + Duration::from_millis(100)).await;
        idle.write(GET).await;
        let (head, body) = idle.read_answer().await;
        assert!(head.contains("connection: close\r\n") && body == "{}", "{head}{body}");
        assert_eq!(idle.read_to_end().await, "");
        go_on.notify_one();
        assert_eq!(busy.read_answer().await.1, "{}");
        server.stop().await;
    }

    #[tokio::test]
    async fn connections_end_when_the_authority_of_the_caller_is_removed() {
        let (old, new) = (Authority::new(), Authority::new());
        let certified = |authorities: String| {
            let own = Some(new.issue("node", |_| {}));
            Some(Arc::new(
                Certificates::read(Pem { mode: TlsMode::Required, authorities, own }).unwrap(),
            ))
        };
        let tls = Tls::default();
        tls.set(certified(format!("{}{}", old.pem, new.pem)));
        let answer = Arc::new(Responder(async |_| ok()));
        let server = Server::start(Encrypted(tls.clone(), answer)).await;
        let open = async |authority: &Authority| {
            let own = Some(authority.issue("other", |_| {}));
            let pem = Pem { mode: TlsMode::Required, authorities: new.pem.clone(), own };
            let tls = using(&Arc::new(Certificates::read(pem).unwrap()));
            let to = &server.address;
            let mut raw = Raw(tls
                .connect("node", || TcpStream::connect((&*to.host, to.port)))
                .await
                .unwrap());
            raw.write(GET).await;
            assert!(!raw.read_answer().await.0.contains("connection: close"));
            raw
        };
        let (mut idle, mut asking, mut newer) =
            (open(&old).await, open(&old).await, open(&new).await);
        tls.set(certified(new.pem.clone()));
        sleep(NEXT_REQUEST / 10).await;
        asking.write(GET).await;
        assert!(asking.read_answer().await.0.contains("connection: close"));
        assert_eq!(asking.read_to_end().await, "");
        assert_eq!(idle.read_to_end().await, "");
        newer.write(GET).await;
        assert!(!newer.read_answer().await.0.contains("connection: close"));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_request_must_have_one_host_header() {
        let server = Server::start(Responder(async |_| ok())).await;
        let mut raw = Raw::open(&server.address).await;
        for (request, status) in [
            ("GET / HTTP/1.1\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nhost: a\r\nhost: a\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nhost:\r\n\r\n", "200"),
            ("GET / HTTP/1.0\r\n\r\n", "200"),
        ] {
            raw.write(request).await;
            let (head, body) = raw.read_answer().await;
            assert_eq!(head.split(' ').nth(1), Some(status), "{request}: {body}");
        }
        server.stop().await;
    }

    #[tokio::test]
    async fn a_connection_may_idle_for_the_idle_timeout_after_each_request() {
        let idle_timeout = Duration::from_millis(300);
        let server = Server::start_with(
            ServerLimits { header_read_timeout: idle_timeout, ..LIMITS },
            Responder(async |_| ok()),
        )
        .await;
        let mut raw = Raw::open(&server.address).await;
        let asked = Instant::now();
        raw.write(GET).await;
        assert_eq!(raw.read_answer().await.1, "{}");
        assert_eq!(raw.read_to_end().await, "");
        assert!(asked.elapsed() >= idle_timeout, "{} ms", asked.elapsed().as_millis());
        server.stop().await;
    }

    #[tokio::test]
    async fn a_header_that_does_not_arrive_ends_the_connection() {
        let limits = ServerLimits { header_read_timeout: Duration::from_millis(20), ..LIMITS };
        let server = Server::start_with(limits, Responder(async |_| ok())).await;
        let mut raw = Raw::open(&server.address).await;
        raw.write("GET / HTTP/1.1\r\nhost:").await;
        raw.read_to_end().await;
        server.stop().await;
    }
}
