//! Stores a learner's value files, and the `start` file that records where its log begins.
//!
//! A learner deletes old slots from its log, but clients may still read the values that those slots
//! have appended to the replicated list. The learner therefore keeps these values in value files.
//! `values/00000000000000000007.vol` is value file 7. Only the value files that `start` lists are
//! part of the log, so a file that a crash has left unlisted is harmless.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::Storage;
use paxosd_core::paxos::log_file::{LogFile, LogStart};

use super::durable::{make_directory, replace, reserve_replacement};
use super::segments::{check_space, list_names};
use super::{Directory, DiskError};

/// The folder of the value files. When a learner deletes old slots from its log, it keeps the
/// values that clients appended in those slots in these files.
pub(super) const DIRECTORY: &str = "values";
/// The file that records where the learner's log begins.
pub(super) const START_FILE: &str = "start";

/// The space that is reserved for the next file `start` exceeds the current size by this many
/// bytes, because that file may list more value files.
const START_GROWTH_BYTES: usize = 2 << 10;

impl Directory {
    /// Reserves disk space for the next replacement of the file `start`. `current` is where the log
    /// begins now.
    ///
    /// A learner deletes old slots only after it has replaced that file. Without the reservation, a
    /// learner whose disk has no free block could never free any space.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn reserve_next_start(&self, current: &LogStart) -> Result<(), DiskError> {
        reserve_replacement(self.path(), START_FILE, current.to_bytes().len() + START_GROWTH_BYTES)
    }
}

/// Returns the path of value file `number` in the node's directory `dir`.
pub(super) fn path_of(dir: &Path, number: u64) -> PathBuf {
    dir.join(DIRECTORY).join(name_of(number))
}

/// Returns the file name of value file `number`.
fn name_of(number: u64) -> String {
    format!("{number:020}.vol")
}

/// Durably writes value file `number` in the node's directory `dir`.
pub(super) fn write_value_file(dir: &Path, number: u64, bytes: &[u8]) -> Result<(), DiskError> {
    let values = dir.join(DIRECTORY);
    make_directory(&values)?;
    // Require twice the space that this file needs. Many value files may be written in a row, and
    // they must not fill the disk, because the log and other nodes need space too.
    check_space(&values, 2 * u64::try_from(bytes.len()).unwrap_or(0))?;
    replace(&values, &name_of(number), &[bytes])
}

/// Returns the length in bytes of each value file in `dir`, by file number.
pub(super) fn lengths_by_number(dir: &Path) -> Result<BTreeMap<u64, u64>, DiskError> {
    let numbers = list_names(&dir.join(DIRECTORY))?
        .into_iter()
        .filter_map(|name| name.strip_suffix(".vol")?.parse().ok());
    Ok(numbers
        .filter_map(|number| Some((number, fs::metadata(path_of(dir, number)).ok()?.len())))
        .collect())
}

/// Deletes the value files that are not in `numbers`, which must be sorted, and any temporary files
/// of interrupted writes.
pub(super) fn retain_value_files(dir: &Path, numbers: &[u64]) -> Result<(), DiskError> {
    let values = dir.join(DIRECTORY);
    for name in list_names(&values)? {
        let Some((digits, extension)) = name.split_once('.') else { continue };
        let is_unwanted = |number| extension != "vol" || numbers.binary_search(&number).is_err();
        if extension.starts_with("vol") && digits.parse().is_ok_and(is_unwanted) {
            let path = values.join(name);
            fs::remove_file(&path).map_err(DiskError::io("delete", &path))?;
        }
    }
    Ok(())
}

/// Durably replaces the file `start` in `dir`, which records where the learner's log begins.
pub(super) fn write_start(dir: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    replace(dir, START_FILE, &[bytes])
}

/// Tells `log` where it begins, according to the file `start`, and which snapshots `dir` has. Then
/// checks that each value file listed in `start` exists, and has the right length.
pub(super) fn register_files<S: Storage>(
    dir: &Path,
    log: LogFile<S>,
) -> Result<LogFile<S>, DiskError> {
    let cuts = super::Snapshots::in_node_directory(dir).all()?;
    let log = log.with_start(read_start(dir)?).with_snapshots(&cuts);
    for value_file in log.start().volumes.iter().filter(|value_file| !value_file.is_hole()) {
        let path = path_of(dir, value_file.number);
        let bytes = fs::metadata(&path).map_err(DiskError::io("inspect", &path))?.len();
        if bytes != value_file.bytes {
            let reason = format!("it has {bytes} bytes instead of {}", value_file.bytes);
            return Err(DiskError::Damaged { path, reason });
        }
    }
    Ok(log)
}

/// Reads the file `start` in `dir`, which records where the learner's log begins. Returns `None` if
/// there is no such file.
fn read_start(dir: &Path) -> Result<Option<LogStart>, DiskError> {
    let path = dir.join(START_FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DiskError::io("read", &path)(error)),
    };
    let reason = "its contents are corrupt".to_owned();
    LogStart::decode(&bytes).map(Some).ok_or(DiskError::Damaged { path, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unlisted_value_files_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        retain_value_files(dir.path(), &[]).unwrap();
        for number in 1..=3 {
            write_value_file(dir.path(), number, b"values").unwrap();
        }
        let values = dir.path().join(DIRECTORY);
        for name in [format!("{}.tmp", name_of(2)), "notes.txt".to_owned()] {
            fs::write(values.join(name), "").unwrap();
        }
        retain_value_files(dir.path(), &[2]).unwrap();
        let mut left = list_names(&values).unwrap();
        left.sort();
        assert_eq!(left, [name_of(2), "notes.txt".to_owned()]);
    }
}
