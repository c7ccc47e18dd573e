//! The callers of the watches. They open streams, create and cancel watches, and ask for progress.
//! Some read at once, some slowly, and some stop reading for good.

use std::collections::VecDeque;
use std::time::Duration;

use paxosd_core::kv::{KeyRange, Watch};
use paxosd_core::types::{NodeId, Revision};
use paxosd_core::watch::client::{Input, Notice, Reason};
use paxosd_core::watch::{FromHub, Piece, StreamId, WatchId};
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::checker::Checker;
use super::{RETRY, Scene, WatchStep};
use crate::kv::judge::check;
use crate::rng::SimRng;
use crate::trace::Kind;

/// The most streams of a client node, and the most watches of a stream.
const STREAMS_MAX: usize = 3;
const WATCHES_MAX: usize = 4;

/// The caller of one stream.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) node: NodeId,
    pub(super) checker: Checker,
    /// Whether it never reads again.
    pub(super) is_stalled: bool,
    /// The time that it takes for a notice.
    pace: Duration,
    /// The sizes of the notices that it has not read.
    unread: VecDeque<u64>,
}

impl Scene<'_> {
    /// The callers of a node do a few things.
    pub(super) fn act(&mut self, node: NodeId) {
        self.start_client(node);
        for _ in 0..self.watches.rng.random_range(1..=3_u32) {
            let streams = self.watches.callers.iter().filter(|(_, caller)| caller.node == node);
            let streams: Vec<StreamId> = streams.map(|(id, _)| *id).collect();
            let opens = streams.len() < STREAMS_MAX && self.watches.rng.random_bool(0.3);
            let input = match streams.choose(&mut self.watches.rng).filter(|_| !opens) {
                Some(&stream) => self.use_stream(stream),
                None => Some(self.open(node)),
            };
            if let Some(input) = input {
                self.world.trace.note(self.world.now, Some(node), (Kind::Watches, &[]), || {
                    format!("is asked for {input:?}")
                });
                self.step_client(node, input);
            }
        }
        self.flush_client(node);
    }

    /// Queues a notice for its caller, and checks it.
    pub(super) fn tell(&mut self, stream: StreamId, notice: Notice) {
        self.count(name(&notice));
        let Some(caller) = self.watches.callers.get_mut(&stream) else {
            return self.report(Err(("a stream that has ended is silent", format!("{notice:?}"))));
        };
        let (node, pace, bytes) = (caller.node, caller.pace, notice.bytes());
        self.world.trace.note(self.world.now, Some(node), (Kind::Watches, &[bytes]), || {
            format!("tells stream {}: {notice:?}", stream.0)
        });
        let has_ended = matches!(notice, Notice::Ended(_));
        let checked = caller.checker.on_notice(notice, &self.judge.model);
        if has_ended {
            self.watches.callers.remove(&stream);
        } else if bytes > 0 {
            caller.unread.push_back(bytes);
            if caller.unread.len() == 1 {
                self.schedule(pace, WatchStep::Read(stream));
            }
            self.check_memory(node);
        }
        self.report(checked);
    }

    /// Lets the checker know which watches a hub calls current.
    pub(super) fn overhear(&mut self, message: &FromHub) {
        if let FromHub::Created(id, _) | FromHub::Current(id, _) | FromHub::Behind(id, _) = message
            && let Some(caller) = self.watches.callers.get_mut(&id.stream)
        {
            caller.checker.set_current(*id, matches!(message, FromHub::Current(..)));
        }
    }

    pub(super) fn on_read(&mut self, stream: StreamId) {
        let caller = self.watches.callers.get_mut(&stream);
        let Some(caller) = caller.filter(|it| !it.is_stalled) else { return };
        let node = caller.node;
        if !self.world.is_up(node) {
            return self.schedule(RETRY, WatchStep::Read(stream));
        }
        if self.world.workload.is_quiet {
            caller.pace = Duration::ZERO;
        }
        let Some(bytes) = caller.unread.pop_front() else { return };
        if !caller.unread.is_empty() {
            let pace = caller.pace;
            self.schedule(pace, WatchStep::Read(stream));
        }
        self.step_client(node, Input::Read(stream, bytes));
        self.flush_client(node);
    }

    fn open(&mut self, node: NodeId) -> Input {
        let id = StreamId(self.watches.next_number());
        let rng = &mut self.watches.rng;
        let needs_leader = rng.random_bool(0.3);
        let pace = if rng.random_bool(0.5) { rng.millis(0..=2) } else { rng.millis(20..=400) };
        let checker = Checker::new(needs_leader);
        let caller = Caller { node, checker, is_stalled: false, pace, unread: VecDeque::new() };
        self.watches.callers.insert(id, caller);
        Input::Open { id, needs_leader }
    }

    fn use_stream(&mut self, stream: StreamId) -> Option<Input> {
        let number = self.watches.next_number();
        let rng = &mut self.watches.rng;
        let caller = self.watches.callers.get_mut(&stream)?;
        match rng.random_range(0..40_u32) {
            0 => {
                self.watches.callers.remove(&stream);
                Some(Input::Close(stream))
            }
            1 => {
                caller.is_stalled = true;
                None
            }
            2..6 => {
                let id = caller.checker.watches().choose(rng)?;
                caller.checker.on_cancel(id);
                Some(Input::Cancel(id))
            }
            6..20 if caller.checker.watches().count() < WATCHES_MAX => {
                let (id, answered) = (WatchId { stream, number }, self.judge.answered);
                let watch = any_watch(rng);
                let back = if rng.random_bool(0.5) { 0..=5 } else { 0..=30 };
                let from = answered.plus(3).get().saturating_sub(rng.random_range(back));
                let from = rng.random_bool(0.6).then_some(Revision::new(from.max(1)));
                let quiet = rng.random_bool(0.3).then(|| rng.millis(100..=1_000));
                caller.checker.on_create(id, watch.clone(), from, answered);
                self.watches.clients.get_mut(&caller.node)?.role.on_answer(answered);
                Some(Input::Create { id, watch, from, quiet })
            }
            _ => {
                // The other streams stand for those at a node that has answered nothing.
                let knows_answers = stream.0.is_multiple_of(3);
                let least = if knows_answers { self.judge.answered } else { Revision::ZERO };
                caller.checker.on_ask_progress(least);
                Some(Input::AskProgress(stream, least))
            }
        }
    }

    /// Beyond their own credit, unread events must stay within what streams may borrow.
    fn check_memory(&mut self, node: NodeId) {
        let settings = self.watches.settings;
        let callers = self.watches.callers.values().filter(|caller| caller.node == node);
        let unread = callers.map(|caller| caller.unread.iter().sum::<u64>());
        let loans: Vec<u64> = unread.map(|it| it.saturating_sub(settings.credit_bytes)).collect();
        let holds = loans.iter().all(|loan| *loan <= settings.borrowed_bytes_max)
            && loans.iter().sum::<u64>() <= settings.budget_bytes;
        self.report(check(holds, "a slow caller takes only its share of the budget", || {
            format!("the streams of {node} hold {loans:?} bytes beyond their credit: {settings:?}")
        }));
    }
}

fn any_watch(rng: &mut SimRng) -> Watch {
    let keys = match rng.random_range(0..6_u32) {
        0 => KeyRange::One("a".into()),
        1 => KeyRange::prefix("dir/".into()),
        2 => KeyRange::prefix("lock/".into()),
        3 => KeyRange::Between("b".into(), "dir/d".into()),
        _ => KeyRange::prefix("".into()),
    };
    let (puts, deletions) = (rng.random_bool(0.9), rng.random_bool(0.9));
    Watch { keys, puts, deletions, with_previous: rng.random_bool(0.7) }
}

/// What the report of a run counts a notice as.
const fn name(notice: &Notice) -> &'static str {
    match notice {
        Notice::Created(..) => "created",
        Notice::Events(..) => "events",
        Notice::Piece(_, Piece::End) => "large revisions",
        Notice::Piece(_, Piece::Outline(_)) => "split values",
        Notice::Piece(..) => "other pieces",
        Notice::Quiet(..) => "quiet",
        Notice::Progress(_) => "progress",
        Notice::Canceled(..) => "canceled",
        Notice::Compacted { .. } => "compacted",
        Notice::Ended(Reason::Interrupted) => "interrupted",
        Notice::Ended(Reason::Stalled) => "stalled",
        Notice::Ended(Reason::NoLeader) => "no leader",
    }
}
