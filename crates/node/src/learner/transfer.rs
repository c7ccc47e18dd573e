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

/// The disk reads for other learners that are in progress.
#[derive(Default)]
pub(super) struct Transfers {
    /// The learners for which a read is running. A repeated request from one of them is ignored.
    learners_being_served: BTreeSet<LearnerId>,
    /// The channels on which background threads return borrowed `StateStream`s, by receiving
    /// learner. A thread borrows such a stream to encode this learner's current state for the other
    /// learner.
    lent_streams: BTreeMap<LearnerId, oneshot::Receiver<Box<StateStream>>>,
}

impl Task {
    /// Sends delivered slots from `from_slot` on to the learner `to`. Slots that are not in memory
    /// are read on a blocking thread.
    pub(super) fn read_and_send_entries(&mut self, to: LearnerId, from_slot: Slot) {
        let bytes_max = self.message_bytes_max();
        let tail = self.tail.entries();
        let page = match self.learner.find_entries(from_slot, tail, &self.log_positions, bytes_max)
        {
            Some(EntriesSource::Memory(entries)) => return self.send_entries(to, entries),
            Some(EntriesSource::Disk(page)) => page,
            None => return,
        };
        if !self.transfers.learners_being_served.insert(to) {
            return;
        }
        let reader = self.reader.clone();
        let inbox = self.inbox.clone();
        let progress = self.log_writer.progress();
        self.shared.tracker.spawn_blocking(move || {
            // After an error, the other learner gets an empty reply, and repeats its request.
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

    /// Reads a part of a snapshot on a blocking thread, and sends it to the learner `to`. The
    /// snapshot is either the current state, encoded on demand, or the stored snapshot at which the
    /// log begins.
    pub(super) fn read_and_send_snapshot_part(&mut self, to: LearnerId, part: SnapshotPart) {
        if !self.transfers.learners_being_served.insert(to) {
            return;
        }
        let snapshots = self.snapshots.clone();
        let inbox = self.inbox.clone();
        let start = self.log_positions.start().clone();
        let reader = self.reader.clone();
        let shared = self.shared.clone();
        let bytes_max = self.message_bytes_max();
        let stream = self.borrow_stream(to, part);
        self.shared.tracker.spawn_blocking(move || {
            let found = if let Some((mut stream, give_back)) = stream {
                let read = |file, offset, limit| Ok(reader.bytes(file, offset, limit)?);
                let found = stream.part(part.offset, &reader, read);
                match &found {
                    Ok(_) => crate::send_reply(give_back, stream),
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
                if found.as_ref().is_none_or(|(_, bytes)| bytes.is_empty()) {
                    start.files_at(part.offset).for_each(|file| reader.suspect(file));
                }
                found
            } else {
                None
            };
            // If there is no part, send an empty reply. The other learner then repeats its request.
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

    /// Records that the disk read for the learner `to` has finished. If the read has borrowed the
    /// stream that encodes the current state, gives that stream back to `self.learner`.
    pub(super) fn on_read_finished(&mut self, to: LearnerId) {
        self.transfers.learners_being_served.remove(&to);
        if let Some(mut lent) = self.transfers.lent_streams.remove(&to) {
            self.learner.return_stream(self.shared.clock.now(), to, lent.try_recv().ok());
        }
    }

    /// If the learner `to` is fetching the current state and not a stored snapshot, borrows the
    /// stream that encodes that state from `self.learner`. Also returns the channel on which to
    /// give it back.
    fn borrow_stream(
        &mut self,
        to: LearnerId,
        part: SnapshotPart,
    ) -> Option<(Box<StateStream>, oneshot::Sender<Box<StateStream>>)> {
        let start = self.log_positions.start();
        let log = (start.clone(), self.locate_values_from(start.cut.index.next()));
        let stream = self.learner.lend_stream(self.shared.clock.now(), (to, part), log)?;
        let (give_back, lent) = oneshot::channel();
        self.transfers.lent_streams.insert(to, lent);
        Some((stream, give_back))
    }

    pub(super) fn send_entries(&self, to: LearnerId, entries: Vec<Accepted>) {
        let message = self.learner.entries_message(entries);
        self.shared.send(self.learner.epoch(), Outbound::Learner(to, message));
    }
}
