//! Splits a body into lines without holding all of it in memory.

use bytes::{Buf, Bytes, BytesMut};

/// The UTF-8 byte order mark, which Windows programs write at the beginning of files. It is
/// stripped from the first line.
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// A line, without the newline that ends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The line number, starting at 1.
    pub number: u64,
    /// The content of the line.
    pub text: Text,
}

/// The text of a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Text {
    /// The complete line. It may share memory with the chunk that it came from, so copy it if you
    /// keep it for long.
    Whole(Bytes),
    /// The line exceeded the limit, and its content was discarded.
    TooLong {
        /// The length of the line, in bytes.
        bytes: u64,
    },
}

/// Splits a body into lines, regardless of chunk boundaries. At most one line is kept in memory.
///
/// Call [`Splitter::next`] with each chunk until it returns `None`, and [`Splitter::finish`] after
/// the last chunk.
#[derive(Debug)]
pub struct Splitter {
    /// The maximum length of a line, in bytes.
    bytes_max: usize,
    /// The part of the current line that has arrived so far; empty if the line is too long.
    partial_line: BytesMut,
    /// The length of the current line so far, including discarded bytes.
    line_bytes: u64,
    /// The number of complete lines so far.
    line_count: u64,
}

impl Splitter {
    /// Creates a splitter for lines of at most `bytes_max` bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, partial_line: BytesMut::new(), line_bytes: 0, line_count: 0 }
    }

    /// Consumes `chunk` up to and including the first newline, and returns the line that ends
    /// there. If there is no newline, consumes the whole chunk and returns `None`.
    pub fn next(&mut self, chunk: &mut Bytes) -> Option<Line> {
        let newline = chunk.iter().position(|&byte| byte == b'\n');
        let part = chunk.split_to(newline.unwrap_or(chunk.len()));
        self.line_bytes += u64::try_from(part.len()).unwrap_or(u64::MAX);
        let is_too_long = self.is_too_long();
        if is_too_long {
            // Replace the buffer instead of clearing it, to free its memory.
            self.partial_line = BytesMut::new();
        }
        if newline.is_none() {
            if !is_too_long {
                self.partial_line.extend_from_slice(&part);
            }
            return None;
        }
        chunk.advance(1);
        // A line that lies within one chunk needs no copy.
        if self.partial_line.is_empty() && !is_too_long {
            return Some(self.finish_line(part));
        }
        self.partial_line.extend_from_slice(if is_too_long { &[] } else { &part });
        let whole = self.partial_line.split().freeze();
        Some(self.finish_line(whole))
    }

    /// Returns the text after the last newline as a final line, if there is any. Call this only for
    /// a complete body: if the connection broke after `12`, the line may have been `123`.
    pub fn finish(&mut self) -> Option<Line> {
        let whole = self.partial_line.split().freeze();
        (self.line_bytes > 0).then(|| self.finish_line(whole))
    }

    fn is_too_long(&self) -> bool {
        usize::try_from(self.line_bytes).is_ok_and(|bytes| bytes > self.bytes_max)
    }

    fn finish_line(&mut self, mut whole: Bytes) -> Line {
        if self.line_count == 0 && whole.starts_with(BYTE_ORDER_MARK) {
            whole.advance(BYTE_ORDER_MARK.len());
        }
        let text = if self.is_too_long() {
            Text::TooLong { bytes: self.line_bytes }
        } else {
            Text::Whole(whole)
        };
        self.line_bytes = 0;
        self.line_count += 1;
        Line { number: self.line_count, text }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Splits `chunks` into lines of at most `bytes_max` bytes.
    fn split<'a>(bytes_max: usize, chunks: impl IntoIterator<Item = &'a [u8]>) -> Vec<Line> {
        let mut splitter = Splitter::new(bytes_max);
        let mut lines = Vec::new();
        for chunk in chunks {
            let mut chunk = Bytes::copy_from_slice(chunk);
            while let Some(line) = splitter.next(&mut chunk) {
                lines.push(line);
            }
            assert!(chunk.is_empty(), "a chunk is used up");
            assert!(
                splitter.partial_line.len() <= bytes_max,
                "no more is held than a line may have"
            );
        }
        lines.extend(splitter.finish());
        lines
    }

    fn whole(number: u64, text: &'static str) -> Line {
        Line { number, text: Text::Whole(Bytes::from_static(text.as_bytes())) }
    }

    #[test]
    fn empty_lines_count_and_the_last_one_needs_no_newline() {
        let lines = split(9, [&b"1\n\n\"two\"\n4"[..]]);
        assert_eq!(lines, [whole(1, "1"), whole(2, ""), whole(3, "\"two\""), whole(4, "4")]);
        assert_eq!(split(9, [&b"1\n"[..]]), [whole(1, "1")]);
        assert_eq!(split(9, []), []);
        let marked = [&b"\xEF\xBB"[..], b"\xBF1\n\xEF\xBB\xBF"];
        assert_eq!(split(9, marked), [whole(1, "1"), whole(2, "\u{FEFF}")]);
    }

    #[test]
    fn a_line_that_is_too_long_is_measured_and_not_held() {
        let long = [b'x'; 1000];
        let chunks = [&b"123\n"[..], &long, &long, &b"y\n12"[..], &b"34\n1234\n"[..]];
        let too_long = |number, bytes| Line { number, text: Text::TooLong { bytes } };
        let expected = [whole(1, "123"), too_long(2, 2001), whole(3, "1234"), whole(4, "1234")];
        assert_eq!(split(4, chunks), expected);
        assert_eq!(split(4, [&b"1\n12345"[..]]), [whole(1, "1"), too_long(2, 5)]);
    }

    proptest! {
        #[test]
        fn any_cut_into_chunks_gives_the_same_lines(
            letters in prop::collection::vec(prop::sample::select(&b"ab\n\r"[..]), 0..200),
            sizes in prop::collection::vec(1..20_usize, 1..20),
            bytes_max in 1..12_usize,
        ) {
            let mut chunks = Vec::new();
            let mut rest = letters.as_slice();
            for size in sizes.iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                let (chunk, after) = rest.split_at(rest.len().min(*size));
                chunks.push(chunk);
                rest = after;
            }
            let mut expected: Vec<&[u8]> = letters.split(|&byte| byte == b'\n').collect();
            // The text after the last newline is a line only if it is not empty.
            if expected.last().is_some_and(|last| last.is_empty()) {
                expected.pop();
            }
            let expected: Vec<Line> = (1..)
                .zip(expected)
                .map(|(number, line)| {
                    let bytes = u64::try_from(line.len()).unwrap();
                    let text = if line.len() > bytes_max {
                        Text::TooLong { bytes }
                    } else {
                        Text::Whole(Bytes::copy_from_slice(line))
                    };
                    Line { number, text }
                })
                .collect();
            prop_assert_eq!(split(bytes_max, chunks), expected);
        }
    }
}
