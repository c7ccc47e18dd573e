//! Serves `GET /watch`. A learner streams the values, and a client node forwards that stream.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::resume::{Position, Start};
use paxosd_http::body::BodySender;
use paxosd_http::{Body, Problem, Query, sse};
use paxosd_node::learner::Text;
use tokio::time::timeout;

use super::position::{parse_position, position_options, refuse_older_learner, with_list_headers};
use super::stream::{NEW_WATCH_QUORUM_TIMEOUT, StreamOptions};
use super::values::omits_named;
use super::{ListService, ValuesService};
use crate::request::timeout_of;
use crate::response::{HttpResult, abort_body_if_incomplete, with_served_by_header};

/// A learner that does not even send its heartbeat for this long is considered gone.
const LEARNER_SILENCE_TIMEOUT: Duration = sse::HEARTBEAT.saturating_add(Duration::from_secs(5));

/// A parsed `GET /watch` request.
struct WatchRequest {
    position: Position,
    options: StreamOptions,
    /// Whether the caller wants only the values that have no name.
    omits_named: bool,
}

impl WatchRequest {
    fn of(request: &Request<Incoming>) -> Result<Self, Problem> {
        let at_end = Position { start: Start::End, earlier: None };
        Ok(Self {
            position: parse_position(request, Start::Exactly)?.unwrap_or(at_end),
            options: StreamOptions::of(request)?,
            omits_named: omits_named(Query::of(request.uri()))?,
        })
    }

    fn forwarding_path(&self) -> String {
        let filter = if self.omits_named { "&filter=unnamed" } else { "" };
        let options = self.options.to_query() + filter + &position_options(&self.position);
        format!("/watch?{}", options.trim_start_matches('&'))
    }
}

impl ValuesService {
    /// Handles `GET /watch` on a learner: streams values as they are delivered.
    pub(crate) async fn watch(&self, request: &Request<Incoming>) -> HttpResult {
        let WatchRequest { position, options, omits_named } = WatchRequest::of(request)?;
        let confirms_end = options.reports_caught_up;
        let start = self.resume_stream(&position, confirms_end, NEW_WATCH_QUORUM_TIMEOUT).await?;
        let list = start.list.clone();
        let text = Text::events(start.next).omitting_named(omits_named);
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
        let has_new_option = params.options.is_any_set() || params.omits_named;
        self.forward_stream(&params.forwarding_path(), has_new_option, timeout).await
    }

    /// Returns the name of the learner in this process and a service that reads from it, if there
    /// is such a learner.
    pub(super) fn local_learner_service(&self) -> Option<(String, ValuesService)> {
        let (id, learner) = self.learners.local()?;
        let service = ValuesService::new(self.settings.clone(), self.streams.clone(), learner);
        Some((self.settings.name_of(id.node()), service))
    }

    /// Opens the event stream at `path` on a learner, and forwards it to the caller.
    /// `has_new_option` says whether `path` has an option that older learners would ignore.
    pub(super) async fn forward_stream(
        &self,
        path: &str,
        has_new_option: bool,
        timeout: Duration,
    ) -> HttpResult {
        let (learner, mut response) = self.learners.open_stream(path, timeout).await?;
        if has_new_option {
            refuse_older_learner(&response)?;
        }
        if response.status().is_success() {
            let (sender, disconnected, body) = Body::channel(1);
            let events = std::mem::replace(response.body_mut(), body);
            let closing = self.streams.closing.clone();
            self.streams.tracker.spawn(async move {
                let mut forwarder = EventForwarder { sender, last_two_bytes_sent: *b"\n\n" };
                disconnected
                    .run_until_cancelled(closing.run_until_cancelled(forwarder.run(events)))
                    .await;
                // A reader must not take half an event for the end of the stream.
                abort_body_if_incomplete(
                    forwarder.last_two_bytes_sent == *b"\n\n",
                    forwarder.sender,
                );
            });
        }
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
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
    async fn run(&mut self, mut events: Body) -> Option<()> {
        loop {
            let frame = timeout(LEARNER_SILENCE_TIMEOUT, events.frame()).await.ok()??.ok()?;
            let chunk = frame.into_data().ok()?;
            let last_two = chunk.iter().skip(chunk.len().saturating_sub(2));
            let tail = last_two.fold(self.last_two_bytes_sent, |[_, last], byte| [last, *byte]);
            self.sender.send_data(chunk).await.ok()?;
            self.last_two_bytes_sent = tail;
        }
    }
}
