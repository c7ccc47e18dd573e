//! Sends the requests that read the table of machines, add machines to it, or remove them.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_http::{ClientError, HttpClient};
use paxosd_node::client::reason;
use paxosd_node::machines::calls::{CallRequest, CallResponse, PATH};
use paxosd_storage::member_table::TableEpoch;
use serde_json::json;

use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};

/// The timeout for the readiness probe of a proposer, and the extra time allowed for a response to
/// arrive.
const NETWORK_DELAY_ALLOWANCE: Duration = Duration::from_secs(2);

/// How long the leader may take to confirm the table of machines with a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a request to change the machines has failed.
pub(crate) enum CallFailure {
    /// The cluster cannot process the request now, and has certainly not applied it.
    NotApplied(String),
    /// The leader does not allow this change.
    Refused(String),
    NoSuchMachine,
    /// The change may or may not have been applied.
    Unknown(String),
}

/// Sends `call` to the first of `proposers` that reaches a leader, and returns the resulting epoch.
pub(crate) async fn send_member_call(
    client: &HttpClient,
    proposers: &[Endpoint],
    call: MemberCall,
    timeout: Duration,
) -> Result<TableEpoch, CallFailure> {
    let response = post_call(client, proposers, call, timeout).await?;
    outcome_of(response)?
        .ok_or_else(|| CallFailure::NotApplied("it has changed nothing".to_owned()))
}

/// Returns the newest epoch with its table of machines, or `None` if the cluster has no table.
pub(crate) async fn read_table(
    client: &HttpClient,
    proposers: &[Endpoint],
) -> Result<Option<TableEpoch>, Failure> {
    let outcome = match post_call(client, proposers, MemberCall::Read, READ_TIMEOUT).await {
        // Only a cluster without a table gives these refusals.
        Ok(CallResponse {
            result: Err(CallRefusal::Format | CallRefusal::FilesDiffer), ..
        }) => Ok(None),
        response => response.and_then(outcome_of),
    };
    outcome.map_err(|failure| match failure {
        // A read changes nothing, even if its response is lost.
        CallFailure::Unknown(why) => CallFailure::NotApplied(why).into(),
        CallFailure::NotApplied(_) | CallFailure::Refused(_) | CallFailure::NoSuchMachine => {
            failure.into()
        }
    })
}

/// Sends `call` to the first of `proposers` that reaches a leader, and returns its response.
async fn post_call(
    client: &HttpClient,
    proposers: &[Endpoint],
    call: MemberCall,
    timeout: Duration,
) -> Result<CallResponse, CallFailure> {
    let proposer = first_connected_proposer(client, proposers).await?;
    let path = proposer.prefixed_path(&format!("{PATH}?timeout_ms={}", timeout.as_millis().max(1)));
    let body = json!(CallRequest { call, has_begun: None }).to_string();
    let reply = match client
        .post_json(&proposer.address, &path, body.into(), timeout + NETWORK_DELAY_ALLOWANCE)
        .await
    {
        Ok(reply) => reply,
        Err(error @ ClientError::NotSent { .. }) => {
            return Err(CallFailure::NotApplied(error.to_string()));
        }
        Err(error) => return Err(CallFailure::Unknown(error.to_string())),
    };
    serde_json::from_slice(&reply.body).map_err(|_| {
        let why = reason(&reply.body).unwrap_or(reply.status.to_string());
        match reply.status {
            StatusCode::NOT_FOUND => CallFailure::NotApplied(CallRefusal::Format.to_string()),
            StatusCode::UNPROCESSABLE_ENTITY => CallFailure::Refused(why),
            status if status.is_client_error() => CallFailure::NotApplied(why),
            _ => CallFailure::Unknown(why),
        }
    })
}

/// Returns the epoch in `response`, or `None` if the cluster still has no table of machines.
fn outcome_of(response: CallResponse) -> Result<Option<TableEpoch>, CallFailure> {
    match response.result {
        Err(why) if response.is_unknown() => Err(CallFailure::Unknown(why.to_string())),
        Err(
            why @ (CallRefusal::NotLeader
            | CallRefusal::Timeout
            | CallRefusal::Format
            | CallRefusal::FilesDiffer),
        ) => Err(CallFailure::NotApplied(why.to_string())),
        Err(CallRefusal::NotFound) => Err(CallFailure::NoSuchMachine),
        Err(why) => Err(CallFailure::Refused(why.to_string())),
        Ok(epoch) => Ok(epoch),
    }
}

/// Returns the first of `proposers` that reaches a leader.
///
/// The client library's failover is not used for a change of machines. The change goes to a single
/// proposer and is never resent, so that the sender can tell whether it may have been applied. Only
/// the readiness check in this function tries one proposer after another.
async fn first_connected_proposer<'e>(
    client: &HttpClient,
    proposers: &'e [Endpoint],
) -> Result<&'e Endpoint, CallFailure> {
    let mut why = "no machine answers";
    for proposer in proposers {
        match client
            .get(
                &proposer.address,
                &proposer.prefixed_path("/readyz?connected=true"),
                NETWORK_DELAY_ALLOWANCE,
            )
            .await
        {
            Ok(reply) if reply.status.is_success() => return Ok(proposer),
            Ok(_) => why = "no machine reaches a leader",
            Err(_) => {}
        }
    }
    Err(CallFailure::NotApplied(why.to_owned()))
}

impl From<CallFailure> for Failure {
    fn from(failure: CallFailure) -> Self {
        match failure {
            CallFailure::NotApplied(why) => {
                Self::new(Exit::Unavailable, why).hint("`paxosd why` says what is wrong")
            }
            CallFailure::Refused(why) => {
                Self::new(Exit::Refused, why).hint("`paxosd members` shows the machines")
            }
            CallFailure::NoSuchMachine => {
                CallFailure::Refused(CallRefusal::NotFound.to_string()).into()
            }
            CallFailure::Unknown(why) => {
                Self::new(Exit::Unknown, format!("the machines may have changed: {why}"))
                    .hint("run the same command again")
            }
        }
    }
}
