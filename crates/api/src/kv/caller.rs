//! Serves `GET /caller`, which tells a caller which keys it may access.

use bytes::Bytes;
use hyper::{Response, StatusCode};
use paxosd_core::kv::Scope;
use paxosd_http::access::Admission;
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Caller};
use serde_json::json;

/// Handles `GET /caller`: returns the caller's name and permissions. Both lists of prefixes are
/// empty if the caller is not limited to prefixes.
pub(crate) fn caller(admission: &Admission) -> Response<Body> {
    let Admission { caller, scope, may_read, may_write, .. } = admission;
    let name = if let Caller::Named(name) = caller { Some(&**name) } else { None };
    let (prefixes, read_prefixes) = prefixes_of(scope);
    let [reads, writes] = scope.reaches_any();
    let body = json!({
        "name": name,
        "may_read": *may_read && reads,
        "may_write": *may_write && writes,
        "prefixes": prefixes,
        "read_prefixes": read_prefixes,
    });
    json_response(StatusCode::OK, &body)
}

/// Returns the prefixes that `scope` may write, and those that it may only read. Both are empty if
/// the scope is not limited to prefixes.
pub(crate) fn prefixes_of(scope: &Scope) -> (Vec<String>, Vec<String>) {
    if scope.reaches_any() == scope.reaches_all() {
        return (Vec::new(), Vec::new());
    }
    let text = |prefix: &Bytes| String::from_utf8_lossy(prefix).into_owned();
    let prefixes: Vec<_> = scope.writable().map(text).collect();
    let read_only =
        scope.readable().map(text).filter(|prefix| !prefixes.contains(prefix)).collect();
    (prefixes, read_only)
}
