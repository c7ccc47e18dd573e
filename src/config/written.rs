//! Accepts other spellings of a value if their meaning is clear, such as `"1000"` for a number or
//! `INFO` for a word.

use std::fmt;

use serde::de::value::StringDeserializer;
use serde::de::{Deserialize, Deserializer, Error, IntoDeserializer, Visitor};

use super::schema::{LogFormat, LogLevel, TlsMode};

/// Reads `text` as a number.
pub(super) fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// Reads `text` as a flag.
pub(super) fn flag(text: &str) -> Option<bool> {
    text.trim().to_ascii_lowercase().parse().ok()
}

/// Whether `text` is `word`, ignoring upper and lower case.
pub(super) fn is_word(text: &str, word: &str) -> bool {
    text.trim().eq_ignore_ascii_case(word)
}

/// A type that settings can have.
pub(super) trait Written: Sized {
    /// Reads a value in any accepted spelling.
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;
}

/// Reads a setting. `schema` passes this function to serde.
pub(super) fn read<'de, T: Written, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::read(from)
}

impl Written for String {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::deserialize(from)
    }
}

impl Written for bool {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match from.deserialize_any(AnyScalar)? {
            Scalar::Flag(it) => Ok(it),
            Scalar::Number(number) => {
                Err(D::Error::custom(format!("{number} is not true or false")))
            }
            Scalar::Text(text) => flag(&text)
                .ok_or_else(|| D::Error::custom(format!("`{text}` is not true or false"))),
        }
    }
}

macro_rules! written_numbers {
    ($($type:ty)+) => {$(
        impl Written for $type {
            fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let found = match from.deserialize_any(AnyScalar)? {
                    Scalar::Number(it) => Some(it),
                    Scalar::Text(text) => number(&text),
                    Scalar::Flag(_) => None,
                };
                let fits = found.and_then(|it| it.try_into().ok());
                fits.ok_or_else(|| D::Error::custom("this is not a valid number"))
            }
        }
    )+};
}

written_numbers!(u16 u64 usize);

impl<T: Written> Written for Option<T> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::read(from).map(Some)
    }
}

impl<T: Written> Written for [T; 4] {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(<[Item<T>; 4]>::deserialize(from)?.map(|Item(it)| it))
    }
}

/// An item of a list, in any accepted spelling.
struct Item<T>(T);

impl<'de, T: Written> Deserialize<'de> for Item<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::read(from).map(Self)
    }
}

macro_rules! written_words {
    ($($type:ty)+) => {$(
        impl Written for $type {
            fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = String::deserialize(from)?.trim().to_ascii_lowercase();
                let text: StringDeserializer<D::Error> = text.into_deserializer();
                Self::deserialize(text)
            }
        }
    )+};
}

written_words!(LogLevel LogFormat TlsMode);

/// A value whose type depends on how it is written.
enum Scalar {
    Flag(bool),
    Number(u64),
    Text(String),
}

struct AnyScalar;

impl Visitor<'_> for AnyScalar {
    type Value = Scalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number, a flag or a text")
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Scalar, E> {
        Ok(Scalar::Flag(flag))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Scalar, E> {
        Ok(Scalar::Number(number))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Scalar, E> {
        number.try_into().map(Scalar::Number).map_err(|_| E::custom("it must not be negative"))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Scalar, E> {
        Ok(Scalar::Text(text.to_owned()))
    }
}
