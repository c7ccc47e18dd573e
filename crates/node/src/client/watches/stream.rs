//! One caller's stream of watches: its requests to the watch task, and its queue of notifications.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxosd_core::kv::{Event, KeyRange, Refusal, Watch};
use paxosd_core::types::Revision;
use paxosd_core::watch::client::{Input, Notice};
use paxosd_core::watch::{Assembler, Piece, StreamId, WatchId};
use paxosd_http::QuotaOwner;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc};

use super::shares::{Share, Shares};
use super::{KvClient, Request};
use crate::Shared;
use crate::activity::{CallerId, Open, folder_of_range};
use crate::audit::Origin;
use crate::client::CallError;

/// The bytes that each watch stream is charged to its caller's share of the watch memory
/// ([`Shares`]).
const STREAM_OVERHEAD_BYTES: usize = 1024;
/// The bytes that each watch is charged to its caller, in addition to the watched keys.
const WATCH_OVERHEAD_BYTES: usize = 256;

/// A batch of watch notifications ends once it has this many bytes of events.
const BATCH_TARGET_BYTES: u64 = 64 << 10;
/// The maximum number of watch notifications in one batch.
const BATCH_NOTICES_MAX: usize = 512;

/// The watches of one caller. Dropping the stream cancels them.
#[derive(Debug)]
pub struct WatchStream {
    id: StreamId,
    /// The request queue of the task that serves this node's watches.
    requests: mpsc::Sender<Request>,
    /// The notifications that the watch task has queued for this stream's caller.
    queue: Arc<NoticeQueue>,
    /// The caller to which the memory of this stream and its watches is charged.
    quota_owner: QuotaOwner,
    /// The stream's watches by their numbers. A watch stays until the caller takes its last notice.
    watches: BTreeMap<u64, OpenWatch>,
    /// Counts the stream and its watches for `paxosd top`. `None` for the node's own streams.
    counted: Option<CountedStream>,
    /// The number that was given to the most recently created watch of this stream.
    last_watch_number: u64,
    /// The memory permit for the stream itself. It is `None` only while the stream is dropped.
    permit: Option<Share>,
}

/// What one watch holds while it is open.
#[derive(Debug)]
struct OpenWatch {
    permit: Share,
    counted: Option<Open>,
}

/// A stream that counts towards the activity of its caller.
#[derive(Debug)]
struct CountedStream {
    shared: Arc<Shared>,
    caller: CallerId,
    /// The stream counts in the folder of its first watch.
    open: Option<Open>,
}

/// The next notifications of a watch stream.
#[derive(Debug)]
pub struct Batch {
    /// The notices, of which there is at least one.
    pub notices: Vec<Notice>,
    /// A flow-control guard: keep it until the notices have been sent to the caller. Dropping it
    /// marks them as read, so that the stream receives more events.
    pub receipt: Receipt,
}

/// A flow-control guard for a [`Batch`]. Dropping it tells the watch task that the caller has read
/// the batch.
#[derive(Debug)]
pub struct Receipt {
    /// The request queue of the watch task, which is told when the batch has been read.
    requests: mpsc::Sender<Request>,
    /// The watch stream that the batch belongs to.
    stream: StreamId,
    /// The stream's notification queue, which also counts the bytes that the caller has read.
    queue: Arc<NoticeQueue>,
    /// The size of the batch's events.
    bytes: u64,
}

/// The notifications that wait for the caller of one watch stream. Flow control limits the total
/// size of the queued events.
#[derive(Debug, Default)]
pub(super) struct NoticeQueue {
    /// Locked only to add or take notices.
    state: Mutex<QueueState>,
    notice_added: Notify,
}

/// The queued notifications of one watch stream, and the counters for its flow control.
#[derive(Debug, Default)]
struct QueueState {
    notices: VecDeque<Notice>,
    /// How many watches the stream has.
    watch_count: usize,
    /// Whether the caller's request for a progress notification is already queued for the watch
    /// task.
    is_progress_requested: bool,
    /// The bytes of events that the caller has read, and that the watch task has not yet counted
    /// for flow control.
    read_bytes: u64,
}

/// A single watch that yields all events of one revision at a time. It reopens its stream if that
/// is closed.
#[derive(Debug)]
pub struct Revisions {
    /// The key-value client through which the watch stream is opened.
    kv: KvClient,
    /// Which keys and events to watch.
    watch: Watch,
    /// The revision from which the next events are wanted.
    next_revision: Revision,
    /// The current watch stream, or `None` if it must be opened first.
    stream: Option<WatchStream>,
    unread_notices: VecDeque<Notice>,
    /// The flow-control guard for `unread_notices`. It is dropped once all of them have been read.
    receipt: Option<Receipt>,
}

impl KvClient {
    /// Opens a watch stream that has no watches yet. With `needs_leader`, the stream is closed when
    /// no learner can serve it.
    ///
    /// # Errors
    /// When the caller's share of the memory is used up.
    pub fn open_watches(&self, needs_leader: bool) -> Result<WatchStream, CallError> {
        let quota_owner =
            Origin::current().map_or(QuotaOwner::Nodes, |origin| origin.quota_owner());
        let permit = take_watch_memory(&quota_owner, STREAM_OVERHEAD_BYTES)?;
        let id = StreamId(self.feed.0.last_stream_id.fetch_add(1, Ordering::Relaxed));
        let stream = WatchStream {
            id,
            requests: self.feed.request_queue_starting_task(self).clone(),
            queue: Arc::default(),
            quota_owner,
            watches: BTreeMap::new(),
            counted: CallerId::current().map(|caller| CountedStream {
                shared: self.shared.clone(),
                caller,
                open: None,
            }),
            last_watch_number: 0,
            permit: Some(permit),
        };
        stream.send_request(Request::Open { id, needs_leader, queue: stream.queue.clone() });
        Ok(stream)
    }

    /// Returns a reader for the events of `watch`, which yields them one revision at a time,
    /// starting at the revision `from`.
    pub fn revisions(&self, watch: Watch, from: Revision) -> Revisions {
        Revisions {
            kv: self.clone(),
            watch,
            next_revision: from,
            stream: None,
            unread_notices: VecDeque::new(),
            receipt: None,
        }
    }
}

impl WatchStream {
    /// Creates a watch, and returns its number within this stream.
    ///
    /// Without `from`, the watch begins after every change that was confirmed before the call. If
    /// the duration `quiet` elapses without an event, the watch gets a [`Notice::Quiet`].
    ///
    /// # Errors
    /// When the caller's share of the memory is used up.
    pub fn create(
        &mut self,
        watch: &Watch,
        from: Option<Revision>,
        quiet: Option<Duration>,
    ) -> Result<u64, CallError> {
        // Copy the keys, so that the watch does not pin the buffer of its request.
        let copy = |key: &Bytes| Bytes::copy_from_slice(key);
        let (keys, bytes) = match &watch.keys {
            KeyRange::One(key) => (KeyRange::One(copy(key)), key.len()),
            KeyRange::From(key) => (KeyRange::From(copy(key)), key.len()),
            KeyRange::Between(first, end) => {
                (KeyRange::Between(copy(first), copy(end)), first.len() + end.len())
            }
        };
        let permit = take_watch_memory(&self.quota_owner, WATCH_OVERHEAD_BYTES + bytes)?;
        self.last_watch_number += 1;
        let counted = self.counted.as_mut().map(|stream| stream.count_watch(&keys));
        self.watches.insert(self.last_watch_number, OpenWatch { permit, counted });
        self.queue.state.lock().watch_count = self.watches.len();
        let id = WatchId { stream: self.id, number: self.last_watch_number };
        let watch = Watch { keys, ..*watch };
        self.send_request(Request::Input(Input::Create { id, watch, from, quiet }));
        Ok(id.number)
    }

    /// Cancels the watch `number`. Call this at most once for each watch.
    pub fn cancel(&self, number: u64) {
        self.send_request(Request::Input(Input::Cancel(WatchId { stream: self.id, number })));
    }

    /// Requests a [`Notice::Progress`], which reports the revision that the stream's watches have
    /// reached. Does nothing if such a request is already queued.
    pub fn ask_progress(&self) {
        if !mem::replace(&mut self.queue.state.lock().is_progress_requested, true) {
            self.send_request(Request::AskProgress(self.id));
        }
    }

    /// Waits for the next notices. Cancel-safe.
    pub async fn next(&mut self) -> Batch {
        loop {
            let (notices, bytes) = self.queue.take_batch();
            if notices.is_empty() {
                self.queue.notice_added.notified().await;
                continue;
            }
            for notice in &notices {
                if let Notice::Canceled(id, _) | Notice::Compacted { id, .. } = notice {
                    self.watches.remove(&id.number);
                } else if let Notice::Events(id, _) | Notice::Piece(id, _) = notice
                    && let Some(OpenWatch { counted: Some(open), .. }) =
                        self.watches.get(&id.number)
                {
                    open.count_bytes(notice.bytes());
                }
            }
            let requests = self.requests.clone();
            let queue = self.queue.clone();
            let receipt = Receipt { requests, stream: self.id, queue, bytes };
            return Batch { notices, receipt };
        }
    }

    fn send_request(&self, request: Request) {
        send_to_watch_task(&self.requests, request);
    }
}

impl CountedStream {
    /// Counts a new watch of `keys` as open, until the result is dropped.
    fn count_watch(&mut self, keys: &KeyRange) -> Open {
        let activity = &self.shared.activity;
        let folder = folder_of_range(keys);
        self.open.get_or_insert_with(|| activity.open_stream(&self.caller, folder));
        activity.open_watch(&self.caller, folder)
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let watches = mem::take(&mut self.watches).into_values();
        let permits = watches.map(|watch| watch.permit).chain(self.permit.take());
        self.send_request(Request::Close(self.id, permits.collect()));
    }
}

impl Receipt {
    /// Returns the memory, in bytes, that the events of the batch occupy.
    #[must_use]
    pub fn bytes(&self) -> usize {
        usize::try_from(self.bytes).unwrap_or(usize::MAX)
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        // If `read_bytes` is not zero, a `Request::Read` is already queued, and will collect these
        // bytes too.
        let must_notify = state.read_bytes == 0 && self.bytes > 0;
        state.read_bytes += self.bytes;
        drop(state);
        if must_notify {
            send_to_watch_task(&self.requests, Request::Read(self.stream));
        }
    }
}

impl NoticeQueue {
    /// Queues `notice` for the stream's caller. A notice that ends the stream replaces all queued
    /// notices.
    pub(super) fn push(&self, notice: Notice) {
        let mut state = self.state.lock();
        // `Quiet` notices only say that a watch had no events. Flow control does not limit them, so
        // drop them when the caller is not reading.
        if matches!(notice, Notice::Quiet(..)) && state.notices.len() >= state.watch_count {
            return;
        }
        if matches!(notice, Notice::Ended(_)) {
            state.notices = VecDeque::new();
        }
        state.notices.push_back(notice);
        drop(state);
        self.notice_added.notify_one();
    }

    pub(super) fn clear_progress_request(&self) {
        self.state.lock().is_progress_requested = false;
    }

    /// Returns the bytes of events that the caller has read since the last call.
    pub(super) fn take_read_bytes(&self) -> u64 {
        mem::take(&mut self.state.lock().read_bytes)
    }

    /// Removes the next batch of notices from the queue, and returns it with its size in bytes.
    fn take_batch(&self) -> (Vec<Notice>, u64) {
        let mut state = self.state.lock();
        let mut notices = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_TARGET_BYTES
            && notices.len() < BATCH_NOTICES_MAX
            && let Some(notice) = state.notices.pop_front()
        {
            bytes += notice.bytes();
            notices.push(notice);
        }
        (notices, bytes)
    }
}

impl Revisions {
    /// Waits for the next revision that has events, and returns all of them. Not cancel-safe.
    ///
    /// # Errors
    /// When that revision is compacted, or the caller's share of the memory is used up.
    pub async fn next(&mut self) -> Result<Vec<Event>, CallError> {
        let mut assembler = Assembler::default();
        let mut events = Vec::new();
        loop {
            match self.next_notice().await? {
                Notice::Events(_, whole) => events = whole,
                Notice::Piece(_, Piece::End)
                | Notice::Created(..)
                | Notice::Quiet(..)
                | Notice::Progress(_)
                | Notice::Canceled(..) => {}
                Notice::Piece(_, piece) => {
                    events.extend(assembler.push(piece));
                    continue;
                }
                Notice::Compacted { .. } => return Err(CallError::Refused(Refusal::Compacted)),
                Notice::Ended(_) => {
                    self.stream = None;
                    events.clear();
                }
            }
            if let Some(event) = events.first() {
                self.next_revision = event.entry.modified().next();
                return Ok(events);
            }
        }
    }

    async fn next_notice(&mut self) -> Result<Notice, CallError> {
        loop {
            if let Some(notice) = self.unread_notices.pop_front() {
                return Ok(notice);
            }
            self.receipt = None;
            let Some(stream) = &mut self.stream else {
                let stream = self.stream.insert(self.kv.open_watches(false)?);
                stream.create(&self.watch, Some(self.next_revision), None)?;
                continue;
            };
            let Batch { notices, receipt } = stream.next().await;
            self.unread_notices = notices.into();
            self.receipt = Some(receipt);
        }
    }
}

/// Queues `request` for the watch task. If the task has exited, the node is stopping, and the
/// request is dropped.
fn send_to_watch_task(to: &mpsc::Sender<Request>, request: Request) {
    let is_full = matches!(to.try_send(request), Err(TrySendError::Full(_)));
    assert!(!is_full, "the budget for watches limits their requests");
}

fn take_watch_memory(quota_owner: &QuotaOwner, bytes: usize) -> Result<Share, CallError> {
    Shares::of_watches().try_take(quota_owner, bytes).ok_or(CallError::TooManyWatches)
}
