//! Applies the changes of users and roles in etcd's log.
//!
//! The store's own user table has slightly different rules, and does not count its changes as etcd
//! does. That count, the auth revision, decides whether later requests are denied. So the changes
//! are applied to etcd's form of the users, which is converted only after the replay.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use paxosd_core::kv::users::ROOT;
use sha2::{Digest as _, Sha256};

use super::Inexact;
use super::permissions::{has_root_role, has_valid_range};
use super::request::{NewPassword, NewUser, Operation};
use crate::auth::{GrantPermissionRequest, RevokePermissionRequest, StoredRole, StoredUser};
use crate::snapshot::StoredUsers;

/// etcd's default cost of a password hash.
const BCRYPT_COST: u32 = 10;

/// Depending on its release, etcd rejects or truncates a longer password.
const PASSWORD_BYTES_MAX: usize = 72;

/// Applies one change of users or roles.
pub(super) struct UserChange<'a> {
    pub(super) users: &'a mut StoredUsers,
    /// The minor version of the cluster.
    pub(super) minor_version: u64,
    /// The unique id of the request, from which the salt of a password hash is derived.
    pub(super) request_id: u64,
}

impl UserChange<'_> {
    /// Applies `operation`, unless etcd rejects it. The caller must have checked the permission.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other operations change no user")]
    pub(super) fn apply(mut self, operation: Operation) -> Result<(), Inexact> {
        let is_counted = match operation {
            Operation::EnableAuth(()) => {
                // This is the only change that does not raise the auth revision.
                self.users.is_enabled |= self.users.users.get(ROOT).is_some_and(has_root_role);
                false
            }
            Operation::DisableAuth(()) => std::mem::take(&mut self.users.is_enabled),
            Operation::AddUser(user) => self.add_user(user)?,
            Operation::DeleteUser(user) => {
                !self.is_protected(&user.name) && self.users.users.remove(&user.name).is_some()
            }
            Operation::ChangePassword(change) => self.change_password(&change)?,
            Operation::GrantRole(grant) => self.grant_role(&grant.user, grant.role),
            Operation::RevokeRole(revoke) => self.revoke_role(&revoke.name, &revoke.role),
            Operation::AddRole(role) => self.add_role(role.name),
            Operation::DeleteRole(role) => self.delete_role(&role.role),
            Operation::GrantPermission(grant) => self.grant_permission(grant)?,
            Operation::RevokePermission(revoke) => self.revoke_permission(&revoke),
            _ => false,
        };
        self.users.revision = self.users.revision.saturating_add(is_counted.into());
        Ok(())
    }

    // Each of the following functions returns whether etcd counts a change.

    fn add_user(&mut self, user: NewUser) -> Result<bool, Inexact> {
        let NewUser { name, password, options, hash } = user;
        if name.is_empty() || self.users.users.contains_key(&name) {
            return Ok(false);
        }
        let mut user = StoredUser { name: name.clone(), options, ..StoredUser::default() };
        if has_password(&user) {
            user.password = self.hash_to_store(&password, &hash)?;
        }
        self.users.users.insert(name, user);
        Ok(true)
    }

    fn change_password(&mut self, change: &NewPassword) -> Result<bool, Inexact> {
        let Some(mut user) = self.users.users.get(&change.name).cloned() else { return Ok(false) };
        if has_password(&user) {
            user.password = self.hash_to_store(&change.password, &change.hash)?;
        }
        self.users.users.insert(change.name.clone(), user);
        Ok(true)
    }

    fn grant_role(&mut self, user: &str, role: String) -> bool {
        let exists = role == ROOT || self.users.roles.contains_key(&role);
        let user = self.users.users.get_mut(user);
        let Some(user) = user.filter(|user| exists && !user.roles.contains(&role)) else {
            return false;
        };
        user.roles.push(role);
        true
    }

    fn revoke_role(&mut self, user: &str, role: &str) -> bool {
        if self.is_protected(user) && role == ROOT {
            return false;
        }
        let user = self.users.users.get_mut(user);
        user.is_some_and(|user| remove_where(&mut user.roles, |granted| granted == role))
    }

    fn add_role(&mut self, name: String) -> bool {
        if name.is_empty() || self.users.roles.contains_key(&name) {
            return false;
        }
        self.users.roles.insert(name.clone(), StoredRole { name, ..StoredRole::default() });
        true
    }

    fn delete_role(&mut self, name: &str) -> bool {
        if self.is_protected(name) || self.users.roles.remove(name).is_none() {
            return false;
        }
        for user in self.users.users.values_mut() {
            user.roles.retain(|role| role != name);
        }
        true
    }

    fn grant_permission(&mut self, grant: GrantPermissionRequest) -> Result<bool, Inexact> {
        let (Some(role), Some(new)) = (self.users.roles.get_mut(&grant.name), grant.perm) else {
            return Ok(false);
        };
        if !has_valid_range(&new) {
            // The check of the range was added in patch releases of 3.4 and 3.5.
            return if self.minor_version >= 6 { Ok(false) } else { Err(Inexact::UserChange) };
        }
        // etcd compares only with the first permission that begins at the same key. If that
        // permission has another end, the role may get the same range twice.
        let permissions = &mut role.keyPermission;
        let first = permissions.iter_mut().find(|existing| existing.key == new.key);
        if let Some(same) = first.filter(|existing| existing.range_end == new.range_end) {
            *same = new;
        } else {
            permissions.push(new);
        }
        Ok(true)
    }

    fn revoke_permission(&mut self, revoke: &RevokePermissionRequest) -> bool {
        self.users.roles.get_mut(&revoke.role).is_some_and(|role| {
            remove_where(&mut role.keyPermission, |existing| {
                existing.key == revoke.key && existing.range_end == revoke.range_end
            })
        })
    }

    /// Returns whether `name` is the user or role that must exist while authentication is enabled.
    fn is_protected(&self, name: &str) -> bool {
        self.users.is_enabled && name == ROOT
    }

    /// Returns the hash that etcd stores for a request with this `password` or `logged_hash`.
    fn hash_to_store(&self, password: &[u8], logged_hash: &[u8]) -> Result<Bytes, Inexact> {
        // From 3.5 on, an empty password gives an empty hash, with which nobody can log in.
        if !logged_hash.is_empty() || password.is_empty() && self.minor_version >= 5 {
            return STANDARD.decode(logged_hash).map(Bytes::from).map_err(|_| Inexact::UserChange);
        }
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Inexact::UserChange);
        }
        let digest = Sha256::digest(self.request_id.to_le_bytes());
        let salt = digest.first_chunk().copied().unwrap_or_default();
        let hash = bcrypt::hash_with_salt(password, BCRYPT_COST, salt);
        Ok(hash.map_err(|_| Inexact::UserChange)?.format_for_version(bcrypt::Version::TwoA).into())
    }
}

fn has_password(user: &StoredUser) -> bool {
    !user.options.as_ref().is_some_and(|options| options.no_password)
}

/// Removes the items that pass `is_removed`, and returns whether there were any.
fn remove_where<T>(items: &mut Vec<T>, is_removed: impl Fn(&T) -> bool) -> bool {
    let length_before = items.len();
    items.retain(|item| !is_removed(item));
    items.len() < length_before
}
