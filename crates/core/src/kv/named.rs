//! Named values, also called events: values in the replicated list of values that have a name in
//! the key space (ADR 0072).
//!
//! The name is part of the stored value: a zero byte, the name's length as a little-endian `u16`,
//! the name, and then the JSON. No JSON text begins with a zero byte, so named and unnamed values
//! cannot be confused.

use bytes::Bytes;

use super::KeyRange;
use crate::types::planted::{Bug, planted};

/// A stored value, split into its name and its JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    /// The name, which is never empty.
    pub name: Bytes,
    /// The value itself.
    pub json: Bytes,
}

impl Named {
    /// The maximum length of a name, in bytes.
    pub const NAME_BYTES_MAX: u16 = 1024;

    /// Encodes `name` and `json` as one stored value. Returns `None` if the name is empty or too
    /// long.
    #[must_use]
    pub fn join(name: &[u8], json: &[u8]) -> Option<Bytes> {
        let length = u16::try_from(name.len()).ok()?;
        let stored = || [&[0][..], &length.to_le_bytes(), name, json].concat().into();
        (1..=Self::NAME_BYTES_MAX).contains(&length).then(stored)
    }

    /// Splits a `stored` value. Returns `None` if it has no name.
    #[must_use]
    pub fn of(stored: &Bytes) -> Option<Self> {
        let (name, json) = Self::split(stored)?;
        Some(Self { name: stored.slice_ref(name), json: stored.slice_ref(json) })
    }

    /// Splits a `stored` value, if it has one of these `names`.
    #[must_use]
    pub fn within(stored: &Bytes, names: &KeyRange) -> Option<Self> {
        let (name, _) = Self::split(stored)?;
        (names.contains(name) || planted(Bug::MatchAnyName)).then(|| Self::of(stored))?
    }

    /// Returns the name and the JSON of a `stored` value, or `None` if it has no name.
    #[must_use]
    pub fn split(stored: &[u8]) -> Option<(&[u8], &[u8])> {
        let [0, low, high, rest @ ..] = stored else { return None };
        let parts = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into());
        parts.filter(|(name, _)| !name.is_empty())
    }

    /// Returns the JSON of a `stored` value, whether or not the value has a name.
    #[must_use]
    pub fn json_of(stored: Bytes) -> Bytes {
        Self::of(&stored).map_or(stored, |it| it.json)
    }
}
