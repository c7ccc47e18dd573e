//! Divides the memory for watches among the callers, so that no caller can starve the others.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use parking_lot::Mutex;
use paxosd_http::QuotaOwner;
use paxosd_http::budget::{Budgets, MemoryBudget, Permit};

/// Limits one caller's share of the budget: the caller may hold at most this multiple of the bytes
/// that remain free. So it can take at most eight ninths of what the other callers have left.
const HELD_BYTES_PER_FREE_BYTE_MAX: usize = 8;

/// How many bytes of a budget each caller holds.
#[derive(Debug)]
pub(crate) struct Shares {
    /// The memory budget that the callers divide among themselves.
    budget: &'static MemoryBudget,
    bytes_by_caller: Mutex<BTreeMap<QuotaOwner, usize>>,
}

/// Bytes that are charged to a caller until this value is dropped.
#[derive(Debug)]
pub(super) struct Share {
    /// The per-caller accounts, from which the bytes are subtracted on drop.
    shares: &'static Shares,
    /// The caller to which the bytes are charged.
    quota_owner: QuotaOwner,
    /// Holds the bytes in the memory budget.
    permit: Permit,
}

impl Shares {
    /// Returns the per-caller accounting for the memory budget [`Budgets::watches`].
    pub(crate) fn of_watches() -> &'static Self {
        static SHARES: LazyLock<Shares> =
            LazyLock::new(|| Shares::new(&Budgets::of_process().watches));
        &SHARES
    }

    const fn new(budget: &'static MemoryBudget) -> Self {
        Self { budget, bytes_by_caller: Mutex::new(BTreeMap::new()) }
    }

    /// Takes `bytes` for `quota_owner`, unless that leaves too little for the others.
    pub(super) fn try_take(&'static self, quota_owner: &QuotaOwner, bytes: usize) -> Option<Share> {
        let mut held_by_caller = self.bytes_by_caller.lock();
        let permit = self.budget.try_take(bytes)?;
        let held = held_by_caller.get(quota_owner).unwrap_or(&0) + permit.bytes();
        if held > HELD_BYTES_PER_FREE_BYTE_MAX * self.budget.free_bytes() {
            return None;
        }
        held_by_caller.insert(quota_owner.clone(), held);
        Some(Share { shares: self, quota_owner: quota_owner.clone(), permit })
    }

    /// Returns the caller that holds the most bytes, and that number of bytes.
    pub(crate) fn largest_holder(&self) -> Option<(String, usize)> {
        self.bytes_by_caller
            .lock()
            .iter()
            .max_by_key(|(_, held)| *held)
            .map(|(quota_owner, held)| (quota_owner.to_string(), *held))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut held_by_caller = self.shares.bytes_by_caller.lock();
        let Some(held) = held_by_caller.get_mut(&self.quota_owner) else { return };
        *held -= self.permit.bytes();
        if *held == 0 {
            held_by_caller.remove(&self.quota_owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_caller_leaves_memory_for_the_next_and_returns_all_of_it() {
        static BUDGET: MemoryBudget = MemoryBudget::new(729);
        static SHARES: Shares = Shares::new(&BUDGET);
        let take_all = |name: &str| -> Vec<_> {
            std::iter::from_fn(|| SHARES.try_take(&QuotaOwner::Named(name.into()), 1)).collect()
        };
        let taken = ["a", "b", "c"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [648, 72, 8]);
        assert_eq!(SHARES.largest_holder(), Some(("a".to_owned(), 648)));
        drop(taken);
        assert_eq!((SHARES.largest_holder(), BUDGET.used_bytes()), (None, 0));
    }
}
