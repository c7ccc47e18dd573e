//! Confirms a user's permissions before events leave the node.
//!
//! A node's copy of the users can be a second old. Without this check, a stream or a long poll
//! could return events that were appended after its caller's permission was revoked.

use std::sync::Arc;

use http_body_util::BodyExt as _;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Response};
use paxosd_http::access::Admission;
use paxosd_http::body::JSON;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::Shared;
use paxosd_node::client::confirm_users;

use crate::request::is_linearizable;
use crate::response::{HttpResult, abort_body_if_incomplete};
use crate::revocation;

/// Returns `response`, but lets its data through only while `caller` still has its permissions. A
/// page is checked once, and a stream before each chunk. Only callers from the replicated user
/// table are checked.
pub(crate) async fn recheck_permissions_while_sending<B>(
    shared: &Arc<Shared>,
    caller: &Admission,
    request: &Request<B>,
    mut response: Response<Body>,
) -> HttpResult {
    if caller.user_pass.is_none() || !response.status().is_success() {
        return Ok(response);
    }
    if response.headers().get(CONTENT_TYPE) == Some(&JSON) {
        // A stale read skips the check, and relies on this node's copy of the user table. Stale
        // reads of keys do the same.
        if is_linearizable(Query::of(request.uri()))? {
            refresh_users_and_recheck(shared, caller).await?;
        }
        return Ok(response);
    }
    let (mut sender, disconnected, body) = Body::channel(1);
    let mut events = std::mem::replace(response.body_mut(), body);
    let node = shared.clone();
    let caller = caller.clone();
    shared.tracker.spawn(disconnected.run_until_cancelled_owned(async move {
        let pass_on = async {
            while let Some(frame) = events.frame().await {
                refresh_users_and_recheck(&node, &caller).await.ok()?;
                sender.send(frame.ok()?).await.ok()?;
            }
            Some(())
        };
        abort_body_if_incomplete(pass_on.await.is_some(), sender);
    }));
    Ok(response)
}

/// Updates this node's copy of the user table, and fails if `caller` has lost its permissions.
/// Concurrent readers share one lookup.
async fn refresh_users_and_recheck(shared: &Shared, caller: &Admission) -> Result<(), Problem> {
    confirm_users(shared, None, shared.client_timeout()).await?;
    let is_allowed = shared.access.guard().still_allows(caller);
    if is_allowed { Ok(()) } else { Err(revocation::revoked_call_error(&Method::GET)) }
}
