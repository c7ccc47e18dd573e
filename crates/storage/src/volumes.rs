//! The files of a learner with old values of the list, and the file that says where its log starts.
//!
//! `values/00000000000000000007.vol` is volume 7. `start` names the volumes that count.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::journal::Storage;
use paxosd_core::paxos::log_file::{LogFile, LogStart};

use super::DiskError;
use super::durable::{make_directory, replace};
use super::segments::{check_space, names};

pub(super) const DIRECTORY: &str = "values";
pub(super) const START: &str = "start";

/// The file of a volume in the node's directory `dir`.
pub(super) fn path_of(dir: &Path, number: u64) -> PathBuf {
    dir.join(DIRECTORY).join(name_of(number))
}

fn name_of(number: u64) -> String {
    format!("{number:020}.vol")
}

pub(super) fn write_volume(dir: &Path, number: u64, bytes: &[u8]) -> Result<(), DiskError> {
    let values = dir.join(DIRECTORY);
    make_directory(&values)?;
    // A long copy that does not fit must leave something for the log and for other nodes.
    check_space(&values, 2 * u64::try_from(bytes.len()).unwrap_or(0))?;
    replace(&values, &name_of(number), &[bytes])
}

/// The length of each volume in `dir`, by its number.
pub(super) fn lengths(dir: &Path) -> Result<BTreeMap<u64, u64>, DiskError> {
    let numbers = names(&dir.join(DIRECTORY))?
        .into_iter()
        .filter_map(|it| it.strip_suffix(".vol")?.parse().ok());
    Ok(numbers
        .filter_map(|number| Some((number, fs::metadata(path_of(dir, number)).ok()?.len())))
        .collect())
}

/// Deletes the other volumes, and those that were not written to their end.
pub(super) fn keep_volumes(dir: &Path, numbers: &[u64]) -> Result<(), DiskError> {
    let values = dir.join(DIRECTORY);
    for name in names(&values)? {
        let Some((digits, ending)) = name.split_once('.') else { continue };
        let is_needless = |number| ending != "vol" || numbers.binary_search(&number).is_err();
        if ending.starts_with("vol") && digits.parse().is_ok_and(is_needless) {
            let path = values.join(name);
            fs::remove_file(&path).map_err(DiskError::io("delete", &path))?;
        }
    }
    Ok(())
}

pub(super) fn write_start(dir: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    replace(dir, START, &[bytes])
}

/// Tells `log` which start, snapshots and volumes its directory `dir` has.
pub(super) fn take_over<S: Storage>(dir: &Path, log: LogFile<S>) -> Result<LogFile<S>, DiskError> {
    let cuts = super::Snapshots::of(dir).all()?;
    let log = log.with_start(read_start(dir)?).with_snapshots(&cuts);
    for volume in log.start().volumes.iter().filter(|volume| !volume.is_hole()) {
        let path = path_of(dir, volume.number);
        let bytes = fs::metadata(&path).map_err(DiskError::io("inspect", &path))?.len();
        if bytes != volume.bytes {
            let reason = format!("it has {bytes} bytes instead of {}", volume.bytes);
            return Err(DiskError::Damaged { path, reason });
        }
    }
    Ok(log)
}

fn read_start(dir: &Path) -> Result<Option<LogStart>, DiskError> {
    let path = dir.join(START);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DiskError::io("read", &path)(error)),
    };
    let reason = "it is not as it was written".to_owned();
    LogStart::decode(&bytes).map(Some).ok_or(DiskError::Damaged { path, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_needless_volumes_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        keep_volumes(dir.path(), &[]).unwrap();
        for number in 1..=3 {
            write_volume(dir.path(), number, b"values").unwrap();
        }
        let values = dir.path().join(DIRECTORY);
        for name in [format!("{}.tmp", name_of(2)), "notes.txt".to_owned()] {
            fs::write(values.join(name), "").unwrap();
        }
        keep_volumes(dir.path(), &[2]).unwrap();
        let mut left = names(&values).unwrap();
        left.sort();
        assert_eq!(left, [name_of(2), "notes.txt".to_owned()]);
    }
}
