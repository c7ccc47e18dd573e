//! The outcomes of the newest transactions with an idempotency key: a retry applies nothing.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::kv::{Once, Receipt};
use crate::types::{Bug, IdempotencyKey, Index, LogLimits, Revision, planted};

/// The length of one [`Kept`] in a snapshot.
const KEPT_BYTES: usize = 16 + 4 * 8 + 1;

/// The table. It counts transactions, not time, so all learners forget at the same point. Each
/// transaction adds at most one key, so the window also bounds the size.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Receipts {
    /// The oldest first, so also in the order of their ages.
    kept: VecDeque<Kept>,
    /// The age of each key.
    ages: BTreeMap<IdempotencyKey, u64>,
    /// The transactions since the table was last empty.
    age: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Kept {
    key: IdempotencyKey,
    digest: u64,
    age: u64,
    before: Revision,
    last_index: Index,
    succeeded: bool,
    has_written: bool,
}

/// An idempotency key was used for another request, which had this outcome.
#[derive(Debug)]
pub(super) struct Reused(pub(super) Receipt);

impl Receipts {
    /// The outcome of the first transaction with this key, if it is remembered.
    pub(super) fn known(&self, once: Once) -> Option<Result<Receipt, Reused>> {
        let age = self.ages.get(&once.key).filter(|_| !planted(Bug::IgnoreTxnKey))?;
        let Kept { digest, before, last_index, succeeded, has_written, .. } = self.of_age(*age);
        let after = before.plus(has_written.into());
        let first = Receipt { succeeded, before, after, last_index, is_repeat: true };
        let is_same = digest == once.digest || planted(Bug::KeyForAnyTxn);
        Some(if is_same { Ok(first) } else { Err(Reused(first)) })
    }

    /// Counts a transaction that was applied, with a key or without.
    pub(super) fn count(&mut self) {
        self.age += u64::from(!self.kept.is_empty());
    }

    /// Remembers the transaction that was counted last.
    pub(super) fn insert(&mut self, Once { key, digest }: Once, receipt: Receipt) {
        let Receipt { succeeded, before, after, last_index, .. } = receipt;
        assert!(after.beyond(before) <= 1, "a transaction writes at most one revision");
        let (age, has_written) = (self.age, after > before);
        self.keep(Kept { key, digest, age, before, last_index, succeeded, has_written })
            .expect("a transaction is counted before it is remembered");
    }

    /// Forgets the keys that were used too many transactions ago.
    pub(super) fn evict(&mut self, limits: LogLimits) {
        while let Some(oldest) = self.kept.front() {
            if self.age - oldest.age < limits.idempotency_window {
                return;
            }
            self.ages.remove(&oldest.key);
            self.kept.pop_front();
        }
        self.age = 0;
    }

    /// How many keys are remembered.
    pub(super) fn len(&self) -> usize {
        self.kept.len()
    }

    /// About the length of [`Self::to_bytes`].
    pub(super) fn bytes(&self) -> usize {
        self.len() * KEPT_BYTES
    }

    /// The table for a snapshot. An empty table has no bytes.
    pub(super) fn to_bytes(&self) -> Bytes {
        if self.kept.is_empty() {
            return Bytes::new();
        }
        let mut out = BytesMut::with_capacity(8 + self.bytes());
        out.put_u64_le(self.age);
        for kept in &self.kept {
            out.put_u128_le(kept.key.0);
            for number in [kept.digest, kept.age, kept.before.get(), kept.last_index.get()] {
                out.put_u64_le(number);
            }
            out.put_u8(u8::from(kept.succeeded) | u8::from(kept.has_written) << 1);
        }
        out.freeze()
    }

    /// The table of a snapshot. Returns `None` if the bytes are not one.
    pub(super) fn restore(mut bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() || planted(Bug::ForgetReceipts) {
            return Some(Self::default());
        }
        let mut table = Self { age: bytes.try_get_u64_le().ok()?, ..Self::default() };
        let (all, []) = bytes.as_chunks::<KEPT_BYTES>() else { return None };
        for mut one in all.iter().map(|it| &it[..]) {
            let key = IdempotencyKey(one.get_u128_le());
            let [digest, age, before, last_index] = [(); 4].map(|()| one.get_u64_le());
            let (before, last_index) = (Revision::new(before), Index::new(last_index));
            let flags = one.get_u8();
            let (succeeded, has_written) = (flags & 1 != 0, flags & 2 != 0);
            table.keep(Kept { key, digest, age, before, last_index, succeeded, has_written })?;
        }
        Some(table)
    }

    fn of_age(&self, age: u64) -> Kept {
        let place = self.kept.binary_search_by_key(&age, |it| it.age).ok();
        *place.and_then(|it| self.kept.get(it)).expect("each key has its receipt")
    }

    /// Returns `None` if `kept` is not the newest one.
    fn keep(&mut self, kept: Kept) -> Option<()> {
        let is_newest = kept.age <= self.age && self.kept.back().is_none_or(|it| it.age < kept.age);
        is_newest.then(|| {
            self.ages.insert(kept.key, kept.age);
            self.kept.push_back(kept);
        })
    }
}
