//! A proposer in the model: the real one, with every message that it ever sent.
//!
//! A leader gets a command for each free slot at once. A later command would add nothing: a message
//! that is sent earlier may still arrive later, or never, and the command is the same at any time.

use std::collections::BTreeSet;
use std::sync::Arc;

use paxosd_core::paxos::event;
use paxosd_core::paxos::message::{Identity, Outbound, ToAcceptor, ToLearner, ToProposer, Vote};
use paxosd_core::paxos::proposer::{Effect, Input, Proposer};
use paxosd_core::types::{Ballot, EpochId, FormatVersion, Incarnation, NodeId, Role, Slot};

use super::catalogue::Kind;
use super::ground::{self, ACCEPTORS, LATER, NOW, Order, PLACES};
use super::lexicon::{Lexicon, ReplyId, RequestId, Set};

/// What can happen to a proposer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// The reply of the acceptor at this place.
    Reply { acceptor: usize, reply: ReplyId },
    /// This vote, of each acceptor that cast it: a quorum.
    Votes { vote: Set, voters: [bool; PLACES] },
    /// It leaves what it does and begins phase 1, after it has seen a ballot of this round.
    Campaign { seen: u64 },
    /// The process dies; a new one begins phase 1, after it has seen a ballot of this round.
    Restart { seen: u64 },
    /// A learner has delivered through this slot.
    Delivered(Slot),
    /// A learner cannot tell what was chosen from the first slot on.
    Fill,
    /// It is asked to change the members, and proposes the seal. The next acceptor answers at once,
    /// and so does the learner, which has everything on disk that is chosen.
    Change,
}

/// The kind.
pub(super) struct Proposers {
    pub(super) lexicon: Arc<Lexicon>,
    pub(super) slots: u64,
    /// Whether the first proposer changes the members once.
    pub(super) has_change: bool,
    /// Planted: a new process takes the incarnation of the old one.
    pub(super) repeats_incarnation: bool,
}

/// A proposer, alive.
pub(super) struct Machine {
    place: usize,
    proposer: Proposer,
    /// Which process it is: 1, 2, 3, …
    life: u64,
    /// How many ballots it has used, in all lives.
    ballots: u64,
    /// The rounds of those ballots, as bits.
    rounds: u64,
    /// Where the next command of this leadership goes.
    next_slot: Slot,
    /// Whether it has proposed other members.
    has_changed: bool,
    /// What was submitted to it, in all lives.
    submitted: Set,
    /// What it has ever sent: the network loses nothing for good, it may only take for ever.
    sent: BTreeSet<RequestId>,
}

/// What the model sees of a proposer.
#[derive(Debug, Clone)]
pub(super) struct View {
    /// What it has ever sent, to every acceptor.
    pub(super) sent: Arc<[RequestId]>,
    /// Which process it is: 1, 2, 3, …
    pub(super) life: u64,
    /// How many ballots it has used.
    pub(super) ballots: u64,
    /// Their rounds, as bits.
    pub(super) rounds: u64,
    /// The highest round it has seen.
    pub(super) highest_round: u64,
    /// The ballot under which it leads.
    pub(super) leads: Option<Ballot>,
    /// It holds every slot below for chosen.
    pub(super) first_unchosen: Slot,
    /// Whether it can propose other members now.
    pub(super) may_change: bool,
    /// Whether it has proposed them.
    pub(super) has_changed: bool,
    /// What was submitted to it.
    pub(super) submitted: Set,
}

impl Kind for Proposers {
    type Machine = Machine;
    type Event = Event;
    type Output = ();
    type View = View;

    fn birth(&self, place: usize) -> Machine {
        Machine {
            place,
            proposer: born(place, 1),
            life: 1,
            ballots: 0,
            rounds: 0,
            next_slot: Slot::FIRST,
            has_changed: false,
            submitted: Set::default(),
            sent: BTreeSet::new(),
        }
    }

    fn step(&self, machine: &mut Machine, event: Event) {
        match event {
            Event::Reply { acceptor, reply } => {
                let answer = self.lexicon.spell_reply(reply);
                let (from, to) =
                    (ground::acceptor(acceptor), ground::proposer(machine.place).node());
                if let Some(Outbound::Proposer(_, message)) =
                    answer.reply.to_sender(from, to, Role::Proposer)
                {
                    self.receive(machine, from.node(), answer.epoch, message);
                }
            }
            Event::Votes { vote, voters } => {
                for (_, vote) in self.lexicon.spell_votes(vote) {
                    for (place, _) in voters.iter().enumerate().filter(|(_, is_voter)| **is_voter) {
                        let acceptor = ground::acceptor(place);
                        let vote = ToProposer::Vote(Vote { acceptor, ..vote });
                        self.receive(machine, acceptor.node(), machine.proposer.epoch(), vote);
                    }
                }
            }
            Event::Campaign { seen } => {
                if machine.is_busy() {
                    // Phase 1 ends without an answer, or a leader notices that nobody answers it.
                    self.act(machine, |proposer, out| proposer.tick(LATER, out));
                }
                self.campaign(machine, seen);
            }
            Event::Restart { seen } => {
                machine.life += 1;
                let incarnation = if self.repeats_incarnation { 1 } else { machine.life };
                machine.proposer = born(machine.place, incarnation);
                self.campaign(machine, seen);
            }
            Event::Delivered(slot) => {
                let learner = ground::learner();
                let delivered =
                    ToProposer::Delivered { learner, slot, format: None, quota: None, file: None };
                self.receive(machine, learner.node(), machine.proposer.epoch(), delivered);
            }
            Event::Fill => {
                let fill =
                    ToProposer::ResolveSlots { from_slot: Slot::FIRST, through: Slot::FIRST };
                let learner = ground::learner().node();
                self.receive(machine, learner, machine.proposer.epoch(), fill);
            }
            Event::Change => self.change(machine),
        }
    }

    fn moved(&self, place: usize, _: Order) -> usize {
        place
    }

    fn renamed(&self, event: Event, order: Order) -> Event {
        match event {
            Event::Reply { acceptor, reply } => {
                Event::Reply { acceptor: ground::moved(acceptor, order), reply }
            }
            Event::Votes { vote, voters } => {
                let mut moved = [false; PLACES];
                for (place, is_voter) in voters.into_iter().enumerate() {
                    if let Some(there) = moved.get_mut(ground::moved(place, order)) {
                        *there = is_voter;
                    }
                }
                Event::Votes { vote, voters: moved }
            }
            Event::Campaign { .. }
            | Event::Restart { .. }
            | Event::Delivered(_)
            | Event::Fill
            | Event::Change => event,
        }
    }

    /// The core's proposer shows all its fields but the generator of chance, which has nothing to
    /// decide where every span is zero.
    fn look(&self, machine: &Machine) -> (String, View) {
        let Machine { place, proposer, life, ballots, rounds, next_slot, has_changed, .. } =
            machine;
        let Machine { submitted, sent, .. } = machine;
        let shown = format!("{proposer:?}");
        let (shown, remembers) =
            shown.split_once(", high_water: ").expect("it shows all its fields");
        // What it remembers of the acceptors' answers only makes reminders, which are left out.
        let (_, also) = remembers.split_once(", voters: ").expect("it shows all its fields");
        let face = format!(
            "{place} {shown} {also} {life} {ballots} {rounds:b} {next_slot} {has_changed} \
             {submitted:?} {sent:?}"
        );
        let status = proposer.status(NOW);
        let view = View {
            sent: sent.iter().copied().collect(),
            life: *life,
            ballots: *ballots,
            rounds: *rounds,
            highest_round: status.highest_round,
            leads: status.leader.filter(|_| status.is_leader),
            first_unchosen: status.first_unchosen,
            has_changed: *has_changed,
            may_change: self.has_change
                && *place == 0
                && !has_changed
                && status.is_leader
                && status.in_flight == 0
                && status.first_unchosen.get() > self.slots,
            submitted: *submitted,
        };
        (face, view)
    }
}

impl Proposers {
    /// Begins phase 1 above a ballot of this round. The leader of it resigns in favour of this
    /// proposer: of the ways to begin the one that needs one message and leaves no other trace.
    /// Whoever asks the witnesses learns of the same ballots, and ends at the same place.
    fn campaign(&self, machine: &mut Machine, seen: u64) {
        let rival = ground::proposer(usize::from(machine.place == 0));
        let ballot = Ballot { round: seen, proposer: rival, incarnation: Incarnation(1) };
        let resign = ToProposer::Resign { ballot };
        self.receive(machine, rival.node(), machine.proposer.epoch(), resign);
    }

    fn change(&self, machine: &mut Machine) {
        machine.has_changed = true;
        let learner = ground::learner();
        let (slot, format) = (Slot::ZERO, Some(FormatVersion::MEMBERS));
        let delivered = ToProposer::Delivered { learner, slot, format, quota: None, file: None };
        self.receive(machine, learner.node(), machine.proposer.epoch(), delivered);
        let mut asked = self.act(machine, |proposer, _| {
            proposer.change(NOW, ground::change()).expect("an idle leader can change the members");
        });
        // It asks once before it stops opening slots, and once after.
        while !asked.is_empty() {
            let epoch = machine.proposer.epoch();
            let answers = std::mem::take(&mut asked);
            asked = self.act(machine, |proposer, out| {
                for (from, message) in answers {
                    proposer.step(NOW, Input::Received { from, epoch, message }, out);
                }
            });
        }
    }

    fn receive(
        &self,
        machine: &mut Machine,
        from: NodeId,
        epoch: Option<EpochId>,
        message: ToProposer,
    ) {
        let input = Input::Received { from, epoch, message };
        self.act(machine, |proposer, out| proposer.step(NOW, input, out));
    }

    /// Lets the proposer act, and sees to what it wants; then hands it commands while it has room.
    /// Returns the answers to what it asks of the next members.
    fn act(
        &self,
        machine: &mut Machine,
        act: impl FnOnce(&mut Proposer, &mut Vec<Effect>),
    ) -> Vec<(NodeId, ToProposer)> {
        let mut out = Vec::new();
        let mut epoch = machine.proposer.epoch();
        act(&mut machine.proposer, &mut out);
        machine.proposer.flush(NOW, &mut out);
        let mut leads = None;
        let mut answers = Vec::new();
        for effect in out {
            match effect {
                Effect::Event(event::Event::Elected { ballot, next_slot }) => {
                    machine.next_slot = next_slot;
                    leads = Some(ballot);
                }
                Effect::Event(event::Event::Prepares { ballot, .. }) => {
                    machine.ballots += 1;
                    machine.rounds |= 1 << ballot.round;
                }
                Effect::Epoch(begun) => epoch = Some(begun.id()),
                Effect::Send(Outbound::Acceptor(to, ToAcceptor::Identify { nonce })) => {
                    let identity = Identity { nonce, ..ground::identity(ACCEPTORS, None) };
                    answers.push((to.node(), ToProposer::Identity(identity)));
                }
                Effect::Send(Outbound::Learner(learner, ToLearner::AwaitStored { nonce, .. })) => {
                    answers.push((learner.node(), ToProposer::Stored { learner, nonce }));
                }
                Effect::Send(Outbound::Acceptor(_, message)) => self.send(machine, epoch, message),
                Effect::Send(_) | Effect::Event(_) | Effect::Left => {}
            }
        }
        if let Some(ballot) = leads {
            self.submit(machine, ballot);
        }
        answers
    }

    /// The last slot that the leader gets a command for. The one that changes the members leaves
    /// room for the seal. The others know of no change: they may write in the slot of the seal and
    /// in the next one.
    fn last_slot(&self, machine: &Machine) -> u64 {
        let is_first = machine.proposer.epoch().is_some_and(|epoch| epoch.number == 1);
        if !self.has_change || machine.place == 0 && is_first { self.slots } else { self.slots + 2 }
    }

    fn submit(&self, machine: &mut Machine, ballot: Ballot) {
        let mut out = Vec::new();
        let last = self.last_slot(machine);
        for slot in machine.next_slot.get()..=last {
            let (number, submission) = ground::command(machine.life, ballot, Slot::new(slot));
            let batch = ground::batch_of(&submission);
            machine.submitted = machine.submitted.or(self.lexicon.value(&batch));
            let session = submission.id.session;
            let submit = ToProposer::Submit { session, number, commands: vec![submission] };
            let input = Input::Received { from: ground::gateway(), epoch: None, message: submit };
            machine.proposer.step(NOW, input, &mut out);
            machine.proposer.flush(NOW, &mut out);
        }
        machine.next_slot = machine.next_slot.max(Slot::new(last + 1));
        for effect in out {
            if let Effect::Send(Outbound::Acceptor(_, message)) = effect {
                self.send(machine, machine.proposer.epoch(), message);
            }
        }
    }

    fn send(&self, machine: &mut Machine, epoch: Option<EpochId>, message: ToAcceptor) {
        if let ToAcceptor::Accept { slot, batch, .. } = &message {
            if batch.sealed().is_some() {
                machine.submitted = machine.submitted.or(self.lexicon.value(batch));
            }
            // A command that waited for the next epoch has this slot.
            machine.next_slot = machine.next_slot.max(slot.next());
        } else if !matches!(message, ToAcceptor::Prepare { .. } | ToAcceptor::Begun { .. }) {
            return;
        }
        let epoch = epoch.expect("it knows the epoch from the beginning");
        machine.sent.insert(self.lexicon.request(machine.place, epoch, message));
    }
}

impl Machine {
    fn is_busy(&self) -> bool {
        let status = self.proposer.status(NOW);
        status.is_leader || status.in_election
    }
}

/// A proposer that has found the epoch.
pub(super) fn born(place: usize, incarnation: u64) -> Proposer {
    let config = ground::proposer_config(place, incarnation);
    let mut proposer = Proposer::new(config, NOW, [0; 32]);
    for acceptor in 0..ACCEPTORS {
        let from = ground::acceptor(acceptor).node();
        let message = ToProposer::Identity(ground::identity(acceptor, Some(ground::epoch())));
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut Vec::new());
    }
    let learner = ground::learner().node();
    let unformed = Input::Received { from: learner, epoch: None, message: ToProposer::Epoch(None) };
    proposer.step(NOW, unformed, &mut Vec::new());
    assert!(proposer.epoch().is_some(), "it counts by the epoch before a check begins");
    proposer
}
