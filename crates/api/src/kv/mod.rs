//! Serves keys, transactions, leases and watches over HTTP. Client nodes accept all these calls
//! ([`KvService`]), and learners serve the reads ([`StoreService`]).

mod append;
mod applied;
mod authors;
mod caller;
mod compaction;
mod etcd_snapshot;
mod event_text;
mod events;
mod json;
mod leases;
mod lookups;
mod overview;
mod pruning;
mod reads;
mod revision;
mod single_watch;
mod store_reads;
mod txn;
mod writes;

use paxosd_core::kv::{OutOfScope, Scope};
use paxosd_http::access::out_of_scope;
use paxosd_http::{Problem, Tls};
use paxosd_node::client::{KvClient, LearnerClient, LocalLearner};
use paxosd_node::clock::Clock;
use paxosd_node::{Settings, Streams};

pub(super) use self::applied::IDEMPOTENT_PATH_PREFIX;
pub(super) use self::caller::{caller, prefixes_of};
pub(super) use self::json::key_in_path;
pub(super) use self::overview::Overview;

/// Serves the HTTP routes of the key-value store on a client node.
#[derive(Debug)]
pub(super) struct KvService {
    /// Reads the node's current configuration.
    pub(super) settings: Settings,
    /// Runs the background tasks that write streamed HTTP responses.
    pub(super) streams: Streams,
    pub(super) clock: Clock,
    /// Changes, reads and watches the keys of the cluster.
    pub(super) kv: KvClient,
    /// Forwards reads to the cluster's learners.
    pub(super) learners: LearnerClient,
}

/// Serves reads of the key-value store on a learner, for applications and for client nodes.
#[derive(Debug, Clone)]
pub(super) struct StoreService {
    /// Reads the node's current configuration.
    pub(super) settings: Settings,
    /// Runs the background tasks that write streamed HTTP responses.
    pub(super) streams: Streams,
    /// The current TLS certificates of this process, if it has any.
    pub(super) tls: Tls,
    /// Reads keys from the learner in this process.
    pub(super) learner: LocalLearner,
}

/// Runs `check` on the caller's `scope`, and converts a refusal into a 403 error.
fn check_scope<T>(
    scope: &Scope,
    check: impl FnOnce(&Scope) -> Result<T, OutOfScope>,
) -> Result<T, Problem> {
    check(scope).map_err(|why| out_of_scope(scope, why))
}
