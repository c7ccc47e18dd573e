//! `GET /get-responses`: lists the newest values that were written through this node.

use hyper::StatusCode;
use paxosd_http::body::json as json_response;
use paxosd_node::clock::date_time;
use paxosd_node::gateway;
use serde::Serialize;
use serde_json::value::RawValue;

use super::ListService;
use crate::response::HttpResult;

#[derive(Serialize)]
struct ResponsesBody<'a> {
    responses: Vec<ResponseBody<'a>>,
}

/// A delivered value in the response of `/get-responses`.
#[derive(Serialize)]
pub(crate) struct ResponseBody<'a> {
    learner_id: u8,
    proposal_number: u64,
    value: Option<&'a RawValue>,
    learned_at: String,
    received_at: String,
    index: u64,
    request_id: String,
}

impl<'a> ResponseBody<'a> {
    pub(crate) fn of(response: &'a gateway::Response) -> Self {
        Self {
            learner_id: response.learner.node().get(),
            proposal_number: response.proposal_number,
            value: serde_json::from_slice(&response.value).ok(),
            learned_at: date_time(response.learned_at_ms),
            received_at: date_time(response.received_at_ms),
            index: response.index.get(),
            request_id: response.request.to_string(),
        }
    }
}

impl ListService {
    pub(crate) async fn get_responses(&self) -> HttpResult {
        let responses = self.list.responses().await?;
        let responses = responses.iter().map(ResponseBody::of).collect();
        Ok(json_response(StatusCode::OK, &ResponsesBody { responses }))
    }
}
