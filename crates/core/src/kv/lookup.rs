//! Lookups: the read-only queries that gateways send to a learner's store, and their results.

use super::users::{Fetched, Removals, TokenHash};
use super::{
    Entry, Events, KeyRange, LeaseId, LeaseStatus, Range, RangeResult, Refusal, Store, Txn,
    TxnLimits, TxnResult, Watch,
};
use crate::types::planted::{Bug, planted};
use crate::types::{Pass, Revision};

/// The maximum bytes of entries in the result of a read, or in the events of one revision.
const RESULT_BYTES_MAX: usize = 64 << 20;

/// A read-only query of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// Reads keys. The result may be much larger than that of a transaction.
    Range(Range),
    /// Evaluates a read-only transaction.
    Txn(Txn),
    /// Reads the state of a lease.
    Lease(LeaseId),
    /// Lists the ids of all leases.
    Leases,
    /// Reports how much memory the keys take.
    Size,
    /// Computes a checksum of all keys at this revision, or at the newest revision if it is `None`.
    Hash(Option<Revision>),
    /// Fetches the user table, and the logins for these tokens. The table is omitted if it still
    /// has the given digest.
    Users(Option<u64>, Vec<TokenHash>),
    /// Runs the inner lookup only if the caller's permissions, which the [`Pass`] identifies, are
    /// still valid. Needs format version 8.
    WithPass(Pass, Box<Lookup>),
    /// Evaluates a read-only transaction with the given size limits. Needs format version 8.
    LargeTxn(TxnLimits, Txn),
}

/// The result of a lookup, with the store's revisions at the time of the lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupResult {
    /// The newest revision.
    pub revision: Revision,
    /// The first revision that can be read and watched.
    pub compacted: Revision,
    /// The result itself.
    pub content: LookupContent,
}

/// The result of a [`Lookup`], or the next events of a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupContent {
    /// The keys of a range.
    Range(RangeResult),
    /// The result of a transaction.
    Txn(TxnResult),
    /// A lease, or `None` if it does not exist or has expired.
    Lease(Option<LeaseStatus>),
    /// The ids of the leases, in order.
    Leases(Vec<LeaseId>),
    /// The next events of a watch.
    Events(Events),
    /// The bytes of keys and leases, and the bytes of the history.
    Size(u64, u64),
    /// The checksum, which has 32 bits.
    Hash(u64),
    /// The lookup was refused.
    Refused(Refusal),
    /// The user table and logins.
    Users(Fetched),
    /// The tokens that were removed from the token files.
    Removals(Removals),
}

impl Lookup {
    /// Attaches `pass`, the proof of the caller's permissions, by wrapping the lookup in
    /// [`Lookup::WithPass`]. With `None`, the lookup is returned unchanged.
    #[must_use]
    pub fn with_pass(self, pass: Option<Pass>) -> Self {
        match pass {
            Some(pass) => Self::WithPass(pass, Box::new(self)),
            None => self,
        }
    }

    /// Undoes [`Lookup::with_pass`]: returns the proof of the caller's permissions, if there is
    /// one, and the inner lookup.
    #[must_use]
    pub fn split(&self) -> (Option<Pass>, &Self) {
        if let Self::WithPass(pass, lookup) = self { (Some(*pass), lookup) } else { (None, self) }
    }

    /// Whether this kind of lookup is always cheap. The other kinds may visit many keys.
    #[must_use]
    pub fn is_quick(&self) -> bool {
        match self {
            Self::Range(Range { keys: KeyRange::One(_), .. }) | Self::Size | Self::Users(..) => {
                true
            }
            Self::WithPass(_, lookup) => lookup.is_quick(),
            Self::Range(_)
            | Self::Txn(_)
            | Self::LargeTxn(..)
            | Self::Lease(_)
            | Self::Leases
            | Self::Hash(_) => false,
        }
    }
}

impl Store {
    /// Runs a lookup against the current state.
    #[must_use]
    pub fn look_up(&self, lookup: &Lookup) -> LookupResult {
        let (pass, lookup) = lookup.split();
        self.lookup_result(match lookup {
            // A node makes these two lookups for its own use, and not for a caller. So no
            // permissions are checked.
            Lookup::Size => Ok(LookupContent::Size(self.bytes(), self.history_bytes())),
            Lookup::Users(known_digest, tokens) => {
                Ok(LookupContent::Users(self.users.fetch(*known_digest, tokens)))
            }
            _ if !self.admits(pass) && !planted(Bug::ReadWithOldTable) => Err(Refusal::NotAdmitted),
            Lookup::Range(range) => self.range(range).and_then(|answer| {
                let fits =
                    answer.entries.iter().map(Entry::bytes).sum::<usize>() <= RESULT_BYTES_MAX;
                fits.then_some(LookupContent::Range(answer)).ok_or(Refusal::AnswerTooLarge)
            }),
            Lookup::Txn(txn) | Lookup::LargeTxn(_, txn) if !txn.is_read_only() => {
                Err(Refusal::Malformed)
            }
            Lookup::Txn(txn) => self.read(txn).map(LookupContent::Txn),
            Lookup::LargeTxn(limits, txn) => {
                self.read_with_limits(txn, *limits).map(LookupContent::Txn)
            }
            Lookup::Lease(id) => Ok(LookupContent::Lease(self.lease(*id))),
            Lookup::Leases => Ok(LookupContent::Leases(self.leases().collect())),
            Lookup::Hash(at) => {
                self.checksum_of_keys_at(*at).map(|hash| LookupContent::Hash(hash.into()))
            }
            // The caller's proof of permissions was already removed by `split`. A second `WithPass`
            // wrapper is not allowed.
            Lookup::WithPass(..) => Err(Refusal::Malformed),
        })
    }

    /// Returns the removed tokens as the result of a lookup, unless they have the digest `known`.
    #[must_use]
    pub fn look_up_removals(&self, known: u64) -> Option<LookupResult> {
        let changed = Some(self.removals()).filter(|removals| removals.digest() != known)?;
        Some(self.lookup_result(Ok(LookupContent::Removals(changed.clone()))))
    }

    /// Returns the next events of a watch, like [`Store::events`]. A revision that is too large for
    /// one message is reported as compacted, so that the caller reads the keys again.
    #[must_use]
    pub fn events_from(&self, watch: &Watch, from: Revision, bytes_max: usize) -> LookupResult {
        match self.events(watch, from, bytes_max) {
            Ok(events) if events.bytes() > RESULT_BYTES_MAX => LookupResult {
                compacted: events.next,
                ..self.lookup_result(Err(Refusal::Compacted))
            },
            events => self.lookup_result(events.map(LookupContent::Events)),
        }
    }

    /// Returns a CRC-32C of all keys at the revision `at`, or at the newest revision.
    fn checksum_of_keys_at(&self, at: Option<Revision>) -> Result<u32, Refusal> {
        let all = KeyRange::From(vec![0].into());
        Ok(self.entries(&all, at)?.fold(0, |hash, entry| {
            let head = entry.head();
            let numbers =
                [head.created.get(), head.modified.get(), head.version].map(u64::to_le_bytes);
            let parts = [numbers.as_flattened(), entry.key().as_bytes(), entry.value()];
            parts.into_iter().fold(hash, crc32c::crc32c_append)
        }))
    }

    /// Adds the store's current revisions to the result or refusal of a lookup.
    fn lookup_result(&self, content: Result<LookupContent, Refusal>) -> LookupResult {
        LookupResult {
            revision: self.revision(),
            compacted: self.compacted(),
            content: content.unwrap_or_else(LookupContent::Refused),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::super::{Delete, Limits, Op, Put, Request};
    use super::*;

    #[test]
    fn a_result_too_large_for_a_message_is_refused() {
        let mut store = Store::default();
        store
            .apply(&Request::Limit(Limits { history_bytes: u64::MAX, ..Limits::raised() }))
            .unwrap();
        for number in 0..64 {
            let put = Op::Put(Put::new(format!("a{number}"), vec![0; 1 << 20]));
            store.apply(&Request::Txn(Txn::of(vec![put]))).unwrap();
        }
        let keys = KeyRange::prefix("a".into());
        let read = |limit| {
            store.look_up(&Lookup::Range(Range { limit, ..Range::of(keys.clone()) })).content
        };
        assert_matches!(read(Some(63)), LookupContent::Range(_));
        assert_matches!(read(None), LookupContent::Refused(Refusal::AnswerTooLarge));
        assert_matches!(store.look_up(&Lookup::Hash(None)).content, LookupContent::Hash(1..));

        let delete = Op::Delete(Delete { keys: keys.clone(), returns_previous: false });
        store.apply(&Request::Txn(Txn::of(vec![delete]))).unwrap();
        let watch = Watch { with_previous: true, ..Watch::of(keys) };
        let found = store.events_from(&watch, store.revision(), 1);
        assert_matches!(found.content, LookupContent::Refused(Refusal::Compacted));
        assert_eq!(found.compacted, store.revision().next());
    }
}
