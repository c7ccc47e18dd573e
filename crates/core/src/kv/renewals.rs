//! A copy of a store that follows only its leases, and so can answer renewals during long work.
//!
//! It cannot evaluate transactions, so it errs to one side. Each of its leases exists in the true
//! store too, and ends no earlier there. And it attaches every key that the true store might. So if
//! it renews a lease, the true store does.

use super::{Answer, Attach, Key, Op, Refusal, Request, Store, Txn};
use crate::types::{Bug, planted};

impl Store {
    /// A copy without the keys. It stays at this revision, and refuses all but certain renewals.
    pub(crate) fn for_renewals(&self) -> Self {
        let (leases, users) = (self.leases.clone(), self.users.clone());
        let mut copy = Self { leases, users, only_renews: true, ..Self::default() };
        copy.versions.skip_to(self.revision());
        copy
    }

    /// Whether it is such a copy.
    pub(crate) const fn only_renews(&self) -> bool {
        self.only_renews
    }

    pub(super) fn follow_leases(&mut self, request: &Request) -> Result<Answer, Refusal> {
        match request {
            Request::Renew(lease) => return Ok(Answer::Lease(self.renew(*lease))),
            Request::Within(keys, request) => {
                let is_shared = |lease| self.leases.has_keys_outside(lease, keys);
                if !matches!(**request, Request::Renew(lease) if is_shared(lease)) {
                    return self.follow_leases(request);
                }
            }
            Request::Users(edit) => self.users.apply(edit)?,
            Request::Txn(txn) | Request::LargeTxn(_, txn) if !planted(Bug::RenewShared) => {
                self.attach_all(txn);
            }
            Request::Revoke(lease) if !planted(Bug::RenewRevoked) => self.leases.forget(*lease),
            Request::Tick(tick) if !planted(Bug::RenewExpired) => {
                for lease in self.leases.tick(*tick) {
                    self.leases.forget(lease);
                }
            }
            // Whether a grant finds space depends on the keys.
            Request::Grant(_)
            | Request::Txn(_)
            | Request::LargeTxn(..)
            | Request::WithExtras(..)
            | Request::Revoke(_)
            | Request::Tick(_)
            | Request::Compact(_)
            | Request::Limit(_)
            | Request::Skip(_)
            | Request::Raise(_)
            | Request::Resize { .. }
            | Request::Expire(_) => {}
        }
        Err(Refusal::Malformed)
    }

    fn attach_all(&mut self, txn: &Txn) {
        for op in txn.then.iter().chain(&txn.or_else) {
            if let Op::Txn(inner) = op {
                self.attach_all(inner);
            } else if let Op::Put(put) = op
                && let Attach::To(lease) = put.lease
            {
                self.leases.attach(&Key::new(&put.key), None, Some(lease));
            }
        }
    }
}
