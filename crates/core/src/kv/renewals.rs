//! A copy of the store that tracks only leases, so that renewals are not held up by a slow request.
//!
//! While a learner applies a slow slot on another thread, later renewals would have to wait, and
//! their holders could give up their leases. The renewal responder applies the later slots to this
//! copy instead, and replies to the renewals early.
//!
//! The copy has no keys and cannot evaluate transactions, so it is conservative. Each of its leases
//! also exists in the real store, and expires no earlier there. It attaches every key that the real
//! store might attach. So whenever the copy renews a lease, the real store will renew it too.

use super::{Attach, Key, Op, Refusal, Request, RequestResult, Store, Txn};
use crate::types::planted::{Bug, planted};

impl Store {
    /// Returns a copy without the keys. The copy stays at this revision, and refuses every request
    /// except renewals that are sure to succeed in the real store.
    pub(crate) fn for_renewals(&self) -> Self {
        let leases = self.leases.clone();
        let users = self.users.clone();
        let mut copy = Self { leases, users, only_renews: true, ..Self::default() };
        copy.versions.skip_to(self.revision());
        copy
    }

    /// Whether this store is a copy from [`Store::for_renewals`].
    pub(crate) const fn only_renews(&self) -> bool {
        self.only_renews
    }

    /// Applies `request` to this copy of the store, which tracks only leases and users. Only a
    /// lease renewal gets a result. Every other request returns an error, even if it has changed
    /// the copy.
    pub(super) fn apply_to_renewal_copy(
        &mut self,
        request: &Request,
    ) -> Result<RequestResult, Refusal> {
        match request {
            Request::Renew(lease) => return Ok(RequestResult::Lease(self.renew(*lease))),
            Request::Within(keys, request) => {
                let is_shared = |lease| self.leases.has_keys_outside(lease, keys);
                if !matches!(**request, Request::Renew(lease) if is_shared(lease)) {
                    return self.apply_to_renewal_copy(request);
                }
            }
            Request::Users(edit) => self.users.apply(edit)?,
            Request::Txn(txn) | Request::LargeTxn(_, txn) if !planted(Bug::RenewShared) => {
                self.attach_possible_keys(txn);
            }
            Request::Revoke(lease) if !planted(Bug::RenewRevoked) => self.leases.remove(*lease),
            Request::Tick(tick) if !planted(Bug::RenewExpired) => {
                for lease in self.leases.tick(*tick) {
                    self.leases.remove(lease);
                }
            }
            // Ignore lease grants. A grant fails if the store is full, and this copy has no keys,
            // so it cannot tell whether the grant succeeds.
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

    /// Attaches every key that `txn` might put with a lease, in either branch.
    fn attach_possible_keys(&mut self, txn: &Txn) {
        for op in txn.then.iter().chain(&txn.or_else) {
            if let Op::Txn(inner) = op {
                self.attach_possible_keys(inner);
            } else if let Op::Put(put) = op
                && let Attach::To(lease) = put.lease
            {
                self.leases.reassign_key(&Key::new(&put.key), None, Some(lease));
            }
        }
    }
}
