//! Serves HTTP reads of one key, or of the keys with a prefix, on a learner.
//!
//! The learner's task only hands out a copy of the store, which is cheap because it shares its
//! memory. The read itself runs outside that task.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::kv::{Child, Entry, KeyRange, Refusal, Store};
use paxosd_core::types::Revision;
use paxosd_http::access::Admission;
use paxosd_http::body::json as json_response;
use paxosd_http::{Problem, Query};
use paxosd_node::client::problem::refused;
use serde_json::{Value, json};

use super::authors::AuthorView;
use super::json::{
    check_read, entry_json, key_in_path, key_page_json, raw_value_response, single_key_range,
    single_key_response, with_text_or_base64_field,
};
use super::{StoreService, check_scope};
use crate::request::{is_linearizable, timeout_of};
use crate::response::HttpResult;

/// The number of keys on a page, unless `?limit=` sets another.
const PAGE_KEYS_DEFAULT: usize = 1000;

/// The maximum number of keys on a page.
const PAGE_KEYS_MAX: usize = 10_000;

/// The approximate maximum size of the keys and values on a page. A larger entry gets its own page.
const PAGE_BYTES_MAX: usize = 4 << 20;

impl StoreService {
    /// Handles `GET /keys/{key}`.
    pub(crate) async fn key(&self, caller: &Admission, request: &Request<Incoming>) -> HttpResult {
        check_read(&caller.scope, request.uri())?;
        let key = key_in_path(request.uri());
        let query = Query::of(request.uri());
        let is_raw = query.flag("raw", false)?;
        let view = AuthorView::at_learner(caller, request)?;
        let store = self.store_copy(query).await?;
        let found = store.range(&single_key_range(key.clone(), query)?).map_err(refused)?;
        if is_raw {
            return raw_value_response(&key, &found);
        }
        let to_json = |entry: &Entry| view.add(entry_json(entry, true), &store.author_of(entry));
        single_key_response(&key, &found, to_json)
    }

    /// Handles `GET /keys`: returns one page of the keys with a prefix.
    pub(crate) async fn keys(&self, caller: &Admission, request: &Request<Incoming>) -> HttpResult {
        let query = Query::of(request.uri());
        let with_values = query.flag("values", true)?;
        let with_folders = query.flag("folders", false)?;
        let limit = parse_page_limit(query)?;
        let option = |name| query.bytes(name).unwrap_or_default();
        let prefix = option("prefix");
        let after = option("after");
        check_scope(&caller.scope, |scope| scope.check_read(&KeyRange::prefix(prefix.clone())))?;
        let at = query.parse("revision")?.map(Revision::new);
        let view = AuthorView::at_learner(caller, request)?;
        let store = self.store_copy(query).await?;
        let read = move || {
            let to_json =
                |entry: &Entry| view.add(entry_json(entry, with_values), &store.author_of(entry));
            let revision = at.unwrap_or(store.revision());
            let body = if with_folders {
                let children = store.children(prefix, &after, at)?;
                folder_page_json(children, limit, with_values, revision, to_json)
            } else {
                let keys = range_after(&after, prefix);
                let bytes = |entry: &&Entry| entry_response_bytes(entry, with_values);
                let (entries, has_more) = take_page(store.entries(&keys, at)?, limit, bytes);
                key_page_json(entries.into_iter().map(to_json), has_more, revision)
            };
            Ok::<_, Refusal>(json_response(StatusCode::OK, &body))
        };
        self.read_blocking(query, read).await?.map_err(refused)
    }

    /// Returns a copy of the store, with the consistency and within the timeout that `query` names.
    pub(super) async fn store_copy(&self, query: Query<'_>) -> Result<Store, Problem> {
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

/// Parses `?limit=`, the maximum number of items on a page.
pub(super) fn parse_page_limit(query: Query<'_>) -> Result<usize, Problem> {
    let limit = query.parse("limit")?.unwrap_or(PAGE_KEYS_DEFAULT);
    if !(1..=PAGE_KEYS_MAX).contains(&limit) {
        return Err(Problem::bad_request("Bad query")
            .detail(format!("limit={limit} is not in 1 to {PAGE_KEYS_MAX}")));
    }
    Ok(limit)
}

/// Returns the range of the keys with `prefix` that sort after the key `after`. If `after` is
/// empty, the range has all keys with the prefix.
fn range_after(after: &[u8], prefix: Bytes) -> KeyRange {
    KeyRange::prefix(prefix).not_before([after, &[0]].concat().into())
}

/// Formats one page of a folder's `children` as JSON. A subfolder looks like a key with
/// `"folder": true`. `to_json` formats a key.
fn folder_page_json(
    children: impl Iterator<Item = Child>,
    limit: usize,
    with_values: bool,
    revision: Revision,
    to_json: impl Fn(&Entry) -> Value,
) -> Value {
    let (children, has_more) = take_page(children, limit, |child| match child {
        Child::Key(entry) => entry_response_bytes(entry, with_values),
        Child::Folder(folder) => folder.len(),
    });
    let keys = children.iter().map(|child| match child {
        Child::Key(entry) => to_json(entry),
        Child::Folder(folder) => {
            with_text_or_base64_field(json!({ "folder": true }), "key", folder)
        }
    });
    key_page_json(keys, has_more, revision)
}

/// Returns the leading `items` that fit on one page, and whether more follow. A page has at least
/// one item, however large.
pub(super) fn take_page<T>(
    items: impl Iterator<Item = T>,
    limit: usize,
    bytes_of: impl Fn(&T) -> usize,
) -> (Vec<T>, bool) {
    let mut page = Vec::new();
    let mut bytes = 0;
    for item in items {
        bytes += bytes_of(&item);
        if page.len() == limit || bytes > PAGE_BYTES_MAX && !page.is_empty() {
            return (page, true);
        }
        page.push(item);
    }
    (page, false)
}

/// Returns about how many bytes `entry` takes in a response.
pub(super) fn entry_response_bytes(entry: &Entry, with_value: bool) -> usize {
    entry.bytes() - if with_value { 0 } else { entry.value().len() }
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Op, Put, Request, Txn};

    use super::*;

    /// Returns a store with these keys, each with a value of `length` bytes.
    fn store(keys: &[&'static str], length: usize) -> Store {
        let mut store = Store::default();
        for key in keys {
            let put = Op::Put(Put::new(*key, vec![b'x'; length]));
            store.apply(&Request::Txn(Txn::of(vec![put]))).unwrap();
        }
        store
    }

    /// Reads one page. Returns its keys concatenated, whether more follow, and how many were
    /// visited.
    fn read(store: &Store, keys: &KeyRange, limit: usize, values: bool) -> (String, bool, usize) {
        let mut seen = 0;
        let entries = store.entries(keys, None).unwrap().inspect(|_| seen += 1);
        let (entries, has_more) =
            take_page(entries, limit, |entry| entry_response_bytes(entry, values));
        let names = entries.iter().map(|entry| entry.key().as_bytes()).collect::<Vec<_>>();
        (String::from_utf8(names.concat()).unwrap(), has_more, seen)
    }

    #[test]
    fn a_page_ends_at_its_limit_in_keys_and_in_bytes() {
        let all = range_after(b"", Bytes::new());
        let small = store(&["a", "b", "c", "d", "e"], 1);
        assert_eq!(read(&small, &all, 2, true), ("ab".to_owned(), true, 3));
        assert_eq!(read(&small, &all, 5, true), ("abcde".to_owned(), false, 5));
        let large = store(&["a", "b", "c", "d", "e"], PAGE_BYTES_MAX / 3);
        assert_eq!(read(&large, &all, 5, true), ("ab".to_owned(), true, 3));
        assert_eq!(read(&large, &all, 5, false), ("abcde".to_owned(), false, 5));
        let huge = store(&["a", "b"], 2 * PAGE_BYTES_MAX);
        assert_eq!(read(&huge, &all, 5, true), ("a".to_owned(), true, 2));
    }

    #[test]
    fn the_next_page_begins_after_the_last_key() {
        let store = store(&["a", "b/1", "b/2", "b/3", "c"], 1);
        let names = |after: &[u8], prefix: &'static str| {
            read(&store, &range_after(after, prefix.into()), 9, true).0
        };
        assert_eq!((names(b"", "b/"), names(b"b/1", "b/")), ("b/1b/2b/3".into(), "b/2b/3".into()));
        assert_eq!((names(b"b/3", "b/"), names(b"c", "b/")), (String::new(), String::new()));
        assert_eq!((names(b"a", "b/"), names(b"b/2", "")), ("b/1b/2b/3".into(), "b/3c".into()));
    }
}
