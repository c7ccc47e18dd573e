//! Replaces a backup file without destroying data that the new backup lacks.
//!
//! A nightly job always writes the same file name, also after the cluster was wiped, restored or
//! rolled back. Refusing would stop that job. So the new backup gets the name, and the old file
//! stays beside it if it is still needed. For `paxosd.backup`, the other files are:
//!
//! | name | what it is |
//! |---|---|
//! | `paxosd.TIME-kept.backup` | A file with data that its successor lacked. Never deleted. |
//! | `paxosd.TIME.backup` | An earlier backup that `--keep` has retained. Deleted oldest first. |

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};
use paxosd_core::backup::{Backup, Contents};
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{Epoch, EpochDigest, Index, Revision, Slot};
use paxosd_storage::{Replacement, directory_of};

use crate::output;

/// How the time at which a backup was written appears in its second name.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// Follows the time in the name of a file that must never be deleted automatically.
const KEPT_MARK: &str = "-kept";

/// A backup file together with the earlier backups that had its name.
pub(crate) struct BackupSeries<'a> {
    /// The name under which the newest backup is stored.
    file: &'a Path,
    /// The value of `--keep`: how many files the series should have, including `file`.
    count_max: Option<u16>,
}

/// How far the data in a backup reaches.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reach {
    /// The id of the cluster. A cluster that is restored, or forms again, gets a new id.
    cluster: EpochDigest,
    slot: Slot,
    index: Index,
    revision: Revision,
    /// The hash of the whole state at `slot`.
    hash: u128,
    /// The hash of the list through `index`.
    list_hash: u128,
}

/// A file of the series other than the newest.
struct EarlierBackup {
    path: PathBuf,
    /// Whether its name has `KEPT_MARK`.
    is_kept: bool,
}

impl<'a> BackupSeries<'a> {
    pub(crate) const fn new(file: &'a Path, count_max: Option<u16>) -> Self {
        Self { file, count_max }
    }

    /// Makes the verified backup `new` the newest of the series. `reach` describes its data.
    pub(crate) fn add(&self, new: Replacement, reach: &Reach) -> io::Result<()> {
        // Sync first, so that a disk error leaves all names as they were.
        new.file.sync_all()?;
        // A symbolic link is replaced, and the file that it names stays.
        let old = self.file.symlink_metadata().ok().filter(|old| old.is_file() && old.len() > 0);
        if let Some(old) = old {
            let written_at = old.modified()?;
            let loss = Reach::read(self.file)
                .map_or(Some("cannot be read as a backup"), |old| old.loss_if_replaced_by(reach));
            if let Some(loss) = loss {
                let kept = self.give_second_name(written_at, KEPT_MARK)?;
                output::print_to_stderr(&format!(
                    "warning: the previous {} {loss}, so it is kept as {}",
                    self.file.display(),
                    kept.display()
                ));
            } else if self.count_max.is_some_and(|count| count > 1) {
                self.give_second_name(written_at, "")?;
            }
        }
        new.finish()?;
        let count_max = self.count_max.map_or(usize::MAX, usize::from);
        while self.earlier_backups().len() >= count_max && self.delete_oldest() {}
        Ok(())
    }

    /// Runs `write`. While it fails for lack of space, deletes the oldest backup that `--keep` has
    /// retained, and runs it again.
    pub(crate) fn making_room<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match write() {
                Err(error) if self.make_room_after(&error) => {}
                result => return result,
            }
        }
    }

    /// Deletes the oldest backup that `--keep` has retained, if `error` means that space is short.
    /// Returns whether it has deleted one.
    pub(crate) fn make_room_after(&self, error: &io::Error) -> bool {
        matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
            && self.count_max.is_some()
            && self.delete_oldest()
    }

    /// Names the files that were kept because their successors lacked some of their data. After a
    /// wipe, one of them is the backup to restore.
    pub(crate) fn print_kept_files(&self) {
        for kept in self.earlier_backups().iter().filter(|earlier| earlier.is_kept) {
            output::print_to_stderr(&format!(
                "note: {} may have data that {} lacks; it stays until you delete it",
                kept.path.display(),
                self.file.display()
            ));
        }
    }

    /// Gives the current file a second name with its time and `mark`, and returns that name.
    fn give_second_name(&self, written_at: SystemTime, mark: &str) -> io::Result<PathBuf> {
        let mut time = DateTime::<Utc>::from(written_at);
        let name = loop {
            let mut name = OsString::from(self.file.file_stem().unwrap_or_default());
            name.push(format!(".{}{mark}", time.format(TIME_FORMAT)));
            name.push(self.dotted_extension());
            let name = self.file.with_file_name(name);
            if name.symlink_metadata().is_err() {
                break name;
            }
            time += TimeDelta::seconds(1);
        };
        // With a link, the usual name has a backup at every moment. Some file systems have none.
        fs::hard_link(self.file, &name).or_else(|_| fs::rename(self.file, &name))?;
        // The new name must be durable before the old one is replaced. A directory that cannot be
        // synced is allowed, as in `Replacement::finish`.
        drop(File::open(directory_of(self.file)).and_then(|directory| directory.sync_all()));
        Ok(name)
    }

    /// Deletes the oldest backup that is not marked as kept, and of whose cluster another intact
    /// file has the same or a later slot. Returns whether it has deleted one.
    fn delete_oldest(&self) -> bool {
        let earlier = self.earlier_backups();
        let paths = earlier.iter().map(|backup| &*backup.path).chain([self.file]);
        let heads: Vec<_> = paths.filter_map(|path| Some((path, read_head(path)?))).collect();
        let has_successor = |path: &Path| {
            let Some((_, own)) = heads.iter().find(|(other, _)| *other == path) else {
                return false;
            };
            heads.iter().any(|(other, head)| {
                *other != path
                    && head.epoch.id().founded == own.epoch.id().founded
                    && head.slot >= own.slot
                    && Reach::read(other).is_some()
            })
        };
        let oldest = earlier.iter().find(|backup| !backup.is_kept && has_successor(&backup.path));
        let Some(EarlierBackup { path, .. }) = oldest else { return false };
        let deleted = fs::remove_file(path);
        output::print_to_stderr(&match &deleted {
            Ok(()) => format!("the old backup {} is deleted", path.display()),
            Err(error) => format!("warning: cannot delete {}: {error}", path.display()),
        });
        deleted.is_ok()
    }

    /// Lists the other files of the series, the oldest first.
    fn earlier_backups(&self) -> Vec<EarlierBackup> {
        let stem = self.file.file_stem().unwrap_or_default();
        let extension = self.dotted_extension();
        let parse = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let middle = name.as_bytes().strip_prefix(stem.as_bytes())?.strip_prefix(b".")?;
            let middle = str::from_utf8(middle.strip_suffix(extension.as_bytes())?).ok()?;
            let time = middle.strip_suffix(KEPT_MARK);
            NaiveDateTime::parse_from_str(time.unwrap_or(middle), TIME_FORMAT).ok()?;
            let written_at =
                entry.metadata().ok().filter(fs::Metadata::is_file)?.modified().ok()?;
            let path = self.file.with_file_name(&name);
            Some((written_at, EarlierBackup { path, is_kept: time.is_some() }))
        };
        let entries = fs::read_dir(directory_of(self.file)).into_iter().flatten().flatten();
        let mut found: Vec<_> = entries.filter_map(parse).collect();
        found.sort_by_key(|(written_at, backup)| (*written_at, backup.path.clone()));
        found.into_iter().map(|(_, backup)| backup).collect()
    }

    /// Returns the extension of the file with its dot, or nothing if it has none.
    fn dotted_extension(&self) -> OsString {
        let mut dotted = OsString::new();
        if let Some(extension) = self.file.extension() {
            dotted.push(".");
            dotted.push(extension);
        }
        dotted
    }
}

impl Reach {
    /// Describes a backup whose final state is `state`, in the epoch `epoch`.
    pub(crate) fn of(epoch: &Epoch, state: &StateMachine) -> Self {
        Self {
            cluster: epoch.id().founded,
            slot: state.slot(),
            index: state.index(),
            revision: state.store().revision(),
            hash: state.hash(),
            list_hash: state.list_hash(),
        }
    }

    /// Reads the backup `file` to its end. Returns `None` if that fails.
    fn read(file: &Path) -> Option<Self> {
        let mut backup = Backup::open(BufReader::new(File::open(file).ok()?)).ok()?;
        while backup.slots().ok()?.is_some() {}
        Some(Self::of(&backup.contents().epoch, backup.log()))
    }

    /// Says why this backup is still needed beside `new`, or returns `None` if it is not.
    ///
    /// The slot alone does not tell. A cluster whose disks were rolled back keeps its id, and soon
    /// passes the old slot, because lease renewals and elections use slots too.
    fn loss_if_replaced_by(&self, new: &Self) -> Option<&'static str> {
        if self.cluster != new.cluster {
            Some("is a backup of another cluster")
        } else if self.slot > new.slot || self.index > new.index || self.revision > new.revision {
            Some("has later data")
        } else if self.slot == new.slot && self.hash != new.hash
            || self.index == new.index && self.list_hash != new.list_hash
        {
            Some("has other data")
        } else {
            None
        }
    }
}

/// Reads only the head of the backup `file`. Returns `None` if that fails.
fn read_head(file: &Path) -> Option<Contents> {
    paxosd_core::backup::read_contents(&mut BufReader::new(File::open(file).ok()?)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backup_that_has_all_its_data_replaces_another() {
        let old = Reach {
            cluster: EpochDigest(1),
            slot: Slot::new(50),
            index: Index::new(20),
            revision: Revision::new(30),
            hash: 1,
            list_hash: 2,
        };
        let later = Reach { slot: Slot::new(60), hash: 3, ..old };
        for new in [old, later, Reach { index: Index::new(21), list_hash: 4, ..later }] {
            assert_eq!(old.loss_if_replaced_by(&new), None, "{new:?}");
        }
        for new in [
            Reach { cluster: EpochDigest(2), ..later },
            Reach { slot: Slot::new(49), ..old },
            Reach { index: Index::new(19), ..later },
            Reach { revision: Revision::new(29), ..later },
            Reach { hash: 3, ..old },
            Reach { list_hash: 4, ..later },
        ] {
            assert!(old.loss_if_replaced_by(&new).is_some(), "{new:?}");
        }
    }
}
