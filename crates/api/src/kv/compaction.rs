//! Serves `POST /compact`, which drops the history of the keys before a revision.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::kv::Request as Change;
use paxosd_core::types::Revision;
use paxosd_http::Query;
use paxosd_http::access::Admission;
use paxosd_http::body::{json as json_response, parse_request};
use serde::Deserialize;
use serde_json::json;

use super::KvService;
use crate::request::{read_json_body, timeout_of};
use crate::response::HttpResult;

/// The body of `POST /compact`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CompactBody {
    /// The oldest revision that stays readable.
    revision: u64,
}

impl KvService {
    /// Handles `POST /compact`.
    pub(crate) async fn compact(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let CompactBody { revision } =
            parse_request(&read_json_body(&self.settings.config(), &mut request).await?)?;
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        let changed =
            self.kv.change_for(caller, Change::Compact(Revision::new(revision)), timeout).await?;
        let body = json!({ "revision": changed.after.get(), "compacted_revision": revision });
        Ok(json_response(StatusCode::OK, &body))
    }
}
