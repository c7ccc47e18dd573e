//! Keys, their pages and their changes.

use std::borrow::Cow;

use base64::DecodeError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{from_text_or_base64, to_text_or_base64};

/// A key with its value.
///
/// Reads of keys and of their history set `time`, `caller` and `cause`. Watches and transactions do
/// not, so these fields are ignored when entries are compared.
#[derive(Debug, Clone, Eq, Deserialize)]
#[serde(try_from = "KeyFields<'static>")]
#[non_exhaustive]
pub struct Entry {
    /// The key itself.
    pub key: Bytes,
    /// The value. Empty if the call did not request values.
    pub value: Bytes,
    /// The revision of the key's last change.
    pub revision: u64,
    /// The revision that created the key.
    pub created_revision: u64,
    /// How often the key was written since it was created. A new key has the version 1.
    pub version: u64,
    /// The id of the lease that the key is attached to.
    pub lease: Option<i64>,
    /// The leader's time when this version was written, in RFC 3339 format. `None` if it is
    /// unknown.
    pub time: Option<String>,
    /// The user, token or certificate that wrote this version. For a caller without a name, an
    /// administrator gets its address here. `None` if the caller is unknown.
    pub caller: Option<String>,
    /// Why the version has no caller, if that is known.
    pub cause: Option<Cause>,
}

/// What has written a version that has no caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// The key was deleted because its lease expired.
    LeaseExpiry,
    /// The version comes from the etcd whose data the cluster was created from.
    Import,
    /// A cause that a later version of paxosd has added.
    #[serde(other)]
    Other,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        let numbers =
            |entry: &Self| (entry.revision, entry.created_revision, entry.version, entry.lease);
        self.key == other.key && self.value == other.value && numbers(self) == numbers(other)
    }
}

impl Entry {
    /// Returns the value as text, or `None` if it is not valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.value).ok()
    }
}

/// The JSON form of an [`Entry`]. The nodes also use this type to encode their responses.
#[doc(hidden)]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyFields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    pub revision: u64,
    pub created_revision: u64,
    pub version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<i64>,
    // The nodes add these three fields themselves, according to the reader's permissions.
    #[serde(skip_serializing)]
    pub time: Option<String>,
    #[serde(skip_serializing)]
    pub caller: Option<String>,
    #[serde(skip_serializing)]
    pub cause: Option<Cause>,
}

impl<'a> KeyFields<'a> {
    /// Encodes a key and its value, and leaves the revisions and the version at 0.
    #[must_use]
    pub fn new(key: &'a [u8], value: Option<&'a [u8]>) -> Self {
        let (key, key_base64) = to_text_or_base64(key);
        let (value, value_base64) = value.map_or_default(to_text_or_base64);
        Self { key, key_base64, value, value_base64, ..Self::default() }
    }
}

#[doc(hidden)]
impl TryFrom<KeyFields<'_>> for Entry {
    type Error = DecodeError;

    fn try_from(fields: KeyFields<'_>) -> Result<Self, DecodeError> {
        let KeyFields { revision, created_revision, version, lease, time, caller, cause, .. } =
            fields;
        let key = from_text_or_base64(fields.key, fields.key_base64)?;
        let value = from_text_or_base64(fields.value, fields.value_base64)?;
        Ok(Self { key, value, revision, created_revision, version, lease, time, caller, cause })
    }
}

/// One page of keys, in ascending order.
#[derive(Debug, Clone, Default, Deserialize)]
#[non_exhaustive]
pub struct KeysPage {
    /// The keys.
    pub keys: Vec<Entry>,
    /// The revision at which the keys were read. A watch that starts at the next revision misses no
    /// change.
    pub revision: u64,
    /// Whether more keys have the prefix.
    pub has_more: bool,
}

/// Versions of one key.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct History {
    /// The puts and deletions of the key, newest first.
    pub versions: Vec<Change>,
    /// Whether there are older versions than those in `versions`.
    pub has_more: bool,
    /// The revision of the last compaction. Versions that had been replaced by then are no longer
    /// available.
    pub compacted_revision: u64,
}

/// The response to a write.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// The revision of the store after the write.
    pub revision: u64,
}

impl Written {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(revision: u64) -> Self {
        Self { revision }
    }
}

/// The changes that one revision has made to the watched keys.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Changes {
    /// The revision that made the changes.
    pub revision: u64,
    /// The changes. A watch always returns at least one.
    #[serde(default)]
    pub changes: Vec<Change>,
}

/// A put or a deletion of one key.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// A put or a deletion.
    #[serde(rename = "type")]
    pub kind: ChangeKind,
    /// The key after the change. For a deletion, the value, the version and the lease are empty.
    #[serde(flatten)]
    pub entry: Entry,
}

/// The kind of a [`Change`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ChangeKind {
    /// The key was written.
    Put,
    /// The key was deleted, explicitly or because its lease expired or was revoked.
    Delete,
}
