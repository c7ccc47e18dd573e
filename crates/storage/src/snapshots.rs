//! Reads and writes snapshot files. A snapshot is a learner's state at a *cut*: a slot up to which
//! the log may be deleted. The name of each file encodes its cut.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use paxosd_core::paxos::journal::{Generation, StorageError};
use paxosd_core::paxos::log_file::{Checkpoint, Cut, Decoder, Files, LogStart, TransferSource};
use paxosd_core::types::{Index, Slot};

use super::checkpoint::{
    CheckpointDraft, READ_CHUNK_BYTES, replace_hard_link_with_copy, state_offset,
};
use super::durable::make_directory;
use super::{Directory, DiskError, Reader, quarantine, value_files};

/// The folder of the snapshots, inside a learner's directory.
pub(super) const DIRECTORY: &str = "snapshots";

/// Reads the snapshots of a learner. Usable from any thread, even while the learner writes and
/// deletes snapshots.
#[derive(Debug, Clone)]
pub struct Snapshots {
    /// The folder that contains the snapshot files.
    dir: PathBuf,
}

impl Snapshots {
    /// The snapshots in the node's directory `path`.
    pub(super) fn in_node_directory(path: &Path) -> Self {
        Self { dir: path.join(DIRECTORY) }
    }

    /// Lists all snapshots in ascending order. Each is identified by its `Cut`, the position in the
    /// log at which it was taken.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn all(&self) -> Result<Vec<Cut>, DiskError> {
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(DiskError::io("list", &self.dir)(error)),
        };
        let mut cuts = Vec::new();
        for entry in entries {
            let entry = entry.map_err(DiskError::io("list", &self.dir))?;
            cuts.extend(entry.file_name().to_str().and_then(parse_cut_from_name));
        }
        cuts.sort_unstable();
        Ok(cuts)
    }

    /// Reads the state in the snapshot that was taken at the slot of `cut`. Returns `None` if that
    /// snapshot no longer exists.
    ///
    /// # Errors
    /// When the snapshot cannot be read or is damaged.
    pub fn load(&self, cut: Cut) -> Result<Option<Checkpoint>, DiskError> {
        self.open_if_exists(cut)?.map(|snapshot| snapshot.load()).transpose()
    }

    /// Opens the snapshot that was taken at the slot of `cut`. The result stays readable even if
    /// the file is deleted later.
    ///
    /// # Errors
    /// When the snapshot does not exist or cannot be read.
    pub fn open(&self, cut: Cut) -> Result<Snapshot, DiskError> {
        let path = self.dir.join(name_of(cut));
        let opened = File::open(&path).and_then(|file| {
            let state_file_offset = state_offset(&file)?;
            let length = file.metadata()?.len().saturating_sub(state_file_offset);
            Ok((file, state_file_offset, length))
        });
        let (file, state_file_offset, length) = opened.map_err(DiskError::io("read", &path))?;
        Ok(Snapshot { file, path, state_file_offset, length })
    }

    /// Reads up to `bytes_max` bytes at `offset` of the snapshot at `slot`. Returns the snapshot's
    /// total length and the bytes, or `None` if that snapshot no longer exists.
    ///
    /// # Errors
    /// When the snapshot cannot be read.
    pub fn part(
        &self,
        slot: Slot,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<(u64, Bytes)>, DiskError> {
        let Some(cut) = self.all()?.into_iter().find(|cut| cut.slot == slot) else {
            return Ok(None);
        };
        let Some(snapshot) = self.open_if_exists(cut)? else { return Ok(None) };
        Ok(Some((snapshot.length, snapshot.part(offset, bytes_max)?)))
    }

    /// Reads one part of a state transfer to another learner: up to `bytes_max` bytes at `offset`.
    ///
    /// The transfer carries everything that precedes this log. It consists of the encoded `start`,
    /// which says where the log begins, then the files with the values from deleted slots, and then
    /// the snapshot. `reader` reads those value files.
    ///
    /// Returns the transfer's total length and the bytes, or `None` if the snapshot no longer
    /// exists.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn transfer_part(
        &self,
        (start, reader): (&LogStart, &Reader),
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<(u64, Bytes)>, DiskError> {
        let Some(snapshot) = self.open_if_exists(start.cut)? else { return Ok(None) };
        let (source, bytes_before_snapshot) = start.source_of(offset);
        let bytes = match source {
            TransferSource::Start(bytes) => bytes.slice(..bytes.len().min(bytes_max)),
            TransferSource::Volume(value_file, offset) => {
                reader.bytes(value_file, offset, bytes_max)?
            }
            TransferSource::Snapshot(offset) => snapshot.part(offset, bytes_max)?,
        };
        Ok(Some((bytes_before_snapshot + snapshot.length, bytes)))
    }

    fn open_if_exists(&self, cut: Cut) -> Result<Option<Snapshot>, DiskError> {
        match self.open(cut) {
            Err(error) if error.is_missing() => Ok(None),
            opened => opened.map(Some),
        }
    }
}

/// An open snapshot.
#[derive(Debug)]
pub struct Snapshot {
    file: File,
    path: PathBuf,
    /// The file offset of the encoded state, after the header.
    state_file_offset: u64,
    /// The length of the encoded state in bytes.
    length: u64,
}

impl Snapshot {
    /// Reads up to `bytes_max` bytes at `offset` of the encoded state. The result is empty at the
    /// end.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn part(&self, offset: u64, bytes_max: usize) -> Result<Bytes, DiskError> {
        let left = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        let read =
            self.file.read_exact_at(&mut bytes, offset.saturating_add(self.state_file_offset));
        read.map_err(DiskError::io("read", &self.path))?;
        Ok(bytes.into())
    }

    /// Returns the hash of the state in this snapshot. Reads the whole file, but does not keep the
    /// keys in memory.
    ///
    /// # Errors
    /// When the file cannot be read, or is damaged.
    pub fn hash(&self) -> Result<u128, DiskError> {
        Ok(self.load_without_keys()?.into_log().hash())
    }

    /// Decodes the snapshot, but leaves out the keys of the key-value store to save memory.
    pub(super) fn load_without_keys(&self) -> Result<Checkpoint, DiskError> {
        self.decode(Decoder::without_keys())
    }

    /// Reads and decodes the whole snapshot, including the keys of the key-value store.
    fn load(&self) -> Result<Checkpoint, DiskError> {
        self.decode(Decoder::default())
    }

    /// Feeds the snapshot's bytes to the decoder `state`, and returns the decoded result.
    fn decode(&self, mut state: Decoder) -> Result<Checkpoint, DiskError> {
        let damaged = || DiskError::Damaged {
            path: self.path.clone(),
            reason: "its contents are corrupt".into(),
        };
        for offset in (0..self.length).step_by(READ_CHUNK_BYTES) {
            state.add(&self.part(offset, READ_CHUNK_BYTES)?).map_err(|_| damaged())?;
        }
        if let Some(newer) = state.newer_format() {
            return Err(DiskError::newer(&self.path, newer));
        }
        state.finish().ok_or_else(damaged)
    }
}

impl Directory {
    /// Runs `save`, which stores a snapshot, without duplicating the state on disk. A learner's
    /// only snapshot starts as a hard link to the checkpoint, and is normally replaced with a real
    /// copy. Here it stays a link, until the next checkpoint or restart makes the copy.
    pub fn with_one_copy<T>(&mut self, save: impl FnOnce(&mut Self) -> T) -> T {
        self.allows_hard_linked_snapshot = true;
        let saved = save(self);
        self.allows_hard_linked_snapshot = false;
        saved
    }
}

impl Files for Directory {
    fn begin_checkpoint(&mut self) -> Result<(), StorageError> {
        self.drop_draft();
        self.draft = Some(CheckpointDraft::begin(self.path())?);
        Ok(())
    }

    fn add_to_checkpoint(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        Ok(self.draft.as_mut().expect("a checkpoint was begun").add(bytes)?)
    }

    fn finish_checkpoint(&mut self, cut: Option<Cut>) -> Result<(), StorageError> {
        let Snapshots { dir } = self.snapshots();
        if cut.is_some() {
            make_directory(&dir)?;
        }
        let snapshot = cut.map(|cut| dir.join(name_of(cut)));
        let draft = self.draft.take().expect("a checkpoint was begun");
        Ok(draft.finish(self.path(), snapshot.as_deref())?)
    }

    fn keep_snapshots(&mut self, cuts: &[Cut]) -> Result<(), StorageError> {
        let snapshots = self.snapshots();
        for cut in snapshots.all()? {
            if !cuts.contains(&cut) {
                let path = snapshots.dir.join(name_of(cut));
                fs::remove_file(&path).map_err(DiskError::io("delete", &path))?;
            }
        }
        // A single snapshot may be a hard link to the checkpoint, so one bad sector would destroy
        // both. Replace the link with a real copy. That is just a precaution, so a failure is not
        // an error.
        if let [only] = cuts
            && !self.allows_hard_linked_snapshot
            && let Err(error) =
                replace_hard_link_with_copy(self.path(), &snapshots.dir.join(name_of(*only)))
        {
            tracing::debug!(%error, "the snapshot and the checkpoint stay one file");
        }
        Ok(())
    }

    fn write_volume(&mut self, number: u64, bytes: &[u8]) -> Result<(), StorageError> {
        Ok(value_files::write_value_file(self.path(), number, bytes)?)
    }

    fn keep_volumes(&mut self, numbers: &[u64]) -> Result<(), StorageError> {
        Ok(value_files::retain_value_files(self.path(), numbers)?)
    }

    fn write_start(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        Ok(value_files::write_start(self.path(), bytes)?)
    }

    fn keep_aside(&mut self, file: Generation) -> Result<(), StorageError> {
        Ok(quarantine::link_into_quarantine(self.path(), file)?)
    }

    fn delete_quarantined(&mut self, file: Generation) -> Result<(), StorageError> {
        Ok(quarantine::delete_quarantined_file(self.path(), file)?)
    }

    fn release_aside(&mut self) -> Result<(), StorageError> {
        Ok(quarantine::delete_damaged_folders(self.path())?)
    }
}

/// Returns the file name of a snapshot, which encodes the position in the log at which it was
/// taken.
pub(super) fn name_of(Cut { slot, index, segment, at_ms }: Cut) -> String {
    format!("{:020}-{:020}-{segment:020}-{at_ms:020}", slot.get(), index.get())
}

/// Parses the file name of a snapshot into the position in the log at which it was taken. Returns
/// `None` for other names, such as that of a temporary file.
fn parse_cut_from_name(name: &str) -> Option<Cut> {
    let mut numbers = name.split('-').map(str::parse::<u64>);
    let mut next = || numbers.next()?.ok();
    let slot = Slot::new(next()?);
    let index = Index::new(next()?);
    let cut = Cut { slot, index, segment: next()?, at_ms: next()? };
    (name_of(cut) == name).then_some(cut)
}

#[cfg(test)]
mod tests {
    use paxosd_core::types::{NodeId, Role};

    use super::*;
    use crate::Identity;
    use crate::checkpoint::tests::write;

    fn cut(number: u64) -> Cut {
        let slot = Slot::new(number);
        let index = Index::new(number * 2);
        Cut { slot, index, segment: number / 3, at_ms: 1_800_000_000_000 + number }
    }

    #[test]
    fn snapshots_are_found_read_in_parts_and_deleted() {
        let temp = tempfile::tempdir().unwrap();
        let node = NodeId::new(7).unwrap();
        let identity = Identity { cluster: "demo".to_owned(), node, role: Role::Learner };
        let mut directory = Directory::open(temp.path(), &identity).unwrap();
        let snapshots = directory.snapshots();
        assert_eq!(snapshots.all().unwrap(), []);
        directory.keep_snapshots(&[]).unwrap();
        for number in [10, 9, 200] {
            write(&mut directory, number.to_string().as_bytes(), Some(cut(number)));
        }
        // A crash in the middle of a write leaves such a file.
        fs::write(snapshots.dir.join(format!("{}.tmp", name_of(cut(11)))), b"half").unwrap();
        assert_eq!(snapshots.all().unwrap(), [cut(9), cut(10), cut(200)]);
        let opened = snapshots.open(cut(10)).unwrap();
        let part = |offset, bytes| snapshots.part(Slot::new(200), offset, bytes).unwrap();
        assert_eq!(part(0, 2), Some((3, Bytes::from_static(b"20"))));
        assert_eq!(part(2, 2), Some((3, Bytes::from_static(b"0"))));
        assert_eq!(part(9, 2), Some((3, Bytes::new())));
        directory.keep_snapshots(&[cut(10)]).unwrap();
        assert_eq!(snapshots.all().unwrap(), [cut(10)]);
        directory.keep_snapshots(&[]).unwrap();
        assert_eq!(opened.part(0, 9).unwrap(), "10", "it is open");
        assert_eq!(snapshots.part(Slot::new(200), 0, 9).unwrap(), None);
    }
}
