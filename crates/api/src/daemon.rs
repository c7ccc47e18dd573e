//! Runs the nodes of a process, and serves their API. Only this file knows both.

use std::sync::Arc;

use anyhow::Context as _;
use rand_chacha::rand_core::Rng as _;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Barrier, mpsc};
use tokio::task::JoinSet;
use tracing::{Instrument as _, Span, error_span, info};

use crate::api::{self, App, OtherRoles};
use crate::config::{Config, MachineConfig, NodeConfig, Origin};
use crate::node::client::Feed;
use crate::node::neighbours::Neighbours;
use crate::node::reload::{self, Reloads};
use crate::node::start::{PreparedNode, RunningNode, rng};
use crate::node::telemetry::LogControl;
use crate::node::{Failure, readiness};
use crate::types::Incarnation;

/// Runs `nodes` of the cluster `config` until SIGTERM or SIGINT. Meanwhile, each applies changes of
/// the configuration file, which it finds with its `Origin`.
///
/// # Errors
/// When a node cannot start, or its disk fails. That ends all of them.
pub async fn run(
    config: Config,
    nodes: Vec<(NodeConfig, Origin)>,
    log: LogControl,
) -> anyhow::Result<()> {
    // From here on, SIGHUP does not end the process.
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
    // One for all its nodes, so that each can tell its neighbours from their twins.
    let incarnation = Incarnation(rng().next_u64() | 1);
    let (mut starting, other_roles) = (Vec::new(), OtherRoles::default());
    for (me, origin) in nodes {
        let reloads = Reloads { origin, log: log.clone(), hangup: hangup()? };
        let is_alone = neighbours.count() == 1;
        let span = if is_alone { Span::none() } else { error_span!("node", name = %me.name) };
        let node = (!is_alone).then(|| me.name.clone());
        let failed = Failure { to: failed.clone(), node };
        let (config, neighbours) = (config.clone(), neighbours.clone());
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
        started = all(starting) => started?,
        // A long log may still be replaying. What is on disk stays as it is.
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
            info!(why, "stopping");
            let together = Arc::new(Barrier::new(neighbours.count()));
            let stopping = started.into_iter().map(|node| {
                let span = node.span.clone();
                node.stop(together.clone()).instrument(span)
            });
            stopping.collect::<JoinSet<_>>().join_all().await;
            info!("stopped");
            Ok(())
        }
        // A failed disk allows no orderly shutdown. The process ends, and the next start replays
        // what is on disk.
        Err(error) => Err(error),
    }
}

/// Starts nodes at the same time. The first error ends it.
async fn all(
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
    // First, so that a port that is taken is reported before a long log is read.
    let listeners = api::bind(&prepared.shared).await?;
    let node = prepared.start().await?;
    let RunningNode { shared, roles, gossip, inbound, serving, .. } = &node;
    let app = App {
        shared: shared.clone(),
        roles: roles.clone(),
        gossip: gossip.clone(),
        inbound: inbound.clone(),
        live: api::admin::start_surveys(shared, gossip),
        feed: Feed::default(),
    };
    api::start(app, listeners, other_roles, serving)?;
    let (config, me) = (shared.config(), &shared.me);
    let (api, monitor) = (config.api_entrance(me).port, config.monitor_entrance(me).port);
    let peer = config.machine_of(&me.name).and_then(MachineConfig::open_peer_port);
    if let Some(machine) = config.machine_of(&me.name).filter(|_| config.callers.separate) {
        let callers = config.client_urls(machine).first().map(ToString::to_string);
        info!(node = %me.name, role = %me.role, callers, peer, "serving");
    } else {
        info!(node = %me.name, role = %me.role, api, monitor, peer, "serving");
    }
    readiness::announce(shared, roles);
    reload::start(shared, reloads);
    Ok(node)
}
