//! What callers ask of the keys: transactions, ranges, leases and compaction.

use std::ops::Bound;

use bytes::Bytes;

use super::users::Edit;
use super::{Extras, LeaseId, Limits, Quota, Tick, TxnLimits};
use crate::types::Revision;

/// A command for the keys. Learners apply it in the order of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Every write is a transaction.
    Txn(Txn),
    /// Forgets what only reads of earlier revisions need.
    Compact(Revision),
    /// Creates a lease.
    Grant(Grant),
    /// Lets a lease begin again.
    Renew(LeaseId),
    /// Ends a lease, and deletes its keys.
    Revoke(LeaseId),
    /// Lets the time of the log pass.
    Tick(Tick),
    /// Sets how large the store may become.
    Limit(Limits),
    /// The next revision is higher than this one, and everything before it is forgotten. Only a
    /// restored cluster begins with this.
    Skip(Revision),
    /// Skips to far above this revision of another store, unless the revision is higher already.
    /// It needs format version 7.
    Raise(Revision),
    /// Replaces the quota, unless it has changed. The leader proposes it in format version 7.
    Resize {
        /// The quota that the leader knows to be in force.
        from: Quota,
        /// The new one.
        to: Quota,
    },
    /// The history before this revision is old. It is compacted, as far as it exceeds the reserve.
    /// Learners propose it. It needs format version 7.
    Expire(Revision),
    /// A transaction, renewal or revocation of a caller that may write only these keys. It is
    /// refused if it uses a lease that has other keys. It needs format version 7.
    Within(Vec<KeyRange>, Box<Request>),
    /// Changes the users. It takes no revision, and needs format version 8.
    Users(Box<Edit>),
    /// A transaction with limits of its own. It needs format version 8.
    LargeTxn(TxnLimits, Txn),
    /// A transaction that uses the list, or has an idempotency key. Only the state machine applies
    /// it, and not a store alone. It needs format version 9.
    #[doc(hidden)]
    WithExtras(Box<Extras>, Box<Request>),
}

impl Request {
    /// Whether a gateway sends it in its session. The others come from learners, from the leader
    /// and from a restore.
    #[must_use]
    pub const fn has_session(&self) -> bool {
        if let Self::Users(edit) = self {
            return !matches!(**edit, Edit::ForgetLogins);
        }
        !matches!(self, Self::Tick(_) | Self::Skip(_) | Self::Resize { .. } | Self::Expire(_))
    }

    /// Whether it can add keys, values or leases.
    pub(crate) fn adds_data(&self) -> bool {
        fn puts(txn: &Txn) -> bool {
            txn.then.iter().chain(&txn.or_else).any(|op| match op {
                Op::Put(_) => true,
                Op::Txn(inner) => puts(inner),
                Op::Range(_) | Op::Delete(_) => false,
            })
        }
        match self {
            Self::Txn(txn) | Self::LargeTxn(_, txn) => puts(txn),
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

/// The operations of one branch are applied together, in one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Txn {
    /// What must hold before the transaction.
    pub compares: Vec<Compare>,
    /// Applied if everything holds.
    pub then: Vec<Op>,
    /// Applied otherwise.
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
    /// A transaction inside this one. Its compares see the state before the whole transaction.
    Txn(Txn),
}

/// A condition on keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The keys. All of them must fulfil the condition.
    pub keys: KeyRange,
    /// How the key relates to the target.
    pub relation: Relation,
    /// The property, and what to compare it with.
    pub target: Target,
}

/// How a key's property must relate to the given one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// They are equal.
    Equal,
    /// The key's is greater.
    Greater,
    /// The key's is less.
    Less,
    /// They differ.
    NotEqual,
}

/// A property of a key with the number or value to compare it with. A key that does not exist has
/// no value, and 0 for everything else.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// How many times it was written.
    Version(i64),
    /// The revision that created it.
    Created(i64),
    /// The revision that wrote it last.
    Modified(i64),
    /// Its value.
    Value(Bytes),
    /// Its lease.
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
    /// Whether the answer contains the version before.
    pub returns_previous: bool,
}

/// To which lease a key belongs after it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attach {
    /// To none.
    None,
    /// To the same as before. The key must exist.
    Keep,
    /// To this one.
    To(LeaseId),
}

/// Deletes keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    /// The keys.
    pub keys: KeyRange,
    /// Whether the answer contains the versions before.
    pub returns_previous: bool,
}

/// Creates a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// Its id. The gateway draws one if the caller gives none.
    pub lease: LeaseId,
    /// How long it lasts without a renewal, in seconds.
    pub ttl: u64,
}

/// Reads keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// The keys.
    pub keys: KeyRange,
    /// The revision to read. If absent, the current one.
    pub at: Option<Revision>,
    /// The most keys to return. If absent, all.
    pub limit: Option<u64>,
    /// The order, if not that of the keys.
    pub sort: Option<Sort>,
    /// Only keys that were last written in these revisions.
    pub modified: Window,
    /// Only keys that were created in these revisions.
    pub created: Window,
    /// What to return.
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

/// Revisions, from the first through the last. Without a bound, all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Window {
    /// The first.
    pub first: Option<Revision>,
    /// The last.
    pub last: Option<Revision>,
}

/// The order of the keys in an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sort {
    /// The property by which they are sorted. Equal ones are in the order of the keys.
    pub by: SortBy,
    /// Whether the greatest one is first.
    pub is_descending: bool,
}

/// A property by which keys are sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortBy {
    /// The key itself.
    Key,
    /// How many times it was written.
    Version,
    /// The revision that created it.
    Created,
    /// The revision that wrote it last.
    Modified,
    /// Its value.
    Value,
}

/// The first key of a range, and where it ends.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Keys that lie next to each other in their order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyRange {
    /// One key.
    One(Bytes),
    /// From the first key on, and before the second one.
    Between(Bytes, Bytes),
    /// From this key on.
    From(Bytes),
}

impl KeyRange {
    /// The range from `key` on and before `end`, as etcd writes it: without an end it is one key,
    /// and the end `\0` means that there is none.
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
            // The lowest key. None is empty.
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

    /// The part of the range that begins at `key`.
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

    /// Whether it contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(only) => key == only,
            Self::Between(first, end) => key >= first.as_ref() && key < end.as_ref(),
            Self::From(first) => key >= first.as_ref(),
        }
    }

    /// Its bounds, for a search in a map. Returns `None` if it cannot contain any key.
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
    /// Whether `revision` is one of them.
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
        let (key, value) = (key.into(), Some(value.into()));
        Self { key, value, lease: Attach::None, returns_previous: false }
    }
}

impl Txn {
    /// A transaction that always applies `then`.
    #[must_use]
    pub fn of(then: Vec<Op>) -> Self {
        Self { then, ..Self::default() }
    }

    /// Whether its answer says something about keys.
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

    /// Whether it can change nothing, so that it needs no place in the log.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.then.iter().chain(&self.or_else).all(|op| match op {
            Op::Range(_) => true,
            Op::Put(_) | Op::Delete(_) => false,
            Op::Txn(txn) => txn.is_read_only(),
        })
    }
}
