//! Asks all nodes which format version they allow, before the leader raises that version.
//!
//! A raise closes the way back to an older binary for good. So the setting `cluster.format_max` of
//! every node counts, and not only that of the node that happens to lead. The setting can change
//! while a node runs, so the leader remembers no reply: it polls all nodes directly before each
//! raise.
//!
//! A node that is down, or whose binary is too old to report the setting, may forbid the raise, and
//! so holds the format back too. There are two exceptions. A cluster that is still in the first
//! format version is usually new, and could store no key until its last client node has started.
//! And an acceptor outside the epoch is no member yet, so it need not run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::proposer::shared::Cluster;
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, FormatVersion, Instant, NodeId};

/// The pause between the end of a poll and the next one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A poll that takes longer than this starts again, because its first replies may be outdated.
const POLL_DURATION_MAX: Duration = Duration::from_secs(5);

/// A request to the host: ask `node` which format version it allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FormatQuery {
    /// The node to ask.
    pub node: NodeId,
    /// Identifies the poll, so that a late reply does not count in a later poll.
    poll_began_at: Instant,
}

/// The result of a [`FormatQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FormatReply {
    /// The node allows the versions up to this one.
    Allows(FormatVersion),
    /// The node's binary does not report its setting. That is so up to version 0.4.0.
    OldBinary,
    /// The node has not responded.
    NoResponse,
}

/// The leader's polls of the other nodes.
#[derive(Debug, Default)]
pub(super) struct FormatPolls {
    /// The poll that is under way.
    current: Option<Poll>,
    /// The queries that the host has not taken yet.
    unsent: Vec<FormatQuery>,
    /// The earliest time for the next poll.
    next_poll_at: Instant,
    /// The highest version that the last poll did not rule out.
    last_limit: Option<FormatVersion>,
}

/// One round of queries to all nodes.
#[derive(Debug)]
struct Poll {
    began_at: Instant,
    /// The nodes that were asked, each with its reply once that has arrived.
    replies: BTreeMap<NodeId, Option<FormatReply>>,
}

impl FormatPolls {
    /// Begins or continues a poll of `nodes`. Once all have replied, ends the poll and returns the
    /// highest version that they allow, which can be below the version `in_force`.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        nodes: &BTreeSet<NodeId>,
        in_force: FormatVersion,
    ) -> Option<FormatVersion> {
        if now < self.next_poll_at {
            return None;
        }
        self.current.take_if(|poll| now.since(poll.began_at) > POLL_DURATION_MAX);
        let poll = self.current.get_or_insert(Poll { began_at: now, replies: BTreeMap::new() });
        for &node in nodes {
            poll.replies.entry(node).or_insert_with(|| {
                self.unsent.push(FormatQuery { node, poll_began_at: poll.began_at });
                None
            });
        }
        let mut limit = FormatVersion::NEWEST;
        let mut is_conclusive = true;
        for &node in nodes {
            match poll.replies.get(&node).copied().flatten()?.limit(node, cluster, in_force) {
                Some(allowed) => limit = limit.min(allowed),
                None => is_conclusive = false,
            }
        }
        self.current = None;
        self.next_poll_at = now + POLL_INTERVAL;
        self.last_limit = Some(limit);
        is_conclusive.then_some(limit)
    }

    /// Records the `reply` to `query`, unless its poll has ended.
    pub(super) fn on_reply(&mut self, query: FormatQuery, reply: FormatReply) {
        if let Some(poll) = &mut self.current
            && poll.began_at == query.poll_began_at
        {
            poll.replies.insert(query.node, Some(reply));
        }
    }

    /// Returns the queries that the host must send now.
    pub(super) fn take_queries(&mut self) -> Vec<FormatQuery> {
        std::mem::take(&mut self.unsent)
    }

    /// Returns whether the last poll has shown that some node holds `version` back.
    pub(super) fn has_ruled_out(&self, version: FormatVersion) -> bool {
        self.last_limit.is_some_and(|limit| limit < version)
    }
}

impl FormatReply {
    /// Returns the highest version that this reply of `node` permits. Returns `None` if the node
    /// has a link but has not responded, so that the next poll will probably tell.
    fn limit(
        self,
        node: NodeId,
        cluster: &Cluster,
        in_force: FormatVersion,
    ) -> Option<FormatVersion> {
        let acceptor = AcceptorId(node);
        let is_outside_epoch = cluster.peers().acceptors.contains(&acceptor)
            && !cluster.acceptors().contains(&acceptor);
        let is_new_cluster = in_force == FormatVersion::FIRST;
        match self {
            Self::Allows(_) if planted(Bug::IgnoreOthersFormatMax) => Some(FormatVersion::NEWEST),
            Self::Allows(version) => Some(version),
            Self::NoResponse if is_outside_epoch || planted(Bug::RaiseFormatPastSilence) => {
                Some(FormatVersion::NEWEST)
            }
            Self::NoResponse if cluster.is_connected(node) => None,
            Self::NoResponse | Self::OldBinary if is_new_cluster => Some(FormatVersion::NEWEST),
            Self::NoResponse | Self::OldBinary => Some(in_force),
        }
    }
}
