//! What a client node knows of one stream: the positions of its watches, and what its caller was
//! told.

use std::collections::BTreeMap;
use std::time::Duration;

use super::credit::Credit;
use super::{Effect, Notice};
use crate::kv::Watch;
use crate::types::{Bug, Instant, Revision, planted};
use crate::watch::{Piece, StreamId, WatchId};

/// A watch.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) watch: Watch,
    /// The first revision that the caller has asked for.
    pub(super) start: Option<Revision>,
    /// Its position, without the announcements since it became current. Unknown until a hub has
    /// created a watch that has no start.
    pub(super) next: Option<Revision>,
    is_current: bool,
    /// The revision with which the caller was told that it has begun.
    pub(super) created: Option<Revision>,
    /// Whether the caller has canceled it, but cannot be told so yet.
    pub(super) is_canceled: bool,
    /// After this time without a notice, the caller wants to know its position.
    pub(super) quiet: Option<Duration>,
    pub(super) told_at: Instant,
}

impl Watcher {
    pub(super) fn new(watch: Watch, start: Option<Revision>, quiet: Option<Duration>) -> Self {
        Self {
            watch,
            start,
            next: start,
            is_current: false,
            created: None,
            is_canceled: false,
            quiet,
            told_at: Instant::default(),
        }
    }

    /// The first revision whose events were not passed on.
    pub(super) fn position(&self, announced: Revision) -> Option<Revision> {
        let moves = self.is_current || planted(Bug::AnnounceToAll);
        self.next.map(|next| if moves { next.max(announced.next()) } else { next })
    }

    /// Everything before `next` was passed on.
    pub(super) fn advance(&mut self, next: Revision) {
        self.next = self.next.max(Some(next));
    }

    fn quiet_at(&self) -> Option<Instant> {
        self.quiet.map(|quiet| self.told_at + quiet)
    }
}

/// How far the caller's request for progress is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    NotWanted,
    /// The hub has to be asked.
    Wanted,
    Asked,
}

/// A revision of which only some pieces were passed on.
#[derive(Debug)]
struct Unfinished {
    number: u64,
    revision: Revision,
    /// About how many bytes the hub holds for it.
    bytes: u64,
    /// The notices that wait for its end.
    deferred: Vec<Notice>,
}

/// A stream.
#[derive(Debug)]
pub(super) struct Stream {
    id: StreamId,
    pub(super) needs_leader: bool,
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// How many of them are current.
    current: usize,
    /// No watch is due for a [`Notice::Quiet`] before this time.
    quiet_at: Option<Instant>,
    pub(super) credit: Credit,
    pub(super) progress: Progress,
    /// The caller waits for a progress of at least this revision.
    pub(super) awaited: Revision,
    /// The highest revision that the caller was told of.
    told: Revision,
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
            current: 0,
            quiet_at: None,
            credit: Credit::default(),
            progress: Progress::NotWanted,
            awaited: Revision::ZERO,
            told: Revision::ZERO,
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

    /// Returns whether it had this watch.
    pub(super) fn remove(&mut self, number: u64) -> bool {
        let Some(watcher) = self.watchers.remove(&number) else { return false };
        self.current -= usize::from(watcher.is_current);
        true
    }

    /// A watch has become current, or has fallen behind.
    pub(super) fn on_moved(&mut self, number: u64, next: Revision, is_current: bool) {
        let Some(watcher) = self.watchers.get_mut(&number) else { return };
        watcher.advance(next);
        self.current = self.current + usize::from(is_current) - usize::from(watcher.is_current);
        watcher.is_current = is_current;
    }

    /// How many watches it has, and how many of them are not current.
    pub(super) fn count_watches(&self) -> (usize, usize) {
        (self.watchers.len(), self.watchers.len() - self.current)
    }

    /// The watch in the middle of whose revision the stream is.
    pub(super) fn unfinished_watch(&self) -> Option<u64> {
        self.unfinished.as_ref().map(|it| it.number)
    }

    /// The bytes of the revision in whose middle the caller has not read for `timeout`.
    pub(super) fn stalled_bytes(&self, now: Instant, timeout: Duration) -> Option<u64> {
        let is_stalled = self.credit.has_unread() && now.since(self.read_at) >= timeout;
        self.unfinished.as_ref().filter(|_| is_stalled).map(|it| it.bytes)
    }

    /// The highest revision that the caller was told of.
    pub(super) const fn told(&self) -> Revision {
        self.told
    }

    /// The lowest progress that the caller may be told. Clients in Go continue all their watches
    /// after it, so a lower one would repeat events, or bring some from before a watch's start.
    pub(super) fn progress_floor(&self) -> Revision {
        let starts = self.watchers.values().filter_map(|watcher| watcher.start);
        let starts = starts.filter(|_| !planted(Bug::ProgressBelowStart));
        starts.map(Revision::previous).fold(self.told, Revision::max)
    }

    pub(super) fn on_ask_progress(&mut self, least: Revision) {
        if !planted(Bug::ProgressBelowAnswer) {
            self.awaited = self.awaited.max(least);
        }
        if self.progress != Progress::Asked {
            self.progress = Progress::Wanted;
        }
    }

    pub(super) const fn on_read(&mut self, now: Instant, bytes: u64) {
        self.read_at = now;
        self.credit.on_read(bytes);
    }

    /// Tells the caller of something at `revision`, as soon as no revision is unfinished.
    pub(super) fn tell(
        &mut self,
        now: Instant,
        revision: Revision,
        notice: Notice,
        out: &mut Vec<Effect>,
    ) {
        self.told = self.told.max(revision);
        match &mut self.unfinished {
            Some(unfinished) if !planted(Bug::NoticeBetweenPieces) => {
                unfinished.deferred.push(notice);
            }
            Some(_) | None => self.pass_on(now, notice, out),
        }
    }

    /// Passes on a piece, unless its watch has ended.
    pub(super) fn on_piece(
        &mut self,
        now: Instant,
        id: WatchId,
        piece: Piece,
        out: &mut Vec<Effect>,
    ) {
        let Some(watcher) = self.watchers.get_mut(&id.number) else { return };
        if let Piece::Begin { revision, encoded_len: bytes } = piece {
            self.told = self.told.max(revision);
            let deferred = Vec::new();
            self.unfinished = Some(Unfinished { number: id.number, revision, bytes, deferred });
        }
        let finished = self.unfinished.take_if(|_| matches!(piece, Piece::End));
        if let Some(finished) = &finished {
            watcher.advance(finished.revision.next());
            watcher.told_at = now;
        }
        self.pass_on(now, Notice::Piece(id, piece), out);
        for notice in finished.into_iter().flat_map(|it| it.deferred) {
            self.pass_on(now, notice, out);
        }
    }

    /// Tells the positions of the current watches that have been quiet for long enough.
    pub(super) fn tell_quiet(&mut self, now: Instant, announced: Revision, out: &mut Vec<Effect>) {
        let is_early = self.quiet_at.is_none_or(|at| now < at);
        if is_early || self.unfinished.is_some() || self.credit.has_unread() {
            return;
        }
        self.quiet_at = None;
        for (&number, watcher) in &mut self.watchers {
            let is_due = watcher.quiet_at().is_some_and(|at| at <= now);
            // Its position is higher if it begins in the future, or has come from a faster hub.
            let is_reached = || {
                watcher.position(announced) == Some(announced.next())
                    && watcher.created <= Some(announced)
            };
            if is_due && watcher.is_current && is_reached() {
                watcher.told_at = now;
                self.told = self.told.max(announced);
                let id = WatchId { stream: self.id, number };
                out.push(Effect::Tell(self.id, Notice::Quiet(id, announced)));
            }
            self.quiet_at = self.quiet_at.into_iter().chain(watcher.quiet_at()).min();
        }
    }

    /// The hub is gone, after it had announced this revision.
    pub(super) fn on_channel_lost(&mut self, announced: Revision) {
        for watcher in self.watchers.values_mut() {
            watcher.next = watcher.position(announced);
            watcher.is_current = false;
        }
        self.current = 0;
        self.credit.on_channel_lost();
        self.ask_progress_again();
        if planted(Bug::ProgressFalls) {
            self.told = Revision::ZERO;
        }
    }

    /// The hub's request for progress is lost, or has the wrong floor.
    pub(super) fn ask_progress_again(&mut self) {
        if self.progress == Progress::Asked {
            self.progress = Progress::Wanted;
        }
    }

    fn pass_on(&mut self, now: Instant, notice: Notice, out: &mut Vec<Effect>) {
        if !self.credit.has_unread() {
            self.read_at = now;
        }
        self.credit.on_passed_on(notice.bytes());
        out.push(Effect::Tell(self.id, notice));
    }
}
