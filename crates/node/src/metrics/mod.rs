//! The metrics that `/metrics` serves. Counters and histograms are updated when something happens,
//! and most gauges are set just before each scrape.

mod archive;
mod brief;
mod capacity;
mod controller;
mod durations;
mod etcd;
mod files;
mod grpc;
mod handovers;
mod name_index;
mod network;
mod process;
mod slowness;
mod traffic;
mod watches;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use paxosd_config::NodeConfig;
use paxosd_core::paxos::state_machine::Outcome;
use prometheus_client::encoding::{EncodeLabelSet, prometheus_text, text as open_metrics};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

pub use self::archive::{ArchiveMetrics, ArchiverInterval};
pub use self::capacity::CapacityGauges;
use self::controller::ControllerMetrics;
use self::durations::{DurationHistogram, LastSyncs};
pub use self::etcd::etcd_registry;
pub use self::files::FileMetrics;
pub use self::grpc::{CountedCall, GRPC_RECEIVED, GRPC_SENT, GrpcBytes, GrpcMetrics};
pub use self::handovers::HandoverMetrics;
use self::name_index::NameIndexGauges;
pub use self::network::RoundTrips;
pub use self::slowness::SlownessGauges;
pub(crate) use self::traffic::Traffic;
pub use self::watches::WatchMetrics;

/// The labels of the counter of HTTP requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HttpLabels {
    route: &'static str,
    /// The HTTP status code of the response.
    code: u16,
}

/// The label of a counter that is split by the result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabels {
    result: &'static str,
}

/// The label that names a queue in the gauge of queue lengths.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QueueLabels {
    queue: &'static str,
}

/// The label that carries the digest of the configuration in use.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DigestLabels {
    digest: String,
}

/// The label that names a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NameLabels {
    name: String,
}

/// Metrics about the configuration file.
#[derive(Debug, Clone, Default)]
struct ConfigMetrics {
    /// Counts the changes of the configuration file, by whether they were applied or rejected.
    reloads: Family<ResultLabels, Counter>,
    settings_awaiting_restart: Gauge,
    /// Whether the node has rejected the changed configuration file: 1 or 0.
    is_file_refused: Gauge,
    /// How many acceptors and learners the configuration file adds or removes, and the cluster has
    /// not added or removed yet.
    pending_member_changes: Gauge,
    /// An info metric whose label is the digest of the configuration in use.
    running_digest: Family<DigestLabels, Gauge>,
    /// The digest of the configuration in use, kept as a string for the node's status report.
    digest: watch::Sender<Option<String>>,
    controller: ControllerMetrics,
}

/// The metrics of this node.
#[derive(Debug, Clone)]
pub struct Metrics {
    registry: Arc<Registry>,
    http_requests: Family<HttpLabels, Counter>,
    /// Counts the commands (writes) by their outcome.
    command_outcomes: Family<ResultLabels, Counter>,
    /// The latency of the writes that were applied.
    commit_durations: DurationHistogram,
    /// How long reads waited until they could be served.
    read_wait_durations: DurationHistogram,
    /// How long the journal takes to handle, write and sync one batch of requests or entries.
    journal_turn_durations: DurationHistogram,
    /// How long the disk syncs of the journal took.
    disk_sync_durations: DurationHistogram,
    /// The durations of the last disk syncs, and the start of the running sync.
    last_syncs: LastSyncs,
    /// The round-trip times from this proposer to the acceptors.
    round_trips: RoundTrips,
    /// How long the writes that this node has forwarded to the leader take. `None` unless further
    /// writes are queued behind them.
    write_backlog_duration: watch::Sender<Option<Duration>>,
    /// How many requests or entries share one sync of the journal.
    records_per_journal_turn: Histogram,
    /// Counts the messages that were dropped because their link was down or full.
    dropped_messages: Counter,
    /// Counts writes of keys that were not applied again, because of their idempotency key.
    deduplicated_key_writes: Counter,
    leader_changes: Counter,
    watches: WatchMetrics,
    /// The progress of the continuous backups of the log.
    archive: ArchiveMetrics,
    config: ConfigMetrics,
    /// The gauges that are set just before each scrape.
    gauges: Gauges,
    /// The sizes of the key-value store, the disk and the memory.
    capacity: CapacityGauges,
    /// The metrics of damaged files and a full disk.
    files: FileMetrics,
    slowness: SlownessGauges,
    name_index: NameIndexGauges,
    handovers: HandoverMetrics,
    grpc: GrpcMetrics,
}

/// The name of the certificate expiry metric. It is a constant because `Metrics::brief` registers
/// the metric too.
const CERTIFICATE_EXPIRY_METRIC: &str = "certificate_expiry_timestamp_seconds";

/// Gauges that are set just before each scrape of `/metrics`.
#[derive(Debug, Clone, Default)]
pub struct Gauges {
    /// Whether a leader is known: 1 or 0.
    pub has_leader: Gauge,
    /// The leader's node id, 0 for none.
    pub leader_id: Gauge,
    /// Whether this node leads: 1 or 0.
    pub is_leader: Gauge,
    /// The round of the highest ballot known.
    pub ballot_round: Gauge<u64, AtomicU64>,
    /// All slots through this one are chosen.
    pub chosen_through_slot: Gauge<u64, AtomicU64>,
    /// Deprecated: use `chosen_through_slot` or `seen_slot`. On a learner, a single vote raises
    /// this gauge, although the slot is not chosen yet.
    pub chosen_slot: Gauge<u64, AtomicU64>,
    /// The highest slot that a learner has seen a vote or proposal for.
    pub seen_slot: Gauge<u64, AtomicU64>,
    /// The highest slot delivered.
    pub delivered_slot: Gauge<u64, AtomicU64>,
    /// The highest index delivered.
    pub delivered_index: Gauge<u64, AtomicU64>,
    /// The lowest index that a learner has not deleted.
    pub oldest_index: Gauge<u64, AtomicU64>,
    /// The highest slot that an acceptor has voted in.
    pub voted_slot: Gauge<u64, AtomicU64>,
    /// All slots through this one are on a learner's disk.
    pub stored_slot: Gauge<u64, AtomicU64>,
    /// Deprecated: `voted_slot` of an acceptor, `stored_slot` of a learner.
    pub durable_slot: Gauge<u64, AtomicU64>,
    /// Whether this acceptor votes: 1 or 0.
    pub voting: Gauge,
    /// Whether this learner serves reads: 1 or 0.
    pub serving: Gauge,
    /// Bytes of the journal.
    pub journal_bytes: Gauge<u64, AtomicU64>,
    /// The setting `journal.max_bytes`.
    pub journal_bytes_max: Gauge<u64, AtomicU64>,
    /// The earliest expiry in this node's certificate chain, in seconds since 1970; 0 without TLS.
    pub certificate_ends: Gauge,
    /// The earliest time at which one of this node's certificates is due for renewal, in seconds
    /// since 1970; 0 without TLS.
    pub certificate_due: Gauge,
    /// Whether this node has rejected its token, key or certificate files: 1 or 0.
    pub credentials_refused: Gauge,
    /// How many removed tokens this node's token file still has.
    pub removed_tokens: Gauge,
    /// How many nodes this process keeps refusing because no configuration lists them.
    pub unlisted_nodes_refused: Gauge,
    /// Whether this client or proposer reaches no working leader: 1 or 0.
    pub cut_off: Gauge,
    /// Whether this node's machine refuses all callers: 1 or 0. It does so if it was removed from
    /// the cluster, or is alone although another cluster may claim it.
    pub refuses_callers: Gauge,
    /// How many nodes this node reaches only through a relay.
    pub detours: Gauge<u64, AtomicU64>,
    /// The highest usage, in percent, among the limits on connections and on the memory for
    /// watches.
    pub limit_used: Gauge<u64, AtomicU64>,
    /// How many users this node's copy of the user table has.
    pub users: Gauge<u64, AtomicU64>,
    /// The version of this node's copy of the user table.
    pub users_version: Gauge<u64, AtomicU64>,
    /// The format version in force, as far as this node knows. It is 0 on a client node.
    pub format_version: Gauge<u64, AtomicU64>,
    /// The setting `cluster.format_max`.
    pub format_version_allowed: Gauge<u64, AtomicU64>,
    /// How many processes are refused because they claim the id of an existing node.
    duplicate_processes: Gauge,
    /// The number of acceptors. Only the leader reports it.
    acceptor_count: Gauge,
    /// How many acceptors do not vote, or do not respond to the leader.
    acceptors_missing: Gauge,
    /// The length of each queue, by the queue's name.
    queue_depths: Family<QueueLabels, Gauge>,
    /// How many other nodes gossip knows.
    known_peer_count: Gauge,
    /// How many of the other nodes are up, according to gossip.
    alive_peer_count: Gauge,
    /// For each other configured node, whether it is up: 1 or 0.
    nodes_alive: Family<NameLabels, Gauge>,
}

impl Metrics {
    /// The metrics of `node`.
    #[must_use]
    pub fn new(node: &NodeConfig) -> Self {
        let mut registry = Registry::with_prefix("paxosd");

        let metrics = Self {
            http_requests: Family::default(),
            command_outcomes: Family::default(),
            commit_durations: DurationHistogram::new(),
            read_wait_durations: DurationHistogram::new(),
            journal_turn_durations: DurationHistogram::new(),
            disk_sync_durations: DurationHistogram::new(),
            last_syncs: LastSyncs::default(),
            round_trips: RoundTrips::default(),
            write_backlog_duration: watch::Sender::default(),
            records_per_journal_turn: Histogram::new(exponential_buckets(1.0, 4.0, 8)),
            dropped_messages: Counter::default(),
            deduplicated_key_writes: Counter::default(),
            leader_changes: Counter::default(),
            watches: WatchMetrics::default(),
            archive: ArchiveMetrics::default(),
            config: ConfigMetrics::default(),
            gauges: Gauges::default(),
            capacity: CapacityGauges::default(),
            files: FileMetrics::default(),
            slowness: SlownessGauges::default(),
            name_index: NameIndexGauges::default(),
            handovers: HandoverMetrics::default(),
            grpc: GrpcMetrics::new(),
            registry: Arc::default(),
        };
        register_build_info(&mut registry, node);
        registry.register(
            "http_requests",
            "Requests by route and code",
            metrics.http_requests.clone(),
        );
        registry.register(
            "commands",
            "Commands by their outcome",
            metrics.command_outcomes.clone(),
        );
        registry.register(
            "commit_duration_seconds",
            "Time from a command's arrival at this gateway to its outcome",
            metrics.commit_durations.clone(),
        );
        registry.register(
            "read_duration_seconds",
            "Time that a read waits at this learner before it may be served",
            metrics.read_wait_durations.clone(),
        );
        registry.register(
            "journal_turn_duration_seconds",
            "Time of one journal turn: handle requests, write and sync",
            metrics.journal_turn_durations.clone(),
        );
        registry.register(
            "fsync_duration_seconds",
            "Deprecated: the same as journal_turn_duration_seconds; see disk_sync_duration_seconds",
            metrics.journal_turn_durations.clone(),
        );
        registry.register(
            "disk_sync_duration_seconds",
            "Time of one sync of the journal to disk",
            metrics.disk_sync_durations.clone(),
        );
        registry.register(
            "turn_records",
            "Requests or entries in one journal turn",
            metrics.records_per_journal_turn.clone(),
        );
        registry.register(
            "messages_dropped",
            "Messages to other nodes that were dropped because the link was down or full",
            metrics.dropped_messages.clone(),
        );
        registry.register(
            "keys_repeated_writes",
            "Writes of keys that were not applied again, because of their idempotency key",
            metrics.deduplicated_key_writes.clone(),
        );
        registry.register(
            "leader_changes",
            "Changes of the leader that this node has seen",
            metrics.leader_changes.clone(),
        );
        let dropped = super::telemetry::LINES_DROPPED.clone();
        registry.register(
            "log_lines_dropped",
            "Log lines dropped because standard error was not read in time",
            dropped,
        );
        metrics.register_groups(&mut registry);
        registry.register_collector(Box::new(network::NetworkMetrics(metrics.round_trips.clone())));
        LazyLock::force(&process::PROCESS_START_UNIX_S);
        Self { registry: Arc::new(registry), ..metrics }
    }

    /// Registers the metrics that have a module of their own.
    fn register_groups(&self, registry: &mut Registry) {
        self.watches.register(registry);
        self.archive.register(registry);
        self.config.register(registry);
        self.gauges.register(registry);
        self.capacity.register(registry);
        self.files.register(registry);
        self.slowness.register(registry);
        self.name_index.register(registry);
        self.handovers.register(registry);
    }

    /// Counts a request.
    pub fn request(&self, route: &'static str, code: u16) {
        self.http_requests.get_or_create(&HttpLabels { route, code }).inc();
    }

    /// Counts a command by its outcome, and records its latency if it was applied.
    pub fn commit(&self, took: Duration, outcome: Outcome) {
        self.command_outcomes.get_or_create(&ResultLabels { result: outcome.label() }).inc();
        if matches!(outcome, Outcome::Applied { .. } | Outcome::Keys { .. }) {
            self.commit_durations.observe(took.as_secs_f64());
        }
    }

    /// Counts a write of keys that was not applied again, because its idempotency key was already
    /// used.
    pub(crate) fn count_deduplicated_key_write(&self) {
        self.deduplicated_key_writes.inc();
    }

    /// Records how long a read waited until it could be served.
    pub fn read(&self, took: Duration) {
        self.read_wait_durations.observe(took.as_secs_f64());
    }

    /// Records when the journal began to handle, write and sync a batch, so that a hanging sync can
    /// be detected.
    pub(crate) fn begin_journal_turn(&self, at: std::time::Instant) {
        self.last_syncs.set_running_since(Some(at));
    }

    /// Records how long the journal took to handle, write and sync one batch of `records` requests
    /// or entries.
    pub fn journal_turn(&self, took: Duration, records: usize) {
        self.last_syncs.set_running_since(None);
        self.journal_turn_durations.observe(took.as_secs_f64());
        self.records_per_journal_turn
            .observe(f64::from(u32::try_from(records).unwrap_or(u32::MAX)));
    }

    /// Returns a function that records the time of each sync of a journal.
    pub fn sync_observer(&self) -> impl Fn(Duration) + Send + 'static {
        let all = self.disk_sync_durations.clone();
        let last = self.last_syncs.clone();
        move |took| {
            all.observe(took.as_secs_f64());
            last.observe(took);
        }
    }

    /// Returns the measured round trips to other nodes.
    #[must_use]
    pub const fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    /// How long the writes that this node has forwarded to the leader are expected to take. `None`
    /// unless further writes are queued behind them. The value is updated whenever the gateway,
    /// which forwards the writes, reports its status.
    #[must_use]
    pub const fn backlog(&self) -> &watch::Sender<Option<Duration>> {
        &self.write_backlog_duration
    }

    /// Returns how long a disk sync currently takes.
    #[must_use]
    pub fn sync_time(&self) -> Duration {
        self.last_syncs.estimated_sync_duration()
    }

    /// Returns the median time of the recent disk syncs, or zero if there were too few.
    #[must_use]
    pub fn recent_sync_time(&self) -> Duration {
        self.last_syncs.recent_median()
    }

    pub(crate) const fn name_index(&self) -> &NameIndexGauges {
        &self.name_index
    }

    /// Records the time of a sync that has only tested the disk.
    pub(crate) fn probe_sync(&self, took: Duration) {
        self.last_syncs.observe_probe(took);
    }

    /// Returns the gauges of stalls and packet loss.
    #[must_use]
    pub const fn slowness(&self) -> &SlownessGauges {
        &self.slowness
    }

    /// Returns the metrics of handovers of the leadership.
    #[must_use]
    pub const fn handovers(&self) -> &HandoverMetrics {
        &self.handovers
    }

    /// Returns the metrics of gRPC calls.
    #[must_use]
    pub const fn grpc(&self) -> &GrpcMetrics {
        &self.grpc
    }

    /// Returns the metrics of the archives.
    #[must_use]
    pub const fn archive(&self) -> &ArchiveMetrics {
        &self.archive
    }

    /// The metrics of the watches.
    #[must_use]
    pub const fn watches(&self) -> &WatchMetrics {
        &self.watches
    }

    /// Counts a message that was dropped because the link was down or full.
    pub fn dropped(&self) {
        self.dropped_messages.inc();
    }

    /// Counts a new leader.
    pub fn leader_change(&self) {
        self.leader_changes.inc();
    }

    /// The metrics of the Kubernetes controller's report.
    pub(crate) const fn controller(&self) -> &ControllerMetrics {
        &self.config.controller
    }

    /// Sets the digest of the configuration file that the node runs with.
    pub fn config_runs(&self, digest: u64) {
        let digest = format!("{digest:016x}");
        self.config.digest.send_replace(Some(digest.clone()));
        self.config.running_digest.clear();
        self.config.running_digest.get_or_create(&DigestLabels { digest }).set(1);
    }

    /// Counts a changed configuration file that was applied. `waiting` is how many of its settings
    /// take effect only at the next start.
    pub fn config_applied(&self, digest: u64, waiting: usize) {
        self.config.reloads.get_or_create(&ResultLabels { result: "applied" }).inc();
        self.config.is_file_refused.set(0);
        set_gauge(&self.config.settings_awaiting_restart, waiting);
        self.config_runs(digest);
    }

    /// Counts a changed configuration file that was not applied. `result` is "invalid", or
    /// "refused" if a running node cannot apply the change.
    pub fn config_refused(&self, result: &'static str) {
        self.config.reloads.get_or_create(&ResultLabels { result }).inc();
        self.config.is_file_refused.set(1);
    }

    /// Sets the number of pending member changes: acceptors and learners that the configuration
    /// file adds or removes, but that the cluster has not added or removed yet.
    pub fn members_pending(&self, count: usize) {
        set_gauge(&self.config.pending_member_changes, count);
    }

    /// Sets how many nodes gossip knows, and how many of them are up.
    pub fn members(&self, alive: usize, all: usize) {
        set_gauge(&self.gauges.alive_peer_count, alive);
        set_gauge(&self.gauges.known_peer_count, all);
    }

    /// Sets, for each other configured node by name, whether it is up.
    pub fn nodes_alive(&self, nodes: impl Iterator<Item = (String, bool)>) {
        self.gauges.nodes_alive.clear();
        for (name, is_alive) in nodes {
            let gauge = self.gauges.nodes_alive.get_or_create_owned(&NameLabels { name });
            gauge.set(i64::from(is_alive));
        }
    }

    /// Sets the total number of acceptors, and how many of them do not vote or do not respond. Only
    /// the leader reports these numbers: both are 0 on every other node.
    pub fn acceptors(&self, all: usize, missing: usize) {
        set_gauge(&self.gauges.acceptor_count, all);
        set_gauge(&self.gauges.acceptors_missing, missing);
    }

    /// Sets how many duplicate processes use the id of an existing node.
    pub fn twins(&self, count: usize) {
        set_gauge(&self.gauges.duplicate_processes, count);
    }

    /// Sets the length of a queue.
    pub fn queue(&self, queue: &'static str, depth: usize) {
        set_gauge(&self.gauges.queue_depths.get_or_create(&QueueLabels { queue }), depth);
    }

    /// Returns the gauges, so that the caller can set them before a scrape.
    #[must_use]
    pub fn gauges(&self) -> &Gauges {
        &self.gauges
    }

    /// The gauges of the store, the disk and the memory.
    #[must_use]
    pub const fn capacity(&self) -> &CapacityGauges {
        &self.capacity
    }

    /// The metrics of damaged files.
    #[must_use]
    pub const fn files(&self) -> &FileMetrics {
        &self.files
    }

    /// Returns the text of `/metrics`. It begins with the metrics in `etcd`, if that is given.
    #[must_use]
    pub fn text(&self, format: TextFormat, etcd: Option<&Registry>) -> String {
        let process = process::measure_process();
        let mut registries = etcd.into_iter().chain([&self.registry, &process]);
        let mut text = String::new();
        let encoded = match format {
            TextFormat::OpenMetrics => registries
                .try_for_each(|registry| open_metrics::encode_registry(&mut text, registry))
                .and_then(|()| open_metrics::encode_eof(&mut text)),
            TextFormat::Prometheus => {
                registries.try_for_each(|registry| prometheus_text::encode(&mut text, registry))
            }
        };
        encoded.map_or_default(|()| text)
    }
}

/// The formats in which a node writes its metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextFormat {
    /// `OpenMetrics` 1.0.
    OpenMetrics,
    /// The older text format of Prometheus, version 0.0.4.
    Prometheus,
}

impl ConfigMetrics {
    fn register(&self, registry: &mut Registry) {
        for result in ["applied", "refused", "invalid"] {
            // Create each time series with the value 0 now, because an alert on an increase needs
            // an initial value.
            drop(self.reloads.get_or_create(&ResultLabels { result }));
        }
        let reloads = self.reloads.clone();
        registry.register("config_reloads", "Changes of the configuration file by result", reloads);
        registry.register(
            "config_pending_restart",
            "Changed settings that take effect at the next start",
            self.settings_awaiting_restart.clone(),
        );
        registry.register(
            "config_refused",
            "Whether the configuration file was refused or is invalid",
            self.is_file_refused.clone(),
        );
        registry.register(
            "config_pending_members",
            "Acceptors and learners whose addition or removal is still pending",
            self.pending_member_changes.clone(),
        );
        registry.register("config_info", "Digest of the file in use", self.running_digest.clone());
        self.controller.register(registry);
    }
}

impl Gauges {
    fn register(&self, registry: &mut Registry) {
        registry.register("has_leader", "Whether a leader is known", self.has_leader.clone());
        registry.register("leader_id", "The leader's node id, 0 for none", self.leader_id.clone());
        registry.register("is_leader", "Whether this node leads", self.is_leader.clone());
        registry.register("ballot_round", "Round of the highest ballot", self.ballot_round.clone());
        let mut slot = |name, help, gauge: &Gauge<u64, AtomicU64>| {
            registry.register(name, help, gauge.clone());
        };
        slot(
            "chosen_through_slot",
            "All slots through this one are chosen",
            &self.chosen_through_slot,
        );
        slot("seen_slot", "Highest slot with a vote or proposal", &self.seen_slot);
        slot("chosen_slot", "Deprecated: see chosen_through_slot and seen_slot", &self.chosen_slot);
        slot("voted_slot", "Highest slot this acceptor voted in", &self.voted_slot);
        slot("stored_slot", "All slots through this one are on disk", &self.stored_slot);
        slot("durable_slot", "Deprecated: see voted_slot and stored_slot", &self.durable_slot);
        registry.register("delivered_slot", "Highest slot delivered", self.delivered_slot.clone());
        let index = self.delivered_index.clone();
        registry.register("delivered_index", "Highest index delivered", index);
        let oldest = self.oldest_index.clone();
        registry.register("oldest_index", "Lowest index that is not deleted", oldest);
        registry.register("voting", "Whether this acceptor votes", self.voting.clone());
        registry.register("serving", "Whether this learner serves reads", self.serving.clone());
        registry.register("journal_bytes", "Bytes of the journal", self.journal_bytes.clone());
        registry.register(
            "journal_bytes_max",
            "The setting journal.max_bytes",
            self.journal_bytes_max.clone(),
        );
        registry.register("format_version", "Format version in force", self.format_version.clone());
        registry.register(
            "format_version_allowed",
            "The setting cluster.format_max",
            self.format_version_allowed.clone(),
        );
        self.register_credentials(registry);
        registry.register(
            "cut_off",
            "Whether this node reaches no working leader",
            self.cut_off.clone(),
        );
        registry.register(
            "refuses_callers",
            "Whether this machine was removed, or is alone and must not serve",
            self.refuses_callers.clone(),
        );
        registry.register("detours", "Nodes reached only through a relay", self.detours.clone());
        registry.register(
            "limit_used_percent",
            "Highest usage of the limits on connections and watches, in percent",
            self.limit_used.clone(),
        );
        registry.register(
            "users",
            "Users in this node's copy of the user table",
            self.users.clone(),
        );
        registry.register(
            "users_version",
            "Version of this node's copy of the user table",
            self.users_version.clone(),
        );
        registry.register(
            "twins",
            "Refused duplicate processes that use the id of a node",
            self.duplicate_processes.clone(),
        );
        registry.register(
            "acceptors",
            "Number of acceptors, reported only by the leader",
            self.acceptor_count.clone(),
        );
        registry.register(
            "acceptors_missing",
            "Acceptors that do not vote or do not respond to the leader",
            self.acceptors_missing.clone(),
        );
        registry.register("queue_depth", "Length of each queue", self.queue_depths.clone());
        registry.register("gossip_members", "Other nodes known", self.known_peer_count.clone());
        let alive = self.alive_peer_count.clone();
        registry.register("gossip_members_alive", "Other nodes that are up", alive);
        let nodes = self.nodes_alive.clone();
        registry.register("gossip_node_alive", "Whether a configured node is up", nodes);
    }

    fn register_credentials(&self, registry: &mut Registry) {
        registry.register(
            CERTIFICATE_EXPIRY_METRIC,
            "Earliest expiry in the certificate chain, in seconds since 1970; 0 without TLS",
            self.certificate_ends.clone(),
        );
        registry.register(
            "certificate_renewal_timestamp_seconds",
            "When a certificate is due for renewal, in seconds since 1970; 0 without TLS",
            self.certificate_due.clone(),
        );
        registry.register(
            "credentials_refused",
            "Whether the node has rejected its token, key or certificate files",
            self.credentials_refused.clone(),
        );
        let help = "Removed tokens that the node's token file still has";
        registry.register("removed_tokens", help, self.removed_tokens.clone());
        let help = "Nodes that keep calling, and are refused because no configuration lists them";
        registry.register("unlisted_nodes_refused", help, self.unlisted_nodes_refused.clone());
    }
}

/// Registers the `build` metric, whose labels identify `node` and its version.
fn register_build_info(registry: &mut Registry, node: &NodeConfig) {
    let info = Info::new(vec![
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("role", node.role.to_string()),
        ("name", node.name.clone()),
        ("id", node.id.to_string()),
    ]);
    registry.register("build", "This node and its version", info);
}

fn set_gauge(gauge: &Gauge, count: usize) {
    gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
}

#[cfg(test)]
mod tests {
    use paxosd_config::{Config, Env};
    use testkit::documents::{assert_same, codes, path, read, rows};

    use super::*;

    #[test]
    fn the_manual_lists_every_metric() {
        const PAGE: &str = "docs/reference/metrics.md";
        let config = Config::load(&path("config/cluster.yaml"), &Env::new()).unwrap();
        let metrics = Metrics::new(&config.nodes[0]);
        // The text of `/metrics` leaves out a metric with labels until it has a value.
        let registries = format!("{:?} {:?}", metrics.registry, process::measure_process());
        let names = registries.split("Descriptor { name: \"").skip(1);
        let in_code = names.filter_map(|rest| rest.split('"').next());
        let text = metrics.text(TextFormat::OpenMetrics, None);
        let collected = text.split("# TYPE paxosd_").skip(1).filter_map(|it| it.split(' ').next());
        let in_code = in_code.chain(collected).map(stem);

        let page = read(PAGE);
        let rows = rows(&page, &["metric"]);
        let in_table = rows.iter().flat_map(|row| codes(row[0])).map(stem);
        assert_same(PAGE, &in_code.collect(), &in_table.collect());
    }

    /// Returns a metric's name without its labels, and without the prefix and suffixes that the
    /// encoder adds.
    fn stem(name: &str) -> &str {
        let name = name.split('{').next().unwrap().trim_start_matches("process_");
        name.trim_end_matches("_total").trim_end_matches("_info")
    }
}
