//! Reads JSON lines in the format of `paxosd keys export`, which may also be written by hand or by
//! scripts.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use paxosd_config::Encoding;
use paxosd_etcd::messages::KeyValue;

use super::super::export::ExportedKey;
use crate::input::Lines;
use crate::output::exit::{Exit, Failure};

/// The format of a file is detected from this many bytes at its start.
const FORMAT_DETECTION_BYTES: u64 = 4096;

/// The keys of a file or of standard input.
pub(super) struct KeyLineReader(Lines);

/// A key, and the TTL of its lease in seconds if the line has one.
pub(super) type KeyWithTtl = (KeyValue, Option<i64>);

impl KeyLineReader {
    /// Opens `path`, or returns `None` if it is not a file of JSON lines. A file is validated to
    /// its end first, so that a bad line does not cause a partial import.
    pub(super) fn open_if_json_lines(path: &Path) -> Result<Option<Self>, Failure> {
        let failed = |error| Failure::io(format!("read {}", path.display()), &error);
        if path == Path::new("-") {
            let mut input = BufReader::new(io::stdin());
            if input.fill_buf().map_err(failed)?.is_empty() {
                return Err(empty_input_error("standard input"));
            }
            return Ok(Some(Self(Lines::new(Box::new(input)))));
        }
        if !path.is_file() {
            return Ok(None);
        }
        let open = || File::open(path).map(BufReader::new);
        let mut head = Vec::new();
        open()
            .and_then(|file| file.take(FORMAT_DETECTION_BYTES).read_to_end(&mut head))
            .map_err(failed)?;
        if head.is_empty() {
            return Err(empty_input_error(&path.display().to_string()));
        }
        if !looks_like_json(&head) {
            return Ok(None);
        }
        let lines = || Ok(Self(Lines::new(Box::new(open().map_err(failed)?))));
        let mut checked: Self = lines()?;
        let name_file = |failure: Failure| {
            failure.with_headline(&format!("{} cannot be imported", path.display()))
        };
        while checked.next().map_err(name_file)?.is_some() {}
        lines().map(Some)
    }

    /// Returns the key on the next non-empty line, or `None` at the end of the input.
    pub(super) fn next(&mut self) -> Result<Option<KeyWithTtl>, Failure> {
        while let Some(text) = self.0.next_line_text()? {
            if !text.trim().is_empty() {
                return parse_key_line(&text).map(Some).map_err(|why| {
                    Failure::new(Exit::Error, format!("line {}: {why}", self.0.line_number())).hint(
                        r#"write one object on each line, such as {"key": "a", "value": "1"}"#,
                    )
                });
            }
        }
        Ok(None)
    }
}

fn empty_input_error(input: &str) -> Failure {
    Failure::new(Exit::Error, format!("{input} cannot be imported: it is empty"))
        .hint("check that the export or the snapshot has worked, and has found keys")
}

/// Returns whether `head` is the start of JSON text. A snapshot of etcd begins with zero bytes
/// instead.
fn looks_like_json(head: &[u8]) -> bool {
    Encoding::marked(head).is_some() || matches!(head.trim_ascii_start(), [b'{' | b'[', ..])
}

fn parse_key_line(text: &str) -> Result<KeyWithTtl, String> {
    // Serde would also accept an array as the fields of the struct.
    if !text.trim_start().starts_with('{') {
        return Err("it is not a JSON object".to_owned());
    }
    let line: ExportedKey = serde_json::from_str(text)
        .map_err(|error| error.to_string().replace(" at line 1 column ", " at column "))?;
    // Reject unknown fields. Such a field may be a misspelled `ttl`, and ignoring it would create a
    // key that never expires.
    if let Some(name) = line.unknown.keys().next() {
        return Err(format!("a key has no field `{}`", name.escape_debug()));
    }
    let key = decode_text_or_base64("key", line.key, line.key_base64)?;
    let value = decode_text_or_base64("value", line.value, line.value_base64)?;
    let lease = line.lease.unwrap_or(0);
    if key.is_empty() {
        return Err("the key is empty".to_owned());
    }
    if line.ttl.is_some_and(|ttl| ttl < 1 || lease == 0) {
        return Err("`ttl` must be at least 1, and needs the id of a `lease` beside it".to_owned());
    }
    let create_revision = line.created_revision.unwrap_or(0);
    Ok((KeyValue { key, create_revision, value, lease, ..KeyValue::default() }, line.ttl))
}

/// Decodes the field `name`, which must be given either as text or as Base64.
fn decode_text_or_base64(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Bytes, String> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(coded)) => {
            STANDARD.decode(coded).map(Bytes::from).map_err(|why| format!("{name}_base64: {why}"))
        }
        (Some(_), Some(_)) | (None, None) => {
            Err(format!("it needs either `{name}` or `{name}_base64`"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_text_or_base64_and_perhaps_a_lease() {
        let (key, ttl) =
            parse_key_line(r#"{"key":"a","value_base64":"/w==","lease":7,"ttl":30}"#).unwrap();
        assert_eq!((&key.key[..], &key.value[..]), (&b"a"[..], &b"\xff"[..]));
        assert_eq!((key.lease, ttl), (7, Some(30)));
    }

    #[test]
    fn a_line_that_would_write_something_else_is_refused() {
        for (line, why) in [
            (r#"{"key":"a"}"#, "either `value` or `value_base64`"),
            (r#"{"key":"a","value":null}"#, "either `value` or `value_base64`"),
            (r#"{"key":"a","value":1}"#, "expected a string at column"),
            (r#"{"key":"","value":""}"#, "the key is empty"),
            (r#"{"key":"a","value":"1","ttl":30}"#, "needs the id of a `lease`"),
            (r#"{"key":"a","value":"1","expires":30}"#, "no field `expires`"),
            (r#"{"key":"a","value":"cut"#, "EOF"),
            (r#"["a",null,"1"]"#, "not a JSON object"),
        ] {
            let error = parse_key_line(line).unwrap_err();
            assert!(error.contains(why), "{line}: {error}");
        }
    }
}
