//! Responses about the store as a whole, for the administration commands.

use base64::DecodeError;
use bytes::Bytes;
use serde::Deserialize;

use super::from_text_or_base64;
use crate::Entry;

/// The name of a lock, or of a folder (a common prefix of keys).
#[doc(hidden)]
#[derive(Debug, Deserialize)]
#[serde(try_from = "NameFields")]
pub struct Name(pub Bytes);

/// The JSON form of a `Name`: `name` for valid UTF-8, and otherwise `name_base64`.
#[derive(Deserialize)]
struct NameFields {
    name: Option<String>,
    name_base64: Option<String>,
}

impl TryFrom<NameFields> for Name {
    type Error = DecodeError;

    fn try_from(NameFields { name, name_base64 }: NameFields) -> Result<Self, DecodeError> {
        from_text_or_base64(name.map(Into::into), name_base64).map(Self)
    }
}

/// A lock with its holder and its first waiters. `waiter_count` counts all waiters.
#[doc(hidden)]
#[derive(Debug, Deserialize)]
pub struct LockStatus {
    #[serde(flatten)]
    pub name: Name,
    pub holder: Entry,
    pub waiters: Vec<Entry>,
    pub waiter_count: u64,
}

/// The space that keys and leases use, with the largest folders and keys.
#[doc(hidden)]
#[derive(Debug, Deserialize)]
pub struct Usage {
    pub count: u64,
    pub bytes: u64,
    #[serde(default)]
    pub leases: u64,
    #[serde(default)]
    pub lease_bytes: u64,
    pub largest: Vec<Share>,
    pub has_more: bool,
}

/// The space that one key, or one folder (a common prefix of keys), uses.
#[doc(hidden)]
#[derive(Debug, Deserialize)]
pub struct Share {
    #[serde(flatten)]
    pub name: Name,
    pub count: u64,
    pub bytes: u64,
}

/// The store's revision after a request to raise it, and whether the request changed it.
#[doc(hidden)]
#[derive(Debug, Deserialize)]
pub struct Raised {
    pub revision: u64,
    pub raised: bool,
}
