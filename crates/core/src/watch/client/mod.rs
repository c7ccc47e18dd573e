//! The client node's end of the watches: its streams, and the channel that carries them.
//!
//! `stream` tracks the positions of the watches and keeps the notices in order. `credit` limits the
//! memory of unread notices. `failover` chooses the learner whose *hub* serves the watches, and
//! `receive` handles that hub's messages.

mod credit;
mod failover;
mod notice;
mod receive;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::RangeInclusive;
use std::time::Duration;

use self::failover::Failover;
pub use self::notice::{Notice, Reason};
use self::stream::{Progress, Stream, Watcher};
use super::{ChannelId, FromHub, Settings, StreamId, ToHub, WatchId};
use crate::kv::Watch;
use crate::types::{Instant, LearnerId, Revision};

/// The inputs of a client. An input about a stream or a watch that has already ended is ignored.
#[derive(Debug)]
pub enum Input {
    /// A caller has opened a stream.
    Open {
        /// The stream.
        id: StreamId,
        /// Whether the stream ends when no learner can confirm with a quorum that it is up to date.
        /// Otherwise the stream waits.
        needs_leader: bool,
    },
    /// The caller has closed the stream.
    Close(StreamId),
    /// The caller requests a watch.
    Create {
        /// The watch.
        id: WatchId,
        /// The keys and kinds of events to watch.
        watch: Watch,
        /// The first revision to watch. With `None`, the watch starts after every write that was
        /// acknowledged before.
        from: Option<Revision>,
        /// If the watch has no event for this long, it gets a [`Notice::Quiet`].
        quiet: Option<Duration>,
    },
    /// The caller cancels a watch.
    Cancel(WatchId),
    /// The caller requests a [`Notice::Progress`] of at least this revision, which is the highest
    /// that this node has returned to any caller. Requests that wait at the same time may share one
    /// notice.
    AskProgress(StreamId, Revision),
    /// The caller has read notices with this many [`Notice::bytes`] in total, and the I/O layer has
    /// freed its copies of them.
    Read(StreamId, u64),
    /// The learners that can serve watches, in order of preference.
    Learners(Vec<LearnerId>),
    /// A message from a learner has arrived on this connection (channel).
    Received(ChannelId, FromHub),
    /// The connection (channel) to a learner is broken, or could not be opened.
    Disconnected(ChannelId),
}

/// An action that the client asks the I/O layer to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Open a channel to this learner, which is to serve the watches.
    Connect(ChannelId, LearnerId),
    /// Close the channel.
    Disconnect(ChannelId),
    /// Send this message. If that fails, close the channel: it must not lose a message.
    Send(ChannelId, ToHub),
    /// Queue this notice for the caller. Flow control already limits the events in that queue, but
    /// the I/O layer must limit the other notices. So while the queue is long, that layer accepts
    /// no requests from the caller, and drops [`Notice::Quiet`].
    Tell(StreamId, Notice),
}

/// The watches of one client node.
///
/// The I/O layer calls [`Client::step`] for each input and [`Client::tick`] at the
/// [`Client::deadline`], then [`Client::flush`], and carries out the effects in order. It must
/// report what each caller has read with [`Input::Read`], or flow control stops the stream. It also
/// reports the revision of every response to any caller with [`Client::on_answer`].
///
/// The client stays connected to a learner only while it has streams.
#[derive(Debug)]
pub struct Client {
    /// The limits and timeouts of watches.
    settings: Settings,
    /// Chooses the learner that serves the watches, and replaces it when it fails.
    failover: Failover,
    /// The open watch streams, one for each caller's connection.
    streams: BTreeMap<StreamId, Stream>,
    /// The serving learner has sent all events up to and including this revision, except to the
    /// watches that are catching up from the history.
    announced_revision: Revision,
    /// The highest revision that this node has returned to a caller, or that any learner has
    /// reported to it. A learner that is cut off from the cluster may be behind this revision.
    newest_revision: Revision,
    /// The part of the node's shared memory budget for watch events that no stream has borrowed, in
    /// bytes.
    budget_left_bytes: u64,
    /// The watches that have not been sent to the serving learner yet.
    unsent_watches: BTreeSet<WatchId>,
    /// The watches that were sent to the learner, and whose `Created` reply has not arrived yet.
    watches_awaiting_creation: BTreeSet<WatchId>,
    /// The streams that may have a flow-control grant or a progress request to send to the learner.
    streams_to_flush: BTreeSet<StreamId>,
    /// When [`Client::tick`] next checks the callers' watch streams for stalls and idleness. `None`
    /// until a stream is opened, and again once a check has found no stream left.
    next_stream_check_at: Option<Instant>,
}

impl Client {
    /// Returns a client without streams. It connects to no learner until it gets
    /// [`Input::Learners`].
    ///
    /// # Panics
    /// When no watch or no piece could ever be sent with these settings.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        assert!(settings.credit_bytes >= 2 * settings.piece_bytes, "credit lasts for two pieces");
        assert!(settings.batch_watches > 0, "a batch is not empty");
        Self {
            failover: Failover::new(&settings),
            streams: BTreeMap::new(),
            announced_revision: Revision::ZERO,
            newest_revision: Revision::ZERO,
            budget_left_bytes: settings.budget_bytes,
            unsent_watches: BTreeSet::new(),
            watches_awaiting_creation: BTreeSet::new(),
            streams_to_flush: BTreeSet::new(),
            next_stream_check_at: None,
            settings,
        }
    }

    /// Handles one input, and appends what the I/O layer must do to `out`. When no more inputs
    /// wait, call [`Client::flush`].
    ///
    /// # Panics
    /// When the number of a stream or a watch is used twice.
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Open { id, needs_leader } => {
                let known = self.streams.insert(id, Stream::new(id, needs_leader));
                assert!(known.is_none(), "each stream has a number of its own");
                self.streams_to_flush.insert(id);
                self.next_stream_check_at.get_or_insert(now + self.settings.heartbeat);
            }
            Input::Close(id) => self.remove_stream(id, out),
            Input::Create { id, watch, from, quiet } => {
                self.on_create(id, Watcher::new(watch, from, quiet));
            }
            Input::Cancel(id) => {
                // Only mark the watch for now. Its `Canceled` notice may have to wait for its
                // `Created` notice, or for the rest of a large revision that is being delivered in
                // pieces.
                if let Some(watcher) = self.watcher_mut(id) {
                    watcher.is_canceled = true;
                    self.finish_cancel(now, id, out);
                }
            }
            Input::AskProgress(id, least) => {
                if let Some(stream) = self.mark_stream_for_flush(id) {
                    stream.on_ask_progress(least);
                }
            }
            Input::Read(id, bytes) => {
                if let Some(stream) = self.mark_stream_for_flush(id) {
                    stream.on_read(now, bytes);
                }
            }
            Input::Learners(learners) => self.failover.set_learners(learners),
            Input::Received(channel, message) => self.receive(now, channel, message, out),
            Input::Disconnected(channel) => {
                if self.failover.on_disconnected(now, channel) {
                    self.on_channel_lost(out);
                }
            }
        }
    }

    /// Records that this node has returned `revision` to a caller. Watches that are requested later
    /// report at least this revision when they are created or canceled. A lower revision could make
    /// their callers think that the store was restored from a backup.
    pub fn on_answer(&mut self, revision: Revision) {
        self.newest_revision = self.newest_revision.max(revision);
    }

    /// The learner that serves the watches, if any.
    #[must_use]
    pub fn serving_learner(&self) -> Option<LearnerId> {
        self.failover.serving_learner()
    }

    /// Reports which learner is clearly faster than the serving one, if any. Call this before each
    /// [`Client::tick`]. The watches move once that learner has confirmed that it is up to date.
    pub fn on_faster_learner(
        &mut self,
        now: Instant,
        faster: Option<LearnerId>,
        out: &mut Vec<Effect>,
    ) {
        self.failover.move_to(now, faster, out);
    }

    /// Call this after a batch of inputs. Connects to a learner if necessary, and sends it
    /// flow-control grants, new watches and progress requests.
    pub fn flush(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.streams.is_empty() {
            self.failover.try_next_learner_if_due(now, out);
        }
        if let Some(channel) = self.failover.serving_channel() {
            // Send the flow-control grants before the watches, so that no new watch falls behind
            // for lack of a grant.
            self.send_credit(channel, out);
            self.send_watches(channel, out);
            self.send_progress_requests(channel, out);
        }
    }

    /// Handles what is due at `now`. Call [`Client::flush`] afterwards.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.next_stream_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if self.streams.is_empty() {
            // The last stream has ended, so close the channels. `next_stream_check_at` stays unset.
            return self.failover.close_all_channels(out);
        }
        self.next_stream_check_at = Some(now + self.settings.heartbeat);
        let searching_for = self.failover.search_duration(now);
        let has_no_leader =
            searching_for.is_some_and(|elapsed| elapsed >= self.settings.leader_timeout);
        // A learner that has stopped confirming that it is up to date may be cut off from the
        // cluster. Send no `Quiet` notices meanwhile, because they would claim that nothing has
        // changed.
        let channel = self.failover.serving_channel().filter(|_| searching_for.is_none());
        let mut ended = Vec::new();
        let mut hold_bytes_left = self.settings.held_bytes_max;
        for (&id, stream) in &mut self.streams {
            let held_bytes =
                stream.bytes_held_while_stalled(now, self.settings.stall_timeout).unwrap_or(0);
            let exceeds_limit = held_bytes > hold_bytes_left;
            hold_bytes_left = hold_bytes_left.checked_sub(held_bytes).unwrap_or(hold_bytes_left);
            if exceeds_limit {
                ended.push((id, Reason::Stalled));
            } else if stream.needs_leader && has_no_leader {
                ended.push((id, Reason::NoLeader));
            } else if let Some(channel) = channel {
                stream.notify_idle_watches(now, self.announced_revision, out);
                let reclaim =
                    stream.credit.take_idle_borrowed_bytes().map(|bytes| ToHub::Reclaim(id, bytes));
                out.extend(reclaim.map(|message| Effect::Send(channel, message)));
            }
        }
        for (id, reason) in ended {
            self.end_stream(id, reason, out);
        }
    }

    /// When to call [`Client::tick`] next.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let attempt_at = (!self.streams.is_empty()).then(|| self.failover.deadline());
        self.next_stream_check_at.into_iter().chain(attempt_at).min()
    }

    /// The part of the node's shared memory budget for watch events that streams have borrowed, in
    /// bytes.
    #[must_use]
    pub const fn borrowed_bytes(&self) -> u64 {
        self.settings.budget_bytes - self.budget_left_bytes
    }

    /// Returns the number of watches, and how many of them have not caught up yet.
    #[must_use]
    pub fn count_watches(&self) -> (usize, usize) {
        let counts = self.streams.values().map(Stream::count_watches);
        counts.fold((0, 0), |sum, count| (sum.0 + count.0, sum.1 + count.1))
    }

    /// Registers a watch that a caller has requested. A later flush sends it to the learner.
    fn on_create(&mut self, id: WatchId, watcher: Watcher) {
        let Some(stream) = self.streams.get_mut(&id.stream) else { return };
        stream.insert(id.number, watcher);
        self.unsent_watches.insert(id);
    }

    /// Tells the learner how many more bytes it may send to each stream in `streams_to_flush`.
    fn send_credit(&mut self, channel: ChannelId, out: &mut Vec<Effect>) {
        for &id in &self.streams_to_flush {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            stream.credit.borrow_from_budget(&mut self.budget_left_bytes, &self.settings);
            if let Some(bytes) = stream.credit.grant_free_credit(&self.settings) {
                out.push(Effect::Send(channel, ToHub::Credit(id, bytes)));
            }
        }
    }

    /// Sends the unsent watches to the learner, with at most `batch_watches` unacknowledged at a
    /// time. Otherwise a failover of 50,000 watches would keep the learner from applying its slots.
    fn send_watches(&mut self, channel: ChannelId, out: &mut Vec<Effect>) {
        while self.watches_awaiting_creation.len() < self.settings.batch_watches
            && let Some(id) = self.unsent_watches.pop_first()
        {
            let Some(watcher) = self.watcher_mut(id) else { continue };
            let create =
                ToHub::Create { id, watch: watcher.watch.clone(), from: watcher.next_revision };
            out.push(Effect::Send(channel, create));
            self.watches_awaiting_creation.insert(id);
        }
    }

    /// Forwards the callers' pending progress requests to the learner.
    fn send_progress_requests(&mut self, channel: ChannelId, out: &mut Vec<Effect>) {
        for id in mem::take(&mut self.streams_to_flush) {
            let stream = self.streams.get_mut(&id);
            let Some(stream) = stream.filter(|stream| stream.progress == Progress::Wanted) else {
                continue;
            };
            // The learner's progress notification covers only the watches that it knows. So wait
            // until all watches of the stream have been sent to it.
            if self.unsent_watches.range(watch_id_range(id)).next().is_some() {
                self.streams_to_flush.insert(id);
                continue;
            }
            stream.progress = Progress::Asked;
            let floor = stream.progress_revision_min().max(stream.awaited_progress_revision);
            out.push(Effect::Send(channel, ToHub::AskProgress(id, floor)));
        }
    }

    /// Prepares all watches to be recreated on the next learner. Ends the streams that have
    /// received only some pieces of a large revision, because another learner cannot continue those
    /// pieces.
    fn on_channel_lost(&mut self, out: &mut Vec<Effect>) {
        let announced = mem::take(&mut self.announced_revision);
        let mut interrupted = Vec::new();
        self.watches_awaiting_creation.clear();
        for (&id, stream) in &mut self.streams {
            interrupted.extend(stream.watch_receiving_pieces().map(|_| id));
            stream.on_channel_lost(announced);
            self.unsent_watches
                .extend(stream.watchers.keys().map(|&number| WatchId { stream: id, number }));
            self.streams_to_flush.insert(id);
        }
        for id in interrupted {
            self.end_stream(id, Reason::Interrupted, out);
        }
    }

    /// Removes a watch that its caller has canceled, and sends `Canceled`. Does nothing yet if the
    /// watch still waits for `Created`, or for the last piece of a large revision. This is called
    /// again when either arrives.
    fn finish_cancel(&mut self, now: Instant, id: WatchId, out: &mut Vec<Effect>) {
        let Some(stream) = self.streams.get(&id.stream) else { return };
        let is_due = stream
            .watchers
            .get(&id.number)
            .is_some_and(|watcher| watcher.is_canceled && watcher.created_revision.is_some());
        if !is_due || stream.watch_receiving_pieces() == Some(id.number) {
            return;
        }
        let revision = stream.highest_notified_revision().max(self.newest_revision);
        self.send_to_hub(ToHub::Cancel(id), out);
        self.remove_watch(now, id, revision, Notice::Canceled(id, revision), out);
    }

    /// Removes a watch, and sends `notice` as its last notice.
    fn remove_watch(
        &mut self,
        now: Instant,
        id: WatchId,
        revision: Revision,
        notice: Notice,
        out: &mut Vec<Effect>,
    ) {
        self.unsent_watches.remove(&id);
        self.watches_awaiting_creation.remove(&id);
        let Some(stream) = self.mark_stream_for_flush(id.stream) else { return };
        if stream.remove(id.number) {
            // A pending progress request may be waiting for the removed watch's start revision.
            // Send the request again without that requirement.
            stream.ask_progress_again();
            stream.notify(now, revision, notice, out);
        }
    }

    /// Removes a stream, and tells its caller the `reason`.
    fn end_stream(&mut self, id: StreamId, reason: Reason, out: &mut Vec<Effect>) {
        self.remove_stream(id, out);
        out.push(Effect::Tell(id, Notice::Ended(reason)));
    }

    fn remove_stream(&mut self, id: StreamId, out: &mut Vec<Effect>) {
        let Some(stream) = self.streams.remove(&id) else { return };
        self.budget_left_bytes += stream.credit.borrowed_bytes();
        self.streams_to_flush.remove(&id);
        for number in stream.watchers.into_keys() {
            self.unsent_watches.remove(&WatchId { stream: id, number });
            self.watches_awaiting_creation.remove(&WatchId { stream: id, number });
        }
        self.send_to_hub(ToHub::Close(id), out);
    }

    /// Returns the stream `id`, and adds it to the streams that the next flush visits.
    fn mark_stream_for_flush(&mut self, id: StreamId) -> Option<&mut Stream> {
        let stream = self.streams.get_mut(&id)?;
        self.streams_to_flush.insert(id);
        Some(stream)
    }

    /// Sends `message` to the learner that serves the watches. Without one the message is dropped,
    /// which is safe because the next learner gets only the watches that still exist.
    fn send_to_hub(&self, message: ToHub, out: &mut Vec<Effect>) {
        out.extend(self.failover.serving_channel().map(|channel| Effect::Send(channel, message)));
    }
}

/// Returns the range of all watch ids of `stream`.
const fn watch_id_range(stream: StreamId) -> RangeInclusive<WatchId> {
    WatchId { stream, number: 0 }..=WatchId { stream, number: u64::MAX }
}
