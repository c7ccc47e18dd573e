//! Reminds acceptors of their earlier replies, so that an acceptor with an old copy of its data
//! stops voting.
//!
//! An acceptor has each promise and vote on disk before it reports it. If its directory is replaced
//! by an earlier copy, it may have forgotten some of them, and must not vote. It cannot notice that
//! by itself, so proposers and learners remind it whenever they connect to it again.

use std::collections::BTreeMap;

use super::message::{Outbound, ToAcceptor};
use crate::types::{AcceptorId, Ballot, Slot};

/// The highest ballot and slot that each acceptor has reported to this node in this epoch.
#[derive(Debug, Default)]
pub(super) struct HighWaterMarks(BTreeMap<AcceptorId, (Ballot, Slot)>);

impl HighWaterMarks {
    /// Records that `acceptor` has promised `ballot`, or has voted for it in `slot`.
    pub(super) fn record_reply(&mut self, acceptor: AcceptorId, ballot: Ballot, slot: Slot) {
        let highest = self.0.entry(acceptor).or_insert((ballot, slot));
        *highest = (highest.0.max(ballot), highest.1.max(slot));
    }

    /// Returns `message`, possibly followed by a reminder. The reminder repeats the highest ballot
    /// and slot that an acceptor has reported, so that it notices lost votes. It is added if
    /// `message` tells an acceptor to join an epoch, because the acceptor ignores all reminders
    /// until it has joined.
    pub(super) fn with_reminder(&self, message: Outbound) -> impl Iterator<Item = Outbound> {
        let reminder = if let Outbound::Acceptor(acceptor, ToAcceptor::Begun { .. }) = &message {
            self.reminder_for(*acceptor)
        } else {
            None
        };
        std::iter::once(message).chain(reminder)
    }

    /// Returns a message that reminds `acceptor` of the highest ballot and slot that it has
    /// reported, so that it notices lost votes. Returns `None` if this node has recorded no reply
    /// from it.
    pub(super) fn reminder_for(&self, acceptor: AcceptorId) -> Option<Outbound> {
        let &(ballot, slot) = self.0.get(&acceptor)?;
        Some(Outbound::Acceptor(acceptor, ToAcceptor::Remembered { ballot, slot }))
    }
}
