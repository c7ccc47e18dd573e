//! Everything that a command prints: lines, tables, messages and errors with their exit codes.
//!
//! This file writes to standard output and standard error, and adapts text to the terminal.
//!
//! - `exit`: the exit codes, and errors with their hints.
//! - `table`: tables that fit the width of the terminal.
//! - `text`: formats counts, keys and paths for messages. `moment`: parses and formats times.
//! - `changes`: reports the outcome of a write. `pages`: helpers for streamed results.
//! - `progress`: shows that a long step is still running.

pub(crate) mod changes;
pub(crate) mod exit;
pub(crate) mod moment;
pub(crate) mod pages;
pub(crate) mod progress;
mod table;
mod text;

use std::borrow::Cow;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;

use clap::ValueEnum;
use paxosd_client::Response;
use paxosd_config::Env;
use terminal_size::{Height, Width, terminal_size_of};
use textwrap::{Options, WordSeparator, WordSplitter, WrapAlgorithm};

use self::exit::{Exit, Failure};
use self::table::GAP;
pub(crate) use self::table::{Cell, NOTHING, Table};
pub(crate) use self::text::{counted, for_shell, shown};

/// How an answer is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people.
    Text,
    /// The JSON that the node sent, errors too.
    Json,
}

/// Writes `text` and a newline to standard output. A closed pipe is no error: `head`, for example,
/// reads only what it needs.
pub(crate) fn line(text: &str) -> Result<(), Failure> {
    bytes(format!("{text}\n").as_bytes())
}

/// Writes `bytes` to standard output as they are.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    bytes_if_read(bytes).map(drop)
}

/// Writes `bytes` to standard output. Returns whether somebody still reads there.
pub(crate) fn bytes_if_read(bytes: &[u8]) -> Result<bool, Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => {
            Err(Failure::new(Exit::Error, format!("cannot write to standard output: {error}")))
        }
    }
}

/// Writes keys or values that anybody may have stored. A file or a pipe gets them as they are.
pub(crate) fn data(data: &[u8]) -> Result<(), Failure> {
    data_if_read(data).map(drop)
}

/// As [`data`]. Returns whether somebody still reads them.
pub(crate) fn data_if_read(data: &[u8]) -> Result<bool, Failure> {
    if io::stdout().is_terminal() {
        return bytes_if_read(for_terminal(data).as_bytes());
    }
    bytes_if_read(data)
}

/// `data` as [`printable`] text that keeps its lines and tabs. Bytes that are not UTF-8 become \x
/// escapes.
fn for_terminal(data: &[u8]) -> String {
    let mut shown = String::with_capacity(data.len());
    for chunk in data.utf8_chunks() {
        for piece in chunk.valid().split_inclusive(['\n', '\t']) {
            let text = piece.trim_end_matches(['\n', '\t']);
            shown.push_str(&printable(text));
            shown.push_str(piece.strip_prefix(text).unwrap_or_default());
        }
        shown.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown
}

/// `text` without control characters and without marks that change the direction of writing, so
/// that a value cannot change the terminal. They become \u escapes, which mean the same in JSON.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    let drives = |letter: char| {
        let turns = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        letter.is_control() || turns
    };
    if !text.contains(drives) {
        return Cow::Borrowed(text);
    }
    let shown = |letter: char| match letter {
        letter if drives(letter) => format!("\\u{:04x}", u32::from(letter)),
        letter => letter.to_string(),
    };
    Cow::Owned(text.chars().map(shown).collect())
}

/// JSON text as one line that is safe to print. Its value stays the same.
pub(crate) fn json_line(text: &str) -> String {
    // JSON writes these characters as escapes inside of strings, so here they are only white space.
    let line = text.replace(['\n', '\r', '\t'], " ");
    printable(&line).into_owned()
}

/// Writes the body of `answer`, also that of an error, and a newline if it has none.
pub(crate) fn raw(answer: Result<&[u8], Failure>) -> Result<(), Failure> {
    if let Some(body) = answer.as_ref().map_or_else(Failure::body, |body| Some(body)) {
        data(body)?;
        if !body.ends_with(b"\n") {
            bytes(b"\n")?;
        }
    }
    answer.map(drop)
}

/// The same for a decoded answer.
pub(crate) fn json<T>(answer: Result<Response<T>, impl Into<Failure>>) -> Result<(), Failure> {
    match answer {
        Ok(response) => raw(Ok(response.json())),
        Err(failure) => raw(Err(failure.into())),
    }
}

/// Prints an answer as JSON, or its `text`.
pub(crate) fn answer<T>(
    format: Format,
    answer: Result<Response<T>, impl Into<Failure>>,
    text: impl FnOnce(T) -> String,
) -> Result<(), Failure> {
    match format {
        Format::Json => json(answer),
        Format::Text => line(&text(answer.map_err(Into::into)?.into_inner())),
    }
}

/// Writes `text` to standard error, with the name of the program. If that fails, nobody can be
/// told.
pub(crate) fn complain(text: &str) {
    let lines: Vec<Cow<'_, str>> = text.split('\n').map(printable).collect();
    let text = wrapped(&format!("paxosd: {}", lines.join("\n")), columns(io::stderr()));
    drop(writeln!(io::stderr().lock(), "{text}"));
}

/// Writes an error of the command line to standard error.
pub(crate) fn usage(error: &clap::Error, env: &Env) {
    let (text, mut to) = (error.render(), io::stderr());
    let is_coloured = to.is_terminal() && wants_colour(env);
    let text = if is_coloured { text.ansi().to_string() } else { text.to_string() };
    drop(write!(to, "{}", wrapped(&text, columns(io::stderr()))));
}

/// The columns of the terminal on standard output; `None` for a file or a pipe.
pub(crate) fn width() -> Option<usize> {
    columns(io::stdout())
}

/// The lines of the terminal on standard output; `None` for a file or a pipe.
pub(crate) fn height() -> Option<usize> {
    let (_, Height(lines)) = terminal_size_of(io::stdout())?;
    (lines > 0).then_some(usize::from(lines))
}

fn columns(stream: impl AsFd) -> Option<usize> {
    let (Width(columns), _) = terminal_size_of(stream)?;
    // A terminal that does not know its size says 0.
    (columns > 0).then_some(usize::from(columns))
}

/// `text` with lines wrapped between words if they are longer than `width`. The rest of a line is
/// indented a little further than its beginning.
pub(crate) fn wrapped(text: &str, width: Option<usize>) -> String {
    let Some(width) = width else { return text.to_owned() };
    let wrap = |line: &str| {
        let start = line.len() - line.trim_start().len();
        hanging(line, start + GAP.len(), width)
    };
    text.split('\n').map(wrap).collect::<Vec<_>>().join("\n")
}

/// `line` wrapped between words into lines of at most `width`, all but the first indented.
pub(crate) fn hanging(line: &str, indent: usize, width: usize) -> String {
    let indent = " ".repeat(indent);
    // A word that is longer than a line is a URL or a path, which must stay whole to be copied.
    let options = Options::new(width)
        .subsequent_indent(&indent)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    textwrap::fill(line, options)
}

/// Whether to use colours: on a terminal, unless the user has set `NO_COLOR`.
pub(crate) fn takes_colour(env: &Env) -> bool {
    io::stdout().is_terminal() && wants_colour(env)
}

fn wants_colour(env: &Env) -> bool {
    env.get("NO_COLOR").is_none_or(String::is_empty)
}

/// What a text means; on a terminal this gives it a colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Nothing special.
    Plain,
    /// A heading.
    Strong,
    /// All is well.
    Good,
    /// Something to look at.
    Uneasy,
    /// Broken.
    Bad,
}

impl Tone {
    /// `text` in this tone, if `colour` is on.
    pub(crate) fn paint(self, text: &str, colour: bool) -> String {
        let code = match self {
            Self::Plain => return text.to_owned(),
            Self::Strong => "1",
            Self::Good => "32",
            Self::Uneasy => "33",
            Self::Bad => "31",
        };
        if colour { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_lines_and_tabs_but_no_other_control_characters() {
        let shown = for_terminal(b"a\x1b[2J\r\n\n\t\xc3\xa4\xc2\x9b\x9b\n");
        assert_eq!(shown, "a\\u001b[2J\\u000d\n\n\t\u{e4}\\u009b\\x9b\n");
    }

    #[test]
    fn a_text_of_somebody_else_does_not_drive_the_terminal() {
        for (text, shown) in [
            ("größer ✓ 語", "größer ✓ 語"),
            ("\x1b[2J\u{7}", "\\u001b[2J\\u0007"),
            ("\u{9b}31m\u{7f}", "\\u009b31m\\u007f"),
            ("a\u{202e}b\nc", "a\\u202eb\\u000ac"),
        ] {
            assert_eq!(printable(text), shown);
        }
        let json = "{\"a\":\n\t\"\u{9b}\u{7f}\"}";
        let line = json_line(json);
        assert_eq!(line, "{\"a\":  \"\\u009b\\u007f\"}");
        let value = |json: &str| serde_json::from_str::<serde_json::Value>(json).unwrap();
        assert_eq!(value(&line), value(json));
    }

    #[test]
    fn long_lines_are_wrapped_between_words_and_urls_stay_whole() {
        let text =
            "paxosd: no leader answers at all\n  hint: see http://127.0.0.1:6001/view-logs now";
        assert_eq!(wrapped(text, None), text);
        assert_eq!(
            wrapped(text, Some(24)),
            "paxosd: no leader\n  answers at all\n  hint: see\n    http://127.0.0.1:6001/view-logs\n    now"
        );
    }
}
