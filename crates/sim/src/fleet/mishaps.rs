//! The ordinary mistakes of an operator. None may begin a second cluster or cost a voter.

use std::time::Duration;

use paxosd_core::paxos::machines::{Intent, MemberCall};
use paxosd_core::types::machines::Machine;
use rand::RngExt;

use super::launch::Flags;
use super::{Computer, Fleet, address, line};

/// Enough for a lone machine to form a cluster and to write, or for an edit to apply.
const A_WHILE: Duration = Duration::from_secs(3);

impl Fleet {
    /// Draws one mistake, and mends it. `first_file` has the machines that formed the cluster.
    pub(super) fn mishap(&mut self, first_file: &[Machine]) {
        let (size, any) = (self.expected.len(), self.any_machine());
        match self.rng.random_range(0..9) {
            0 if size < 5 => self.interrupt_join(),
            1 if size > 2 => {
                let keeps_table = self.rng.random_bool(0.3);
                self.wipe_and_start_alone(any, keeps_table);
            }
            2 if size > 1 => self.start_at_another_address(any),
            3 if size > 1 => self.roll_files_back(any),
            4 if size < 5 => self.add_during_a_move(any),
            5 if size > 2 => self.restart_with_old_list(any, first_file),
            6 if size > 1 => self.restart_with_shifted_names(),
            7 => self.restart_all(|own, all| {
                Flags::new(own, &[all, &[line(99, own.nodes, address(99))]].concat())
            }),
            _ => self.restart_all(|own, _| alone(own)),
        }
    }

    /// A new machine is killed while it joins, and comes back without its list and its state.
    pub(super) fn interrupt_join(&mut self) {
        let own = self.announce(false, None).machine;
        self.give_empty_disks(&own);
        let right = || Flags::new(&own, &[&self.expected[..], std::slice::from_ref(&own)].concat());
        let first = Flags { intent: Intent::JoinByCall, is_interrupted: true, ..right() };
        let right = right();
        self.launch(own.number, &first).expect("a new machine asks its peers");
        if self.launch(own.number, &alone(&own)).is_ok() {
            self.keep_writing_at(own.number, A_WHILE);
        }
        self.launch(own.number, &right).expect("an interrupted join goes on");
        self.expected.push(own);
    }

    /// A machine loses its data, and starts with the flags of a cluster of one.
    pub(super) fn wipe_and_start_alone(&mut self, number: u64, keeps_table: bool) {
        let Computer { own, member_table, .. } = self.computer(number);
        let (own, member_table) = (own.clone(), member_table.take().filter(|_| keeps_table));
        self.give_empty_disks(&own);
        let (now, cut) = (self.now, self.rng.millis(0..=1500));
        let computer = self.computer(number);
        (computer.member_table, computer.cut_until) = (member_table, now + cut);
        computer.knows_no_better = !keeps_table;
        if self.launch(number, &alone(&own)).is_ok() {
            self.keep_writing_at(number, cut + A_WHILE);
        }
        self.wipe(number);
    }

    /// The directory of a member gets the flags of another.
    pub(super) fn start_at_another_address(&mut self, number: u64) {
        let (own, all) = (self.computer(number).own.clone(), self.expected.clone());
        let other = all.iter().find(|it| it.number != number).expect("there are several");
        if self.launch(number, &Flags::new(other, &all)).is_ok() {
            self.pass(A_WHILE);
            self.write();
        }
        self.restart(number, &Flags::new(&own, &all));
    }

    /// A new machine has taken the address of `number`. Then the others get the file from before.
    pub(super) fn roll_files_back(&mut self, number: u64) {
        let (old, freed) = (self.expected.clone(), self.computer(number).own.address.clone());
        self.remove(number);
        self.computers.remove(&number);
        let others = self.expected.clone();
        let entry = self.announce_at(freed, false, None);
        self.join(&entry);
        self.expected.push(entry.machine);
        self.check();
        let (before, right) = (self.read(), self.expected.clone());
        for machine in &others {
            self.computer(machine.number).set_file(&right);
            self.computer(machine.number).set_file(&old);
        }
        self.pass(A_WHILE / 2);
        assert!(self.read().machines == before.machines, "no voter leaves by a part of an edit");
        for machine in &others {
            let computer = self.computer(machine.number);
            let has_reason =
                computer.member_table.as_ref().is_some_and(|it| it.void_line().is_some());
            assert!(has_reason, "a machine says why its file does not count");
            computer.set_file(&right);
        }
    }

    /// A call gives a machine another address. Before it moves there, a new one joins.
    pub(super) fn add_during_a_move(&mut self, number: u64) {
        let (id, there) = (self.id_of(number), address(100 + self.last_number));
        self.call(&MemberCall::Update(id, there.clone())).expect("a member can move");
        let entry = self.announce(false, None);
        self.join(&entry);
        self.until("a new machine reaches one that is about to move", |fleet| {
            fleet.computer(entry.machine.number).links.values().find(|to| **to == number).copied()
        });
        self.expected.push(entry.machine);
        self.write();
        self.carry_to(number, &there);
    }

    /// A tool names the machines by their order, which has changed.
    pub(super) fn restart_with_shifted_names(&mut self) {
        self.restart_all(|own, all| {
            let names = all.iter().cycle().skip(1).map(|it| it.name.clone());
            let shifted: Vec<_> =
                all.iter().zip(names).map(|(it, name)| Machine { name, ..it.clone() }).collect();
            Flags::new(shifted.iter().find(|it| it.number == own.number).unwrap_or(own), &shifted)
        });
    }

    /// Restarts each machine with the `flags` for it and for all, which must change nothing.
    pub(super) fn restart_all(&mut self, flags: impl Fn(&Machine, &[Machine]) -> Flags) {
        let (before, all) = (self.read(), self.expected.clone());
        for own in &all {
            self.restart(own.number, &flags(own, &all));
            let pause = self.rng.millis(0..=300);
            self.pass(pause);
        }
        self.pass(A_WHILE / 2);
        assert!(self.read().machines == before.machines, "such a list changes no member");
    }

    fn restart_with_old_list(&mut self, number: u64, old: &[Machine]) {
        let (own, before) = (self.computer(number).own.clone(), self.read());
        let mut listed = old.to_vec();
        listed.retain(|it| it.number != number);
        listed.push(own.clone());
        self.restart(number, &Flags::new(&own, &listed));
        self.pass(A_WHILE / 2);
        self.write();
        assert!(self.read().machines == before.machines, "one machine's list changes nothing");
        self.restart(number, &Flags::new(&own, &self.expected));
    }

    fn restart(&mut self, number: u64, flags: &Flags) {
        assert!(self.launch(number, flags).is_ok(), "a member with data starts with any list");
    }

    pub(super) fn give_empty_disks(&mut self, own: &Machine) {
        self.computers.insert(own.number, Computer::new(own.clone(), Vec::new(), &mut self.rng));
    }

    pub(super) fn keep_writing_at(&mut self, number: u64, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.submit_at(number);
            self.pass(Duration::from_millis(100));
        }
    }
}

/// The flags of a cluster of one.
pub(super) fn alone(own: &Machine) -> Flags {
    Flags::new(own, std::slice::from_ref(own))
}
