//! An acceptor together with its journal. There is no other way to run an acceptor, so no reply can
//! leave before its record is on disk. The daemon and the simulator both use it.

use super::acceptor::{Acceptor, AcceptorConfig, EpochReply, Request};
use super::journal::{Journal, JournalError, Recovery, Storage};
use super::witness::Voter;

/// An acceptor that stores everything in a journal before it answers.
#[derive(Debug)]
pub struct Durable<S> {
    acceptor: Acceptor,
    journal: Journal<S>,
}

impl<S: Storage> Durable<S> {
    /// Opens the journal in `storage` and restores the acceptor from it.
    ///
    /// # Errors
    /// When the journal is damaged or cannot be read. This acceptor must not vote then.
    pub fn open(config: AcceptorConfig, storage: S) -> Result<(Self, Recovery), JournalError> {
        let mut acceptor = Acceptor::new(config);
        let (journal, recovery) =
            Journal::open(storage, None, |_, record| acceptor.replay(record))?;
        Ok((Self { acceptor, journal }, recovery))
    }

    /// Handles all `requests` together: writes their records, syncs once, and returns all replies
    /// in order. Each `companion` is returned with the reply to its request.
    ///
    /// # Errors
    /// When the disk fails. The journal is lost with the error, because only a restart can find out
    /// what is on the disk.
    pub fn turn<C>(
        mut self,
        requests: impl IntoIterator<Item = (C, Request)>,
    ) -> Result<(Self, Vec<(C, EpochReply)>), JournalError> {
        self.acceptor.on_journal(self.journal.segments().len());
        let pending = requests
            .into_iter()
            .map(|(companion, request)| {
                let reply = self.acceptor.step(&request);
                reply.with((companion, self.acceptor.epoch()))
            })
            .collect();
        // Do this even if nothing new was trimmed: promises alone can fill segments, and the
        // summary of a later segment replaces them.
        self.journal.release_votes(self.acceptor.trimmed_slot());
        let acceptor = &self.acceptor;
        let (journal, replies) = self.journal.commit(pending, || acceptor.summary())?;
        let answers = replies
            .into_iter()
            .map(|((companion, epoch), reply)| (companion, EpochReply { epoch, reply }))
            .collect();
        Ok((Self { acceptor: self.acceptor, journal }, answers))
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
}
