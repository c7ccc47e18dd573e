//! Decides which calls need an address proof, and serves the calls that verify one (ADR 0084).

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::types::NodeId;
use paxosd_http::access::Admission;
use paxosd_http::body::{json, parse_object};
use paxosd_http::{Caller, Problem, Query};
use paxosd_node::{Shared, proofs};

use super::request::read_node_call_body;
use super::response::HttpResult;
use super::routes::Endpoint;

/// Checks the caller's address proof, if its `admission` needs one.
pub(super) async fn check(
    shared: &Arc<Shared>,
    admission: &Admission,
    request: &mut Request<Incoming>,
) -> Result<(), Problem> {
    if admission.needs_address_proof {
        proofs::check(shared, request.headers()).await?;
    }
    Ok(())
}

/// Identifies an administrative caller without other credentials. It is a node if it has the proof
/// of a node or of a command on a node's machine. A separate port for callers knows no nodes.
pub(super) async fn identify_administrator(
    shared: &Arc<Shared>,
    request: &mut Request<Incoming>,
) -> Caller {
    let is_proven =
        !shared.config().callers.separate && proofs::check(shared, request.headers()).await.is_ok();
    if is_proven { Caller::Node } else { Caller::Anybody }
}

/// Returns whether the caller needs no address proof, or has one that is already verified.
pub(super) fn is_verified(shared: &Shared, admission: &Admission) -> bool {
    !admission.needs_address_proof
        || admission.claim.is_some_and(|claim| proofs::is_verified(shared, claim))
}

/// Returns whether the handler of `endpoint` may run although the caller's proof is unchecked.
pub(super) fn may_run_unchecked(shared: &Shared, endpoint: Endpoint, query: Query<'_>) -> bool {
    use Endpoint as E;
    // The first two handlers check the proof themselves. With the third, a joining machine tests
    // its key before it can be called back.
    if matches!(endpoint, E::Peer | E::Gossip | E::UsersSupport) {
        return true;
    }
    // `paxosd why` must also work on a machine that was removed. Any caller can get these reports
    // at the other port, unless that port asks who the caller is.
    let shows_no_values = query.get("limit") == Some("0") && query.get("brief") == Some("true");
    let is_report = matches!(endpoint, E::Metrics | E::Members | E::GossipNodes)
        || endpoint == E::ViewLogs && shows_no_values && query.get("follow").is_none();
    let guard = shared.access.guard();
    is_report
        && !guard.is_on()
        && guard.users_in_force().is_none()
        && shared.config().callers.ca_file.is_empty()
}

/// Handles `GET /peer/proof`.
pub(super) async fn answer(shared: &Shared, query: Query<'_>) -> HttpResult {
    let node = |name| {
        let id = query.parse::<u64>(name)?.and_then(|id| NodeId::new(id).ok());
        id.ok_or_else(|| {
            Problem::bad_request("Not a node").detail(format!("`{name}` must be the id of a node"))
        })
    };
    let lookup = proofs::answer(shared, node("of")?, node("for")?, query.flag("relay", false)?);
    Ok(json(StatusCode::OK, &lookup.await))
}

/// Handles `POST /peer/tickets`.
pub(super) async fn receive_tickets(shared: &Shared, mut request: Request<Incoming>) -> HttpResult {
    let body = read_node_call_body(&shared.config(), &mut request).await?;
    proofs::tickets::receive(shared, &parse_object(&body)?)?;
    Ok(json(StatusCode::OK, &serde_json::json!({})))
}
