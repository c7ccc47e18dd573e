//! The edits of the user table. They have the semantics of the calls of etcd's Auth service.

use bytes::Bytes;

use super::draft::TableDraft;
use super::index::UserIndex;
use super::{
    Credential, Login, Permission, ROOT, Removals, Role, TABLE_BYTES_MAX, Table, TokenHash, User,
};
use crate::kv::{KeyRange, Refusal};
use crate::types::FormatVersion;
use crate::types::planted::{Bug, planted};

/// A change of the user table or of the logins. In a variant with two names, the user comes first
/// and the role second.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Enables or disables authentication.
    Enable(bool),
    /// Adds a user without roles.
    AddUser(String, Credential),
    /// Adds a user together with a dedicated role, which is named after the user and deleted with
    /// it. Repeating the edit changes nothing.
    AddCaller(String, Credential, Role),
    /// Deletes a user, and its dedicated role if it has one.
    DeleteUser(String),
    /// Replaces a user's password hash.
    SetPassword(String, Bytes),
    /// Gives a user a role.
    GrantRole(String, String),
    /// Revokes a role from a user.
    RevokeRole(String, String),
    /// Adds a role that allows nothing.
    AddRole(String),
    /// Deletes a role, and revokes it from all users.
    DeleteRole(String),
    /// Sets what a role allows on one range.
    Permit(String, Permission),
    /// Revokes a role's permission for exactly this range.
    Forbid(String, KeyRange),
    /// Adds a login, and drops the expired logins of the same user.
    LogIn {
        /// The new login.
        login: Login,
        /// The time of the node that has checked the password, in milliseconds since 1970.
        now_ms: u64,
    },
    /// Drops all logins. Only a restore writes this.
    ForgetLogins,
    /// Extends logins that have not expired yet. Needs format version 9.
    Prolong {
        /// The hashes of the logins' tokens.
        tokens: Vec<TokenHash>,
        /// The time of the node at which the logins were used, in milliseconds since 1970.
        now_ms: u64,
        /// The new expiry, in milliseconds since 1970. A later expiry is kept.
        expires_ms: u64,
    },
    /// Rotates a user's token. `Some` adds a second token, replacing any earlier second token.
    /// `None` completes the rotation, so that only the second token stays. Repeating the edit
    /// changes nothing. Needs format version 10.
    Rotate(String, Option<TokenHash>),
    /// Records that tokens of the token files are removed, replaced or readmitted. Repeating the
    /// edit changes nothing. Needs format version 12.
    MergeRemovals(Removals),
    /// Like `MergeRemovals`, but without a session. Only a restore writes this.
    RestoreRemovals(Removals),
}

impl Edit {
    /// Returns the name of the user or role that may lose a credential or a permission by this
    /// edit.
    pub(crate) fn restricted_user_or_role(&self) -> Option<&String> {
        match self {
            Self::DeleteUser(name)
            | Self::SetPassword(name, _)
            | Self::Rotate(name, _)
            | Self::RevokeRole(name, _)
            | Self::DeleteRole(name)
            | Self::Permit(name, _)
            | Self::Forbid(name, _) => Some(name),
            Self::MergeRemovals(removals) | Self::RestoreRemovals(removals) => {
                removals.names().next()
            }
            Self::Enable(_)
            | Self::AddUser(..)
            | Self::AddCaller(..)
            | Self::GrantRole(..)
            | Self::AddRole(_)
            | Self::LogIn { .. }
            | Self::ForgetLogins
            | Self::Prolong { .. } => None,
        }
    }

    /// Returns the lowest format version that has this edit.
    pub(crate) fn format(&self) -> FormatVersion {
        let has_removals = matches!(self, Self::MergeRemovals(_) | Self::RestoreRemovals(_));
        if has_removals && !planted(Bug::RemovalBeforeFormat) {
            return FormatVersion::REMOVED_TOKENS;
        }
        if matches!(self, Self::Rotate(..)) && !planted(Bug::RotateBeforeFormat) {
            return FormatVersion::ROTATIONS;
        }
        let is_prolong = matches!(self, Self::Prolong { .. }) && !planted(Bug::ProlongBeforeFormat);
        if is_prolong { FormatVersion::PROLONGED_LOGINS } else { FormatVersion::USERS }
    }
}

type EditResult<T = ()> = Result<T, Refusal>;

impl Table {
    /// Prepares an imported user table: validates the users, and assigns their `generation` and
    /// `pass` numbers.
    pub(super) fn prepare_import(&mut self) -> EditResult {
        self.version = 1;
        let users = std::mem::take(&mut self.users);
        let mut index = UserIndex::of(self);
        for (name, user) in users {
            let mut draft = TableDraft::of(self, &mut index);
            draft.add_user(&name, &user.credential)?.roles = user.roles;
            draft.commit();
        }
        self.check_root_user()
    }

    /// Checks that, while authentication is enabled, the user `root` exists and has the role
    /// `root`.
    pub(crate) fn check_root_user(&self) -> EditResult {
        if !self.is_enabled {
            return Ok(());
        }
        let root = self.users.get(ROOT).ok_or(Refusal::NoRootUser)?;
        if root.is_root() { Ok(()) } else { Err(Refusal::NoRootRole) }
    }
}

impl TableDraft<'_> {
    /// Applies an edit, and checks the resulting table. After a refusal the draft may be half
    /// changed, and the caller must undo it.
    pub(super) fn apply_and_validate(&mut self, edit: &Edit) -> EditResult {
        self.apply(edit)?;
        self.table.check_root_user().map_err(|_| Refusal::InvalidUsers)?;
        if self.encoded_table_bytes() > TABLE_BYTES_MAX { Err(Refusal::UsersFull) } else { Ok(()) }
    }

    /// Makes the change that `edit` describes. `apply_and_validate` then checks the whole table.
    fn apply(&mut self, edit: &Edit) -> EditResult {
        match edit {
            Edit::Enable(is_enabled) => self.set_auth_enabled(*is_enabled),
            Edit::AddUser(name, credential) => self.add_user(name, credential).map(|_| ()),
            Edit::AddCaller(name, credential, role) => {
                self.add_user_with_dedicated_role(name, credential, role)
            }
            Edit::DeleteUser(name) => self.delete_user(name),
            Edit::SetPassword(name, hash) => self.set_password(name, hash),
            Edit::Rotate(name, new) => self.rotate_token(name, *new),
            Edit::GrantRole(name, role) => {
                self.user_mut(name)?.roles.insert(role.clone());
                let exists = role == ROOT || self.table.roles.contains_key(role);
                if exists { Ok(()) } else { Err(Refusal::RoleNotFound) }
            }
            Edit::RevokeRole(name, role) => {
                self.user_mut(name)?.pass = self.next_generation_or_pass();
                self.user_mut(name)?.roles.take(role).map(drop).ok_or(Refusal::RoleNotGranted)
            }
            Edit::AddRole(name) => self.add_role(name, Role::default()),
            Edit::DeleteRole(name) => self.delete_role(name),
            Edit::Permit(name, permission) => self.set_role_permission(name, permission),
            Edit::Forbid(name, keys) => {
                let permissions = &mut self.role_mut(name)?.permissions;
                let position = permissions.iter().position(|permission| permission.keys == *keys);
                permissions.remove(position.ok_or(Refusal::PermissionNotGranted)?);
                self.invalidate_passes_of_users(|user| user.roles.contains(name))?;
                Ok(())
            }
            // These edits leave the table alone, and `Users::apply` handles them.
            Edit::LogIn { .. }
            | Edit::ForgetLogins
            | Edit::Prolong { .. }
            | Edit::MergeRemovals(_)
            | Edit::RestoreRemovals(_) => Ok(()),
        }
    }

    fn set_auth_enabled(&mut self, is_enabled: bool) -> EditResult {
        if std::mem::replace(&mut self.table.is_enabled, is_enabled) && !is_enabled {
            // While authentication is off, the users' open streams can access all keys, so they
            // must end when it is enabled again. Each stream carries a proof of its user's
            // permissions (a pass), so invalidate all those proofs.
            self.invalidate_passes_of_users(|_| true)?;
        }
        self.table.check_root_user()
    }

    fn add_user(&mut self, name: &str, credential: &Credential) -> EditResult<&mut User> {
        if name.is_empty() {
            return Err(Refusal::NoUserName);
        }
        if self.table.users.contains_key(name) || self.index.is_credential_taken(name, credential) {
            return Err(Refusal::UserExists);
        }
        let number = self.next_generation_or_pass();
        let user = User { generation: number, pass: number, ..User::new(credential.clone()) };
        Ok(self.users_for_edit(name).entry(name.to_owned()).or_insert(user))
    }

    /// Adds a user together with a new role that is named after the user.
    fn add_user_with_dedicated_role(
        &mut self,
        name: &str,
        credential: &Credential,
        role: &Role,
    ) -> EditResult {
        let role_name = dedicated_role_name(name);
        let is_same =
            |user: &User| user.credential == *credential && user.roles.contains(&role_name);
        if self.table.users.get(name).is_some_and(is_same)
            && self.table.roles.get(&role_name) == Some(role)
        {
            return Ok(());
        }
        self.add_user(name, credential)?.roles.insert(role_name.clone());
        self.add_role(&role_name, role.clone())
    }

    fn delete_user(&mut self, name: &str) -> EditResult {
        self.users_for_edit(name).remove(name).ok_or(Refusal::UserNotFound)?;
        let role_name = dedicated_role_name(name);
        if self.table.roles.contains_key(&role_name) {
            self.delete_role(&role_name)
        } else {
            Ok(())
        }
    }

    fn set_password(&mut self, name: &str, hash: &Bytes) -> EditResult {
        let number = self.next_generation_or_pass();
        let user = self.user_mut(name)?;
        match &mut user.credential {
            Credential::Password(old) => old.clone_from(hash),
            Credential::NoPassword => {}
            Credential::Token(_) | Credential::Tokens(..) | Credential::Certificate(_) => {
                return Err(Refusal::InvalidUsers);
            }
        }
        user.pass = number;
        if !planted(Bug::LoginSurvivesPassword) {
            user.generation = number;
        }
        Ok(())
    }

    /// Applies [`Edit::Rotate`].
    fn rotate_token(&mut self, name: &str, new: Option<TokenHash>) -> EditResult {
        let tokens = self.user_mut(name)?.credential.tokens();
        let (&first, &last) = tokens.first().zip(tokens.last()).ok_or(Refusal::InvalidUsers)?;
        self.user_mut(name)?.credential = match new {
            Some(new) if new == last => return Ok(()),
            Some(new) if self.index.is_credential_taken(name, &Credential::Token(new)) => {
                return Err(Refusal::UserExists);
            }
            Some(new) => Credential::Tokens(first, new),
            None => Credential::Token(last),
        };
        // If the user had two tokens, one of them has just become invalid.
        if first != last && !planted(Bug::KeepOldToken) {
            self.user_mut(name)?.pass = self.next_generation_or_pass();
        }
        Ok(())
    }

    fn add_role(&mut self, name: &str, role: Role) -> EditResult {
        if name.is_empty() {
            return Err(Refusal::NoRoleName);
        }
        self.roles_for_edit(name)
            .insert(name.to_owned(), role)
            .map_or(Ok(()), |_| Err(Refusal::RoleExists))
    }

    fn delete_role(&mut self, name: &str) -> EditResult {
        if self.table.is_enabled && name == ROOT {
            return Err(Refusal::InvalidUsers);
        }
        self.roles_for_edit(name).remove(name).ok_or(Refusal::RoleNotFound)?;
        for user in self.invalidate_passes_of_users(|user| user.roles.contains(name))? {
            self.user_mut(&user)?.roles.remove(name);
        }
        Ok(())
    }

    fn set_role_permission(&mut self, name: &str, permission: &Permission) -> EditResult {
        if permission.keys.first().is_empty() || permission.keys.bounds().is_none() {
            return Err(Refusal::InvalidUsers);
        }
        let role = self.role_mut(name)?;
        role.widen(permission.clone());
        // If the role still allows more on this range than requested, the edit takes a permission
        // away, which `widen` cannot do. So replace the permission, and invalidate the requests
        // that were authorized under the old one.
        let is_wider = |existing: &&mut Permission| {
            existing.keys == permission.keys && **existing != *permission
        };
        if let Some(wider) = role.permissions.iter_mut().find(is_wider) {
            *wider = permission.clone();
            self.invalidate_passes_of_users(|user| user.roles.contains(name))?;
        }
        Ok(())
    }

    /// Invalidates the requests in flight of each user for which `may_lose` returns true. It does
    /// so by replacing the user's `pass`, the number that those requests carry. Returns the names
    /// of these users.
    fn invalidate_passes_of_users(
        &mut self,
        may_lose: impl Fn(&User) -> bool,
    ) -> EditResult<Vec<String>> {
        let affected = self.table.users.iter().filter(|(_, user)| may_lose(user));
        let names: Vec<String> = affected.map(|(name, _)| name.clone()).collect();
        for name in names.iter().filter(|_| !planted(Bug::KeepOldPass)) {
            self.user_mut(name)?.pass = self.next_generation_or_pass();
        }
        Ok(names)
    }

    /// Returns an unused number for a user's `generation` or `pass` field.
    fn next_generation_or_pass(&mut self) -> u64 {
        self.table.last_number += 1;
        self.table.last_number
    }

    fn user_mut(&mut self, name: &str) -> EditResult<&mut User> {
        self.users_for_edit(name).get_mut(name).ok_or(Refusal::UserNotFound)
    }

    fn role_mut(&mut self, name: &str) -> EditResult<&mut Role> {
        self.roles_for_edit(name).get_mut(name).ok_or(Refusal::RoleNotFound)
    }
}

/// Returns the name of the dedicated role that is created and deleted together with `user`.
fn dedicated_role_name(user: &str) -> String {
    format!("paxosd:{user}")
}
