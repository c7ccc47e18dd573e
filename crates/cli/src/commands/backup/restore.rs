//! `paxosd restore`: founds a new cluster by creating a learner's directory from a backup, an
//! archive or a snapshot of etcd.

use paxosd_config::Env;
use paxosd_core::backup::archive::is_drill;
use paxosd_node::metrics::ArchiveMetrics;
use paxosd_storage::{Backup, BackupError};

use crate::args::{FounderArgs, MomentArgs, RestoreArgs};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::archive::{extract_state_at, is_archive, member_and_user_changes_after};
use crate::services::backup_file::{open_file_or_stdin, unusable_backup_failure};
use crate::services::restore::install::Installation;
use crate::services::restore::{FoundingLearner, etcd, machines};

/// Runs `paxosd restore`. With `--install`, first prepares this machine.
pub(crate) fn restore(args: &RestoreArgs, env: &Env) -> Result<(), Failure> {
    let Some(folder) = &args.install else {
        return restore_file(args, &FoundingLearner::begin(&args.founder, env)?, env);
    };
    let installation = Installation::plan(folder, args.founder.config.as_deref(), env)?;
    let name = &installation.machine.name;
    installation.run(|| {
        let first = installation.founder_name();
        if name != first {
            return output::print_line(&format!("{name} will copy the data from {first}."));
        }
        let config = Some(installation.config_file.clone());
        let founder = FounderArgs { config, name: Some(name.clone()), ..args.founder };
        restore_file(args, &FoundingLearner::begin(&founder, env)?, env)
    })
}

/// Restores `args.file`, after detecting whether it is an archive, a snapshot of etcd or a backup.
fn restore_file(args: &RestoreArgs, founder: &FoundingLearner, env: &Env) -> Result<(), Failure> {
    if is_archive(&args.file) {
        return restore_archive(args, founder, env);
    }
    if args.moment != MomentArgs::default() {
        // The path of the archive may be mistyped or not mounted.
        if !args.file.exists() {
            founder.mark_restore_in_progress()?;
        }
        return Err(Failure::new(
            Exit::Usage,
            format!("{} is not an archive", args.file.display()),
        )
        .hint("options such as --at and --key-file need s3://BUCKET/PATH or a directory"));
    }
    if etcd::is_snapshot(&args.file) {
        etcd::restore_snapshot(&args.file, founder)?;
        if founder.is_from_etcd_flags() {
            output::print_to_stderr(machines::ETCD_FLAGS_NOTE);
        }
        return Ok(());
    }
    let broken = |error: BackupError| match unusable_backup_failure(&args.file, &error) {
        failure if matches!(error, BackupError::Foreign) => {
            failure.append_hint("a snapshot of etcd must be an unpacked file, and not a pipe")
        }
        failure => failure,
    };
    let backup = Backup::open(open_file_or_stdin(&args.file)?).map_err(broken)?;
    let epoch = backup.contents().epoch.clone();
    founder.restore_and_report(backup, broken)?;
    founder.print_advice_before_start(&epoch)
}

/// Restores the archive up to the requested moment, and warns if that undoes later changes of
/// users.
fn restore_archive(
    args: &RestoreArgs,
    founder: &FoundingLearner,
    env: &Env,
) -> Result<(), Failure> {
    founder.mark_restore_in_progress()?;
    let url = args.file.to_string_lossy();
    let extract = extract_state_at(&url, &args.moment, &founder.node_dir, env)?;
    let broken = |error: BackupError| unusable_backup_failure(&args.file, &error);
    let epoch = extract.epoch.clone();
    let slot = extract.log.slot();
    founder.restore_and_report(extract.into_backup().map_err(broken)?, broken)?;
    if !is_drill(&founder.identity.cluster) {
        ArchiveMetrics::expect_archiver(&founder.node_dir, founder.segment_bytes_and_now_ms.1);
    }
    let later = member_and_user_changes_after(&url, &args.moment, (&epoch, slot), env);
    if !later.users.is_empty() {
        let names = Vec::from_iter(later.users).join(", ");
        output::print_to_stderr(&format!(
            "warning: the restore undoes the changes of these users or roles: {}\n  hint: their \
             old tokens, passwords and permissions work again. When the cluster runs, repeat \
             `paxosd users revoke NAME` or `paxosd users rotate NAME`",
            output::printable(&names)
        ));
    }
    founder.print_advice_before_start(later.epoch.as_ref().unwrap_or(&epoch))
}
