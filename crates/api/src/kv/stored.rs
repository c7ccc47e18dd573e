//! Answers HTTP reads of one key, or of the keys with a prefix.
//! The learner's task only hands out a copy of the store, which shares its memory.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::kv::{Child, Entry, KeyRange, Refusal, Scope, Store};
use paxosd_core::types::Revision;
use paxosd_http::body::json as json_answer;
use paxosd_http::{Problem, Query};
use paxosd_node::client::problem::refused;
use serde_json::{Value, json};

use super::json::{check_read, describe, key_in, list, one, range_of, raw_value, with_bytes};
use super::{StoreService, allowed};
use crate::request::{is_linearizable, timeout_of};
use crate::response::HttpResult;

/// Keys of one answer, unless asked for fewer or more.
const KEYS_DEFAULT: usize = 1000;

/// The most keys of one answer.
const KEYS_MAX: usize = 10_000;

/// About how many bytes of keys and values one answer has. A longer key comes alone.
const PAGE_BYTES: usize = 4 << 20;

impl StoreService {
    /// One key.
    pub(crate) async fn key(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        check_read(scope, request.uri())?;
        let (key, query) = (key_in(request.uri()), Query::of(request.uri()));
        let answer = if query.flag("raw", false)? { raw_value } else { one };
        let store = self.store(query).await?;
        answer(&key, &store.range(&range_of(key.clone(), query)?).map_err(refused)?)
    }

    /// The keys with a prefix, a page of them.
    pub(crate) async fn keys(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        let query = Query::of(request.uri());
        let with_values = query.flag("values", true)?;
        let with_folders = query.flag("folders", false)?;
        let limit = limit_of(query)?;
        let option = |name| query.bytes(name).unwrap_or_default();
        let (prefix, after) = (option("prefix"), option("after"));
        allowed(scope, |it| it.check_read(&KeyRange::prefix(prefix.clone())))?;
        let at = query.parse("revision")?.map(Revision::new);
        let store = self.store(query).await?;
        let read = move || {
            let revision = at.unwrap_or(store.revision());
            let body = if with_folders {
                folder(store.children(prefix, &after, at)?, limit, with_values, revision)
            } else {
                let keys = following(&after, prefix);
                let bytes = |entry: &&Entry| bytes_of(entry, with_values);
                let (entries, has_more) = page(store.entries(&keys, at)?, limit, bytes);
                list(&entries, with_values, (has_more, revision))
            };
            Ok::<_, Refusal>(json_answer(StatusCode::OK, &body))
        };
        self.read_blocking(query, read).await?.map_err(refused)
    }

    /// A copy of the store, with the consistency and within the timeout that `query` names.
    pub(super) async fn store(&self, query: Query<'_>) -> Result<Store, Problem> {
        Ok(self
            .learner
            .store(is_linearizable(query)?, timeout_of(&self.settings.config(), query)?)
            .await?)
    }

    /// Runs `read` on a thread that may block, within the timeout that `query` names.
    pub(super) async fn read_blocking<T: Send + 'static>(
        &self,
        query: Query<'_>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        Ok(self.learner.read_blocking(timeout_of(&self.settings.config(), query)?, read).await?)
    }
}

/// The most items that the caller wants in one answer.
pub(super) fn limit_of(query: Query<'_>) -> Result<usize, Problem> {
    let limit = query.parse("limit")?.unwrap_or(KEYS_DEFAULT);
    if !(1..=KEYS_MAX).contains(&limit) {
        return Err(Problem::bad_request("Bad query")
            .detail(format!("limit={limit} is not in 1 to {KEYS_MAX}")));
    }
    Ok(limit)
}

/// The keys with `prefix` that come after the key `after`. If that is empty, all of them.
fn following(after: &[u8], prefix: Bytes) -> KeyRange {
    KeyRange::prefix(prefix).not_before([after, &[0]].concat().into())
}

/// An answer with the first `children`. A folder looks like a key with `"folder": true`.
fn folder(
    children: impl Iterator<Item = Child>,
    limit: usize,
    with_values: bool,
    revision: Revision,
) -> Value {
    let (children, has_more) = page(children, limit, |child| match child {
        Child::Key(entry) => bytes_of(entry, with_values),
        Child::Folder(folder) => folder.len(),
    });
    let keys = children.iter().map(|child| match child {
        Child::Key(entry) => describe(entry, with_values),
        Child::Folder(folder) => with_bytes(json!({ "folder": true }), "key", folder),
    });
    json!({ "revision": revision.get(), "has_more": has_more, "keys": keys.collect::<Value>() })
}

/// The first of `items` that fit into one answer, and whether there are more.
pub(super) fn page<T>(
    items: impl Iterator<Item = T>,
    limit: usize,
    bytes_of: impl Fn(&T) -> usize,
) -> (Vec<T>, bool) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for item in items {
        bytes += bytes_of(&item);
        if page.len() == limit || bytes > PAGE_BYTES && !page.is_empty() {
            return (page, true);
        }
        page.push(item);
    }
    (page, false)
}

/// About how many bytes a key takes in an answer.
pub(super) fn bytes_of(entry: &Entry, with_value: bool) -> usize {
    entry.bytes() - if with_value { 0 } else { entry.value().len() }
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Op, Put, Request, Txn};

    use super::*;

    /// A store with these keys, each with a value of so many bytes.
    fn store(keys: &[&'static str], length: usize) -> Store {
        let mut store = Store::default();
        for key in keys {
            let put = Op::Put(Put::new(*key, vec![b'x'; length]));
            store.apply(&Request::Txn(Txn::of(vec![put]))).unwrap();
        }
        store
    }

    /// The keys of a page, whether there are more, and how many keys were looked at.
    fn read(store: &Store, keys: &KeyRange, limit: usize, values: bool) -> (String, bool, usize) {
        let mut seen = 0;
        let entries = store.entries(keys, None).unwrap().inspect(|_| seen += 1);
        let (entries, has_more) = page(entries, limit, |entry| bytes_of(entry, values));
        let names = entries.iter().map(|entry| entry.key().as_bytes()).collect::<Vec<_>>();
        (String::from_utf8(names.concat()).unwrap(), has_more, seen)
    }

    #[test]
    fn a_page_ends_at_its_limit_in_keys_and_in_bytes() {
        let all = following(b"", Bytes::new());
        let small = store(&["a", "b", "c", "d", "e"], 1);
        assert_eq!(read(&small, &all, 2, true), ("ab".to_owned(), true, 3));
        assert_eq!(read(&small, &all, 5, true), ("abcde".to_owned(), false, 5));
        let large = store(&["a", "b", "c", "d", "e"], PAGE_BYTES / 3);
        assert_eq!(read(&large, &all, 5, true), ("ab".to_owned(), true, 3));
        assert_eq!(read(&large, &all, 5, false), ("abcde".to_owned(), false, 5));
        let huge = store(&["a", "b"], 2 * PAGE_BYTES);
        assert_eq!(read(&huge, &all, 5, true), ("a".to_owned(), true, 2));
    }

    #[test]
    fn the_next_page_begins_after_the_last_key() {
        let store = store(&["a", "b/1", "b/2", "b/3", "c"], 1);
        let names = |after: &[u8], prefix: &'static str| {
            read(&store, &following(after, prefix.into()), 9, true).0
        };
        assert_eq!((names(b"", "b/"), names(b"b/1", "b/")), ("b/1b/2b/3".into(), "b/2b/3".into()));
        assert_eq!((names(b"b/3", "b/"), names(b"c", "b/")), (String::new(), String::new()));
        assert_eq!((names(b"a", "b/"), names(b"b/2", "")), ("b/1b/2b/3".into(), "b/3c".into()));
    }
}
