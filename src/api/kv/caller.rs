//! `GET /caller`: tells a caller which keys it reaches.

use bytes::Bytes;
use hyper::{Response, StatusCode};
use serde_json::json;

use crate::http::access::Admission;
use crate::http::body::json as json_answer;
use crate::http::{Body, Caller};

/// The name and the rights of the caller. Without a limit to prefixes, both lists are empty.
pub(in crate::api) fn caller(admission: &Admission) -> Response<Body> {
    let Admission { caller, scope, may_read, may_write, .. } = admission;
    let name = if let Caller::Named(name) = caller { Some(&**name) } else { None };
    // They come from the file of tokens, which is text.
    let text = |prefix: &Bytes| String::from_utf8_lossy(prefix).into_owned();
    let prefixes: Vec<_> = scope.writable().map(text).collect();
    let read_only = scope.readable().map(text).filter(|it| !prefixes.contains(it));
    let body = json!({
        "name": name,
        "may_read": may_read,
        "may_write": may_write,
        "prefixes": prefixes,
        "read_prefixes": read_only.collect::<Vec<_>>(),
    });
    json_answer(StatusCode::OK, &body)
}
