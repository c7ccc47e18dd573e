//! Reads and writes snapshot files: a learner's state at the points where its log may be cut.
//! Each file's name says which point that is.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use paxosd_core::paxos::journal::{Generation, StorageError};
use paxosd_core::paxos::log_file::{Checkpoint, Cut, Decoder, Files, LogStart, TransferSource};
use paxosd_core::types::{Index, Slot};

use super::checkpoint::{Draft, READ_BYTES, separate, state_offset};
use super::durable::make_directory;
use super::{Directory, DiskError, Reader, aside, volumes};

pub(super) const DIRECTORY: &str = "snapshots";

/// Reads snapshots. It can be used on any thread, while others are written and deleted.
#[derive(Debug, Clone)]
pub struct Snapshots {
    dir: PathBuf,
}

impl Snapshots {
    /// The snapshots in the node's directory `path`.
    pub(super) fn of(path: &Path) -> Self {
        Self { dir: path.join(DIRECTORY) }
    }

    /// All snapshots, in ascending order.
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
            cuts.extend(entry.file_name().to_str().and_then(cut_of));
        }
        cuts.sort_unstable();
        Ok(cuts)
    }

    /// Reads the state in the snapshot at `cut`. Returns `None` if it does not exist any more.
    ///
    /// # Errors
    /// When it cannot be read or is damaged.
    pub fn load(&self, cut: Cut) -> Result<Option<Checkpoint>, DiskError> {
        self.open_if_there(cut)?.map(|snapshot| snapshot.load()).transpose()
    }

    /// Opens the snapshot at `cut`, which may be deleted then.
    ///
    /// # Errors
    /// When it does not exist or cannot be read.
    pub fn open(&self, cut: Cut) -> Result<Snapshot, DiskError> {
        let path = self.dir.join(name_of(cut));
        let opened = File::open(&path).and_then(|file| {
            let begin = state_offset(&file)?;
            let length = file.metadata()?.len().saturating_sub(begin);
            Ok((file, begin, length))
        });
        let (file, begin, length) = opened.map_err(DiskError::io("read", &path))?;
        Ok(Snapshot { file, path, begin, length })
    }

    /// Reads up to `bytes_max` bytes from `offset` of the snapshot at `slot`, and the length of the
    /// snapshot. Returns `None` if it does not exist any more.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn part(
        &self,
        slot: Slot,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<(u64, Bytes)>, DiskError> {
        let Some(cut) = self.all()?.into_iter().find(|cut| cut.slot == slot) else {
            return Ok(None);
        };
        let Some(snapshot) = self.open_if_there(cut)? else { return Ok(None) };
        Ok(Some((snapshot.length, snapshot.part(offset, bytes_max)?)))
    }

    /// The same for all that another learner gets of a log that begins at `start`: the volumes,
    /// which `reader` reads, and the snapshot.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn transfer_part(
        &self,
        (start, reader): (&LogStart, &Reader),
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<(u64, Bytes)>, DiskError> {
        let Some(snapshot) = self.open_if_there(start.cut)? else { return Ok(None) };
        let (source, before) = start.source_of(offset);
        let bytes = match source {
            TransferSource::Start(bytes) => bytes.slice(..bytes.len().min(bytes_max)),
            TransferSource::Volume(volume, offset) => reader.bytes(volume, offset, bytes_max)?,
            TransferSource::Snapshot(offset) => snapshot.part(offset, bytes_max)?,
        };
        Ok(Some((before + snapshot.length, bytes)))
    }

    fn open_if_there(&self, cut: Cut) -> Result<Option<Snapshot>, DiskError> {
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
    /// Where the state begins in the file.
    begin: u64,
    length: u64,
}

impl Snapshot {
    /// Reads up to `bytes_max` bytes from `offset` on. Returns none at its end.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn part(&self, offset: u64, bytes_max: usize) -> Result<Bytes, DiskError> {
        let left = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        let read = self.file.read_exact_at(&mut bytes, offset.saturating_add(self.begin));
        read.map_err(DiskError::io("read", &self.path))?;
        Ok(bytes.into())
    }

    /// Its state hash. This reads the whole file, but keeps no keys.
    #[doc(hidden)]
    pub fn hash(&self) -> Result<u128, DiskError> {
        Ok(self.without_keys()?.into_log().hash())
    }

    pub(super) fn without_keys(&self) -> Result<Checkpoint, DiskError> {
        self.decode(Decoder::without_keys())
    }

    fn load(&self) -> Result<Checkpoint, DiskError> {
        self.decode(Decoder::default())
    }

    fn decode(&self, mut state: Decoder) -> Result<Checkpoint, DiskError> {
        let damaged = || DiskError::Damaged {
            path: self.path.clone(),
            reason: "it is not as it was written, or a later version wrote it".into(),
        };
        for offset in (0..self.length).step_by(READ_BYTES) {
            state.add(&self.part(offset, READ_BYTES)?).map_err(|_| damaged())?;
        }
        state.finish().ok_or_else(damaged)
    }
}

impl Directory {
    /// Lets `save` write a state only once. The next checkpoint or start makes a second copy.
    #[doc(hidden)]
    pub fn with_one_copy<T>(&mut self, save: impl FnOnce(&mut Self) -> T) -> T {
        self.keeps_one_copy = true;
        let saved = save(self);
        self.keeps_one_copy = false;
        saved
    }
}

impl Files for Directory {
    fn begin_checkpoint(&mut self) -> Result<(), StorageError> {
        self.drop_draft();
        self.draft = Some(Draft::begin(self.path())?);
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
        if let [only] = cuts
            && !self.keeps_one_copy
            && let Err(error) = separate(self.path(), &snapshots.dir.join(name_of(*only)))
        {
            tracing::debug!(%error, "the snapshot and the checkpoint stay one file");
        }
        Ok(())
    }

    fn write_volume(&mut self, number: u64, bytes: &[u8]) -> Result<(), StorageError> {
        Ok(volumes::write_volume(self.path(), number, bytes)?)
    }

    fn keep_volumes(&mut self, numbers: &[u64]) -> Result<(), StorageError> {
        Ok(volumes::keep_volumes(self.path(), numbers)?)
    }

    fn write_start(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        Ok(volumes::write_start(self.path(), bytes)?)
    }

    fn keep_aside(&mut self, file: Generation) -> Result<(), StorageError> {
        Ok(aside::keep(self.path(), file)?)
    }

    fn drop_aside(&mut self, file: Generation) -> Result<(), StorageError> {
        Ok(aside::release_one(self.path(), file)?)
    }

    fn release_aside(&mut self) -> Result<(), StorageError> {
        Ok(aside::release(self.path())?)
    }
}

pub(super) fn name_of(Cut { slot, index, segment, at_ms }: Cut) -> String {
    format!("{:020}-{:020}-{segment:020}-{at_ms:020}", slot.get(), index.get())
}

/// The place of the snapshot in the file `name`. Returns `None` for other files, such as one that
/// was not written to its end.
fn cut_of(name: &str) -> Option<Cut> {
    let mut numbers = name.split('-').map(str::parse::<u64>);
    let mut next = || numbers.next()?.ok();
    let (slot, index) = (Slot::new(next()?), Index::new(next()?));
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
        let (slot, index) = (Slot::new(number), Index::new(number * 2));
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
        let whole = snapshots.open(cut(10)).unwrap();
        let part = |offset, bytes| snapshots.part(Slot::new(200), offset, bytes).unwrap();
        assert_eq!(part(0, 2), Some((3, Bytes::from_static(b"20"))));
        assert_eq!(part(2, 2), Some((3, Bytes::from_static(b"0"))));
        assert_eq!(part(9, 2), Some((3, Bytes::new())));
        directory.keep_snapshots(&[cut(10)]).unwrap();
        assert_eq!(snapshots.all().unwrap(), [cut(10)]);
        directory.keep_snapshots(&[]).unwrap();
        assert_eq!(whole.part(0, 9).unwrap(), "10", "it is open");
        assert_eq!(snapshots.part(Slot::new(200), 0, 9).unwrap(), None);
    }
}
