//! Serves `POST /store/prune`, which revokes leases, but only those that have no keys at that
//! moment.

use futures_util::{StreamExt as _, stream};
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::kv::{LeaseId, Refusal, Request as Change, Scope};
use paxosd_http::access::Admission;
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_http::{Problem, Query};
use paxosd_node::client::CallError;
use serde::Deserialize;
use serde_json::json;

use super::KvService;
use crate::request::{read_json_body, timeout_of};
use crate::response::HttpResult;

/// The maximum number of leases in one request.
const LEASES_PER_REQUEST_MAX: usize = 1000;

/// How many leases of a request are revoked concurrently.
const CONCURRENT_REVOCATIONS_MAX: usize = 128;

/// The body of `POST /store/prune`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PruneBody {
    /// The ids of the leases to revoke if they have no keys.
    leases: Vec<i64>,
}

impl KvService {
    /// Handles `POST /store/prune`. The route has checked that the caller may write all keys.
    pub(crate) async fn revoke_empty_leases(&self, mut request: Request<Incoming>) -> HttpResult {
        let config = self.settings.config();
        let PruneBody { leases } = parse_request(&read_json_body(&config, &mut request).await?)?;
        if leases.len() > LEASES_PER_REQUEST_MAX {
            let hint = format!("send at most {LEASES_PER_REQUEST_MAX} in one request");
            return Err(Problem::bad_request("Bad lease").detail("there are too many").hint(hint));
        }
        let timeout = timeout_of(&config, Query::of(request.uri()))?;
        // Revoke as a caller that may write no key. Learners revoke a lease only if the caller may
        // write all its keys, so exactly the empty leases are revoked. This avoids a race with a
        // write that attaches a new key.
        let mut without_keys = Admission::of_node();
        without_keys.scope = Scope::of(&[], &[]);
        let revoke = |lease| self.kv.change_for(&without_keys, Change::Revoke(lease), timeout);
        let leases = stream::iter(leases.into_iter().filter_map(LeaseId::new));
        let mut outcomes = leases.map(revoke).buffer_unordered(CONCURRENT_REVOCATIONS_MAX);
        let mut revoked = 0;
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(_) => revoked += 1,
                Err(CallError::Refused(Refusal::SharedLease | Refusal::LeaseNotFound)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(json_response(StatusCode::OK, &json!({ "revoked": revoked })))
    }
}
