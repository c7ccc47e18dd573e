//! The bodies of requests and responses, and the encoding of bytes in URLs and in JSON.

pub(crate) mod events;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod list;
pub(crate) mod problem;
pub(crate) mod range;
pub(crate) mod store;
pub(crate) mod txn;

use std::borrow::Cow;

use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine as _};
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// The maximum number of keys, leases or locks in one response.
pub(crate) const PAGE_ITEMS_MAX: u64 = 10_000;

/// The longest key or name, after URL encoding, that can be the `after` parameter of the next page.
pub(crate) const AFTER_PARAMETER_BYTES_MAX: usize = 32 << 10;

/// The characters that are percent-encoded in URLs.
const ESCAPED_CHARS: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Percent-encodes `bytes` for a URL. Slashes are kept.
pub(crate) fn url_encode(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED_CHARS).to_string()
}

/// Encodes `bytes` as the pair of JSON fields `NAME` and `NAME_base64`. The first is set for valid
/// UTF-8, and the second otherwise.
pub(crate) fn to_text_or_base64<'a, T: From<&'a str>>(
    bytes: &'a [u8],
) -> (Option<T>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) => (Some(text.into()), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

/// Decodes the pair of JSON fields `NAME` and `NAME_base64`.
fn from_text_or_base64(
    text: Option<Cow<'_, str>>,
    base64: Option<String>,
) -> Result<Bytes, DecodeError> {
    match text {
        Some(text) => Ok(text.into_owned().into()),
        None => STANDARD.decode(base64.unwrap_or_default()).map(Bytes::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_as_text_or_in_base64() {
        assert_eq!(from_text_or_base64(Some("a".into()), None).unwrap(), "a");
        assert_eq!(from_text_or_base64(None, Some("/w==".into())).unwrap(), &b"\xff"[..]);
        assert!(from_text_or_base64(None, Some("?".into())).is_err());
    }
}
