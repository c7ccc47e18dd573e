//! Serves `GET /watch`. A learner streams the values, and a client node forwards that stream.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{Request, Response};
use paxosd_core::reads::Filter;
use paxosd_core::resume::{Position, Start};
use paxosd_http::body::BodySender;
use paxosd_http::{Body, Problem, Query, sse};
use paxosd_node::learner::Text;
use tokio::time::timeout;

use super::older_learner::{UnnamedOnly, is_from_older_learner, refuse_older_learner};
use super::position::{parse_position, position_options, with_list_headers};
use super::stream::{NEW_WATCH_QUORUM_TIMEOUT, StreamOptions};
use super::values::parse_filter;
use super::{ListService, ValuesService};
use crate::request::timeout_of;
use crate::response::{HttpResult, abort_body_if_incomplete, with_served_by_header};

/// A learner that does not even send its heartbeat for this long is considered gone.
const LEARNER_SILENCE_TIMEOUT: Duration = sse::HEARTBEAT.saturating_add(Duration::from_secs(5));

/// Tells the caller why the stream of an older learner ends.
const GATE_COMMENT: &str = ": the next value is an event; finish the upgrade of the learners\n\n";

/// A parsed `GET /watch` request.
struct WatchRequest {
    position: Position,
    options: StreamOptions,
    /// The filter that the caller has named.
    filter: Option<Filter>,
}

impl WatchRequest {
    fn of(request: &Request<Incoming>) -> Result<Self, Problem> {
        let query = Query::of(request.uri());
        let at_end = Position { start: Start::End, earlier: None };
        Ok(Self {
            position: parse_position(request, query.parse("from")?, Start::Exactly)?
                .unwrap_or(at_end),
            options: StreamOptions::of(request)?,
            filter: parse_filter(query)?,
        })
    }

    fn forwarding_path(&self) -> String {
        let filter = match self.filter {
            Some(Filter::All) => "&filter=all",
            Some(Filter::Unnamed) => "&filter=unnamed",
            Some(Filter::NotLimited | Filter::Unlimited) | None => "",
        };
        let options = self.options.to_query() + filter + &position_options(&self.position);
        format!("/watch?{}", options.trim_start_matches('&'))
    }
}

impl ValuesService {
    /// Handles `GET /watch` on a learner: streams values as they are delivered.
    pub(crate) async fn watch(&self, request: &Request<Incoming>) -> HttpResult {
        let WatchRequest { position, options, filter } = WatchRequest::of(request)?;
        let confirms_end = options.reports_caught_up;
        let start = self.resume_stream(&position, confirms_end, NEW_WATCH_QUORUM_TIMEOUT).await?;
        let list = start.list.clone();
        let filter = filter.unwrap_or_else(|| self.learner.default_filter());
        let text = Text::events(start.next).showing(filter);
        Ok(with_list_headers(&list, self.open_stream(&position, start, text, options).await))
    }
}

impl ListService {
    /// Handles `GET /watch`. The learner in this process serves the stream if it can, and otherwise
    /// another learner. The stream ends when that learner fails, and the caller resumes with
    /// `Last-Event-ID`.
    pub(crate) async fn watch(&self, request: &Request<Incoming>) -> HttpResult {
        let params = WatchRequest::of(request)?;
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        if let Some((name, local)) = self.local_learner_service()
            && let Ok(response) = local.watch(request).await
        {
            return Ok(with_served_by_header(name, response));
        }
        let (learner, response) =
            self.learners.open_stream(&params.forwarding_path(), timeout).await?;
        let filter = params.filter.unwrap_or_else(|| self.learners.default_filter());
        if params.options.reports_progress() || filter == Filter::All {
            refuse_older_learner(&response)?;
        }
        let needs_gate = filter == Filter::Unlimited && is_from_older_learner(&response);
        let response = self.relay_stream(response, needs_gate.then(UnnamedOnly::default));
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }

    /// Returns the name of the learner in this process and a service that reads from it, if there
    /// is such a learner.
    pub(super) fn local_learner_service(&self) -> Option<(String, ValuesService)> {
        let (id, learner) = self.learners.local()?;
        let service = ValuesService::new(self.settings.clone(), self.streams.clone(), learner);
        Some((self.settings.name_of(id.node()), service))
    }

    /// Passes a learner's stream on to the caller, through `gate` if there is one.
    pub(super) fn relay_stream(
        &self,
        mut response: Response<Body>,
        gate: Option<UnnamedOnly>,
    ) -> Response<Body> {
        if response.status().is_success() {
            let (sender, disconnected, body) = Body::channel(1);
            let events = std::mem::replace(response.body_mut(), body);
            let closing = self.streams.closing.clone();
            self.streams.tracker.spawn(async move {
                let mut forwarder = EventForwarder { sender, last_two_bytes_sent: *b"\n\n" };
                disconnected
                    .run_until_cancelled(closing.run_until_cancelled(forwarder.run(events, gate)))
                    .await;
                // A reader must not take half an event for the end of the stream.
                abort_body_if_incomplete(
                    forwarder.last_two_bytes_sent == *b"\n\n",
                    forwarder.sender,
                );
            });
        }
        response
    }
}

/// Copies a learner's server-sent events to a caller.
struct EventForwarder {
    /// The body of the HTTP response to the caller.
    sender: BodySender,
    /// The last two bytes that were sent. An event ends with an empty line.
    last_two_bytes_sent: [u8; 2],
}

impl EventForwarder {
    /// Copies `events` until the learner's stream ends or falls silent, or the caller disconnects.
    async fn run(&mut self, mut events: Body, mut gate: Option<UnnamedOnly>) -> Option<()> {
        while gate.as_ref().is_none_or(|gate| !gate.is_stopped) {
            let frame = timeout(LEARNER_SILENCE_TIMEOUT, events.frame()).await.ok()??.ok()?;
            let mut chunk = frame.into_data().ok()?;
            if let Some(gate) = &mut gate {
                chunk = gate.pass(&chunk);
            }
            let last_two = chunk.iter().skip(chunk.len().saturating_sub(2));
            let tail = last_two.fold(self.last_two_bytes_sent, |[_, last], byte| [last, *byte]);
            self.sender.send_data(chunk).await.ok()?;
            self.last_two_bytes_sent = tail;
        }
        self.sender.send_data(GATE_COMMENT.into()).await.ok()
    }
}
