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

use self::channel::{Arrival, Channel};
use self::shares::Share;
pub(crate) use self::shares::Shares;
use self::stream::Queue;
pub use self::stream::{Batch, Receipt, Revisions, WatchStream};
use super::KvClient;
use super::search::learners;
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

/// The maximum number of message batches from hubs that may wait for the task.
const ARRIVALS_WAITING_MAX: usize = 64;

/// A stream that requires a leader is closed when no learner has served for this many election
/// timeouts.
const LEADER_TIMEOUTS: u32 = 3;

/// A handle to the task that serves a client node's watches. It also tracks the highest revision
/// that the node has returned to any caller.
#[derive(Debug, Clone, Default)]
pub struct Feed(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The task's request queue. The task is started when the first stream opens.
    requests: OnceLock<mpsc::Sender<Request>>,
    last_stream: AtomicU64,
    /// The highest revision in any response of this node.
    highest_returned: AtomicU64,
}

/// A request from a stream to the task.
#[derive(Debug)]
enum Request {
    Open {
        id: StreamId,
        needs_leader: bool,
        queue: Arc<Queue>,
    },
    AskProgress(StreamId),
    /// The stream's caller has read some events. The stream's [`Queue`] holds the number of bytes.
    Read(StreamId),
    /// The stream is closed. Its memory permits are released when the task handles this request.
    Close(StreamId, Vec<Share>),
    Input(Input),
}

impl Feed {
    /// Records that this node is returning `revision` to a caller. No later watch or progress
    /// request will report a lower revision.
    pub(super) fn record_returned(&self, revision: Revision) {
        self.0.highest_returned.fetch_max(revision.get(), Ordering::Relaxed);
    }

    /// Returns the highest revision that this node has returned to any caller.
    pub(super) fn highest_returned(&self) -> Revision {
        Revision::new(self.0.highest_returned.load(Ordering::Relaxed))
    }

    /// Returns the task's request queue, and starts the task on the first call.
    fn requests(&self, kv: &KvClient) -> &mpsc::Sender<Request> {
        self.0.requests.get_or_init(|| {
            let (to, requests) = mpsc::channel(REQUESTS_WAITING_MAX);
            kv.shared.tracker.spawn(run(kv.clone(), requests));
            to
        })
    }
}

struct Task {
    kv: KvClient,
    client: Client,
    out: Vec<Effect>,
    queues: BTreeMap<StreamId, Arc<Queue>>,
    channels: BTreeMap<ChannelId, Channel>,
    arrivals: mpsc::Sender<Arrival>,
}

async fn run(kv: KvClient, mut requests: mpsc::Receiver<Request>) {
    let shared = kv.shared.clone();
    let _guard = shared.failed.on_panic("watches");
    let (to_task, mut arrivals) = mpsc::channel(ARRIVALS_WAITING_MAX);
    let mut task = Task {
        kv,
        client: Client::new(settings(&shared)),
        out: Vec::new(),
        queues: BTreeMap::new(),
        channels: BTreeMap::new(),
        arrivals: to_task,
    };
    let mut wakeups = Wakeups::new(&shared);
    let mut new_requests = Vec::new();
    let mut arrived = Vec::new();
    loop {
        let inputs = async {
            tokio::select! {
                _ = arrivals.recv_many(&mut arrived, ARRIVALS_WAITING_MAX) => {}
                _ = requests.recv_many(&mut new_requests, REQUESTS_PER_TURN) => {}
            }
        };
        if matches!(wakeups.next(inputs, task.client.deadline()).await, Wakeup::Stop) {
            return;
        }
        let now = shared.clock.now();
        task.client.on_answer(task.kv.feed.highest_returned());
        new_requests.drain(..).for_each(|request| task.on_request(now, request));
        arrived.drain(..).for_each(|arrival| task.on_arrival(now, arrival));
        task.end_turn(now);
    }
}

impl Task {
    fn on_request(&mut self, now: Instant, request: Request) {
        let input = match request {
            Request::Open { id, needs_leader, queue } => {
                self.queues.insert(id, queue);
                Input::Open { id, needs_leader }
            }
            Request::AskProgress(id) => {
                self.queues.get(&id).inspect(|queue| queue.on_progress_asked());
                Input::AskProgress(id, self.kv.feed.highest_returned())
            }
            Request::Read(id) => {
                Input::Read(id, self.queues.get(&id).map_or(0, |queue| queue.take_read_bytes()))
            }
            Request::Close(id, _permits) => {
                self.queues.remove(&id);
                Input::Close(id)
            }
            Request::Input(input) => input,
        };
        self.client.step(now, input, &mut self.out);
    }

    fn on_arrival(&mut self, now: Instant, arrival: Arrival) {
        match arrival {
            Arrival::Messages(id, messages) => {
                for message in messages {
                    self.client.step(now, Input::Received(id, message), &mut self.out);
                }
            }
            Arrival::Closed(id) => {
                self.channels.remove(&id);
                self.client.step(now, Input::Disconnected(id), &mut self.out);
            }
        }
    }

    /// Runs the client's timers, and carries out its effects. Closes any channel whose queue is
    /// full, because a channel must not lose a message.
    fn end_turn(&mut self, now: Instant) {
        // The client chooses a hub only in `tick`, so it needs the list of learners only here.
        if self.client.deadline().is_some_and(|deadline| deadline <= now) {
            let learners = Input::Learners(learners_by_preference(&self.kv.shared));
            self.client.step(now, learners, &mut self.out);
            self.client.tick(now, &mut self.out);
            self.kv.shared.metrics.watches().set(self.client.count_watches());
        }
        loop {
            self.client.flush(now, &mut self.out);
            self.perform_effects();
            let full = self
                .channels
                .iter_mut()
                .find_map(|(id, channel)| (!channel.flush()).then_some(*id));
            let Some(id) = full else { return };
            self.on_arrival(now, Arrival::Closed(id));
        }
    }

    fn perform_effects(&mut self) {
        for effect in mem::take(&mut self.out) {
            match effect {
                Effect::Connect(id, learner) => {
                    debug!(%learner, "opens a channel for watches");
                    let channel = Channel::open(&self.kv, id, learner, self.arrivals.clone());
                    self.channels.insert(id, channel);
                }
                Effect::Disconnect(id) => drop(self.channels.remove(&id)),
                Effect::Send(id, message) => {
                    if let Some(channel) = self.channels.get_mut(&id) {
                        channel.push(message);
                    }
                }
                Effect::Tell(id, notice) => {
                    if let Some(why) = why_ended(&notice) {
                        debug!(why, "a watch or its stream has ended");
                        self.kv.shared.metrics.watches().on_ended(why);
                    }
                    self.queues.get(&id).inspect(|queue| queue.push(notice));
                }
            }
        }
    }
}

fn settings(shared: &Shared) -> Settings {
    let defaults = Settings::new(encoded_len);
    let election = Duration::from_millis(shared.config().election.timeout_ms);
    let budget = Budgets::of_process().watch_events.bytes_max();
    Settings {
        budget_bytes: u64::try_from(budget).unwrap_or(u64::MAX),
        leader_timeout: defaults.leader_timeout.max(election * LEADER_TIMEOUTS),
        ..defaults
    }
}

/// Returns the learners in the order in which to try them: reachable ones first, among those the
/// ones with a hub first, and otherwise as for reads.
fn learners_by_preference(shared: &Shared) -> Vec<LearnerId> {
    let mut learners: Vec<_> = learners(shared).into_iter().map(|(id, _)| id).collect();
    learners
        .sort_by_key(|learner| (!shared.peers.is_up(learner.node()), !has_hub(shared, *learner)));
    learners
}

fn has_hub(shared: &Shared, learner: LearnerId) -> bool {
    !shared.peers.is_too_old(learner.node(), || FormatVersion::HUBS)
}

/// Returns the reason, as a metric label, if `notice` ends a watch or stream that its caller did
/// not cancel.
const fn why_ended(notice: &Notice) -> Option<&'static str> {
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
