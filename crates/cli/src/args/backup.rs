//! The options of `backup`, `restore`, `recover`, `scrub` and `keys import`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use paxosd_core::backup::{Choices, Indices, Revisions, Users};
use paxosd_core::kv::RAISE_MAX;
use paxosd_core::types::{Index, Revision};

use super::{GatewayArgs, MomentArgs, UrlArgs};

/// The options of `paxosd keys import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The file to import. `-` reads JSON from standard input.
    pub file: PathBuf,
    /// Replace existing keys that have another value or lease. By default they are left unchanged.
    #[arg(long)]
    pub overwrite: bool,
    /// Also import the keys of locks and elections. Use this only if their holders still run.
    ///
    /// By default they are left out, except in a move from etcd.
    #[arg(long)]
    pub with_locks: bool,
    /// Only read the file and report what it contains.
    #[arg(long)]
    pub dry_run: bool,
    /// Import only the keys that begin with PREFIX, and their leases. May be given more than once.
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    pub prefixes: Vec<String>,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// The options of `paxosd backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// The backup file. `-` is standard output, or standard input with --check.
    pub file: PathBuf,
    /// Only check whether the backup in FILE is complete and unchanged.
    #[arg(long)]
    pub check: bool,
    /// Keep earlier backups beside FILE: as many as fit on the disk, and at most COUNT in all.
    ///
    /// A backup of another cluster, or one with later data, is always kept under a second name.
    #[arg(
        long,
        value_name = "COUNT",
        conflicts_with = "check",
        value_parser = clap::value_parser!(u16).range(1..)
    )]
    pub keep: Option<u16>,
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// The configuration file that lists the learners. Default: see --url.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Use only this learner, or the learner of this machine.
    #[arg(long)]
    pub name: Option<String>,
    /// Back up the local state of one learner; the newest writes may be missing.
    ///
    /// The learner does not contact the acceptors, so this works without a quorum.
    #[arg(long, conflicts_with = "check")]
    pub stale: bool,
}

/// The options of `paxosd scrub`.
#[derive(Debug, Args)]
pub struct ScrubArgs {
    /// The nodes or machines to check. Default: all acceptors and learners.
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// The configuration file. Default: see --url.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// The options of `paxosd restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup, an archive, or a snapshot of etcd. `-` is a backup on standard input.
    pub file: PathBuf,
    /// The learner that receives the data.
    #[command(flatten)]
    pub founder: FounderArgs,
    /// The moment to restore, if `file` is an archive.
    #[command(flatten)]
    pub moment: MomentArgs,
    /// Also stop this machine, move its data aside, and install FOLDER from `paxosd init
    /// --restore`.
    ///
    /// Run this as root on each machine, and then start them all. Only the first machine reads the
    /// backup. The files are installed in /etc/paxosd, or beside the file that --config names.
    #[arg(long, value_name = "FOLDER", conflicts_with = "name")]
    pub install: Option<PathBuf>,
    /// Restore a snapshot in etcd's format although it lacks the list that its cluster had.
    #[arg(long)]
    pub without_list: bool,
    /// Install FOLDER although this host has the files of another cluster or machine.
    #[arg(long, requires = "install")]
    pub replace_other: bool,
}

/// The options of `paxosd recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The directories of the old learners and acceptors, or a directory that contains them. They
    /// are not changed.
    #[arg(required = true, value_name = "DIR")]
    pub places: Vec<PathBuf>,
    /// The learner that receives the data.
    #[command(flatten)]
    pub founder: FounderArgs,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// Selects the learner that receives the data of a restore or a recovery, and how indices,
/// revisions and users continue.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct FounderArgs {
    /// The configuration file of the new cluster. Default: `PAXOSD_CONFIG`, or else
    /// config/cluster.yaml, or else /etc/paxosd/cluster.yaml.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The name of the learner or its machine. Default: `PAXOSD_NAME`, `NODE_ID`, or `name` in the
    /// file.
    #[arg(long)]
    pub name: Option<String>,
    /// Continue with the next index of the list, instead of jumping far above it.
    ///
    /// The indices of lost values then get new values, which readers can miss.
    #[arg(long, conflicts_with = "skip_to")]
    pub keep_indices: bool,
    /// The index of the next value. The default, `auto`, is above all that callers may have seen.
    ///
    /// `paxosd recover` assigns the indices from INDEX on to the values that only acceptors have.
    #[arg(long, value_name = "INDEX", value_parser = parse_skip_to)]
    pub skip_to: Option<Indices>,
    /// Continue with the next revision of the keys, instead of jumping far above it.
    ///
    /// Revisions that callers may have seen are then used again: fencing tokens can decrease, and
    /// running watchers miss changes. Use this only if no application remembers a revision.
    #[arg(long)]
    pub keep_revisions: bool,
    /// Also continue above this revision.
    ///
    /// This is needed only if the old data is lost, and its revisions were ahead of the clock.
    #[arg(
        long,
        value_name = "REVISION",
        conflicts_with = "keep_revisions",
        value_parser = clap::value_parser!(u64).range(..=RAISE_MAX)
    )]
    pub above: Option<u64>,
    /// Restore the users as they were saved, even those that were revoked later.
    #[arg(long)]
    pub users_as_saved: bool,
    /// Leave out all users and roles, and so disable authentication with them.
    #[arg(long, conflicts_with = "users_as_saved")]
    pub without_users: bool,
}

impl FounderArgs {
    /// Returns what these options ask of the restore.
    pub(crate) fn choices(&self) -> Choices {
        let indices = if self.keep_indices { Some(Indices::Keep) } else { self.skip_to };
        let above = self.above.map(|above| Revisions::SkipAbove(Revision::new(above)));
        let revisions = if self.keep_revisions { Some(Revisions::Keep) } else { above };
        let users = if self.without_users {
            Users::Without
        } else if self.users_as_saved {
            Users::AsSaved
        } else {
            Users::Newest
        };
        Choices {
            indices: indices.unwrap_or_default(),
            revisions: revisions.unwrap_or_default(),
            users,
        }
    }
}

fn parse_skip_to(text: &str) -> Result<Indices, &'static str> {
    if text == "auto" {
        return Ok(Indices::Skip);
    }
    let index = text.parse().ok().filter(|index| (1..=1 << 53).contains(index));
    index.map(Index::new).map(Indices::SkipTo).ok_or("write `auto`, or a number from 1 to 2^53")
}
