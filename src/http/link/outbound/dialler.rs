//! The task for one peer: it dials until there is a link, and writes the frames that wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::upgrade::{DialError, dial, who_is_at};
use super::{LinksConfig, Queue};
use crate::budget::MemoryBudget;
use crate::http::address::Address;
use crate::http::link::connection::{Connection, End};
use crate::http::link::socket::LinkSocket;
use crate::http::link::twins::{TWIN_PAUSE, Twins};
use crate::http::link::{Identity, LinkEvent};
use crate::http::poll_on_wake::PollOnWake;
use crate::http::stream::Stream;
use crate::types::{FormatVersion, Incarnation, NodeId};

/// How long waiting frames may take to be sent when the node stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Dialler {
    pub(super) node: NodeId,
    pub(super) config: Arc<LinksConfig>,
    pub(super) events: mpsc::Sender<LinkEvent>,
    pub(super) address: watch::Receiver<Address>,
    pub(super) queue: Queue,
    pub(super) budget: Arc<MemoryBudget>,
    pub(super) old_peers: Arc<AtomicUsize>,
    pub(super) twins: Twins,
    pub(super) stop: CancellationToken,
    pub(super) rng: ChaCha8Rng,
    /// The last error that was logged, so that an unreachable peer is logged only once.
    pub(super) last_failure: Option<String>,
}

impl Dialler {
    pub(super) async fn run(mut self) {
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
