//! Keeps a machine that is alone from serving beside another cluster that claims it.
//!
//! The core's [`Life`] makes the decisions. This module gives it the facts: what an earlier run has
//! stored, that the machine has listened for old members, and what the listed peers respond. The
//! calls of old members arrive in `machines::epochs`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::{Request, StatusCode};
use paxosd_config::{Config, MachineConfig};
use paxosd_core::paxos::machines::{Life, PeerCluster, SecondClusterCheck};
use paxosd_core::types::machines::PeerAddress;
use paxosd_core::types::{EpochDigest, Role};
use paxosd_http::{Address, ClusterId, HttpClient, epoch_of};
use paxosd_storage::member_table::has_data;
use paxosd_storage::second_cluster::SecondClusterMarkers;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use super::Shared;
use super::clock::sleep_until_next_second;
use super::machines::etcd_cluster_id;
use super::start::client_limits;

/// How much longer a machine listens if nodes of another cluster with its name have tried to
/// connect, but have not proved their membership yet. Their proof can wait for a member that hangs.
const LISTEN_TIME_AFTER_CONTACT: Duration = Duration::from_secs(5);

/// How long a listed peer may take to respond. Callers wait for the first round of requests.
const LISTED_PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// How often to check whether all nodes of the machine have started.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the state with which `machine` starts. Call this before its nodes create their
/// directories, so that an interrupted first start listens again. Blocks.
pub(super) fn life_at_start(config: &Config, machine: &MachineConfig) -> Life {
    let markers = SecondClusterMarkers::of(&config.data_dir, &machine.name);
    let check = if has_data(&config.data_dir, machine.number()) {
        markers.load()
    } else {
        let is_alone = config.acceptors().len() == 1;
        let check = SecondClusterCheck::without_data(is_alone, can_authenticate_old_peers(config));
        store_or_warn(&markers, check);
        check
    };
    Life::at_start(check, !config.listed_peers().is_empty())
}

/// Returns whether a machine that has lost its data would still recognize its old peers.
fn can_authenticate_old_peers(config: &Config) -> bool {
    let has_ca = !config.tls.ca_file.is_empty();
    let has_key = !config.api.node_key_file.is_empty();
    // `paxosd etcd` keeps its node key in the data directory, so the key is lost with the data. It
    // uses a key only without TLS, or to derive the CA of `--peer-auto-tls`.
    if config.is_from_flags() { has_ca && !has_key } else { has_ca || has_key }
}

/// On the client node of a machine, starts the task that runs the checks. Call this once the node
/// serves the machine's ports.
pub fn start(shared: &Arc<Shared>) {
    let config = shared.config();
    let machine = config.sharing_machine(&shared.me.name);
    let Some(machine) = machine.filter(|_| shared.me.role == Role::Client) else { return };
    let markers = SecondClusterMarkers::of(&config.data_dir, &machine.name);
    let node = shared.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("check for another cluster");
        let all = async {
            tokio::join!(store_each_change(&node, markers), listen(&node), ask_listed_peers(&node))
        };
        node.stop.run_until_cancelled(Box::pin(all)).await;
    });
}

/// Keeps the marker files in step with the check. After a failed write, retries once a second.
async fn store_each_change(shared: &Shared, markers: SecondClusterMarkers) -> Option<()> {
    loop {
        let check = shared.life.get().second_cluster_check();
        if check == SecondClusterCheck::Failed {
            warn!(
                "this machine refuses callers after a restart too. To rejoin the older cluster, \
                 run `paxosd why`. To keep the new one, stop the old members, delete {}, and \
                 restart this machine",
                markers.refusal.display()
            );
        }
        let files = markers.clone();
        let mut is_stored = spawn_blocking(move || store_or_warn(&files, check)).await.ok()?;
        while !is_stored && shared.life.get().second_cluster_check() == check {
            sleep_until_next_second().await;
            let files = markers.clone();
            is_stored = spawn_blocking(move || files.store(check).is_ok()).await.ok()?;
        }
        shared.life.wait_for(|life| life.second_cluster_check() != check).await;
    }
}

/// Stores `check`, and returns whether that has worked. Blocks.
fn store_or_warn(markers: &SecondClusterMarkers, check: SecondClusterCheck) -> bool {
    let warn = |error: &_| warn!(%error, "cannot store the check for a second cluster");
    markers.store(check).inspect_err(warn).is_ok()
}

/// Gives the members of an older cluster time to call, if the machine is listening for them.
async fn listen(shared: &Shared) {
    if shared.life.get().second_cluster_check() != SecondClusterCheck::Listening {
        return;
    }
    info!("this machine begins a new cluster, and first listens for members of an older one");
    wait_for_own_nodes(shared).await;
    sleep(SecondClusterCheck::LISTEN_TIME).await;
    if shared.neighbours.was_called_by_same_name_cluster(SecondClusterCheck::LISTEN_TIME) {
        sleep(LISTEN_TIME_AFTER_CONTACT).await;
    }
    shared.update_membership_state(|life, _| life.on_listened());
}

/// Asks the listed peers for their cluster once a second, for as long as the core wants to know.
async fn ask_listed_peers(shared: &Shared) {
    let peers = shared.config().listed_peers();
    if peers.is_empty() {
        return;
    }
    // The responses are compared with the epoch that the nodes read from their directories.
    wait_for_own_nodes(shared).await;
    while shared.life.get().asks_listed_peers() {
        let responses = join_all(peers.iter().map(|peer| ask_for_cluster(shared, peer))).await;
        let responses: Vec<_> = responses.into_iter().flatten().collect();
        let mut verdict = Ok(());
        shared.update_membership_state(|life, _| verdict = life.on_listed_peers(&responses));
        if let Err(error) = verdict {
            return shared.failed.fail(error.into());
        }
        sleep_until_next_second().await;
    }
}

/// Returns the cluster of the process at `peer`, or `None` if it is silent or has no cluster yet.
///
/// A node names its cluster in the headers of every response to a request that names a cluster,
/// even if it refuses the request. So the request needs no node key, and must not show one to an
/// unknown process.
async fn ask_for_cluster(shared: &Shared, peer: &PeerAddress) -> Option<PeerCluster> {
    let config = shared.config();
    let client = HttpClient::with_tls(&client_limits(&config), shared.access.tls());
    let to = Address::new(&peer.host, peer.port);
    let mut request = Request::default();
    ClusterId::new(&config.cluster.name).write(request.headers_mut());
    // Ask the acceptor, which knows its cluster even while there is no leader.
    let reply = client.exchange(&to, "/acceptor/livez", request, LISTED_PEER_TIMEOUT).await.ok()?;
    let id = if reply.status == StatusCode::NOT_FOUND {
        etcd_cluster_id(&client, &to).await?
    } else {
        epoch_of(&reply.headers)?
    };
    let founded = EpochDigest(u64::from_str_radix(&id, 16).ok()?);
    Some(PeerCluster { address: peer.clone(), founded })
}

/// Waits until all nodes of this machine that run in this process have read their directories.
async fn wait_for_own_nodes(shared: &Shared) {
    let config = shared.config();
    let line = config.machine_of(&shared.me.name).and_then(MachineConfig::line);
    for node in line.into_iter().flat_map(|line| line.nodes) {
        while shared.neighbours.has(node) && !shared.neighbours.is_up(node) {
            sleep(POLL_INTERVAL).await;
        }
    }
}
