//! An entry: one version of one key. The history, results and events all share an entry's memory.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::num::NonZeroI64;

use triomphe::{Arc, ThinArc};

use super::Author;
use crate::types::Revision;
use crate::types::xxh3::xxh3_64;

/// The memory that is counted for an entry in addition to its key and value, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The id of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(NonZeroI64);

impl LeaseId {
    /// The smallest lease id, for use as the lower bound of a range.
    pub(super) const MIN: Self = Self(NonZeroI64::MIN);

    /// The lease with this number. Returns `None` for 0, which means "no lease".
    #[must_use]
    pub fn new(number: i64) -> Option<Self> {
        NonZeroI64::new(number).map(Self)
    }

    /// The id as a plain number.
    #[must_use]
    pub const fn get(self) -> i64 {
        self.0.get()
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A key. Clones share their memory, so all versions of a key store its bytes once.
#[derive(Clone)]
pub struct Key(ThinArc<(), u8>);

impl Key {
    /// Copies `bytes`, so that the command that contains them can be freed.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self(ThinArc::from_header_and_slice((), bytes))
    }

    /// The bytes of the key.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0.slice
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}

/// The metadata of one version of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// The revision in which the key was created. 0 for a deletion.
    pub created: Revision,
    /// The revision that wrote this version.
    pub modified: Revision,
    /// How many times the key was written since it was created. 0 for a deletion.
    pub version: u64,
    /// The lease whose expiry or revocation deletes the key.
    pub lease: Option<LeaseId>,
}

/// One version of a key, or the key's deletion. An entry is a single pointer, so maps stay small.
///
/// In a store, an entry also has an author. The results of requests and the events of watches do
/// not carry it, so it is ignored when entries are compared.
#[derive(Clone)]
pub struct Entry(ThinArc<(Key, Head, Author), u8>);

impl Entry {
    /// A version of `key`. The value is copied.
    #[must_use]
    pub fn new(key: Key, head: Head, value: &[u8]) -> Self {
        Self(ThinArc::from_header_and_slice((key, head, Author::default()), value))
    }

    /// The deletion of `key` in the revision `modified`.
    #[must_use]
    pub fn deletion(key: Key, modified: Revision) -> Self {
        Self::new(key, Head { created: Revision::ZERO, modified, version: 0, lease: None }, &[])
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &Key {
        &self.0.header.header.0
    }

    /// The value. Empty for a deletion.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        &self.0.slice
    }

    /// The metadata: revisions, version number and lease.
    #[must_use]
    pub fn head(&self) -> &Head {
        &self.0.header.header.1
    }

    /// When and by whom this version was written. Readers use `Store::author_of`, which also knows
    /// about imports.
    pub(super) fn author(&self) -> &Author {
        &self.0.header.header.2
    }

    /// Sets the author. The value is copied only if another entry shares it.
    pub(super) fn set_author(&mut self, author: Author) {
        if ThinArc::strong_count(&self.0) > 1 {
            *self = Self::new(self.key().clone(), *self.head(), self.value());
        }
        self.0.with_arc_mut(|entry| {
            Arc::get_mut(entry).expect("the entry is not shared").header_mut().2 = author;
        });
    }

    /// The revision that wrote this version.
    #[must_use]
    pub fn modified(&self) -> Revision {
        self.head().modified
    }

    /// Whether this is the deletion of the key.
    #[must_use]
    pub fn is_deletion(&self) -> bool {
        self.head().version == 0
    }

    /// Returns a copy of this version with an empty value.
    #[must_use]
    pub fn without_value(&self) -> Self {
        Self::new(self.key().clone(), *self.head(), &[])
    }

    /// Returns a digest of the key, the value, the metadata and the author.
    pub(super) fn digest(&self) -> u64 {
        let Head { created, modified, version, lease } = *self.head();
        let lease = lease.map_or(0, LeaseId::get).cast_unsigned();
        let key = xxh3_64(self.key().as_bytes());
        let value = xxh3_64(self.value());
        let fields = [created.get(), modified.get(), version, lease, key, value];
        let digest = xxh3_64(fields.map(u64::to_le_bytes).as_flattened());
        let author = self.author();
        if !author.is_known() {
            // Checkpoints from before format version 11 contain the sum of these digests.
            return digest;
        }
        let fields = [digest, author.time_ms().unwrap_or(0), xxh3_64(author.signature())];
        xxh3_64(fields.map(u64::to_le_bytes).as_flattened())
    }

    /// Returns the memory that is counted for this entry, in bytes. The quota uses this number, so
    /// it must be the same on all learners.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key().as_bytes().len() + self.value().len() + ENTRY_OVERHEAD_BYTES
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        (self.key(), self.head(), self.value()) == (other.key(), other.head(), other.value())
    }
}

impl Eq for Entry {}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Head { created, modified, version, lease } = self.head();
        write!(f, "{:?}=\"{}\"", self.key(), self.value().escape_ascii())?;
        write!(f, " (created {created}, modified {modified}, version {version}")?;
        lease.map_or(Ok(()), |lease| write!(f, ", lease {lease}"))?;
        f.write_str(")")
    }
}
