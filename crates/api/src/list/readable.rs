//! Checks that ordinary JSON parsers can read a value before it enters the list.
//!
//! A page of `/read` contains the values of all writers, and a value stays for good. One value that
//! a parser refuses would therefore keep every reader from the values around it. JSON's grammar
//! allows three such things: any depth, any number, and half of a surrogate pair.

use std::fmt;

use paxosd_http::Problem;
use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// How many arrays and objects may enclose a part of a value. Ruby's parser stops at 100 levels and
/// Rust's at 128, and a response adds a few levels of its own.
const DEPTH_MAX: usize = 90;

/// Refuses a value that is nested too deeply, has a number beyond the range of a 64-bit float, or
/// has a string that is not Unicode.
pub(super) fn check_readable(value: &RawValue) -> Result<(), Problem> {
    let mut parser = serde_json::Deserializer::from_str(value.get());
    Part { depth: 0 }.deserialize(&mut parser).map_err(|error| {
        Problem::bad_request("Unreadable value")
            .detail(format!("many JSON parsers could not read this value: {error} of the value"))
            .hint("send such data inside a string")
    })
}

/// Parses a part of a value completely, and discards it. Serde's `IgnoredAny` would skip numbers
/// and strings without decoding them.
#[derive(Clone, Copy)]
struct Part {
    /// How many arrays and objects enclose the part.
    depth: usize,
}

impl Part {
    fn child<E: Error>(self) -> Result<Self, E> {
        if self.depth == DEPTH_MAX {
            return Err(E::custom(format!("more than {DEPTH_MAX} levels of nesting")));
        }
        Ok(Self { depth: self.depth + 1 })
    }
}

impl<'de> DeserializeSeed<'de> for Part {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Part {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut items: S) -> Result<(), S::Error> {
        let child = self.child()?;
        while items.next_element_seed(child)?.is_some() {}
        Ok(())
    }

    fn visit_map<M: MapAccess<'de>>(self, mut fields: M) -> Result<(), M::Error> {
        let child = self.child()?;
        while fields.next_entry_seed(child, child)?.is_some() {}
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_readable(json: &str) -> bool {
        check_readable(serde_json::from_str(json).unwrap()).is_ok()
    }

    fn nested(depth: usize) -> String {
        format!("{}{{}}{}", r#"{"a":"#.repeat(depth - 1), "}".repeat(depth - 1))
    }

    #[test]
    fn ordinary_values_are_readable() {
        let brackets = format!("\"{}\"", "[".repeat(1000));
        let mixed = r#"[null, true, -1, 1e308, 123456789012345678901234567890, "\ud83d\ude00"]"#;
        for json in [&nested(DEPTH_MAX), &brackets, mixed] {
            assert!(is_readable(json), "{json}");
        }
    }

    #[test]
    fn a_value_that_stops_other_parsers_is_refused() {
        let (deep, long) = (nested(DEPTH_MAX + 1), "9".repeat(5000));
        for json in [&deep, &long, "[1e400]", r#""\ud83d""#, r#"{"\udc00": 1}"#] {
            assert!(!is_readable(json), "{json}");
        }
    }
}
