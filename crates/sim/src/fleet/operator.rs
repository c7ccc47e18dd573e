//! The operator of a fleet: changes its machines in every way, and checks the table after each.

use std::time::Duration;

use paxosd_core::paxos::machines::{
    CallRefusal, LocalMemberTable, MemberCall, NewMachine, gets_key,
};
use paxosd_core::types::Epoch;
use paxosd_core::types::machines::{Entry, Machine, MemberId, PeerAddress, SealedTable};
use rand::RngExt;
use rand::seq::IndexedRandom as _;

use super::{Computer, Fleet, address};
use crate::host::Host;

/// Changes of one seed, after the first call.
const CHANGES: u64 = 4;

/// Panics if a rule breaks.
pub(crate) fn run(seed: u64) {
    let mut fleet = Fleet::new(seed, 1 + seed % 3);
    let first_file = fleet.expected.clone();
    if fleet.expected.len() > 2 && seed.is_multiple_of(2) {
        fleet.faults_until = fleet.now + fleet.rng.millis(0..=2000);
        fleet.edit_out_the_leader();
    }
    for turn in 0..=CHANGES {
        fleet.faults_until = fleet.now + fleet.rng.millis(0..=2000);
        let (size, any) = (fleet.expected.len(), fleet.any_machine());
        // Only a call makes the first table.
        match fleet.rng.random_range(0..if turn == 0 { 4 } else { 12 }) {
            0 if size < 5 => fleet.add(None),
            1 if size > 1 => fleet.remove(any),
            2 => fleet.update(any),
            4 if size > 2 => fleet.give_wrong_file(any, &first_file),
            5 if size < 5 => fleet.edit(None, true),
            6 => fleet.edit(Some(any), size < 3),
            7 if size > 2 => fleet.wipe(any),
            9 if size > 1 => fleet.revert_files(),
            10 if size > 1 => fleet.cancel_replacement(any),
            11 => fleet.move_leader(any),
            _ => fleet.add(Some(any)),
        }
        fleet.check();
        if turn == seed % (CHANGES + 1) {
            fleet.faults_until = fleet.now + fleet.rng.millis(0..=2000);
            fleet.mishap(&first_file);
            fleet.check();
        }
    }
}

impl Fleet {
    /// Adds a machine, and starts it.
    pub(super) fn add(&mut self, replaces: Option<u64>) {
        let is_learner = replaces.is_none() && self.rng.random();
        let entry = self.announce(is_learner, replaces);
        self.write();
        let is_dialled = |it: &Computer| it.machines().contains(&entry.machine);
        assert!(!self.computers.values().any(is_dialled), "nobody dials a machine before it joins");
        assert!(gets_key(&entry), "a new machine gets the key");
        self.join(&entry);
        if is_learner {
            self.until("a learner that runs can be promoted", |fleet| {
                let result = fleet.call(&MemberCall::Promote(entry.id));
                (result != Err(CallRefusal::Behind)).then_some(())
            });
        }
        self.expected.retain(|it| Some(it.number) != replaces);
        self.expected.push(entry.machine);
    }

    /// Makes the entry of a new machine.
    pub(super) fn announce(&mut self, is_learner: bool, replaces: Option<u64>) -> Entry {
        self.announce_at(self.free_address(), is_learner, replaces)
    }

    pub(super) fn announce_at(
        &mut self,
        address: PeerAddress,
        is_learner: bool,
        replaces: Option<u64>,
    ) -> Entry {
        let id = MemberId::from_random(self.rng.random());
        let new = NewMachine { id, address, is_learner, replaces, number_min: 0 };
        let epoch = self.call(&MemberCall::Add(new)).expect("a machine can be added");
        let entry = table(&epoch).member(id).expect("the response has the new machine").clone();
        assert!(entry.machine.number > self.last_number, "no call uses a number again");
        self.last_number = entry.machine.number;
        entry
    }

    /// Starts the machine of `entry` with empty disks.
    pub(super) fn join(&mut self, entry: &Entry) {
        let epoch = self.call(&MemberCall::Start(entry.id, None)).expect("a member can join");
        assert!(
            !table(&epoch).member(entry.id).is_some_and(gets_key),
            "a machine gets the key only once"
        );
        let file = table(&epoch).entries.iter().map(|it| it.machine.clone()).collect();
        let mut computer = Computer::new(entry.machine.clone(), file, &mut self.rng);
        computer.on_epoch(&epoch);
        self.computers.insert(entry.machine.number, computer);
    }

    /// Removes a machine, and mostly wipes it at once.
    pub(super) fn remove(&mut self, number: u64) {
        let id = self.id_of(number);
        self.call(&MemberCall::Remove(id)).expect("a member can be removed");
        self.expected.retain(|it| it.number != number);
        if self.rng.random_bool(0.7) {
            self.computers.remove(&number);
            let other = self.any_machine();
            self.crash(other, Some(self.now));
        }
        // A repeated removal succeeds only if its own first attempt may have been the cause.
        match self.call(&MemberCall::Remove(id)) {
            Ok(epoch) => assert!(table(&epoch).member(id).is_none(), "a removal lasts"),
            Err(refusal) => assert_eq!(refusal, CallRefusal::NotFound),
        }
    }

    /// Gives a machine another address, and moves it there only later.
    fn update(&mut self, number: u64) {
        let (id, address) = (self.id_of(number), self.free_address());
        self.call(&MemberCall::Update(id, address.clone())).expect("a member can move");
        self.pass(Duration::from_millis(200));
        self.write();
        self.carry_to(number, &address);
    }

    /// Restarts a machine at `address`.
    pub(super) fn carry_to(&mut self, number: u64, address: &PeerAddress) {
        self.crash(number, Some(self.now));
        self.computer(number).own.address = address.clone();
        for machine in self.expected.iter_mut().filter(|it| it.number == number) {
            machine.address = address.clone();
        }
    }

    /// A machine loses its disk, and joins again.
    pub(super) fn wipe(&mut self, number: u64) {
        self.computers.remove(&number);
        let epoch = self.read();
        self.join(table(&epoch).numbered(number).expect("it is a member"));
    }

    /// One machine gets an old file for a while, and another address for itself.
    fn give_wrong_file(&mut self, number: u64, old: &[Machine]) {
        let (mut wrong, right) = (old.to_vec(), self.expected.clone());
        wrong.retain(|it| it.number != number);
        wrong.push(Machine { address: address(99), ..self.computer(number).own.clone() });
        let before = self.read();
        self.computer(number).set_file(&wrong);
        self.pass(Duration::from_secs(1));
        self.computer(number).set_file(&right);
        assert!(self.read().machines == before.machines, "one machine's file changes nothing");
    }

    /// Waits until exactly the expected machines vote and know each other, and writes.
    pub(super) fn check(&mut self) {
        self.until("the table has what the operator has asked for", |fleet| {
            fleet.expected.iter().all(|it| fleet.is_settled(it)).then_some(())
        });
        for Machine { number, .. } in self.expected.clone() {
            let computer = self.computer(number);
            computer.set_file(&computer.file.clone());
            assert!(
                computer.member_table.iter().all(|it| it.edit().is_empty()),
                "a file that lags is no edit"
            );
        }
        self.write();
        self.until("members serve, and a removed machine lets its callers go", |fleet| {
            fleet.computers.values().all(|it| fleet.knows_its_place(it)).then_some(())
        });
        // One removed machine runs on.
        let is_out = |number: &u64| self.expected.iter().all(|it| it.number != *number);
        let oldest = self.computers.keys().copied().find(is_out);
        self.computers.retain(|number, _| !is_out(number) || Some(*number) == oldest);
    }

    /// Only a member can tell a removed machine, and it may know none.
    fn knows_its_place(&self, computer: &Computer) -> bool {
        let is_member =
            |it: &Computer| self.expected.iter().any(|line| line.number == it.own.number);
        let mut reached = computer.listed.iter().filter_map(|it| self.dial(computer, &it.address));
        match computer.life.refusal() {
            None => is_member(computer) || !reached.any(is_member),
            Some(_) => !is_member(computer),
        }
    }

    fn is_settled(&self, machine: &Machine) -> bool {
        let Some(computer) = self.computers.get(&machine.number) else { return false };
        let acceptor = self.host(machine.number, machine.acceptor().node());
        let votes = |epoch: &Epoch| {
            epoch.acceptors.len() == self.expected.len()
                && table(epoch).entries.iter().all(|it| it.former.is_none())
                && matches!(acceptor, Some(Host::Acceptor(host)) if host.votes_in(epoch))
        };
        // A machine that has not heard of a removal yet takes the matching file for an edit.
        let awaits_removal = |member_table: &LocalMemberTable| {
            member_table.edit().iter().any(|(number, line)| {
                line.is_none() && self.expected.iter().all(|it| it.number != *number)
            })
        };
        let sleeps = computer.nodes.is_empty() && computer.starts_at.is_none();
        sleeps
            || computer.listed == self.expected
                && computer
                    .member_table
                    .as_ref()
                    .is_some_and(|it| votes(it.epoch()) && !awaits_removal(it))
    }

    pub(super) fn read(&mut self) -> Epoch {
        self.call(&MemberCall::Read).expect("the table can be read")
    }

    pub(super) fn any_machine(&mut self) -> u64 {
        self.expected.choose(&mut self.rng).expect("a cluster has machines").number
    }

    pub(super) fn id_of(&mut self, number: u64) -> MemberId {
        let Computer { member_table, own, .. } = self.computer(number);
        let entry = member_table.as_ref().and_then(|it| it.table().numbered(number));
        entry.map_or(MemberId(own.client().get().into()), |it| it.id)
    }

    pub(super) fn free_address(&self) -> PeerAddress {
        let is_free =
            |it: &PeerAddress| self.computers.values().all(|other| other.own.address != *it);
        (1..99).map(address).find(is_free).expect("there are few machines")
    }
}

pub(super) fn table(epoch: &Epoch) -> &SealedTable {
    epoch.machines.as_ref().expect("a call has made the table")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_check_waits_for_a_machine_that_has_not_heard_of_a_cancelled_replacement() {
        super::run(520_959_153_208);
    }
}
