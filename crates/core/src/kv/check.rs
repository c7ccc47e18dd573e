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

    /// Like [`Self::check`], but also refuses each transaction that may put and delete the same
    /// key. That is the rule before format version 12.
    pub(crate) fn check_changes_keys_once(&self) -> Result<(), Refusal> {
        self.check()?;
        let repeats = self.txn().is_some_and(Txn::may_change_key_twice);
        if repeats { Err(Refusal::DuplicateKey) } else { Ok(()) }
    }
}

impl Txn {
    /// Checks both branches.
    ///
    /// # Errors
    /// When the transaction has too many operations, an empty key, or two operations on the same
    /// key that etcd would refuse too.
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

    /// Whether one branch of this valid transaction has a put and a deletion of the same key.
    #[must_use]
    pub fn may_change_key_twice(&self) -> bool {
        let mut branches =
            [&self.then, &self.or_else].into_iter().flat_map(|it| PossibleWrites::of(it));
        branches.any(|all| all.deletes.iter().any(|keys| has_key_in(&all.puts, keys)))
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
    /// Collects the writes of `ops`, and refuses what etcd's `checkIntervals` refuses.
    ///
    /// A key may be put only once. A put is also compared with the deletions, but only with those
    /// that have been collected before it: first the deletions in `ops`, then the nested
    /// transactions in order, and last the puts in `ops`. So a nested transaction may delete what
    /// an earlier one has put, which programs such as Dapr rely on.
    fn of(ops: &'a [Op]) -> Result<Self, Refusal> {
        let mut all = Self::default();
        let mut own_puts = BTreeSet::new();
        for op in ops {
            match op {
                Op::Delete(Delete { keys, .. }) => all.deletes.push(keys),
                Op::Put(Put { key, .. }) if !own_puts.insert(key.as_ref()) => {
                    return Err(Refusal::DuplicateKey);
                }
                Op::Put(_) | Op::Range(_) | Op::Txn(_) => {}
            }
        }
        for op in ops {
            let Op::Txn(txn) = op else { continue };
            // Only one branch is applied, so both may put the same key.
            let (mut then, or_else) = (Self::of(&txn.then)?, Self::of(&txn.or_else)?);
            then.puts.extend(or_else.puts);
            all.add_puts(then.puts)?;
            all.deletes.extend(then.deletes.into_iter().chain(or_else.deletes));
        }
        all.add_puts(own_puts)?;
        Ok(all)
    }

    /// Adds `puts`, unless one of these keys is already put or deleted. As in etcd, the deletion of
    /// a range without an end does not count.
    fn add_puts(&mut self, puts: BTreeSet<&'a [u8]>) -> Result<(), Refusal> {
        let conflicts =
            |keys: &&KeyRange| !matches!(keys, KeyRange::From(_)) && has_key_in(&puts, keys);
        if !puts.is_empty() && (!self.puts.is_disjoint(&puts) || self.deletes.iter().any(conflicts))
        {
            return Err(Refusal::DuplicateKey);
        }
        self.puts.extend(puts);
        Ok(())
    }
}

/// Whether one of `keys` lies in `range`.
fn has_key_in(keys: &BTreeSet<&[u8]>, range: &KeyRange) -> bool {
    range.bounds().is_some_and(|bounds| keys.range::<[u8], _>(bounds).next().is_some())
}
