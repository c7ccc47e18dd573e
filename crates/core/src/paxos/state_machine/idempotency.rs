//! The idempotency keys of writes to the list of values.
//!
//! A session recognizes only the retries of its own gateway. A caller that retries, perhaps through
//! another node, creates a new command. With an idempotency key, that write is still applied once.

use std::collections::{BTreeMap, VecDeque};

use crate::types::planted::{Bug, planted};
use crate::types::{IdempotencyKey, Index, LogLimits, ValueDigest};

use super::Outcome;

/// The first write with an idempotency key: the digest of its values, and their first and last
/// index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::paxos) struct IdempotencyKeyUse {
    pub(in crate::paxos) digest: ValueDigest,
    pub(in crate::paxos) first: Index,
    pub(in crate::paxos) last: Index,
}

/// The idempotency keys of the most recent writes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct IdempotencyKeys {
    /// The first write that used each key.
    first_uses: BTreeMap<IdempotencyKey, IdempotencyKeyUse>,
    /// The idempotency keys in the order of their use, each with the number of values that plain
    /// writes (not transactions) had appended by then.
    keys_by_age: VecDeque<(Index, IdempotencyKey)>,
}

impl IdempotencyKeys {
    /// Returns the idempotency keys, oldest first. Each comes with its first write, and with the
    /// number of values that plain writes had appended by then.
    pub(super) fn iter(&self) -> impl Iterator<Item = (IdempotencyKey, &IdempotencyKeyUse, Index)> {
        self.keys_by_age
            .iter()
            .filter_map(|(value_count, key)| Some((*key, self.first_uses.get(key)?, *value_count)))
    }

    /// Returns the outcome for a write whose `key` was used before: a repetition if `digest`
    /// matches, and otherwise a misuse of the key. Returns `None` for a new key.
    pub(super) fn known_outcome(
        &self,
        key: IdempotencyKey,
        digest: ValueDigest,
    ) -> Option<Outcome> {
        let used = self.first_uses.get(&key).filter(|_| !planted(Bug::IgnoreKey))?;
        if used.digest == digest || planted(Bug::KeyForAnyValue) {
            return Some(Outcome::Repeated { first: used.first, last: used.last });
        }
        Some(Outcome::KeyReused)
    }

    /// Records the first use of the idempotency `key`. `value_count` is the number of values that
    /// plain writes have appended so far, including that write.
    pub(super) fn insert(
        &mut self,
        key: IdempotencyKey,
        used: IdempotencyKeyUse,
        value_count: Index,
    ) {
        self.first_uses.insert(key, used);
        self.keys_by_age.push_back((value_count, key));
    }

    /// Forgets each idempotency key after which plain writes have appended at least
    /// `idempotency_window` values. `value_count` is the number of values that they have appended
    /// in total.
    pub(super) fn evict(&mut self, value_count: Index, limits: LogLimits) {
        while let Some(&(at, key)) = self.keys_by_age.front() {
            if value_count.beyond(at) < limits.idempotency_window {
                break;
            }
            self.keys_by_age.pop_front();
            self.first_uses.remove(&key);
        }
    }
}
