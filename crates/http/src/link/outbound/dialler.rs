//! The task for one peer, which dials until a link is up, runs that link, and redials when it
//! breaks.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use paxosd_core::types::{Backoff, FormatVersion, Incarnation, NodeId};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::carrier::LinkTransport;
use super::upgrade::{DialError, query_identity};
use super::{CurrentTransport, LinksConfig};
use crate::address::Address;
use crate::budget::MemoryBudget;
use crate::link::LinkEvent;
use crate::link::connection::DownReason;
use crate::link::duplicates::{DUPLICATE_REDIAL_PAUSE, DuplicateDetector};
use crate::poll_on_wake::PollOnWake;

/// The task that keeps the outbound link to one peer open.
pub(super) struct Dialler {
    /// The peer to dial.
    pub(super) node: NodeId,
    /// The settings that all outbound links of this node share.
    pub(super) config: Arc<LinksConfig>,
    /// Reports when the link goes up or down.
    pub(super) events: mpsc::Sender<LinkEvent>,
    /// The peer's current address, which can change while the task runs.
    pub(super) address: watch::Receiver<Address>,
    /// Publishes the open link to the threads that send frames.
    pub(super) current_transport: CurrentTransport,
    /// Notified when the peer has opened a link to this node, which shows that it is running again.
    pub(super) inbound_link_opened: Arc<Notify>,
    /// The memory budget for the queued frames of all of this node's links.
    pub(super) budget: Arc<MemoryBudget>,
    /// The number of this node's open links to peers that cannot read the newest format version.
    pub(super) old_format_peer_count: Arc<AtomicUsize>,
    /// Detects duplicate processes, which use the id of an existing node.
    pub(super) duplicates: DuplicateDetector,
    /// Cancelled to close the link and end the task.
    pub(super) stop: CancellationToken,
    /// Randomizes the pauses between dials.
    pub(super) rng: ChaCha8Rng,
    /// The last error that was logged, so that an unreachable peer is logged only once.
    pub(super) last_logged_error: Option<String>,
}

impl Dialler {
    /// Dials the peer and runs its link in a loop, with exponential backoff, until `stop` is
    /// cancelled.
    pub(super) async fn run(mut self) {
        let stop = self.stop.clone();
        let mut backoff = Backoff::<16>::default();
        loop {
            let address = self.address.borrow_and_update().clone();
            let requested_at = Instant::now();
            let open = LinkTransport::open(
                self.node,
                &address,
                &self.config,
                &self.duplicates,
                &self.budget,
            );
            let dialled = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = self.address.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
                dialled = Box::pin(open) => dialled,
            };
            let is_duplicate = matches!(
                dialled,
                Err(DialError::Duplicate { .. } | DialError::DuplicateWithOldPeer)
            );
            let has_failed = dialled.is_err();
            match dialled {
                Ok(transport) => {
                    let linked_at = Instant::now();
                    let (incarnation, _) = transport.peer_incarnation_and_tls();
                    self.duplicates.record_responding_process(
                        self.node,
                        incarnation,
                        address.clone(),
                        requested_at,
                    );
                    self.run_link(Arc::new(transport), &address).await;
                    self.duplicates.on_link_down(self.node, incarnation);
                    // Reset the backoff only if the link stayed up for a while. A peer that accepts
                    // links and drops them at once is dialled with growing pauses.
                    if linked_at.elapsed() >= self.config.retry_max {
                        backoff = Backoff::default();
                    }
                }
                Err(error) => self.on_dial_failure(&address, &error),
            }
            backoff.grow();
            let pause_max = backoff.wait(self.config.retry_min).min(self.config.retry_max);
            let pause = self.random_redial_pause(pause_max)
                + if is_duplicate { DUPLICATE_REDIAL_PAUSE } else { Duration::ZERO };
            let peer_has_connected = async {
                tokio::join!(sleep(self.config.retry_min), self.inbound_link_opened.notified());
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = self.address.changed() => if changed.is_err() { return },
                () = sleep(pause) => {}
                // The peer has opened a link to this node, so it is running: retry now. It may have
                // a new IP address, which only the next DNS lookup finds.
                () = peer_has_connected, if has_failed && !is_duplicate => {
                    backoff = Backoff::default();
                }
            }
        }
    }

    /// Returns a random pause between `retry_min` and `pause_max`, so that nodes do not all dial at
    /// the same time.
    fn random_redial_pause(&mut self, pause_max: Duration) -> Duration {
        let spread = pause_max.saturating_sub(self.config.retry_min);
        self.config.retry_min + spread.mul_f64(self.rng.random_range(0.0..=1.0))
    }

    fn on_dial_failure(&mut self, address: &Address, error: &DialError) {
        let node = self.node;
        let text = error.to_string();
        let (address, _) = self.config.listed.locate(address);
        let name = self.config.names.of(node);
        if matches!(error, DialError::Duplicate { is_real_node_running: true, .. }) {
            self.duplicates.on_refused_as_duplicate();
        }
        if self.last_logged_error.as_ref() == Some(&text) {
            debug!(%node, %name, %address, %error, "still cannot reach the peer");
        } else if error.is_misconfiguration() {
            warn!(%node, %name, %address, %error, "cannot link to the peer; trying again");
        } else {
            info!(%node, %name, %address, %error, "cannot reach the peer; trying again");
        }
        self.last_logged_error = Some(text);
    }

    /// Reports the link as up, runs it until it ends, and then reports it as down.
    async fn run_link(&mut self, transport: Arc<LinkTransport>, address: &Address) {
        let node = self.node;
        let format = transport.format();
        let (incarnation, secured) = transport.peer_incarnation_and_tls();
        // Keep the connection open while the peer is not trusted. The peer may in turn be waiting
        // for a link from this node.
        tokio::select! {
            biased;
            () = self.config.listed.until_trust_is(node, true) => {}
            _ = transport.run(&self.stop) => return,
            () = Box::pin(self.until_peer_moved(incarnation)) => {
                if let Some(trunk) = transport.trunk() {
                    trunk.close_all(&DownReason::Moved.to_string());
                }
                return;
            }
        }
        let (address, _) = self.config.listed.locate(address);
        let is_old = usize::from(format < FormatVersion::NEWEST);
        self.old_format_peer_count.fetch_add(is_old, Ordering::Relaxed);
        self.current_transport.set(Some(transport.clone()));
        self.last_logged_error = None;
        let name = self.config.names.of(node);
        info!(%node, %name, %address, "outbound link is up");
        self.report_event(LinkEvent::OutboundUp(node)).await;
        let end = tokio::select! {
            biased;
            end = transport.run(&self.stop) => end,
            outdated = self.config.tls.until_outdated(secured) => DownReason::Outdated(outdated),
            () = PollOnWake::new(self.until_peer_moved(incarnation)) => DownReason::Moved,
            () = PollOnWake::new(self.config.listed.until_trust_is(node, false)) => {
                DownReason::Untrusted
            }
        };
        self.current_transport.set(None);
        self.old_format_peer_count.fetch_sub(is_old, Ordering::Relaxed);
        match (&*transport, &end) {
            (LinkTransport::Dedicated(connection, ..), _) => connection.close(),
            // The shared connection leads to the wrong process, or its TLS session is no longer
            // acceptable. Close the whole connection, so that the next link does not reuse it.
            (LinkTransport::Shared(link_sender), DownReason::Moved | DownReason::Outdated(_)) => {
                link_sender.trunk.close_all(&end.to_string());
            }
            (LinkTransport::Shared(_), _) => {}
        }
        if matches!(end, DownReason::Stopped) {
            info!(%node, %name, "outbound link is down: {end}");
        } else {
            warn!(%node, %name, %address, %end, "outbound link is lost; dialling again");
        }
        self.report_event(LinkEvent::OutboundDown(node)).await;
    }

    /// Completes when the peer has been replaced: another process calls with the peer's id, and the
    /// process `linked_incarnation` no longer responds at the peer's address.
    ///
    /// The old link does not always break in that situation. The address may have changed, its name
    /// may resolve to another machine, or the machine may have died without closing the connection.
    async fn until_peer_moved(&self, linked_incarnation: Incarnation) {
        let Self { node, config, duplicates, .. } = self;
        loop {
            duplicates.until_address_check_needed(*node).await;
            let address = self.address.borrow().clone();
            let requested_at = Instant::now();
            match query_identity(*node, &address, config).await {
                Ok(peer) if peer.incarnation == linked_incarnation => {
                    duplicates.record_responding_process(
                        *node,
                        linked_incarnation,
                        address,
                        requested_at,
                    );
                }
                Ok(_) => return,
                // A proxy may not forward the identity query. In that case drop the link, and let
                // the next handshake show which process is there.
                Err(_) if duplicates.has_unverified_claimant(*node) => return,
                Err(error) => debug!(%node, %error, "cannot ask who is at the peer's address"),
            }
            sleep(config.retry_min).await;
        }
    }

    async fn report_event(&self, event: LinkEvent) {
        if self.events.send(event).await.is_err() {
            debug!(?event, "nobody receives link events any more");
        }
    }
}
