//! Serves `/prepare` and `/accept`, with which a person acts as a proposer by hand.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::paxos::acceptor::{Reply, Request as Ask};
use paxosd_core::paxos::message::{Accepted, Refusal, ToAcceptor};
use paxosd_core::types::{
    Ballot, Batch, Command, CommandId, NodeId, Operation, Sequence, SessionId, Slot,
};
use paxosd_http::Problem;
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_node::Settings;
use paxosd_node::acceptor::{AcceptorHandle, AcceptorState};
use paxosd_node::client::problem::stopping;
use paxosd_node::clock::Clock;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::check_protocol_calls_enabled;
use crate::list::{check_value, render_values};
use crate::request::{missing_field_error, read_json_body};
use crate::response::HttpResult;

/// How far the round number of a hand-written ballot may be ahead of the clock. Round numbers are
/// Unix times in milliseconds. Without a limit, one call could use up all ballots.
const ROUND_AHEAD_OF_CLOCK_MS_MAX: u64 = 24 * 3600 * 1000;

/// The JSON body of `POST /prepare`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PrepareBody {
    proposer_id: Option<u64>,
    proposal_number: Option<u64>,
    /// The first slot for which the acceptor reports its accepted values.
    from_slot: Option<u64>,
    /// The maximum number of accepted values in the response.
    limit: Option<usize>,
    /// The original system sends this field. It has no effect.
    #[serde(rename = "is_leader_election")]
    _is_leader_election: Option<IgnoredAny>,
}

/// The JSON body of `POST /accept`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AcceptBody<'a> {
    proposer_id: Option<u64>,
    proposal_number: Option<u64>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    client_id: Option<u64>,
    slot: Option<u64>,
    /// The original system sends this field. It has no effect.
    #[serde(rename = "is_leader_election")]
    _is_leader_election: Option<IgnoredAny>,
}

/// The response to `POST /prepare` if the acceptor has promised the ballot.
#[derive(Serialize)]
struct PromiseBody {
    status: &'static str,
    /// The proposal number of the vote with the highest slot in the acceptor's reply, or 0.
    accepted_proposal_number: u64,
    accepted_value: Option<Box<RawValue>>,
    /// One page of the values that the acceptor has accepted.
    accepted: Vec<AcceptedBody>,
    /// The first slot of the next page of `accepted`. `None` on the last page.
    next_slot: Option<u64>,
    /// The acceptor has discarded its votes up to and including this slot. These slots are chosen.
    trimmed_slot: u64,
}

/// A value that the acceptor has accepted in one slot, as `PromiseBody` lists it.
#[derive(Serialize)]
struct AcceptedBody {
    slot: u64,
    proposal_number: u64,
    value: Option<Box<RawValue>>,
}

impl AcceptedBody {
    fn of(entry: &Accepted) -> Self {
        Self {
            slot: entry.slot.get(),
            proposal_number: entry.ballot.proposal_number(),
            value: render_values(&entry.batch),
        }
    }
}

/// Serves `/prepare` and `/accept` on an acceptor.
#[derive(Debug)]
pub(crate) struct BallotService {
    /// Reads the node's current configuration.
    settings: Settings,
    clock: Clock,
    acceptor: AcceptorHandle,
}

impl BallotService {
    pub(crate) const fn new(settings: Settings, clock: Clock, acceptor: AcceptorHandle) -> Self {
        Self { settings, clock, acceptor }
    }

    /// Handles `POST /prepare`: sends a phase 1 message to the acceptor, and returns its promise
    /// with the accepted values.
    pub(crate) async fn prepare(&self, request: &mut Request<Incoming>) -> HttpResult {
        check_protocol_calls_enabled(&self.settings.config())?;
        let body = read_json_body(&self.settings.config(), request).await?;
        let fields: PrepareBody = parse_request(&body)?;
        let ballot = self.validate_ballot(fields.proposer_id, fields.proposal_number)?;
        let from_slot = Slot::new(fields.from_slot.unwrap_or(1).max(1));
        let limit = fields.limit.unwrap_or(1000).clamp(1, 10_000);
        let reply = self.ask_acceptor(ToAcceptor::Prepare { ballot, from_slot }).await?;
        let Reply::Promise { mut accepted, next_slot, trimmed_slot, .. } = reply else {
            return nack_response(&reply);
        };
        let newest = accepted.last().cloned();
        let next = accepted.get(limit).map(|entry| entry.slot).or(next_slot);
        accepted.truncate(limit);
        let number = newest.as_ref().map_or(0, |vote| vote.ballot.proposal_number());
        let body = PromiseBody {
            status: "promise",
            accepted_proposal_number: number,
            accepted_value: newest.and_then(|vote| render_values(&vote.batch)),
            accepted: accepted.iter().map(AcceptedBody::of).collect(),
            next_slot: next.map(Slot::get),
            trimmed_slot: trimmed_slot.get(),
        };
        Ok(json_response(StatusCode::OK, &body))
    }

    /// Handles `POST /accept`: sends a phase 2 message to the acceptor. Without `slot`, the value
    /// goes into the slot after the acceptor's highest vote.
    pub(crate) async fn accept(&self, request: &mut Request<Incoming>) -> HttpResult {
        check_protocol_calls_enabled(&self.settings.config())?;
        let body: Bytes = read_json_body(&self.settings.config(), request).await?;
        let fields: AcceptBody<'_> = parse_request(&body)?;
        let ballot = self.validate_ballot(fields.proposer_id, fields.proposal_number)?;
        let Some(value) = fields.value.filter(|value| value.get() != "null") else {
            return Err(missing_field_error("value"));
        };
        check_value(&self.settings.config().limits, value)?;
        let origin = fields
            .client_id
            .and_then(|id| NodeId::new(id).ok())
            .unwrap_or_else(|| ballot.proposer.node());
        let status = self.acceptor.status();
        let highest = status.highest_voted.max(status.trimmed_slot);
        let slot = fields.slot.map_or(highest.next(), Slot::new);
        let batch = manual_batch(slot, value.get(), origin);
        let accept =
            ToAcceptor::Accept { ballot, slot, first_unchosen: Slot::ZERO, learner: None, batch };
        let reply = self.ask_acceptor(accept).await?;
        let Reply::Vote { vote, .. } = reply else { return nack_response(&reply) };
        let slot = vote.slot.get();
        Ok(json_response(StatusCode::OK, &json!({ "status": "accepted", "slot": slot })))
    }

    /// Returns the ballot that a request names. Fails if the proposal number belongs to another
    /// proposer, or is too far ahead of the clock.
    fn validate_ballot(
        &self,
        proposer: Option<u64>,
        number: Option<u64>,
    ) -> Result<Ballot, Problem> {
        let proposer = proposer.ok_or_else(|| missing_field_error("proposer_id"))?;
        let number = number.ok_or_else(|| missing_field_error("proposal_number"))?;
        let wrong = |why: String| {
            Problem::bad_request("Bad proposal number").detail(why).hint(
                "write round * 100 + proposer_id, with a round near the clock in milliseconds",
            )
        };
        let ballot =
            Ballot::from_proposal_number(number).map_err(|error| wrong(error.to_string()))?;
        if u64::from(ballot.proposer.node().get()) != proposer {
            return Err(wrong(format!("{number} is not a proposal number of proposer {proposer}")));
        }
        let latest = self.clock.unix_ms().saturating_add(ROUND_AHEAD_OF_CLOCK_MS_MAX);
        if ballot.round > latest {
            return Err(wrong(format!(
                "round {} is more than a day ahead of the clock",
                ballot.round
            )));
        }
        Ok(ballot)
    }

    /// Sends `message` to the acceptor in its current epoch. Fails if the acceptor does not vote.
    async fn ask_acceptor(&self, message: ToAcceptor) -> Result<Reply, Problem> {
        let acceptor = &self.acceptor;
        let status = acceptor.status();
        let epoch = match status.state {
            AcceptorState::Voting(epoch) => epoch,
            AcceptorState::Unformed => {
                return Err(Problem::unavailable("Not formed", Duration::from_secs(1))
                    .detail("the cluster has not been formed yet"));
            }
            AcceptorState::Stranger(_) | AcceptorState::Outdated(_) | AcceptorState::Damaged(_) => {
                return Err(Problem::unavailable("Not voting", Duration::from_secs(60))
                    .detail(status.fault().unwrap_or_default()));
            }
        };
        let request = Ask { from: self.settings.me(), epoch: Some(epoch), message };
        let too_many = || {
            let after = Duration::from_secs(1);
            Problem::too_many_requests("The acceptor's queue is full", after)
        };
        acceptor.ask(request).await.ok_or_else(too_many)
    }
}

/// Returns the response for a `Nack`: status 200, with `"status": "rejected"` and the reason.
fn nack_response(reply: &Reply) -> HttpResult {
    let Reply::Nack { refusal, .. } = reply else { return Err(stopping()) };
    let message = match refusal {
        Refusal::Promised(promised) => {
            let number = promised.proposal_number();
            format!("Already promised to higher proposal number: {number}")
        }
        Refusal::Trimmed(slot) => format!("Slots through {slot} are chosen and trimmed"),
        Refusal::BeyondWindow(slot) => format!("Slots beyond {slot} are not accepted yet"),
        Refusal::OtherValue => {
            "Another proposal was accepted in this slot: name a free slot".to_owned()
        }
        Refusal::NotPromised => "This number was not promised: prepare it first".to_owned(),
    };
    Ok(json_response(StatusCode::OK, &json!({ "status": "rejected", "message": message })))
}

/// Builds the batch for a hand-written value. Its session id is a hash of the request without the
/// ballot, so calls to several acceptors, and a retry with a higher ballot, produce the same batch.
fn manual_batch(slot: Slot, value: &str, origin: NodeId) -> Batch {
    let text = format!("{slot}/{origin}/{value}");
    let digest = paxosd_core::types::xxh3::xxh3_128(text.as_bytes());
    let session = SessionId::by_hand(digest);
    let command = |sequence, operation| Command {
        id: CommandId { session, sequence: Sequence(sequence) },
        lowest_open: Sequence(1),
        origin,
        operation,
    };
    let values = vec![Bytes::copy_from_slice(value.as_bytes())];
    Batch::of(&[
        command(0, Operation::Open),
        command(1, Operation::Write { key: None, guards: None, values }),
    ])
}
