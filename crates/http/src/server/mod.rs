//! The HTTP server. It accepts connections up to a limit, and serves each in its own task.
//!
//! An accepted connection takes a slot within the limit (`slots`). `handshake` detects its protocol
//! and starts TLS, and `connection` then serves it. `socket` tracks its activity, and
//! `quota` attributes the connection to its caller.

pub(super) mod any_service;
mod connection;
mod handshake;
mod listener;
mod quota;
mod slots;
mod socket;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use self::connection::Connection;
pub(super) use self::connection::{add_tls_extensions, drain, too_many_connections_response};
pub use self::listener::Listener;
pub(super) use self::quota::ConnectionQuota;
pub use self::quota::{Claim, QuotaOwner, called_from};
pub(super) use self::slots::BusyBody;
use self::slots::ConnectionSlot;
pub use self::slots::{ConnectionSlots, RESERVED_CONNECTIONS};
pub(super) use self::socket::ServedSocket;
use super::body::Body;
use super::tls::Tls;

/// How many connections one port keeps open above its connection limit, in order to send them
/// a 503. Such a connection is served normally instead if it is another node's request for a link,
/// or if its caller gets one of the extra connection slots that a full port reserves.
pub const REFUSALS_MAX: usize = 32;

/// How often idle connections are closed to get below the connection limit, while no new connection
/// arrives. This is necessary because the limit may have been lowered.
const IDLE_EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// How long to pause after a failed `accept`, usually for lack of file descriptors, so that some
/// can be closed.
const PAUSE_AFTER_ACCEPT_ERROR: Duration = Duration::from_millis(100);

/// Handles the HTTP requests of a port.
pub trait Service: Send + Sync + 'static {
    /// Returns the response to `request`. The future is dropped when the caller disconnects.
    fn call(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Body>> + Send;

    /// Returns the certificates with which the port accepts TLS connections. By default there are
    /// none.
    fn tls(&self) -> Tls {
        Tls::default()
    }

    /// Returns whether the port accepts HTTP/2 connections. Return `false` to make gRPC clients
    /// move to another server: they keep using any server that accepts HTTP/2, whatever errors it
    /// returns.
    fn takes_http2(&self) -> bool {
        true
    }
}

/// The limits of one port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLimits {
    /// How many connections may be open. Near this limit, the server closes idle ones. Links
    /// between nodes do not count, and are accepted above the limit, so that callers cannot block
    /// the protocol.
    pub connections_max: usize,
    /// How long a connection may take to send the next complete request header. This is also the
    /// idle timeout, so a header that arrives slowly costs no more than an idle connection.
    pub header_read_timeout: Duration,
    /// How long a response may wait for its caller to read. The connection is closed if the caller
    /// reads nothing in this time, or less than about a sixteenth of its socket's buffer. The rest
    /// of the response stays in memory meanwhile. With HTTP/2, a caller can also stop reading a
    /// single response. Only that response is then cancelled, unless it [may wait](super::MayWait).
    pub stall_timeout: Duration,
    /// How long requests may continue after a shutdown has begun.
    pub drain_timeout: Duration,
}

/// Serves `listener` until `shutdown` is cancelled. `limits` is called for each new connection,
/// which keeps those limits. Only a change of `connections_max` also affects existing connections.
///
/// Each connection is a task of `tracker`. Once the tracker is empty, every request has finished or
/// was aborted after `drain_timeout`.
pub async fn serve<S: Service>(
    listener: TcpListener,
    limits: impl Fn() -> ServerLimits + Send + 'static,
    service: Arc<S>,
    shutdown: CancellationToken,
    tracker: TaskTracker,
) {
    serve_fairly(Listener::Tcp(listener), limits, service, None, (shutdown, tracker)).await;
}

/// Like [`serve`], but can share the connections fairly among callers. If `shared` is set, the
/// service also receives the requests of connections above the limit. It must then call
/// [`Claim::charge_or_refuse`] for each request that has a [`Claim`] extension.
pub async fn serve_fairly<S: Service>(
    listener: Listener,
    limits: impl Fn() -> ServerLimits + Send + 'static,
    service: Arc<S>,
    shared: Option<ConnectionSlots>,
    (shutdown, tracker): (CancellationToken, TaskTracker),
) {
    let slots = shared.clone().unwrap_or_default();
    let spawn_connection = |stream: TcpStream, limits: ServerLimits, slot| {
        let from = stream.peer_addr().ok().map(|from| from.ip());
        let quota = ConnectionQuota::new(slot, shared.clone(), limits.connections_max, from);
        let weak_quota = Arc::downgrade(&quota);
        let connection = Connection {
            service: service.clone(),
            limits,
            shutdown: shutdown.clone(),
            tracker: tracker.clone(),
            quota,
        };
        (connection.spawn(stream, from), weak_quota)
    };
    let mut excess_connections = ExcessConnections::default();
    let mut is_full = false;
    let mut is_failing = false;
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
            () = sleep(IDLE_EVICTION_INTERVAL) => {
                slots.evict_idle(limits().connections_max);
                continue;
            }
        };
        let stream = match accepted {
            Ok(stream) => {
                is_failing = false;
                stream
            }
            Err(error) if is_per_connection_error(&error) => {
                debug!(%error, "a connection broke before it was accepted");
                continue;
            }
            Err(error) => {
                if !is_failing {
                    warn!(%error, "cannot accept connections; trying again");
                }
                is_failing = true;
                sleep(PAUSE_AFTER_ACCEPT_ERROR).await;
                continue;
            }
        };
        let limits = limits();
        let slot = slots.take(limits.connections_max);
        if slots.evict_idle(limits.connections_max) {
            // Yield, so that most evicted connections close before the next one is accepted.
            yield_now().await;
        }
        if slot.is_none() != is_full {
            is_full = slot.is_none();
            if is_full {
                warn!(connections_max = limits.connections_max, "all connections are in use");
            }
        }
        let is_refused = slot.is_none();
        let (task, quota) = spawn_connection(stream, limits, slot);
        if is_refused {
            excess_connections.add(task, quota).await;
        }
    }
    let limits = limits();
    let Listener::Tcp(listener) = listener else { return };
    for (stream, slot) in accept_backlog(listener, || slots.take(limits.connections_max)) {
        spawn_connection(stream, limits, Some(slot));
    }
}

/// Accepts the connections in the backlog of `listener` for as long as the connection limit allows,
/// and then closes the listener. Their callers may have sent requests already, and closing the
/// listener first would reset those connections.
fn accept_backlog(
    listener: TcpListener,
    take_slot: impl Fn() -> Option<ConnectionSlot>,
) -> Vec<(TcpStream, ConnectionSlot)> {
    // The runtime may not have noticed all pending connections yet, so accept directly from the
    // kernel.
    let Ok(listener) = listener.into_std() else { return Vec::new() };
    let next = || {
        let slot = take_slot()?;
        let (stream, _) = listener.accept().ok()?;
        stream.set_nonblocking(true).ok()?;
        Some((TcpStream::from_std(stream).ok()?, slot))
    };
    std::iter::from_fn(next).collect()
}

/// Returns whether an `accept` error concerns a single connection rather than the listener. After
/// any other error the server must pause, or it would spin when the process has no file descriptors
/// left.
fn is_per_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::Interrupted
    )
}

/// The tasks of the connections that were accepted above the port's connection limit, oldest first.
#[derive(Debug, Default)]
struct ExcessConnections(VecDeque<(JoinHandle<()>, Weak<ConnectionQuota>)>);

impl ExcessConnections {
    /// Adds a connection that was accepted above the port's limit. If there are too many such
    /// connections, aborts the oldest, so that callers who send nothing cannot keep other nodes
    /// out. Waits until the aborted connection is closed, so that the limit always holds. A
    /// connection that has meanwhile received one of the reserved connection slots is not aborted.
    async fn add(&mut self, task: JoinHandle<()>, quota: Weak<ConnectionQuota>) {
        // Yield, so that the new connection's task can respond before newer connections cause it to
        // be aborted.
        yield_now().await;
        self.0.retain(|(task, _)| !task.is_finished());
        self.0.push_back((task, quota));
        if self.0.len() > REFUSALS_MAX
            && let Some((oldest, quota)) = self.0.pop_front()
            && !quota.upgrade().is_some_and(|quota| quota.has_slot())
        {
            oldest.abort();
            drop(oldest.await);
        }
    }
}
