//! `cargo costs`: counts what fixed scenarios cost, and fails if a count has risen.
//!
//! The simulator counts messages and writes, and `instructions` runs the real binary under
//! `callgrind`. `stragglers` times simulated calls beside a slow machine. `functions` counts what
//! the compiler makes. `table` compares the counts with those in the repository.

#![expect(clippy::print_stdout, reason = "it prints a report")]

mod callgrind;
mod cargo;
mod functions;
mod instructions;
mod stragglers;
mod table;

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, ValueEnum};
use features as _; // Only its choice of features matters.
use sim::costs::Layout;
use testkit::documents;

use self::table::{TOLERANCE_PERCENT, Table};

/// Counts what each call costs, and compares that with the tables in benches/costs.
///
/// Exits with 1 if a count has risen by more than 3%, or differs in its name.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo costs")]
struct Args {
    /// Run only this part
    part: Option<Part>,
    /// Put the counts into the tables
    #[arg(long)]
    write: bool,
    /// Measure this binary, and do not build one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// Messages, syncs, bytes and delays in the simulator
    Simulator,
    /// Compiled functions of each crate in the quick build
    Functions,
    /// Instructions of the release build; needs valgrind
    Instructions,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let all: &[Part] = match args.binary {
        Some(_) => &[Part::Simulator, Part::Instructions],
        None => Part::value_variants(),
    };
    let parts = args.part.as_ref().map_or(all, std::slice::from_ref);
    match parts.iter().try_fold(true, |all, &part| run(part, &args).map(|passes| all && passes)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Measures one part, and prints its report. Returns whether it passes.
fn run(part: Part, args: &Args) -> Result<bool> {
    let is_unused =
        args.binary.is_some() && matches!(args.part, Some(Part::Simulator | Part::Functions));
    ensure!(!is_unused, "this part runs no binary: leave out --binary");
    let (name, measured) = match part {
        Part::Simulator => ("simulator", simulate()?),
        Part::Functions => ("functions", functions::measure()?),
        Part::Instructions => ("instructions", instructions::measure(args.binary.as_deref())?),
    };
    let file = format!("benches/costs/{name}.txt");
    if args.write {
        let text = measured.to_string();
        fs::write(documents::path(&file), &text).with_context(|| format!("write {file}"))?;
        println!("{text}\nWrote {file}. Commit it alone, and give the reason.");
        return Ok(true);
    }
    let read = || fs::read_to_string(documents::path(&file))?.parse::<Table>();
    let comparison = read().with_context(|| format!("read {file}"))?.compare(&measured);
    println!("{}", comparison.lines.join("\n"));
    let write = format!("cargo costs {name} --write");
    if comparison.fails {
        println!("\nFAILED. If the change is worth its cost, run: {write}\n");
    } else if comparison.has_fallen {
        println!("\nPassed. To keep the lower counts, run: {write}\n");
    } else {
        println!("\nPassed: no count has risen by more than {TOLERANCE_PERCENT}%.\n");
    }
    Ok(!comparison.fails)
}

fn simulate() -> Result<Table> {
    let mut table = Table::new(
        "Sums of all nodes, and median times by round trip, from `cargo costs simulator`.",
    );
    for (layout, nodes) in [(Layout::TenNodes, "10 nodes"), (Layout::ThreeMachines, "3 machines")] {
        for (scenario, counts) in sim::costs::measure(layout) {
            for (unit, count) in [
                ("messages", counts.messages),
                ("bytes sent", counts.bytes_sent),
                ("syncs", counts.syncs),
                ("bytes written", counts.bytes_written),
            ] {
                table.add(&format!("{nodes}, {scenario}: {unit}"), count.try_into()?);
            }
        }
    }
    for (layout, nodes, ms) in [
        (Layout::ThreeMachines, "3 machines", 2),
        (Layout::ThreeMachines, "3 machines", 40),
        (Layout::FiveMachines, "5 machines", 40),
        (Layout::TenNodes, "10 nodes", 40),
    ] {
        for (call, times) in sim::distance::measure(layout, Duration::from_millis(ms)) {
            for (place, time) in ["leader", "other"].into_iter().zip(times) {
                let name = format!("{nodes}, {ms} ms, {call} at {place}: µs");
                table.add(&name, time.as_micros().try_into()?);
            }
        }
    }
    stragglers::measure(&mut table)?;
    Ok(table)
}
