//! Opens a link with an HTTP upgrade, and verifies which node responds.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONNECTION, HOST, HeaderMap, HeaderValue, UPGRADE};
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use paxosd_core::types::NodeId;
use tokio::time::timeout;

use super::LinksConfig;
use crate::address::{self, Address};
use crate::body::collect;
use crate::link::connection::DownReason;
use crate::link::duplicates::{
    DUPLICATE_PROCESS_JSON_FIELD, DuplicateDetector, FIRST_FORMAT_WITH_DUPLICATE_DETECTION,
};
use crate::link::trunk::{Checks, TrunkOptions, offers_frame_cache};
use crate::link::{
    CALLED_NODE_HEADER, Identity, IdentityError, UPGRADE_PROTOCOL, enable_keepalive,
    into_raw_stream,
};
use crate::resolver::RESOLVER;
use crate::stream::Stream;
use crate::tls::why_refused;

/// The maximum number of bytes that are read of an error response.
const ERROR_RESPONSE_BYTES_MAX: usize = 16 * 1024;

/// Why a link could not be opened.
#[derive(Debug, thiserror::Error)]
pub(in crate::link) enum DialError {
    #[error("{0}")]
    Connect(#[from] io::Error),
    #[error("the connection broke during the upgrade: {0}")]
    Http(hyper::Error),
    #[error("{0}")]
    Certificate(String),
    #[error("the request cannot be built: {0}")]
    Request(#[from] hyper::http::Error),
    #[error("no answer within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("it refuses the link: {status} {detail}")]
    Refused { status: StatusCode, detail: String },
    /// The peer refuses this process, because another process already uses the same node id.
    #[error("it refuses the link: {detail}")]
    Duplicate { detail: String, is_real_node_running: bool },
    /// This process uses the same node id as another process, and the peer is too old to detect
    /// such a duplicate. So no link is opened.
    #[error("another process runs as this node, and this peer is too old to tell the two apart")]
    DuplicateWithOldPeer,
    #[error("its answer does not identify it: {0}")]
    NoIdentity(#[from] IdentityError),
    #[error("node {found} of cluster `{cluster}` answers at this address")]
    WrongNode { found: NodeId, cluster: String },
}

impl DialError {
    /// Returns whether an operator must correct the configuration. The other errors go away when
    /// the peer starts.
    pub(super) fn is_misconfiguration(&self) -> bool {
        match self {
            Self::Refused { status, .. } => *status != StatusCode::SERVICE_UNAVAILABLE,
            Self::Duplicate { .. }
            | Self::DuplicateWithOldPeer
            | Self::Request(_)
            | Self::Certificate(_)
            | Self::NoIdentity(_)
            | Self::WrongNode { .. } => true,
            Self::Connect(_) | Self::Http(_) | Self::Timeout(_) => false,
        }
    }
}

impl From<hyper::Error> for DialError {
    fn from(error: hyper::Error) -> Self {
        // The peer verifies our certificate after our side of the TLS handshake has completed, so
        // its refusal surfaces as an HTTP error.
        why_refused(&error).map_or(Self::Http(error), Self::Certificate)
    }
}

/// Opens a link to `address`, and verifies that `node` responds there. Returns the connection and
/// the peer's identity. If the peer agrees to share the connection among several links, also
/// returns the options that it has chosen for the connection.
pub(in crate::link) async fn dial(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
    duplicates: &DuplicateDetector,
) -> Result<(Stream, Identity, Option<TrunkOptions>), DialError> {
    if duplicates.is_twin_itself()
        && query_identity(node, address, config).await?.format
            < FIRST_FORMAT_WITH_DUPLICATE_DETECTION
    {
        return Err(DialError::DuplicateWithOldPeer);
    }
    let mut request = build_upgrade_request(address, config)?;
    request.headers_mut().extend(link_headers(node, address, config, duplicates)?);
    if config.listed.trunks.is_some() {
        Checks::All.write(request.headers_mut());
    }
    connect_and_exchange(node, address, config, |mut sender| async move {
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(error_from_response(response).await);
        }
        let peer = verify_responder_identity(node, &response, config)?;
        let has_frame_cache = offers_frame_cache(response.headers());
        let options =
            Checks::read(response.headers()).map(|checks| TrunkOptions { checks, has_frame_cache });
        let (stream, already_read) =
            into_raw_stream(hyper::upgrade::on(response).await?, TokioIo::into_inner)?;
        if !already_read.is_empty() {
            return Err(DialError::Connect(io::Error::other(DownReason::SentData)));
        }
        Ok((stream, peer, options))
    })
    .await
}

/// Returns the handshake headers with which this node requests a link to `node` at `address`.
pub(super) fn link_headers(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
    duplicates: &DuplicateDetector,
) -> Result<HeaderMap, DialError> {
    let called = HeaderValue::from(u16::from(node.get()));
    let mut headers =
        HeaderMap::from_iter([(UPGRADE, UPGRADE_PROTOCOL), (CALLED_NODE_HEADER, called)]);
    config.me.write(&mut headers)?;
    config.listed.write_machine_header(&mut headers);
    config.bearer.write_for(&config.listed.locate(address).0, &mut headers);
    duplicates.write_own_address_header(&mut headers);
    Ok(headers)
}

/// Asks the process at `address` for its identity, without opening a link.
///
/// The query is an ordinary request for a link, but sent as HTTP/1.0, which cannot upgrade a
/// connection. So even an older release responds with its identity, and keeps its existing link.
pub(super) async fn query_identity(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
) -> Result<Identity, DialError> {
    let mut request = build_upgrade_request(address, config)?;
    *request.version_mut() = Version::HTTP_10;
    connect_and_exchange(node, address, config, |mut sender| async move {
        let response = sender.send_request(request).await?;
        if !matches!(response.status(), StatusCode::OK | StatusCode::SWITCHING_PROTOCOLS) {
            return Err(error_from_response(response).await);
        }
        verify_responder_identity(node, &response, config)
    })
    .await
}

/// Connects to `node` at `address`, and runs `exchange` over the connection.
async fn connect_and_exchange<T, F: Future<Output = Result<T, DialError>>>(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
    exchange: impl FnOnce(SendRequest<Empty<Bytes>>) -> F,
) -> Result<T, DialError> {
    let time_limit = config.connect_timeout;
    // Resolve the name before the timeout starts, so that a slow name server does not use it up.
    let (address, _) = config.listed.locate(address);
    let resolved = RESOLVER.resolve(&address.host, address.port).await?;
    let call = async {
        let stream = connect(node, &address, &resolved, config).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // Both futures must run together, because the connection transfers the bytes that the
        // exchange waits for. The connection's own error adds nothing to that of the exchange.
        tokio::join!(connection.with_upgrades(), exchange(sender)).1
    };
    timeout(time_limit, Box::pin(call)).await.unwrap_or(Err(DialError::Timeout(time_limit)))
}

/// Connects to one of the `resolved` socket addresses. With TLS, the certificate must be valid for
/// the node's name, or for its host if the configuration does not list the node.
async fn connect(
    node: NodeId,
    address: &Address,
    resolved: &[SocketAddr],
    config: &LinksConfig,
) -> Result<Stream, DialError> {
    let dial = async || {
        let stream = address::connect_to_first_reachable(resolved, config.connect_timeout).await?;
        stream.set_nodelay(true)?;
        enable_keepalive(&stream)?;
        Ok(stream)
    };
    let listed = config.listed.nodes();
    let name = listed.get(&node).unwrap_or(&address.host);
    let stream = config.tls.connect(name, dial).await;
    stream.map_err(|error| match why_refused(&error) {
        Some(why) => DialError::Certificate(why),
        None => DialError::Connect(error),
    })
}

/// Builds the upgrade request for a link, with this node's identity and credential.
fn build_upgrade_request(
    address: &Address,
    config: &LinksConfig,
) -> Result<Request<Empty<Bytes>>, DialError> {
    let (address, path) = config.listed.locate(address);
    let mut request = Request::builder()
        .uri(path)
        .header(HOST, address.to_string())
        .header(CONNECTION, HeaderValue::from_static("upgrade"))
        .header(UPGRADE, UPGRADE_PROTOCOL)
        .body(Empty::new())?;
    config.me.write(request.headers_mut())?;
    config.listed.write_machine_header(request.headers_mut());
    config.bearer.write_for(&address, request.headers_mut());
    Ok(request)
}

/// Reads the peer's identity from its response, and checks that the peer is `node` of this cluster.
fn verify_responder_identity(
    node: NodeId,
    response: &Response<Incoming>,
    config: &LinksConfig,
) -> Result<Identity, DialError> {
    let peer = Identity::read(response.headers())?;
    if peer.node != node || peer.cluster != config.me.cluster {
        return Err(DialError::WrongNode { found: peer.node, cluster: peer.cluster });
    }
    Ok(peer)
}

/// Converts the peer's error response into an error, with the reason from its body if there is one.
async fn error_from_response(response: Response<Incoming>) -> DialError {
    let status = response.status();
    let text =
        collect(&mut response.into_body(), ERROR_RESPONSE_BYTES_MAX).await.unwrap_or_default();
    let problem: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    let detail = match problem.get("detail").and_then(serde_json::Value::as_str) {
        None if status == StatusCode::NOT_FOUND && problem.is_null() => {
            "(the peer runs etcd or another program, and all members must be paxosd)"
        }
        detail => detail.unwrap_or_default(),
    };
    if let Some(is_real_node_running) =
        problem.get(DUPLICATE_PROCESS_JSON_FIELD).and_then(serde_json::Value::as_bool)
    {
        return DialError::Duplicate { detail: detail.to_owned(), is_real_node_running };
    }
    DialError::Refused { status, detail: detail.to_owned() }
}
