//! Serves `GET /keys` on a client node, which forwards the read to an available learner.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, Uri};
use paxosd_core::kv::{Entry, Lookup, LookupContent, LookupResult};
use paxosd_http::access::Admission;
use paxosd_http::{Problem, Query};
use paxosd_node::client::{CallError, ShortRead, UseHttp};

use super::KvService;
use super::authors::{AuthorView, forwarding_path};
use super::json::{
    check_scope_covers_uri, entry_json, key_in_path, raw_value_response, single_key_range,
    single_key_response,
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
        let uri = request.uri();
        let (Ok(is_linearizable), Ok(range), false) =
            (is_linearizable(query), single_key_range(key.clone(), query), key.is_empty())
        else {
            // A list of keys needs HTTP. So do invalid options, which the learner explains.
            Box::pin(self.confirm_before_forwarding(caller, uri)).await?;
            return self.forward_to_learner(caller, uri).await;
        };
        let view = AuthorView::at_client_node(caller, query)?;
        let lookup = Lookup::Range(range).with_pass(permissions.pass());
        // A refusal is repeated over HTTP. There the learner explains the error, and another
        // learner may have a revision that this one lacks.
        let render = |body| {
            let (result, author) = LookupResult::decode_with_author(body).ok()?;
            let LookupContent::Range(found) = result.content else { return None };
            let to_json = |entry: &Entry| view.add(entry_json(entry, true), &author);
            Some(single_key_response(&key, &found, to_json).unwrap_or_else(Problem::into_response))
        };
        let path = || async {
            self.confirm_before_forwarding(caller, uri).await?;
            Ok(forwarding_path(caller, uri))
        };
        let short = ShortRead::Keys { lookup: &lookup, is_linearizable };
        let (learner, response) =
            self.learners.read_short_or_forward(short, timeout, render, path).await?;
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }

    /// Makes sure that `caller` has not been revoked, if the read of `uri` is linearizable. The
    /// learner sees a forwarded read as this node's own, and cannot check the user's permissions.
    async fn confirm_before_forwarding(
        &self,
        caller: &Admission,
        uri: &Uri,
    ) -> Result<(), CallError> {
        if !is_linearizable(Query::of(uri)).unwrap_or(true) {
            return Ok(());
        }
        let mut permissions = self.kv.permissions(caller);
        permissions.confirm().await?;
        permissions.check(|scope| check_scope_covers_uri(scope, uri), |_| None).await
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
        let found = self.kv.look_up(caller, &lookup, is_linearizable(query)?, timeout).await?;
        let LookupContent::Range(found) = found.content else {
            return Err(CallError::UnreadableAnswer.into());
        };
        raw_value_response(&key, &found)
    }

    /// Forwards a `GET` of `uri` to a learner. The learner sees this node's permissions, so the
    /// caller's must have been checked before.
    pub(super) async fn forward_to_learner(&self, caller: &Admission, uri: &Uri) -> HttpResult {
        let query = Query::of(uri);
        let timeout = timeout_of(&self.settings.config(), query)?;
        let path = &forwarding_path(caller, uri);
        let is_linearizable = is_linearizable(query).unwrap_or(false);
        let forwarded = self.learners.forward(UseHttp::default(), path, is_linearizable, timeout);
        let (learner, response) = Box::pin(forwarded).await?;
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }
}
