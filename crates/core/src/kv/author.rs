//! The *author* of a version of a key: when the version was written, and by whom (ADR 0079).
//!
//! Both facts come from the log, so all learners record the same author. The time is the leader's
//! timestamp on the batch. The client node that has checked the caller names it in a *signature*,
//! which follows the encoded request. Authors exist from format version 11 on.

use std::collections::BTreeMap;
use std::fmt;

use imbl::OrdSet;

use super::{Entry, Key, Request, Store};
use crate::types::Revision;

// The first byte of a signature. The caller's name or address follows the first two kinds.
const KIND_NAMED: u8 = 1;
const KIND_ADDRESS: u8 = 2;
const KIND_LEASE_EXPIRY: u8 = 3;
const KIND_IMPORT: u8 = 4;

/// The signature of the deletions that the expiry of a lease causes.
pub(super) const LEASE_EXPIRY_SIGNATURE: &[u8] = &[KIND_LEASE_EXPIRY];

/// The maximum length of a caller's name in a signature, in bytes. With this limit, a version never
/// takes more space in a snapshot than the quota counts for it.
const NAME_BYTES_MAX: usize = 78;

/// Ends a name that was longer than [`NAME_BYTES_MAX`].
const ELLIPSIS: &str = "…";

/// The maximum number of signatures in [`Signatures`].
const SHARED_SIGNATURES_MAX: usize = 16_384;

/// Who or what has written a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer<'a> {
    /// A user, a token or a certificate.
    Named(&'a str),
    /// A caller without a name. Only administrators may see its address.
    Address(&'a str),
    /// The key was deleted because its lease expired.
    LeaseExpiry,
    /// The version comes from the etcd whose data this cluster was created from.
    Import,
    /// The version is older than format version 11, or its request had no signature.
    Unknown,
}

impl<'a> Writer<'a> {
    /// Returns the signature that stands for this writer. It is empty for [`Writer::Unknown`].
    #[must_use]
    pub fn to_signature(self) -> Vec<u8> {
        let (kind, name) = match self {
            Self::Named(name) => (KIND_NAMED, name),
            Self::Address(address) => (KIND_ADDRESS, address),
            Self::LeaseExpiry => (KIND_LEASE_EXPIRY, ""),
            Self::Import => (KIND_IMPORT, ""),
            Self::Unknown => return Vec::new(),
        };
        if name.len() <= NAME_BYTES_MAX {
            return [&[kind], name.as_bytes()].concat();
        }
        let mut ends = (0..=NAME_BYTES_MAX - ELLIPSIS.len()).rev();
        let beginning = ends.find_map(|end| name.get(..end)).unwrap_or_default();
        [&[kind], beginning.as_bytes(), ELLIPSIS.as_bytes()].concat()
    }

    /// Decodes a signature. Returns `None` if it is invalid.
    #[must_use]
    pub fn of_signature(signature: &'a [u8]) -> Option<Self> {
        let text =
            |name: &'a [u8]| str::from_utf8(name).ok().filter(|_| name.len() <= NAME_BYTES_MAX);
        match signature {
            [] => Some(Self::Unknown),
            [KIND_NAMED, name @ ..] => text(name).map(Self::Named),
            [KIND_ADDRESS, address @ ..] => text(address).map(Self::Address),
            [KIND_LEASE_EXPIRY] => Some(Self::LeaseExpiry),
            [KIND_IMPORT] => Some(Self::Import),
            _ => None,
        }
    }
}

/// The time and the writer of a version. It takes 16 bytes, because the versions of one writer
/// share the memory of its signature.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Author {
    /// The leader's time, in milliseconds since 1970. 0 if it is unknown.
    time_ms: u64,
    /// A valid signature, or `None` if the writer is unknown. `Key` serves here as a shared byte
    /// string that takes only one pointer.
    signature: Option<Key>,
}

impl Author {
    /// Creates an author that does not share its signature. `signature` must be valid.
    pub(crate) fn new(time_ms: u64, signature: &[u8]) -> Self {
        Self { time_ms, signature: (!signature.is_empty()).then(|| Key::new(signature)) }
    }

    /// The time of the write on the leader's clock, in milliseconds since 1970.
    #[must_use]
    pub const fn time_ms(&self) -> Option<u64> {
        if self.time_ms == 0 { None } else { Some(self.time_ms) }
    }

    /// Who or what has written the version.
    #[must_use]
    pub fn writer(&self) -> Writer<'_> {
        Writer::of_signature(self.signature()).unwrap_or(Writer::Unknown)
    }

    /// Whether the time or the writer is known.
    pub(crate) const fn is_known(&self) -> bool {
        self.time_ms != 0 || self.signature.is_some()
    }

    /// The signature of the writer. It is empty if the writer is unknown.
    pub(crate) fn signature(&self) -> &[u8] {
        self.signature.as_ref().map_or(&[], Key::as_bytes)
    }
}

impl fmt::Debug for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {} ms", self.writer(), self.time_ms)
    }
}

/// What the log says about the author of the request that is being applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attribution<'a> {
    /// The timestamp of the request's batch, or 0 if the batch has none.
    pub(crate) time_ms: u64,
    /// The valid signature of the request. It is empty if the request has none.
    pub(crate) signature: &'a [u8],
}

/// The signatures of recent writers, so that their versions share one copy of each.
///
/// This is a cache, and no part of the replicated state. When it is full it starts again, and the
/// existing versions keep their signatures.
#[derive(Debug, Clone, Default)]
pub(super) struct Signatures(OrdSet<Key>);

impl Signatures {
    /// Returns the author that `attribution` describes.
    pub(super) fn author(&mut self, Attribution { time_ms, signature }: Attribution<'_>) -> Author {
        if signature.is_empty() {
            return Author { time_ms, signature: None };
        }
        let shared = self.0.get(signature).cloned().unwrap_or_else(|| {
            if self.0.len() >= SHARED_SIGNATURES_MAX {
                self.0.clear();
            }
            let new = Key::new(signature);
            self.0.insert(new.clone());
            new
        });
        Author { time_ms, signature: Some(shared) }
    }
}

impl Request {
    /// Whether a caller's request can write or delete a key, and so should have a signature.
    #[must_use]
    pub fn may_change_keys(&self) -> bool {
        if let Self::Within(_, inner) = self {
            return inner.may_change_keys();
        }
        matches!(self, Self::Revoke(_)) || self.txn().is_some_and(|txn| !txn.is_read_only())
    }
}

impl Store {
    /// Returns the author of `entry`, which must be a version in this store.
    #[must_use]
    pub fn author_of(&self, entry: &Entry) -> Author {
        if entry.modified() <= self.imported_through {
            return Author::new(0, &[KIND_IMPORT]);
        }
        entry.author().clone()
    }

    /// Returns the writer whose current keys with `prefix` take the most space, and that space in
    /// bytes. Keys with an unknown writer count as those of [`Writer::Unknown`].
    #[must_use]
    pub fn largest_writer(&self, prefix: &[u8]) -> Option<(Author, usize)> {
        let mut bytes_by_signature = BTreeMap::<&[u8], usize>::new();
        for entry in self.versions.newest_with_prefix(prefix) {
            *bytes_by_signature.entry(entry.author().signature()).or_default() += entry.bytes();
        }
        let (signature, bytes) = bytes_by_signature.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        Some((Author::new(0, signature), bytes))
    }

    /// The last revision that was imported from etcd, or zero if there was no import.
    pub(crate) const fn imported_through(&self) -> Revision {
        self.imported_through
    }

    /// Records that the versions up to `revision` were imported from etcd.
    pub(crate) const fn mark_imported_through(&mut self, revision: Revision) {
        self.imported_through = revision;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_author_takes_sixteen_bytes() {
        assert_eq!(size_of::<Author>(), 16);
    }

    #[test]
    fn a_signature_reads_back_and_a_long_name_is_shortened_between_characters() {
        for writer in [
            Writer::Named("ana"),
            Writer::Address("::1"),
            Writer::LeaseExpiry,
            Writer::Import,
            Writer::Unknown,
        ] {
            assert_eq!(Writer::of_signature(&writer.to_signature()), Some(writer));
        }
        let signature = Writer::Named(&"é".repeat(100)).to_signature();
        let shortened = format!("{}…", "é".repeat(37));
        assert_eq!(Writer::of_signature(&signature), Some(Writer::Named(&shortened)));
        for invalid in [&[9][..], &[KIND_NAMED, 0xff], &[KIND_IMPORT, b'a'], &[KIND_NAMED; 80]] {
            assert_eq!(Writer::of_signature(invalid), None);
        }
    }

    #[test]
    fn the_versions_of_a_writer_share_its_name_in_a_table_of_bounded_size() {
        let mut signatures = Signatures::default();
        let mut author = |name: &str| {
            let signature = &Writer::Named(name).to_signature();
            signatures.author(Attribution { time_ms: 1, signature })
        };
        let (first, second) = (author("ana"), author("ana"));
        assert_eq!(first.signature().as_ptr(), second.signature().as_ptr());

        for number in 0..2 * SHARED_SIGNATURES_MAX {
            author(&number.to_string());
        }
        assert!(signatures.0.len() <= SHARED_SIGNATURES_MAX);
        assert_eq!(first.writer(), Writer::Named("ana"));
    }
}
