//! Serves `GET /read` on a client node, which forwards the read of values to an available learner.

use std::future::ready;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::paxos::message::Reading;
use paxosd_core::reads::Filter;
use paxosd_core::types::Index;
use paxosd_http::Query;
use paxosd_http::body::json_bytes;
use paxosd_node::client::{ShortRead, UseHttp};

use super::ListService;
use super::older_learner::{
    complete_page, complete_page_text, from_current_learner, is_from_older_learner,
    refuse_older_learner,
};
use super::values::{parse_filter, parse_read_query};
use crate::request::{is_linearizable, timeout_of};
use crate::response::{HttpResult, with_served_by_header};

/// The maximum number of values in a read that uses the persistent node-to-node connection (link)
/// to a learner. Longer reads use HTTP.
const VALUES_PER_LINK_READ_MAX: u32 = 16;

impl ListService {
    /// Handles `GET /read` by forwarding it to a learner. A short read uses the persistent
    /// node-to-node connection (link) if it can. All other reads use HTTP.
    pub(crate) async fn read(&self, request: Request<Incoming>) -> HttpResult {
        let query = Query::of(request.uri());
        let timeout = timeout_of(&self.settings.config(), query)?;
        let filter = parse_filter(query)?.unwrap_or_else(|| self.learners.default_filter());
        let path = || {
            let query = request.uri().query();
            query.map_or_else(|| "/get-values".to_owned(), |query| format!("/get-values?{query}"))
        };
        // While authentication is enabled, a learner serves reads only over HTTP, so do not try the
        // node-to-node connection.
        let (learner, response) = if let Some(reading) = parse_read_if_short(query)
            && !self.list.are_users_enabled()
        {
            let short = ShortRead::Values(reading);
            let render = |body| {
                let page = complete_page_text(body, filter)?;
                Some(from_current_learner(json_bytes(StatusCode::OK, page)))
            };
            self.learners
                .read_short_or_forward(short, timeout, render, || ready(Ok(path())))
                .await?
        } else {
            let is_linearizable = is_linearizable(query).unwrap_or(false);
            let path = path();
            Box::pin(self.learners.forward(UseHttp::default(), &path, is_linearizable, timeout))
                .await?
        };
        if filter == Filter::All {
            parse_read_query(&self.settings.config(), query)?;
            refuse_older_learner(&response)?;
        }
        let response = if is_from_older_learner(&response) {
            Box::pin(complete_page(response, filter)).await?
        } else {
            response
        };
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }
}

/// Returns the read that `query` requests, or `None` if the query is invalid, has a filter, or
/// is too long for the node-to-node connection.
fn parse_read_if_short(query: Query<'_>) -> Option<Reading> {
    let linearizable = is_linearizable(query).ok()?;
    let limit = query.parse("limit").ok()??;
    let after = Index::new(query.parse("after").ok()?.unwrap_or(0));
    let from = query.parse("from").ok()?.map(Index::new);
    let reading = Reading { linearizable, after, from, limit };
    let is_short = (1..=VALUES_PER_LINK_READ_MAX).contains(&limit);
    (is_short && query.get("filter").is_none()).then_some(reading)
}
