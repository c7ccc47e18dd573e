//! The listening side of links: checks the peer, reads its frames and delivers them.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderMap, HeaderValue, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode, Version};
use parking_lot::Mutex;
use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::NodeId;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio_util::codec::Decoder;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, Span, debug, info, warn};

use super::duplicates::{Claimant, DuplicateDetector, FIRST_FORMAT_WITH_DUPLICATE_DETECTION};
use super::trunk::{self, Checks, ConnectionInfo, LinkReceiver, TrunkLinkAcceptor};
use super::{
    CALLED_NODE_HEADER, Identity, LinkEvent, LinkId, Listed, NodeNames, UPGRADE_PROTOCOL,
    VERSION_HEADER, codec, enable_keepalive, into_raw_stream, parse_header,
};
use crate::body::Body;
use crate::poll_on_wake::PollOnWake;
use crate::problem::Problem;
use crate::server::ServedSocket;
use crate::stream::Stream;
use crate::tls::{Outdated, Secured, Tls};

/// The space reserved for each read: enough for many small frames, or a part of a large frame.
const READ_BUFFER_BYTES: usize = 64 * 1024;

/// Receives the frames of links.
pub trait Deliver: Send + Sync + 'static {
    /// Handles a batch of frames, in the order in which `from` wrote them. A batch consists of all
    /// frames that have arrived so far.
    ///
    /// The link is not read until the future completes, so a slow receiver slows down its peer. If
    /// the peer's data has to wait for 5 s, the link is lost. The future is dropped when the link
    /// is replaced or the node stops, and frames that it had not handled are then lost.
    ///
    /// A frame is a slice of a shared buffer. Copy small frames that you keep for long.
    ///
    /// # Errors
    /// When a frame is not a valid message. The link is then closed.
    fn deliver(
        &self,
        from: NodeId,
        link: LinkId,
        frames: Vec<Bytes>,
    ) -> impl Future<Output = Result<(), BadFrame>> + Send;

    /// Like [`Deliver::deliver`], but each frame is split into its own head and a payload buffer
    /// that other frames may share. This avoids copying the payload.
    fn deliver_parts(
        &self,
        from: NodeId,
        link: LinkId,
        frames: Vec<Parts>,
    ) -> impl Future<Output = Result<(), BadFrame>> + Send {
        self.deliver(from, link, frames.into_iter().map(Parts::joined).collect())
    }
}

impl<D: Deliver> Deliver for Arc<D> {
    fn deliver(
        &self,
        from: NodeId,
        link: LinkId,
        frames: Vec<Bytes>,
    ) -> impl Future<Output = Result<(), BadFrame>> + Send {
        D::deliver(self, from, link, frames)
    }

    fn deliver_parts(
        &self,
        from: NodeId,
        link: LinkId,
        frames: Vec<Parts>,
    ) -> impl Future<Output = Result<(), BadFrame>> + Send {
        D::deliver_parts(self, from, link, frames)
    }
}

/// The error for a frame that is not a valid message, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("bad frame: {0}")]
pub struct BadFrame(pub String);

/// The configuration of inbound links.
#[derive(Debug, Clone)]
pub struct InboundConfig {
    /// This node.
    pub me: Identity,
    /// The names of the peers, for log messages.
    pub names: NodeNames,
    /// The nodes that the configuration lists, and the names that their certificates must have.
    pub listed: Listed,
    /// The certificates of this node, if there is TLS.
    pub tls: Tls,
    /// The maximum length of a frame, in bytes.
    pub frame_bytes_max: usize,
}

/// The inbound links of a node. Each peer has at most one link: a newer link replaces the older
/// one.
pub struct InboundLinks<D> {
    /// This node's identity, the nodes that may connect, and the frame size limit.
    config: InboundConfig,
    /// Detects second processes that use the id of an existing node.
    duplicates: DuplicateDetector,
    /// Handles the frames that arrive on the links.
    frame_receiver: D,
    /// Reports links that go up or down.
    events: mpsc::Sender<LinkEvent>,
    /// Cancelled to close all links.
    shutdown: CancellationToken,
    /// Tracks the tasks that read the links.
    tracker: TaskTracker,
    next_link_id: AtomicU64,
    /// The current link of each peer. The lock is never held across an `await`.
    current_links: Mutex<BTreeMap<NodeId, LinkRegistration>>,
    /// The tracing span of this node. Links that open inside a shared connection (a trunk) need it,
    /// because the task of that connection belongs to no node.
    span: Span,
}

/// Where the frames of a link come from.
enum FrameSource {
    /// The link shares its connection, a trunk, with other links.
    Shared(LinkReceiver),
    /// The link has its own connection. The second field holds the bytes that were already read
    /// from the connection during the upgrade.
    Dedicated(Stream, Bytes),
}

/// The registration of a link as the current link of its peer.
#[derive(Clone)]
struct LinkRegistration {
    /// The id of the registered link.
    link: LinkId,
    /// Cancelled when a newer link replaces this link.
    replaced: CancellationToken,
    /// Cancelled when the end of the link has been reported.
    ended: CancellationToken,
}

/// Why an inbound link went down.
#[derive(Debug, thiserror::Error)]
enum DownReason {
    #[error("the peer closed it")]
    Closed,
    #[error(transparent)]
    Broken(io::Error),
    #[error("invalid data instead of a frame: {0}")]
    Garbage(io::Error),
    #[error(transparent)]
    Refused(#[from] BadFrame),
    #[error(transparent)]
    Outdated(#[from] Outdated),
    #[error("a newer link of the peer replaces it")]
    Replaced,
    #[error("another process answers at the address of the peer")]
    Displaced,
    #[error("another process runs as this node, and the peer must look for that one")]
    Duplicate,
    #[error("the machine of the peer is not listed any more")]
    NotAdmitted,
    #[error("the credentials with which the peer opened it are not accepted any more")]
    Unauthenticated,
    #[error("this node is stopping")]
    Stopped,
}

impl<D: Deliver> InboundLinks<D> {
    /// Creates the inbound side of a node's links, which delivers frames to `sink` and reports link
    /// changes to `events`. All links close when `shutdown` is cancelled. Their tasks belong to
    /// `tracker`.
    pub fn new(
        config: InboundConfig,
        sink: D,
        events: mpsc::Sender<LinkEvent>,
        shutdown: CancellationToken,
        tracker: TaskTracker,
    ) -> Arc<Self> {
        let duplicates = DuplicateDetector::new(&config.me, config.listed.clone());
        Self::with_twins(config, duplicates, sink, events, shutdown, tracker)
    }

    /// Like [`InboundLinks::new`], but uses the outbound links' detector of duplicate processes. So
    /// when the outbound links find a second process with a node's id, its inbound links are
    /// refused too.
    pub fn with_twins(
        config: InboundConfig,
        duplicates: DuplicateDetector,
        sink: D,
        events: mpsc::Sender<LinkEvent>,
        shutdown: CancellationToken,
        tracker: TaskTracker,
    ) -> Arc<Self> {
        let links = Arc::new(Self {
            config,
            duplicates,
            frame_receiver: sink,
            events,
            shutdown,
            tracker,
            next_link_id: AtomicU64::new(1),
            current_links: Mutex::new(BTreeMap::new()),
            span: Span::current(),
        });
        if let Some(trunks) = &links.config.listed.trunks {
            trunks.register_acceptor(links.config.me.node, Arc::<Self>::downgrade(&links));
        }
        links
    }

    /// Handles a request for a link. On success, returns 101 and spawns a task that reads the
    /// frames. Otherwise returns an error response:
    ///
    /// - 400 for missing or malformed headers;
    /// - 403 for the certificate of another node;
    /// - 409 for another cluster, a request for another node, this node's own id, or a duplicate
    ///   process;
    /// - 426 for another protocol or version;
    /// - 503 if the configuration does not list the caller, or while it may be a duplicate process.
    ///
    /// HTTP/1.0 has no upgrades. Such a request only queries this node's identity, and gets 200.
    pub fn accept(self: &Arc<Self>, request: &mut Request<Incoming>) -> Response<Body> {
        self.accept_if(request, Ok(()))
    }

    /// Like [`Self::accept`], but refuses the link if the check of the caller's address `proof` has
    /// failed. The other errors come first, so that a duplicate process is still reported as one.
    pub fn accept_if(
        self: &Arc<Self>,
        request: &mut Request<Incoming>,
        proof: Result<(), Problem>,
    ) -> Response<Body> {
        let mut response = Response::new(Body::empty());
        let extensions = request.extensions();
        let caller = ConnectionInfo {
            secured: extensions.get().cloned(),
            from: extensions.get().copied(),
            port: extensions.get().copied(),
        };
        let is_identity_query = request.version() == Version::HTTP_10;
        let check_peer = if is_identity_query { Self::authenticate_peer } else { Self::admit_peer };
        // The identity is no secret, and a duplicate process asks for it before each dial.
        let proof = if is_identity_query { Ok(()) } else { proof };
        let checked = check_peer(self, request.headers(), &caller);
        let peer = match checked.and_then(|peer| proof.map(|()| peer)) {
            Ok(peer) => peer,
            Err(problem) => {
                // Log only at debug level: a misconfigured peer retries forever, and warns in its
                // own log.
                debug!(%problem, "refused a link");
                return problem.into_response();
            }
        };
        if self.config.me.write(response.headers_mut()).is_err() {
            // This should be unreachable: the peer has just sent the same cluster name in a header,
            // so the name is a valid header value.
            return Problem::conflict("The cluster's name fits no header").into_response();
        }
        if is_identity_query {
            return response;
        }
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        response.headers_mut().insert(UPGRADE, UPGRADE_PROTOCOL);
        // TLS already detects damaged bytes, so an encrypted connection needs only keep-alives, and
        // no checksums.
        let needed = if caller.secured.is_some() { Checks::KeepAlive } else { Checks::All };
        let checks = Checks::read(request.headers()).map(|offered| offered.min(needed));
        let trunks = self.config.listed.trunks.clone().zip(checks);
        if let Some((_, checks)) = trunks {
            checks.write(response.headers_mut());
            trunk::offer_frame_cache(response.headers_mut());
        }
        let handshake = caller.request(request.headers());
        let upgrade = hyper::upgrade::on(request);
        let links = Arc::clone(self);
        let link = async move {
            let source = match (finish_upgrade(upgrade).await, trunks) {
                (Ok((stream, already_read)), Some((trunks, checks))) => {
                    FrameSource::Shared(trunk::spawn_trunk_receiver(
                        stream,
                        already_read,
                        trunks,
                        checks,
                        caller.clone(),
                        &links.config,
                    ))
                }
                (Ok((stream, already_read)), None) => FrameSource::Dedicated(stream, already_read),
                (Err(error), _) => {
                    return debug!(node = %peer.node, %error, "a link broke while it opened");
                }
            };
            links.run_link(source, peer, handshake).await;
        };
        self.tracker.spawn(link.in_current_span());
        response
    }

    /// Returns the identity of the calling node, if that node belongs to this cluster, may take
    /// part in it, and has the right certificate.
    fn authenticate_peer(
        &self,
        headers: &HeaderMap,
        caller: &ConnectionInfo,
    ) -> Result<Identity, Problem> {
        let peer = self.check_handshake(headers)?;
        self.config.listed.refusal_if_not_admitted(peer.node, headers).map_or(Ok(()), Err)?;
        self.check_certificate(&peer, caller.secured.as_ref())?;
        Ok(peer)
    }

    /// Like [`Self::authenticate_peer`], but also refuses a caller that is or may be a second
    /// process with the id of an existing node.
    fn admit_peer(
        &self,
        headers: &HeaderMap,
        caller: &ConnectionInfo,
    ) -> Result<Identity, Problem> {
        let peer = self.authenticate_peer(headers, caller)?;
        let claimant = Claimant::of(&peer, headers, caller.from.as_ref());
        self.duplicates
            .admit(claimant)
            .map_err(|why| why.problem(&self.config.names.of(peer.node)))?;
        Ok(peer)
    }

    /// Reads the caller's identity from the handshake, and checks that it is compatible with this
    /// node.
    fn check_handshake(&self, headers: &HeaderMap) -> Result<Identity, Problem> {
        let me = &self.config.me;
        if headers.get(UPGRADE).is_none_or(|protocol| protocol != UPGRADE_PROTOCOL) {
            return Err(Problem::upgrade_required(UPGRADE_PROTOCOL));
        }
        let peer =
            Identity::read(headers).map_err(|error| Problem::bad_request(error.to_string()))?;
        if peer.cluster != me.cluster {
            return Err(Problem::conflict("Another cluster").detail(format!(
                "node {} belongs to cluster `{}`; this is node {} of cluster `{}`",
                peer.node, peer.cluster, me.node, me.cluster
            )));
        }
        if peer.version != me.version {
            return Err(Problem::upgrade_required(UPGRADE_PROTOCOL)
                .detail(format!(
                    "node {} speaks version {}; this is node {}, which speaks version {}",
                    peer.node, peer.version, me.node, me.version
                ))
                .hint(format!("run paxosd versions with the same {VERSION_HEADER} on all nodes")));
        }
        // If this process is itself a duplicate of another node, refuse links from older releases.
        // They cannot distinguish this process from the real node.
        if peer.format < FIRST_FORMAT_WITH_DUPLICATE_DETECTION && self.duplicates.is_twin_itself() {
            return Err(Problem::conflict("Two processes").detail(format!(
                "another process runs as node {}; correct its address in the configuration",
                me.node
            )));
        }
        if peer.node == me.node {
            return Err(Problem::conflict("My own id")
                .detail(format!("this node has the id {} too", me.node))
                .hint("give each node an id of its own"));
        }
        // Refuse a request that is meant for a different node. Accepting it would replace the
        // caller's working link to this node.
        if let Ok(called) = parse_header(headers, CALLED_NODE_HEADER, str::parse::<u8>)
            && called != me.node.get()
        {
            let name = self.config.names.of(me.node);
            return Err(
                Problem::conflict("Another node").detail(format!("{name} answers at this address"))
            );
        }
        Ok(peer)
    }

    /// Returns whether the caller's certificate allows it to act as `node`. Always true without
    /// TLS.
    ///
    /// A node that the configuration lists must present a certificate with its own name, so that no
    /// other node can impersonate it. Any other node may present any node certificate that has none
    /// of the listed names.
    fn certificate_allows_node(&self, node: NodeId, secured: Option<&Secured>) -> bool {
        let Some(Secured { certificate }) = secured else { return true };
        let listed = self.config.listed.nodes();
        certificate.as_ref().is_some_and(|presented| match listed.get(&node) {
            Some(name) => presented.is_of(name),
            None => presented.is_of_a_node() && !listed.values().any(|name| presented.is_of(name)),
        })
    }

    fn check_certificate(&self, peer: &Identity, secured: Option<&Secured>) -> Result<(), Problem> {
        if self.certificate_allows_node(peer.node, secured) {
            return Ok(());
        }
        let name = self.config.names.of(peer.node);
        let presented = secured.and_then(|secured| secured.certificate.as_ref());
        let presented = presented.map_or_else(|| "no certificate".to_owned(), ToString::to_string);
        if let Some(certificates) = self.config.tls.now() {
            certificates.warn(&format!("refused a link of {name}: the caller has {presented}"));
        }
        Err(Problem::forbidden("Not your certificate").detail(format!(
            "{name} must show its own certificate, but this caller has {presented}"
        )))
    }

    /// Runs one link from start to end: reports it as up, delivers its frames, and reports it as
    /// down.
    async fn run_link(
        self: Arc<Self>,
        source: FrameSource,
        peer: Identity,
        handshake: Request<()>,
    ) {
        let node = peer.node;
        let handshake = Arc::new(handshake);
        let secured = handshake.extensions().get::<Secured>();
        let registration = self.replace_current_link(node).await;
        self.config.listed.set_handshake(node, Some(handshake.clone()));
        let link = registration.link;
        let name = self.config.names.of(node);
        info!(%node, %name, role = %peer.role, link = link.0, "inbound link is up");
        self.report_event(LinkEvent::InboundUp {
            node,
            role: peer.role,
            incarnation: peer.incarnation,
            link,
        })
        .await;
        let must_close = PollOnWake::new(async {
            tokio::select! {
                biased;
                () = self.shutdown.cancelled() => DownReason::Stopped,
                () = registration.replaced.cancelled() => DownReason::Replaced,
                () = self.config.listed.until_not_admitted(node) => DownReason::NotAdmitted,
                () = self.duplicates.until_other_process_responds(node, peer.incarnation) => {
                    DownReason::Displaced
                }
                // If this process is a duplicate of another node, close the links from older
                // releases. Those peers would otherwise keep sending here for as long as the link
                // works, even after the node's address has changed.
                () = self.duplicates.until_self_is_duplicate(),
                    if peer.format < FIRST_FORMAT_WITH_DUPLICATE_DETECTION => DownReason::Duplicate,
                outdated = self.config.tls.until_outdated(secured) => {
                    DownReason::Outdated(outdated)
                }
                () = self.config.listed.until_unauthenticated(&handshake) => {
                    self.config.listed.set_handshake(node, None);
                    DownReason::Unauthenticated
                }
            }
        });
        let end = tokio::select! {
            biased;
            end = must_close => end,
            end = self.read_and_deliver(node, link, source) => end,
        };
        match &end {
            DownReason::Garbage(_) | DownReason::Refused(_) => {
                warn!(%node, %name, link = link.0, %end, "inbound link is cut");
            }
            DownReason::Closed
            | DownReason::Broken(_)
            | DownReason::Outdated(_)
            | DownReason::Replaced
            | DownReason::Displaced
            | DownReason::Duplicate
            | DownReason::NotAdmitted
            | DownReason::Unauthenticated
            | DownReason::Stopped => {
                info!(%node, %name, link = link.0, %end, "inbound link is down");
            }
        }
        self.report_event(LinkEvent::InboundDown { node, link }).await;
        self.unregister(node, &registration);
    }

    /// Registers a new link as the current link of `node`. Stops the node's older link and waits
    /// until it has ended, so that the events and frames of the two links never mix.
    async fn replace_current_link(&self, node: NodeId) -> LinkRegistration {
        let registration = LinkRegistration {
            link: LinkId(self.next_link_id.fetch_add(1, Ordering::Relaxed)),
            replaced: CancellationToken::new(),
            ended: CancellationToken::new(),
        };
        let older = self.current_links.lock().insert(node, registration.clone());
        if let Some(older) = older {
            older.replaced.cancel();
            older.ended.cancelled().await;
        }
        registration
    }

    /// Removes a link from `current_links`, unless a newer link has already taken its entry. Then
    /// signals the end of the link, which a newer link may be waiting for.
    fn unregister(&self, node: NodeId, registration: &LinkRegistration) {
        let mut current = self.current_links.lock();
        if current.get(&node).is_some_and(|newest| newest.link == registration.link) {
            current.remove(&node);
        }
        registration.ended.cancel();
    }

    async fn report_event(&self, event: LinkEvent) {
        if self.events.send(event).await.is_err() {
            debug!(?event, "nobody receives link events any more");
        }
    }

    /// Reads and delivers frames until the link ends, and returns the reason.
    async fn read_and_deliver(
        &self,
        node: NodeId,
        link: LinkId,
        source: FrameSource,
    ) -> DownReason {
        let (mut stream, already_read) = match source {
            FrameSource::Dedicated(stream, already_read) => (stream, already_read),
            FrameSource::Shared(mut link_receiver) => loop {
                let Some(frames) = link_receiver.next().await else { return DownReason::Closed };
                if let Err(error) = self.frame_receiver.deliver_parts(node, link, frames).await {
                    return DownReason::Refused(error);
                }
            },
        };
        let mut codec = codec(self.config.frame_bytes_max);
        let mut buffer = BytesMut::from(already_read);
        loop {
            let mut frames = Vec::new();
            loop {
                match codec.decode(&mut buffer) {
                    Ok(Some(frame)) => frames.push(frame.freeze()),
                    Ok(None) => break,
                    Err(error) => return DownReason::Garbage(error),
                }
            }
            if !frames.is_empty()
                && let Err(error) = self.frame_receiver.deliver(node, link, frames).await
            {
                return DownReason::Refused(error);
            }
            // For a long frame, the codec has already reserved the space. Reserving more would copy
            // the bytes that have arrived.
            if buffer.len() < READ_BUFFER_BYTES || buffer.len() == buffer.capacity() {
                buffer.reserve(READ_BUFFER_BYTES);
            }
            match stream.read_buf(&mut buffer).await {
                Ok(0) => return DownReason::Closed,
                Ok(_) => {}
                // A process that was killed cannot send a TLS `close_notify`, so treat this as a
                // normal close.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return DownReason::Closed;
                }
                Err(error) => return DownReason::Broken(error),
            }
        }
    }
}

impl<D: Deliver> TrunkLinkAcceptor for InboundLinks<D> {
    fn accept_link(
        self: Arc<Self>,
        headers: &HeaderMap,
        caller: &ConnectionInfo,
        link_receiver: LinkReceiver,
    ) -> bool {
        // The nodes of the calling process may each have their own certificate, so the certificate
        // of the shared connection may not be valid for this link's node. Refuse without a warning:
        // the dialler then opens a separate connection.
        let is_covered = |node| self.certificate_allows_node(node, caller.secured.as_ref());
        if self.shutdown.is_cancelled() || !super::caller(headers).is_some_and(is_covered) {
            return false;
        }
        let handshake = caller.request(headers);
        if !self.config.listed.authenticates(&handshake) {
            return false;
        }
        let Ok(peer) = self.admit_peer(headers, caller) else { return false };
        let link = self.clone().run_link(FrameSource::Shared(link_receiver), peer, handshake);
        self.tracker.spawn(link.instrument(self.span.clone()));
        true
    }
}

/// Waits for the upgrade to complete. Returns the connection, and the bytes already read from it.
async fn finish_upgrade(upgrade: OnUpgrade) -> io::Result<(Stream, Bytes)> {
    let (stream, already_read) =
        into_raw_stream(upgrade.await.map_err(io::Error::other)?, ServedSocket::into_stream)?;
    enable_keepalive(stream.tcp())?;
    Ok((stream, already_read))
}

impl<D> fmt::Debug for InboundLinks<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InboundLinks").field("config", &self.config).finish_non_exhaustive()
    }
}
