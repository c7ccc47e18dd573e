//! Reads the text that a user gives to a command, as editors and shells save it.

use std::fmt;
use std::io::{self, BufRead, Read};

use bytes::Bytes;
use paxosd_config::Encoding;

use crate::output::exit::{Exit, Failure};

/// The most bytes of one value or line; no cluster can be configured to take more.
pub(crate) const INPUT_BYTES_MAX: u64 = 256 << 20;

/// The lines of a file or of standard input.
pub(crate) struct Lines {
    input: Box<dyn BufRead>,
    /// Known after the first line.
    encoding: Option<Encoding>,
    /// How many lines were read.
    line: u64,
}

impl Lines {
    pub(crate) fn new(input: Box<dyn BufRead>) -> Self {
        Self { input, encoding: None, line: 0 }
    }

    /// The number of the last line that was read, from 1 on.
    pub(crate) const fn number(&self) -> u64 {
        self.line
    }

    /// The next line, without its line end.
    pub(crate) fn text(&mut self) -> Result<Option<String>, Failure> {
        let mut bytes = Vec::new();
        self.read_line(&mut bytes).map_err(|error| Failure::io("read the lines", &error))?;
        if bytes.is_empty() {
            return Ok(None);
        }
        self.line += 1;
        let line = self.line;
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => self.begin(&mut bytes)?,
        };
        // A line that is too long was not read to its end; `as_text` refuses it.
        let is_long = u64::try_from(bytes.len()).is_ok_and(|length| length > INPUT_BYTES_MAX);
        // Without any newline, the first line is the whole file.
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
    fn begin(&mut self, bytes: &mut Vec<u8>) -> Result<Encoding, Failure> {
        let (encoding, mark) = Encoding::marked(bytes).unwrap_or((Encoding::Utf8, 0));
        self.encoding = Some(encoding);
        drop(bytes.drain(..mark));
        // It is refused and not decoded: a value may contain zero bytes, although that is rare.
        let looks_like = |it: &[u8]| Encoding::guessed(it) != Encoding::Utf8;
        let mut pairs = bytes.chunks_exact(2);
        if encoding == Encoding::Utf8 && bytes.len() > 2 && pairs.all(looks_like) {
            let message = "line 1: it looks like UTF-16, but has no byte order mark";
            return Err(Failure::new(Exit::Usage, message).hint("save the file as UTF-8"));
        }
        Ok(encoding)
    }

    /// Reads the bytes of a line and its line end; none at the end of the input.
    fn read_line(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        let mut input = (&mut self.input).take(INPUT_BYTES_MAX + 1);
        while input.read_until(b'\n', bytes)? > 0 {
            let encoding = self.encoding.or(Encoding::marked(bytes).map(|(encoding, _)| encoding));
            // In UTF-16 a newline has two bytes, and both must match.
            let is_whole = match encoding {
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
            if is_whole {
                break;
            }
        }
        Ok(())
    }
}

/// `bytes` as text; `what` names the input in errors.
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

pub(crate) fn standard_input() -> Result<Bytes, Failure> {
    let mut bytes = Vec::new();
    let read = io::stdin().lock().take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::io("read standard input", &error))?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > INPUT_BYTES_MAX) {
        let message = format!("the value has more than {INPUT_BYTES_MAX} bytes");
        return Err(Failure::new(Exit::Refused, message).hint("store smaller values"));
    }
    Ok(bytes.into())
}
