//! The messages between nodes. Each receiver has its own enum, so a message cannot be sent to a
//! role that does not understand it. [`crate::paxos`] has a chart of who sends what.
//!
//! Any message may be lost, delayed or reordered. A role that needs a reply repeats its request, so
//! receivers must tolerate duplicates.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::kv::Quota;
use crate::paxos::old_users::UsersReport;
use crate::types::{
    AcceptorId, Ballot, Batch, BatchDigest, CommandId, Epoch, EpochId, FileRecord, FormatVersion,
    Index, LearnerId, NodeId, ProposerId, Role, SessionId, Slot, StorageId,
};

use super::codec::command::format_of;
use super::log_file::StoredEntry;
use super::state_machine::Outcome;

/// A message with its sender and its epoch, as nodes send it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The epoch in which the sender created the message. Absent until the sender knows it.
    pub epoch: Option<EpochId>,
    /// The message itself.
    pub message: Message,
}

/// A message to any role, as it is sent over a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// To an acceptor, which replies only after its journal is synced.
    Acceptor(ToAcceptor),
    /// To an acceptor's pre-vote responder, which replies without waiting for the journal.
    Witness(ToPreVoteResponder),
    /// To a proposer.
    Proposer(ToProposer),
    /// To a learner.
    Learner(ToLearner),
    /// To a gateway.
    Gateway(ToGateway),
    /// To the [relay logic](super::relays) of any node.
    Relay(ToRelay),
}

/// Messages with which a node reaches the leader through a third node, its *relay*.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToRelay {
    /// The sender cannot reach a leader, and is looking for a relay.
    Seek,
    /// The reply to `Seek` from a node that can act as a relay.
    Offer {
        /// The leader that the sender can reach.
        leader: NodeId,
    },
    /// Asks the leader to send its messages for `node` through a relay: the node that has forwarded
    /// this request.
    Route {
        /// The node that needs the relay.
        node: NodeId,
        /// The leader.
        leader: NodeId,
    },
    /// Wraps a message between the leader and a node that is cut off from it. The relay forwards
    /// it.
    Carry {
        /// The final receiver.
        to: NodeId,
        /// The wrapped message, which is addressed to a role.
        envelope: Box<Envelope>,
    },
}

/// A message to send, with the node and the role that receive it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outbound {
    /// To an acceptor, which replies only after its journal is synced.
    Acceptor(AcceptorId, ToAcceptor),
    /// To an acceptor's pre-vote responder, which replies without waiting for the journal.
    Witness(AcceptorId, ToPreVoteResponder),
    /// To a proposer.
    Proposer(ProposerId, ToProposer),
    /// To a learner.
    Learner(LearnerId, ToLearner),
    /// To a gateway, which runs in a client node or in a proposer.
    Gateway(NodeId, ToGateway),
}

impl Outbound {
    /// The node that receives the message.
    #[must_use]
    pub fn to(&self) -> NodeId {
        match self {
            Self::Acceptor(to, _) | Self::Witness(to, _) => to.node(),
            Self::Proposer(to, _) => to.node(),
            Self::Learner(to, _) => to.node(),
            Self::Gateway(to, _) => *to,
        }
    }

    /// The node that receives the message, and the message without its address.
    #[must_use]
    pub fn into_parts(self) -> (NodeId, Message) {
        match self {
            Self::Acceptor(to, message) => (to.node(), Message::Acceptor(message)),
            Self::Witness(to, message) => (to.node(), Message::Witness(message)),
            Self::Proposer(to, message) => (to.node(), Message::Proposer(message)),
            Self::Learner(to, message) => (to.node(), Message::Learner(message)),
            Self::Gateway(to, message) => (to, Message::Gateway(message)),
        }
    }
}

/// A value that an acceptor accepted, or that a leader proposes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accepted {
    /// The slot of the value.
    pub slot: Slot,
    /// The ballot of the proposal.
    pub ballot: Ballot,
    /// The value.
    pub batch: Batch,
}

/// Reports that an acceptor has accepted a proposal. A vote contains the digest instead of the
/// value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// The acceptor that accepted.
    pub acceptor: AcceptorId,
    /// The slot of the proposal.
    pub slot: Slot,
    /// The ballot of the proposal.
    pub ballot: Ballot,
    /// The digest of the accepted value.
    pub digest: BatchDigest,
}

/// Messages to an acceptor. The acceptor produces one reply for each, in the order of its journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToAcceptor {
    /// Asks for the acceptor's id, its storage directory and the epoch it has joined.
    Identify {
        /// Repeated in the reply, to match it with this request.
        nonce: u64,
    },
    /// Tells the acceptor to join the first epoch of a new cluster, unless it has already joined an
    /// epoch.
    Form {
        /// The voting members.
        epoch: Epoch,
    },
    /// Announces that an epoch has begun. An acceptor in an earlier epoch switches to it.
    Begun {
        /// The epoch that has begun.
        epoch: Epoch,
    },
    /// Phase 1a (PMS §2.2) for every slot from `from_slot` on. Repeated with the same ballot, it
    /// asks for the next page of accepted values.
    Prepare {
        /// The ballot to promise.
        ballot: Ballot,
        /// The first slot of the page.
        from_slot: Slot,
    },
    /// Phase 2a (PMS §2.2).
    Accept {
        /// The ballot of the proposal.
        ballot: Ballot,
        /// The slot to accept the value in.
        slot: Slot,
        /// The lowest slot that the leader does not know to be chosen. An acceptor accepts only
        /// slots within a window. After it was offline, this slot lets it accept slots far above
        /// its own votes.
        first_unchosen: Slot,
        /// The only learner that counts the votes. The leader tells the other learners what is
        /// chosen. If absent, all learners count.
        learner: Option<LearnerId>,
        /// The proposed value.
        batch: Batch,
    },
    /// Asks for the highest slot in which the acceptor has a vote on disk. A learner uses the
    /// replies to find the slot that a linearizable read must wait for.
    HighestVote {
        /// Repeated in the reply, to match it with this request.
        nonce: u64,
    },
    /// Asks for the votes from `from_slot` on, with their values. A learner sends this when it is
    /// missing slots.
    Fetch {
        /// The first slot to send.
        from_slot: Slot,
    },
    /// Reports that a learner has every slot through `slot` on disk. Once a majority of the
    /// learners has a slot, the acceptor may trim it. An acceptor that has restarted waits for
    /// these reports before it takes part in elections and reads.
    Durable {
        /// The learner that reports.
        learner: LearnerId,
        /// The learner's storage identity. If a learner has lost its directory, its old reports are
        /// no longer valid.
        storage: StorageId,
        /// The last slot on disk.
        slot: Slot,
        /// The format version that the cluster uses at `slot`.
        format: FormatVersion,
    },
    /// Reminds the acceptor of the promises and votes that the sender has received from it in this
    /// epoch. If the acceptor has no record of them, it is running on an old copy of its directory,
    /// and stops voting.
    Remembered {
        /// The highest ballot that the acceptor promised or voted for.
        ballot: Ballot,
        /// The highest slot that the acceptor voted in.
        slot: Slot,
    },
}

/// Messages to an acceptor's pre-vote responder, which tracks whether a leader is alive. It replies
/// at once, even if the acceptor's disk is slow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToPreVoteResponder {
    /// The leader is alive.
    Heartbeat {
        /// The leader's ballot.
        ballot: Ballot,
    },
    /// The pre-vote: asks whether the responder receives heartbeats from a leader.
    IsLeaderAlive {
        /// Repeated in the reply, to match it with this request.
        nonce: u64,
    },
    /// The leader with this ballot stops leading. Any proposer may take over.
    Resign {
        /// The leader's ballot.
        ballot: Ballot,
    },
}

/// Whether an acceptor's journal is full, and which learners lag so far behind that the acceptor
/// cannot discard old votes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JournalPressure {
    /// Whether the journal has reached `journal.max_bytes`.
    pub full: bool,
    /// The learners of the epoch that are far behind, or have not reported yet.
    pub lagging: BTreeSet<LearnerId>,
}

/// The reason why an acceptor refuses a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The acceptor has promised this higher ballot (PMS §2.2, P1a).
    Promised(Ballot),
    /// The acceptor has trimmed the slots through this one, or may have lost its votes there with
    /// an old copy of its directory. Their values are chosen, and learners have them.
    Trimmed(Slot),
    /// The slot is too far ahead. This is the highest slot that the acceptor accepts now.
    BeyondWindow(Slot),
    /// The acceptor has accepted another value in this slot: with this ballot, or with any ballot
    /// if this one was entered by hand (`POST /accept`).
    OtherValue,
    /// The ballot was entered by hand (`POST /accept`), and is not the last ballot that the
    /// acceptor promised.
    NotPromised,
}

/// Messages to a proposer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToProposer {
    /// An acceptor's reply to `Identify`, `Form` and `Begun`.
    Identity(Identity),
    /// Phase 1b (PMS §2.2), one page.
    Promise {
        /// The acceptor that promises.
        acceptor: AcceptorId,
        /// The promised ballot.
        ballot: Ballot,
        /// The first slot of this page.
        from_slot: Slot,
        /// The accepted proposals of this page.
        accepted: Vec<Accepted>,
        /// The first slot of the next page. Absent on the last page.
        next_slot: Option<Slot>,
        /// The acceptor has trimmed the slots through this one. They are all chosen.
        trimmed_slot: Slot,
        /// When the acceptor last started, a learner had stored the slots through this one. They
        /// are all chosen, and the acceptor may lack its votes there, because its directory can be
        /// an old copy. Older binaries send zero.
        learned_slot: Slot,
        /// The slots of this page in which an operator's manual proposal (`POST /accept`) has
        /// overwritten a vote for a real leader. Each slot comes with the highest ballot of such a
        /// leader. A new leader needs these ballots to decide whether an earlier proposal to end
        /// the epoch can still be chosen.
        led: Vec<(Slot, Ballot)>,
    },
    /// Phase 2b (PMS §2.2).
    Vote(Vote),
    /// The acceptor refuses a prepare request. If `slot` is set, it refuses an accept request.
    Nack {
        /// The acceptor that refuses.
        acceptor: AcceptorId,
        /// The refused ballot.
        ballot: Ballot,
        /// The refused slot, for an accept request.
        slot: Option<Slot>,
        /// The reason.
        refusal: Refusal,
    },
    /// The reply to `IsLeaderAlive`. With nonce 0, it is the reply to a heartbeat of a leader that
    /// has been replaced.
    LeaderAlive {
        /// The acceptor whose pre-vote responder replies.
        acceptor: AcceptorId,
        /// The nonce of the request.
        nonce: u64,
        /// Whether the responder believes that a leader is alive.
        led: bool,
        /// The highest ballot that the acceptor has promised.
        promised: Option<Ballot>,
    },
    /// A pre-vote responder's reply to a heartbeat.
    HeartbeatAck {
        /// The acceptor whose pre-vote responder replies.
        acceptor: AcceptorId,
        /// The ballot of the heartbeat.
        ballot: Ballot,
        /// Whether the acceptor's journal is full.
        pressure: JournalPressure,
    },
    /// The leader is alive.
    Heartbeat {
        /// The leader's ballot.
        ballot: Ballot,
    },
    /// The leader stops leading, and wants the receiver to take over at once.
    Resign {
        /// The leader's ballot.
        ballot: Ballot,
    },
    /// Commands to be proposed. They come from a gateway, or from a learner, for example with a
    /// clock reading that lets leases expire.
    Submit {
        /// Identifies the sending process, by the first session that its gateway opened after
        /// starting. Other senders, such as learners, use a session of no gateway, and expect no
        /// reply.
        session: SessionId,
        /// The sequence number of this message since the sender started, so that a proposer handles
        /// each message at most once.
        number: u64,
        /// The commands.
        commands: Vec<Submission>,
    },
    /// A learner cannot find out what was chosen in these slots. The leader must propose them
    /// again.
    ResolveSlots {
        /// The first slot.
        from_slot: Slot,
        /// The last slot.
        through: Slot,
    },
    /// A learner has delivered every slot through `slot`, so all of them are chosen.
    Delivered {
        /// The learner that reports.
        learner: LearnerId,
        /// The last delivered slot.
        slot: Slot,
        /// The format version that the cluster uses at `slot`. Learners of the first release do not
        /// send it.
        format: Option<FormatVersion>,
        /// The quota of the key-value store at `slot`. `None` before format version 7.
        quota: Option<Quota>,
        /// The version of the configuration file that the log last recorded, up to and including
        /// `slot`. `None` before format version 8.
        file: Option<FileRecord>,
    },
    /// The reply to [`ToLearner::AwaitStored`]: the learner has the requested slots on disk.
    Stored {
        /// The learner that reports.
        learner: LearnerId,
        /// The nonce of the request.
        nonce: u64,
    },
    /// Asks for the epoch that the proposer is in.
    AskEpoch,
    /// The sender's current epoch, if it knows one. Only an epoch that has begun is sent.
    Epoch(Option<Epoch>),
    /// Reports which commands the sender's disk can still store. The sender repeats this until it
    /// has enough space again.
    Space(Space),
    /// A learner's reply to `AskEpoch`: it knows no epoch, but was set up to join an existing
    /// cluster. So the proposer must not form an empty one.
    Joins,
    /// A learner's reply to `AskEpoch`, if it knows no epoch and was restored or has old data.
    Users(Box<UsersReport>),
}

/// Which commands the disk of an acceptor or a learner can still store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Space {
    /// There is space for any command.
    #[default]
    Enough,
    /// There is space only for commands that add no data, such as deletions and lease renewals.
    Short,
    /// No command can be stored, because the acceptor's journal is far beyond its size limit.
    JournalFull,
    /// No command can be stored, because the disk is full.
    Exhausted,
}

/// Messages with which learners find and repair damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repair {
    /// Asks for the receiver's hash of its state after this slot.
    AskHash(Slot),
    /// The reply to `AskHash`: the slot, and the hash after it. The hash is computed over the list
    /// of values, and over both the changes and the contents of the key-value store.
    Hash(Slot, u128),
    /// Asks for the values of the list from the first index through the second.
    FetchValues(Index, Index),
    /// The reply to `FetchValues`. It carries a prefix of the requested values, limited to those
    /// that the sender can read.
    Values {
        /// The first index that was asked for.
        from: Index,
        /// The sender has deleted the values through this index.
        deleted: Index,
        /// The entries with the values, in order and without other commands. There may be gaps
        /// between them.
        entries: Vec<StoredEntry>,
    },
    /// Tells the sender of a snapshot that the snapshot has arrived damaged.
    BadSnapshot,
}

/// An acceptor's reply to `Identify`, `Form` and `Begun`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The nonce of `Identify`. It is 0 in replies to other messages, and from older binaries.
    pub nonce: u64,
    /// The acceptor's id.
    pub acceptor: AcceptorId,
    /// The storage identity of the acceptor's directory.
    pub storage: StorageId,
    /// The epoch that the acceptor has joined.
    pub epoch: Option<Epoch>,
    /// Whether the epoch has begun. Once it has, the cluster can never be formed again with a
    /// different first epoch.
    ///
    /// As a special case, `true` without an `epoch` means that the acceptor has lost its votes, and
    /// asks to be readmitted.
    pub active: bool,
}

/// A command that a gateway sends to the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submission {
    /// The command's id.
    pub id: CommandId,
    /// The encoded command. The leader copies it into a batch without decoding it.
    pub command: Bytes,
}

impl Submission {
    /// Returns the format version that a binary needs to read the command.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        format_of(&self.command)
    }
}

/// Messages to a learner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToLearner {
    /// An acceptor has accepted a proposal.
    Vote(Vote),
    /// The leader has proposed this value. Votes contain only its digest.
    Proposed(Accepted),
    /// This value is chosen: the leader has counted the votes of a quorum.
    Chosen(Accepted),
    /// The leader is alive. Every slot below `first_unchosen` is chosen.
    Heartbeat {
        /// The leader's ballot.
        ballot: Ballot,
        /// The lowest slot that the leader does not know to be chosen.
        first_unchosen: Slot,
    },
    /// An acceptor's reply to `Fetch`.
    Votes {
        /// The acceptor that replies.
        acceptor: AcceptorId,
        /// The first slot of this page.
        from_slot: Slot,
        /// The acceptor's votes in this page.
        votes: Vec<Accepted>,
        /// The first slot of the next page. Absent on the last page.
        next_slot: Option<Slot>,
        /// The acceptor has trimmed the slots through this one. Only other learners still have
        /// them.
        trimmed_slot: Slot,
    },
    /// An acceptor's reply to `HighestVote`.
    HighestVote {
        /// The acceptor that replies.
        acceptor: AcceptorId,
        /// The nonce of the request.
        nonce: u64,
        /// The highest slot that the acceptor has voted in, or knows to be chosen.
        slot: Slot,
    },
    /// An acceptor's reply to `Identify`.
    Identity(Identity),
    /// Another learner asks for delivered slots.
    FetchEntries {
        /// The learner that asks.
        learner: LearnerId,
        /// The first slot to send.
        from_slot: Slot,
        /// The part to send next, if the learner is receiving a snapshot.
        part: Option<SnapshotPart>,
    },
    /// A part of a snapshot. The sender has deleted the slots that were asked for.
    Snapshot {
        /// The learner that sends the snapshot.
        learner: LearnerId,
        /// The snapshot, and the position of this part in it.
        part: SnapshotPart,
        /// The length of the whole snapshot, in bytes.
        length: u64,
        /// The contents of this part.
        bytes: Bytes,
    },
    /// The reply to `FetchEntries`: delivered slots from another learner.
    Entries {
        /// The learner that sends the slots.
        learner: LearnerId,
        /// The slots in order, without a gap, from the requested one on.
        entries: Vec<Accepted>,
        /// The last slot that the sender has delivered and stored on disk, and so can supply.
        delivered_slot: Slot,
    },
    /// Another learner's state hash, to compare with the receiver's own.
    Checkpoint {
        /// The learner that computed the hash.
        learner: LearnerId,
        /// The index at which the hash was taken.
        index: Index,
        /// How many requests to the key-value store had been delivered at that point.
        requests: u64,
        /// The hash of the learner's state at the point given by `index` and `requests`.
        hash: u128,
    },
    /// Asks the learner to reply with `Stored` as soon as it has every slot through `slot` on disk.
    /// The leader sends this before it changes the members.
    AwaitStored {
        /// Repeated in the reply, to match it with this request.
        nonce: u64,
        /// The last slot that the learner must have on disk.
        slot: Slot,
        /// The reachable learners that the change removes. If the receiver has lost values to disk
        /// damage, it fetches them from these learners before it replies. Older binaries ignore
        /// this field.
        leaving: BTreeSet<LearnerId>,
    },
    /// Asks for the epoch that the learner is in.
    AskEpoch,
    /// The sender's current epoch, if it knows one. Only an epoch that has begun is sent.
    Epoch(Option<Epoch>),
    /// Read requests that a gateway forwards. The daemon serves them outside the `Learner` state
    /// machine, which has no access to the values on disk and ignores this message.
    Questions {
        /// The gateway that asks.
        gateway: NodeId,
        /// The reads.
        questions: Vec<ForwardedRead>,
    },
    /// Another learner looks for damage, or repairs it.
    Repair(Repair),
}

impl ToProposer {
    /// Returns the role of the node that sends this message, or `None` if nodes of several roles
    /// can send it.
    #[must_use]
    pub const fn sender(&self) -> Option<Role> {
        match self {
            Self::Identity(_)
            | Self::Promise { .. }
            | Self::Vote(_)
            | Self::Nack { .. }
            | Self::LeaderAlive { .. }
            | Self::HeartbeatAck { .. } => Some(Role::Acceptor),
            Self::Heartbeat { .. } | Self::Resign { .. } => Some(Role::Proposer),
            Self::ResolveSlots { .. }
            | Self::Delivered { .. }
            | Self::Stored { .. }
            | Self::Joins
            | Self::Users(_) => Some(Role::Learner),
            Self::Submit { .. } | Self::AskEpoch | Self::Epoch(_) | Self::Space(_) => None,
        }
    }
}

impl ToLearner {
    /// Returns the role of the node that sends this message, or `None` if nodes of several roles
    /// can send it.
    #[must_use]
    pub const fn sender(&self) -> Option<Role> {
        match self {
            Self::Vote(_) | Self::Votes { .. } | Self::HighestVote { .. } | Self::Identity(_) => {
                Some(Role::Acceptor)
            }
            Self::Proposed(_)
            | Self::Chosen(_)
            | Self::Heartbeat { .. }
            | Self::AwaitStored { .. } => Some(Role::Proposer),
            Self::FetchEntries { .. }
            | Self::Entries { .. }
            | Self::Snapshot { .. }
            | Self::Checkpoint { .. }
            | Self::Repair(_) => Some(Role::Learner),
            Self::AskEpoch | Self::Epoch(_) | Self::Questions { .. } => None,
        }
    }
}

impl Envelope {
    /// Wraps a message of the node `from`, which is in `epoch`.
    ///
    /// Gateways serve all epochs of their cluster, and may run an older binary. So messages to
    /// gateways always name the first epoch.
    #[must_use]
    pub fn new(from: NodeId, epoch: Option<EpochId>, message: Message) -> Self {
        let epoch = match &message {
            Message::Gateway(_) => epoch.map(|epoch| EpochId::first(epoch.founded)),
            Message::Acceptor(_)
            | Message::Witness(_)
            | Message::Proposer(_)
            | Message::Learner(_)
            | Message::Relay(_) => epoch,
        };
        Self { from, epoch, message }
    }

    /// Returns the format version that a binary needs to read this message. A node must not send
    /// the message to a binary that supports only earlier versions.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        let is_later_epoch = self.epoch.is_some_and(|epoch| epoch.number > 1);
        let envelope_format =
            if is_later_epoch { FormatVersion::MEMBERS } else { FormatVersion::FIRST };
        self.message.format().max(envelope_format)
    }
}

impl Message {
    /// Returns the format version that a binary needs to read the message, without its envelope.
    fn format(&self) -> FormatVersion {
        let highest_format = |accepted: &[Accepted]| {
            accepted.iter().map(|proposal| proposal.batch.format()).max().unwrap_or_default()
        };
        let has_succession = |epoch: &Epoch| epoch.succession.is_some();
        match self {
            // The epoch contains a record of the configuration file, or a table of machines. An
            // older binary would drop that part, and so compute a different digest for the epoch.
            Self::Acceptor(ToAcceptor::Begun { epoch })
            | Self::Proposer(
                ToProposer::Epoch(Some(epoch))
                | ToProposer::Identity(Identity { epoch: Some(epoch), .. }),
            )
            | Self::Learner(
                ToLearner::Epoch(Some(epoch))
                | ToLearner::Identity(Identity { epoch: Some(epoch), .. }),
            ) if epoch.format() > FormatVersion::MEMBERS => epoch.format(),
            Self::Proposer(ToProposer::Identity(identity))
            | Self::Learner(ToLearner::Identity(identity))
                if identity.epoch.as_ref().is_some_and(has_succession) =>
            {
                FormatVersion::MEMBERS
            }
            Self::Acceptor(ToAcceptor::Begun { .. } | ToAcceptor::Remembered { .. })
            | Self::Proposer(
                ToProposer::Stored { .. } | ToProposer::AskEpoch | ToProposer::Epoch(_),
            )
            | Self::Learner(
                ToLearner::AwaitStored { .. } | ToLearner::AskEpoch | ToLearner::Epoch(_),
            ) => FormatVersion::MEMBERS,
            Self::Learner(ToLearner::Snapshot { .. }) => FormatVersion::SNAPSHOTS,
            Self::Learner(ToLearner::Repair(_)) | Self::Proposer(ToProposer::Space(_)) => {
                FormatVersion::REPAIRS
            }
            Self::Proposer(ToProposer::Joins) => FormatVersion::RECORDS,
            // An older binary would take this for `Joins`, and form a cluster with outdated users.
            Self::Proposer(ToProposer::Users(_)) => FormatVersion::GUARDS,
            // This first epoch continues from a backup. An older binary would ignore that, and form
            // a different cluster without the restored data.
            Self::Acceptor(ToAcceptor::Form { epoch }) if has_succession(epoch) => {
                FormatVersion::SNAPSHOTS
            }
            Self::Acceptor(ToAcceptor::Accept { batch, .. })
            | Self::Learner(
                ToLearner::Proposed(Accepted { batch, .. })
                | ToLearner::Chosen(Accepted { batch, .. }),
            ) => batch.format(),
            Self::Proposer(ToProposer::Promise { accepted, .. }) => highest_format(accepted),
            // The message needs the highest format version of its commands. Otherwise a leader with
            // an older binary would propose commands that it cannot read.
            Self::Proposer(ToProposer::Submit { commands, .. }) => {
                commands.iter().map(Submission::format).max().unwrap_or_default()
            }
            Self::Learner(ToLearner::Votes { votes, .. }) => highest_format(votes),
            Self::Learner(ToLearner::Entries { entries, .. }) => highest_format(entries),
            Self::Learner(ToLearner::Questions { questions, .. })
                if questions.iter().any(|query| matches!(query.subject, Subject::Keys { .. })) =>
            {
                FormatVersion::MANY_KEYS
            }
            Self::Gateway(ToGateway::Notices { notices, .. })
                if notices.iter().any(|notice| notice.outcome.is_of_keys()) =>
            {
                FormatVersion::KEYS
            }
            Self::Relay(ToRelay::Carry { envelope, .. }) => {
                envelope.format().max(FormatVersion::DETOURS)
            }
            Self::Relay(_) => FormatVersion::DETOURS,
            Self::Acceptor(_)
            | Self::Witness(_)
            | Self::Proposer(_)
            | Self::Learner(_)
            | Self::Gateway(_) => FormatVersion::FIRST,
        }
    }
}

/// A part of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotPart {
    /// The last slot that the snapshot covers. It distinguishes the snapshots of one learner.
    pub slot: Slot,
    /// The position of the part, in bytes from the beginning of the snapshot.
    pub offset: u64,
}

/// A request to read from the replicated list of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// Whether the read must see every write that was confirmed before it began.
    pub linearizable: bool,
    /// The read waits until the value with this index is delivered.
    pub after: Index,
    /// The first index to read. If absent, read the newest values.
    pub from: Option<Index>,
    /// The maximum number of values.
    pub limit: u32,
}

/// A read that a gateway forwards to a learner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForwardedRead {
    /// The gateway's number for this read, which the reply repeats.
    pub number: u64,
    /// The values or keys to read.
    pub subject: Subject,
}

/// What a [`ForwardedRead`] reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// Entries of the replicated list of values.
    Values(Reading),
    /// Entries of the key-value store.
    Keys {
        /// Whether the read must see every change that was confirmed before it began.
        linearizable: bool,
        /// An encoded [`Lookup`](crate::kv::Lookup).
        lookup: Bytes,
    },
}

/// A learner's reply to a [`ForwardedRead`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadPage {
    /// The number of the read request.
    pub number: u64,
    /// The values as JSON, or the result of the key-value lookup. Absent if the result is long, if
    /// it is only on disk, or if the learner does not serve reads. The gateway then repeats the
    /// read over HTTP, which can carry long responses and errors.
    pub body: Option<Bytes>,
}

/// A learner's report of the outcome of a command, for the gateway that submitted it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// The command's id.
    pub id: CommandId,
    /// The outcome.
    pub outcome: Outcome,
    /// The slot that contained the command.
    pub slot: Slot,
    /// The ballot at which the slot was chosen.
    pub ballot: Ballot,
    /// The encoded result of a request to the key-value store. Empty if there is none.
    pub keys: Bytes,
}

/// The reason why a proposer returns commands to their gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RejectReason {
    /// This proposer is not the leader.
    NotLeader {
        /// The leader, if this proposer knows it.
        leader: Option<ProposerId>,
    },
    /// There is no leader, because too few acceptors can be reached and vote.
    NoQuorum {
        /// How many acceptors are needed.
        need: usize,
        /// How many acceptors can be reached.
        have: usize,
        /// The acceptors that cannot be reached or do not vote.
        missing: BTreeSet<AcceptorId>,
    },
    /// The leader's queue is full.
    Busy,
    /// Some nodes run an older binary that cannot read this command.
    OldPrograms,
    /// The encoded command does not fit into a message or into a segment of a journal.
    TooLarge,
    /// The acceptors' journals are full. They can be trimmed only when these learners catch up.
    JournalFull {
        /// The learners that are far behind.
        lagging: BTreeSet<LearnerId>,
    },
    /// The disks of too many members are full.
    NoSpace,
}

/// Messages to a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToGateway {
    /// The outcomes of delivered commands.
    Notices {
        /// The learner that has applied the commands.
        learner: LearnerId,
        /// The format version in force. Older binaries send none, which reads as the first.
        format: FormatVersion,
        /// One outcome for each command.
        notices: Vec<Notice>,
    },
    /// The proposer has refused these commands without proposing them. So this attempt certainly
    /// did not apply them.
    Refused {
        /// The proposer that has refused the commands.
        proposer: ProposerId,
        /// The number of the `Submit` message that contained the commands.
        number: u64,
        /// The ids of the commands.
        ids: Vec<CommandId>,
        /// The reason.
        reason: RejectReason,
    },
    /// The proposer has proposed these commands, but stopped leading before it saw them chosen.
    /// They may still be chosen.
    Abandoned {
        /// The proposer that has stopped leading.
        proposer: ProposerId,
        /// The number of the `Submit` message that contained the commands.
        number: u64,
        /// The ids of the commands.
        ids: Vec<CommandId>,
        /// The reason.
        reason: RejectReason,
    },
    /// The sender is the leader.
    Leading {
        /// The leader's ballot.
        ballot: Ballot,
        /// The format version in force, or the first version if the leader does not know it.
        format: FormatVersion,
    },
    /// The replies to forwarded reads. The daemon's gateway task passes them to the callers.
    Pages {
        /// The learner that replies.
        learner: LearnerId,
        /// One reply for each read.
        pages: Vec<ReadPage>,
    },
}
