//! Everything that a command prints: lines, tables, messages and errors with their exit codes.
//!
//! This file writes to standard output and standard error, and adapts text to the terminal.
//!
//! - `exit`: the exit codes, and errors with their hints.
//! - `table`: tables that fit the width of the terminal.
//! - `text`: formats counts, keys and paths for messages. `moment`: parses and formats times.
//! - `changes`: reports the outcome of a write. `pages`: helpers for streamed results.
//! - `listing`: prints a listing that arrives in pages.
//! - `progress`: shows that a long step is still running.

pub(crate) mod changes;
pub(crate) mod exit;
pub(crate) mod listing;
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
use self::table::COLUMN_GAP;
pub(crate) use self::table::{Cell, EMPTY_CELL, Table};
pub(crate) use self::text::{count_with_noun, escape_for_display, shell_quoted};

/// How a response is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Text for people to read.
    Text,
    /// The JSON that the node sent, including error responses.
    Json,
}

/// Writes `text` and a newline to standard output. A closed pipe is not an error: `head`, for
/// example, reads only what it needs.
pub(crate) fn print_line(text: &str) -> Result<(), Failure> {
    print_bytes(format!("{text}\n").as_bytes())
}

/// Writes `bytes` to standard output as they are.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    print_bytes_unless_pipe_closed(bytes).map(drop)
}

/// Writes `bytes` to standard output. Returns `false` if the reader has closed the pipe.
pub(crate) fn print_bytes_unless_pipe_closed(bytes: &[u8]) -> Result<bool, Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => {
            Err(Failure::new(Exit::Error, format!("cannot write to standard output: {error}")))
        }
    }
}

/// Writes untrusted keys or values to standard output. On a terminal, control characters are
/// escaped. A file or a pipe gets the exact bytes.
pub(crate) fn print_untrusted(data: &[u8]) -> Result<(), Failure> {
    print_untrusted_unless_pipe_closed(data).map(drop)
}

/// Like [`print_untrusted`], but returns `false` if the reader has closed the pipe.
pub(crate) fn print_untrusted_unless_pipe_closed(data: &[u8]) -> Result<bool, Failure> {
    if io::stdout().is_terminal() {
        return print_bytes_unless_pipe_closed(escape_for_terminal(data).as_bytes());
    }
    print_bytes_unless_pipe_closed(data)
}

/// Converts `data` to [`printable`] text, but keeps newlines and tabs. Bytes that are not UTF-8
/// become \x escapes.
fn escape_for_terminal(data: &[u8]) -> String {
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

/// Escapes the control characters and the bidirectional text marks in `text`, so that untrusted
/// text cannot manipulate the terminal. They become \u escapes, which have the same meaning in
/// JSON.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    let needs_escape = |letter: char| {
        let is_bidi_mark = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        letter.is_control() || is_bidi_mark
    };
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let escape = |letter: char| match letter {
        letter if needs_escape(letter) => format!("\\u{:04x}", u32::from(letter)),
        letter => letter.to_string(),
    };
    Cow::Owned(text.chars().map(escape).collect())
}

/// Returns the JSON `text` as one line that is safe to print. The JSON value is unchanged.
pub(crate) fn json_line(text: &str) -> String {
    // Newlines and tabs are always escaped inside JSON strings. So any raw ones are white space
    // between tokens, and can be replaced.
    let line = text.replace(['\n', '\r', '\t'], " ");
    printable(&line).into_owned()
}

/// Prints the body of `response`, with a final newline. If the call has failed, prints the body of
/// the error response, if any, and returns the failure.
pub(crate) fn print_response_body(response: Result<&[u8], Failure>) -> Result<(), Failure> {
    if let Some(body) = response.as_ref().map_or_else(Failure::response_body, |body| Some(body)) {
        print_untrusted(body)?;
        if !body.ends_with(b"\n") {
            print_bytes(b"\n")?;
        }
    }
    response.map(drop)
}

/// Prints the JSON body of a decoded `response` or of its error, as [`print_response_body`] does.
pub(crate) fn print_json_response<T>(
    response: Result<Response<T>, impl Into<Failure>>,
) -> Result<(), Failure> {
    match response {
        Ok(response) => print_response_body(Ok(response.json())),
        Err(failure) => print_response_body(Err(failure.into())),
    }
}

/// Prints `response` in `format`. The function `text` renders it for `Format::Text`.
pub(crate) fn print_response<T>(
    format: Format,
    response: Result<Response<T>, impl Into<Failure>>,
    text: impl FnOnce(T) -> String,
) -> Result<(), Failure> {
    match format {
        Format::Json => print_json_response(response),
        Format::Text => print_line(&text(response.map_err(Into::into)?.into_inner())),
    }
}

/// Writes `text` to standard error with the prefix `paxosd:`. It is used for errors, warnings and
/// progress messages. A write error is ignored, because there is nowhere to report it.
pub(crate) fn print_to_stderr(text: &str) {
    let lines: Vec<Cow<'_, str>> = text.split('\n').map(printable).collect();
    let text = wrapped(&format!("paxosd: {}", lines.join("\n")), terminal_columns(io::stderr()));
    drop(writeln!(io::stderr().lock(), "{text}"));
}

/// Writes a command line error from clap to standard error.
pub(crate) fn print_usage_error(error: &clap::Error, env: &Env) {
    let text = error.render();
    let mut stderr = io::stderr();
    let is_coloured = stderr.is_terminal() && env_allows_colour(env);
    let text = if is_coloured { text.ansi().to_string() } else { text.to_string() };
    drop(write!(stderr, "{}", wrapped(&text, terminal_columns(io::stderr()))));
}

/// Returns the width in columns of the terminal on standard output, or `None` for a file or a pipe.
pub(crate) fn terminal_width() -> Option<usize> {
    terminal_columns(io::stdout())
}

/// Returns the height in lines of the terminal on standard output, or `None` for a file or a pipe.
pub(crate) fn terminal_height() -> Option<usize> {
    let (_, Height(lines)) = terminal_size_of(io::stdout())?;
    (lines > 0).then_some(usize::from(lines))
}

fn terminal_columns(stream: impl AsFd) -> Option<usize> {
    let (Width(columns), _) = terminal_size_of(stream)?;
    // A terminal of unknown size reports 0.
    (columns > 0).then_some(usize::from(columns))
}

/// Wraps the lines of `text` between words to fit `width`, if there is one. Continuation lines are
/// indented two spaces more than the line that they continue.
pub(crate) fn wrapped(text: &str, width: Option<usize>) -> String {
    let Some(width) = width else { return text.to_owned() };
    let wrap = |line: &str| {
        let start = line.len() - line.trim_start().len();
        wrap_with_hanging_indent(line, start + COLUMN_GAP.len(), width)
    };
    text.split('\n').map(wrap).collect::<Vec<_>>().join("\n")
}

/// Wraps `line` between words to fit `width`, and indents all lines but the first by `indent`
/// spaces.
pub(crate) fn wrap_with_hanging_indent(line: &str, indent: usize, width: usize) -> String {
    let indent = " ".repeat(indent);
    // A word that is longer than a line is a URL or a path. It must not be split, so that users can
    // copy it.
    let options = Options::new(width)
        .subsequent_indent(&indent)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    textwrap::fill(line, options)
}

/// Whether to use colours: on a terminal, unless the user has set `NO_COLOR`.
pub(crate) fn should_use_colour(env: &Env) -> bool {
    io::stdout().is_terminal() && env_allows_colour(env)
}

fn env_allows_colour(env: &Env) -> bool {
    env.get("NO_COLOR").is_none_or(String::is_empty)
}

/// The meaning of a text, which determines its colour on a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Ordinary text, without a colour.
    Plain,
    /// A heading, in bold.
    Strong,
    /// A healthy state, in green.
    Good,
    /// A state that needs attention, in yellow.
    Warning,
    /// A failure, in red.
    Bad,
}

impl Tone {
    /// Returns `text` with the escape codes of this tone if `colour` is set, and otherwise
    /// unchanged.
    pub(crate) fn paint(self, text: &str, colour: bool) -> String {
        let code = match self {
            Self::Plain => return text.to_owned(),
            Self::Strong => "1",
            Self::Good => "32",
            Self::Warning => "33",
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
        let shown = escape_for_terminal(b"a\x1b[2J\r\n\n\t\xc3\xa4\xc2\x9b\x9b\n");
        assert_eq!(shown, "a\\u001b[2J\\u000d\n\n\t\u{e4}\\u009b\\x9b\n");
    }

    #[test]
    fn untrusted_text_cannot_control_the_terminal() {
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
