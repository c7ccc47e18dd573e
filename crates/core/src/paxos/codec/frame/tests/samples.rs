//! The messages whose bytes are pinned: at least one of each kind, and of each variant inside it.
//!
//! The fields of a sample have different values, none of which is a default. So the bytes change
//! if two fields are swapped, or if one is dropped.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use uuid::Uuid;

use crate::kv;
use crate::paxos::log_file::StoredEntry;
use crate::paxos::message::{
    Accepted, Envelope, ForwardedRead, Identity, JournalPressure, Message, Notice, ReadPage,
    Reading, Refusal, RejectReason, Repair, SnapshotPart, Space, Subject, Submission, ToAcceptor,
    ToGateway, ToLearner, ToPreVoteResponder, ToProposer, ToRelay, Vote,
};
use crate::paxos::old_users::{ComparedUsers, UsersMark, UsersReport};
use crate::paxos::state_machine::Outcome;
use crate::types::machines::SealedTable;
use crate::types::{
    AcceptorId, Ballot, Batch, BatchDigest, CommandId, Epoch, EpochDigest, EpochId, FileRecord,
    FormatVersion, Incarnation, Index, LearnerId, Listing, LogLimits, NodeId, ProposerId, Revision,
    Sequence, SessionId, Slot, StorageId, Succession,
};

const NONCE: u64 = 0x1234;
const SLOT: Slot = Slot::new(101);
const SECOND_SLOT: Slot = Slot::new(102);
const THIRD_SLOT: Slot = Slot::new(103);
const INDEX: Index = Index::new(201);
const SECOND_INDEX: Index = Index::new(202);
const SESSION: SessionId = SessionId(Uuid::from_u128(0x1011_1213_1415_1617_1819_1a1b_1c1d_1e1f));
const STORAGE: StorageId = StorageId(Uuid::from_u128(0x2021_2223_2425_2627_2829_2a2b_2c2d_2e2f));
const HASH: u128 = 0x3031_3233_3435_3637_3839_3a3b_3c3d_3e3f;
const FOUNDED: EpochDigest = EpochDigest(0x4041_4243_4445_4647);

/// Messages, each with the name of its line in `pinned.txt`.
type Named<T> = Vec<(&'static str, T)>;

/// Returns all samples by their names.
pub(super) fn samples() -> BTreeMap<String, Envelope> {
    let mut samples = BTreeMap::new();
    add(&mut samples, "acceptor", to_acceptor(), Message::Acceptor);
    add(&mut samples, "pre-vote", to_pre_vote_responder(), Message::Witness);
    add(&mut samples, "proposer", acceptor_to_proposer(), Message::Proposer);
    add(&mut samples, "proposer", others_to_proposer(), Message::Proposer);
    add(&mut samples, "learner", to_learner(), Message::Learner);
    add(&mut samples, "learner", between_learners(), Message::Learner);
    add(&mut samples, "gateway", to_gateway(), Message::Gateway);
    add(&mut samples, "relay", to_relay(), Message::Relay);

    // The samples above have the first epoch in their header. These have its two other forms.
    let later = EpochId { founded: FOUNDED, number: 3, digest: EpochDigest(0x5051_5253) };
    for (name, epoch) in [("header/no-epoch", None), ("header/later-epoch", Some(later))] {
        let message = Message::Acceptor(ToAcceptor::HighestVote { nonce: NONCE });
        samples.insert(name.to_owned(), Envelope { epoch, ..envelope(message) });
    }
    samples
}

fn add<T>(
    samples: &mut BTreeMap<String, Envelope>,
    receiver: &str,
    messages: Named<T>,
    wrap: fn(T) -> Message,
) {
    for (name, message) in messages {
        let replaced = samples.insert(format!("{receiver}/{name}"), envelope(wrap(message)));
        assert!(replaced.is_none(), "two samples are named {receiver}/{name}");
    }
}

fn to_acceptor() -> Named<ToAcceptor> {
    let accept = |learner| ToAcceptor::Accept {
        ballot: ballot(),
        slot: SLOT,
        first_unchosen: SECOND_SLOT,
        learner,
        batch: batch("batch"),
    };
    let durable = ToAcceptor::Durable {
        learner: learner(),
        storage: STORAGE,
        slot: SLOT,
        format: FormatVersion::new(10),
    };
    vec![
        ("identify", ToAcceptor::Identify { nonce: NONCE }),
        ("form", ToAcceptor::Form { epoch: first_epoch() }),
        ("begun-with-file", ToAcceptor::Begun { epoch: later_epoch(Some(listing())) }),
        ("begun-with-table", ToAcceptor::Begun { epoch: epoch_with_table() }),
        ("prepare", ToAcceptor::Prepare { ballot: ballot(), from_slot: SLOT }),
        ("accept", accept(None)),
        ("accept-with-learner", accept(Some(learner()))),
        ("highest-vote", ToAcceptor::HighestVote { nonce: NONCE }),
        ("fetch", ToAcceptor::Fetch { from_slot: SLOT }),
        ("durable", durable),
        ("remembered", ToAcceptor::Remembered { ballot: ballot(), slot: SLOT }),
    ]
}

fn to_pre_vote_responder() -> Named<ToPreVoteResponder> {
    vec![
        ("heartbeat", ToPreVoteResponder::Heartbeat { ballot: ballot() }),
        ("is-leader-alive", ToPreVoteResponder::IsLeaderAlive { nonce: NONCE }),
        ("resign", ToPreVoteResponder::Resign { ballot: ballot() }),
    ]
}

fn acceptor_to_proposer() -> Named<ToProposer> {
    let promise = |learned_slot| ToProposer::Promise {
        acceptor: acceptor(),
        ballot: ballot(),
        from_slot: SLOT,
        accepted: two_accepted(),
        next_slot: Some(SECOND_SLOT),
        trimmed_slot: THIRD_SLOT,
        learned_slot,
        led: vec![(Slot::new(104), other_ballot())],
    };
    let nack =
        |slot, refusal| ToProposer::Nack { acceptor: acceptor(), ballot: ballot(), slot, refusal };
    let leader_alive = ToProposer::LeaderAlive {
        acceptor: acceptor(),
        nonce: NONCE,
        led: true,
        promised: Some(ballot()),
    };
    let heartbeat_ack = ToProposer::HeartbeatAck {
        acceptor: acceptor(),
        ballot: ballot(),
        pressure: JournalPressure { full: true, lagging: two_learners() },
    };
    vec![
        ("identity", ToProposer::Identity(identity())),
        ("promise", promise(Slot::ZERO)),
        ("promise-learned", promise(SLOT)),
        ("vote", ToProposer::Vote(vote())),
        ("nack-promised", nack(None, Refusal::Promised(other_ballot()))),
        ("nack-trimmed", nack(Some(SLOT), Refusal::Trimmed(SECOND_SLOT))),
        ("nack-beyond-window", nack(Some(SLOT), Refusal::BeyondWindow(SECOND_SLOT))),
        ("nack-other-value", nack(Some(SLOT), Refusal::OtherValue)),
        ("nack-not-promised", nack(Some(SLOT), Refusal::NotPromised)),
        ("leader-alive", leader_alive),
        ("heartbeat-ack", heartbeat_ack),
    ]
}

fn others_to_proposer() -> Named<ToProposer> {
    let users = |report| ToProposer::Users(Box::new(report));
    let own = UsersMark { level_ms: 1, revision: Revision::new(2), version: 3, digest: 4 };
    let compared = ComparedUsers { is_waived: true, marks: vec![own] };
    let commands = vec![
        Submission { id: command_id(1), command: Bytes::from("first") },
        Submission { id: command_id(2), command: Bytes::from("second") },
    ];
    let delivered = ToProposer::Delivered {
        learner: learner(),
        slot: SLOT,
        format: Some(FormatVersion::new(10)),
        quota: Some(kv::Quota { max_bytes: 401, history_ms: 402 }),
        file: Some(FileRecord { founded: FOUNDED, number: 403, listing: listing() }),
    };
    vec![
        ("heartbeat", ToProposer::Heartbeat { ballot: ballot() }),
        ("resign", ToProposer::Resign { ballot: ballot() }),
        ("submit", ToProposer::Submit { session: SESSION, number: 404, commands }),
        ("resolve-slots", ToProposer::ResolveSlots { from_slot: SLOT, through: SECOND_SLOT }),
        ("delivered", delivered),
        ("stored", ToProposer::Stored { learner: learner(), nonce: NONCE }),
        ("ask-epoch", ToProposer::AskEpoch),
        ("epoch", ToProposer::Epoch(Some(first_epoch()))),
        ("no-epoch", ToProposer::Epoch(None)),
        ("space-enough", ToProposer::Space(Space::Enough)),
        ("space-short", ToProposer::Space(Space::Short)),
        ("space-journal-full", ToProposer::Space(Space::JournalFull)),
        ("space-exhausted", ToProposer::Space(Space::Exhausted)),
        ("joins", ToProposer::Joins),
        ("restored-users", users(UsersReport::Restored { epoch: EpochDigest(5), own, compared })),
        ("old-users", users(UsersReport::Old { marks: Some(vec![own]), only_joins: true })),
        ("unread-users", users(UsersReport::Old { marks: None, only_joins: false })),
    ]
}

fn to_learner() -> Named<ToLearner> {
    let votes = ToLearner::Votes {
        acceptor: acceptor(),
        from_slot: SLOT,
        votes: two_accepted(),
        next_slot: Some(SECOND_SLOT),
        trimmed_slot: THIRD_SLOT,
    };
    let await_stored = ToLearner::AwaitStored { nonce: NONCE, slot: SLOT, leaving: two_learners() };
    let reading = Reading { linearizable: true, after: INDEX, from: Some(SECOND_INDEX), limit: 50 };
    let lookup = Subject::Keys { linearizable: true, lookup: Bytes::from("lookup") };
    let questions = vec![
        ForwardedRead { number: 1, subject: Subject::Values(reading) },
        ForwardedRead { number: 2, subject: lookup },
    ];
    vec![
        ("vote", ToLearner::Vote(vote())),
        ("proposed", ToLearner::Proposed(accepted(SLOT, "batch"))),
        ("chosen", ToLearner::Chosen(accepted(SLOT, "batch"))),
        ("heartbeat", ToLearner::Heartbeat { ballot: ballot(), first_unchosen: SLOT }),
        ("votes", votes),
        ("highest-vote", ToLearner::HighestVote { acceptor: acceptor(), nonce: NONCE, slot: SLOT }),
        ("identity", ToLearner::Identity(identity())),
        ("await-stored", await_stored),
        ("ask-epoch", ToLearner::AskEpoch),
        ("epoch", ToLearner::Epoch(Some(first_epoch()))),
        ("no-epoch", ToLearner::Epoch(None)),
        ("questions", ToLearner::Questions { gateway: node(9), questions }),
    ]
}

fn between_learners() -> Named<ToLearner> {
    let learner = learner();
    let part = SnapshotPart { slot: SECOND_SLOT, offset: 501 };
    let fetch = |part| ToLearner::FetchEntries { learner, from_slot: SLOT, part };
    let snapshot = ToLearner::Snapshot { learner, part, length: 502, bytes: Bytes::from("part") };
    let entries = ToLearner::Entries { learner, entries: two_accepted(), delivered_slot: SLOT };
    let checkpoint = ToLearner::Checkpoint { learner, index: INDEX, requests: 503, hash: HASH };
    let entry = StoredEntry {
        slot: SLOT,
        ballot: ballot(),
        first_index: Index::new(203),
        skipped: vec![1, 3],
        at_ms: 504,
        batch: batch("batch"),
    };
    let values = Repair::Values { from: INDEX, deleted: SECOND_INDEX, entries: vec![entry] };
    vec![
        ("fetch-entries", fetch(None)),
        ("fetch-snapshot-part", fetch(Some(part))),
        ("snapshot", snapshot),
        ("entries", entries),
        ("checkpoint", checkpoint),
        ("repair-ask-hash", ToLearner::Repair(Repair::AskHash(SLOT))),
        ("repair-hash", ToLearner::Repair(Repair::Hash(SLOT, HASH))),
        ("repair-fetch-values", ToLearner::Repair(Repair::FetchValues(INDEX, SECOND_INDEX))),
        ("repair-values", ToLearner::Repair(values)),
        ("repair-bad-snapshot", ToLearner::Repair(Repair::BadSnapshot)),
    ]
}

fn to_gateway() -> Named<ToGateway> {
    let proposer = ProposerId(node(2));
    let ids = || vec![command_id(1), command_id(2)];
    let refused = |reason| ToGateway::Refused { proposer, number: 601, ids: ids(), reason };
    let abandoned =
        ToGateway::Abandoned { proposer, number: 601, ids: ids(), reason: RejectReason::Busy };
    let missing = BTreeSet::from([acceptor(), AcceptorId(node(6))]);
    let pages = vec![
        ReadPage { number: 1, body: Some(Bytes::from("page")) },
        ReadPage { number: 2, body: None },
    ];
    let first = INDEX;
    let last = SECOND_INDEX;
    let before = Revision::new(301);
    let after = Revision::new(302);
    vec![
        ("opened", notice(Outcome::Opened)),
        ("applied", notice(Outcome::Applied { first, last })),
        ("repeated", notice(Outcome::Repeated { first, last })),
        ("key-reused", notice(Outcome::KeyReused)),
        ("keys", notice(Outcome::Keys { before, after })),
        ("keys-refused", notice(Outcome::KeysRefused(kv::Refusal::NoSpace))),
        ("not-applied", notice(Outcome::NotApplied)),
        ("session-refused", notice(Outcome::Refused)),
        ("target-applied", notice(Outcome::TargetApplied { first, last })),
        ("target-keys", notice(Outcome::TargetKeys { before, after })),
        ("target-not-applied", notice(Outcome::TargetNotApplied)),
        ("target-forgotten", notice(Outcome::TargetForgotten)),
        ("not-leader", refused(RejectReason::NotLeader { leader: Some(ProposerId(node(3))) })),
        ("no-leader", refused(RejectReason::NotLeader { leader: None })),
        ("no-quorum", refused(RejectReason::NoQuorum { need: 2, have: 1, missing })),
        ("busy", refused(RejectReason::Busy)),
        ("old-binaries", refused(RejectReason::OldPrograms)),
        ("too-large", refused(RejectReason::TooLarge)),
        ("journal-full", refused(RejectReason::JournalFull { lagging: two_learners() })),
        ("no-space", refused(RejectReason::NoSpace)),
        ("abandoned", abandoned),
        ("leading", ToGateway::Leading { ballot: ballot(), format: FormatVersion::FIRST }),
        ("pages", ToGateway::Pages { learner: learner(), pages }),
    ]
}

fn to_relay() -> Named<ToRelay> {
    let carried = envelope(Message::Learner(ToLearner::Chosen(accepted(SLOT, "batch"))));
    vec![
        ("seek", ToRelay::Seek),
        ("offer", ToRelay::Offer { leader: node(2) }),
        ("route", ToRelay::Route { node: node(9), leader: node(2) }),
        ("carry", ToRelay::Carry { to: node(9), envelope: Box::new(carried) }),
    ]
}

fn envelope(message: Message) -> Envelope {
    Envelope { from: node(10), epoch: Some(EpochId::first(FOUNDED)), message }
}

fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

fn acceptor() -> AcceptorId {
    AcceptorId(node(4))
}

fn learner() -> LearnerId {
    LearnerId(node(7))
}

fn two_learners() -> BTreeSet<LearnerId> {
    BTreeSet::from([learner(), LearnerId(node(8))])
}

fn ballot() -> Ballot {
    Ballot { round: 300, proposer: ProposerId(node(2)), incarnation: Incarnation(11) }
}

fn other_ballot() -> Ballot {
    Ballot { round: 299, proposer: ProposerId(node(3)), incarnation: Incarnation(12) }
}

fn batch(text: &'static str) -> Batch {
    Batch::from_bytes(Bytes::from(text))
}

fn accepted(slot: Slot, text: &'static str) -> Accepted {
    Accepted { slot, ballot: other_ballot(), batch: batch(text) }
}

fn two_accepted() -> Vec<Accepted> {
    vec![accepted(Slot::new(105), "first"), accepted(Slot::new(106), "second")]
}

fn vote() -> Vote {
    Vote { acceptor: acceptor(), slot: SLOT, ballot: ballot(), digest: BatchDigest(0x6061_6263) }
}

fn command_id(sequence: u64) -> CommandId {
    CommandId { session: SESSION, sequence: Sequence(sequence) }
}

fn notice(outcome: Outcome) -> ToGateway {
    let keys = if outcome.is_of_keys() { Bytes::from("result") } else { Bytes::new() };
    let notice = Notice { id: command_id(1), outcome, slot: SLOT, ballot: ballot(), keys };
    ToGateway::Notices { learner: learner(), notices: vec![notice], format: FormatVersion::FIRST }
}

fn listing() -> Listing {
    Listing::from_bytes(*b"abcdefghijklmnopqrstuvwxy")
}

fn first_epoch() -> Epoch {
    let second_storage = StorageId(Uuid::from_u128(HASH));
    Epoch {
        cluster: "paxos".to_owned(),
        acceptors: BTreeMap::from([(acceptor(), STORAGE), (AcceptorId(node(5)), second_storage)]),
        learners: two_learners(),
        limits: LogLimits { idempotency_window: 701, session_window: 702, sessions_max: 703 },
        succession: None,
        machines: None,
    }
}

fn later_epoch(file: Option<Listing>) -> Epoch {
    let succession = Succession { number: 3, founded: FOUNDED, seal: SLOT, ballot: ballot(), file };
    Epoch { succession: Some(succession), ..first_epoch() }
}

/// An epoch has either a record of the configuration file or a table of machines, never both.
fn epoch_with_table() -> Epoch {
    let table = br#"{"entries":[],"removed":[],"free":[],"last_number":3}"#;
    let machines = SealedTable::decode(table).unwrap();
    Epoch { machines: Some(machines), ..later_epoch(None) }
}

fn identity() -> Identity {
    let epoch = Some(first_epoch());
    Identity { nonce: NONCE, acceptor: acceptor(), storage: STORAGE, epoch, active: true }
}
