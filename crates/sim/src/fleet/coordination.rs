//! Hosts the membership coordinator of each machine, as the daemon does: tells it what the machine
//! observes, and carries out its effects. No decision is made here.

use std::collections::BTreeSet;

use paxosd_core::paxos::coordinator::{
    AttemptId, CallOutcome, Contact, ContactPurpose, Context, Coordinator, Effect, ForwardedCall,
    Observation, RequestId,
};
use paxosd_core::paxos::message::{Envelope, Outbound};
use paxosd_core::types::{Instant, NodeId};

use super::{Computer, Fleet};
use crate::host::Arrival;

/// One run of a machine's process. A restart begins another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) number: u64,
    started_at: Instant,
}

/// A call that one coordinator has sent to another.
pub(super) struct Forward {
    sender: Process,
    attempt: AttemptId,
    receiver: Process,
    /// The id of the call at the receiver.
    id: RequestId,
}

impl Fleet {
    /// Returns the process of the machine `number`, if it runs.
    pub(super) fn process(&self, number: u64) -> Option<Process> {
        Some(Process { number, started_at: self.computers.get(&number)?.started_at? })
    }

    pub(super) fn is_running(&self, process: Process) -> bool {
        self.process(process.number) == Some(process)
    }

    pub(super) fn run_coordinator_round(&mut self, number: u64) {
        self.observe(number);
        self.coordinate(number, Coordinator::run_round);
    }

    pub(super) fn tick_coordinator(&mut self, number: u64) {
        let now = self.now;
        let deadline =
            self.computer(number).proposer_host().map(|host| host.coordinator.deadline());
        if deadline.flatten().is_some_and(|deadline| deadline <= now) {
            self.coordinate(number, Coordinator::tick);
        }
    }

    /// Tells the coordinator of the machine `number` what that machine knows about the others.
    pub(super) fn observe(&mut self, number: u64) -> Option<()> {
        let observed = self.observation(self.computers.get(&number)?);
        self.coordinate(number, |coordinator, context, out| {
            coordinator.observe(context, observed, out);
        })
    }

    /// Calls the coordinator of the machine `number`, and carries out its effects. Returns `None`
    /// if the machine is down or stalled.
    pub(super) fn coordinate<T>(
        &mut self,
        number: u64,
        call: impl FnOnce(&mut Coordinator, &mut Context<'_>, &mut Vec<Effect>) -> T,
    ) -> Option<T> {
        let (result, effects) = self.computers.get_mut(&number)?.coordinate(self.now, call)?;
        for effect in effects {
            self.perform(number, effect);
        }
        Some(result)
    }

    /// Ends the forwarded calls whose connections are broken by a crash or a cut link.
    pub(super) fn end_broken_forwards(&mut self) {
        for forward in std::mem::take(&mut self.forwards) {
            let is_connected = |process: Process| {
                let is_cut = |computer: &Computer| computer.cut_until > self.now;
                self.is_running(process)
                    && (forward.sender == forward.receiver
                        || !self.computers.get(&process.number).is_some_and(is_cut))
            };
            if is_connected(forward.sender) && is_connected(forward.receiver) {
                self.forwards.push(forward);
            } else {
                self.disconnect(&forward);
                self.respond(forward.sender, forward.attempt, CallOutcome::undecided(true));
            }
        }
    }

    /// Gossip is modelled by its result: a machine hears all machines that have a link to it.
    fn observation(&self, computer: &Computer) -> Observation {
        let number = computer.own.number;
        let is_heard = |other: &&Computer| other.links.values().any(|to| *to == number);
        let heard: Vec<_> = self.computers.values().filter(is_heard).collect();
        let mut observed = Observation::of_gossip(|key| {
            let values = heard.iter().filter_map(|other| {
                Some((other.own.proposer().node(), other.published.get(key)?.as_str()))
            });
            values.collect()
        });
        observed.alive = heard.iter().flat_map(|other| other.own.nodes).collect();
        observed.linked = computer.links.keys().copied().collect::<BTreeSet<_>>();
        observed.is_cut_off = computer.known_leader(self.now).is_none();
        observed.machines = computer.machines();
        observed.listing_without_me = computer.listing_without_me;
        observed
    }

    fn perform(&mut self, number: u64, effect: Effect) {
        let computer = self.computer(number);
        match effect {
            Effect::Publish(key, value) => drop(computer.published.insert(key, value)),
            Effect::Announce(epoch, messages) => {
                let from = computer.own.proposer().node();
                for (to, message) in messages.map(Outbound::into_parts) {
                    computer.give(to, Arrival::Message(Envelope::new(from, Some(epoch), message)));
                }
            }
            Effect::Forward { attempt, leader, call } => {
                self.forward(number, attempt, leader, call);
            }
            Effect::Contact(contact) => {
                let has_responded = self.contact(number, &contact).is_some();
                self.coordinate(number, |coordinator, context, _| {
                    coordinator.on_contact_ended(context.now, &contact, has_responded);
                });
            }
            Effect::HoldRemovals(numbers) => {
                let member_table = computer.member_table.as_mut().expect("only a table has holds");
                member_table.hold_removals(numbers);
            }
            Effect::SetKnownDown(numbers) => {
                let member_table = computer.member_table.as_mut().expect("it is about the table");
                member_table.set_known_down(numbers);
            }
            Effect::RequestEnded(id, result) => drop(computer.ended_requests.insert(id, result)),
            Effect::CallEnded(id, outcome) => self.on_call_ended(number, id, outcome),
            Effect::Event(_) => {}
        }
    }

    fn forward(&mut self, number: u64, attempt: AttemptId, leader: NodeId, call: ForwardedCall) {
        let sender = self.process(number).expect("only a running machine sends calls");
        let is_obsolete = |forward: &mut Forward| {
            forward.sender == sender && forward.attempt.request == attempt.request
        };
        for obsolete in self.forwards.extract_if(.., is_obsolete).collect::<Vec<_>>() {
            self.disconnect(&obsolete);
        }
        let receiver = self.computer(number).links.get(&leader).copied();
        let Some(receiver) = receiver.and_then(|number| self.process(number)) else {
            return self.respond(sender, attempt, CallOutcome::undecided(false));
        };
        self.observe(receiver.number);
        let now = self.now;
        let begun = self.computer(receiver.number).coordinate(now, |coordinator, context, out| {
            coordinator.decide_call(context, call, None, out)
        });
        // A stalled receiver never responds.
        let Some((id, effects)) = begun else { return };
        self.forwards.push(Forward { sender, attempt, receiver, id });
        for effect in effects {
            self.perform(receiver.number, effect);
        }
    }

    /// Sends the outcome to the coordinator that has forwarded the call, or else keeps it for the
    /// operator.
    fn on_call_ended(&mut self, number: u64, id: RequestId, outcome: CallOutcome) {
        let receiver = self.process(number);
        let is_ended =
            |forward: &mut Forward| Some(forward.receiver) == receiver && forward.id == id;
        let forward = self.forwards.extract_if(.., is_ended).next();
        match forward {
            Some(forward) => self.respond(forward.sender, forward.attempt, outcome),
            None => drop(self.computer(number).ended_calls.insert(id, outcome)),
        }
    }

    fn respond(&mut self, sender: Process, attempt: AttemptId, outcome: CallOutcome) {
        if !self.is_running(sender) {
            return;
        }
        if let Ok(Some(epoch)) = &outcome.result {
            self.computer(sender.number).on_epoch(epoch);
        }
        self.coordinate(sender.number, |coordinator, context, _| {
            coordinator.on_forward_ended(context.now, attempt, outcome);
        });
    }

    /// Lets the receiver of a forwarded call notice that its caller has gone.
    fn disconnect(&mut self, forward: &Forward) {
        if self.is_running(forward.receiver) {
            self.coordinate(forward.receiver.number, |coordinator, _, _| {
                coordinator.cancel(forward.id);
            });
        }
    }

    /// Carries out a contact of the machine `number`. Returns `None` unless the other responds.
    fn contact(&mut self, number: u64, contact: &Contact) -> Option<()> {
        let Contact { purpose, machine, epoch } = contact;
        let from = self.computers.get(&number)?;
        let reached = self.reach(from, machine).filter(|to| to.own.number == machine.number);
        let reached = reached.map(|to| to.own.number);
        match purpose {
            ContactPurpose::SendEpoch => self.computer(reached?).on_epoch(epoch.as_ref()?),
            ContactPurpose::ProbeAddress => {
                reached?;
                self.computer(number).member_table.as_mut()?.on_arrived(machine);
            }
            ContactPurpose::ExchangeEpochs => {
                let now = self.now;
                let other = self.dial(from, &machine.address)?.own.number;
                let other = self.computer(other);
                if let Some(ours) = epoch {
                    other.life.on_proven_peer(&other.own, ours);
                    other.warned_at.get_or_insert(now);
                }
                let theirs = other.member_table.as_ref()?.epoch().clone();
                let computer = self.computer(number);
                if computer.life.is_news(&theirs) {
                    computer.on_epoch(&theirs);
                }
            }
        }
        Some(())
    }
}
