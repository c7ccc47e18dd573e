//! Named values, also called events: values in the replicated list of values that have a name in
//! the key space (ADR 0072).
//!
//! The name is part of the stored value: a zero byte, the name's length as a little-endian `u16`,
//! the name, and then the JSON. No JSON text begins with a zero byte, so named and unnamed values
//! cannot be confused.
//!
//! One byte of white space before the JSON records the [`Sender`]. No caller can supply that byte,
//! because a value is stored without the white space around it. It needs no format version: a
//! binary that does not know it keeps it, and returns it as a part of valid JSON.

use bytes::Bytes;

use super::{KeyRange, Scope};
use crate::types::planted::{Bug, planted};

/// Precedes the JSON of an event from a caller that may write all keys.
const UNLIMITED_MARK: u8 = b' ';

/// Precedes the JSON of an event from a caller that is limited to prefixes.
const LIMITED_MARK: u8 = b'\t';

/// What kind of caller has appended an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A caller that may write all keys, and so may also append values without a name.
    Unlimited,
    /// A caller that may write only some keys.
    Limited,
    /// The event was appended through a node that did not record its sender.
    Unknown,
}

impl Sender {
    /// Returns the kind of a caller with this `scope`.
    #[must_use]
    pub fn of(scope: &Scope) -> Self {
        let [_, writes_all] = scope.reaches_all();
        if writes_all { Self::Unlimited } else { Self::Limited }
    }
}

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
        Self::encode(name, &[], json)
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
        Self::parts(stored).map(|(name, _, json)| (name, json))
    }

    /// Returns who has appended a `stored` value, or `None` if it has no name.
    #[must_use]
    pub fn sender(stored: &[u8]) -> Option<Sender> {
        Self::parts(stored).map(|(_, sender, _)| sender)
    }

    /// Returns the `stored` value with this `sender`. A value without a name stays as it is.
    #[must_use]
    pub fn sent_by(stored: &Bytes, sender: Sender) -> Bytes {
        let mark: &[u8] = match sender {
            Sender::Unlimited => &[UNLIMITED_MARK],
            Sender::Limited => &[LIMITED_MARK],
            Sender::Unknown => &[],
        };
        let marked = Self::split(stored).and_then(|(name, json)| Self::encode(name, mark, json));
        marked.unwrap_or_else(|| stored.clone())
    }

    /// Returns the JSON of a `stored` value, whether or not the value has a name.
    #[must_use]
    pub fn json_of(stored: Bytes) -> Bytes {
        Self::of(&stored).map_or(stored, |it| it.json)
    }

    fn encode(name: &[u8], mark: &[u8], json: &[u8]) -> Option<Bytes> {
        let length = u16::try_from(name.len()).ok()?;
        let stored = || [&[0][..], &length.to_le_bytes(), name, mark, json].concat().into();
        (1..=Self::NAME_BYTES_MAX).contains(&length).then(stored)
    }

    fn parts(stored: &[u8]) -> Option<(&[u8], Sender, &[u8])> {
        let [0, low, high, rest @ ..] = stored else { return None };
        let (name, text) = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into())?;
        let (sender, json) = match text {
            [UNLIMITED_MARK, json @ ..] => (Sender::Unlimited, json),
            [LIMITED_MARK, json @ ..] => (Sender::Limited, json),
            json => (Sender::Unknown, json),
        };
        (!name.is_empty()).then_some((name, sender, json))
    }
}
