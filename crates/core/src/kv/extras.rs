//! The *extras* of a transaction: values to append to the replicated list of values, a condition on
//! that list, and an idempotency key. The state machine handles these, and the key-value store
//! never sees them (ADR 0063).

use bytes::Bytes;

use super::{Named, Request, Sender, Txn};
use crate::types::xxh3::Hash64;
use crate::types::{IdempotencyKey, Index, Revision};

/// The parts of a transaction that go beyond the key-value store: values to append to the
/// replicated list of values, a condition on that list, and an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extras {
    /// The values to append to the list of values if all conditions hold. Each is a JSON text, or
    /// [`Named`].
    pub then: Vec<Bytes>,
    /// The values to append if a condition fails.
    pub or_else: Vec<Bytes>,
    /// An additional condition of the transaction: the list of values must end at this index.
    pub last_index: Option<Index>,
    /// The idempotency key. Of all transactions with the same key, only the first is applied.
    pub once: Option<Once>,
}

/// An idempotency key, with a digest of the transaction that uses it. The digest reveals when a key
/// is reused for a different transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Once {
    pub(crate) key: IdempotencyKey,
    /// A hash of the transaction, including the values that it appends.
    pub(crate) digest: u64,
}

/// The outcome of a transaction that uses the list of values or has an idempotency key. It contains
/// no keys or values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision before the transaction.
    pub before: Revision,
    /// The revision after the transaction.
    pub after: Revision,
    /// The last index of the list of values after the transaction. The appended values end at this
    /// index.
    pub last_index: Index,
    /// Whether this is the outcome of an earlier transaction with the same idempotency key.
    pub is_repeat: bool,
}

impl Extras {
    /// Adds an idempotency key, together with a digest of `txn` and of `self`. Call this last, so
    /// that the digest covers all other fields. The digest leaves out size limits and the caller's
    /// key prefixes, which may differ between the nodes that receive a retry.
    #[must_use]
    pub fn once(self, key: IdempotencyKey, txn: &Txn) -> Self {
        let mut digest = Hash64::default();
        digest.update(&self.to_bytes());
        digest.update(&txn.to_bytes());
        Self { once: Some(Once { key, digest: digest.digest() }), ..self }
    }

    /// Returns a copy whose events record their `sender`. The digest of the idempotency key stays
    /// as it is, so a retry is recognised whichever node and permissions it has.
    #[must_use]
    pub fn sent_by(&self, sender: Sender) -> Self {
        let mark = |values: &[Bytes]| -> Vec<Bytes> {
            values.iter().map(|value| Named::sent_by(value, sender)).collect()
        };
        Self { then: mark(&self.then), or_else: mark(&self.or_else), ..*self }
    }

    /// Returns the values to append: `then` if the transaction's conditions held, and otherwise
    /// `or_else`.
    #[must_use]
    pub fn values(&self, succeeded: bool) -> &[Bytes] {
        if succeeded { &self.then } else { &self.or_else }
    }

    /// Whether either branch of the transaction appends a value to the list of values.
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

    /// Whether the transaction changes the list of values, or has a condition on it.
    #[must_use]
    pub const fn uses_list(&self) -> bool {
        self.appends() || self.last_index.is_some()
    }

    /// Wraps `txn` in a request that also carries these values to append, list condition and
    /// idempotency key. `txn` must be a transaction, which may itself be wrapped in
    /// [`Request::Within`].
    #[must_use]
    pub fn around(self, txn: Request) -> Request {
        Request::WithExtras(Box::new(self), Box::new(txn))
    }
}

impl Request {
    /// Returns the transaction in this request, looking through wrappers. `None` for other
    /// requests.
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

    /// Returns a request that runs only one branch of this transaction. It has no conditions, no
    /// values to append, and no idempotency key.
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
