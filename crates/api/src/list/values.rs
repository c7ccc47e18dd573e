//! Serves reads of the list on a learner: a page, one value, or the newest values of one gateway.

use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_config::Config;
use paxosd_core::kv::{Named, Sender};
use paxosd_core::paxos::log_file::ValueAt;
use paxosd_core::paxos::message::Reading;
use paxosd_core::reads::Filter;
use paxosd_core::types::{Index, NodeId};
use paxosd_http::body::{json as json_response, json_bytes};
use paxosd_http::{Problem, Query};
use paxosd_node::client::CallError;
use paxosd_node::learner::{KeyField, Origin, Text, Wanted};
use serde::Serialize;
use serde_json::value::RawValue;

use super::ValuesService;
use super::older_learner::from_current_learner;
use crate::request::{is_linearizable, timeout_of};
use crate::response::HttpResult;

/// The default number of values on a page.
const PAGE_VALUES_DEFAULT: usize = 1000;

/// How many of the newest values `/deliveries/{client}` searches to find those that were written
/// through the node `client`.
const VALUES_SEARCHED_FOR_DELIVERIES: u64 = 10_000;

/// The maximum total size of the values that `/deliveries` returns.
const DELIVERIES_BYTES_MAX: usize = 4 << 20;

impl ValuesService {
    /// Handles `GET /get-values`: returns a page of values.
    pub(crate) async fn get_values(&self, request: &Request<Incoming>) -> HttpResult {
        let query = Query::of(request.uri());
        let (reading, timeout) = parse_read_query(&self.settings.config(), query)?;
        let filter = parse_filter(query)?.unwrap_or_else(|| self.learner.default_filter());
        let mut plan =
            self.learner.plan(reading, timeout).await.map_err(|error| self.read_error(error))?;
        let history = self.learner.history();
        if let Some(page) = Text::page(&plan, history, filter).at_once(&plan) {
            return Ok(from_current_learner(json_bytes(StatusCode::OK, page)));
        }
        if reading.from.is_none() && filter != Filter::All {
            let extended = self.learner.extend_backwards(plan, filter, timeout).await;
            plan = extended.map_err(|error| self.read_error(error))?;
        }
        // Check now whether the read includes values that this learner has lost from its disk. Once
        // the response has started, the caller cannot fail over to another learner.
        let is_wanted =
            |[first, last]: &[u64; 2]| plan.from.get() <= *last && *first < plan.until.get();
        let lost = self.learner.disk_report().missing.iter().copied().find(is_wanted);
        if let Some([first, last]) = lost {
            let why = format!("this learner has lost the values from index {first} to {last}");
            return Err(CallError::LogUnreadable(why).into());
        }
        let text = Text::page(&plan, history, filter);
        // Release the values that `plan` keeps in memory, because sending may take long.
        drop(plan);
        self.respond_in_pieces(text, timeout).await.map(from_current_learner)
    }

    /// Handles `GET /values/{index}`: returns one value.
    pub(crate) async fn value(&self, index: &str) -> HttpResult {
        let wanted: u64 = index.parse().ok().filter(|&index| index > 0).ok_or_else(|| {
            Problem::bad_request("Bad index").detail(format!("`{index}` is not an index from 1 on"))
        })?;
        let from = Some(Index::new(wanted));
        let reading = Reading { linearizable: true, after: Index::ZERO, from, limit: 1 };
        let timeout = self.settings.client_timeout();
        let plan =
            self.learner.plan(reading, timeout).await.map_err(|error| self.read_error(error))?;
        if plan.from == plan.until {
            return Err(Problem::not_found(&format!("index {index}"))
                .detail(format!("the highest index is {}", plan.delivered)));
        }
        let text = Text::object(&plan);
        if let Some(object) = text.at_once(&plan) {
            return Ok(json_bytes(StatusCode::OK, object));
        }
        drop(plan);
        self.respond_in_pieces(text, timeout).await
    }

    /// Handles `GET /deliveries/{client}`: returns the newest values that one gateway has written.
    /// A gateway that has restarted rebuilds its `/get-responses` from them.
    pub(crate) async fn deliveries(&self, client: &str, request: &Request<Incoming>) -> HttpResult {
        let client = client.parse().ok().and_then(|id| NodeId::new(id).ok()).ok_or_else(|| {
            Problem::bad_request("Bad client id").detail(format!("`{client}` is no node id"))
        })?;
        let limit = Query::of(request.uri()).parse("limit")?.unwrap_or(PAGE_VALUES_DEFAULT);
        let learner = self.learner.serving_for(false)?;
        let delivered = *learner.delivered.borrow();
        let wanted = Wanted {
            from: learner.start_of_last(VALUES_SEARCHED_FOR_DELIVERIES, delivered),
            origin: Some(client),
            count_max: limit,
            bytes_max: DELIVERIES_BYTES_MAX,
        };
        let values = self.learner.newest_with_names(wanted).await?;
        let deliveries = values.iter().map(DeliveryBody::of).collect();
        let body = DeliveriesBody { learner_id: self.settings.me().get(), deliveries };
        Ok(json_response(StatusCode::OK, &body))
    }
}

/// Parses the query of `/get-values` into a read and its timeout.
pub(crate) fn parse_read_query(
    config: &Config,
    query: Query<'_>,
) -> Result<(Reading, Duration), Problem> {
    let reading = Reading {
        linearizable: is_linearizable(query)?,
        after: Index::new(query.parse("after")?.unwrap_or(0)),
        from: query.parse("from")?.map(Index::new),
        limit: parse_limit(config, query)?.try_into().unwrap_or(u32::MAX),
    };
    Ok((reading, timeout_of(config, query)?))
}

/// Parses `?limit=`, the maximum number of values or events in a page.
pub(super) fn parse_limit(config: &Config, query: Query<'_>) -> Result<usize, Problem> {
    let limit_max = config.learner.page_values_max;
    let limit = query.parse("limit")?.unwrap_or_else(|| PAGE_VALUES_DEFAULT.min(limit_max));
    if limit == 0 || limit > limit_max {
        return Err(Problem::bad_request("Bad query")
            .detail(format!("limit={limit} is not in 1 to {limit_max}")));
    }
    Ok(limit)
}

/// Parses `?filter=`. Returns `None` if the caller leaves the choice to the node.
pub(super) fn parse_filter(query: Query<'_>) -> Result<Option<Filter>, Problem> {
    match query.get("filter") {
        None => Ok(None),
        Some("all") => Ok(Some(Filter::All)),
        Some("unnamed") => Ok(Some(Filter::Unnamed)),
        Some(other) => Err(Problem::bad_request("Bad query")
            .detail(format!("filter={other}"))
            .hint("write filter=all or filter=unnamed; GET /events selects values by name")),
    }
}

/// Returns the JSON text of a value in its stored form, or `None` if it is not valid JSON.
pub(crate) fn raw_json(value: &ValueAt) -> Option<&RawValue> {
    serde_json::from_slice(KeyField::split(&value.value).1).ok()
}

/// A value in a response, with its index and origin.
#[derive(Serialize)]
pub(crate) struct ValueBody<'a> {
    /// The position of the value in the list of values.
    index: u64,
    #[serde(flatten)]
    key: KeyField,
    /// The value, or `None` if it is not valid JSON.
    value: Option<&'a RawValue>,
    /// The size of the value's JSON, if the value itself is not shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
    /// The metadata of the value, which says how it was written.
    #[serde(flatten)]
    origin: Origin,
}

impl<'a> ValueBody<'a> {
    /// Describes a value in its stored form.
    pub(crate) fn of(value: &'a ValueAt) -> Self {
        let (key, _) = KeyField::split(&value.value);
        Self {
            index: value.index.get(),
            key,
            value: raw_json(value),
            bytes: None,
            origin: Origin::of(value),
        }
    }

    /// Replaces the value and its name by the value's size.
    pub(crate) fn with_size_only(self) -> Self {
        let bytes = self.value.map(|value| value.get().len());
        Self { key: KeyField::default(), value: None, bytes, ..self }
    }
}

/// The response of `/deliveries/{client}`: the newest values that were written through one node.
/// That node requests them after a restart.
#[derive(Serialize)]
struct DeliveriesBody<'a> {
    /// The id of the learner that sends this response.
    learner_id: u8,
    deliveries: Vec<DeliveryBody<'a>>,
}

/// One entry of `DeliveriesBody`. Despite its name, `learned_at_ms` is the time at which the leader
/// proposed the value. Before format version 10, it is the time at which this learner delivered the
/// value.
#[derive(Serialize)]
struct DeliveryBody<'a> {
    #[serde(flatten)]
    value: ValueBody<'a>,
    learned_at_ms: u64,
    /// Whether an event comes from a caller that is limited to prefixes, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    limited: Option<bool>,
}

impl<'a> DeliveryBody<'a> {
    fn of(value: &'a ValueAt) -> Self {
        let sender = Named::sender(&value.value).filter(|sender| *sender != Sender::Unknown);
        let limited = sender.map(|sender| sender == Sender::Limited);
        Self { value: ValueBody::of(value), learned_at_ms: value.at_ms, limited }
    }
}
