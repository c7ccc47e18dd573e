//! The HTTP client for calls to other nodes, with a connection pool and timeouts.

mod checked;
mod connector;
mod error;
mod outgoing;
mod shared;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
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
use hyper_util::client::legacy::connect::{CaptureConnection, HttpInfo, capture_connection};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::checked::{ClusterCheckedConnections, ConnectionAddresses};
use self::connector::{Alias, Connector};
pub use self::error::ClientError;
pub use self::error::{Fault, with_causes};
pub use self::outgoing::CONTINUE;
use self::outgoing::OutgoingBody;
pub use self::shared::SharedPool;
use super::access::Bearer;
use super::address::Address;
use super::body::{self, Body, CollectError};
use super::duplex::{self, Duplex};
use super::identity::{self, ClusterId, OtherCluster};
use super::resolver::{RESOLVER, Resolver};
use super::shared_ports::SharedPorts;
use super::tls::{Tls, is_certificate_error, why_refused};

/// The headers that apply to a single connection, and must not be forwarded (RFC 9110 §7.6.1).
const HOP_BY_HOP_HEADERS: [HeaderName; 6] =
    [CONNECTION, HeaderName::from_static("keep-alive"), TE, TRAILER, TRANSFER_ENCODING, UPGRADE];

/// The limits of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientLimits {
    /// How long a connection may take to open.
    pub connect_timeout: Duration,
    /// How long an idle connection is kept. This must be shorter than any server's idle timeout.
    pub idle_timeout: Duration,
    /// The maximum number of idle connections for each node.
    pub idle_per_node_max: usize,
    /// The maximum length of a response that is read into memory, in bytes.
    pub answer_bytes_max: usize,
}

/// An HTTP client for calls to other nodes. Clones share their connection pool.
#[derive(Debug, Clone)]
pub struct HttpClient {
    /// hyper's client, which pools the connections.
    pool: Client<Connector, OutgoingBody>,
    /// The resolver with which the connections of `pool` were opened.
    resolver: &'static Resolver,
    /// The current certificates of this process, if it uses TLS.
    tls: Tls,
    /// The maximum length of a response that is read into memory, in bytes.
    answer_bytes_max: usize,
    /// The token that each request carries.
    bearer: Bearer,
    /// The cluster that the called nodes must belong to, if the caller knows it.
    cluster: Option<ClusterId>,
    /// Whether the client sends a gossip request to find out a node's cluster when the node's
    /// response has no cluster header. Older releases omit that header.
    checks_cluster_by_gossip: bool,
    /// The connections whose node has already confirmed its cluster in the reply to a gossip
    /// request.
    checked_connections: Arc<ClusterCheckedConnections>,
    /// Finds the port and path at which to call a node that shares a port with other nodes.
    shared_ports: SharedPorts,
}

/// A response that has been read completely.
#[derive(Debug, Clone)]
pub struct Reply {
    /// The status, which may be an error status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl HttpClient {
    /// Creates a client that does not use TLS.
    #[must_use]
    pub fn new(limits: &ClientLimits) -> Self {
        Self::with_tls(limits, Tls::default())
    }

    /// Creates a client that uses TLS whenever `tls` has certificates.
    #[must_use]
    pub fn with_tls(limits: &ClientLimits, tls: Tls) -> Self {
        Self::with_alias(limits, tls, Arc::new(|_| None))
    }

    /// Like [`HttpClient::with_tls`], but if `alias` maps a node's address to another address, the
    /// client dials that one instead.
    #[must_use]
    pub fn with_alias(limits: &ClientLimits, tls: Tls, alias: Alias) -> Self {
        let timeout = limits.connect_timeout;
        Self::with_connector(limits, Connector { tls, alias, resolver: &RESOLVER, timeout })
    }

    fn with_connector(limits: &ClientLimits, connector: Connector) -> Self {
        let tls = connector.tls.clone();
        let resolver = connector.resolver;
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(limits.idle_timeout)
            .pool_max_idle_per_host(limits.idle_per_node_max)
            // This bounds how much of a proxied response a slow caller can keep in memory.
            .http1_max_buf_size(64 << 10)
            .build(connector);
        Self {
            pool,
            resolver,
            tls,
            answer_bytes_max: limits.answer_bytes_max,
            bearer: Bearer::default(),
            cluster: None,
            checks_cluster_by_gossip: false,
            checked_connections: Arc::default(),
            shared_ports: SharedPorts::default(),
        }
    }

    /// Returns this client, changed to redirect calls as `shared_ports` says. That is needed for
    /// nodes that share one port with the other nodes of their machine.
    #[must_use]
    pub fn through(self, shared_ports: SharedPorts) -> Self {
        Self { shared_ports, ..self }
    }

    /// Returns this client, changed to send the credential `bearer` with each request.
    #[must_use]
    pub fn showing(self, bearer: Bearer) -> Self {
        Self { bearer, ..self }
    }

    /// Returns a client that reads responses of at most `answer_bytes_max` bytes, and shares this
    /// client's connections.
    #[must_use]
    pub fn reading(&self, answer_bytes_max: usize) -> Self {
        Self { answer_bytes_max, ..self.clone() }
    }

    /// Returns a client that calls only nodes of `cluster`: each request names the cluster, and a
    /// response from another cluster is an error. The new client shares this client's connections.
    #[must_use]
    pub fn within(&self, cluster: ClusterId) -> Self {
        Self { cluster: Some(cluster), checked_connections: Arc::default(), ..self.clone() }
    }

    /// Like [`HttpClient::within`], but also verifies the cluster of nodes of older releases, which
    /// do not name their cluster in the response to a GET. The client asks such a node for its
    /// cluster before it trusts the response. Nodes use this for their own calls.
    #[must_use]
    pub fn strictly_within(&self, cluster: ClusterId) -> Self {
        Self { checks_cluster_by_gossip: true, ..self.within(cluster) }
    }

    /// Sends a GET request for `path`, which may include a query, to the node at `to`.
    ///
    /// # Errors
    /// When no complete response arrives within `timeout`.
    pub async fn get(
        &self,
        to: &Address,
        path: &str,
        timeout: Duration,
    ) -> Result<Reply, ClientError> {
        self.call(to, path, Request::new(Full::default()), timeout).await
    }

    /// Sends a POST request with the body `json` to `path` on the node at `to`.
    ///
    /// # Errors
    /// When no complete response arrives within `timeout`.
    pub async fn post_json(
        &self,
        to: &Address,
        path: &str,
        json: Bytes,
        timeout: Duration,
    ) -> Result<Reply, ClientError> {
        let mut request = Request::new(Full::new(json));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, body::JSON);
        self.call(to, path, request, timeout).await
    }

    /// Sends the method, headers and body of `request` to `path` on the node at `to`, and reads the
    /// whole response.
    ///
    /// # Errors
    /// When no complete response arrives within `timeout`, or the response is too long.
    pub async fn call(
        &self,
        to: &Address,
        path: &str,
        request: Request<Full<Bytes>>,
        timeout: Duration,
    ) -> Result<Reply, ClientError> {
        self.exchange(to, path, request, timeout).await.map_err(|fault| fault.error)
    }

    /// Like [`HttpClient::call`], but the error also says whether a certificate was refused.
    ///
    /// # Errors
    /// As [`HttpClient::call`].
    pub async fn exchange(
        &self,
        to: &Address,
        path: &str,
        request: Request<Full<Bytes>>,
        timeout: Duration,
    ) -> Result<Reply, Fault> {
        let (to, path) = &self.shared_ports.locate(to, path);
        let deadline = Instant::now() + timeout;
        let timed_out = |_| ClientError::Timeout { to: to.clone(), after: timeout };
        let response =
            timeout_at(deadline, self.open(to, path, request)).await.map_err(timed_out)??;
        let (head, mut body) = response.into_parts();
        let bytes = timeout_at(deadline, body::collect(&mut body, self.answer_bytes_max))
            .await
            .map_err(timed_out)?;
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

    /// Sends `request`, and returns the response with a streamed body of any length, for forwarding
    /// to a caller. A body that is not complete within `timeout` is aborted.
    ///
    /// # Errors
    /// When the response does not begin within `timeout`.
    pub async fn proxy(
        &self,
        to: &Address,
        path: &str,
        request: Request<Full<Bytes>>,
        timeout: Duration,
    ) -> Result<Response<Body>, ClientError> {
        let (to, path) = &self.shared_ports.locate(to, path);
        let deadline = Instant::now() + timeout;
        let response = timeout_at(deadline, self.open(to, path, request))
            .await
            .map_err(|_| ClientError::Timeout { to: to.clone(), after: timeout })?
            .map_err(|fault| fault.error)?;
        let (mut head, body) = response.into_parts();
        for name in HOP_BY_HOP_HEADERS.iter().chain(&identity::CLUSTER_HEADERS) {
            head.headers.remove(name);
        }
        Ok(Response::from_parts(head, Body::relay(body, Box::pin(sleep_until(deadline)))))
    }

    /// Opens a [`Duplex`] connection to `to`. Only connecting has a timeout.
    ///
    /// # Errors
    /// When the node cannot be reached, or refuses the upgrade.
    pub async fn duplex(&self, to: &Address) -> Result<Duplex, ClientError> {
        let (to, path) = &self.shared_ports.locate(to, duplex::PATH);
        let broken = |cause: String| ClientError::Broken { to: to.clone(), cause };
        let mut request = Request::new(Full::default());
        duplex::add_upgrade_headers(request.headers_mut());
        let response =
            self.send_and_check_cluster(to, path, request).await.map_err(|fault| fault.error)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(broken(format!("it answers {}", response.status())));
        }
        let upgraded =
            hyper::upgrade::on(response).await.map_err(|error| broken(with_causes(&error)))?;
        Duplex::from_client_upgrade(upgraded, self.tls.clone())
            .map_err(|error| broken(error.to_string()))
    }

    /// Builds the URI of a request. Returns `None` if `to` and `path` do not form a valid URI.
    ///
    /// The pool keys its connections by scheme, and the scheme changes with the TLS settings. So
    /// the client never reuses a connection from before TLS was required, or from when it trusted
    /// other CAs.
    fn request_uri(&self, to: &Address, path: &str) -> Option<Uri> {
        let scheme =
            self.tls.now().map_or(Scheme::HTTP, |certificates| certificates.scheme().clone());
        build_uri(scheme, to, path)
    }

    /// Sends `request` to exactly the address `to`, without redirecting it to a port that several
    /// nodes share. Returns the response as soon as its head arrives. There is no timeout.
    ///
    /// # Errors
    /// When the connection or the request fails.
    pub async fn open(
        &self,
        to: &Address,
        path: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Fault> {
        for name in HOP_BY_HOP_HEADERS {
            request.headers_mut().remove(name);
        }
        self.send_and_check_cluster(to, path, request).await
    }

    /// Adds the credential and the cluster's identity to `request`, sends it, and checks that the
    /// response comes from the right cluster.
    async fn send_and_check_cluster(
        &self,
        to: &Address,
        path: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Fault> {
        *request.uri_mut() = self
            .request_uri(to, path)
            .ok_or_else(|| ClientError::NoUri { to: to.clone(), path: path.to_owned() })?;
        request.headers_mut().remove(HOST);
        self.bearer.write_for(to, request.headers_mut());
        let method = request.method().clone();
        if let Some(cluster) = &self.cluster {
            cluster.write(request.headers_mut());
        }
        // Capturing the connection allocates, so it is done only for a host that has moved.
        let former_addresses = self.resolver.former_addresses(&to.host);
        let connection = (!former_addresses.is_empty()).then(|| capture_connection(&mut request));
        let response = self.hand_to_pool(request).await.map_err(|error| {
            let cause = why_refused(&error).unwrap_or_else(|| with_causes(&error));
            let to = to.clone();
            let is_certificate = is_certificate_error(&error);
            let error = if error.is_connect() {
                ClientError::NotSent { to, cause }
            } else {
                ClientError::Broken { to, cause }
            };
            Fault { error, is_certificate }
        })?;
        if let Some(connection) = connection {
            discard_outdated_connection(&connection, &response, &former_addresses);
        }
        let Some(cluster) = &self.cluster else { return Ok(response) };
        let is_read = method == Method::GET && !response.status().is_server_error();
        let needs_gossip_check =
            self.checks_cluster_by_gossip && !identity::has_cluster_header(response.headers());
        let checked = if is_read && needs_gossip_check {
            let addresses = response.extensions().get::<HttpInfo>();
            let addresses =
                addresses.map(|addresses| (addresses.local_addr(), addresses.remote_addr()));
            self.check_cluster_by_gossip(cluster, to, addresses).await
        } else {
            cluster.check_response(response.headers())
        };
        checked.map_err(|other| ClientError::OtherCluster {
            to: to.clone(),
            other,
            is_refused: response.status() == StatusCode::MISDIRECTED_REQUEST,
        })?;
        Ok(response)
    }

    /// Hands a request to the pool. This is not an `async fn`, because that would compile hyper's
    /// client into each crate that makes a call.
    fn hand_to_pool(&self, request: Request<Full<Bytes>>) -> ResponseFuture {
        self.pool.request(OutgoingBody::wrap(request))
    }

    /// Checks that the node at `to` belongs to `cluster`, by sending it a gossip request. This is
    /// for older releases, which name their cluster only in gossip replies. If the request fails or
    /// yields no name, the check passes.
    async fn check_cluster_by_gossip(
        &self,
        cluster: &ClusterId,
        to: &Address,
        connection: Option<ConnectionAddresses>,
    ) -> Result<(), OtherCluster> {
        if connection
            .is_some_and(|connection| self.checked_connections.has_passed_cluster_check(connection))
        {
            return Ok(());
        }
        // This gossip message has no node records and requests none, so it has no effect.
        let mut request = Request::new(Full::from(r#"{"sender_id":1}"#));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, body::JSON);
        self.bearer.write_for(to, request.headers_mut());
        let Some(uri) = self.request_uri(to, "/gossip") else { return Ok(()) };
        *request.uri_mut() = uri;
        let Ok(mut response) = self.hand_to_pool(request).await else { return Ok(()) };
        let bytes = body::collect(response.body_mut(), self.answer_bytes_max).await;
        let gossip: GossipClusterName =
            serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
        let Some(name) = gossip.cluster else { return Ok(()) };
        cluster.check_name(&name)?;
        if let Some(connection) = connection {
            self.checked_connections.record_passed_check(connection);
        }
        Ok(())
    }
}

/// The only field of a gossip response that the client needs.
#[derive(Default, Deserialize)]
struct GossipClusterName {
    cluster: Option<String>,
}

/// Keeps the pool from reusing `connection` if `response` came from one of the `former_addresses`
/// of the host. Another machine of the cluster may have that address now. Its responses look valid,
/// so the connection would otherwise stay in use for as long as calls continue.
fn discard_outdated_connection(
    connection: &CaptureConnection,
    response: &Response<Incoming>,
    former_addresses: &[IpAddr],
) {
    let remote = response.extensions().get::<HttpInfo>().map(HttpInfo::remote_addr);
    if remote.is_some_and(|remote| former_addresses.contains(&remote.ip()))
        && let Some(connected) = &*connection.connection_metadata()
    {
        connected.poison();
    }
}

fn build_uri(scheme: Scheme, to: &Address, path: &str) -> Option<Uri> {
    Uri::builder()
        .scheme(scheme)
        .authority(to.to_string())
        .path_and_query(PathAndQuery::try_from(path).ok()?)
        .build()
        .ok()
}
