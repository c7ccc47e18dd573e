//! What one slow or distant machine costs the callers of the others.
//!
//! Each cluster mostly waits, so several run side by side, each with its own thread and network.

mod situations;

use std::sync::Mutex;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result, anyhow};
use clap::ValueEnum as _;

use self::situations::Trial;
use super::setup::{Setup, carry_out};
use crate::options::Options;
use crate::plan::slow::Situation;
use crate::plan::system::{Product, System};
use crate::plan::tables::PAIR;
use crate::results::slow::{Sample, SlowMachines};

/// How many clusters run at the same time.
const CLUSTERS_MAX: usize = 4;

/// What the threads share.
struct Progress {
    waiting: Vec<(Situation, System)>,
    results: SlowMachines,
}

/// Measures each situation that `options` name, or else all.
pub(crate) fn measure(options: &Options) -> Result<SlowMachines> {
    let setup = Setup::new(options, &PAIR)?;
    let mut results = SlowMachines {
        conditions: setup.conditions.clone(),
        adaptation_seconds: options.adaptation_seconds,
        seconds: options.seconds,
        samples: Vec::new(),
    };
    let situations = Situation::value_variants().iter().copied();
    let chosen =
        situations.filter(|it| options.situations.is_empty() || options.situations.contains(it));
    let all = chosen.flat_map(|it| setup.systems.iter().map(move |system| (it, *system)));
    let possible = all.filter(|(situation, system)| {
        *situation != Situation::FarLearner || system.product() == Product::Paxosd
    });
    // Busy clusters would change the CPU time of the idle ones, so those run afterwards.
    let (idle, busy) = possible.partition(|(situation, _)| *situation == Situation::Idle);
    for waiting in [busy, idle] {
        results = side_by_side(&setup, options, Progress { waiting, results })?;
    }
    Ok(results)
}

fn side_by_side(setup: &Setup, options: &Options, progress: Progress) -> Result<SlowMachines> {
    let progress = Mutex::new(progress);
    let lock = || progress.lock().map_err(|_| panicked());
    let work = || -> Result<()> {
        loop {
            let (situation, system) = match &mut lock()?.waiting {
                waiting if waiting.is_empty() => return Ok(()),
                waiting => waiting.remove(0),
            };
            let sample = measure_one(setup, options, situation, system);
            let mut progress = lock()?;
            // After a failure or a signal, no further cluster starts.
            let sample = sample.inspect_err(|_| progress.waiting.clear())?;
            progress.results.samples.push(sample);
            progress.results.samples.sort_by_key(|it| (it.situation, it.system));
            setup.save(&progress.results)?;
        }
    };
    thread::scope(|scope| {
        let threads = [(); CLUSTERS_MAX].map(|()| scope.spawn(work));
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| panicked())?)
    })?;
    Ok(progress.into_inner().map_err(|_| panicked())?.results)
}

fn measure_one(
    setup: &Setup,
    options: &Options,
    situation: Situation,
    system: System,
) -> Result<Sample> {
    let name = format!("{}: {}", system.title(), situation.title());
    println!("{name}");
    let trial = Trial {
        system,
        programs: &setup.programs,
        dir: setup.dir.join(format!("{}-{}", situation.id(), system.id())),
        adaptation: Duration::from_secs(options.adaptation_seconds),
        span: Duration::from_secs(options.seconds),
    };
    let figures = carry_out(trial.measure(situation)).context(name)?;
    fs::remove_dir_all(trial.dir.join("data"))?;
    Ok(Sample { situation, system, figures })
}

fn panicked() -> anyhow::Error {
    anyhow!("a thread of the measurement has panicked")
}
