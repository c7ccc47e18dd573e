//! The dialling side of links: one task for each peer keeps a connection and writes its queue.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONNECTION, HOST, HeaderValue, UPGRADE};
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, debug, info, warn};

use super::connection::Connection;
use super::socket::LinkSocket;
use super::twins::{IS_TWIN, KNOWS_TWINS, TWIN_PAUSE, Twins};
use super::{
    CALLED, Identity, IdentityError, LinkEvent, Listed, NodeNames, PROTOCOL, bare, notice_silence,
};
use crate::budget::{Budgets, MemoryBudget};
use crate::http::access::Bearer;
use crate::http::address::Address;
use crate::http::body::collect;
use crate::http::poll_on_wake::PollOnWake;
use crate::http::stream::Stream;
use crate::http::tls::{Outdated, Tls, why_refused};
use crate::types::{FormatVersion, Incarnation, NodeId};

/// How long waiting frames may take to be sent when the node stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How much of a refusal is read.
const REFUSAL_BYTES_MAX: usize = 16 * 1024;

/// The configuration of outbound links.
#[derive(Debug, Clone)]
pub struct LinksConfig {
    /// This node.
    pub me: Identity,
    /// What this node shows to be let in.
    pub bearer: Bearer,
    /// Its certificates, if there is TLS.
    pub tls: Tls,
    /// Whose certificates must have which names.
    pub listed: Listed,
    /// How the log calls the peers.
    pub names: NodeNames,
    /// Frames that may wait for each peer.
    pub queue_frames_max: usize,
    /// Bytes of the longest frame.
    pub frame_bytes_max: usize,
    /// How long resolving, connecting and upgrading may take together.
    pub connect_timeout: Duration,
    /// The shortest pause before a peer is dialled again.
    pub retry_min: Duration,
    /// The longest pause. Pauses double until they reach it.
    pub retry_max: Duration,
    /// The seed for the random part of the pauses.
    pub seed: u64,
}

/// Why a frame was not sent. No part of it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// Too many frames or bytes wait for the node.
    #[error("the queue to node {0} is full")]
    Full(NodeId),
    /// There is no connection to the node now.
    #[error("the link to node {0} is down")]
    Down(NodeId),
    /// The node has no address.
    #[error("node {0} is not known")]
    Unknown(NodeId),
    /// The frame is longer than allowed.
    #[error("a frame of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Its length.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
}

/// The outbound links of a node. Dropping them ends them.
pub struct Links {
    config: Arc<LinksConfig>,
    events: mpsc::Sender<LinkEvent>,
    tracker: TaskTracker,
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
    /// Locked only to look something up, never while waiting.
    peers: RwLock<BTreeMap<NodeId, Peer>>,
    /// The budget for the frames that wait for all peers together.
    budget: Arc<MemoryBudget>,
    /// Links to programs that do not read the newest format version.
    old_peers: Arc<AtomicUsize>,
    twins: Twins,
}

struct Peer {
    address: watch::Sender<Address>,
    queue: Queue,
    stop: CancellationToken,
}

/// The current connection, if there is one. Each connection has its own frames, so that no frame is
/// sent over a later one.
#[derive(Clone, Default)]
struct Queue(Arc<RwLock<Option<Arc<Connection>>>>);

impl Queue {
    fn set(&self, connection: Option<Arc<Connection>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = connection;
    }

    fn get(&self) -> Option<Arc<Connection>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn is_open(&self) -> bool {
        self.get().is_some_and(|connection| !connection.is_closed())
    }
}

impl Links {
    /// Starts without links; [`Links::set_address`] adds them. Changes are reported to `events`. At
    /// `shutdown`, links send what waits and end. Their tasks belong to `tracker`.
    #[must_use]
    pub fn new(
        config: LinksConfig,
        events: mpsc::Sender<LinkEvent>,
        shutdown: &CancellationToken,
        tracker: TaskTracker,
    ) -> Self {
        let stop = shutdown.child_token();
        Self {
            twins: Twins::new(&config.me, config.listed.clone()),
            config: Arc::new(config),
            events,
            tracker,
            _stop_on_drop: stop.clone().drop_guard(),
            stop,
            peers: RwLock::new(BTreeMap::new()),
            budget: Budgets::of_process().outbound_frames.create(),
            old_peers: Arc::default(),
        }
    }

    /// Sets the address of `node`, and keeps a link to it from now on. If the node is being
    /// dialled, that starts over with the new address. A link that is up stays, until another
    /// process calls as `node`. Must run inside a tokio runtime.
    pub fn set_address(&self, node: NodeId, address: Address) {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = peers.get(&node) {
            peer.address.send_if_modified(|current| {
                let is_new = *current != address;
                *current = address;
                is_new
            });
            return;
        }
        let (sender, receiver) = watch::channel(address);
        let peer = Peer { address: sender, queue: Queue::default(), stop: self.stop.child_token() };
        let dialler = Dialler {
            node,
            config: Arc::clone(&self.config),
            events: self.events.clone(),
            address: receiver,
            queue: peer.queue.clone(),
            budget: self.budget.clone(),
            old_peers: self.old_peers.clone(),
            twins: self.twins.clone(),
            stop: peer.stop.clone(),
            rng: ChaCha8Rng::seed_from_u64(
                self.config.seed.wrapping_mul(100).wrapping_add(u64::from(node.get())),
            ),
            last_failure: None,
        };
        self.tracker.spawn(dialler.run().in_current_span());
        peers.insert(node, peer);
    }

    /// Ends the link to `node`, and does not dial it again.
    pub fn remove(&self, node: NodeId) {
        let removed = self.peers.write().unwrap_or_else(PoisonError::into_inner).remove(&node);
        if let Some(peer) = removed {
            peer.queue.set(None);
            peer.stop.cancel();
        }
    }

    /// Queues `frame` for `node`. Never waits. A frame that was queued can still be lost with the
    /// connection.
    ///
    /// # Errors
    /// When the frame was not queued: it was certainly not sent.
    pub fn send(&self, node: NodeId, frame: Bytes) -> Result<(), SendError> {
        self.measure(&frame)?;
        self.connection(node)?.push(node, frame)
    }

    /// Queues frames for `node`, and writes them before it returns if the peer reads fast enough.
    /// For a thread outside the runtime, this avoids waking the link's task. Never waits. Returns
    /// an error for each frame that was certainly not sent.
    pub fn send_now(&self, node: NodeId, mut frames: Vec<Bytes>) -> Vec<SendError> {
        let mut refused = Vec::new();
        frames.retain(|frame| match self.measure(frame) {
            Ok(()) => true,
            Err(error) => {
                refused.push(error);
                false
            }
        });
        match self.connection(node) {
            Ok(connection) => refused.extend(connection.push_now(node, frames)),
            Err(error) => refused.extend(frames.iter().map(|_| error)),
        }
        refused
    }

    fn measure(&self, frame: &Bytes) -> Result<(), SendError> {
        let (bytes, bytes_max) = (frame.len(), self.config.frame_bytes_max);
        if bytes > bytes_max { Err(SendError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
    }

    fn connection(&self, node: NodeId) -> Result<Arc<Connection>, SendError> {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.get(&node).ok_or(SendError::Unknown(node))?;
        peer.queue.get().ok_or(SendError::Down(node))
    }

    /// The processes that use each id, as these links find them.
    #[must_use]
    pub const fn twins(&self) -> &Twins {
        &self.twins
    }

    /// Whether there is a link to a program that does not read the newest format version.
    #[must_use]
    pub fn has_old_peers(&self) -> bool {
        self.old_peers.load(Ordering::Relaxed) > 0
    }

    /// The highest format version that `node` reads, if there is a link to it.
    #[must_use]
    pub fn format_of(&self, node: NodeId) -> Option<FormatVersion> {
        self.connection(node).ok().map(|connection| connection.format)
    }

    /// Whether there is a link to `node` that takes frames.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.get(&node).is_some_and(|peer| peer.queue.is_open())
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("config", &self.config).finish_non_exhaustive()
    }
}

/// Why there is no link.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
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
    #[error("it refuses the link: {detail}")]
    Twin { detail: String, real_runs: bool },
    #[error("another process runs as this node, and this peer is too old to tell the two apart")]
    LeftAlone,
    #[error("its answer does not identify it: {0}")]
    NoIdentity(#[from] IdentityError),
    #[error("node {found} of cluster `{cluster}` answers at this address")]
    WrongNode { found: NodeId, cluster: String },
}

impl DialError {
    /// Whether somebody must correct the configuration. Other errors go away when the peer starts.
    fn is_misconfiguration(&self) -> bool {
        match self {
            Self::Refused { status, .. } => *status != StatusCode::SERVICE_UNAVAILABLE,
            Self::Twin { .. }
            | Self::LeftAlone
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
        // The peer looks at our certificate when we think that all is well already.
        why_refused(&error).map_or(Self::Http(error), Self::Certificate)
    }
}

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error("the peer closed it")]
    Closed,
    #[error("the peer sent data over a link on which it must only read")]
    SentData,
    #[error(transparent)]
    Broken(#[from] io::Error),
    #[error(transparent)]
    Outdated(#[from] Outdated),
    #[error("another process calls as the peer, and the linked one is not at its address any more")]
    Moved,
    #[error("this node closed it")]
    Stopped,
}

struct Dialler {
    node: NodeId,
    config: Arc<LinksConfig>,
    events: mpsc::Sender<LinkEvent>,
    address: watch::Receiver<Address>,
    queue: Queue,
    budget: Arc<MemoryBudget>,
    old_peers: Arc<AtomicUsize>,
    twins: Twins,
    stop: CancellationToken,
    rng: ChaCha8Rng,
    /// The last error that was logged, so that an unreachable peer is logged only once.
    last_failure: Option<String>,
}

impl Dialler {
    async fn run(mut self) {
        let stop = self.stop.clone();
        let mut pause_max = self.config.retry_min;
        loop {
            let address = self.address.borrow_and_update().clone();
            let asked = Instant::now();
            let dialled = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = self.address.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
                dialled = dial(self.node, &address, &self.config, &self.twins) => dialled,
            };
            let is_twin = matches!(dialled, Err(DialError::Twin { .. } | DialError::LeftAlone));
            match dialled {
                Ok((stream, peer)) => {
                    let since = Instant::now();
                    self.twins.answered(self.node, (peer.incarnation, address.clone()), asked);
                    self.keep(stream, &peer, &address).await;
                    self.twins.unlinked(self.node, peer.incarnation);
                    // A peer that accepts links and drops them at once is dialled with longer and
                    // longer pauses.
                    if since.elapsed() >= self.config.retry_max {
                        pause_max = self.config.retry_min;
                    }
                }
                Err(error) => self.on_failure(&address, &error),
            }
            pause_max = (pause_max * 2).min(self.config.retry_max);
            let pause = self.pause(pause_max) + if is_twin { TWIN_PAUSE } else { Duration::ZERO };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = self.address.changed() => if changed.is_err() { return },
                () = sleep(pause) => {}
            }
        }
    }

    /// A random pause between the shortest one and `pause_max`, so that nodes do not dial at the
    /// same time.
    fn pause(&mut self, pause_max: Duration) -> Duration {
        let spread = pause_max.saturating_sub(self.config.retry_min);
        self.config.retry_min + spread.mul_f64(self.rng.random_range(0.0..=1.0))
    }

    fn on_failure(&mut self, address: &Address, error: &DialError) {
        let (node, text) = (self.node, error.to_string());
        let (address, _) = self.config.listed.locate(address);
        let name = self.config.names.of(node);
        if matches!(error, DialError::Twin { real_runs: true, .. }) {
            self.twins.refused();
        }
        if self.last_failure.as_ref() == Some(&text) {
            debug!(%node, %name, %address, %error, "still cannot reach the peer");
        } else if error.is_misconfiguration() {
            warn!(%node, %name, %address, %error, "cannot link to the peer; trying again");
        } else {
            info!(%node, %name, %address, %error, "cannot reach the peer; trying again");
        }
        self.last_failure = Some(text);
    }

    /// Uses the connection until it ends.
    async fn keep(&mut self, stream: Stream, peer: &Identity, address: &Address) {
        let (node, format) = (self.node, peer.format);
        let (address, _) = self.config.listed.locate(address);
        let frames_max = self.config.queue_frames_max;
        let secured = stream.secured();
        let socket = match LinkSocket::new(stream) {
            Ok(socket) => socket,
            Err(error) => return debug!(%node, %error, "cannot write to the link"),
        };
        let connection = Arc::new(Connection::new(socket, frames_max, &self.budget, format));
        let is_old = usize::from(format < FormatVersion::NEWEST);
        self.old_peers.fetch_add(is_old, Ordering::Relaxed);
        self.queue.set(Some(connection.clone()));
        self.last_failure = None;
        let name = self.config.names.of(node);
        info!(%node, %name, %address, "outbound link is up");
        self.tell(LinkEvent::OutboundUp(node)).await;
        let end = tokio::select! {
            biased;
            end = self.write(&connection) => end,
            outdated = self.config.tls.outdates(secured.as_ref()) => End::Outdated(outdated),
            () = PollOnWake::new(self.moves(peer.incarnation)) => End::Moved,
        };
        self.queue.set(None);
        self.old_peers.fetch_sub(is_old, Ordering::Relaxed);
        connection.close();
        if matches!(end, End::Stopped) {
            info!(%node, %name, "outbound link is down: {end}");
        } else {
            warn!(%node, %name, %address, %end, "outbound link is lost; dialling again");
        }
        self.tell(LinkEvent::OutboundDown(node)).await;
    }

    /// Completes when another process calls as the peer, and the process `linked` is not at the
    /// peer's address any more. A link can outlive that: the address has changed, its name leads
    /// elsewhere, or the machine has died without a word.
    async fn moves(&self, linked: Incarnation) {
        let Self { node, config, twins, .. } = self;
        loop {
            twins.needs_check(*node).await;
            let (address, asked) = (self.address.borrow().clone(), Instant::now());
            match who_is_at(*node, &address, config).await {
                Ok(peer) if peer.incarnation == linked => {
                    twins.answered(*node, (linked, address), asked);
                }
                Ok(_) => return,
                // A proxy may not pass the question on. Then the next link answers it.
                Err(_) if twins.is_in_doubt(*node) => return,
                Err(error) => debug!(%node, %error, "cannot ask who is at the peer's address"),
            }
            sleep(config.retry_min).await;
        }
    }

    async fn tell(&self, event: LinkEvent) {
        if self.events.send(event).await.is_err() {
            debug!(?event, "nobody receives link events any more");
        }
    }

    /// Writes frames until the link ends. The peer sends nothing, but this reads all the same,
    /// because the end of the stream is the first sign that the peer is gone.
    async fn write(&self, connection: &Connection) -> End {
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                end = connection.ended() => return end,
                () = connection.wake.notified() => {}
            }
            tokio::select! {
                biased;
                end = connection.ended() => return end,
                written = connection.write_batch() => {
                    if let Err(error) = written {
                        return End::Broken(error);
                    }
                }
            }
        }
        match timeout(FLUSH_TIMEOUT, connection.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(node = %self.node, %error, "the last frames did not leave"),
            Err(_) => debug!(node = %self.node, "the last frames did not leave in time"),
        }
        End::Stopped
    }
}

/// Opens a link to `address`, and checks that `node` answers there.
pub(super) async fn dial(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
    twins: &Twins,
) -> Result<(Stream, Identity), DialError> {
    if twins.is_twin_itself() && who_is_at(node, address, config).await?.format < KNOWS_TWINS {
        return Err(DialError::LeftAlone);
    }
    let mut request = request(address, config)?;
    twins.write_address(request.headers_mut());
    request.headers_mut().insert(CALLED, HeaderValue::from(u16::from(node.get())));
    call(node, address, config, |mut sender| async move {
        let answer = sender.send_request(request).await?;
        if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(refusal(answer).await);
        }
        let peer = identify(node, &answer, config)?;
        let (stream, early) = bare(hyper::upgrade::on(answer).await?, TokioIo::into_inner)?;
        if !early.is_empty() {
            return Err(DialError::Connect(io::Error::other(End::SentData)));
        }
        Ok((stream, peer))
    })
    .await
}

/// Asks which process of `node` is at `address`. It is the request for a link in HTTP/1.0, which
/// has no upgrades. So an older program answers too, and keeps the link that it has.
async fn who_is_at(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
) -> Result<Identity, DialError> {
    let mut request = request(address, config)?;
    *request.version_mut() = Version::HTTP_10;
    call(node, address, config, |mut sender| async move {
        let answer = sender.send_request(request).await?;
        if !matches!(answer.status(), StatusCode::OK | StatusCode::SWITCHING_PROTOCOLS) {
            return Err(refusal(answer).await);
        }
        identify(node, &answer, config)
    })
    .await
}

/// Connects to `node` at `address`, and runs `exchange` over the connection.
async fn call<T, F: Future<Output = Result<T, DialError>>>(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
    exchange: impl FnOnce(SendRequest<Empty<Bytes>>) -> F,
) -> Result<T, DialError> {
    let after = config.connect_timeout;
    let call = async {
        let stream = connect(node, address, config).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // Both must run together, because the connection moves the bytes that the exchange waits
        // for. The connection's own error adds nothing to that of the exchange.
        tokio::join!(connection.with_upgrades(), exchange(sender)).1
    };
    timeout(after, Box::pin(call)).await.unwrap_or(Err(DialError::Timeout(after)))
}

async fn connect(
    node: NodeId,
    address: &Address,
    config: &LinksConfig,
) -> Result<Stream, DialError> {
    let (address, _) = config.listed.locate(address);
    let dial = async || {
        let stream = address.connect(config.connect_timeout).await?;
        stream.set_nodelay(true)?;
        notice_silence(&stream)?;
        Ok(stream)
    };
    let listed = config.listed.now();
    let name = listed.get(&node).unwrap_or(&address.host);
    let stream = config.tls.connect(name, dial).await;
    stream.map_err(|error| match why_refused(&error) {
        Some(why) => DialError::Certificate(why),
        None => DialError::Connect(error),
    })
}

/// The request for a link.
fn request(address: &Address, config: &LinksConfig) -> Result<Request<Empty<Bytes>>, DialError> {
    let (address, path) = config.listed.locate(address);
    let mut request = Request::builder()
        .uri(path)
        .header(HOST, address.to_string())
        .header(CONNECTION, HeaderValue::from_static("upgrade"))
        .header(UPGRADE, PROTOCOL)
        .body(Empty::new())?;
    config.me.write(request.headers_mut())?;
    config.bearer.write(request.headers_mut());
    Ok(request)
}

/// The sender of `answer`, which must be `node`.
fn identify(
    node: NodeId,
    answer: &Response<Incoming>,
    config: &LinksConfig,
) -> Result<Identity, DialError> {
    let peer = Identity::read(answer.headers())?;
    if peer.node != node || peer.cluster != config.me.cluster {
        return Err(DialError::WrongNode { found: peer.node, cluster: peer.cluster });
    }
    Ok(peer)
}

/// The reason in the peer's refusal, or only its status if it gives none.
async fn refusal(answer: Response<Incoming>) -> DialError {
    let status = answer.status();
    let text = collect(&mut answer.into_body(), REFUSAL_BYTES_MAX).await.unwrap_or_default();
    let problem: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    let detail = problem.get("detail").and_then(serde_json::Value::as_str).unwrap_or_default();
    if let Some(real_runs) = problem.get(IS_TWIN).and_then(serde_json::Value::as_bool) {
        return DialError::Twin { detail: detail.to_owned(), real_runs };
    }
    DialError::Refused { status, detail: detail.to_owned() }
}
