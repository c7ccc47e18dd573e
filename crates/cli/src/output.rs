//! Prints everything that a command has to say: lines, tables that fit the terminal, and colours.

use std::borrow::Cow;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;

use paxosd_client::Response;
use paxosd_config::Env;
use terminal_size::{Height, Width, terminal_size_of};
use textwrap::{Options, WordSeparator, WordSplitter, WrapAlgorithm};

use super::args::Format;
use super::exit::{Exit, Failure};

/// Spaces between two columns.
const GAP: &str = "  ";

/// Cells are padded to at most this many characters, so that one huge name does not make all rows
/// huge.
const PADDED_WIDTH_MAX: usize = 512;

/// What a table shows where there is no value.
pub(super) const NOTHING: &str = "-";

/// Marks the end of a text that was cut.
const CUT: char = '…';

/// Writes `text` and a newline to standard output. A closed pipe is no error: `head`, for example,
/// reads only what it needs.
pub(super) fn line(text: &str) -> Result<(), Failure> {
    bytes(format!("{text}\n").as_bytes())
}

/// Writes `bytes` to standard output as they are.
pub(super) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    bytes_if_read(bytes).map(drop)
}

/// Writes `bytes` to standard output. Returns whether somebody still reads there.
pub(super) fn bytes_if_read(bytes: &[u8]) -> Result<bool, Failure> {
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
pub(super) fn data(data: &[u8]) -> Result<(), Failure> {
    data_if_read(data).map(drop)
}

/// As [`data`]. Returns whether somebody still reads them.
pub(super) fn data_if_read(data: &[u8]) -> Result<bool, Failure> {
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
pub(super) fn printable(text: &str) -> Cow<'_, str> {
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
pub(super) fn json_line(text: &str) -> String {
    // JSON writes these characters as escapes inside of strings, so here they are only white space.
    let line = text.replace(['\n', '\r', '\t'], " ");
    printable(&line).into_owned()
}

/// Writes the body of `answer`, also that of an error, and a newline if it has none.
pub(super) fn raw(answer: Result<&[u8], Failure>) -> Result<(), Failure> {
    if let Some(body) = answer.as_ref().map_or_else(Failure::body, |body| Some(body)) {
        data(body)?;
        if !body.ends_with(b"\n") {
            bytes(b"\n")?;
        }
    }
    answer.map(drop)
}

/// The same for a decoded answer.
pub(super) fn json<T>(answer: Result<Response<T>, impl Into<Failure>>) -> Result<(), Failure> {
    match answer {
        Ok(response) => raw(Ok(response.json())),
        Err(failure) => raw(Err(failure.into())),
    }
}

/// Prints an answer as JSON, or its `text`.
pub(super) fn answer<T>(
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
pub(super) fn complain(text: &str) {
    let lines: Vec<Cow<'_, str>> = text.split('\n').map(printable).collect();
    let text = wrapped(&format!("paxosd: {}", lines.join("\n")), columns(io::stderr()));
    drop(writeln!(io::stderr().lock(), "{text}"));
}

/// Writes an error of the command line to standard error.
pub(super) fn usage(error: &clap::Error, env: &Env) {
    let (text, mut to) = (error.render(), io::stderr());
    let is_coloured = to.is_terminal() && wants_colour(env);
    let text = if is_coloured { text.ansi().to_string() } else { text.to_string() };
    drop(write!(to, "{}", wrapped(&text, columns(io::stderr()))));
}

/// The columns of the terminal on standard output; `None` for a file or a pipe.
pub(super) fn width() -> Option<usize> {
    columns(io::stdout())
}

/// The lines of the terminal on standard output; `None` for a file or a pipe.
pub(super) fn height() -> Option<usize> {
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
pub(super) fn wrapped(text: &str, width: Option<usize>) -> String {
    let Some(width) = width else { return text.to_owned() };
    let wrap = |line: &str| {
        let start = line.len() - line.trim_start().len();
        hanging(line, start + GAP.len(), width)
    };
    text.split('\n').map(wrap).collect::<Vec<_>>().join("\n")
}

/// `line` wrapped between words into lines of at most `width`, all but the first indented.
pub(super) fn hanging(line: &str, indent: usize, width: usize) -> String {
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
pub(super) fn takes_colour(env: &Env) -> bool {
    io::stdout().is_terminal() && wants_colour(env)
}

fn wants_colour(env: &Env) -> bool {
    env.get("NO_COLOR").is_none_or(String::is_empty)
}

/// What a text means; on a terminal this gives it a colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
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
    pub(super) fn paint(self, text: &str, colour: bool) -> String {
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

/// One field of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cell {
    text: String,
    tone: Tone,
}

impl Cell {
    pub(super) fn new(text: impl Into<String>, tone: Tone) -> Self {
        Self { text: text.into(), tone }
    }

    fn width(&self) -> usize {
        self.text.chars().count()
    }

    /// The number, or a dash where there is none.
    pub(super) fn number(number: Option<u64>) -> Self {
        Self::from(number.map_or_else(|| NOTHING.to_owned(), |number| number.to_string()))
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

/// A table whose columns are as wide as their widest cell.
#[derive(Debug)]
pub(super) struct Table<const COLUMNS: usize> {
    rows: Vec<[Cell; COLUMNS]>,
    ranks: [u8; COLUMNS],
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    /// An empty table. Each column has a heading and a rank: if the terminal is too narrow, the
    /// columns with the highest ranks are left out. Rank 0 always stays.
    pub(super) fn new(columns: [(&str, u8); COLUMNS]) -> Self {
        let headings = columns.map(|(heading, _)| Cell::new(heading, Tone::Strong));
        Self { rows: vec![headings], ranks: columns.map(|(_, rank)| rank) }
    }

    pub(super) fn row(&mut self, cells: [Cell; COLUMNS]) {
        self.rows.push(cells);
    }

    /// The table as lines without trailing spaces, at most `width` characters long. With a width,
    /// columns without any value are left out too.
    pub(super) fn render(&self, colour: bool, width: Option<usize>) -> String {
        // One long name must not push out everything else.
        let longest = width.map_or(usize::MAX, |width| (width / 2).max(1));
        let mut widths = [0; COLUMNS];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.width());
            }
        }
        for (width, _) in widths.iter_mut().zip(&self.ranks).filter(|(_, rank)| **rank == 0) {
            *width = (*width).min(longest);
        }
        let widths = match width {
            Some(width) => self.kept(widths, width),
            None => widths.map(Some),
        };
        let lines: Vec<String> =
            self.rows.iter().map(|row| laid_out(row, &widths, colour)).collect();
        lines.join("\n")
    }

    /// Whether no row has a value in the column at `at`.
    fn is_empty(&self, at: usize) -> bool {
        let mut cells = self.rows.iter().skip(1).filter_map(|row| row.get(at));
        cells.all(|cell| cell.text == NOTHING)
    }

    /// The widths of the columns that fit into `width_max`; the others are `None`.
    fn kept(&self, widths: [usize; COLUMNS], width_max: usize) -> [Option<usize>; COLUMNS] {
        let mut columns: Vec<(u8, usize, usize)> =
            self.ranks.iter().zip(widths).enumerate().map(|(at, (r, w))| (*r, at, w)).collect();
        columns.sort_unstable();
        let mut kept = [None; COLUMNS];
        let mut used = 0;
        for (rank, at, width) in columns {
            if rank > 0 && self.is_empty(at) {
                continue;
            }
            let more = if used == 0 { width } else { width + GAP.len() };
            if rank > 0 && more > width_max.saturating_sub(used) {
                continue;
            }
            used += more;
            if let Some(kept) = kept.get_mut(at) {
                *kept = Some(width);
            }
        }
        kept
    }
}

fn laid_out(row: &[Cell], widths: &[Option<usize>], colour: bool) -> String {
    let mut line = String::new();
    let mut spaces = 0;
    for (cell, width) in row.iter().zip(widths) {
        let Some(width) = width else { continue };
        let text = cut(&cell.text, *width);
        // Spaces are not coloured, and a line does not end with them.
        line.extend(std::iter::repeat_n(' ', spaces));
        line.push_str(&cell.tone.paint(&text, colour));
        spaces = PADDED_WIDTH_MAX.min(*width).saturating_sub(text.chars().count()) + GAP.len();
    }
    line
}

/// `text` in at most `width` characters.
fn cut(text: &str, width: usize) -> Cow<'_, str> {
    if text.chars().count() <= width {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().take(width.saturating_sub(1)).chain([CUT]).collect())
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
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new([("NAME", 0), ("ID", 0), ("STATE", 0)]);
        table.row(["proposer1".into(), Cell::number(Some(1)), Cell::new("leader", Tone::Good)]);
        table.row(["é".into(), Cell::number(None), "down".into()]);
        assert_eq!(
            table.render(false, None),
            "NAME       ID  STATE\n\
             proposer1  1   leader\n\
             é          -   down"
        );
    }

    #[test]
    fn a_huge_cell_stays_whole_and_makes_no_other_row_huge() {
        let mut table = Table::new([("NAME", 0), ("ID", 0)]);
        table.row(["n".repeat(100_000).into(), Cell::number(Some(1))]);
        let lengths: Vec<usize> = table.render(false, None).lines().map(str::len).collect();
        assert_eq!(lengths, [PADDED_WIDTH_MAX + 4, 100_003]);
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
    fn colour_changes_no_width() {
        let mut table = Table::new([("A", 0), ("B", 0)]);
        table.row([Cell::new("x", Tone::Bad), "y".into()]);
        let shown = "\x1b[1mA\x1b[0m  \x1b[1mB\x1b[0m\n\x1b[31mx\x1b[0m  y";
        assert_eq!(table.render(true, None), shown);
    }

    #[test]
    fn a_narrow_terminal_gets_the_columns_that_matter_most() {
        let mut table = Table::new([("NAME", 0), ("ADDRESS", 2), ("STATE", 0), ("SLOT", 1)]);
        table.row(["acceptor1".into(), "10.0.0.1:4001".into(), "voting".into(), "12".into()]);
        let shown = |width| table.render(false, Some(width));
        assert_eq!(shown(38), table.render(false, None));
        assert_eq!(shown(37), "NAME       STATE   SLOT\nacceptor1  voting  12");
        assert_eq!(shown(22), "NAME       STATE\nacceptor1  voting");
        assert_eq!(shown(16), "NAME      STATE\naccepto…  voting");
    }

    #[test]
    fn a_terminal_gets_no_empty_column_and_a_script_gets_all() {
        let mut table = Table::new([("NAME", 0), ("LEADER", 2), ("SLOT", 1)]);
        table.row(["acceptor1".into(), Cell::number(None), Cell::number(Some(12))]);
        assert_eq!(table.render(false, Some(80)), "NAME       SLOT\nacceptor1  12");
        assert_eq!(table.render(false, None), "NAME       LEADER  SLOT\nacceptor1  -       12");
    }

    #[test]
    fn a_column_that_does_not_fit_makes_way_for_a_smaller_one() {
        let mut table = Table::new([("NAME", 0), ("ADDRESS", 1), ("ROLE", 2)]);
        let host = "acceptor1.acceptors.paxos.svc.cluster.local:4001";
        table.row(["acceptor1".into(), host.into(), "acceptor".into()]);
        assert_eq!(table.render(false, Some(40)), "NAME       ROLE\nacceptor1  acceptor");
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
