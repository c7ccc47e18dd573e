//! Applies a transaction with *extras*, which are paxosd's extensions to etcd's transactions:
//! values to append to the list of values, a condition on that list's last index, and an
//! idempotency key.
//!
//! Extras let a caller store a change of state and its event together. So the transaction changes
//! both the key-value store and the list, or neither.

use super::receipts::KeyReusedBy;
use super::{Outcome, StateMachine};
use crate::kv::{
    Attribution, Changes, Extras, Receipt, Refusal, Request, RequestResult, TxnResult,
};
use crate::types::planted::{Bug, planted};
use crate::types::{CommandId, Index};

/// A flag bit on a command's position in `Delivered::skipped`. It means that the command is a
/// transaction that ran its `else` branch, and added the values of that branch to the list.
pub(in crate::paxos) const THEN_SKIPPED: u32 = 1 << 31;

impl StateMachine {
    /// How many idempotency keys of transactions are remembered.
    #[must_use]
    pub fn receipt_count(&self) -> usize {
        self.receipts.len()
    }

    /// Returns about how many bytes the remembered transactions take in a checkpoint.
    #[must_use]
    pub fn receipt_bytes(&self) -> u64 {
        u64::try_from(self.receipts.bytes()).unwrap_or(u64::MAX)
    }

    /// Applies a transaction with its `extras`, such as values to append, unless its idempotency
    /// key was used before. A refusal is not recorded under the key, so a retry can succeed.
    pub(super) fn apply_with_extras(
        &mut self,
        command: CommandId,
        extras: &Extras,
        txn: &Request,
        by: Option<Attribution<'_>>,
        changes: &mut Vec<Changes>,
    ) -> Result<RequestResult, Outcome> {
        if let Some(known) = extras.once.and_then(|once| self.receipts.known_outcome(once)) {
            return Ok(self.rebuild_result(txn, known.map_err(|_| Outcome::KeyReused)?));
        }
        let before = self.store.revision();
        let by = by.filter(|_| !planted(Bug::ExtrasLoseAuthor));
        let answer = self.run_txn(extras, txn, by, changes).inspect_err(|_| {
            if planted(Bug::AppendWhenRefused) {
                self.list.append(command, &extras.then);
            }
        });
        let answer = answer.map_err(Outcome::KeysRefused)?;
        let values = extras.values(answer.succeeded);
        let (first, last_index) = self.list.append(command, values);
        if !planted(Bug::AgeByTxnValues) {
            self.txn_value_count += last_index.next().beyond(first);
        }
        let succeeded = answer.succeeded;
        let after = self.store.revision();
        let receipt = Receipt { succeeded, before, after, last_index, is_repeat: false };
        if let Some(once) = extras.once.filter(|_| succeeded || !planted(Bug::ForgetElse)) {
            self.receipts.insert(once, receipt);
        }
        Ok(RequestResult::WithReceipt(receipt.into(), Some(answer)))
    }

    /// Rebuilds the result of a transaction that was applied before.
    ///
    /// The results of its operations are included only if the history still has them, and they are
    /// quick to find. Otherwise the gateway requests them from one learner, so that retries of a
    /// large deletion do not delay all other writes.
    pub(super) fn rebuild_result(&self, txn: &Request, receipt: Receipt) -> RequestResult {
        let branch = Some(txn.branch(receipt.succeeded));
        let branch = branch.filter(|branch| self.store.recalls_quickly(branch));
        let answer = branch.and_then(|branch| self.store.recall(&branch, receipt.before));
        RequestResult::WithReceipt(
            receipt.into(),
            answer.and_then(|result| result.of_branch(receipt.succeeded)),
        )
    }

    /// If the idempotency key of `request` was first used for a different transaction, returns the
    /// remembered outcome of that transaction.
    pub(super) fn receipt_of_reused_key(&self, request: Option<&Request>) -> Option<RequestResult> {
        let Request::WithExtras(extras, _) = request? else { return None };
        let KeyReusedBy(first) = self.receipts.known_outcome(extras.once?)?.err()?;
        (!planted(Bug::HideFirstOutcome)).then(|| RequestResult::WithReceipt(first.into(), None))
    }

    /// Returns the number of values that were appended by plain writes, and not by transactions.
    /// Only these values count towards the expiry of sessions.
    ///
    /// Lease renewals are answered by a reduced copy of the state machine. That copy cannot
    /// evaluate transactions, but must evict the same sessions as the original.
    pub(super) fn non_txn_value_count(&self) -> Index {
        Index::new(self.count() - self.txn_value_count)
    }

    /// Runs `txn` on the store. If `extras` expects another last index than the list of values has,
    /// runs only the transaction's `else` branch.
    fn run_txn(
        &mut self,
        extras: &Extras,
        txn: &Request,
        by: Option<Attribution<'_>>,
        changes: &mut Vec<Changes>,
    ) -> Result<TxnResult, Refusal> {
        let index_matches = extras.last_index.is_none_or(|last| last == self.index());
        // A reduced copy of the state machine answers lease renewals, and does not know the list's
        // last index. So that copy skips the index check and passes the whole transaction to its
        // store, which then sees the leases of both branches.
        let answer = if index_matches || self.store.only_renews() || planted(Bug::IgnoreLastIndex) {
            self.apply_to_store(txn, by, changes)?.of_branch(true)
        } else {
            self.apply_to_store(&txn.branch(false), by, changes)?.of_branch(false)
        };
        Ok(answer.expect("extras stand only around a transaction"))
    }
}
