//! The changes of the table. They mean the same as the calls of etcd's Auth service.

use bytes::Bytes;

use super::draft::Draft;
use super::index::Index;
use super::{Credential, Login, Permission, ROOT, Role, TABLE_BYTES_MAX, Table, TokenHash, User};
use crate::kv::{KeyRange, Refusal};
use crate::types::{Bug, FormatVersion, planted};

/// A change of the table, or of the logins. Names of users come before those of roles.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Edit {
    /// Switches the table on or off.
    Enable(bool),
    /// Adds a user without roles.
    AddUser(String, Credential),
    /// Adds a user with a role of its own. Repeating it changes nothing.
    AddCaller(String, Credential, Role),
    /// Deletes a user, and the role of its own.
    DeleteUser(String),
    /// Gives a user that has a password this hash.
    SetPassword(String, Bytes),
    /// Gives a user a role.
    GrantRole(String, String),
    /// Takes a role from a user.
    RevokeRole(String, String),
    /// Adds a role that allows nothing.
    AddRole(String),
    /// Deletes a role, and takes it from all users.
    DeleteRole(String),
    /// Sets what a role allows on one range.
    Permit(String, Permission),
    /// Takes exactly this range from a role.
    Forbid(String, KeyRange),
    /// Adds a login, and drops the expired ones of its user.
    LogIn {
        /// The new one.
        login: Login,
        /// The time of the node that has checked the password, in milliseconds since 1970.
        now_ms: u64,
    },
    /// Drops all logins. Only a restore writes this.
    ForgetLogins,
    /// Lets logins last longer, unless they have ended. It needs format version 9.
    Prolong {
        /// The hashes of their tokens.
        tokens: Vec<TokenHash>,
        /// The time of the node at which they were used, in milliseconds since 1970.
        now_ms: u64,
        /// When they expire at the earliest.
        expires_ms: u64,
    },
    /// Gives a user this second token, in place of any earlier second one. With `None`, only the
    /// second one stays. Repeating it changes nothing. It needs format version 10.
    Rotate(String, Option<TokenHash>),
}

impl Edit {
    /// The user or role from which it may take a secret or a permission.
    pub(crate) const fn restricts(&self) -> Option<&String> {
        match self {
            Self::DeleteUser(name)
            | Self::SetPassword(name, _)
            | Self::Rotate(name, _)
            | Self::RevokeRole(name, _)
            | Self::DeleteRole(name)
            | Self::Permit(name, _)
            | Self::Forbid(name, _) => Some(name),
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

    /// The first format version that has it.
    pub(crate) fn format(&self) -> FormatVersion {
        if matches!(self, Self::Rotate(..)) && !planted(Bug::RotateBeforeFormat) {
            return FormatVersion::ROTATIONS;
        }
        let is_new = matches!(self, Self::Prolong { .. }) && !planted(Bug::ProlongBeforeFormat);
        if is_new { FormatVersion::PROLONGED_LOGINS } else { FormatVersion::USERS }
    }
}

type Edited<T = ()> = Result<T, Refusal>;

impl Table {
    /// Numbers the users of a table that comes from elsewhere.
    pub(super) fn adopt(&mut self) -> Edited {
        self.version = 1;
        let users = std::mem::take(&mut self.users);
        let mut index = Index::of(self);
        for (name, user) in users {
            let mut draft = Draft::of(self, &mut index);
            draft.add_user(&name, &user.credential)?.roles = user.roles;
            draft.commit();
        }
        self.check_root()
    }

    fn check_root(&self) -> Edited {
        if !self.is_enabled {
            return Ok(());
        }
        let root = self.users.get(ROOT).ok_or(Refusal::NoRootUser)?;
        if root.is_root() { Ok(()) } else { Err(Refusal::NoRootRole) }
    }
}

impl Draft<'_> {
    /// Makes an edit, and checks the result. After a refusal, the draft must be undone.
    pub(super) fn edit(&mut self, edit: &Edit) -> Edited {
        self.apply(edit)?;
        self.table.check_root().map_err(|_| Refusal::InvalidUsers)?;
        if self.bytes() > TABLE_BYTES_MAX { Err(Refusal::UsersFull) } else { Ok(()) }
    }

    fn apply(&mut self, edit: &Edit) -> Edited {
        match edit {
            Edit::Enable(is_enabled) => self.enable(*is_enabled),
            Edit::AddUser(name, credential) => self.add_user(name, credential).map(|_| ()),
            Edit::AddCaller(name, credential, role) => self.add_caller(name, credential, role),
            Edit::DeleteUser(name) => self.delete_user(name),
            Edit::SetPassword(name, hash) => self.set_password(name, hash),
            Edit::Rotate(name, new) => self.rotate(name, *new),
            Edit::GrantRole(name, role) => {
                self.user(name)?.roles.insert(role.clone());
                let exists = role == ROOT || self.table.roles.contains_key(role);
                if exists { Ok(()) } else { Err(Refusal::RoleNotFound) }
            }
            Edit::RevokeRole(name, role) => {
                self.user(name)?.pass = self.next_number();
                self.user(name)?.roles.take(role).map(drop).ok_or(Refusal::RoleNotGranted)
            }
            Edit::AddRole(name) => self.add_role(name, Role::default()),
            Edit::DeleteRole(name) => self.delete_role(name),
            Edit::Permit(name, permission) => self.permit(name, permission),
            Edit::Forbid(name, keys) => {
                let permissions = &mut self.role(name)?.permissions;
                let at = permissions.iter().position(|it| it.keys == *keys);
                permissions.remove(at.ok_or(Refusal::PermissionNotGranted)?);
                self.renew_passes(|user| user.roles.contains(name))?;
                Ok(())
            }
            Edit::LogIn { .. } | Edit::ForgetLogins | Edit::Prolong { .. } => Ok(()),
        }
    }

    fn enable(&mut self, is_enabled: bool) -> Edited {
        if std::mem::replace(&mut self.table.is_enabled, is_enabled) && !is_enabled {
            // Open streams reach all keys from now on, so they must not outlast the next switch.
            self.renew_passes(|_| true)?;
        }
        self.table.check_root()
    }

    fn add_user(&mut self, name: &str, credential: &Credential) -> Edited<&mut User> {
        if name.is_empty() {
            return Err(Refusal::NoUserName);
        }
        if self.table.users.contains_key(name) || self.index.is_taken(name, credential) {
            return Err(Refusal::UserExists);
        }
        let number = self.next_number();
        let user = User { generation: number, pass: number, ..User::new(credential.clone()) };
        Ok(self.users_at(name).entry(name.to_owned()).or_insert(user))
    }

    fn add_caller(&mut self, name: &str, credential: &Credential, role: &Role) -> Edited {
        let own = own_role(name);
        let is_same = |user: &User| user.credential == *credential && user.roles.contains(&own);
        if self.table.users.get(name).is_some_and(is_same)
            && self.table.roles.get(&own) == Some(role)
        {
            return Ok(());
        }
        self.add_user(name, credential)?.roles.insert(own.clone());
        self.add_role(&own, role.clone())
    }

    fn delete_user(&mut self, name: &str) -> Edited {
        self.users_at(name).remove(name).ok_or(Refusal::UserNotFound)?;
        let own = own_role(name);
        if self.table.roles.contains_key(&own) { self.delete_role(&own) } else { Ok(()) }
    }

    fn set_password(&mut self, name: &str, hash: &Bytes) -> Edited {
        let number = self.next_number();
        let user = self.user(name)?;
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

    fn rotate(&mut self, name: &str, new: Option<TokenHash>) -> Edited {
        let known = self.user(name)?.credential.tokens();
        let (&first, &last) = known.first().zip(known.last()).ok_or(Refusal::InvalidUsers)?;
        self.user(name)?.credential = match new {
            Some(new) if new == last => return Ok(()),
            Some(new) if self.index.is_taken(name, &Credential::Token(new)) => {
                return Err(Refusal::UserExists);
            }
            Some(new) => Credential::Tokens(first, new),
            None => Credential::Token(last),
        };
        // Of two tokens, one has ended now.
        if first != last && !planted(Bug::KeepOldToken) {
            self.user(name)?.pass = self.next_number();
        }
        Ok(())
    }

    fn add_role(&mut self, name: &str, role: Role) -> Edited {
        if name.is_empty() {
            return Err(Refusal::NoRoleName);
        }
        self.roles_at(name)
            .insert(name.to_owned(), role)
            .map_or(Ok(()), |_| Err(Refusal::RoleExists))
    }

    fn delete_role(&mut self, name: &str) -> Edited {
        if self.table.is_enabled && name == ROOT {
            return Err(Refusal::InvalidUsers);
        }
        self.roles_at(name).remove(name).ok_or(Refusal::RoleNotFound)?;
        for user in self.renew_passes(|user| user.roles.contains(name))? {
            self.user(&user)?.roles.remove(name);
        }
        Ok(())
    }

    fn permit(&mut self, name: &str, permission: &Permission) -> Edited {
        if permission.keys.first().is_empty() || permission.keys.bounds().is_none() {
            return Err(Refusal::InvalidUsers);
        }
        let role = self.role(name)?;
        role.widen(permission.clone());
        let is_wider = |it: &&mut Permission| it.keys == permission.keys && **it != *permission;
        if let Some(wider) = role.permissions.iter_mut().find(is_wider) {
            *wider = permission.clone();
            self.renew_passes(|user| user.roles.contains(name))?;
        }
        Ok(())
    }

    /// Gives a new pass to each user that `may_lose` a right. Returns their names.
    fn renew_passes(&mut self, may_lose: impl Fn(&User) -> bool) -> Edited<Vec<String>> {
        let losers = self.table.users.iter().filter(|(_, user)| may_lose(user));
        let names: Vec<String> = losers.map(|(name, _)| name.clone()).collect();
        for name in names.iter().filter(|_| !planted(Bug::KeepOldPass)) {
            self.user(name)?.pass = self.next_number();
        }
        Ok(names)
    }

    fn next_number(&mut self) -> u64 {
        self.table.last_number += 1;
        self.table.last_number
    }

    fn user(&mut self, name: &str) -> Edited<&mut User> {
        self.users_at(name).get_mut(name).ok_or(Refusal::UserNotFound)
    }

    fn role(&mut self, name: &str) -> Edited<&mut Role> {
        self.roles_at(name).get_mut(name).ok_or(Refusal::RoleNotFound)
    }
}

/// The name of the role that comes and goes with `user`.
fn own_role(user: &str) -> String {
    format!("paxosd:{user}")
}
