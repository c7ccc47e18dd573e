//! Takes over a directory that `etcdutl snapshot restore` has made. It changes no file of etcd.
//!
//! A directory in which etcd has run is refused: one member's files may lack confirmed writes.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use paxosd_config::Env;
use paxosd_core::types::Index;
use paxosd_etcd::wal::{RestoredMember, restored_members};

use super::directory::write;
use super::{DataDir, Flags};
use crate::args::FounderArgs;
use crate::output::exit::{Exit, Failure};
use crate::services::restore::{Founder, import};

/// Says which restore the nodes of this directory began with.
const RECORD: &str = "imported";

/// A restore writes far less into its log. The rest of the file is empty.
const LOG_BYTES_MAX: u64 = 1 << 20;

const HOW_TO_MOVE: &str = "move the keys while etcd runs and nobody writes:
    etcdctl snapshot save etcd.db
  If etcd is gone, copy member/snap/db of the member that ran last to etcd.db.
  Stop etcd, and move the directory away, on all members. Then, on one of them:
    paxosd etcd FLAGS --print-config > cluster.yaml
    paxosd restore etcd.db --config cluster.yaml --name NAME
  Line 2 of cluster.yaml has the NAME. Start all members as a new cluster.";

pub(super) struct Restored {
    pub(super) members: Vec<RestoredMember>,
    database: PathBuf,
    /// Tells restores apart, also two of the same snapshot.
    stamp: String,
}

impl Restored {
    /// `None` if the directory `dir` has no files of etcd.
    pub(super) fn find(dir: &Path, flags: &Flags) -> Result<Option<Self>, Failure> {
        let apart = flags.path("wal-dir");
        let folders = [dir.join("member/wal")].into_iter().chain(apart.clone());
        let files = folders.flat_map(fs::read_dir).flatten().flatten().map(|it| it.path());
        let mut logs: Vec<_> =
            files.filter(|it| it.extension().is_some_and(|it| it == "wal")).collect();
        logs.dedup();
        // After a restore as root, the member must not begin empty.
        let database = dir.join("member/snap/db");
        for file in [&database, &dir.join("member/wal")].into_iter().chain(&logs) {
            if let Some(error) =
                File::open(file).err().filter(|it| it.kind() != ErrorKind::NotFound)
            {
                return Err(Failure::io(format_args!("read {}", file.display()), &error));
            }
        }
        let is_used = ["member/snap", "member/wal"].iter().any(|it| dir.join(it).exists());
        let place = is_used.then(|| dir.to_owned()).or(apart.filter(|_| !logs.is_empty()));
        let Some(place) = place else { return Ok(None) };
        Self::read(database, &logs).map(Some).ok_or_else(|| {
            let message = format!("{} has the data of an etcd", place.display());
            Failure::new(Exit::Refused, message).hint(HOW_TO_MOVE)
        })
    }

    /// Whether the nodes in `dir` began with a restore, whose files may be deleted by now.
    pub(super) fn is_recorded_in(dir: &DataDir) -> bool {
        dir.path().join(RECORD).exists()
    }

    /// Gives the keys to the learner of `machine`, unless an earlier start has done so. The record
    /// comes first, and the caller stores the members last. So each step can be interrupted.
    pub(super) fn import_once(
        &self,
        dir: &DataDir,
        machine: &str,
        env: &Env,
        flags: &mut Flags,
    ) -> Result<(), Failure> {
        let (config, name) = (Some(dir.config_file()), Some(machine.to_owned()));
        let args = FounderArgs { config, name, skip_to: None, keep_revisions: true, above: None };
        let (founder, record) = (Founder::of(&args, env)?, dir.path().join(RECORD));
        let is_occupied = match founder.check(Index::ZERO) {
            Err(failure) if failure.exit != Exit::Refused => return Err(failure),
            checked => checked.is_err(),
        };
        let folders = fs::read_dir(&founder.config.data_dir).into_iter().flatten().flatten();
        let mut acceptors =
            folders.filter(|it| it.file_name().to_string_lossy().starts_with("acceptor"));
        if is_occupied || !dir.is_new() || acceptors.any(|it| it.path().join("segments").exists()) {
            // Only other members can refill an empty learner.
            let is_lost = !is_occupied && founder.config.machines.len() == 1;
            let is_same = fs::read_to_string(&record).is_ok_and(|it| it == self.stamp);
            return if is_same && !is_lost { Ok(()) } else { Err(conflict(dir.path())) };
        }
        let written = write(&record, &self.stamp);
        written.map_err(|it| Failure::io(format_args!("write {}", record.display()), &it))?;
        import(&self.database, &founder, &mut |text| flags.warn(text))?;
        flags.warn(
            "this member begins with a restored snapshot, and keeps its revisions. Unless the \
             restore had --bump-revision, revisions and fencing tokens can repeat",
        );
        Ok(())
    }

    fn read(database: PathBuf, logs: &[PathBuf]) -> Option<Self> {
        let ([log], mut bytes) = (logs, Vec::new()) else { return None };
        File::open(log).ok()?.take(LOG_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let file = fs::metadata(&database).ok()?;
        let stamp = format!("{} bytes, written at {}\n", file.len(), file.mtime());
        Some(Self { members: restored_members(bytes.into())?, database, stamp })
    }
}

fn conflict(dir: &Path) -> Failure {
    let message = format!(
        "paxosd has run in {}, and its data does not fit the restore in member/",
        dir.display()
    );
    Failure::new(Exit::Refused, message)
        .hint("to keep the data, move member/ away; a copy of the directory needs that too")
        .also_hint("to go back to the snapshot, move all else away, on all members")
}
