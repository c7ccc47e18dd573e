//! Reads keys from JSON: the lines of `paxosd keys export`, the pages of `GET /keys`, and the
//! output of `etcdctl get -w json` and `consul kv export`.
//!
//! The input is read twice, so that a mistake near its end does not cause a partial import. Neither
//! pass keeps more than a few keys in memory.
//!
//! - `document` finds the keys in the input.
//! - `entry` decodes one key.

mod document;
mod entry;

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Seek, SeekFrom, Write as _};
use std::ops::ControlFlow;
use std::path::Path;

use paxosd_config::Encoding;
use tempfile::SpooledTempFile;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};

use self::document::for_each_key;
pub(super) use self::entry::{ParsedKey, Source};
use crate::input::Lines;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, count_with_noun};
use crate::services::backup_file::STDIO_FILE_NAME;

/// The format of a file is detected from this many bytes at its start.
const FORMAT_DETECTION_BYTES: u64 = 4096;

/// A copy of the input stays in memory up to this size. A larger one goes to a temporary file.
const COPY_IN_MEMORY_BYTES_MAX: usize = 32 << 20;

/// How many keys the parser may be ahead of the import.
const PARSED_KEYS_AHEAD_MAX: usize = 16;

/// JSON text in UTF-8 that can be read more than once.
trait Text: Read + Seek + Send {}

impl<T: Read + Seek + Send> Text for T {}

/// The keys of a file or of standard input, which has been checked to its end.
pub(super) struct JsonKeys {
    keys: mpsc::Receiver<ParsedKey>,
    /// The thread that sends to `keys`. `None` once its result has been taken.
    parser: Option<JoinHandle<Result<(), Failure>>>,
}

impl JsonKeys {
    /// Opens and checks `path`. Returns `None` if it is not a file of JSON.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, Failure> {
        let is_stdin = path == Path::new(STDIO_FILE_NAME);
        let name = if is_stdin { "standard input".into() } else { path.to_string_lossy() };
        let name_input =
            |failure: Failure| failure.with_headline(&format!("{name} cannot be imported"));
        let text = if is_stdin { copy_as_utf8(io::stdin()).map(Some) } else { open_file(path) };
        let Some(mut text) = text.map_err(name_input)? else { return Ok(None) };
        check(text.as_mut()).map_err(name_input)?;
        let (sender, keys) = mpsc::channel(PARSED_KEYS_AHEAD_MAX);
        let mut send = move |key| match sender.blocking_send(key) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        };
        let parser = spawn_blocking(move || parse_from_start(text.as_mut(), &mut send));
        Ok(Some(Self { keys, parser: Some(parser) }))
    }

    /// Returns the next key, or `None` at the end of the input.
    pub(super) async fn next(&mut self) -> Result<Option<ParsedKey>, Failure> {
        if let Some(key) = self.keys.recv().await {
            return Ok(Some(key));
        }
        if let Some(parser) = self.parser.take() {
            parser.await.map_err(|error| read_error(&error.into()))??;
        }
        Ok(None)
    }
}

/// Opens `path`, or returns `None` if it is not a regular file that begins like JSON. A snapshot of
/// etcd begins with zero bytes instead.
fn open_file(path: &Path) -> Result<Option<Box<dyn Text>>, Failure> {
    if !path.is_file() {
        return Ok(None);
    }
    let mut file = File::open(path).map_err(|error| read_error(&error))?;
    let head = read_head(&mut file).map_err(|error| read_error(&error))?;
    let is_json = Encoding::marked(&head).is_some()
        || matches!(head.trim_ascii_start(), [] | [b'{' | b'[', ..]);
    if !is_json {
        return Ok(None);
    }
    Ok(Some(if is_utf16(&head) { copy_as_utf8(file)? } else { Box::new(file) }))
}

/// Returns the first bytes of `text`, and leaves it at its start.
fn read_head(text: &mut dyn Text) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    text.rewind()?;
    (&mut *text).take(FORMAT_DETECTION_BYTES).read_to_end(&mut head)?;
    text.rewind()?;
    Ok(head)
}

fn is_utf16(head: &[u8]) -> bool {
    let encoding = Encoding::marked(head).map_or(Encoding::guessed(head), |(marked, _)| marked);
    encoding != Encoding::Utf8
}

/// Copies all of `input`, and converts it if it is UTF-16.
fn copy_as_utf8(input: impl Read + 'static) -> Result<Box<dyn Text>, Failure> {
    let failed = |error| {
        Failure::io("copy it to a temporary file", &error)
            .hint("set TMPDIR to a directory with free space, or import a file in UTF-8")
    };
    let mut input = BufReader::new(input);
    let mut copy = SpooledTempFile::new(COPY_IN_MEMORY_BYTES_MAX);
    if is_utf16(input.fill_buf().map_err(|error| read_error(&error))?) {
        let mut lines = Lines::new(Box::new(input));
        let mut writer = BufWriter::new(&mut copy);
        while let Some(line) = lines.next_line_text()? {
            writeln!(writer, "{line}").map_err(failed)?;
        }
        writer.flush().map_err(failed)?;
    } else {
        io::copy(&mut input, &mut copy).map_err(failed)?;
    }
    Ok(Box::new(copy))
}

/// Reads all keys of `text`, and fails if they cannot be imported as they are.
fn check(text: &mut dyn Text) -> Result<(), Failure> {
    let mut has_keys = false;
    let mut has_etcd_keys = false;
    let mut has_etcd_values = false;
    let mut keys_with_flags = 0;
    parse_from_start(text, &mut |parsed| {
        has_keys = true;
        match parsed.source {
            Source::Etcd { has_value } => {
                has_etcd_keys = true;
                has_etcd_values |= has_value;
            }
            Source::Consul { flags } => keys_with_flags += u64::from(flags != 0),
            Source::Export | Source::Listing => {}
        }
        ControlFlow::Continue(())
    })?;
    if !has_keys {
        return Err(Failure::new(Exit::Error, "it is empty, or has no keys")
            .hint("check that the export or the snapshot has worked, and has found keys"));
    }
    // etcd omits an empty value, so a list of keys without their values looks like empty keys.
    if has_etcd_keys && !has_etcd_values {
        return Err(Failure::new(Exit::Error, "none of etcd's keys has a value").hint(
            r#"let etcdctl print the values too; if all are empty, add "value": "" to a key"#,
        ));
    }
    if keys_with_flags > 0 {
        let keys = count_with_noun(keys_with_flags, "key");
        output::print_to_stderr(&format!("warning: Consul's flags of {keys} are not imported"));
    }
    Ok(())
}

/// Passes the keys of `text` to `visit`, from the start of the text or after its byte order mark.
fn parse_from_start(
    text: &mut dyn Text,
    visit: &mut dyn FnMut(ParsedKey) -> ControlFlow<()>,
) -> Result<(), Failure> {
    let head = read_head(text).map_err(|error| read_error(&error))?;
    let mark_bytes = Encoding::marked(&head).map_or(0, |(_, bytes)| bytes);
    let start = SeekFrom::Start(u64::try_from(mark_bytes).unwrap_or_default());
    text.seek(start).map_err(|error| read_error(&error))?;
    for_each_key(BufReader::new(text), visit)
}

fn read_error(error: &io::Error) -> Failure {
    Failure::io("read it", error)
}
