//! What a transaction can have besides its keys: values for the list, a condition on the list, and
//! an idempotency key. The state machine obeys these, and the store never sees them (ADR 0063).

use bytes::Bytes;

use super::{Named, Request, Txn};
use crate::types::xxh3::Hash64;
use crate::types::{IdempotencyKey, Index, Revision};

/// The extras of one transaction.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extras {
    /// Appended to the list if all conditions hold. Each is a JSON text, or [`Named`].
    pub then: Vec<Bytes>,
    /// Appended otherwise.
    pub or_else: Vec<Bytes>,
    /// A further condition: the list ends at this index.
    pub last_index: Option<Index>,
    /// Of all transactions with this key, only the first one is applied.
    pub once: Option<Once>,
}

/// An idempotency key, and the request that it belongs to.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Once {
    pub(crate) key: IdempotencyKey,
    pub(crate) digest: u64,
}

/// The outcome of a transaction with extras. It has no keys and no values.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision before it.
    pub before: Revision,
    /// The revision after it.
    pub after: Revision,
    /// The last index of the list after it. The values that it has appended end there.
    pub last_index: Index,
    /// Whether this is the outcome of an earlier transaction with the same idempotency key.
    pub is_repeat: bool,
}

impl Extras {
    /// Gives `txn` an idempotency key. Call this last: the digest covers the other extras. It does
    /// not cover limits and prefixes, which may differ between the nodes that get a retry.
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

    /// The name of each value in both branches, or `None` for one without a name.
    pub fn names(&self) -> impl Iterator<Item = Option<Bytes>> {
        self.then.iter().chain(&self.or_else).map(|it| Some(Named::of(it)?.name))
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

    /// The request for the log. `txn` must be a transaction, perhaps within prefixes.
    #[must_use]
    pub fn around(self, txn: Request) -> Request {
        Request::WithExtras(Box::new(self), Box::new(txn))
    }
}

impl Request {
    /// Its transaction, if it has one.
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
        let of = |txn: &Txn| Txn::of(if succeeded { &txn.then } else { &txn.or_else }.clone());
        match self {
            Self::Txn(txn) => Self::Txn(of(txn)),
            Self::LargeTxn(limits, txn) => Self::LargeTxn(*limits, of(txn)),
            Self::Within(keys, inner) => Self::Within(keys.clone(), inner.branch(succeeded).into()),
            Self::WithExtras(_, inner) => inner.branch(succeeded),
            other => other.clone(),
        }
    }
}
