//! Estimates cheaply whether a request of the log is slow to apply, such as a large deletion. A
//! learner applies such requests on another thread, so that its task stays responsive.

use super::history::CHANGE_OVERHEAD_BYTES;
use super::versions::to_u64;
use super::{KeyRange, LeaseId, Op, Request, Store, Txn};
use crate::types::Revision;

/// A request is slow if it visits more keys and leases than this, which takes a few milliseconds.
const QUICK_REQUEST_VISITS_MAX: usize = 4096;

/// Estimates whether the requests of one slot are slow to apply, by counting down the keys and
/// leases that they would visit. The estimate stops when the budget is used up, so it is never slow
/// itself.
#[derive(Debug)]
pub(crate) struct WorkBudget<'a> {
    /// The store to which the requests would be applied.
    store: &'a Store,
    /// How many more keys and leases may be visited before the work counts as slow.
    visits_left: usize,
    /// Whether the estimate is for a repeated request. Such a request is not applied again, but its
    /// result is rebuilt from the history.
    pub(crate) is_repeat: bool,
}

impl Store {
    /// Returns a fresh budget for estimating whether requests are slow to apply, or `None` if the
    /// store is so small that no request can be slow.
    pub(crate) fn work_budget(&self) -> Option<WorkBudget<'_>> {
        let is_large = self.len() + self.leases.len() > QUICK_REQUEST_VISITS_MAX
            || self.history_bytes() > CHANGE_OVERHEAD_BYTES * to_u64(QUICK_REQUEST_VISITS_MAX);
        is_large.then_some(WorkBudget {
            store: self,
            visits_left: QUICK_REQUEST_VISITS_MAX,
            is_repeat: false,
        })
    }

    /// Whether the result of `request` can be rebuilt quickly from the history.
    pub(crate) fn recalls_quickly(&self, request: &Request) -> bool {
        self.work_budget().is_none_or(|work_budget| {
            WorkBudget { is_repeat: true, ..work_budget }.request(request).is_some()
        })
    }
}

/// Each method charges the budget, and returns `None` if the work turns out to be slow.
impl WorkBudget<'_> {
    /// Subtracts the keys and leases that `request` would visit. `None` means that it is slow.
    pub(crate) fn request(&mut self, request: &Request) -> Option<()> {
        match request {
            Request::Txn(txn) | Request::LargeTxn(_, txn) => self.charge_txn(txn),
            Request::Within(_, request) | Request::WithExtras(_, request) => self.request(request),
            Request::Revoke(lease) => self.charge_lease(*lease),
            Request::Tick(_) => {
                self.store.leases.expiring_by_next_tick().try_for_each(|id| self.charge_lease(id))
            }
            Request::Compact(_)
            | Request::Grant(_)
            | Request::Renew(_)
            | Request::Limit(_)
            | Request::Skip(_)
            | Request::Raise(_)
            | Request::Resize { .. }
            | Request::Expire(_)
            | Request::Users(_) => Some(()),
        }
    }

    /// Subtracts the work of `txn` from the budget. Both branches count, so that no condition needs
    /// to be evaluated.
    fn charge_txn(&mut self, txn: &Txn) -> Option<()> {
        txn.compares.iter().try_for_each(|compare| self.charge_range(&compare.keys, None))?;
        txn.then.iter().chain(&txn.or_else).try_for_each(|op| match op {
            Op::Range(range) => self.charge_range(&range.keys, range.at),
            Op::Delete(delete) => self.charge_range(&delete.keys, None),
            Op::Txn(txn) => self.charge_txn(txn),
            Op::Put(_) => Some(()),
        })
    }

    /// Subtracts one visit for each key in `keys`. `None` means that the work is slow.
    fn charge_range(&mut self, keys: &KeyRange, at: Option<Revision>) -> Option<()> {
        if let KeyRange::One(_) = keys {
            // Single keys are not counted. A slot cannot name many of them, because its size is
            // limited.
            return Some(());
        }
        if at.is_some() || self.is_repeat {
            // Treat a range read at an old revision as slow. It must step over every key that was
            // created since, and there is no cheap estimate for that.
            return None;
        }
        self.store.entries(keys, None).ok()?.try_for_each(|_| self.charge_visit())
    }

    /// Subtracts one visit for the lease, and one for each of its keys.
    fn charge_lease(&mut self, id: LeaseId) -> Option<()> {
        self.charge_visit()?;
        self.store.leases.keys(id).try_for_each(|_| self.charge_visit())
    }

    fn charge_visit(&mut self) -> Option<()> {
        self.visits_left = self.visits_left.checked_sub(1)?;
        Some(())
    }
}
