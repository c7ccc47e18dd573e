//! Serves `POST /send` and `POST /propose`, which append to the list of values. Both hand the write
//! to this node's gateway task, which sends it to the leader, and respond with its outcome.

use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::FileLines;
use paxosd_http::access::Admission;
use paxosd_http::body::{is_ndjson, json as json_response};
use paxosd_http::{Problem, Query};
use paxosd_node::client::problem::{not_applied, stopping};
use paxosd_node::client::{Delivery, Settled};
use paxosd_node::gateway::Append;
use paxosd_node::proposer_status;
use serde::Serialize;

use super::guards::{file_lines_of, guards_of};
use super::{ListService, Write};
use crate::request::{read_json_body, timeout_or_default};
use crate::response::HttpResult;

/// The response to a write that did not fail.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum WriteResponse {
    /// The write is under way, and its caller does not wait for it.
    Accepted(AcceptedBody),
    /// The write was chosen and delivered.
    Delivered(WrittenBody),
}

/// The response to a write whose caller does not wait for the outcome.
#[derive(Serialize)]
pub(crate) struct AcceptedBody {
    request_id: String,
    status: &'static str,
}

/// The response to a write that was chosen and appended to the list of values.
#[derive(Serialize)]
pub(crate) struct WrittenBody {
    status: &'static str,
    /// This field, `proposal_number` and `slot` are omitted if the request is a retry and its value
    /// has since been deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    proposer_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proposal_number: Option<u64>,
    request_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u64>,
    /// The position in the list of values of the written value, or of the first of several.
    index: u64,
    /// The index of the first value. Present only if the caller sent an array in `values`.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_index: Option<u64>,
    /// The index of the last value. Present only if the caller sent an array in `values`.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_index: Option<u64>,
}

impl WriteResponse {
    /// Builds the response. `status` is the text of the `status` field for a delivered write.
    /// `has_values_array` adds the first and the last index.
    pub(super) fn of(settled: Settled, status: &'static str, has_values_array: bool) -> Self {
        match settled {
            Settled::Accepted(id) => {
                Self::Accepted(AcceptedBody { request_id: id.to_string(), status: "accepted" })
            }
            Settled::Delivered(Delivery { request_id, first, last, chosen }) => {
                let (slot, proposal_number) = chosen.unzip();
                Self::Delivered(WrittenBody {
                    status,
                    proposer_id: proposal_number.map(|number| number % 100),
                    proposal_number,
                    request_id,
                    slot,
                    index: first.get(),
                    first_index: has_values_array.then(|| first.get()),
                    last_index: has_values_array.then(|| last.get()),
                })
            }
        }
    }
}

impl ListService {
    /// Handles `POST /send` on a client node: appends the values in a JSON body, or the lines of an
    /// NDJSON body.
    pub(crate) async fn send(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        if is_ndjson(request.headers()) {
            return Box::pin(self.send_lines(caller, request)).await.map_err(not_applied);
        }
        let body =
            read_json_body(&self.settings.config(), &mut request).await.map_err(not_applied)?;
        let query = Query::of(request.uri());
        let write = Write::parse(&self.settings.config().limits, &body, request.headers(), query)
            .map_err(not_applied)?;
        // The values are copied. Free the body's memory now, because the outcome may take a long
        // time.
        drop(body);
        let lines = file_lines_of(request.headers(), write.values.len()).map_err(not_applied)?;
        self.write(caller, write, lines, "value sent").await
    }

    /// Handles `POST /propose` on a proposer. With `?forward=false`, only the leader accepts the
    /// write.
    pub(crate) async fn propose(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let uri = request.uri().clone();
        let query = Query::of(&uri);
        let forward = query.flag("forward", true).map_err(not_applied)?;
        let body =
            read_json_body(&self.settings.config(), &mut request).await.map_err(not_applied)?;
        let write =
            Write::parse_proposal(&self.settings.config().limits, &body, request.headers(), query)
                .map_err(not_applied)?;
        if !forward {
            let status = proposer_status(self.proposer.as_ref()).await.ok_or_else(stopping)?;
            if !status.is_leader {
                let leader = status.leader.map(|ballot| u64::from(ballot.proposer.node().get()));
                return Err(Problem::forbidden("Not the leader")
                    .outcome(Outcome::NotApplied)
                    .leader(leader)
                    .member("current_leader", leader)
                    .hint("send it to the leader, or leave out forward=false"));
            }
        }
        // The values are copied. Free the body's memory now, because the outcome may take a long
        // time.
        drop(body);
        let lines = file_lines_of(request.headers(), write.values.len()).map_err(not_applied)?;
        self.write(caller, write, lines, "proposal received").await
    }

    /// Returns how long a write waits for its outcome: `timeout_ms`, or else `client.timeout_ms`.
    pub(super) fn timeout(&self, timeout_ms: Option<u64>) -> Duration {
        timeout_or_default(timeout_ms, self.settings.config().client.timeout_ms)
    }

    /// Writes the values, and responds with `status` when they are delivered. `lines` says which
    /// lines of a file the values are.
    async fn write(
        &self,
        caller: &Admission,
        write: Write,
        lines: Option<FileLines>,
        status: &'static str,
    ) -> HttpResult {
        let _meter = self.list.meter(&write.values);
        let mut permissions = self.list.permissions(caller);
        // With `wait=false`, the write cannot be retried if the learners find that it was
        // authorized with outdated permissions. So refresh the user's permissions first.
        if !write.wait {
            permissions.confirm().await?;
            self.list.await_users().await;
        }
        let settled = loop {
            let append = Append {
                values: write.values.clone(),
                key: write.key,
                guards: write.key.map(|_| Box::new(guards_of(&caller.caller, lines))),
                pass: permissions.pass(),
                timeout: self.timeout(write.timeout_ms),
                wait: write.wait,
            };
            let settled = self.list.settled(self.list.submit(append, None).await?).await;
            if !permissions.retries(settled.as_ref().err()).await? {
                break settled?;
            }
        };
        let response = WriteResponse::of(settled, status, write.has_values_array);
        let code = match response {
            WriteResponse::Accepted(_) => StatusCode::ACCEPTED,
            WriteResponse::Delivered(_) => StatusCode::OK,
        };
        Ok(json_response(code, &response))
    }
}
