//! Serves `POST /events`, which appends one named value to the list. It is a transaction with that
//! one operation.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_client::internal::AppendBody;
use paxosd_core::kv::{Extras, Txn};
use paxosd_http::Problem;
use paxosd_http::access::Admission;
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_node::client::problem::not_applied;
use serde_json::json;

use super::KvService;
use super::txn::stored_value;
use crate::list::check_values;
use crate::request::read_json_body;
use crate::response::HttpResult;

impl KvService {
    /// Handles `POST /events`.
    pub(crate) async fn append_event(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let extras = self.read_event(&mut request).await.map_err(not_applied)?;
        let applied = self.apply_txn(caller, &request, Txn::of(Vec::new()), extras).await?;
        let receipt = applied.receipt.ok_or_else(|| applied.result_lost_error())?;
        let body = json!({ "index": receipt.last_index.get() });
        Ok(json_response(StatusCode::OK, &applied.add_repeated_field(body)))
    }

    /// Reads the event in the body of `request`, as the part of a transaction that appends it.
    async fn read_event(&self, request: &mut Request<Incoming>) -> Result<Extras, Problem> {
        let config = self.settings.config();
        let event: AppendBody = parse_request(&read_json_body(&config, request).await?)?;
        if event.key.is_none() && event.key_base64.is_none() {
            return Err(Problem::bad_request("Name required")
                .detail("an event needs a `key`")
                .hint("send {\"key\": NAME, \"value\": …}; POST /send appends without a name"));
        }
        check_values(&config.limits, &[&event.value])?;
        Ok(Extras { then: vec![stored_value(&event)?], ..Extras::default() })
    }
}
