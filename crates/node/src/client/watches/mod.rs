//! The watches of a client node. One task drives the core's [`Client`], which makes all decisions.
//!
//! `stream` is what the API holds for each caller. `channel` carries the task's messages to a
//! *hub*, the part of a learner that matches changes against watches. `without_hub` emulates the
//! hub for an older learner that has none. `shares` divides the memory among the callers.

mod channel;
mod shares;
mod stream;
mod without_hub;

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use paxosd_core::types::{FormatVersion, Instant, LearnerId, Revision};
use paxosd_core::watch::client::{Effect, Input, Notice, Reason};
use paxosd_core::watch::{ChannelId, Client, Settings, StreamId};
use paxosd_etcd::events::encoded_len;
use paxosd_http::budget::Budgets;
use tokio::sync::mpsc;
use tracing::debug;

use self::channel::{Channel, ChannelEvent};
use self::shares::Share;
pub(crate) use self::shares::Shares;
use self::stream::NoticeQueue;
pub use self::stream::{Batch, Receipt, Revisions, WatchStream};
use super::KvClient;
use super::search::learners_with_addresses;
use crate::Shared;
use crate::wakeups::{Wakeup, Wakeups};

/// The maximum number of requests that are handled before their effects are carried out.
const REQUESTS_PER_TURN: usize = 1024;

/// The capacity of the task's request queue.
///
/// The queue is never full, because [`Budgets::watches`] limits the number of streams and watches.
/// Each stream has at most four queued requests and each watch at most two, and their memory
/// permits are held until these requests are handled.
const REQUESTS_WAITING_MAX: usize = 1 << 20;

/// The maximum number of message batches from learners that may wait for the watch task.
const QUEUED_CHANNEL_EVENTS_MAX: usize = 64;

/// A watch stream that requires a leader is closed when no learner has served it for this many
/// election timeouts.
const ELECTION_TIMEOUTS_BEFORE_NO_LEADER: u32 = 3;

/// A handle to the task that serves a client node's watches. It also tracks the highest revision
/// that the node has returned to any caller.
#[derive(Debug, Clone, Default)]
pub struct Feed(Arc<FeedState>);

/// The state that all handles to a client node's watch task share.
#[derive(Debug, Default)]
struct FeedState {
    /// The task's request queue. The task is started when the first stream opens.
    requests: OnceLock<mpsc::Sender<Request>>,
    /// The id that was given to the most recently opened watch stream.
    last_stream_id: AtomicU64,
    /// The highest revision in any response of this node.
    highest_returned_revision: AtomicU64,
}

/// A request from a caller's watch stream to the watch task.
#[derive(Debug)]
enum Request {
    Open {
        id: StreamId,
        needs_leader: bool,
        queue: Arc<NoticeQueue>,
    },
    AskProgress(StreamId),
    /// The stream's caller has read some events. The stream's [`NoticeQueue`] holds the number of
    /// bytes.
    Read(StreamId),
    /// The stream is closed. Its memory permits are released when the task handles this request.
    Close(StreamId, Vec<Share>),
    Input(Input),
}

impl Feed {
    /// Records that this node is returning `revision` to a caller. No later watch or progress
    /// request will report a lower revision.
    pub(super) fn record_returned_revision(&self, revision: Revision) {
        self.0.highest_returned_revision.fetch_max(revision.get(), Ordering::Relaxed);
    }

    /// Returns the highest revision that this node has returned to any caller.
    pub(super) fn highest_returned_revision(&self) -> Revision {
        Revision::new(self.0.highest_returned_revision.load(Ordering::Relaxed))
    }

    /// Returns the task's request queue, and starts the task on the first call.
    fn request_queue_starting_task(&self, kv: &KvClient) -> &mpsc::Sender<Request> {
        self.0.requests.get_or_init(|| {
            let (to, requests) = mpsc::channel(REQUESTS_WAITING_MAX);
            kv.shared.tracker.spawn(run(kv.clone(), requests));
            to
        })
    }
}

/// The task that serves all watches of a client node.
struct WatchTask {
    /// The key-value client, through which the task reaches the node's state and the learners.
    kv: KvClient,
    /// The core's state machine, which makes all decisions about the watches.
    client: Client,
    /// The effects that `client` has produced, and that are not carried out yet.
    pending_effects: Vec<Effect>,
    /// The queue of undelivered notifications for each watch stream.
    notice_queues: BTreeMap<StreamId, Arc<NoticeQueue>>,
    /// The open channels to learners.
    channels: BTreeMap<ChannelId, Channel>,
    /// The sender through which each channel to a learner passes its events to this task.
    channel_events: mpsc::Sender<ChannelEvent>,
}

/// The main loop of the task that serves all watches of this node.
async fn run(kv: KvClient, mut requests: mpsc::Receiver<Request>) {
    let shared = kv.shared.clone();
    let _guard = shared.failed.on_panic("watches");
    let (to_task, mut channel_events) = mpsc::channel(QUEUED_CHANNEL_EVENTS_MAX);
    let mut task = WatchTask {
        kv,
        client: Client::new(client_settings(&shared)),
        pending_effects: Vec::new(),
        notice_queues: BTreeMap::new(),
        channels: BTreeMap::new(),
        channel_events: to_task,
    };
    let mut wakeups = Wakeups::new(&shared);
    let mut new_requests = Vec::new();
    let mut arrived = Vec::new();
    loop {
        let inputs = async {
            tokio::select! {
                _ = channel_events.recv_many(&mut arrived, QUEUED_CHANNEL_EVENTS_MAX) => {}
                _ = requests.recv_many(&mut new_requests, REQUESTS_PER_TURN) => {}
            }
        };
        if matches!(wakeups.next(inputs, task.client.deadline()).await, Wakeup::Stop) {
            return;
        }
        let now = shared.clock.now();
        task.client.on_answer(task.kv.feed.highest_returned_revision());
        new_requests.drain(..).for_each(|request| task.on_request(now, request));
        arrived.drain(..).for_each(|arrival| task.on_channel_event(now, arrival));
        task.run_timers_and_effects(now);
    }
}

impl WatchTask {
    /// Passes a request from a caller's watch stream to the state machine.
    fn on_request(&mut self, now: Instant, request: Request) {
        let input = match request {
            Request::Open { id, needs_leader, queue } => {
                self.notice_queues.insert(id, queue);
                Input::Open { id, needs_leader }
            }
            Request::AskProgress(id) => {
                self.notice_queues.get(&id).inspect(|queue| queue.clear_progress_request());
                Input::AskProgress(id, self.kv.feed.highest_returned_revision())
            }
            Request::Read(id) => Input::Read(
                id,
                self.notice_queues.get(&id).map_or(0, |queue| queue.take_read_bytes()),
            ),
            Request::Close(id, _permits) => {
                self.notice_queues.remove(&id);
                Input::Close(id)
            }
            Request::Input(input) => input,
        };
        self.client.step(now, input, &mut self.pending_effects);
    }

    fn on_channel_event(&mut self, now: Instant, arrival: ChannelEvent) {
        match arrival {
            ChannelEvent::Messages(id, messages) => {
                for message in messages {
                    self.client.step(now, Input::Received(id, message), &mut self.pending_effects);
                }
            }
            ChannelEvent::Closed(id) => {
                self.channels.remove(&id);
                self.client.step(now, Input::Disconnected(id), &mut self.pending_effects);
            }
        }
    }

    /// Runs the client's timers, and carries out its effects. Closes any channel whose queue is
    /// full, because a channel must not lose a message.
    fn run_timers_and_effects(&mut self, now: Instant) {
        // The state machine chooses a learner only in `tick`, so it needs the list of learners only
        // here.
        if self.client.deadline().is_some_and(|deadline| deadline <= now) {
            let learners = learners_by_preference(&self.kv.shared);
            let is_slow = self.is_serving_learner_slow(now);
            let faster = learners.first().copied().filter(|_| is_slow);
            self.client.on_faster_learner(now, faster, &mut self.pending_effects);
            self.client.step(now, Input::Learners(learners), &mut self.pending_effects);
            self.client.tick(now, &mut self.pending_effects);
            self.kv.shared.metrics.watches().set(self.client.count_watches());
        }
        loop {
            self.client.flush(now, &mut self.pending_effects);
            self.perform_effects();
            let full = self
                .channels
                .iter_mut()
                .find_map(|(id, channel)| (!channel.flush()).then_some(*id));
            let Some(id) = full else { return };
            self.on_channel_event(now, ChannelEvent::Closed(id));
        }
    }

    /// Returns whether another learner is clearly faster than the one that serves the watches. Also
    /// keeps the comparisons going, because a node with watches may make no reads.
    fn is_serving_learner_slow(&self, now: Instant) -> bool {
        let shared = &self.kv.shared;
        let serving = self.client.serving_learner();
        let Some(serving) = serving.filter(|learner| !shared.neighbours.has(learner.node())) else {
            return false;
        };
        let measured = shared.read_times.of(true);
        let mut ranking = measured.ranking.lock();
        if ranking.poll_comparison_due(now) {
            measured.comparison_due.notify_one();
        }
        ranking.is_slow(serving)
    }

    fn perform_effects(&mut self) {
        for effect in mem::take(&mut self.pending_effects) {
            match effect {
                Effect::Connect(id, learner) => {
                    debug!(%learner, "opens a channel for watches");
                    let channel = Channel::open(&self.kv, id, learner, self.channel_events.clone());
                    self.channels.insert(id, channel);
                }
                Effect::Disconnect(id) => drop(self.channels.remove(&id)),
                Effect::Send(id, message) => {
                    if let Some(channel) = self.channels.get_mut(&id) {
                        channel.push(message);
                    }
                }
                Effect::Tell(id, notice) => {
                    if let Some(why) = end_reason_label(&notice) {
                        debug!(why, "a watch or its stream has ended");
                        self.kv.shared.metrics.watches().on_ended(why);
                    }
                    self.notice_queues.get(&id).inspect(|queue| queue.push(notice));
                }
            }
        }
    }
}

/// Returns the memory limit and timeouts for the state machine that manages this node's watches.
fn client_settings(shared: &Shared) -> Settings {
    let defaults = Settings::new(encoded_len);
    let election = Duration::from_millis(shared.config().election.timeout_ms);
    let budget = Budgets::of_process().watch_events.bytes_max();
    Settings {
        budget_bytes: u64::try_from(budget).unwrap_or(u64::MAX),
        leader_timeout: defaults.leader_timeout.max(election * ELECTION_TIMEOUTS_BEFORE_NO_LEADER),
        ..defaults
    }
}

/// Returns the learners in the order in which to try them for watches. Reachable learners come
/// first. Within each group, those that can serve watches themselves precede older releases. Ties
/// keep the order for reads.
fn learners_by_preference(shared: &Shared) -> Vec<LearnerId> {
    let mut learners: Vec<_> =
        learners_with_addresses(shared).into_iter().map(|(id, _)| id).collect();
    learners.sort_by_key(|learner| {
        (!shared.peers.is_up(learner.node()), !supports_watch_hub(shared, *learner))
    });
    learners
}

/// Returns whether `learner` is new enough to have a hub, the component that serves watches.
fn supports_watch_hub(shared: &Shared, learner: LearnerId) -> bool {
    !shared.peers.is_too_old(learner.node(), || FormatVersion::HUBS)
}

/// Returns the reason, as a metric label, if `notice` ends a watch or stream that its caller did
/// not cancel.
const fn end_reason_label(notice: &Notice) -> Option<&'static str> {
    match notice {
        Notice::Compacted { .. } => Some("compacted"),
        Notice::Ended(Reason::Interrupted) => Some("interrupted"),
        Notice::Ended(Reason::Stalled) => Some("stalled"),
        Notice::Ended(Reason::NoLeader) => Some("no_leader"),
        Notice::Created(..)
        | Notice::Events(..)
        | Notice::Piece(..)
        | Notice::Quiet(..)
        | Notice::Progress(_)
        | Notice::Canceled(..) => None,
    }
}
