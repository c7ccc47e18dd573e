//! Writes clock readings (ticks) into the log, so that leases expire.
//!
//! One learner does it: the one whose tick counted last. If it falls silent, another one takes its
//! place. If all of them did it, ticks of different clocks would alternate, and no time would pass.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::kv::{Request, Store, Tick};
use crate::paxos::message::{Outbound, Submission, ToProposer};
use crate::types::{
    Bug, Command, CommandId, Instant, LearnerId, NodeId, Operation, ProposerId, Sequence,
    SessionId, planted,
};

use super::Effect;

/// How long after its last tick a learner proposes the next one.
const PERIOD: Duration = Duration::from_millis(200);

/// All waits are so much longer while no lease is about to begin or to expire. One tick still lets
/// all that time pass.
const QUIET_EXTRA: Duration = Duration::from_millis(600);

/// How long the other learners wait for a tick, at least. They also wait for a random part of
/// [`SPREAD_MS`], so that one of them is first.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The longest random part, in milliseconds.
const SPREAD_MS: u64 = 200;

/// A tick without the reading of the clock, which only the host can add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DueTick {
    leader: ProposerId,
    learner: NodeId,
    /// Counts the ticks that this learner has proposed.
    number: u64,
    after: u64,
    clock: u64,
}

impl DueTick {
    /// The message with this tick. `reading_us` is what the clock shows now, in microseconds. The
    /// clock must run at a steady rate, whatever anybody does to the time of day.
    #[must_use]
    pub fn read_at(self, reading_us: u64) -> Outbound {
        let Self { leader, learner, number, after, clock } = self;
        let request = Request::Tick(Tick { after, clock, reading_us });
        submission(learner, leader, clock, number, &request)
    }
}

/// The message in which a learner submits a request. Its `clock` names the session.
fn submission(
    learner: NodeId,
    leader: ProposerId,
    clock: u64,
    number: u64,
    request: &Request,
) -> Outbound {
    // No gateway owns such a session, so the leader sends no answer.
    let session = SessionId::by_hand(u128::from(clock) << 64);
    let id = CommandId { session, sequence: Sequence(number) };
    let operation = Operation::Keys { request: request.to_bytes() };
    let command = Command { id, lowest_open: Sequence(0), origin: learner, operation };
    let commands = vec![Submission { id, command: command.to_bytes() }];
    Outbound::Proposer(leader, ToProposer::Submit { session, number, commands })
}

/// When this learner proposes a tick.
#[derive(Debug)]
pub(super) struct Ticks {
    clock: u64,
    rng: ChaCha8Rng,
    proposed: u64,
    proposed_at: Instant,
    /// How many ticks had counted when `due` was set.
    counted: u64,
    /// When to propose the next tick. Absent while there are no leases.
    due: Option<Instant>,
    /// Whether `due` is later because the leases are quiet.
    is_resting: bool,
    /// How many ticks it has proposed since the last one counted.
    attempts: u32,
    /// Whether a learner may run a program that takes over during a rest. That would lose its time.
    is_beside_older: bool,
}

impl Ticks {
    /// `clock` is a random number that was drawn at this start.
    pub(super) fn new(clock: u64, now: Instant) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(clock);
        let (proposed_at, is_resting) = (now, false);
        Self {
            clock,
            rng,
            proposed: 0,
            proposed_at,
            counted: 0,
            due: None,
            is_resting,
            attempts: 0,
            is_beside_older: false,
        }
    }

    pub(super) const fn set_beside_older(&mut self, is_beside_older: bool) {
        self.is_beside_older = is_beside_older;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Looks at the keys after something was delivered.
    pub(super) fn follow(&mut self, now: Instant, keys: &Store) {
        if !keys.has_leases() {
            self.due = None;
            return;
        }
        let is_new = self.due.is_none() || keys.ticks() != self.counted;
        let is_quiet =
            || !self.is_beside_older && keys.has_quiet_leases() || planted(Bug::TickSlowlyAlways);
        if is_new || self.is_resting && !is_quiet() {
            let is_mine = keys.last_tick().is_some_and(|last| last.clock == self.clock);
            // The reading that has counted may be older than `proposed_at`. A rest would lose time.
            let was_repeated = std::mem::take(&mut self.attempts) > 1 && is_mine;
            (self.counted, self.is_resting) = (keys.ticks(), is_quiet() && !was_repeated);
            let due = if is_mine { self.proposed_at + PERIOD } else { self.takeover_at(now) };
            self.due = Some(if self.is_resting { due + QUIET_EXTRA } else { due });
        }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.due.is_some_and(|due| now >= due)
    }

    /// Proposes the tick that is due to `leader`. Without a leader, only schedules a retry.
    pub(super) fn propose_to(
        &mut self,
        now: Instant,
        me: LearnerId,
        leader: Option<ProposerId>,
        keys: &Store,
        out: &mut Vec<Effect>,
    ) {
        self.propose(now);
        if let Some(leader) = leader {
            out.push(Effect::Tick(DueTick {
                leader,
                learner: me.node(),
                number: self.proposed,
                after: keys.ticks(),
                clock: self.clock,
            }));
        }
    }

    /// The message with another request of this learner. It shares the numbers of the ticks.
    pub(super) fn submit(
        &mut self,
        me: LearnerId,
        leader: ProposerId,
        request: &Request,
    ) -> Outbound {
        self.proposed += 1;
        submission(me.node(), leader, self.clock, self.proposed, request)
    }

    /// The next tick is proposed now. If it does not count, it is repeated with a new reading.
    fn propose(&mut self, now: Instant) {
        self.proposed += 1;
        self.attempts = self.attempts.saturating_add(1);
        (self.proposed_at, self.is_resting) = (now, false);
        self.due = Some(self.takeover_at(now));
    }

    fn takeover_at(&mut self, now: Instant) -> Instant {
        now + TIMEOUT + Duration::from_millis(self.rng.next_u64() % (SPREAD_MS + 1))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::kv::{Grant, LeaseId};
    use crate::paxos::fixture::at;

    /// Some learners, and one log that takes a while to choose a tick.
    struct Lab {
        ticks: Vec<Ticks>,
        keys: Store,
        now: u64,
        commit_ms: u64,
        /// Ticks that are under way, by the time at which they are delivered.
        under_way: BTreeMap<(u64, u64), Tick>,
        /// Who has proposed, and when.
        seen: Vec<(usize, u64)>,
        /// A learner that has failed.
        gone: Option<usize>,
    }

    impl Lab {
        fn new(learners: u64, commit_ms: u64) -> Self {
            let ticks = (1..=learners).map(|clock| Ticks::new(clock, at(0))).collect();
            let (keys, under_way, seen) = (Store::default(), BTreeMap::new(), Vec::new());
            Self { ticks, keys, now: 0, commit_ms, under_way, seen, gone: None }
        }

        fn apply(&mut self, request: &Request) {
            self.keys.apply(request).unwrap();
            for ticks in &mut self.ticks {
                ticks.follow(at(self.now), &self.keys);
            }
        }

        fn grant(&mut self) {
            self.apply(&Request::Grant(Grant { lease: LeaseId::new(7).unwrap(), ttl: 3_600 }));
        }

        fn pass(&mut self, ms: u64) {
            for _ in 0..ms {
                self.now += 1;
                while let Some(entry) = self.under_way.first_entry()
                    && entry.key().0 <= self.now
                {
                    let tick = entry.remove();
                    self.apply(&Request::Tick(tick));
                }
                for (nth, ticks) in self.ticks.iter_mut().enumerate() {
                    if ticks.due.is_none_or(|due| at(self.now) < due) || self.gone == Some(nth) {
                        continue;
                    }
                    ticks.propose(at(self.now));
                    self.seen.push((nth, self.now));
                    let clock = ticks.clock;
                    // The clocks began at different times.
                    let reading_us = (clock * 1_000_000 + self.now) * 1_000;
                    let tick = Tick { after: self.keys.ticks(), clock, reading_us };
                    self.under_way.insert((self.now + self.commit_ms, clock), tick);
                }
            }
        }

        /// How much time of the log passes meanwhile, in milliseconds.
        fn passes_in(&mut self, ms: u64) -> u64 {
            let before = self.keys.beginning().time_us;
            self.pass(ms);
            (self.keys.beginning().time_us - before) / 1_000
        }
    }

    #[test]
    fn without_a_lease_nobody_proposes() {
        let mut lab = Lab::new(3, 5);
        lab.pass(10_000);
        lab.grant();
        lab.pass(5_000);
        lab.seen.clear();
        lab.apply(&Request::Revoke(LeaseId::new(7).unwrap()));
        lab.pass(10_000);
        assert_eq!(lab.seen, []);
    }

    #[test]
    fn one_learner_lets_the_time_of_a_long_lease_pass_every_800_ms() {
        for commit_ms in [1, 5, 50, 150] {
            let mut lab = Lab::new(3, commit_ms);
            lab.grant();
            lab.pass(2_000);
            lab.seen.clear();
            let passed = lab.passes_in(60_000);
            assert!(passed.abs_diff(60_000) <= 200, "{commit_ms}: {passed}");
            let (who, first) = lab.seen[0];
            let expected: Vec<_> = (first..=62_000).step_by(800).map(|at| (who, at)).collect();
            assert_eq!(lab.seen, expected, "{commit_ms}");
        }
    }

    #[test]
    fn beside_older_programs_ticks_stay_quick() {
        let mut lab = Lab::new(1, 5);
        lab.ticks[0].is_beside_older = true;
        lab.grant();
        lab.pass(2_000);
        lab.seen.clear();
        lab.pass(10_000);
        assert_eq!(lab.seen.len(), 50);
    }

    #[test]
    fn slow_commits_lose_no_time() {
        for commit_ms in [450, 600, 750, 950] {
            let mut lab = Lab::new(3, commit_ms);
            lab.grant();
            lab.pass(5_000);
            let passed = lab.passes_in(60_000);
            assert!(passed.abs_diff(60_000) <= 1_000, "{commit_ms}: {passed}");
        }
    }

    #[test]
    fn another_learner_takes_over_when_ticks_stop() {
        let mut lab = Lab::new(3, 5);
        lab.grant();
        lab.pass(2_000);
        let (who, last) = *lab.seen.last().unwrap();
        lab.gone = Some(who);
        lab.seen.clear();
        lab.pass(2_000);
        let (next, first) = lab.seen[0];
        assert!(next != who && (1100..=1305).contains(&(first - last)), "{first} after {last}");
        lab.gone = None;
        assert!(lab.passes_in(10_000).abs_diff(10_000) <= 800, "the first one follows again");
    }

    #[test]
    fn a_lost_tick_is_repeated_with_a_new_reading() {
        let mut lab = Lab::new(1, 5);
        lab.grant();
        lab.pass(2_000);
        while lab.under_way.is_empty() {
            lab.pass(1);
        }
        lab.under_way.clear();
        let (_, lost) = *lab.seen.last().unwrap();
        lab.seen.clear();
        lab.pass(700);
        let (_, repeated) = lab.seen[0];
        assert!((500..=700).contains(&(repeated - lost)), "{lost} {repeated}");
    }
}
