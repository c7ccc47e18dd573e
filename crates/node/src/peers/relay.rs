//! Runs this node's relay logic ([`RelayRouter`]), which sits between its roles and its links. When
//! the link to the leader is cut, messages travel through another node instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxosd_config::{Config, NodeConfig};
use paxosd_core::paxos::message::Envelope;
use paxosd_core::paxos::relays::{Hops, RelayRouter};
use paxosd_core::types::{Instant, NodeId};
use tracing::{info, warn};

use crate::Shared;
use crate::clock::Clock;
use crate::wakeups::{Wakeup, Wakeups};

/// A node's state for relaying messages through a third node when a direct link is down. All roles
/// and links of the node use it, so it is behind a lock. While nothing is relayed, only heartbeats
/// take that lock.
#[derive(Debug)]
pub(crate) struct Relay {
    clock: Clock,
    /// Decides which nodes are reached through a relay, and through which one.
    router: Mutex<RelayRouter>,
    /// Whether any node is currently reached through a relay. While this is false, most messages
    /// skip the lock on `router`.
    has_routes: AtomicBool,
}

impl Relay {
    pub(crate) fn new(me: &NodeConfig, config: &Config, clock: Clock) -> Self {
        let router = RelayRouter::new(me.id, me.role, clock.now(), election_timeout(config));
        Self { clock, router: Mutex::new(router), has_routes: AtomicBool::new(false) }
    }

    /// Finds the next node on the route from this node to `to`, and calls `hop` with that node and
    /// the message to send to it.
    pub(super) fn route(
        &self,
        to: NodeId,
        envelope: Envelope,
        mut hop: impl FnMut(NodeId, Envelope),
    ) {
        if !self.has_routes.load(Ordering::Relaxed) && !RelayRouter::concerns(&envelope.message) {
            return hop(to, envelope);
        }
        let ((), hops) = self.step(|router, now, out| router.send(now, to, envelope, out));
        for (to, envelope) in hops {
            hop(to, envelope);
        }
    }

    /// Returns the nodes that are reached through a relay, each with the node that relays for it.
    pub(super) fn routes(&self) -> BTreeMap<NodeId, NodeId> {
        if !self.has_routes.load(Ordering::Relaxed) {
            return BTreeMap::new();
        }
        self.router.lock().routes().collect()
    }

    /// Returns the leader, if it is reached through a relay.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.has_routes.load(Ordering::Relaxed).then(|| self.router.lock().leader())?
    }

    /// Runs `step` on the relay state, and returns its result with the messages to send.
    ///
    /// The caller sends them after the lock is released, because a node in this process may reply
    /// at once, which takes the lock again.
    pub(super) fn step<T>(
        &self,
        step: impl FnOnce(&mut RelayRouter, Instant, &mut Hops) -> T,
    ) -> (T, Hops) {
        let mut hops = Hops::new();
        let mut router = self.router.lock();
        let result = step(&mut router, self.clock.now(), &mut hops);
        self.has_routes.store(router.routes().next().is_some(), Ordering::Relaxed);
        (result, hops)
    }
}

/// Starts the task that runs the timers for relaying messages. The task also passes changes of the
/// peers and of the election timeout to the router.
pub(crate) fn start(shared: &Arc<Shared>) {
    shared.tracker.spawn(run(shared.clone()));
}

/// Runs the relay timers, and passes changes of the peers and of the election timeout to the
/// router.
async fn run(shared: Arc<Shared>) {
    let _guard = shared.failed.on_panic("relay");
    let mut wakeups = Wakeups::new(&shared);
    let mut wakeup = Wakeup::Peers;
    let mut reported = None;
    loop {
        match wakeup {
            Wakeup::Stop => return,
            Wakeup::Peers => {
                let peers: Vec<_> =
                    shared.peers.known().0.values().map(|peer| (peer.id, peer.role)).collect();
                shared.peers.with_relay_state(|router, _, _| router.set_peers(peers));
            }
            Wakeup::Settings(config) => {
                let timeout = election_timeout(&config);
                shared.peers.with_relay_state(|router, now, _| router.set_timeout(now, timeout));
            }
            Wakeup::Inputs | Wakeup::Time => {}
        }
        let is_arriving = shared.neighbours.trunks.arriving_for().is_some();
        let (deadline, leader_route) = shared.peers.with_relay_state(|router, now, out| {
            if router.deadline().is_some_and(|deadline| deadline <= now) {
                if is_arriving {
                    router.on_arriving(now);
                }
                router.tick(now, out);
            }
            let leader_route = router.routes().find(|&(node, _)| Some(node) == router.leader());
            (router.deadline(), leader_route)
        });
        if std::mem::replace(&mut reported, leader_route) != leader_route {
            log_leader_route(&shared, leader_route);
        }
        wakeup = wakeups.next(std::future::pending::<()>(), deadline).await;
    }
}

/// Logs that the route to the leader has changed. `route` is the leader and the node that relays
/// for it, or `None` if the route is direct again.
fn log_leader_route(shared: &Shared, route: Option<(NodeId, NodeId)>) {
    let Some((node, helper)) = route else {
        let text = "this node no longer uses a relay to reach the leader";
        info!("{text}");
        return shared.ring.note("detour-ended", None, text.to_owned());
    };
    let leader = shared.name_of(node);
    let helper = shared.name_of(helper);
    let text = format!(
        "this node reaches the leader {leader} only through {helper}; check the network between \
         this node and {leader}"
    );
    warn!("{text}");
    shared.ring.note("detour", Some(node), text);
}

fn election_timeout(config: &Config) -> Duration {
    Duration::from_millis(config.election.timeout_ms)
}
