//! Applies a transaction with extras: to the keys and to the list, or to neither.

use super::receipts::Reused;
use super::{Outcome, StateMachine};
use crate::kv::{Answer, Changes, Extras, Receipt, Refusal, Request, TxnAnswer};
use crate::types::{Bug, CommandId, Index, planted};

/// In the skipped positions of a slot, this bit says that only the first branch of a transaction
/// was skipped. The values of its other branch are in the list.
pub(in crate::paxos) const THEN_SKIPPED: u32 = 1 << 31;

impl StateMachine {
    /// How many idempotency keys of transactions are remembered.
    #[doc(hidden)]
    #[must_use]
    pub fn receipt_count(&self) -> usize {
        self.receipts.len()
    }

    /// How many bytes they take in a checkpoint.
    #[doc(hidden)]
    #[must_use]
    pub fn receipt_bytes(&self) -> u64 {
        u64::try_from(self.receipts.bytes()).unwrap_or(u64::MAX)
    }

    /// Applies a new command, unless its idempotency key is known. A refusal is not remembered,
    /// so a retry can succeed.
    pub(super) fn transact(
        &mut self,
        command: CommandId,
        (extras, txn): (&Extras, &Request),
        changes: &mut Vec<Changes>,
    ) -> Result<Answer, Outcome> {
        if let Some(known) = extras.once.and_then(|once| self.receipts.known(once)) {
            return Ok(self.recall(txn, known.map_err(|_| Outcome::KeyReused)?));
        }
        let before = self.store.revision();
        let answer = self.run(extras, txn, changes).inspect_err(|_| {
            if planted(Bug::AppendWhenRefused) {
                self.list.append(command, &extras.then);
            }
        });
        let answer = answer.map_err(Outcome::KeysRefused)?;
        let values = extras.values(answer.succeeded);
        let (first, last_index) = self.list.append(command, values);
        if !planted(Bug::AgeByTxnValues) {
            self.txn_values += last_index.next().beyond(first);
        }
        let (succeeded, after) = (answer.succeeded, self.store.revision());
        let receipt = Receipt { succeeded, before, after, last_index, is_repeat: false };
        if let Some(once) = extras.once.filter(|_| succeeded || !planted(Bug::ForgetElse)) {
            self.receipts.insert(once, receipt);
        }
        Ok(Answer::WithReceipt(receipt.into(), Some(answer)))
    }

    /// The answer to a transaction that was applied before. It has the results of the operations
    /// if the history has them, and if they are quick to find. Otherwise its gateway asks one
    /// learner for them, so that retries of a large deletion do not hold up all other writes.
    pub(super) fn recall(&self, txn: &Request, receipt: Receipt) -> Answer {
        let branch = Some(txn.branch(receipt.succeeded));
        let branch = branch.filter(|it| self.store.recalls_quickly(it));
        let answer = branch.and_then(|it| self.store.recall(&it, receipt.before));
        Answer::WithReceipt(receipt.into(), answer.and_then(|it| it.of_branch(receipt.succeeded)))
    }

    /// The outcome of the transaction that has used the idempotency key of `request` first.
    pub(super) fn first_outcome(&self, request: Option<&Request>) -> Option<Answer> {
        let Request::WithExtras(extras, _) = request? else { return None };
        let Reused(first) = self.receipts.known(extras.once?)?.err()?;
        (!planted(Bug::HideFirstOutcome)).then(|| Answer::WithReceipt(first.into(), None))
    }

    /// How many values have come from writes to the list alone. A deputy can count only these.
    pub(super) fn plain_values(&self) -> Index {
        Index::new(self.count() - self.txn_values)
    }

    fn run(
        &mut self,
        extras: &Extras,
        txn: &Request,
        changes: &mut Vec<Changes>,
    ) -> Result<TxnAnswer, Refusal> {
        let holds = extras.last_index.is_none_or(|last| last == self.index());
        // A deputy does not know the last index, and must see the leases of both branches.
        let answer = if holds || self.store.only_renews() || planted(Bug::IgnoreLastIndex) {
            self.change(txn, changes)?.of_branch(true)
        } else {
            self.change(&txn.branch(false), changes)?.of_branch(false)
        };
        Ok(answer.expect("extras stand only around a transaction"))
    }
}
