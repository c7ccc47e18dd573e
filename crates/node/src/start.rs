//! Starts and stops one node, without its ports: its roles, gossip and links.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use paxosd_config::{Config, MachineConfig, NodeConfig};
use paxosd_core::paxos::codec::frame;
use paxosd_core::types::{FormatVersion, Incarnation};
use paxosd_http::link::{
    Identity, InboundConfig, InboundLinks, LinkEvent, Links, LinksConfig, Listed, NodeNames,
};
use paxosd_http::{Address, ClientLimits, ClusterId, HttpClient, SharedPorts};
use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tokio::sync::{Barrier, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, Span, info};

use super::access::{self, Access};
use super::clock::Clock;
use super::disk::Disk;
use super::gossip::{GossipHandle, Prepared};
use super::inbox::{Inboxes, watch_links};
use super::limits::Ports;
use super::metrics::Metrics;
use super::names::KnownNames;
use super::neighbours::Neighbours;
use super::own_host::local_address_of_own_peer_port;
use super::peers::learners::ReadTimes;
use super::peers::relay::{self, Relay};
use super::peers::{Directory, Peers};
use super::proposer::{self};
use super::ring::Ring;
use super::roles::start_roles;
use super::tasks::Tasks;
use super::{Failure, Roles, Shared, gossip, machines, member_table, proofs};

/// How long each step of stopping a node may take.
const STOP_STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that has read its credentials, and has not opened its directory yet.
#[derive(Debug)]
pub struct PreparedNode {
    /// The state that all tasks of the node share.
    pub shared: Arc<Shared>,
    /// The gossip service, which is not running yet, and the handle to it.
    gossip: (Prepared, GossipHandle),
    /// The settings for accepting links from other nodes.
    inbound: InboundConfig,
    /// Both ends of the channel that reports changes of the links, such as a link coming up.
    link_events: (mpsc::Sender<LinkEvent>, mpsc::Receiver<LinkEvent>),
}

/// A node whose tasks run.
#[derive(Debug)]
pub struct RunningNode {
    /// The state that all tasks of the node share.
    pub shared: Arc<Shared>,
    /// The handles to the tasks of the node's roles.
    pub roles: Roles,
    /// The handle to the gossip task.
    pub gossip: GossipHandle,
    /// Accepts the links of other nodes.
    pub inbound: Arc<InboundLinks<Arc<Inboxes>>>,
    /// The tasks that serve the node's ports.
    pub serving: TaskTracker,
    /// The tracing span that the node's log lines carry.
    pub span: Span,
    /// The task that forwards link events to the roles.
    link_event_task: JoinHandle<()>,
}

impl PreparedNode {
    /// Prepares the node `me` for its start. `incarnation` identifies this run of the process, so
    /// all nodes of the process get the same value.
    ///
    /// # Errors
    /// When the credentials of the node cannot be read.
    pub fn new(
        config: &Config,
        me: NodeConfig,
        incarnation: Incarnation,
        neighbours: Arc<Neighbours>,
        failed: Failure,
    ) -> anyhow::Result<Self> {
        member_table::check_not_newer(config, &me)?;
        let (member_table, life) = neighbours.shared_machine_state(config, &me);
        let in_file = config.node(me.id).cloned();
        let config = member_table::applied(config, member_table.borrow().as_ref());
        // If the cluster's table of machines describes this node differently from the configuration
        // file, use the table's version.
        let me = config
            .node(me.id)
            .filter(|node| Some(*node) != in_file.as_ref())
            .cloned()
            .unwrap_or(me);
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
        let current_config = watch::Sender::new(config.clone());
        let known_names = KnownNames::default();
        let names =
            node_name_lookup(known_names.clone(), current_config.subscribe(), directory.clone());
        let shared_ports = shared_port_lookup(current_config.subscribe(), me.host.clone());
        let listed = listed_node_lookup(current_config.subscribe()).through(shared_ports.clone());
        let listed = listed.admitting(prepared.admitted());
        let number = config.machine_of(&me.name).map(MachineConfig::number);
        let listed = listed.on_machine(number, member_table.subscribe());
        let listed = listed.sharing(neighbours.trunks.clone(), access.guards());
        let listed = listed.verifying(neighbours.verifier.proofs.clone());
        let bearer = neighbours.verifier.bearer_of(me.id, &access);
        let identity = link_identity(&config, &me, incarnation);
        let links = Arc::new(Links::new(
            LinksConfig {
                me: identity.clone(),
                bearer: bearer.clone(),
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
            http: http_client(current_config.subscribe(), me.clone(), &access)
                .showing(bearer)
                .through(shared_ports)
                .strictly_within(cluster.clone()),
            access,
            cluster,
            current_config,
            me,
            neighbours,
            clock,
            closing: CancellationToken::new(),
            stop,
            tracker,
            failed,
            activity: super::activity::Activity::new(std::time::Instant::now()),
            disk: Disk::default(),
            ports: Ports::default(),
            join_marker: OnceLock::new(),
            responses: Mutex::default(),
            restore_notes: OnceLock::new(),
            rejected_listing_without_me: watch::Sender::new(None),
            config_refusal: watch::Sender::new(None),
            accepted_file: AtomicU64::new(0),
            controller_report: watch::Sender::new(None),
            other_cluster_name: Mutex::default(),
            read_times: ReadTimes::default(),
            member_table,
            life,
            names: known_names,
            own_inboxes: OnceLock::new(),
            leader: watch::Sender::new(None),
            cut_off: watch::Sender::default(),
            terms: watch::Sender::default(),
            epoch: watch::Sender::new(None),
            rng: Mutex::new(rng),
        });
        shared.ring.name_nodes(&shared.config());
        let tls = shared.access.tls();
        let frame_bytes_max = config.limits.frame_bytes_max;
        let inbound = InboundConfig { me: identity, names, listed, tls, frame_bytes_max };
        Ok(Self { shared, gossip: (prepared, gossip), inbound, link_events: (link_events, events) })
    }

    /// Reads the node's directory, and starts its tasks.
    ///
    /// # Errors
    /// When the directory cannot be opened.
    pub async fn start(self) -> anyhow::Result<RunningNode> {
        let Self {
            shared,
            gossip: (prepared, gossip),
            inbound,
            link_events: (link_events, events),
        } = self;
        // Starting the roles replays their entire log. Do that on another thread, so that signals
        // are still handled.
        let starting = shared.clone();
        let starting = shared.tracker.spawn_blocking(move || {
            proofs::load(&starting);
            // The roles create the data directory.
            start_roles(&starting).inspect(|_| proofs::load_command_proof(&starting))
        });
        let (roles, inboxes) = starting.await.context("start the roles")??;
        let inboxes = Arc::new(inboxes);
        let watcher = watch_links(shared.clone(), inboxes.clone(), events).in_current_span();
        let watcher = tokio::spawn(watcher);
        let inbound = InboundLinks::with_twins(
            inbound,
            shared.links.twins().clone(),
            inboxes.clone(),
            link_events.clone(),
            shared.stop.clone(),
            (*shared.tracker).clone(),
        );
        shared.neighbours.start(shared.me.id, inboxes, link_events).await;
        relay::start(&shared);
        proofs::start(&shared);
        access::start(&shared, prepared.admitted());
        super::client::start_fetching_user_table(&shared);
        super::client::start_following_removals(&shared, &roles);
        gossip::start(&shared, prepared);
        gossip::start_publishing(&shared, &roles, &gossip);
        proposer::file::start(&shared, &roles, &gossip);
        machines::start(&shared);
        super::archive_reports::start(&shared, &gossip);
        super::capacity::start(&shared, &roles);
        super::slowness::start(&shared);
        if roles.gateway.is_some() {
            super::activity::start(&shared);
        }
        let serving = TaskTracker::new();
        let span = Span::current();
        Ok(RunningNode { shared, roles, gossip, inbound, serving, span, link_event_task: watcher })
    }
}

impl RunningNode {
    /// Hands over leadership, lets running requests finish, and then stops all tasks.
    ///
    /// The nodes of a process wait for each other at the barrier `together` after each step: a
    /// leader that hands over still needs the acceptor in its process, and the last requests need
    /// the learner.
    pub async fn stop(self, together: Arc<Barrier>) {
        if let Some(proposer) = &self.roles.proposer {
            let drain = Duration::from_millis(self.shared.config().proposer.drain_ms);
            if timeout(drain + STOP_STEP_TIMEOUT, proposer.leave()).await.is_err() {
                info!("the proposer did not hand over leadership in time");
            }
        }
        together.wait().await;
        self.shared.closing.cancel();
        self.serving.close();
        if timeout(STOP_STEP_TIMEOUT, self.serving.wait()).await.is_err() {
            info!("some requests did not finish in time");
        }
        together.wait().await;
        self.shared.stop.cancel();
        self.shared.tracker.close();
        if timeout(STOP_STEP_TIMEOUT, self.shared.tracker.wait()).await.is_err() {
            info!("some tasks did not end in time");
        }
        // A link that is stopping waits until its last events are received. So stop the task that
        // receives link events only after the links have stopped.
        self.link_event_task.abort();
        if self.link_event_task.await.is_err_and(|error| error.is_panic()) {
            info!("the watcher of links had panicked");
        }
    }
}

/// Returns the identity that `me` presents to other nodes when a link opens.
fn link_identity(config: &Config, me: &NodeConfig, incarnation: Incarnation) -> Identity {
    Identity {
        cluster: config.cluster.name.clone(),
        node: me.id,
        role: me.role,
        incarnation,
        version: u32::from(frame::FORMAT_VERSION),
        format: FormatVersion::NEWEST,
    }
}

/// Returns a lookup for the display names of all nodes.
fn node_name_lookup(
    names: KnownNames,
    current: watch::Receiver<Arc<Config>>,
    known: watch::Receiver<Directory>,
) -> NodeNames {
    NodeNames::new(move |node| names.display_name(&current.borrow(), &known.borrow(), node))
}

/// Returns a function that lists the nodes in the current configuration. Each node comes with the
/// name that its certificate must contain.
fn listed_node_lookup(current: watch::Receiver<Arc<Config>>) -> Listed {
    Listed::new(move || {
        let config = current.borrow();
        let by_host = config.knows_machines_by_host();
        let name = |node: &NodeConfig| if by_host { node.host.clone() } else { node.name.clone() };
        config.nodes.iter().map(|node| (node.id, name(node))).collect()
    })
}

/// Returns a function that maps a node's address to the port and path prefix to dial, for machines
/// whose nodes share one peer port. The function uses the current configuration, as seen from
/// `own_host`.
fn shared_port_lookup(current: watch::Receiver<Arc<Config>>, own_host: String) -> SharedPorts {
    SharedPorts::new(move |address| {
        let endpoint = current.borrow().peer_entrance(&own_host, &address.host, address.port)?;
        Some((endpoint.port, endpoint.prefix))
    })
}

/// Creates the HTTP client with which `me` calls other nodes. It reaches the nodes of its own
/// machine without DNS.
pub(super) fn http_client(
    current: watch::Receiver<Arc<Config>>,
    me: NodeConfig,
    access: &Access,
) -> HttpClient {
    let limits = client_limits(&current.borrow());
    let alias =
        move |address: &Address| local_address_of_own_peer_port(&current.borrow(), &me, address);
    HttpClient::with_alias(&limits, access.tls(), Arc::new(alias))
}

/// A random generator with a seed from the operating system.
#[must_use]
pub fn rng() -> ChaCha20Rng {
    let mut seed = [0; 32];
    for half in seed.chunks_mut(16) {
        half.copy_from_slice(uuid::Uuid::new_v4().as_bytes());
    }
    ChaCha20Rng::from_seed(seed)
}

/// The limits of the HTTP client with which a node calls the others.
#[must_use]
pub fn client_limits(config: &Config) -> ClientLimits {
    ClientLimits {
        connect_timeout: Duration::from_secs(1),
        idle_timeout: Duration::from_secs(20),
        idle_per_node_max: 256,
        answer_bytes_max: config.limits.frame_bytes_max,
    }
}
