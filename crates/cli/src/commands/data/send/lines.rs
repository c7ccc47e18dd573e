//! `paxosd send --lines`: writes each line of a file as a value, with many values in one request.

use std::fs::File;
use std::io::{self, BufRead, BufReader};

use paxosd_client::{AppendedAll, Client, Error};
use serde_json::value::RawValue;

use super::{as_json, describe_outcome, may_have_been_written, to_failure};
use crate::args::Format;
use crate::input::Lines;
use crate::output;
use crate::output::exit::{Exit, Failure};

/// The maximum number of values in one request. How a file is split must depend only on its lines,
/// so that a rerun with the same idempotency key sends the same requests.
const BATCH_VALUES_MAX: usize = 1000;

/// The most bytes of values in one request, unless a single value is longer.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The lines of one request, which are written atomically.
struct Batch {
    /// The number of the batch's first line in the input, counted from 1.
    first_line: u64,
    /// The number of the batch's last line in the input.
    last_line: u64,
    values: Vec<Box<RawValue>>,
}

/// Splits an input into batches.
pub(super) struct BatchReader {
    /// The lines of the input file, or of standard input.
    lines: Lines,
    /// Whether each line is parsed as JSON. Otherwise each line is sent as a JSON string.
    is_json: bool,
    /// Lines before this one are skipped.
    from_line: u64,
    /// A line that was read, but did not fit into the last batch.
    line_for_next_batch: Option<(u64, Box<RawValue>)>,
}

/// The lines that `send --lines` has written so far.
#[derive(Debug)]
struct Progress {
    values_written: usize,
    /// The number of the line at which this run started.
    from_line: u64,
    /// The number of the first line that is not yet written, from which to resume after an error.
    first_unwritten_line: u64,
    /// The index in the list of values of the first value that was written, if any.
    first_index: Option<u64>,
    /// The index in the list of values of the last value that was written, if any.
    last_index: Option<u64>,
}

/// Writes the lines of a file, and prints how many there are and their indices.
pub(super) async fn send_lines(
    client: &Client,
    key: &str,
    mut batches: BatchReader,
    format: Format,
) -> Result<(), Failure> {
    let mut progress = Progress::new(batches.from_line);
    while let Some(batch) =
        batches.next().map_err(|failure| progress.add_progress_to_failure(failure, key))?
    {
        let Batch { first_line, last_line, values } = &batch;
        let reply = client.append_lines_once(key, *first_line..=*last_line, values).await;
        let last_line_sent = reply.as_ref().err().and_then(Error::last_line_sent);
        let reply = reply.map_err(to_failure).map_err(|failure| {
            let what = match last_line - first_line {
                0 => format!("line {first_line} was"),
                _ => format!("lines {first_line} to {last_line} were"),
            };
            let headline = match last_line_sent {
                Some(line) => format!("the file is already appended up to line {line}"),
                None => describe_outcome(may_have_been_written(failure.exit), &what),
            };
            progress.add_progress_to_failure(failure.with_headline(&headline), key)
        });
        if let Ok(reply) = &reply {
            progress.record_written_batch(&batch, reply);
        }
        match format {
            Format::Json => output::print_json_response(reply)?,
            Format::Text => drop(reply?),
        }
    }
    match format {
        Format::Json => Ok(()),
        Format::Text => output::print_line(&progress.success_message()),
    }
}

/// Opens the file `name`, or standard input, to send its lines from `from_line` on.
pub(super) fn open_batch_reader(
    name: &str,
    is_json: bool,
    from_line: u64,
) -> Result<BatchReader, Failure> {
    let input: Box<dyn BufRead> = if name == "-" {
        Box::new(BufReader::new(io::stdin()))
    } else {
        let file = File::open(name).map_err(|error| {
            Failure::io(format_args!("open {name}"), &error)
                .hint("with --lines, VALUE names a file; `-` is standard input")
        })?;
        Box::new(BufReader::new(file))
    };
    Ok(BatchReader::new(input, is_json, from_line))
}

impl BatchReader {
    fn new(input: Box<dyn BufRead>, is_json: bool, from_line: u64) -> Self {
        Self { lines: Lines::new(input), is_json, from_line, line_for_next_batch: None }
    }

    /// Returns the next batch, or `None` at the end of the input.
    fn next(&mut self) -> Result<Option<Batch>, Failure> {
        let mut first_line = 0;
        let mut last_line = 0;
        let mut bytes = 0;
        let mut values = Vec::new();
        while let Some((line, value)) = self.next_line_and_value()? {
            let is_full =
                values.len() == BATCH_VALUES_MAX || bytes + value.get().len() > BATCH_BYTES_MAX;
            if is_full && !values.is_empty() {
                self.line_for_next_batch = Some((line, value));
                break;
            }
            if values.is_empty() {
                first_line = line;
            }
            last_line = line;
            bytes += value.get().len();
            values.push(value);
        }
        Ok((!values.is_empty()).then_some(Batch { first_line, last_line, values }))
    }

    /// Returns the number (from 1) and the value of the next non-empty line.
    fn next_line_and_value(&mut self) -> Result<Option<(u64, Box<RawValue>)>, Failure> {
        if let Some(lookahead) = self.line_for_next_batch.take() {
            return Ok(Some(lookahead));
        }
        while let Some(text) = self.lines.next_line_text()? {
            let line = self.lines.line_number();
            let is_empty = if self.is_json { text.trim().is_empty() } else { text.is_empty() };
            if !is_empty && line >= self.from_line {
                let value = as_json(text, self.is_json).map_err(|mut failure| {
                    failure.message = format!("line {line}: {}", failure.message);
                    failure.hint(
                        "with --json each line is a JSON value of its own; leave it out to send \
                         lines as strings",
                    )
                })?;
                return Ok(Some((line, value)));
            }
        }
        Ok(None)
    }
}

impl Progress {
    const fn new(from_line: u64) -> Self {
        Self {
            values_written: 0,
            from_line,
            first_unwritten_line: from_line,
            first_index: None,
            last_index: None,
        }
    }

    fn record_written_batch(&mut self, batch: &Batch, sent: &AppendedAll) {
        self.values_written += batch.values.len();
        self.first_unwritten_line = batch.last_line + 1;
        self.first_index = self.first_index.or(Some(sent.first_index));
        self.last_index = Some(sent.last_index);
    }

    fn success_message(&self) -> String {
        let values = if self.values_written == 1 { "value" } else { "values" };
        let range = match self.first_index.zip(self.last_index) {
            None => String::new(),
            Some((first, last)) if first == last => format!(", index {first}"),
            Some((first, last)) => format!(", index {first} to {last}"),
        };
        format!("ok: {} {values}{range}", self.values_written)
    }

    /// Adds to `failure` what was written already, and how to continue.
    fn add_progress_to_failure(&self, mut failure: Failure, key: &str) -> Failure {
        if self.values_written > 0 {
            let (first, last) = (self.from_line, self.first_unwritten_line - 1);
            failure.message = format!("{}\n  lines {first} to {last} are written", failure.message);
        }
        if let Some(last_line) = failure.cause.as_ref().and_then(Error::last_line_sent) {
            return failure.hint(format!(
                "if the file has further lines, continue with --from-line {} --key {key}\n    \
                 Another file needs another key.",
                last_line.saturating_add(1)
            ));
        }
        // Other lines were sent with this key, so sending these again would fail again.
        let problem = failure.cause.as_ref().and_then(Error::problem);
        let is_key_reused = problem.is_some_and(|problem| problem.http_status == 422);
        if is_key_reused || self.values_written == 0 && failure.exit != Exit::Unknown {
            return failure;
        }
        failure.append_hint(&format!(
            "continue with --from-line {} --key {key}\n    No line is then written twice.",
            self.first_unwritten_line
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(text: &str, is_json: bool) -> Result<Vec<(u64, u64, Vec<String>)>, Failure> {
        batches_of(text.as_bytes(), is_json)
    }

    fn batches_of(bytes: &[u8], is_json: bool) -> Result<Vec<(u64, u64, Vec<String>)>, Failure> {
        let mut batches = BatchReader::new(Box::new(io::Cursor::new(bytes.to_vec())), is_json, 1);
        let mut all = Vec::new();
        while let Some(Batch { first_line, last_line, values }) = batches.next()? {
            let values = values.iter().map(|value| value.get().to_owned()).collect();
            all.push((first_line, last_line, values));
        }
        Ok(all)
    }

    #[test]
    fn each_non_empty_line_is_a_value() {
        let all = batches("one\n\n\"two\"\r\nthree", false).unwrap();
        let values = [r#""one""#, r#""\"two\"""#, r#""three""#].map(str::to_owned);
        assert_eq!(all, [(1, 4, values.to_vec())]);
        assert_eq!(batches("7\n \r\n[1, 2]\n", true).unwrap()[0].2, ["7", "[1, 2]"]);
        assert_eq!(batches(" \n", false).unwrap()[0].2, ["\" \""]);
        assert_eq!(batches("\n\n", false).unwrap(), []);
    }

    #[test]
    fn a_batch_is_limited_in_values_and_bytes() {
        let many = "x\n".repeat(2 * BATCH_VALUES_MAX + 1);
        let ends: Vec<_> = batches(&many, false).unwrap().iter().map(|it| (it.0, it.1)).collect();
        assert_eq!(ends, [(1, 1000), (1001, 2000), (2001, 2001)]);
        let long = format!("a\n{}\nb\n", "y".repeat(BATCH_BYTES_MAX));
        let ends: Vec<_> = batches(&long, false).unwrap().iter().map(|it| (it.0, it.1)).collect();
        assert_eq!(ends, [(1, 1), (2, 2), (3, 3)]);
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number() {
        let failure = batches("1\n{\"a\":\n", true).unwrap_err();
        assert!(failure.message.starts_with("line 2: the value is not JSON"), "{failure}");
        let failure = batches("a\rb\r", false).unwrap_err();
        assert!(failure.message.ends_with("end with a carriage return alone"), "{failure}");
        assert_eq!(batches("a\rb\n", false).unwrap()[0].2, [r#""a\rb""#]);
        let failure = batches_of(b"ok\nn\xFF\n", false).unwrap_err();
        assert_eq!(failure.message, "line 2: it is not UTF-8 at byte 1");
    }

    #[test]
    fn a_file_that_windows_saved_has_the_same_values() {
        // These characters contain a newline byte in UTF-16.
        let text = "größe\r\n\r\nĊ਀ਊ🙂\r\nlast";
        let expected = batches("größe\n\nĊ਀ਊ🙂\nlast", false).unwrap();
        assert_eq!(expected[0].2.len(), 3);
        let marked = format!("\u{FEFF}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            marked.encode_utf16().flat_map(bytes).collect()
        };
        for bytes in [marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(batches_of(&bytes, false).unwrap(), expected);
        }
        // A byte order mark after the start of the file is part of its value.
        assert_eq!(batches("a\n\u{FEFF}b", false).unwrap()[0].2[1], "\"\u{FEFF}b\"");
    }

    #[test]
    fn invalid_or_unmarked_utf16_is_reported() {
        for (bytes, message) in [
            (&b"\xFF\xFEa\0\n\0b\0\0\xD8"[..], "line 2: it is not UTF-16 at byte 2"),
            (b"a\0b\0\n\0", "line 1: it looks like UTF-16, but has no byte order mark"),
            (b"\0a\0b\0\n", "line 1: it looks like UTF-16, but has no byte order mark"),
        ] {
            assert_eq!(batches_of(bytes, false).unwrap_err().message, message);
        }
    }
}
