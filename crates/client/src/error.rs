//! Why a call has failed, and whether it may have changed something.

use std::fmt;
use std::ops::Range;

use crate::wire::problem::Problem;

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed call. Decide by its kind and outcome: its text is for people, and can change.
#[derive(Clone)]
pub struct Error(pub(crate) Box<Details>);

#[derive(Clone)]
pub(crate) struct Details {
    pub(crate) kind: ErrorKind,
    pub(crate) outcome: Outcome,
    pub(crate) message: String,
    pub(crate) problem: Option<Problem>,
    pub(crate) idempotency_key: Option<String>,
}

/// What went wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No connection could be opened.
    Unreachable,
    /// A connection broke, or the timeout passed.
    NoResponse,
    /// The client or a node does not accept the certificate of the other.
    Certificate,
    /// There is no leader or no quorum, or the nodes are too busy.
    Unavailable,
    /// Only followers have answered a call for the leader.
    NotLeader,
    /// The store has reached its quota, or the disks are full.
    StoreFull,
    /// The nodes belong to another cluster.
    OtherCluster,
    /// The token is missing or wrong, or it lacks a right.
    Denied,
    /// The key or the lease of the call does not exist. A put with an ended lease is `Refused`.
    NotFound,
    /// The condition of a put or a delete does not hold.
    ConditionFailed,
    /// The revision is compacted, the values are deleted, or the results are no longer known.
    Gone,
    /// The key does not fit into a URL. A transaction takes longer keys.
    KeyTooLong,
    /// The request is larger than the cluster allows.
    RequestTooLarge,
    /// A transaction of etcd's API has more operations than the cluster allows.
    #[doc(hidden)]
    TooManyOperations,
    /// The response is larger than 256 MiB. Ask for less at once.
    ResponseTooLarge,
    /// A node has refused the call for another reason.
    Refused,
    /// Somebody else still holds the lock.
    LockTaken,
    /// No node has confirmed the lock's lease in time. It is about to expire.
    LockUnconfirmed,
    /// Somebody else may hold the lock already.
    LockLost,
    /// The list lacks values that the client has read. The cluster was wiped or restored.
    ListReplaced,
    /// An argument cannot be used. Nothing was sent.
    InvalidInput,
    /// The response is not what a node sends.
    InvalidResponse,
}

/// What a failed call has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// It has changed nothing, and never will. Only a lease may have been renewed or made.
    NotApplied,
    /// It may have been applied, or may still be.
    Unknown,
    /// It was applied, but its results are lost.
    Applied,
}

impl Error {
    /// For a transport: the request has certainly not reached the node.
    pub fn not_sent(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self::new(kind, message)
    }

    /// For a transport: the request may have reached the node.
    pub fn maybe_sent(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self::new(kind, message).with_outcome(Outcome::Unknown)
    }

    /// The skipped indices that a read has met.
    #[doc(hidden)]
    #[must_use]
    pub fn skipped(&self) -> Option<Range<u64>> {
        let skipped = self.problem()?.skipped?;
        Some(skipped.first_index..skipped.last_index.saturating_add(1)).filter(|it| !it.is_empty())
    }

    /// What went wrong.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Whether the call has changed something.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.0.outcome
    }

    /// Whether the same call may work later. Check the [outcome](Self::outcome) before you repeat a
    /// write.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(
            self.kind(),
            ErrorKind::Unreachable
                | ErrorKind::NoResponse
                | ErrorKind::Certificate
                | ErrorKind::Unavailable
                | ErrorKind::NotLeader
                | ErrorKind::StoreFull
                | ErrorKind::LockTaken
        )
    }

    /// The idempotency key that all attempts of a write of keys had. With it,
    /// [`txn_once`](crate::Client::txn_once) safely repeats a transaction whose outcome is unknown.
    #[must_use]
    pub fn idempotency_key(&self) -> Option<&str> {
        self.0.idempotency_key.as_deref()
    }

    /// If the idempotency key belongs to another transaction, whether the conditions of that one
    /// held. Take a new key for the same work only after `Some(false)`.
    #[must_use]
    pub fn first_succeeded(&self) -> Option<bool> {
        Some(self.problem()?.first?.succeeded)
    }

    /// What the node advises.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        self.problem()?.hint.as_deref()
    }

    /// The node's problem document, as it has arrived.
    #[must_use]
    pub fn json(&self) -> Option<&[u8]> {
        Some(&self.problem()?.body)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        self.0.problem.as_ref()
    }

    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        let (outcome, message) = (Outcome::NotApplied, message.to_string());
        Self(Box::new(Details { kind, outcome, message, problem: None, idempotency_key: None }))
    }

    pub(crate) fn not_understood(why: impl fmt::Display) -> Self {
        Self::new(ErrorKind::InvalidResponse, format!("the answer is not understood: {why}"))
    }

    pub(crate) fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.0.outcome = outcome;
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

/// People read this too, when `main` returns the error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ({:?}): {self}", self.kind(), self.outcome())?;
        self.hint().map_or(Ok(()), |hint| write!(f, "\n  hint: {hint}"))
    }
}

impl std::error::Error for Error {}
