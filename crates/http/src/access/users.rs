//! A node's copy of the user table, indexed by token and by certificate name to authenticate
//! requests.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::{Mutex, MutexGuard};
use paxosd_core::kv::users::{Credential, Fetched, KnownLogins, Replica, Table, User};
use tokio::sync::Notify;

use super::tokens::{Account, UserPermissions};
use super::{Hash, Permission};

/// The prefix of login tokens. An unknown token is looked up at a learner only if it has this
/// prefix.
pub const LOGIN_PREFIX: &str = "paxosd-login.";

/// A node's copy of the user table, and its cache of logins. The default value has no table yet,
/// and admits no user.
#[derive(Debug, Clone, Default)]
pub struct Users {
    /// This node's copy of the user table.
    replica: Replica,
    /// Finds the users of `replica` by token, certificate name or id.
    index: Arc<UserIndex>,
    /// The login tokens that this node has looked up at a learner. The cache is kept when the user
    /// table is updated.
    logins: Arc<Mutex<KnownLogins>>,
    /// Notified when a login has been used, to wake the task that extends the lifetime of logins.
    pub used: Arc<Notify>,
}

/// Finds a user's id by token or by common name, and the account by that id. The id is the user's
/// generation: a unique number that changes with the user's password.
#[derive(Debug, Default)]
struct UserIndex {
    /// Each user's name and account. The account is built on first use, because many users may
    /// share a large role.
    accounts_by_user_id: BTreeMap<u64, (String, OnceLock<Account>)>,
    user_id_by_token: BTreeMap<Hash, u64>,
    user_id_by_common_name: BTreeMap<String, u64>,
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        self.replica == other.replica
    }
}

impl Eq for Users {}

impl Users {
    /// Returns this node's copy of the users.
    #[must_use]
    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Caches the login tokens in a learner's reply. If the reply also has a new user table,
    /// returns a new `Users` with that table.
    #[must_use]
    pub fn take(&self, fetched: &Fetched, is_linearizable: bool) -> Option<Self> {
        self.logins().remember(&fetched.logins);
        let replica = self.replica.after(fetched, is_linearizable)?;
        let mut index = UserIndex::default();
        for (name, User { credential, generation, .. }) in &replica.table()?.users {
            index.accounts_by_user_id.insert(*generation, (name.clone(), OnceLock::new()));
            index
                .user_id_by_token
                .extend(credential.tokens().into_iter().map(|hash| (hash, *generation)));
            let common_name = credential.common_name(name);
            index
                .user_id_by_common_name
                .extend(common_name.map(|name| (name.to_owned(), *generation)));
        }
        // A new table has a higher version, except after a restore from a backup. After a restore,
        // the user id (generation) of a cached login may belong to another user, so the cached
        // logins must be dropped.
        let version = |replica: &Replica| replica.table().map(|table| table.version);
        let is_restored = version(&replica) <= version(&self.replica);
        let logins = if is_restored { Arc::default() } else { self.logins.clone() };
        let next = Self { replica, index: Arc::new(index), logins, used: self.used.clone() };
        let lifetime = self.logins().lifetime;
        next.logins().lifetime = lifetime;
        next.logins().remember(&fetched.logins);
        Some(next)
    }

    /// Locks the logins that this node knows.
    pub fn logins(&self) -> MutexGuard<'_, KnownLogins> {
        self.logins.lock()
    }

    /// Records a use of the login with this token hash, and returns the unique id (generation) of
    /// its user. Returns `None` if the login is not cached or has expired.
    #[expect(clippy::must_use_candidate, reason = "a use also prolongs the login")]
    pub fn use_login(&self, token: &Hash) -> Option<u64> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut logins = self.logins();
        let had_uses = logins.has_uses();
        let generation = logins.on_use(token, now.as_millis().try_into().ok()?);
        if !had_uses && logins.has_uses() {
            self.used.notify_one();
        }
        generation
    }

    pub(super) fn find_by_token(&self, token: &Hash) -> Option<&Account> {
        self.find_by_generation(*self.index.user_id_by_token.get(token)?)
    }

    pub(super) fn find_by_common_name(&self, common_name: &str) -> Option<&Account> {
        self.find_by_generation(*self.index.user_id_by_common_name.get(common_name)?)
    }

    /// Finds the account of the user whose unique id is `generation`.
    pub(super) fn find_by_generation(&self, generation: u64) -> Option<&Account> {
        let (name, account) = self.index.accounts_by_user_id.get(&generation)?;
        account.get().or_else(|| {
            let table = self.replica.table()?;
            let user = table.users.get(name)?;
            Some(account.get_or_init(|| build_account(table, name, user)))
        })
    }
}

/// Returns the permissions of `user`. `key_access` is `[may_read, may_write]`, and decides the
/// permissions on keys. The other permissions come from the user's roles.
pub fn permissions_of(table: &Table, user: &User, key_access: [bool; 2]) -> Vec<Permission> {
    let [reads, writes] = key_access;
    let powers = table.powers_of(user);
    let permissions = [
        (Permission::Read, reads),
        (Permission::Write, writes),
        (Permission::Administer, powers.administer),
        (Permission::Backup, powers.backup),
        (Permission::Monitor, powers.monitor),
    ];
    permissions.into_iter().filter_map(|(permission, has)| has.then_some(permission)).collect()
}

fn build_account(table: &Table, name: &str, user: &User) -> Account {
    let scope = table.scope_of(user);
    // etcd checks permissions only on keys. So a user that was created through etcd's API needs no
    // role to grant a lease or to list the members.
    let is_etcd_user = matches!(user.credential, Credential::Password(_) | Credential::NoPassword);
    let may =
        permissions_of(table, user, if is_etcd_user { [true; 2] } else { scope.reaches_any() });
    let on_all_keys = permissions_of(table, user, scope.reaches_all());
    let user = Some(UserPermissions { pass: user.pass(), permissions_on_all_keys: on_all_keys });
    Account { name: name.into(), permissions: may, scope, user }
}
