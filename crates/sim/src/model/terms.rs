//! Directed cases for the term, by which clients of etcd know a stale member.

use std::time::Duration;

use paxosd_core::paxos::state_machine::{StateMachine, Term};
use paxosd_core::paxos::terms::KnownTerms;
use paxosd_core::types::{Epoch, EpochDigest};

use super::directed::ballot;
use super::ground;
use crate::costs::{Layout, node, put};
use crate::report::{LEARNERS, PROPOSERS};
use crate::world::World;

pub(super) fn a_stale_state_has_a_lower_term() {
    let mut world = World::calm(Layout::TenNodes);
    let mut known = KnownTerms::default();
    for _ in 0..3 {
        let stale = world.state_of(LEARNERS).clone();
        (0..3).for_each(|place| world.lose(node(PROPOSERS + place)));
        world.run_for(Duration::from_millis(100));
        world.bring_back_lost();
        put(&mut world, 1, 10);
        let fresh = world.state_of(LEARNERS);
        let (old, new) = (stale.term(), fresh.term());
        let is_before_put = new.number > old.number && new.revision == stale.store().revision();
        assert!(is_before_put, "a new leader writes in the old term");
        assert!(restarted(fresh).term() == new, "a restart lowers the term");

        let heard = KnownTerms::announced(&KnownTerms::announcement(new)).expect("it is one");
        known.hear(heard, false);
        let told = [&stale, fresh].map(|it| known.at(it.store().revision()));
        assert!(told == [old.number, new.number], "an answer has the term of another state");
        known.hear(heard, true);
        assert_eq!(known.at(new.revision), new.number);
    }
}

pub(super) fn each_restore_begins_with_a_higher_term() {
    const NOW_MS: u64 = 1_800_000_000_000;
    let Epoch { cluster, limits, .. } = ground::epoch();
    let lead = |log: &mut StateMachine, epoch: &Epoch, clock_ms| {
        let batch = Term::batch(ground::gateway(), epoch, clock_ms);
        log.deliver(log.slot().next(), ballot(5), batch).expect("it is readable");
        log.term().number
    };
    let mut backup = StateMachine::new(limits);
    assert_eq!(lead(&mut backup, &ground::epoch(), NOW_MS), 2);
    let epoch = Epoch::restored(cluster, limits, EpochDigest(1), (backup.slot(), ballot(1)));
    let [wrong, first, second] = [0, NOW_MS, NOW_MS + 60_000].map(|clock_ms| {
        let mut log = restarted(&backup);
        let begun = lead(&mut log, &epoch, clock_ms);
        assert_eq!(lead(&mut restarted(&log), &epoch, clock_ms + 9000), begun + 1);
        begun
    });
    assert!(wrong > 1000 && second == first + 60, "a restored cluster repeats its terms");
}

fn restarted(log: &StateMachine) -> StateMachine {
    StateMachine::from_snapshot(ground::epoch().limits, log.snapshot()).expect("it is readable")
}
