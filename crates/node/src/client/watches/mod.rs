//! The watches of a client node. One task drives the pure [`Client`], which decides everything.
//!
//! `stream` is what the API holds for each caller. `channel` carries the task's messages to a hub,
//! and `without_hub` stands in for the hub of a learner that has none. `shares` divides the
//! memory among the callers.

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

/// The most requests that are handled before their effects are carried out.
const REQUESTS_PER_TURN: usize = 1024;

/// The requests that may wait for the task. A stream has at most four, a watch two, and their
/// permits of [`Budgets::watches`] outlive them. So this queue is never full.
const REQUESTS_WAITING_MAX: usize = 1 << 20;

/// Reads of the channels that may wait for the task.
const ARRIVALS_WAITING_MAX: usize = 64;

/// Streams that need a leader end when no learner has served for this many election timeouts.
const LEADER_TIMEOUTS: u32 = 3;

/// The way to the task that serves the watches of a client node.
#[derive(Debug, Clone, Default)]
pub struct Feed(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The task starts with the first stream.
    requests: OnceLock<mpsc::Sender<Request>>,
    last_stream: AtomicU64,
    /// The highest revision in any answer of this node.
    answered: AtomicU64,
}

/// What a stream asks of the task.
#[derive(Debug)]
enum Request {
    Open {
        id: StreamId,
        needs_leader: bool,
        queue: Arc<Queue>,
    },
    AskProgress(StreamId),
    /// Its [`Queue`] knows how much its caller has read.
    Read(StreamId),
    Close(StreamId, Vec<Share>),
    Input(Input),
}

impl Feed {
    /// This node tells a caller of `revision`. No later watch or request for progress gets a lower
    /// one.
    pub(super) fn on_answer(&self, revision: Revision) {
        self.0.answered.fetch_max(revision.get(), Ordering::Relaxed);
    }

    /// The highest revision that this node has told a caller.
    pub(super) fn answered(&self) -> Revision {
        Revision::new(self.0.answered.load(Ordering::Relaxed))
    }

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
    let (mut asked, mut arrived) = (Vec::new(), Vec::new());
    loop {
        let inputs = async {
            tokio::select! {
                _ = arrivals.recv_many(&mut arrived, ARRIVALS_WAITING_MAX) => {}
                _ = requests.recv_many(&mut asked, REQUESTS_PER_TURN) => {}
            }
        };
        if matches!(wakeups.next(inputs, task.client.deadline()).await, Wakeup::Stop) {
            return;
        }
        let now = shared.clock.now();
        task.client.on_answer(task.kv.feed.answered());
        asked.drain(..).for_each(|request| task.on_request(now, request));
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
                Input::AskProgress(id, self.kv.feed.answered())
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

    fn end_turn(&mut self, now: Instant) {
        // The client looks for a hub only at its deadline.
        if self.client.deadline().is_some_and(|deadline| deadline <= now) {
            let learners = Input::Learners(best_first(&self.kv.shared));
            self.client.step(now, learners, &mut self.out);
            self.client.tick(now, &mut self.out);
            self.kv.shared.metrics.watches().set(self.client.count_watches());
        }
        loop {
            self.client.flush(now, &mut self.out);
            self.perform();
            let full = self.channels.iter_mut().find_map(|(id, it)| (!it.flush()).then_some(*id));
            let Some(id) = full else { return };
            self.on_arrival(now, Arrival::Closed(id));
        }
    }

    fn perform(&mut self) {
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
    let usual = Settings::new(encoded_len);
    let election = Duration::from_millis(shared.config().election.timeout_ms);
    let budget = Budgets::of_process().watch_events.bytes_max();
    Settings {
        budget_bytes: u64::try_from(budget).unwrap_or(u64::MAX),
        leader_timeout: usual.leader_timeout.max(election * LEADER_TIMEOUTS),
        ..usual
    }
}

/// The learners in the order to try them: as for reads, but those with a hub first.
fn best_first(shared: &Shared) -> Vec<LearnerId> {
    let mut learners: Vec<_> = learners(shared).into_iter().map(|(id, _)| id).collect();
    learners
        .sort_by_key(|learner| (!shared.peers.is_up(learner.node()), !has_hub(shared, *learner)));
    learners
}

fn has_hub(shared: &Shared, learner: LearnerId) -> bool {
    !shared.peers.is_too_old(learner.node(), || FormatVersion::HUBS)
}

/// The label in the metrics, if the notice ends something against its caller's will.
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
