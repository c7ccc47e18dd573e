//! Serves etcd's watch call: streams changes of keys, for many watches in one stream.
//!
//! One task runs all watches of a stream and talks to the caller. So an answer never comes after
//! the one that ends its watch, and the watches wait while the caller does not read.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::time::Duration;

use futures_util::stream;
use futures_util::stream::{AbortHandle, Abortable, BoxStream, SelectAll, StreamExt as _};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::Etcd;
use super::admin::NO_LEADER;
use super::format::{Answers, Requests};
use super::lease::stopped;
use crate::etcd;
use crate::etcd::messages::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::etcd::{Error, fragments};
use crate::http::PollOnWake;
use crate::node::client::{Forgotten, Watched, Watching};
use crate::types::Revision;

/// After so long without an event, a watch that wants to know says how far it is.
const PROGRESS: Duration = Duration::from_secs(5);

/// How often a stream that needs a leader checks whether there is one.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The watch id for all watches of the stream, and for one that could not begin.
const NO_WATCH: i64 = -1;

/// What a watch has found.
struct Report {
    id: i64,
    found: Result<Watched, Forgotten>,
}

/// A watch, as its caller knows it.
struct Open {
    has_progress: bool,
    has_fragments: bool,
    /// Every event through this revision was sent, and there are no others yet.
    complete_through: Option<Revision>,
    said_at: Instant,
    reports: AbortHandle,
}

struct Stream {
    etcd: Etcd,
    answers: Answers,
    open: BTreeMap<i64, Open>,
    reports: SelectAll<Abortable<BoxStream<'static, Report>>>,
    next_id: i64,
    /// The newest revision that was seen.
    newest: Revision,
    /// The highest revision of an event that was sent.
    sent: Revision,
    /// The caller asks how far all watches are, and the keys had this revision then.
    must_tell_progress: Option<Revision>,
    needs_leader: bool,
}

impl Etcd {
    /// Carries out what the caller asks for, until it goes or the node stops.
    pub(super) async fn watch(
        self,
        requests: Requests<WatchRequest>,
        answers: Answers,
        needs_leader: bool,
    ) {
        let closing = self.service.shared.closing.clone();
        let mut stream = Stream {
            etcd: self,
            answers,
            open: BTreeMap::new(),
            reports: SelectAll::new(),
            next_id: 0,
            newest: Revision::ZERO,
            sent: Revision::ZERO,
            must_tell_progress: None,
            needs_leader,
        };
        let ended = tokio::select! {
            biased;
            () = PollOnWake::new(closing.cancelled()) => stopped(),
            error = stream.run(requests) => error,
        };
        drop(stream.reports);
        stream.answers.end(Err(ended)).await;
    }
}

impl Stream {
    /// Returns why the stream cannot go on.
    async fn run(&mut self, mut requests: Requests<WatchRequest>) -> Error {
        let mut check = interval(LEADER_CHECK_INTERVAL);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut may_ask, mut failed_checks) = (true, 0);
        loop {
            let done = tokio::select! {
                Some(report) = self.reports.next() => {
                    self.on_report(report).await;
                    Ok(())
                }
                request = requests.next(), if may_ask => match request {
                    Ok(Some(request)) => self.on_request(request).await,
                    // Its watches go on.
                    Ok(None) => {
                        may_ask = false;
                        Ok(())
                    }
                    Err(error) => Err(error),
                },
                _ = check.tick(), if self.needs_leader => {
                    let has_leader = self.etcd.service.shared.leader().is_some();
                    failed_checks = if has_leader { 0 } else { failed_checks + 1 };
                    // One check may come between two leaders.
                    if failed_checks < 2 { Ok(()) } else { Err(Error::unavailable(NO_LEADER)) }
                }
                // Nothing more can happen, but etcd leaves such a stream open too.
                else => pending().await,
            };
            if let Err(error) = done {
                return error;
            }
        }
    }

    async fn on_request(&mut self, request: WatchRequest) -> Result<(), Error> {
        if let Some(create) = request.create_request {
            return self.begin(&create).await;
        }
        if let Some(cancel) = request.cancel_request
            && let Some(open) = self.open.remove(&cancel.watch_id)
        {
            open.reports.abort();
            let header = self.header(self.newest);
            let canceled = WatchResponse { canceled: true, ..answer(header, cancel.watch_id) };
            self.answers.send(&canceled).await;
        }
        if request.progress_request.is_some() {
            // Without an answer now, the caller asks again.
            if let Ok(now) = self.etcd.newest_revision().await {
                self.newest = self.newest.max(now);
                self.must_tell_progress = Some(now);
            }
        }
        self.tell_progress().await;
        Ok(())
    }

    /// Begins a watch, and tells the caller from which revision on.
    async fn begin(&mut self, request: &WatchCreateRequest) -> Result<(), Error> {
        let is_taken = request.watch_id != 0 && self.open.contains_key(&request.watch_id);
        let watch = match etcd::watch(request) {
            Ok(_) if is_taken => Err("mvcc: duplicate watch ID provided on the WatchStream"),
            watch => watch,
        };
        let watch = match watch {
            Ok(watch) => watch,
            Err(why) => {
                let now = self.etcd.revision().await?;
                let (created, canceled) = (true, true);
                let refused = WatchResponse {
                    created,
                    canceled,
                    cancel_reason: why.to_owned(),
                    ..answer(self.header(now), NO_WATCH)
                };
                self.answers.send(&refused).await;
                return Ok(());
            }
        };
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let from = u64::try_from(request.start_revision).ok().filter(|from| *from > 0);
        let mut watching = self.etcd.service.kv.watch(&watch, from.map(Revision::new));
        let first = timeout(self.etcd.timeout(), watching.next()).await;
        // Clients in Go close all watches if they hear that there is no leader.
        let late = || {
            if self.needs_leader { Error::unavailable(NO_LEADER) } else { Error::timed_out() }
        };
        let first = first.map_err(|_| late())?;
        let now = match &first {
            Ok(watched) => watched.revision,
            Err(forgotten) => forgotten.revision,
        };
        self.newest = self.newest.max(now);
        let created = WatchResponse { created: true, ..answer(self.header(now), id) };
        self.answers.send(&created).await;
        let (found, reports) = stream::abortable(follow(id, first, watching));
        self.reports.push(found);
        let open = Open {
            has_progress: request.progress_notify,
            has_fragments: request.fragment,
            complete_through: None,
            said_at: Instant::now(),
            reports,
        };
        self.open.insert(id, open);
        Ok(())
    }

    /// The next id that the caller does not use.
    fn free_id(&mut self) -> i64 {
        while self.open.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    async fn on_report(&mut self, Report { id, found }: Report) {
        let Some(open) = self.open.get_mut(&id) else { return };
        let Watched { revision, events, permit } = match found {
            Ok(watched) => watched,
            Err(Forgotten { revision, oldest }) => {
                open.reports.abort();
                self.open.remove(&id);
                let compact_revision = i64::try_from(oldest.get()).unwrap_or(i64::MAX);
                let answer = answer(self.header(revision), id);
                let canceled = WatchResponse { canceled: true, compact_revision, ..answer };
                self.answers.send(&canceled).await;
                return;
            }
        };
        let has_events = !events.events.is_empty();
        open.complete_through = events.through.filter(|_| events.next > revision);
        let is_due = open.has_progress && open.said_at.elapsed() >= PROGRESS;
        let must_say = has_events || is_due && open.complete_through.is_some();
        if must_say {
            open.said_at = Instant::now();
        }
        let has_fragments = open.has_fragments;
        self.newest = self.newest.max(revision);
        if must_say {
            // Clients continue after this revision, so it must not be ahead of the events.
            let through = events.through.unwrap_or(revision);
            if has_events {
                self.sent = self.sent.max(through);
            }
            let events = events.events.iter().map(etcd::event).collect();
            let found = WatchResponse { events, ..answer(self.header(through), id) };
            for part in fragments(found, has_fragments) {
                self.answers.send_holding(&part, permit.clone()).await;
            }
        }
        self.tell_progress().await;
    }

    /// Tells how far all watches are, once they are as far as the keys were when the caller asked,
    /// and no event after that was sent.
    async fn tell_progress(&mut self) {
        let Some(asked) = self.must_tell_progress else { return };
        let through = self.open.values().map(|open| open.complete_through);
        let Some(through) = through.collect::<Option<Vec<_>>>() else { return };
        let through = through.into_iter().min().unwrap_or(self.newest);
        if through < asked.max(self.sent) {
            return;
        }
        self.must_tell_progress = None;
        let progress = answer(self.header(through), NO_WATCH);
        self.answers.send(&progress).await;
    }

    fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        self.etcd.member().header(revision)
    }
}

fn answer(header: Option<ResponseHeader>, watch_id: i64) -> WatchResponse {
    WatchResponse { header, watch_id, ..WatchResponse::default() }
}

/// Everything that a watch finds, beginning with `first`.
fn follow(
    id: i64,
    first: Result<Watched, Forgotten>,
    watching: Watching,
) -> BoxStream<'static, Report> {
    let rest = stream::unfold(Box::new(watching), |mut watching| async move {
        Some((watching.next().await, watching))
    });
    stream::once(ready(first)).chain(rest).map(move |found| Report { id, found }).boxed()
}
