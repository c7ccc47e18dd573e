//! A node's cache of logins, which also decides when the use of a login must be written to the log.
//!
//! Using a login can prolong it, but a write for every use would be too expensive. So such a login
//! is valid for two *margins* longer than its idle timeout. A use within one margin of the last
//! prolongation writes nothing. The second margin gives the node time to write many uses in one
//! command.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use super::{Edit, Login, TokenHash};
use crate::types::planted::{Bug, planted};

/// When the cache has more logins than this, the node clears it, and looks logins up again.
const CACHED_LOGINS_MAX: usize = 100_000;

/// The maximum number of logins that one command prolongs. Such a command fits into the smallest
/// allowed message size.
const LOGINS_PROLONGED_PER_COMMAND_MAX: usize = 1024;

/// A login stays valid a little longer than its idle timeout, so that not every use must be written
/// to the log. This is the upper limit for that margin, in milliseconds. A login in use is
/// prolonged at least this often, so a flood of new logins evicts idle logins first.
const LIFETIME_MARGIN_MS_MAX: u64 = 30_000;

/// How long a login lasts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// The lifetime, in milliseconds.
    pub lasts_ms: u64,
    /// Whether the lifetime restarts at each use of the login.
    pub is_prolonged: bool,
}

/// A node's cache of the logins that it has looked up.
#[derive(Debug, Default)]
pub struct KnownLogins {
    /// The lifetime of logins, from the node's configuration.
    pub lifetime: Lifetime,
    /// The cached logins, by the hash of their token.
    logins: BTreeMap<TokenHash, Login>,
    /// The tokens whose logins were used, and wait to be prolonged through the log.
    tokens_to_prolong: BTreeSet<TokenHash>,
}

impl Lifetime {
    /// Returns the expiry of a login that is created or prolonged at `now_ms`, in milliseconds
    /// since 1970.
    #[must_use]
    pub fn end_after(self, now_ms: u64) -> u64 {
        now_ms + self.lasts_ms + 2 * self.lifetime_margin_ms()
    }

    /// How long a node may collect used logins before it prolongs them all through the log, in
    /// milliseconds.
    #[must_use]
    pub fn pause_ms(self) -> u64 {
        self.lifetime_margin_ms() / 2
    }

    /// Returns how long after a prolongation a login can be used without being prolonged again.
    fn lifetime_margin_ms(self) -> u64 {
        if self.is_prolonged { (self.lasts_ms / 10).min(LIFETIME_MARGIN_MS_MAX) } else { 0 }
    }
}

impl KnownLogins {
    /// Caches the logins that a learner has returned. An expiry never moves back, so a lagging
    /// learner cannot shorten a login.
    pub fn remember(&mut self, logins: &[Login]) {
        if self.logins.len() > CACHED_LOGINS_MAX {
            self.logins.clear();
        }
        for login in logins {
            let known = self.logins.entry(login.token).or_insert(*login);
            known.expires_ms = known.expires_ms.max(login.expires_ms);
        }
    }

    /// Records a use of the login `token`, and returns the `generation` that identifies its user.
    /// `None` means that the login is not cached or has expired. The caller must then ask a learner
    /// before it refuses the request, because another node may have prolonged the login.
    pub fn on_use(&mut self, token: &TokenHash, now_ms: u64) -> Option<u64> {
        let login = self.logins.get_mut(token).filter(|login| now_ms < login.expires_ms)?;
        let end = self.lifetime.end_after(now_ms);
        if self.lifetime.is_prolonged && login.expires_ms < end - self.lifetime.lifetime_margin_ms()
        {
            if planted(Bug::ProlongOnlyHere) {
                login.expires_ms = end;
            } else {
                self.tokens_to_prolong.insert(*token);
            }
        }
        Some(login.generation)
    }

    /// Whether any used login waits to be prolonged with [`Self::take_uses`].
    #[must_use]
    pub fn has_uses(&self) -> bool {
        !self.tokens_to_prolong.is_empty()
    }

    /// Returns the next edit that prolongs used logins, together with their tokens. Look the tokens
    /// up again once the edit is applied, because only the log decides when they expire. If the
    /// edit fails, record their use again.
    pub fn take_uses(&mut self, now_ms: u64) -> Option<(Edit, Vec<TokenHash>)> {
        let tokens: Vec<_> = iter::from_fn(|| self.tokens_to_prolong.pop_first())
            .take(LOGINS_PROLONGED_PER_COMMAND_MAX)
            .collect();
        let expires_ms = self.lifetime.end_after(now_ms);
        let edit = Edit::Prolong { tokens: tokens.clone(), now_ms, expires_ms };
        (!tokens.is_empty()).then_some((edit, tokens))
    }
}
