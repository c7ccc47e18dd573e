//! `cargo compare`: the same load on paxosd, etcd and ZooKeeper, in turn, on this machine.
//!
//! A module imports only modules that come before it in this list; `crates/tidy` checks that.
//!
//! - `units`: numbers as text. `plan`: what is measured. `options`: the command line.
//! - `host`: this machine and its processes. `wire`: the clients. `results`: the figures.
//! - `systems`: starts and stops clusters. `loads`: their callers. `reports`: shows results.
//! - `runs`: the measurements, which combine systems, loads and reports.
#![expect(clippy::print_stdout, reason = "a command line tells on standard output")]

mod host;
mod loads;
mod options;
mod plan;
mod reports;
mod results;
mod runs;
mod systems;
mod units;
mod wire;

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use serde::Serialize;

use crate::options::Options;
use crate::plan::tables::{
    BASELINE_CELL, BASELINE_PAIR, BASELINE_SYSTEMS, KEYS_CELLS, KEYS_SYSTEMS, PAIR, TARGET_CELLS,
    THREE_CELLS, THREE_SYSTEMS,
};
use crate::reports::{chart, document, list};
use crate::results::{Results, write_json};
use crate::runs::{distance, failover, growth, kubernetes, members, rounds, slow, store};
use crate::systems::programs::root;

/// The document that the figures go into.
const DOCUMENT: &str = "docs/reference/benchmarks.md";
/// Its chart, and how the document links to it.
const CHART: &str = "docs/images/performance.svg";
const CHART_LINK: &str = "../images/performance.svg";
/// The folder of the raw results.
const RESULTS: &str = "benches/results";

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<()> {
    if let Some(runs) = options.members {
        let target = Target::of(options, "members")?;
        let changes = members::measure(options, runs)?;
        return target.show(&reports::members::markdown(&changes), &changes);
    }
    if !options.distance.is_empty() {
        let target = Target::of(options, "distance")?;
        let measured = distance::measure(options)?;
        return target.show(&reports::distance::markdown(&measured), &measured);
    }
    if options.slow_machines {
        let target = Target::of(options, "slow-machines")?;
        let measured = slow::measure(options)?;
        return target.show(&reports::slow::markdown(&measured), &measured);
    }
    if options.keys {
        return keys(options);
    }
    if options.baseline.is_some() {
        let target = Target::of(options, "baseline")?;
        let (systems, cells) = if options.cells.is_empty() {
            (BASELINE_SYSTEMS.as_flattened(), vec![BASELINE_CELL])
        } else {
            (BASELINE_PAIR.as_slice(), rounds::chosen(&options.cells, &TARGET_CELLS)?)
        };
        let results = rounds::measure_these(options, systems, cells)?;
        target.show(&reports::baseline::markdown(&results), &results)?;
        return none_failed(results.failures());
    }
    if let Some(program) = &options.kubernetes {
        let target = Target::of(options, "kubernetes")?;
        let measured = kubernetes::measure(options, program)?;
        target.show(&reports::kubernetes::markdown(&measured), &measured)?;
        return none_failed(measured.failures());
    }
    if let Some(keys) = options.store {
        let target = Target::of(options, "store")?;
        let measured = store::steps::measure(options, keys)?;
        target.show(&reports::store::of_steps(&measured, options), &measured)?;
        return none_failed(measured.failures());
    }
    if let Some(keys) = options.overwritten {
        let target = Target::of(options, "overwritten")?;
        let measured = store::steady::measure(options, keys)?;
        target.show(&reports::store::of_steady(&measured, options), &measured)?;
        return none_failed(measured.failures());
    }
    match (options.failover, options.grown) {
        (None, None) if options.three => {
            let target = Target::of(options, "three")?;
            let cells = rounds::chosen(&options.cells, &THREE_CELLS)?;
            let results = rounds::measure_these(options, &THREE_SYSTEMS, cells)?;
            target.show(&reports::three::markdown(&results), &results)
        }
        (Some(runs), _) => {
            let target = Target::of(options, if options.three { "machine" } else { "failover" })?;
            let failovers = failover::measure(options, runs)?;
            target.show(&reports::failover::markdown(&failovers), &failovers)
        }
        (None, Some(values)) => {
            let target = Target::of(options, "growth")?;
            let growth = growth::measure(options, values)?;
            target.show(&reports::growth::markdown(&growth), &growth)
        }
        (None, None) => {
            let target = Target::of(options, "compare")?;
            let results = match &options.from {
                Some(file) => Results::read(file)?,
                None => rounds::measure(options)?,
            };
            let words = list::in_words(&results);
            target.show(&list::markdown(&results, CHART_LINK, &words), &results)?;
            target.draw(&chart::svg(&results))
        }
    }
}

/// Each of the two tables of `--keys` is measured if `--cells` names one of its loads.
fn keys(options: &Options) -> Result<()> {
    let cells = rounds::chosen(&options.cells, &[&TARGET_CELLS[..], &KEYS_CELLS].concat())?;
    let (with_targets, others): (Vec<_>, Vec<_>) =
        cells.into_iter().partition(|cell| TARGET_CELLS.contains(cell));
    // Check the document for both tables before measuring either.
    let first = (!with_targets.is_empty()).then(|| Target::of(options, "targets")).transpose()?;
    let second = (!others.is_empty()).then(|| Target::of(options, "keys")).transpose()?;
    if let Some(first) = first {
        let results = rounds::measure_these(options, &PAIR, with_targets)?;
        first.show(&reports::targets::markdown(&results), &results)?;
        none_failed(results.failures())?;
    }
    if let Some(second) = second {
        let results = rounds::measure_these(options, KEYS_SYSTEMS.as_flattened(), others)?;
        second.show(&reports::keys::markdown(&results), &results)?;
    }
    Ok(())
}

fn none_failed(failed: u64) -> Result<()> {
    ensure!(failed == 0, "{failed} requests failed or got a wrong answer; see above");
    Ok(())
}

/// Where results go, beside standard output.
struct Target {
    /// The repository, if its documents are to be changed.
    root: Option<PathBuf>,
    /// The part of the document.
    part: &'static str,
    /// The file with all figures.
    figures: String,
}

impl Target {
    /// # Errors
    /// When the document is to be changed, and has no such part.
    fn of(options: &Options, part: &'static str) -> Result<Self> {
        let root = options.write.then(root);
        if let Some(root) = &root {
            document::check(&root.join(DOCUMENT), part)?;
        }
        let figures = format!("{}.json", if part == "compare" { "performance" } else { part });
        Ok(Self { root, part, figures })
    }

    /// Shows `results`, of which `text` tells.
    fn show(&self, text: &str, results: &impl Serialize) -> Result<()> {
        println!("\n{text}");
        let Some(root) = &self.root else { return Ok(()) };
        document::put(&root.join(DOCUMENT), self.part, text)?;
        write_json(results, &root.join(RESULTS).join(&self.figures))?;
        println!("\nwritten: {DOCUMENT}, {RESULTS}/{}", self.figures);
        Ok(())
    }

    /// Writes the chart.
    fn draw(&self, svg: &str) -> Result<()> {
        let Some(root) = &self.root else { return Ok(()) };
        let chart = root.join(CHART);
        fs::write(&chart, svg).with_context(|| format!("write {}", chart.display()))?;
        println!("written: {CHART}");
        Ok(())
    }
}

/// Writes to standard error. Where that fails, nobody listens.
fn complain(text: &str) {
    use std::io::Write;
    drop(writeln!(std::io::stderr().lock(), "cargo compare: {text}"));
}
