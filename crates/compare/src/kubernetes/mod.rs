//! Kubernetes' API server on three processes of paxosd, and on three members of etcd.
//!
//! - `server`: the API server. `client`: its API. `loads`: the callers. `report`: the table.

mod client;
mod loads;
pub(crate) mod report;
mod server;

use std::cell::Cell as Counter;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::time::Instant;

use self::server::ApiServer;
use crate::load::Borne;
use crate::machine::Machine;
use crate::options::Options;
use crate::procfs;
use crate::programs::first_line;
use crate::results::{as_f64, write_json};
use crate::setup::{Setup, carry_out};
use crate::systems::{Cluster, System};
use crate::tally::micros;
use crate::targets::SYSTEMS;

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Load {
    Restart,
    Event,
    List,
    Get,
    Update,
    Create,
}

/// Creates come last, so that all other loads find as many objects in both stores.
const LOADS: [Load; 6] =
    [Load::Restart, Load::Event, Load::List, Load::Get, Load::Update, Load::Create];

/// The API server restarts so often in a round. Its own work takes a very different time each time.
const RESTARTS: u64 = 7;

/// One load on one store in one round.
#[derive(Debug, Clone, Serialize)]
struct Sample {
    round: u32,
    system: System,
    load: Load,
    operations: u64,
    /// The median latency.
    p50_us: u64,
    /// The processor time of all servers of the store, for one operation.
    cpu_us: f64,
    /// Requests that were not granted, by what they came to.
    failed: BTreeMap<String, u64>,
}

/// All rounds.
#[derive(Debug, Serialize)]
pub(crate) struct Measured {
    /// YYYY-MM-DD.
    date: String,
    machine: Machine,
    versions: BTreeMap<String, String>,
    rounds: u32,
    seconds: u64,
    samples: Vec<Sample>,
}

impl Measured {
    /// How many requests were not granted.
    pub(crate) fn failures(&self) -> u64 {
        self.samples.iter().flat_map(|sample| sample.failed.values()).sum()
    }
}

/// Measures through the API server `program`.
pub(crate) fn measure(options: &Options, program: &Path) -> Result<Measured> {
    let program = fs::canonicalize(program)
        .with_context(|| format!("find {}, which --kubernetes names", program.display()))?;
    let setup = Setup::new(options, &SYSTEMS)?;
    let mut measured = Measured {
        date: setup.date.clone(),
        machine: setup.machine.clone(),
        versions: setup.versions.clone(),
        rounds: options.rounds,
        seconds: options.seconds,
        samples: Vec::new(),
    };
    measured.versions.insert("kubernetes".to_owned(), first_line(&program, "--version")?);
    carry_out(async {
        for round in 1..=options.rounds {
            for system in setup.systems.iter().copied() {
                let dir = setup.dir.join(format!("round-{round}")).join(system.id());
                let cluster = Cluster::start(system, &setup.programs, &dir).await?;
                let server = ApiServer::start(&program, &dir, cluster.doors()).await?;
                let pids = cluster.pids();
                measure_one((round, system), server, &pids, &mut measured).await.with_context(
                    || format!("measure {}; the logs are in {}", system.title(), dir.display()),
                )?;
                write_json(&measured, &setup.dir.join("results.json"))?;
                cluster.stop().await?;
            }
        }
        Ok(())
    })?;
    Ok(measured)
}

/// Runs all loads. `pids` are the processes of the store.
async fn measure_one(
    (round, system): (u32, System),
    mut server: ApiServer,
    pids: &[u32],
    measured: &mut Measured,
) -> Result<()> {
    let cpu = || procfs::cpu(pids);
    let (next, counted) = (Rc::new(Counter::new(1)), Duration::from_secs(measured.seconds));
    loads::fill(&server.client().await?).await?;
    for load in LOADS {
        let (operations, p50_us, cpu, failed) = if load == Load::Restart {
            let before = cpu()?;
            let p50_us = restart(&mut server).await?;
            (RESTARTS, p50_us, cpu()?.saturating_sub(before), BTreeMap::new())
        } else {
            let client = server.client().await?;
            let Borne { seen, cpu, .. } = loads::run(load, &client, &next, counted, cpu).await?;
            (seen.granted, seen.p50_us, cpu, seen.failed)
        };
        let cpu_us = as_f64(micros(cpu)) / as_f64(operations.max(1));
        let sample = Sample { round, system, load, operations, p50_us, cpu_us, failed };
        println!("{}", report::progress(&sample));
        measured.samples.push(sample);
    }
    server.kill().await
}

/// The median time from a start of the API server until it is ready, in microseconds.
async fn restart(server: &mut ApiServer) -> Result<u64> {
    let mut times = Vec::new();
    for _ in 0..RESTARTS {
        server.kill().await?;
        let since = Instant::now();
        server.start_again().await?;
        times.push(micros(since.elapsed()));
    }
    times.sort_unstable();
    times.get(times.len() / 2).copied().context("there is a restart")
}
