//! What paxosd does at its beginning, and with a long log: latencies, memory, disk, restarts, and a
//! learner that starts from nothing.

use std::cell::Cell as Flag;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use testkit::procfs;
use tokio::time::{Instant, sleep};

use super::setup::{Setup, carry_out};
use crate::host::disk::bytes_in;
use crate::loads;
use crate::loads::driver::{LoadResult, WARM_UP};
use crate::loads::pauses::until_sound;
use crate::options::Options;
use crate::plan::cell::{BULK_VALUES, Cell, Work};
use crate::plan::growth::{CELLS, COUNTED, FILL, FILL_TIME, NEAR_VALUES, ROUNDS, WRITERS};
use crate::plan::system::System;
use crate::results::Sample;
use crate::results::growth::{CatchUp, Grown, Growth, Writers};
use crate::systems::{Cluster, Node};
use crate::units::{as_f64, micros};

/// What the log holds before the first measurement, some 10,000 values.
const SETTLE: Cell = Cell { work: Work::Write, clients: 1 };
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How long the disk may rest after the log is filled.
const REST: Duration = Duration::from_secs(10);

/// How often the writers are counted before a learner catches up, and again afterwards.
const USUAL_COUNTS: usize = 10;

/// How long a learner may take to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// Between two looks how far it is.
const LOOK: Duration = Duration::from_millis(50);

/// Measures paxosd at its beginning, and once it has `values`.
pub(crate) fn measure(options: &Options, values: u64) -> Result<Growth> {
    let setup = Setup::new(options, &[System::Paxosd])?;
    let growth = Growth {
        date: setup.conditions.date.clone(),
        machine: setup.conditions.machine.clone(),
        version: setup.conditions.versions.values().cloned().collect(),
        values,
        fill_per_second: 0.0,
        early: Vec::new(),
        late: Vec::new(),
        nodes: Vec::new(),
        catch_ups: Vec::new(),
        failed: 0,
        set_aside: 0,
    };
    let mut measuring = Measuring { setup, seconds: options.seconds, growth };
    carry_out(measuring.all())?;
    Ok(measuring.growth)
}

/// What is measured, and what was so far.
struct Measuring {
    setup: Setup,
    /// How long a load is counted.
    seconds: u64,
    growth: Growth,
}

impl Measuring {
    async fn all(&mut self) -> Result<()> {
        let dir = self.setup.dir.join(System::Paxosd.id());
        let mut cluster = Cluster::start(System::Paxosd, &self.setup.programs, &dir).await?;
        self.say("measuring at the beginning")?;
        self.apply(&mut cluster, SETTLE, SETTLE_TIME).await?;
        self.growth.early = self.latencies(&mut cluster).await?;
        self.say("filling")?;
        self.growth.fill_per_second = self.fill(&mut cluster).await?;
        sleep(REST).await;
        self.say("measuring with a long log")?;
        self.growth.late = self.latencies(&mut cluster).await?;
        self.say("restarting each node")?;
        self.growth.nodes = self.restart_all(&mut cluster).await?;
        self.say("a learner starts from nothing")?;
        let idle = self.catch_up(&mut cluster).await?;
        self.growth.catch_ups.push(idle);
        self.say("a learner starts from nothing while clients write")?;
        let under_load = self.catch_up_under_load(&mut cluster).await?;
        self.growth.catch_ups.push(under_load);
        self.say("done")?;
        cluster.stop().await
    }

    /// Says what comes next, and keeps what there is so far.
    fn say(&self, next: &str) -> Result<()> {
        println!("{next}");
        self.setup.save(&self.growth)
    }

    /// Puts the load of `cell` on `cluster`, again where the machine stood still meanwhile.
    async fn apply(
        &mut self,
        cluster: &mut Cluster,
        cell: Cell,
        counted: Duration,
    ) -> Result<LoadResult> {
        until_sound(async |_| {
            let result = loads::apply(cluster, cell, counted).await?;
            cluster.check()?;
            self.growth.failed += result.failures();
            self.growth.set_aside += u32::from(!result.is_sound());
            Ok(result.is_sound().then_some(result))
        })
        .await
    }

    async fn latencies(&mut self, cluster: &mut Cluster) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for cell in CELLS {
            for round in 1..=ROUNDS {
                let result = self.apply(cluster, cell, Duration::from_secs(self.seconds)).await?;
                let peak = cluster.largest_peak()?;
                let of = (round, System::Paxosd, cell);
                samples.push(result.into_sample(of, self.seconds, peak));
            }
        }
        Ok(samples)
    }

    /// Writes until every learner has all values; returns how many a second were written.
    async fn fill(&mut self, cluster: &mut Cluster) -> Result<f64> {
        let values = self.growth.values;
        let (mut granted, mut counts) = (0, 0);
        while furthest(&learners(cluster)).await < values {
            let result = self.apply(cluster, FILL, FILL_TIME).await?;
            granted += result.seen.granted * BULK_VALUES;
            counts += 1;
        }
        for learner in learners(cluster) {
            reach(cluster, &learner, values).await?;
        }
        Ok(as_f64(granted) / as_f64(counts * FILL_TIME.as_secs()).max(1.0))
    }

    /// Stops and starts every node in turn.
    async fn restart_all(&self, cluster: &mut Cluster) -> Result<Vec<Grown>> {
        let programs = &self.setup.programs;
        let mut all = Vec::new();
        for node in cluster.nodes.clone() {
            let peak_bytes = procfs::largest_peak(&[node.pid])?;
            let disk_bytes = bytes_in(&cluster.dir_of(&node))?;
            cluster.stop_node(programs, &node.name).await?;
            let started = Instant::now();
            let healthy = async {
                cluster.await_health(&node).await?;
                Ok(micros(started.elapsed()))
            };
            let ((), restart_us) =
                tokio::try_join!(cluster.start_node(programs, &node.name), healthy)?;
            cluster.find_again(&node.name).await?;
            let Node { name, role, .. } = node;
            all.push(Grown { node: name, role, peak_bytes, disk_bytes, restart_us });
        }
        Ok(all)
    }

    /// Ends `learner`, and removes all it has.
    async fn wipe(&self, cluster: &Cluster, learner: &Node) -> Result<()> {
        cluster.stop_node(&self.setup.programs, &learner.name).await?;
        let dir = cluster.dir_of(learner);
        fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))
    }

    async fn catch_up(&self, cluster: &mut Cluster) -> Result<CatchUp> {
        let (learner, others) = unlucky(cluster)?;
        self.wipe(cluster, &learner).await?;
        let values = furthest(&others).await;
        let started = Instant::now();
        let there = async {
            reach(cluster, &learner, values).await?;
            Ok(micros(started.elapsed()))
        };
        let start = cluster.start_node(&self.setup.programs, &learner.name);
        let ((), took_us) = tokio::try_join!(start, there)?;
        let peak_bytes = peak_of(cluster, &learner.name).await?;
        Ok(CatchUp { values, took_us, peak_bytes, writers: None })
    }

    async fn catch_up_under_load(&mut self, cluster: &mut Cluster) -> Result<CatchUp> {
        let (learner, others) = unlucky(cluster)?;
        let mut usual = self.count_writes(cluster).await?;
        let phase = Flag::new(Phase::Before);
        let follow = async {
            // The writers are at work by then.
            sleep(WARM_UP).await;
            self.wipe(cluster, &learner).await?;
            let started = Instant::now();
            let there = async {
                phase.set(Phase::Meanwhile);
                let values = follow(cluster, &learner, &others).await?;
                phase.set(Phase::After);
                Ok((values, micros(started.elapsed())))
            };
            let start = cluster.start_node(&self.setup.programs, &learner.name);
            let ((), there) = tokio::try_join!(start, there)?;
            anyhow::Ok(there)
        };
        let write = async {
            let (mut meanwhile, mut failed) = (Vec::new(), 0);
            while phase.get() != Phase::After {
                let at_first = phase.get();
                let result = loads::apply_without_cpu(cluster, WRITERS, COUNTED).await?;
                failed += result.failures();
                if at_first == Phase::Meanwhile && phase.get() == Phase::Meanwhile {
                    meanwhile.push(result.seen.granted);
                }
            }
            anyhow::Ok((meanwhile, failed))
        };
        let ((values, took_us), (meanwhile, failed)) = tokio::try_join!(follow, write)?;
        self.growth.failed += failed;
        if meanwhile.is_empty() {
            bail!("{} caught up too soon to count who wrote: take more values", learner.name);
        }
        let peak_bytes = peak_of(cluster, &learner.name).await?;
        usual.extend(self.count_writes(cluster).await?);
        let per_second = |counts: &[u64]| mean(counts) / COUNTED.as_secs_f64();
        let writers = Some(Writers {
            usual_per_second: per_second(&usual),
            meanwhile_per_second: per_second(&meanwhile),
        });
        Ok(CatchUp { values, took_us, peak_bytes, writers })
    }

    /// What clients write in some counts.
    async fn count_writes(&mut self, cluster: &mut Cluster) -> Result<Vec<u64>> {
        let mut counts = Vec::new();
        for _ in 0..USUAL_COUNTS {
            counts.push(self.apply(cluster, WRITERS, COUNTED).await?.seen.granted);
        }
        Ok(counts)
    }
}

/// Where a learner is that loses its directory while clients write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Before,
    Meanwhile,
    After,
}

fn learners(cluster: &Cluster) -> Vec<Node> {
    cluster.nodes.iter().filter(|node| node.role == "learner").cloned().collect()
}

/// The learner that loses its directory, and the others.
fn unlucky(cluster: &Cluster) -> Result<(Node, Vec<Node>)> {
    let mut learners = learners(cluster);
    let last = learners.pop().context("there is no learner")?;
    Ok((last, learners))
}

/// How many values that of `learners` has that has most; waits until each says it.
async fn furthest(learners: &[Node]) -> u64 {
    let mut furthest = 0;
    for learner in learners {
        let delivered = loop {
            match learner.delivered().await {
                Some(delivered) => break delivered,
                None => sleep(LOOK).await,
            }
        };
        furthest = furthest.max(delivered);
    }
    furthest
}

/// Waits until `learner` has `values`.
async fn reach(cluster: &Cluster, learner: &Node, values: u64) -> Result<()> {
    await_learner(cluster, learner, async |own| own >= values).await.map(drop)
}

/// Waits until `learner` is near to that of `others` which is furthest; returns what it has.
async fn follow(cluster: &Cluster, learner: &Node, others: &[Node]) -> Result<u64> {
    await_learner(cluster, learner, async |own| own + NEAR_VALUES >= furthest(others).await).await
}

/// Waits until what `learner` has is enough; returns how much that is.
async fn await_learner(
    cluster: &Cluster,
    learner: &Node,
    is_enough: impl AsyncFn(u64) -> bool,
) -> Result<u64> {
    let started = Instant::now();
    while started.elapsed() < CATCH_UP_TIMEOUT {
        if let Some(own) = learner.delivered().await
            && is_enough(own).await
        {
            return Ok(own);
        }
        sleep(LOOK).await;
    }
    bail!("{} does not catch up; its logs:\n{}", learner.name, cluster.logs())
}

/// The most memory that the process had which the node `name` is now.
async fn peak_of(cluster: &mut Cluster, name: &str) -> Result<u64> {
    cluster.find_again(name).await?;
    let node = cluster.nodes.iter().find(|node| node.name == name).context("no such node")?;
    procfs::largest_peak(&[node.pid])
}

fn mean(counts: &[u64]) -> f64 {
    let number = u64::try_from(counts.len()).unwrap_or(u64::MAX);
    as_f64(counts.iter().sum()) / as_f64(number).max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mean_of_nothing_is_nothing() {
        assert_eq!([mean(&[1, 2, 6]), mean(&[])].map(f64::to_bits), [3.0, 0.0].map(f64::to_bits));
    }
}
