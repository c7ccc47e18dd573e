//! Tables that fit the width of the terminal, by dropping columns and cutting cells.

use std::borrow::Cow;

use super::Tone;

/// Spaces between two columns.
pub(super) const COLUMN_GAP: &str = "  ";

/// Cells are padded to at most this many characters, so that one huge name does not make all rows
/// huge.
const PADDED_WIDTH_MAX: usize = 512;

/// What a table shows where there is no value.
pub(crate) const EMPTY_CELL: &str = "-";

/// Marks the end of a text that was cut.
const ELLIPSIS: char = '…';

/// One field of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cell {
    text: String,
    /// The meaning of the text, which determines its colour.
    tone: Tone,
}

impl Cell {
    pub(crate) fn new(text: impl Into<String>, tone: Tone) -> Self {
        Self { text: text.into(), tone }
    }

    fn width(&self) -> usize {
        self.text.chars().count()
    }

    /// The number, or a dash where there is none.
    pub(crate) fn number(number: Option<u64>) -> Self {
        Self::from(number.map_or_else(|| EMPTY_CELL.to_owned(), |number| number.to_string()))
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

/// A table whose columns are as wide as their widest cell.
#[derive(Debug)]
pub(crate) struct Table<const COLUMNS: usize> {
    rows: Vec<[Cell; COLUMNS]>,
    /// If the terminal is too narrow, the columns with the highest rank are left out first.
    column_drop_ranks: [u8; COLUMNS],
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    /// Creates an empty table. Each column has a heading and a rank. If the terminal is too narrow,
    /// the columns with the highest ranks are left out. Columns of rank 0 are always shown.
    pub(crate) fn new(columns: [(&str, u8); COLUMNS]) -> Self {
        let headings = columns.map(|(heading, _)| Cell::new(heading, Tone::Strong));
        Self { rows: vec![headings], column_drop_ranks: columns.map(|(_, rank)| rank) }
    }

    pub(crate) fn add_row(&mut self, cells: [Cell; COLUMNS]) {
        self.rows.push(cells);
    }

    /// Renders the table as lines without trailing spaces. If `width` is given, the lines are
    /// fitted into that many characters, and columns without any value are left out.
    pub(crate) fn render(&self, colour: bool, width: Option<usize>) -> String {
        // Limit each mandatory column to half the width, so that one long name does not push out
        // all other columns.
        let longest = width.map_or(usize::MAX, |width| (width / 2).max(1));
        let mut widths = [0; COLUMNS];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.width());
            }
        }
        for (width, _) in
            widths.iter_mut().zip(&self.column_drop_ranks).filter(|(_, rank)| **rank == 0)
        {
            *width = (*width).min(longest);
        }
        let widths = match width {
            Some(width) => self.choose_columns(widths, width),
            None => widths.map(Some),
        };
        let lines: Vec<String> =
            self.rows.iter().map(|row| render_row(row, &widths, colour)).collect();
        lines.join("\n")
    }

    /// Whether no row has a value in the column with this index.
    fn is_column_empty(&self, column: usize) -> bool {
        let mut cells = self.rows.iter().skip(1).filter_map(|row| row.get(column));
        cells.all(|cell| cell.text == EMPTY_CELL)
    }

    /// Chooses the columns that fit into `width_max`, lowest rank first. Returns the width of each
    /// chosen column, and `None` for the others.
    fn choose_columns(
        &self,
        widths: [usize; COLUMNS],
        width_max: usize,
    ) -> [Option<usize>; COLUMNS] {
        let mut columns: Vec<(u8, usize, usize)> = self
            .column_drop_ranks
            .iter()
            .zip(widths)
            .enumerate()
            .map(|(index, (rank, width))| (*rank, index, width))
            .collect();
        columns.sort_unstable();
        let mut kept = [None; COLUMNS];
        let mut used = 0;
        for (rank, index, width) in columns {
            if rank > 0 && self.is_column_empty(index) {
                continue;
            }
            let needed = if used == 0 { width } else { width + COLUMN_GAP.len() };
            if rank > 0 && needed > width_max.saturating_sub(used) {
                continue;
            }
            used += needed;
            if let Some(kept) = kept.get_mut(index) {
                *kept = Some(width);
            }
        }
        kept
    }
}

fn render_row(row: &[Cell], widths: &[Option<usize>], colour: bool) -> String {
    let mut line = String::new();
    let mut spaces = 0;
    for (cell, width) in row.iter().zip(widths) {
        let Some(width) = width else { continue };
        let text = truncate_with_ellipsis(&cell.text, *width);
        // Write the padding before the next cell, so that it is not coloured and no line ends with
        // spaces.
        line.extend(std::iter::repeat_n(' ', spaces));
        line.push_str(&cell.tone.paint(&text, colour));
        spaces =
            PADDED_WIDTH_MAX.min(*width).saturating_sub(text.chars().count()) + COLUMN_GAP.len();
    }
    line
}

/// Truncates `text` to `width` characters, with an ellipsis if it was longer.
fn truncate_with_ellipsis(text: &str, width: usize) -> Cow<'_, str> {
    if text.chars().count() <= width {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().take(width.saturating_sub(1)).chain([ELLIPSIS]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new([("NAME", 0), ("ID", 0), ("STATE", 0)]);
        table.add_row(["proposer1".into(), Cell::number(Some(1)), Cell::new("leader", Tone::Good)]);
        table.add_row(["é".into(), Cell::number(None), "down".into()]);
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
        table.add_row(["n".repeat(100_000).into(), Cell::number(Some(1))]);
        let lengths: Vec<usize> = table.render(false, None).lines().map(str::len).collect();
        assert_eq!(lengths, [PADDED_WIDTH_MAX + 4, 100_003]);
    }

    #[test]
    fn colour_changes_no_width() {
        let mut table = Table::new([("A", 0), ("B", 0)]);
        table.add_row([Cell::new("x", Tone::Bad), "y".into()]);
        let shown = "\x1b[1mA\x1b[0m  \x1b[1mB\x1b[0m\n\x1b[31mx\x1b[0m  y";
        assert_eq!(table.render(true, None), shown);
    }

    #[test]
    fn a_narrow_terminal_gets_the_columns_that_matter_most() {
        let mut table = Table::new([("NAME", 0), ("ADDRESS", 2), ("STATE", 0), ("SLOT", 1)]);
        table.add_row(["acceptor1".into(), "10.0.0.1:4001".into(), "voting".into(), "12".into()]);
        let shown = |width| table.render(false, Some(width));
        assert_eq!(shown(38), table.render(false, None));
        assert_eq!(shown(37), "NAME       STATE   SLOT\nacceptor1  voting  12");
        assert_eq!(shown(22), "NAME       STATE\nacceptor1  voting");
        assert_eq!(shown(16), "NAME      STATE\naccepto…  voting");
    }

    #[test]
    fn a_terminal_gets_no_empty_column_and_a_script_gets_all() {
        let mut table = Table::new([("NAME", 0), ("LEADER", 2), ("SLOT", 1)]);
        table.add_row(["acceptor1".into(), Cell::number(None), Cell::number(Some(12))]);
        assert_eq!(table.render(false, Some(80)), "NAME       SLOT\nacceptor1  12");
        assert_eq!(table.render(false, None), "NAME       LEADER  SLOT\nacceptor1  -       12");
    }

    #[test]
    fn a_column_that_does_not_fit_makes_way_for_a_smaller_one() {
        let mut table = Table::new([("NAME", 0), ("ADDRESS", 1), ("ROLE", 2)]);
        let host = "acceptor1.acceptors.paxos.svc.cluster.local:4001";
        table.add_row(["acceptor1".into(), host.into(), "acceptor".into()]);
        assert_eq!(table.render(false, Some(40)), "NAME       ROLE\nacceptor1  acceptor");
    }
}
