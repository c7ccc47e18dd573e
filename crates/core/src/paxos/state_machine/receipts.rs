//! The outcomes (*receipts*) of the most recent transactions with an idempotency key.
//!
//! A retry with a remembered key applies nothing, and gets the receipt of the first attempt.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::kv::{Once, Receipt};
use crate::types::planted::{Bug, planted};
use crate::types::{IdempotencyKey, Index, LogLimits, Revision};

/// The size of one [`StoredReceipt`] in a snapshot, in bytes.
const STORED_RECEIPT_BYTES: usize = 16 + 4 * 8 + 1;

/// The remembered outcomes (receipts) of transactions, by idempotency key.
///
/// Receipts expire after a number of transactions and not after a time, so all learners forget them
/// at the same point. Each transaction adds at most one key, so that number also bounds how many
/// receipts there are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Receipts {
    /// The receipts, oldest first, and therefore sorted by [`StoredReceipt::logical_time`].
    stored: VecDeque<StoredReceipt>,
    /// For each idempotency key, the [`StoredReceipt::logical_time`] of its transaction. That time
    /// finds the entry in `stored` by binary search.
    applied_at_by_key: BTreeMap<IdempotencyKey, u64>,
    /// A logical clock: the number of transactions since `stored` was last empty.
    logical_time: u64,
}

/// The remembered outcome of a transaction in its compact form, with the transaction's idempotency
/// key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StoredReceipt {
    /// The idempotency key that the caller gave the transaction.
    key: IdempotencyKey,
    /// The digest of the transaction, which distinguishes a retry from a reuse of the key.
    digest: u64,
    /// The value of the logical clock, which counts transactions, when this transaction was
    /// applied.
    logical_time: u64,
    /// The revision before the transaction.
    before: Revision,
    /// The last index in the list of values after the transaction.
    last_index: Index,
    /// Whether the transaction's conditions held.
    succeeded: bool,
    /// Whether the transaction created a revision.
    has_created_revision: bool,
}

/// The idempotency key was already used for a different transaction, which had this outcome.
#[derive(Debug)]
pub(super) struct KeyReusedBy(pub(super) Receipt);

impl Receipts {
    /// Returns the remembered outcome of the first transaction with this idempotency key, or `None`
    /// if the key is unknown. Returns the outcome as `Err` if the key was used for a different
    /// transaction.
    pub(super) fn known_outcome(&self, once: Once) -> Option<Result<Receipt, KeyReusedBy>> {
        let logical_time =
            self.applied_at_by_key.get(&once.key).filter(|_| !planted(Bug::IgnoreTxnKey))?;
        let StoredReceipt { digest, before, last_index, succeeded, has_created_revision, .. } =
            self.receipt_at_time(*logical_time);
        let after = before.plus(has_created_revision.into());
        let first = Receipt { succeeded, before, after, last_index, is_repeat: true };
        let is_same = digest == once.digest || planted(Bug::KeyForAnyTxn);
        Some(if is_same { Ok(first) } else { Err(KeyReusedBy(first)) })
    }

    /// Advances the logical clock for an applied transaction, with or without an idempotency key.
    /// The clock stands still while no outcome is remembered.
    pub(super) fn advance_clock(&mut self) {
        self.logical_time += u64::from(!self.stored.is_empty());
    }

    /// Remembers the outcome of the transaction that was just applied. `advance_clock` must already
    /// have been called for it.
    pub(super) fn insert(&mut self, Once { key, digest }: Once, receipt: Receipt) {
        let Receipt { succeeded, before, after, last_index, .. } = receipt;
        assert!(after.beyond(before) <= 1, "a transaction writes at most one revision");
        let logical_time = self.logical_time;
        let has_created_revision = after > before;
        self.push(StoredReceipt {
            key,
            digest,
            logical_time,
            before,
            last_index,
            succeeded,
            has_created_revision,
        })
        .expect("a transaction is counted before it is remembered");
    }

    /// Forgets the keys that were used at least `idempotency_window` transactions ago.
    pub(super) fn evict(&mut self, limits: LogLimits) {
        while let Some(oldest) = self.stored.front() {
            if self.logical_time - oldest.logical_time < limits.idempotency_window {
                return;
            }
            self.applied_at_by_key.remove(&oldest.key);
            self.stored.pop_front();
        }
        // No transaction outcome is remembered any more. Reset the logical clock, because a
        // snapshot without outcomes omits it, and a learner that loads that snapshot must have the
        // same state.
        self.logical_time = 0;
    }

    /// How many idempotency keys are remembered.
    pub(super) fn len(&self) -> usize {
        self.stored.len()
    }

    /// Returns the approximate length of [`Self::to_bytes`].
    pub(super) fn bytes(&self) -> usize {
        self.len() * STORED_RECEIPT_BYTES
    }

    /// Encodes the remembered outcomes for a snapshot. Returns no bytes if there are none.
    pub(super) fn to_bytes(&self) -> Bytes {
        if self.stored.is_empty() {
            return Bytes::new();
        }
        let mut out = BytesMut::with_capacity(8 + self.bytes());
        out.put_u64_le(self.logical_time);
        for stored in &self.stored {
            out.put_u128_le(stored.key.0);
            for number in
                [stored.digest, stored.logical_time, stored.before.get(), stored.last_index.get()]
            {
                out.put_u64_le(number);
            }
            out.put_u8(u8::from(stored.succeeded) | u8::from(stored.has_created_revision) << 1);
        }
        out.freeze()
    }

    /// Decodes the remembered outcomes from a snapshot. Returns `None` if the bytes are invalid.
    pub(super) fn restore(mut bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() || planted(Bug::ForgetReceipts) {
            return Some(Self::default());
        }
        let mut table = Self { logical_time: bytes.try_get_u64_le().ok()?, ..Self::default() };
        let (records, []) = bytes.as_chunks::<STORED_RECEIPT_BYTES>() else { return None };
        for mut record in records.iter().map(|chunk| &chunk[..]) {
            let key = IdempotencyKey(record.get_u128_le());
            let [digest, logical_time, before, last_index] = [(); 4].map(|()| record.get_u64_le());
            let before = Revision::new(before);
            let last_index = Index::new(last_index);
            let flags = record.get_u8();
            let succeeded = flags & 1 != 0;
            let has_created_revision = flags & 2 != 0;
            table.push(StoredReceipt {
                key,
                digest,
                logical_time,
                before,
                last_index,
                succeeded,
                has_created_revision,
            })?;
        }
        Some(table)
    }

    /// Returns the stored outcome of the transaction that was applied at `logical_time`.
    fn receipt_at_time(&self, logical_time: u64) -> StoredReceipt {
        let position = self.stored.binary_search_by_key(&logical_time, |it| it.logical_time).ok();
        *position.and_then(|position| self.stored.get(position)).expect("each key has its receipt")
    }

    /// Appends a transaction's outcome. Returns `None` if its logical time is not above all others,
    /// or is ahead of the clock.
    fn push(&mut self, stored: StoredReceipt) -> Option<()> {
        let is_newest = stored.logical_time <= self.logical_time
            && self.stored.back().is_none_or(|last| last.logical_time < stored.logical_time);
        is_newest.then(|| {
            self.applied_at_by_key.insert(stored.key, stored.logical_time);
            self.stored.push_back(stored);
        })
    }
}
