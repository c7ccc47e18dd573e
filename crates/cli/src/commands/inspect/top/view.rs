//! What the live view shows, and how the user's keys change that.

use console::Key;
use paxosd_survey::top::{RowKind, Sort, Top};

use super::terminal::Size;
use super::text::{Columns, summary};
use crate::output::exit::Failure;
use crate::output::{Tone, printable};
use crate::services::top::Selection;

/// The lines of the screen that have no row: two headings, the empty line before each, and the
/// last line.
const LINES_AROUND_ROWS: usize = 5;

/// What precedes the selected row, and each other line of the tables.
const SELECTED_MARK: &str = "> ";
const UNSELECTED_MARK: &str = "  ";

/// The state of the live view.
#[derive(Debug)]
pub(super) struct View {
    selection: Selection,
    /// The selections to which Backspace returns, oldest first.
    history: Vec<Selection>,
    /// The newest report.
    top: Top,
    /// Why the last attempt to get a report has failed.
    error: Option<String>,
    /// The selected row. It is remembered by its name, because the order of the rows changes.
    cursor: Option<RowId>,
}

/// Identifies a row of either table.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RowId {
    Caller(Option<String>),
    Prefix(RowKind, String),
}

/// What must happen after a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reaction {
    Redraw,
    /// The selection has changed, so a new report is needed at once.
    Fetch,
    Quit,
}

impl View {
    pub(super) const fn new(selection: Selection, top: Top) -> Self {
        Self { selection, history: Vec::new(), top, error: None, cursor: None }
    }

    pub(super) const fn selection(&self) -> &Selection {
        &self.selection
    }

    pub(super) fn on_report(&mut self, report: Result<Top, Failure>) {
        self.error = report.map(|top| self.top = top).err().map(|failure| failure.message);
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "most keys do nothing")]
    pub(super) fn on_key(&mut self, key: &Key) -> Reaction {
        match key {
            Key::Char('q') | Key::CtrlC => return Reaction::Quit,
            Key::ArrowDown | Key::Char('j') => self.move_cursor(1),
            Key::ArrowUp | Key::Char('k') => self.move_cursor(-1),
            Key::Enter | Key::ArrowRight => return self.open_selected_row(),
            Key::Backspace | Key::ArrowLeft => return self.go_back(),
            Key::Char('s') => {
                let mut later = Sort::ALL.into_iter().skip_while(|it| *it != self.selection.sort);
                self.selection.sort = later.nth(1).unwrap_or_default();
                return Reaction::Fetch;
            }
            _ => {}
        }
        Reaction::Redraw
    }

    /// Returns the lines of the screen.
    pub(super) fn render(&self, size: Size, colour: bool) -> Vec<String> {
        let Top { callers, prefixes, .. } = &self.top;
        let mut lines = summary(&self.top, Some(size.columns));
        let space = size.lines.saturating_sub(lines.len() + LINES_AROUND_ROWS);
        // Each table gets half of the space, and what the other one does not need.
        let caller_space = callers.len().min((space / 2).max(space.saturating_sub(prefixes.len())));
        let columns =
            Columns::new(&self.top, Some(size.columns.saturating_sub(SELECTED_MARK.len())));
        let cursor = self.cursor_position();

        lines.push(String::new());
        lines.push(UNSELECTED_MARK.to_owned() + &columns.heading("CALLER", colour));
        let rows = callers.iter().map(|row| columns.caller_line(row));
        let selected = cursor.filter(|position| *position < callers.len());
        lines.extend(visible_rows(rows, selected, caller_space, colour));

        lines.push(String::new());
        lines.push(UNSELECTED_MARK.to_owned() + &columns.heading("PREFIX", colour));
        let rows = prefixes.iter().map(|row| columns.prefix_line(row));
        let selected = cursor.and_then(|position| position.checked_sub(callers.len()));
        lines.extend(visible_rows(rows, selected, space - caller_space, colour));

        lines.resize(size.lines.saturating_sub(1), String::new());
        lines.push(self.last_line(colour));
        lines
    }

    fn last_line(&self, colour: bool) -> String {
        if let Some(error) = &self.error {
            let first_line = printable(error.lines().next().unwrap_or_default());
            return Tone::Bad.paint(&format!("These figures are old: {first_line}"), colour);
        }
        let sort = self.selection.sort.word();
        format!("↑↓ select   Enter open   Backspace back   s sort ({sort})   q quit")
    }

    fn row_ids(&self) -> impl Iterator<Item = RowId> {
        let callers = self.top.callers.iter().map(|row| RowId::Caller(row.name.clone()));
        callers.chain(self.top.prefixes.iter().map(|row| RowId::Prefix(row.kind, row.name.clone())))
    }

    fn cursor_position(&self) -> Option<usize> {
        let cursor = self.cursor.as_ref()?;
        self.row_ids().position(|row| row == *cursor)
    }

    fn move_cursor(&mut self, rows: isize) {
        let position = self.cursor_position().map_or(0, |now| now.saturating_add_signed(rows));
        self.cursor = self.row_ids().take(position + 1).last();
    }

    /// Limits the view to the selected caller or folder.
    fn open_selected_row(&mut self) -> Reaction {
        let mut selection = self.selection.clone();
        match self.cursor.clone() {
            Some(RowId::Caller(Some(name))) => selection.caller = Some(name),
            Some(RowId::Prefix(RowKind::Folder, name)) => selection.prefix = name,
            Some(RowId::Caller(None) | RowId::Prefix(..)) | None => {}
        }
        if selection == self.selection {
            return Reaction::Redraw;
        }
        self.history.push(std::mem::replace(&mut self.selection, selection));
        self.cursor = None;
        Reaction::Fetch
    }

    /// Returns to the previous selection, or else to the whole cluster.
    fn go_back(&mut self) -> Reaction {
        let previous = self.history.pop().unwrap_or_default();
        self.selection = Selection { sort: self.selection.sort, ..previous };
        Reaction::Fetch
    }
}

/// Returns at most `count` of the `rows`. They include the `selected` row, which is marked.
fn visible_rows(
    rows: impl Iterator<Item = String>,
    selected: Option<usize>,
    count: usize,
    colour: bool,
) -> impl Iterator<Item = String> {
    let skipped = selected.map_or(0, |position| (position + 1).saturating_sub(count));
    rows.enumerate().skip(skipped).take(count).map(move |(position, row)| {
        if Some(position) == selected {
            Tone::Strong.paint(&format!("{SELECTED_MARK}{row}"), colour)
        } else {
            format!("{UNSELECTED_MARK}{row}")
        }
    })
}

#[cfg(test)]
mod tests {
    use paxosd_survey::top::{CallerRow, PrefixRow};

    use super::*;
    use crate::output::exit::Exit;

    const SIZE: Size = Size { lines: 24, columns: 80 };

    #[test]
    fn enter_opens_a_caller_or_a_folder_and_backspace_returns() {
        let mut view = View::new(Selection::default(), report(&["shop"], &["orders/"]));
        let mut press = |keys: &[Key]| {
            let reactions: Vec<_> = keys.iter().map(|key| view.on_key(key)).collect();
            assert_eq!(reactions.last(), Some(&Reaction::Fetch));
            (view.selection.caller.clone(), view.selection.prefix.clone())
        };
        let shop = || Some("shop".to_owned());

        assert_eq!(press(&[Key::ArrowDown, Key::Enter]), (shop(), String::new()));
        let to_last_row = [Key::ArrowDown, Key::ArrowDown, Key::ArrowDown, Key::Enter];
        assert_eq!(press(&to_last_row), (shop(), "orders/".to_owned()));
        assert_eq!(press(&[Key::Backspace]), (shop(), String::new()));
        assert_eq!(press(&[Key::Backspace]), (None, String::new()));
    }

    #[test]
    fn the_selected_row_stays_selected_and_visible_when_the_order_changes() {
        let names: Vec<String> = (0..100).map(|number| format!("caller{number}")).collect();
        let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut view = View::new(Selection::default(), report(&names, &["a/", "b/"]));
        view.on_key(&Key::ArrowDown);
        names.reverse();
        view.on_report(Ok(report(&names, &["a/", "b/"])));

        let lines = view.render(SIZE, false);
        assert_eq!(lines.len(), SIZE.lines);
        assert!(lines.iter().any(|line| line.starts_with("> caller0 ")), "{lines:#?}");
        assert!(lines.iter().any(|line| line.starts_with("  b/ ")), "{lines:#?}");
    }

    #[test]
    fn a_failed_report_keeps_the_figures_and_says_that_they_are_old() {
        let mut view = View::new(Selection::default(), report(&["shop"], &[]));
        view.on_report(Err(Failure::new(Exit::Unavailable, "no node responds")));

        let screen = view.render(SIZE, false).join("\n");
        assert!(screen.contains("shop") && screen.ends_with("old: no node responds"), "{screen}");
        assert_eq!(view.render(Size { lines: 1, columns: 1 }, false).len(), 1);
    }

    fn report(callers: &[&str], folders: &[&str]) -> Top {
        let caller =
            |name: &&str| CallerRow { name: Some((*name).to_owned()), ..CallerRow::default() };
        Top {
            callers: callers.iter().map(caller).collect(),
            prefixes: folders.iter().map(|name| PrefixRow::new(RowKind::Folder, name)).collect(),
            ..Top::default()
        }
    }
}
