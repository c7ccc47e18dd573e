//! Writes and reads a learner's checkpoint: its saved state, which spares a restart from replaying
//! the whole log.
//!
//! A checkpoint with many keys is large, so it is written and read in parts. It is written under a
//! temporary name and then renamed, so a crash leaves either the old or the new checkpoint. A
//! snapshot is a hard link to a checkpoint, or a copy of one.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use paxosd_core::paxos::log_file::{Checkpoint, Decoder};

use super::durable::{Replacement, link_or_copy, sync_directory};
use super::parallel_decode::decode_in_parallel;
use super::{DiskError, free_bytes};

/// The name of the checkpoint file in a learner's directory.
pub(super) const FILE_NAME: &str = "checkpoint";
/// The temporary name of a checkpoint while it is being written.
const DRAFT_FILE: &str = "checkpoint.tmp";
/// The first bytes of a checkpoint file, which identify its format.
const MAGIC: [u8; 8] = *b"PXCHECK1";

/// Size of the file header in bytes: the magic number, then a CRC32C of the encoded state.
const HEADER_BYTES: u64 = 12;

/// Number of bytes to read from a file at once.
pub(super) const READ_CHUNK_BYTES: usize = 1 << 20;

/// A large file is synced each time this many bytes have been written. One big sync at the end
/// would occupy the disk for a long time, and delay the syncs of the log.
pub(super) const SYNC_INTERVAL_BYTES: u64 = 8 << 20;

/// The maximum size in bytes of a snapshot that `replace_hard_link_with_copy` copies. A learner's
/// only snapshot starts as a hard link to the checkpoint, and a larger one stays that way.
const SNAPSHOT_COPY_BYTES_MAX: u64 = 256 << 20;

/// A new checkpoint that is being written under a temporary name.
///
/// Call `begin`, then `add` for each part, then `finish`. Dropping an unfinished draft deletes its
/// file and leaves the current checkpoint unchanged.
#[derive(Debug)]
pub(super) struct CheckpointDraft {
    /// The file that is being written, and that will replace the current checkpoint.
    temporary_file: Replacement,
    /// The CRC32C of the state written so far.
    crc: u32,
    /// Bytes of state written so far, without the header.
    state_bytes: u64,
    /// Bytes written since the last sync.
    unsynced_bytes: u64,
}

impl CheckpointDraft {
    /// Begins a checkpoint for the directory `dir`.
    pub(super) fn begin(dir: &Path) -> Result<Self, DiskError> {
        let path = dir.join(DRAFT_FILE);
        let writing = |act| DiskError::io_needing_space(act, &path, 0);
        let mut temporary_file =
            Replacement::begin(&dir.join(FILE_NAME), &path).map_err(writing("create"))?;
        // The checksum is not known yet. `finish` overwrites this header.
        temporary_file.file.write_all(&encode_header(0)).map_err(writing("write"))?;
        Ok(Self { temporary_file, crc: 0, state_bytes: 0, unsynced_bytes: 0 })
    }

    /// Appends the next part of the encoded state.
    pub(super) fn add(&mut self, bytes: &[u8]) -> Result<(), DiskError> {
        let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.state_bytes += length;
        self.unsynced_bytes += length;
        let writing =
            |act| DiskError::io_needing_space(act, self.temporary_file.path(), self.state_bytes);
        (&self.temporary_file.file).write_all(bytes).map_err(writing("write"))?;
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            self.unsynced_bytes = 0;
            self.temporary_file.file.sync_data().map_err(writing("sync"))?;
        }
        Ok(())
    }

    /// Durably replaces the checkpoint in `dir` with this newly written one. If `snapshot` is
    /// given, also stores the new checkpoint as a snapshot at that path.
    pub(super) fn finish(self, dir: &Path, snapshot: Option<&Path>) -> Result<(), DiskError> {
        let path = self.temporary_file.path().to_owned();
        let writing = |act| DiskError::io_needing_space(act, &path, self.state_bytes);
        self.temporary_file
            .file
            .write_all_at(&encode_header(self.crc), 0)
            .map_err(writing("write"))?;
        let synced = self.temporary_file.sync().map_err(writing("sync"))?;
        // The new checkpoint may refer to the snapshot, so the snapshot must be durable first.
        if let Some(snapshot) = snapshot {
            link_or_copy(&path, snapshot).map_err(writing("copy"))?;
            sync_directory(snapshot.parent().unwrap_or(dir))?;
        }
        synced.rename().map_err(writing("rename"))?;
        sync_directory(dir)
    }
}

/// Splits `bytes` into the checksum from the header and the bytes after the header. Returns `None`
/// if `bytes` does not begin with a checkpoint header.
pub(super) fn split_header(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (crc, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
    Some((u32::from_le_bytes(*crc), rest))
}

/// Returns the header of a checkpoint file: the magic number, then the checksum `crc`.
fn encode_header(crc: u32) -> Vec<u8> {
    [&MAGIC[..], &crc.to_le_bytes()].concat()
}

/// Returns the offset at which the encoded state begins in a snapshot file. Snapshots of format
/// versions 4 and 5 have no header.
pub(super) fn state_offset(file: &File) -> io::Result<u64> {
    let mut magic = [0; MAGIC.len()];
    file.read_exact_at(&mut magic, 0)?;
    Ok(if magic == MAGIC { HEADER_BYTES } else { 0 })
}

/// Replaces `snapshot` with a real copy if it is a hard link to the checkpoint in `dir`. Otherwise
/// one bad sector would destroy both. Does nothing if the file is large, or would take more than a
/// quarter of the free space.
pub(super) fn replace_hard_link_with_copy(dir: &Path, snapshot: &Path) -> io::Result<()> {
    let mut from = File::open(snapshot)?;
    let metadata = from.metadata()?;
    let is_cheap = metadata.len() <= SNAPSHOT_COPY_BYTES_MAX.min(free_bytes(dir) / 4);
    if metadata.ino() != fs::metadata(dir.join(FILE_NAME))?.ino() || !is_cheap {
        return Ok(());
    }
    let mut temporary_file = Replacement::begin(snapshot, &dir.join(DRAFT_FILE))?;
    let mut part = Vec::new();
    // Copy through a buffer. `io::copy` would let the kernel make a reflink, and the copy would
    // then share its disk blocks with the original.
    while (&mut from).take(SYNC_INTERVAL_BYTES / 4).read_to_end(&mut part)? > 0 {
        temporary_file.file.write_all(&part)?;
        temporary_file.file.sync_data()?;
        part.clear();
    }
    temporary_file.sync()?.rename()
}

/// Returns whether there is a checkpoint file in `dir`.
pub(super) fn has_checkpoint(dir: &Path) -> bool {
    dir.join(FILE_NAME).exists()
}

/// Reads the checkpoint in `dir`. Returns `None` if there is none.
///
/// # Errors
/// When the checkpoint cannot be read or is damaged, or a newer binary wrote it.
pub fn read_checkpoint(dir: &Path) -> Result<Option<Checkpoint>, DiskError> {
    let path = &dir.join(FILE_NAME);
    let damaged = |reason: &str| DiskError::Damaged { path: path.into(), reason: reason.into() };
    let failed = |error| DiskError::io("read", path)(error);
    let mut file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };
    let mut header = Vec::new();
    let count = (&mut file).take(HEADER_BYTES).read_to_end(&mut header).map_err(failed)?;
    if u64::try_from(count) != Ok(HEADER_BYTES) {
        return Err(damaged("it is too short"));
    }
    let (crc, _) =
        split_header(&header).ok_or_else(|| damaged("it is not a checkpoint of this version"))?;
    let mut state = Decoder::without_digest();
    let (actual_crc, is_decoded) =
        decode_in_parallel(&file, |field| state.add_field(field)).map_err(failed)?;
    if actual_crc != crc {
        return Err(damaged("its checksum is wrong"));
    }
    if let Some(newer) = state.newer_format() {
        return Err(DiskError::newer(path, newer));
    }
    let state = is_decoded.then_some(state).and_then(Decoder::finish_checked);
    state.map(Some).ok_or_else(|| damaged("its contents are wrong"))
}

#[cfg(test)]
pub(super) mod tests {
    use paxosd_core::paxos::log_file::{Cut, Files, LogFile, Retention};
    use paxosd_core::paxos::state_machine::StateMachine;
    use paxosd_core::types::{Epoch, Role};

    use super::*;
    use crate::fixture::{LIMITS, deliver, node};
    use crate::{Directory, Identity};

    /// Replaces the checkpoint with `bytes`. If `cut` is given, also stores them as the snapshot at
    /// that slot.
    pub(crate) fn write(directory: &mut Directory, bytes: &[u8], cut: Option<Cut>) {
        directory.begin_checkpoint().unwrap();
        for byte in bytes.chunks(1) {
            directory.add_to_checkpoint(byte).unwrap();
        }
        directory.finish_checkpoint(cut).unwrap();
    }

    /// Writes a checkpoint of a log with `slots` slots, and returns the state that was saved.
    fn save(dir: &Path, slots: usize) -> StateMachine {
        let identity = Identity { cluster: "old".to_owned(), node: node(7), role: Role::Learner };
        let mut directory = Directory::open(dir, &identity).unwrap();
        let segments = directory.segments(1 << 20).unwrap();
        let (store, _) = LogFile::open(directory.storage_id(), segments, None).unwrap();
        let epoch = Epoch {
            cluster: "old".to_owned(),
            acceptors: [].into(),
            learners: [].into(),
            limits: LIMITS,
            succession: None,
            machines: None,
        };
        let mut state_machine = StateMachine::new(LIMITS);
        let entries: Vec<_> = (0..slots).map(|_| deliver(&mut state_machine)).collect();
        let (mut store, _) = store.keep_epoch(epoch).unwrap().append(&entries).unwrap();
        store.save(&mut directory, &state_machine.snapshot(), Retention::default(), 1).unwrap();
        state_machine
    }

    fn read(dir: &Path) -> Option<StateMachine> {
        read_checkpoint(dir).unwrap().map(Checkpoint::into_log)
    }

    #[test]
    fn a_checkpoint_reads_back_and_is_replaced_completely() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()), None);
        let state_machine = save(dir.path(), 3);
        assert_eq!(read(dir.path()), Some(state_machine.clone()));
        // A crash before the rename leaves a temporary file, which is ignored.
        fs::write(dir.path().join("checkpoint.tmp"), b"torn").unwrap();
        assert_eq!(read(dir.path()), Some(state_machine));
    }

    #[test]
    fn a_damaged_checkpoint_is_refused_at_every_byte() {
        let dir = tempfile::tempdir().unwrap();
        save(dir.path(), 2);
        let path = dir.path().join(FILE_NAME);
        let intact = fs::read(&path).unwrap();
        for byte in 0..intact.len() {
            for bit in 0..8 {
                let mut flipped = intact.clone();
                flipped[byte] ^= 1 << bit;
                fs::write(&path, &flipped).unwrap();
                assert!(matches!(read_checkpoint(dir.path()), Err(DiskError::Damaged { .. })));
            }
            fs::write(&path, &intact[..byte]).unwrap();
            assert!(matches!(read_checkpoint(dir.path()), Err(DiskError::Damaged { .. })));
        }
    }

    #[test]
    fn a_new_checkpoint_leaves_the_snapshot_of_an_interrupted_one_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = dir.path().join("snapshot");
        fs::write(&snapshot, b"earlier").unwrap();
        fs::hard_link(&snapshot, dir.path().join("checkpoint.tmp")).unwrap();
        CheckpointDraft::begin(dir.path()).unwrap().add(b"later").unwrap();
        assert_eq!(fs::read(&snapshot).unwrap(), b"earlier");
    }

    #[test]
    fn a_copy_replaces_what_a_crash_has_left() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::write(&from, b"new").unwrap();
        fs::write(&to, b"old").unwrap();
        link_or_copy(&from, &to).unwrap();
        fs::remove_file(&from).unwrap();
        assert_eq!(fs::read(&to).unwrap(), b"new");
    }
}
