//! The options of the subcommands for the key-value store: `keys`, `leases` and `locks`.

use clap::{Args, Subcommand};
use paxosd_config::Unit;

use super::{GatewayArgs, ImportArgs, InUnit};

/// The options of `paxosd keys`.
#[derive(Debug, Args)]
pub struct KeysArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: KeysCommand,
}

/// A subcommand of `paxosd keys`.
#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// Write a key.
    ///
    /// If a condition does not hold, nothing is written, and the exit code is 4.
    #[command(after_help = example!(
        "paxosd keys put config/port 80"
        "paxosd keys put config/port 81 --if-revision 7   # if nobody has changed it"
        "paxosd keys put leader me --if-absent --lease 4711"
        "paxosd keys put maintenance on --ttl 10m"
    ))]
    Put {
        /// The key. It may contain slashes.
        key: String,
        /// The value, stored as it is. `-` reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Only if the key does not exist.
        #[arg(long, conflicts_with = "if_revision")]
        if_absent: bool,
        /// Only if the key was last changed in this revision.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        if_revision: Option<u64>,
        /// Delete the key when this lease expires.
        #[arg(
            long, value_name = "ID", value_parser = parse_lease_id, allow_negative_numbers = true
        )]
        lease: Option<i64>,
        /// Delete the key after this time. It gets a new lease of its own.
        #[arg(long, value_name = "SECONDS", conflicts_with = "lease")]
        #[arg(value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(1..)))]
        ttl: Option<u64>,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print the value of a key.
    ///
    /// A file or a pipe gets exactly the bytes of the value.
    #[command(after_help = example!(
        "paxosd keys get config/port --revision 7"
        "paxosd keys get config/port --output json   # with its revision and lease"
    ))]
    Get {
        /// The key.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        key: String,
        /// Print the value as it was at this revision.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        revision: Option<u64>,
        /// Read the local state of one learner; new changes may be missing.
        ///
        /// The learner does not contact the acceptors, so this works without a quorum.
        #[arg(long)]
        stale: bool,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print the keys, in order.
    #[command(after_help = example!("paxosd keys list config/ --values --revision 7"))]
    List {
        /// Only keys that begin with PREFIX.
        #[arg(default_value = "")]
        prefix: String,
        /// How many keys to print at most. Default: all.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// Print a tab and the value after each key.
        #[arg(long)]
        values: bool,
        /// Print the keys as they were at this revision.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        revision: Option<u64>,
        /// Read the local state of one learner; new changes may be missing.
        ///
        /// The learner does not contact the acceptors, so this works without a quorum.
        #[arg(long)]
        stale: bool,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print changes of keys as they happen, until Ctrl-C.
    #[command(after_help = example!("paxosd keys watch config/ --from 7"))]
    Watch {
        /// Only keys that begin with PREFIX.
        #[arg(default_value = "")]
        prefix: String,
        /// Begin with the changes of this revision. Default: with the next change.
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
        from: Option<u64>,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Delete a key, or all keys with a prefix.
    #[command(after_help = example!(
        "paxosd keys delete config/port --if-revision 7"
        "paxosd keys delete config/ --prefix"
    ))]
    Delete {
        /// The key. It cannot be empty, so that an unset variable does not delete all keys.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        key: String,
        /// Delete all keys that begin with KEY, in one revision.
        #[arg(long, conflicts_with = "if_revision")]
        prefix: bool,
        /// Only if the key was last changed in this revision.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        if_revision: Option<u64>,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Drop the history before a revision.
    ///
    /// Earlier revisions cannot be read or watched afterwards. The cluster also drops old history
    /// by itself.
    #[command(after_help = example!("paxosd keys compact 1000"))]
    Compact {
        /// The oldest revision to keep.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        revision: u64,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Import the keys of a backup, an export, or a file of etcd or Consul.
    ///
    /// It reads what `paxosd keys export`, `GET /keys`, `etcdctl get -w json` and
    /// `consul kv export` print, and the files of `paxosd backup` and `etcdctl snapshot save`.
    Import(ImportArgs),
    /// Print keys and values as lines of JSON, for `paxosd keys import`.
    ///
    /// All keys are read at the same revision.
    #[command(after_help = example!("paxosd keys export config/ > config.jsonl"))]
    Export {
        /// Only keys that begin with PREFIX.
        #[arg(default_value = "")]
        prefix: String,
        /// Print the keys as they were at this revision.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        revision: Option<u64>,
        /// Read the local state of one learner; new changes may be missing.
        ///
        /// The learner does not contact the acceptors, so this works without a quorum.
        #[arg(long)]
        stale: bool,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print how many keys and bytes each folder below a prefix has, the largest first.
    ///
    /// A folder ends at the next slash. The bytes are those that count towards the quota,
    /// without the history. At most 10,000 folders are listed; the others count in the total.
    #[command(after_help = example!("paxosd keys usage" "paxosd keys usage /registry/ --limit 10"))]
    Usage(OverviewArgs),
    /// Print the versions of a key, the newest first.
    ///
    /// Each line has a revision, followed by `put` and the value, or by `delete`. In a terminal,
    /// or with --long, the time and the caller follow the revision. Old versions are available only
    /// until the history is compacted.
    #[command(after_help = example!(
        "paxosd keys history config/port"
        "paxosd keys get config/port --revision 7 > old   # the bytes of one version"
    ))]
    History(HistoryArgs),
}

/// The options of `paxosd leases`.
#[derive(Debug, Args)]
pub struct LeasesArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: LeasesCommand,
}

/// A subcommand of `paxosd leases`.
#[derive(Debug, Subcommand)]
pub enum LeasesCommand {
    /// Create a lease, and print its id.
    #[command(after_help = example!("paxosd leases grant 30"))]
    Grant {
        /// How long the lease lasts without a renewal, in seconds.
        #[arg(value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(1..)))]
        ttl: u64,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print the leases, each with its time left and its first key.
    #[command(after_help = example!("paxosd leases list workers/"))]
    List(OverviewArgs),
    /// Print the time left and all keys of a lease.
    #[command(after_help = example!("paxosd leases show 4711"))]
    Show(LeaseArgs),
    /// Renew a lease, which restarts its time to live.
    #[command(after_help = example!("paxosd leases renew 4711 --keep"))]
    Renew {
        /// The lease.
        #[command(flatten)]
        lease: LeaseArgs,
        /// Keep renewing the lease, until Ctrl-C.
        #[arg(long)]
        keep: bool,
    },
    /// Revoke a lease, and delete its keys.
    #[command(after_help = example!("paxosd leases revoke 4711"))]
    Revoke(LeaseArgs),
    /// Revoke the idle leases that have no keys.
    #[command(after_help = example!("paxosd leases prune --idle 10m"))]
    Prune {
        /// How long a lease must have gone without a renewal. Default: half of its time to live.
        /// With less, an active holder can lose its lease.
        #[arg(long, value_name = "SECONDS")]
        #[arg(value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64)))]
        idle: Option<u64>,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
}

/// The options of a subcommand that acts on one lease.
#[derive(Debug, Args)]
pub struct LeaseArgs {
    /// The id of the lease. Write 0x before an id that etcdctl has printed.
    #[arg(value_parser = parse_lease_id, allow_negative_numbers = true)]
    pub id: i64,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// Which leases, locks or folders to print.
#[derive(Debug, Args)]
pub struct OverviewArgs {
    /// Only entries with keys that begin with PREFIX.
    #[arg(default_value = "")]
    pub prefix: String,
    /// How many entries to print at most. Default: all.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Read the local state of one learner; new changes may be missing.
    #[arg(long)]
    pub stale: bool,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// Reads the id of a lease: a decimal number, or a hexadecimal one after `0x`.
fn parse_lease_id(text: &str) -> Result<i64, String> {
    let id =
        text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| i64::from_str_radix(hex, 16));
    id.ok().filter(|id| *id != 0).ok_or_else(|| {
        "write a number other than 0, with 0x before it if it is hexadecimal".to_owned()
    })
}

/// The options of `paxosd keys history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The key. It may have been deleted.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub key: String,
    /// How many versions to print at most. Default: all.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Only versions that are older than this revision.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub before: Option<u64>,
    /// Print the time and the caller of each version, even if the output is not a terminal.
    #[arg(long)]
    pub long: bool,
    /// Read the local state of one learner; new changes may be missing.
    #[arg(long)]
    pub stale: bool,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}
