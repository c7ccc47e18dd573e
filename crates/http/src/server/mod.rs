//! The HTTP server. It accepts connections up to a limit, and serves each in its own task.
//!
//! A connection takes one of the `slots`, goes through the `handshake`, and is then served by
//! `connection`, which reads and writes through a `wire`. Its `quota` counts it for its caller.

pub(super) mod any_service;
mod connection;
mod handshake;
mod listener;
mod quota;
mod slots;
#[cfg(test)]
mod tests;
mod wire;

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
pub(super) use self::connection::{drain, record_tls, too_many_connections};
#[doc(hidden)]
pub use self::listener::Listener;
pub(super) use self::quota::ConnectionQuota;
#[doc(hidden)]
pub use self::quota::{Claim, Holder, called_from};
pub(super) use self::slots::Answering;
use self::slots::ConnectionSlot;
#[doc(hidden)]
pub use self::slots::{ConnectionSlots, RESERVE};
pub(super) use self::wire::Wire;
use super::body::Body;
use super::tls::Tls;

/// How many connections above the limit one port keeps open. They get a 503, unless another node
/// asks for a link, or the service has a reserve for their callers.
pub const REFUSALS_MAX: usize = 32;

/// How often the number of connections is compared with the limit while no new ones arrive. The
/// limit may have been lowered.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait when the process has no file descriptors left, so that some can be closed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers requests.
pub trait Service: Send + Sync + 'static {
    /// The answer to `request`. The future is dropped when the caller disconnects.
    fn call(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Body>> + Send;

    /// The certificates for callers who begin with TLS, if there are any.
    fn tls(&self) -> Tls {
        Tls::default()
    }

    /// Whether it takes connections with HTTP/2. A client of gRPC keeps calling every server that
    /// does, whatever that answers.
    #[doc(hidden)]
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
    /// How long a connection may wait for the next complete request header. So a header that
    /// arrives slowly costs no more than an idle connection.
    pub header_read_timeout: Duration,
    /// How long an answer may wait for its caller to read. The connection is cut if the caller
    /// reads nothing in this time, or less than about a sixteenth of its socket's buffer. The rest
    /// of the answer stays in memory meanwhile. With HTTP/2, a caller can also stop reading one
    /// answer. Then only that one is cancelled, unless it [may wait](super::MayWait).
    pub stall_timeout: Duration,
    /// How long requests may continue after a shutdown has begun.
    pub drain_timeout: Duration,
}

/// Serves `listener` until `shutdown`. A connection keeps the `limits` that it started with, except
/// that the number of connections follows the limit.
///
/// Connections are tasks of `tracker`: when it is empty, every request has ended or was cut after
/// `drain_timeout`.
pub async fn serve<S: Service>(
    listener: TcpListener,
    limits: impl Fn() -> ServerLimits + Send + 'static,
    service: Arc<S>,
    shutdown: CancellationToken,
    tracker: TaskTracker,
) {
    serve_fairly(Listener::Tcp(listener), limits, service, None, (shutdown, tracker)).await;
}

/// The same. With `shared` slots, the service also gets the requests above the limit, and must make
/// the [`Claim`] of each request that has one.
#[doc(hidden)]
pub async fn serve_fairly<S: Service>(
    listener: Listener,
    limits: impl Fn() -> ServerLimits + Send + 'static,
    service: Arc<S>,
    shared: Option<ConnectionSlots>,
    (shutdown, tracker): (CancellationToken, TaskTracker),
) {
    let slots = shared.clone().unwrap_or_default();
    let start = |stream: TcpStream, limits: ServerLimits, slot| {
        let from = stream.peer_addr().ok().map(|from| from.ip());
        let quota = ConnectionQuota::new(slot, shared.clone(), (limits.connections_max, from));
        let place = Arc::downgrade(&quota);
        let connection = Connection {
            service: service.clone(),
            limits,
            shutdown: shutdown.clone(),
            tracker: tracker.clone(),
            quota,
        };
        (connection.spawn(stream, from), place)
    };
    let mut refusals = Refusals::default();
    let mut is_full = false;
    let mut is_failing = false;
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
            () = sleep(CHECK_INTERVAL) => {
                slots.evict_idle(limits().connections_max);
                continue;
            }
        };
        let stream = match accepted {
            Ok(stream) => {
                is_failing = false;
                stream
            }
            Err(error) if concerns_one_connection(&error) => {
                debug!(%error, "a connection broke before it was accepted");
                continue;
            }
            Err(error) => {
                if !is_failing {
                    warn!(%error, "cannot accept connections; trying again");
                }
                is_failing = true;
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let limits = limits();
        let slot = slots.take(limits.connections_max);
        if slots.evict_idle(limits.connections_max) {
            // This lets most evicted connections close before the next one arrives.
            yield_now().await;
        }
        if slot.is_none() != is_full {
            is_full = slot.is_none();
            if is_full {
                warn!(connections_max = limits.connections_max, "all connections are in use");
            }
        }
        let is_refused = slot.is_none();
        let task = start(stream, limits, slot);
        if is_refused {
            refusals.add(task).await;
        }
    }
    let (Listener::Tcp(listener), limits) = (listener, limits()) else { return };
    for (stream, slot) in last_connections(listener, || slots.take(limits.connections_max)) {
        start(stream, limits, Some(slot));
    }
}

/// Closes `listener`, and returns the connections that wait there while there are slots. Their
/// callers may have sent requests already, and closing would reset them.
fn last_connections(
    listener: TcpListener,
    take_slot: impl Fn() -> Option<ConnectionSlot>,
) -> Vec<(TcpStream, ConnectionSlot)> {
    // The runtime may not have noticed all of them yet, so this asks the kernel.
    let Ok(listener) = listener.into_std() else { return Vec::new() };
    let next = || {
        let slot = take_slot()?;
        let (stream, _) = listener.accept().ok()?;
        stream.set_nonblocking(true).ok()?;
        Some((TcpStream::from_std(stream).ok()?, slot))
    };
    std::iter::from_fn(next).collect()
}

/// Whether the error is about a single connection, and not the listener. After any other error the
/// server must pause, or it would spin when the process has no file descriptors left.
fn concerns_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::Interrupted
    )
}

/// The connections above the limit, oldest first.
#[derive(Debug, Default)]
struct Refusals(VecDeque<(JoinHandle<()>, Weak<ConnectionQuota>)>);

impl Refusals {
    /// Adds a connection. If there are too many, it closes the oldest, so that silent callers
    /// cannot keep other nodes out. It waits until that one is closed, so the limit always holds.
    async fn add(&mut self, connection: (JoinHandle<()>, Weak<ConnectionQuota>)) {
        // This gives the connection time to respond before newer ones push it out.
        yield_now().await;
        self.0.retain(|(task, _)| !task.is_finished());
        self.0.push_back(connection);
        if self.0.len() > REFUSALS_MAX
            && let Some((oldest, quota)) = self.0.pop_front()
            && !quota.upgrade().is_some_and(|quota| quota.has_slot())
        {
            oldest.abort();
            drop(oldest.await);
        }
    }
}
