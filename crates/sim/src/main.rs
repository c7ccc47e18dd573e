//! `cargo sim`: runs seeds, and says which broke a rule and how to repeat them. `cargo sim check`
//! checks recorded histories. `cargo sim model` explores every state within small bounds.
//! `cargo sim rollout` runs the model of Kubernetes, and `cargo sim takeover` that of etcd.
#![expect(clippy::print_stdout, reason = "a command line tells on standard output")]

mod check;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use sim::model::{self, Outcome};
use sim::plan::Plan;
use sim::runner::{self, Summary};
use sim::seeded::{self, Model};
use sim::{Keeps, events, rollout, story, straggler, takeover};

/// Simulates a whole cluster for each seed and checks every event.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Runs only this seed.
    #[arg(long, group = "one", conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Runs a plan that `--minimize` printed.
    #[arg(long, group = "one", conflicts_with_all = ["seed", "seeds", "from"])]
    plan: Option<Plan>,
    /// Runs the schedule in this file, as the fuzzer writes it.
    #[arg(long, group = "one", value_name = "FILE", conflicts_with_all = ["seeds", "from"])]
    schedule: Option<PathBuf>,
    /// Prints everything that happens in the run.
    #[arg(long, requires = "one")]
    trace: bool,
    /// Shrinks the run to the least that breaks the same rule.
    #[arg(long, requires = "one")]
    minimize: bool,
    /// Writes a page about the run, shrunk with --minimize, into this file.
    #[arg(long, requires = "one", value_name = "FILE")]
    html: Option<PathBuf>,
    /// How many seeds to run.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Chooses the first seed at random, so that every run tries others.
    #[arg(long, conflicts_with_all = ["seed", "plan", "schedule", "from"])]
    fresh: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Says whether recorded histories are linearizable.
    Check {
        /// Histories of paxosd, of a register by Jepsen, or of many keys by porcupine.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Explores every state of the protocol code within small bounds.
    Model {
        /// Uses smaller bounds, for seconds instead of minutes.
        #[arg(long)]
        quick: bool,
    },
    /// Tests the planner of rollouts against a model of Kubernetes.
    Rollout(ModelSeeds),
    /// Tests the takeover from etcd against a model of etcd and of its operator.
    Takeover(ModelSeeds),
    /// Checks that one slow machine does not slow the calls at the others.
    Straggler(ModelSeeds),
    /// Tests the index of event names, and where readers of the list resume.
    Events(ModelSeeds),
}

/// Which seeds of a separate model to run.
#[derive(Debug, Args)]
struct ModelSeeds {
    /// Runs only this seed, and prints its story.
    #[arg(long, conflicts_with_all = ["seeds", "from", "fresh"])]
    seed: Option<u64>,
    /// How many seeds to run.
    #[arg(long, default_value_t = 10_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Chooses the first seed at random, so that every run tries others.
    #[arg(long, conflicts_with = "from")]
    fresh: bool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match &arguments.verb {
        Some(Verb::Check { files }) => return check::run(files),
        Some(Verb::Model { quick }) => return exit(explore(*quick)),
        Some(Verb::Rollout(seeds)) => return exit(run_model("rollout", rollout::run, seeds)),
        Some(Verb::Takeover(seeds)) => return exit(run_model("takeover", takeover::run, seeds)),
        Some(Verb::Straggler(seeds)) => return exit(run_model("straggler", straggler::run, seeds)),
        Some(Verb::Events(seeds)) => return exit(run_model("events", events::run, seeds)),
        None => {}
    }
    match plan(&arguments) {
        Ok(Some(plan)) => exit(run_one(&plan, &arguments)),
        Ok(None) => {
            let from = if arguments.fresh { fresh() } else { arguments.from };
            exit(run_many(from, arguments.seeds))
        }
        Err(words) => {
            println!("{words}");
            ExitCode::FAILURE
        }
    }
}

/// A seed that hardly anybody has run before; short, to be copied by hand.
fn fresh() -> u64 {
    let drawn = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0);
    drawn % 1_000_000_000_000
}

/// The one run that is asked for.
fn plan(arguments: &Arguments) -> Result<Option<Plan>, String> {
    if let Some(file) = &arguments.schedule {
        let bytes = std::fs::read(file)
            .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        return Ok(Some(Plan::of_schedule(&bytes)));
    }
    Ok(arguments.plan.clone().or_else(|| arguments.seed.map(Plan::of)))
}

fn exit(holds: bool) -> ExitCode {
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the story of one seed of `model`, and returns whether all rules hold.
fn tell_model(model: Model, seed: u64) -> bool {
    let run = model(seed, true);
    for line in &run.story {
        println!("{line}");
    }
    if let Some(violation) = &run.violation {
        println!("seed {seed} breaks a rule: {}", violation.detail);
    }
    run.violation.is_none()
}

/// Runs seeds of `model`, whose subcommand is `verb`. Prints the coverage, and returns whether all
/// rules hold.
fn run_model(verb: &str, model: Model, chosen: &ModelSeeds) -> bool {
    if let Some(seed) = chosen.seed {
        return tell_model(model, seed);
    }
    let from = if chosen.fresh { fresh() } else { chosen.from };
    let seeds = chosen.seeds;
    let summary = seeded::run_many(model, from, seeds);
    for (kind, count) in &summary.coverage {
        println!("{count:>9}  {kind}");
    }
    for (seed, violation) in &summary.failures {
        println!("{}; see `cargo sim {verb} --seed {seed}`", violation.detail);
    }
    println!("{seeds} seeds from {from} on, {} broken", summary.failures.len());
    summary.failures.is_empty()
}

fn explore(quick: bool) -> bool {
    println!("{}", Outcome::heads());
    let mut holds = true;
    for bounds in if quick { model::QUICK } else { model::FULL } {
        let outcome = model::check(*bounds);
        println!("{outcome}");
        holds &= outcome.holds();
    }
    holds
}

fn run_one(plan: &Plan, arguments: &Arguments) -> bool {
    if !arguments.minimize && arguments.html.is_none() {
        return tell_one(plan, arguments.trace);
    }
    let told = story::tell(plan, arguments.minimize);
    print!("{}", told.text);
    let holds = tell_one(&told.plan, arguments.trace);
    let Some(file) = &arguments.html else { return holds };
    match std::fs::write(file, told.html) {
        Ok(()) => println!("the story is in {}", file.display()),
        Err(error) => {
            println!("cannot write {}: {error}", file.display());
            return false;
        }
    }
    holds
}

fn tell_one(plan: &Plan, trace: bool) -> bool {
    let seed = plan.seed;
    let report = runner::run_plan(plan, if trace { Keeps::Lines } else { Keeps::Hash });
    for line in &report.lines {
        println!("{line}");
    }
    let counters = &report.counters;
    println!(
        "seed {seed}: {} events, {} leader changes, {} slots, {} writes, {} reads, faults {:?}, \
         trace hash {:016x}",
        counters.events,
        counters.leader_changes,
        counters.slots,
        counters.writes,
        counters.reads,
        counters.faults,
        report.hash,
    );
    match &report.violation {
        Some(violation) => println!("seed {seed} breaks: {violation}"),
        None => println!("seed {seed} holds"),
    }
    report.violation.is_none()
}

fn run_many(from: u64, seeds: u64) -> bool {
    println!("{seeds} seeds from {from} on");
    let summary = runner::run_many(from, seeds, |seed, violation| {
        println!(
            "seed {seed} breaks: {violation}\n  \
             explain it: cargo sim --seed {seed} --minimize --html seed-{seed}.html"
        );
    });
    tell(&summary);
    summary.failures.is_empty()
}

fn tell(summary: &Summary) {
    let millis = u64::try_from(summary.took.as_millis()).unwrap_or(u64::MAX).max(1);
    println!(
        "{} seeds, {} broken, in {:.1} s: {} seeds/s, {} events/s; median of a seed: {} events, {} \
         leader changes",
        summary.seeds,
        summary.failures.len(),
        summary.took.as_secs_f64(),
        summary.seeds * 1_000 / millis,
        summary.events.saturating_mul(1_000) / millis,
        summary.events_median,
        summary.leader_changes_median,
    );
    println!(
        "{} slots, {} writes, {} reads, {} requests to keys, {} leases ended, {} snapshots taken; \
         faults: {:?}",
        summary.total.slots,
        summary.total.writes,
        summary.total.reads,
        summary.total.requests,
        summary.total.leases_ended,
        summary.total.restores,
        summary.total.faults,
    );
    println!("watches: {:?}", summary.total.watches);
}
