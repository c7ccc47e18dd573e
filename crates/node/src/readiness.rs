//! Finds out whether a client node can serve keys, and tells those who wait for it as for etcd.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::machines::ServiceRefusal;
use paxosd_core::types::Role;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::acceptor::AcceptorState;
use super::client::{Feed, KvClient, NOT_CAUGHT_UP};
use super::learner::Call;
use super::neighbours::Neighbours;
use super::{Roles, Shared};

/// How long the read of a probe may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between two probes at the start.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a machine of a second cluster is not healthy.
pub const SECOND_CLUSTER: &str = ServiceRefusal::SecondCluster.reason();

/// Why a node that works by itself is no help to the cluster.
const NOT_REACHED: &str = "no leader reaches this node directly; check its address and the network";

/// How long old keys stay hidden after a start without a quorum.
const FIRST_READ_MAX: Duration = Duration::from_secs(30);

/// Members call a missing one again within a few seconds.
const CALLED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub struct QuorumProbe {
    shared: Arc<Shared>,
    kv: KvClient,
}

impl QuorumProbe {
    /// `None` unless this is a client node with `etcd.quorum_health`.
    pub fn of(shared: &Arc<Shared>, roles: &Roles) -> Option<Self> {
        let is_wanted = shared.config().etcd.quorum_health && shared.me.role == Role::Client;
        let gateway = roles.gateway.clone().filter(|_| is_wanted)?;
        let kv = KvClient::new(shared.clone(), gateway, Feed::default());
        Some(Self { shared: shared.clone(), kv })
    }

    /// Why the machine is no part of a working quorum. Whoever waits for its health may stop the
    /// next machine then, so it is not enough that the others serve its reads.
    pub async fn fault(&self) -> Option<&'static str> {
        let shared = &self.shared;
        let can_read = shared.leader().is_some()
            && !shared.is_cut_off()
            && matches!(timeout(TIMEOUT, self.kv.revision(true, TIMEOUT)).await, Ok(Ok(_)));
        if can_read {
            voter_fault(shared)
        } else {
            Some("this node reaches no leader with a quorum")
        }
    }
}

/// Why this node could not stand in for another one. Heartbeats show that the leader reaches it. A
/// detour does not count, because it may lead through the machine that stops next.
pub fn voter_fault(shared: &Shared) -> Option<&'static str> {
    let is_direct = |leader| shared.peers.leader_by_detour() != Some(leader);
    let is_reached = shared.leader_node().is_some_and(is_direct) && !shared.is_cut_off();
    machine_fault(shared).or((!is_reached).then_some(NOT_REACHED))
}

/// The same, but it gives an election some time.
pub async fn lasting_voter_fault(shared: &Shared) -> Option<&'static str> {
    let reached = async {
        while voter_fault(shared) == Some(NOT_REACHED) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(TIMEOUT, reached).await.map_or(Some(NOT_REACHED), |()| machine_fault(shared))
}

/// Is cancelled when stale reads may be served. A member of etcd serves only once it has
/// joined, so its callers expect no value that was replaced while it was down.
pub fn first_read(shared: &Shared) -> CancellationToken {
    let done = CancellationToken::new();
    let ends = done.clone().drop_guard();
    if shared.config().is_from_flags() {
        let neighbours = shared.neighbours.clone();
        let read = timeout(FIRST_READ_MAX, async move {
            let _ends = ends;
            while !matches!(timeout(TIMEOUT, read_here(&neighbours)).await, Ok(Some(()))) {
                sleep(POLL_INTERVAL).await;
            }
        });
        let read = shared.closing.clone().run_until_cancelled_owned(read);
        shared.tracker.spawn(read);
    }
    done
}

/// A linearizable read at the learner of this process, which serves the stale ones.
async fn read_here(neighbours: &Neighbours) -> Option<()> {
    let (_, learner) = neighbours.learner()?;
    learner.ask(|reply| Call::Keys(true, reply)).await?.ok().map(drop)
}

/// Why the machine of this node could not stand in for another one.
fn machine_fault(shared: &Shared) -> Option<&'static str> {
    let neighbours = &shared.neighbours;
    let state = neighbours.acceptor.get().map(|(acceptor, _)| acceptor.status().state);
    if shared.config().machines.is_empty() || neighbours.count() == 1 {
        None
    } else if is_second_cluster(shared) {
        Some(SECOND_CLUSTER)
    } else if !matches!(state, Some(AcceptorState::Voting(_))) {
        Some(
            "this machine does not vote; `paxosd why` says what to do. With etcd's flags, set \
             `initial-cluster-state` to `existing` if the machine has lost its data",
        )
    } else if neighbours.learner().is_none_or(|(_, learner)| !learner.has_caught_up()) {
        Some(NOT_CAUGHT_UP)
    } else {
        None
    }
}

/// Whether this machine has formed a cluster alone, while the cluster that it belongs to runs. That
/// happens to the first member of a grown cluster if it loses its disk, and keeps its flags. Calls
/// that prove nothing count here too, so only its health may depend on this.
pub fn is_second_cluster(shared: &Shared) -> bool {
    let life = shared.life.get();
    life.refusal() == Some(ServiceRefusal::SecondCluster)
        || life.may_be_second_cluster() && shared.neighbours.is_wanted_by_namesake(CALLED_WITHIN)
}

/// When the probe first passes, logs the line that scripts wait for, and tells systemd.
pub fn announce(shared: &Arc<Shared>, roles: &Roles) {
    let Some(probe) = QuorumProbe::of(shared, roles) else { return };
    let announced = shared.closing.clone().run_until_cancelled_owned(async move {
        while probe.fault().await.is_some() {
            sleep(POLL_INTERVAL).await;
        }
        info!("ready to serve client requests");
        if let Some(Err(error)) = std::env::var_os("NOTIFY_SOCKET").map(|it| notify(&it)) {
            warn!(%error, "cannot tell systemd that this node is ready");
        }
    });
    shared.tracker.spawn(async { announced.await.unwrap_or(()) });
}

/// Sends what a unit with `Type=notify` waits for.
fn notify(socket: &OsStr) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let from = UnixDatagram::unbound()?;
    from.set_nonblocking(true)?;
    from.send_to_addr(b"READY=1", &address).map(drop)
}
