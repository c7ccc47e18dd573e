//! Finds out cheaply whether a lookup is short. A learner answers those within its task.

use super::{Content, KeyRange, Lookup, Op, Range, SortBy, Store, Txn};

/// The most keys or leases that a short lookup looks at.
const VISITS_MAX: usize = 256;

/// What a lookup may still use.
struct Allowance {
    visits: usize,
    bytes: usize,
}

impl Store {
    /// Whether `lookup` looks at few keys, and finds at most `bytes_max` bytes of keys and values.
    /// This check looks at just as few.
    #[must_use]
    pub fn is_short(&self, lookup: &Lookup, bytes_max: usize) -> bool {
        let mut left = Allowance { visits: VISITS_MAX, bytes: bytes_max };
        let fits = match lookup {
            Lookup::Range(range) => left.range(self, range),
            Lookup::Txn(txn) | Lookup::LargeTxn(_, txn) => left.txn(self, txn),
            Lookup::Lease(id) => {
                self.leases.keys(*id).try_for_each(|key| left.spend(key.as_bytes().len()))
            }
            Lookup::Leases => return self.leases.len() <= VISITS_MAX,
            Lookup::Size => return true,
            Lookup::Hash(_) | Lookup::Users(..) => return false,
            Lookup::WithPass(_, lookup) => return self.is_short(lookup, bytes_max),
        };
        fits.is_some()
    }
}

/// Each function returns `None` when the allowance is used up.
impl Allowance {
    fn range(&mut self, store: &Store, range: &Range) -> Option<()> {
        let is_old = range.at.is_some_and(|at| at < store.revision());
        if is_old && !matches!(range.keys, KeyRange::One(_)) {
            // Any number of newer keys can lie between two of that revision.
            return None;
        }
        // A refusal is short.
        let Ok(mut entries) = store.entries(&range.keys, range.at) else { return Some(()) };
        let compares_values = range.sort.is_some_and(|sort| sort.by == SortBy::Value);
        let content = if compares_values { Content::Whole } else { range.content };
        entries.try_for_each(|entry| {
            self.spend(match content {
                Content::Whole => entry.key().as_bytes().len() + entry.value().len(),
                Content::Keys => entry.key().as_bytes().len(),
                Content::Count => 0,
            })
        })
    }

    /// Both branches count, so that no condition needs to be evaluated.
    fn txn(&mut self, store: &Store, txn: &Txn) -> Option<()> {
        for compare in &txn.compares {
            store.entries(&compare.keys, None).ok()?.try_for_each(|_| self.spend(0))?;
        }
        txn.then.iter().chain(&txn.or_else).try_for_each(|op| match op {
            Op::Range(range) => self.range(store, range),
            Op::Txn(txn) => self.txn(store, txn),
            Op::Put(_) | Op::Delete(_) => None,
        })
    }

    /// Visits one key, which adds `bytes` to the answer.
    fn spend(&mut self, bytes: usize) -> Option<()> {
        self.visits = self.visits.checked_sub(1)?;
        self.bytes = self.bytes.checked_sub(bytes)?;
        Some(())
    }
}
