//! The options of `paxosd archive`. `paxosd restore` shares some of them.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use paxosd_config::Unit;
use paxosd_core::backup::archive::Target;
use paxosd_core::types::Revision;

use super::{InUnit, UrlArgs};
use crate::output::moment;

/// The options of `paxosd archive`.
#[derive(Debug, Args)]
pub struct ArchiveArgs {
    #[command(subcommand)]
    pub(crate) order: ArchiveCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ArchiveCommand {
    /// Copy the cluster to the archive, then upload its changes until SIGTERM or SIGINT.
    #[command(after_help = "Example:\n  \
        paxosd archive run s3://backups/paxos --key-file archive.key")]
    Run(RunArgs),
    /// List the periods of time that the archive can restore.
    #[command(after_help = "Example:\n  \
        paxosd archive list s3://backups/paxos --key-file archive.key")]
    List {
        /// `s3://BUCKET/PATH`, or a directory.
        archive: String,
        #[command(flatten)]
        access: AccessArgs,
    },
    /// Replay the archive up to a moment, to verify that it can be restored.
    #[command(after_help = "Example:\n  \
        paxosd archive check s3://backups/paxos --key-file archive.key")]
    Check {
        /// `s3://BUCKET/PATH`, or a directory.
        archive: String,
        #[command(flatten)]
        moment: MomentArgs,
        #[command(flatten)]
        nodes: UrlArgs,
        /// The configuration of the cluster to compare with. Default: see --url.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Write the cluster's state at one moment into a backup.
    #[command(after_help = "Example:\n  \
        paxosd archive extract /srv/archive old.backup --key-file a.key --at 14:05")]
    Extract {
        /// `s3://BUCKET/PATH`, or a directory.
        archive: String,
        /// The backup file to write, for `paxosd keys import` or `paxosd restore`.
        file: PathBuf,
        #[command(flatten)]
        moment: MomentArgs,
    },
    /// Tell the cluster that its stopped archivers will not return.
    #[command(after_help = "Example:\n  paxosd archive retire")]
    Retire {
        #[command(flatten)]
        nodes: UrlArgs,
        /// The configuration of the cluster. Default: see --url.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// `s3://BUCKET/PATH`, or a directory.
    pub(crate) archive: String,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
    /// Store the data unencrypted.
    #[arg(long, conflicts_with = "key_file")]
    pub(crate) no_encryption: bool,
    /// Delete a chain (a full copy with its later changes) once its last upload is older than N
    /// days. The two newest complete chains are kept.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 7,
        value_parser = InUnit(Unit::Days, value_parser!(u64).range(1..=36_500))
    )]
    pub(crate) keep_days: u64,
    /// The longest time between two uploads of changes, in milliseconds.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 10_000,
        value_parser = InUnit(Unit::Milliseconds, value_parser!(u64).range(100..=3_600_000))
    )]
    pub(crate) interval_ms: u64,
    #[command(flatten)]
    pub(crate) cluster: UrlArgs,
    /// The configuration file that lists the learners. Default: see --url.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct AccessArgs {
    /// A file with the encryption keys, one per line. The first key encrypts; all can decrypt.
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// Use the cloud role of this machine or pod if `AWS_ACCESS_KEY_ID` is not set.
    #[arg(long)]
    pub(crate) cloud_credentials: bool,
}

/// Selects a moment in an archive. The default is the end of the archive.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct MomentArgs {
    #[command(flatten)]
    pub(crate) access: AccessArgs,
    /// The moment in the archive, such as 14:05, '10m ago' or '2026-12-29 14:05 UTC'.
    #[arg(long = "at", value_name = "TIME", value_parser = moment::parse_unix_ms)]
    pub(crate) at_ms: Option<u64>,
    /// Use the last moment at which the keys had this revision.
    #[arg(long, value_name = "N", conflicts_with = "at_ms")]
    pub(crate) revision: Option<u64>,
    /// Use the last moment before this revision, such as one from the audit trail.
    #[arg(long, value_name = "REVISION", value_parser = parse_revision)]
    #[arg(conflicts_with_all = ["at_ms", "revision"])]
    pub(crate) before: Option<u64>,
    /// The history to use, if a rollback or a clone has left several. The error without this option
    /// lists their ids.
    #[arg(long, value_name = "ID")]
    pub(crate) history: Option<String>,
    /// The cluster to use, if the archive has several. `paxosd archive list` shows their ids.
    #[arg(long, value_name = "ID")]
    pub(crate) cluster: Option<String>,
}

impl MomentArgs {
    /// Returns the point in the archive that the options select: a time, a revision, or by default
    /// the newest state.
    pub(crate) fn target(&self) -> Target {
        let revision = self.revision.or(self.before.map(|before| before - 1)).map(Revision::new);
        self.at_ms.map(Target::Time).or(revision.map(Target::Revision)).unwrap_or(Target::Newest)
    }
}

fn parse_revision(text: &str) -> Result<u64, &'static str> {
    let number =
        text.trim().trim_start_matches("revision=").parse().ok().filter(|number| *number > 0);
    number.ok_or("write the number after `revision=` in the audit line; its time is too late")
}
