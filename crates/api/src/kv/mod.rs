//! Serves keys, transactions, leases and watches over HTTP. Client nodes accept all these calls
//! ([`KvService`]), and learners serve the reads ([`StoreService`]).

mod applied;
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

/// Serves the keys on a client node.
#[derive(Debug)]
pub(super) struct KvService {
    pub(super) settings: Settings,
    pub(super) streams: Streams,
    pub(super) clock: Clock,
    pub(super) kv: KvClient,
    pub(super) learners: LearnerClient,
}

/// Serves the keys on a learner, to callers and to client nodes.
#[derive(Debug, Clone)]
pub(super) struct StoreService {
    pub(super) settings: Settings,
    pub(super) streams: Streams,
    pub(super) tls: Tls,
    pub(super) learner: LocalLearner,
}

/// Runs `check` on the caller's `scope`, and converts a refusal into a 403 error.
fn check_scope<T>(
    scope: &Scope,
    check: impl FnOnce(&Scope) -> Result<T, OutOfScope>,
) -> Result<T, Problem> {
    check(scope).map_err(|why| out_of_scope(scope, why))
}
