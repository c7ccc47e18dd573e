//! Serves `POST /watch` on a learner: the stream of one watch, for an older client node during an
//! upgrade. Newer client nodes get their events pushed over one shared channel
//! (`GET /peer/watches`). An older node cannot use that channel, so this module polls the history
//! of the store for its events.

use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use paxosd_core::kv::{LookupContent, LookupResult, Store, Watch};
use paxosd_core::types::Revision;
use paxosd_http::body::BodySender;
use paxosd_http::budget::Budgets;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::client::problem::RETRY;
use paxosd_node::client::{permit_for, send_message};
use paxosd_node::learner::{Call, WATCHES_MAX};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::StoreService;
use super::lookups::undecodable_request_error;
use crate::request::read_node_call_body;
use crate::response::{HttpResult, abort_body_if_incomplete};

/// How often a watch reports its revision while the store does not change.
const IDLE_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How often a watch reports its revision while only keys outside the watch change.
const BUSY_PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum time between two searches for events. It keeps thousands of watches cheap while
/// there are many writes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// About how many bytes of events one message has. One revision is never split.
const EVENT_BYTES_PER_MESSAGE: usize = 256 << 10;

/// How long a quorum may take to confirm that nothing has changed. After this time the stream ends,
/// and the client node continues at another learner.
const QUORUM_CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of messages that are queued for the connection.
const QUEUED_MESSAGES_MAX: usize = 1;

impl StoreService {
    /// Streams the events of a [`Watch`] to a client node, as messages with a length prefix. The
    /// first message is sent at once, and then at least one every [`IDLE_PROGRESS_INTERVAL`].
    pub(crate) async fn serve_legacy_watch(&self, mut request: Request<Incoming>) -> HttpResult {
        let watch =
            Watch::decode(read_node_call_body(&self.settings.config(), &mut request).await?)
                .map_err(undecodable_request_error)?;
        let from = Query::of(request.uri()).parse("from")?.map(Revision::new);
        let permit = self.learner.serving()?.watches.clone().try_acquire_owned();
        let permit = permit.map_err(|_| {
            Problem::too_many_requests("Too many watches", RETRY)
                .detail(format!("this learner has {WATCHES_MAX} watches already"))
        })?;
        // Subscribe before taking the first copy of the store, so that no change is missed between
        // them.
        let changes = self.learner.serving()?.keys.subscribe();
        // This copy of the store has every change that was confirmed before the request. A learner
        // that lags or is cut off from the quorum cannot provide such a copy, and so rejects the
        // watch.
        let store = self.store_copy(Query::of(request.uri())).await?;
        let from = from.unwrap_or(store.revision().next());
        let (mut sender, disconnected, body) = Body::channel(QUEUED_MESSAGES_MAX);
        let service = self.clone();
        self.streams.tracker.spawn(async move {
            let _permit = permit;
            let closing = service.streams.closing.clone();
            let events = service.send_changes(store, watch, from, changes, &mut sender);
            disconnected.run_until_cancelled(closing.run_until_cancelled(events)).await;
            // Always end the body normally. The client node continues at another learner, and need
            // not know why.
            abort_body_if_incomplete(true, sender);
        });
        Ok(Response::new(body))
    }

    /// Sends the events from the revision `from` on, until the learner stops serving, the client
    /// node disconnects, or the store refuses the watch.
    async fn send_changes(
        &self,
        store: Store,
        watch: Watch,
        mut from: Revision,
        mut changes: watch::Receiver<Option<Store>>,
        sender: &mut BodySender,
    ) {
        let mut store = Some(store);
        let mut sent_at = None;
        let mut sent_through = Revision::ZERO;
        while let Some(current) = store.take() {
            let polled_at = Instant::now();
            let found = current.events_from(&watch, from, EVENT_BYTES_PER_MESSAGE);
            let newest = current.revision();
            // Drop the copy of the store before sending. Sending may take long, and the copy keeps
            // overwritten values in memory.
            drop(current);
            let (bytes, has_more) = match &found.content {
                LookupContent::Events(events) => {
                    from = events.next;
                    (events.bytes(), events.next <= newest)
                }
                LookupContent::Range(_)
                | LookupContent::Txn(_)
                | LookupContent::Lease(_)
                | LookupContent::Leases(_)
                | LookupContent::Size(..)
                | LookupContent::Users(_)
                | LookupContent::Removals(_)
                | LookupContent::Hash(_)
                | LookupContent::Refused(_) => (0, false),
            };
            let is_refused = matches!(found.content, LookupContent::Refused(_));
            let pause =
                if newest > sent_through { BUSY_PROGRESS_INTERVAL } else { IDLE_PROGRESS_INTERVAL };
            let is_due = sent_at.is_none_or(|at: Instant| at.elapsed() >= pause);
            if bytes > 0 || is_due || is_refused {
                if send_events_message(found, bytes, sender).await.is_none() || is_refused {
                    return;
                }
                sent_at = Some(Instant::now());
                sent_through = newest;
            }
            if self.learner.serving().is_err() {
                return;
            }
            if !has_more {
                sleep_until(polled_at + POLL_INTERVAL_MIN).await;
                match timeout(IDLE_PROGRESS_INTERVAL, changes.changed()).await {
                    Ok(Ok(())) => store.clone_from(&changes.borrow_and_update()),
                    Ok(Err(_)) => return,
                    Err(_) => {}
                }
            }
            if store.is_none() {
                // Fetch the next copy of the store. If no change has arrived, fetch it
                // linearizably: this learner may be cut off, so a quorum must confirm that there
                // was no change.
                store = self.fetch_store(!has_more).await;
            }
        }
    }

    /// Returns a copy of the store, or `None` if the learner does not provide it within
    /// [`QUORUM_CONFIRM_TIMEOUT`].
    async fn fetch_store(&self, is_linearizable: bool) -> Option<Store> {
        let reply_future =
            self.learner.serving().ok()?.ask(|reply| Call::Keys(is_linearizable, reply));
        timeout(QUORUM_CONFIRM_TIMEOUT, reply_future).await.ok()??.ok()
    }
}

/// Sends one message, whose events have about `bytes` bytes. Returns `None` if the client node has
/// disconnected.
async fn send_events_message(
    found: LookupResult,
    bytes: usize,
    sender: &mut BodySender,
) -> Option<()> {
    let permit = permit_for(&Budgets::of_process().learner_events, bytes).await;
    let message = found.to_bytes();
    drop(found);
    send_message(sender, message, permit).await
}
