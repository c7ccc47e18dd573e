//! Reads and writes the users and roles in a snapshot of etcd.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use bytes::{Buf as _, Bytes};
use paxosd_core::kv::users::{Credential, Role, Table, User};
use prost::Message;

use super::SavedError;
use crate::auth::{Permission, StoredRole, StoredUser, UserOptions};
use crate::bolt::{Pair, Reader};

/// The bucket with etcd's authentication settings.
pub(crate) const AUTH_BUCKET: &str = "auth";
pub(crate) const USERS_BUCKET: &str = "authUsers";
pub(crate) const ROLES_BUCKET: &str = "authRoles";

/// The keys in the bucket `AUTH_BUCKET`.
const AUTH_ENABLED_KEY: &str = "authEnabled";
const AUTH_REVISION_KEY: &str = "authRevision";

/// The users and roles in the form in which etcd stores them.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StoredUsers {
    pub(crate) is_enabled: bool,
    /// etcd's count of the changes of users and roles, which it calls the auth revision.
    pub(crate) revision: u64,
    pub(crate) users: BTreeMap<String, StoredUser>,
    pub(crate) roles: BTreeMap<String, StoredRole>,
}

impl StoredUsers {
    pub(crate) fn read(database: &mut Reader<impl Read + Seek>) -> Result<Self, SavedError> {
        let mut all = Self::default();
        for pair in database.bucket(AUTH_BUCKET)? {
            let (name, mut value) = pair?;
            all.is_enabled |= name == AUTH_ENABLED_KEY && *value == [1];
            if name == AUTH_REVISION_KEY {
                all.revision = value.try_get_u64().unwrap_or(0);
            }
        }
        for pair in database.bucket(USERS_BUCKET)? {
            let user = StoredUser::decode(pair?.1)?;
            all.users.insert(user.name.clone(), user);
        }
        for pair in database.bucket(ROLES_BUCKET)? {
            let role = StoredRole::decode(pair?.1)?;
            all.roles.insert(role.name.clone(), role);
        }
        Ok(all)
    }

    /// Converts to the user table of the key-value store.
    pub(crate) fn into_table(self) -> Table {
        let mut table = Table::default();
        table.is_enabled = self.is_enabled;
        for (name, stored) in self.users {
            let mut user = User::new(credential_of(&stored));
            user.roles.extend(stored.roles);
            table.users.insert(name, user);
        }
        for (name, stored) in self.roles {
            let mut role = Role::default();
            role.powers.administer = stored.administer;
            role.powers.backup = stored.backup;
            role.powers.monitor = stored.monitor;
            for permission in stored.keyPermission.into_iter().filter_map(Permission::for_table) {
                role.widen(permission);
            }
            table.roles.insert(name, role);
        }
        table
    }
}

/// Returns the buckets that represent `table`, each with its pairs sorted by key.
pub(super) fn encode_user_buckets(table: &Table) -> [(&'static str, Vec<Pair>); 3] {
    let settings = [
        (AUTH_ENABLED_KEY.into(), vec![u8::from(table.is_enabled)].into()),
        (AUTH_REVISION_KEY.into(), (table.version + 1).to_be_bytes().to_vec().into()),
    ];
    [
        (AUTH_BUCKET, if table.is_used() { settings.into() } else { Vec::new() }),
        (
            USERS_BUCKET,
            table
                .users
                .iter()
                .map(|(name, user)| encode_named_pair(name, &stored_user(name, user)))
                .collect(),
        ),
        (
            ROLES_BUCKET,
            table
                .roles
                .iter()
                .map(|(name, role)| encode_named_pair(name, &stored_role(name, role)))
                .collect(),
        ),
    ]
}

/// Returns the way in which a user from a snapshot authenticates.
fn credential_of(stored: &StoredUser) -> Credential {
    if let Ok(hash) = (*stored.token).try_into() {
        Credential::Token(hash)
    } else if let (&[old, new], []) = stored.token.as_chunks() {
        Credential::Tokens(old, new)
    } else if !stored.common_name.is_empty() {
        Credential::Certificate(stored.common_name.clone())
    } else if stored.options.as_ref().is_some_and(|options| options.no_password) {
        Credential::NoPassword
    } else {
        Credential::Password(stored.password.clone())
    }
}

fn stored_user(name: &str, user: &User) -> StoredUser {
    let no_password = !matches!(user.credential, Credential::Password(_));
    let mut stored = StoredUser {
        name: name.to_owned(),
        roles: user.roles.iter().cloned().collect(),
        options: Some(UserOptions { no_password }),
        ..StoredUser::default()
    };
    match user.credential.clone() {
        Credential::Password(hash) => stored.password = hash,
        Credential::Token(hash) => stored.token = Bytes::copy_from_slice(&hash),
        Credential::Tokens(old, new) => stored.token = [old, new].concat().into(),
        Credential::Certificate(common_name) => stored.common_name = common_name,
        Credential::NoPassword => {}
    }
    stored
}

fn stored_role(name: &str, role: &Role) -> StoredRole {
    StoredRole {
        name: name.to_owned(),
        keyPermission: role.permissions.iter().map(Permission::from).collect(),
        administer: role.powers.administer,
        backup: role.powers.backup,
        monitor: role.powers.monitor,
    }
}

fn encode_named_pair(name: &str, message: &impl Message) -> Pair {
    (name.to_owned().into(), message.encode_to_vec().into())
}
