//! The HTTP client for calls to other nodes, with a connection pool and timeouts. Its errors say
//! whether the request may have arrived.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::header::{
    CONNECTION, CONTENT_TYPE, EXPECT, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRAILER,
    TRANSFER_ENCODING, UPGRADE,
};
use hyper::http::uri::{PathAndQuery, Scheme, Uri};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, HttpInfo};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tower_service::Service;

use super::access::Bearer;
use super::address::Address;
use super::body::{self, Body, CollectError};
use super::identity::{self, ClusterId, OtherCluster};
use super::stream::Stream;
use super::tls::{Tls, why_refused};

/// Headers that concern one connection and are not passed on (RFC 9110 §7.6.1).
const HOP_BY_HOP: [HeaderName; 6] =
    [CONNECTION, HeaderName::from_static("keep-alive"), TE, TRAILER, TRANSFER_ENCODING, UPGRADE];

/// The value of `Expect` with which a request keeps its body until the server agrees to read it.
pub const CONTINUE: HeaderValue = HeaderValue::from_static("100-continue");

/// How long such a body waits. Then it is sent anyway, because some proxies never agree.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a client grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientLimits {
    /// How long a connection may take to open.
    pub connect_timeout: Duration,
    /// How long an idle connection is kept; shorter than any server's timeout.
    pub idle_timeout: Duration,
    /// Idle connections kept for each node.
    pub idle_per_node_max: usize,
    /// Bytes of the longest answer that is read whole.
    pub answer_bytes_max: usize,
}

/// A caller of other nodes. Clones share their connections.
#[derive(Debug, Clone)]
pub struct HttpClient {
    pool: Client<Connector, Outgoing>,
    tls: Tls,
    answer_bytes_max: usize,
    /// What the caller shows to be let in.
    bearer: Bearer,
    /// Whose nodes are called, where the caller knows.
    cluster: Option<ClusterId>,
    /// Whether nodes that name no cluster are asked for it.
    is_strict: bool,
    /// Those that were asked.
    checked: Arc<Checked>,
}

/// Connections to nodes that name no cluster in their answers, and belong to the caller's all the
/// same: each with the time when its node was asked. A connection leads to the same process as long
/// as it is open, so the node need not be asked for each answer.
#[derive(Debug, Default)]
struct Checked(Mutex<BTreeMap<Connection, Instant>>);

/// Opens connections, with TLS if there are certificates.
#[derive(Debug, Clone)]
struct Connector {
    tcp: HttpConnector,
    tls: Tls,
    /// How long it may take in all with TLS. Without, only the TCP connection has a limit.
    timeout: Duration,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp.poll_ready(cx).map_err(io::Error::other)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { tcp, tls, timeout } = self.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let dial = async || {
                let stream = tcp.clone().call(uri.clone()).await;
                stream.map(TokioIo::into_inner).map_err(io::Error::other)
            };
            let opening = tls.connect(host, dial);
            let opened = if tls.now().is_some() {
                tokio::time::timeout(timeout, opening).await.map_err(|_| io::ErrorKind::TimedOut)?
            } else {
                opening.await
            };
            opened.map(TokioIo::new)
        })
    }
}

/// The body of a request.
struct Outgoing {
    bytes: Full<Bytes>,
    /// Ready when the bytes may be sent.
    gate: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Outgoing {
    /// Holds the body of `request` back if the request says `Expect: 100-continue`.
    fn of(mut request: Request<Full<Bytes>>) -> Request<Self> {
        if request.headers().get(EXPECT) != Some(&CONTINUE) {
            return request.map(|bytes| Self { bytes, gate: None });
        }
        let agreed = CancellationToken::new();
        let waiting = agreed.clone().cancelled_owned();
        hyper::ext::on_informational(&mut request, move |answer| {
            if answer.status() == StatusCode::CONTINUE {
                agreed.cancel();
            }
        });
        let gate =
            Box::pin(async { tokio::time::timeout(CONTINUE_TIMEOUT, waiting).await.unwrap_or(()) });
        request.map(|bytes| Self { bytes, gate: Some(gate) })
    }
}

impl HttpBody for Outgoing {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(gate) = &mut self.gate {
            ready!(gate.as_mut().poll(cx));
            self.gate = None;
        }
        Pin::new(&mut self.bytes).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes.size_hint()
    }
}

/// Both ends of a connection.
type Connection = (SocketAddr, SocketAddr);

/// After this a node is asked again: a new connection may have the same ends as one that is closed.
const CHECKED_FOR: Duration = Duration::from_secs(10);

impl Checked {
    fn holds(&self, connection: Connection) -> bool {
        let checked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        checked.get(&connection).is_some_and(|at| at.elapsed() < CHECKED_FOR)
    }

    fn add(&self, connection: Connection) {
        let mut checked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        checked.retain(|_, at| at.elapsed() < CHECKED_FOR);
        checked.insert(connection, Instant::now());
    }
}

/// An answer, read whole.
#[derive(Debug, Clone)]
pub struct Reply {
    /// Its status, whatever it is.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
}

/// A call without an answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No connection could be opened: the request was certainly not sent.
    #[error("cannot reach {to}: {cause}")]
    NotSent {
        /// Whom.
        to: Address,
        /// Why, with all its causes.
        cause: String,
    },
    /// The connection broke: the request may have been acted upon.
    #[error("{to} did not answer: {cause}")]
    Broken {
        /// Whom.
        to: Address,
        /// Why, with all its causes.
        cause: String,
    },
    /// The deadline passed: the request may have been acted upon, or may yet be.
    #[error("{to} did not answer within {} ms", after.as_millis())]
    Timeout {
        /// Whom.
        to: Address,
        /// How long we waited.
        after: Duration,
    },
    /// It answered more than we read whole.
    #[error("{to} answered more than {bytes_max} bytes")]
    TooLarge {
        /// Whom.
        to: Address,
        /// The limit.
        bytes_max: usize,
    },
    /// The host or the path is no part of a URI. Not sent.
    #[error("cannot ask {to} for {path}: not a URI")]
    NoUri {
        /// Whom.
        to: Address,
        /// What.
        path: String,
    },
    /// A node of another cluster is there. Nothing of its answer was read.
    #[error("{to} {other}")]
    OtherCluster {
        /// Whom.
        to: Address,
        /// What tells it from ours.
        other: OtherCluster,
        /// Whether it refused the request for that reason; else it may have acted upon it.
        is_refused: bool,
    },
}

impl ClientError {
    /// Whether the other side certainly did nothing about the request.
    #[must_use]
    pub const fn is_certainly_not_sent(&self) -> bool {
        match self {
            Self::NotSent { .. } | Self::NoUri { .. } => true,
            Self::OtherCluster { is_refused, .. } => *is_refused,
            Self::Broken { .. } | Self::Timeout { .. } | Self::TooLarge { .. } => false,
        }
    }
}

impl HttpClient {
    /// A client without connections yet. It uses no TLS.
    #[must_use]
    pub fn new(limits: &ClientLimits) -> Self {
        Self::with_tls(limits, Tls::default())
    }

    /// A client that uses TLS if there are certificates.
    #[must_use]
    pub fn with_tls(limits: &ClientLimits, tls: Tls) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.enforce_http(false);
        connector.set_connect_timeout(Some(limits.connect_timeout));
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(limits.idle_timeout)
            .pool_max_idle_per_host(limits.idle_per_node_max)
            // A slow caller may hold as much of an answer that is passed on.
            .http1_max_buf_size(64 << 10)
            .build(Connector {
                tcp: connector,
                tls: tls.clone(),
                timeout: 2 * limits.connect_timeout,
            });
        Self {
            pool,
            tls,
            answer_bytes_max: limits.answer_bytes_max,
            bearer: Bearer::default(),
            cluster: None,
            is_strict: false,
            checked: Arc::default(),
        }
    }

    /// The same client, which shows `bearer` in each call.
    #[must_use]
    pub fn showing(self, bearer: Bearer) -> Self {
        Self { bearer, ..self }
    }

    /// The same client, which reads answers of at most `answer_bytes_max` bytes. Both use the same
    /// connections.
    #[must_use]
    pub fn reading(&self, answer_bytes_max: usize) -> Self {
        Self { answer_bytes_max, ..self.clone() }
    }

    /// The same client, which calls nodes of `cluster` only: each call names it, and an answer from
    /// another cluster is an error. Both use the same connections.
    #[must_use]
    pub fn within(&self, cluster: ClusterId) -> Self {
        Self { cluster: Some(cluster), checked: Arc::default(), ..self.clone() }
    }

    /// As [`HttpClient::within`], for nodes. What a node of an older program answers to a GET names
    /// no cluster; such a node is asked for it before the answer is believed.
    #[must_use]
    pub fn strictly_within(&self, cluster: ClusterId) -> Self {
        Self { is_strict: true, ..self.within(cluster) }
    }

    /// GET `path` (with its query) from `to`.
    ///
    /// # Errors
    /// When there is no answer within `after`.
    pub async fn get(
        &self,
        to: &Address,
        path: &str,
        after: Duration,
    ) -> Result<Reply, ClientError> {
        self.call(to, path, Request::new(Full::default()), after).await
    }

    /// POST the JSON text `json` to `path` of `to`.
    ///
    /// # Errors
    /// When there is no answer within `after`.
    pub async fn post_json(
        &self,
        to: &Address,
        path: &str,
        json: Bytes,
        after: Duration,
    ) -> Result<Reply, ClientError> {
        let mut request = Request::new(Full::new(json));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, body::JSON);
        self.call(to, path, request, after).await
    }

    /// Sends `request` with its method, headers and body to `path` of `to`, and reads the answer.
    ///
    /// # Errors
    /// When there is no answer within `after`, or it is too long.
    pub async fn call(
        &self,
        to: &Address,
        path: &str,
        request: Request<Full<Bytes>>,
        after: Duration,
    ) -> Result<Reply, ClientError> {
        let deadline = Instant::now() + after;
        let late = |_| ClientError::Timeout { to: to.clone(), after };
        let answer = timeout_at(deadline, self.open(to, path, request)).await.map_err(late)??;
        let (head, mut body) = answer.into_parts();
        let bytes = timeout_at(deadline, body::collect(&mut body, self.answer_bytes_max))
            .await
            .map_err(late)?;
        let body = bytes.map_err(|error| match error {
            CollectError::TooLong { .. } => {
                ClientError::TooLarge { to: to.clone(), bytes_max: self.answer_bytes_max }
            }
            CollectError::Broken(error) => {
                ClientError::Broken { to: to.clone(), cause: with_causes(&error) }
            }
        })?;
        Ok(Reply { status: head.status, headers: head.headers, body })
    }

    /// Sends `request` and gives back the answer as it arrives, of any length, to be passed on. A
    /// body that is not through within `after` is cut.
    ///
    /// # Errors
    /// When no answer begins within `after`.
    pub async fn proxy(
        &self,
        to: &Address,
        path: &str,
        request: Request<Full<Bytes>>,
        after: Duration,
    ) -> Result<Response<Body>, ClientError> {
        let deadline = Instant::now() + after;
        let answer = timeout_at(deadline, self.open(to, path, request))
            .await
            .map_err(|_| ClientError::Timeout { to: to.clone(), after })??;
        let (mut head, body) = answer.into_parts();
        for name in HOP_BY_HOP.iter().chain(&identity::NAMES) {
            head.headers.remove(name);
        }
        Ok(Response::from_parts(head, Body::relay(body, Box::pin(sleep_until(deadline)))))
    }

    /// Connections are kept by scheme. So none is used that was opened before TLS was required, or
    /// while other authorities were trusted.
    fn uri(&self, to: &Address, path: &str) -> Option<Uri> {
        let scheme = self.tls.now().map_or(Scheme::HTTP, |it| it.scheme().clone());
        uri(scheme, to, path)
    }

    async fn open(
        &self,
        to: &Address,
        path: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ClientError> {
        *request.uri_mut() = self
            .uri(to, path)
            .ok_or_else(|| ClientError::NoUri { to: to.clone(), path: path.to_owned() })?;
        for name in HOP_BY_HOP {
            request.headers_mut().remove(name);
        }
        request.headers_mut().remove(HOST);
        self.bearer.write(request.headers_mut());
        let method = request.method().clone();
        if let Some(cluster) = &self.cluster {
            cluster.write(request.headers_mut());
        }
        let answer = self.pool.request(Outgoing::of(request)).await.map_err(|error| {
            let cause = why_refused(&error).unwrap_or_else(|| with_causes(&error));
            let to = to.clone();
            if error.is_connect() {
                ClientError::NotSent { to, cause }
            } else {
                ClientError::Broken { to, cause }
            }
        })?;
        let Some(cluster) = &self.cluster else { return Ok(answer) };
        let is_read = method == Method::GET && !answer.status().is_server_error();
        let is_doubtful = self.is_strict && !identity::names_cluster(answer.headers());
        let checked = if is_read && is_doubtful {
            let ends = answer.extensions().get::<HttpInfo>();
            let ends = ends.map(|ends| (ends.local_addr(), ends.remote_addr()));
            self.check_by_gossip(cluster, to, ends).await
        } else {
            cluster.check_answer(answer.headers())
        };
        checked.map_err(|other| ClientError::OtherCluster {
            to: to.clone(),
            other,
            is_refused: answer.status() == StatusCode::MISDIRECTED_REQUEST,
        })?;
        Ok(answer)
    }

    /// Checks the cluster of a node that names none in its answers, since its program is older: it
    /// names one when it gossips. Where it does not answer that either, nobody can tell.
    async fn check_by_gossip(
        &self,
        cluster: &ClusterId,
        to: &Address,
        connection: Option<Connection>,
    ) -> Result<(), OtherCluster> {
        if connection.is_some_and(|it| self.checked.holds(it)) {
            return Ok(());
        }
        // It tells of no node and asks for none, so nothing comes of it but the answer.
        let mut request = Request::new(Full::from(r#"{"sender_id":1}"#));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, body::JSON);
        self.bearer.write(request.headers_mut());
        let Some(uri) = self.uri(to, "/gossip") else { return Ok(()) };
        *request.uri_mut() = uri;
        let Ok(mut answer) = self.pool.request(Outgoing::of(request)).await else { return Ok(()) };
        let bytes = body::collect(answer.body_mut(), self.answer_bytes_max).await;
        let gossip: Gossip = serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
        let Some(name) = gossip.cluster else { return Ok(()) };
        cluster.check_name(&name)?;
        if let Some(connection) = connection {
            self.checked.add(connection);
        }
        Ok(())
    }
}

/// What of an answer to gossip counts here.
#[derive(Default, Deserialize)]
struct Gossip {
    cluster: Option<String>,
}

fn uri(scheme: Scheme, to: &Address, path: &str) -> Option<Uri> {
    Uri::builder()
        .scheme(scheme)
        .authority(to.to_string())
        .path_and_query(PathAndQuery::try_from(path).ok()?)
        .build()
        .ok()
}

/// An error of hyper's says little without its causes.
fn with_causes(error: &impl std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.ends_with(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::TlsMode;
    use crate::http::fixture::{Authority, Responder, Server, TIMEOUT, in_time};
    use http_body_util::BodyExt;

    const LIMITS: ClientLimits = ClientLimits {
        connect_timeout: Duration::from_secs(1),
        idle_timeout: Duration::from_secs(5),
        idle_per_node_max: 4,
        answer_bytes_max: 64,
    };

    #[tokio::test]
    async fn an_answer_is_read_whole_whatever_its_status() {
        let server = Server::start(Responder(async |request: Request<Incoming>| {
            let path = request.uri().to_string();
            let read = request.into_body().collect().await.unwrap().to_bytes();
            let text = format!("{path} {}", String::from_utf8_lossy(&read));
            body::json_bytes(StatusCode::CONFLICT, text.into())
        }))
        .await;
        let client = HttpClient::new(&LIMITS);
        let json = Bytes::from_static(b"[1]");
        let reply = client.post_json(&server.address, "/a?b=c", json, TIMEOUT).await.unwrap();
        assert_eq!((reply.status, &*reply.body), (StatusCode::CONFLICT, &b"/a?b=c [1]\n"[..]));
        assert_eq!(reply.headers[CONTENT_TYPE], "application/json");
        assert_eq!(client.get(&server.address, "/", TIMEOUT).await.unwrap().body, "/ \n");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_body_that_is_announced_is_sent_only_to_a_server_that_reads_it() {
        let server = Server::start(Responder(async |request: Request<Incoming>| {
            if request.uri().path() == "/refuse" {
                return body::json_bytes(StatusCode::PAYLOAD_TOO_LARGE, "no".into());
            }
            let read = request.into_body().collect().await.unwrap().to_bytes();
            body::json_bytes(StatusCode::OK, read.len().to_string().into())
        }))
        .await;
        let (client, bytes) = (HttpClient::new(&LIMITS), Bytes::from(vec![0; 20_000_000]));
        for (path, answer) in [("/refuse", "no\n"), ("/read", "20000000\n")] {
            let request = Request::put("/").header(EXPECT, CONTINUE);
            let request = request.body(Full::new(bytes.clone())).unwrap();
            let reply = client.call(&server.address, path, request, TIMEOUT).await.unwrap();
            assert_eq!(reply.body, answer);
        }
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn without_tls_a_name_may_take_long_to_look_up() {
        let server = Server::start(Responder(async |_| Response::new(Body::full("")))).await;
        let mut connector = Connector {
            tcp: HttpConnector::new(),
            tls: Tls::default(),
            // Any look-up takes longer.
            timeout: Duration::ZERO,
        };
        let to = Address::new("localhost", server.address.port);
        drop(in_time(connector.call(uri(Scheme::HTTP, &to, "/").unwrap())).await.unwrap());
        server.stop().await;
    }

    #[tokio::test]
    async fn a_connection_without_tls_is_not_used_once_tls_is_required() {
        let server = Server::start(Responder(async |_| Response::new(Body::full("")))).await;
        let (authority, tls) = (Authority::new(), Tls::default());
        let client = HttpClient::with_tls(&LIMITS, tls.clone());
        tls.set(Some(authority.certify(TlsMode::Optional, None)));
        client.get(&server.address, "/", TIMEOUT).await.unwrap();
        // The connection goes back to the others that are idle.
        tokio::time::sleep(Duration::from_millis(20)).await;
        tls.set(Some(authority.certify(TlsMode::Required, None)));
        let error = client.get(&server.address, "/", TIMEOUT).await.unwrap_err();
        assert!(error.to_string().ends_with("it does not speak TLS"), "{error}");
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn a_refused_connection_means_that_nothing_was_sent() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nobody = Address::from(listener.local_addr().unwrap());
        drop(listener);
        let error = HttpClient::new(&LIMITS).get(&nobody, "/", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::NotSent { .. }), "{error}");
        assert!(error.is_certainly_not_sent());
        assert!(error.to_string().contains("refused"), "{error}");
    }

    #[tokio::test]
    async fn a_connection_that_breaks_after_the_request_leaves_it_in_doubt() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Address::from(listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            stream.readable().await.unwrap();
        });
        let error = HttpClient::new(&LIMITS).get(&address, "/", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::Broken { .. }), "{error}");
        assert!(!error.is_certainly_not_sent());
    }

    #[tokio::test]
    async fn a_late_or_endless_answer_is_an_error() {
        let server = Server::start(Responder(async |request: Request<Incoming>| {
            if request.uri().path() == "/late" {
                std::future::pending::<()>().await;
            }
            Response::new(Body::full(vec![b'x'; 65]))
        }))
        .await;
        let client = HttpClient::new(&LIMITS);
        let soon = Duration::from_millis(20);
        let error = client.get(&server.address, "/late", soon).await.unwrap_err();
        assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
        let error = client.get(&server.address, "/", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::TooLarge { bytes_max: 64, .. }), "{error}");
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn an_answer_is_passed_on_as_it_arrives() {
        let (mut sender, _, body) = Body::channel(1);
        let body = Mutex::new(Some(body));
        let server = Server::start(Responder(move |_| {
            let body = body.lock().unwrap().take().unwrap();
            async { Response::new(body) }
        }))
        .await;
        let client = HttpClient::new(&LIMITS);
        let request = Request::new(Full::default());
        let mut answer = client.proxy(&server.address, "/", request, TIMEOUT).await.unwrap();
        assert!(!answer.headers().contains_key(TRANSFER_ENCODING));
        for text in ["one", "two"] {
            sender.send_data(text.into()).await.unwrap();
            let frame = in_time(answer.body_mut().frame()).await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), text);
        }
        drop(sender);
        assert!(in_time(answer.body_mut().frame()).await.is_none());
        server.stop().await;
    }
}
