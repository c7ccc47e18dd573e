//! Logins: the tokens that users receive in exchange for their passwords.

use std::collections::BTreeSet;

use imbl::{OrdMap, Vector};

use super::TokenHash;
use crate::types::planted::{Bug, planted};

/// The maximum number of logins of one user. An etcd client logs in once for each connection.
pub(super) const LOGINS_PER_USER_MAX: usize = 4096;

/// Above this total number of logins, a new login replaces the oldest login of the same user.
const TOTAL_LOGINS_MAX: usize = 65_536;

/// A token that a user has received in exchange for its password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Login {
    /// The hash of the token.
    pub token: TokenHash,
    /// The [generation](super::User::generation) of the user: a number that identifies the user
    /// with the password that it logged in with.
    pub generation: u64,
    /// When the login expires, in milliseconds since 1970.
    pub expires_ms: u64,
}

impl Login {
    /// A login with these fields.
    #[must_use]
    pub const fn new(token: TokenHash, generation: u64, expires_ms: u64) -> Self {
        Self { token, generation, expires_ms }
    }
}

/// All logins, indexed by token and by user. Both maps hold the same logins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Logins {
    by_token: OrdMap<TokenHash, Login>,
    /// The logins of each user, in the order in which they were added or prolonged. The key is
    /// `User::generation`, which identifies a user together with its current password.
    by_generation: OrdMap<u64, Vector<Login>>,
}

impl Logins {
    pub(super) fn is_empty(&self) -> bool {
        self.by_token.is_empty()
    }

    pub(super) fn get(&self, token: &TokenHash) -> Option<Login> {
        self.by_token.get(token).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Login> {
        self.by_generation.values().flatten().copied()
    }

    /// Adds `login`, and drops the same user's oldest logins as far as they have expired. If there
    /// are too many logins, that user's oldest one is dropped even if it is still valid. The new
    /// login always stays.
    pub(super) fn add(&mut self, login: Login, now_ms: u64) {
        self.insert(login);
        let Some(user_logins) = self.by_generation.get_mut(&login.generation) else { return };
        let mut are_too_many =
            user_logins.len() > LOGINS_PER_USER_MAX || self.by_token.len() > TOTAL_LOGINS_MAX;
        while user_logins.len() > 1
            && let Some(oldest) =
                user_logins.front().filter(|login| are_too_many || login.expires_ms <= now_ms)
        {
            self.by_token.remove(&oldest.token);
            user_logins.pop_front();
            are_too_many = false;
        }
    }

    /// Extends the logins of `tokens` until `expires_ms`. Skips logins that have expired by
    /// `now_ms`, or that already last longer.
    pub(super) fn prolong(&mut self, tokens: &[TokenHash], now_ms: u64, expires_ms: u64) {
        let expiry_min_ms = if planted(Bug::ReviveLogin) { 0 } else { now_ms.saturating_add(1) };
        let found = tokens.iter().filter_map(|token| self.get(token));
        let old: Vec<Login> =
            found.filter(|login| (expiry_min_ms..expires_ms).contains(&login.expires_ms)).collect();
        // Remove the logins and insert them again, so that they become their user's newest.
        for login in &old {
            self.by_token.remove(&login.token);
        }
        for generation in old.iter().map(|login| login.generation).collect::<BTreeSet<_>>() {
            let user_logins = self.by_generation.entry(generation).or_default();
            *user_logins = user_logins
                .iter()
                .filter(|login| self.by_token.contains_key(&login.token))
                .copied()
                .collect();
        }
        for login in old {
            self.insert(Login { expires_ms, ..login });
        }
    }

    /// Inserts `login`, unless its token exists already. Returns whether the login was inserted.
    pub(super) fn insert(&mut self, login: Login) -> bool {
        let is_new = !self.by_token.contains_key(&login.token);
        if is_new {
            self.by_token.insert(login.token, login);
            self.by_generation.entry(login.generation).or_default().push_back(login);
        }
        is_new
    }

    /// Drops all logins of the user that had this `generation` number.
    pub(super) fn remove_generation(&mut self, generation: u64) {
        for login in self.by_generation.remove(&generation).unwrap_or_default() {
            self.by_token.remove(&login.token);
        }
    }
}
