//! Directed cases: single executions in which one rule decides, and which random runs hardly ever
//! reach. Most are about changes of the members. Each case moves the roles of the core by hand,
//! with the nodes of the model, and panics if the rule does not hold. `cargo museum` plays a bug's
//! case first.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::paxos::acceptor::{Reply, Request};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::learner::{self, Learner, LearnerConfig, LearnerSettings, ReadToken};
use paxosd_core::paxos::log_file::{Entry, LogFile, Retention, Transfer};
use paxosd_core::paxos::message::{
    Accepted, JournalPressure, Outbound, SnapshotPart, ToAcceptor, ToLearner, ToProposer, Vote,
};
use paxosd_core::paxos::proposer::{Effect, Input, Peers, Proposer, ProposerSettings};
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, EpochDigest, EpochId, FormatVersion,
    Incarnation, LearnerId, NodeId, Operation, Sequence, SessionId, Slot, Succession,
};
use uuid::Uuid;

use super::acceptor::open;
pub use super::cases::{CASES, Case, broken_cases};
use super::ground::{self, LATER, NOW};
use super::proposer::born;
use crate::disk::{Disk, SimStorage, part_of};
use crate::rng::{Of, SimRng};

/// The bytes of a segment in which two large values have no room together.
const SEGMENT_BYTES: usize = 8_192;

/// Execution 2: a value that was not chosen in the old epoch must not compete in the next one.
pub(super) fn void_votes_do_not_enter_the_next_epoch() {
    let mut acceptor = Voter::formed();
    acceptor.turn([(1, accept(ballot(5), 2, value("void", 10)))]);
    let votes = acceptor.promise_after_change();
    assert_eq!(votes, [], "a vote of the old epoch takes part in the next one");
}

/// Execution 8: the summary of a new segment names the next epoch already, and the vote follows it.
pub(super) fn void_votes_do_not_come_back_from_the_journal() {
    let mut acceptor = Voter::formed();
    acceptor.turn([(1, accept(ballot(5), 2, value("chosen", SEGMENT_BYTES / 2)))]);
    acceptor.turn([
        (1, accept(ballot(5), 3, value("void", SEGMENT_BYTES / 2))),
        (1, ToAcceptor::Begun { epoch: second(&[0, 1, 2], 1) }),
    ]);
    acceptor.restart();
    assert_eq!(acceptor.promise(), [], "a restart restores a vote of the old epoch");
}

/// A turn that no segment has room for is written in parts. The first one fills the old segment,
/// and the last one says what can go. The power fails at every moment before the end.
pub(super) fn a_commit_in_parts_releases_nothing_too_early() {
    let large = |slot| (1, accept(ballot(5), slot, value("answered", SEGMENT_BYTES * 2 / 5)));
    let mut acceptor = Voter::formed();
    for slot in 1..=4 {
        acceptor.turn([large(slot)]);
    }
    let (learner, storage) = (ground::learner(), ground::learner_directory());
    let (slot, format) = (Slot::new(4), FormatVersion::FIRST);
    let durable = ToAcceptor::Durable { learner, storage, slot, format };
    let small = (1, accept(ballot(5), 5, value("answered", 10)));
    acceptor.write([small, large(6), large(7), large(8), (1, durable)]);
    for seed in 0..100 {
        let mut disk = acceptor.disk.borrow().clone();
        disk.crash(&mut SimRng::new(seed, Of::Options));
        let disk = Rc::new(RefCell::new(disk));
        let mut restarted = Voter { durable: Some(open(0, &disk)), disk };
        let prepare = ToAcceptor::Prepare { ballot: ballot(9), from_slot: Slot::FIRST };
        let Some(Reply::Promise { accepted, trimmed_slot, .. }) =
            restarted.turn([(1, prepare)]).pop()
        else {
            panic!("it promises nothing");
        };
        let slots: BTreeSet<Slot> = accepted.iter().map(|it| it.slot).collect();
        let is_there = |slot| slot <= trimmed_slot || slots.contains(&slot);
        let all = (1..=4).all(|slot| is_there(Slot::new(slot)));
        assert!(all, "a crash between two parts loses a vote that was answered");
    }
}

/// Somebody puts an acceptor's directory back to an earlier copy. The learner remembers its vote.
pub(super) fn an_old_copy_of_a_directory_does_not_vote() {
    let mut acceptor = Voter::formed();
    let copy = acceptor.disk.borrow().clone();
    acceptor.turn([(1, accept(ballot(5), 1, value("chosen", 10)))]);
    acceptor.disk.replace(copy);
    acceptor.durable = Some(open(0, &acceptor.disk));
    let prepare = ToAcceptor::Prepare { ballot: ballot(9), from_slot: Slot::new(1) };
    let remembered = ToAcceptor::Remembered { ballot: ballot(5), slot: Slot::new(1) };
    let replies = acceptor.turn([(1, remembered), (1, prepare)]);
    let promises = replies.iter().filter(|reply| matches!(reply, Reply::Promise { .. }));
    assert_eq!(promises.count(), 0, "an acceptor without its votes promises");
    assert_eq!(acceptor.promise_after_change(), [], "it votes in the next epoch");
}

/// A person proposes another value for a slot whose value may be chosen.
pub(super) fn a_manual_proposal_replaces_no_vote() {
    let mut acceptor = Voter::formed();
    acceptor.turn([(1, accept(ballot(5), 1, value("chosen", 10)))]);
    let prepare = ToAcceptor::Prepare { ballot: manual_ballot(6), from_slot: Slot::FIRST };
    let other = accept(manual_ballot(6), 1, value("other", 10));
    let reply = acceptor.turn([(1, prepare), (1, other)]).pop();
    assert!(matches!(reply, Some(Reply::Nack { .. })), "a manual proposal replaces a vote");
}

/// Acceptors 0 and 1 have chosen a value. Acceptor 2 missed it, and accepted a manual proposal.
pub(super) fn a_leader_prefers_the_vote_for_a_leader_to_a_manual_vote() {
    let chosen = value("chosen", 10);
    for order in [[0, 2], [2, 0]] {
        let mut leader = Candidate::new();
        for place in order {
            let vote = match place {
                0 => accepted(1, ballot(1), &chosen),
                _ => accepted(1, manual_ballot(2), &value("other", 10)),
            };
            leader.promised(place, vec![vote], 0);
        }
        assert_eq!(leader.proposed().get(&1), Some(&chosen), "a manual vote hides a chosen value");
    }
}

/// Until the last acceptor has voted, it may hold a leader's vote that the next leader prefers.
pub(super) fn a_manual_proposal_is_chosen_only_by_all_acceptors() {
    let mut learner = Reader::new();
    let batch = value("manual", 10);
    let proposal = accepted(1, manual_ballot(2), &batch);
    learner.receive(ground::proposer(0).node(), ToLearner::Proposed(proposal));
    for place in 0..ground::ACCEPTORS {
        let acceptor = ground::acceptor(place);
        let vote =
            Vote { acceptor, slot: Slot::FIRST, ballot: manual_ballot(2), digest: batch.digest() };
        learner.receive(acceptor.node(), ToLearner::Vote(vote));
        let is_delivered = learner.out.iter().any(|it| matches!(it, learner::Effect::Deliver(_)));
        assert_eq!(is_delivered, place + 1 == ground::ACCEPTORS, "a manual value needs all votes");
    }
}

/// A leader that finds a seal proposes it again, and nothing above it, whoever asks for more.
pub(super) fn nothing_is_proposed_above_a_seal() {
    let mut leader = Candidate::new();
    let seal = Batch::seal(&second(&[0, 1, 2], 1));
    leader.promised(0, vec![accepted(1, ballot(1), &seal)], 0);
    leader.promised(1, vec![], 0);
    assert_eq!(leader.proposed(), BTreeMap::from([(1, seal.clone())]), "it proposes the seal");
    let more = ToProposer::ResolveSlots { from_slot: Slot::new(2), through: Slot::new(3) };
    leader.receive(ground::learner().node(), more);
    assert_eq!(leader.proposed(), BTreeMap::from([(1, seal)]), "it proposes above the seal");
}

/// Execution 1: acceptor 0 accepted the seal from the first leader. The second leader did not find
/// it, and a value of its own is chosen above it.
pub(super) fn a_seal_below_a_later_leaders_value_is_void() {
    let mut leader = Candidate::new();
    let seal = Batch::seal(&second(&[0, 1, 2], 1));
    let chosen = value("chosen", 10);
    leader.promised(0, vec![accepted(1, ballot(1), &seal), accepted(2, ballot(2), &chosen)], 0);
    leader.promised(2, vec![], 0);
    let expected = BTreeMap::from([(1, Batch::noop()), (2, chosen)]);
    assert_eq!(leader.proposed(), expected, "a void seal hides a chosen value");
}

/// Execution 5: the seal reached one acceptor only. Other values were chosen and trimmed since.
pub(super) fn a_seal_in_a_trimmed_slot_is_over() {
    let mut leader = Candidate::new();
    let seal = Batch::seal(&second(&[0, 1, 2], 1));
    leader.promised(0, vec![], 2);
    leader.promised(1, vec![accepted(1, ballot(1), &seal)], 0);
    let (_, submission) = ground::command(1, ballot(9), Slot::new(3));
    let expected = BTreeMap::from([(3, ground::batch_of(&submission))]);
    let session = submission.id.session;
    let submit = ToProposer::Submit { session, number: 1, commands: vec![submission] };
    leader.receive(ground::gateway(), submit);
    assert_eq!(leader.proposed(), expected, "a trimmed seal ends the epoch");
}

/// Execution 6: the acceptors of the next epoch know nothing of what lies below the seal.
pub(super) fn phase_1_begins_after_the_seal() {
    let mut leader = Candidate::new();
    let next = second(&[0, 1, 2], 5);
    leader.receive(ground::learner().node(), ToProposer::Epoch(Some(next.clone())));
    leader.epoch = next.id();
    leader.campaign(20);
    leader.promised(0, vec![], 5);
    leader.promised(1, vec![], 5);
    let below = ToProposer::ResolveSlots { from_slot: Slot::new(2), through: Slot::new(3) };
    leader.receive(ground::learner().node(), below);
    leader.campaign(30);
    assert!(leader.prepared.1 > Slot::new(5), "phase 1 covers slots of the old epoch");
}

/// A seal may lie in the next slot of an acceptor that has not answered.
pub(super) fn a_new_leader_settles_the_members() {
    let mut leader = Candidate::new();
    let (learner, format) = (ground::learner(), Some(FormatVersion::MEMBERS));
    leader.receive(
        learner.node(),
        ToProposer::Delivered { learner, slot: Slot::ZERO, format, quota: None, file: None },
    );
    leader.promised(0, vec![accepted(1, ballot(1), &value("chosen", 10))], 0);
    leader.promised(1, vec![], 0);
    assert_eq!(leader.proposed().get(&2), Some(&Batch::noop()), "a seal can still be chosen");
}

/// The successor may die before it leads.
pub(super) fn a_leader_that_hands_over_can_lead_again() {
    let mut leader = Candidate::new();
    leader.promised(0, vec![], 0);
    leader.promised(1, vec![], 0);
    let (proposer, successor) = (&mut leader.proposer, ground::proposer(1));
    let peers = Peers { proposers: [successor].into(), ..Peers::default() };
    for input in [Input::Peers(peers), Input::LinkUp(successor.node())] {
        proposer.step(NOW, input, &mut Vec::new());
    }
    assert_eq!(proposer.hand_over(NOW, successor), Ok(()));
    proposer.flush(NOW, &mut Vec::new());
    assert!(!proposer.status(NOW).is_leader, "it has handed over");
    assert!(proposer.deadline().is_some(), "it never leads again");
}

/// Execution 3: one vote is no quorum of three acceptors, but it is one of the next epoch.
pub(super) fn votes_count_only_in_their_own_epoch() {
    let mut learner = Reader::new();
    let void = value("void", 10);
    let (acceptor, leader) = (ground::acceptor(0), ground::proposer(0).node());
    let vote = Vote { acceptor, slot: Slot::new(2), ballot: ballot(1), digest: void.digest() };
    learner.receive(leader, ToLearner::Proposed(accepted(2, ballot(1), &void)));
    learner.receive(acceptor.node(), ToLearner::Vote(vote));
    learner.enter(second(&[0], 1));
    // A later vote makes it count again.
    learner.receive(acceptor.node(), ToLearner::Vote(Vote { slot: Slot::new(3), ..vote }));
    let is_delivery = |effect: &&learner::Effect| matches!(effect, learner::Effect::Deliver(_));
    let delivered = learner.out.iter().filter(is_delivery);
    assert_eq!(delivered.count(), 1, "only the seal is chosen");
}

/// Execution 4: the seal is the highest vote that a read hears of. When the learner delivers it,
/// writes of the next epoch may have been answered already.
pub(super) fn a_read_that_waits_for_the_seal_asks_again() {
    let mut learner = Reader::new();
    learner.step(learner::Input::Read(ReadToken(1)));
    let questions = |learner: &Reader| {
        let nonce = |effect: &learner::Effect| {
            let learner::Effect::Send(Outbound::Acceptor(_, question)) = effect else {
                return None;
            };
            let ToAcceptor::HighestVote { nonce } = question else { return None };
            Some(*nonce)
        };
        learner.out.iter().filter_map(nonce).collect::<BTreeSet<_>>()
    };
    let nonce = questions(&learner).pop_first().expect("it asks the acceptors");
    for place in [0, 2] {
        let acceptor = ground::acceptor(place);
        let answer = ToLearner::HighestVote { acceptor, nonce, slot: Slot::FIRST };
        learner.receive(acceptor.node(), answer);
    }
    learner.enter(second(&[0, 1, 2], 1));
    let is_answer = |effect: &learner::Effect| matches!(effect, learner::Effect::Ready { .. });
    assert!(!learner.out.iter().any(is_answer), "a read is answered at the seal");
    assert_eq!(questions(&learner).len(), 2, "it asks the acceptors of the next epoch");
}

/// The acceptors are empty, but a learner may know that the cluster exists.
pub(super) fn a_cluster_is_formed_after_the_learners_answered() {
    let mut proposer = Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]);
    let mut out = Vec::new();
    for place in 0..ground::ACCEPTORS {
        let from = ground::acceptor(place).node();
        let message = ToProposer::Identity(ground::identity(place, None));
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    }
    let forms = |out: &[Effect]| {
        let form = |effect: &&Effect| {
            matches!(effect, Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { .. })))
        };
        out.iter().filter(form).count()
    };
    assert_eq!(forms(&out), 0, "it forms a cluster that a learner may know");
    let (from, message) = (ground::learner().node(), ToProposer::Epoch(None));
    proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    assert_eq!(forms(&out), ground::ACCEPTORS, "everybody has answered");
}

/// All machines of the file are new, and the cluster lives on those that they replace.
pub(super) fn a_machine_that_joins_forms_no_cluster() {
    let learner = Learner::new(learner_config(), NOW, None);
    let mut reader = Reader { learner, ..Reader::new() };
    reader.learner.only_join();
    reader.receive(ground::proposer(0).node(), ToLearner::AskEpoch);
    let mut answers = Vec::new();
    for effect in reader.out {
        if let learner::Effect::Send(Outbound::Proposer(_, answer)) = effect {
            answers.push((ground::learner().node(), answer));
        }
    }
    assert_eq!(answers.len(), 1, "the learner answers");
    answers.extend((0..ground::ACCEPTORS).map(|place| {
        (ground::acceptor(place).node(), ToProposer::Identity(ground::identity(place, None)))
    }));
    let mut proposer = Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]);
    let mut out = Vec::new();
    for (from, message) in answers {
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    }
    let forms = |effect: &Effect| {
        matches!(effect, Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { .. })))
    };
    assert!(!out.iter().any(forms), "a machine that joins forms an empty cluster");
}

/// A learner was restored from a backup, so the new cluster continues after that.
pub(super) fn a_restored_log_is_not_left_out() {
    let mut proposer = Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]);
    let mut out = Vec::new();
    let mut tell = |from, message| {
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    };
    let (first, last) = (ground::epoch(), (Slot::new(5), ballot(1)));
    let restored = Epoch::restored(first.cluster, first.limits, EpochDigest(1), last);
    tell(ground::learner().node(), ToProposer::Epoch(Some(restored)));
    for place in 0..ground::ACCEPTORS {
        let identity = ground::identity(place, None);
        tell(ground::acceptor(place).node(), ToProposer::Identity(identity));
    }
    let seal_of = |effect: &Effect| {
        let Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { epoch })) = effect else {
            return None;
        };
        Some(epoch.seal())
    };
    let formed = out.iter().find_map(seal_of);
    assert_eq!(formed, Some(Slot::new(5)), "the cluster begins without the restored log");
}

/// The witnesses answer, but the promises never come.
pub(super) fn a_candidate_without_promises_lets_others_go_first() {
    let (timeout, step) = (Duration::from_millis(300), Duration::from_millis(50));
    let Candidate { mut proposer, epoch, prepared: (ballot, _), .. } = Candidate::new();
    let settings = ProposerSettings {
        timeout,
        heartbeat: step,
        resend: timeout,
        ..ground::proposer_config(0, 1).settings
    };
    let (mut now, out) = (NOW, &mut Vec::new());
    proposer.step(now, Input::Settings(settings), out);
    while proposer.status(now).in_election {
        now = now + step;
        for acceptor in (0..ground::ACCEPTORS).map(ground::acceptor) {
            let (from, pressure) = (acceptor.node(), JournalPressure::default());
            let message = ToProposer::HeartbeatAck { acceptor, ballot, pressure };
            proposer.step(now, Input::LinkUp(from), out);
            proposer.step(now, Input::Received { from, epoch: Some(epoch), message }, out);
        }
        proposer.tick(now, out);
    }
    assert!(proposer.deadline() > Some(now + timeout * 2), "one candidate blocks all others");
}

/// No node can read its files for a while, so none knows of the cluster.
pub(super) fn refusals_to_form_cause_no_more_requests() {
    let (mut proposer, mut out) =
        (Proposer::new(ground::proposer_config(0, 1), NOW, [0; 32]), Vec::new());
    let refusals = (0..ground::ACCEPTORS).cycle().take(100).map(|place| {
        let identity = ground::identity(place, None);
        (ground::acceptor(place).node(), ToProposer::Identity(identity))
    });
    for (from, message) in
        [(ground::learner().node(), ToProposer::Epoch(None))].into_iter().chain(refusals)
    {
        proposer.step(NOW, Input::Received { from, epoch: None, message }, &mut out);
    }
    out.retain(|it| matches!(it, Effect::Send(Outbound::Acceptor(_, ToAcceptor::Form { .. }))));
    assert!((1..50).contains(&out.len()), "requests to form a cluster multiply");
}

/// Acceptor 0 on its disk.
struct Voter {
    disk: Rc<RefCell<Disk>>,
    durable: Option<Durable<SimStorage>>,
}

impl Voter {
    fn formed() -> Self {
        let disk = Disk::new(ground::directory(0), SEGMENT_BYTES);
        let disk = Rc::new(RefCell::new(disk));
        let mut voter = Self { durable: Some(open(0, &disk)), disk };
        voter.turn([(1, ToAcceptor::Form { epoch: ground::epoch() })]);
        voter
    }

    /// One turn with messages of these epochs.
    fn turn<const N: usize>(&mut self, messages: [(u64, ToAcceptor); N]) -> Vec<Reply> {
        let replies = self.write(messages);
        self.disk.borrow_mut().settle();
        replies
    }

    /// Likewise, but the disk has not said yet that all is durable.
    fn write<const N: usize>(&mut self, messages: [(u64, ToAcceptor); N]) -> Vec<Reply> {
        let requests = messages.map(|(number, message)| {
            let next = second(&[0, 1, 2], 1);
            let epoch = if number == 1 { ground::epoch() } else { next };
            let from = ground::proposer(0).node();
            ((), Request { from, epoch: Some(epoch.id()), message })
        });
        let durable = self.durable.take().expect("it is up");
        let (durable, answers) = durable.turn(requests).expect("the disk works");
        self.durable = Some(durable);
        answers.into_iter().map(|((), answer)| answer.reply).collect()
    }

    fn restart(&mut self) {
        self.durable = None;
        self.disk.borrow_mut().crash(&mut SimRng::new(0, Of::Options));
        self.durable = Some(open(0, &self.disk));
    }

    /// The votes that it tells a leader of the second epoch, which has just begun.
    fn promise_after_change(&mut self) -> Vec<Accepted> {
        self.turn([(2, ToAcceptor::Begun { epoch: second(&[0, 1, 2], 1) })]);
        self.promise()
    }

    /// The votes that it tells a leader of the second epoch.
    fn promise(&mut self) -> Vec<Accepted> {
        let prepare = ToAcceptor::Prepare { ballot: ballot(9), from_slot: Slot::new(2) };
        match self.turn([(2, prepare)]).pop() {
            Some(Reply::Promise { accepted, .. }) => accepted,
            other => panic!("it promises nothing: {other:?}"),
        }
    }
}

/// Proposer 0 in phase 1, and everything that it proposes.
struct Candidate {
    proposer: Proposer,
    epoch: EpochId,
    prepared: (Ballot, Slot),
    proposed: BTreeMap<u64, Batch>,
}

impl Candidate {
    fn new() -> Self {
        let mut proposer = born(0, 1);
        let settings = ProposerSettings {
            fill_slots_max: 10,
            heartbeat: Duration::ZERO,
            ..ground::proposer_config(0, 1).settings
        };
        proposer.step(NOW, Input::Settings(settings), &mut Vec::new());
        let (epoch, prepared) = (ground::epoch().id(), (ballot(1), Slot::ZERO));
        let mut candidate = Self { proposer, epoch, prepared, proposed: BTreeMap::new() };
        candidate.campaign(8);
        candidate
    }

    /// Begins phase 1 above this round: another leader resigns in its favour.
    fn campaign(&mut self, round: u64) {
        let mut out = Vec::new();
        self.proposer.tick(LATER, &mut out);
        self.see(out);
        let rival = ground::proposer(1);
        let ballot = Ballot { round, proposer: rival, incarnation: Incarnation(1) };
        self.receive(rival.node(), ToProposer::Resign { ballot });
        assert!(self.prepared.0.round > round, "it begins phase 1");
    }

    fn promised(&mut self, place: usize, accepted: Vec<Accepted>, trimmed: u64) {
        let (ballot, from_slot) = self.prepared;
        let promise = ToProposer::Promise {
            acceptor: ground::acceptor(place),
            ballot,
            from_slot,
            accepted,
            next_slot: None,
            trimmed_slot: Slot::new(trimmed),
            learned_slot: Slot::ZERO,
            led: Vec::new(),
        };
        self.receive(ground::acceptor(place).node(), promise);
    }

    fn receive(&mut self, from: NodeId, message: ToProposer) {
        let mut out = Vec::new();
        let input = Input::Received { from, epoch: Some(self.epoch), message };
        self.proposer.step(NOW, input, &mut out);
        self.proposer.flush(NOW, &mut out);
        self.proposer.check_invariants();
        self.see(out);
    }

    fn see(&mut self, out: Vec<Effect>) {
        for effect in out {
            match effect {
                Effect::Event(Event::Prepares { ballot, from_slot }) => {
                    self.prepared = (ballot, from_slot);
                }
                Effect::Send(Outbound::Acceptor(_, ToAcceptor::Accept { slot, batch, .. })) => {
                    self.proposed.insert(slot.get(), batch);
                }
                Effect::Send(_) | Effect::Event(_) | Effect::Epoch(_) | Effect::Left => {}
            }
        }
    }

    fn proposed(&self) -> BTreeMap<u64, Batch> {
        self.proposed.clone()
    }
}

/// Acceptors delete what learners report, so a learner must not report a snapshot too early.
pub(super) fn a_snapshot_counts_when_it_is_on_disk() {
    let mut reader = Reader::new();
    reader.learner.keep_parts_on_disk();
    let mut sender = Keeper::new();
    let slot = sender.save_next();
    let bytes = sender.files.0.borrow().snapshots.values().next().cloned();
    let bytes = bytes.expect("there is a snapshot before something is deleted");
    let learner = LearnerId(ground::gateway());
    let part = SnapshotPart { slot, offset: 0 };
    let length = u64::try_from(bytes.len()).expect("a snapshot is short");
    let read = |offset, length| Ok(part_of(&bytes, offset, length));
    let whole = ToLearner::Snapshot { learner, part, length, bytes: bytes.clone() };
    reader.receive(learner.node(), whole);
    let arrived = reader.learner.take_arrived().expect("it is taken");
    let transfer = Transfer::check(arrived.slot, &read).expect("it is whole");
    let Keeper { mut store, mut files, .. } = Keeper::new();
    let unpacked = store.as_mut().expect("it is open").unpack(&mut files, &transfer, &read);
    let unpacked = unpacked.expect("the simulated disk works");
    reader.learner.finish_install(NOW, learner, unpacked, &mut reader.out);
    let durable = reader.learner.status().durable_slot;
    assert_eq!(durable, Slot::ZERO, "a learner reports a snapshot that is not on its disk");
}

/// Under load, a transfer would otherwise begin again and again.
pub(super) fn a_snapshot_stays_while_it_is_fetched() {
    let mut keeper = Keeper::new();
    let first = keeper.save_next();
    keeper.save_next();
    let kept = Some((ground::epoch(), keeper.log.clone()));
    let mut reader = Reader { learner: Learner::new(learner_config(), NOW, kept), ..Reader::new() };
    reader.step(learner::Input::Deleted(first, keeper.log.index()));
    let learner = LearnerId(ground::gateway());
    let fetch = ToLearner::FetchEntries { learner, from_slot: Slot::FIRST, part: None };
    reader.receive(learner.node(), fetch);
    keeper.store.as_mut().expect("it is open").hold(reader.learner.held_slot(NOW));
    keeper.save_next();
    let is_kept = keeper.files.0.borrow().snapshots.keys().any(|cut| cut.slot == first);
    assert!(is_kept, "a learner deletes the snapshot that another one is fetching");
}

/// The log of a learner that keeps slots for one millisecond.
struct Keeper {
    store: Option<LogFile<SimStorage>>,
    files: SimStorage,
    log: StateMachine,
}

impl Keeper {
    fn new() -> Self {
        let disk = Disk::new(ground::learner_directory(), SEGMENT_BYTES);
        let files = SimStorage(Rc::new(RefCell::new(disk)));
        let opened = LogFile::open(ground::learner_directory(), files.clone(), None);
        let store = opened.and_then(|(store, _)| store.keep_epoch(ground::epoch())).ok();
        Self { store, files, log: StateMachine::new(ground::epoch().limits) }
    }

    /// Delivers a slot a millisecond after the last one, and makes a snapshot there.
    fn save_next(&mut self) -> Slot {
        let id = CommandId { session: SessionId(Uuid::nil()), sequence: Sequence(1) };
        let operation = Operation::RaiseFormat { version: FormatVersion::NEWEST };
        let raise = Command { id, lowest_open: Sequence(1), origin: ground::gateway(), operation };
        let slot = self.log.slot().next();
        let delivered = self.log.deliver(slot, ballot(1), Batch::of(&[raise]));
        let entry = Entry { delivered: delivered.expect("this program can read it"), at_ms: 0 };
        let stored = self.store.take().expect("it is open").append(&[entry]);
        let store = self.store.insert(stored.expect("the simulated disk works").0);
        let retention = Retention { age_ms: Some(1), ..Retention::default() };
        let saved = store.save(&mut self.files, &self.log.snapshot(), retention, slot.get());
        saved.expect("the simulated disk works");
        slot
    }
}

/// The learner, with everything that it does.
struct Reader {
    learner: Learner,
    epoch: EpochId,
    out: Vec<learner::Effect>,
}

impl Reader {
    fn new() -> Self {
        Self { learner: formed_learner(), epoch: ground::epoch().id(), out: Vec::new() }
    }

    fn step(&mut self, input: learner::Input) {
        self.learner.step(NOW, input, &mut self.out);
        self.learner.flush(NOW, &mut self.out);
        self.learner.check_invariants();
    }

    fn receive(&mut self, from: NodeId, message: ToLearner) {
        self.step(learner::Input::Received { from, epoch: Some(self.epoch), message });
    }

    /// Hears that this epoch has begun.
    fn enter(&mut self, next: Epoch) {
        let id = next.id();
        self.receive(ground::proposer(0).node(), ToLearner::Epoch(Some(next)));
        self.epoch = id;
    }
}

/// A learner of the first epoch that has delivered nothing.
pub(super) fn formed_learner() -> Learner {
    let log = StateMachine::new(ground::epoch().limits);
    Learner::new(learner_config(), NOW, Some((ground::epoch(), log)))
}

/// The second epoch, with the acceptors at these places, whose seal stands in this slot.
pub(super) fn second(places: &[usize], seal: u64) -> Epoch {
    let first = ground::epoch();
    let founded = first.id().founded;
    let acceptors = places.iter().map(|&it| (ground::acceptor(it), ground::directory(it)));
    let succession =
        Succession { number: 2, founded, seal: Slot::new(seal), ballot: ballot(1), file: None };
    Epoch { acceptors: acceptors.collect(), succession: Some(succession), ..first }
}

pub(super) fn ballot(round: u64) -> Ballot {
    Ballot { round, proposer: ground::proposer(1), incarnation: Incarnation(1) }
}

fn manual_ballot(round: u64) -> Ballot {
    Ballot { incarnation: Incarnation(0), ..ballot(round) }
}

fn value(text: &str, bytes: usize) -> Batch {
    let id = CommandId { session: SessionId(Uuid::from_u128(1 << 32)), sequence: Sequence(1) };
    let value = Bytes::from(format!("{text:bytes$}"));
    let operation = Operation::Write { key: None, guards: None, values: vec![value] };
    Batch::of(&[Command { id, lowest_open: Sequence(1), origin: ground::gateway(), operation }])
}

fn accepted(slot: u64, ballot: Ballot, batch: &Batch) -> Accepted {
    Accepted { slot: Slot::new(slot), ballot, batch: batch.clone() }
}

fn accept(ballot: Ballot, slot: u64, batch: Batch) -> ToAcceptor {
    let first_unchosen = Slot::FIRST;
    ToAcceptor::Accept { ballot, slot: Slot::new(slot), first_unchosen, learner: None, batch }
}

pub(super) fn learner_config() -> LearnerConfig {
    let acceptors: Vec<AcceptorId> = (0..ground::ACCEPTORS).map(ground::acceptor).collect();
    LearnerConfig {
        me: ground::learner(),
        cluster: ground::epoch().cluster,
        storage: ground::learner_directory(),
        acceptors: acceptors.into_iter().collect(),
        first_nonce: 1,
        clock: 1,
        settings: LearnerSettings {
            window_slots: 100,
            gap: Duration::from_secs(1),
            fill_after: Duration::from_secs(1),
            resend: Duration::from_secs(1),
            report: Duration::from_secs(1),
            checkpoint_indices: 1_000,
            prompt_bytes: 1 << 20,
            kept_bytes_max: 1 << 20,
        },
    }
}
