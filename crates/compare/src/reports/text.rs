//! The parts that all reports share: tables, conditions and failures.

use std::collections::BTreeMap;

use crate::host::machine::Machine;
use crate::plan::cell::Cell;
use crate::plan::system::System;
use crate::results::{Conditions, Results, Spread};
use crate::units::{grouped, times};

/// A table as Markdown has it.
pub(crate) struct Markdown {
    pub(crate) text: String,
}

impl Markdown {
    pub(crate) fn new(heads: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let heads: Vec<String> = heads.into_iter().map(Into::into).collect();
        let rule = "---|".repeat(heads.len());
        let mut table = Self { text: String::new() };
        table.row(heads);
        table.text = format!("{}\n|{rule}", table.text);
        table
    }

    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        if !self.text.is_empty() {
            self.text.push('\n');
        }
        self.text.push('|');
        for cell in cells {
            self.text = format!("{} {cell}{}|", self.text, if cell.is_empty() { "" } else { " " });
        }
    }
}

/// Returns a paragraph for each condition of `machine` that makes the figures worse.
pub(crate) fn warning_paragraphs(machine: &Machine) -> String {
    let paragraphs = machine.warnings().into_iter().map(|it| format!("\n\nWarning: {it}."));
    paragraphs.collect()
}

/// `machine` in a few words.
pub(crate) fn in_short(machine: &Machine) -> String {
    let Machine { processor, cores, kernel, file_system, .. } = machine;
    format!("{processor}, {cores} cores, {kernel}, {file_system}")
}

/// The median between `marks`, and the range of the rounds where they differ.
pub(crate) fn with_range(spread: Spread, shown: impl Fn(f64) -> String, marks: &str) -> String {
    let median = format!("{marks}{}{marks}", shown(spread.median));
    let (min, max) = (shown(spread.min), shown(spread.max));
    if min == max { median } else { format!("{median} ({min}–{max})") }
}

pub(crate) fn failures(results: &Results) -> String {
    let mut all: BTreeMap<(System, Cell, &str), u64> = BTreeMap::new();
    for sample in &results.samples {
        for (what, count) in &sample.failed {
            *all.entry((sample.system, sample.cell, what)).or_default() += count;
        }
    }
    failure_list(all.into_iter().map(|((system, cell, why), count)| {
        (format!("{}, {}", system.title(), cell.title()), why, count)
    }))
}

/// Lists where requests failed, why, and how many.
pub(crate) fn failure_list<'a>(all: impl Iterator<Item = (String, &'a str, u64)>) -> String {
    let lines: Vec<String> = all
        .map(|(place, why, count)| format!("- {place}: {} failed: {why}", grouped(count)))
        .collect();
    if lines.is_empty() {
        return "No request failed.".to_owned();
    }
    format!("Requests that failed:\n\n{}", lines.join("\n"))
}

/// A ratio in bold with its range, or a dash.
pub(crate) fn ratio_cell(ratio: Option<Spread>) -> String {
    or_dash(ratio, |ratio| with_range(ratio, times, "**"))
}

/// The versions of all programs, in one line.
pub(crate) fn versions(conditions: &Conditions) -> String {
    conditions.versions.values().map(String::as_str).collect::<Vec<_>>().join("; ")
}

/// The machine and the versions, in one line.
pub(crate) fn environment(conditions: &Conditions) -> String {
    format!("{}; {}", in_short(&conditions.machine), versions(conditions))
}

/// A dash for what was not measured.
pub(crate) fn or_dash<T>(figure: Option<T>, show: impl Fn(T) -> String) -> String {
    figure.map_or_else(|| "–".to_owned(), show)
}
