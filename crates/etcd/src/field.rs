//! The types that fields of messages can have, and how each is encoded in protobuf and in JSON.
//!
//! In JSON, 64-bit numbers are strings, bytes are base64, and `null` is the same as an absent
//! field.

use std::fmt;
use std::marker::PhantomData;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use serde::de::{DeserializeOwned, Error as _, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// The maximum number of elements of a list in a request. It is higher than any allowed value of
/// the setting `txn.operations`. The limit is needed because an empty operation takes two bytes on
/// the wire, but hundreds in memory.
const LIST_ELEMENTS_MAX: usize = 16_385;

/// How many characters of an invalid value an error message quotes.
const QUOTED_VALUE_CHARS_MAX: usize = 40;

/// A lenient base64 decoder. Some clients omit the padding, and etcd also ignores trailing bits.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A type that a field can have.
pub(super) trait Field: Default + PartialEq {
    /// Returns whether the field has its default value, and is therefore not encoded.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the field's length in protobuf, including the tag.
    fn protobuf_len(&self, tag: u32) -> usize;

    fn write(&self, tag: u32, to: &mut impl BufMut);

    fn read(
        &mut self,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError>;

    /// Reads the next element of a repeated field into `list`. Enums override this, because
    /// protobuf can pack several of them into one field.
    fn read_repeated(
        list: &mut Vec<Self>,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if list.len() == LIST_ELEMENTS_MAX {
            // Skip the remaining elements. The request already has too many operations, and will be
            // refused.
            return encoding::skip_field(wire, 1, from, context);
        }
        let mut element = Self::default();
        element.read(wire, from, context)?;
        list.push(element);
        Ok(())
    }

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error>;

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;
}

/// Adapts a [`Field`] to serde's `Serialize`.
pub(super) struct Json<'a, T>(pub(super) &'a T);

impl<T: Field> Serialize for Json<'_, T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.to_json(to)
    }
}

/// Adapts a [`Field`] to serde's `Deserialize`.
pub(super) struct FromJson<T>(pub(super) T);

impl<'de, T: Field> Deserialize<'de> for FromJson<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::from_json(from).map(Self)
    }
}

/// Returns whether the JSON key `written` names `field`. Ignores case and underscores, so that both
/// `snake_case` and `camelCase` match.
pub(super) fn matches_field_name(written: &str, field: &str) -> bool {
    /// Returns the bytes of `text` in lower case and without underscores.
    fn normalized_bytes(text: &str) -> impl Iterator<Item = u8> {
        text.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    written == field || normalized_bytes(written).eq(normalized_bytes(field))
}

/// Returns the wire name of a field, without the `r#` of a raw identifier such as `r#type`.
pub(super) fn wire_name(field: &'static str) -> &'static str {
    field.strip_prefix("r#").unwrap_or(field)
}

/// Implements the protobuf methods of [`Field`] with one of prost's encoding modules.
macro_rules! protobuf {
    ($module:ident) => {
        fn protobuf_len(&self, tag: u32) -> usize {
            encoding::$module::encoded_len(tag, self)
        }

        fn write(&self, tag: u32, to: &mut impl BufMut) {
            encoding::$module::encode(tag, self, to);
        }

        fn read(
            &mut self,
            wire: WireType,
            from: &mut impl Buf,
            context: DecodeContext,
        ) -> Result<(), DecodeError> {
            encoding::$module::merge(wire, self, from, context)
        }
    };
}

macro_rules! int64_fields {
    ($($type:ty = $module:ident)*) => {$(
        impl Field for $type {
            protobuf!($module);

            fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }

            fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                deserialize_integer(from)
            }
        }
    )*};
}

int64_fields! { i64 = int64 u64 = uint64 }

macro_rules! plain_fields {
    ($($type:ty = $module:ident)*) => {$(
        impl Field for $type {
            protobuf!($module);

            fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                self.serialize(to)
            }

            fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Option::deserialize(from).map(Option::unwrap_or_default)
            }
        }
    )*};
}

plain_fields! { bool = bool String = string }

impl Field for u32 {
    protobuf!(uint32);

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.serialize(to)
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        deserialize_integer(from)
    }
}

impl Field for Bytes {
    protobuf!(bytes);

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(self))
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text: Option<String> = Option::deserialize(from)?;
        let text = text.unwrap_or_default();
        // Try the standard alphabet first, which most clients use. Then allow line breaks and the
        // URL-safe alphabet.
        let decoded = BASE64.decode(&text).or_else(|_| {
            BASE64.decode(text.replace(['\r', '\n'], "").replace('-', "+").replace('_', "/"))
        });
        decoded.map(Self::from).map_err(D::Error::custom)
    }
}

/// An optional field. `Some` is encoded even if it holds the default value.
impl<T: Field> Field for Option<T> {
    fn protobuf_len(&self, tag: u32) -> usize {
        self.as_ref().map_or(0, |it| it.protobuf_len(tag))
    }

    fn write(&self, tag: u32, to: &mut impl BufMut) {
        if let Some(item) = self {
            item.write(tag, to);
        }
    }

    fn read(
        &mut self,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.get_or_insert_default().read(wire, from, context)
    }

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.as_ref().map(Json).serialize(to)
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let found: Option<FromJson<T>> = Option::deserialize(from)?;
        Ok(found.map(|item| item.0))
    }
}

impl<T: Field> Field for Vec<T> {
    fn protobuf_len(&self, tag: u32) -> usize {
        self.iter().map(|item| item.protobuf_len(tag)).sum()
    }

    fn write(&self, tag: u32, to: &mut impl BufMut) {
        for item in self {
            item.write(tag, to);
        }
    }

    fn read(
        &mut self,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        T::read_repeated(self, wire, from, context)
    }

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter().map(Json))
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ListVisitor(PhantomData))
    }
}

/// The serde visitor for a repeated field. It enforces `LIST_ELEMENTS_MAX`.
struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Field> Visitor<'de> for ListVisitor<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(FromJson(element)) = from.next_element()? {
            if list.len() == LIST_ELEMENTS_MAX {
                return Err(A::Error::custom(format!(
                    "a list has more than {LIST_ELEMENTS_MAX} elements"
                )));
            }
            list.push(element);
        }
        Ok(list)
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<Vec<T>, E> {
        Ok(Vec::new())
    }
}

/// Marks the message types, so that a message can be a field of another message.
pub(super) trait NestedMessage:
    Message + Default + PartialEq + Serialize + DeserializeOwned
{
}

impl<T: NestedMessage> Field for T {
    protobuf!(message);

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.serialize(to)
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::deserialize(from)
    }
}

/// Reads an integer, which may be written as a string. Parses the raw JSON text, because going
/// through a float would round large numbers such as lease ids.
fn deserialize_integer<'de, D: Deserializer<'de>, T: TryFrom<i128> + Default>(
    from: D,
) -> Result<T, D::Error> {
    let written = Box::<RawValue>::deserialize(from)?;
    let number = match written.get() {
        "null" => Some(T::default()),
        text if text.starts_with('"') => {
            serde_json::from_str::<String>(text).ok().and_then(|text| parse_integer(&text))
        }
        text => parse_integer(text),
    };
    number.ok_or_else(|| {
        let shown: String = written.get().chars().take(QUOTED_VALUE_CHARS_MAX).collect();
        D::Error::invalid_value(Unexpected::Other(&shown), &"a whole number")
    })
}

/// Parses a number such as `30`, `30.0` or `3e1`. Returns `None` unless it is an integer that fits
/// into `T`.
pub(super) fn parse_integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    if let Ok(number) = text.parse::<i128>() {
        return T::try_from(number).ok();
    }
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if whole.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let exponent = i128::from(exponent.parse::<i64>().ok()?);
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return T::try_from(0).ok();
    }
    let length = |text: &str| i128::try_from(text.len()).ok();
    let zeros = u32::try_from(exponent + length(whole)? - length(significant)?).ok()?;
    let number = significant.parse::<i128>().ok()?.checked_mul(10_i128.checked_pow(zeros)?)?;
    T::try_from(sign * number).ok()
}
