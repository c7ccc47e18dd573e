//! Refuses invalid transactions, such as those with an empty key or too many operations.

use std::collections::BTreeSet;

use super::versions::to_u64;
use super::{Delete, KeyRange, Op, Put, RAISE_MAX, Refusal, Request, SKIP_REVISION_MAX, Txn};

/// The size limits of a transaction. A transaction that needs more than [`Self::USUAL`] carries its
/// limits through the log, so all learners decide alike, whatever their own settings are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TxnLimits {
    /// The maximum number of compares, and of operations in each branch.
    pub(crate) operations: u64,
    /// The maximum size of the result, in bytes. For a transaction in the log, this includes an
    /// overhead for each entry besides its key and value.
    pub(crate) answer_bytes: u64,
}

impl TxnLimits {
    /// The limits of [`Request::Txn`].
    pub const USUAL: Self = Self::new(128, 4 << 20);

    /// Creates limits for a transaction. `operations` limits the number of compares, and the number
    /// of operations in each branch. For a nested transaction, the size of its parent is subtracted
    /// from that limit. `answer_bytes` limits the bytes of keys and values in the result.
    #[must_use]
    pub const fn new(operations: u64, answer_bytes: u64) -> Self {
        Self { operations, answer_bytes }
    }

    /// Whether a transaction that got `refusal` under the default limits might succeed under the
    /// limits in `self`.
    #[must_use]
    pub fn may_lift(self, refusal: Refusal) -> bool {
        refusal == Refusal::TooManyOperations && self.operations > Self::USUAL.operations
            || refusal == Refusal::AnswerTooLarge && self.answer_bytes > Self::USUAL.answer_bytes
    }
}

impl Request {
    /// Checks whatever does not depend on the contents of the store. Gateways do so before they
    /// send the request, and learners before they apply it.
    ///
    /// # Errors
    /// When the request can never be applied.
    pub fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Txn(txn) => txn.check(),
            Self::LargeTxn(limits, txn) => txn.check_within(*limits),
            Self::Skip(to) if to.get() > SKIP_REVISION_MAX => Err(Refusal::Malformed),
            Self::Raise(above) if above.get() > RAISE_MAX => Err(Refusal::Malformed),
            Self::Within(_, request) => {
                let can_be_wrapped = matches!(
                    **request,
                    Self::Txn(_) | Self::LargeTxn(..) | Self::Renew(_) | Self::Revoke(_)
                );
                if can_be_wrapped { request.check() } else { Err(Refusal::Malformed) }
            }
            Self::WithExtras(_, request) => {
                let can_be_wrapped =
                    request.txn().is_some() && !matches!(**request, Self::WithExtras(..));
                if can_be_wrapped { request.check() } else { Err(Refusal::Malformed) }
            }
            Self::Compact(_)
            | Self::Grant(_)
            | Self::Renew(_)
            | Self::Revoke(_)
            | Self::Tick(_)
            | Self::Limit(_)
            | Self::Skip(_)
            | Self::Raise(_)
            | Self::Resize { .. }
            | Self::Expire(_)
            | Self::Users(_) => Ok(()),
        }
    }
}

impl Txn {
    /// Checks both branches.
    ///
    /// # Errors
    /// When the transaction has too many operations, an empty key, or two operations that change
    /// the same key.
    pub fn check(&self) -> Result<(), Refusal> {
        self.check_within(TxnLimits::USUAL)
    }

    /// Like [`Self::check`], but with the given `limits`.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn check_within(&self, limits: TxnLimits) -> Result<(), Refusal> {
        // Fast path for a single put, which is by far the most frequent transaction.
        if let ([], [Op::Put(Put { key, .. })], []) =
            (&self.compares[..], &self.then[..], &self.or_else[..])
            && !key.is_empty()
        {
            return Ok(());
        }
        self.check_size_and_empty_keys(limits.operations)?;
        PossibleWrites::of(&self.then)?;
        PossibleWrites::of(&self.or_else)?;
        Ok(())
    }

    /// Checks the number of operations, and that no key is empty, also in nested transactions.
    fn check_size_and_empty_keys(&self, operations_max: u64) -> Result<(), Refusal> {
        let size = self.compares.len().max(self.then.len()).max(self.or_else.len());
        let nested_max =
            operations_max.checked_sub(to_u64(size)).ok_or(Refusal::TooManyOperations)?;
        if self.compares.iter().any(|compare| compare.keys.first().is_empty()) {
            return Err(Refusal::EmptyKey);
        }
        self.then
            .iter()
            .chain(&self.or_else)
            .try_for_each(|op| op.check_size_and_empty_keys(nested_max))
    }
}

impl Op {
    fn check_size_and_empty_keys(&self, operations_max: u64) -> Result<(), Refusal> {
        let key = match self {
            Self::Range(range) => range.keys.first(),
            Self::Put(put) => &put.key,
            Self::Delete(delete) => delete.keys.first(),
            Self::Txn(txn) => return txn.check_size_and_empty_keys(operations_max),
        };
        if key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
    }
}

/// The keys that a list of operations may put or delete, whichever branches are taken.
#[derive(Debug, Default)]
struct PossibleWrites<'a> {
    /// The keys that may be put.
    puts: BTreeSet<&'a [u8]>,
    /// The ranges of keys that may be deleted.
    deletes: Vec<&'a KeyRange>,
}

impl<'a> PossibleWrites<'a> {
    /// Collects the writes of `ops`. Refuses operations that may change a key twice, because the
    /// history holds only one version of a key for each revision.
    fn of(ops: &'a [Op]) -> Result<Self, Refusal> {
        let mut all = Self::default();
        for op in ops {
            all.merge(match op {
                Op::Range(_) => Self::default(),
                Op::Put(Put { key, .. }) => Self { puts: [key.as_ref()].into(), deletes: vec![] },
                Op::Delete(Delete { keys, .. }) => {
                    Self { puts: BTreeSet::new(), deletes: vec![keys] }
                }
                Op::Txn(txn) => {
                    // Refuse a key that one branch puts and the other deletes. Only one branch
                    // would be applied, but etcd refuses such a transaction too.
                    let mut then = Self::of(&txn.then)?;
                    let or_else = Self::of(&txn.or_else)?;
                    if then.deletes_key_put_by(&or_else) || or_else.deletes_key_put_by(&then) {
                        return Err(Refusal::DuplicateKey);
                    }
                    then.puts.extend(or_else.puts);
                    then.deletes.extend(or_else.deletes);
                    then
                }
            })?;
        }
        if all.deletes_key_put_by(&all) { Err(Refusal::DuplicateKey) } else { Ok(all) }
    }

    /// Adds the writes of another operation. Refuses a second put of the same key.
    fn merge(&mut self, more: Self) -> Result<(), Refusal> {
        if more.puts.iter().any(|key| self.puts.contains(key)) {
            return Err(Refusal::DuplicateKey);
        }
        self.puts.extend(more.puts);
        self.deletes.extend(more.deletes);
        Ok(())
    }

    /// Whether `self` deletes a key that `other` puts.
    fn deletes_key_put_by(&self, other: &Self) -> bool {
        let is_written = |keys: &&KeyRange| match keys.bounds() {
            Some(bounds) => other.puts.range::<[u8], _>(bounds).next().is_some(),
            None => false,
        };
        self.deletes.iter().any(is_written)
    }
}
