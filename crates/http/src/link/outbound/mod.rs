//! The dialling side of links, with a queue of frames for each peer.
//!
//! `dialler` has the task that keeps the link to one peer open. `carrier` writes the link's frames,
//! to a shared connection (a trunk) or to a separate one. `upgrade` opens a connection and performs
//! the handshake.

mod carrier;
mod dialler;
mod upgrade;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::{FormatVersion, NodeId};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use self::carrier::LinkTransport;
use self::dialler::Dialler;
#[cfg(test)]
pub(super) use self::upgrade::dial;
use super::duplicates::DuplicateDetector;
use super::{Identity, LinkEvent, Listed, NodeNames};
use crate::access::Bearer;
use crate::address::Address;
use crate::budget::{Budgets, MemoryBudget};
use crate::tls::Tls;

/// The configuration of outbound links.
#[derive(Debug, Clone)]
pub struct LinksConfig {
    /// The identity that this node announces to its peers.
    pub me: Identity,
    /// The credential that this node presents to its peers.
    pub bearer: Bearer,
    /// The certificates of this node, if there is TLS.
    pub tls: Tls,
    /// The nodes that the configuration lists, and the names that their certificates must have.
    pub listed: Listed,
    /// The names of the peers, for log messages.
    pub names: NodeNames,
    /// The maximum number of frames queued for each peer.
    pub queue_frames_max: usize,
    /// The maximum length of a frame, in bytes.
    pub frame_bytes_max: usize,
    /// How long connecting and upgrading may take together.
    pub connect_timeout: Duration,
    /// The shortest pause before a peer is dialled again.
    pub retry_min: Duration,
    /// The longest pause before a peer is dialled again. Pauses double until they reach this limit.
    pub retry_max: Duration,
    /// The random seed for the jitter of the pauses between two attempts to dial a peer.
    pub seed: u64,
}

/// Why a frame was not sent. No part of the frame has reached the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// Too many frames or bytes are queued for the node.
    #[error("the queue to node {0} is full")]
    Full(NodeId),
    /// There is no connection to the node now.
    #[error("the link to node {0} is down")]
    Down(NodeId),
    /// No address has been set for the node.
    #[error("node {0} is not known")]
    Unknown(NodeId),
    /// The frame is longer than allowed.
    #[error("a frame of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The length of the frame, in bytes.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
}

/// The outbound links of a node. Dropping this value closes them.
///
/// [`Links::set_address`] starts a task that dials a peer, and redials whenever the link breaks.
/// Sending never waits and never retries: a frame is refused while the link is down, and a queued
/// frame is lost if the link breaks.
pub struct Links {
    config: Arc<LinksConfig>,
    /// Receives a report whenever a link to a peer comes up or goes down.
    events: mpsc::Sender<LinkEvent>,
    tracker: TaskTracker,
    /// Cancelling this token stops all dialler tasks, and closes their links.
    stop: CancellationToken,
    /// Cancels `stop` when this value is dropped.
    _stop_on_drop: DropGuard,
    /// The dialler task of each peer. The lock is never held across an `await`.
    peers: RwLock<BTreeMap<NodeId, DiallerHandle>>,
    /// The budget for the queued frames of all peers together.
    budget: Arc<MemoryBudget>,
    /// The number of open links to peers whose release cannot read the newest format version.
    old_format_peer_count: Arc<AtomicUsize>,
    /// Detects second processes that use the id of an existing node.
    duplicates: DuplicateDetector,
}

/// The handle to the dialler task of one peer.
struct DiallerHandle {
    /// Tells the dialler task at which address to reach the peer.
    address: watch::Sender<Address>,
    /// The transport over which frames are sent to the peer. Empty while the link is down.
    current_transport: CurrentTransport,
    /// Notified when the peer has opened a link to this node.
    inbound_link_opened: Arc<Notify>,
    stop: CancellationToken,
}

/// The transport of a peer's link, or `None` while the link is down. Each transport has its own
/// queue, so frames that were queued for a broken link are never sent over a later link.
#[derive(Clone, Default)]
struct CurrentTransport(Arc<RwLock<Option<Arc<LinkTransport>>>>);

impl CurrentTransport {
    fn set(&self, transport: Option<Arc<LinkTransport>>) {
        *self.0.write() = transport;
    }

    fn get(&self) -> Option<Arc<LinkTransport>> {
        self.0.read().clone()
    }

    fn is_open(&self) -> bool {
        self.get().is_some_and(|transport| !transport.is_closed())
    }
}

impl Links {
    /// Creates a node's outbound side, without links; [`Links::set_address`] adds them. Link
    /// changes are reported to `events`. When `shutdown` is cancelled, each link flushes its queued
    /// frames and closes. The links' tasks belong to `tracker`.
    #[must_use]
    pub fn new(
        config: LinksConfig,
        events: mpsc::Sender<LinkEvent>,
        shutdown: &CancellationToken,
        tracker: TaskTracker,
    ) -> Self {
        let stop = shutdown.child_token();
        Self {
            duplicates: DuplicateDetector::new(&config.me, config.listed.clone()),
            config: Arc::new(config),
            events,
            tracker,
            _stop_on_drop: stop.clone().drop_guard(),
            stop,
            peers: RwLock::new(BTreeMap::new()),
            budget: Budgets::of_process().outbound_frames.create(),
            old_format_peer_count: Arc::default(),
        }
    }

    /// Sets the address of `node`, and keeps a link to it from now on. If the node is being
    /// dialled, dialling restarts with the new address. An open link to the old address is kept
    /// until a different process connects to this node under the id of `node`. Must run inside a
    /// tokio runtime.
    pub fn set_address(&self, node: NodeId, address: Address) {
        let mut peers = self.peers.write();
        if let Some(peer) = peers.get(&node) {
            peer.address.send_if_modified(|current| {
                let is_new = *current != address;
                *current = address;
                is_new
            });
            return;
        }
        let (sender, receiver) = watch::channel(address);
        let peer = DiallerHandle {
            address: sender,
            current_transport: CurrentTransport::default(),
            inbound_link_opened: Arc::default(),
            stop: self.stop.child_token(),
        };
        let dialler = Dialler {
            node,
            config: Arc::clone(&self.config),
            events: self.events.clone(),
            address: receiver,
            current_transport: peer.current_transport.clone(),
            inbound_link_opened: peer.inbound_link_opened.clone(),
            budget: self.budget.clone(),
            old_format_peer_count: self.old_format_peer_count.clone(),
            duplicates: self.duplicates.clone(),
            stop: peer.stop.clone(),
            rng: ChaCha8Rng::seed_from_u64(
                self.config.seed.wrapping_mul(100).wrapping_add(u64::from(node.get())),
            ),
            last_logged_error: None,
        };
        self.tracker.spawn(dialler.run().in_current_span());
        peers.insert(node, peer);
    }

    /// Reports that `node` has opened a link to this node, so that a failed dial is retried without
    /// the usual backoff.
    pub fn on_inbound_link_up(&self, node: NodeId) {
        if let Some(peer) = self.peers.read().get(&node) {
            peer.inbound_link_opened.notify_one();
        }
    }

    /// Closes the link to `node`, and stops dialling it.
    pub fn remove(&self, node: NodeId) {
        let removed = self.peers.write().remove(&node);
        if let Some(peer) = removed {
            peer.current_transport.set(None);
            peer.stop.cancel();
        }
    }

    /// Queues `frame` for `node`. Never waits. A frame that was queued can still be lost with the
    /// connection.
    ///
    /// # Errors
    /// When the frame was not queued: it was certainly not sent.
    pub fn send(&self, node: NodeId, frame: Bytes) -> Result<(), SendError> {
        self.send_parts(node, frame.into())
    }

    /// Like [`Links::send`], but the frame is split into its own head and a payload buffer that
    /// other frames may share. This avoids copying the payload.
    ///
    /// # Errors
    /// As [`Links::send`].
    pub fn send_parts(&self, node: NodeId, frame: Parts) -> Result<(), SendError> {
        self.check_frame_size(&frame)?;
        self.transport_to(node)?.push(node, frame, self.config.queue_frames_max)
    }

    /// Queues frames for `node`, and writes them before it returns if the peer reads fast enough.
    /// For a thread outside the runtime, this avoids waking the link's task. Never waits. Returns
    /// an error for each frame that was certainly not sent.
    pub fn send_now(&self, node: NodeId, frames: Vec<Bytes>) -> Vec<SendError> {
        self.send_all_now(vec![(node, frames.into_iter().map(Parts::from).collect())])
    }

    /// Like [`Links::send_now`], for several nodes. Frames whose links share a connection are
    /// written together.
    pub fn send_all_now(&self, by_node: Vec<(NodeId, Vec<Parts>)>) -> Vec<SendError> {
        let mut refused = Vec::new();
        let mut trunks = Vec::new();
        for (node, mut frames) in by_node {
            frames.retain(|frame| {
                self.check_frame_size(frame).map_err(|error| refused.push(error)).is_ok()
            });
            match self.transport_to(node).as_deref() {
                Ok(LinkTransport::Shared(link_sender)) => {
                    let push =
                        |frame| link_sender.push(node, frame, self.config.queue_frames_max).err();
                    refused.extend(frames.into_iter().filter_map(push));
                    if !trunks.iter().any(|trunk| Arc::ptr_eq(trunk, &link_sender.trunk)) {
                        trunks.push(link_sender.trunk.clone());
                    }
                }
                Ok(LinkTransport::Dedicated(connection, ..)) => {
                    let frames = frames.into_iter().map(Parts::joined).collect();
                    refused.extend(connection.push_and_write_now(node, frames));
                }
                Err(error) => refused.extend(frames.iter().map(|_| error)),
            }
        }
        for trunk in trunks {
            trunk.write_now();
        }
        refused
    }

    fn check_frame_size(&self, frame: &Parts) -> Result<(), SendError> {
        let bytes = frame.bytes();
        let bytes_max = self.config.frame_bytes_max;
        if bytes > bytes_max { Err(SendError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
    }

    fn transport_to(&self, node: NodeId) -> Result<Arc<LinkTransport>, SendError> {
        let peers = self.peers.read();
        let peer = peers.get(&node).ok_or(SendError::Unknown(node))?;
        peer.current_transport.get().ok_or(SendError::Down(node))
    }

    /// Returns the detector of duplicates: second processes that use the id of an existing node.
    /// These links keep it up to date.
    #[must_use]
    pub const fn twins(&self) -> &DuplicateDetector {
        &self.duplicates
    }

    /// Returns whether any linked peer runs an older release that cannot read the newest format
    /// version.
    #[must_use]
    pub fn has_old_peers(&self) -> bool {
        self.old_format_peer_count.load(Ordering::Relaxed) > 0
    }

    /// Returns whether any linked peer runs paxosd 0.2.0 or older. Those releases cannot carry
    /// several links over one connection (a trunk), so each link to them needs its own connection.
    pub fn has_peers_without_trunks(&self) -> bool {
        let peers = self.peers.read();
        peers
            .values()
            .filter_map(|peer| peer.current_transport.get())
            .any(|transport| transport.trunk().is_none())
    }

    /// Returns the highest format version that `node` can read, or `None` if there is no link to
    /// it.
    #[must_use]
    pub fn format_of(&self, node: NodeId) -> Option<FormatVersion> {
        self.transport_to(node).ok().map(|transport| transport.format())
    }

    /// Returns whether `node` may be sent messages; see ADR 0084.
    #[must_use]
    pub fn is_trusted(&self, node: NodeId) -> bool {
        self.config.listed.is_trusted(node)
    }

    /// Returns whether the link to `node` is up and accepts frames.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        let peers = self.peers.read();
        peers.get(&node).is_some_and(|peer| peer.current_transport.is_open())
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("config", &self.config).finish_non_exhaustive()
    }
}
