//! A table of named counts, its text, and the comparison of two tables.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, Error, Result, ensure};

/// A count may rise by this much.
pub(crate) const TOLERANCE_PERCENT: u128 = 3;

/// Counts, in the order of their scenarios.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Table {
    /// One line that says how they were measured.
    method: String,
    rows: Vec<(String, u64)>,
}

/// How new counts differ from a table.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    pub(crate) lines: Vec<String>,
    /// Whether a count has risen, or only one side has it.
    pub(crate) fails: bool,
    pub(crate) has_fallen: bool,
}

impl Table {
    pub(crate) fn new(method: &str) -> Self {
        Self { method: method.to_owned(), rows: Vec::new() }
    }

    pub(crate) fn add(&mut self, name: &str, count: u64) {
        self.rows.push((name.to_owned(), count));
    }

    pub(crate) fn compare(&self, measured: &Self) -> Comparison {
        let mut result = Comparison::default();
        if self.method != measured.method {
            result.lines.push(format!("table: {}\nnow:   {}", self.method, measured.method));
        }
        result.lines.push(format!("{:<47}{:>9} {:>9}", "", "table", "now"));
        for (name, now) in &measured.rows {
            let Some(before) = self.count(name) else {
                result.fails = true;
                result.lines.push(format!("{name:<47}{:>9} {now:>9} NEW", "-"));
                continue;
            };
            let (before, now) = (u128::from(before), u128::from(*now));
            let has_moved = before.abs_diff(now) * 100 > before * TOLERANCE_PERCENT;
            result.fails |= has_moved && now > before;
            result.has_fallen |= has_moved && now < before;
            let mark = if has_moved && now > before { " ROSE" } else { "" };
            let change = change(before, now);
            result.lines.push(format!("{name:<47}{before:>9} {now:>9}{change}{mark}"));
        }
        for (name, before) in self.rows.iter().filter(|(name, _)| measured.count(name).is_none()) {
            result.fails = true;
            result.lines.push(format!("{name:<47}{before:>9} {:>9} MISSING", "-"));
        }
        result
    }

    fn count(&self, name: &str) -> Option<u64> {
        self.rows.iter().find(|row| row.0 == name).map(|row| row.1)
    }
}

/// The change in percent, if there is one.
fn change(before: u128, now: u128) -> String {
    let sign = if now > before { '+' } else { '-' };
    match (before.abs_diff(now) * 1000).checked_div(before) {
        Some(0) | None => String::new(),
        Some(tenths) => format!(" {sign}{}.{}%", tenths / 10, tenths % 10),
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# {}", self.method)?;
        self.rows.iter().try_for_each(|(name, count)| writeln!(f, "{name:<47} {count:>9}"))
    }
}

impl FromStr for Table {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
        let method = lines.next().and_then(|(_, line)| line.strip_prefix("# "));
        let mut table = Self::new(method.context("line 1 must begin with `# `")?);
        for (number, line) in lines.filter(|(_, line)| !line.is_empty()) {
            let (name, count) = line
                .rsplit_once(char::is_whitespace)
                .and_then(|(name, count)| Some((name.trim(), count.parse().ok()?)))
                .with_context(|| format!("line {number} must have a name and a count"))?;
            ensure!(table.count(name).is_none(), "line {number} repeats `{name}`");
            table.add(name, count);
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rise_of_more_than_three_percent_fails() {
        for (now, verdict) in [(1030, (false, false)), (1031, (true, false)), (969, (false, true))]
        {
            let result = table("a put 1000").compare(&table(&format!("a put {now}")));
            assert_eq!((result.fails, result.has_fallen), verdict, "{now}");
        }
        assert!(table("syncs 0").compare(&table("syncs 1")).fails);
    }

    #[test]
    fn a_count_that_only_one_side_has_fails() {
        assert!(table("a 1").compare(&table("a 1\nb 1")).fails);
        assert!(table("a 1\nb 1").compare(&table("a 1")).fails);
    }

    #[test]
    fn a_table_reads_as_it_was_written_and_a_bad_line_is_named() {
        let table = table("10 puts: syncs 7\r\n\r\nb 0");
        assert_eq!(table.to_string().parse::<Table>().unwrap(), table);
        for text in ["# m\na 1\nb", "# m\na 1\nb -1", "# m\na 1\na 2"] {
            assert!(text.parse::<Table>().unwrap_err().to_string().starts_with("line 3"));
        }
    }

    fn table(rows: &str) -> Table {
        format!("# method\n{rows}").parse().unwrap()
    }
}
