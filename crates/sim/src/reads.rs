//! Reads ranges through the client node's [`Search`] and [`Cursor`], while learners lag, hang and
//! die. Each seed does this after its cluster, with real stores and scans, but without Paxos.

use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::{Entry, Extent, KeyRange, Op, Put, Range, Request, Scan, Store, Txn};
use paxosd_core::reads::{
    Attempt, Candidate, Cursor, Need, Read, Reply, Route, Search, Step, in_order,
};
use paxosd_core::types::{Instant, LearnerId, NodeId, Revision};
use rand::RngExt as _;

use crate::rng::SimRng;

const READS: usize = 30;
const PART_BYTES: usize = 24;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Without a quorum, a read must end this soon.
const GIVE_UP: Duration = Duration::from_secs(2);

/// Runs the reads of a seed, and panics if one breaks a rule.
pub(crate) fn run(seed: u64) {
    let mut site = Site {
        rng: SimRng::of_seed(seed),
        now: Instant::default(),
        store: Store::default(),
        model: BTreeMap::new(),
        history: BTreeMap::new(),
        learners: BTreeMap::new(),
        is_cut_off: false,
        has_quorum: true,
    };
    for _ in 0..READS {
        site.write();
        site.disturb();
        site.read();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Sound,
    Slow,
    /// It lacks the newest revision until then.
    Lags(Instant),
    Hangs,
    Dead,
}

struct Site {
    rng: SimRng,
    now: Instant,
    store: Store,
    model: BTreeMap<String, String>,
    /// The store at each revision, and the text of the model then.
    history: BTreeMap<Revision, (Store, String)>,
    learners: BTreeMap<LearnerId, Condition>,
    is_cut_off: bool,
    has_quorum: bool,
}

impl Site {
    /// All values have the same length, so that a size does not give a wrong revision away.
    fn write(&mut self) {
        for _ in 0..3 {
            let key = format!("k{}", self.rng.random_range(10..25));
            let value = format!("={:04};", self.store.revision().get());
            let put = Op::Put(Put::new(key.clone(), value.clone()));
            self.store.apply(&Request::Txn(Txn::of(vec![put]))).expect("the store has space");
            self.model.insert(key, value);
            let text = self.model.iter().flat_map(|(key, value)| [key.as_str(), value]).collect();
            self.history.insert(self.store.revision(), (self.store.clone(), text));
        }
    }

    fn disturb(&mut self) {
        self.is_cut_off = self.rng.random_ratio(1, 4);
        self.has_quorum = !self.is_cut_off || self.rng.random();
        for id in (1..=3).filter_map(|it| NodeId::new(it).ok()) {
            let condition = match self.rng.random_range(0..8) {
                0 => Condition::Lags(self.now + self.rng.millis(0..=20)),
                1 => Condition::Lags(self.now + self.rng.millis(0..=20_000)),
                2 => Condition::Hangs,
                3 => Condition::Dead,
                4 => Condition::Slow,
                _ => Condition::Sound,
            };
            self.learners.insert(LearnerId(id), condition);
        }
    }

    fn read(&mut self) {
        let routes = &[Route::Link, Route::Local, Route::Http];
        let mut read = Read::new(routes, self.rng.random(), TIMEOUT);
        let confirmed = self.store.revision();
        if !read.is_linearizable {
            read.floor = confirmed;
        }
        let Some((mut learner, revision)) = self.search(read) else { return };
        assert!(revision >= confirmed || self.is_cut_off, "a read misses a write of its own node");
        let range = Range::of(KeyRange::prefix(Bytes::from("k")));
        let (extent, mut parts) = self.scan(revision, range.clone(), 0);
        let (mut cursor, mut text) = (Cursor::new(range, extent), Vec::new());
        let mut part = Bytes::new();
        while !cursor.has_begun_all() || cursor.left_in_part() > 0 {
            if self.rng.random_ratio(1, 20) {
                self.learners.insert(learner, Condition::Dead);
                self.write();
                let (range, skipped) = cursor.on_failure().expect("each learner dies only once");
                let mut read = Read::new(&[Route::Http], true, TIMEOUT);
                read.slow = Some(learner);
                let Some((next, newest)) = self.search(read) else { return };
                let (extent, rest) = self.scan(newest, range, skipped);
                assert!(cursor.on_resumed(extent).is_ok(), "a range continues with other keys");
                (learner, parts) = (next, rest);
            } else if let Need::Bytes(most) = cursor.need() {
                text.extend(cursor.on_chunk(part.split_to(self.rng.random_range(1..=most))));
            } else {
                part = parts.pop_front().unwrap_or_default();
                assert!(cursor.on_length(part.len()).is_ok(), "a range lacks a part");
            }
        }
        let expected = self.history.get(&revision).map(|(_, text)| text.as_bytes());
        assert_eq!(Some(&text[..]), expected, "a range has other keys than its revision");
    }

    /// The learner that answers, and its revision.
    fn search(&mut self, read: Read) -> Option<(LearnerId, Revision)> {
        let (began, found) = (self.now, self.drive(read));
        let is_served = self.has_quorum || !read.is_linearizable;
        let serves = |it: &Condition| match it {
            Condition::Sound => true,
            Condition::Slow => !self.is_cut_off || !read.is_linearizable,
            Condition::Lags(_) => self.is_cut_off && !read.is_linearizable,
            Condition::Hangs | Condition::Dead => false,
        };
        let is_possible = is_served && self.learners.values().any(serves);
        assert!(found.is_some() || !is_possible, "a read fails although a learner could answer");
        let is_quick = |it: &Condition| matches!(it, Condition::Sound | Condition::Lags(_));
        if self.is_cut_off && !read.is_linearizable && self.learners.values().all(is_quick) {
            assert!(self.now.since(began).as_millis() < 10, "a stale read waits while cut off");
        }
        assert!(is_served || self.now.since(began) <= GIVE_UP, "a read waits without a quorum");
        found
    }

    fn drive(&mut self, read: Read) -> Option<(LearnerId, Revision)> {
        let me = NodeId::new(self.rng.random_range(1..=5)).ok()?;
        // What a node knows of its links may be out of date.
        let mut candidate =
            |id: &LearnerId| Candidate::new(*id, self.rng.random_ratio(3, 4), id.node() == me);
        let learners = in_order(me, self.learners.keys().map(&mut candidate).collect());
        let (mut search, end) = (Search::new(self.now, read, learners), self.now + 3 * TIMEOUT);
        let mut replies = Vec::new();
        loop {
            assert!(self.now < end, "a read never ends");
            match search.step(self.now, self.is_cut_off) {
                Step::Ask(attempt) => replies.push((self.reply(attempt, read), attempt)),
                Step::Probe if self.has_quorum || self.rng.random() => {
                    search.on_probe(self.now, !self.has_quorum);
                }
                Step::Probe => {}
                Step::Wait(until) => {
                    replies.sort_by_key(|((at, _), _)| std::cmp::Reverse(*at));
                    self.now = until.unwrap_or(end);
                    let first = replies.pop_if(|((at, _), _)| *at <= self.now);
                    let Some(((at, reply), attempt)) = first else { continue };
                    self.now = at;
                    if search.on_reply(at, attempt, reply)
                        && let Reply::Served(revision) = reply
                    {
                        return Some((attempt.learner, revision?));
                    }
                }
                Step::Unanswered | Step::Lagging | Step::CutOff => return None,
            }
        }
    }

    /// When and how an attempt ends that begins now.
    fn reply(&mut self, attempt: Attempt, read: Read) -> (Instant, Reply) {
        let (soon, newest) = (self.now + self.rng.millis(0..=2), self.store.revision());
        let timed_out = (self.now + attempt.timeout, Reply::Failed);
        let (at, revision) = match self.learners.get(&attempt.learner) {
            None | Some(Condition::Dead) => return (soon, Reply::Failed),
            Some(Condition::Hangs) => return timed_out,
            _ if attempt.route == Route::Link && self.rng.random() => {
                return (soon, Reply::Declined);
            }
            _ if read.is_linearizable && !self.has_quorum => return timed_out,
            Some(&Condition::Lags(until)) if read.is_linearizable => (soon.max(until), newest),
            Some(&Condition::Lags(until)) if soon < until => (soon, newest.previous()),
            Some(Condition::Slow) => (soon + self.rng.millis(100..=2_000), newest),
            Some(Condition::Sound | Condition::Lags(_)) => (soon, newest),
        };
        if at <= timed_out.0 { (at, Reply::Served(Some(revision))) } else { timed_out }
    }

    /// The answer of a learner that is at `revision`, without its first `skipped` parts.
    fn scan(&self, revision: Revision, range: Range, skipped: u64) -> (Extent, VecDeque<Bytes>) {
        let (store, _) = self.history.get(&revision).expect("all revisions are kept");
        let text = |entry: &Entry| [entry.key().as_bytes(), entry.value()].concat();
        let measure = |entry: &Entry| u64::try_from(text(entry).len()).expect("keys are short");
        let (mut scan, extent, _) =
            Scan::begin(store.clone(), range, None, measure).expect("nothing is compacted");
        let parts = iter::from_fn(|| scan.next_part(PART_BYTES)).filter(|it| !it.is_empty());
        let parts = parts.skip(usize::try_from(skipped).expect("there are few parts"));
        (extent, parts.map(|part| part.iter().flat_map(text).collect()).collect())
    }
}
