//! Serves `GET /store` and the paths below it: how full the store is, its leases and locks, and the
//! versions of a key. Learners compute the responses, and client nodes forward the calls to them.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode, Uri};
use paxosd_core::kv::{
    Entry, KeyRange, LEASE_BYTES, LeaseId, LeaseSummary, LockSummary, OutOfScope, Scope, Share,
};
use paxosd_core::types::Revision;
use paxosd_http::access::Admission;
use paxosd_http::body::json as json_response;
use paxosd_http::{Problem, Query};
use serde_json::{Value, json};

use super::authors::AuthorView;
use super::json::{change_json, check_read, entry_json, key_name_json, with_text_or_base64_field};
use super::store_reads::{entry_response_bytes, parse_page_limit, take_page};
use super::{KvService, StoreService, check_scope};
use crate::response::HttpResult;

/// The list of locks shows the value of a holder or waiter only if it has at most this many bytes.
const SHOWN_LOCK_VALUE_BYTES_MAX: usize = 256;

/// The reports below `/store`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overview {
    /// The size of the store, and its quota.
    Size,
    Leases,
    Locks,
    /// Which keys and folders below a prefix take the most space.
    Usage,
    /// The versions of one key.
    History,
}

impl Overview {
    /// Checks that the caller may see what `uri` asks for.
    fn check_permission(self, scope: &Scope, uri: &Uri) -> Result<(), Problem> {
        match self {
            Self::Size
                if matches!(scope.reaches_all(), [false, _])
                    && wants_key_and_lease_counts(Query::of(uri))? =>
            {
                check_scope(scope, |_| Err(OutOfScope::Everybody))
            }
            Self::Size => Ok(()),
            Self::Leases | Self::Locks | Self::Usage => check_read(scope, uri),
            Self::History => {
                let key = KeyRange::One(required_key_option(Query::of(uri))?);
                check_scope(scope, |scope| scope.check_read(&key))
            }
        }
    }
}

impl KvService {
    /// Checks the caller's permissions, and forwards the request to a learner.
    pub(crate) async fn overview(
        &self,
        overview: Overview,
        caller: &Admission,
        request: Request<Incoming>,
    ) -> HttpResult {
        overview.check_permission(&caller.scope, request.uri())?;
        self.forward_to_learner(caller, request.uri()).await
    }
}

impl StoreService {
    /// Computes the report from a copy of the store.
    pub(crate) async fn overview(
        &self,
        overview: Overview,
        caller: &Admission,
        request: Request<Incoming>,
    ) -> HttpResult {
        overview.check_permission(&caller.scope, request.uri())?;
        let query = Query::of(request.uri());
        let view = AuthorView::at_learner(caller, &request)?;
        let body = match overview {
            Overview::Size => self.store_size_report(query).await?,
            Overview::Leases => self.lease_page(query).await?,
            Overview::Locks => self.lock_page(query).await?,
            Overview::Usage => self.usage_by_prefix_report(view, query).await?,
            Overview::History => self.key_history_report(view, query).await?,
        };
        Ok(json_response(StatusCode::OK, &body))
    }

    async fn store_size_report(&self, query: Query<'_>) -> Result<Value, Problem> {
        let with_counts = wants_key_and_lease_counts(query)?;
        let store = self.store_copy(query).await?;
        let usage = store.usage();
        let list = with_counts.then(|| self.learner.list_size());
        Ok(json!({
            "revision": store.revision().get(),
            "compacted_revision": usage.compacted.get(),
            "bytes": usage.bytes,
            "bytes_max": usage.bytes_max,
            "history_bytes": usage.history_bytes,
            "is_full": usage.is_full(),
            "count": with_counts.then_some(usage.keys),
            "leases": with_counts.then_some(usage.leases),
            "list_values": list.map(|list| list.values),
            "log_bytes": list.map(|list| list.log_bytes),
        }))
    }

    async fn usage_by_prefix_report(
        &self,
        view: AuthorView,
        query: Query<'_>,
    ) -> Result<Value, Problem> {
        let limit = parse_page_limit(query)?;
        let prefix = query.bytes("prefix").unwrap_or_default();
        let has_only_folders = query.flag("folders", false)?;
        let wants_writer = query.flag("writer", false)?;
        let is_history = query.flag("history", false)?;
        let store = self.store_copy(query).await?;
        let read = move || {
            let (total, direct, largest) = if is_history {
                let (total, direct, folders) = store.history_shares(&prefix, limit + 1);
                (total, Some(direct), folders)
            } else if has_only_folders {
                let (total, direct, folders) = store.folder_shares(&prefix, limit + 1);
                (total, Some(direct), folders)
            } else {
                let (total, largest) = store.shares(&prefix, limit + 1);
                (total, None, largest)
            };
            let (largest, has_more) = take_page(largest.into_iter(), limit, |it| it.name.len());
            let leases = if prefix.is_empty() { store.usage().leases } else { 0 };
            let share = |Share { name, count, bytes, .. }| {
                with_text_or_base64_field(json!({ "count": count, "bytes": bytes }), "name", name)
            };
            let mut report = json!({
                "revision": store.revision().get(),
                "count": total.count,
                "bytes": total.bytes,
                "leases": leases,
                "lease_bytes": leases * LEASE_BYTES,
                "has_more": has_more,
                "largest": largest.into_iter().map(share).collect::<Value>(),
            });
            if let Some((fields, direct)) = report.as_object_mut().zip(direct) {
                fields.insert("direct".to_owned(), share(direct));
                fields.insert("is_history".to_owned(), is_history.into());
            }
            if wants_writer
                && let Some(fields) = report.as_object_mut()
                && let Some((author, bytes)) = store.largest_writer(&prefix)
            {
                fields.insert("writer".to_owned(), view.add(json!({ "bytes": bytes }), &author));
            }
            report
        };
        self.read_blocking(query, read).await
    }

    async fn key_history_report(
        &self,
        view: AuthorView,
        query: Query<'_>,
    ) -> Result<Value, Problem> {
        let key = required_key_option(query)?;
        let limit = parse_page_limit(query)?;
        let before = Revision::new(query.parse("before")?.unwrap_or(u64::MAX));
        let store = self.store_copy(query).await?;
        let read = move || {
            let versions = store.versions_of(&key, before);
            let (versions, has_more) =
                take_page(versions, limit, |entry| entry_response_bytes(entry, true));
            let to_json = |entry| view.add(change_json(entry, true), &store.author_of(entry));
            let versions: Value = versions.into_iter().map(to_json).collect();
            json!({
                "revision": store.revision().get(),
                "compacted_revision": store.compacted().get(),
                "has_more": has_more,
                "versions": versions,
            })
        };
        self.read_blocking(query, read).await
    }

    async fn lease_page(&self, query: Query<'_>) -> Result<Value, Problem> {
        let limit = parse_page_limit(query)?;
        let prefix = query.bytes("prefix").unwrap_or_default();
        let after = query.parse("after")?.and_then(LeaseId::new);
        let store = self.store_copy(query).await?;
        let read = move || {
            let bytes =
                |summary: &LeaseSummary| summary.keys.iter().map(|key| key.as_bytes().len()).sum();
            let (leases, has_more) = take_page(store.lease_summaries(&prefix, after), limit, bytes);
            let leases: Value = leases
                .iter()
                .map(|summary| lease_json(summary, store.idle_seconds(summary.id)))
                .collect();
            json!({ "revision": store.revision().get(), "has_more": has_more, "leases": leases })
        };
        self.read_blocking(query, read).await
    }

    async fn lock_page(&self, query: Query<'_>) -> Result<Value, Problem> {
        let option = |name| query.bytes(name).unwrap_or_default();
        let limit = parse_page_limit(query)?;
        let prefix = option("prefix");
        let after = option("after");
        let store = self.store_copy(query).await?;
        let read = move || {
            let bytes = |summary: &LockSummary<'_>| {
                summary
                    .queue
                    .iter()
                    .map(|entry| entry_response_bytes(entry, has_short_value(entry)))
                    .sum()
            };
            let locks = store.locks(&prefix, &after, limit + 1);
            let (locks, has_more) = take_page(locks.into_iter(), limit, bytes);
            let locks: Value = locks.iter().map(lock_json).collect();
            json!({ "revision": store.revision().get(), "has_more": has_more, "locks": locks })
        };
        self.read_blocking(query, read).await
    }
}

/// Returns whether the caller requests the numbers of keys and leases. These numbers reveal more
/// about other callers than the store's size does, so they need the permission to read all keys.
fn wants_key_and_lease_counts(query: Query<'_>) -> Result<bool, Problem> {
    query.flag("counts", false)
}

fn required_key_option(query: Query<'_>) -> Result<Bytes, Problem> {
    query.bytes("key").filter(|key| !key.is_empty()).ok_or_else(|| {
        Problem::bad_request("Bad query").detail("`key` is missing or empty").hint("write ?key=KEY")
    })
}

fn has_short_value(entry: &Entry) -> bool {
    entry.value().len() <= SHOWN_LOCK_VALUE_BYTES_MAX
}

/// Formats a lease as JSON. `idle` is the time since its last renewal, in seconds.
fn lease_json(LeaseSummary { id, ttl, left, key_count, keys }: &LeaseSummary, idle: u64) -> Value {
    let keys: Value = keys.iter().map(|key| key_name_json(key.as_bytes())).collect();
    let id = id.get();
    json!({
        "id": id, "ttl": ttl, "left": left, "idle": idle, "key_count": key_count, "keys": keys,
    })
}

/// Formats a lock as JSON. The first entry of its queue is the holder.
fn lock_json(LockSummary { name, queue, queue_length }: &LockSummary<'_>) -> Value {
    let mut queue = queue.iter().map(|entry| entry_json(entry, has_short_value(entry)));
    let holder = queue.next();
    let waiters = queue.collect::<Value>();
    let waiter_count = queue_length.saturating_sub(1);
    let lock = json!({ "holder": holder, "waiters": waiters, "waiter_count": waiter_count });
    with_text_or_base64_field(lock, "name", name)
}
