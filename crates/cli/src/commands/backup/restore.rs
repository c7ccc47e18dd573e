//! `paxosd restore`: founds a new cluster by creating a learner's directory from a backup, an
//! archive or a snapshot of etcd.

use paxosd_config::Env;
use paxosd_core::backup::archive::is_drill;
use paxosd_node::metrics::ArchiveMetrics;
use paxosd_storage::{Backup, BackupError};

use crate::args::{MomentArgs, RestoreArgs};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::archive::{extract, is_archive, later_changes};
use crate::services::backup_file::{input, unusable};
use crate::services::restore::{Founder, etcd, machines};

/// Restores `args.file`, after detecting whether it is an archive, a snapshot of etcd or a backup.
pub(crate) fn restore(args: &RestoreArgs, env: &Env) -> Result<(), Failure> {
    let founder = Founder::of(&args.founder, env)?;
    if is_archive(&args.file) {
        return restore_archive(args, &founder, env);
    }
    if args.moment != MomentArgs::default() {
        // The path of the archive may be mistyped or not mounted.
        if !args.file.exists() {
            founder.begin()?;
        }
        return Err(Failure::new(
            Exit::Usage,
            format!("{} is not an archive", args.file.display()),
        )
        .hint("options such as --at and --key-file need s3://BUCKET/PATH or a directory"));
    }
    if etcd::is_snapshot(&args.file) {
        etcd::restore(&args.file, &founder)?;
        if founder.is_from_etcd_flags() {
            output::print_to_stderr(machines::FLAGS);
        }
        return Ok(());
    }
    let broken = |error: BackupError| match unusable(&args.file, &error) {
        failure if matches!(error, BackupError::Foreign) => {
            failure.also_hint("a snapshot of etcd must be an unpacked file, and not a pipe")
        }
        failure => failure,
    };
    let backup = Backup::open(input(&args.file)?).map_err(broken)?;
    let epoch = backup.contents().epoch.clone();
    founder.begin_with(backup, broken)?;
    founder.advise(&epoch)
}

/// Restores the archive up to the requested moment, and warns if that undoes later changes of
/// users.
fn restore_archive(args: &RestoreArgs, founder: &Founder, env: &Env) -> Result<(), Failure> {
    founder.begin()?;
    let url = args.file.to_string_lossy();
    let extract = extract(&url, &args.moment, &founder.path, env)?;
    let broken = |error: BackupError| unusable(&args.file, &error);
    let epoch = extract.epoch.clone();
    let slot = extract.log.slot();
    founder.begin_with(extract.into_backup().map_err(broken)?, broken)?;
    if !is_drill(&founder.identity.cluster) {
        ArchiveMetrics::expect_archiver(&founder.path, founder.settings.1);
    }
    let later = later_changes(&url, &args.moment, (&epoch, slot), env);
    if !later.users.is_empty() {
        let names = Vec::from_iter(later.users).join(", ");
        output::print_to_stderr(&format!(
            "warning: the restore undoes the changes of these users or roles: {}\n  hint: their \
             old tokens, passwords and permissions work again. When the cluster runs, repeat \
             `paxosd users revoke NAME` or `paxosd users rotate NAME`",
            output::printable(&names)
        ));
    }
    founder.advise(later.epoch.as_ref().unwrap_or(&epoch))
}
