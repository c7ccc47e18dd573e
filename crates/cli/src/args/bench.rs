//! The options of `paxosd bench`.

use clap::{Args, ValueEnum};
use paxosd_config::Unit;

use super::{GatewayArgs, InUnit};

/// The options of `paxosd bench`.
#[derive(Debug, Args)]
pub struct BenchArgs {
    /// What to measure.
    #[arg(value_enum)]
    pub work: Work,
    /// The API to use.
    ///
    /// The APIs of etcd write and read keys that begin with `paxosd-bench/`.
    #[arg(long, value_enum, default_value_t = Api::List)]
    pub api: Api,
    /// Allow `write` and `mixed` to append their test values to the cluster's list.
    ///
    /// Every reader of the list gets these values, and they cannot be deleted. Use this option only
    /// on a test cluster.
    #[arg(long)]
    pub append_to_list: bool,
    /// How many callers send requests at the same time.
    ///
    /// Each has its own connection.
    #[arg(
        short,
        long,
        value_name = "N",
        default_value_t = 64,
        value_parser = clap::value_parser!(u32).range(1..=10_000)
    )]
    pub clients: u32,
    /// How long to measure, in seconds.
    #[arg(
        long,
        value_name = "S",
        default_value_t = 10,
        value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(1..=86_400))
    )]
    pub seconds: u64,
    /// Stop after N requests instead of after a time, and skip the warm-up.
    #[arg(long, value_name = "N", conflicts_with_all = ["seconds", "warmup_seconds"])]
    pub requests: Option<u64>,
    /// How long to run before the measurement begins, in seconds.
    #[arg(
        long,
        value_name = "S",
        default_value_t = 1,
        value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(0..=3_600))
    )]
    pub warmup_seconds: u64,
    /// Send N requests a second, regardless of how fast the responses arrive.
    ///
    /// This is an open loop: latency is measured from the moment when a request was due. Without
    /// this option, each caller sends its next request after the previous response (a closed loop).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub rate: Option<u64>,
    /// The size of each value in bytes.
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 128,
        value_parser = InUnit(Unit::Bytes, clap::value_parser!(u32).range(20..=16_777_216))
    )]
    pub value_bytes: u32,
    /// How many values to write in one request.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    pub values: u32,
    /// With an API of etcd: how many different keys to use. Default: 1000.
    ///
    /// The keys stay in the cluster afterwards.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub keys: Option<u64>,
    /// With `mixed`: the percentage of requests that are reads.
    #[arg(
        long,
        value_name = "PERCENT",
        default_value_t = 50,
        value_parser = clap::value_parser!(u8).range(0..=100)
    )]
    pub reads_percent: u8,
    /// The nodes to ask, and how to print the result.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// The kind of requests that a load test sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Work {
    /// Write keys, with an --api of etcd, or values of the list, with --append-to-list.
    Write,
    /// Read the newest value (linearizable).
    Read,
    /// Read the newest value of one learner, which may be out of date.
    ReadStale,
    /// Write and read.
    Mixed,
}

/// The API that a load test uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Api {
    /// The list: /send and /read.
    List,
    /// Keys, through the API of etcd with JSON.
    EtcdJson,
    /// Keys, through the API of etcd with gRPC. Works only without TLS.
    EtcdGrpc,
}
