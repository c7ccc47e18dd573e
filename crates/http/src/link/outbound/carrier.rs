//! The transport of an outbound link: either a trunk, which is a connection that several links
//! share, or a separate connection for a peer of an older release.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::{FormatVersion, Incarnation, NodeId};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::upgrade::{DialError, dial, link_headers};
use super::{LinksConfig, SendError};
use crate::address::Address;
use crate::budget::MemoryBudget;
use crate::link::connection::{Connection, DownReason};
use crate::link::duplicates::DuplicateDetector;
use crate::link::socket::LinkSocket;
use crate::link::trunk::{LinkSender, Status, Trunk};
use crate::tls::Secured;

/// How long a stopping node waits for its queued frames to be sent.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The transport that carries the frames of one open outbound link.
pub(super) enum LinkTransport {
    /// The link shares its connection, a trunk, with other links.
    Shared(LinkSender),
    /// A separate connection, with the peer's incarnation and TLS details.
    Dedicated(Box<Connection>, Incarnation, Option<Secured>),
}

impl LinkTransport {
    /// Opens a link to `node`. Uses the existing shared connection (trunk) to its address if
    /// possible, and otherwise a new connection.
    pub(super) async fn open(
        node: NodeId,
        address: &Address,
        config: &LinksConfig,
        duplicates: &DuplicateDetector,
        budget: &Arc<MemoryBudget>,
    ) -> Result<Self, DialError> {
        let dial_new = async || {
            let (stream, peer, options) = dial(node, address, config, duplicates).await?;
            if let Some(options) = options {
                return Ok(Self::Shared(Trunk::start(stream, peer, options, budget)?));
            }
            let secured = stream.secured();
            let socket = LinkSocket::new(stream)?;
            let connection = Connection::new(socket, config.queue_frames_max, budget, peer.format);
            Ok::<_, DialError>(Self::Dedicated(Box::new(connection), peer.incarnation, secured))
        };
        let Some(trunks) = &config.listed.trunks else { return dial_new().await };
        let route = trunks.dial_state_for(config.listed.locate(address).0);
        // The lock is held during the dial below, so that other links to this address wait and then
        // share the new connection, instead of each opening its own.
        let mut route_state = route.lock().await;
        let Some(trunk) = route_state.trunk.upgrade().filter(|trunk| trunk.is_open()) else {
            if route_state.is_peer_older_release {
                drop(route_state);
                drop(route);
                return dial_new().await;
            }
            let carrier = dial_new().await?;
            route_state.is_peer_older_release = carrier.trunk().is_none();
            route_state.trunk = carrier.trunk().map_or_default(Arc::downgrade);
            return Ok(carrier);
        };
        drop(route_state);
        let name = config.listed.nodes().remove(&node).unwrap_or_else(|| address.host.clone());
        let covers = |secured: &Secured| {
            secured.certificate.as_ref().is_some_and(|certificate| certificate.is_of(&name))
        };
        // Use the shared connection only if the certificate at its other end is also valid for
        // `node`.
        if trunk.secured.as_ref().is_none_or(covers)
            && let Some(link_sender) =
                trunk.request_link(&link_headers(node, address, config, duplicates)?, budget)
        {
            match timeout(config.connect_timeout, link_sender.wait_for_change(Status::Requested))
                .await
            {
                Ok(Status::Open) => return Ok(Self::Shared(link_sender)),
                Ok(Status::NotStarted) => return Err(io::Error::other("it is starting").into()),
                Err(_) => return Err(DialError::Timeout(config.connect_timeout)),
                // A refusal over a shared connection carries no reason. So dial a separate
                // connection, which either succeeds or returns the reason.
                Ok(Status::Requested | Status::Ended(_)) => {}
            }
        }
        dial_new().await
    }

    /// Returns the shared connection that carries this link, or `None` if the link has its own.
    pub(super) const fn trunk(&self) -> Option<&Arc<Trunk>> {
        match self {
            Self::Shared(link_sender) => Some(&link_sender.trunk),
            Self::Dedicated(..) => None,
        }
    }

    /// Returns the incarnation of the process at the other end, and its TLS details.
    pub(super) fn peer_incarnation_and_tls(&self) -> (Incarnation, Option<&Secured>) {
        match self {
            Self::Shared(LinkSender { trunk, .. }) => {
                (trunk.peer.incarnation, trunk.secured.as_ref())
            }
            Self::Dedicated(_, incarnation, secured) => (*incarnation, secured.as_ref()),
        }
    }

    /// Returns the highest format version that the peer's binary can read.
    pub(super) fn format(&self) -> FormatVersion {
        match self {
            Self::Shared(link_sender) => link_sender.trunk.peer.format,
            Self::Dedicated(connection, ..) => connection.format,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Shared(link_sender) => link_sender.is_closed(),
            Self::Dedicated(connection, ..) => connection.is_closed(),
        }
    }

    /// Queues a frame. The task of the connection writes it later.
    pub(super) fn push(
        &self,
        to: NodeId,
        frame: Parts,
        frames_max: usize,
    ) -> Result<(), SendError> {
        match self {
            Self::Shared(link_sender) => {
                link_sender.push(to, frame, frames_max).map(|()| link_sender.trunk.write_soon())
            }
            Self::Dedicated(connection, ..) => connection.push(to, frame.joined()),
        }
    }

    /// Writes frames until the link goes down, and returns the reason. When `stop` is cancelled,
    /// flushes the queued frames first.
    pub(super) async fn run(&self, stop: &CancellationToken) -> DownReason {
        let flushed = match self {
            Self::Shared(link_sender) => {
                let status =
                    stop.run_until_cancelled(link_sender.wait_for_change(Status::Open)).await;
                if let Some(Status::Ended(why)) = status {
                    return DownReason::Broken(io::Error::other(why));
                }
                timeout(FLUSH_TIMEOUT, link_sender.until_drained()).await.map(Ok)
            }
            Self::Dedicated(connection, ..) => {
                if let Err(end) = write_until_stopped(connection, stop).await {
                    return end;
                }
                timeout(FLUSH_TIMEOUT, connection.flush()).await
            }
        };
        if !matches!(flushed, Ok(Ok(()))) {
            debug!(?flushed, "the last frames did not leave");
        }
        DownReason::Stopped
    }
}

/// Writes frames until `stop` is cancelled. The peer sends nothing, but the socket is still read,
/// because the end of the stream is the first sign that the peer is gone.
async fn write_until_stopped(
    connection: &Connection,
    stop: &CancellationToken,
) -> Result<(), DownReason> {
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            end = connection.until_closed() => return Err(end),
            () = connection.wake_writer_task.notified() => {}
        }
        tokio::select! {
            biased;
            end = connection.until_closed() => return Err(end),
            written = connection.write_batch() => written?,
        }
    }
}
