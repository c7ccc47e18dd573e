//! Runs the nodes of a process, and serves their API.

use std::sync::Arc;
use std::thread;

use anyhow::Context as _;
use paxosd_config::{Config, MachineConfig, NodeConfig, Origin};
use paxosd_core::types::Incarnation;
use paxosd_node::client::Feed;
use paxosd_node::neighbours::Neighbours;
use paxosd_node::reload::{self, Reloads};
use paxosd_node::start::{PreparedNode, RunningNode, rng};
use paxosd_node::telemetry::LogControl;
use paxosd_node::{Failure, HugePages, lone_machine, readiness};
use rand_chacha::rand_core::Rng as _;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Barrier, mpsc};
use tokio::task::JoinSet;
use tracing::{Instrument as _, Span, error_span, info};

use crate::{App, OtherRoles};

/// The log target of this module. It keeps the name from earlier releases, which `RUST_LOG` uses.
const LOG_TARGET: &str = "paxosd::daemon";

/// Starts a runtime, and blocks on [`run`] in it.
///
/// Async code is compiled in the crate that polls it. This function keeps the daemon's code out of
/// the command line's crate, which is not optimized for speed.
///
/// # Errors
/// When the runtime cannot start, or [`run`] fails.
pub fn run_blocking(
    config: Config,
    nodes: Vec<(NodeConfig, Origin)>,
    log: LogControl,
    huge_pages: HugePages,
) -> anyhow::Result<()> {
    crate::files::raise_limit();
    let runtime = build_runtime(&config).context("start the runtime")?;
    runtime.spawn(huge_pages.allow_when_useful());
    let outcome = runtime.block_on(run(config, nodes, log));
    // A read that hangs on a broken disk must not keep the process alive.
    runtime.shutdown_background();
    outcome
}

/// Runs `nodes` of the cluster `config` until SIGTERM or SIGINT. Each node follows changes of the
/// configuration file, which it finds through its `Origin`.
///
/// # Errors
/// When a node cannot start, or its disk fails. This stops all nodes of the process. They also
/// stop if they have started with a wrong file, and can follow its correction only by a new start.
pub async fn run(
    config: Config,
    nodes: Vec<(NodeConfig, Origin)>,
    log: LogControl,
) -> anyhow::Result<()> {
    // Once a handler is installed, SIGHUP no longer terminates the process.
    let hangup = || signal(SignalKind::hangup()).context("watch for SIGHUP");
    let mut terminate = signal(SignalKind::terminate()).context("watch for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for SIGINT")?;
    // Without a handler, this signal would kill the process when a file reaches a size limit. With
    // one, the write fails as on a full disk, and the error names the file.
    let _too_large =
        signal(SignalKind::from_raw(Signal::XFSZ.as_raw())).context("watch for SIGXFSZ")?;
    let (failed, mut failures) = mpsc::channel(1);
    let log = Arc::new(log);
    let neighbours = Arc::new(Neighbours::new(nodes.iter().map(|(me, _)| me.id).collect()));
    // Generate the incarnation, a random id of this run of the process, which all its nodes share.
    // The id distinguishes them from the nodes of a second process that was started under the same
    // node names.
    let incarnation = Incarnation(rng().next_u64() | 1);
    let mut starting = Vec::new();
    let other_roles = OtherRoles::default();
    for (me, origin) in nodes {
        let reloads = Reloads { origin, log: log.clone(), hangup: hangup()? };
        let is_alone = neighbours.count() == 1;
        let span = if is_alone {
            Span::none()
        } else {
            error_span!(target: LOG_TARGET, "node", name = %me.name)
        };
        let node = (!is_alone).then(|| me.name.clone());
        let failed = Failure { to: failed.clone(), node };
        let config = config.clone();
        let neighbours = neighbours.clone();
        let other_roles = other_roles.clone();
        let node = async move {
            let prepared = PreparedNode::new(&config, me, incarnation, neighbours, failed.clone());
            let started = async { start(prepared?, reloads, &other_roles).await };
            started.await.map_err(|error| failed.named(error))
        };
        starting.push(node.instrument(span));
    }
    drop(other_roles);
    let started = tokio::select! {
        started = start_all(starting) => started?,
        // A node may still be replaying a long log. Exiting now is safe, and leaves the disk as it
        // is.
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    let outcome = tokio::select! {
        _ = terminate.recv() => Ok("SIGTERM"),
        _ = interrupt.recv() => Ok("SIGINT"),
        Some(error) = failures.recv() => Err(error),
    };
    match outcome {
        Ok(why) => {
            info!(target: LOG_TARGET, why, "stopping");
            let barrier = Arc::new(Barrier::new(neighbours.count()));
            let stopping = started.into_iter().map(|node| {
                let span = node.span.clone();
                node.stop(barrier.clone()).instrument(span)
            });
            stopping.collect::<JoinSet<_>>().join_all().await;
            info!(target: LOG_TARGET, "stopped");
            Ok(())
        }
        // A failed disk allows no orderly shutdown. The process ends, and the next start replays
        // what is on disk.
        Err(error) => Err(error),
    }
}

/// Builds the runtime. With one thread, it is tokio's current-thread runtime, which runs tasks in
/// the order in which they were woken. A role then handles all newly arrived input as one batch.
fn build_runtime(config: &Config) -> std::io::Result<tokio::runtime::Runtime> {
    let threads = config.limits.threads.and_then(|threads| threads.try_into().ok());
    match threads.unwrap_or_else(default_worker_threads) {
        1 => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        workers => {
            tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build()
        }
    }
}

/// Returns the default of `limits.threads`: half of the processors that this process may use.
/// Waking a second thread costs more than handling one message, and the machine also runs other
/// nodes and the kernel's share of the work.
fn default_worker_threads() -> usize {
    const DEFAULT_WORKER_THREADS_MAX: usize = 8;
    let processors = thread::available_parallelism().map_or(1, usize::from);
    (processors / 2).clamp(1, DEFAULT_WORKER_THREADS_MAX)
}

/// Starts the nodes concurrently. The first error aborts the others.
async fn start_all(
    starting: Vec<impl Future<Output = anyhow::Result<RunningNode>> + Send + 'static>,
) -> anyhow::Result<Vec<RunningNode>> {
    let mut starting: JoinSet<_> = starting.into_iter().collect();
    let mut started = Vec::new();
    while let Some(node) = starting.join_next().await {
        started.push(node.context("start a node")??);
    }
    Ok(started)
}

/// Starts one node, and serves its ports.
async fn start(
    prepared: PreparedNode,
    reloads: Reloads,
    other_roles: &OtherRoles,
) -> anyhow::Result<RunningNode> {
    // Bind first, so that a port in use is reported before a long log is replayed.
    let listeners = crate::bind(&prepared.shared).await?;
    let node = prepared.start().await?;
    let RunningNode { shared, roles, gossip, inbound, serving, .. } = &node;
    let app = App {
        shared: shared.clone(),
        roles: roles.clone(),
        gossip: gossip.clone(),
        inbound: inbound.clone(),
        live: crate::admin::start_surveys(shared, gossip),
        feed: Feed::default(),
    };
    crate::start(app, listeners, other_roles, serving)?;
    let config = shared.config();
    let me = &shared.me;
    let api = config.api_entrance(me).port;
    let monitor = config.monitor_entrance(me).port;
    let peer = config.machine_of(&me.name).and_then(MachineConfig::open_peer_port);
    if let Some(machine) = config.machine_of(&me.name).filter(|_| config.callers.separate) {
        let callers = config.client_urls(machine).first().map(ToString::to_string);
        info!(target: LOG_TARGET, node = %me.name, role = %me.role, callers, peer, "serving");
    } else {
        info!(target: LOG_TARGET, node = %me.name, role = %me.role, api, monitor, peer, "serving");
    }
    lone_machine::start(shared);
    readiness::announce(shared, roles);
    reload::start(shared, gossip, reloads);
    Ok(node)
}
