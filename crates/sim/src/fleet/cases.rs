//! Directed cases with a fleet.

use std::time::Duration;

use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_core::paxos::proposer::Calling;
use paxosd_core::types::machines::{Machine, MemberId};

use super::{Fleet, address};

const SECOND: Duration = Duration::from_secs(1);

/// The other learners are a majority without the new one, whose disk hangs.
pub(crate) fn a_machine_that_is_behind_gets_no_vote_and_blocks_nothing() {
    for is_learner in [true, false] {
        let mut fleet = Fleet::new(1, 3);
        let entry = fleet.announce(is_learner, None);
        fleet.join(&entry);
        let learner = entry.machine.learner().node();
        fleet.until("the machine starts", |fleet| {
            fleet.computer(4).nodes.get_mut(&learner).map(|it| it.is_stalled = true)
        });
        fleet.pass(2 * SECOND);
        assert!(
            fleet.call(MemberCall::Promote(entry.id)).is_err(),
            "a machine that is behind gets no vote"
        );
        let began = fleet.now;
        fleet.announce(true, None);
        assert!(fleet.now.since(began) < 2 * SECOND, "a promotion blocks no other change");
        assert!(!entry.machine.votes_in(&fleet.read()), "a machine that is behind gets no vote");
    }
}

/// The leader stands still while the others change the table, and is then asked first.
pub(crate) fn a_deposed_leader_answers_no_call() {
    let mut fleet = Fleet::new(1, 3);
    let leader = leader(&mut fleet);
    fleet
        .call(MemberCall::Update(MemberId(leader.client().get().into()), address(9)))
        .expect("it can move");
    let stall = |fleet: &mut Fleet, is_stalled| {
        fleet.computer(leader.number).nodes.values_mut().for_each(|it| it.is_stalled = is_stalled);
    };
    stall(&mut fleet, true);
    fleet.announce(true, None);
    stall(&mut fleet, false);
    let (now, mut calling) = (fleet.now, Calling::new(MemberCall::Read, fleet.now + SECOND));
    let proposer = fleet.computer(leader.number).proposer().expect("it runs");
    for _ in 0..3 {
        assert!(
            proposer.poll_call(now, &mut calling).is_pending(),
            "a response has all earlier changes"
        );
    }
}

/// Only the leader's file has another port for a machine.
pub(crate) fn the_first_table_needs_most_files() {
    let mut fleet = Fleet::new(1, 3);
    let leader = leader(&mut fleet);
    for line in &mut fleet.computer(leader.number).file {
        line.caller_port = Some(1);
    }
    let call = MemberCall::Update(MemberId(leader.client().get().into()), address(9));
    let mut calling = Calling::new(call, fleet.now + 2 * SECOND);
    let result = fleet.until("a call ends", |fleet| fleet.poll(&mut calling));
    assert!(result == Err(CallRefusal::FilesDiffer), "one machine's file makes no table");
}

/// Two clusters have the same name and the same key.
pub(crate) fn the_table_of_another_cluster_is_ignored() {
    let (mut ours, mut theirs) = (Fleet::new(1, 1), Fleet::new(2, 1));
    ours.announce(true, None);
    theirs.add(None);
    let before = ours.computer(1).roster.clone();
    ours.computer(1).on_epoch(&theirs.read());
    assert!(ours.computer(1).roster == before, "a table comes from the own cluster");
}

/// Machine 3 is down for so many replacements that another one gets its ids.
pub(crate) fn a_removed_machine_stays_out_when_its_ids_are_used_again() {
    let mut fleet = Fleet::new(1, 3);
    fleet.crash(3, None);
    for number in 3..=6 {
        fleet.add(Some(number));
        fleet.check();
    }
    assert_eq!(fleet.computer(3).own.client(), fleet.computer(7).own.client());
    fleet.computer(3).starts_at = Some(fleet.now);
    fleet.pass(SECOND);
    assert!(fleet.computer(3).links.values().all(|to| *to == 3), "a removed machine gets no link");
}

/// Both other machines are replaced while machine 3 is down.
pub(crate) fn a_machine_that_slept_finds_a_cluster_of_strangers() {
    let mut fleet = Fleet::new(1, 3);
    fleet.crash(3, None);
    for number in [1, 2] {
        fleet.add(Some(number));
        fleet.check();
        fleet.computers.remove(&number);
    }
    fleet.computer(3).starts_at = Some(fleet.now);
    fleet.check();
}

fn leader(fleet: &mut Fleet) -> Machine {
    let now = fleet.now;
    let leader = fleet
        .computers
        .values_mut()
        .find_map(|it| it.proposer()?.status(now).is_leader.then(|| it.own.clone()));
    leader.expect("the cluster works")
}
