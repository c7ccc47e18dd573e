//! Waits until a cluster or a process that was just started is ready.

use std::time::Duration;

use paxosd_config::{Config, Env};
use paxosd_http::{Address, HttpClient};
use paxosd_survey::{Cluster, Kind, health_problem};
use tokio::time::{Instant, sleep};

use super::child::Child;
use super::process::Process;
use crate::connect::dev::control::Reply;
use crate::connect::dev::folder::DevFolder;
use crate::services::survey::survey_all_nodes;

/// How often a starting cluster is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long to wait for the last nodes once the cluster serves.
const WAIT_FOR_LAST_NODES_MAX: Duration = Duration::from_secs(1);

/// How long a cluster may take to serve. After that its state is shown as it is.
const CLUSTER_START_TIMEOUT: Duration = Duration::from_secs(20);

/// How long one node may take to become healthy after its start.
const NODE_START_TIMEOUT: Duration = Duration::from_secs(5);

/// The problems that a status check normally finds just after a node's start, until the node is
/// connected and a leader is elected.
const FINDINGS_WHILE_REJOINING: [Kind; 4] =
    [Kind::NoLeader, Kind::CutOff, Kind::ClientCutOff, Kind::Detour];

/// Waits until the cluster serves and `started` nodes are healthy, or until the timeout. Returns
/// the last status of the cluster that was seen.
pub(super) async fn wait_until_serving(
    client: &HttpClient,
    config: &Config,
    started: usize,
) -> Cluster {
    let deadline = Instant::now() + CLUSTER_START_TIMEOUT;
    let mut wait_until = deadline;
    loop {
        // All nodes of a local cluster are at 127.0.0.1, whatever the environment says.
        let survey = survey_all_nodes(client, config, &Env::new()).await;
        let now = Instant::now();
        if survey.serves() {
            wait_until = wait_until.min(now + WAIT_FOR_LAST_NODES_MAX);
        }
        if now >= wait_until || (survey.serves() && survey.healthy() >= started) {
            return survey;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until all nodes of `process` are healthy, its `child` exits, or `NODE_START_TIMEOUT`
/// passes. Returns the reply to the start command.
pub(super) async fn wait_until_healthy(
    client: &HttpClient,
    process: &Process,
    child: &Child,
    folder: &DevFolder,
) -> Reply {
    let healthy = async {
        for node in &process.nodes {
            let monitor = Address::new(&node.host, node.monitor_port);
            let is_healthy = async || {
                let reply = client.get(&monitor, "/health", NODE_START_TIMEOUT).await;
                reply.is_ok_and(|reply| health_problem(&reply).is_none())
            };
            while !is_healthy().await {
                sleep(POLL_INTERVAL).await;
            }
        }
    };
    let label = format!("{} (pid {})", child.name, child.pid);
    tokio::select! {
        () = healthy => Reply::done(format!("{label} is running")),
        _ = child.wait_for_exit() => {
            let mut text = format!("{label} ended right after the start");
            for line in folder.log_tail(&child.name, child.log_start_offset) {
                text = format!("{text}\n    {line}");
            }
            Reply::refused(text)
        }
        () = sleep(NODE_START_TIMEOUT) => {
            Reply::done(format!("{label} is running, but not ready yet"))
        }
    }
}

/// Waits until the running nodes are connected and have a leader. After a loss of the quorum,
/// client nodes reject writes at once until the next election. Without this wait, a script's first
/// write after `paxosd dev start` would fail.
pub(super) async fn wait_until_rejoined(client: &HttpClient, config: &Config) {
    loop {
        let findings = survey_all_nodes(client, config, &Env::new()).await.findings;
        if !findings
            .iter()
            .any(|found| FINDINGS_WHILE_REJOINING.iter().any(|kind| kind.word() == found.kind))
        {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}
