//! The Protobuf bodies of frames. Each type mirrors the message or type of the same name in
//! `paxos::message`, which documents the fields. Values are in the frame's payload instead.
//!
//! A tag is never reused for another field. An absent scalar has its default, such as 0. An absent
//! nested message is an error, unless the field is optional in the message too. Numbers that use
//! their full width are `fixed64`, and all others are varints.

mod convert;

use bytes::Bytes;
use prost::{Message, Oneof};

pub(super) use self::convert::{
    accepted_list, convert_all, length, node, node_number, required, required_u128, required_uuid,
};
use crate::paxos::message;
use crate::types::Index;

/// A 128-bit number, such as a UUID or a hash.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Uint128 {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

/// A Paxos ballot in its Protobuf form.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Ballot {
    #[prost(uint64, tag = "1")]
    round: u64,
    /// The id of the proposer that owns the ballot.
    #[prost(uint32, tag = "2")]
    proposer: u32,
    /// Distinguishes the runs of one proposer, so that it never reuses a ballot after a restart.
    #[prost(fixed64, tag = "3")]
    incarnation: u64,
}

/// Identifies a command by its session, and its sequence number in that session.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct CommandId {
    #[prost(message, optional, tag = "1")]
    session: Option<Uint128>,
    #[prost(uint64, tag = "2")]
    sequence: u64,
}

/// The voting members of the cluster, and the limits that all learners must share.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Epoch {
    /// The name of the cluster.
    #[prost(string, tag = "1")]
    cluster: String,
    /// The voting acceptors, each with the identity of its data directory.
    #[prost(message, repeated, tag = "2")]
    acceptors: Vec<Member>,
    /// The ids of the voting learners.
    #[prost(uint32, repeated, tag = "3")]
    learners: Vec<u32>,
    /// Learners remember the idempotency key of a plain write until plain writes have appended this
    /// many more values. They remember that of a transaction for this many more transactions.
    #[prost(uint64, tag = "4")]
    idempotency_window: u64,
    /// Learners evict a session that stays idle while this many values of plain writes and
    /// key-value requests, counted together, are delivered.
    #[prost(uint64, tag = "5")]
    session_window: u64,
    /// The maximum number of sessions that learners keep.
    #[prost(uint64, tag = "6")]
    sessions_max: u64,
    /// How the previous epoch ended. Absent in the first epoch, unless the cluster was restored
    /// from a backup.
    #[prost(message, optional, tag = "7")]
    succession: Option<Succession>,
    /// The encoded table of the machines and their addresses, if the epoch has one.
    #[prost(bytes = "bytes", optional, tag = "8")]
    machines: Option<Bytes>,
}

/// Describes how an epoch follows the previous epoch.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Succession {
    /// The number of the new epoch.
    #[prost(uint64, tag = "1")]
    number: u64,
    /// The digest of the cluster's first epoch.
    #[prost(fixed64, tag = "2")]
    founded: u64,
    /// The slot of the command that ended the previous epoch.
    #[prost(uint64, tag = "3")]
    seal: u64,
    /// The ballot at which the command that ended the previous epoch was first proposed.
    #[prost(message, optional, tag = "4")]
    ballot: Option<Ballot>,
    /// If an edit of the configuration file caused the new epoch: the encoded list of the nodes in
    /// that file.
    #[prost(bytes = "bytes", optional, tag = "5")]
    file: Option<Bytes>,
}

/// An acceptor of an epoch, with the identity of its storage.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Member {
    #[prost(uint32, tag = "1")]
    acceptor: u32,
    /// The identity of the acceptor's data directory.
    #[prost(message, optional, tag = "2")]
    storage: Option<Uint128>,
}

/// An accepted proposal in a list. Its batch is the next `length` bytes of the payload.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Accepted {
    #[prost(uint64, tag = "1")]
    pub(super) slot: u64,
    #[prost(message, optional, tag = "2")]
    pub(super) ballot: Option<Ballot>,
    #[prost(uint32, tag = "3")]
    pub(super) length: u32,
}

/// A submitted command. Its encoding is the next `length` bytes of the payload.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Submission {
    /// The command's id.
    #[prost(message, optional, tag = "1")]
    pub(super) name: Option<CommandId>,
    #[prost(uint32, tag = "2")]
    pub(super) length: u32,
}

/// The body of every message that carries only an epoch.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EpochBody {
    #[prost(message, optional, tag = "1")]
    pub(super) epoch: Option<Epoch>,
}

/// Phase 1a: asks an acceptor for a promise, and for its votes from `from_slot` on.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Prepare {
    #[prost(message, optional, tag = "1")]
    pub(super) ballot: Option<Ballot>,
    #[prost(uint64, tag = "2")]
    pub(super) from_slot: u64,
}

/// Reminds an acceptor of the highest ballot and slot in its earlier replies. If it has no record
/// of them, it runs on an old copy of its directory.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Remembered {
    /// The highest ballot in the acceptor's earlier replies.
    #[prost(message, optional, tag = "1")]
    pub(super) ballot: Option<Ballot>,
    /// The highest slot in the acceptor's earlier replies.
    #[prost(uint64, tag = "2")]
    pub(super) slot: u64,
}

/// Phase 2a: asks an acceptor to accept a proposal. The proposed batch is the frame's payload.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Accept {
    #[prost(message, optional, tag = "1")]
    pub(super) ballot: Option<Ballot>,
    #[prost(uint64, tag = "2")]
    pub(super) slot: u64,
    /// The lowest slot that the leader does not know to be chosen.
    #[prost(uint64, tag = "3")]
    pub(super) first_unchosen: u64,
    /// The only learner that must get the vote. If absent, all learners get it.
    #[prost(uint32, optional, tag = "4")]
    pub(super) learner: Option<u32>,
}

/// A request that has only a nonce, which the reply repeats.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct NonceRequest {
    #[prost(fixed64, tag = "1")]
    pub(super) nonce: u64,
}

/// A learner's request for an acceptor's votes, from `from_slot` on.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Fetch {
    #[prost(uint64, tag = "1")]
    pub(super) from_slot: u64,
}

/// A learner reports that it has all slots through `slot` on disk, so acceptors may trim them.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Durable {
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    /// The identity of the learner's data directory.
    #[prost(message, optional, tag = "2")]
    pub(super) storage: Option<Uint128>,
    #[prost(uint64, tag = "3")]
    pub(super) slot: u64,
    /// The cluster's format version at `slot`.
    #[prost(uint32, tag = "4")]
    pub(super) format: u32,
}

/// The body of every message that carries only a leader's ballot. With these messages, a leader
/// sends a heartbeat, resigns, or announces that it leads.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Leader {
    #[prost(message, optional, tag = "1")]
    ballot: Option<Ballot>,
    /// The format version in force, or 0 for the first. Only the message to gateways has it.
    #[prost(uint32, tag = "2")]
    pub(super) format: u32,
}

/// An acceptor reports its id, its data directory, and the epoch that it has joined.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Identity {
    #[prost(uint32, tag = "1")]
    acceptor: u32,
    /// The identity of the acceptor's data directory.
    #[prost(message, optional, tag = "2")]
    storage: Option<Uint128>,
    /// The epoch that the acceptor has joined, if any.
    #[prost(message, optional, tag = "3")]
    epoch: Option<Epoch>,
    /// Whether `epoch` has begun. Without an epoch, `true` means that the acceptor has lost its
    /// votes, and asks to be readmitted.
    #[prost(bool, tag = "4")]
    active: bool,
    /// The nonce of the `Identify` request, or 0 in a reply to another message.
    #[prost(fixed64, tag = "5")]
    nonce: u64,
}

/// Phase 1b: an acceptor's promise, with one page of the proposals that it has accepted.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Promise {
    #[prost(uint32, tag = "1")]
    pub(super) acceptor: u32,
    #[prost(message, optional, tag = "2")]
    pub(super) ballot: Option<Ballot>,
    /// The first slot of this page of accepted proposals.
    #[prost(uint64, tag = "3")]
    pub(super) from_slot: u64,
    /// One page of the proposals that the acceptor has accepted.
    #[prost(message, repeated, tag = "4")]
    pub(super) accepted: Vec<Accepted>,
    /// The first slot of the next page. Absent on the last page.
    #[prost(uint64, optional, tag = "5")]
    pub(super) next_slot: Option<u64>,
    /// The acceptor has deleted its votes through this slot. All those slots are chosen.
    #[prost(uint64, tag = "6")]
    pub(super) trimmed_slot: u64,
    /// For each slot in which a manual proposal (`POST /accept`) has overwritten a vote for a
    /// leader, the ballot of that leader.
    #[prost(message, repeated, tag = "7")]
    pub(super) led: Vec<LeaderBallotInSlot>,
    /// A learner had stored the slots through this one when the acceptor last started.
    #[prost(uint64, tag = "8")]
    pub(super) learned_slot: u64,
}

/// The highest ballot of a leader that an acceptor accepted in a slot.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct LeaderBallotInSlot {
    #[prost(uint64, tag = "1")]
    slot: u64,
    #[prost(message, optional, tag = "2")]
    ballot: Option<Ballot>,
}

/// Phase 2b: an acceptor has accepted a proposal.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Vote {
    #[prost(uint32, tag = "1")]
    acceptor: u32,
    #[prost(uint64, tag = "2")]
    slot: u64,
    #[prost(message, optional, tag = "3")]
    ballot: Option<Ballot>,
    /// The digest of the accepted batch.
    #[prost(fixed64, tag = "4")]
    digest: u64,
}

/// An acceptor refuses a prepare or an accept request.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Nack {
    #[prost(uint32, tag = "1")]
    pub(super) acceptor: u32,
    /// The refused ballot.
    #[prost(message, optional, tag = "2")]
    pub(super) ballot: Option<Ballot>,
    /// The refused slot, for an accept request. Absent for a prepare request.
    #[prost(uint64, optional, tag = "3")]
    pub(super) slot: Option<u64>,
    /// Why the acceptor has refused the request.
    #[prost(oneof = "Refusal", tags = "4, 5, 6, 7, 8")]
    pub(super) refusal: Option<Refusal>,
}

/// Why an acceptor has refused a prepare or an accept request.
#[derive(Clone, Copy, PartialEq, Oneof)]
pub(super) enum Refusal {
    #[prost(message, tag = "4")]
    Promised(Ballot),
    #[prost(uint64, tag = "5")]
    Trimmed(u64),
    #[prost(uint64, tag = "6")]
    BeyondWindow(u64),
    #[prost(message, tag = "7")]
    OtherValue(()),
    #[prost(message, tag = "8")]
    NotPromised(()),
}

/// The reply to a pre-vote, which asks whether there is a leader.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct LeaderAlive {
    #[prost(uint32, tag = "1")]
    pub(super) acceptor: u32,
    /// The nonce of the request, or 0 in a reply to the heartbeat of a replaced leader.
    #[prost(fixed64, tag = "2")]
    pub(super) nonce: u64,
    /// Whether the responder believes that a leader is alive.
    #[prost(bool, tag = "3")]
    pub(super) leader_heard: bool,
    /// The highest ballot that the acceptor has promised.
    #[prost(message, optional, tag = "4")]
    pub(super) promised: Option<Ballot>,
}

/// An acceptor's acknowledgement of the leader's heartbeat.
#[derive(Clone, PartialEq, Message)]
pub(super) struct HeartbeatAck {
    #[prost(uint32, tag = "1")]
    pub(super) acceptor: u32,
    /// The ballot of the acknowledged heartbeat.
    #[prost(message, optional, tag = "2")]
    pub(super) ballot: Option<Ballot>,
    /// Whether the acceptor's journal is full, and which learners are the cause.
    #[prost(message, optional, tag = "3")]
    pub(super) pressure: Option<JournalPressure>,
}

/// Whether an acceptor's journal is full, and which learners keep it from being trimmed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct JournalPressure {
    #[prost(bool, tag = "1")]
    full: bool,
    /// The ids of the voting learners that are far behind.
    #[prost(uint32, repeated, tag = "2")]
    lagging: Vec<u32>,
}

/// Commands that the sender wants the leader to propose.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Submit {
    /// Identifies the sending process: the first session that it has opened since its start.
    #[prost(message, optional, tag = "1")]
    pub(super) session: Option<Uint128>,
    /// The sequence number of this message, with which a proposer recognises a duplicate.
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
    /// The id and the length of each command. The commands themselves are in the frame's payload.
    #[prost(message, repeated, tag = "3")]
    pub(super) commands: Vec<Submission>,
}

/// A learner cannot find out what was chosen in these slots, and asks the leader to propose them
/// again.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct ResolveSlots {
    #[prost(uint64, tag = "1")]
    pub(super) from_slot: u64,
    /// The last slot of the range.
    #[prost(uint64, tag = "2")]
    pub(super) through: u64,
}

/// A learner reports that it has delivered every slot through `slot`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Delivered {
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    #[prost(uint64, tag = "2")]
    pub(super) slot: u64,
    /// The cluster's format version at `slot`.
    #[prost(uint32, optional, tag = "3")]
    pub(super) format: Option<u32>,
    /// The quota of the key-value store at `slot`.
    #[prost(message, optional, tag = "4")]
    pub(super) quota: Option<Quota>,
    /// The encoded record of the configuration file that was last applied.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub(super) file: Option<Bytes>,
}

/// The size limit of the key-value store, and how long it keeps its history.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Quota {
    #[prost(uint64, tag = "1")]
    pub(super) max_bytes: u64,
    /// How long old revisions are kept, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub(super) history_ms: u64,
}

/// The reply to `AwaitStored`: the learner has the requested slots on disk.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Stored {
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    /// The nonce of the `AwaitStored` request, which matches this reply with it.
    #[prost(fixed64, tag = "2")]
    pub(super) nonce: u64,
}

/// Before a membership change, the leader asks a learner to reply once it has every slot through
/// `slot` on disk.
#[derive(Clone, PartialEq, Message)]
pub(super) struct AwaitStored {
    /// The reply repeats this number, so that the leader can match it with this request.
    #[prost(fixed64, tag = "1")]
    nonce: u64,
    #[prost(uint64, tag = "2")]
    slot: u64,
    /// The ids of the reachable learners that the change removes.
    #[prost(uint32, repeated, tag = "3")]
    leaving: Vec<u32>,
}

/// A proposal, which may or may not be chosen. Its batch is the payload.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Proposed {
    #[prost(uint64, tag = "1")]
    pub(super) slot: u64,
    #[prost(message, optional, tag = "2")]
    pub(super) ballot: Option<Ballot>,
}

/// The leader's heartbeat to a learner, which also reports how far the log is chosen.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct LearnerHeartbeat {
    #[prost(message, optional, tag = "1")]
    pub(super) ballot: Option<Ballot>,
    /// The lowest slot that the leader does not know to be chosen.
    #[prost(uint64, tag = "2")]
    pub(super) first_unchosen: u64,
}

/// An acceptor's reply to `Fetch`: one page of its votes.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Votes {
    #[prost(uint32, tag = "1")]
    pub(super) acceptor: u32,
    /// The first slot of this page of votes.
    #[prost(uint64, tag = "2")]
    pub(super) from_slot: u64,
    /// The votes of this page.
    #[prost(message, repeated, tag = "3")]
    pub(super) accepted: Vec<Accepted>,
    /// The first slot of the next page. Absent on the last page.
    #[prost(uint64, optional, tag = "4")]
    pub(super) next_slot: Option<u64>,
    /// The acceptor has deleted its votes through this slot.
    #[prost(uint64, tag = "5")]
    pub(super) trimmed_slot: u64,
}

/// The reply to a request for an acceptor's highest vote.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct HighestVoteReply {
    #[prost(uint32, tag = "1")]
    pub(super) acceptor: u32,
    /// The nonce of the request, which matches this reply with it.
    #[prost(fixed64, tag = "2")]
    pub(super) nonce: u64,
    /// The highest slot that the acceptor has voted in or trimmed.
    #[prost(uint64, tag = "3")]
    pub(super) slot: u64,
}

/// A learner asks another learner for delivered slots, from `from_slot` on.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct FetchEntries {
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    #[prost(uint64, tag = "2")]
    pub(super) from_slot: u64,
    /// If the requesting learner is downloading a snapshot, the part that it needs next.
    #[prost(message, optional, tag = "3")]
    pub(super) part: Option<SnapshotPart>,
}

/// Identifies a part of a snapshot, by the snapshot's last slot and a byte offset.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct SnapshotPart {
    #[prost(uint64, tag = "1")]
    slot: u64,
    #[prost(uint64, tag = "2")]
    offset: u64,
}

/// A part of a snapshot. Its bytes are the payload.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Snapshot {
    /// The id of the sending learner.
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    /// Which snapshot this is, and the offset of this part in it.
    #[prost(message, optional, tag = "2")]
    pub(super) part: Option<SnapshotPart>,
    /// The length of the whole snapshot, in bytes.
    #[prost(uint64, tag = "3")]
    pub(super) length: u64,
}

/// The reply to `FetchEntries`: consecutive slots that the sender has delivered.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Entries {
    /// The id of the sending learner.
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    /// The chosen proposal of each slot.
    #[prost(message, repeated, tag = "2")]
    pub(super) accepted: Vec<Accepted>,
    /// The last slot that the sender has delivered and stored on disk, and so can supply.
    #[prost(uint64, tag = "3")]
    pub(super) delivered_slot: u64,
}

/// A hash of a learner's state, for another learner to compare with its own.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Checkpoint {
    /// The id of the sending learner.
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    /// The last index of the list of values when the hash was taken.
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
    /// The hash of the learner's state.
    #[prost(message, optional, tag = "3")]
    pub(super) hash: Option<Uint128>,
    /// How many key-value requests had been delivered when the hash was taken.
    #[prost(uint64, tag = "4")]
    pub(super) requests: u64,
}

/// Read requests that a gateway forwards to a learner.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Questions {
    /// The id of the gateway, the node that has received the callers' requests.
    #[prost(uint32, tag = "1")]
    pub(super) gateway: u32,
    /// The read requests.
    #[prost(message, repeated, tag = "2")]
    pub(super) questions: Vec<ForwardedRead>,
}

/// A read request that a gateway forwards, for the list of values or for the key-value store.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ForwardedRead {
    /// The gateway's number for this read, which the reply repeats.
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(bool, tag = "2")]
    linearizable: bool,
    /// The read waits until the learner has delivered this index of the list of values.
    #[prost(uint64, tag = "3")]
    after: u64,
    /// The first index to read. If absent, the newest values are read.
    #[prost(uint64, optional, tag = "4")]
    from: Option<u64>,
    /// The maximum number of values.
    #[prost(uint32, tag = "5")]
    limit: u32,
    /// The encoded query, if the request reads the key-value store. `after`, `from` and `limit` are
    /// then unused.
    #[prost(bytes = "bytes", optional, tag = "6")]
    lookup: Option<Bytes>,
}

impl From<&message::ForwardedRead> for ForwardedRead {
    fn from(message::ForwardedRead { number, subject }: &message::ForwardedRead) -> Self {
        let number = *number;
        match subject {
            message::Subject::Values(reading) => {
                let message::Reading { linearizable, after, from, limit } = *reading;
                let after = after.get();
                let from = from.map(Index::get);
                Self { number, linearizable, after, from, limit, lookup: None }
            }
            message::Subject::Keys { linearizable, lookup } => Self {
                number,
                linearizable: *linearizable,
                lookup: Some(lookup.clone()),
                ..Self::default()
            },
        }
    }
}

impl From<ForwardedRead> for message::ForwardedRead {
    fn from(read: ForwardedRead) -> Self {
        let ForwardedRead { number, linearizable, after, from, limit, lookup } = read;
        let after = Index::new(after);
        let from = from.map(Index::new);
        let subject = match lookup {
            None => message::Subject::Values(message::Reading { linearizable, after, from, limit }),
            Some(lookup) => message::Subject::Keys { linearizable, lookup },
        };
        Self { number, subject }
    }
}

/// A learner's replies to forwarded read requests.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Pages {
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    /// One reply for each read request.
    #[prost(message, repeated, tag = "2")]
    pub(super) pages: Vec<ReadReply>,
}

/// The reply to the read request with this `number`. Its body, if it has one, is the next `length`
/// bytes of the payload.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct ReadReply {
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
    #[prost(uint32, optional, tag = "2")]
    pub(super) length: Option<u32>,
}

impl From<&message::ReadPage> for ReadReply {
    fn from(page: &message::ReadPage) -> Self {
        Self { number: page.number, length: page.body.as_ref().map(|body| length(body.len())) }
    }
}

/// A learner reports the outcomes of delivered commands to their gateway.
#[derive(Clone, PartialEq, Message)]
#[expect(clippy::struct_field_names, reason = "the message is named after its content")]
pub(super) struct Notices {
    #[prost(uint32, tag = "1")]
    pub(super) learner: u32,
    /// The outcome of each command.
    #[prost(message, repeated, tag = "2")]
    pub(super) notices: Vec<Notice>,
    /// The format version in force, or 0 for the first.
    #[prost(uint32, tag = "3")]
    pub(super) format: u32,
}

/// The outcome of one command, with the slot that contained it.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Notice {
    /// The command's id.
    #[prost(message, optional, tag = "1")]
    name: Option<CommandId>,
    #[prost(uint64, tag = "2")]
    slot: u64,
    #[prost(message, optional, tag = "3")]
    ballot: Option<Ballot>,
    /// What the command has done, or why it was not applied.
    #[prost(oneof = "Outcome", tags = "4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 18, 19")]
    outcome: Option<Outcome>,
    /// The length of the key-value store's encoded result, which is in the payload.
    #[prost(uint32, tag = "16")]
    pub(super) keys: u32,
    /// Whether the command was refused because learners no longer remember its earlier outcome.
    /// Older binaries ignore this field, and see a plain refusal.
    #[prost(bool, tag = "17")]
    is_forgotten: bool,
}

/// The outcome of a delivered command. The `Target` variants are the outcomes of a cancellation,
/// and describe the command that it tried to cancel.
#[derive(Clone, Copy, PartialEq, Oneof)]
pub(super) enum Outcome {
    #[prost(message, tag = "4")]
    Opened(()),
    #[prost(message, tag = "5")]
    Applied(Span),
    #[prost(message, tag = "6")]
    Repeated(Span),
    #[prost(message, tag = "7")]
    KeyReused(()),
    #[prost(message, tag = "8")]
    NotApplied(()),
    #[prost(message, tag = "9")]
    Refused(()),
    #[prost(message, tag = "10")]
    TargetApplied(Span),
    #[prost(message, tag = "11")]
    TargetNotApplied(()),
    #[prost(message, tag = "12")]
    TargetForgotten(()),
    /// The key-value store has applied the request. Contains the revisions before and after it.
    #[prost(message, tag = "13")]
    Keys(Span),
    #[prost(uint32, tag = "14")]
    KeysRefused(u32),
    #[prost(message, tag = "15")]
    TargetKeys(Span),
    /// Contains the number of the file's last appended line.
    #[prost(uint64, tag = "18")]
    AlreadySent(u64),
    #[prost(message, tag = "19")]
    OutOfOrder(()),
}

/// An inclusive range of indices in the list of values. In outcomes of the key-value store, the two
/// numbers are instead the revisions before and after the request.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Span {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
}

/// The body of all relay messages. A node that cannot reach the leader uses them to communicate
/// through a third node, its relay. In a `Carry` message, the payload is the frame to forward.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Relay {
    /// In a `Carry` message, the receiver of the forwarded frame. In the messages that set up a
    /// relay (`Offer` and `Route`), the leader to be reached.
    #[prost(uint32, tag = "1")]
    pub(super) to: u32,
    /// In a `Route` message, the node whose messages the leader must send through the relay.
    #[prost(uint32, tag = "2")]
    pub(super) node: u32,
    /// For `Carry`, the length of the forwarded frame.
    #[prost(uint32, tag = "3")]
    pub(super) length: u32,
}

/// Commands that a proposer hands back to the gateway that submitted them. The proposer has either
/// refused them, or stopped leading before it knew their outcome.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ReturnedCommands {
    #[prost(uint32, tag = "1")]
    pub(super) proposer: u32,
    /// The number of the `Submit` message that contained the commands.
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
    /// The ids of the commands.
    #[prost(message, repeated, tag = "3")]
    pub(super) names: Vec<CommandId>,
    /// Why the proposer returns the commands.
    #[prost(oneof = "RejectReason", tags = "4, 5, 6, 7, 8")]
    pub(super) reason: Option<RejectReason>,
    /// If set, the reason is `TooLarge`. Older binaries skip this field, and read `Busy` in
    /// `reason`.
    #[prost(bool, tag = "9")]
    pub(super) is_too_large: bool,
    /// If set, the reason is `NoSpace`. Older binaries skip this field, and read `Busy` in
    /// `reason`.
    #[prost(bool, tag = "10")]
    pub(super) has_no_space: bool,
}

/// Why a proposer has refused or abandoned the submitted commands.
#[derive(Clone, PartialEq, Oneof)]
pub(super) enum RejectReason {
    #[prost(message, tag = "4")]
    NotLeader(NotLeader),
    #[prost(message, tag = "5")]
    NoQuorum(NoQuorum),
    #[prost(message, tag = "6")]
    Busy(()),
    #[prost(message, tag = "7")]
    JournalFull(JournalFull),
    #[prost(message, tag = "8")]
    OldPrograms(()),
}

/// The proposer has refused the commands because it is not the leader.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct NotLeader {
    /// The id of the leader, if the proposer knows it.
    #[prost(uint32, optional, tag = "1")]
    leader: Option<u32>,
}

/// There is no leader, because too few acceptors can be reached and vote.
#[derive(Clone, PartialEq, Message)]
pub(super) struct NoQuorum {
    /// How many acceptors are needed.
    #[prost(uint64, tag = "1")]
    need: u64,
    /// How many acceptors can be reached.
    #[prost(uint64, tag = "2")]
    have: u64,
    /// The ids of the acceptors that cannot be reached or do not vote.
    #[prost(uint32, repeated, tag = "3")]
    missing: Vec<u32>,
}

/// The proposer has refused the commands because the acceptors' journals are full.
#[derive(Clone, PartialEq, Message)]
pub(super) struct JournalFull {
    /// The ids of the learners that must catch up before the journals can be trimmed.
    #[prost(uint32, repeated, tag = "1")]
    lagging: Vec<u32>,
}
