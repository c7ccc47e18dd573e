//! Decides under which storage identity an acceptor runs after it could not read its journal.
//!
//! The read error may pass, so the acceptor gives nothing up. It leaves its journal in place, and
//! asks to be readmitted under a *standby* identity, which has never voted. Then it votes as the
//! one that its newest epoch names:
//!
//! - Once it has read its whole journal, it resumes its own identity. It keeps the standby, because
//!   a seal that names it may be on its way.
//! - Once an epoch names the standby, it *adopts* that for good, and sets the journal aside.

use std::time::Duration;

use super::acceptor::{Acceptor, Request};
use super::message::ToAcceptor;
use crate::types::{AcceptorId, Backoff, Bug, Instant, StorageId, planted};

/// The first wait before unreadable files are read again.
const REREAD_FIRST: Duration = Duration::from_millis(500);

/// The standby identity, as the host stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standby {
    /// Its storage id.
    pub storage: StorageId,
    /// The newest epoch that is known to name the own identity, or 0.
    pub own_epoch: u64,
}

/// What the host must make durable before the acceptor sees some requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    /// Set the journal aside, and continue as the standby with an empty one.
    Adopt,
    /// Store this as [`Standby::own_epoch`]. The journal may be unreadable again when the news of
    /// an earlier epoch arrives, and must not be given up for that.
    Stay(u64),
}

impl Standby {
    /// What `requests` ask of the host of `acceptor`, whose own identity is `own`.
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
        let naming = begun.filter(|epoch| epoch.names(me, own) || epoch.names(me, self.storage));
        let newest = naming.max_by_key(|epoch| epoch.number()).filter(|it| it.number() > known)?;
        let has_resumed = acceptor.epoch().is_some();
        if newest.names(me, own) || has_resumed && planted(Bug::ForgetStandby) {
            Some(Switch::Stay(newest.number()))
        } else {
            Some(Switch::Adopt)
        }
    }

    /// Whether `request` may reach the acceptor after the switch. The standby joins an epoch only
    /// once it is adopted.
    #[must_use]
    pub fn admits(self, me: AcceptorId, request: &Request) -> bool {
        !matches!(&request.message, ToAcceptor::Begun { epoch } if epoch.names(me, self.storage))
    }
}

/// When to read files again that were unreadable. The waits grow.
#[derive(Debug, Clone, Copy)]
pub struct Rereads {
    at: Instant,
    backoff: Backoff<5>,
}

impl Rereads {
    /// The first read has failed `now`.
    #[must_use]
    pub fn after(now: Instant) -> Self {
        Self { at: now + REREAD_FIRST, backoff: Backoff::default() }
    }

    /// When the next one is due.
    #[must_use]
    pub const fn deadline(self) -> Instant {
        self.at
    }

    /// Whether one is due. If so, the next wait begins.
    pub fn begins(&mut self, now: Instant) -> bool {
        let is_due = now >= self.at;
        if is_due {
            self.backoff.grow();
            self.at = now + self.backoff.wait(REREAD_FIRST);
        }
        is_due && !planted(Bug::NeverReread)
    }
}
