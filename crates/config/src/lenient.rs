//! Deserializes settings leniently: accepts other spellings of a value if their meaning is clear,
//! such as `"1000"` for a number or `INFO` for `info`.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::StringDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IntoDeserializer, SeqAccess, Visitor,
};

use super::schema::{LogFormat, LogLevel, TlsMode};
use super::units::Unit;

/// Parses `text` as a number of `unit`, or as a plain number if there is no unit. The error is a
/// message for the user.
pub(super) fn parse_number(text: &str, unit: Option<Unit>) -> Result<u64, String> {
    match unit {
        Some(unit) => unit.read(text),
        None => text.trim().parse().map_err(|_| format!("`{text}` is not valid")),
    }
}

/// Parses `true` or `false`, ignoring case and surrounding whitespace.
pub(super) fn parse_flag(text: &str) -> Option<bool> {
    text.trim().to_ascii_lowercase().parse().ok()
}

/// Returns whether `text` equals `word`, ignoring case and surrounding whitespace.
pub(super) fn is_word(text: &str, word: &str) -> bool {
    text.trim().eq_ignore_ascii_case(word)
}

/// A type of setting that can be deserialized from any accepted spelling.
pub(super) trait Lenient: Sized {
    /// Reads a value in any accepted spelling.
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;

    /// Like `read`, for a setting with the given unit. Only numbers use the unit.
    fn read_with_unit<'de, D: Deserializer<'de>>(
        from: D,
        _: Option<Unit>,
    ) -> Result<Self, D::Error> {
        Self::read(from)
    }
}

/// A serde seed that deserializes one setting in the unit that the setting's name implies.
pub(super) struct SettingSeed<T>(Option<Unit>, PhantomData<T>);

impl<T> SettingSeed<T> {
    /// Creates the seed for the setting `name`.
    pub(super) fn named(name: &str) -> Self {
        Self(Unit::of_setting(name), PhantomData)
    }
}

impl<'de, T: Lenient> DeserializeSeed<'de> for SettingSeed<T> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<T, D::Error> {
        T::read_with_unit(from, self.0)
    }
}

/// Deserializes a field of a node or a machine. Used in `#[serde(deserialize_with)]`.
pub(super) fn read<'de, T: Lenient, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::read(from)
}

impl Lenient for String {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::deserialize(from)
    }
}

impl Lenient for bool {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match from.deserialize_any(ScalarVisitor)? {
            Scalar::Flag(value) => Ok(value),
            Scalar::Number(number) => {
                Err(D::Error::custom(format!("{number} is not true or false")))
            }
            Scalar::Text(text) => parse_flag(&text)
                .ok_or_else(|| D::Error::custom(format!("`{text}` is not true or false"))),
        }
    }
}

macro_rules! lenient_numbers {
    ($($type:ty)+) => {$(
        impl Lenient for $type {
            fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Self::read_with_unit(from, None)
            }

            fn read_with_unit<'de, D: Deserializer<'de>>(
                from: D,
                unit: Option<Unit>,
            ) -> Result<Self, D::Error> {
                let found = match from.deserialize_any(ScalarVisitor)? {
                    Scalar::Number(value) => Some(value),
                    Scalar::Text(text) => parse_number(&text, unit).ok(),
                    Scalar::Flag(_) => None,
                };
                let fits = found.and_then(|value| value.try_into().ok());
                fits.ok_or_else(|| D::Error::custom("this is not a valid number"))
            }
        }
    )+};
}

lenient_numbers!(u16 u64 usize);

impl<T: Lenient> Lenient for Option<T> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::read_with_unit(from, None)
    }

    fn read_with_unit<'de, D: Deserializer<'de>>(
        from: D,
        unit: Option<Unit>,
    ) -> Result<Self, D::Error> {
        T::read_with_unit(from, unit).map(Some)
    }
}

impl Lenient for Vec<String> {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(StringListVisitor)
    }
}

/// A visitor for a list of strings. Also accepts one comma-separated string, which is how an
/// environment variable gives a list.
struct StringListVisitor;

impl<'de> Visitor<'de> for StringListVisitor {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of texts")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut items: S) -> Result<Self::Value, S::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect()
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        Ok(items.map(str::to_owned).collect())
    }
}

impl<T: Lenient> Lenient for [T; 4] {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(<[Item<T>; 4]>::deserialize(from)?.map(|Item(item)| item))
    }
}

/// An item of a list, in any accepted spelling.
struct Item<T>(T);

impl<'de, T: Lenient> Deserialize<'de> for Item<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::read(from).map(Self)
    }
}

macro_rules! lenient_enums {
    ($($type:ty)+) => {$(
        impl Lenient for $type {
            fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = String::deserialize(from)?.trim().to_ascii_lowercase();
                let text: StringDeserializer<D::Error> = text.into_deserializer();
                Self::deserialize(text)
            }
        }
    )+};
}

lenient_enums!(LogLevel LogFormat TlsMode);

/// A YAML scalar, before it is converted to the setting's type.
enum Scalar {
    Flag(bool),
    Number(u64),
    Text(String),
}

/// A visitor that accepts a boolean, a non-negative integer or a string.
struct ScalarVisitor;

impl Visitor<'_> for ScalarVisitor {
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

#[cfg(test)]
mod tests {
    use crate::{Config, Env};

    fn parse(settings: &str, env: &[(&str, &str)]) -> Result<Config, String> {
        let text = format!("machines: [{{name: m, host: 127.0.0.1, number: 1}}]\n{settings}");
        let env: Env =
            env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Config::parse("cluster.yaml".to_owned(), text, &env).map_err(|error| error.to_string())
    }

    #[test]
    fn sizes_and_durations_take_units_in_the_file_and_in_the_environment() {
        let file = "keys: {max_bytes: 8GiB, history_minutes: 2h}\n\
                    learner: {retain_hours: 30d, retain_bytes: 8Gi}\n\
                    election: {timeout_ms: 400}";
        let config = parse(file, &[("PAXOSD__CLIENT__TIMEOUT_MS", "1m")]).unwrap();
        let (keys, learner) = (&config.keys, &config.learner);
        assert_eq!((keys.max_bytes, keys.history_minutes), (Some(8 << 30), Some(120)));
        assert_eq!((learner.retain_hours, learner.retain_bytes), (720, 8 << 30));
        assert_eq!((config.election.timeout_ms, config.client.timeout_ms), (400, 60_000));
    }

    #[test]
    fn a_wrong_unit_is_explained() {
        for (file, why) in [
            ("learner: {retain_hours: 90m}", "is not a whole number of hours"),
            ("learner: {retain_values: 8Gi}", "`8Gi` is not valid"),
            ("keys: {max_bytes: 15d}", "or a size such as"),
            ("keys: {max_bytes: 1KiB}", "1024 is below 1048576"),
        ] {
            let error = parse(file, &[]).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn origins_are_a_list_or_have_commas_between_them() {
        let both = ["https://a.example", "http://[::1]:3000"];
        let file = format!("api: {{cors_origins: {both:?}}}");
        let other = ("PAXOSD__LOG__LEVEL", "warn");
        assert_eq!(parse(&file, &[other]).unwrap().api.cors_origins, both);
        let variable = ("PAXOSD__API__CORS_ORIGINS", &*both.join(", "));
        assert_eq!(parse("", &[variable]).unwrap().api.cors_origins, both);
        for wrong in ["*", "a.example", "https://a.example/", "https://a.example:443", "null"] {
            let error = parse(&format!("api: {{cors_origins: ['{wrong}']}}"), &[]).unwrap_err();
            assert!(error.contains("is not a valid origin"), "{error}");
        }
    }
}
