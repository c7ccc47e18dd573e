//! The results of requests, and the reasons for refusing a request.

use super::versions::to_u64;
use super::{Entry, Receipt, TxnLimits};

/// The result of a request that was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestResult {
    /// The request was applied, and returns nothing.
    Done,
    /// The result of a transaction.
    Txn(TxnResult),
    /// The lease's time to live from now on, in seconds. 0 if the lease no longer exists.
    Lease(u64),
    /// The result of a transaction that uses the list of values or has an idempotency key. The
    /// `Receipt` has its overall outcome. The results of its operations are `None` if the history
    /// no longer has them, or if they are too long for a message.
    WithReceipt(Box<Receipt>, Option<TxnResult>),
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TxnResult {
    /// Whether all compares held.
    pub succeeded: bool,
    /// The results of the operations of the branch that was applied.
    pub answers: Vec<OpResult>,
}

/// The result of one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpResult {
    /// The keys that were read.
    Range(RangeResult),
    /// A key was written. Contains the previous version, if that was requested.
    Put(Option<Entry>),
    /// Keys were deleted.
    Delete(DeleteResult),
    /// The result of a nested transaction.
    Txn(TxnResult),
}

/// The keys that were read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RangeResult {
    /// The keys, in the requested order.
    pub entries: Vec<Entry>,
    /// Whether the limit cut off further keys.
    pub has_more: bool,
    /// How many keys the range has, without a limit and without filters.
    pub count: u64,
}

/// The result of a deletion.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeleteResult {
    /// How many keys were deleted.
    pub count: u64,
    /// The deleted versions, if they were requested.
    pub previous: Vec<Entry>,
}

/// Why a request was refused. A refused request has changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A key is empty.
    #[error("a key has at least one byte")]
    EmptyKey,
    /// The transaction is too large.
    #[error("the transaction has too many operations or compares")]
    TooManyOperations,
    /// Two operations would write the same key.
    #[error("the transaction changes a key twice")]
    DuplicateKey,
    /// A put asks to keep the current value or lease, but the key does not exist.
    #[error("the key does not exist, so it has no value or lease to keep")]
    KeyNotFound,
    /// The revision has been compacted.
    #[error("the revision is compacted")]
    Compacted,
    /// The revision does not exist yet.
    #[error("the revision does not exist yet")]
    FutureRevision,
    /// There is no such lease.
    #[error("the lease does not exist, or has ended")]
    LeaseNotFound,
    /// There is a lease with this id.
    #[error("there is a lease with this id already")]
    LeaseExists,
    /// The lease would last too long.
    #[error("the lease would last longer than 9,000,000,000 seconds")]
    TtlTooLarge,
    /// The store is full. Deletions are possible.
    #[error("the store is full: delete keys, or raise `keys.max_bytes`")]
    NoSpace,
    /// The bytes cannot be decoded, or the request is not allowed in this form.
    #[error("the request cannot be read")]
    Malformed,
    /// The result would be too large.
    #[error("the answer would be too large: read fewer keys at once")]
    AnswerTooLarge,
    /// The lease has keys that the caller may not write.
    #[error("the lease has keys outside of the caller's prefixes")]
    SharedLease,
    /// The proof that a node has checked the caller's permissions (the `Pass`) is missing, or is no
    /// longer valid.
    #[error("the caller's rights have changed, or its node lacks `api.users`")]
    NotAdmitted,
    /// A user needs a name.
    #[error("user name is empty")]
    NoUserName,
    /// A user has this name already, or this token or common name.
    #[error("user name already exists")]
    UserExists,
    /// There is no such user.
    #[error("user name not found")]
    UserNotFound,
    /// A role needs a name.
    #[error("role name is empty")]
    NoRoleName,
    /// A role has this name already.
    #[error("role name already exists")]
    RoleExists,
    /// There is no such role.
    #[error("role name not found")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role has no permission for exactly this range.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// Authentication cannot be enabled without the user `root`.
    #[error("root user does not exist")]
    NoRootUser,
    /// The user `root` needs the role `root`.
    #[error("root user does not have root role")]
    NoRootRole,
    /// The edit would remove `root` while authentication is enabled, grant an empty range, or set a
    /// password for a user that authenticates by token or certificate.
    #[error("invalid auth management")]
    InvalidUsers,
    /// The password of a login is not the user's.
    #[error("authentication failed, invalid user ID or password")]
    WrongPassword,
    /// The table of users would be too large.
    #[error("the users and roles would take more than 1 MiB: delete some")]
    UsersFull,
}

impl Refusal {
    /// All refusals, in the order of their numbers, which begin with 1. Snapshots and messages
    /// contain these numbers, so the order must not change.
    const ALL: [Self; 27] = [
        Self::EmptyKey,
        Self::TooManyOperations,
        Self::DuplicateKey,
        Self::KeyNotFound,
        Self::Compacted,
        Self::FutureRevision,
        Self::LeaseNotFound,
        Self::LeaseExists,
        Self::TtlTooLarge,
        Self::NoSpace,
        Self::AnswerTooLarge,
        Self::Malformed,
        Self::SharedLease,
        Self::NotAdmitted,
        Self::NoUserName,
        Self::UserExists,
        Self::UserNotFound,
        Self::NoRoleName,
        Self::RoleExists,
        Self::RoleNotFound,
        Self::RoleNotGranted,
        Self::PermissionNotGranted,
        Self::NoRootUser,
        Self::NoRootRole,
        Self::InvalidUsers,
        Self::WrongPassword,
        Self::UsersFull,
    ];

    /// Returns the number that encodes this refusal.
    pub(crate) fn number(self) -> u32 {
        let found = (1..).zip(Self::ALL).find(|(_, refusal)| *refusal == self);
        found.map_or(0, |(number, _)| number)
    }

    /// The refusal with this number.
    pub(crate) fn of_number(number: u32) -> Option<Self> {
        Self::ALL.get(usize::try_from(number).ok()?.checked_sub(1)?).copied()
    }
}

impl RequestResult {
    /// Whether the result exceeds the default size limit. That is possible only for a `LargeTxn`,
    /// which has its own limits.
    pub(crate) fn is_large(&self) -> bool {
        let (Self::Txn(txn) | Self::WithReceipt(_, Some(txn))) = self else { return false };
        to_u64(txn.entry_bytes()) > TxnLimits::USUAL.answer_bytes
    }

    /// Returns a copy of a `WithReceipt` result that has only the transaction's overall outcome,
    /// and so fits into any message. Returns `None` for all other results.
    #[must_use]
    pub fn shortened(&self) -> Option<Self> {
        let Self::WithReceipt(receipt, _) = self else { return None };
        Some(Self::WithReceipt(receipt.clone(), None))
    }

    /// Converts the result of [one branch](super::Request::branch) into the result of the whole
    /// transaction. Returns `None` if this is not the result of a transaction.
    #[must_use]
    pub fn of_branch(self, succeeded: bool) -> Option<TxnResult> {
        let Self::Txn(txn) = self else { return None };
        Some(TxnResult { succeeded: succeeded && txn.succeeded, ..txn })
    }
}

impl TxnResult {
    /// Returns the memory of all entries in the result, including nested transactions, in bytes.
    fn entry_bytes(&self) -> usize {
        let bytes_of = |answer: &OpResult| match answer {
            OpResult::Range(RangeResult { entries, .. })
            | OpResult::Delete(DeleteResult { previous: entries, .. }) => {
                entries.iter().map(Entry::bytes).sum()
            }
            OpResult::Put(previous) => previous.as_ref().map_or(0, Entry::bytes),
            OpResult::Txn(inner) => inner.entry_bytes(),
        };
        self.answers.iter().map(bytes_of).sum()
    }
}
