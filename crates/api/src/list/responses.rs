//! `GET /get-responses`: lists the newest values that were written through this node.

use hyper::StatusCode;
use paxosd_http::Query;
use paxosd_http::body::json as json_response;
use paxosd_node::clock::date_time;
use paxosd_node::gateway;
use paxosd_node::learner::KeyField;
use serde::Serialize;
use serde_json::value::RawValue;

use super::ListService;
use super::values::parse_filter;
use crate::response::HttpResult;

/// The response body of `GET /get-responses`.
#[derive(Serialize)]
struct ResponsesBody<'a> {
    responses: Vec<ResponseBody<'a>>,
    /// How many values the filter has left out, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted: Option<usize>,
}

/// A delivered value in the response of `/get-responses`.
#[derive(Serialize)]
pub(crate) struct ResponseBody<'a> {
    /// The id of the learner that reported the value to this node.
    learner_id: u8,
    /// The proposal number of the ballot at which the value was chosen.
    proposal_number: u64,
    #[serde(flatten)]
    key: KeyField,
    value: Option<&'a RawValue>,
    /// The size of the value's JSON, if the value itself is not shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
    /// When the learner delivered the value. From format version 10 on, a value that this node has
    /// reloaded after a restart has the time at which the leader proposed it instead.
    learned_at: String,
    /// When this node received the learner's report.
    received_at: String,
    /// The position of the value in the list of values.
    index: u64,
    request_id: String,
}

impl<'a> ResponseBody<'a> {
    /// Describes a response whose value is in its stored form.
    pub(crate) fn of(response: &'a gateway::Response) -> Self {
        let (key, json) = KeyField::split(&response.value);
        Self {
            learner_id: response.learner.node().get(),
            proposal_number: response.proposal_number,
            key,
            value: serde_json::from_slice(json).ok(),
            bytes: None,
            learned_at: date_time(response.learned_at_ms),
            received_at: date_time(response.received_at_ms),
            index: response.index.get(),
            request_id: response.request.to_string(),
        }
    }

    /// Replaces the value and its name by the value's size.
    pub(crate) fn with_size_only(self) -> Self {
        let bytes = self.value.map(|value| value.get().len());
        Self { key: KeyField::default(), value: None, bytes, ..self }
    }
}

impl ListService {
    pub(crate) fn get_responses(&self, query: Query<'_>) -> HttpResult {
        let filter = parse_filter(query)?.unwrap_or_else(|| self.learners.default_filter());
        let all = self.list.responses();
        let shown = all.iter().filter(|response| !filter.omits(&response.value));
        let responses: Vec<_> = shown.map(ResponseBody::of).collect();
        let omitted = Some(all.len() - responses.len()).filter(|count| *count > 0);
        Ok(json_response(StatusCode::OK, &ResponsesBody { responses, omitted }))
    }
}
