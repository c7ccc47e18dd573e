//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Parser};

use crate::plan::slow::Situation;
use crate::plan::system::Product;

fn round_trip(text: &str) -> Result<Duration, &'static str> {
    let ms = text.parse::<f64>().ok().filter(|it| (0.0..=1000.0).contains(it));
    ms.map(|it| Duration::from_secs_f64(it / 1000.0)).ok_or("write a number from 0 to 1000")
}

/// Loads paxosd, etcd and ZooKeeper in turn on this machine, and sets their figures side by side.
#[derive(Debug, Parser)]
#[command(name = "cargo compare")]
#[command(group = ArgGroup::new("large").conflicts_with_all([
    "cells", "rounds", "seconds", "failover", "members", "grown", "keys", "three", "from"
]))]
#[expect(clippy::struct_excessive_bools, reason = "each is an option")]
pub(crate) struct Options {
    /// Measures only these.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub(crate) only: Vec<Product>,
    /// Measures only these cells: write, read, stale, learner, bulk, or one as write-64.
    ///
    /// With --keys: idle, event, progress, get, range, page, fanout, renew, put, update, large, or
    /// all of these as targets; and write, read, stale, watch, which compare both APIs and both
    /// layouts of paxosd.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub(crate) cells: Vec<String>,
    /// How often each is measured; they take turns.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// How long a cell is measured, after a second of warm-up.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) seconds: u64,
    /// Where the servers keep what they keep; without it, compare in cargo's target directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// The program under test; without it, what scripts/optimize.sh has built.
    #[arg(long, value_name = "PATH")]
    pub(crate) paxosd: Option<PathBuf>,
    /// The etcd to compare with; without it, the one in PATH.
    #[arg(long, value_name = "PATH")]
    pub(crate) etcd: Option<PathBuf>,
    /// Measures instead /send with 64 callers beside this older paxosd, on ten nodes and on three
    /// machines. With --cells, measures these of the targets of --keys.
    #[arg(
        long,
        value_name = "PATH",
        conflicts_with_all = [
            "only", "failover", "members", "grown", "keys", "kubernetes", "large", "ten", "three",
            "from"
        ]
    )]
    pub(crate) baseline: Option<PathBuf>,
    /// Measures instead for how long callers wait when the leader is killed, stopped and ended, so
    /// many times each.
    #[arg(
        long,
        value_name = "RUNS",
        value_parser = clap::value_parser!(u32).range(1..),
        conflicts_with_all = ["cells", "rounds", "seconds", "from"]
    )]
    pub(crate) failover: Option<u32>,
    /// Measures instead for how long callers wait when the voting members change, so many times.
    #[arg(
        long,
        value_name = "RUNS",
        value_parser = clap::value_parser!(u32).range(1..),
        conflicts_with_all = ["cells", "rounds", "seconds", "failover", "from"]
    )]
    pub(crate) members: Option<u32>,
    /// Measures instead puts and gets with these round trips between the machines, in milliseconds.
    #[arg(
        long,
        value_name = "MS,MS",
        value_delimiter = ',',
        value_parser = round_trip,
        conflicts_with_all = [
            "cells", "baseline", "failover", "members", "grown", "keys", "kubernetes", "large",
            "ten", "three", "from"
        ]
    )]
    pub(crate) distance: Vec<Duration>,
    /// With --distance: how much longer each sync takes.
    #[arg(long, value_name = "MS", default_value_t = 2, requires = "distance")]
    pub(crate) sync_ms: u64,
    /// With --distance: the size of a value.
    #[arg(long, value_name = "BYTES", default_value_t = 128, requires = "distance")]
    pub(crate) put_bytes: usize,
    /// With --distance: how many lone puts each machine gets.
    #[arg(long, value_name = "PUTS", default_value_t = 15, requires = "distance")]
    pub(crate) lone_puts: usize,
    /// Measures instead what one slow or distant machine costs the callers of the others, and the
    /// traffic between the machines, beside etcd. Needs root.
    #[arg(
        long,
        conflicts_with_all = [
            "cells", "rounds", "baseline", "failover", "members", "distance", "grown", "keys",
            "kubernetes", "large", "ten", "three", "from"
        ]
    )]
    pub(crate) slow_machines: bool,
    /// With --slow-machines: measures only these.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',', requires = "slow_machines")]
    pub(crate) situations: Vec<Situation>,
    /// With --slow-machines: how long a cluster may adapt to a change, before it is measured.
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 30,
        requires = "slow_machines",
        value_parser = clap::value_parser!(u64).range(1..=3600)
    )]
    pub(crate) adaptation_seconds: u64,
    /// Measures instead what paxosd does at its beginning and with so many values: latencies,
    /// memory, disk, restarts, and a learner that starts from nothing.
    #[arg(
        long,
        value_name = "VALUES",
        value_parser = clap::value_parser!(u64).range(2_000_000..),
        conflicts_with_all = ["only", "cells", "rounds", "failover", "members", "from"]
    )]
    pub(crate) grown: Option<u64>,
    /// Measures instead how fast the keys of paxosd are through the API of etcd, beside etcd.
    ///
    /// To profile one load: --keys --only paxosd --cells page --rounds 1 --seconds 20
    #[arg(long, conflicts_with_all = ["failover", "members", "grown", "from"])]
    pub(crate) keys: bool,
    /// Measures instead through this kube-apiserver, beside etcd: creates, updates, gets, events,
    /// consistent lists and a restart.
    ///
    /// tests/kubernetes/tools.sh fetches one to target/kubernetes/bin/kube-apiserver.
    #[arg(
        long,
        value_name = "PATH",
        conflicts_with_all = [
            "cells", "failover", "members", "grown", "keys", "large", "three", "from"
        ]
    )]
    pub(crate) kubernetes: Option<PathBuf>,
    /// Measures instead what a store with so many keys costs, beside etcd: filling, reading,
    /// restarts, a wiped machine, a backup, a large deletion, and the memory for each.
    #[arg(
        long,
        value_name = "KEYS",
        group = "large",
        value_parser = clap::value_parser!(u64).range(100..=1_000_000_000)
    )]
    pub(crate) store: Option<u64>,
    /// Measures instead what it costs to overwrite so many keys at a fixed rate, beside etcd:
    /// memory, disk, and the longest gap between writes.
    #[arg(
        long,
        value_name = "KEYS",
        group = "large",
        value_parser = clap::value_parser!(u64).range(100..=1_000_000_000)
    )]
    pub(crate) overwritten: Option<u64>,
    /// With --store and --overwritten: the size of a value.
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 4096,
        requires = "large",
        value_parser = clap::value_parser!(u16).range(32..=10_000)
    )]
    pub(crate) value_bytes: u16,
    /// With --store: the keys in a page.
    #[arg(
        long,
        value_name = "KEYS",
        default_value_t = 10_000,
        requires = "large",
        conflicts_with = "overwritten",
        value_parser = clap::value_parser!(u64).range(1..=100_000)
    )]
    pub(crate) page_keys: u64,
    /// With --overwritten: the rate of the values.
    #[arg(
        long,
        value_name = "MB",
        default_value_t = 20,
        requires = "large",
        conflicts_with = "store",
        value_parser = clap::value_parser!(u64).range(1..=10_000)
    )]
    pub(crate) megabytes_per_second: u64,
    /// With --overwritten: for how many periods. A compaction lies between each two.
    #[arg(
        long,
        default_value_t = 10,
        requires = "large",
        conflicts_with = "store",
        value_parser = clap::value_parser!(u64).range(1..=1000)
    )]
    pub(crate) periods: u64,
    /// With --overwritten: the length of a period.
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 60,
        requires = "large",
        conflicts_with = "store",
        value_parser = clap::value_parser!(u64).range(1..=3600)
    )]
    pub(crate) period_seconds: u64,
    /// Measures the ten nodes of config/cluster.yaml in place of three machines.
    #[arg(long, conflicts_with_all = ["three", "keys", "kubernetes", "large", "from"])]
    pub(crate) ten: bool,
    /// Measures instead three machines beside the ten nodes. With --failover, kills the whole
    /// machine of the leader.
    #[arg(long, conflicts_with_all = ["members", "grown", "keys", "from"])]
    pub(crate) three: bool,
    /// Measures nothing, and renders this file of results again.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["only", "cells", "rounds", "seconds"])]
    pub(crate) from: Option<PathBuf>,
    /// Puts the results into docs/reference/benchmarks.md, and as JSON into benches/results.
    #[arg(long)]
    pub(crate) write: bool,
}
