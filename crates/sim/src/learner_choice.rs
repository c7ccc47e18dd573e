//! Directed cases for the learner that a client node asks. The real [`Ranking`] and [`Search`] run
//! against three learners whose response times each case prescribes.

use std::time::Duration;

use paxosd_core::reads::{Candidate, Ranking, Read, Reply, Route, Search, Step, Timing};
use paxosd_core::types::{Instant, LearnerId};
use rand::RngExt as _;

use crate::costs::node;
use crate::rng::SimRng;

const SECOND: Duration = Duration::from_secs(1);

/// The time between the end of a read and the start of the next.
const PAUSE: Duration = Duration::from_millis(100);

/// The node must have left a slow learner after this time.
const ADAPT: Duration = Duration::from_secs(20);

/// One learner after the other is far away, hangs, or loses half of its packets.
pub(crate) fn a_client_node_leaves_a_slow_learner() {
    let faults: [fn(&mut SimRng) -> u64; 4] =
        [|_| 280, |_| 12, |_| 60_000, |rng| if rng.random() { 204 } else { 4 }];
    let mut client = ClientNode::new();
    for fault in faults {
        let slow = client.first_learner();
        let time = |learner, _, rng: &mut SimRng| if learner == slow { fault(rng) } else { 4 };
        client.read_for(ADAPT, time);
        let slowest = client.read_for(ADAPT, time).into_iter().max();
        assert!(slowest == Some(Duration::from_millis(4)), "reads stay with a slow learner");
    }
    assert!(client.comparisons < 100, "the learners are compared too often");
}

pub(crate) fn jitter_does_not_change_the_learner() {
    let mut client = ClientNode::new();
    client.read_for(600 * SECOND, |_, _, rng| if rng.random_ratio(1, 5) { 30 } else { 5 });
    assert!(client.changes == 0, "a client node changes between equal learners");
}

/// The learner that serves the node's reads is always the slowest.
pub(crate) fn a_client_node_does_not_flee_its_own_load() {
    let mut client = ClientNode::new();
    client.read_for(300 * SECOND, |learner, first, _| if learner == first { 20 } else { 2 });
    assert!(client.changes <= 2, "a client node flees its own load");
}

pub(crate) fn a_far_read_takes_one_attempt() {
    for millis in [300, 700] {
        let mut client = ClientNode::new();
        let first_reads = client.read_for(SECOND, |_, _, _| millis);
        let is_prompt = first_reads.iter().all(|took| *took == Duration::from_millis(millis));
        assert!(is_prompt, "a read starts over");
        client.attempts = 0;
        let reads = client.read_for(10 * SECOND, |_, _, _| millis).len();
        assert!(client.attempts == reads, "a read of the usual length asks a second learner");
    }
}

struct ClientNode {
    now: Instant,
    rng: SimRng,
    ranking: Ranking,
    /// When the next comparison begins, if `ranking` has asked for one.
    compare_at: Option<Instant>,
    comparisons: usize,
    attempts: usize,
    /// How often the first learner has changed.
    changes: usize,
}

/// The milliseconds that a read takes at a learner, given which learner the node asks first.
trait ResponseTime: Fn(LearnerId, LearnerId, &mut SimRng) -> u64 {}

impl<F: Fn(LearnerId, LearnerId, &mut SimRng) -> u64> ResponseTime for F {}

impl ClientNode {
    fn new() -> Self {
        Self {
            now: Instant::default(),
            rng: SimRng::of_seed(1),
            ranking: Ranking::default(),
            compare_at: None,
            comparisons: 0,
            attempts: 0,
            changes: 0,
        }
    }

    /// Makes one read after the other, and returns their times.
    fn read_for(
        &mut self,
        span: Duration,
        time: impl Fn(LearnerId, LearnerId, &mut SimRng) -> u64,
    ) -> Vec<Duration> {
        let end = self.now + span;
        let mut times = Vec::new();
        while self.now < end {
            times.push(self.read(&time));
            self.now = self.now + PAUSE;
            if self.compare_at.is_some_and(|at| at <= self.now) {
                self.compare(&time);
            }
        }
        times
    }

    fn read(&mut self, time: &impl ResponseTime) -> Duration {
        let (began_at, first) = (self.now, self.first_learner());
        let read = Read::new(&[Route::Link, Route::Http], true, 5 * SECOND);
        let mut search = Search::new(began_at, read, self.learners());
        search.set_hedge_delay(self.ranking.hedge_delay());
        let mut running = Vec::new();
        let route = loop {
            match search.step(self.now, false) {
                Step::Ask(attempt) => {
                    self.attempts += 1;
                    let took = Duration::from_millis(time(attempt.learner, first, &mut self.rng));
                    running.extend((took <= attempt.timeout).then_some((self.now + took, attempt)));
                }
                Step::Wait(until) => {
                    let earliest = running.iter().copied().min_by_key(|(at, _)| *at);
                    let ended = earliest.filter(|(at, _)| until.is_none_or(|until| *at <= until));
                    self.now = ended.map(|(at, _)| at).or(until).expect("a learner responds");
                    if let Some((at, attempt)) = ended
                        && search.on_reply(at, attempt, Reply::Served(None))
                    {
                        break attempt.route;
                    }
                }
                Step::Probe | Step::Unanswered | Step::Lagging | Step::CutOff => {
                    panic!("a read fails although a learner responds")
                }
            }
        };
        let took = self.now.since(began_at);
        if self.ranking.on_served(self.now, route, false, took) {
            self.compare_at = Some(self.now);
        }
        took
    }

    fn compare(&mut self, time: &impl ResponseTime) {
        let (first, learners) = (self.first_learner(), self.learners());
        let measure = |learner: Candidate| {
            let took = Duration::from_millis(time(learner.id(), first, &mut self.rng));
            Timing { learner, took: Some(took) }
        };
        let mut timings: Vec<_> = learners.into_iter().map(measure).collect();
        let fastest = timings.iter().filter_map(|timing| timing.took).min().unwrap_or_default();
        let duration_max = Ranking::comparison_duration(fastest);
        let slowest = timings.iter().filter_map(|timing| timing.took).max().unwrap_or_default();
        for timing in &mut timings {
            timing.took.take_if(|took| *took > duration_max);
        }
        self.now = self.now + slowest.min(duration_max);
        self.compare_at = self.ranking.on_compared(self.now, &timings);
        self.comparisons += 1;
        self.changes += usize::from(self.first_learner() != first);
    }

    fn learners(&self) -> Vec<Candidate> {
        let mut learners = [1, 2, 3].map(|id| Candidate::new(LearnerId(node(id)), true, false));
        self.ranking.sort(&mut learners);
        learners.into()
    }

    fn first_learner(&self) -> LearnerId {
        self.learners().first().expect("there are three learners").id()
    }
}
