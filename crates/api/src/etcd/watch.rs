//! Serves etcd's `Watch`, which carries many watches on one stream. This module translates the
//! caller's requests into calls of a [`WatchStream`], and that stream's notices into responses.
//!
//! One task handles both directions. So the stream accepts no requests while the caller does not
//! read its responses.
//!
//! A watch has two identifiers: the caller knows its *id*, and the `WatchStream` its *number*.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use paxosd_core::kv::{Scope, Watch};
use paxosd_core::types::Revision;
use paxosd_core::watch::client::{Notice, Reason};
use paxosd_core::watch::{Piece, WatchId};
use paxosd_etcd::Error;
use paxosd_etcd::events::WatchWriter;
use paxosd_etcd::messages::{WatchCreateRequest, WatchRequest, WatchResponse};
use paxosd_http::PollOnWake;
use paxosd_http::budget::hold;
use paxosd_node::client::{Batch, WatchStream};
use tokio::time::{Instant, sleep_until};

use super::EtcdCall;
use super::admin::NO_LEADER_ERROR_TEXT;
use super::chunks::LineChunker;
use super::error::retryable_error;
use super::format::{Format, RequestStream, ResponseStream};
use super::lease::server_stopped_error;

/// A watch with `progress_notify` reports its revision after this long without an event.
const PROGRESS_NOTIFY_INTERVAL: Duration = Duration::from_secs(5);

/// The watch id in a response that concerns all watches of the stream, or a watch that was refused.
const NO_WATCH_ID: i64 = -1;

/// The stream stops reading requests while this many create requests have no response.
const PENDING_CREATES_MAX: usize = 1024;

/// etcd's cancel reason for a watch of keys that the caller may not read.
const PERMISSION_DENIED_CANCEL_REASON: &str =
    "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// etcd's cancel reason for a watch with a negative start revision.
const NEGATIVE_REVISION_CANCEL_REASON: &str =
    "etcdserver: mvcc: required revision has been compacted";

/// The id and the options that the caller has for one open watch.
#[derive(Clone, Copy)]
struct OpenWatch {
    /// The watch id that the caller knows.
    id: i64,
    /// Whether the caller accepts a large revision in several messages (`fragment`).
    allows_fragments: bool,
}

/// A create request whose response is not written yet. Callers match responses to these requests by
/// their order, so a refusal must wait for the earlier requests.
enum PendingCreate {
    /// The watch was requested, and its `Notice::Created` is outstanding.
    Creating,
    /// The request was refused with this response.
    Refused(WatchResponse),
}

/// The state of one `Watch` call.
struct WatchCall {
    /// The context of the call, with the caller's permissions.
    etcd: EtcdCall,
    /// Creates and cancels this call's watches, and receives their events from a learner.
    watches: WatchStream,
    /// Encodes the responses, and buffers them until they are sent.
    writer: WatchWriter,
    /// Puts each JSON message into an HTTP chunk of its own, which some callers rely on. Present
    /// only for JSON over HTTP/1.1.
    line_chunker: Option<LineChunker>,
    /// The open watches, by the internal number that `WatchStream` gave them. A watch stays here
    /// until its last response is written.
    watches_by_number: BTreeMap<u64, OpenWatch>,
    /// Maps the watch id that the caller knows to the watch's key in `watches_by_number`. The value
    /// is `None` once the caller has cancelled the watch.
    numbers_by_watch_id: BTreeMap<i64, Option<u64>>,
    /// The next id to try for a watch whose caller did not choose one.
    next_watch_id: i64,
    /// The requests to create a watch whose responses are not written yet, oldest first.
    pending_creates: VecDeque<PendingCreate>,
    /// When to check next whether this node has lost contact with the leader. The check runs while
    /// a request to create a watch is pending.
    cut_off_check_at: Instant,
    /// A request that must wait for an earlier response. No other request is read meanwhile.
    deferred_request: Option<WatchRequest>,
}

impl EtcdCall {
    /// Handles `Watch`: serves the caller's requests until the caller disconnects, the stream
    /// fails, or the node stops.
    pub(super) async fn watch(
        self,
        requests: RequestStream<WatchRequest>,
        mut responses: ResponseStream,
        chunks: Option<LineChunker>,
        needs_leader: bool,
    ) {
        let closing = self.service.shared.closing.clone();
        let served = async {
            let stream = WatchCall {
                watches: self.service.kv.open_watches(needs_leader)?,
                etcd: self,
                writer: WatchWriter::new(responses.format() == Format::Json),
                line_chunker: chunks,
                watches_by_number: BTreeMap::new(),
                numbers_by_watch_id: BTreeMap::new(),
                next_watch_id: 0,
                pending_creates: VecDeque::new(),
                cut_off_check_at: Instant::now(),
                deferred_request: None,
            };
            stream.run(requests, &mut responses).await
        };
        let ended = tokio::select! {
            biased;
            () = PollOnWake::new(closing.cancelled()) => Err(server_stopped_error()),
            ended = served => ended,
        };
        responses.end(ended.map_err(retryable_error)).await;
    }
}

impl WatchCall {
    /// Runs the stream, and returns only with the error that ends it. The watches continue after
    /// the caller has closed its side of the stream.
    async fn run(
        mut self,
        requests: RequestStream<WatchRequest>,
        responses: &mut ResponseStream,
    ) -> Result<(), Error> {
        // Poll the request stream only when it has woken this task. Requests are rare, and each
        // poll locks the connection.
        let next_of = |mut requests: RequestStream<_>| {
            PollOnWake::new(async move { (requests.next().await, requests) })
        };
        let mut next = next_of(requests);
        let mut may_send_more = true;
        loop {
            let can_read =
                self.deferred_request.is_none() && self.pending_creates.len() < PENDING_CREATES_MAX;
            let mut receipt = None;
            tokio::select! {
                Batch { notices, receipt: read } = self.watches.next() => {
                    self.writer.reserve(read.bytes());
                    receipt = Some(read);
                    self.on_notices(notices)?;
                }
                (request, requests) = &mut next, if may_send_more && can_read => {
                    next = next_of(requests);
                    match request? {
                        Some(request) => self.on_request(request).await?,
                        None => may_send_more = false,
                    }
                }
                () = sleep_until(self.cut_off_check_at), if !self.pending_creates.is_empty() => {
                    // If this node is cut off, end the stream, so that the caller can try another
                    // node.
                    if self.etcd.service.shared.is_cut_off() {
                        return Err(Error::timed_out());
                    }
                    self.cut_off_check_at = Instant::now() + self.etcd.timeout();
                }
            }
            if let Some(deferred) = self.deferred_request.take() {
                self.on_request(deferred).await?;
            }
            self.write_refused_creates();
            // Keep `receipt` alive until the connection has taken these bytes. It provides
            // backpressure: dropping it lets the learner send more events.
            let bytes = self.writer.take();
            match &mut self.line_chunker {
                _ if bytes.is_empty() => {}
                Some(chunks) => chunks.send(hold(bytes, receipt), responses).await,
                None => responses.send_encoded(hold(bytes, receipt)).await,
            }
        }
    }

    /// Handles one request of the caller, or defers it if it must wait for an earlier response.
    async fn on_request(&mut self, request: WatchRequest) -> Result<(), Error> {
        if self.must_defer(&request) {
            self.deferred_request = Some(request);
            return Ok(());
        }
        if let Some(create) = request.create_request {
            return self.on_create_request(&create).await;
        }
        if let Some(cancel) = request.cancel_request
            && let Some(number) =
                self.numbers_by_watch_id.get_mut(&cancel.watch_id).and_then(Option::take)
        {
            self.watches.cancel(number);
        }
        if request.progress_request.is_some() {
            self.watches.ask_progress();
        }
        Ok(())
    }

    /// Returns whether `request` must wait for an earlier response. A cancellation waits for all
    /// pending create requests, because responses keep the order of the requests. A new watch waits
    /// if it reuses the id of a cancelled watch whose last response is not written yet.
    fn must_defer(&self, request: &WatchRequest) -> bool {
        match &request.create_request {
            Some(create) => {
                create.watch_id != 0
                    && self.numbers_by_watch_id.get(&create.watch_id) == Some(&None)
            }
            None => request.cancel_request.is_some() && !self.pending_creates.is_empty(),
        }
    }

    /// Handles a create request. A refused watch gets a response with `canceled`, and the stream
    /// continues. An error ends the whole stream.
    async fn on_create_request(&mut self, request: &WatchCreateRequest) -> Result<(), Error> {
        if self.pending_creates.is_empty() {
            self.cut_off_check_at = Instant::now() + self.etcd.timeout();
        }
        self.etcd.service.shared.access.use_login_of(&self.etcd.caller);
        let allowed = match requested_watch(request) {
            Ok(watch) => match self.etcd.check_scope(&watch.keys, Scope::check_read).await {
                Err(error) if error.code != paxosd_etcd::Code::PermissionDenied => {
                    return Err(error);
                }
                checked => self
                    .etcd
                    .audit_if_denied(checked)
                    .map(|()| watch)
                    .map_err(|_| PERMISSION_DENIED_CANCEL_REASON.to_owned()),
            },
            Err(why) => Err(why.to_owned()),
        };
        let pending_creates = match allowed.and_then(|watch| self.start_watch(&watch, request)) {
            Ok(()) => PendingCreate::Creating,
            Err(cancel_reason) => {
                let now = self.etcd.stale_revision().await?;
                let empty_response = self.empty_response(NO_WATCH_ID, now);
                PendingCreate::Refused(WatchResponse {
                    created: true,
                    canceled: true,
                    cancel_reason,
                    ..empty_response
                })
            }
        };
        self.pending_creates.push_back(pending_creates);
        Ok(())
    }

    /// Starts a watch, or returns the cancel reason for the caller.
    fn start_watch(&mut self, watch: &Watch, request: &WatchCreateRequest) -> Result<(), String> {
        if request.watch_id != 0 && self.numbers_by_watch_id.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        let from = u64::try_from(request.start_revision).ok().filter(|from| *from > 0);
        let progress_interval = request.progress_notify.then_some(PROGRESS_NOTIFY_INTERVAL);
        let number = self.watches.create(watch, from.map(Revision::new), progress_interval);
        let number = number.map_err(|error| error.to_string())?;
        let id = if request.watch_id == 0 { self.allocate_id() } else { request.watch_id };
        self.numbers_by_watch_id.insert(id, Some(number));
        self.watches_by_number.insert(number, OpenWatch { id, allows_fragments: request.fragment });
        Ok(())
    }

    /// Allocates the next watch id that is not in use.
    fn allocate_id(&mut self) -> i64 {
        while self.numbers_by_watch_id.contains_key(&self.next_watch_id) {
            self.next_watch_id += 1;
        }
        self.next_watch_id += 1;
        self.next_watch_id - 1
    }

    fn on_notices(&mut self, notices: Vec<Notice>) -> Result<(), Error> {
        let mut notices = notices.into_iter().peekable();
        while let Some(mut notice) = notices.next() {
            // Consecutive revisions of the same watch share one message.
            if let Notice::Events(id, events) = &mut notice {
                let follows =
                    |next: &Notice| matches!(next, Notice::Events(next_id, _) if next_id == id);
                while let Some(Notice::Events(_, more)) = notices.next_if(follows) {
                    events.extend(more);
                }
            }
            self.on_notice(notice)?;
            self.write_refused_creates();
        }
        Ok(())
    }

    /// Converts one notification from the watch stream into a response for the caller.
    fn on_notice(&mut self, notice: Notice) -> Result<(), Error> {
        let response = match notice {
            Notice::Created(id, now) => {
                self.pending_creates.pop_front();
                WatchResponse {
                    created: true,
                    ..self.empty_response(self.find_open_watch(id).id, now)
                }
            }
            Notice::Events(id, events) => {
                let OpenWatch { id, allows_fragments } = self.find_open_watch(id);
                // Clients resume after the header's revision, so it must not be ahead of the
                // events.
                let through = events.last().map_or_default(|it| it.entry.modified());
                self.writer.events(self.empty_response(id, through), &events, allows_fragments);
                return Ok(());
            }
            Notice::Piece(id, Piece::Begin { revision, encoded_len }) => {
                let OpenWatch { id, allows_fragments } = self.find_open_watch(id);
                if let Some(chunks) = &mut self.line_chunker {
                    chunks.announce_revision(encoded_len);
                }
                return self.writer.begin(
                    self.empty_response(id, revision),
                    encoded_len,
                    allows_fragments,
                );
            }
            Notice::Piece(_, piece) => {
                self.writer.piece(piece);
                return Ok(());
            }
            Notice::Quiet(id, through) => self.empty_response(self.find_open_watch(id).id, through),
            Notice::Progress(through) => self.empty_response(NO_WATCH_ID, through),
            Notice::Canceled(id, now) => self.remove_watch(id, now),
            Notice::Compacted { id, revision, oldest } => {
                let compact_revision = i64::try_from(oldest.get()).unwrap_or(i64::MAX);
                WatchResponse { compact_revision, ..self.remove_watch(id, revision) }
            }
            Notice::Ended(reason) => return Err(stream_end_error(reason)),
        };
        self.writer.message(&response);
        Ok(())
    }

    /// Writes the responses of the refused create requests at the front of `pending_creates`. Does
    /// nothing while a revision is only partly written, because no other message may interrupt it.
    fn write_refused_creates(&mut self) {
        while !self.writer.is_inside_revision()
            && let Some(PendingCreate::Refused(response)) = self.pending_creates.front()
        {
            self.writer.message(response);
            self.pending_creates.pop_front();
        }
    }

    fn find_open_watch(&self, watch: WatchId) -> OpenWatch {
        *self
            .watches_by_number
            .get(&watch.number)
            .expect("no notice comes after the last one of a watch")
    }

    /// Removes a watch, and returns its last response.
    fn remove_watch(&mut self, watch: WatchId, now: Revision) -> WatchResponse {
        let id = self.find_open_watch(watch).id;
        self.watches_by_number.remove(&watch.number);
        self.numbers_by_watch_id.remove(&id);
        WatchResponse { canceled: true, ..self.empty_response(id, now) }
    }

    /// Returns a response that has only a header and a watch id.
    fn empty_response(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse {
            header: self.etcd.response_header(revision),
            watch_id,
            ..WatchResponse::default()
        }
    }
}

/// Returns the watch that `request` describes, or the cancel reason if the request is invalid. Like
/// etcd, this checks the start revision before the keys.
fn requested_watch(request: &WatchCreateRequest) -> Result<Watch, &'static str> {
    if request.start_revision < 0 {
        return Err(NEGATIVE_REVISION_CANCEL_REASON);
    }
    paxosd_etcd::watch(request)
}

/// Returns the error for a stream that has ended for `reason`. Clients open a new stream after each
/// of these errors, except that the Go client closes its watches after "no leader".
fn stream_end_error(reason: Reason) -> Error {
    Error::unavailable(match reason {
        Reason::NoLeader => NO_LEADER_ERROR_TEXT,
        Reason::Interrupted => "a learner failed in the middle of a revision; watch again",
        Reason::Stalled => "the stream was not read in the middle of a revision; watch again",
    })
}
