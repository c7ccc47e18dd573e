//! Serves `GET /top` on a client node: adds up the load of all client nodes, and the sizes that a
//! learner reports (ADR 0078).
//!
//! - `sizes`: fetches the sizes of the folders.
//! - `reads`: counts the reads that this node forwards to a learner without decoding them.

mod reads;
mod sizes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hyper::{StatusCode, Uri};
use paxosd_core::types::{NodeId, Role};
use paxosd_http::body::json as json_response;
use paxosd_http::{Address, Problem, Query};
use paxosd_node::Shared;
use paxosd_node::client::LearnerClient;
use paxosd_survey::top::{ROWS_MAX, Sort, Top};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

pub(super) use self::reads::{begin_forwarded_read, count_response};
use self::sizes::SizeCache;
use crate::response::HttpResult;
use crate::routes::OWN_LOAD_PATH;

/// How many rows each list has, unless `?limit=` sets another number.
const ROWS_DEFAULT: usize = 20;

/// A client node that takes longer than this is reported as missing.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves the reports on who uses the store.
pub(super) struct TopService {
    /// The state that all tasks of the node share.
    shared: Arc<Shared>,
    sizes: SizeCache,
}

/// The options of a report.
struct Options {
    prefix: String,
    caller: Option<String>,
    sort: Sort,
    limit: usize,
}

impl TopService {
    pub(super) fn new(shared: Arc<Shared>, learners: LearnerClient) -> Self {
        Self { shared, sizes: SizeCache::new(learners) }
    }

    /// Handles `GET /top`.
    pub(super) async fn cluster_load(&self, uri: &Uri) -> HttpResult {
        let options = Options::parse(Query::of(uri))?;
        let path = options.path_for_other_nodes();
        let others = self.other_client_nodes();
        let reports = join_all(others.iter().map(|(_, address)| self.load_of(address, &path)));
        // The size of a folder does not belong to any caller.
        let folder = options.caller.is_none().then_some(&*options.prefix);
        let (reports, store, folder_sizes) =
            tokio::join!(reports, self.sizes.of_store(), self.sizes.of_folder(folder));

        let mut top = self.own_report(&options);
        for ((id, _), report) in others.iter().zip(reports) {
            match report {
                Some(report) => top.add(report),
                None => top.missing_nodes.push(self.shared.name_of(*id)),
            }
        }
        top.store = store;
        top.prefixes.extend(folder_sizes);
        top.rank(options.sort, options.limit);
        Ok(json_response(StatusCode::OK, &top))
    }

    /// Handles the request of another client node for this node's own load.
    pub(super) fn own_load(&self, uri: &Uri) -> HttpResult {
        let options = Options::parse(Query::of(uri))?;
        let mut top = self.own_report(&options);
        top.rank(options.sort, ROWS_MAX);
        Ok(json_response(StatusCode::OK, &top))
    }

    fn other_client_nodes(&self) -> Vec<(NodeId, Address)> {
        let known = self.shared.peers.known();
        let others = known.with_role(Role::Client).filter(|peer| peer.id != self.shared.me.id);
        others.map(|peer| (peer.id, peer.address.clone())).collect()
    }

    fn own_report(&self, options: &Options) -> Top {
        self.shared.activity.report(Instant::now(), &options.prefix, options.caller.as_deref())
    }

    async fn load_of(&self, node: &Address, path: &str) -> Option<Top> {
        let reply = self.shared.http.get(node, path, NODE_TIMEOUT).await.ok()?;
        serde_json::from_slice(&reply.body).ok().filter(|_| reply.status == StatusCode::OK)
    }
}

impl Options {
    fn parse(query: Query<'_>) -> Result<Self, Problem> {
        let bad_query = |detail: String| Problem::bad_request("Bad query").detail(detail);
        let text = |name| {
            let bytes = query.bytes(name).unwrap_or_default();
            String::from_utf8(bytes.into()).map_err(|_| bad_query(format!("`{name}` is not UTF-8")))
        };
        let prefix = text("prefix")?;
        if !prefix.is_empty() && !prefix.ends_with('/') {
            let detail = "the load is counted by folder, so `prefix` must end with a slash";
            return Err(bad_query(detail.to_owned()).hint("write ?prefix=orders/"));
        }
        let sort = query.get("sort").map(str::parse::<Sort>).transpose();
        let sort = sort.map_err(|error| bad_query(error.to_string()))?.unwrap_or_default();
        let limit = query.parse("limit")?.unwrap_or(ROWS_DEFAULT);
        if !(1..=ROWS_MAX).contains(&limit) {
            return Err(bad_query(format!("limit={limit} is not in 1 to {ROWS_MAX}")));
        }
        let caller = Some(text("caller")?).filter(|caller| !caller.is_empty());
        Ok(Self { prefix, caller, sort, limit })
    }

    fn path_for_other_nodes(&self) -> String {
        let prefix = utf8_percent_encode(&self.prefix, NON_ALPHANUMERIC);
        let caller = utf8_percent_encode(self.caller.as_deref().unwrap_or(""), NON_ALPHANUMERIC);
        format!("{OWN_LOAD_PATH}?prefix={prefix}&caller={caller}&sort={}", self.sort.word())
    }
}
