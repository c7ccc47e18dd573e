//! The options of `backup`, `restore`, `recover`, `scrub` and `keys import`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use paxosd_core::kv::RAISE_MAX;
use paxosd_core::paxos::state_machine::Jump;
use paxosd_node::clock::Clock;

use super::{GatewayArgs, MomentArgs, UrlArgs};

/// What to import.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The file. `-` reads lines of JSON from standard input.
    pub file: PathBuf,
    /// Replace keys that exist with another value or lease. Without this, they stay as they are.
    #[arg(long)]
    pub overwrite: bool,
    /// Only read the file, and say what it contains.
    #[arg(long)]
    pub dry_run: bool,
    /// Only the keys that begin with PREFIX, and their leases. May be given more than once.
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    pub prefixes: Vec<String>,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// The backup to write or to check.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// The file. `-` is standard output, or with --check standard input.
    pub file: PathBuf,
    /// Only check whether the backup in FILE is complete and unchanged.
    #[arg(long)]
    pub check: bool,
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// The configuration file. Its learners are asked. Default: see --url.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Ask only this learner, or that of this machine.
    #[arg(long)]
    pub name: Option<String>,
    /// Take what one learner has; the newest writes may be missing.
    ///
    /// The learner does not ask the acceptors, so this works without a quorum.
    #[arg(long, conflicts_with = "check")]
    pub stale: bool,
}

/// The nodes whose files to check.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct ScrubArgs {
    /// Nodes or machines. Default: all acceptors and learners.
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// The configuration file. Default: see --url.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// The backup to restore, and the learner that gets it.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup, an archive, or a snapshot of etcd. `-` is a backup on standard input.
    pub file: PathBuf,
    /// The learner that gets it.
    #[command(flatten)]
    pub founder: FounderArgs,
    /// The moment, if it is an archive.
    #[command(flatten)]
    pub moment: MomentArgs,
}

/// What is left of the old cluster, and the learner that gets it.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The directories of the old learners and acceptors, or a directory that contains them. They
    /// are not changed.
    #[arg(required = true, value_name = "DIR")]
    pub places: Vec<PathBuf>,
    /// The learner that gets it.
    #[command(flatten)]
    pub founder: FounderArgs,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
}

/// The learner with which a new cluster begins.
#[derive(Debug, Args)]
pub struct FounderArgs {
    /// The configuration file of the new cluster. Default: `PAXOSD_CONFIG`, or else
    /// config/cluster.yaml, or else /etc/paxosd/cluster.yaml.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The name of the learner or its machine. Default: `PAXOSD_NAME`, `NODE_ID`, or `name` in the
    /// file.
    #[arg(long)]
    pub name: Option<String>,
    /// The index of the next value, or `auto`. Missing indices before it stay without a value.
    ///
    /// Without it, the indices of lost values are used again. `auto` takes a high number from the
    /// clock. `paxosd recover` gives the indices from this one on to the values that only acceptors
    /// have.
    #[arg(long, value_name = "INDEX", value_parser = index)]
    pub skip_to: Option<u64>,
    /// Let the keys continue with their next revision, instead of far above it.
    ///
    /// Revisions that callers may have seen are then used again: fencing tokens can fall, and
    /// running watchers miss changes. Use it only if no program remembers a revision.
    #[arg(long)]
    pub keep_revisions: bool,
    /// Let the keys continue above this revision, the highest one that callers have seen.
    ///
    /// Use it if the cluster had a restore, a recovery or an import after this data was saved.
    #[arg(
        long,
        value_name = "REVISION",
        conflicts_with = "keep_revisions",
        value_parser = clap::value_parser!(u64).range(..=RAISE_MAX)
    )]
    pub above: Option<u64>,
}

fn index(text: &str) -> Result<u64, &'static str> {
    if text == "auto" {
        let index = Jump::index_at(Clock::start().unix_ms());
        return index.ok_or("the clock is wrong; set it, or write a number");
    }
    let index = text.parse().ok().filter(|it| (1..=1 << 53).contains(it));
    index.ok_or("write `auto`, or a number from 1 to 2^53")
}
