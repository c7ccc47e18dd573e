//! `POST /compact`: drops the history of the keys before a revision.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::KvService;
use crate::api::request::{json_body, timeout_of};
use crate::api::response::HttpResult;
use crate::http::Query;
use crate::http::access::Admission;
use crate::http::body::{json as json_answer, parse_json};
use crate::kv::Request as Change;
use crate::types::Revision;

/// The body of the request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CompactBody {
    /// The first revision that stays.
    revision: u64,
}

impl KvService {
    /// Compacts the history.
    pub(in crate::api) async fn compact(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let CompactBody { revision } =
            parse_json(&json_body(&self.settings.config(), &mut request).await?)?;
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        let changed =
            self.kv.change_for(caller, Change::Compact(Revision::new(revision)), timeout).await?;
        let body = json!({ "revision": changed.after.get(), "compacted_revision": revision });
        Ok(json_answer(StatusCode::OK, &body))
    }
}
