//! Why a call to the cluster failed. Each API turns this into its own form of error.

use paxosd_core::kv::Refusal;
use paxosd_core::paxos::message::RejectReason;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{AcceptorId, CommandId, Index, NodeId, ProposerId};
use paxosd_http::access::Denial;
use paxosd_http::{Problem, QuorumState};
use serde_json::Value;

use crate::Shared;
use crate::gateway::TooManyInFlight;

/// Why a call failed. A write was certainly not applied, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The node is stopping.
    #[error("The node is stopping")]
    Stopping,
    /// The gateway has too many writes in flight.
    #[error(transparent)]
    TooManyInFlight(#[from] TooManyInFlight),
    /// The memory budget for watches is used up.
    #[error("this node has too many watches; end some, or use another client node")]
    TooManyWatches,
    /// The encoded request does not fit into a message between nodes.
    #[error(
        "the request has {bytes} bytes after encoding; limits.frame_bytes_max allows {bytes_max}"
    )]
    TooLarge {
        /// The encoded length of the request.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The key-value store refuses the request.
    #[error("{0}")]
    Refused(Refusal),
    /// This write's idempotency key was already used for a write of different values.
    #[error("Idempotency-Key used with another value")]
    KeyReused(CommandId),
    /// The write has lines of a file that is already past them.
    #[error("the file with this idempotency key is already appended up to line {last_line}")]
    AlreadySent {
        /// The id of the write.
        id: CommandId,
        /// The number of the file's last appended line.
        last_line: u64,
    },
    /// No leader accepted the write.
    #[error("{why}")]
    NotApplied {
        /// The id of the write.
        id: CommandId,
        /// The reason for the last rejection.
        why: Rejection,
    },
    /// The outcome is unknown: the write may have been applied, or may still be applied later.
    #[error("the timeout passed, but an attempt may have reached an acceptor")]
    Unknown {
        /// The id of the write.
        id: CommandId,
        /// Which acceptors are missing, if the cause is that too few respond.
        quorum: Option<QuorumState>,
    },
    /// The write is a duplicate of an earlier write that was applied at the given index, but no
    /// learner could supply the earlier write's details.
    #[error("the first request under this key was applied at index {0}")]
    RepeatedWithoutDetails(Index),
    /// This gateway has never issued this request id.
    #[error("this gateway never gave this id to a request")]
    NeverSent(CommandId),
    /// No learner knows this request id.
    #[error("no learner remembers this request: it never existed, or it is too old")]
    NotRemembered(CommandId),
    /// No learner responded to a read that this node forwarded.
    #[error("no learner answered")]
    NoLearners,
    /// Nodes of another cluster responded at the learners' addresses. Each string describes one of
    /// them.
    #[error("{}", .0.join("; "))]
    OtherCluster(Vec<String>),
    /// No learner could serve a lookup. The string is the last learner's reason, if it gave one.
    #[error("{}", .0.as_deref().unwrap_or("no learner answered"))]
    LookupFailed(Option<String>),
    /// A learner's response cannot be decoded.
    #[error("A learner's answer cannot be read")]
    UnreadableAnswer,
    /// A learner failed or gave up in the middle of a long range response.
    #[error("the learner broke off a long answer; read it again, or in pages")]
    RangeAborted,
    /// This node is cut off from the leader, so it cannot serve a linearizable read. The field
    /// holds a learner's report of the reachable acceptors, if one was obtained.
    #[error("this node is cut off from the leader and from a quorum of acceptors")]
    CutOff(Option<Value>),
    /// This learner must not serve reads because of a fault, which the string describes.
    #[error("{0}")]
    NotServing(String),
    /// This learner has not caught up with the cluster yet, so it serves no stale reads.
    #[error("{}", super::NOT_CAUGHT_UP)]
    NotCaughtUp,
    /// Too many reads wait at this learner.
    #[error("learner.read_waiters_max reads wait already")]
    TooManyReads,
    /// This learner did not serve the read in time.
    #[error("a quorum of acceptors did not answer, or this learner is behind it")]
    ReadTimedOut(QuorumState),
    /// The read waits for a value at a given index, and that value was not delivered in time.
    #[error("index {after} is not delivered yet; the highest is {highest}")]
    NotDelivered {
        /// The index that the read waits for.
        after: Index,
        /// The highest delivered index.
        highest: Index,
        /// The acceptors that this learner reaches.
        quorum: QuorumState,
    },
    /// The read begins at a deleted value.
    #[error("index {from} is deleted; the oldest index is {oldest}")]
    Deleted {
        /// The first index that the read requested.
        from: Index,
        /// The first index after `from` whose value is still stored.
        oldest: Index,
    },
    /// This learner cannot read its own log.
    #[error("{0}")]
    LogUnreadable(String),
    /// The caller does not have permission for this call.
    #[error("{}", Problem::from(.denial.clone()))]
    Denied {
        /// The reason for the denial.
        denial: Denial,
        /// Whether the caller has presented a token.
        has_token: bool,
    },
}

/// Why no leader accepted a write.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    /// The leader's queue is full.
    #[error("The leader's queue is full")]
    Busy,
    /// The cluster's current format version does not support the key-value store.
    #[error("some nodes run an older version of paxosd, or have not joined the new cluster yet")]
    OldPrograms,
    /// The caller may use only certain key prefixes, and the cluster's format version is too old to
    /// let such a caller use leases.
    #[error("a caller with prefixes can use leases only from format version 7 on")]
    NoPrefixes,
    /// The transaction exceeds the default limits, which needs format version 8. The cluster has
    /// not activated that version yet.
    #[error("larger transactions need format version 8; upgrade all nodes")]
    NoLargeTxns,
    /// The transaction appends to the list of values or has an idempotency key, which needs format
    /// version 9. The cluster has not activated that version yet.
    #[error("appends in a transaction and idempotency keys on keys need format version 9")]
    NoExtras,
    /// The acceptors' journals are full, because the named learners lag and so prevent trimming.
    #[error("they wait for learners to catch up: {}", .0.join(", "))]
    JournalFull(Vec<String>),
    /// The leader reaches too few acceptors.
    #[error("too few acceptors can be reached to choose a value")]
    NoQuorum(QuorumState),
    /// The last proposer that was tried is not the leader. The value is the leader that it named,
    /// if any.
    #[error("there was no leader in time; an election may be in progress")]
    NoLeader(Option<NodeId>),
    /// The command is within this node's size limit, but exceeds the leader's lower limit. The
    /// field is this node's limit in bytes.
    #[error("after encoding, the request is longer than the leader's limit allows")]
    TooLarge(usize),
    /// No proposer could be reached.
    #[error("no proposer could be reached")]
    NoProposer,
    /// The disks of too many members are full.
    #[error("too many acceptors or learners have no space left")]
    NoSpace,
    /// The write is a line of a stream in which an earlier line has failed.
    #[error("a stream ends at its first failed line, so that its lines keep their order")]
    EarlierLineFailed,
}

impl CallError {
    /// Returns whether the later lines of a stream can be appended after a line with this error.
    #[must_use]
    pub const fn continues_stream(&self) -> bool {
        matches!(
            self,
            Self::TooLarge { .. } | Self::AlreadySent { .. } | Self::RepeatedWithoutDetails(_)
        )
    }

    /// Returns the error for the write `id`, which has ended with the unsuccessful `outcome`.
    pub(super) fn from_write_outcome(
        shared: &Shared,
        id: CommandId,
        outcome: Outcome,
        reason: Option<RejectReason>,
    ) -> Self {
        let why = Rejection::of(shared, reason);
        if outcome == Outcome::KeyReused {
            Self::KeyReused(id)
        } else if let Outcome::AlreadySent { last_line } = outcome {
            Self::AlreadySent { id, last_line }
        } else if outcome == Outcome::OutOfOrder {
            Self::NotApplied { id, why: Rejection::EarlierLineFailed }
        } else if let Outcome::KeysRefused(refusal) = outcome {
            Self::Refused(refusal)
        } else if outcome == Outcome::NotApplied {
            Self::NotApplied { id, why }
        } else {
            let quorum = if let Rejection::NoQuorum(quorum) = why { Some(quorum) } else { None };
            Self::Unknown { id, quorum }
        }
    }
}

impl Rejection {
    /// Converts a proposer's `reason`, replacing node ids by names.
    fn of(shared: &Shared, reason: Option<RejectReason>) -> Self {
        match reason {
            Some(RejectReason::Busy) => Self::Busy,
            Some(RejectReason::NoSpace) => Self::NoSpace,
            Some(RejectReason::OldPrograms) => Self::OldPrograms,
            Some(RejectReason::JournalFull { lagging }) => Self::JournalFull(
                lagging.iter().map(|learner| shared.name_of(learner.node())).collect(),
            ),
            Some(RejectReason::NoQuorum { need, have, missing }) => {
                let name = |acceptor: &AcceptorId| shared.name_of(acceptor.node());
                Self::NoQuorum(QuorumState {
                    need,
                    have,
                    missing: missing.iter().map(name).collect(),
                })
            }
            Some(RejectReason::NotLeader { leader }) => {
                Self::NoLeader(leader.map(ProposerId::node))
            }
            Some(RejectReason::TooLarge) => Self::TooLarge(shared.config().command_bytes_max()),
            None => Self::NoProposer,
        }
    }
}
