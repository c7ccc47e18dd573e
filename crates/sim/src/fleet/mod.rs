//! Whole machines that come, move and go, while others crash or are cut off.
//!
//! In the main world every node id has one node for ever, and links need no address. Here a link
//! exists only if the rosters of both machines allow it, and ids and addresses are used again.
//! `computer` is one machine, `launch` starts it, and `coordination` hosts its membership
//! coordinator. `operator` draws the changes, and makes them through `calls` and `file_edits`.
//! `mishaps` draws the mistakes, and `cases` has the directed ones.

mod calls;
mod cases;
mod computer;
mod coordination;
mod file_edits;
mod launch;
mod lone;
mod mishaps;
mod operator;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::message::Envelope;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::machines::{Machine, PeerAddress};
use paxosd_core::types::{BatchDigest, Index, Instant, NodeId, Slot};
use rand::RngExt;

pub(crate) use self::calls::*;
pub(crate) use self::cases::*;
use self::computer::Computer;
use self::coordination::Forward;
pub(crate) use self::file_edits::*;
pub(crate) use self::lone::*;
pub(crate) use self::operator::run;
use crate::host::{Arrival, Host, Output};
use crate::oracle::OperationId;
use crate::report::{ACCEPTORS, CLIENTS, LEARNERS, PROPOSERS};
use crate::rng::SimRng;

/// The time between two turns of a node.
const STEP: Duration = Duration::from_millis(10);

/// After so many steps, the links follow the tables of machines, and each coordinator has a round.
const STEPS_PER_ROUND: u32 = 10;

/// How many machines can have node ids at once. They are few, so that ids are soon used again.
const GROUPS: u64 = 6;

/// How long a caller waits for its write.
const WRITE_MAX: Duration = Duration::from_secs(1);

/// How long anything may take.
const WAIT_MAX: Duration = Duration::from_secs(60);

struct Fleet {
    now: Instant,
    steps: u32,
    rng: SimRng,
    /// By their numbers. Removed machines may still run.
    computers: BTreeMap<u64, Computer>,
    /// Messages, each with the computer and the node that get it.
    flights: Vec<(u64, NodeId, Envelope)>,
    /// Until then, machines crash and links fail.
    faults_until: Instant,
    /// The calls that a coordinator has sent to another, and that have no response yet.
    forwards: Vec<Forward>,
    log: BTreeMap<Slot, BatchDigest>,
    /// The epoch of the last response to a call.
    answered: u64,
    /// The machines that the operator expects in the table.
    expected: Vec<Machine>,
    last_number: u64,
}

impl Fleet {
    /// A cluster of `size` machines that works, and has no table yet.
    fn new(seed: u64, size: u64) -> Self {
        let mut rng = SimRng::of_seed(seed);
        let file: Vec<_> = (1..=size).map(|it| line(it, group(it - 1), address(it))).collect();
        let new = |it: &Machine| (it.number, Computer::new(it.clone(), file.clone(), &mut rng));
        let (now, computers) = (Instant::default(), file.iter().map(new).collect());
        let mut fleet = Self {
            now,
            steps: 0,
            rng,
            computers,
            flights: Vec::new(),
            faults_until: now,
            forwards: Vec::new(),
            log: BTreeMap::new(),
            answered: 0,
            expected: file,
            last_number: size,
        };
        fleet.write();
        fleet
    }

    fn computer(&mut self, number: u64) -> &mut Computer {
        self.computers.get_mut(&number).expect("the machine exists")
    }

    fn crash(&mut self, number: u64, starts_at: Option<Instant>) {
        if let Some(computer) = self.computers.get_mut(&number) {
            computer.crash(starts_at, &mut self.rng);
        }
    }

    fn host(&self, number: u64, node: NodeId) -> Option<&Host> {
        Some(&self.computers.get(&number)?.nodes.get(&node)?.host)
    }

    /// Runs until `result` has one.
    fn until<T>(&mut self, rule: &str, mut result: impl FnMut(&mut Self) -> Option<T>) -> T {
        let end = self.now + WAIT_MAX;
        loop {
            if let Some(result) = result(self) {
                return result;
            }
            assert!(self.now < end, "{rule}");
            self.step();
        }
    }

    fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.step();
        }
    }

    /// Writes until the learners of all running members have a new value.
    fn write(&mut self) {
        let newest = self.indices().max().unwrap_or_default();
        self.until("a change of the machines never stops writes", |fleet| {
            fleet.submit();
            (fleet.indices().min() > Some(newest)).then_some(())
        });
    }

    fn indices(&self) -> impl Iterator<Item = Index> {
        self.expected.iter().filter_map(|it| {
            let Host::Learner(host) = self.host(it.number, it.learner().node())? else {
                return None;
            };
            Some(host.learner().status().delivered_index)
        })
    }

    /// Now and then, a caller writes at any machine.
    fn submit(&mut self) {
        if let Some(number) = self.computers.keys().nth(self.rng.random_range(0..60)) {
            self.submit_at(*number);
        }
    }

    fn submit_at(&mut self, number: u64) {
        let (called, deadline) = (self.computers.get_mut(&number), self.now + WRITE_MAX);
        if let Some(computer) = called.filter(|it| it.life.refusal().is_none()) {
            let (id, values) =
                (OperationId(self.steps.into()), vec![Bytes::from(self.steps.to_string())]);
            computer
                .give(computer.own.client(), Arrival::Submit { id, values, key: None, deadline });
        }
    }

    fn step(&mut self) {
        (self.now, self.steps) = (self.now + STEP, self.steps + 1);
        for (number, to, envelope) in self.flights.extract_if(.., |_| self.rng.random_bool(0.8)) {
            if let Some(computer) = self.computers.get_mut(&number) {
                computer.give(to, Arrival::Message(envelope));
            }
        }
        self.end_broken_forwards();
        for number in self.computers.keys().copied().collect::<Vec<_>>() {
            let now = self.now;
            if self.steps.is_multiple_of(STEPS_PER_ROUND) {
                self.start_or_fail(number);
                self.run_lone_checks(number);
                self.connect(number);
                self.run_coordinator_round(number);
            }
            self.tick_coordinator(number);
            for (node, output) in self.computer(number).turn(now) {
                self.carry_out(number, node, output);
            }
        }
    }

    fn start_or_fail(&mut self, number: u64) {
        let Some(computer) = self.computers.get_mut(&number) else { return };
        if computer.starts_at.take_if(|at| *at <= self.now).is_some() {
            computer.start(self.now, &mut self.rng);
        } else if self.now < self.faults_until && !computer.nodes.is_empty() {
            let until = self.now + self.rng.millis(100..=1200);
            match self.rng.random_range(0..50) {
                0 => computer.crash(Some(until), &mut self.rng),
                1 => computer.cut_until = until,
                _ => {}
            }
        }
    }

    /// The computer that answers when `from` dials `address`.
    fn dial(&self, from: &Computer, address: &PeerAddress) -> Option<&Computer> {
        let is_there = |it: &&Computer| it.own.address == *address && !it.nodes.is_empty();
        let found = self.computers.values().find(is_there)?;
        (from.cut_until.max(found.cut_until) <= self.now).then_some(found)
    }

    /// The same, if it takes calls for the nodes of `to` in this cluster.
    fn reach(&self, from: &Computer, to: &Machine) -> Option<&Computer> {
        self.dial(from, &to.address).filter(|it| it.own.nodes == to.nodes && !it.is_apart)
    }

    fn connect(&mut self, number: u64) {
        let Some(from) = self.computers.get(&number).filter(|it| !it.nodes.is_empty()) else {
            return;
        };
        let listed = from.admitted_machines();
        let admits = |it: &&Computer| {
            it.listed.iter().any(|line| line.nodes == from.own.nodes)
                && it
                    .member_table
                    .as_ref()
                    .is_none_or(|it| it.accepts(from.own.client(), Some(number)))
        };
        let reached =
            listed.iter().filter_map(|to| self.reach(from, to)).filter(admits).chain([from]);
        let links = reached.flat_map(|it| it.own.nodes.map(|node| (node, it.own.number))).collect();
        self.computer(number).connect(listed, links);
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the main world checks the other outputs")]
    fn carry_out(&mut self, number: u64, node: NodeId, output: Output) {
        let (now, computer) = (self.now, self.computer(number));
        match output {
            Output::Send(epoch, outbound) => {
                let (to, message) = outbound.into_parts();
                if let Some(&number) = computer.links.get(&to) {
                    self.flights.push((number, to, Envelope::new(node, epoch, message)));
                }
            }
            Output::Epoch(epoch) => computer.on_epoch(&epoch),
            Output::Replied(reply) => computer.voted_in = reply.epoch.map_or(0, |it| it.number),
            Output::Event(Event::Elected { .. }) => {
                let epoch = computer
                    .proposer()
                    .filter(|it| it.status(Instant::default()).is_leader)
                    .and_then(|it| it.formed().cloned());
                // Without a table, nothing ties a proposer to the acceptor of its machine.
                let epoch = epoch.filter(|epoch| epoch.machines.is_some());
                assert!(
                    epoch.is_none_or(|it| computer.own.votes_in(&it)),
                    "only a voting machine leads"
                );
            }
            Output::Done(_, result) if computer.is_apart => assert!(
                !matches!(result.outcome, Outcome::Applied { .. })
                    || computer.knows_no_better
                        && computer.warned_at.is_none_or(|at| now <= at + WRITE_MAX + STEP),
                "no second cluster confirms a write"
            ),
            Output::Delivered(slot) if !computer.is_apart => {
                let digest = slot.batch.digest();
                assert!(*self.log.entry(slot.slot).or_insert(digest) == digest, "learners agree");
            }
            Output::Failed(_) | Output::Forgetful | Output::Foreign | Output::Diverged(..) => {
                panic!("no node of a fleet fails: {output:?}");
            }
            _ => {}
        }
    }
}

fn group(place: u64) -> [NodeId; 4] {
    [PROPOSERS, ACCEPTORS, LEARNERS, CLIENTS]
        .map(|first| NodeId::new(first + place).expect("there are few groups"))
}

fn address(host: u64) -> PeerAddress {
    PeerAddress { host: format!("host{host}"), port: 7001 }
}

fn line(number: u64, nodes: [NodeId; 4], address: PeerAddress) -> Machine {
    let name = format!("machine{number}");
    Machine {
        number,
        name,
        member_name: None,
        nodes,
        address,
        caller_port: None,
        monitor_port: None,
    }
}
