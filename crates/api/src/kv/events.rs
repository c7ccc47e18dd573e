//! Serves `GET /watch/keys`: streams changes of keys as server-sent events, one for each revision.

use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::kv::{Scope, Watch};
use paxosd_core::types::Revision;
use paxosd_core::watch::client::Notice;
use paxosd_http::body::BodySender;
use paxosd_http::budget::hold;
use paxosd_http::{Body, MayWait, Problem, Query, sse};
use paxosd_node::client::problem::RETRY;
use paxosd_node::client::{Batch, WatchStream};
use tokio::time::{Instant, sleep};

use super::event_text::SseEventBuffer;
use super::{KvService, check_scope};
use crate::request::{first_event_id, key_or_prefix, progress_ms, timeout_of};
use crate::response::{HttpResult, abort_body_if_incomplete};

/// The maximum number of text chunks that are queued for the connection.
const QUEUED_CHUNKS_MAX: usize = 1;

/// The learner sends a watch its changes or its progress at least about this often, unless the
/// watch starts at a future revision. After a longer silence, the stream checks whether this node
/// is cut off from the leader.
const EXPECTED_NOTICE_INTERVAL: Duration = Duration::from_secs(1);

impl KvService {
    /// Handles `GET /watch/keys`: streams the changes of one key, of a prefix, or of all keys.
    pub(crate) async fn watch_key_changes(
        &self,
        scope: &Scope,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let query = Query::of(request.uri());
        let keys = key_or_prefix(query)?;
        check_scope(scope, |scope| scope.check_read(&keys))?;
        let from = first_event_id(request)?.map(Revision::new);
        let timeout = timeout_of(&self.settings.config(), query)?;
        let progress_ms = progress_ms(query)?;
        let progress_interval = progress_ms.map_or(sse::HEARTBEAT, Duration::from_millis);
        let mut stream = self.kv.open_watches(false)?;
        stream.create(
            &Watch::of(keys),
            from,
            Some(progress_interval.min(EXPECTED_NOTICE_INTERVAL)),
        )?;
        let started = self.kv.unless_cut_off(wait_until_watch_is_valid(&mut stream, from));
        let started = tokio::time::timeout(timeout, started).await.ok().flatten();
        let first = started.ok_or_else(|| {
            Problem::unavailable("No learners available", RETRY)
                .detail("no learner that reaches a quorum of acceptors has responded")
        })??;
        let (sender, disconnected, body) = Body::channel(QUEUED_CHUNKS_MAX);
        let kv = self.kv.clone();
        let closing = self.streams.closing.clone();
        let mut forwarder = EventSender {
            sender,
            event_buffer: SseEventBuffer::default(),
            progress_interval,
            last_sent_at: None,
            is_between_events: true,
        };
        self.streams.tracker.spawn(async move {
            let events = forwarder.forward_notices(first, stream, || kv.is_cut_off());
            disconnected.run_until_cancelled(closing.run_until_cancelled(events)).await;
            // Abort the body if it ends inside an event, so that the caller does not mistake the
            // truncation for a normal end.
            abort_body_if_incomplete(forwarder.is_between_events, forwarder.sender);
        });
        let mut response = sse::stream(body);
        response.headers_mut().extend(progress_ms.map(|ms| (sse::PROGRESS_MS, ms.into())));
        response.extensions_mut().insert(MayWait);
        Ok(response)
    }
}

/// Waits until the watch is known to be valid, so that a compacted revision can still get an error
/// status. Returns the first notices, or `None` if the watch starts at a future revision.
async fn wait_until_watch_is_valid(
    stream: &mut WatchStream,
    from: Option<Revision>,
) -> Result<Option<Batch>, Problem> {
    stream.ask_progress();
    loop {
        let batch = stream.next().await;
        match &batch.notices[..] {
            [Notice::Created(_, now)] if from.is_some_and(|from| from > now.next()) => {
                return Ok(None);
            }
            [Notice::Created(..)] => {}
            [Notice::Compacted { oldest, .. }, ..]
            | [Notice::Created(..), Notice::Compacted { oldest, .. }, ..] => {
                return Err(compacted_revision_error(from.unwrap_or_default(), *oldest));
            }
            _ => return Ok(Some(batch)),
        }
    }
}

/// Forwards the changes and progress reports of one watch to its caller as server-sent events.
struct EventSender {
    /// The body of the HTTP response to the caller.
    sender: BodySender,
    /// Formats the events, and buffers their text until it is sent.
    event_buffer: SseEventBuffer,
    /// After this time without an event, the caller gets a progress event.
    progress_interval: Duration,
    /// When the last event or heartbeat was sent.
    last_sent_at: Option<Instant>,
    /// Whether the bytes sent so far end with a complete event.
    is_between_events: bool,
}

impl EventSender {
    /// Forwards notices, starting with `next`, until the caller disconnects, the watch ends, or
    /// this node is cut off and receives no changes. The caller gets the error when it reconnects.
    ///
    /// Progress events are sent only when a learner reports progress. So a stream that no longer
    /// receives changes falls silent, and the caller can notice that.
    async fn forward_notices(
        &mut self,
        mut next: Option<Batch>,
        mut stream: WatchStream,
        is_cut_off: impl Fn() -> bool,
    ) -> Option<()> {
        let mut has_begun = false;
        loop {
            if let Some(batch) = next {
                has_begun = true;
                self.send_batch(batch).await?;
            } else if !has_begun && self.is_progress_due() {
                // A watch that starts at a future revision gets nothing from the learner yet. Send
                // a heartbeat to keep its connection alive.
                self.last_sent_at = Some(Instant::now());
                self.sender.send_data(sse::HEARTBEAT_TEXT).await.ok()?;
            }
            next = tokio::select! {
                biased;
                batch = stream.next() => Some(batch),
                () = sleep(2 * EXPECTED_NOTICE_INTERVAL) => None,
            };
            if next.is_none() && is_cut_off() {
                return None;
            }
        }
    }

    /// Sends the events of one batch to the caller. Returns `None` if the stream must end.
    async fn send_batch(&mut self, Batch { notices, receipt }: Batch) -> Option<()> {
        let mut has_ended = false;
        for notice in notices {
            match notice {
                Notice::Events(_, events) => self.event_buffer.write_revision(events),
                Notice::Piece(_, piece) => self.event_buffer.write_revision_piece(piece),
                Notice::Quiet(_, through) | Notice::Progress(through) if self.is_progress_due() => {
                    self.event_buffer.write_progress(through);
                }
                Notice::Created(..) | Notice::Quiet(..) | Notice::Progress(_) => continue,
                Notice::Canceled(..) | Notice::Compacted { .. } | Notice::Ended(_) => {
                    has_ended = true;
                }
            }
            self.last_sent_at = Some(Instant::now());
        }
        let text = self.event_buffer.take();
        if !text.is_empty() {
            let ends_event = text.ends_with(b"\n\n");
            self.sender.send_data(hold(text, receipt)).await.ok()?;
            self.is_between_events = ends_event;
        }
        (!has_ended).then_some(())
    }

    /// Returns whether the stream has been quiet long enough for a progress event or a heartbeat.
    fn is_progress_due(&self) -> bool {
        self.last_sent_at.is_none_or(|at| at.elapsed() >= self.progress_interval)
    }
}

/// Returns the 410 error for a watch that starts at a compacted revision.
fn compacted_revision_error(from: Revision, oldest: Revision) -> Problem {
    Problem::gone("Revision compacted")
        .detail(format!("revision {from} is compacted; the oldest one is {oldest}"))
        .hint("read the keys again with GET /keys, and watch from the next revision on")
        .member("oldest_revision", oldest.get())
}
