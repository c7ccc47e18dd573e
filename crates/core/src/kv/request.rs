//! The requests to the key-value store: transactions, ranges, leases and compaction.

use std::ops::Bound;

use bytes::Bytes;

use super::users::Edit;
use super::{Extras, LeaseId, Limits, Quota, Tick, TxnLimits};
use crate::types::Revision;

/// A request to the key-value store. Learners apply requests in the order of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// A transaction. Every put and delete is part of one.
    Txn(Txn),
    /// Discards the history before this revision.
    Compact(Revision),
    /// Creates a lease.
    Grant(Grant),
    /// Restarts the time to live of a lease.
    Renew(LeaseId),
    /// Removes a lease, and deletes its keys.
    Revoke(LeaseId),
    /// Advances the replicated clock by which leases expire.
    Tick(Tick),
    /// Sets how large the store may become.
    Limit(Limits),
    /// Raises the revision to at least this one, and discards all history. Only a restored cluster
    /// begins with this request.
    Skip(Revision),
    /// Raises the store's revision far beyond the given one, which is the last revision of an
    /// imported store. So no revision is used twice. Does nothing if the store's revision is
    /// already higher. Needs format version 7.
    Raise(Revision),
    /// Replaces the quota, unless it has changed meanwhile. The leader proposes this from format
    /// version 7 on.
    Resize {
        /// The quota that the leader believes the store to have now.
        from: Quota,
        /// The new quota.
        to: Quota,
    },
    /// Compacts the history before this revision because it is too old, but keeps the newest
    /// revisions that fit into the space reserved for history. Learners propose this. Needs format
    /// version 7.
    Expire(Revision),
    /// A transaction, renewal or revocation from a caller that may write only these ranges. The
    /// request is refused if it uses a lease that has keys outside them. Needs format version 7.
    Within(Vec<KeyRange>, Box<Request>),
    /// Changes the users, without creating a revision. Needs format version 8.
    Users(Box<Edit>),
    /// A transaction with limits of its own. It needs format version 8.
    LargeTxn(TxnLimits, Txn),
    /// A transaction that also uses the replicated list of values, or has an idempotency key. The
    /// list is outside the store, so only the learner's state machine can apply this request. It
    /// needs format version 9.
    WithExtras(Box<Extras>, Box<Request>),
}

impl Request {
    /// Whether a gateway submits this request within its session. The other requests come from
    /// learners, from the leader or from a restore.
    #[must_use]
    pub const fn has_session(&self) -> bool {
        if let Self::Users(edit) = self {
            return !matches!(**edit, Edit::ForgetLogins | Edit::RestoreRemovals(_));
        }
        !matches!(self, Self::Tick(_) | Self::Skip(_) | Self::Resize { .. } | Self::Expire(_))
    }

    /// Whether the request can add keys, values or leases.
    pub(crate) fn adds_data(&self) -> bool {
        fn has_put(txn: &Txn) -> bool {
            txn.then.iter().chain(&txn.or_else).any(|op| match op {
                Op::Put(_) => true,
                Op::Txn(inner) => has_put(inner),
                Op::Range(_) | Op::Delete(_) => false,
            })
        }
        match self {
            Self::Txn(txn) | Self::LargeTxn(_, txn) => has_put(txn),
            Self::Within(_, request) => request.adds_data(),
            Self::WithExtras(extras, request) => extras.appends() || request.adds_data(),
            Self::Grant(_) => true,
            Self::Compact(_)
            | Self::Renew(_)
            | Self::Revoke(_)
            | Self::Tick(_)
            | Self::Limit(_)
            | Self::Skip(_)
            | Self::Raise(_)
            | Self::Resize { .. }
            | Self::Expire(_)
            | Self::Users(_) => false,
        }
    }
}

/// A transaction. The operations of one branch are applied atomically, in one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Txn {
    /// The conditions, which are evaluated against the state before the transaction.
    pub compares: Vec<Compare>,
    /// The operations to apply if all conditions hold.
    pub then: Vec<Op>,
    /// The operations to apply if a condition fails.
    pub or_else: Vec<Op>,
}

/// An operation of a transaction. It sees what the operations before it have written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Reads keys.
    Range(Range),
    /// Writes a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// A nested transaction. Its compares see the state before the outermost transaction.
    Txn(Txn),
}

/// A condition on keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The keys. All of them must fulfil the condition.
    pub keys: KeyRange,
    /// How the key's property must compare with the operand in `target`.
    pub relation: Relation,
    /// Which property of the key to compare, and the operand to compare it with.
    pub target: Target,
}

/// How a key's property must compare with the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The property equals the target.
    Equal,
    /// The property is greater than the target.
    Greater,
    /// The property is less than the target.
    Less,
    /// The property differs from the target.
    NotEqual,
}

/// A property of a key with the number or value to compare it with. A key that does not exist has
/// no value, and 0 for everything else.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// How many times the key was written since its creation.
    Version(i64),
    /// The revision that created the key.
    Created(i64),
    /// The revision that last wrote the key.
    Modified(i64),
    /// The key's value.
    Value(Bytes),
    /// The id of the key's lease.
    Lease(i64),
}

/// Writes a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Bytes,
    /// The value. If absent, the key keeps its value, and must exist.
    pub value: Option<Bytes>,
    /// The lease.
    pub lease: Attach,
    /// Whether the result contains the previous version.
    pub returns_previous: bool,
}

/// The lease that a key is attached to after a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attach {
    /// No lease.
    None,
    /// The key's current lease. The key must exist.
    Keep,
    /// This lease, which must exist.
    To(LeaseId),
}

/// Deletes keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    /// The keys.
    pub keys: KeyRange,
    /// Whether the result contains the deleted versions.
    pub returns_previous: bool,
}

/// Creates a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The id of the lease. The gateway draws a random id if the caller gives none.
    pub lease: LeaseId,
    /// The time to live, in seconds.
    pub ttl: u64,
}

/// Reads keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// The keys.
    pub keys: KeyRange,
    /// The revision to read. `None` means the newest revision.
    pub at: Option<Revision>,
    /// The maximum number of keys to return. `None` means no limit.
    pub limit: Option<u64>,
    /// The sort order. `None` means ascending by key.
    pub sort: Option<Sort>,
    /// Only keys that were last written in these revisions.
    pub modified: Window,
    /// Only keys that were created in these revisions.
    pub created: Window,
    /// Whether to return keys with values, only keys, or only the count.
    pub content: Content,
}

/// How much of each key to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// The keys with their values.
    Whole,
    /// The keys without their values.
    Keys,
    /// Only how many keys there are.
    Count,
}

/// An inclusive range of revisions. A bound of `None` leaves that end open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Window {
    /// The lowest revision in the range.
    pub first: Option<Revision>,
    /// The highest revision in the range.
    pub last: Option<Revision>,
}

/// The order of the keys in a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sort {
    /// The property to sort by. Ties are in ascending order of the keys.
    pub by: SortBy,
    /// Whether the greatest comes first.
    pub is_descending: bool,
}

/// A property by which keys are sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortBy {
    /// The key itself.
    Key,
    /// How many times the key was written since its creation.
    Version,
    /// The revision that created the key.
    Created,
    /// The revision that last wrote the key.
    Modified,
    /// The key's value.
    Value,
}

/// The lower and the upper bound of a range of keys.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// A contiguous range of keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyRange {
    /// One key.
    One(Bytes),
    /// From the first key, inclusive, to the second key, exclusive.
    Between(Bytes, Bytes),
    /// From this key on.
    From(Bytes),
}

impl KeyRange {
    /// Returns the range for etcd's `key` and `range_end`. An empty `end` means only `key`, the end
    /// `\0` means all keys from `key` on, and any other end is exclusive.
    #[must_use]
    pub fn new(key: Bytes, end: Bytes) -> Self {
        match end.as_ref() {
            [] => Self::One(key),
            [0] => Self::From(key),
            _ => Self::Between(key, end),
        }
    }

    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: Bytes) -> Self {
        if prefix.is_empty() {
            // No key is empty, so `\0` is the lowest key.
            return Self::From(Bytes::from_static(&[0]));
        }
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::From(prefix);
        };
        let mut end: Vec<u8> = prefix.iter().take(last + 1).copied().collect();
        if let Some(byte) = end.last_mut() {
            *byte += 1;
        }
        Self::Between(prefix, end.into())
    }

    /// Returns the part of the range from `key` on, which may be empty.
    #[must_use]
    pub fn not_before(self, key: Bytes) -> Self {
        match self {
            Self::Between(first, end) => Self::Between(first.max(key), end),
            Self::From(first) => Self::From(first.max(key)),
            Self::One(one) if one >= key => Self::One(one),
            Self::One(one) => Self::Between(one.clone(), one),
        }
    }

    /// The first key that the range could contain.
    #[must_use]
    pub const fn first(&self) -> &Bytes {
        match self {
            Self::One(key) | Self::Between(key, _) | Self::From(key) => key,
        }
    }

    /// Whether the range contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(only) => key == only,
            Self::Between(first, end) => key >= first.as_ref() && key < end.as_ref(),
            Self::From(first) => key >= first.as_ref(),
        }
    }

    /// Returns the bounds for a search in a map, or `None` if the range is empty.
    pub(super) fn bounds(&self) -> Option<Bounds<'_>> {
        match self {
            Self::One(key) => Some((Bound::Included(key), Bound::Included(key))),
            Self::Between(first, end) => {
                (first < end).then_some((Bound::Included(first), Bound::Excluded(end)))
            }
            Self::From(first) => Some((Bound::Included(first), Bound::Unbounded)),
        }
    }
}

impl Window {
    /// Whether `revision` lies in this range of revisions.
    pub(super) fn contains(self, revision: Revision) -> bool {
        self.first.is_none_or(|first| revision >= first)
            && self.last.is_none_or(|last| revision <= last)
    }
}

impl Range {
    /// Reads all of `keys` as they are now.
    #[must_use]
    pub fn of(keys: KeyRange) -> Self {
        Self {
            keys,
            at: None,
            limit: None,
            sort: None,
            modified: Window::default(),
            created: Window::default(),
            content: Content::Whole,
        }
    }
}

impl Put {
    /// Writes `value` to `key`, without a lease.
    #[must_use]
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self {
            key: key.into(),
            value: Some(value.into()),
            lease: Attach::None,
            returns_previous: false,
        }
    }
}

impl Txn {
    /// A transaction that always applies `then`.
    #[must_use]
    pub fn of(then: Vec<Op>) -> Self {
        Self { then, ..Self::default() }
    }

    /// Whether the transaction reads keys: it has a compare or a range, or returns previous
    /// versions.
    #[must_use]
    pub fn reads(&self) -> bool {
        !self.compares.is_empty()
            || self.then.iter().chain(&self.or_else).any(|op| match op {
                Op::Range(_) => true,
                Op::Put(put) => put.returns_previous,
                Op::Delete(delete) => delete.returns_previous,
                Op::Txn(txn) => txn.reads(),
            })
    }

    /// Whether neither branch writes, so that the transaction need not go through the log.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.then.iter().chain(&self.or_else).all(|op| match op {
            Op::Range(_) => true,
            Op::Put(_) | Op::Delete(_) => false,
            Op::Txn(txn) => txn.is_read_only(),
        })
    }
}
