//! Handles the messages from the learner that serves a client node's watches.
//!
//! Messages can cross with a cancellation. So events for a watch that has ended are dropped, but
//! their bytes still count against the stream's flow control.

use std::collections::BTreeMap;

use super::stream::{Progress, Watcher};
use super::{Client, Effect, Notice};
use crate::kv::Event;
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Revision};
use crate::watch::{ChannelId, Charge, FromHub, Match, Piece, StreamId, WatchId};

impl Client {
    /// Handles a message that a learner has sent on `channel`.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        channel: ChannelId,
        message: FromHub,
        out: &mut Vec<Effect>,
    ) {
        // A move would end a stream that has received only a part of a large revision. The move to
        // a faster learner is not urgent, so it waits for a later confirmation.
        if self.failover.is_faster_channel(channel)
            && self.streams.values().any(|stream| stream.watch_receiving_pieces().is_some())
            && !planted(Bug::MoveWatchesMidRevision)
        {
            return;
        }
        let is_confirmed = matches!(message, FromHub::Confirmed(_));
        if is_confirmed && self.failover.on_confirmed(now, channel, out) {
            self.on_channel_lost(out);
        }
        // Accept messages only from the serving channel. A candidate channel or a replaced one
        // could deliver the same events again.
        if self.failover.serving_channel() != Some(channel) {
            return;
        }
        if matches!(message, FromHub::Events { .. } | FromHub::Piece { .. }) {
            self.failover.on_events(now);
        }
        self.on_answer(store_revision_in(&message).unwrap_or_default());
        match message {
            FromHub::Confirmed(revision) | FromHub::Announced(revision) => {
                self.announced_revision = self.announced_revision.max(revision);
            }
            FromHub::Created(id, revision) => self.on_created(now, id, revision, out),
            FromHub::Current(id, next) => self.set_watch_position_and_state(id, next, true),
            FromHub::Behind(id, next) => {
                self.set_watch_position_and_state(id, next, false);
                if let Some(stream) = self.mark_stream_for_flush(id.stream) {
                    stream.credit.on_credit_exhausted();
                }
            }
            FromHub::Compacted { id, oldest, .. } => {
                let revision = self.newest_revision;
                self.remove_watch(
                    now,
                    id,
                    revision,
                    Notice::Compacted { id, revision, oldest },
                    out,
                );
            }
            FromHub::Events { matches, charges } => {
                for charge in charges {
                    self.on_credit_consumed(charge);
                }
                self.on_events(now, matches, out);
            }
            FromHub::Piece { id, piece, charge } => {
                self.on_credit_consumed(Charge { stream: id.stream, bytes: charge });
                if let Some(stream) = self.streams.get_mut(&id.stream) {
                    stream.on_piece(now, id, piece, out);
                }
                self.finish_cancel(now, id, out);
            }
            FromHub::Returned(id, bytes) => {
                if let Some(stream) = self.streams.get_mut(&id) {
                    stream.credit.on_credit_returned(bytes, &mut self.budget_left_bytes);
                    self.streams_to_flush.insert(id);
                }
            }
            FromHub::Progress(id, revision) => self.on_progress(now, id, revision, out),
        }
    }

    /// Handles the learner's report that it has created the watch `id` at `revision`.
    fn on_created(&mut self, now: Instant, id: WatchId, revision: Revision, out: &mut Vec<Effect>) {
        self.watches_awaiting_creation.remove(&id);
        let Some(stream) = self.streams.get_mut(&id.stream) else { return };
        // After a failover the watch is created again, but its caller has been notified already.
        let Some(watcher) = stream
            .watchers
            .get_mut(&id.number)
            .filter(|watcher| watcher.created_revision.is_none())
        else {
            return;
        };
        // Choose the revision to report in `Created`. A watch without a start revision continues
        // right after it, so it must be the learner's own revision, which a quorum has confirmed.
        // For a watch with a start revision, the learner asks no quorum and may lag, so report the
        // newest revision that this node has seen.
        let hub_may_lag = watcher.start_revision.is_some() && !planted(Bug::CreatedBelowAnswer);
        let revision = if hub_may_lag { self.newest_revision } else { revision };
        watcher.created_revision = Some(revision);
        watcher.notified_at = now;
        watcher.next_revision.get_or_insert(revision.next());
        stream.notify(now, revision, Notice::Created(id, revision), out);
        self.finish_cancel(now, id, out);
    }

    /// Records that a watch has caught up (`is_current`) or has fallen behind, and continues at the
    /// revision `next`.
    fn set_watch_position_and_state(&mut self, id: WatchId, next: Revision, is_current: bool) {
        if let Some(stream) = self.streams.get_mut(&id.stream) {
            stream.set_watch_position_and_state(id.number, next, is_current);
        }
    }

    /// Records that the learner has used `bytes` of the amount that it may send on a stream.
    fn on_credit_consumed(&mut self, Charge { stream: id, bytes }: Charge) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.credit.on_credit_consumed(bytes, &self.settings);
            self.streams_to_flush.insert(id);
        }
    }

    /// Distributes the events of one revision, with one notice for each matching watch.
    fn on_events(&mut self, now: Instant, matches: Vec<Match>, out: &mut Vec<Effect>) {
        let Some(revision) = matches.first().map(|first| first.event.entry.modified()) else {
            return;
        };
        let mut events = BTreeMap::<WatchId, Vec<Event>>::new();
        for Match { event, watches } in matches {
            for id in watches {
                let Some(watcher) = self.watcher_mut(id) else { continue };
                events.entry(id).or_default().push(watcher.watch.event_for_caller(&event));
                watcher.advance(revision.next());
                watcher.notified_at = now;
            }
        }
        for (id, events) in events {
            if let Some(stream) = self.streams.get_mut(&id.stream) {
                stream.notify(now, revision, Notice::Events(id, events), out);
            }
        }
    }

    /// Passes the learner's progress notification on to the caller of a stream, if the caller is
    /// waiting for it.
    fn on_progress(
        &mut self,
        now: Instant,
        id: StreamId,
        revision: Revision,
        out: &mut Vec<Effect>,
    ) {
        self.announced_revision = self.announced_revision.max(revision);
        let Some(stream) =
            self.mark_stream_for_flush(id).filter(|stream| stream.progress != Progress::NotWanted)
        else {
            return;
        };
        if revision < stream.progress_revision_min() {
            // A watch with a later start revision was created after the progress request, so this
            // revision is too low to report.
            stream.ask_progress_again();
            return;
        }
        // A later progress request may need a higher revision, and then stays pending. Still answer
        // the earlier request now, or a caller that asks often would never get a notice.
        stream.progress = if revision < stream.awaited_progress_revision {
            Progress::Wanted
        } else {
            Progress::NotWanted
        };
        stream.notify(now, revision, Notice::Progress(revision), out);
    }

    pub(super) fn watcher_mut(&mut self, id: WatchId) -> Option<&mut Watcher> {
        self.streams.get_mut(&id.stream)?.watchers.get_mut(&id.number)
    }
}

/// Returns a revision that the store is known to have reached, if `message` contains one.
fn store_revision_in(message: &FromHub) -> Option<Revision> {
    match message {
        FromHub::Confirmed(revision)
        | FromHub::Announced(revision)
        | FromHub::Created(_, revision)
        | FromHub::Compacted { revision, .. }
        | FromHub::Piece { piece: Piece::Begin { revision, .. }, .. }
        | FromHub::Progress(_, revision) => Some(*revision),
        FromHub::Events { matches, .. } => Some(matches.first()?.event.entry.modified()),
        FromHub::Current(..)
        | FromHub::Behind(..)
        | FromHub::Piece { .. }
        | FromHub::Returned(..) => None,
    }
}
