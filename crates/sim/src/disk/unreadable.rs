//! Read errors of a simulated disk. They destroy no byte, and pass.

use std::io;

use bytes::Bytes;
use paxosd_core::paxos::journal::StorageError;
use paxosd_core::paxos::log_file::{Checkpoint, ValueFile};

use super::{Disk, read_checkpoint};

const EIO: i32 = 5;

impl Disk {
    pub(super) fn check_readable(&self, offset: u64, length: usize) -> Result<(), StorageError> {
        let from = usize::try_from(offset).map_err(StorageError::new)?;
        let until = from.saturating_add(length).min(self.segment_bytes);
        if from < self.unreadable.end && self.unreadable.start < until {
            return Err(StorageError::new(io::Error::from_raw_os_error(EIO)));
        }
        Ok(())
    }

    /// A whole file as the real program reads it: with 0xff for bad sectors.
    pub(super) fn readable_part(&self, file: Bytes) -> Bytes {
        if self.unreadable.is_empty() {
            return file;
        }
        let seen =
            |(at, byte): (usize, &u8)| if self.unreadable.contains(&at) { 0xff } else { *byte };
        file.iter().enumerate().map(seen).collect()
    }

    /// Whether a learner has no saved state, but can now read one that it has set aside.
    pub(crate) fn has_state_aside(&self) -> bool {
        let (checkpoint, _, snapshots) = &self.state_aside;
        let is_readable = |it: &Bytes| read_checkpoint(&self.readable_part(it.clone())).is_some();
        self.checkpoint.is_none()
            && self.snapshots.is_empty()
            && checkpoint.iter().chain(snapshots.values()).any(is_readable)
    }

    /// Deletes the saved state, if the newest snapshot that is set aside `is_better`.
    pub(crate) fn drop_state_if(&mut self, is_better: impl Fn(&Checkpoint) -> bool) {
        let newest = self.state_aside.2.values().next_back().cloned();
        let sound = newest.and_then(|it| read_checkpoint(&self.readable_part(it)));
        if sound.as_ref().is_some_and(is_better) {
            self.settle();
            (self.checkpoint, self.start, self.snapshots) = Default::default();
        }
    }

    pub(super) fn take_state_back(&mut self) {
        (self.checkpoint, self.start, self.snapshots) = std::mem::take(&mut self.state_aside);
        let volumes = self.aside.split_off(&ValueFile::generation_of(0)).into_iter();
        self.volumes
            .extend(volumes.filter_map(|(file, it)| Some((ValueFile::number_of(file)?, it))));
    }
}
