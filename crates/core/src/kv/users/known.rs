//! The logins that a node has looked up, and when their use must go into the log.
//!
//! A login that can be prolonged gets two *margins* more than its idle time. A use within the first
//! margin writes nothing. The second one gives the node time to write many uses together.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use super::{Edit, Login, TokenHash};
use crate::types::{Bug, planted};

/// With more logins, a node forgets all, and looks them up again.
const LOGINS_MAX: usize = 100_000;

/// The most logins that one command prolongs. It fits into the smallest message.
const PROLONGED_MAX: usize = 1024;

/// A login in use is prolonged at least this often, so a flood of new ones drops idle ones first.
const MARGIN_MS_MAX: u64 = 30_000;

/// How long a login lasts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// In milliseconds.
    pub lasts_ms: u64,
    /// Whether that time begins again at each use.
    pub is_prolonged: bool,
}

/// A node's copy of some logins.
#[derive(Debug, Default)]
pub struct KnownLogins {
    /// The node's setting.
    pub lifetime: Lifetime,
    logins: BTreeMap<TokenHash, Login>,
    /// Those that must be prolonged.
    used: BTreeSet<TokenHash>,
}

impl Lifetime {
    /// When a login expires that begins or is prolonged at `now_ms`.
    #[must_use]
    pub fn end_after(self, now_ms: u64) -> u64 {
        now_ms + self.lasts_ms + 2 * self.margin_ms()
    }

    /// How long a node may collect uses before it writes them.
    #[must_use]
    pub fn pause_ms(self) -> u64 {
        self.margin_ms() / 2
    }

    fn margin_ms(self) -> u64 {
        if self.is_prolonged { (self.lasts_ms / 10).min(MARGIN_MS_MAX) } else { 0 }
    }
}

impl KnownLogins {
    /// Keeps what a learner has said. One that lags shortens no login.
    pub fn remember(&mut self, logins: &[Login]) {
        if self.logins.len() > LOGINS_MAX {
            self.logins.clear();
        }
        for login in logins {
            let known = self.logins.entry(login.token).or_insert(*login);
            known.expires_ms = known.expires_ms.max(login.expires_ms);
        }
    }

    /// The generation of the user that has got `token`. Without one, ask a learner before a
    /// refusal: another node may have prolonged the login.
    pub fn on_use(&mut self, token: &TokenHash, now_ms: u64) -> Option<u64> {
        let login = self.logins.get_mut(token).filter(|it| now_ms < it.expires_ms)?;
        let end = self.lifetime.end_after(now_ms);
        if self.lifetime.is_prolonged && login.expires_ms < end - self.lifetime.margin_ms() {
            if planted(Bug::ProlongOnlyHere) {
                login.expires_ms = end;
            } else {
                self.used.insert(*token);
            }
        }
        Some(login.generation)
    }

    /// Whether [`Self::take_uses`] has something to return.
    #[must_use]
    pub fn has_uses(&self) -> bool {
        !self.used.is_empty()
    }

    /// The next edit that prolongs logins, and their tokens. Look these up once it is applied: only
    /// the log decides how long they last. If it fails, use them again.
    pub fn take_uses(&mut self, now_ms: u64) -> Option<(Edit, Vec<TokenHash>)> {
        let tokens: Vec<_> = iter::from_fn(|| self.used.pop_first()).take(PROLONGED_MAX).collect();
        let expires_ms = self.lifetime.end_after(now_ms);
        let edit = Edit::Prolong { tokens: tokens.clone(), now_ms, expires_ms };
        (!tokens.is_empty()).then_some((edit, tokens))
    }
}
