//! What callers see when the leader goes: for how long none of them is granted anything, and how
//! many of their requests fail.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::setup::{Setup, carry_out};
use crate::loads;
use crate::loads::driver::WARM_UP;
use crate::loads::pauses::until_sound;
use crate::options::Options;
use crate::plan::failover::{EVENTS, Event, LOAD, SYSTEMS};
use crate::plan::system::System;
use crate::reports::failover::{progress, progress_head};
use crate::results::failover::{Failover, Failovers};
use crate::systems::Cluster;

/// How long they write before it happens, beside the warm-up.
const BEFORE: Duration = Duration::from_secs(1);

/// Lets the leader of every system that `options` name go, in each way so many `runs`.
pub(crate) fn measure(options: &Options, runs: u32) -> Result<Failovers> {
    let (systems, events): (&[System], &[Event]) =
        if options.three { (&[System::Three], &[Event::Kill]) } else { (&SYSTEMS, &EVENTS) };
    let setup = Setup::new(options, systems)?;
    let mut failovers =
        Failovers { conditions: setup.conditions.clone(), set_aside: 0, samples: Vec::new() };
    carry_out(measure_all(&setup, events, runs, &mut failovers))?;
    Ok(failovers)
}

async fn measure_all(
    setup: &Setup,
    events: &[Event],
    runs: u32,
    failovers: &mut Failovers,
) -> Result<()> {
    println!("{}", progress_head());
    for run in 1..=runs {
        for &event in events {
            for system in setup.systems.iter().copied() {
                let sample = until_sound(async |number| {
                    let dir = format!("{}-{}-{run}-{number}", system.id(), event.id());
                    let dir = setup.dir.join(dir);
                    let sample = measure_one(setup, (run, system, event), &dir).await?;
                    failovers.set_aside += u32::from(sample.is_none());
                    Ok(sample)
                })
                .await?;
                println!("{}", progress(&sample));
                failovers.samples.push(sample);
                setup.save(failovers)?;
            }
        }
    }
    Ok(())
}

/// One leader of fresh nodes goes; `None` where the machine stood still meanwhile.
async fn measure_one(
    setup: &Setup,
    (run, system, event): (u32, System, Event),
    dir: &Path,
) -> Result<Option<Failover>> {
    let cluster = Cluster::start(system, &setup.programs, dir).await?;
    let load = loads::apply_without_cpu(&cluster, LOAD, BEFORE + event.watched(system));
    let (result, gone) = tokio::try_join!(load, happen(&cluster, event))?;
    if event == Event::Stop {
        send(Signal::KILL, gone)?;
    }
    if cluster.leader().await? == gone {
        bail!("{} still leads {} after {}", gone, system.title(), event.title());
    }
    cluster.stop().await?;
    let (gap_us, is_open) = (result.seen.gap_us, result.seen.is_gap_open);
    let sample = Failover { run, system, event, gap_us, is_open, failed: result.failures() };
    Ok(result.is_sound().then_some(sample))
}

/// Lets `event` happen to the process that leads in the midst of the load, and returns which.
async fn happen(cluster: &Cluster, event: Event) -> Result<u32> {
    sleep(WARM_UP + BEFORE).await;
    let leader = cluster.leader().await?;
    send(event.signal(), leader)?;
    Ok(leader)
}

pub(super) fn send(signal: Signal, process: u32) -> Result<()> {
    let pid = i32::try_from(process).ok().and_then(Pid::from_raw);
    let pid = pid.with_context(|| format!("{process} is no process"))?;
    kill_process(pid, signal).with_context(|| format!("send a signal to process {process}"))
}
