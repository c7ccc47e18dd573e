//! What callers see when the voting members change: for how long none of them is granted anything,
//! and how many of their requests fail.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;

use super::setup::{Setup, carry_out};
use crate::loads;
use crate::loads::driver::WARM_UP;
use crate::loads::pauses::until_sound;
use crate::options::Options;
use crate::plan::members::{CHANGES, Change, LOAD, SYSTEMS};
use crate::plan::system::System;
use crate::results::members::{Changes, Sample};
use crate::systems::Cluster;
use crate::units::{as_f64, ms};

/// How long they write before the change, beside the warm-up, and how long in all.
const BEFORE: Duration = Duration::from_millis(500);
const WATCHED: Duration = Duration::from_secs(3);

/// Changes the members of every system that `options` name, so many `runs`.
pub(crate) fn measure(options: &Options, runs: u32) -> Result<Changes> {
    let setup = Setup::new(options, &SYSTEMS)?;
    let mut changes = Changes { conditions: setup.conditions.clone(), samples: Vec::new() };
    carry_out(measure_all(&setup, runs, &mut changes))?;
    Ok(changes)
}

async fn measure_all(setup: &Setup, runs: u32, changes: &mut Changes) -> Result<()> {
    for run in 1..=runs {
        for system in setup.systems.iter().copied() {
            let samples = until_sound(async |number| {
                let dir = setup.dir.join(format!("{}-{run}-{number}", system.id()));
                measure_one(setup, (run, system), &dir).await
            })
            .await?;
            for it in samples {
                let gap = ms(as_f64(it.gap_us));
                let (system, change) = (system.id(), it.change.title());
                println!("{run:>5}  {system:<9}  {change:<21}  {gap:>10}  {:>6} failed", it.failed);
                changes.samples.push(it);
            }
            setup.save(changes)?;
        }
    }
    Ok(())
}

/// A fresh cluster goes through all changes; `None` where the machine stood still meanwhile.
async fn measure_one(
    setup: &Setup,
    (run, system): (u32, System),
    dir: &Path,
) -> Result<Option<Vec<Sample>>> {
    let mut cluster = Cluster::start_with_spares(system, &setup.programs, dir).await?;
    if system == System::Paxosd {
        cluster.let_vote(Change::Nothing.acceptors()).await?;
    }
    let mut samples = Vec::new();
    let mut is_sound = true;
    for change in CHANGES.into_iter().filter(|change| change.is_done_by(system)) {
        let happen = async {
            sleep(WARM_UP + BEFORE).await;
            match (change, system) {
                (Change::Nothing, _) => Ok(None),
                (_, System::Paxosd) => {
                    cluster.let_vote(change.acceptors()).await?;
                    Ok(None)
                }
                (_, _) => cluster.replace_member(&setup.programs).await.map(Some),
            }
        };
        let (result, joined) =
            tokio::try_join!(loads::apply_without_cpu(&cluster, LOAD, WATCHED), happen)?;
        cluster.servers.extend(joined);
        is_sound &= result.is_sound();
        let (gap_us, failed) = (result.seen.gap_us, result.failures());
        samples.push(Sample { run, system, change, gap_us, failed });
    }
    cluster.stop().await?;
    Ok(is_sound.then_some(samples))
}
