//! Compares two tables of users, so that a restore can tell which is the newer one.

use std::collections::BTreeSet;

use super::{Table, User};
use crate::types::FormatVersion;
use crate::types::xxh3::xxh3_64;

impl Table {
    /// Whether edits of `earlier` can have led to this table, so that this table has all its
    /// revocations. `false` if `earlier` is really later, or belongs to another line of edits.
    pub(crate) fn may_follow(&self, earlier: &Self) -> bool {
        // An import begins at version 1 and numbers the users anew, so only the contents may show
        // that this table has come from it.
        let is_left = |name: &str| self.users.contains_key(name) || self.roles.contains_key(name);
        if earlier.version == 1 && !self.differing_names(earlier).into_iter().any(is_left) {
            return true;
        }
        // A user gets a new number whenever it loses something. So a user whose number `earlier`
        // has already assigned must be in `earlier` too, with that number.
        let is_consistent = |(name, user): (&String, &User)| {
            let before = earlier.users.get(name);
            let has_same = |number: fn(&User) -> u64| {
                number(user) > earlier.last_number || before.map(number) == Some(number(user))
            };
            let keeps_password = user.generation > earlier.last_number
                || !user.credential.tokens().is_empty()
                || before.is_some_and(|before| before.credential == user.credential);
            has_same(|user| user.generation) && has_same(|user| user.pass) && keeps_password
        };
        let is_later = self.version > earlier.version || self.has_same_contents(earlier);
        is_later && self.last_number >= earlier.last_number && self.users.iter().all(is_consistent)
    }

    /// Whether both tables admit the same callers with the same permissions.
    pub(crate) fn has_same_contents(&self, other: &Self) -> bool {
        self.is_enabled == other.is_enabled && self.differing_names(other).is_empty()
    }

    /// Returns a hash that is the same for all tables that have the same contents.
    pub(crate) fn digest_of_contents(&self) -> u64 {
        let mut contents = Self { version: 0, last_number: 0, ..self.clone() };
        for user in contents.users.values_mut() {
            user.generation = 0;
            user.pass = 0;
        }
        xxh3_64(&contents.to_bytes())
    }

    /// Returns the names of the users and roles that differ between the two tables.
    #[must_use]
    pub fn differing_names<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        let user = |table: &'a Self, name: &str| {
            table.users.get(name).map(|user| (&user.credential, &user.roles))
        };
        let users = self.users.keys().chain(other.users.keys());
        let users = users.filter(|name| user(self, name) != user(other, name));
        let roles = self.roles.keys().chain(other.roles.keys());
        let roles = roles.filter(|name| self.roles.get(*name) != other.roles.get(*name));
        users.chain(roles).map(String::as_str).collect()
    }

    /// Returns the lowest format version that can store this table.
    pub(crate) fn format(&self) -> FormatVersion {
        if self.users.values().any(|user| user.credential.tokens().len() > 1) {
            FormatVersion::ROTATIONS
        } else if self.is_used() {
            FormatVersion::USERS
        } else {
            FormatVersion::FIRST
        }
    }
}
