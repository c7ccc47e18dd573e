//! Serves `/notify` and `/heartbeat`, which remain only for compatibility with old callers.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_http::body::{json as json_response, parse_request};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::ListService;
use crate::request::{missing_field_error, read_json_body};
use crate::response::HttpResult;

/// The JSON body of the obsolete `POST /notify`. Its fields are only validated.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NotifyBody<'a> {
    learner_id: Option<u64>,
    proposal_number: Option<u64>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    learned_at: Option<String>,
}

/// The JSON body of the obsolete `POST /heartbeat`. Its fields are only validated.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeartbeatBody {
    #[serde(rename = "leader_id")]
    _leader_id: Option<u64>,
    #[serde(rename = "timestamp")]
    _timestamp: Option<f64>,
}

impl ListService {
    /// Handles the obsolete `POST /notify`: validates the fields, and does nothing else. Learners
    /// send their real notifications over node-to-node connections.
    pub(crate) async fn notify(&self, request: &mut Request<Incoming>) -> HttpResult {
        let body = read_json_body(&self.settings.config(), request).await?;
        let fields: NotifyBody<'_> = parse_request(&body)?;
        fields.learner_id.ok_or_else(|| missing_field_error("learner_id"))?;
        fields.proposal_number.ok_or_else(|| missing_field_error("proposal_number"))?;
        fields.value.ok_or_else(|| missing_field_error("value"))?;
        fields.learned_at.ok_or_else(|| missing_field_error("learned_at"))?;
        Ok(json_response(StatusCode::OK, &json!({ "status": "acknowledged" })))
    }

    /// Handles the obsolete `POST /heartbeat`: validates the fields, and does nothing else. A
    /// leader sends its real heartbeats to the acceptors, over node-to-node connections.
    pub(crate) async fn heartbeat(&self, request: &mut Request<Incoming>) -> HttpResult {
        let body: Bytes = read_json_body(&self.settings.config(), request).await?;
        let _checked: HeartbeatBody = parse_request(&body)?;
        Ok(json_response(StatusCode::OK, &json!({ "status": "acknowledged" })))
    }
}
