//! The table of users and roles, and the permissions that it gives to each user.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;

use crate::kv::{KeyRange, Scope};
use crate::types::Pass;

/// The name of the role that allows everything. It is also the name of the user that must have this
/// role while authentication is enabled.
pub const ROOT: &str = "root";

/// The SHA-256 of a token.
pub type TokenHash = [u8; 32];

/// All users and roles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Table {
    /// How many times the table has changed.
    pub version: u64,
    /// Whether callers must authenticate, even if there is no token file.
    pub is_enabled: bool,
    /// The users, by name.
    pub users: BTreeMap<String, User>,
    /// The roles, by name.
    pub roles: BTreeMap<String, Role>,
    /// The last number that was assigned to a user's `generation` or `pass` field. No number is
    /// used twice.
    pub(crate) last_number: u64,
}

/// A user in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// How the user authenticates.
    pub credential: Credential,
    /// The names of the user's roles.
    pub roles: BTreeSet<String>,
    /// A unique number for this user with its current password. Each login stores the number, so a
    /// new password invalidates the user's logins.
    pub generation: u64,
    /// A unique number that the user's requests carry, as proof of the permissions that a node has
    /// checked. It is replaced whenever a password or token of the user becomes invalid, or the
    /// user may have lost a permission. Learners then refuse requests with the old number.
    pub(crate) pass: u64,
}

/// How a user authenticates. As in etcd, a `Password` or `NoPassword` user may also present a
/// certificate whose common name is the user's name.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// The bcrypt hash of the user's password.
    Password(Bytes),
    /// The user cannot log in with a password.
    NoPassword,
    /// The hash of the user's token.
    Token(TokenHash),
    /// The common name of the user's certificate.
    Certificate(String),
    /// The hashes of the user's old and new token, during a rotation.
    Tokens(TokenHash, TokenHash),
}

/// What the users with a role may do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Role {
    /// The permissions on keys, sorted by their first key. No two have the same range.
    pub permissions: Vec<Permission>,
    /// The permissions that are not about keys.
    pub powers: Powers,
}

/// The permissions on a range of keys. Neither reading nor writing implies the other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    /// The keys.
    pub keys: KeyRange,
    /// Whether the keys may be read.
    pub may_read: bool,
    /// Whether the keys may be written.
    pub may_write: bool,
}

/// The permissions that are not about keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Powers {
    /// May change members and users.
    pub administer: bool,
    /// May take backups.
    pub backup: bool,
    /// May read metrics.
    pub monitor: bool,
}

impl Table {
    /// Whether the user table has ever changed. If so, the cluster has at least format version 8,
    /// and the log may contain hashes of passwords and tokens.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.version > 0
    }

    /// Returns the keys that `user` may read and write.
    #[must_use]
    pub fn scope_of(&self, user: &User) -> Scope {
        if user.is_root() {
            return Scope::ALL;
        }
        let ranges = |is_wanted: fn(&&Permission) -> bool| {
            let permissions = self.roles_of(user).flat_map(|role| &role.permissions);
            permissions.filter(is_wanted).map(|permission| permission.keys.clone()).collect()
        };
        Scope::from_ranges(ranges(|it| it.may_read), ranges(|it| it.may_write))
    }

    /// Returns the permissions of `user` that are not about keys.
    #[must_use]
    pub fn powers_of(&self, user: &User) -> Powers {
        let any = |has: fn(Powers) -> bool| self.roles_of(user).any(|role| has(role.powers));
        Powers {
            administer: user.is_root() || any(|it| it.administer),
            backup: any(|it| it.backup),
            monitor: any(|it| it.monitor),
        }
    }

    fn roles_of(&self, user: &User) -> impl Iterator<Item = &Role> {
        user.roles.iter().filter_map(|name| self.roles.get(name))
    }
}

impl User {
    /// Returns a user without roles. Its `generation` and `pass` numbers are assigned when it is
    /// added to the user table.
    #[must_use]
    pub const fn new(credential: Credential) -> Self {
        Self { credential, roles: BTreeSet::new(), generation: 0, pass: 0 }
    }

    /// Returns the proof of permissions that this user's requests carry. Learners refuse it once
    /// the user may have lost a permission.
    #[must_use]
    pub const fn pass(&self) -> Pass {
        Pass::User(self.pass)
    }

    pub(super) fn is_root(&self) -> bool {
        self.roles.contains(ROOT)
    }
}

impl Credential {
    /// Returns the common name that a certificate must have to authenticate the user `name`, or
    /// `None` for a user with a token.
    #[must_use]
    pub fn common_name<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        match self {
            Self::Password(_) | Self::NoPassword => Some(name),
            Self::Certificate(common_name) => Some(common_name),
            Self::Token(_) | Self::Tokens(..) => None,
        }
    }

    /// Returns the hashes of the user's tokens, the old token first.
    #[must_use]
    pub fn tokens(&self) -> Vec<TokenHash> {
        match *self {
            Self::Token(hash) => vec![hash],
            Self::Tokens(old, new) => vec![old, new],
            Self::Password(_) | Self::NoPassword | Self::Certificate(_) => Vec::new(),
        }
    }

    /// The name of this kind of credential, for display.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Password(_) => "password",
            Self::Token(_) => "token",
            Self::Tokens(..) => "two tokens",
            Self::NoPassword | Self::Certificate(_) => "certificate",
        }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}

impl Role {
    /// Adds `permission` to what the role allows on the same range.
    pub fn widen(&mut self, permission: Permission) {
        if let Some(old) =
            self.permissions.iter_mut().find(|existing| existing.keys == permission.keys)
        {
            old.may_read |= permission.may_read;
            old.may_write |= permission.may_write;
        } else {
            let is_earlier =
                |existing: &Permission| existing.keys.first() <= permission.keys.first();
            self.permissions.insert(self.permissions.partition_point(is_earlier), permission);
        }
    }
}

impl Permission {
    /// Returns the given permissions on `keys`.
    #[must_use]
    pub const fn new(keys: KeyRange, may_read: bool, may_write: bool) -> Self {
        Self { keys, may_read, may_write }
    }
}
