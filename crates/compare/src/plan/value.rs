//! The values and names that are written: each value unlike every other, and base64 of them.

use std::fmt::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;

use super::cell::{BULK_VALUES, VALUE_BYTES};

/// Each value begins with its number and a space.
const NUMBER_BYTES: usize = 17;

const FILLER: &str =
    "the same filler for every system, so that none has less to carry and to keep ";

/// The value numbered `number`: printable, with no letter that JSON escapes.
pub(crate) fn value(number: u64) -> String {
    text(number, VALUE_BYTES)
}

/// Likewise, with so many `bytes`, and at least [`NUMBER_BYTES`].
pub(crate) fn sized(number: u64, bytes: usize) -> Bytes {
    text(number, bytes).into()
}

/// The number of a value.
pub(crate) fn number_in(value: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(value.get(..NUMBER_BYTES - 1)?).ok()?, 16).ok()
}

fn text(number: u64, bytes: usize) -> String {
    let mut value = String::with_capacity(bytes);
    write!(value, "{number:016x} ").expect("a string takes all that is written");
    while value.len() < bytes {
        let left = bytes - value.len();
        value.push_str(FILLER.get(..left.min(FILLER.len())).unwrap_or_default());
    }
    value
}

/// The name of the value numbered `number`, where a system wants one.
pub(crate) fn key(number: u64) -> String {
    format!("/compare-{number:016x}")
}

/// `bytes` in base64 with padding, as etcd's JSON wants them.
pub(crate) fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

pub(crate) fn bulk_numbers(number: u64) -> std::ops::Range<u64> {
    let first = number * BULK_VALUES;
    first..first + BULK_VALUES
}

pub(crate) fn bulk_key(number: u64) -> String {
    format!("{}-bulk", key(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_as_long_as_they_should_be_and_all_different() {
        let (one, other) = (value(1), value(u64::MAX));
        assert_eq!((one.len(), other.len()), (VALUE_BYTES, VALUE_BYTES));
        assert_ne!(one, other);
        assert_eq!(serde_json::to_string(&one).unwrap().len(), VALUE_BYTES + 2);
    }

    #[test]
    fn base64_is_that_of_rfc_4648() {
        let cases = [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
            ("fooba", "Zm9vYmE="),
            ("foobar", "Zm9vYmFy"),
        ];
        for (plain, coded) in cases {
            assert_eq!(base64(plain.as_bytes()), coded);
        }
        assert_eq!(base64(&[0xfb, 0xff, 0xfe]), "+//+");
    }
}
