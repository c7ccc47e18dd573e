//! The types of the fields of messages: how each is written as protobuf and as JSON.
//!
//! In JSON, 64-bit numbers are strings, bytes are base64, and `null` is the same as nothing.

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

/// The most elements of a list in a request: more than `txn.operations` can allow. An empty
/// operation takes two bytes here, and hundreds in memory.
const ELEMENTS_MAX: usize = 16_385;

/// How much of a wrong value an error repeats.
const SHOWN_CHARS_MAX: usize = 40;

/// Some clients leave out the padding. etcd also ignores the bits that are left over at the end.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A type that a field can have.
pub(super) trait Field: Default + PartialEq {
    /// Whether the field is left out.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The length as protobuf, with the tag.
    fn size(&self, tag: u32) -> usize;

    fn write(&self, tag: u32, to: &mut impl BufMut);

    fn read(
        &mut self,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError>;

    /// Reads one more element of a list. Numbers may come several at once.
    fn read_more(
        list: &mut Vec<Self>,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if list.len() == ELEMENTS_MAX {
            // The rest is left out. The request has too many operations anyway, and is refused.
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

/// Writes a field as JSON.
pub(super) struct Json<'a, T>(pub(super) &'a T);

impl<T: Field> Serialize for Json<'_, T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.to_json(to)
    }
}

/// A field that was read as JSON.
pub(super) struct OfJson<T>(pub(super) T);

impl<'de, T: Field> Deserialize<'de> for OfJson<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::from_json(from).map(Self)
    }
}

/// Whether a field of this name is meant. Names may also be written `likeThis`.
pub(super) fn is_named(written: &str, field: &str) -> bool {
    fn letters(text: &str) -> impl Iterator<Item = u8> {
        text.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    written == field || letters(written).eq(letters(field))
}

/// The name of a field, which may be a word of Rust.
pub(super) fn name(field: &'static str) -> &'static str {
    field.strip_prefix("r#").unwrap_or(field)
}

/// The functions for protobuf, from one of prost's modules.
macro_rules! protobuf {
    ($module:ident) => {
        fn size(&self, tag: u32) -> usize {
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

macro_rules! long_numbers {
    ($($type:ty = $module:ident)*) => {$(
        impl Field for $type {
            protobuf!($module);

            fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }

            fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                number(from)
            }
        }
    )*};
}

long_numbers! { i64 = int64 u64 = uint64 }

macro_rules! plain {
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

plain! { bool = bool String = string }

impl Field for u32 {
    protobuf!(uint32);

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.serialize(to)
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        number(from)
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
        // Most texts have the usual alphabet and no line breaks, so that is tried first.
        let decoded = BASE64.decode(&text).or_else(|_| {
            BASE64.decode(text.replace(['\r', '\n'], "").replace('-', "+").replace('_', "/"))
        });
        decoded.map(Self::from).map_err(D::Error::custom)
    }
}

/// Something that may be absent.
impl<T: Field> Field for Option<T> {
    fn size(&self, tag: u32) -> usize {
        self.as_ref().map_or(0, |it| it.size(tag))
    }

    fn write(&self, tag: u32, to: &mut impl BufMut) {
        if let Some(it) = self {
            it.write(tag, to);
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
        let found: Option<OfJson<T>> = Option::deserialize(from)?;
        Ok(found.map(|it| it.0))
    }
}

impl<T: Field> Field for Vec<T> {
    fn size(&self, tag: u32) -> usize {
        self.iter().map(|it| it.size(tag)).sum()
    }

    fn write(&self, tag: u32, to: &mut impl BufMut) {
        for it in self {
            it.write(tag, to);
        }
    }

    fn read(
        &mut self,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        T::read_more(self, wire, from, context)
    }

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter().map(Json))
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(List(PhantomData))
    }
}

/// Reads a list.
struct List<T>(PhantomData<T>);

impl<'de, T: Field> Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(OfJson(element)) = from.next_element()? {
            if list.len() == ELEMENTS_MAX {
                return Err(A::Error::custom(format!(
                    "a list has more than {ELEMENTS_MAX} elements"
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

/// A message inside of another one.
pub(super) trait Part: Message + Default + PartialEq + Serialize + DeserializeOwned {}

impl<T: Part> Field for T {
    protobuf!(message);

    fn to_json<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.serialize(to)
    }

    fn from_json<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::deserialize(from)
    }
}

/// Reads a whole number, which may be written as a string. It reads the text itself, because a
/// float would round the id of a lease.
fn number<'de, D: Deserializer<'de>, T: TryFrom<i128> + Default>(from: D) -> Result<T, D::Error> {
    let written = Box::<RawValue>::deserialize(from)?;
    let number = match written.get() {
        "null" => Some(T::default()),
        text if text.starts_with('"') => {
            serde_json::from_str::<String>(text).ok().and_then(|text| whole_number(&text))
        }
        text => whole_number(text),
    };
    number.ok_or_else(|| {
        let shown: String = written.get().chars().take(SHOWN_CHARS_MAX).collect();
        D::Error::invalid_value(Unexpected::Other(&shown), &"a whole number")
    })
}

/// The number in `text`, such as `30`, `30.0` or `3e1`, if it is whole and fits into `T`.
pub(super) fn whole_number<T: TryFrom<i128>>(text: &str) -> Option<T> {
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
