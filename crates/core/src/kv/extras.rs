//! The *extras* of a transaction: values to append to the list, a condition on the list, and an
//! idempotency key. The state machine handles these, and the store never sees them (ADR 0063).

use bytes::Bytes;

use super::{Named, Request, Txn};
use crate::types::xxh3::Hash64;
use crate::types::{IdempotencyKey, Index, Revision};

/// The extras of one transaction.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extras {
    /// The values to append to the list if all conditions hold. Each is a JSON text, or [`Named`].
    pub then: Vec<Bytes>,
    /// The values to append if a condition fails.
    pub or_else: Vec<Bytes>,
    /// An additional condition of the transaction: the list's last index must equal this index.
    pub last_index: Option<Index>,
    /// The idempotency key. Of all transactions with the same key, only the first is applied.
    pub once: Option<Once>,
}

/// An idempotency key, with a digest of the transaction that uses it. The digest reveals when a key
/// is reused for a different transaction.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Once {
    pub(crate) key: IdempotencyKey,
    pub(crate) digest: u64,
}

/// The outcome of a transaction with extras, without any keys or values.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision before the transaction.
    pub before: Revision,
    /// The revision after the transaction.
    pub after: Revision,
    /// The last index of the list after the transaction. The appended values end at this index.
    pub last_index: Index,
    /// Whether this is the outcome of an earlier transaction with the same idempotency key.
    pub is_repeat: bool,
}

impl Extras {
    /// Adds an idempotency key for `txn`. Call this last, because the digest covers the other
    /// extras. The digest does not cover limits and prefixes, which may differ between the nodes
    /// that receive a retry.
    #[must_use]
    pub fn once(self, key: IdempotencyKey, txn: &Txn) -> Self {
        let mut digest = Hash64::default();
        digest.update(&self.to_bytes());
        digest.update(&txn.to_bytes());
        Self { once: Some(Once { key, digest: digest.digest() }), ..self }
    }

    /// The values of the branch that runs.
    #[must_use]
    pub fn values(&self, succeeded: bool) -> &[Bytes] {
        if succeeded { &self.then } else { &self.or_else }
    }

    /// Whether either branch has a value.
    #[must_use]
    pub const fn appends(&self) -> bool {
        !self.then.is_empty() || !self.or_else.is_empty()
    }

    /// Returns the name of each value in both branches, or `None` for an unnamed value.
    pub fn names(&self) -> impl Iterator<Item = Option<Bytes>> {
        self.then.iter().chain(&self.or_else).map(|value| Some(Named::of(value)?.name))
    }

    /// Whether any value has a name. That needs format version 10.
    #[must_use]
    pub fn has_names(&self) -> bool {
        self.names().any(|it| it.is_some())
    }

    /// Whether the transaction changes the list, or depends on it.
    #[must_use]
    pub const fn uses_list(&self) -> bool {
        self.appends() || self.last_index.is_some()
    }

    /// Wraps `txn` with these extras into a request for the log. `txn` must be a transaction, which
    /// may itself be wrapped in [`Request::Within`].
    #[must_use]
    pub fn around(self, txn: Request) -> Request {
        Request::WithExtras(Box::new(self), Box::new(txn))
    }
}

impl Request {
    /// Returns the transaction in this request, looking through wrappers. `None` for other
    /// requests.
    #[doc(hidden)]
    #[must_use]
    pub fn txn(&self) -> Option<&Txn> {
        if let Self::Within(_, inner) | Self::WithExtras(_, inner) = self {
            inner.txn()
        } else if let Self::Txn(txn) | Self::LargeTxn(_, txn) = self {
            Some(txn)
        } else {
            None
        }
    }

    /// The request that runs one branch of this transaction, without conditions and extras.
    #[doc(hidden)]
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "only transactions have branches")]
    pub fn branch(&self, succeeded: bool) -> Self {
        let branch_of =
            |txn: &Txn| Txn::of(if succeeded { &txn.then } else { &txn.or_else }.clone());
        match self {
            Self::Txn(txn) => Self::Txn(branch_of(txn)),
            Self::LargeTxn(limits, txn) => Self::LargeTxn(*limits, branch_of(txn)),
            Self::Within(keys, inner) => Self::Within(keys.clone(), inner.branch(succeeded).into()),
            Self::WithExtras(_, inner) => inner.branch(succeeded),
            other => other.clone(),
        }
    }
}
