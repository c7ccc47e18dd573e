//! What carries the frames of an outbound link: a trunk, or for an older peer a connection.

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
use crate::link::connection::{Connection, End};
use crate::link::socket::LinkSocket;
use crate::link::trunk::{Outlet, Status, Trunk};
use crate::link::twins::Twins;
use crate::tls::Secured;

/// How long waiting frames may take to be sent when the node stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) enum Carrier {
    Shared(Outlet),
    Own(Box<Connection>, Incarnation, Option<Secured>),
}

impl Carrier {
    /// Opens a link to `node`: in the trunk to its address if that works, or else by dialling.
    pub(super) async fn open(
        (node, address): (NodeId, &Address),
        config: &LinksConfig,
        twins: &Twins,
        budget: &Arc<MemoryBudget>,
    ) -> Result<Self, DialError> {
        let own = async || {
            let (stream, peer, checks) = dial(node, address, config, twins).await?;
            if let Some(checks) = checks {
                return Ok(Self::Shared(Trunk::start(stream, peer, checks, budget)?));
            }
            let (secured, socket) = (stream.secured(), LinkSocket::new(stream)?);
            let connection = Connection::new(socket, config.queue_frames_max, budget, peer.format);
            Ok::<_, DialError>(Self::Own(Box::new(connection), peer.incarnation, secured))
        };
        let Some(trunks) = &config.listed.trunks else { return own().await };
        let route = trunks.route(config.listed.locate(address).0);
        let mut known = route.lock().await;
        let Some(trunk) = known.trunk.upgrade().filter(|trunk| trunk.is_open()) else {
            if known.is_older {
                drop(known);
                drop(route);
                return own().await;
            }
            let carrier = own().await?;
            known.is_older = carrier.trunk().is_none();
            known.trunk = carrier.trunk().map(Arc::downgrade).unwrap_or_default();
            return Ok(carrier);
        };
        drop(known);
        let name = config.listed.now().remove(&node).unwrap_or_else(|| address.host.clone());
        let covers = |it: &Secured| it.certificate.as_ref().is_some_and(|it| it.is_of(&name));
        if trunk.secured.as_ref().is_none_or(covers)
            && let Some(outlet) = trunk.join(&link_headers(node, config, twins)?, budget)
        {
            match timeout(config.connect_timeout, outlet.after(Status::Asked)).await {
                Ok(Status::Open) => return Ok(Self::Shared(outlet)),
                Ok(Status::Later) => return Err(io::Error::other("it is starting").into()),
                Err(_) => return Err(DialError::Timeout(config.connect_timeout)),
                // The response to an upgrade says why.
                Ok(Status::Asked | Status::Ended(_)) => {}
            }
        }
        own().await
    }

    pub(super) const fn trunk(&self) -> Option<&Arc<Trunk>> {
        match self {
            Self::Shared(outlet) => Some(&outlet.trunk),
            Self::Own(..) => None,
        }
    }

    /// The process at the other end, and how it has proved who it is.
    pub(super) fn peer(&self) -> (Incarnation, Option<&Secured>) {
        match self {
            Self::Shared(Outlet { trunk, .. }) => (trunk.peer.incarnation, trunk.secured.as_ref()),
            Self::Own(_, incarnation, secured) => (*incarnation, secured.as_ref()),
        }
    }

    /// The highest format version that the peer's program reads.
    pub(super) fn format(&self) -> FormatVersion {
        match self {
            Self::Shared(outlet) => outlet.trunk.peer.format,
            Self::Own(connection, ..) => connection.format,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Shared(outlet) => outlet.is_closed(),
            Self::Own(connection, ..) => connection.is_closed(),
        }
    }

    /// Takes a frame, which a task writes.
    pub(super) fn push(&self, to: NodeId, frame: Parts, most: usize) -> Result<(), SendError> {
        match self {
            Self::Shared(it) => it.push(to, frame, most).map(|()| it.trunk.write_soon()),
            Self::Own(connection, ..) => connection.push(to, frame.joined()),
        }
    }

    /// Carries frames until the link ends. At `stop`, it sends those that wait.
    pub(super) async fn carry(&self, stop: &CancellationToken) -> End {
        let flushed = match self {
            Self::Shared(outlet) => {
                let status = stop.run_until_cancelled(outlet.after(Status::Open)).await;
                if let Some(Status::Ended(why)) = status {
                    return End::Broken(io::Error::other(why));
                }
                timeout(FLUSH_TIMEOUT, outlet.drained()).await.map(Ok)
            }
            Self::Own(connection, ..) => {
                if let Err(end) = write(connection, stop).await {
                    return end;
                }
                timeout(FLUSH_TIMEOUT, connection.flush()).await
            }
        };
        if !matches!(flushed, Ok(Ok(()))) {
            debug!(?flushed, "the last frames did not leave");
        }
        End::Stopped
    }
}

/// Writes frames until `stop`. The peer sends nothing, but this reads all the same, because the end
/// of the stream is the first sign that the peer is gone.
async fn write(connection: &Connection, stop: &CancellationToken) -> Result<(), End> {
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            end = connection.ended() => return Err(end),
            () = connection.wake.notified() => {}
        }
        tokio::select! {
            biased;
            end = connection.ended() => return Err(end),
            written = connection.write_batch() => written?,
        }
    }
}
