//! Directed cases with a fleet.

use std::time::Duration;

use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_core::paxos::proposer::Calling;
use paxosd_core::types::machines::{Machine, MemberId};

use super::mishaps::alone;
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
            fleet.call(&MemberCall::Promote(entry.id)).is_err(),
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
    let leader = leader(&fleet);
    fleet
        .call(&MemberCall::Update(MemberId(leader.client().get().into()), address(9)))
        .expect("it can move");
    let stall = |fleet: &mut Fleet, is_stalled| {
        fleet.computer(leader.number).nodes.values_mut().for_each(|it| it.is_stalled = is_stalled);
    };
    stall(&mut fleet, true);
    fleet.announce(true, None);
    stall(&mut fleet, false);
    let (now, mut calling) = (fleet.now, Calling::new(MemberCall::Read, fleet.now + SECOND));
    let proposer = &mut fleet.computer(leader.number).proposer_host().expect("it runs").proposer;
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
    let leader = leader(&fleet);
    for line in &mut fleet.computer(leader.number).file {
        line.caller_port = Some(1);
    }
    let call = MemberCall::Update(MemberId(leader.client().get().into()), address(9));
    let process = fleet.process(leader.number).expect("it runs");
    let result = fleet.call_at(process, call, |_| {}).result;
    assert!(result == Err(CallRefusal::FilesDiffer), "one machine's file makes no table");
}

/// Two clusters have the same name and the same key.
pub(crate) fn the_table_of_another_cluster_is_ignored() {
    let (mut ours, mut theirs) = (Fleet::new(1, 1), Fleet::new(2, 1));
    ours.announce(true, None);
    theirs.add(None);
    let before = ours.computer(1).member_table.clone();
    ours.computer(1).on_epoch(&theirs.read());
    assert!(ours.computer(1).member_table == before, "a table comes from the own cluster");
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
    }
    fleet.computers.retain(|number, _| *number > 2);
    fleet.computer(3).starts_at = Some(fleet.now);
    fleet.check();
}

/// Each list has only the machine itself.
pub(crate) fn members_start_with_a_list_that_is_too_short() {
    with_table(|fleet| fleet.restart_all(|own, _| alone(own)));
}

pub(crate) fn an_interrupted_join_forms_no_cluster() {
    with_table(Fleet::interrupt_join);
}

pub(crate) fn a_directory_does_not_start_as_another_member() {
    with_table(|fleet| fleet.start_at_another_address(2));
}

pub(crate) fn a_second_cluster_ends_when_the_first_reaches_it() {
    with_table(|fleet| fleet.wipe_and_start_alone(1, false));
}

pub(crate) fn an_old_file_evicts_nobody() {
    with_table(|fleet| fleet.roll_files_back(2));
}

pub(crate) fn shifted_names_move_nobody() {
    with_table(Fleet::restart_with_shifted_names);
}

pub(crate) fn a_machine_joins_during_a_move() {
    with_table(|fleet| fleet.add_during_a_move(1));
}

/// Lets `mishap` happen to three machines, of which a call has added the last.
fn with_table(mishap: impl FnOnce(&mut Fleet)) {
    let mut fleet = Fleet::new(1, 2);
    fleet.add(None);
    fleet.check();
    mishap(&mut fleet);
    fleet.check();
}

fn leader(fleet: &Fleet) -> Machine {
    let leader = fleet.computers.values().find(|it| it.leads(fleet.now));
    leader.expect("the cluster works").own.clone()
}
