//! Starts and stops the nodes of a process: their roles, gossip, links and HTTP.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use rustix::process::Signal;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Barrier, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, Span, error_span, info};

use super::acceptor::{self, AcceptorHandle};
use super::access::{self, Access};
use super::clock::Clock;
use super::gateway::{self, Feed, GatewayHandle};
use super::inbox::{Inboxes, watch_links};
use super::learner::{self, LearnerHandle};
use super::metrics::Metrics;
use super::neighbours::Neighbours;
use super::peers::relay::{self, Relay};
use super::peers::{Directory, Peers};
use super::proposer::{self, ProposerHandle};
use super::reload::{self, Reloads};
use super::ring::Ring;
use super::shared::{Local, name_of};
use super::tasks::Tasks;
use super::telemetry::LogControl;
use super::{Failure, Shared, gossip, serve, survey};
use crate::config::{Config, NodeConfig, Origin};
use crate::http::link::{
    Identity, InboundConfig, InboundLinks, Links, LinksConfig, Listed, NodeNames,
};
use crate::http::{self, Address, BindError, ClientLimits, ClusterId, HttpClient};
use crate::paxos::codec::frame;
use crate::types::{FormatVersion, Incarnation, Role};

/// Inputs that may wait for a role.
const INPUTS_WAITING_MAX: usize = 4096;

/// How long each step of stopping a node may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The roles of this node. Those that it does not have are `None`.
#[derive(Debug, Clone, Default)]
pub struct Roles {
    /// Present in an acceptor.
    pub acceptor: Option<AcceptorHandle>,
    /// Present in a proposer.
    pub proposer: Option<ProposerHandle>,
    /// Present in a learner.
    pub learner: Option<LearnerHandle>,
    /// Present in a client and in a proposer.
    pub gateway: Option<GatewayHandle>,
}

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
    let mut starting = Vec::new();
    for (me, origin) in nodes {
        let reloads = Reloads { origin, log: log.clone(), hangup: hangup()? };
        let is_alone = neighbours.count() == 1;
        let span = if is_alone { Span::none() } else { error_span!("node", name = %me.name) };
        let node = (!is_alone).then(|| me.name.clone());
        let failed = Failure { to: failed.clone(), node };
        let node =
            start(config.clone(), me, incarnation, neighbours.clone(), failed.clone(), reloads);
        let node = async move { node.await.map_err(|error| failed.named(error)) };
        starting.push(node.instrument(span));
    }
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

struct RunningNode {
    shared: Arc<Shared>,
    roles: Roles,
    serving: TaskTracker,
    watcher: JoinHandle<()>,
    /// What its log lines carry.
    span: Span,
}

impl RunningNode {
    /// Hands over leadership, lets running requests finish, and then ends all tasks. The nodes of a
    /// process take these steps `together`: a leader that hands over still needs the acceptor
    /// beside it, and the last requests need the learner.
    async fn stop(self, together: Arc<Barrier>) {
        if let Some(proposer) = &self.roles.proposer {
            let drain = Duration::from_millis(self.shared.config().proposer.drain_ms);
            if timeout(drain + STOP_TIMEOUT, proposer.leave()).await.is_err() {
                info!("the proposer did not hand over leadership in time");
            }
        }
        together.wait().await;
        self.shared.closing.cancel();
        self.serving.close();
        if timeout(STOP_TIMEOUT, self.serving.wait()).await.is_err() {
            info!("some requests did not finish in time");
        }
        together.wait().await;
        self.shared.stop.cancel();
        self.shared.tracker.close();
        if timeout(STOP_TIMEOUT, self.shared.tracker.wait()).await.is_err() {
            info!("some tasks did not end in time");
        }
        // Links wait until their last events are received, so the receiver ends after them.
        self.watcher.abort();
        if self.watcher.await.is_err_and(|error| error.is_panic()) {
            info!("the watcher of links had panicked");
        }
    }
}

/// What `me` says about itself to other nodes.
fn identity(config: &Config, me: &NodeConfig, incarnation: Incarnation) -> Identity {
    Identity {
        cluster: config.cluster.name.clone(),
        node: me.id,
        role: me.role,
        incarnation,
        version: u32::from(frame::FORMAT_VERSION),
        format: FormatVersion::NEWEST,
    }
}

/// The names of all nodes, for people.
fn names(current: watch::Receiver<Arc<Config>>, known: watch::Receiver<Directory>) -> NodeNames {
    NodeNames::new(move |node| name_of(&current.borrow(), &known.borrow(), node))
}

/// The names of the nodes that the current configuration lists.
fn listed(current: watch::Receiver<Arc<Config>>) -> Listed {
    Listed::new(move || {
        current.borrow().nodes.iter().map(|node| (node.id, node.name.clone())).collect()
    })
}

/// A random generator with a seed from the operating system.
fn rng() -> ChaCha20Rng {
    let mut seed = [0; 32];
    for half in seed.chunks_mut(16) {
        half.copy_from_slice(uuid::Uuid::new_v4().as_bytes());
    }
    ChaCha20Rng::from_seed(seed)
}

async fn start(
    config: Config,
    me: NodeConfig,
    incarnation: Incarnation,
    neighbours: Arc<Neighbours>,
    failed: Failure,
    reloads: Reloads,
) -> anyhow::Result<RunningNode> {
    let clock = Clock::start();
    let mut rng = rng();
    let stop = CancellationToken::new();
    let tracker = Tasks::new();
    let (link_events, events) = mpsc::channel(256);
    let mut gossip_seed = [0; 32];
    rng.fill_bytes(&mut gossip_seed);
    let (prepared, gossip, directory) =
        gossip::prepare(&config, &me, clock, rng.next_u64(), gossip_seed)?;
    let access = Access::new(access::read(&config, Some(&me)).map_err(anyhow::Error::msg)?);
    let config = Arc::new(config);
    let settings = watch::Sender::new(config.clone());
    let names = names(settings.subscribe(), directory.clone());
    let listed = listed(settings.subscribe());
    let identity = identity(&config, &me, incarnation);
    let links = Arc::new(Links::new(
        LinksConfig {
            me: identity.clone(),
            bearer: access.bearer(),
            tls: access.tls(),
            listed: listed.clone(),
            names: names.clone(),
            queue_frames_max: config.limits.peer_queue_frames,
            frame_bytes_max: config.limits.frame_bytes_max,
            connect_timeout: Duration::from_secs(2),
            retry_min: Duration::from_millis(20),
            retry_max: Duration::from_millis(500),
            seed: rng.next_u64(),
        },
        link_events.clone(),
        &stop,
        (*tracker).clone(),
    ));
    let cluster = ClusterId::new(&config.cluster.name).with_twins(links.twins().clone());
    let shared = Arc::new(Shared {
        ring: Ring::new(clock, config.events.ring, config.events.slots_per_s_max),
        metrics: Metrics::new(&me),
        peers: Peers::new(me.id, links.clone(), neighbours.clone(), directory)
            .with_relay(Relay::new(&me, &config, clock)),
        links,
        http: HttpClient::with_tls(&client_limits(&config), access.tls())
            .showing(access.bearer())
            .strictly_within(cluster.clone()),
        access,
        cluster,
        settings,
        me,
        neighbours,
        clock,
        closing: CancellationToken::new(),
        stop,
        tracker,
        failed,
        local: OnceLock::new(),
        leader: watch::Sender::new(None),
        cut_off: watch::Sender::new(false),
        epoch: watch::Sender::new(None),
        rng: Mutex::new(rng),
    });
    shared.ring.name_nodes(&shared.config());
    let listeners = serve::bind(&shared).await?;
    // This reads the whole log. It runs on a thread of its own, so that signals are still handled.
    let starting = shared.clone();
    let starting = shared.tracker.spawn_blocking(move || start_roles(&starting));
    let (roles, inboxes) = starting.await.context("start the roles")??;
    let inboxes = Arc::new(inboxes);
    let watcher = watch_links(shared.clone(), inboxes.clone(), events).in_current_span();
    let watcher = tokio::spawn(watcher);
    let inbound = InboundLinks::with_twins(
        InboundConfig {
            me: identity,
            names,
            listed,
            tls: shared.access.tls(),
            frame_bytes_max: config.limits.frame_bytes_max,
        },
        shared.links.twins().clone(),
        inboxes.clone(),
        link_events.clone(),
        shared.stop.clone(),
        (*shared.tracker).clone(),
    );
    shared.neighbours.start(shared.me.id, inboxes, link_events).await;
    relay::start(&shared);
    access::start(&shared);
    gossip::start(&shared, prepared);
    gossip::start_publishing(&shared, &roles, &gossip);
    proposer::file::start(&shared, &roles, &gossip);
    let serving = TaskTracker::new();
    let live = survey::start(&shared, &gossip);
    let feed = Feed::default();
    let app =
        serve::App { shared: shared.clone(), roles: roles.clone(), gossip, inbound, live, feed };
    serve::start(app, listeners, &serving)?;
    let NodeConfig { name, role, api_port, monitor_port, .. } = &shared.me;
    info!(node = %name, %role, api = api_port, monitor = monitor_port, "serving");
    reload::start(&shared, reloads);
    Ok(RunningNode { shared, roles, serving, watcher, span: Span::current() })
}

pub(super) fn client_limits(config: &Config) -> ClientLimits {
    ClientLimits {
        connect_timeout: Duration::from_secs(1),
        idle_timeout: Duration::from_secs(20),
        idle_per_node_max: 256,
        answer_bytes_max: config.limits.frame_bytes_max,
    }
}

fn start_roles(shared: &Arc<Shared>) -> anyhow::Result<(Roles, Inboxes)> {
    let mut roles = Roles::default();
    let mut inboxes = Inboxes::of_node(shared);
    let inputs_max = match shared.neighbours.count() {
        1 => INPUTS_WAITING_MAX,
        // What a link would hold back waits here.
        _ => INPUTS_WAITING_MAX + shared.config().limits.peer_queue_frames,
    };
    match shared.me.role {
        Role::Acceptor => {
            let (witness, inbox) = mpsc::channel(inputs_max);
            let acceptor = acceptor::start(shared, inbox)?;
            inboxes.witness = Some(witness);
            inboxes.acceptor = Some(acceptor.inbox());
            roles.acceptor = Some(acceptor);
        }
        Role::Proposer => {
            let (sender, inbox) = mpsc::channel(inputs_max);
            proposer::start(shared, inbox);
            inboxes.proposer = Some(sender.clone());
            roles.proposer = Some(ProposerHandle(sender));
        }
        Role::Learner => {
            let (sender, inbox) = mpsc::channel(inputs_max);
            let learner = learner::start(shared, &sender, inbox)?;
            inboxes.learner = Some(sender);
            roles.learner = Some(learner);
        }
        Role::Client => {}
    }
    if matches!(shared.me.role, Role::Client | Role::Proposer) {
        let (sender, inbox) = mpsc::channel(inputs_max);
        gateway::start(shared, inbox);
        inboxes.gateway = Some(sender.clone());
        roles.gateway = Some(GatewayHandle(sender));
    }
    let local = Local { proposer: inboxes.proposer.clone(), gateway: inboxes.gateway.clone() };
    if shared.local.set(local).is_err() {
        unreachable!("the roles are started once");
    }
    Ok((roles, inboxes))
}

/// Listens on `port`, on the host that the configuration gives for this node.
pub(super) async fn listen(shared: &Shared, port: u16) -> Result<TcpListener, BindError> {
    match shared.config().listen_host(&shared.me) {
        Some(host) => http::bind(&Address::new(host, port)).await,
        None => http::bind_all(port).await,
    }
}
