//! Finds out cheaply whether a request of the log is long work, such as a large deletion.

use super::history::CHANGE_BYTES;
use super::versions::count;
use super::{KeyRange, LeaseId, Op, Request, Store, Txn};
use crate::types::Revision;

/// Work is long if it visits more keys and leases than this. So many take a few milliseconds.
const VISITS_MAX: usize = 4096;

/// How many visits the requests of one slot may still make. Its check makes just as few.
#[derive(Debug)]
pub(crate) struct Effort<'a> {
    store: &'a Store,
    visits_left: usize,
    /// Whether the request was applied before. Its answer then comes from the history.
    pub(crate) is_repeat: bool,
}

impl Store {
    /// Returns `None` if the store is so small that no request takes long.
    pub(crate) fn effort(&self) -> Option<Effort<'_>> {
        let is_large = self.len() + self.leases.len() > VISITS_MAX
            || self.history_bytes() > CHANGE_BYTES * count(VISITS_MAX);
        is_large.then_some(Effort { store: self, visits_left: VISITS_MAX, is_repeat: false })
    }

    /// Whether it is short work to answer `request` again from the history.
    pub(crate) fn recalls_quickly(&self, request: &Request) -> bool {
        self.effort().is_none_or(|it| Effort { is_repeat: true, ..it }.request(request).is_some())
    }
}

/// Each function returns `None` when the work has become long.
impl Effort<'_> {
    pub(crate) fn request(&mut self, request: &Request) -> Option<()> {
        match request {
            Request::Txn(txn) | Request::LargeTxn(_, txn) => self.txn(txn),
            Request::Within(_, request) | Request::WithExtras(_, request) => self.request(request),
            Request::Revoke(lease) => self.lease(*lease),
            Request::Tick(_) => self.store.leases.ending_soon().try_for_each(|it| self.lease(it)),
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

    /// Both branches count, so that no condition needs to be evaluated.
    fn txn(&mut self, txn: &Txn) -> Option<()> {
        txn.compares.iter().try_for_each(|compare| self.range(&compare.keys, None))?;
        txn.then.iter().chain(&txn.or_else).try_for_each(|op| match op {
            Op::Range(range) => self.range(&range.keys, range.at),
            Op::Delete(delete) => self.range(&delete.keys, None),
            Op::Txn(txn) => self.txn(txn),
            Op::Put(_) => Some(()),
        })
    }

    fn range(&mut self, keys: &KeyRange, at: Option<Revision>) -> Option<()> {
        if let KeyRange::One(_) = keys {
            // The size of a batch limits how many of these it has.
            return Some(());
        }
        if at.is_some() || self.is_repeat {
            // Any number of newer keys can lie between two of that revision.
            return None;
        }
        self.store.entries(keys, None).ok()?.try_for_each(|_| self.visit())
    }

    fn lease(&mut self, id: LeaseId) -> Option<()> {
        self.visit()?;
        self.store.leases.keys(id).try_for_each(|_| self.visit())
    }

    fn visit(&mut self) -> Option<()> {
        self.visits_left = self.visits_left.checked_sub(1)?;
        Some(())
    }
}
