//! Writes clock readings (*ticks*) into the log, so that leases expire.
//!
//! All learners must expire a lease at the same slot, so the state machine cannot read a clock. Its
//! time advances only by the difference between two consecutive ticks of the same clock. A tick
//! *counts* only if it names the previous one.
//!
//! Only one learner proposes ticks: the one whose tick counted last. If it falls silent, another
//! learner takes over. If all learners proposed, the ticks of different clocks would alternate, and
//! no time would pass.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::kv::{Request, Store, Tick};
use crate::paxos::message::{Outbound, Submission, ToProposer};
use crate::types::planted::{Bug, planted};
use crate::types::{
    Command, CommandId, Instant, LearnerId, NodeId, Operation, ProposerId, Sequence, SessionId,
};

use super::Effect;

/// The interval between two ticks of the same learner. A tick is a clock reading that is written to
/// the log, so that leases expire.
const TICK_PERIOD: Duration = Duration::from_millis(200);

/// Extra time between two ticks (clock readings) while no lease is about to begin or to expire. The
/// leases are then called *quiet*. They still expire on time, because a single tick can advance
/// their clock by the entire wait.
const EXTRA_WAIT_WHILE_LEASES_QUIET: Duration = Duration::from_millis(600);

/// If no tick (clock reading) is applied for this long, another learner takes over proposing the
/// ticks. Each learner adds a random delay of up to [`TAKEOVER_JITTER_MS`], so that one of them is
/// first.
const TICK_TAKEOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// The maximum random delay before a learner takes over proposing the clock readings, in
/// milliseconds.
const TAKEOVER_JITTER_MS: u64 = 200;

/// A tick (a clock reading that lets leases expire) that is ready to be sent. The learner reads no
/// clock, so the caller adds the reading with [`DueTick::read_at`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DueTick {
    /// The proposer to which the clock reading is submitted.
    leader: ProposerId,
    /// The learner that submits the clock reading.
    learner: NodeId,
    /// The sequence number of the command in this learner's session.
    sequence_number: u64,
    /// How many clock readings (ticks) the state machine had applied when this one was created. It
    /// ignores this tick if another tick is applied first.
    preceding_tick_count: u64,
    /// The random number that identifies the clock of the proposing learner.
    clock_id: u64,
}

impl DueTick {
    /// Returns the message that submits this tick to the leader. `reading_us` is the current
    /// reading of the clock, in microseconds. The clock must be monotonic and run at a steady rate,
    /// regardless of changes to the time of day.
    #[must_use]
    pub fn read_at(self, reading_us: u64) -> Outbound {
        let Self {
            leader,
            learner,
            sequence_number: number,
            preceding_tick_count: after,
            clock_id: clock,
        } = self;
        let request = Request::Tick(Tick { after, clock, reading_us });
        submit_message(learner, leader, clock, number, &request)
    }
}

/// Returns the message with which `learner` submits `request` to `leader`. The session id is
/// derived from `clock`, and `number` is the command's sequence number.
fn submit_message(
    learner: NodeId,
    leader: ProposerId,
    clock: u64,
    number: u64,
    request: &Request,
) -> Outbound {
    // The session is derived from the clock's id. No gateway owns such a session, so the leader
    // sends no reply.
    let session = SessionId::by_hand(u128::from(clock) << 64);
    let id = CommandId { session, sequence: Sequence(number) };
    let operation = Operation::Keys { request: request.to_bytes() };
    let command = Command { id, lowest_open: Sequence(0), origin: learner, operation };
    let commands = vec![Submission { id, command: command.to_bytes() }];
    Outbound::Proposer(leader, ToProposer::Submit { session, number, commands })
}

/// Decides when this learner proposes a tick: a clock reading that is written to the log, so that
/// leases expire.
#[derive(Debug)]
pub(super) struct LeaseTicks {
    /// The random number that identifies this learner's clock in the log.
    clock_id: u64,
    /// Draws the random delay before this learner takes over proposing the clock readings.
    rng: ChaCha8Rng,
    /// How many commands this learner has proposed, both clock readings (ticks) and compactions.
    /// This is also the sequence number of the last one.
    proposed_command_count: u64,
    /// When this learner last proposed a clock reading (tick).
    last_tick_proposed_at: Instant,
    /// How many clock readings (ticks) the state machine had applied when `next_tick_at` was last
    /// set.
    applied_ticks_seen: u64,
    /// When to propose the next clock reading (tick). `None` while there are no leases.
    next_tick_at: Option<Instant>,
    /// Whether `next_tick_at` includes [`EXTRA_WAIT_WHILE_LEASES_QUIET`], because no lease is about
    /// to begin or to expire.
    has_extended_wait: bool,
    /// How many clock readings (ticks) this learner has proposed since the state machine last
    /// applied one.
    proposals_since_applied_tick: u32,
    /// Whether some learner may run an older binary. If so, [`EXTRA_WAIT_WHILE_LEASES_QUIET`] is
    /// never added between two clock readings (ticks). The older learner would take the pause for a
    /// failure, and begin to propose its own readings. The time since the last tick would then not
    /// count for the leases.
    has_peers_with_older_binary: bool,
}

impl LeaseTicks {
    /// Creates the state of a learner that has proposed nothing yet. `clock` identifies its clock,
    /// and must be drawn at random at each start.
    pub(super) fn new(clock: u64, now: Instant) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(clock);
        Self {
            clock_id: clock,
            rng,
            proposed_command_count: 0,
            last_tick_proposed_at: now,
            applied_ticks_seen: 0,
            next_tick_at: None,
            has_extended_wait: false,
            proposals_since_applied_tick: 0,
            has_peers_with_older_binary: false,
        }
    }

    /// Records whether some learner may run an older binary, which expects clock readings (ticks)
    /// at the normal interval.
    pub(super) const fn set_has_peers_with_older_binary(
        &mut self,
        has_peers_with_older_binary: bool,
    ) {
        self.has_peers_with_older_binary = has_peers_with_older_binary;
    }

    /// Returns when to propose the next clock reading. `None` while there are no leases.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next_tick_at
    }

    /// Reschedules the next clock reading (tick) if the store has applied one, or if a lease is now
    /// about to begin or to expire. Call this after each change to the keys.
    pub(super) fn on_keys_changed(&mut self, now: Instant, keys: &Store) {
        if !keys.has_leases() {
            self.next_tick_at = None;
            return;
        }
        let needs_schedule = self.next_tick_at.is_none() || keys.ticks() != self.applied_ticks_seen;
        let is_quiet = || {
            !self.has_peers_with_older_binary && keys.has_quiet_leases()
                || planted(Bug::TickSlowlyAlways)
        };
        if needs_schedule || self.has_extended_wait && !is_quiet() {
            let is_mine = keys.last_tick().is_some_and(|last| last.clock == self.clock_id);
            // If this learner had to repeat its last clock reading (tick), do not lengthen the wait
            // for the next one. The applied reading may come from an earlier attempt, before
            // `last_tick_proposed_at`. After a longer wait, the step between the two readings could
            // exceed the maximum by which one tick advances the leases, and the excess time would
            // be lost.
            let was_repeated =
                std::mem::take(&mut self.proposals_since_applied_tick) > 1 && is_mine;
            self.applied_ticks_seen = keys.ticks();
            self.has_extended_wait = is_quiet() && !was_repeated;
            let due = if is_mine {
                self.last_tick_proposed_at + TICK_PERIOD
            } else {
                self.random_takeover_time(now)
            };
            self.next_tick_at = Some(if self.has_extended_wait {
                due + EXTRA_WAIT_WHILE_LEASES_QUIET
            } else {
                due
            });
        }
    }

    /// Returns whether it is time to propose the next clock reading.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.next_tick_at.is_some_and(|due| now >= due)
    }

    /// Proposes the next clock reading (tick) to `leader`. Without a leader, only schedules a
    /// retry.
    pub(super) fn propose_tick_to(
        &mut self,
        now: Instant,
        me: LearnerId,
        leader: Option<ProposerId>,
        keys: &Store,
        out: &mut Vec<Effect>,
    ) {
        self.record_proposal(now);
        if let Some(leader) = leader {
            out.push(Effect::Tick(DueTick {
                leader,
                learner: me.node(),
                sequence_number: self.proposed_command_count,
                preceding_tick_count: keys.ticks(),
                clock_id: self.clock_id,
            }));
        }
    }

    /// Returns the message that submits another request of this learner, such as a compaction. It
    /// uses the same session and sequence numbers as the learner's clock readings (ticks).
    pub(super) fn next_submit_message(
        &mut self,
        me: LearnerId,
        leader: ProposerId,
        request: &Request,
    ) -> Outbound {
        self.proposed_command_count += 1;
        submit_message(me.node(), leader, self.clock_id, self.proposed_command_count, request)
    }

    /// Records that a clock reading (tick) is proposed now. Also schedules a retry with a new
    /// reading, in case this one is not applied.
    fn record_proposal(&mut self, now: Instant) {
        self.proposed_command_count += 1;
        self.proposals_since_applied_tick = self.proposals_since_applied_tick.saturating_add(1);
        self.last_tick_proposed_at = now;
        self.has_extended_wait = false;
        self.next_tick_at = Some(self.random_takeover_time(now));
    }

    /// Returns a randomized time at which this learner proposes a clock reading (tick), unless any
    /// tick is applied before then. It either takes over from another learner, or retries its own
    /// tick.
    fn random_takeover_time(&mut self, now: Instant) -> Instant {
        now + TICK_TAKEOVER_TIMEOUT
            + Duration::from_millis(self.rng.next_u64() % (TAKEOVER_JITTER_MS + 1))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::kv::{Grant, LeaseId};
    use crate::paxos::fixture::at;

    /// Several learners, and one log in which a tick takes `commit_ms` to be chosen.
    struct Harness {
        ticks: Vec<LeaseTicks>,
        keys: Store,
        now: u64,
        commit_ms: u64,
        /// The ticks in flight, by the time at which they are delivered and by their clock.
        in_flight: BTreeMap<(u64, u64), Tick>,
        /// Which learner has proposed a tick, and when.
        proposals: Vec<(usize, u64)>,
        /// A learner that has failed.
        failed: Option<usize>,
    }

    impl Harness {
        fn new(learners: u64, commit_ms: u64) -> Self {
            let ticks = (1..=learners).map(|clock| LeaseTicks::new(clock, at(0))).collect();
            Self {
                ticks,
                keys: Store::default(),
                now: 0,
                commit_ms,
                in_flight: BTreeMap::new(),
                proposals: Vec::new(),
                failed: None,
            }
        }

        fn apply(&mut self, request: &Request) {
            self.keys.apply(request).unwrap();
            for ticks in &mut self.ticks {
                ticks.on_keys_changed(at(self.now), &self.keys);
            }
        }

        fn grant(&mut self) {
            self.apply(&Request::Grant(Grant { lease: LeaseId::new(7).unwrap(), ttl: 3_600 }));
        }

        fn advance(&mut self, ms: u64) {
            for _ in 0..ms {
                self.now += 1;
                while let Some(entry) = self.in_flight.first_entry()
                    && entry.key().0 <= self.now
                {
                    let tick = entry.remove();
                    self.apply(&Request::Tick(tick));
                }
                for (nth, ticks) in self.ticks.iter_mut().enumerate() {
                    if ticks.next_tick_at.is_none_or(|due| at(self.now) < due)
                        || self.failed == Some(nth)
                    {
                        continue;
                    }
                    ticks.record_proposal(at(self.now));
                    self.proposals.push((nth, self.now));
                    let clock = ticks.clock_id;
                    // Each learner's clock started at a different time.
                    let reading_us = (clock * 1_000_000 + self.now) * 1_000;
                    let tick = Tick { after: self.keys.ticks(), clock, reading_us };
                    self.in_flight.insert((self.now + self.commit_ms, clock), tick);
                }
            }
        }

        /// Runs for `ms` milliseconds, and returns how far the time of the log has advanced, in
        /// milliseconds.
        fn log_time_during(&mut self, ms: u64) -> u64 {
            let before = self.keys.beginning().time_us;
            self.advance(ms);
            (self.keys.beginning().time_us - before) / 1_000
        }
    }

    #[test]
    fn no_learner_proposes_ticks_without_a_lease() {
        let mut harness = Harness::new(3, 5);
        harness.advance(10_000);
        harness.grant();
        harness.advance(5_000);
        harness.proposals.clear();
        harness.apply(&Request::Revoke(LeaseId::new(7).unwrap()));
        harness.advance(10_000);
        assert_eq!(harness.proposals, []);
    }

    #[test]
    fn one_learner_lets_the_time_of_a_long_lease_pass_every_800_ms() {
        for commit_ms in [1, 5, 50, 150] {
            let mut harness = Harness::new(3, commit_ms);
            harness.grant();
            harness.advance(2_000);
            harness.proposals.clear();
            let passed = harness.log_time_during(60_000);
            assert!(passed.abs_diff(60_000) <= 200, "{commit_ms}: {passed}");
            let (proposer, first) = harness.proposals[0];
            let expected: Vec<_> = (first..=62_000).step_by(800).map(|at| (proposer, at)).collect();
            assert_eq!(harness.proposals, expected, "{commit_ms}");
        }
    }

    #[test]
    fn ticks_do_not_slow_down_while_older_binaries_run() {
        let mut harness = Harness::new(1, 5);
        harness.ticks[0].has_peers_with_older_binary = true;
        harness.grant();
        harness.advance(2_000);
        harness.proposals.clear();
        harness.advance(10_000);
        assert_eq!(harness.proposals.len(), 50);
    }

    #[test]
    fn slow_commits_lose_no_time() {
        for commit_ms in [450, 600, 750, 950] {
            let mut harness = Harness::new(3, commit_ms);
            harness.grant();
            harness.advance(5_000);
            let passed = harness.log_time_during(60_000);
            assert!(passed.abs_diff(60_000) <= 1_000, "{commit_ms}: {passed}");
        }
    }

    #[test]
    fn another_learner_takes_over_when_ticks_stop() {
        let mut harness = Harness::new(3, 5);
        harness.grant();
        harness.advance(2_000);
        let (proposer, last) = *harness.proposals.last().unwrap();
        harness.failed = Some(proposer);
        harness.proposals.clear();
        harness.advance(2_000);
        let (next, first) = harness.proposals[0];
        assert!(
            next != proposer && (1100..=1305).contains(&(first - last)),
            "{first} after {last}"
        );
        harness.failed = None;
        assert!(
            harness.log_time_during(10_000).abs_diff(10_000) <= 800,
            "the first one follows again"
        );
    }

    #[test]
    fn a_lost_tick_is_repeated_with_a_new_reading() {
        let mut harness = Harness::new(1, 5);
        harness.grant();
        harness.advance(2_000);
        while harness.in_flight.is_empty() {
            harness.advance(1);
        }
        harness.in_flight.clear();
        let (_, lost) = *harness.proposals.last().unwrap();
        harness.proposals.clear();
        harness.advance(700);
        let (_, repeated) = harness.proposals[0];
        assert!((500..=700).contains(&(repeated - lost)), "{lost} {repeated}");
    }
}
