//! The rule for a proposer that refuses requests to the keys because of the format version.

use std::collections::BTreeMap;

use paxosd_core::paxos::message::{Message, RejectReason, ToAcceptor, ToGateway};
use paxosd_core::types::{Ballot, FormatVersion, NodeId};

use crate::oracle::Oracle;

/// The newest ballot of each proposer, and the format version in force when its phase 1 began. The
/// proposer must find that version. A later one can begin without it.
#[derive(Debug, Default)]
pub(crate) struct Formats(BTreeMap<NodeId, (Ballot, FormatVersion)>);

impl Formats {
    /// The node `from` sends `message` while the version `in_force` is.
    pub(crate) fn on_send(
        &mut self,
        from: NodeId,
        message: &Message,
        in_force: FormatVersion,
        oracle: &mut Oracle,
    ) {
        let known = self.0.get(&from).copied();
        if let Message::Acceptor(ToAcceptor::Prepare { ballot, .. }) = message
            && known.is_none_or(|(last, _)| last != *ballot)
        {
            self.0.insert(from, (*ballot, in_force));
        }
        if let Message::Gateway(ToGateway::Refused { reason, .. }) = message
            && *reason == RejectReason::OldPrograms
            && let Some((ballot, version)) = known.filter(|it| it.1 >= FormatVersion::KEYS)
        {
            let detail = format!("{from} refuses keys, and {ballot} began at version {version}");
            oracle.accuse("keys are refused only before their format version", detail);
        }
    }
}
