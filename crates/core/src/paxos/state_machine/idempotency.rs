//! The idempotency keys that were used: a write with the same key happens once.

use std::collections::{BTreeMap, VecDeque};

use crate::types::{Bug, IdempotencyKey, Index, LogLimits, ValueDigest, planted};

use super::Outcome;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::paxos) struct KeyUse {
    pub(in crate::paxos) digest: ValueDigest,
    pub(in crate::paxos) first: Index,
    pub(in crate::paxos) last: Index,
}

/// The keys of the newest writes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct IdempotencyKeys {
    used: BTreeMap<IdempotencyKey, KeyUse>,
    /// The keys in the order of their use, with the number of values at that time.
    order: VecDeque<(Index, IdempotencyKey)>,
}

impl IdempotencyKeys {
    /// The keys, the oldest first, each with the number of values at its use.
    pub(super) fn iter(&self) -> impl Iterator<Item = (IdempotencyKey, &KeyUse, Index)> {
        self.order.iter().filter_map(|(values, key)| Some((*key, self.used.get(key)?, *values)))
    }

    /// The outcome of a write whose key was used before. Returns `None` if it was not.
    pub(super) fn known(&self, key: IdempotencyKey, digest: ValueDigest) -> Option<Outcome> {
        let used = self.used.get(&key).filter(|_| !planted(Bug::IgnoreKey))?;
        if used.digest == digest || planted(Bug::KeyForAnyValue) {
            return Some(Outcome::Repeated { first: used.first, last: used.last });
        }
        Some(Outcome::KeyReused)
    }

    /// Remembers that a write has used `key`, when the log had so many `values`.
    pub(super) fn insert(&mut self, key: IdempotencyKey, used: KeyUse, values: Index) {
        self.used.insert(key, used);
        self.order.push_back((values, key));
    }

    /// Forgets the keys that were used too many values ago.
    pub(super) fn evict(&mut self, values: Index, limits: LogLimits) {
        while let Some(&(at, key)) = self.order.front() {
            if values.beyond(at) < limits.idempotency_window {
                break;
            }
            self.order.pop_front();
            self.used.remove(&key);
        }
    }
}
