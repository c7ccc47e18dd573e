//! A client node's state for one stream: the positions of its watches, and the notices that its
//! caller has been sent.

use std::collections::BTreeMap;
use std::time::Duration;

use super::credit::Credit;
use super::{Effect, Notice};
use crate::kv::Watch;
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Revision};
use crate::watch::{Piece, StreamId, WatchId};

/// The client's state for one watch.
#[derive(Debug)]
pub(super) struct Watcher {
    /// The keys and kinds of events to watch.
    pub(super) watch: Watch,
    /// The start revision that the caller requested, if any.
    pub(super) start_revision: Option<Revision>,
    /// The next revision to deliver. A watch that has caught up may be further along, which
    /// [`Watcher::position`] takes into account. For a watch without a start revision, this is
    /// `None` until a learner has created the watch.
    pub(super) next_revision: Option<Revision>,
    /// Whether the watch gets each new revision as it is applied, and no longer reads the history.
    is_caught_up: bool,
    /// The revision in the watch's [`Notice::Created`]. `None` until that notice is sent.
    pub(super) created_revision: Option<Revision>,
    /// Whether the caller has canceled the watch, and [`Notice::Canceled`] cannot be sent yet.
    pub(super) is_canceled: bool,
    /// After this time without a notice, the caller gets a [`Notice::Quiet`] with the watch's
    /// position.
    pub(super) idle_notice_interval: Option<Duration>,
    /// When the caller last got a notice for this watch.
    pub(super) notified_at: Instant,
}

impl Watcher {
    pub(super) fn new(
        watch: Watch,
        start: Option<Revision>,
        quiet_interval: Option<Duration>,
    ) -> Self {
        Self {
            watch,
            start_revision: start,
            next_revision: start,
            is_caught_up: false,
            created_revision: None,
            is_canceled: false,
            idle_notice_interval: quiet_interval,
            notified_at: Instant::default(),
        }
    }

    /// Returns the first revision whose events have not been passed to the caller. The learner has
    /// sent everything through `announced`, but only to the watches that have caught up.
    pub(super) fn position(&self, announced: Revision) -> Option<Revision> {
        let follows_announcements = self.is_caught_up || planted(Bug::AnnounceToAll);
        self.next_revision
            .map(|next| if follows_announcements { next.max(announced.next()) } else { next })
    }

    /// Records that all events before `next` have been passed to the caller.
    pub(super) fn advance(&mut self, next: Revision) {
        self.next_revision = self.next_revision.max(Some(next));
    }

    /// Returns when the watch is due for a `Notice::Quiet`, if it gets such notices.
    fn idle_notice_due_at(&self) -> Option<Instant> {
        self.idle_notice_interval.map(|quiet_interval| self.notified_at + quiet_interval)
    }
}

/// The state of the caller's request for a progress notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// No request is pending.
    NotWanted,
    /// A request is pending, and must still be sent to the learner.
    Wanted,
    /// The request has been sent to the learner.
    Asked,
}

/// A large revision that is sent in pieces, of which only some have been passed to the caller.
#[derive(Debug)]
struct PartlyDeliveredRevision {
    /// The number of the watch that receives the pieces.
    watch_number: u64,
    revision: Revision,
    /// Roughly how many bytes the learner keeps in memory for this revision.
    bytes: u64,
    /// The notices that must wait until after the last piece.
    deferred_notices: Vec<Notice>,
}

/// The client's state for one stream.
#[derive(Debug)]
pub(super) struct Stream {
    id: StreamId,
    /// Whether the stream ends when no learner can reach a quorum.
    pub(super) needs_leader: bool,
    /// The stream's watches, by their numbers.
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// How many of the `watchers` have caught up.
    caught_up_count: usize,
    /// No watch is due for a [`Notice::Quiet`] before this time.
    next_idle_notice_at: Option<Instant>,
    /// The flow control of this stream.
    pub(super) credit: Credit,
    /// The state of the caller's request for a progress notification.
    pub(super) progress: Progress,
    /// The lowest revision that satisfies the caller's latest progress request.
    pub(super) awaited_progress_revision: Revision,
    /// The highest revision in any notice to the caller.
    highest_notified_revision: Revision,
    /// The large revision that is being passed to the caller in pieces, if any.
    partly_delivered: Option<PartlyDeliveredRevision>,
    /// When the caller last read, or last had nothing to read.
    last_read_at: Instant,
}

impl Stream {
    pub(super) fn new(id: StreamId, needs_leader: bool) -> Self {
        Self {
            id,
            needs_leader,
            watchers: BTreeMap::new(),
            caught_up_count: 0,
            next_idle_notice_at: None,
            credit: Credit::default(),
            progress: Progress::NotWanted,
            awaited_progress_revision: Revision::ZERO,
            highest_notified_revision: Revision::ZERO,
            partly_delivered: None,
            last_read_at: Instant::default(),
        }
    }

    /// Adds a watch. Its `number` must be higher than those of the stream's other watches.
    pub(super) fn insert(&mut self, number: u64, watcher: Watcher) {
        let is_last = self.watchers.last_key_value().is_none_or(|(last, _)| *last < number);
        assert!(is_last, "the numbers of a stream's watches rise");
        self.next_idle_notice_at =
            self.next_idle_notice_at.into_iter().chain(watcher.idle_notice_due_at()).min();
        self.watchers.insert(number, watcher);
    }

    /// Removes a watch. Returns whether it existed.
    pub(super) fn remove(&mut self, number: u64) -> bool {
        let Some(watcher) = self.watchers.remove(&number) else { return false };
        self.caught_up_count -= usize::from(watcher.is_caught_up);
        true
    }

    /// Records that a watch has caught up (`is_current`) or has fallen behind, and continues at the
    /// revision `next`.
    pub(super) fn set_watch_position_and_state(
        &mut self,
        number: u64,
        next: Revision,
        is_current: bool,
    ) {
        let Some(watcher) = self.watchers.get_mut(&number) else { return };
        watcher.advance(next);
        self.caught_up_count =
            self.caught_up_count + usize::from(is_current) - usize::from(watcher.is_caught_up);
        watcher.is_caught_up = is_current;
    }

    /// Returns the number of watches, and how many of them have not caught up yet.
    pub(super) fn count_watches(&self) -> (usize, usize) {
        (self.watchers.len(), self.watchers.len() - self.caught_up_count)
    }

    /// Returns the number of the watch that is in the middle of receiving a large revision in
    /// pieces, if any.
    pub(super) fn watch_receiving_pieces(&self) -> Option<u64> {
        self.partly_delivered.as_ref().map(|it| it.watch_number)
    }

    /// Returns the size of a partly delivered revision, in bytes, if the caller has read nothing
    /// for `timeout` in the middle of it.
    pub(super) fn bytes_held_while_stalled(&self, now: Instant, timeout: Duration) -> Option<u64> {
        let is_stalled = self.credit.has_unread() && now.since(self.last_read_at) >= timeout;
        self.partly_delivered.as_ref().filter(|_| is_stalled).map(|it| it.bytes)
    }

    /// The highest revision in any notice to the caller.
    pub(super) const fn highest_notified_revision(&self) -> Revision {
        self.highest_notified_revision
    }

    /// Returns the lowest revision that a progress notification may have. etcd's Go client resumes
    /// all its watches after that revision. So a lower one would repeat events, or deliver events
    /// from before a watch's start.
    pub(super) fn progress_revision_min(&self) -> Revision {
        let starts = self.watchers.values().filter_map(|watcher| watcher.start_revision);
        let starts = starts.filter(|_| !planted(Bug::ProgressBelowStart));
        starts.map(Revision::previous).fold(self.highest_notified_revision, Revision::max)
    }

    /// Records the caller's request for a progress notification with a revision of at least
    /// `least`.
    pub(super) fn on_ask_progress(&mut self, least: Revision) {
        if !planted(Bug::ProgressBelowAnswer) {
            self.awaited_progress_revision = self.awaited_progress_revision.max(least);
        }
        if self.progress != Progress::Asked {
            self.progress = Progress::Wanted;
        }
    }

    /// Records that the caller has read `bytes` of its notices.
    pub(super) const fn on_read(&mut self, now: Instant, bytes: u64) {
        self.last_read_at = now;
        self.credit.on_read(bytes);
    }

    /// Sends a notice about `revision` to the caller. While a large revision is being delivered in
    /// pieces, the notice is deferred until after the last piece.
    pub(super) fn notify(
        &mut self,
        now: Instant,
        revision: Revision,
        notice: Notice,
        out: &mut Vec<Effect>,
    ) {
        self.highest_notified_revision = self.highest_notified_revision.max(revision);
        match &mut self.partly_delivered {
            Some(unfinished) if !planted(Bug::NoticeBetweenPieces) => {
                unfinished.deferred_notices.push(notice);
            }
            Some(_) | None => self.enqueue_notice(now, notice, out),
        }
    }

    /// Passes a piece of a large revision to the caller, unless its watch has ended. After the last
    /// piece, sends the notices that were deferred meanwhile.
    pub(super) fn on_piece(
        &mut self,
        now: Instant,
        id: WatchId,
        piece: Piece,
        out: &mut Vec<Effect>,
    ) {
        let Some(watcher) = self.watchers.get_mut(&id.number) else { return };
        if let Piece::Begin { revision, encoded_len: bytes } = piece {
            self.highest_notified_revision = self.highest_notified_revision.max(revision);
            let deferred = Vec::new();
            self.partly_delivered = Some(PartlyDeliveredRevision {
                watch_number: id.number,
                revision,
                bytes,
                deferred_notices: deferred,
            });
        }
        let finished = self.partly_delivered.take_if(|_| matches!(piece, Piece::End));
        if let Some(finished) = &finished {
            watcher.advance(finished.revision.next());
            watcher.notified_at = now;
        }
        self.enqueue_notice(now, Notice::Piece(id, piece), out);
        for notice in finished.into_iter().flat_map(|it| it.deferred_notices) {
            self.enqueue_notice(now, notice, out);
        }
    }

    /// Sends [`Notice::Quiet`] for each watch that has caught up, and has had no notice for its
    /// interval.
    pub(super) fn notify_idle_watches(
        &mut self,
        now: Instant,
        announced: Revision,
        out: &mut Vec<Effect>,
    ) {
        let is_early = self.next_idle_notice_at.is_none_or(|at| now < at);
        // Send no `Quiet` notice yet if none is due, or if a large revision is being delivered in
        // pieces, which must be consecutive. Also send none while the caller has unread notices:
        // flow control does not count `Quiet` notices, so they would pile up.
        if is_early || self.partly_delivered.is_some() || self.credit.has_unread() {
            return;
        }
        self.next_idle_notice_at = None;
        for (&number, watcher) in &mut self.watchers {
            let is_due = watcher.idle_notice_due_at().is_some_and(|at| at <= now);
            // Skip a watch that is beyond the revision that the learner has `announced`. Such a
            // watch starts in the future, or was moved from a learner that was further ahead.
            let is_reached = || {
                watcher.position(announced) == Some(announced.next())
                    && watcher.created_revision <= Some(announced)
            };
            if is_due && watcher.is_caught_up && is_reached() {
                watcher.notified_at = now;
                self.highest_notified_revision = self.highest_notified_revision.max(announced);
                let id = WatchId { stream: self.id, number };
                out.push(Effect::Tell(self.id, Notice::Quiet(id, announced)));
            }
            self.next_idle_notice_at =
                self.next_idle_notice_at.into_iter().chain(watcher.idle_notice_due_at()).min();
        }
    }

    /// Updates the position of each watch after the connection to the learner is lost, so that the
    /// next learner can resume there. `announced` is the revision through which the lost learner
    /// had sent all events.
    pub(super) fn on_channel_lost(&mut self, announced: Revision) {
        for watcher in self.watchers.values_mut() {
            watcher.next_revision = watcher.position(announced);
            watcher.is_caught_up = false;
        }
        self.caught_up_count = 0;
        self.credit.on_channel_lost();
        self.ask_progress_again();
        if planted(Bug::ProgressFalls) {
            self.highest_notified_revision = Revision::ZERO;
        }
    }

    /// Makes the next flush send a pending progress request again, because the learner has lost it
    /// or its minimum revision has changed.
    pub(super) fn ask_progress_again(&mut self) {
        if self.progress == Progress::Asked {
            self.progress = Progress::Wanted;
        }
    }

    /// Queues `notice` for the caller now, and counts its bytes as unread.
    fn enqueue_notice(&mut self, now: Instant, notice: Notice, out: &mut Vec<Effect>) {
        if !self.credit.has_unread() {
            self.last_read_at = now;
        }
        self.credit.on_enqueued(notice.bytes());
        out.push(Effect::Tell(self.id, notice));
    }
}
