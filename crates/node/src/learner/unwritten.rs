//! What a learner has delivered and its log does not have yet. On a full disk, it waits here.

use std::slice;

use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::log_file::{Entry, LogFile, Mark};
use paxosd_core::types::Epoch;
use paxosd_storage::Segments;

use super::log_writer::{TURN_BYTES, bytes_of};

/// When so many bytes wait, the learner takes no more slots.
const BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct Unwritten {
    /// It goes before the entries.
    pub(super) epoch: Option<Epoch>,
    pub(super) entries: Vec<Entry>,
}

impl Unwritten {
    pub(super) fn is_too_much(&self) -> bool {
        bytes_of(&self.entries) >= BYTES_MAX
    }

    /// Writes the epoch, if there is one and the disk has the space.
    pub(super) fn write_epoch(
        &mut self,
        mut log: LogFile<Segments>,
    ) -> Result<LogFile<Segments>, JournalError> {
        match self.epoch.take_if(|epoch| log.has_space_for_epoch(epoch)) {
            Some(epoch) => log.keep_epoch(epoch),
            None => Ok(log),
        }
    }

    /// Writes as much as the disk has space for, and returns where.
    pub(super) fn write(
        &mut self,
        log: LogFile<Segments>,
    ) -> Result<(LogFile<Segments>, Vec<Mark>), JournalError> {
        let (mut log, mut marks) = (self.write_epoch(log)?, Vec::new());
        while self.epoch.is_none()
            && !self.entries.is_empty()
            && log.has_space_for(self.next_part())
        {
            let (part, more) = (self.next_part(), &mut Vec::new());
            (log, *more) = log.append(part)?;
            marks.append(more);
            self.entries.drain(..part.len());
        }
        Ok((log, marks))
    }

    /// The entries for one sync. Unless they have waited for space, that is nearly always all.
    fn next_part(&self) -> &[Entry] {
        let mut bytes = 0;
        let mut parts = self.entries.split_inclusive(|entry| {
            bytes += bytes_of(slice::from_ref(entry));
            bytes >= 4 * TURN_BYTES
        });
        parts.next().unwrap_or_default()
    }
}
