//! Imports a directory that `etcdutl snapshot restore` has created, without changing any of etcd's
//! files.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use paxosd_config::{Config, Env};
use paxosd_core::backup::{Choices, Revisions};
use paxosd_etcd::wal::{RestoredMember, restored_members};

use super::directory::write_if_changed;
use super::{DataDir, Flags};
use crate::output::exit::{Exit, Failure};
use crate::services::restore::{FoundingLearner, restore_snapshot_quietly};

/// The file that records which restored etcd snapshot was imported into this data directory. It
/// contains the snapshot's `database_fingerprint`.
const IMPORTED_FINGERPRINT_FILE: &str = "imported";

/// How much of etcd's write-ahead log is read. A restore writes far less, and the rest of the file
/// is empty.
const WAL_READ_BYTES_MAX: u64 = 1 << 20;

/// The files that `etcdutl snapshot restore` has written into a data directory.
pub(super) struct RestoredSnapshot {
    /// The members that the restore has recorded in etcd's write-ahead log.
    pub(super) members: Vec<RestoredMember>,
    /// The path of etcd's database file, which holds the keys.
    database: PathBuf,
    /// The size and modification time of the database. They distinguish restores, even two of the
    /// same snapshot.
    database_fingerprint: String,
}

impl RestoredSnapshot {
    /// Looks for a restored snapshot in `dir`. Returns `None` if `dir` has no files of etcd, or
    /// if etcd has run with them.
    pub(super) fn find(dir: &Path, flags: &Flags) -> Result<Option<Self>, Failure> {
        let folders = [dir.join("member/wal")].into_iter().chain(flags.path("wal-dir"));
        let files = folders.flat_map(fs::read_dir).flatten().flatten().map(|it| it.path());
        let mut logs: Vec<_> = files
            .filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
            .collect();
        logs.dedup();
        // Unreadable files, as after a restore by root, are an error. Ignoring them would start the
        // member without its data.
        let database = dir.join("member/snap/db");
        for file in [&database, &dir.join("member/wal")].into_iter().chain(&logs) {
            if let Some(error) =
                File::open(file).err().filter(|cause| cause.kind() != ErrorKind::NotFound)
            {
                return Err(Failure::io(format_args!("read {}", file.display()), &error));
            }
        }
        Ok(Self::from_write_ahead_log(database, &logs))
    }

    /// Whether a restored snapshot was imported into `dir`. etcd's files may have been deleted
    /// since.
    pub(super) fn was_imported_into(dir: &DataDir) -> bool {
        dir.path().join(IMPORTED_FINGERPRINT_FILE).exists()
    }

    /// Imports the keys into the learner of `machine`, unless an earlier start has done so.
    ///
    /// The fingerprint is written before the import, and the caller stores the member list after
    /// it. With that order, a start may be interrupted at any step.
    pub(super) fn import_once(
        &self,
        dir: &DataDir,
        machine: &str,
        env: &Env,
        flags: &mut Flags,
    ) -> Result<(), Failure> {
        let config = Config::load(&dir.config_file(), env)?;
        // etcdutl has its own option for raising the revision.
        let choices = Choices { revisions: Revisions::Keep, ..Choices::default() };
        let founder = FoundingLearner::in_config(config, Some(machine), choices, env)?;
        let record = dir.path().join(IMPORTED_FINGERPRINT_FILE);
        let is_occupied = match founder.check_is_empty() {
            Err(failure) if failure.exit != Exit::Refused => return Err(failure),
            checked => checked.is_err(),
        };
        let folders = fs::read_dir(&founder.config.data_dir).into_iter().flatten().flatten();
        let mut acceptors =
            folders.filter(|folder| folder.file_name().to_string_lossy().starts_with("acceptor"));
        if is_occupied
            || !dir.is_before_first_start()
            || acceptors.any(|folder| folder.path().join("segments").exists())
        {
            // A learner with an empty directory can get its data back only from other members. In a
            // single-member cluster, the data is therefore lost.
            let is_lost = !is_occupied && founder.config.machines.len() == 1;
            let is_same =
                fs::read_to_string(&record).is_ok_and(|stamp| stamp == self.database_fingerprint);
            return if is_same && !is_lost {
                Ok(())
            } else {
                Err(existing_data_failure(dir.path()))
            };
        }
        let written = write_if_changed(&record, &self.database_fingerprint);
        written.map_err(|error| Failure::io(format_args!("write {}", record.display()), &error))?;
        restore_snapshot_quietly(&self.database, &founder, &mut |text| flags.add_warning(text))?;
        flags.add_warning(
            "this member begins with a restored snapshot, and keeps its revisions. Unless the \
             restore had --bump-revision, revisions and fencing tokens can repeat",
        );
        Ok(())
    }

    /// Reads the members from etcd's write-ahead log. Returns `None` unless `logs` is exactly one
    /// file that only a restore has written.
    fn from_write_ahead_log(database: PathBuf, logs: &[PathBuf]) -> Option<Self> {
        let [log] = logs else { return None };
        let mut bytes = Vec::new();
        File::open(log).ok()?.take(WAL_READ_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let file = fs::metadata(&database).ok()?;
        let stamp = format!("{} bytes, written at {}\n", file.len(), file.mtime());
        Some(Self {
            members: restored_members(&bytes.into())?,
            database,
            database_fingerprint: stamp,
        })
    }
}

fn existing_data_failure(dir: &Path) -> Failure {
    let message = format!(
        "paxosd has run in {}, and its data does not fit the restore in member/",
        dir.display()
    );
    Failure::new(Exit::Refused, message)
        .hint("to keep the data, move member/ away; a copy of the directory needs that too")
        .append_hint("to go back to the snapshot, move all else away, on all members")
}
