//! `GET /store` and the paths below it: how full the store is, its leases and its locks, and
//! the versions of a key. Learners answer, and client nodes forward the calls to them.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode, Uri};
use paxosd_core::kv::{
    Entry, KeyRange, LEASE_BYTES, LeaseId, LeaseSummary, LockSummary, OutOfScope, Scope, Share,
};
use paxosd_core::types::Revision;
use paxosd_http::body::json as json_answer;
use paxosd_http::{Problem, Query};
use paxosd_node::client::UseHttp;
use serde_json::{Value, json};

use super::json::{change, check_read, describe, name, with_bytes};
use super::stored::{bytes_of, limit_of, page};
use super::{KvService, StoreService, allowed};
use crate::response::HttpResult;

/// The longest value of a holder or a waiter that is shown, in bytes.
const VALUE_BYTES_MAX: usize = 256;

/// What a caller asks about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overview {
    Size,
    Leases,
    Locks,
    Usage,
    History,
}

impl Overview {
    /// Checks that the caller may see what `uri` asks for.
    fn check(self, scope: &Scope, uri: &Uri) -> Result<(), Problem> {
        match self {
            Self::Size
                if matches!(scope.reaches_all(), [false, _]) && wants_counts(Query::of(uri))? =>
            {
                allowed(scope, |_| Err(OutOfScope::Everybody))
            }
            Self::Size => Ok(()),
            Self::Leases | Self::Locks | Self::Usage => check_read(scope, uri),
            Self::History => {
                let key = KeyRange::One(key_of(Query::of(uri))?);
                allowed(scope, |it| it.check_read(&key))
            }
        }
    }
}

impl KvService {
    /// Asks a learner.
    pub(crate) async fn overview(
        &self,
        overview: Overview,
        scope: &Scope,
        request: Request<Incoming>,
    ) -> HttpResult {
        overview.check(scope, request.uri())?;
        self.forward(UseHttp::default(), request.uri()).await
    }
}

impl StoreService {
    /// Answers from a copy of the store.
    pub(crate) async fn overview(
        &self,
        overview: Overview,
        scope: &Scope,
        request: Request<Incoming>,
    ) -> HttpResult {
        overview.check(scope, request.uri())?;
        let query = Query::of(request.uri());
        let body = match overview {
            Overview::Size => self.size(query).await?,
            Overview::Leases => self.lease_page(query).await?,
            Overview::Locks => self.lock_page(query).await?,
            Overview::Usage => self.usage(query).await?,
            Overview::History => self.history(query).await?,
        };
        Ok(json_answer(StatusCode::OK, &body))
    }

    async fn size(&self, query: Query<'_>) -> Result<Value, Problem> {
        let with_counts = wants_counts(query)?;
        let store = self.store(query).await?;
        let usage = store.usage();
        Ok(json!({
            "revision": store.revision().get(),
            "compacted_revision": usage.compacted.get(),
            "bytes": usage.bytes,
            "bytes_max": usage.bytes_max,
            "history_bytes": usage.history_bytes,
            "is_full": usage.is_full(),
            "count": with_counts.then_some(usage.keys),
            "leases": with_counts.then_some(usage.leases),
        }))
    }

    async fn usage(&self, query: Query<'_>) -> Result<Value, Problem> {
        let (limit, prefix) = (limit_of(query)?, query.bytes("prefix").unwrap_or_default());
        let store = self.store(query).await?;
        let read = move || {
            let (total, largest) = store.shares(&prefix, limit + 1);
            let (largest, has_more) = page(largest.into_iter(), limit, |it| it.name.len());
            let leases = if prefix.is_empty() { store.usage().leases } else { 0 };
            let share = |Share { name, count, bytes, .. }| {
                with_bytes(json!({ "count": count, "bytes": bytes }), "name", name)
            };
            json!({
                "revision": store.revision().get(),
                "count": total.count,
                "bytes": total.bytes,
                "leases": leases,
                "lease_bytes": leases * LEASE_BYTES,
                "has_more": has_more,
                "largest": largest.into_iter().map(share).collect::<Value>(),
            })
        };
        self.read_blocking(query, read).await
    }

    async fn history(&self, query: Query<'_>) -> Result<Value, Problem> {
        let (key, limit) = (key_of(query)?, limit_of(query)?);
        let before = Revision::new(query.parse("before")?.unwrap_or(u64::MAX));
        let store = self.store(query).await?;
        let read = move || {
            let versions = store.versions_of(&key, before);
            let (versions, has_more) = page(versions, limit, |it| bytes_of(it, true));
            json!({
                "revision": store.revision().get(),
                "compacted_revision": store.compacted().get(),
                "has_more": has_more,
                "versions": versions.into_iter().map(|it| change(it, true)).collect::<Value>(),
            })
        };
        self.read_blocking(query, read).await
    }

    async fn lease_page(&self, query: Query<'_>) -> Result<Value, Problem> {
        let (limit, prefix) = (limit_of(query)?, query.bytes("prefix").unwrap_or_default());
        let after = query.parse("after")?.and_then(LeaseId::new);
        let store = self.store(query).await?;
        let read = move || {
            let bytes = |it: &LeaseSummary| it.keys.iter().map(|key| key.as_bytes().len()).sum();
            let (leases, has_more) = page(store.lease_summaries(&prefix, after), limit, bytes);
            let leases: Value =
                leases.iter().map(|it| lease(it, store.idle_seconds(it.id))).collect();
            json!({ "revision": store.revision().get(), "has_more": has_more, "leases": leases })
        };
        self.read_blocking(query, read).await
    }

    async fn lock_page(&self, query: Query<'_>) -> Result<Value, Problem> {
        let option = |name| query.bytes(name).unwrap_or_default();
        let (limit, prefix, after) = (limit_of(query)?, option("prefix"), option("after"));
        let store = self.store(query).await?;
        let read = move || {
            let bytes =
                |it: &LockSummary<'_>| it.queue.iter().map(|it| bytes_of(it, is_short(it))).sum();
            let locks = store.locks(&prefix, &after, limit + 1);
            let (locks, has_more) = page(locks.into_iter(), limit, bytes);
            let locks: Value = locks.iter().map(lock).collect();
            json!({ "revision": store.revision().get(), "has_more": has_more, "locks": locks })
        };
        self.read_blocking(query, read).await
    }
}

/// The numbers of keys and leases tell more about other callers than the size does.
fn wants_counts(query: Query<'_>) -> Result<bool, Problem> {
    query.flag("counts", false)
}

fn key_of(query: Query<'_>) -> Result<Bytes, Problem> {
    query.bytes("key").filter(|it| !it.is_empty()).ok_or_else(|| {
        Problem::bad_request("Bad query").detail("`key` is missing or empty").hint("write ?key=KEY")
    })
}

fn is_short(entry: &Entry) -> bool {
    entry.value().len() <= VALUE_BYTES_MAX
}

fn lease(LeaseSummary { id, ttl, left, key_count, keys }: &LeaseSummary, idle: u64) -> Value {
    let keys: Value = keys.iter().map(|key| name(key.as_bytes())).collect();
    let id = id.get();
    json!({
        "id": id, "ttl": ttl, "left": left, "idle": idle, "key_count": key_count, "keys": keys,
    })
}

fn lock(LockSummary { name, queue, queue_length }: &LockSummary<'_>) -> Value {
    let mut queue = queue.iter().map(|entry| describe(entry, is_short(entry)));
    let (holder, waiters) = (queue.next(), queue.collect::<Value>());
    let waiter_count = queue_length.saturating_sub(1);
    let lock = json!({ "holder": holder, "waiters": waiters, "waiter_count": waiter_count });
    with_bytes(lock, "name", name)
}
