//! Decides under which storage identity an acceptor runs after it could not read its journal.
//!
//! An acceptor without its journal must not vote as before, and only a quorum can admit a new
//! identity. But the read error may be temporary, and giving up the old identity on several
//! machines at once would cost the cluster its quorum for good. So the acceptor leaves its journal
//! in place, and asks to be readmitted under a *standby* identity, which has never voted. It then
//! votes under whichever identity its newest epoch names:
//!
//! - If the whole journal becomes readable, the acceptor resumes its own identity. It keeps the
//!   standby, because a membership change that admits the standby may be in progress.
//! - If an epoch names the standby, the acceptor *adopts* that identity permanently, and
//!   quarantines the old journal.
//!
//! An acceptor whose directory was replaced by another one also asks under a standby identity (see
//! `acceptor/exclusion.rs`), and the same rules apply.

use std::time::Duration;

use super::acceptor::{Acceptor, Request};
use super::message::ToAcceptor;
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Backoff, Instant, StorageId};

/// The first wait before unreadable files are read again.
const FIRST_REREAD_DELAY: Duration = Duration::from_millis(500);

/// An acceptor's replacement identity. While the acceptor cannot read its journal, or another
/// directory has replaced its own, it asks to be readmitted under this second storage id. This
/// value is stored on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standby {
    /// The storage id of the replacement identity.
    pub storage: StorageId,
    /// The number of the newest known epoch in which the acceptor is a member under its original
    /// storage id, or 0.
    pub own_epoch: u64,
}

/// Whether an acceptor continues under its original storage identity, or under its standby
/// (replacement) identity. The decision must be on disk before the acceptor handles the requests
/// that led to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    /// Quarantine the old journal, and continue under the replacement identity with an empty
    /// journal.
    Adopt,
    /// Keep the original storage identity, and store this epoch number as [`Standby::own_epoch`].
    /// Announcements of earlier epochs may still arrive, and may name the replacement identity. The
    /// stored number lets the acceptor ignore them, even if its journal becomes unreadable again.
    Stay(u64),
}

impl Standby {
    /// Decides whether `acceptor` continues under its original storage id `own`, or under this
    /// replacement id. Call this before passing `requests` to the acceptor. Returns `None` unless a
    /// request announces a new epoch that contains one of the two ids.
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

    /// Returns whether `request` may be passed to the acceptor before it has switched to this
    /// replacement identity. The announcement of an epoch that contains the replacement is
    /// withheld, because the acceptor may join that epoch only after the switch.
    #[must_use]
    pub fn admits(self, me: AcceptorId, request: &Request) -> bool {
        !matches!(&request.message, ToAcceptor::Begun { epoch } if epoch.names(me, self.storage))
    }
}

/// The schedule for retrying unreadable files, with exponential backoff.
#[derive(Debug, Clone, Copy)]
pub struct Rereads {
    /// When to try reading the files again.
    retry_at: Instant,
    /// Lengthens the wait after each attempt.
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
