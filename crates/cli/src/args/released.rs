//! The parsed command line in the form that other crates can use, as earlier releases exported it.
//! The binary itself parses into the private types of the module `command_line`.

use std::ffi::OsString;

use clap::{Args, Command, CommandFactory, Parser, Subcommand};
use paxosd_config::Unit;

use super::command_line::{self, CommandLine};
use super::manual::{CompletionsArgs, ManArgs};
use super::{
    ArchiveArgs, BackupArgs, BenchArgs, CertsArgs, CheckArgs, DevArgs, DiffArgs, EtcdArgs,
    EventsArgs, GetArgs, HealthArgs, InUnit, InitArgs, KeysArgs, LeasesArgs, LockArgs,
    LockChildArgs, LogsArgs, ManifestsArgs, MembersArgs, OverviewArgs, ReadArgs, RecoverArgs,
    RestoreArgs, RunArgs, ScrubArgs, SendArgs, StatusArgs, TokenArgs, TxnArgs, UsersArgs, WhyArgs,
};

/// A parsed command line of `paxosd`.
///
/// Parsing follows the definition that the binary uses. A flag for which the exported types have no
/// field, such as `members --force`, is checked and then dropped. A subcommand for which they have
/// no variant is an error.
#[derive(Debug, Args)]
pub struct Cli {
    /// The subcommand, with its options.
    #[command(subcommand)]
    pub verb: CliSubcommand,
}

impl Cli {
    /// Parses the command line `args`. The first of them is the name of the binary.
    ///
    /// # Errors
    /// When the command line is wrong, and when it asks for help or the version.
    pub fn parse_line(
        args: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        command_line::parse(args)
    }

    /// The definition of the command line. `-h` prints the options and examples, in short; `--help`
    /// and the manual pages have all details and the exit codes.
    #[must_use]
    pub fn definition() -> Command {
        command_line::definition()
    }
}

impl CommandFactory for Cli {
    fn command() -> Command {
        CommandLine::command()
    }

    fn command_for_update() -> Command {
        CommandLine::command_for_update()
    }
}

impl Parser for Cli {}

/// A subcommand of `paxosd`, with its options. This enum gains no new variants.
// The help texts that users see are on `AnySubcommand`.
#[derive(Debug, Subcommand)]
pub enum CliSubcommand {
    /// Run a whole cluster on this machine, for development and tests.
    Dev(DevArgs),
    /// Write a value and wait until the cluster has stored it.
    Send(SendArgs),
    /// Print values in order, one JSON text per line.
    Read(ReadArgs),
    /// Write, print, list, watch and delete keys.
    Keys(KeysArgs),
    /// Change keys and append values together, if conditions hold.
    Txn(TxnArgs),
    /// Print the values of the list that have a name, with index and time.
    Events(EventsArgs),
    /// Grant, list, renew and revoke leases, which let keys expire.
    Leases(LeasesArgs),
    /// Run a command while holding a lock of the cluster.
    Lock(LockArgs),
    /// List the locks and elections, with their holders and waiters.
    Locks(OverviewArgs),
    /// Show what the nodes did: elections, votes, values.
    Logs(LogsArgs),
    /// Send a GET request to one node and print the response.
    Get(GetArgs),
    /// Show all nodes, their state, and the leader.
    Status(StatusArgs),
    /// Explain what is wrong with the cluster, and what to do.
    Why(WhyArgs),
    /// Show or change which acceptors and learners are members.
    Members(MembersArgs),
    /// Check whether one node, or all nodes of a host, are healthy: exit code 0 or 1.
    Health(HealthArgs),
    /// Write all data of a running cluster into one file.
    Backup(BackupArgs),
    /// Back up continuously to S3 or a directory, and go back to any moment.
    Archive(ArchiveArgs),
    /// Create a new cluster from a backup, an archive, or a snapshot of etcd.
    Restore(RestoreArgs),
    /// Create a new cluster from the surviving nodes, after most acceptors were lost permanently.
    Recover(RecoverArgs),
    /// Check all files of the cluster for damage now, and wait for their repair.
    Scrub(ScrubArgs),
    /// Load-test a cluster and report throughput and latency.
    Bench(BenchArgs),
    /// Write the files of a cluster with TLS and tokens, for each machine.
    Init(InitArgs),
    /// Check a configuration file and print every mistake with its line.
    Check(CheckArgs),
    /// Show what running nodes would do with an edited configuration.
    Diff(DiffArgs),
    /// Write the Kubernetes manifests for a configuration.
    Manifests(ManifestsArgs),
    /// Add, list and revoke the callers of a running cluster.
    Users(UsersArgs),
    /// Generate a token for a caller, or a key for the nodes, and print it.
    Token(TokenArgs),
    /// Issue certificates for the nodes or for callers, and create a CA to sign them.
    Certs(CertsArgs),
    /// Run one node of a cluster, or all nodes of a machine, until SIGTERM or SIGINT.
    Run(RunArgs),
    /// Run one machine with the flags and variables of etcd.
    Etcd(EtcdArgs),
    /// Print the completion script for a shell.
    Completions(CompletionsArgs),
    /// Write the manual pages into a directory, for a package to install.
    #[command(hide = true)]
    Man(ManArgs),
    /// Run a command that is killed when the process PID ends. `paxosd lock` uses it.
    #[command(hide = true)]
    Under(LockChildArgs),
    /// Wait, and do nothing else. Kubernetes runs it before it stops a pod.
    #[command(hide = true)]
    Sleep {
        /// How long to wait, in seconds.
        #[arg(value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(..=3_600)))]
        seconds: u64,
    },
}
