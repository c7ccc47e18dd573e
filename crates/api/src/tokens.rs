//! Serves the calls about tokens that were removed from the token files (ADR 0085).

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_core::kv::Refusal;
use paxosd_core::kv::users::{Removals, TokenHash};
use paxosd_http::access::{Admission, Entry, Tokens};
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_http::{Body, Caller, Problem, Query};
use paxosd_node::Shared;
use paxosd_node::client::{CallError, KvClient};
use serde::Deserialize;
use serde_json::json;

use super::request::read_json_body;
use super::response::HttpResult;

/// The body of `POST /tokens`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `sha256`")]
struct TokenChange {
    /// The hash of a token of the token file.
    sha256: String,
    /// The hash of the token that replaces it. Without this field, the token is readmitted.
    successor: Option<String>,
}

/// Handles `POST /tokens`: readmits or replaces a token of the token file. Repeating the call
/// changes nothing.
pub(super) async fn change(
    shared: &Shared,
    kv: &KvClient,
    caller: &Admission,
    mut request: Request<Incoming>,
) -> HttpResult {
    if caller.caller == Caller::Anybody {
        return Err(Problem::forbidden("Not allowed")
            .detail("this needs an administrator's token, or the credentials of a node"));
    }
    let TokenChange { sha256, successor } =
        parse_request(&read_json_body(&shared.config(), &mut request).await?)?;
    let token = parse_hash(&sha256)?;
    let successor = successor.as_deref().map(parse_hash).transpose()?;
    let before = kv.current_removals().await?;
    let decision = match successor {
        None => before.readmission(&token),
        Some(new) if before.resolve(&token) == Some(new) && new != token => None,
        Some(new) => Some(replacement(shared, &before, token, new)?),
    };
    if let Some(decision) = &decision {
        match kv.record_removals(caller, decision).await {
            Err(CallError::Refused(Refusal::Malformed)) => {
                return Err(not_possible(
                    "this needs format version 12: start and upgrade all nodes, and check \
                     cluster.format_max",
                ));
            }
            recorded => recorded?,
        }
        let current = kv.current_removals().await?.resolve(&token);
        if current.is_none() || successor.is_some() && current != successor {
            return Err(not_possible("the token was removed or replaced at the same time"));
        }
    }
    Ok(json_response(StatusCode::OK, &json!({ "changed": decision.is_some() })))
}

/// Handles `GET /tokens`: returns the encoded removals that this node knows. It needs no quorum,
/// because `paxosd init --restore` asks a cluster that may have lost it.
pub(super) fn removed(shared: &Shared) -> Response<Body> {
    Response::new(Body::full(shared.access.removals().to_bytes()))
}

/// Handles `GET /peer/tokens`: tells the leader which tokens an acceptor's file has dropped.
pub(super) fn report(shared: &Shared, query: Query<'_>) -> HttpResult {
    if query.parse::<u8>("id")? != Some(shared.me.id.get()) {
        return Err(not_possible("this is not the acceptor that the call names"));
    }
    Ok(Response::new(Body::full(shared.access.token_report(query.parse("removals")?))))
}

/// Returns the decision that replaces the token `old` of this node's token file by `new`.
fn replacement(
    shared: &Shared,
    removals: &Removals,
    old: TokenHash,
    new: TokenHash,
) -> Result<Removals, Problem> {
    let listed = shared.access.guard().tokens.as_ref().map_or_default(Tokens::names_by_id);
    let name = listed.get(&old).ok_or_else(|| not_possible("the token file lacks this token"))?;
    let decision = removals.replacement(name, old, new).filter(|_| !listed.contains_key(&new));
    decision.ok_or_else(|| not_possible("the new token has been used before"))
}

fn parse_hash(text: &str) -> Result<TokenHash, Problem> {
    let error = || Problem::bad_request("Bad user").detail("a hash has 64 hex digits");
    Entry::parse_hash(text).ok_or_else(error)
}

fn not_possible(why: &str) -> Problem {
    Problem::conflict("Not possible").detail(why)
}
