//! The delivered entries that are not in the log yet. On a full disk, they wait here.

use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::log_file::{Entry, LogFile, Mark};
use paxosd_core::types::Epoch;
use paxosd_storage::Segments;

use super::log_writer::memory_bytes_of;

/// When this many bytes are unwritten, the learner stops delivering slots.
const UNWRITTEN_BYTES_MAX: usize = 16 << 20;

/// Delivered entries that are not in the log on disk yet. On a full disk, they wait here.
#[derive(Debug, Default)]
pub(super) struct UnwrittenEntries {
    /// A new epoch, which must be written before the entries.
    pub(super) epoch: Option<Epoch>,
    /// The entries that wait to be written, in slot order.
    pub(super) entries: Vec<Entry>,
}

impl UnwrittenEntries {
    pub(super) fn is_over_limit(&self) -> bool {
        memory_bytes_of(&self.entries) >= UNWRITTEN_BYTES_MAX
    }

    /// Writes the pending epoch to `log`, if there is one and the disk has space for it.
    pub(super) fn write_epoch(
        &mut self,
        mut log: LogFile<Segments>,
    ) -> Result<LogFile<Segments>, JournalError> {
        match self.epoch.take_if(|epoch| log.has_space_for_epoch(epoch)) {
            Some(epoch) => log.keep_epoch(epoch),
            None => Ok(log),
        }
    }

    /// Writes as many entries as the disk has space for, and returns their positions.
    pub(super) fn write(
        &mut self,
        log: LogFile<Segments>,
    ) -> Result<(LogFile<Segments>, Vec<Mark>), JournalError> {
        let log = self.write_epoch(log)?;
        if self.epoch.is_some() {
            return Ok((log, Vec::new()));
        }
        log.append_what_fits(&mut self.entries)
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::state_machine::StateMachine;
    use paxosd_core::types::{
        Ballot, Batch, EpochDigest, Incarnation, LogLimits, NodeId, ProposerId, Role, Slot,
    };
    use paxosd_storage::{Directory, Identity};

    use super::*;

    const SEGMENT_BYTES: u64 = 16 << 10;

    #[test]
    fn a_backlog_of_many_segments_leaves_no_pile_of_spare_files() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId::new(1).unwrap();
        let identity = Identity { cluster: "a".to_owned(), node, role: Role::Learner };
        let directory = Directory::open(dir.path(), &identity).unwrap();
        let segments = directory.segments(SEGMENT_BYTES).unwrap();
        let (log, _) = LogFile::open(directory.storage_id(), segments, None).unwrap();

        let (log, _) = backlog(node, 2000).write(log).unwrap();

        assert_eq!(log.slot(), Slot::new(2000));
        drop(log);
        let files = dir.path().join("segments").read_dir().unwrap().flatten();
        let spares = files.filter(|file| file.file_name().to_string_lossy().starts_with("spare"));
        assert_eq!(spares.count(), 1);
    }

    fn backlog(node: NodeId, slots: u64) -> UnwrittenEntries {
        let limits = LogLimits { idempotency_window: 1, session_window: 1, sessions_max: 1 };
        let ballot = Ballot { round: 1, proposer: ProposerId(node), incarnation: Incarnation(1) };
        let epoch = Epoch::restored("a".to_owned(), limits, EpochDigest(1), (Slot::ZERO, ballot));
        let mut state = StateMachine::new(limits);
        let entries = (1..=slots).map(|slot| Entry {
            delivered: state.deliver(Slot::new(slot), ballot, Batch::of(&[])).unwrap(),
            at_ms: 0,
        });
        UnwrittenEntries { epoch: Some(epoch), entries: entries.collect() }
    }
}
