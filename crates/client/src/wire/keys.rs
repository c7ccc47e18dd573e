//! Keys, their pages and their changes.

use std::borrow::Cow;

use base64::DecodeError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{from_fields, to_fields};

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "KeyFields<'static>")]
#[non_exhaustive]
pub struct Entry {
    /// The key itself.
    pub key: Bytes,
    /// Empty if the call has left values out.
    pub value: Bytes,
    /// The revision of its last change.
    pub revision: u64,
    /// The revision that created it.
    pub created_revision: u64,
    /// How often it was written since then, from 1 on.
    pub version: u64,
    /// The lease that it expires with.
    pub lease: Option<i64>,
}

impl Entry {
    /// The value, if it is UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.value).ok()
    }
}

/// An [`Entry`] in JSON. Nodes write this type too.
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
}

impl<'a> KeyFields<'a> {
    /// Without revisions.
    #[must_use]
    pub fn new(key: &'a [u8], value: Option<&'a [u8]>) -> Self {
        let (key, key_base64) = to_fields(key);
        let (value, value_base64) = value.map(to_fields).unwrap_or_default();
        Self { key, key_base64, value, value_base64, ..Self::default() }
    }
}

#[doc(hidden)]
impl TryFrom<KeyFields<'_>> for Entry {
    type Error = DecodeError;

    fn try_from(fields: KeyFields<'_>) -> Result<Self, DecodeError> {
        let KeyFields { revision, created_revision, version, lease, .. } = fields;
        let key = from_fields(fields.key, fields.key_base64)?;
        let value = from_fields(fields.value, fields.value_base64)?;
        Ok(Self { key, value, revision, created_revision, version, lease })
    }
}

/// Keys in their order.
#[derive(Debug, Clone, Default, Deserialize)]
#[non_exhaustive]
pub struct KeysPage {
    /// The keys.
    pub keys: Vec<Entry>,
    /// The revision at which they were read. A watch from the next one misses nothing.
    pub revision: u64,
    /// Whether more keys have the prefix.
    pub has_more: bool,
}

/// Versions of one key.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct History {
    /// Its puts and deletions, the newest first.
    pub versions: Vec<Change>,
    /// Whether the history has older ones.
    pub has_more: bool,
    /// Versions that were replaced by this revision are gone.
    pub compacted_revision: u64,
}

/// The response to a write.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// The revision of the store after it.
    pub revision: u64,
}

impl Written {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(revision: u64) -> Self {
        Self { revision }
    }
}

/// What one revision has done to the watched keys.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Changes {
    /// That revision.
    pub revision: u64,
    /// At least one.
    #[serde(default)]
    pub changes: Vec<Change>,
}

/// What has happened to one key.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// A put or a deletion.
    #[serde(rename = "type")]
    pub kind: ChangeKind,
    /// The key afterwards. A deletion has only `key` and `revision`.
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
    /// The key was deleted, or its lease has ended.
    Delete,
}
