//! Reads lines and values from files and standard input. Accepts the encodings and line endings
//! that editors and shells produce: UTF-8 or UTF-16, and LF or CRLF.

use std::fmt;
use std::io::{self, BufRead, Read};

use bytes::Bytes;
use paxosd_config::Encoding;
use serde_json::value::RawValue;

use crate::output::exit::{Exit, Failure};

/// The maximum size of one value or line. No cluster can be configured to accept more.
pub(crate) const INPUT_BYTES_MAX: u64 = 256 << 20;

/// The lines of a file or of standard input.
pub(crate) struct Lines {
    input: Box<dyn BufRead>,
    /// The encoding of the input. `None` until the first line has been read.
    encoding: Option<Encoding>,
    /// How many lines were read.
    last_line_number: u64,
}

impl Lines {
    pub(crate) fn new(input: Box<dyn BufRead>) -> Self {
        Self { input, encoding: None, last_line_number: 0 }
    }

    /// Returns the number of the last line that was read. The first line has number 1.
    pub(crate) const fn line_number(&self) -> u64 {
        self.last_line_number
    }

    /// Reads the next line, without its line ending. Returns `None` at the end of the input.
    pub(crate) fn next_line_text(&mut self) -> Result<Option<String>, Failure> {
        let mut bytes = Vec::new();
        self.read_line(&mut bytes).map_err(|error| Failure::io("read the lines", &error))?;
        if bytes.is_empty() {
            return Ok(None);
        }
        self.last_line_number += 1;
        let line = self.last_line_number;
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => self.detect_encoding(&mut bytes)?,
        };
        // A line that is too long was not read to its end; `as_text` refuses it.
        let is_long = u64::try_from(bytes.len()).is_ok_and(|length| length > INPUT_BYTES_MAX);
        // A file with CR line endings has no LF, so all of it was read as the first line.
        if line == 1 && !bytes.contains(&b'\n') && bytes.trim_ascii_end().contains(&b'\r') {
            let message = "line 1: the lines of this file end with a carriage return alone";
            return Err(Failure::new(Exit::Usage, message).hint("save it with line feeds"));
        }
        let mut text = if encoding == Encoding::Utf8 || is_long {
            as_text(format_args!("line {line}: it"), bytes)?
        } else {
            encoding.decode(&bytes).map_err(|error| {
                Failure::new(Exit::Usage, format!("line {line}: {error}"))
                    .hint("save the file as UTF-8")
            })?
        };
        for end in ['\n', '\r'] {
            if text.ends_with(end) {
                text.pop();
            }
        }
        Ok(Some(text))
    }

    /// Finds the encoding from the first line, and removes the byte order mark.
    fn detect_encoding(&mut self, bytes: &mut Vec<u8>) -> Result<Encoding, Failure> {
        let (encoding, mark) = Encoding::marked(bytes).unwrap_or((Encoding::Utf8, 0));
        self.encoding = Some(encoding);
        drop(bytes.drain(..mark));
        // UTF-16 without a byte order mark is refused instead of decoded. The detection is only a
        // guess, because a value may contain zero bytes, although that is rare.
        let looks_like_utf16 = |pair: &[u8; 2]| Encoding::guessed(pair) != Encoding::Utf8;
        let (pairs, _) = bytes.as_chunks();
        if encoding == Encoding::Utf8 && bytes.len() > 2 && pairs.iter().all(looks_like_utf16) {
            let message = "line 1: it looks like UTF-16, but has no byte order mark";
            return Err(Failure::new(Exit::Usage, message).hint("save the file as UTF-8"));
        }
        Ok(encoding)
    }

    /// Appends the next line, with its line ending, to `bytes`. Appends nothing at the end of the
    /// input.
    fn read_line(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        let mut input = (&mut self.input).take(INPUT_BYTES_MAX + 1);
        while input.read_until(b'\n', bytes)? > 0 {
            let encoding = self.encoding.or(Encoding::marked(bytes).map(|(encoding, _)| encoding));
            // In UTF-16 a newline has two bytes, and both must match.
            let is_complete = match encoding {
                None | Some(Encoding::Utf8) => true,
                Some(Encoding::Utf16Be) => {
                    bytes.len().is_multiple_of(2) && bytes.ends_with(b"\0\n")
                }
                Some(Encoding::Utf16Le) if bytes.len().is_multiple_of(2) => false,
                Some(Encoding::Utf16Le) => {
                    input.by_ref().take(1).read_to_end(bytes)?;
                    bytes.ends_with(b"\n\0")
                }
            };
            if is_complete {
                break;
            }
        }
        Ok(())
    }
}

/// Converts `bytes` to text. Fails if they are too long or not UTF-8; `what` names the input in
/// that error.
pub(crate) fn as_text(what: impl fmt::Display, bytes: Vec<u8>) -> Result<String, Failure> {
    if u64::try_from(bytes.len()).is_ok_and(|length| length > INPUT_BYTES_MAX) {
        let message = format!("{what} has more than {INPUT_BYTES_MAX} bytes");
        return Err(Failure::new(Exit::Usage, message));
    }
    String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        Failure::new(Exit::Usage, format!("{what} is not UTF-8 at byte {at}"))
            .hint("save text as UTF-8; encode other bytes first, as with base64")
    })
}

/// Reads all of standard input as one value.
pub(crate) fn read_stdin_bytes() -> Result<Bytes, Failure> {
    let mut bytes = Vec::new();
    let read = io::stdin().lock().take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::io("read standard input", &error))?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > INPUT_BYTES_MAX) {
        let message = format!("the value has more than {INPUT_BYTES_MAX} bytes");
        return Err(Failure::new(Exit::Refused, message).hint("store smaller values"));
    }
    Ok(bytes.into())
}

/// Returns `text` as a JSON value: parsed if `is_json`, and otherwise as a JSON string.
pub(crate) fn as_json(text: String, is_json: bool) -> Result<Box<RawValue>, Failure> {
    if is_json {
        return RawValue::from_string(text).map_err(|error| {
            Failure::new(Exit::Usage, format!("the value is not JSON: {error}"))
                .hint("leave out --json to write it as a string")
        });
    }
    serde_json::value::to_raw_value(&text)
        .map_err(|error| Failure::new(Exit::Error, format!("cannot encode the value: {error}")))
}

/// Reads standard input as text.
pub(crate) fn read_stdin_text() -> Result<String, Failure> {
    let mut bytes = Vec::new();
    io::stdin()
        .lock()
        .take(INPUT_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::io("read standard input", &error))?;
    as_text("standard input", bytes)
}
