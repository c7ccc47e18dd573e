//! Checks whether a client node can serve keys, and announces its readiness as etcd does.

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

/// The timeout for the linearizable read that a health check performs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between two checks while the node waits to become ready.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The health check's message for a machine that has formed a second cluster by mistake.
pub const SECOND_CLUSTER: &str = ServiceRefusal::SecondCluster.reason();

/// The health check's message for a running node that the leader does not reach directly.
const NO_DIRECT_LEADER_FAULT: &str =
    "no leader reaches this node directly; check its address and the network";

/// A node that was started with etcd's flags holds back stale reads until one linearizable read
/// succeeds, but for at most this long.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// When another cluster with the same name contacts this machine, the machine suspects that it has
/// formed a second cluster by mistake. The suspicion expires after this time. The other cluster's
/// members retry within a few seconds, which renews the suspicion while they run.
const SECOND_CLUSTER_SUSPICION_TIME: Duration = Duration::from_secs(15);

/// A health check that passes only if this machine is part of a working quorum.
#[derive(Debug)]
pub struct QuorumProbe {
    shared: Arc<Shared>,
    /// The client with which the health check performs its linearizable read.
    kv: KvClient,
}

impl QuorumProbe {
    /// Creates the health check. Returns `None` unless this is a client node with the setting
    /// `etcd.quorum_health`.
    pub fn of(shared: &Arc<Shared>, roles: &Roles) -> Option<Self> {
        let is_wanted = shared.config().etcd.quorum_health && shared.me.role == Role::Client;
        let gateway = roles.gateway.clone().filter(|_| is_wanted)?;
        let kv = KvClient::new(shared.clone(), gateway, Feed::default());
        Some(Self { shared: shared.clone(), kv })
    }

    /// Returns why this machine is not part of a working quorum, or `None` if it is healthy.
    ///
    /// A rolling restart stops the next machine as soon as this one is healthy. So a successful
    /// read is not enough, because the other machines could have served it.
    pub async fn fault(&self) -> Option<&'static str> {
        let shared = &self.shared;
        let can_read = shared.leader().is_some()
            && !shared.is_cut_off()
            && matches!(
                timeout(PROBE_TIMEOUT, self.kv.revision(true, PROBE_TIMEOUT)).await,
                Ok(Ok(_))
            );
        if can_read {
            voter_fault(shared)
        } else {
            Some("this node reaches no leader with a quorum")
        }
    }
}

/// Returns why the cluster could not rely on this node if another node stopped, or `None` if it
/// could.
///
/// The leader's heartbeats must reach this node directly. A relay is not enough, because it may run
/// on the machine that stops next.
pub fn voter_fault(shared: &Shared) -> Option<&'static str> {
    let is_direct = |leader| shared.peers.leader_by_detour() != Some(leader);
    let is_reached = shared.leader_node().is_some_and(is_direct) && !shared.is_cut_off();
    acceptor_or_learner_fault(shared).or((!is_reached).then_some(NO_DIRECT_LEADER_FAULT))
}

/// Like [`voter_fault`], but waits up to three seconds for a leader, so that an election in
/// progress is not reported as a fault.
pub async fn lasting_voter_fault(shared: &Shared) -> Option<&'static str> {
    let reached = async {
        while voter_fault(shared) == Some(NO_DIRECT_LEADER_FAULT) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(PROBE_TIMEOUT, reached)
        .await
        .map_or(Some(NO_DIRECT_LEADER_FAULT), |()| acceptor_or_learner_fault(shared))
}

/// Returns a token that is cancelled once stale reads may be served.
///
/// An etcd member serves only after it has joined its cluster, so its callers never see a value
/// that was overwritten while the member was down. A node that was started with etcd's flags
/// therefore waits for one linearizable read, for at most 30 s. For any other node, the token is
/// cancelled at once.
pub fn first_read(shared: &Shared) -> CancellationToken {
    let done = CancellationToken::new();
    let cancel_on_drop = done.clone().drop_guard();
    if shared.config().is_from_flags() {
        let neighbours = shared.neighbours.clone();
        let read = timeout(FIRST_READ_TIMEOUT, async move {
            let _cancel_on_drop = cancel_on_drop;
            while !matches!(
                timeout(PROBE_TIMEOUT, read_at_local_learner(&neighbours)).await,
                Ok(Some(()))
            ) {
                sleep(POLL_INTERVAL).await;
            }
        });
        let read = shared.closing.clone().run_until_cancelled_owned(read);
        shared.tracker.spawn(read);
    }
    done
}

/// Performs a linearizable read at this process's learner, which is the learner that serves stale
/// reads. Returns `None` if the read fails.
async fn read_at_local_learner(neighbours: &Neighbours) -> Option<()> {
    let (_, learner) = neighbours.learner()?;
    learner.ask(|reply| Call::Keys(true, reply)).await?.ok().map(drop)
}

/// Returns why the cluster could not rely on this machine's acceptor and learner if another machine
/// stopped, or `None` if it could.
fn acceptor_or_learner_fault(shared: &Shared) -> Option<&'static str> {
    let neighbours = &shared.neighbours;
    let state = neighbours.acceptor.get().map(|(acceptor, _)| acceptor.status().state);
    if shared.config().machines.is_empty() || neighbours.count() == 1 {
        None
    } else if is_second_cluster(shared) {
        Some(SECOND_CLUSTER)
    } else if let Some(why) = lone_machine_refusal(shared) {
        Some(why.reason())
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

/// Returns whether this machine has formed a new cluster by itself, although the cluster that it
/// belongs to is still running.
///
/// That can happen to the founding member after its cluster has grown. If that member loses its
/// disk and restarts with its original flags, it founds a cluster again. Unauthenticated requests
/// can also make the result true, so only the health check may depend on it.
pub fn is_second_cluster(shared: &Shared) -> bool {
    let life = shared.life.get();
    life.refusal() == Some(ServiceRefusal::SecondCluster)
        || life.may_be_second_cluster()
            && shared.neighbours.was_called_by_same_name_cluster(SECOND_CLUSTER_SUSPICION_TIME)
}

/// Returns why a machine that is alone refuses callers, unless that is because it has formed a
/// second cluster; see [`is_second_cluster`].
pub fn lone_machine_refusal(shared: &Shared) -> Option<ServiceRefusal> {
    shared.life.refusal().filter(|why| {
        matches!(why, ServiceRefusal::CheckingPeers | ServiceRefusal::PeerInOtherCluster)
    })
}

/// Starts a task that waits until this machine is first part of a working quorum. The task then
/// logs the readiness line that scripts for etcd wait for, and notifies systemd.
pub fn announce(shared: &Arc<Shared>, roles: &Roles) {
    let Some(probe) = QuorumProbe::of(shared, roles) else { return };
    let announced = shared.closing.clone().run_until_cancelled_owned(async move {
        while probe.fault().await.is_some() {
            sleep(POLL_INTERVAL).await;
        }
        info!("ready to serve client requests");
        notify_systemd("READY=1");
    });
    shared.tracker.spawn(async { announced.await.unwrap_or(()) });
}

/// Tells systemd the `state` of this process, if it runs in a unit with `Type=notify`.
pub fn notify_systemd(state: &str) {
    let sent = std::env::var_os("NOTIFY_SOCKET").map(|socket| send_to_systemd(&socket, state));
    if let Some(Err(error)) = sent {
        warn!(%error, "cannot send {state} to systemd");
    }
}

fn send_to_systemd(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let from = UnixDatagram::unbound()?;
    from.set_nonblocking(true)?;
    from.send_to_addr(state.as_bytes(), &address).map(drop)
}
