//! Tests of the learner, by topic. This file has the host that drives the learner under test, and
//! the helpers that build messages and filter effects.

mod catch_up;
mod checkpoints;
mod epoch;
mod leases;
mod pace;
mod reads;
mod reports;
mod settings;
mod snapshots;
mod uploads;
mod votes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::notices::NOTICES_PER_MESSAGE_MAX;
use super::{
    Effect, EntriesSource, Input, Learner, LearnerConfig, LearnerSettings, LearnerStatus, ReadToken,
};
use crate::kv::{Grant, LeaseId, Request, Tick};
use crate::paxos::event::Event;
use crate::paxos::fixture::*;
use crate::paxos::log_file::tests::{MemoryFiles, part_at};
use crate::paxos::log_file::{LogFile, Marks, StoredEntry, Transfer, snapshot_parts};
use crate::paxos::message::{
    Accepted, Envelope, Identity, Message, Notice, Outbound, SnapshotPart, ToAcceptor, ToGateway,
    ToLearner, ToProposer, Vote,
};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::types::{
    Ballot, Batch, Command, Epoch, EpochDigest, EpochId, FormatVersion, Index, NodeId, Operation,
    Slot,
};

const WINDOW_SLOTS: u64 = 8;
const GAP_MS: u64 = 20;
const RESEND_MS: u64 = 50;
const FILL_AFTER_MS: u64 = 200;
const REPORT_MS: u64 = 500;
/// The distance between two checkpoints, in positions of the log.
const CHECKPOINT_INTERVAL: u64 = 3;
/// Twenty slots with one short value each.
const PROMPT_BYTES: usize = 20 * 64;

/// Returns an encoded snapshot of the state after this many `slots`, and that state.
fn snapshot_after(slots: u64) -> (Vec<u8>, StateMachine) {
    let mut log = StateMachine::new(LIMITS);
    for number in 1..=slots {
        log.deliver(slot(number), ballot(5, 1), value(number)).unwrap();
    }
    (snapshot_parts(&epoch(), &log.snapshot()).flatten().collect(), log)
}

/// Returns the message in which learner `id` sends `part` of its snapshot after slot `number`.
fn snapshot_part(id: u64, number: u64, snapshot: &[u8], offset: usize, part: &[u8]) -> ToLearner {
    ToLearner::Snapshot {
        learner: learner(id),
        part: SnapshotPart { slot: slot(number), offset: to_u64(offset) },
        length: to_u64(snapshot.len()),
        bytes: Bytes::copy_from_slice(part),
    }
}

fn to_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap()
}

/// Returns the requests for entries: the learner that was asked, and the part of a snapshot, if
/// any.
fn part_requests(effects: &[Effect]) -> Vec<(u64, Option<SnapshotPart>)> {
    let part = |(to, message)| {
        if let ToLearner::FetchEntries { part, .. } = message { Some((to, part)) } else { None }
    };
    to_learners(effects).into_iter().filter_map(part).collect()
}

/// A host for the learner under test, which has id 7. The clock, `now`, counts milliseconds.
struct Host {
    learner: Learner,
    now: u64,
    /// All effects so far.
    effects: Vec<Effect>,
    /// The bytes of the snapshot that is being downloaded.
    incoming: Vec<u8>,
}

impl Host {
    fn new(kept: Option<(Epoch, StateMachine)>) -> Self {
        let mut learner = Learner::new(config(), at(0), kept);
        learner.keep_parts_on_disk();
        let mut host = Self { learner, now: 0, effects: Vec::new(), incoming: Vec::new() };
        host.step(Input::Peers {
            learners: learners(),
            proposers: proposers(),
            acceptors: acceptors(),
        });
        host
    }

    /// Returns a learner that has just joined the first epoch.
    fn formed() -> Self {
        let mut host = Self::new(None);
        host.form();
        host.effects.clear();
        host
    }

    /// Makes all acceptors report that the first epoch is in force.
    fn form(&mut self) {
        for id in ACCEPTORS {
            self.receive(identity(id, Some(epoch()), true));
        }
    }

    /// Runs one iteration of the event loop with `input`, and returns the effects.
    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.learner.step(at(self.now), input, &mut out);
        self.learner.flush(at(self.now), &mut out);
        self.install(&mut out);
        self.learner.check_invariants();
        self.effects.extend(out.clone());
        out
    }

    /// Takes the parts of a snapshot out of `out`, and installs it after the last one.
    fn install(&mut self, out: &mut Vec<Effect>) {
        out.retain(|effect| {
            let Effect::KeepPart { offset, bytes } = effect else { return true };
            self.incoming.truncate(usize::try_from(*offset).unwrap());
            self.incoming.extend_from_slice(bytes);
            false
        });
        let Some(arrived) = self.learner.take_arrived() else { return };
        let read = |offset, length| Ok(part_at(&self.incoming, offset, length));
        let Some(transfer) = Transfer::check(arrived.slot, &read) else { return };
        self.learner.begin_install();
        let (mut store, _) = LogFile::open(directory(7), Disk::new(1024), None).unwrap();
        let unpacked = store.unpack(&mut MemoryFiles::default(), &transfer, &read).unwrap();
        self.learner.finish_install(at(self.now), arrived.from, unpacked, out);
    }

    fn receive(&mut self, message: ToLearner) -> Vec<Effect> {
        self.receive_in_epoch(epoch().id(), message)
    }

    /// Passes the learner a message from a node that is in `epoch`.
    fn receive_in_epoch(&mut self, epoch: EpochId, message: ToLearner) -> Vec<Effect> {
        self.step(Input::Received { from: node(1), epoch: Some(epoch), message })
    }

    /// Advances the clock by `ms` milliseconds, and returns the effects of the learner's ticks.
    fn advance(&mut self, ms: u64) -> Vec<Effect> {
        let mut out = Vec::new();
        for _ in 0..ms {
            self.now += 1;
            if self.learner.deadline().is_some_and(|due| due <= at(self.now)) {
                self.learner.tick(at(self.now), &mut out);
                self.learner.flush(at(self.now), &mut out);
            }
        }
        self.effects.extend(out.clone());
        out
    }

    /// Makes slot `number` chosen: a leader proposes a value, and two acceptors vote for it.
    fn choose(&mut self, number: u64) -> Vec<Effect> {
        let mut out = self.receive(proposed(number));
        out.extend(self.receive(vote(4, number)));
        out.extend(self.receive(vote(5, number)));
        out
    }

    /// Submits a read while no round is running. Returns the nonce of the round that it starts.
    fn read(&mut self, token: u64) -> u64 {
        let asked = self.step(Input::Read(ReadToken(token)));
        round_nonce(&asked).unwrap()
    }

    fn status(&self) -> LearnerStatus {
        self.learner.status()
    }

    fn delivered_batches(&self) -> Vec<Batch> {
        let batch = |effect: &Effect| {
            if let Effect::Deliver(delivered) = effect {
                Some(delivered.batch.clone())
            } else {
                None
            }
        };
        self.effects.iter().filter_map(batch).collect()
    }
}

fn config() -> LearnerConfig {
    LearnerConfig {
        me: learner(7),
        cluster: CLUSTER.to_owned(),
        storage: directory(7),
        acceptors: acceptors(),
        first_nonce: 1_000,
        clock: 5,
        settings: LearnerSettings {
            window_slots: WINDOW_SLOTS,
            gap: Duration::from_millis(GAP_MS),
            fill_after: Duration::from_millis(FILL_AFTER_MS),
            resend: Duration::from_millis(RESEND_MS),
            report: Duration::from_millis(REPORT_MS),
            checkpoint_indices: CHECKPOINT_INTERVAL,
            prompt_bytes: PROMPT_BYTES,
            kept_bytes_max: 1 << 20,
        },
    }
}

/// Returns the batch for slot `number`. Slot 1 opens a session, and each later slot writes one
/// value.
fn value(number: u64) -> Batch {
    Batch::of(&[if number == 1 { open(1) } else { write(1, number, &["value"]) }])
}

fn index(number: u64) -> Index {
    Index::new(number)
}

/// Returns the highest index of the list after `slot`.
fn index_of(slot: u64) -> Index {
    index(slot - 1)
}

fn applied(number: u64) -> Outcome {
    Outcome::Applied { first: index(number), last: index(number) }
}

fn accepted(ballot: Ballot, number: u64) -> Accepted {
    Accepted { slot: slot(number), ballot, batch: value(number) }
}

fn proposed(number: u64) -> ToLearner {
    proposed_at(ballot(5, 1), number)
}

fn proposed_at(ballot: Ballot, number: u64) -> ToLearner {
    ToLearner::Proposed(accepted(ballot, number))
}

fn vote(id: u64, number: u64) -> ToLearner {
    vote_at(ballot(5, 1), id, number)
}

fn vote_at(ballot: Ballot, id: u64, number: u64) -> ToLearner {
    let digest = value(number).digest();
    ToLearner::Vote(Vote { acceptor: acceptor(id), slot: slot(number), ballot, digest })
}

/// Returns a page with acceptor `id`'s votes in `slots`. `next` is the first slot of its next page.
fn votes_of(id: u64, slots: std::ops::RangeInclusive<u64>, next: Option<u64>) -> ToLearner {
    ToLearner::Votes {
        acceptor: acceptor(id),
        from_slot: slot(*slots.start()),
        votes: slots.map(|number| accepted(ballot(5, 1), number)).collect(),
        next_slot: next.map(slot),
        trimmed_slot: Slot::ZERO,
    }
}

/// Returns an empty page from acceptor `id`, which has trimmed the slots through `trimmed`.
fn trimmed_votes(id: u64, trimmed: u64) -> ToLearner {
    ToLearner::Votes {
        acceptor: acceptor(id),
        from_slot: slot(1),
        votes: vec![],
        next_slot: None,
        trimmed_slot: slot(trimmed),
    }
}

/// Returns a page with `slots` from learner `id`, which has the slots through `delivered`.
fn entries_of(id: u64, slots: std::ops::RangeInclusive<u64>, delivered: u64) -> ToLearner {
    ToLearner::Entries {
        learner: learner(id),
        entries: slots.map(|number| accepted(ballot(5, 1), number)).collect(),
        delivered_slot: slot(delivered),
    }
}

fn highest_vote(id: u64, nonce: u64, number: u64) -> ToLearner {
    ToLearner::HighestVote { acceptor: acceptor(id), nonce, slot: slot(number) }
}

fn checkpoint(index: Index, hash: u128) -> ToLearner {
    ToLearner::Checkpoint { learner: learner(8), index, requests: 0, hash }
}

fn identity(id: u64, epoch: Option<Epoch>, active: bool) -> ToLearner {
    let acceptor = acceptor(id);
    let storage = directory(id);
    ToLearner::Identity(Identity { nonce: 0, acceptor, storage, epoch, active })
}

fn fetch(from: u64) -> ToAcceptor {
    ToAcceptor::Fetch { from_slot: slot(from) }
}

fn fetch_entries(from: u64) -> ToLearner {
    ToLearner::FetchEntries { learner: learner(7), from_slot: slot(from), part: None }
}

fn durable(through: u64) -> ToAcceptor {
    ToAcceptor::Durable {
        learner: learner(7),
        storage: directory(7),
        slot: slot(through),
        format: FormatVersion::FIRST,
    }
}

/// Returns the numbers of the slots that were delivered.
fn delivered(effects: &[Effect]) -> Vec<u64> {
    let slot = |effect: &Effect| {
        if let Effect::Deliver(delivered) = effect { Some(delivered.slot.get()) } else { None }
    };
    effects.iter().filter_map(slot).collect()
}

fn events(effects: &[Effect]) -> Vec<Event> {
    let event = |effect: &Effect| {
        if let Effect::Event(event) = effect { Some(event.clone()) } else { None }
    };
    effects.iter().filter_map(event).collect()
}

/// Returns the source of each fetch: a learner, or `None` for the acceptors.
fn fetched_from(effects: &[Effect]) -> Vec<Option<NodeId>> {
    let source = |event| if let Event::Fetches { peer, .. } = event { Some(peer) } else { None };
    events(effects).into_iter().filter_map(source).collect()
}

/// Returns the first slot of each page that was requested from another learner.
fn requested_pages(effects: &[Effect]) -> Vec<u64> {
    let slot = |event| {
        if let Event::Fetches { slot, peer: Some(_) } = event { Some(slot.get()) } else { None }
    };
    events(effects).into_iter().filter_map(slot).collect()
}

/// Returns the tokens of the reads that became ready.
fn ready_reads(effects: &[Effect]) -> Vec<u64> {
    let token = |effect: &Effect| {
        if let Effect::Ready { token, .. } = effect { Some(token.0) } else { None }
    };
    effects.iter().filter_map(token).collect()
}

/// Returns the nonce of the first request for an acceptor's highest vote, if there is one.
fn round_nonce(effects: &[Effect]) -> Option<u64> {
    to_acceptors(effects).into_iter().find_map(|(_, message)| {
        if let ToAcceptor::HighestVote { nonce } = message { Some(nonce) } else { None }
    })
}

/// Returns the requests that ask a proposer to decide missing slots.
fn fill_requests(effects: &[Effect]) -> Vec<(u64, ToProposer)> {
    let is_fill = |message: &ToProposer| matches!(message, ToProposer::ResolveSlots { .. });
    to_proposers(effects).into_iter().filter(|(_, message)| is_fill(message)).collect()
}

fn checkpoints(effects: &[Effect]) -> Vec<(Index, u128)> {
    let outgoing = |(_, message)| {
        if let ToLearner::Checkpoint { index, hash, .. } = message {
            Some((index, hash))
        } else {
            None
        }
    };
    to_learners(effects).into_iter().filter_map(outgoing).collect()
}

/// Returns the proposed ticks, each with a clock reading of 17 microseconds.
fn ticks(effects: &[Effect]) -> Vec<Outbound> {
    let tick = |effect: &Effect| {
        if let Effect::Tick(tick) = effect { Some(tick.read_at(17)) } else { None }
    };
    effects.iter().filter_map(tick).collect()
}

fn sent(effects: &[Effect]) -> impl Iterator<Item = Outbound> {
    effects.iter().filter_map(|effect| {
        if let Effect::Send(outbound) = effect { Some(outbound.clone()) } else { None }
    })
}

fn to_acceptors(effects: &[Effect]) -> Vec<(u64, ToAcceptor)> {
    let to = |outbound| {
        if let Outbound::Acceptor(to, message) = outbound {
            Some((u64::from(to.node().get()), message))
        } else {
            None
        }
    };
    sent(effects).filter_map(to).collect()
}

fn to_proposers(effects: &[Effect]) -> Vec<(u64, ToProposer)> {
    let to = |outbound| {
        if let Outbound::Proposer(to, message) = outbound {
            Some((u64::from(to.node().get()), message))
        } else {
            None
        }
    };
    sent(effects).filter_map(to).collect()
}

fn to_learners(effects: &[Effect]) -> Vec<(u64, ToLearner)> {
    let to = |outbound| {
        if let Outbound::Learner(to, message) = outbound {
            Some((u64::from(to.node().get()), message))
        } else {
            None
        }
    };
    sent(effects).filter_map(to).collect()
}

fn to_gateways(effects: &[Effect]) -> Vec<(NodeId, ToGateway)> {
    let to = |outbound| {
        if let Outbound::Gateway(to, message) = outbound { Some((to, message)) } else { None }
    };
    sent(effects).filter_map(to).collect()
}
