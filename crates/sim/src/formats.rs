//! The rules for format versions: when a version may begin, and when a proposer may refuse requests
//! to the keys because of the version.
//!
//! In some runs, one node keeps the way back open for a while: its `cluster.format_max` is one
//! below the newest version, until the operator removes that setting.

use std::collections::BTreeMap;
use std::time::Duration;

use paxosd_core::paxos::message::{Message, RejectReason, ToAcceptor, ToGateway};
use paxosd_core::paxos::proposer::{FormatQuery, FormatReply};
use paxosd_core::types::{Ballot, FormatVersion, Instant, NodeId, Role};

use crate::host::Arrival;
use crate::network::Route;
use crate::oracle::Oracle;
use crate::report::{place_in_role, role_of};
use crate::world::{Liveness, World};

/// In one of this many runs, a node holds the format version back.
const RUNS_PER_HELD_FORMAT: u64 = 11;

/// The version that such a node allows.
const HELD_FORMAT: FormatVersion = FormatVersion::new(FormatVersion::NEWEST.get() - 1);

/// What the rules for format versions remember.
#[derive(Debug, Default)]
pub(crate) struct Formats {
    /// The newest ballot of each proposer, and the format version in force when its phase 1 began.
    /// The proposer must find that version. A later one can begin without it.
    elections: BTreeMap<NodeId, (Ballot, FormatVersion)>,
    /// Whether a leader has found the holding node down while the cluster was new. It may then
    /// raise the version without that node.
    was_holder_down_at_first: bool,
}

impl Formats {
    /// The node `from` sends `message` while the version `in_force` is.
    pub(crate) fn on_send(
        &mut self,
        from: NodeId,
        message: &Message,
        in_force: FormatVersion,
        oracle: &mut Oracle,
    ) {
        let known = self.elections.get(&from).copied();
        if let Message::Acceptor(ToAcceptor::Prepare { ballot, .. }) = message
            && known.is_none_or(|(last, _)| last != *ballot)
        {
            self.elections.insert(from, (*ballot, in_force));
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

impl World {
    /// Returns whether a node holds the format version back in this run.
    pub(crate) const fn holds_format(&self) -> bool {
        self.plan.seed % RUNS_PER_HELD_FORMAT == 4
    }

    /// Returns the node that holds the format version back now. If the members can change, it is a
    /// client node, because a removed node no longer counts.
    fn format_holder(&self) -> Option<NodeId> {
        let variant = self.plan.seed / RUNS_PER_HELD_FORMAT;
        let is_removed = self.now.since(Instant::default()) > Duration::from_secs(2 + variant % 19);
        if !self.holds_format() || is_removed {
            return None;
        }
        let has_fixed_members = !self.options.changes_members && !self.options.edits_file;
        let role = match variant % 4 {
            0 if has_fixed_members => Role::Acceptor,
            1 if has_fixed_members => Role::Learner,
            _ => Role::Client,
        };
        self.nodes.keys().copied().find(|id| role_of(*id) == role)
    }

    /// The proposer `leader` asks a node which format version it allows.
    pub(crate) fn on_format_query(&mut self, leader: NodeId, query: FormatQuery) {
        let FormatQuery { node, .. } = query;
        let is_holder = self.format_holder() == Some(node);
        let is_up = self.nodes.get(&node).is_some_and(|asked| asked.liveness == Liveness::Up);
        let reply = if !is_up || self.network.is_blocked(Route { from: leader, to: node }) {
            self.formats.was_holder_down_at_first |=
                is_holder && role_of(node) == Role::Client && self.format == FormatVersion::FIRST;
            FormatReply::NoResponse
        } else if is_holder {
            FormatReply::Allows(HELD_FORMAT)
        } else if self.programs.get(&node) < Some(&FormatVersion::NEWEST) {
            FormatReply::OldBinary
        } else {
            FormatReply::Allows(FormatVersion::NEWEST)
        };
        self.give(leader, Arrival::FormatReply(query, reply));
    }

    /// The log of a learner is at this format version.
    pub(crate) fn on_format(&mut self, version: FormatVersion) {
        if version > self.format {
            self.format = version;
            // Clients may be upgraded later: nothing that they get changes. So may acceptors that
            // do not vote yet, and nodes that no file lists: the leader may not know them.
            let counts = |id| {
                let role = role_of(id);
                role != Role::Client && place_in_role(id) < self.options.listed(role)
            };
            let counted = self.programs.iter().filter(|&(&id, _)| counts(id));
            let is_behind = counted.filter(|&(_, &program)| program < version);
            let behind: Vec<NodeId> = is_behind.map(|(&id, _)| id).collect();
            self.oracle.on_format(version, &behind);
            self.check_format_is_allowed(version);
        }
    }

    fn check_format_is_allowed(&mut self, version: FormatVersion) {
        if let Some(holder) = self.format_holder()
            && version > HELD_FORMAT
            && !self.formats.was_holder_down_at_first
        {
            let detail =
                format!("version {version} begins, and {holder} allows only {HELD_FORMAT}");
            self.oracle.accuse("a format version begins when every node allows it", detail);
        }
    }
}
