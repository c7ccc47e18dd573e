//! Serves `/learn`, with which a person tells a learner by hand that an acceptor has voted.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_config::Config;
use paxosd_core::types::{AcceptorId, NodeId};
use paxosd_http::Problem;
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_node::client::LocalLearner;
use paxosd_node::client::problem::stopping;
use paxosd_node::inbox::Input;
use paxosd_node::learner::Call;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use super::check_protocol_calls_enabled;
use crate::request::{missing_field_error, read_json_body};
use crate::response::HttpResult;

/// The JSON body of `POST /learn`, which says that an acceptor has accepted a value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LearnBody<'a> {
    acceptor_id: Option<u64>,
    proposal_number: Option<u64>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    /// The original system sends this field. It has no effect.
    #[serde(rename = "client_id")]
    _client_id: Option<IgnoredAny>,
    /// The original system sends this field. It has no effect.
    #[serde(rename = "is_leader_election")]
    _is_leader_election: Option<IgnoredAny>,
    /// The learner ignores the slot, like the value.
    #[serde(rename = "slot")]
    _slot: Option<u64>,
}

/// Handles `POST /learn`. The learner treats the request only as a hint: it ignores the value, and
/// asks the named acceptor for its votes.
pub(crate) async fn learn(
    config: &Config,
    learner: &LocalLearner,
    request: &mut Request<Incoming>,
) -> HttpResult {
    check_protocol_calls_enabled(config)?;
    let body = read_json_body(config, request).await?;
    let fields: LearnBody<'_> = parse_request(&body)?;
    let acceptor = fields.acceptor_id.ok_or_else(|| missing_field_error("acceptor_id"))?;
    fields.proposal_number.ok_or_else(|| missing_field_error("proposal_number"))?;
    fields.value.ok_or_else(|| missing_field_error("value"))?;
    let is_acceptor = |id: &AcceptorId| config.acceptors().contains(id);
    let acceptor = NodeId::new(acceptor).ok().map(AcceptorId).filter(is_acceptor);
    let acceptor = acceptor
        .ok_or_else(|| Problem::bad_request("Bad acceptor_id").detail("no acceptor has this id"))?;
    let learner = learner.serving()?;
    let hint = Call::Hint(acceptor);
    if learner.inbox.send(Input::Call(hint)).await.is_err() {
        return Err(stopping());
    }
    Ok(json_response(StatusCode::OK, &json!({ "status": "acknowledged" })))
}
