//! Produces the pieces of a page or a stream of events, in the order of the list.
//!
//! The reader scans the log while it finds events, because that is the cheapest way to read a busy
//! prefix. When the events become rare, it asks the index of names, and jumps from one to the next.

use bytes::Bytes;
use paxosd_core::name_index::{Candidates, Search};
use paxosd_core::paxos::log_file::StoredEntry;
use paxosd_core::types::Index;

use super::{Caller, EntryVisitor, Missing, Text};
use crate::learner::LearnerHandle;

/// If the next event is more than this many values ahead, the reader seeks instead of scanning.
const SCANNED_DISTANCE_MAX: u64 = 256;

/// The reader also seeks once it has scanned this many bytes without reaching the next event.
const SCANNED_BYTES_MAX: usize = 256 << 10;

/// At most this many seeks share one turn at the disk, so that other readers get theirs.
const JUMPS_PER_VISIT_MAX: usize = 16;

/// Writes one piece of a response.
struct PieceWriter {
    text: Text,
    piece: Vec<u8>,
    bytes_max: usize,
    /// Whether the piece may take more events.
    is_open: bool,
    /// The size of the entries since the last one with a wanted value. `None` until the current
    /// scan has reached its first value.
    passed_bytes: Option<usize>,
}

impl LearnerHandle {
    /// Implements [`LearnerHandle::piece`] for a `text` that selects events.
    pub(super) async fn piece_of_events(
        &self,
        caller: &Caller,
        text: &mut Text,
    ) -> Option<Result<Bytes, Missing>> {
        let share = caller.wait_for_previous_piece().await;
        let share = caller.reserve_piece_memory(share).await;
        let (from, until) = text.rest();
        let mut writer = PieceWriter {
            text: text.clone(),
            piece: Vec::new(),
            bytes_max: share.bytes(),
            is_open: from < until,
            passed_bytes: None,
        };
        while writer.is_open {
            let next_value = self.gaps.borrow().next_value(writer.text.rest().0);
            writer.text.skip_to(next_value);
            if next_value >= until {
                break;
            }
            if let Some(search) = writer.text.due_search() {
                writer.text.follow(self.search_names(search).await?);
            }
            let position = writer.text.rest().0;
            writer.passed_bytes = None;
            let read;
            (writer, read) = self.visit_entries(writer, until).await?;
            match read {
                // Send what was read before the failure. The next piece then reports it.
                Err(_) if writer.text.rest().0 > from => break,
                Err(missing) => return Some(Err(missing)),
                Ok(()) => writer.is_open &= writer.text.rest().0 > position,
            }
        }
        let PieceWriter { text: rest, mut piece, .. } = writer;
        *text = rest;
        text.end_piece(from, &mut piece);
        // An empty piece would make the caller loop forever, so end the response instead.
        (!piece.is_empty()).then(|| Ok(share.attach_to_piece(piece)))
    }

    /// Asks the index of names which values a reader must look at.
    pub(super) async fn search_names(&self, search: Search) -> Option<Candidates> {
        self.run_blocking_read(move |learner| learner.names.search(&search)).await
    }

    /// Returns an index from `from` on, such that all events between the two are older than
    /// `since_ms`. Returns `None` if the node is stopping.
    pub(crate) async fn skip_older(&self, from: Index, since_ms: u64) -> Option<Index> {
        let gaps = self.gaps.borrow().clone();
        self.run_blocking_read(move |learner| learner.names.skip_older(from, since_ms, &gaps)).await
    }
}

impl EntryVisitor for PieceWriter {
    fn next_index(&self) -> Index {
        self.text.next_wanted_index()
    }

    fn visit(&mut self, entry: &StoredEntry) -> bool {
        let before = self.text.rest().0;
        self.is_open = self.text.write_entry(entry, &mut self.piece, self.bytes_max);
        let (position, _) = self.text.rest();
        self.passed_bytes = if position > before {
            Some(0)
        } else {
            self.passed_bytes.map(|bytes| bytes + entry.batch.len())
        };
        let Some(passed_bytes) = self.passed_bytes else { return self.is_open };
        let is_near = self.next_index().beyond(position) <= SCANNED_DISTANCE_MAX
            && (passed_bytes <= SCANNED_BYTES_MAX || self.next_index() == position);
        self.is_open && is_near && self.text.due_search().is_none()
    }

    fn expected_jumps(&self) -> Vec<Index> {
        let pairs = self.text.candidates().zip(self.text.candidates().skip(1));
        let far_pairs = pairs.filter(|(from, to)| to.beyond(from.next()) > SCANNED_DISTANCE_MAX);
        far_pairs.map(|(_, to)| to).take(JUMPS_PER_VISIT_MAX).collect()
    }

    fn begin_jump(&mut self) -> bool {
        self.passed_bytes = None;
        self.is_open && self.text.due_search().is_none()
    }
}
