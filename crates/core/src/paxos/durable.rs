//! An acceptor together with its journal. There is no other way to run an acceptor, so no reply can
//! leave before its record is on disk. The daemon and the simulator both use it.

use std::collections::BTreeSet;

use super::acceptor::{Acceptor, AcceptorConfig, EpochReply, Request};
use super::journal::{Journal, JournalError, Recovery, Storage};
use super::message::{Space, ToAcceptor};
use super::recall::Recalls;
use super::scrub::{Check, Expected, FileId};
use super::witness::Voter;

/// Bytes that a record takes at most, besides a batch or an epoch.
const RECORD_BYTES: usize = 64;

/// Bytes that an epoch takes at most.
const EPOCH_BYTES: usize = 4 << 10;

/// An acceptor keeps the space of so many segments free on its disk.
const RESERVED_SEGMENTS: u64 = 2;

/// A full journal still takes this part of its limit, in commands that add no data.
const OVERFLOW_PART: u64 = 4;

/// An acceptor that stores everything in a journal before it answers.
#[derive(Debug)]
pub struct Durable<S> {
    acceptor: Acceptor,
    journal: Journal<S>,
    /// The segments that wait to be written again.
    damaged: BTreeSet<FileId>,
    /// Whether the disk is short of space.
    is_short: bool,
    recalls: Recalls,
}

impl<S: Storage> Durable<S> {
    /// Opens the journal in `storage` and restores the acceptor from it.
    ///
    /// # Errors
    /// When the journal is damaged or cannot be read. This acceptor must not vote then.
    pub fn open(config: AcceptorConfig, storage: S) -> Result<(Self, Recovery), JournalError> {
        let mut acceptor = Acceptor::new(config);
        let (mut journal, recovery) =
            Journal::open_votes(storage, |_, record| acceptor.replay(record))?;
        journal.note_end();
        let (damaged, recalls) = (BTreeSet::new(), Recalls::default());
        Ok((Self { acceptor, journal, damaged, is_short: false, recalls }, recovery))
    }

    /// Handles all `requests` together: writes their records, syncs once, and returns all replies
    /// in order. Each `companion` is returned with the reply to its request. A request for which
    /// the disk has no space is dropped, like a lost message.
    ///
    /// # Errors
    /// When the disk fails. The journal is lost with the error, because only a restart can find out
    /// what is on the disk.
    pub fn turn<C>(
        mut self,
        requests: impl IntoIterator<Item = (C, Request)>,
    ) -> Result<(Self, Vec<(C, EpochReply)>), JournalError> {
        let mut requests: Vec<(C, Request)> = requests.into_iter().collect();
        self.drop_beyond_space(&mut requests);
        self.journal.use_format(self.acceptor.format());
        // On a full disk, every journal is too long.
        self.acceptor.on_journal(if self.is_short {
            usize::MAX
        } else {
            self.journal.segments().len()
        });
        let pending = requests
            .into_iter()
            .map(|(companion, request)| {
                let reply = self.acceptor.step(&request);
                reply.with((companion, request.from, self.acceptor.epoch()))
            })
            .collect();
        // Do this even if nothing new was trimmed: promises alone can fill segments, and the
        // summary of a later segment replaces them.
        self.journal.release_votes(self.acceptor.trimmed_slot());
        let acceptor = &self.acceptor;
        let (mut journal, replies) = self.journal.commit(pending, || acceptor.summary())?;
        journal.note_end();
        let answers = replies
            .into_iter()
            .map(|((companion, from, epoch), mut reply)| {
                if epoch == acceptor.epoch() {
                    self.recalls.fill(from, &mut reply, (acceptor, &journal));
                }
                (companion, EpochReply { epoch, reply })
            })
            .collect();
        Ok((Self { journal, ..self }, answers))
    }

    /// Changes the size of pages and the accept window from the next turn on.
    pub fn set_limits(&mut self, page_bytes: usize, accept_window_slots: u64) {
        self.acceptor.set_limits(page_bytes, accept_window_slots);
    }

    /// Read access to the acceptor.
    #[must_use]
    pub fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// What the witness must know before the replies of a turn leave.
    #[must_use]
    pub fn voter(&self, journal_bytes_max: u64) -> Voter {
        self.acceptor.voter(self.journal_bytes(), journal_bytes_max)
    }

    /// Size of all journal segments, in bytes.
    #[must_use]
    pub fn journal_bytes(&self) -> u64 {
        self.journal.bytes_in_use()
    }

    /// Tells the acceptor that its host has set a damaged journal aside.
    pub const fn after_damage(&mut self) {
        self.acceptor.after_damage();
    }

    /// The checks of all segments.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        self.journal.ends().map(|end| Check(Expected::Segment(end))).collect()
    }

    /// The check of `file` has failed. Returns whether that is news, and the file is needed.
    pub fn on_damage(&mut self, file: FileId) -> bool {
        matches!(file, FileId::Log(generation) if self.journal.on_damage(generation))
            && self.damaged.insert(file)
    }

    /// The damaged files that are not repaired yet.
    #[must_use]
    pub const fn damaged(&self) -> &BTreeSet<FileId> {
        &self.damaged
    }

    /// Writes the whole state again from memory, if a file is damaged and the disk has the space.
    ///
    /// # Errors
    /// The same as for [`Durable::turn`].
    pub fn repair(mut self) -> Result<Self, JournalError> {
        if self.damaged.is_empty() {
            return Ok(self);
        }
        let (bytes, votes) = self.acceptor.voted();
        let bytes = wide(bytes + votes * RECORD_BYTES);
        if self.journal.has_next_segment() && self.journal.has_space_for_commands(bytes) {
            self.journal =
                self.journal.replace(&self.acceptor.records(), self.acceptor.summary())?;
            self.damaged.clear();
        }
        Ok(self)
    }

    /// What the acceptor can take, now that its disk has `free_bytes`.
    pub fn space(&mut self, free_bytes: u64, journal_bytes_max: u64) -> Space {
        self.is_short = free_bytes < RESERVED_SEGMENTS * self.journal.segment_bytes();
        if self.journal_bytes() >= journal_bytes_max + journal_bytes_max / OVERFLOW_PART {
            Space::JournalFull
        } else if self.is_short {
            self.journal.space_in_reserve()
        } else {
            Space::Enough
        }
    }

    /// Drops the proposals if the disk is too full for them, and at last all requests that write.
    fn drop_beyond_space<C>(&mut self, requests: &mut Vec<(C, Request)>) {
        let bytes =
            |requests: &[(C, Request)]| wide(requests.iter().map(|(_, it)| record_bytes(it)).sum());
        if self.journal.has_space_for_commands(bytes(requests)) {
            return;
        }
        requests.retain(|(_, request)| !matches!(request.message, ToAcceptor::Accept { .. }));
        if !self.journal.has_space(bytes(requests)) {
            requests.retain(|(_, request)| record_bytes(request) == 0);
        }
    }
}

/// The most bytes that `request` adds to the journal.
fn record_bytes(request: &Request) -> usize {
    match &request.message {
        ToAcceptor::Accept { batch, .. } => RECORD_BYTES + batch.len(),
        ToAcceptor::Form { .. } | ToAcceptor::Begun { .. } => EPOCH_BYTES,
        ToAcceptor::Prepare { .. } | ToAcceptor::Durable { .. } => RECORD_BYTES,
        ToAcceptor::Identify { .. }
        | ToAcceptor::HighestVote { .. }
        | ToAcceptor::Fetch { .. }
        | ToAcceptor::Remembered { .. } => 0,
    }
}

fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
