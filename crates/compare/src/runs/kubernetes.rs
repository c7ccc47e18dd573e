//! Kubernetes' API server on three processes of paxosd, and on three members of etcd.

use std::cell::Cell as Counter;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use testkit::procfs;
use tokio::time::Instant;

use super::setup::{Setup, carry_out};
use crate::loads::driver::LoadResult;
use crate::loads::kubernetes;
use crate::loads::pauses::{Pauses, until_sound};
use crate::options::Options;
use crate::plan::kubernetes::{LOADS, Load};
use crate::plan::system::System;
use crate::plan::tables::PAIR;
use crate::reports::kubernetes::progress;
use crate::results::kubernetes::{Measured, Sample};
use crate::systems::Cluster;
use crate::systems::kubernetes::ApiServer;
use crate::systems::programs::{first_line, named_by};
use crate::units::{as_f64, micros};

/// The API server restarts so often in a round. Its own work takes a very different time each time.
const RESTARTS: u64 = 7;

/// Measures through the API server `program`.
pub(crate) fn measure(options: &Options, program: &Path) -> Result<Measured> {
    let program = named_by("--kubernetes", program)?;
    let setup = Setup::new(options, &PAIR)?;
    let mut measured = Measured {
        conditions: setup.conditions.clone(),
        rounds: options.rounds,
        seconds: options.seconds,
        samples: Vec::new(),
    };
    measured
        .conditions
        .versions
        .insert("kubernetes".to_owned(), first_line(&program, "--version")?);
    carry_out(async {
        for round in 1..=options.rounds {
            for system in setup.systems.iter().copied() {
                // The loads leave objects behind, so each try needs a new store.
                let samples = until_sound(async |number| {
                    let dir = setup.dir.join(format!("{}-{round}-{number}", system.id()));
                    let cluster = Cluster::start(system, &setup.programs, &dir).await?;
                    let server = ApiServer::start(&program, &dir, cluster.doors()).await?;
                    let pids = cluster.pids();
                    let samples =
                        measure_one((round, system), server, &pids, options.seconds).await;
                    let samples = samples.with_context(|| {
                        format!("measure {}; the logs are in {}", system.title(), dir.display())
                    })?;
                    cluster.stop().await?;
                    Ok(samples)
                })
                .await?;
                measured.samples.extend(samples);
                setup.save(&measured)?;
            }
        }
        Ok(())
    })?;
    Ok(measured)
}

/// Runs all loads. `pids` are the processes of the store. Returns `None` if the machine stood still
/// during a load.
async fn measure_one(
    (round, system): (u32, System),
    mut server: ApiServer,
    pids: &[u32],
    seconds: u64,
) -> Result<Option<Vec<Sample>>> {
    let cpu = || procfs::cpu(pids);
    let (next, counted) = (Rc::new(Counter::new(1)), Duration::from_secs(seconds));
    kubernetes::fill(&server.client().await?).await?;
    let mut samples = Vec::new();
    for load in LOADS {
        let pauses = Pauses::watch();
        let (operations, (p50_us, p99_us), cpu, failed) = if load == Load::Restart {
            let before = cpu()?;
            let times = restart(&mut server).await?;
            (RESTARTS, times, cpu()?.saturating_sub(before), BTreeMap::new())
        } else {
            let client = server.client().await?;
            let LoadResult { seen, cpu, .. } =
                kubernetes::run(load, &client, &next, counted, cpu).await?;
            (seen.granted, (seen.p50_us, seen.p99_us), cpu, seen.failed)
        };
        if pauses.has_stood_still() {
            println!("{round:>5}  {:<10}  the machine stood still; measuring again", system.id());
            return server.kill().await.map(|()| None);
        }
        let cpu_us = as_f64(micros(cpu)) / as_f64(operations.max(1));
        let sample = Sample { round, system, load, operations, p50_us, p99_us, cpu_us, failed };
        println!("{}", progress(&sample));
        samples.push(sample);
    }
    server.kill().await.map(|()| Some(samples))
}

/// The median time from a start of the API server until it is ready, and the 99th percentile, in
/// microseconds. With so few restarts, that percentile is the longest time.
async fn restart(server: &mut ApiServer) -> Result<(u64, u64)> {
    let mut times = Vec::new();
    for _ in 0..RESTARTS {
        server.kill().await?;
        let since = Instant::now();
        server.start_again().await?;
        times.push(micros(since.elapsed()));
    }
    times.sort_unstable();
    times.get(times.len() / 2).copied().zip(times.last().copied()).context("there is a restart")
}
