//! Chooses the learner that a client node asks first, by the measured times of whole reads.
//!
//! The distance to a learner does not say how long a read takes there: the learner may be far from
//! its quorum, lag behind, or lack CPU time. So the node measures reads. In a *comparison*, it
//! sends the same empty read to all reachable learners at the same moment. A pause of this node or
//! a load on the whole cluster then delays all responses alike, and favours no learner.
//!
//! Comparisons are made only while reads are slow enough that another learner could be clearly
//! faster, so an idle node makes none. Safety depends on none of this.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Candidate, HEDGE, Route};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, LearnerId};

/// The time between two comparisons, while no other learner seems to be faster.
const COMPARISON_PERIOD: Duration = Duration::from_secs(5);

/// The time between two comparisons, while reads need a second attempt.
const URGENT_COMPARISON_PERIOD: Duration = Duration::from_secs(1);

/// The pause between the comparisons that confirm that another learner is faster.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(250);

/// A learner is *clearly faster* than another if the other takes a fifth longer, plus this time.
const GAIN_MIN: Duration = Duration::from_millis(3);

/// A learner becomes the first after it was clearly faster in this many comparisons.
const WINS_TO_TAKE_OVER: u8 = 8;

/// A learner's wins are forgotten after this many comparisons in a row without a clear result. A
/// few are tolerated, because a lossy link delays only some of the reads.
const TIES_TO_FORGET_WINS: u8 = 3;

/// A learner counts as slow after it was clearly slower than the first learner in this many
/// comparisons in a row.
const LOSSES_TO_BE_SLOW: u8 = 3;

/// If a learner becomes slow within this time after it became the first, the node's own reads are
/// the likely cause, and would slow any learner that serves them.
const QUICK_CHANGE_INTERVAL: Duration = Duration::from_secs(15);

/// For how long a difference that the node's own reads seem to cause is ignored.
const OWN_LOAD_MEMORY: Duration = Duration::from_secs(600);

/// The upper limit of [`Ranking::hedge_delay`].
const HEDGE_DELAY_MAX: Duration = Duration::from_secs(2);

/// One learner's result in a comparison.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// The learner that was asked.
    pub learner: Candidate,
    /// How long its response took, or `None` if it has declined, failed or been too slow.
    pub took: Option<Duration>,
}

/// How a learner has fared against the first learner in the recent comparisons.
#[derive(Debug, Clone, Copy, Default)]
struct Record {
    /// How often it was clearly faster since it was last clearly slower.
    wins: u8,
    ties_in_a_row: u8,
    losses_in_a_row: u8,
}

/// What a client node has measured about one kind of read, linearizable or stale.
///
/// The host sorts the learners of each read with [`sort`](Self::sort), and reports the read with
/// [`on_served`](Self::on_served). When that returns `true`, the host makes a comparison, and
/// reports it with [`on_compared`](Self::on_compared).
///
/// A learner in the node's own process always comes first, because a read at any other learner
/// needs a round trip more.
#[derive(Debug, Default)]
pub struct Ranking {
    /// The learner that has last taken over the first place. Until one does, the order by id
    /// spreads the client nodes over the learners.
    chosen: Option<LearnerId>,
    /// When `chosen` took over, and how long its read took then, without this node's load.
    takeover: Option<(Instant, Duration)>,
    /// The records of the learners in the last comparison, except for the first learner.
    records: BTreeMap<LearnerId, Record>,
    /// A difference between learners that is ignored until the given time, because it has followed
    /// this node's reads from one learner to the next.
    own_load: Option<(Duration, Instant)>,
    /// The moving average of the time of a short read.
    typical_time: Option<Duration>,
    /// When the last comparison ended.
    compared_at: Option<Instant>,
    /// Whether the host has been told to compare, and has not finished yet.
    is_comparing: bool,
}

impl Ranking {
    /// How long a comparison waits for its first response.
    pub const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

    /// Returns how long a comparison lasts at most, if its first response took `fastest`. Any
    /// learner that needs longer is clearly slower.
    #[must_use]
    pub fn comparison_duration(fastest: Duration) -> Duration {
        fastest * 2 + HEDGE
    }

    /// Sorts `learners`, which are [`in_order`](super::in_order), by the measured times.
    pub fn sort(&self, learners: &mut [Candidate]) {
        if self.compared_at.is_none() || planted(Bug::AskLearnerById) {
            return;
        }
        learners.sort_by_key(|learner| {
            let is_chosen = self.chosen == Some(learner.id());
            (!learner.is_link_up(), !learner.is_local(), !is_chosen, self.is_slow(learner.id()))
        });
    }

    /// Returns whether `learner` has repeatedly been clearly slower than the first learner.
    #[must_use]
    pub fn is_slow(&self, learner: LearnerId) -> bool {
        self.records.get(&learner).is_some_and(|it| it.losses_in_a_row >= LOSSES_TO_BE_SLOW)
    }

    /// Returns how long a read waits for a learner before it also asks the next one: twice the
    /// typical time of a read. It is at least [`HEDGE`], because a shorter stall usually affects
    /// all learners, and second attempts would only add to the load.
    #[must_use]
    pub fn hedge_delay(&self) -> Duration {
        let typical = self.typical_time.filter(|_| !planted(Bug::HedgeAfterFixedTime));
        typical.map_or(HEDGE, |time| (time * 2).clamp(HEDGE, HEDGE_DELAY_MAX))
    }

    /// Records a read that `took` this long in all, and was served over `route`. `is_local` says
    /// whether its learner runs in this process. Returns whether the host must begin a comparison.
    #[must_use]
    pub fn on_served(
        &mut self,
        now: Instant,
        route: Route,
        is_local: bool,
        took: Duration,
    ) -> bool {
        // The other routes also carry long responses and long polls, whose times say little about
        // the learner. For those, a comparison has to measure the typical time.
        if route == Route::Link {
            self.add_time(took);
            if is_local {
                return false;
            }
        }
        if took <= GAIN_MIN {
            return false;
        }
        let is_urgent = route == Route::Http && took >= self.hedge_delay();
        let period = if is_urgent { URGENT_COMPARISON_PERIOD } else { COMPARISON_PERIOD };
        self.begin_comparison_after(now, period)
    }

    /// Returns whether the host must begin a comparison. Call this regularly while the node depends
    /// on a learner in another process without reading from it, as watches do.
    #[must_use]
    pub fn poll_comparison_due(&mut self, now: Instant) -> bool {
        self.begin_comparison_after(now, COMPARISON_PERIOD)
    }

    /// Records a comparison. `timings` has the reachable learners in the order of
    /// [`sort`](Self::sort). Returns when to compare again, if another learner may be faster.
    #[must_use]
    pub fn on_compared(&mut self, now: Instant, timings: &[Timing]) -> Option<Instant> {
        self.compared_at = Some(now);
        self.is_comparing = false;
        let (first, others) = timings.split_first()?;
        self.add_time(timings.iter().filter_map(|timing| timing.took).min()?);
        self.own_load.take_if(|(_, until)| *until <= now);
        let records = others.iter().map(|other| (other.learner.id(), self.judge(first, other)));
        self.records = records.collect();

        let wins_needed = if planted(Bug::ChangeLearnerAtOnce) { 1 } else { WINS_TO_TAKE_OVER };
        let has_won = |other: &&Timing| {
            self.records.get(&other.learner.id()).is_some_and(|it| it.wins >= wins_needed)
        };
        if let Some(winner) = others.iter().filter(has_won).min_by_key(|other| other.took) {
            self.take_over(now, first, winner);
        }
        self.is_comparing = self.records.values().any(|record| record.wins > 0);
        self.is_comparing.then(|| now + CONFIRMATION_PAUSE)
    }

    fn begin_comparison_after(&mut self, now: Instant, period: Duration) -> bool {
        let is_due =
            !self.is_comparing && self.compared_at.is_none_or(|at| now.since(at) >= period);
        self.is_comparing |= is_due;
        is_due
    }

    /// Adds a sample to `typical_time`. The sample is capped, so that one read during an outage
    /// does not delay the second attempts of later reads by much.
    fn add_time(&mut self, took: Duration) {
        let took = took.min(self.hedge_delay() * 2);
        self.typical_time = Some(self.typical_time.map_or(took, |time| (time * 3 + took) / 4));
    }

    /// Returns the record of the learner `other`, including its result against `first`.
    fn judge(&self, first: &Timing, other: &Timing) -> Record {
        let before = self.records.get(&other.learner.id()).copied().unwrap_or_default();
        if self.is_clearly_faster(first, other) {
            let losses_in_a_row = before.losses_in_a_row.saturating_add(1);
            Record { losses_in_a_row, ..Record::default() }
        } else if self.is_clearly_faster(other, first) && !first.learner.is_local() {
            Record { wins: before.wins + 1, ..Record::default() }
        } else if before.ties_in_a_row + 1 < TIES_TO_FORGET_WINS {
            Record { ties_in_a_row: before.ties_in_a_row + 1, losses_in_a_row: 0, ..before }
        } else {
            Record::default()
        }
    }

    fn is_clearly_faster(&self, one: &Timing, other: &Timing) -> bool {
        let gain_min = GAIN_MIN + self.own_load.map_or(Duration::ZERO, |(ignored, _)| ignored);
        one.took.is_some_and(|one| other.took.is_none_or(|other| other > one * 6 / 5 + gain_min))
    }

    /// Makes `winner` the first learner in place of `first`.
    fn take_over(&mut self, now: Instant, first: &Timing, winner: &Timing) {
        if let Some((at, unloaded)) = self.takeover
            && now.since(at) < QUICK_CHANGE_INTERVAL
            && let Some(loaded) = first.took
            && !planted(Bug::FleeOwnLoad)
        {
            self.own_load = Some((loaded.saturating_sub(unloaded) * 2, now + OWN_LOAD_MEMORY));
        }
        self.chosen = Some(winner.learner.id());
        self.takeover = winner.took.map(|took| (now, took));
        let slow = Record { losses_in_a_row: LOSSES_TO_BE_SLOW, ..Record::default() };
        self.records = BTreeMap::from([(first.learner.id(), slow)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;

    const NOW: Instant = Instant::from_nanos(0);

    #[test]
    fn the_fastest_learner_takes_over_after_repeated_wins() {
        let mut ranking = Ranking::default();
        for _ in 1..WINS_TO_TAKE_OVER {
            assert!(compare(&mut ranking, [Some(280), Some(140), Some(5)]).is_some());
            assert_eq!(order(&ranking, None), [1, 2, 3]);
        }
        assert_eq!(compare(&mut ranking, [Some(280), Some(140), Some(5)]), None);
        assert_eq!(order(&ranking, None), [3, 2, 1]);
    }

    #[test]
    fn a_small_gain_changes_nothing() {
        for times in [[Some(3), Some(1), Some(1)], [Some(120), Some(100), Some(100)]] {
            let mut ranking = Ranking::default();
            assert!((0..20).all(|_| compare(&mut ranking, times).is_none()));
            assert_eq!(order(&ranking, None), [1, 2, 3]);
        }
    }

    #[test]
    fn a_loss_or_several_ties_cancel_the_wins() {
        let (win, tie, loss) = ([None, Some(1), None], [Some(1); 3], [Some(1), None, None]);
        for setback in [&[loss][..], &[tie; 3]] {
            let mut ranking = Ranking::default();
            for times in [&[win; 7], setback, &[win; 7]].concat() {
                compare(&mut ranking, times);
            }
            assert_eq!(order(&ranking, None).first(), Some(&1));
        }
    }

    #[test]
    fn a_near_learner_wins_back_after_each_stall() {
        let mut ranking = Ranking::default();
        for _ in 0..3 {
            for (near, first) in [(None, 2), (Some(5), 1)] {
                for _ in 0..WINS_TO_TAKE_OVER {
                    compare(&mut ranking, [near, Some(140), None]);
                }
                assert_eq!(order(&ranking, None).first(), Some(&first));
            }
        }
    }

    #[test]
    fn the_local_learner_stays_first() {
        let mut ranking = Ranking::default();
        let timings = [(1, true, 50), (2, false, 1)].map(|(id, is_local, took)| Timing {
            learner: Candidate::new(learner(id), true, is_local),
            took: Some(ms(took)),
        });
        assert!((0..20).all(|_| ranking.on_compared(NOW, &timings).is_none()));
        (0..20).for_each(|_| _ = compare(&mut ranking, [Some(50), Some(50), Some(1)]));
        assert_eq!(order(&ranking, Some(1)), [1, 3, 2]);
    }

    #[test]
    fn only_slow_reads_at_another_process_cause_comparisons() {
        let mut ranking = Ranking::default();
        assert!(!ranking.on_served(NOW, Route::Link, false, ms(1)));
        assert!(!ranking.on_served(NOW, Route::Link, true, ms(100)));
        assert!(ranking.on_served(NOW, Route::Link, false, ms(100)));
        assert!(!ranking.poll_comparison_due(NOW), "one is running");
        compare(&mut ranking, [Some(100); 3]);
        assert!(!ranking.on_served(NOW + ms(4999), Route::Link, false, ms(100)));
        assert!(ranking.on_served(NOW + ms(1000), Route::Http, false, ms(300)));
    }

    #[test]
    fn the_hedge_delay_follows_short_reads_within_its_limits() {
        let mut ranking = Ranking::default();
        let mut delay_after = |route, took, reads| {
            (0..reads).for_each(|_| _ = ranking.on_served(NOW, route, true, ms(took)));
            ranking.hedge_delay()
        };
        assert_eq!(delay_after(Route::Link, 300, 1), ms(600));
        assert_eq!(delay_after(Route::Http, 60_000, 50), ms(600));
        assert_eq!(delay_after(Route::Link, 4000, 50), HEDGE_DELAY_MAX);
        assert_eq!(delay_after(Route::Link, 0, 100), HEDGE);
        assert_eq!(delay_after(Route::Link, 4000, 1), HEDGE);
    }

    /// Reports a comparison in which the learners 1 to 3 took these milliseconds.
    fn compare(ranking: &mut Ranking, times: [Option<u64>; 3]) -> Option<Instant> {
        let timing = |id: u64| Timing {
            learner: Candidate::new(learner(id), true, false),
            took: times[usize::try_from(id).unwrap() - 1].map(ms),
        };
        let timings: Vec<_> = order(ranking, None).into_iter().map(timing).collect();
        ranking.on_compared(NOW, &timings)
    }

    fn order(ranking: &Ranking, local: Option<u64>) -> [u64; 3] {
        let mut learners = [1, 2, 3].map(|id| Candidate::new(learner(id), true, local == Some(id)));
        ranking.sort(&mut learners);
        learners.map(|it| it.id().node().get().into())
    }

    fn learner(id: u64) -> LearnerId {
        LearnerId(NodeId::new(id).unwrap())
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }
}
