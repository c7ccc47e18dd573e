//! Formats a report on the load as lines of text. Callers choose their own keys and names, so all
//! names are escaped.

use paxosd_survey::capacity::size;
use paxosd_survey::top::{CallerRow, Load, PrefixRow, RowKind, StoreSize, Top};
use textwrap::core::display_width;

use crate::output::{EMPTY_CELL, Tone, count_with_noun, escape_for_display, wrapped};
use crate::services::top::quoted;

/// The headings of the figures, in the order of [`figures_of`]. Each column is as wide as its
/// heading, but at least [`FIGURE_WIDTH_MIN`].
const HEADINGS: [&str; 9] =
    ["WRITE/s", "READ/s", "IN/s", "OUT/s", "WATCH", "STREAM", "SIZE", "HISTORY", "EVENTS"];
/// The table of the callers has only this many of the figures.
const LOAD_FIGURES: usize = 6;
const FIGURE_WIDTH_MIN: usize = 5;

/// The figures leave the names at least this many characters. The last figures are left out if
/// the terminal is too narrow for that.
const NAME_WIDTH_MIN: usize = 17;

/// The widths of the columns, which both tables share.
#[derive(Debug, Clone, Copy)]
pub(super) struct Columns {
    name_width: usize,
    figure_count: usize,
}

/// Formats the whole report, for a terminal with `width` columns or for a file.
pub(super) fn report(top: &Top, colour: bool, width: Option<usize>) -> String {
    let columns = Columns::new(top, width);
    let mut lines = summary(top, width);
    lines.extend([String::new(), columns.heading("CALLER", colour)]);
    lines.extend(top.callers.iter().map(|row| columns.caller_line(row)));
    lines.extend([String::new(), columns.heading("PREFIX", colour)]);
    lines.extend(top.prefixes.iter().map(|row| columns.prefix_line(row)));
    lines.join("\n")
}

/// Returns the lines above the tables: what the report covers, its total, and what it lacks.
pub(super) fn summary(top: &Top, width: Option<usize>) -> Vec<String> {
    let caller = top.caller.as_deref().map(|name| format!(" of {}", quoted(name)));
    let folder = (!top.prefix.is_empty()).then(|| format!(" in {}", quoted(&top.prefix)));
    let mut sentences = vec![format!(
        "Load{}{}: {} writes/s, {} reads/s, at {} over {:.0} s.",
        caller.unwrap_or_default(),
        folder.unwrap_or_default(),
        short_rate(top.total.writes_per_s),
        short_rate(top.total.reads_per_s),
        count_with_noun(top.nodes.try_into().unwrap_or_default(), "client node"),
        top.seconds,
    )];
    let no_store = "No learner has responded, so the sizes are missing or old.";
    sentences.push(top.store.map_or(no_store.to_owned(), describe_store));
    if !top.missing_nodes.is_empty() {
        let names = escape_for_display(top.missing_nodes.join(", ").as_bytes());
        sentences.push(format!("The load of these nodes is missing: {names}."));
    }
    if has_events(top) {
        sentences.push("EVENTS is estimated from a sample of the list.".to_owned());
    }
    if top.is_estimate {
        sentences.push("Estimate: light callers and folders are counted with (others).".to_owned());
    }
    wrapped(&sentences.join("\n"), width).lines().map(str::to_owned).collect()
}

fn has_events(top: &Top) -> bool {
    top.prefixes.iter().any(|row| row.event_bytes.is_some())
}

fn describe_store(store: StoreSize) -> String {
    let list = store.list_values.filter(|values| *values > 0);
    format!(
        "Store: {}, {} of {}. History: {}.{}",
        count_with_noun(store.keys, "key"),
        size(store.bytes),
        size(store.bytes_max),
        size(store.history_bytes),
        list.map_or_default(|values| format!(" List: {}.", count_with_noun(values, "value"))),
    )
}

impl Columns {
    /// Fits the tables of `top` into `width` characters. Without a width, no name is cut.
    pub(super) fn new(top: &Top, width: Option<usize>) -> Self {
        let figures_width = |count| -> usize {
            HEADINGS.iter().take(count).map(|heading| 1 + figure_width(heading)).sum()
        };
        let names = top.callers.iter().map(caller_name).chain(top.prefixes.iter().map(prefix_name));
        let longest = names.map(|name| display_width(&name)).fold(NAME_WIDTH_MIN, usize::max);
        let width = width.unwrap_or(usize::MAX);
        let fits = |count: &usize| NAME_WIDTH_MIN + figures_width(*count) <= width;
        // Without events, their column would only take space from the names.
        let wanted_count = HEADINGS.len() - usize::from(!has_events(top));
        let figure_count = (1..=wanted_count).rfind(fits).unwrap_or(1);
        let name_width = longest.min(width.saturating_sub(figures_width(figure_count))).max(1);
        Self { name_width, figure_count }
    }

    pub(super) fn heading(self, title: &str, colour: bool) -> String {
        let count = if title == "CALLER" { LOAD_FIGURES } else { HEADINGS.len() };
        let headings = HEADINGS.iter().take(count).map(|heading| (*heading).to_owned());
        Tone::Strong.paint(&self.line(title, headings), colour)
    }

    pub(super) fn caller_line(self, row: &CallerRow) -> String {
        self.line(&caller_name(row), figures_of(&row.load))
    }

    pub(super) fn prefix_line(self, row: &PrefixRow) -> String {
        let short_size = |bytes: Option<u64>| short_figure(as_float(bytes.unwrap_or(0)), 1024.0);
        let sizes = [row.bytes, row.history_bytes, row.event_bytes].map(short_size);
        self.line(&prefix_name(row), figures_of(&row.load).into_iter().chain(sizes))
    }

    fn line(self, name: &str, figures: impl IntoIterator<Item = String>) -> String {
        let Self { name_width, figure_count } = self;
        let name = shortened(name, name_width);
        let padding = " ".repeat(name_width.saturating_sub(display_width(&name)));
        let cells = figures.into_iter().zip(HEADINGS).take(figure_count);
        let cells = cells.map(|(text, heading)| format!("{text:>0$}", 1 + figure_width(heading)));
        [name, padding].into_iter().chain(cells).collect()
    }
}

/// Fits `name` into `width` columns of the terminal. It keeps the end, which says more than the
/// beginning that the rows often share.
fn shortened(name: &str, width: usize) -> String {
    if display_width(name) <= width {
        return name.to_owned();
    }
    let mut endings = name.char_indices().filter_map(|(start, _)| name.get(start..));
    format!("…{}", endings.find(|ending| display_width(ending) < width).unwrap_or_default())
}

fn figure_width(heading: &str) -> usize {
    heading.len().max(FIGURE_WIDTH_MIN)
}

fn caller_name(row: &CallerRow) -> String {
    row.name.as_ref().map_or("(others)".to_owned(), |name| escape_for_display(name.as_bytes()))
}

fn prefix_name(row: &PrefixRow) -> String {
    let name = escape_for_display(row.name.as_bytes());
    match row.kind {
        RowKind::Folder => name,
        RowKind::Keys if name.is_empty() => "(top level)".to_owned(),
        RowKind::Keys => format!("{name} (itself)"),
        RowKind::List => "(unnamed values)".to_owned(),
        RowKind::Leases => "(leases)".to_owned(),
        RowKind::Other => "(others)".to_owned(),
    }
}

fn figures_of(load: &Load) -> [String; LOAD_FIGURES] {
    [
        short_figure(load.writes_per_s, 1000.0),
        short_figure(load.reads_per_s, 1000.0),
        short_figure(load.written_bytes_per_s, 1024.0),
        short_figure(load.read_bytes_per_s, 1024.0),
        short_figure(as_float(load.watches), 1000.0),
        short_figure(as_float(load.streams), 1000.0),
    ]
}

fn short_rate(rate: f64) -> String {
    if rate > 0.0 { short_figure(rate, 1000.0) } else { "0".to_owned() }
}

/// Formats `figure` in at most five characters. Each letter after it multiplies by `step`. Zero is
/// a dash, so that the other figures stand out.
fn short_figure(mut figure: f64, step: f64) -> String {
    if figure <= 0.0 {
        return EMPTY_CELL.to_owned();
    }
    let mut unit = "";
    for next_unit in ["K", "M", "G", "T"] {
        if figure >= 999.5 {
            figure /= step;
            unit = next_unit;
        }
    }
    let has_decimal = figure < 9.95 && (figure.fract() > 0.0 || !unit.is_empty());
    format!("{figure:.0$}{unit}", usize::from(has_decimal))
}

#[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "three digits are shown")]
const fn as_float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_takes_at_most_five_characters() {
        let figures = [0.0, 0.24, 3.0, 42.4, 999.6, 12_345.0, 5e9];
        let texts = figures.map(|figure| short_figure(figure, 1000.0));
        assert_eq!(texts, ["-", "0.2", "3", "42", "1.0K", "12K", "5.0G"]);
    }

    #[test]
    fn names_stay_text_and_lines_fit_the_terminal() {
        let name = format!("{}\x1b[2J\n/", "long".repeat(40));
        let top = Top {
            callers: vec![CallerRow { name: Some(name.clone()), load: Load::default() }],
            prefixes: vec![PrefixRow::new(RowKind::Folder, &name)],
            ..Top::default()
        };
        for width in [40, 80] {
            let text = report(&top, false, Some(width));
            assert!(text.lines().all(|line| line.chars().count() <= width), "{text}");
            assert!(!text.contains('\x1b') && text.matches("[2J").count() == 2, "{text}");
        }
        assert!(report(&top, false, Some(80)).contains("SIZE HISTORY"));
    }

    #[test]
    fn wide_characters_keep_the_columns_aligned() {
        let names = ["orders/".to_owned(), "注文/".to_owned(), "注文".repeat(30)];
        let prefixes = names.iter().map(|name| PrefixRow::new(RowKind::Folder, name)).collect();

        let text = report(&Top { prefixes, ..Top::default() }, false, Some(80));

        let widths: Vec<_> = text.lines().rev().take(4).map(display_width).collect();
        assert_eq!(widths, [80; 4], "{text}");
    }
}
