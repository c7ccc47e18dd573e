//! The parts that all reports share: tables, conditions and failures.

use std::collections::BTreeMap;

use crate::host::machine::Machine;
use crate::plan::cell::Cell;
use crate::plan::system::System;
use crate::results::{Results, Spread};
use crate::units::grouped;

/// A table as Markdown has it.
pub(crate) struct Markdown {
    pub(crate) text: String,
}

impl Markdown {
    pub(crate) fn new(heads: impl IntoIterator<Item = String>) -> Self {
        let heads: Vec<String> = heads.into_iter().collect();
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

/// A `target`, and whether it is met, if that is known.
pub(crate) fn verdict(target: &str, is_met: Option<bool>) -> String {
    match is_met {
        Some(true) => format!("{target}: met"),
        Some(false) => format!("{target}: missed"),
        None => target.to_owned(),
    }
}

/// What makes the figures of `machine` lower than they could be, each in a paragraph behind others.
pub(crate) fn bewares(machine: &Machine) -> String {
    let paragraphs = machine.warnings().into_iter().map(|it| format!("\n\nBeware: {it}."));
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
    if all.is_empty() {
        return "No request failed.".to_owned();
    }
    let told = all.into_iter().map(|((system, cell, what), count)| {
        format!("- {}, {}: {} failed: {what}", system.title(), cell.title(), grouped(count))
    });
    format!("Requests that failed:\n\n{}", told.collect::<Vec<_>>().join("\n"))
}
