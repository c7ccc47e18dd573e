//! Serves `GET /keys` on a client node, which forwards the read to an available learner.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, Response, Uri};
use paxosd_core::kv::{Lookup, LookupContent, LookupResult};
use paxosd_core::types::Pass;
use paxosd_http::access::Admission;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::client::{CallError, UseHttp};

use super::KvService;
use super::json::{
    check_scope_covers_uri, key_in_path, raw_value_response, single_key_range, single_key_response,
};
use crate::request::{is_linearizable, timeout_of};
use crate::response::{HttpResult, with_served_by_header};

impl KvService {
    /// Handles `GET /keys` and `GET /keys/{key}`. The read of one key uses the persistent
    /// node-to-node connection (link) to a learner if it can. Other reads are forwarded over HTTP,
    /// because learners serve the same paths.
    pub(crate) async fn read_keys(
        &self,
        caller: &Admission,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let mut permissions = self.kv.permissions(caller);
        permissions.check(|scope| check_scope_covers_uri(scope, request.uri()), |_| None).await?;
        let query = Query::of(request.uri());
        let timeout = timeout_of(&self.settings.config(), query)?;
        let key = key_in_path(request.uri());
        if query.flag("raw", false)? {
            return Box::pin(self.read_raw(caller, key, query, timeout)).await;
        }
        let use_http = match self.read_over_link(permissions.pass(), key, query, timeout).await {
            Ok(response) => return Ok(response),
            Err(use_http) => use_http,
        };
        // The learner sees a forwarded read as this node's own, and cannot check the user's
        // permissions. So make sure here that the caller has not been revoked.
        if is_linearizable(query).unwrap_or(true) {
            permissions.confirm().await?;
            permissions
                .check(|scope| check_scope_covers_uri(scope, request.uri()), |_| None)
                .await?;
        }
        self.forward_to_learner(use_http, request.uri()).await
    }

    /// Reads one key for `?raw`. The request is not forwarded, because an older learner would
    /// ignore the option.
    async fn read_raw(
        &self,
        caller: &Admission,
        key: Bytes,
        query: Query<'_>,
        timeout: Duration,
    ) -> HttpResult {
        let lookup = Lookup::Range(single_key_range(key.clone(), query)?);
        let found = self.kv.look_up_for(caller, &lookup, is_linearizable(query)?, timeout).await?;
        let LookupContent::Range(found) = found.content else {
            return Err(CallError::UnreadableAnswer.into());
        };
        raw_value_response(&key, &found)
    }

    /// Forwards a `GET` of `uri` to a learner. The learner sees this node's permissions, so the
    /// caller's must have been checked before.
    pub(super) async fn forward_to_learner(&self, use_http: UseHttp, uri: &Uri) -> HttpResult {
        let query = Query::of(uri);
        let timeout = timeout_of(&self.settings.config(), query)?;
        let path = uri.path_and_query().map_or("/keys", |path| path.as_str());
        let is_linearizable = is_linearizable(query).unwrap_or(false);
        let forwarded = self.learners.forward(use_http, path, is_linearizable, timeout);
        let (learner, response) = Box::pin(forwarded).await?;
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }

    /// Reads one key over the persistent node-to-node connection (link) to a learner. Returns
    /// `UseHttp` if the read must be forwarded over HTTP instead.
    ///
    /// HTTP is needed for a list of keys, for invalid options, and if the learner refuses the read.
    /// Over HTTP, the learner explains the error, and another learner may have a revision that this
    /// one lacks.
    async fn read_over_link(
        &self,
        pass: Option<Pass>,
        key: Bytes,
        query: Query<'_>,
        timeout: Duration,
    ) -> Result<Response<Body>, UseHttp> {
        let (Ok(linearizable), Ok(range), false) =
            (is_linearizable(query), single_key_range(key.clone(), query), key.is_empty())
        else {
            return Err(UseHttp::default());
        };
        let lookup = Lookup::Range(range).with_pass(pass);
        let (learner, found) = self
            .learners
            .look_up_over_link(&lookup, lookup.to_bytes(), linearizable, timeout)
            .await?;
        let Ok(LookupResult { content: LookupContent::Range(found), .. }) =
            LookupResult::decode(found)
        else {
            return Err(UseHttp::default());
        };
        let response = single_key_response(&key, &found).unwrap_or_else(Problem::into_response);
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }
}
