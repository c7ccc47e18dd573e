//! HTTP/2 connections, which clients with gRPC use, and browsers with TLS. Each carries many
//! requests at the same time.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HOST, HeaderMap, HeaderValue, UPGRADE,
};
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::TokioTimer;
use slab::Slab;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, debug};

use super::body::BodyError;
use super::places::{Answering, Seat, Wire};
use super::seldom::Seldom;
use super::server::{ServerLimits, Service, crowded, drain, mark};
use super::stream::Stream;
use super::tls::Tls;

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

/// The same for all bodies of a connection. Some may wait for memory while others are read.
const ALL_UNREAD_BYTES_MAX: u32 = 4 << 20;

/// The longest header of a request.
const HEADER_BYTES_MAX: u32 = 64 << 10;

/// An answer is handed to the connection in parts of this size, so that the rest is freed when its
/// caller does not read it.
const PART_BYTES: usize = 64 << 10;

/// How often a caller must show that it is still there. An answer that streams may say nothing for
/// hours.
const PING: Duration = Duration::from_secs(30);

/// How often it is checked whether callers read their answers.
const CHECK: Duration = Duration::from_secs(1);

/// How long a connection without requests may take to end.
const FAREWELL: Duration = Duration::from_secs(1);

/// What a connection needs from its server.
pub(super) struct Http2 {
    /// Its place among the others.
    pub(super) seat: Arc<Seat>,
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
    /// Whether callers without TLS were served when it opened.
    pub(super) is_plain_allowed: bool,
}

impl Http2 {
    /// Serves a connection until it ends. One that `is_served` has a place; others get a 503.
    pub(super) async fn serve<S: Service>(self, stream: Stream, service: Arc<S>, is_served: bool) {
        let Self { seat, limits, idle_timeout, shutdown, tracker, tls, is_plain_allowed } = self;
        let secured = stream.secured();
        let unread = Unread::default();
        let (its, parts, shown) = (seat.clone(), unread.clone(), secured.clone());
        // Cancelled when a caller without a place has its answer.
        let refused = CancellationToken::new();
        let (refusal, certificates) = (refused.clone(), tls.clone());
        let answer = service_fn(move |mut request: Request<Incoming>| {
            name_host(&mut request);
            mark(&mut request, shown.as_ref(), is_plain_allowed, &certificates);
            let (busy, unread) = (its.busy(), parts.clone());
            let is_head = request.method() == Method::HEAD;
            // In a box, because hyper moves this future several times.
            let call = is_served.then(|| Box::pin(Arc::clone(&service).call(request)));
            if !is_served {
                refusal.cancel();
            }
            async move {
                let mut answer = match call {
                    Some(call) => call.await,
                    None => crowded(limits.connections_max),
                };
                if is_head {
                    // hyper leaves the body out only with HTTP/1.1.
                    if let Some(length) = answer.body().size_hint().exact() {
                        answer.headers_mut().insert(CONTENT_LENGTH, length.into());
                    }
                    *answer.body_mut() = super::Body::empty();
                }
                finish_headers(answer.headers_mut());
                Ok::<_, Infallible>(
                    answer.map(|body| Parts::new(Answering::new(body, busy), unread)),
                )
            }
        });
        let running = Arc::default();
        let connection = http2::Builder::new(Tasks { tracker, running: Arc::downgrade(&running) })
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .max_concurrent_streams(REQUESTS_MAX)
            .initial_connection_window_size(ALL_UNREAD_BYTES_MAX)
            .initial_stream_window_size(UNREAD_BYTES_MAX)
            .max_header_list_size(HEADER_BYTES_MAX)
            .keep_alive_interval(PING)
            .serve_connection(Wire::lasting(stream, seat.clone()), answer);
        let mut connection = pin!(connection);
        let mut must_end = Seldom::new(async {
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
                () = Seldom::new(seat.unused(idle_timeout)) => {
                    connection.as_mut().graceful_shutdown();
                    tokio::select! {
                        biased;
                        done = connection.as_mut() => break done,
                        // A request may have arrived just before.
                        () = sleep(FAREWELL) => if !seat.is_busy() { return },
                    }
                }
                () = sleep(CHECK) => if unread.is_any_older_than(limits.stall_timeout) {
                    return debug!("cut a connection whose caller does not read");
                }
            }
        };
        if let Err(error) = done {
            debug!(%error, "a connection broke");
        }
    }
}

/// HTTP/2 names the host in another place. The check for calls from other websites looks for it in
/// the headers.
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
    if headers.get(CONTENT_TYPE).is_some_and(|kind| kind == "application/grpc") {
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
    running: Weak<Mutex<JoinSet<()>>>,
}

impl<F> Executor<F> for Tasks
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        let Some(running) = self.running.upgrade() else { return };
        let mut running = running.lock().unwrap_or_else(PoisonError::into_inner);
        while running.try_join_next().is_some() {}
        running.spawn(self.tracker.track_future(request).in_current_span());
    }
}

/// The parts of answers that the connection has and the caller has not taken, and since when.
#[derive(Debug, Clone, Default)]
struct Unread(Arc<Mutex<Slab<Instant>>>);

impl Unread {
    fn parts(&self) -> MutexGuard<'_, Slab<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_any_older_than(&self, age: Duration) -> bool {
        self.parts().iter().any(|(_, since)| since.elapsed() > age)
    }
}

/// An answer in parts. The connection asks for the next one when the caller can take it.
#[derive(Debug)]
struct Parts {
    body: Answering,
    rest: Bytes,
    /// Where its last part is in `unread`, until the caller has taken it.
    last: Option<usize>,
    unread: Unread,
}

impl Parts {
    const fn new(body: Answering, unread: Unread) -> Self {
        Self { body, rest: Bytes::new(), last: None, unread }
    }

    fn forget_last(&mut self) {
        if let Some(last) = self.last.take() {
            self.unread.parts().remove(last);
        }
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.forget_last();
    }
}

impl HttpBody for Parts {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        // The caller has taken everything so far.
        this.forget_last();
        if this.rest.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.rest = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let part = this.rest.split_to(this.rest.len().min(PART_BYTES));
        this.last = Some(this.unread.parts().insert(Instant::now()));
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.rest.is_empty() { self.body.size_hint() } else { SizeHint::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use http_body_util::{BodyExt as _, Empty};
    use hyper::client::conn::http2::{SendRequest, handshake};
    use hyper::{Response, StatusCode};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpStream;

    use super::*;
    use crate::http::body::{Body, json_bytes};
    use crate::http::fixture::{Answer, Authority, LIMITS, Raw, Server, in_time};
    use crate::http::{Address, TlsMode};

    type Caller = SendRequest<Empty<Bytes>>;

    async fn open(to: &Address) -> Caller {
        let stream = TcpStream::connect((&*to.host, to.port)).await.unwrap();
        let (caller, connection) =
            handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        caller
    }

    fn get(path: &str) -> Request<Empty<Bytes>> {
        Request::get(format!("http://node{path}")).body(Empty::new()).unwrap()
    }

    /// Answers with the host that the caller named, never to `/never`, and with much to `/long`.
    async fn answer(request: Request<Incoming>) -> Response<Body> {
        match request.uri().path() {
            "/never" => pending().await,
            "/long" => json_bytes(StatusCode::OK, vec![b' '; 8 << 20].into()),
            _ => json_bytes(
                StatusCode::OK,
                Bytes::copy_from_slice(request.headers()[HOST].as_bytes()),
            ),
        }
    }

    async fn text(response: Response<Incoming>) -> Vec<u8> {
        response.into_body().collect().await.unwrap().to_bytes().to_vec()
    }

    #[tokio::test]
    async fn requests_do_not_wait_for_each_other_and_other_callers_get_their_protocol() {
        let server = Server::start(Answer(answer)).await;
        let mut caller = open(&server.address).await;
        let never = tokio::spawn(caller.send_request(get("/never")));
        let response = in_time(caller.send_request(get("/"))).await.unwrap();
        httpdate::parse_http_date(response.headers()[DATE].to_str().unwrap()).unwrap();
        assert_eq!(text(response).await, b"node\n");
        let long = in_time(caller.send_request(get("/long"))).await.unwrap();
        assert_eq!(in_time(text(long)).await.len(), (8 << 20) + 1);
        assert!(!never.is_finished());
        // The first bytes come one by one, and are not those of HTTP/2.
        let mut raw = Raw::open(&server.address).await;
        for part in ["P", "O", "ST / HTTP/1.1\r\nhost: a\r\n\r\n"] {
            raw.write(part).await;
            sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(raw.read_answer().await.1, "a");
        drop((caller, never, raw));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_connection_ends_when_it_is_idle_and_stays_while_it_has_a_request() {
        let header_read_timeout = Duration::from_millis(300);
        let limits = ServerLimits { header_read_timeout, ..LIMITS };
        let server = Server::start_with(limits, Answer(answer)).await;
        let (mut idle, mut busy) = (open(&server.address).await, open(&server.address).await);
        in_time(idle.send_request(get("/"))).await.unwrap();
        let never = tokio::spawn(busy.send_request(get("/never")));
        in_time(async {
            while !idle.is_closed() {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        assert!(!busy.is_closed() && !never.is_finished());
        server.stop().await;
        assert!(in_time(never).await.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_caller_that_does_not_read_its_answer_is_disconnected() {
        let limits = ServerLimits { stall_timeout: Duration::from_millis(300), ..LIMITS };
        let server = Server::start_with(limits, Answer(answer)).await;
        let mut caller = open(&server.address).await;
        let mut long = in_time(caller.send_request(get("/long"))).await.unwrap();
        in_time(async {
            while !caller.is_closed() {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        // Only what was on the way arrives.
        let read = in_time(async { while let Some(Ok(_)) = long.frame().await {} });
        read.await;
        assert!(!long.is_end_stream());
        server.stop().await;
    }

    #[tokio::test]
    async fn idle_connections_make_room_for_others() {
        let limits = ServerLimits { connections_max: 4, ..LIMITS };
        let server = Server::start_with(limits, Answer(answer)).await;
        let mut callers = Vec::new();
        for _ in 0..8 {
            let mut caller = open(&server.address).await;
            let response = in_time(caller.send_request(get("/"))).await.unwrap();
            assert_eq!(response.status(), StatusCode::OK);
            callers.push(caller);
            sleep(Duration::from_millis(250)).await;
        }
        assert!(callers[0].is_closed() && !callers[7].is_closed());
        server.stop().await;
    }

    #[tokio::test]
    async fn with_tls_both_sides_agree_on_the_protocol() {
        let authority = Authority::new();
        let node = authority.certify(TlsMode::Required, Some(authority.issue("node", |_| {})));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for (offered, chosen) in [(vec![HTTP2.to_vec()], true), (Vec::new(), false)] {
            let accepted = async {
                let (stream, _) = listener.accept().await.unwrap();
                node.accept(stream, Duration::from_secs(5)).await.unwrap()
            };
            let client = authority.client(offered);
            let connected = async {
                let stream = TcpStream::connect(address).await.unwrap();
                let name = "node".try_into().unwrap();
                tokio_rustls::TlsConnector::from(client).connect(name, stream).await.unwrap()
            };
            let (stream, mut caller) = tokio::join!(accepted, connected);
            assert_eq!(stream.is_http2(), chosen);
            drop(stream);
            drop(in_time(caller.read(&mut [0])).await);
        }
    }
}
