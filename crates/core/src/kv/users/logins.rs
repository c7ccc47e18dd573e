//! The tokens that users have got for their passwords.

use std::collections::BTreeSet;

use imbl::{OrdMap, Vector};

use super::TokenHash;
use crate::types::{Bug, planted};

/// The most logins of one user. A client of etcd logs in once for each connection.
pub(super) const PER_USER_MAX: usize = 4096;

/// From this number of all logins on, a new one replaces the oldest one of its user.
const ALL_MAX: usize = 65_536;

/// A token that a user has got for its password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Login {
    /// The hash of the token.
    pub token: TokenHash,
    /// The [generation](super::User::generation) of the user.
    pub generation: u64,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: u64,
}

impl Login {
    /// A login with these fields.
    #[must_use]
    pub const fn new(token: TokenHash, generation: u64, expires_ms: u64) -> Self {
        Self { token, generation, expires_ms }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Logins {
    by_token: OrdMap<TokenHash, Login>,
    /// The logins of each generation, in the order in which they were added or prolonged.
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

    /// Adds `login`, and drops older ones of its user that have expired or are too many.
    pub(super) fn add(&mut self, login: Login, now_ms: u64) {
        self.insert(login);
        let Some(own) = self.by_generation.get_mut(&login.generation) else { return };
        let mut are_too_many = own.len() > PER_USER_MAX || self.by_token.len() > ALL_MAX;
        while own.len() > 1
            && let Some(oldest) = own.front().filter(|it| are_too_many || it.expires_ms <= now_ms)
        {
            self.by_token.remove(&oldest.token);
            own.pop_front();
            are_too_many = false;
        }
    }

    /// Lets those of `tokens` that are valid at `now_ms` last until `expires_ms`.
    pub(super) fn prolong(&mut self, tokens: &[TokenHash], now_ms: u64, expires_ms: u64) {
        let from = if planted(Bug::ReviveLogin) { 0 } else { now_ms.saturating_add(1) };
        let found = tokens.iter().filter_map(|token| self.get(token));
        let old: Vec<Login> =
            found.filter(|it| (from..expires_ms).contains(&it.expires_ms)).collect();
        for login in &old {
            self.by_token.remove(&login.token);
        }
        for generation in old.iter().map(|it| it.generation).collect::<BTreeSet<_>>() {
            let own = self.by_generation.entry(generation).or_default();
            *own = own.iter().filter(|it| self.by_token.contains_key(&it.token)).copied().collect();
        }
        for login in old {
            self.insert(Login { expires_ms, ..login });
        }
    }

    /// Returns whether its token is new. Otherwise nothing changes.
    pub(super) fn insert(&mut self, login: Login) -> bool {
        let is_new = !self.by_token.contains_key(&login.token);
        if is_new {
            self.by_token.insert(login.token, login);
            self.by_generation.entry(login.generation).or_default().push_back(login);
        }
        is_new
    }

    /// Drops all logins of a generation.
    pub(super) fn end(&mut self, generation: u64) {
        for login in self.by_generation.remove(&generation).unwrap_or_default() {
            self.by_token.remove(&login.token);
        }
    }
}
