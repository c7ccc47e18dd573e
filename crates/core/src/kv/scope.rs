//! Decides whether a caller that is limited to prefixes may make a request, a lookup or a watch.
//!
//! The gateway decides from the request alone, so a refusal reveals nothing about the stored keys.
//! If either branch of a request goes beyond the prefixes, the whole request is refused.
//!
//! Only leases need the store: a lease belongs to every caller that may write all its keys. The
//! gateway wraps a request that uses a lease in [`Request::Within`], and the learners check the
//! lease when they apply the request (ADR 0038).

use std::sync::Arc;

use bytes::Bytes;

use super::{Attach, KeyRange, LeaseId, Lookup, LookupContent, Op, Request, Txn};
use crate::types::planted::{Bug, planted};

/// The keys that a caller may access. The default is all keys. Whether the caller may read or write
/// at all is decided elsewhere.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope(Option<Arc<AllowedRanges>>);

/// The key ranges that a restricted caller may read and write. They are usually prefixes, but a
/// user's roles can grant any range.
#[derive(Debug, PartialEq, Eq)]
struct AllowedRanges {
    readable: Vec<KeyRange>,
    writable: Vec<KeyRange>,
}

/// Why a request is outside of a [`Scope`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OutOfScope {
    /// The request reads keys outside the scope.
    #[error("the request reads keys outside of the caller's prefixes")]
    Read,
    /// The request changes keys outside the scope.
    #[error("the request changes keys outside of the caller's prefixes")]
    Write,
    /// The result would list keys of a lease that are outside the scope.
    #[error("the lease has keys outside of the caller's prefixes")]
    Lease,
    /// The request concerns the whole store.
    #[error("the request concerns all keys, and the caller is limited to prefixes")]
    Everybody,
}

impl Scope {
    /// All keys.
    pub const ALL: Self = Self(None);

    /// Returns a scope that may read and write below `prefixes`, and only read below
    /// `read_prefixes`.
    #[must_use]
    pub fn of(prefixes: &[Bytes], read_prefixes: &[Bytes]) -> Self {
        let ranges = prefixes.iter().chain(read_prefixes).cloned().map(KeyRange::prefix);
        let readable: Vec<KeyRange> = ranges.collect();
        let writable = readable.iter().take(prefixes.len()).cloned().collect();
        Self(Some(Arc::new(AllowedRanges { readable, writable })))
    }

    /// Returns the scope for the key ranges that a user's roles grant. Overlapping or adjacent
    /// ranges are merged, so that one request may span them.
    pub(super) fn from_ranges(readable: Vec<KeyRange>, writable: Vec<KeyRange>) -> Self {
        let [readable, writable] = [readable, writable].map(with_merged_ranges);
        let is_limited = !covers_all_keys(&readable) || !covers_all_keys(&writable);
        Self(is_limited.then(|| Arc::new(AllowedRanges { readable, writable })))
    }

    /// Returns whether the scope can read at least one key, and whether it can write at least one.
    #[must_use]
    pub fn reaches_any(&self) -> [bool; 2] {
        self.0.as_ref().map_or([true; 2], |prefixes| {
            [!prefixes.readable.is_empty(), !prefixes.writable.is_empty()]
        })
    }

    /// Returns whether the scope can read all keys, and whether it can write all keys.
    #[must_use]
    pub fn reaches_all(&self) -> [bool; 2] {
        self.0.as_ref().map_or([true; 2], |prefixes| {
            [covers_all_keys(&prefixes.readable), covers_all_keys(&prefixes.writable)]
        })
    }

    /// Whether the scope is limited to some keys.
    #[must_use]
    pub const fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// The prefixes that can be read. Empty if the scope is not limited.
    pub fn readable(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter().flat_map(|it| &it.readable).filter_map(as_prefix)
    }

    /// The prefixes that can be written. Empty if the scope is not limited.
    pub fn writable(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter().flat_map(|it| &it.writable).filter_map(as_prefix)
    }

    /// Whether this scope allows everything that `other` allows.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        let Some(own) = &self.0 else { return true };
        let Some(other) = &other.0 else { return false };
        other.readable.iter().all(|keys| any_range_covers(&own.readable, keys))
            && other.writable.iter().all(|keys| any_range_covers(&own.writable, keys))
    }

    /// Checks a read or a watch of `keys`.
    ///
    /// # Errors
    /// When `keys` does not lie within one readable prefix.
    pub fn check_read(&self, keys: &KeyRange) -> Result<(), OutOfScope> {
        self.0.as_ref().map_or(Ok(()), |prefixes| prefixes.check_read(keys))
    }

    /// Checks a change of `keys`.
    ///
    /// # Errors
    /// When `keys` does not lie within one writable prefix.
    pub fn check_write(&self, keys: &KeyRange) -> Result<(), OutOfScope> {
        self.0.as_ref().map_or(Ok(()), |prefixes| prefixes.check_write(keys))
    }

    /// Returns the first range in `txn` that is outside this scope, for the audit log.
    #[must_use]
    pub fn refused_keys(&self, txn: &Txn) -> Option<KeyRange> {
        self.0.as_ref()?.first_disallowed_range(txn).map(|(_, keys)| keys)
    }

    /// Checks a lookup. The caller must also check the result, with [`Self::check_found`].
    ///
    /// # Errors
    /// When the lookup goes beyond the prefixes.
    pub fn check_lookup(&self, lookup: &Lookup) -> Result<(), OutOfScope> {
        let Some(prefixes) = &self.0 else { return Ok(()) };
        match lookup {
            Lookup::Range(range) => prefixes.check_read(&range.keys),
            Lookup::Txn(txn) | Lookup::LargeTxn(_, txn) => prefixes.check_txn(txn),
            Lookup::Lease(_) | Lookup::Size => Ok(()),
            // Only a caller that may read all keys may list the leases. Otherwise a restricted
            // caller could learn the id of another caller's lease, and use that lease while it has
            // no keys.
            Lookup::Leases | Lookup::Hash(_) if covers_all_keys(&prefixes.readable) => Ok(()),
            Lookup::Leases | Lookup::Hash(_) | Lookup::Users(..) | Lookup::WithPass(..) => {
                Err(OutOfScope::Everybody)
            }
        }
    }

    /// Checks the result of a lookup.
    ///
    /// # Errors
    /// When the result shows a lease with keys that the caller may not read.
    pub fn check_found(&self, found: &LookupContent) -> Result<(), OutOfScope> {
        let (Some(prefixes), LookupContent::Lease(Some(lease))) = (&self.0, found) else {
            return Ok(());
        };
        let is_readable = |key: &[u8]| prefixes.readable.iter().any(|keys| keys.contains(key));
        let all_readable = lease.keys.iter().all(|key| is_readable(key.as_bytes()));
        if all_readable { Ok(()) } else { Err(OutOfScope::Lease) }
    }

    /// Checks a request for the log, and returns what to send in its place.
    ///
    /// # Errors
    /// When the request goes beyond the prefixes.
    pub fn confine(&self, request: Request) -> Result<Request, OutOfScope> {
        self.check_request(&request)?;
        Ok(self.with_lease_check(request))
    }

    /// Checks the keys of a request, which is the first step of [`Self::confine`]. Whether the
    /// caller may edit users is decided elsewhere.
    ///
    /// # Errors
    /// When the request goes beyond the prefixes.
    pub fn check_request(&self, request: &Request) -> Result<(), OutOfScope> {
        let Some(prefixes) = &self.0 else { return Ok(()) };
        match request {
            Request::Txn(txn) | Request::LargeTxn(_, txn) => prefixes.check_txn(txn),
            Request::Grant(_) | Request::Renew(_) | Request::Revoke(_) | Request::Users(_) => {
                Ok(())
            }
            Request::Compact(_) | Request::Raise(_) if covers_all_keys(&prefixes.writable) => {
                Ok(())
            }
            Request::Compact(_)
            | Request::Tick(_)
            | Request::Limit(_)
            | Request::Skip(_)
            | Request::Raise(_)
            | Request::Resize { .. }
            | Request::Expire(_)
            | Request::Within(..)
            | Request::WithExtras(..) => Err(OutOfScope::Everybody),
        }
    }

    /// Wraps `request` so that the learners refuse it if it uses a lease with keys that the caller
    /// may not write. This is the second step of [`Self::confine`]. A request that uses no lease is
    /// returned unchanged.
    #[must_use]
    pub fn with_lease_check(&self, request: Request) -> Request {
        match self.0.as_ref().filter(|_| request.uses_lease(&|_| true)) {
            Some(prefixes) => Request::Within(prefixes.writable.clone(), Box::new(request)),
            None => request,
        }
    }
}

impl AllowedRanges {
    fn check_read(&self, keys: &KeyRange) -> Result<(), OutOfScope> {
        if any_range_covers(&self.readable, keys) { Ok(()) } else { Err(OutOfScope::Read) }
    }

    fn check_write(&self, keys: &KeyRange) -> Result<(), OutOfScope> {
        if any_range_covers(&self.writable, keys) { Ok(()) } else { Err(OutOfScope::Write) }
    }

    /// Checks a put or a delete. Returning the previous versions also needs read permission.
    fn check_put_or_delete(
        &self,
        keys: &KeyRange,
        returns_previous: bool,
    ) -> Result<(), OutOfScope> {
        self.check_write(keys)?;
        let reads = returns_previous && !planted(Bug::PreviousWithoutRead);
        if reads { self.check_read(keys) } else { Ok(()) }
    }

    fn check_txn(&self, txn: &Txn) -> Result<(), OutOfScope> {
        self.first_disallowed_range(txn).map_or(Ok(()), |(why, _)| Err(why))
    }

    /// Returns the first range in `txn` that is not allowed, with the reason. Both branches count.
    fn first_disallowed_range(&self, txn: &Txn) -> Option<(OutOfScope, KeyRange)> {
        let read = |keys| Some((self.check_read(keys).err()?, keys.clone()));
        let change = |keys: &KeyRange, returns_previous| {
            Some((self.check_put_or_delete(keys, returns_previous).err()?, keys.clone()))
        };
        txn.compares.iter().find_map(|compare| read(&compare.keys)).or_else(|| {
            txn.then.iter().chain(&txn.or_else).find_map(|op| match op {
                Op::Range(range) => read(&range.keys),
                Op::Put(put) => change(&KeyRange::One(put.key.clone()), put.returns_previous),
                Op::Delete(delete) => change(&delete.keys, delete.returns_previous),
                Op::Txn(txn) => self.first_disallowed_range(txn),
            })
        })
    }
}

impl Request {
    /// Whether the request renews, revokes or may attach a key to a lease for which `is_wanted`
    /// returns true.
    pub(super) fn uses_lease(&self, is_wanted: &impl Fn(LeaseId) -> bool) -> bool {
        match self {
            Self::Txn(txn) | Self::LargeTxn(_, txn) => attaches_lease(txn, is_wanted),
            Self::Renew(lease) | Self::Revoke(lease) => is_wanted(*lease),
            Self::Within(_, request) | Self::WithExtras(_, request) => {
                request.uses_lease(is_wanted)
            }
            Self::Compact(_)
            | Self::Grant(_)
            | Self::Tick(_)
            | Self::Limit(_)
            | Self::Skip(_)
            | Self::Raise(_)
            | Self::Resize { .. }
            | Self::Expire(_)
            | Self::Users(_) => false,
        }
    }
}

/// Whether either branch of `txn` puts a key with a lease for which `is_wanted` returns true.
fn attaches_lease(txn: &Txn, is_wanted: &impl Fn(LeaseId) -> bool) -> bool {
    txn.then.iter().chain(&txn.or_else).any(|op| match op {
        Op::Put(put) => matches!(put.lease, Attach::To(lease) if is_wanted(lease)),
        Op::Txn(txn) => attaches_lease(txn, is_wanted),
        Op::Range(_) | Op::Delete(_) => false,
    })
}

/// Whether a single one of `ranges` contains all of `keys`.
fn any_range_covers(ranges: &[KeyRange], keys: &KeyRange) -> bool {
    ranges.iter().any(|range| {
        range.contains(keys.first())
            && match (range, keys) {
                (_, KeyRange::One(_)) | (KeyRange::From(_), _) => true,
                (KeyRange::Between(_, limit), KeyRange::Between(_, end)) => end <= limit,
                (KeyRange::One(_), _) | (_, KeyRange::From(_)) => false,
            }
    })
}

fn covers_all_keys(ranges: &[KeyRange]) -> bool {
    any_range_covers(ranges, &KeyRange::prefix(Bytes::new()))
}

/// Returns the prefix whose keys are exactly those of `range`, if there is such a prefix.
fn as_prefix(range: &KeyRange) -> Option<&Bytes> {
    static EMPTY: Bytes = Bytes::new();
    [range.first(), &EMPTY].into_iter().find(|prefix| KeyRange::prefix((*prefix).clone()) == *range)
}

/// Returns `ranges` plus the union of each group of overlapping or adjacent ranges.
/// [`any_range_covers`] tests one range at a time, so it needs the unions.
fn with_merged_ranges(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_by(|one, other| one.first().cmp(other.first()));
    // Merge the ranges into unions. Each union is a first key and an exclusive end, where `None`
    // means unbounded.
    let mut unions: Vec<(Bytes, Option<Bytes>)> = Vec::new();
    for range in &ranges {
        let end = match range {
            KeyRange::One(key) => Some([key, &[0][..]].concat().into()),
            KeyRange::Between(_, end) => Some(end.clone()),
            KeyRange::From(_) => None,
        };
        match unions.last_mut() {
            Some((_, last)) if last.as_ref().is_none_or(|last| range.first() <= last) => {
                *last = last.take().zip(end).map(|(last, end)| last.max(end));
            }
            Some(_) | None => unions.push((range.first().clone(), end)),
        }
    }
    ranges.extend(unions.into_iter().map(|(first, end)| match end {
        Some(end) => KeyRange::Between(first, end),
        None => KeyRange::From(first),
    }));
    ranges.sort();
    ranges.dedup();
    ranges
}
