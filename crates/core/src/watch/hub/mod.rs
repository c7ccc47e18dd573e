//! The *hub*, which is the learner's end of the watches.
//!
//! The hub runs in the learner's task, so it must never wait for a caller or buffer events for one.
//! If flow control stops a stream, its watches only keep their positions, and later catch up from
//! the history.
//!
//! `index` finds the watches for a key, and `matching` sends them a revision, either whole or in
//! pieces through a `transfer`. `catch_up` reads the history, and `rounds` tracks the confirmations
//! by a quorum.

mod catch_up;
mod index;
mod matching;
mod rounds;
mod stream;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use self::index::WatchIndex;
use self::rounds::{QuorumRound, QuorumRounds};
use self::stream::{RequestedWatch, Stream, StreamKey, WatchKey, Watcher};
use super::{ChannelId, FromHub, History, Settings, ToHub};
use crate::kv::Changes;
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Revision};

/// The inputs of a `Hub`, which serves the watches at a learner.
#[derive(Debug)]
pub enum Input {
    /// A client node has opened a channel.
    Connected(ChannelId),
    /// The channel is closed, or broken.
    Disconnected(ChannelId),
    /// A message has arrived.
    Received(ChannelId, ToHub),
    /// The learner has applied a revision. Revisions must arrive in order. A snapshot or an import
    /// skips revisions, after which all watches catch up from the history.
    Applied(Changes),
    /// The linearizable read that [`Effect::Confirm`] requested has completed.
    Confirmed,
}

/// An action that a `Hub` asks the I/O layer to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message. If that fails, close the channel: it must not lose a message.
    Send(ChannelId, FromHub),
    /// Check that the learner is up to date: begin a linearizable read, retry it until it succeeds,
    /// and then report [`Input::Confirmed`]. Only one such read is requested at a time.
    Confirm,
}

/// The watches that one learner serves.
///
/// The I/O layer calls [`Hub::step`] for each input and [`Hub::tick`] at the [`Hub::deadline`],
/// then [`Hub::flush`], and carries out the effects in order. The store that it passes to `flush`
/// must contain every revision that was reported as [`Input::Applied`].
///
/// The hub stores nothing durably. If it fails, the client nodes recreate their watches elsewhere.
#[derive(Debug)]
pub struct Hub {
    /// The limits and timeouts of watches.
    settings: Settings,
    /// The watches that have caught up have been sent all their events through this revision.
    revision: Revision,
    /// The connected client nodes, by the id of their connection (channel).
    channels: BTreeMap<ChannelId, Channel>,
    /// The watch streams of all connected client nodes.
    streams: BTreeMap<StreamKey, Stream>,
    /// The watches that have caught up, and so receive each new revision as it is applied.
    caught_up_watches: WatchIndex<WatchKey>,
    /// The streams that the next flush must visit. A stream that only waits for a flow-control
    /// grant is not included.
    streams_to_flush: BTreeSet<StreamKey>,
    /// The first revision after the most recently read page of the history.
    history_page_end: Revision,
    /// The linearizable reads that confirm that the learner is up to date.
    quorum_rounds: QuorumRounds,
    /// When to request the next of the periodic linearizable reads.
    next_heartbeat_at: Instant,
}

/// What this learner has reported to one connected client node.
#[derive(Debug)]
struct Channel {
    /// The number of the next linearizable read whose success is reported to this client node, as
    /// proof that the learner is up to date. A read that began before the node connected does not
    /// count.
    next_round_to_confirm: QuorumRound,
    /// The revision last announced to the client node. The announcement means that all events
    /// through this revision have been sent.
    announced_revision: Revision,
}

impl Hub {
    /// Creates a hub to which no client node is connected yet.
    ///
    /// # Panics
    /// When `piece_bytes` or `page_changes` is zero.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        assert!(settings.piece_bytes > 0, "a piece is not empty");
        assert!(settings.page_changes > 0, "a page is not empty");
        Self {
            settings,
            revision: Revision::ZERO,
            channels: BTreeMap::new(),
            streams: BTreeMap::new(),
            caught_up_watches: WatchIndex::default(),
            streams_to_flush: BTreeSet::new(),
            history_page_end: Revision::ZERO,
            quorum_rounds: QuorumRounds::default(),
            next_heartbeat_at: Instant::default(),
        }
    }

    /// Handles one input, and appends what the I/O layer must do to `out`. When no more inputs
    /// wait, call [`Hub::flush`].
    pub fn step(&mut self, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Connected(id) => {
                let channel = Channel {
                    next_round_to_confirm: self.quorum_rounds.request_new_round(),
                    announced_revision: Revision::ZERO,
                };
                self.channels.insert(id, channel);
            }
            Input::Disconnected(id) => self.on_disconnected(id),
            Input::Received(id, message) if self.channels.contains_key(&id) => {
                self.receive(id, message, out);
            }
            // The channel has closed, and its streams have been removed.
            Input::Received(..) => {}
            Input::Applied(changes) => self.on_applied(changes, out),
            Input::Confirmed => self.quorum_rounds.complete_running_round(),
        }
    }

    /// Call this after a batch of inputs. Creates the requested watches, sends one page of the
    /// history to the watches that are catching up, and replies to progress requests.
    ///
    /// # Panics
    /// When `store` is older than a revision that was reported as [`Input::Applied`].
    pub fn flush(&mut self, store: &impl History, out: &mut Vec<Effect>) {
        self.flush_within(usize::MAX, store, out);
    }

    /// Like [`Hub::flush`], but postpones the next page of the history if it has more than
    /// `changes_max` changes. Returns whether it postponed a page.
    ///
    /// # Panics
    /// As [`Hub::flush`] does.
    pub fn flush_within(
        &mut self,
        changes_max: usize,
        store: &impl History,
        out: &mut Vec<Effect>,
    ) -> bool {
        assert!(store.revision() >= self.revision, "revisions only rise");
        self.skip_to_revision(store.revision(), out);
        self.announce_revision_to_clients(store, out);
        for key in self.streams_to_flush.clone() {
            self.create_watches(key, out);
        }
        let has_postponed_page = self.catch_up_by_one_page(changes_max, store, out);
        for key in mem::take(&mut self.streams_to_flush) {
            self.reply_to_progress_request(key, out);
            if self.streams.get(&key).is_some_and(|stream| stream.needs_flush(&self.settings)) {
                self.streams_to_flush.insert(key);
            }
        }
        if self.quorum_rounds.begin_if_requested() {
            out.push(Effect::Confirm);
        }
        has_postponed_page
    }

    /// Handles what is due at `now`. Call [`Hub::flush`] afterwards.
    pub fn tick(&mut self, now: Instant) {
        if now < self.next_heartbeat_at || self.channels.is_empty() {
            return;
        }
        self.next_heartbeat_at = now + self.settings.heartbeat;
        if planted(Bug::ConfirmWhileCutOff) {
            self.quorum_rounds.complete_running_round();
        }
        self.quorum_rounds.request_new_round();
    }

    /// When to call [`Hub::tick`] next. This is in the past while watches can catch up.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let mut busy = self.streams_to_flush.iter().filter_map(|key| self.streams.get(key));
        if busy.any(|stream| stream.can_catch_up(&self.settings)) {
            return Some(Instant::default());
        }
        (!self.channels.is_empty()).then_some(self.next_heartbeat_at)
    }

    /// Handles a message that a client node has sent on `channel`.
    fn receive(&mut self, channel: ChannelId, message: ToHub, out: &mut Vec<Effect>) {
        let key = StreamKey { channel, id: message.stream() };
        self.streams_to_flush.insert(key);
        let stream = self.streams.entry(key).or_default();
        match message {
            ToHub::Create { id, watch, from } => {
                // A watch without a start revision begins at the learner's current revision, which
                // must include every acknowledged write. So the watch waits for a new linearizable
                // read.
                let round = if from.is_some() {
                    QuorumRound::default()
                } else {
                    self.quorum_rounds.request_new_round()
                };
                stream.requested_watches.push_back(RequestedWatch {
                    number: id.number,
                    watch,
                    from,
                    required_quorum_round: round,
                });
            }
            ToHub::Cancel(id) => self.remove_watch(key.watch_key(id.number)),
            ToHub::Close(_) => self.remove_stream(key),
            ToHub::Credit(_, bytes) => {
                stream.credit_bytes = stream.credit_bytes.saturating_add(bytes);
                stream.send_pieces(key, &self.settings, out);
            }
            ToHub::Reclaim(id, bytes) => {
                let bytes = bytes.min(stream.credit_bytes);
                stream.credit_bytes -= bytes;
                out.push(key.send_effect(FromHub::Returned(id, bytes)));
            }
            ToHub::AskProgress(_, floor) => stream.requested_progress_revision = Some(floor),
        }
    }

    /// Forgets a client node's connection, and removes all its streams.
    fn on_disconnected(&mut self, channel: ChannelId) {
        self.channels.remove(&channel);
        let keys = self.streams.keys().copied().filter(|key| key.channel == channel);
        for key in keys.collect::<Vec<_>>() {
            self.remove_stream(key);
        }
    }

    /// Sends a newly applied revision to the watches that have caught up. If flow control does not
    /// allow sending it to a watch, that watch falls behind and later catches up from the history.
    fn on_applied(&mut self, changes: Changes, out: &mut Vec<Effect>) {
        assert!(changes.revision > self.revision, "the hub gets each revision once");
        self.skip_to_revision(changes.revision.previous(), out);
        if planted(Bug::CurrentReadsHistory) {
            self.mark_all_catching_up(&mut Vec::new());
        }
        self.revision = changes.revision;
        if self.caught_up_watches.is_empty() {
            return;
        }
        // `send_revision` borrows the whole hub, so move the index out while it runs.
        let mut current = mem::take(&mut self.caught_up_watches);
        let stopped = self.send_revision(&Arc::new(changes), &mut current, out);
        self.caught_up_watches = current;
        for key in stopped {
            self.mark_catching_up(key, self.revision, out);
        }
    }

    /// Advances to `revision` without having seen its changes. If any revision is skipped, all
    /// watches must catch up from the history. That ends them if the skipped revisions are
    /// compacted.
    fn skip_to_revision(&mut self, revision: Revision, out: &mut Vec<Effect>) {
        if revision > self.revision && !planted(Bug::CurrentAcrossSnapshot) {
            self.mark_all_catching_up(out);
        }
        self.revision = revision;
    }

    /// Makes all watches that had caught up read from the history again.
    fn mark_all_catching_up(&mut self, out: &mut Vec<Effect>) {
        for key in mem::take(&mut self.caught_up_watches).into_watches() {
            self.mark_catching_up(key, self.revision.next(), out);
        }
    }

    /// Sends `Confirmed` to each client node after a linearizable read has shown that the learner
    /// is up to date.
    ///
    /// Between those reads, sends `Announced` only if a compaction has passed the last announced
    /// revision. Without that, a failover would resume the client's watches at a compacted
    /// revision, and end them.
    fn announce_revision_to_clients(&mut self, store: &impl History, out: &mut Vec<Effect>) {
        let ended = self.quorum_rounds.last_completed();
        for (&id, channel) in &mut self.channels {
            let message = if channel.next_round_to_confirm <= ended {
                channel.next_round_to_confirm = ended.next();
                FromHub::Confirmed(self.revision)
            } else if channel.announced_revision.next() < store.compacted() {
                FromHub::Announced(self.revision)
            } else {
                continue;
            };
            channel.announced_revision = self.revision;
            out.push(Effect::Send(id, message));
        }
    }

    /// Creates the requested watches of a stream in order. Stops at the first that still waits for
    /// a quorum to confirm that the learner is up to date.
    fn create_watches(&mut self, key: StreamKey, out: &mut Vec<Effect>) {
        let ended = self.quorum_rounds.last_completed();
        while let Some(stream) = self.streams.get_mut(&key)
            && stream
                .requested_watches
                .front()
                .is_some_and(|requested| requested.required_quorum_round <= ended)
            && let Some(RequestedWatch { number, watch, from, .. }) =
                stream.requested_watches.pop_front()
        {
            let next = from.unwrap_or(self.revision.next());
            stream.watchers.insert(number, Watcher { watch, next_revision: next });
            stream.watches_catching_up.insert(number);
            out.push(key.send_effect(FromHub::Created(key.watch_key(number).id(), self.revision)));
            self.mark_caught_up_if_complete(key.watch_key(number), out);
        }
    }

    /// Replies to a stream's progress request once all its events have been sent, and the learner
    /// has reached the requested revision.
    fn reply_to_progress_request(&mut self, key: StreamKey, out: &mut Vec<Effect>) {
        let Some(stream) = self.streams.get_mut(&key) else { return };
        let is_current = stream.has_sent_all_events() || planted(Bug::ProgressOvertakes);
        if stream
            .requested_progress_revision
            .take_if(|floor| is_current && *floor <= self.revision)
            .is_some()
        {
            out.push(key.send_effect(FromHub::Progress(key.id, self.revision)));
        }
    }

    fn watcher_mut(&mut self, key: WatchKey) -> Option<&mut Watcher> {
        self.streams.get_mut(&key.stream)?.watchers.get_mut(&key.number)
    }

    fn remove_watch(&mut self, key: WatchKey) {
        let removed =
            self.streams.get_mut(&key.stream).and_then(|stream| stream.remove(key.number));
        if let Some(watcher) = removed {
            self.caught_up_watches.remove(&watcher.watch.keys, key);
        }
    }

    fn remove_stream(&mut self, key: StreamKey) {
        for (number, watcher) in self.streams.remove(&key).unwrap_or_default().watchers {
            self.caught_up_watches.remove(&watcher.watch.keys, key.watch_key(number));
        }
    }
}
