//! Why a call has failed, and whether it may have changed something.

use std::fmt;
use std::ops::Range;

use crate::wire::problem::Problem;

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed call. Base decisions on its [kind](Self::kind) and [outcome](Self::outcome). The
/// message is meant for people, and can change between versions.
#[derive(Clone)]
pub struct Error(pub(crate) Box<ErrorDetails>);

/// The content of an `Error`, which keeps it in a box.
#[derive(Clone)]
pub(crate) struct ErrorDetails {
    pub(crate) kind: ErrorKind,
    /// Whether the failed call has changed anything.
    pub(crate) outcome: Outcome,
    pub(crate) message: String,
    /// The error response, if a node or a proxy sent one.
    pub(crate) problem: Option<Problem>,
    /// The idempotency key that all attempts of the failed write carried, if any.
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
    /// The call needs the leader, but only followers responded.
    NotLeader,
    /// The store has reached its quota, or the disks are full.
    StoreFull,
    /// The nodes belong to another cluster.
    OtherCluster,
    /// The token is missing or wrong, or the caller does not have the required permission.
    Denied,
    /// The key or the lease of the call does not exist. A put with an expired or revoked lease
    /// fails with `Refused` instead.
    NotFound,
    /// The condition of a put or a delete does not hold.
    ConditionFailed,
    /// The revision was compacted, the values of the list were deleted, or the results of a
    /// transaction are no longer available.
    Gone,
    /// The key does not fit into a URL. Use a transaction, which accepts longer keys.
    KeyTooLong,
    /// The request is larger than the cluster allows.
    RequestTooLarge,
    /// A transaction of etcd's API has more operations than the cluster allows.
    #[doc(hidden)]
    TooManyOperations,
    /// The response is larger than 256 MiB. Request less data in one call.
    ResponseTooLarge,
    /// A node has refused the call for another reason.
    Refused,
    /// Another caller still held the lock when the time to wait for it ran out.
    LockTaken,
    /// No node confirmed the renewal of the lock's lease in time, so the lease is about to expire.
    LockUnconfirmed,
    /// The lock's lease or key is gone, so another caller may already hold the lock.
    LockLost,
    /// Some values that the client has already read are no longer in the list of values, because
    /// the cluster was wiped or restored.
    ListReplaced,
    /// An argument cannot be used. Nothing was sent.
    InvalidInput,
    /// The response is not a valid response of a paxosd node.
    InvalidResponse,
}

/// Whether a failed call has changed anything in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The call has changed nothing and never will, so it is safe to repeat. The only exception is
    /// that a lease may have been created or renewed.
    NotApplied,
    /// The call may have been applied, or may still be applied later.
    Unknown,
    /// The call was applied, but its results are lost.
    Applied,
}

impl Error {
    /// Creates the error that a transport returns if the request certainly did not reach the node.
    /// The outcome is [`Outcome::NotApplied`].
    pub fn not_sent(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self::new(kind, message)
    }

    /// Creates the error that a transport returns if the request may have reached the node. The
    /// outcome is [`Outcome::Unknown`].
    pub fn maybe_sent(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self::new(kind, message).with_outcome(Outcome::Unknown)
    }

    /// Returns the range of indices that a restore has left without values, if a read failed
    /// because it started in that range.
    #[doc(hidden)]
    #[must_use]
    pub fn skipped(&self) -> Option<Range<u64>> {
        let skipped = self.problem()?.skipped?;
        Some(skipped.first_index..skipped.last_index.saturating_add(1)).filter(|it| !it.is_empty())
    }

    /// If retention or a restore has stopped a reader of the list, returns the index from which it
    /// gets all values that still exist and may be new to it. It may get some values again.
    #[must_use]
    pub fn resume_index(&self) -> Option<u64> {
        self.problem()?.resume_index
    }

    /// Returns what went wrong.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Returns whether the call has changed anything.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.0.outcome
    }

    /// Returns whether the same call may succeed later. Check the [outcome](Self::outcome) before
    /// you repeat a write.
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

    /// Returns the idempotency key that all attempts of a failed put, delete or transaction
    /// carried. Pass it to [`txn_once`](crate::Client::txn_once) to safely repeat a transaction
    /// whose outcome is unknown.
    #[must_use]
    pub fn idempotency_key(&self) -> Option<&str> {
        self.0.idempotency_key.as_deref()
    }

    /// If this call failed because a different, earlier transaction had used the same idempotency
    /// key, returns whether the conditions of that transaction held. Returns `None` if the call
    /// failed for any other reason. Retry the same work under a new key only after `Some(false)`.
    #[must_use]
    pub fn first_succeeded(&self) -> Option<bool> {
        Some(self.problem()?.first?.succeeded)
    }

    /// If [`Client::append_lines_once`](crate::Client::append_lines_once) failed because the file
    /// is already past these lines, returns the number of its last appended line.
    #[must_use]
    pub fn last_line_sent(&self) -> Option<u64> {
        self.problem()?.last_line
    }

    /// Returns the node's advice on how to fix the problem, if it sent any.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        self.problem()?.hint.as_deref()
    }

    /// Returns the body of the error response, normally a JSON problem document, exactly as it
    /// arrived. `None` if the error did not come from a response.
    #[must_use]
    pub fn json(&self) -> Option<&[u8]> {
        Some(&self.problem()?.body)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        self.0.problem.as_ref()
    }

    /// Creates an error with the outcome `NotApplied`.
    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        let outcome = Outcome::NotApplied;
        let message = message.to_string();
        Self(Box::new(ErrorDetails {
            kind,
            outcome,
            message,
            problem: None,
            idempotency_key: None,
        }))
    }

    pub(crate) fn invalid_response(why: impl fmt::Display) -> Self {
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

/// Formatted for people, because Rust prints this form when `main` returns the error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ({:?}): {self}", self.kind(), self.outcome())?;
        self.hint().map_or(Ok(()), |hint| write!(f, "\n  hint: {hint}"))
    }
}

impl std::error::Error for Error {}
