//! Serves `POST /revision`, which raises the store's revision above that of another store. After a
//! migration, clients then never see the revision go backwards.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::kv::{RAISE_MAX, Refusal, Request as Change};
use paxosd_core::types::{FormatVersion, Revision};
use paxosd_http::access::Admission;
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_http::{Problem, Query};
use paxosd_node::client::CallError;
use serde::Deserialize;
use serde_json::json;

use super::KvService;
use crate::request::{read_json_body, timeout_of};
use crate::response::HttpResult;

/// The body of `POST /revision`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `above`")]
struct RaiseRevisionBody {
    /// The store's revision is raised above this number, normally the newest revision of the store
    /// from which the keys are migrated.
    above: u64,
}

impl KvService {
    /// Handles `POST /revision`: raises the revision, unless it is already higher.
    pub(crate) async fn raise_revision(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let body = read_json_body(&self.settings.config(), &mut request).await?;
        let RaiseRevisionBody { above } = parse_request(&body)?;
        drop(body);
        if above > RAISE_MAX {
            return Err(Problem::bad_request("The revision is too high")
                .detail("JSON parsers could not represent the later revisions exactly")
                .hint(format!("name a revision of at most {RAISE_MAX}")));
        }
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        match self.kv.change_for(caller, Change::Raise(Revision::new(above)), timeout).await {
            Ok(changed) => {
                let is_raised = changed.after > changed.before;
                let body = json!({ "revision": changed.after.get(), "raised": is_raised });
                Ok(json_response(StatusCode::OK, &body))
            }
            Err(CallError::Refused(Refusal::Malformed)) => {
                Err(Problem::conflict("The cluster cannot raise its revision yet")
                    .detail(format!("this needs format version {}", FormatVersion::JUMPS))
                    .hint("upgrade all nodes, and do not set cluster.format_max lower"))
            }
            Err(error) => Err(error.into()),
        }
    }
}
