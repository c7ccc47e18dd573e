//! The input of `paxosd restore`: a backup, an archive or a snapshot of etcd.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek as _};
use std::path::{Path, PathBuf};

use paxosd_config::Env;
use paxosd_core::backup::archive::is_drill;
use paxosd_core::backup::{Facts, Plan};
use paxosd_core::types::Epoch;
use paxosd_node::metrics::ArchiveMetrics;
use paxosd_storage::{Backup, BackupError};

use super::archive_end::ArchiveEnd;
use super::{FoundingLearner, etcd, machines};
use crate::args::{MomentArgs, RestoreArgs};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::output::progress::with_progress;
use crate::services::archive::{extract_state_at, is_archive};
use crate::services::backup_file::{STDIO_FILE_NAME, open_file_or_stdin, unusable_backup_failure};
use crate::services::backup_series::BackupSeries;

/// An input that was read to its end, and has passed all checks.
pub(crate) struct Source {
    /// The name of the input, for messages.
    file: PathBuf,
    /// The state to restore.
    saved: Facts,
    /// What the input knows about the time after that state.
    later: Vec<Facts>,
    /// The newest members of the saved cluster. `None` for a snapshot of etcd.
    epoch: Option<Epoch>,
    /// Whether the input is an archive.
    is_archive: bool,
    write: Box<WriteDirectory>,
}

/// Writes the learner's directory from the input.
type WriteDirectory = dyn FnOnce(&FoundingLearner, &Plan, &Path) -> Result<(), Failure>;

impl Source {
    /// Reads and verifies the input that `args` name. Changes nothing.
    pub(crate) fn read(
        args: &RestoreArgs,
        founder: &FoundingLearner,
        env: &Env,
    ) -> Result<Self, Failure> {
        let file = &args.file;
        if is_archive(file) {
            return Self::of_archive(args, founder, env);
        }
        if args.moment != MomentArgs::default() {
            return Err(Failure::new(Exit::Usage, format!("{} is not an archive", file.display()))
                .hint("options such as --at and --key-file need s3://BUCKET/PATH or a directory"));
        }
        if etcd::is_snapshot(file) {
            let backup = etcd::read_snapshot(file, args.without_list, founder, &mut |text| {
                output::print_to_stderr(&format!("warning: {text}"));
            })?;
            return Ok(Self { epoch: None, ..Self::of_loaded(file, backup) });
        }
        BackupSeries::new(file, None).print_kept_files();
        Self::of_backup_file(file, founder)
    }

    /// Decides how the new cluster continues, given the `old_data` on this machine.
    pub(crate) fn plan(
        &self,
        founder: &FoundingLearner,
        old_data: &[Facts],
    ) -> Result<Plan, Failure> {
        founder.plan(&self.saved, &[&self.later, old_data].concat())
    }

    /// Writes the directory of `founder`, and tells the operator how to go on.
    pub(crate) fn restore(self, founder: &FoundingLearner, plan: &Plan) -> Result<(), Failure> {
        (self.write)(founder, plan, &self.file)?;
        if self.is_archive && !is_drill(&founder.identity.cluster) {
            ArchiveMetrics::expect_archiver(&founder.node_dir, founder.now_ms);
        }
        let has_flags = founder.is_from_etcd_flags();
        let mismatch = self.epoch.and_then(|epoch| {
            machines::machine_mismatch_warning(&founder.config, has_flags, &epoch)
        });
        if let Some(text) = mismatch.as_deref().or(has_flags.then_some(machines::ETCD_FLAGS_NOTE)) {
            output::print_to_stderr(text);
        }
        Ok(())
    }

    /// Returns the source for a `backup` that already has its final state in memory.
    fn of_loaded(file: &Path, backup: Backup<impl Read + 'static>) -> Self {
        Self {
            file: file.to_owned(),
            saved: Facts::of(backup.log()),
            later: vec![Facts::after(&backup)],
            epoch: Some(backup.contents().epoch.clone()),
            is_archive: false,
            write: Box::new(|founder, plan, file| {
                founder.restore_and_report(backup, plan, |error| broken_failure(file, &error))
            }),
        }
    }

    fn of_archive(
        args: &RestoreArgs,
        founder: &FoundingLearner,
        env: &Env,
    ) -> Result<Self, Failure> {
        let url = args.file.to_string_lossy();
        // Read the end first, so that only one state is in memory at a time.
        let mut end = ArchiveEnd::read(&url, &args.moment, env)?;
        let extract = extract_state_at(&url, &args.moment, &scratch_dir(founder), env)?;
        end.check_users_are_known(&extract.epoch, extract.log.slot(), founder.choices.users)?;
        let backup = extract.into_backup().map_err(|error| broken_failure(&args.file, &error))?;
        let mut source = Self::of_loaded(&args.file, backup);
        source.later.extend(end.facts);
        Ok(Self { epoch: end.epoch.or(source.epoch), is_archive: true, ..source })
    }

    /// Verifies a backup by reading it once. The restore then reads it again.
    fn of_backup_file(file: &Path, founder: &FoundingLearner) -> Result<Self, Failure> {
        let mut opened = open_seekable(file, founder)?;
        let verified = with_progress("checking the backup", None, || {
            let mut backup = Backup::open(BufReader::new(&opened))?;
            while backup.slots()?.is_some() {}
            Ok((backup.contents().clone(), Facts::of(backup.log()), Facts::after(&backup)))
        });
        let (contents, saved, later) = verified.map_err(|error| broken_failure(file, &error))?;
        // The file was extracted from an archive that goes on after it.
        let later = Facts { has_unknown_users: later.revision > saved.revision, ..later };
        opened.rewind().map_err(|error| broken_failure(file, &error.into()))?;
        Ok(Self {
            file: file.to_owned(),
            saved,
            later: vec![later],
            epoch: Some(contents.epoch.clone()),
            is_archive: false,
            write: Box::new(move |founder, plan, file| {
                let broken = |error| broken_failure(file, &error);
                let backup = Backup::open(BufReader::new(opened)).map_err(broken)?;
                if *backup.contents() != contents {
                    let message = format!("{} has changed since it was checked", file.display());
                    return Err(Failure::new(Exit::Error, message));
                }
                founder.restore_and_report(backup, plan, broken)
            }),
        })
    }
}

/// Opens `file` so that it can be read twice. A pipe is first copied into a temporary file.
fn open_seekable(file: &Path, founder: &FoundingLearner) -> Result<File, Failure> {
    if file.is_file() && file != Path::new(STDIO_FILE_NAME) {
        return File::open(file)
            .map_err(|error| Failure::io(format_args!("open {}", file.display()), &error));
    }
    let mut pipe = open_file_or_stdin(file)?;
    let dir = scratch_dir(founder);
    let copied = tempfile::tempfile_in(&dir).and_then(|mut copy| {
        io::copy(&mut pipe, &mut copy)?;
        copy.rewind()?;
        Ok(copy)
    });
    copied.map_err(|error| {
        Failure::io(format_args!("copy the backup into {}", dir.display()), &error)
    })
}

/// Returns a directory for unnamed temporary files, on the disk that must have room for the data.
fn scratch_dir(founder: &FoundingLearner) -> PathBuf {
    // If this fails, so does the creation of the file, with a better message.
    drop(fs::create_dir_all(&founder.config.data_dir));
    // The learner's directory can be a mount point.
    let dir = if founder.node_dir.is_dir() { &founder.node_dir } else { &founder.config.data_dir };
    dir.clone()
}

fn broken_failure(file: &Path, error: &BackupError) -> Failure {
    let failure = unusable_backup_failure(file, error);
    if matches!(error, BackupError::Foreign) {
        return failure.append_hint("a snapshot of etcd must be an unpacked file, and not a pipe");
    }
    failure
}
