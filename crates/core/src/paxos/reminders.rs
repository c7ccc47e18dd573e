//! Reminds acceptors of their earlier answers, so that one with an old copy of its data stops
//! voting.
//!
//! An acceptor has each answer on disk before it sends it. If its directory is put back to an
//! earlier copy, it may have forgotten votes and promises, and must not vote. It cannot notice that
//! by itself, so the others remind it whenever they meet it again.

use std::collections::BTreeMap;

use super::message::{Outbound, ToAcceptor};
use crate::types::{AcceptorId, Ballot, Slot};

/// The highest ballot and slot that each acceptor has answered with in this epoch.
#[derive(Debug, Default)]
pub(super) struct HighWaterMarks(BTreeMap<AcceptorId, (Ballot, Slot)>);

impl HighWaterMarks {
    /// The acceptor has promised `ballot`, or voted for it in `slot`.
    pub(super) fn note(&mut self, acceptor: AcceptorId, ballot: Ballot, slot: Slot) {
        let highest = self.0.entry(acceptor).or_insert((ballot, slot));
        *highest = (highest.0.max(ballot), highest.1.max(slot));
    }

    /// `told`, and behind it a reminder, if it lets an acceptor join the epoch.
    pub(super) fn with_reminder(&self, told: Outbound) -> impl Iterator<Item = Outbound> {
        let reminder = if let Outbound::Acceptor(acceptor, ToAcceptor::Begun { .. }) = &told {
            self.remind(*acceptor)
        } else {
            None
        };
        std::iter::once(told).chain(reminder)
    }

    /// Tells an acceptor what it has answered, if this node remembers anything.
    pub(super) fn remind(&self, acceptor: AcceptorId) -> Option<Outbound> {
        let &(ballot, slot) = self.0.get(&acceptor)?;
        Some(Outbound::Acceptor(acceptor, ToAcceptor::Remembered { ballot, slot }))
    }
}
