//! A node's copy of the table of users, in the form that the guard needs.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use paxosd_core::kv::users::{Credential, Fetched, KnownLogins, Replica, Table, User};
use paxosd_core::types::locks::Mutex;
use tokio::sync::Notify;

use super::tokens::{Account, UserRights};
use super::{Hash, Right};

/// Begins the token of a login. Only such tokens are looked up at a learner.
pub const LOGIN_PREFIX: &str = "paxosd-login.";

/// The users that a node knows. It starts without a table, and admits none then.
#[derive(Debug, Clone, Default)]
pub struct Users {
    replica: Replica,
    index: Arc<Index>,
    /// The logins that the node has looked up. Later tables share them.
    logins: Arc<Mutex<KnownLogins>>,
    /// Wakes the task that prolongs logins.
    #[doc(hidden)]
    pub used: Arc<Notify>,
}

/// Finds users, each by its generation.
#[derive(Debug, Default)]
struct Index {
    /// An account is made at its first use, because many users may share a large role.
    accounts: BTreeMap<u64, (String, OnceLock<Account>)>,
    by_token: BTreeMap<Hash, u64>,
    by_common_name: BTreeMap<String, u64>,
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        self.replica == other.replica
    }
}

impl Eq for Users {}

impl Users {
    #[doc(hidden)]
    #[must_use]
    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Keeps the logins in a learner's answer. Returns the next users if it has a newer table.
    #[doc(hidden)]
    #[must_use]
    pub fn take(&self, fetched: &Fetched, is_linearizable: bool) -> Option<Self> {
        self.logins().remember(&fetched.logins);
        let replica = self.replica.after(fetched, is_linearizable)?;
        let mut index = Index::default();
        for (name, User { credential, generation, .. }) in &replica.table()?.users {
            index.accounts.insert(*generation, (name.clone(), OnceLock::new()));
            index.by_token.extend(credential.tokens().into_iter().map(|it| (it, *generation)));
            let common_name = credential.common_name(name);
            index.by_common_name.extend(common_name.map(|it| (it.to_owned(), *generation)));
        }
        // After a restore, the generation of an old login can be that of another user.
        let version = |it: &Replica| it.table().map(|table| table.version);
        let is_restored = version(&replica) <= version(&self.replica);
        let logins = if is_restored { Arc::default() } else { self.logins.clone() };
        let next = Self { replica, index: Arc::new(index), logins, used: self.used.clone() };
        let lifetime = self.logins().lifetime;
        next.logins().lifetime = lifetime;
        next.logins().remember(&fetched.logins);
        Some(next)
    }

    #[doc(hidden)]
    pub fn logins(&self) -> MutexGuard<'_, KnownLogins> {
        self.logins.lock()
    }

    /// The generation of the user that has got `token` for its password, unless it has expired.
    #[doc(hidden)]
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

    pub(super) fn of_token(&self, token: &Hash) -> Option<&Account> {
        self.of_generation(*self.index.by_token.get(token)?)
    }

    pub(super) fn of_certificate(&self, common_name: &str) -> Option<&Account> {
        self.of_generation(*self.index.by_common_name.get(common_name)?)
    }

    pub(super) fn of_generation(&self, generation: u64) -> Option<&Account> {
        let (name, account) = self.index.accounts.get(&generation)?;
        account.get().or_else(|| {
            let table = self.replica.table()?;
            let user = table.users.get(name)?;
            Some(account.get_or_init(|| account_of(table, name, user)))
        })
    }
}

/// The rights of `user`, if it `reaches` keys for reading and for writing.
pub fn rights_of(table: &Table, user: &User, reaches: [bool; 2]) -> Vec<Right> {
    let ([reads, writes], powers) = (reaches, table.powers_of(user));
    let rights = [
        (Right::Read, reads),
        (Right::Write, writes),
        (Right::Administer, powers.administer),
        (Right::Backup, powers.backup),
        (Right::Monitor, powers.monitor),
    ];
    rights.into_iter().filter_map(|(right, has)| has.then_some(right)).collect()
}

fn account_of(table: &Table, name: &str, user: &User) -> Account {
    let scope = table.scope_of(user);
    // etcd checks only keys. So its users need no role to grant a lease or to list the members.
    let is_of_etcd = matches!(user.credential, Credential::Password(_) | Credential::NoPassword);
    let may = rights_of(table, user, if is_of_etcd { [true; 2] } else { scope.reaches_any() });
    let on_all_keys = rights_of(table, user, scope.reaches_all());
    let user = Some(UserRights { pass: user.pass(), on_all_keys });
    Account { name: name.into(), may, scope, user }
}
