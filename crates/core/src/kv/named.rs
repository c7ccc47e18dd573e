//! A value of the list with a name in the key space: an event (ADR 0072).
//!
//! The name is a part of the stored value: a zero, its length, the name, and then the JSON. No JSON
//! begins with a zero.

use bytes::Bytes;

/// A stored value, taken apart.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    /// It is not empty.
    pub name: Bytes,
    /// The value itself.
    pub json: Bytes,
}

impl Named {
    /// The longest name.
    pub const NAME_BYTES_MAX: u16 = 1024;

    /// The value to store. `None` if the name is empty or too long.
    #[must_use]
    pub fn join(name: &[u8], json: &[u8]) -> Option<Bytes> {
        let length = u16::try_from(name.len()).ok()?;
        let stored = || [&[0][..], &length.to_le_bytes(), name, json].concat().into();
        (1..=Self::NAME_BYTES_MAX).contains(&length).then(stored)
    }

    /// `None` if the `stored` value has no name.
    #[must_use]
    pub fn of(stored: &Bytes) -> Option<Self> {
        let [0, low, high, rest @ ..] = &**stored else { return None };
        let (name, json) = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into())?;
        let named = || Self { name: stored.slice_ref(name), json: stored.slice_ref(json) };
        (!name.is_empty()).then(named)
    }

    /// The JSON of a `stored` value, with a name or without.
    #[must_use]
    pub fn json_of(stored: Bytes) -> Bytes {
        Self::of(&stored).map_or(stored, |it| it.json)
    }
}
