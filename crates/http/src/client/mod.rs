//! The HTTP client for calls to other nodes, with a connection pool and timeouts.

mod checked;
mod connector;
mod error;
mod outgoing;
mod shared;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    CONNECTION, CONTENT_TYPE, HOST, HeaderMap, HeaderName, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use hyper::http::uri::{PathAndQuery, Scheme, Uri};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::client::legacy::connect::HttpInfo;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::checked::{Checked, Connection};
use self::connector::{Alias, Connector};
pub use self::error::ClientError;
#[doc(hidden)]
pub use self::error::{Fault, with_causes};
pub use self::outgoing::CONTINUE;
use self::outgoing::Outgoing;
#[doc(hidden)]
pub use self::shared::SharedPool;
use super::access::Bearer;
use super::address::Address;
use super::body::{self, Body, CollectError};
use super::duplex::{self, Duplex};
use super::identity::{self, ClusterId, OtherCluster};
use super::shared_ports::SharedPorts;
use super::tls::{Tls, is_about_certificate, why_refused};

/// Headers that concern one connection and are not passed on (RFC 9110 §7.6.1).
const HOP_BY_HOP: [HeaderName; 6] =
    [CONNECTION, HeaderName::from_static("keep-alive"), TE, TRAILER, TRANSFER_ENCODING, UPGRADE];

/// The limits of a client.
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

/// Calls other nodes. Clones share their connections.
#[derive(Debug, Clone)]
pub struct HttpClient {
    pool: Client<Connector, Outgoing>,
    tls: Tls,
    answer_bytes_max: usize,
    /// The token that each request carries.
    bearer: Bearer,
    /// The cluster that the called nodes must belong to, if the caller knows it.
    cluster: Option<ClusterId>,
    /// Whether a node is asked for its cluster if its response does not name one.
    is_strict: bool,
    /// The connections to nodes that were asked.
    checked: Arc<Checked>,
    shared_ports: SharedPorts,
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

impl HttpClient {
    /// A client without connections yet. It uses no TLS.
    #[must_use]
    pub fn new(limits: &ClientLimits) -> Self {
        Self::with_tls(limits, Tls::default())
    }

    /// A client that uses TLS if there are certificates.
    #[must_use]
    pub fn with_tls(limits: &ClientLimits, tls: Tls) -> Self {
        Self::with_alias(limits, tls, Arc::new(|_| None))
    }

    /// The same. If `alias` has another address for a node, the client dials that.
    #[doc(hidden)]
    #[must_use]
    pub fn with_alias(limits: &ClientLimits, tls: Tls, alias: Alias) -> Self {
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(limits.idle_timeout)
            .pool_max_idle_per_host(limits.idle_per_node_max)
            // A slow caller may hold as much of an answer that is passed on.
            .http1_max_buf_size(64 << 10)
            .build(Connector { alias, tls: tls.clone(), timeout: limits.connect_timeout });
        Self {
            pool,
            tls,
            answer_bytes_max: limits.answer_bytes_max,
            bearer: Bearer::default(),
            cluster: None,
            is_strict: false,
            checked: Arc::default(),
            shared_ports: SharedPorts::default(),
        }
    }

    /// The same client, which calls some nodes through `shared_ports`.
    #[must_use]
    pub fn through(self, shared_ports: SharedPorts) -> Self {
        Self { shared_ports, ..self }
    }

    /// The same client, which sends `bearer` with each request.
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

    /// As [`HttpClient::within`], for calls by nodes. An older version of paxosd does not name its
    /// cluster in the response to a GET. The client asks such a node for its cluster before it
    /// trusts the response.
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
        self.exchange(to, path, request, after).await.map_err(|fault| fault.error)
    }

    /// As [`HttpClient::call`], with more about an error.
    #[doc(hidden)]
    pub async fn exchange(
        &self,
        to: &Address,
        path: &str,
        request: Request<Full<Bytes>>,
        after: Duration,
    ) -> Result<Reply, Fault> {
        let (to, path) = &self.shared_ports.locate(to, path);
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

    /// Sends `request` and returns the response as a stream of any length, to be passed on. A body
    /// that is not complete within `after` is cut.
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
        let (to, path) = &self.shared_ports.locate(to, path);
        let deadline = Instant::now() + after;
        let answer = timeout_at(deadline, self.open(to, path, request))
            .await
            .map_err(|_| ClientError::Timeout { to: to.clone(), after })?
            .map_err(|fault| fault.error)?;
        let (mut head, body) = answer.into_parts();
        for name in HOP_BY_HOP.iter().chain(&identity::NAMES) {
            head.headers.remove(name);
        }
        Ok(Response::from_parts(head, Body::relay(body, Box::pin(sleep_until(deadline)))))
    }

    /// Opens a [`Duplex`] connection to `to`. Only connecting has a timeout.
    ///
    /// # Errors
    /// When the node cannot be reached, or does not agree.
    pub async fn duplex(&self, to: &Address) -> Result<Duplex, ClientError> {
        let (to, path) = &self.shared_ports.locate(to, duplex::PATH);
        let broken = |cause: String| ClientError::Broken { to: to.clone(), cause };
        let mut request = Request::new(Full::default());
        duplex::name_protocol(request.headers_mut());
        let answer = self.send(to, path, request).await.map_err(|fault| fault.error)?;
        if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(broken(format!("it answers {}", answer.status())));
        }
        let upgraded = hyper::upgrade::on(answer).await.map_err(|it| broken(with_causes(&it)))?;
        Duplex::dialled(upgraded, self.tls.clone()).map_err(|it| broken(it.to_string()))
    }

    /// The pool keeps connections by scheme, and the scheme changes with the certificates. So the
    /// client never reuses a connection from before TLS was required, or from when it trusted other
    /// authorities.
    fn uri(&self, to: &Address, path: &str) -> Option<Uri> {
        let scheme = self.tls.now().map_or(Scheme::HTTP, |it| it.scheme().clone());
        uri(scheme, to, path)
    }

    /// Sends `request` to exactly this address, without a timeout.
    #[doc(hidden)]
    pub async fn open(
        &self,
        to: &Address,
        path: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Fault> {
        for name in HOP_BY_HOP {
            request.headers_mut().remove(name);
        }
        self.send(to, path, request).await
    }

    async fn send(
        &self,
        to: &Address,
        path: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Fault> {
        *request.uri_mut() = self
            .uri(to, path)
            .ok_or_else(|| ClientError::NoUri { to: to.clone(), path: path.to_owned() })?;
        request.headers_mut().remove(HOST);
        self.bearer.write(request.headers_mut());
        let method = request.method().clone();
        if let Some(cluster) = &self.cluster {
            cluster.write(request.headers_mut());
        }
        let answer = self.start(request).await.map_err(|error| {
            let cause = why_refused(&error).unwrap_or_else(|| with_causes(&error));
            let to = to.clone();
            let is_certificate = is_about_certificate(&error);
            let error = if error.is_connect() {
                ClientError::NotSent { to, cause }
            } else {
                ClientError::Broken { to, cause }
            };
            Fault { error, is_certificate }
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

    /// Hands a request to the pool. As async code, this would compile hyper's client into each
    /// crate that makes a call.
    fn start(&self, request: Request<Full<Bytes>>) -> ResponseFuture {
        self.pool.request(Outgoing::of(request))
    }

    /// Checks the cluster of an older node, which names its cluster only in gossip. If that gives
    /// no name either, the check passes.
    async fn check_by_gossip(
        &self,
        cluster: &ClusterId,
        to: &Address,
        connection: Option<Connection>,
    ) -> Result<(), OtherCluster> {
        if connection.is_some_and(|it| self.checked.holds(it)) {
            return Ok(());
        }
        // This gossip names no node and asks for none, so it changes nothing.
        let mut request = Request::new(Full::from(r#"{"sender_id":1}"#));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, body::JSON);
        self.bearer.write(request.headers_mut());
        let Some(uri) = self.uri(to, "/gossip") else { return Ok(()) };
        *request.uri_mut() = uri;
        let Ok(mut answer) = self.start(request).await else { return Ok(()) };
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

/// The only field of a gossip response that the client needs.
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
