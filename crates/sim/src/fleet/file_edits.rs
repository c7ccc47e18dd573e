//! The operator's edits of the configuration files, also those that undo earlier ones, and the
//! directed cases for them.

use std::time::Duration;

use paxosd_core::paxos::coordinator::Request;
use paxosd_core::paxos::machines::MemberCall;
use paxosd_core::paxos::proposer::Members;
use paxosd_core::types::NodeId;
use paxosd_core::types::machines::Machine;
use rand::RngExt;

use super::operator::table;
use super::{Computer, Fleet, line};

/// Enough for an edit that most machines confirm to be applied.
const EDIT_TIME: Duration = Duration::from_millis(1500);

/// Longer than any machine waits to see whether another is only restarting.
const LONG_ABSENCE: Duration = Duration::from_secs(22);

impl Fleet {
    /// Brings all files up to date, and then edits them one by one. The edit deletes the machine
    /// `removed`, and `adds` a new one.
    pub(super) fn edit(&mut self, removed: Option<u64>, adds: bool) {
        let before = self.expected.clone();
        let nodes = *table(&self.read()).free.first().expect("some ids are free");
        let needs_operator = !adds && removed.is_some_and(|number| self.is_from_call(number));
        self.expected.retain(|machine| Some(machine.number) != removed);
        if adds {
            // Alone in its file, it would form a cluster. The daemon has a marker against that.
            let is_alone = before.len() == 1 && removed.is_some();
            let also_listed = if is_alone { &before[..] } else { &[] };
            self.start_machine_of_file(nodes, also_listed);
        }
        self.give_file(&before, &before);
        self.give_file(&before, &self.expected.clone());
        if let Some(number) = removed.filter(|_| needs_operator) {
            self.assert_stays(number, EDIT_TIME);
            self.apply_until_removed(number);
        }
    }

    /// All machines get the current file, and then the file from before the newest machine that a
    /// call has added. Later they get the current file again.
    pub(super) fn revert_files(&mut self) {
        let current = self.expected.clone();
        let mut numbers = current.iter().map(|machine| machine.number);
        let Some(newest) = numbers.rfind(|number| self.is_from_call(*number)) else { return };
        let old = without(&current, newest);
        self.give_file(&current, &current);
        self.give_file(&old, &old);
        self.assert_stays(newest, EDIT_TIME);
        self.give_file(&current, &current);
    }

    /// A call prepares a replacement for the machine `number`, and the files list it instead. Then
    /// the operator cancels the replacement, and the files get the old line back.
    pub(super) fn cancel_replacement(&mut self, number: u64) {
        let current = self.expected.clone();
        let entry = self.announce(false, Some(number));
        let others = without(&current, number);
        // The operator sees the replacement at each machine before it edits that machine's file.
        self.until("all machines learn of a new entry", |fleet| {
            let has_entry = |machine: &Machine| {
                let member_table = fleet.computers.get(&machine.number)?.member_table.as_ref();
                member_table?.table().member(entry.id).map(drop)
            };
            others.iter().try_for_each(has_entry)
        });
        self.give_file(&others, &[&others[..], std::slice::from_ref(&entry.machine)].concat());
        self.call(&MemberCall::Remove(entry.id)).expect("a waiting machine can be removed");
        self.assert_stays(number, EDIT_TIME);
        self.give_file(&others, &current);
    }

    /// In a cluster without a table, deletes the leader's machine from all files.
    pub(super) fn edit_out_the_leader(&mut self) {
        let leader = self.leading_process().number;
        let before = self.expected.clone();
        self.expected = without(&before, leader);
        self.give_file(&before, &self.expected.clone());
        if self.rng.random() {
            // The machines that stay are a majority, so this is allowed to find nothing to do.
            self.request(|_| Request::ApplyFile);
        }
        self.wait_for_expected_members("a leader that the files remove hands over");
        self.computers.remove(&leader);
    }

    /// Starts a new machine with these `nodes`. Its file has the expected machines, and those that
    /// are `also_listed`.
    fn start_machine_of_file(&mut self, nodes: [NodeId; 4], also_listed: &[Machine]) {
        self.last_number += 1;
        let new = line(self.last_number, nodes, self.free_address());
        self.expected.push(new.clone());
        let file = [&self.expected[..], also_listed].concat();
        self.computers.insert(self.last_number, Computer::new(new, file, &mut self.rng));
    }

    /// Gives `file` to the `machines`, one after the other.
    fn give_file(&mut self, machines: &[Machine], file: &[Machine]) {
        for machine in machines {
            self.computer(machine.number).set_file(file);
            let pause = self.rng.millis(0..=200);
            self.pass(pause);
        }
    }

    /// Checks that the machine `number` still votes after `time`.
    fn assert_stays(&mut self, number: u64, time: Duration) {
        self.pass(time);
        let epoch = self.read();
        assert!(
            table(&epoch).numbered(number).is_some_and(|entry| entry.machine.votes_in(&epoch)),
            "a file alone removes no running voter that a call has added"
        );
    }

    /// Runs `members apply`, as long as the operator sees the machine `number` in the table.
    fn apply_until_removed(&mut self, number: u64) {
        // The leader needs the reports of the machines that have the edit.
        self.pass(self.faults_until.since(self.now) + EDIT_TIME + EDIT_TIME);
        self.request(|_| Request::ApplyFile);
        assert!(table(&self.read()).numbered(number).is_none(), "`members apply` applies the edit");
    }

    fn wait_for_expected_members(&mut self, rule: &str) {
        let acceptors = self.expected.iter().map(Machine::acceptor).collect();
        self.until(rule, |fleet| {
            let is_changed = |machine: &Machine| {
                let computer = fleet.computers.get(&machine.number);
                let epoch = computer.and_then(Computer::proposer_epoch);
                epoch.is_some_and(|epoch| Members::of(epoch).acceptors == acceptors)
            };
            fleet.expected.iter().all(is_changed).then_some(())
        });
        self.write();
    }

    fn is_from_call(&mut self, number: u64) -> bool {
        self.id_of(number).is_from_call()
    }
}

fn without(file: &[Machine], number: u64) -> Vec<Machine> {
    file.iter().filter(|machine| machine.number != number).cloned().collect()
}

/// Returns a cluster of four machines with the current file. A call has added the fourth machine.
fn grown_fleet() -> Fleet {
    let mut fleet = Fleet::new(1, 3);
    fleet.add(None);
    fleet.check();
    let current = fleet.expected.clone();
    fleet.give_file(&current, &current);
    fleet
}

/// The first three machines get the file from before the fourth. That machine then stops, and the
/// others restart.
pub(crate) fn an_old_file_removes_no_added_machine_even_if_it_stops_later() {
    let mut fleet = grown_fleet();
    let old = without(&fleet.expected, 4);
    fleet.give_file(&old, &old);
    fleet.assert_stays(4, EDIT_TIME);
    fleet.crash(4, None);
    for number in 1..=3 {
        fleet.crash(number, Some(fleet.now));
    }
    fleet.assert_stays(4, LONG_ABSENCE);
}

/// Somebody adds a fifth machine to the old file, which lacks the fourth.
pub(crate) fn a_later_addition_releases_no_held_removal() {
    let mut fleet = grown_fleet();
    let nodes = *table(&fleet.read()).free.first().expect("some ids are free");
    fleet.expected.pop();
    let old = fleet.expected.clone();
    fleet.give_file(&old, &old);
    fleet.assert_stays(4, EDIT_TIME);
    fleet.start_machine_of_file(nodes, &[]);
    fleet.give_file(&old, &fleet.expected.clone());
    fleet.assert_stays(4, EDIT_TIME * 4);
}

/// The old file arrives while the fourth machine restarts.
pub(crate) fn an_old_file_removes_no_added_machine_that_restarts() {
    let mut fleet = grown_fleet();
    let old = without(&fleet.expected, 4);
    fleet.crash(4, Some(fleet.now + Duration::from_secs(3)));
    fleet.pass(Duration::from_millis(200));
    fleet.give_file(&old, &old);
    fleet.assert_stays(4, LONG_ABSENCE);
}

/// All machines stop, and the first three start with the old file.
pub(crate) fn a_file_at_a_start_removes_only_a_machine_that_was_down_before() {
    for was_down in [false, true] {
        let mut fleet = grown_fleet();
        let old = without(&fleet.expected, 4);
        fleet.crash(4, None);
        if was_down {
            fleet.pass(LONG_ABSENCE / 3);
        }
        for number in 1..=3 {
            fleet.crash(number, Some(fleet.now));
            fleet.computer(number).set_file(&old);
        }
        if was_down {
            fleet.expected = old;
            fleet.check();
        } else {
            fleet.assert_stays(4, LONG_ABSENCE + EDIT_TIME);
        }
    }
}

/// An edit replaces the fourth machine, and another edit deletes a stopped machine that a call has
/// added. Neither needs an operator.
pub(crate) fn a_file_replaces_an_added_machine_and_removes_a_stopped_one() {
    let mut fleet = grown_fleet();
    fleet.edit(Some(4), true);
    fleet.check();
    fleet.add(None);
    fleet.check();
    let current = fleet.expected.clone();
    fleet.give_file(&current, &current);
    let stopped = fleet.expected.pop().expect("there are machines");
    fleet.computers.remove(&stopped.number);
    fleet.pass(Duration::from_millis(200));
    fleet.give_file(&fleet.expected.clone(), &fleet.expected.clone());
    fleet.check();
}

/// The other machines' files delete the leader, which a call has added.
pub(crate) fn members_apply_removes_the_leader_for_the_other_files() {
    let mut fleet = grown_fleet();
    fleet.move_leader(4);
    fleet.expected.pop();
    let others = fleet.expected.clone();
    fleet.give_file(&others, &others);
    fleet.apply_until_removed(4);
    fleet.check();
}

pub(crate) fn a_leader_that_the_files_remove_hands_over() {
    Fleet::new(1, 3).edit_out_the_leader();
}
