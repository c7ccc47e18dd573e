//! Decides under which storage identity an acceptor runs after it could not read its journal.
//!
//! An acceptor without its journal must not vote as before, and only a quorum can admit a new
//! identity. But the read error may be temporary, and giving up the old identity on several
//! machines at once would cost the cluster its quorum for good. So the acceptor leaves its journal
//! in place, and asks to be readmitted under a *standby* identity, which has never voted. It then
//! votes under whichever identity its newest epoch names:
//!
//! - If the whole journal becomes readable, the acceptor resumes its own identity. It keeps the
//!   standby, because a seal that names the standby may be in progress.
//! - If an epoch names the standby, the acceptor *adopts* that identity permanently, and
//!   quarantines the old journal.

use std::time::Duration;

use super::acceptor::{Acceptor, Request};
use super::message::ToAcceptor;
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Backoff, Instant, StorageId};

/// The first wait before unreadable files are read again.
const FIRST_REREAD_DELAY: Duration = Duration::from_millis(500);

/// An acceptor's second storage identity, which it uses to ask for readmission while it cannot read
/// its journal. This value is stored on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standby {
    /// The storage id of the standby.
    pub storage: StorageId,
    /// The number of the newest epoch that is known to name the acceptor's original identity, or 0.
    pub own_epoch: u64,
}

/// The decision between an acceptor's original identity and its standby. It must be on disk before
/// the acceptor handles the requests that led to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    /// Quarantine the journal, and continue as the standby with an empty journal.
    Adopt,
    /// Keep the original identity, and store this epoch number as [`Standby::own_epoch`]. If the
    /// journal becomes unreadable again, a late announcement of an earlier epoch must not cause a
    /// switch to the standby.
    Stay(u64),
}

impl Standby {
    /// Returns what the host must do before it passes `requests` to `acceptor`, whose original
    /// identity is `own`. Returns `None` unless a request announces a new epoch that names one of
    /// the two identities.
    pub fn switch<'r>(
        self,
        (me, own): (AcceptorId, StorageId),
        acceptor: &Acceptor,
        requests: impl Iterator<Item = &'r Request>,
    ) -> Option<Switch> {
        let stored = if planted(Bug::AdoptForOldEpoch) { 0 } else { self.own_epoch };
        let known = acceptor.epoch().map_or(0, |epoch| epoch.number).max(stored);
        let begun = requests.filter_map(|request| {
            if let ToAcceptor::Begun { epoch } = &request.message { Some(epoch) } else { None }
        });
        let relevant = begun.filter(|epoch| epoch.names(me, own) || epoch.names(me, self.storage));
        let newest =
            relevant.max_by_key(|epoch| epoch.number()).filter(|epoch| epoch.number() > known)?;
        let has_resumed = acceptor.epoch().is_some();
        if newest.names(me, own) || has_resumed && planted(Bug::ForgetStandby) {
            Some(Switch::Stay(newest.number()))
        } else {
            Some(Switch::Adopt)
        }
    }

    /// Returns whether `request` may be passed to the acceptor while the standby is not adopted. An
    /// epoch that names the standby is withheld, because the standby may join only after adoption.
    #[must_use]
    pub fn admits(self, me: AcceptorId, request: &Request) -> bool {
        !matches!(&request.message, ToAcceptor::Begun { epoch } if epoch.names(me, self.storage))
    }
}

/// The schedule for retrying unreadable files, with exponential backoff.
#[derive(Debug, Clone, Copy)]
pub struct Rereads {
    retry_at: Instant,
    backoff: Backoff<5>,
}

impl Rereads {
    /// Starts the schedule after the first read has failed at `now`.
    #[must_use]
    pub fn after(now: Instant) -> Self {
        Self { retry_at: now + FIRST_REREAD_DELAY, backoff: Backoff::default() }
    }

    /// Returns when the next retry is due.
    #[must_use]
    pub const fn deadline(self) -> Instant {
        self.retry_at
    }

    /// Returns whether a retry is due. If so, also schedules the retry after it.
    pub fn begins(&mut self, now: Instant) -> bool {
        let is_due = now >= self.retry_at;
        if is_due {
            self.backoff.grow();
            self.retry_at = now + self.backoff.wait(FIRST_REREAD_DELAY);
        }
        is_due && !planted(Bug::NeverReread)
    }
}
