//! Directed cases about elections. Three machines have the shipped timeouts and a sound
//! network, but stand still at times. Unlike in the model, time passes here.

use std::collections::VecDeque;
use std::time::Duration;

use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::message::{Message, Outbound, Refusal, ToAcceptor, ToLearner, ToProposer};
use paxosd_core::paxos::pre_vote::{PreVoteResponder, Voter};
use paxosd_core::paxos::proposer::{Effect, Input, Peers, Proposer};
use paxosd_core::types::{Ballot, Instant, Membership, NodeId, Slot};

use super::ground::{self, ACCEPTORS, NOW};

const HEARTBEAT: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_millis(300);

pub(super) fn proposers_that_start_together_do_not_compete() {
    let mut site = Site::start();
    site.run(2_000, &[]);
    assert_eq!(site.ballots.len(), 1, "proposers that start together compete");
}

pub(super) fn a_learner_is_asked_for_its_epoch_when_its_link_is_up() {
    let (mut proposer, mut out) =
        (Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]), Vec::new());
    proposer.tick(NOW, &mut Vec::new());
    proposer.step(NOW, Input::LinkUp(ground::learner().node()), &mut out);
    let question = Effect::Send(Outbound::Learner(ground::learner(), ToLearner::AskEpoch));
    assert!(out == [question], "a new cluster waits for the next round");
}

pub(super) fn machines_that_restart_keep_their_leader() {
    let mut site = Site::start();
    site.run(1_000, &[]);
    let (now, leader) = (site.now, site.leader());
    for machine in site.machines.iter_mut().filter(|it| it.place != leader) {
        *machine = Machine { voter: machine.voter.clone(), ..Machine::start(machine.place, now) };
    }
    // Its heartbeats are late, but within the timeout.
    site.run(200, &[leader]);
    site.run(2_000, &[]);
    assert_eq!(site.ballots.len(), 1, "machines that restart replace a healthy leader");
}

pub(super) fn one_proposer_succeeds_a_killed_leader_at_once() {
    for (late_ms, sync_ms) in [(0, 0), (1, 0), (5, 0), (20, 0), (0, 120)] {
        let mut site = Site::start();
        site.run(1_000, &[]);
        let killed = ground::proposer(site.machines.remove(site.leader()).place).node();
        // Its last heartbeats arrive.
        site.run(1, &[]);
        for machine in &mut site.machines {
            machine.synced_at = site.now + Duration::from_millis(sync_ms);
            machine.proposer.step(site.now, Input::LinkDown(killed), &mut Vec::new());
        }
        site.run(late_ms, &[]);
        site.machines.iter_mut().for_each(|it| it.witness.on_link_down(killed));
        site.run(late_ms + 8, &[]);
        assert!(site.ballots.len() > 1, "a late witness delays a failover");
        site.run(2_000, &[]);
        assert_eq!(site.ballots.len(), 2, "the successors of a killed leader compete");
    }
}

pub(super) fn links_that_break_in_turn_keep_the_leader() {
    let mut site = Site::start();
    site.run(1_020, &[]);
    let ballot = *site.ballots.first().expect("there is a leader");
    let leader = ballot.proposer.node();
    for place in 1..ACCEPTORS {
        let machine = site.machines.get_mut(place).expect("each place has a machine");
        machine.proposer.step(site.now, Input::LinkDown(leader), &mut Vec::new());
        machine.witness.on_link_down(leader);
        site.run(10, &[]);
        // The leader greets a witness as soon as their link is back.
        site.machines.iter_mut().for_each(|it| it.witness.on_heartbeat(site.now, ballot));
    }
    site.run(2_000, &[]);
    assert_eq!(site.ballots.len(), 1, "a leader with a quorum is replaced");
}

pub(super) fn a_stall_of_all_machines_causes_no_election() {
    let mut site = Site::start();
    site.run(1_000, &[]);
    site.run(3_000, &[0, 1, 2]);
    // The leader wakes last.
    site.run(30, &[site.leader()]);
    site.run(2_000, &[]);
    assert_eq!(site.ballots.len(), 1, "a proposer blames others for its own stall");
}

pub(super) fn a_needless_election_is_not_repeated() {
    let mut site = Site::start();
    site.run(1_000, &[]);
    let stall = |site: &mut Site, ms| {
        let before = site.ballots.len();
        site.run(ms, &[site.leader()]);
        site.run(2_000, &[]);
        site.ballots.len() > before
    };
    assert!(stall(&mut site, 600), "the configured timeout holds at first");
    assert!(!stall(&mut site, 600), "a needless election is repeated");
    assert!(stall(&mut site, 1_300), "the timeout grows without a limit");
    site.run(600_000, &[]);
    assert!(stall(&mut site, 600), "the timeout does not shrink again");
}

pub(super) fn a_new_leader_yields_to_a_rival() {
    for sync_ms in [0, 80] {
        let mut site = Site::start();
        site.machines.iter_mut().for_each(|it| it.synced_at = NOW + Duration::from_millis(sync_ms));
        site.run(10 + 2 * sync_ms, &[]);
        site.refuse_leader();
        site.run(100, &[]);
        assert_eq!(site.ballots.len(), 1, "a new leader fights the rival of its election");
    }
}

pub(super) fn a_refused_leader_takes_a_new_ballot() {
    let mut site = Site::start();
    site.run(5_000, &[]);
    site.refuse_leader();
    site.run(1_000, &[]);
    assert!(site.ballots.len() > 1, "a refused leader starts an election");
    assert!(site.ballots.is_sorted_by(|old, new| old < new), "a ballot is used again");
}

pub(super) fn a_slow_phase_1_is_repeated_only_after_a_pause() {
    let mut site = Site::start();
    site.machines.iter_mut().for_each(|it| it.trimmed_slot = Slot::FIRST);
    site.run(1_000, &[]);
    let request = ToProposer::ResolveSlots { from_slot: Slot::FIRST, through: Slot::FIRST };
    for _ in 0..10_000 {
        let elections = site.ballots.len();
        site.run(1, &[]);
        for machine in &mut site.machines {
            machine.inbox.push_back((ground::learner().node(), Message::Proposer(request.clone())));
            if site.ballots.len() > elections {
                machine.synced_at = site.now + Duration::from_millis(200);
            }
        }
    }
    assert!(site.ballots.len() > 10, "a stuck learner gets no help");
    assert!(site.ballots.len() < 20, "one phase 1 follows the other");
}

pub(super) fn a_leader_that_is_cut_from_its_successor_steps_down() {
    let mut site = Site::start();
    site.run(1_000, &[]);
    let old = site.leader();
    site.run(1_000, &[old]);
    for _ in 0..2_000 {
        let inbox = &mut site.machines.get_mut(old).expect("it has a machine").inbox;
        inbox.retain(|(_, it)| !matches!(it, Message::Proposer(ToProposer::Heartbeat { .. })));
        site.run(1, &[]);
    }
    let leaders = site.machines.iter().filter(|it| it.proposer.status(site.now).is_leader);
    assert_eq!(leaders.count(), 1, "a replaced leader goes on");
    assert_eq!(site.ballots.len(), 2, "it fights its successor");
}

struct Site {
    now: Instant,
    machines: Vec<Machine>,
    /// The ballot of each phase 1 that has begun.
    ballots: Vec<Ballot>,
}

/// A proposer, and an acceptor that only promises.
struct Machine {
    place: usize,
    proposer: Proposer,
    witness: PreVoteResponder,
    voter: Voter,
    /// Until then, its acceptor waits for the disk.
    synced_at: Instant,
    trimmed_slot: Slot,
    inbox: VecDeque<(NodeId, Message)>,
}

impl Site {
    fn start() -> Self {
        let machines = (0..ACCEPTORS).map(|place| Machine::start(place, NOW)).collect();
        Self { now: NOW, machines, ballots: Vec::new() }
    }

    fn leader(&self) -> usize {
        let leads = |it: &Machine| it.proposer.status(self.now).is_leader;
        self.machines.iter().position(leads).expect("there is a leader")
    }

    /// An acceptor tells the leader of a higher ballot.
    fn refuse_leader(&mut self) {
        let (now, place) = (self.now, self.leader());
        let leader = self.machines.get_mut(place).expect("the leader has a machine");
        let ballot = leader.proposer.status(now).leader.expect("a leader has a ballot");
        let refusal = Refusal::Promised(Ballot { proposer: ground::proposer(2), ..ballot });
        let acceptor = ground::acceptor(2);
        let nack = ToProposer::Nack { acceptor, ballot, slot: Some(Slot::FIRST), refusal };
        leader.inbox.push_back((acceptor.node(), Message::Proposer(nack)));
    }

    /// Lets `ms` milliseconds pass, while some machines stand still. A message takes one.
    fn run(&mut self, ms: u64, stalled: &[usize]) {
        for _ in 0..ms {
            self.now = self.now + Duration::from_millis(1);
            let awake = self.machines.iter_mut().filter(|it| !stalled.contains(&it.place));
            for (from, effect) in awake.flat_map(|it| it.turn(self.now)).collect::<Vec<_>>() {
                if let Effect::Event(Event::Prepares { ballot, .. }) = effect {
                    self.ballots.push(ballot);
                }
                let Effect::Send(outbound) = effect else { continue };
                let (to, message) = outbound.into_parts();
                if let Some(machine) = self.machines.iter_mut().find(|it| it.has(to)) {
                    machine.inbox.push_back((from, message));
                }
            }
        }
    }
}

impl Machine {
    fn start(place: usize, now: Instant) -> Self {
        let mut config = ground::proposer_config(place, 1);
        let settings = &mut config.settings;
        (settings.heartbeat, settings.timeout, settings.resend) = (HEARTBEAT, TIMEOUT, TIMEOUT);
        let mut proposer = Proposer::new(config, now, [ground::proposer(place).node().get(); 32]);
        let mut step = |input| proposer.step(now, input, &mut Vec::new());
        let proposers = (0..ACCEPTORS).filter(|it| *it != place).map(ground::proposer).collect();
        step(Input::Peers(Peers { proposers, ..Peers::default() }));
        for other in 0..ACCEPTORS {
            let from = ground::acceptor(other).node();
            step(Input::LinkUp(from));
            step(Input::LinkUp(ground::proposer(other).node()));
            let message = ToProposer::Identity(ground::identity(other, Some(ground::epoch())));
            step(Input::Received { from, epoch: None, message });
        }
        let from = ground::learner().node();
        step(Input::Received { from, epoch: None, message: ToProposer::Epoch(None) });
        let membership = Membership::new(ground::epoch()).ok();
        let voter = Voter { membership, votes: true, ..Voter::default() };
        Self {
            place,
            proposer,
            witness: PreVoteResponder::new(now, TIMEOUT),
            voter,
            synced_at: now,
            trimmed_slot: Slot::ZERO,
            inbox: VecDeque::new(),
        }
    }

    fn has(&self, node: NodeId) -> bool {
        [ground::proposer(self.place).node(), ground::acceptor(self.place).node()].contains(&node)
    }

    /// Returns the effects, each with its node.
    fn turn(&mut self, now: Instant) -> Vec<(NodeId, Effect)> {
        let (acceptor, epoch) = (ground::acceptor(self.place), self.proposer.epoch());
        let (mut out, mut answers) = (Vec::new(), Vec::new());
        if self.proposer.deadline().is_some_and(|due| due <= now) {
            self.proposer.tick(now, &mut out);
        }
        for (from, message) in std::mem::take(&mut self.inbox) {
            if let Message::Proposer(message) = message {
                self.proposer.step(now, Input::Received { from, epoch, message }, &mut out);
            } else if let Message::Witness(message) = message {
                let voter = (acceptor, &self.voter);
                answers.extend(self.witness.answer(now, voter, (from, epoch), &message));
            } else if now < self.synced_at {
                self.inbox.push_back((from, message));
            } else if let Message::Acceptor(ToAcceptor::Prepare { ballot, from_slot }) = message
                && self.voter.promised <= Some(ballot)
            {
                self.voter.promised = Some(ballot);
                let promise = ToProposer::Promise {
                    acceptor,
                    ballot,
                    from_slot,
                    accepted: Vec::new(),
                    next_slot: None,
                    trimmed_slot: self.trimmed_slot,
                    learned_slot: Slot::ZERO,
                    led: Vec::new(),
                };
                answers.push(Outbound::Proposer(ballot.proposer, promise));
            }
        }
        let answers = answers.into_iter().map(|it| (acceptor.node(), Effect::Send(it)));
        out.into_iter().map(|it| (ground::proposer(self.place).node(), it)).chain(answers).collect()
    }
}
