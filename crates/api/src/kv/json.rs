//! Parses keys from URLs, and formats keys and values as JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{
    CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderValue,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode, Uri};
use paxosd_client::internal::KeyFields;
use paxosd_core::kv::{Entry, Head, KeyRange, LeaseId, OutOfScope, Range, RangeResult, Scope};
use paxosd_core::types::Revision;
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Problem, Query};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use super::{IDEMPOTENT_PATH_PREFIX, check_scope};
use crate::response::HttpResult;

/// Returns the percent-decoded key after `/keys/` in the path, or an empty key if there is none. A
/// key may contain slashes, also at its end.
pub(crate) fn key_in_path(uri: &Uri) -> Bytes {
    let path = uri.path().strip_prefix(IDEMPOTENT_PATH_PREFIX).unwrap_or(uri.path());
    percent_decode_str(path.strip_prefix("/keys/").unwrap_or_default()).collect()
}

/// Checks that the caller may read what a `GET` of `uri` asks for: one key, or a prefix.
pub(super) fn check_read(scope: &Scope, uri: &Uri) -> Result<(), Problem> {
    check_scope(scope, |scope| check_scope_covers_uri(scope, uri))
}

/// Checks that `scope` may read the key or prefix in `uri`. Unlike `check_read`, it returns the
/// plain reason instead of an HTTP error.
pub(super) fn check_scope_covers_uri(scope: &Scope, uri: &Uri) -> Result<(), OutOfScope> {
    if !scope.is_limited() {
        return Ok(());
    }
    let key = key_in_path(uri);
    let prefix = || Query::of(uri).bytes("prefix").unwrap_or_default();
    let keys = if key.is_empty() { KeyRange::prefix(prefix()) } else { KeyRange::One(key) };
    scope.check_read(&keys)
}

/// Returns the range that reads one key: its newest version, or the version at `?revision=`.
pub(crate) fn single_key_range(key: Bytes, query: Query<'_>) -> Result<Range, Problem> {
    let at = query.parse("revision")?.map(Revision::new);
    Ok(Range { at, ..Range::of(KeyRange::One(key)) })
}

/// Returns the JSON response for the read of one key, or 404 if `found` is empty.
/// `to_json` formats the entry.
pub(crate) fn single_key_response(
    key: &[u8],
    found: &RangeResult,
    to_json: impl FnOnce(&Entry) -> Value,
) -> HttpResult {
    let entry = found.entries.first().ok_or_else(|| key_not_found(key))?;
    Ok(with_etag(json_response(StatusCode::OK, &to_json(entry)), entry.modified()))
}

/// Returns the bare value of one key as the response, or 404 if `found` is empty. Any writer may
/// have stored the value, so the headers keep a browser from running it as a page or script of this
/// site.
pub(super) fn raw_value_response(key: &[u8], found: &RangeResult) -> HttpResult {
    let entry = found.entries.first().ok_or_else(|| key_not_found(key))?;
    let mut response = Response::new(Body::full(Bytes::copy_from_slice(entry.value())));
    for (name, value) in [
        (CONTENT_TYPE, "application/octet-stream"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_DISPOSITION, "attachment"),
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(with_etag(response, entry.modified()))
}

/// Formats a key as a JSON object. With `with_value`, the object has `value` if the value is UTF-8,
/// and otherwise `value_base64`.
pub(crate) fn entry_json(entry: &Entry, with_value: bool) -> Value {
    let Head { created, modified, version, lease } = *entry.head();
    let revision = modified.get();
    let created_revision = created.get();
    let lease = lease.map(LeaseId::get);
    let bytes = KeyFields::new(entry.key().as_bytes(), with_value.then(|| entry.value()));
    json!(KeyFields { revision, created_revision, version, lease, ..bytes })
}

/// Formats one change of a key, a put or a deletion, as a JSON object.
pub(super) fn change_json(entry: &Entry, with_value: bool) -> Value {
    let is_deletion = entry.is_deletion();
    let mut change = entry_json(entry, with_value && !is_deletion);
    if let Some(fields) = change.as_object_mut() {
        fields.insert("type".to_owned(), if is_deletion { "delete" } else { "put" }.into());
        if is_deletion {
            fields.remove("created_revision");
            fields.remove("version");
        }
    }
    change
}

/// Returns a JSON object with only the key's name: as `key` if it is UTF-8, else as `key_base64`.
pub(crate) fn key_name_json(key: &[u8]) -> Value {
    let mut body = Map::new();
    insert_text_or_base64(&mut body, "key", key);
    body.into()
}

/// Adds `bytes` to `object`: as the field `name` if they are UTF-8, and otherwise in base64, with
/// the suffix `_base64` on the field's name.
pub(super) fn with_text_or_base64_field(mut object: Value, name: &str, bytes: &[u8]) -> Value {
    if let Value::Object(fields) = &mut object {
        insert_text_or_base64(fields, name, bytes);
    }
    object
}

fn insert_text_or_base64(body: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => body.insert(name.to_owned(), text.into()),
        Err(_) => body.insert(format!("{name}_base64"), STANDARD.encode(bytes).into()),
    };
}

/// Adds the revision of a key as its `ETag`.
pub(crate) fn with_etag(mut response: Response<Body>, revision: Revision) -> Response<Body> {
    if let Ok(tag) = HeaderValue::try_from(format!("\"{revision}\"")) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}

/// Returns the 404 error for a key that does not exist.
pub(crate) fn key_not_found(key: &[u8]) -> Problem {
    Problem::not_found(&format!("key {}", key.escape_ascii()))
}

/// Formats a page of `keys`, which were read at `revision`, as a JSON object.
pub(crate) fn key_page_json(
    keys: impl Iterator<Item = Value>,
    has_more: bool,
    revision: Revision,
) -> Value {
    let keys: Value = keys.collect();
    json!({ "revision": revision.get(), "has_more": has_more, "keys": keys })
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::Key;

    use super::*;

    #[test]
    fn a_key_in_a_path_keeps_its_slashes_and_bytes() {
        let key = |path: &'static str| key_in_path(&Uri::from_static(path));
        assert_eq!(key("/keys/config/db/?x=1"), "config/db/");
        assert_eq!(key("/keys/a%20b%2Fc%FF"), &b"a b/c\xff"[..]);
        assert_eq!(key("/keys/"), "");
    }

    #[test]
    fn a_binary_value_is_sent_in_base64() {
        let head = Head {
            created: Revision::new(2),
            modified: Revision::new(3),
            version: 2,
            lease: LeaseId::new(7),
        };
        let body = |value: &[u8]| entry_json(&Entry::new(Key::new(b"a"), head, value), true);
        let text = json!({
            "key": "a", "value": "x", "revision": 3, "created_revision": 2, "version": 2, "lease": 7
        });
        assert_eq!(body(b"x"), text);
        assert_eq!(body(b"\xff")["value_base64"], "/w==");
    }
}
