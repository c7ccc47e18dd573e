//! Counts the reads that a client node forwards to a learner without decoding them. The clients in
//! `paxosd_node::client` count all other calls.

use std::mem;

use hyper::body::Body as _;
use hyper::{Response, Uri};
use paxosd_core::kv::KeyRange;
use paxosd_core::types::Role;
use paxosd_http::{Body, Query};
use paxosd_node::Shared;
use paxosd_node::activity::{Meter, Phase};
use paxosd_node::audit::Origin;

use crate::kv::{Overview, key_in_path};
use crate::routes::Endpoint;

/// Begins to measure the call of `origin`, if it is a read that this node forwards.
pub(crate) fn begin_forwarded_read<'a>(
    shared: &'a Shared,
    origin: &Origin,
    endpoint: Endpoint,
    uri: &Uri,
) -> Option<Meter<'a>> {
    let query = Query::of(uri);
    let selected_keys = || match query.bytes("key") {
        Some(key) => KeyRange::One(key),
        None => KeyRange::prefix(query.bytes("prefix").unwrap_or_default()),
    };
    let reads_keys =
        endpoint == Endpoint::ReadKeys && query.flag("raw", false).is_ok_and(|raw| !raw);
    let keys = if reads_keys {
        let key = key_in_path(uri);
        Some(if key.is_empty() { selected_keys() } else { KeyRange::One(key) })
    } else if endpoint == Endpoint::Events && shared.me.role == Role::Client
        || matches!(endpoint, Endpoint::ReadOverview(overview) if overview != Overview::Size)
    {
        Some(selected_keys())
    } else if matches!(endpoint, Endpoint::Read | Endpoint::ForwardWatch) {
        None
    } else {
        return None;
    };
    let mut meter = Meter::begin_for(shared, Some(origin.clone()), Phase::Read);
    meter.count_read(keys.as_ref());
    if !reads_keys {
        meter.stop_timing();
    }
    Some(meter)
}

/// Counts the bytes of `response`. A streamed response stays counted while it is
/// sent.
pub(crate) fn count_response(meter: &mut Meter<'_>, response: &mut Response<Body>) {
    let body = response.body_mut();
    if let Some(bytes) = body.size_hint().exact() {
        meter.on_read_bytes(bytes);
    } else if let Some(open) = meter.open_stream() {
        *body = mem::replace(body, Body::empty()).observed_by(open);
    }
}
