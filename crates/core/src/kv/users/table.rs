//! The table of users and roles, and what follows from it for one user.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;

use crate::kv::{KeyRange, Scope};
use crate::types::Pass;

/// The role that allows everything, and the user that must have it while the table is enabled.
pub const ROOT: &str = "root";

/// The SHA-256 of a token.
pub type TokenHash = [u8; 32];

/// All users and roles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Table {
    /// How often it has changed.
    pub version: u64,
    /// Whether callers must say who they are, even without a token file.
    pub is_enabled: bool,
    /// The users, by name.
    pub users: BTreeMap<String, User>,
    /// The roles, by name.
    pub roles: BTreeMap<String, Role>,
    /// The last number that a generation or a pass has got. None is used twice.
    pub(crate) last_number: u64,
}

/// A caller that the table knows.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// How it proves who it is.
    pub credential: Credential,
    /// The names of its roles.
    pub roles: BTreeSet<String>,
    /// Stands for this user with this password. Logins name it.
    pub generation: u64,
    /// Stands for this user until it loses its password or a right.
    pub(crate) pass: u64,
}

/// How a user proves who it is. As in etcd, the first two kinds may also show a certificate with
/// the user's name.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Credential {
    /// The bcrypt hash of its password.
    Password(Bytes),
    /// It cannot log in.
    NoPassword,
    /// The hash of its token.
    Token(TokenHash),
    /// The common name of its certificate.
    Certificate(String),
    /// The hashes of its old and its new token, during a rotation.
    Tokens(TokenHash, TokenHash),
}

/// What the users with a role may do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Role {
    /// In the order of their first keys. No two have the same range.
    pub permissions: Vec<Permission>,
    /// What it allows besides.
    pub powers: Powers,
}

/// Rights on a range of keys. Neither right implies the other.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Permission {
    /// The keys.
    pub keys: KeyRange,
    /// Whether they may be read.
    pub may_read: bool,
    /// Whether they may be written.
    pub may_write: bool,
}

/// The rights that are not about keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Powers {
    /// To change members and users.
    pub administer: bool,
    /// To take backups.
    pub backup: bool,
    /// To read metrics.
    pub monitor: bool,
}

impl Table {
    /// Whether it has ever changed. Then format version 8 is in force, and the log may have hashes.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.version > 0
    }

    /// The keys that `user` reaches.
    #[must_use]
    pub fn scope_of(&self, user: &User) -> Scope {
        if user.is_root() {
            return Scope::ALL;
        }
        let ranges = |is_wanted: fn(&&Permission) -> bool| {
            let permissions = self.roles_of(user).flat_map(|role| &role.permissions);
            permissions.filter(is_wanted).map(|it| it.keys.clone()).collect()
        };
        Scope::of_ranges(ranges(|it| it.may_read), ranges(|it| it.may_write))
    }

    /// What `user` may do besides.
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
    /// A user without roles. A table gives it its numbers.
    #[must_use]
    pub const fn new(credential: Credential) -> Self {
        Self { credential, roles: BTreeSet::new(), generation: 0, pass: 0 }
    }

    /// What its requests carry.
    #[must_use]
    pub const fn pass(&self) -> Pass {
        Pass::User(self.pass)
    }

    pub(super) fn is_root(&self) -> bool {
        self.roles.contains(ROOT)
    }
}

impl Credential {
    /// The common name of the certificates that stand for the user `name`.
    #[must_use]
    pub fn common_name<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        match self {
            Self::Password(_) | Self::NoPassword => Some(name),
            Self::Certificate(common_name) => Some(common_name),
            Self::Token(_) | Self::Tokens(..) => None,
        }
    }

    /// The hashes of its tokens, the old one first.
    #[doc(hidden)]
    #[must_use]
    pub fn tokens(&self) -> Vec<TokenHash> {
        match *self {
            Self::Token(hash) => vec![hash],
            Self::Tokens(old, new) => vec![old, new],
            Self::Password(_) | Self::NoPassword | Self::Certificate(_) => Vec::new(),
        }
    }

    /// The word for its kind.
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
        if let Some(old) = self.permissions.iter_mut().find(|it| it.keys == permission.keys) {
            old.may_read |= permission.may_read;
            old.may_write |= permission.may_write;
        } else {
            let is_earlier = |it: &Permission| it.keys.first() <= permission.keys.first();
            self.permissions.insert(self.permissions.partition_point(is_earlier), permission);
        }
    }
}

impl Permission {
    /// These rights on `keys`.
    #[must_use]
    pub const fn new(keys: KeyRange, may_read: bool, may_write: bool) -> Self {
        Self { keys, may_read, may_write }
    }
}
