//! The part of the learner's task that serves other learners: it sends them entries and snapshots.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::paxos::learner::EntriesSource;
use paxosd_core::paxos::log_file::{LogReader as _, StateStream, WrongMemory};
use paxosd_core::paxos::message::{Accepted, Outbound, SnapshotPart};
use paxosd_core::types::{LearnerId, Slot};
use tokio::sync::oneshot;
use tracing::{debug, error};

use super::{Call, Task};
use crate::inbox::Input;

/// The reads for other learners that are under way.
#[derive(Default)]
pub(super) struct Transfers {
    /// A learner that asks again meanwhile gets no second answer.
    reading_for: BTreeSet<LearnerId>,
    /// Where the streams come back that those reads use.
    lent_streams: BTreeMap<LearnerId, oneshot::Receiver<Box<StateStream>>>,
}

impl Task {
    /// Finds delivered slots for another learner: in memory, or on disk with a thread that may
    /// block.
    pub(super) fn read_entries(&mut self, to: LearnerId, from_slot: Slot) {
        let bytes_max = self.message_bytes_max();
        let tail = self.tail.entries();
        let page = match self.learner.find_entries(from_slot, tail, &self.marks, bytes_max) {
            Some(EntriesSource::Memory(entries)) => return self.send_entries(to, entries),
            Some(EntriesSource::Disk(page)) => page,
            None => return,
        };
        if !self.transfers.reading_for.insert(to) {
            return;
        }
        let (reader, inbox) = (self.reader.clone(), self.inbox.clone());
        let progress = self.log_writer.progress();
        self.shared.tracker.spawn_blocking(move || {
            // After an error the other learner gets an empty answer, and asks again.
            let (entries, passed) = page.read(&reader).unwrap_or_else(|error| {
                if !progress.is_deleted(page.mark) {
                    error!(%error, "cannot read the log");
                }
                (Vec::new(), Vec::new())
            });
            let Some(inbox) = inbox.upgrade() else { return };
            let calls = [Call::Passed(passed), Call::Entries(to, entries)];
            if calls.into_iter().any(|call| inbox.blocking_send(Input::Call(call)).is_err()) {
                debug!("the learner has stopped");
            }
        });
    }

    /// Reads a part of a snapshot for another learner, with a thread that may block.
    pub(super) fn read_snapshot(&mut self, to: LearnerId, part: SnapshotPart) {
        if !self.transfers.reading_for.insert(to) {
            return;
        }
        let (snapshots, inbox) = (self.snapshots.clone(), self.inbox.clone());
        let (start, reader) = (self.marks.start().clone(), self.reader.clone());
        let shared = self.shared.clone();
        let (bytes_max, stream) = (self.message_bytes_max(), self.borrow_stream(to, part));
        self.shared.tracker.spawn_blocking(move || {
            let found = if let Some((mut stream, back)) = stream {
                let read = |volume, offset, most| Ok(reader.bytes(volume, offset, most)?);
                let found = stream.part(part.offset, &reader, read);
                match &found {
                    Ok(_) => crate::answer(back, stream),
                    Err(error) if error.cause::<WrongMemory>().is_some() => shared.disk.scrub_now(),
                    Err(error) => debug!(%error, "cannot send the current state"),
                }
                found.ok()
            } else if part.slot == start.cut.slot {
                let found = snapshots.transfer_part((&start, &reader), part.offset, bytes_max);
                let found = found.unwrap_or_else(|error| {
                    error!(%error, "cannot read the snapshot");
                    None
                });
                if found.as_ref().is_none_or(|(_, it)| it.is_empty()) {
                    start.files_at(part.offset).for_each(|file| reader.suspect(file));
                }
                found
            } else {
                None
            };
            // The other learner asks again if it gets nothing.
            let call = match found {
                Some((length, bytes)) => Call::Part(to, part, length, bytes),
                None => Call::Entries(to, Vec::new()),
            };
            if let Some(inbox) = inbox.upgrade()
                && inbox.blocking_send(Input::Call(call)).is_err()
            {
                debug!("the learner has stopped");
            }
        });
    }

    /// A thread has finished reading for the learner `to`.
    pub(super) fn on_read_for(&mut self, to: LearnerId) {
        self.transfers.reading_for.remove(&to);
        if let Some(mut lent) = self.transfers.lent_streams.remove(&to) {
            self.learner.return_stream(self.shared.clock.now(), to, lent.try_recv().ok());
        }
    }

    /// The stream with `part` if that belongs to the current state, and the way to give it back.
    fn borrow_stream(
        &mut self,
        to: LearnerId,
        part: SnapshotPart,
    ) -> Option<(Box<StateStream>, oneshot::Sender<Box<StateStream>>)> {
        let start = self.marks.start();
        let log = (start.clone(), self.search(start.cut.index.next()));
        let stream = self.learner.lend_stream(self.shared.clock.now(), (to, part), log)?;
        let (back, lent) = oneshot::channel();
        self.transfers.lent_streams.insert(to, lent);
        Some((stream, back))
    }

    pub(super) fn send_entries(&self, to: LearnerId, entries: Vec<Accepted>) {
        let message = self.learner.entries_message(entries);
        self.shared.send(self.learner.epoch(), Outbound::Learner(to, message));
    }
}
