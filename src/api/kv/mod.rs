//! Keys, transactions, leases and watches over HTTP. Client nodes take the calls, and learners
//! serve the reads.

mod caller;
mod compaction;
mod event_text;
mod events;
mod json;
mod leases;
mod lookups;
mod overview;
mod reads;
mod revision;
mod saved;
mod single_watch;
mod stored;
mod txn;
mod writes;

use std::sync::Arc;

pub(super) use self::caller::{caller, prefixes_of};
pub(super) use self::json::key_in;
pub(super) use self::overview::Overview;
use crate::http::Problem;
use crate::http::access::out_of_scope;
use crate::kv::{OutOfScope, Scope};
use crate::node::Shared;
use crate::node::client::{KvClient, LearnerClient, LocalLearner};

/// Serves the keys on a client node.
#[derive(Debug)]
pub(super) struct KvService {
    shared: Arc<Shared>,
    kv: KvClient,
    learners: LearnerClient,
}

impl KvService {
    pub(super) const fn new(shared: Arc<Shared>, kv: KvClient, learners: LearnerClient) -> Self {
        Self { shared, kv, learners }
    }
}

/// Serves the keys on a learner, to callers and to client nodes.
#[derive(Debug, Clone)]
pub(super) struct StoreService {
    shared: Arc<Shared>,
    learner: LocalLearner,
}

impl StoreService {
    pub(super) const fn new(shared: Arc<Shared>, learner: LocalLearner) -> Self {
        Self { shared, learner }
    }
}

/// The result of a `check` of the caller's `scope`, with a refusal as 403.
fn allowed<T>(
    scope: &Scope,
    check: impl FnOnce(&Scope) -> Result<T, OutOfScope>,
) -> Result<T, Problem> {
    check(scope).map_err(|why| out_of_scope(scope, why))
}
