//! Estimates cheaply whether a lookup is short enough for a learner to run within its own task.

use super::{Content, KeyRange, Lookup, Op, Range, SortBy, Store, Txn};

/// A lookup counts as short, and so may run within the learner's own task, only if it visits at
/// most this many keys or leases.
const SHORT_LOOKUP_VISITS_MAX: usize = 256;

/// How many more keys a short lookup may visit, and how many more bytes it may return.
struct LookupBudget {
    visits_left: usize,
    result_bytes_left: usize,
}

impl Store {
    /// Whether `lookup` visits few keys, and returns at most `bytes_max` bytes of keys and values.
    /// The check stops at these limits, so it is cheap itself.
    #[must_use]
    pub fn is_short(&self, lookup: &Lookup, bytes_max: usize) -> bool {
        let mut budget =
            LookupBudget { visits_left: SHORT_LOOKUP_VISITS_MAX, result_bytes_left: bytes_max };
        let fits = match lookup {
            Lookup::Range(range) => budget.charge_range(self, range),
            Lookup::Txn(txn) | Lookup::LargeTxn(_, txn) => budget.charge_txn(self, txn),
            Lookup::Lease(id) => {
                self.leases.keys(*id).try_for_each(|key| budget.charge_key(key.as_bytes().len()))
            }
            Lookup::Leases => return self.leases.len() <= SHORT_LOOKUP_VISITS_MAX,
            Lookup::Size => return true,
            Lookup::Hash(_) | Lookup::Users(..) => return false,
            Lookup::WithPass(_, lookup) => return self.is_short(lookup, bytes_max),
        };
        fits.is_some()
    }
}

/// Each method charges the budget, and returns `None` when the budget is used up.
impl LookupBudget {
    fn charge_range(&mut self, store: &Store, range: &Range) -> Option<()> {
        let is_old = range.at.is_some_and(|at| at < store.revision());
        if is_old && !matches!(range.keys, KeyRange::One(_)) {
            // Treat a range read at an old revision as too slow. It must step over every key that
            // was created since, and there is no cheap estimate for that.
            return None;
        }
        // A read of a compacted or future revision is refused at once, which is cheap.
        let Ok(mut entries) = store.entries(&range.keys, range.at) else { return Some(()) };
        let compares_values = range.sort.is_some_and(|sort| sort.by == SortBy::Value);
        let content = if compares_values { Content::Whole } else { range.content };
        entries.try_for_each(|entry| {
            self.charge_key(match content {
                Content::Whole => entry.key().as_bytes().len() + entry.value().len(),
                Content::Keys => entry.key().as_bytes().len(),
                Content::Count => 0,
            })
        })
    }

    /// Subtracts the work of `txn` from the budget. Both branches count, so that no condition needs
    /// to be evaluated.
    fn charge_txn(&mut self, store: &Store, txn: &Txn) -> Option<()> {
        for compare in &txn.compares {
            store.entries(&compare.keys, None).ok()?.try_for_each(|_| self.charge_key(0))?;
        }
        txn.then.iter().chain(&txn.or_else).try_for_each(|op| match op {
            Op::Range(range) => self.charge_range(store, range),
            Op::Txn(txn) => self.charge_txn(store, txn),
            Op::Put(_) | Op::Delete(_) => None,
        })
    }

    /// Charges for one visited key that adds `bytes` to the result.
    fn charge_key(&mut self, bytes: usize) -> Option<()> {
        self.visits_left = self.visits_left.checked_sub(1)?;
        self.result_bytes_left = self.result_bytes_left.checked_sub(bytes)?;
        Some(())
    }
}
