//! Decides whether etcd permits a request. etcd checks permissions only when it applies an entry,
//! so its log also contains the requests that it has denied.

use paxosd_core::kv::users::ROOT;
use paxosd_core::kv::{LeaseId, Store};

use super::request::Caller;
use crate::auth::{Permission, PermissionType, StoredUser};
use crate::messages::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use crate::snapshot::StoredUsers;

/// The permissions of the caller of one request.
pub(super) struct Permissions<'a> {
    pub(super) users: &'a StoredUsers,
    pub(super) caller: &'a Caller,
    /// The store, which knows the keys of each lease.
    pub(super) store: &'a Store,
    /// Whether etcd checks permissions at all.
    pub(super) is_enforced: bool,
    /// Whether to permit an empty range that etcd permits only with some shapes of its search tree.
    pub(super) permits_doubtful_ranges: bool,
}

/// How thoroughly etcd checks a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TxnCheck {
    /// Nested transactions are not checked, nor is the lease or the previous value of a put. This
    /// is the rule before 3.4.42, 3.5.28 and 3.6.9.
    Shallow,
    /// Everything is checked. This is the rule from 3.4.44, 3.5.30 and 3.6.11 on.
    Complete,
}

/// One end of an interval of keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Bound {
    Key(Vec<u8>),
    AfterAllKeys,
}

/// The keys from `first` on and before `end`.
struct Interval {
    first: Bound,
    end: Bound,
}

impl Permissions<'_> {
    /// Returns whether the caller may change users and roles. The caller's auth revision does not
    /// matter for that.
    pub(super) fn is_admin(&self) -> bool {
        !self.is_enforced || self.user().is_some_and(has_root_role)
    }

    pub(super) fn may_put(&self, put: &PutRequest) -> bool {
        self.may_write(&put.key, &[])
            && self.may_write_keys_of_lease(put.lease)
            && (!put.prev_kv || self.may_read(&put.key, &[]))
    }

    pub(super) fn may_delete(&self, delete: &DeleteRangeRequest) -> bool {
        self.may_write(&delete.key, &delete.range_end)
            && (!delete.prev_kv || self.may_read(&delete.key, &delete.range_end))
    }

    /// Returns whether the caller may run `txn`. Both branches count, whichever is taken.
    pub(super) fn may_run(&self, txn: &TxnRequest, check: TxnCheck) -> bool {
        txn.compare.iter().all(|compare| self.may_read(&compare.key, &compare.range_end))
            && txn.success.iter().chain(&txn.failure).all(|op| self.may_run_op(op, check))
    }

    pub(super) fn may_write_keys_of_lease(&self, lease: i64) -> bool {
        // A lease may have very many keys, so do not list them for a caller who may write all keys.
        if self.may_write(&[0], &[0]) {
            return true;
        }
        let lease = LeaseId::new(lease).and_then(|lease| self.store.lease(lease));
        lease.is_none_or(|lease| lease.keys.iter().all(|key| self.may_write(key.as_bytes(), &[])))
    }

    fn may_run_op(&self, op: &RequestOp, check: TxnCheck) -> bool {
        let is_shallow = check == TxnCheck::Shallow;
        match op {
            RequestOp { request_range: Some(range), .. } => {
                self.may_read(&range.key, &range.range_end)
            }
            RequestOp { request_put: Some(put), .. } if is_shallow => self.may_write(&put.key, &[]),
            RequestOp { request_put: Some(put), .. } => self.may_put(put),
            RequestOp { request_delete_range: Some(delete), .. } => self.may_delete(delete),
            RequestOp { request_txn: Some(txn), .. } => is_shallow || self.may_run(txn, check),
            RequestOp { .. } => true,
        }
    }

    fn may_read(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.may_access(key, range_end, PermissionType::Read)
    }

    fn may_write(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.may_access(key, range_end, PermissionType::Write)
    }

    fn may_access(&self, key: &[u8], range_end: &[u8], access: PermissionType) -> bool {
        if !self.is_enforced {
            return true;
        }
        // Any change of a user or role invalidates the requests that were authenticated before it.
        let is_current = self.caller.auth_revision >= self.users.revision;
        let Some(user) = self.user().filter(|_| is_current) else { return false };
        if has_root_role(user) {
            return true;
        }
        let roles = user.roles.iter().filter_map(|role| self.users.roles.get(role));
        let granted = roles
            .flat_map(|role| &role.keyPermission)
            .filter(|it| [access, PermissionType::ReadWrite].contains(&it.permType))
            .filter(|it| has_valid_range(it))
            .map(|it| Interval::of(&it.key, &it.range_end));
        let wanted = Interval::of(key, range_end);
        if wanted.first < wanted.end {
            return wanted.is_covered_by(granted);
        }
        // The range is empty. etcd permits it if a permission contains its first key. But etcd's
        // search may miss that permission if another one lies between the two ends of the range.
        let lies_between = |it: Interval| wanted.end <= it.first && it.end <= wanted.first;
        granted.clone().any(|it| it.first <= wanted.first && wanted.first < it.end)
            && (self.permits_doubtful_ranges || !granted.into_iter().any(lies_between))
    }

    fn user(&self) -> Option<&StoredUser> {
        self.users.users.get(&self.caller.user)
    }
}

impl Interval {
    fn of(key: &[u8], range_end: &[u8]) -> Self {
        let end = match range_end {
            [] => Bound::Key([key, &[0]].concat()),
            [0] => Bound::AfterAllKeys,
            _ => Bound::Key(range_end.to_vec()),
        };
        Self { first: Bound::Key(key.to_vec()), end }
    }

    /// Returns whether the `granted` intervals together contain this nonempty interval.
    fn is_covered_by(&self, granted: impl Iterator<Item = Self>) -> bool {
        let mut overlapping: Vec<_> =
            granted.filter(|it| it.first < self.end && self.first < it.end).collect();
        overlapping.sort_by(|one, other| one.first.cmp(&other.first));
        let mut covered_until = &self.first;
        for interval in &overlapping {
            if interval.first > *covered_until {
                return false;
            }
            covered_until = covered_until.max(&interval.end);
        }
        *covered_until >= self.end
    }
}

/// Returns whether the range of `permission` can contain a key.
pub(super) fn has_valid_range(permission: &Permission) -> bool {
    let Interval { first, end } = Interval::of(&permission.key, &permission.range_end);
    !permission.key.is_empty() && first < end
}

pub(super) fn has_root_role(user: &StoredUser) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}
