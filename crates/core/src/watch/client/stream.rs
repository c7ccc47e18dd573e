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
    pub(super) watch: Watch,
    /// The start revision that the caller requested, if any.
    pub(super) start: Option<Revision>,
    /// The next revision to deliver. A current watch also advances with the hub's announcements,
    /// which [`Watcher::position`] adds. For a watch without a start revision, this is `None` until
    /// a hub has created the watch.
    pub(super) next: Option<Revision>,
    is_current: bool,
    /// The revision in the watch's [`Notice::Created`]. `None` until that notice is sent.
    pub(super) created: Option<Revision>,
    /// Whether the caller has canceled the watch, and [`Notice::Canceled`] cannot be sent yet.
    pub(super) is_canceled: bool,
    /// After this time without a notice, the caller gets a [`Notice::Quiet`] with the watch's
    /// position.
    pub(super) quiet_interval: Option<Duration>,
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
            start,
            next: start,
            is_current: false,
            created: None,
            is_canceled: false,
            quiet_interval,
            notified_at: Instant::default(),
        }
    }

    /// Returns the first revision whose events have not been passed to the caller. `announced`
    /// applies only to a current watch, because a watch that is catching up has not received those
    /// events.
    pub(super) fn position(&self, announced: Revision) -> Option<Revision> {
        let follows_announcements = self.is_current || planted(Bug::AnnounceToAll);
        self.next.map(|next| if follows_announcements { next.max(announced.next()) } else { next })
    }

    /// Records that all events before `next` have been passed to the caller.
    pub(super) fn advance(&mut self, next: Revision) {
        self.next = self.next.max(Some(next));
    }

    fn quiet_at(&self) -> Option<Instant> {
        self.quiet_interval.map(|quiet_interval| self.notified_at + quiet_interval)
    }
}

/// The state of the caller's request for a progress notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// No request is pending.
    NotWanted,
    /// A request is pending, and must still be sent to the hub.
    Wanted,
    /// The request has been sent to the hub.
    Asked,
}

/// A revision of which only some pieces have been passed to the caller.
#[derive(Debug)]
struct Unfinished {
    /// The number of the watch that receives the pieces.
    number: u64,
    revision: Revision,
    /// Roughly how many bytes the hub holds for this revision.
    bytes: u64,
    /// The notices that must wait until after the last piece.
    deferred: Vec<Notice>,
}

/// The client's state for one stream.
#[derive(Debug)]
pub(super) struct Stream {
    id: StreamId,
    pub(super) needs_leader: bool,
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// How many of the `watchers` are current.
    current_count: usize,
    /// No watch is due for a [`Notice::Quiet`] before this time.
    quiet_at: Option<Instant>,
    pub(super) credit: Credit,
    pub(super) progress: Progress,
    /// The lowest revision that satisfies the caller's latest progress request.
    pub(super) awaited_progress: Revision,
    /// The highest revision in any notice to the caller.
    highest_notified: Revision,
    unfinished: Option<Unfinished>,
    /// When the caller last read, or last had nothing to read.
    read_at: Instant,
}

impl Stream {
    pub(super) fn new(id: StreamId, needs_leader: bool) -> Self {
        Self {
            id,
            needs_leader,
            watchers: BTreeMap::new(),
            current_count: 0,
            quiet_at: None,
            credit: Credit::default(),
            progress: Progress::NotWanted,
            awaited_progress: Revision::ZERO,
            highest_notified: Revision::ZERO,
            unfinished: None,
            read_at: Instant::default(),
        }
    }

    pub(super) fn insert(&mut self, number: u64, watcher: Watcher) {
        let is_last = self.watchers.last_key_value().is_none_or(|(last, _)| *last < number);
        assert!(is_last, "the numbers of a stream's watches rise");
        self.quiet_at = self.quiet_at.into_iter().chain(watcher.quiet_at()).min();
        self.watchers.insert(number, watcher);
    }

    /// Removes a watch. Returns whether it existed.
    pub(super) fn remove(&mut self, number: u64) -> bool {
        let Some(watcher) = self.watchers.remove(&number) else { return false };
        self.current_count -= usize::from(watcher.is_current);
        true
    }

    /// Records that a watch has become current or has fallen behind, and continues at `next`.
    pub(super) fn on_watch_state(&mut self, number: u64, next: Revision, is_current: bool) {
        let Some(watcher) = self.watchers.get_mut(&number) else { return };
        watcher.advance(next);
        self.current_count =
            self.current_count + usize::from(is_current) - usize::from(watcher.is_current);
        watcher.is_current = is_current;
    }

    /// Returns the number of watches, and how many of them are not current.
    pub(super) fn count_watches(&self) -> (usize, usize) {
        (self.watchers.len(), self.watchers.len() - self.current_count)
    }

    /// Returns the number of the watch that is receiving a revision in pieces, if any.
    pub(super) fn unfinished_watch(&self) -> Option<u64> {
        self.unfinished.as_ref().map(|it| it.number)
    }

    /// Returns the size of the unfinished revision, in bytes, if the caller has read nothing for
    /// `timeout` in the middle of it.
    pub(super) fn stalled_bytes(&self, now: Instant, timeout: Duration) -> Option<u64> {
        let is_stalled = self.credit.has_unread() && now.since(self.read_at) >= timeout;
        self.unfinished.as_ref().filter(|_| is_stalled).map(|it| it.bytes)
    }

    /// The highest revision in any notice to the caller.
    pub(super) const fn highest_notified(&self) -> Revision {
        self.highest_notified
    }

    /// Returns the lowest revision that a progress notification may have. etcd's Go client resumes
    /// all its watches after that revision. So a lower one would repeat events, or deliver events
    /// from before a watch's start.
    pub(super) fn progress_floor(&self) -> Revision {
        let starts = self.watchers.values().filter_map(|watcher| watcher.start);
        let starts = starts.filter(|_| !planted(Bug::ProgressBelowStart));
        starts.map(Revision::previous).fold(self.highest_notified, Revision::max)
    }

    /// Records the caller's request for a progress of at least `least`.
    pub(super) fn on_ask_progress(&mut self, least: Revision) {
        if !planted(Bug::ProgressBelowAnswer) {
            self.awaited_progress = self.awaited_progress.max(least);
        }
        if self.progress != Progress::Asked {
            self.progress = Progress::Wanted;
        }
    }

    pub(super) const fn on_read(&mut self, now: Instant, bytes: u64) {
        self.read_at = now;
        self.credit.on_read(bytes);
    }

    /// Sends a notice about `revision` to the caller. In the middle of a revision, the notice is
    /// deferred until after the last piece.
    pub(super) fn notify(
        &mut self,
        now: Instant,
        revision: Revision,
        notice: Notice,
        out: &mut Vec<Effect>,
    ) {
        self.highest_notified = self.highest_notified.max(revision);
        match &mut self.unfinished {
            Some(unfinished) if !planted(Bug::NoticeBetweenPieces) => {
                unfinished.deferred.push(notice);
            }
            Some(_) | None => self.enqueue(now, notice, out),
        }
    }

    /// Passes a piece to the caller, unless its watch has ended. The last piece releases the
    /// deferred notices.
    pub(super) fn on_piece(
        &mut self,
        now: Instant,
        id: WatchId,
        piece: Piece,
        out: &mut Vec<Effect>,
    ) {
        let Some(watcher) = self.watchers.get_mut(&id.number) else { return };
        if let Piece::Begin { revision, encoded_len: bytes } = piece {
            self.highest_notified = self.highest_notified.max(revision);
            let deferred = Vec::new();
            self.unfinished = Some(Unfinished { number: id.number, revision, bytes, deferred });
        }
        let finished = self.unfinished.take_if(|_| matches!(piece, Piece::End));
        if let Some(finished) = &finished {
            watcher.advance(finished.revision.next());
            watcher.notified_at = now;
        }
        self.enqueue(now, Notice::Piece(id, piece), out);
        for notice in finished.into_iter().flat_map(|it| it.deferred) {
            self.enqueue(now, notice, out);
        }
    }

    /// Sends [`Notice::Quiet`] for each current watch that has had no notice for its interval.
    pub(super) fn notify_quiet(
        &mut self,
        now: Instant,
        announced: Revision,
        out: &mut Vec<Effect>,
    ) {
        let is_early = self.quiet_at.is_none_or(|at| now < at);
        // No notice may come between pieces. And these notices use no credit, so they would pile up
        // for a caller that is not reading.
        if is_early || self.unfinished.is_some() || self.credit.has_unread() {
            return;
        }
        self.quiet_at = None;
        for (&number, watcher) in &mut self.watchers {
            let is_due = watcher.quiet_at().is_some_and(|at| at <= now);
            // Skip a watch that is beyond `announced`: it starts in the future, or was moved from a
            // hub that was further ahead.
            let is_reached = || {
                watcher.position(announced) == Some(announced.next())
                    && watcher.created <= Some(announced)
            };
            if is_due && watcher.is_current && is_reached() {
                watcher.notified_at = now;
                self.highest_notified = self.highest_notified.max(announced);
                let id = WatchId { stream: self.id, number };
                out.push(Effect::Tell(self.id, Notice::Quiet(id, announced)));
            }
            self.quiet_at = self.quiet_at.into_iter().chain(watcher.quiet_at()).min();
        }
    }

    /// Updates the position of each watch after the connection to the hub is lost, so that the next
    /// hub can resume there. `announced` is the lost hub's last announcement.
    pub(super) fn on_channel_lost(&mut self, announced: Revision) {
        for watcher in self.watchers.values_mut() {
            watcher.next = watcher.position(announced);
            watcher.is_current = false;
        }
        self.current_count = 0;
        self.credit.on_channel_lost();
        self.ask_progress_again();
        if planted(Bug::ProgressFalls) {
            self.highest_notified = Revision::ZERO;
        }
    }

    /// Sends a pending progress request again at the next flush, because the hub has lost it or its
    /// minimum revision has changed.
    pub(super) fn ask_progress_again(&mut self) {
        if self.progress == Progress::Asked {
            self.progress = Progress::Wanted;
        }
    }

    /// Queues `notice` for the caller now, and counts its bytes as unread.
    fn enqueue(&mut self, now: Instant, notice: Notice, out: &mut Vec<Effect>) {
        if !self.credit.has_unread() {
            self.read_at = now;
        }
        self.credit.on_enqueued(notice.bytes());
        out.push(Effect::Tell(self.id, notice));
    }
}
