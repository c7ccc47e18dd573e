//! The idempotency keys of writes to the list of values.
//!
//! A session recognizes only the retries of its own gateway. A caller that retries, perhaps through
//! another node, creates a new command. With an idempotency key, that write is still applied once.
//!
//! Each key belongs to the caller that used it. A write has no known owner if its gateway is old,
//! or does not know yet that format version 12 is in force. The other attempts of that write may
//! have an owner, so an unknown owner matches every caller.

use std::collections::{BTreeMap, VecDeque};

use crate::types::planted::{Bug, planted};
use crate::types::{IdempotencyKey, Index, KeyOwner, LogLimits, ValueDigest};

use super::Outcome;

/// The first write with an idempotency key: the digest of its values, and their first and last
/// index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::paxos) struct IdempotencyKeyUse {
    pub(in crate::paxos) digest: ValueDigest,
    pub(in crate::paxos) first: Index,
    pub(in crate::paxos) last: Index,
}

/// An idempotency key with its owner and its age.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AgingKey {
    pub(super) key: IdempotencyKey,
    pub(super) owner: KeyOwner,
    /// The number of values that plain writes (not transactions) had appended when the key was
    /// used.
    pub(super) value_count: Index,
}

/// The idempotency keys of the most recent writes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct IdempotencyKeys {
    /// The first write of each owner with each key.
    first_uses: BTreeMap<(IdempotencyKey, KeyOwner), IdempotencyKeyUse>,
    /// The idempotency keys in the order of their use.
    keys_by_age: VecDeque<AgingKey>,
}

impl IdempotencyKeys {
    /// Returns the idempotency keys, oldest first, each with its first write.
    pub(super) fn iter(&self) -> impl Iterator<Item = (AgingKey, &IdempotencyKeyUse)> {
        self.keys_by_age
            .iter()
            .filter_map(|aging| Some((*aging, self.first_uses.get(&(aging.key, aging.owner))?)))
    }

    /// Returns the outcome for a write whose `key` its `owner` may have used before: a repetition
    /// if `digest` matches, and otherwise a misuse of the key. Returns `None` for a new key.
    pub(super) fn known_outcome(
        &self,
        key: IdempotencyKey,
        owner: KeyOwner,
        digest: ValueDigest,
    ) -> Option<Outcome> {
        let all_owners = (key, KeyOwner::UNKNOWN)..=(key, KeyOwner(u64::MAX));
        let mut outcome = None;
        for (&(_, first_owner), used) in self.first_uses.range(all_owners) {
            if !may_be_same_caller(first_owner, owner) || planted(Bug::IgnoreKey) {
                continue;
            }
            if used.digest == digest || planted(Bug::KeyForAnyValue) {
                return Some(Outcome::Repeated { first: used.first, last: used.last });
            }
            outcome = Some(Outcome::KeyReused);
        }
        outcome
    }

    /// Records the first use of the idempotency `key` by `owner`. `value_count` is the number of
    /// values that plain writes have appended so far, including that write.
    pub(super) fn insert(
        &mut self,
        key: IdempotencyKey,
        owner: KeyOwner,
        used: IdempotencyKeyUse,
        value_count: Index,
    ) {
        self.first_uses.insert((key, owner), used);
        self.keys_by_age.push_back(AgingKey { key, owner, value_count });
    }

    /// Forgets each idempotency key after which plain writes have appended at least
    /// `idempotency_window` values. `value_count` is the number of values that they have appended
    /// in total.
    pub(super) fn evict(&mut self, value_count: Index, limits: LogLimits) {
        while let Some(&oldest) = self.keys_by_age.front() {
            if value_count.beyond(oldest.value_count) < limits.idempotency_window {
                break;
            }
            self.keys_by_age.pop_front();
            self.first_uses.remove(&(oldest.key, oldest.owner));
        }
    }
}

fn may_be_same_caller(one: KeyOwner, other: KeyOwner) -> bool {
    let is_unknown = one == KeyOwner::UNKNOWN || other == KeyOwner::UNKNOWN;
    one == other || is_unknown && !planted(Bug::MissUnownedKey) || planted(Bug::ShareKeys)
}
