//! An acceptor together with its journal.
//!
//! Paxos is safe only if an acceptor never forgets a promise or a vote that it has reported. So no
//! reply may leave before its record is on disk. [`Durable`] enforces that, and there is no other
//! way to run an acceptor. The daemon and the simulator both use it.

use std::collections::BTreeSet;

use super::acceptor::{Acceptor, AcceptorConfig, EpochReply, Request};
use super::journal::{Journal, JournalError, Recovery, Storage};
use super::message::{Space, ToAcceptor};
use super::pre_vote::Voter;
use super::recall::TrimmedVoteFetches;
use super::scrub::{Check, ExpectedContents, FileId};
use super::standby::Standby;
use crate::types::{Instant, LearnerId};

/// The maximum size of a journal record in bytes, not counting the batch or epoch in it.
const RECORD_OVERHEAD_BYTES_MAX: usize = 64;

/// The maximum size of an encoded epoch, in bytes.
const EPOCH_BYTES_MAX: usize = 4 << 10;

/// An acceptor reports that it is short of space when its disk has less free space than this many
/// segments.
const FREE_SEGMENTS_MIN: u64 = 2;

/// A journal may exceed its size limit by `limit / JOURNAL_OVERFLOW_DIVISOR` bytes. Within that
/// margin, commands that add no data are still allowed.
const JOURNAL_OVERFLOW_DIVISOR: u64 = 4;

/// An acceptor that stores its promises and votes in a journal before it replies.
///
/// The caller (the daemon or the simulator) uses it in this order:
///
/// 1. [`Durable::open`] replays the journal. An acceptor that serves a cluster then calls
///    [`Durable::await_learners`].
/// 2. After [`Durable::tick`], [`Durable::turn`] handles all waiting requests with one sync, and
///    returns their replies.
/// 3. The caller passes [`Durable::voter`] to the pre-vote responder, and only then sends the
///    replies. It continues with step 2.
///
/// Between turns, the caller may run the [`Durable::checks`], report each failure with
/// [`Durable::on_damage`], and call [`Durable::repair`].
///
/// The methods that write take `self` by value, so an acceptor cannot be used after a disk error.
#[derive(Debug)]
pub struct Durable<S> {
    /// The acceptor's state in memory.
    acceptor: Acceptor,
    /// The on-disk log of the acceptor's promises and votes.
    journal: Journal<S>,
    /// The damaged segments that [`Durable::repair`] has yet to replace.
    damaged_segments: BTreeSet<FileId>,
    /// Whether the disk was short of space at the last call of [`Durable::space`].
    is_short_of_space: bool,
    /// Counts each learner's repeated requests for votes that were already trimmed from memory, to
    /// decide when to read those votes back from the journal.
    trimmed_vote_fetches: TrimmedVoteFetches,
}

impl<S: Storage> Durable<S> {
    /// Opens the journal in `storage` and restores the acceptor from it.
    ///
    /// # Errors
    /// When the journal is damaged or cannot be read. This acceptor must not vote then.
    pub fn open(config: AcceptorConfig, storage: S) -> Result<(Self, Recovery), JournalError> {
        let mut acceptor = Acceptor::new(config);
        let (mut journal, recovery) =
            Journal::open_for_acceptor(storage, |_, record| acceptor.replay(record))?;
        journal.note_end();
        let damaged = BTreeSet::new();
        let trimmed_vote_fetches = TrimmedVoteFetches::default();
        Ok((
            Self {
                acceptor,
                journal,
                damaged_segments: damaged,
                is_short_of_space: false,
                trimmed_vote_fetches,
            },
            recovery,
        ))
    }

    /// Makes the acceptor ignore elections and reads until all learners have reported what they
    /// have stored, because the directory may be an old copy. The wait ends at the latest
    /// [`LEARNER_WAIT_MAX`](super::acceptor::LEARNER_WAIT_MAX) after the first [`Durable::tick`].
    pub fn await_learners(&mut self) {
        self.acceptor.await_learners();
    }

    /// Passes the time to an acceptor that waits for the learners. Returns the learners that have
    /// not reported if the wait has just timed out, and otherwise none.
    pub fn tick(&mut self, now: Instant) -> BTreeSet<LearnerId> {
        self.acceptor.tick(now)
    }

    /// Handles all `requests` together: writes their records, syncs once, and returns all replies
    /// in order. Each request is paired with a value `C` of the caller's choice, such as a reply
    /// channel, which is returned with the reply. A request for which the disk has no space is
    /// dropped, like a lost message.
    ///
    /// # Errors
    /// When the disk fails. The journal is lost with the error, because only a restart can find out
    /// what is on the disk.
    pub fn turn<C>(
        mut self,
        requests: impl IntoIterator<Item = (C, Request)>,
    ) -> Result<(Self, Vec<(C, EpochReply)>), JournalError> {
        let mut requests: Vec<(C, Request)> = requests.into_iter().collect();
        self.drop_requests_without_space(&mut requests);
        self.journal.set_format_version(self.acceptor.format());
        // When the disk is short of space, pretend that the journal is long, so that the acceptor
        // trims at every opportunity.
        self.acceptor.set_segment_count(if self.is_short_of_space {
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
        // Release old segments even if nothing new was trimmed: promises alone can fill segments,
        // and the summary of a later segment supersedes them.
        self.journal.release_votes(self.acceptor.trimmed_slot());
        let acceptor = &self.acceptor;
        let (mut journal, replies) = self.journal.commit(pending, || acceptor.summary())?;
        journal.note_end();
        let epoch_replies = replies
            .into_iter()
            .map(|((companion, from, epoch), mut reply)| {
                // A later request in the same call may have begun a new epoch. That epoch's votes
                // must not be added to a reply that was made in the previous epoch.
                if epoch == acceptor.epoch() {
                    self.trimmed_vote_fetches
                        .add_trimmed_votes(from, &mut reply, acceptor, &journal);
                }
                (companion, EpochReply { epoch, reply })
            })
            .collect();
        Ok((Self { journal, ..self }, epoch_replies))
    }

    /// Changes the maximum size of one page of votes in a reply, and how many slots ahead the
    /// acceptor accepts. The next [`Durable::turn`] uses the new limits.
    pub fn set_limits(&mut self, page_bytes: usize, accept_window_slots: u64) {
        self.acceptor.set_limits(page_bytes, accept_window_slots);
    }

    /// Returns the acceptor, for reading its state.
    #[must_use]
    pub fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// Returns the part of the acceptor's state that is needed to reply to pre-votes and
    /// heartbeats. Pass it to the pre-vote responder before the replies of [`Durable::turn`] are
    /// sent. The journal is reported as full once it has `journal_bytes_max` bytes.
    #[must_use]
    pub fn voter(&self, journal_bytes_max: u64) -> Voter {
        self.acceptor.voter(self.journal_bytes(), journal_bytes_max)
    }

    /// Size of all journal segments, in bytes.
    #[must_use]
    pub fn journal_bytes(&self) -> u64 {
        self.journal.bytes_in_use()
    }

    /// Notifies the acceptor that a damaged journal has been quarantined. The acceptor then asks to
    /// be readmitted, and takes no part in forming a new cluster.
    pub const fn after_damage(&mut self) {
        self.acceptor.after_damage();
    }

    /// Notifies the acceptor of its `standby` identity, which must be on disk. While another
    /// directory has replaced its own, the acceptor asks to be readmitted under that identity.
    pub const fn set_standby(&mut self, standby: Standby) {
        self.acceptor.set_standby(standby.storage);
    }

    /// Returns one integrity check for each segment. The caller may run the checks on any thread.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        self.journal.segment_ends().map(|end| Check(ExpectedContents::Segment(end))).collect()
    }

    /// Records that the check of `file` has failed. Returns `true` if the journal still needs the
    /// file, and the damage was not known before.
    pub fn on_damage(&mut self, file: FileId) -> bool {
        matches!(file, FileId::Log(generation) if self.journal.on_damage(generation))
            && self.damaged_segments.insert(file)
    }

    /// Returns the damaged files that are not repaired yet.
    #[must_use]
    pub const fn damaged(&self) -> &BTreeSet<FileId> {
        &self.damaged_segments
    }

    /// Replaces the journal with the acceptor's state in memory, if a segment is damaged. Does
    /// nothing while the disk has too little space for that.
    ///
    /// # Errors
    /// When the disk fails. As in [`Durable::turn`], the journal is lost with the error.
    pub fn repair(mut self) -> Result<Self, JournalError> {
        if self.damaged_segments.is_empty() {
            return Ok(self);
        }
        let (bytes, votes) = self.acceptor.vote_bytes_and_count();
        let bytes = to_u64(bytes + votes * RECORD_OVERHEAD_BYTES_MAX);
        if self.journal.try_reserve_next_segment() && self.journal.has_space_for_commands(bytes) {
            self.journal =
                self.journal.replace(&self.acceptor.state_as_records(), self.acceptor.summary())?;
            self.damaged_segments.clear();
        }
        Ok(self)
    }

    /// Returns which commands the acceptor can still store, given the `free_bytes` on its disk and
    /// the size limit of its journal. While space is short, the acceptor also trims its votes as
    /// early as possible.
    pub fn space(&mut self, free_bytes: u64, journal_bytes_max: u64) -> Space {
        self.is_short_of_space = free_bytes < FREE_SEGMENTS_MIN * self.journal.segment_bytes();
        if self.journal_bytes() >= journal_bytes_max + journal_bytes_max / JOURNAL_OVERFLOW_DIVISOR
        {
            Space::JournalFull
        } else if self.is_short_of_space {
            self.journal.shortage_severity()
        } else {
            Space::Enough
        }
    }

    /// Drops the `Accept` requests if the disk has no space for them. If the remaining requests do
    /// not fit either, drops every request that would write a record.
    fn drop_requests_without_space<C>(&mut self, requests: &mut Vec<(C, Request)>) {
        let bytes = |requests: &[(C, Request)]| {
            to_u64(requests.iter().map(|(_, request)| journal_bytes_needed(request)).sum())
        };
        if self.journal.has_space_for_commands(bytes(requests)) {
            return;
        }
        requests.retain(|(_, request)| !matches!(request.message, ToAcceptor::Accept { .. }));
        if !self.journal.has_space(bytes(requests)) {
            requests.retain(|(_, request)| journal_bytes_needed(request) == 0);
        }
    }
}

/// Returns the maximum number of bytes that `request` adds to the journal.
fn journal_bytes_needed(request: &Request) -> usize {
    match &request.message {
        ToAcceptor::Accept { batch, .. } => RECORD_OVERHEAD_BYTES_MAX + batch.len(),
        ToAcceptor::Form { .. } | ToAcceptor::Begun { .. } => EPOCH_BYTES_MAX,
        ToAcceptor::Prepare { .. } | ToAcceptor::Durable { .. } => RECORD_OVERHEAD_BYTES_MAX,
        ToAcceptor::Identify { .. }
        | ToAcceptor::HighestVote { .. }
        | ToAcceptor::Fetch { .. }
        | ToAcceptor::Remembered { .. } => 0,
    }
}

fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
