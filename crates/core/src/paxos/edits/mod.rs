//! Decides how the members follow an edit of the configuration file.
//!
//! A changed file reaches the proposers at different times, and a file may lag behind changes that
//! were made by command. So an edit is the difference between two files, never the difference
//! between a file and the current members. The proposers publish by gossip what their files list.
//! The leader begins the change when all proposers in its file list the same members.
//!
//! [`Edits`] holds the changes that a proposer has seen in its file while running, until the
//! cluster has applied them. From format version 8 on, the log also records the file that was last
//! applied. With that record, [`KnownFile`] detects an edit even if no running proposer has seen it
//! happen.

mod recorded;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

pub use self::recorded::{FilePlan, KnownFile, RECORD_KEY};
use super::proposer::{ChangeMembers, Members};
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::Hash64;
use crate::types::{AcceptorId, Epoch, LearnerId, NodeId};

/// The key under which a proposer publishes [`Edits::report`] by gossip.
pub const REPORT_KEY: &str = "file_members";

/// A proposer announces by gossip which nodes an edit of its configuration file adds or removes. It
/// names at most this many, so that the report fits into one gossip value. Any further nodes are
/// applied in a second membership change.
const REPORTED_NODES_MAX: usize = 20;

/// Tracks the edits of one proposer's configuration file that the cluster has not applied yet.
///
/// The host calls [`Edits::follow`] when the file changes and [`Edits::settle`] for each new epoch,
/// and publishes [`Edits::report`] by gossip. [`Edits::pending`] then returns the change that the
/// leader should make.
#[derive(Debug, Clone)]
pub struct Edits {
    /// The members that the configuration file listed before all the edits that the cluster has not
    /// applied yet. Equal to `listed_now` if no edit is pending.
    listed_before_edit: Members,
    /// The members that the configuration file lists now.
    listed_now: Members,
    /// The newest epoch that this proposer has been in.
    epoch_number: u64,
    /// The acceptors of all epochs that this proposer has been in.
    acceptors_ever_seen: BTreeSet<AcceptorId>,
}

/// The nodes that an edit of the configuration file adds to the cluster's members, and the nodes
/// that it removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct MembersDifference {
    added: BTreeSet<NodeId>,
    removed: BTreeSet<NodeId>,
}

/// What a proposer publishes about its configuration file by gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
struct GossipReport {
    /// A digest of the members that the configuration file lists.
    listed_members_digest: u64,
    /// The number of the epoch in which `difference` is still pending.
    epoch_number: u64,
    /// The nodes that the edit of the configuration file adds and removes.
    difference: MembersDifference,
}

/// A change of the members that an edit of the configuration file asks for, and that the cluster
/// has not applied yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edit {
    /// The members after the edit.
    pub next: Members,
    /// The nodes that delay the edit: proposers that run with another configuration file, new
    /// members that are not up, and a leader that the file does not list.
    pub waits_for: BTreeSet<NodeId>,
}

/// What a proposer knows of the other nodes, from its configuration file and from gossip.
#[derive(Debug, Clone, Default)]
pub struct OtherNodes<'a> {
    /// The other proposers that this proposer's configuration file lists.
    pub proposers: BTreeSet<NodeId>,
    /// Each node's report on its configuration file, as published by gossip under [`REPORT_KEY`].
    pub reports: BTreeMap<NodeId, &'a str>,
    /// The nodes that seem to be up.
    pub up: BTreeSet<NodeId>,
    /// The leader, if this proposer's configuration file does not list it. Such a leader runs with
    /// another file, and does not see the edit.
    pub unlisted_leader: Option<NodeId>,
}

impl Edits {
    /// Creates the state of a proposer that has just started. `now` holds the members that its
    /// configuration file lists.
    #[must_use]
    pub fn new(now: Members) -> Self {
        Self {
            listed_before_edit: now.clone(),
            listed_now: now,
            epoch_number: 0,
            acceptors_ever_seen: BTreeSet::new(),
        }
    }

    /// Records that the configuration file now lists the members `listed`. `epoch` is the
    /// proposer's epoch, if it knows one.
    pub fn follow(&mut self, listed: Members, epoch: Option<&Epoch>) {
        self.listed_now = listed;
        if let Some(epoch) = epoch {
            self.settle(epoch);
        }
    }

    /// Records that the cluster is in `epoch`.
    ///
    /// If that epoch already reflects the edit, the edit is forgotten, so that a later command can
    /// undo it. The edit is also forgotten if the proposer has missed an epoch, because the missed
    /// epoch may have applied it.
    pub fn settle(&mut self, epoch: &Epoch) {
        let has_missed = self.epoch_number > 0 && epoch.number() > self.epoch_number + 1;
        self.epoch_number = epoch.number();
        self.acceptors_ever_seen.extend(epoch.acceptors.keys());
        let present = Members::of(epoch);
        if has_missed || self.apply_difference(&self.pending_difference(), &present) == present {
            self.listed_before_edit = self.listed_now.clone();
        }
        if planted(Bug::FollowUneditedFile) {
            self.listed_before_edit = present;
        }
    }

    /// Whether this proposer has seen `acceptor` as a member.
    #[must_use]
    pub fn has_voted(&self, acceptor: NodeId) -> bool {
        self.acceptors_ever_seen.contains(&AcceptorId(acceptor))
    }

    /// Returns what this proposer publishes about its configuration file by gossip, while the
    /// cluster is in `epoch`.
    #[must_use]
    pub fn report(&self, epoch: &Epoch) -> String {
        self.own_report(epoch.number()).to_string()
    }

    /// Returns the change of the members that the configuration file asks for, or `None` if `epoch`
    /// already reflects it.
    #[must_use]
    pub fn pending(&self, epoch: &Epoch, others: &OtherNodes<'_>) -> Option<Edit> {
        let mine = self.own_report(epoch.number());
        let report_of = |node: &NodeId| Some((*node, others.reports.get(node)?.parse().ok()?));
        let mut same_file: BTreeMap<NodeId, GossipReport> =
            others.proposers.iter().filter_map(report_of).collect();
        same_file.retain(|_, theirs| theirs.listed_members_digest == mine.listed_members_digest);
        let present = Members::of(epoch);
        let mut next = self.apply_difference(&mine.difference, &present);
        // A leader that started after the configuration file was edited has not seen the edit
        // itself. It learns of the edit from the reports that the other proposers gossip.
        for theirs in same_file.values().filter(|theirs| theirs.epoch_number == mine.epoch_number) {
            next = self.apply_difference(&theirs.difference, &next);
        }
        if next == present {
            return None;
        }
        let differs =
            |node: &&NodeId| !same_file.contains_key(node) && !planted(Bug::FollowOneFile);
        let added: BTreeSet<NodeId> =
            member_node_ids(&next).difference(&member_node_ids(&present)).copied().collect();
        let waits_for = others.proposers.iter().filter(differs).chain(added.difference(&others.up));
        Some(Edit { waits_for: waits_for.copied().chain(others.unlisted_leader).collect(), next })
    }

    /// Returns the nodes that the pending edit of this proposer's configuration file adds and
    /// removes.
    fn pending_difference(&self) -> MembersDifference {
        let before = member_node_ids(&self.listed_before_edit);
        let now = member_node_ids(&self.listed_now);
        MembersDifference {
            added: now.difference(&before).copied().collect(),
            removed: before.difference(&now).copied().collect(),
        }
    }

    /// Returns the `present` members with `difference` applied. A node is added only if this
    /// proposer's configuration file lists it, and removed only if the file does not.
    fn apply_difference(&self, difference: &MembersDifference, present: &Members) -> Members {
        let mut next = present.clone();
        for &node in &difference.added {
            if self.listed_now.acceptors.contains(&AcceptorId(node)) {
                next.acceptors.insert(AcceptorId(node));
            } else if self.listed_now.learners.contains(&LearnerId(node)) {
                next.learners.insert(LearnerId(node));
            }
        }
        let listed = member_node_ids(&self.listed_now);
        for &node in difference.removed.difference(&listed) {
            next.acceptors.remove(&AcceptorId(node));
            next.learners.remove(&LearnerId(node));
        }
        next
    }

    /// Returns what this proposer publishes by gossip about its configuration file.
    fn own_report(&self, epoch_number: u64) -> GossipReport {
        let mut digest = Hash64::default();
        for acceptor in &self.listed_now.acceptors {
            digest.update(&[b'a', acceptor.node().get()]);
        }
        for learner in &self.listed_now.learners {
            digest.update(&[b'l', learner.node().get()]);
        }
        GossipReport {
            listed_members_digest: digest.digest(),
            epoch_number,
            difference: self.pending_difference(),
        }
    }
}

impl Edit {
    /// Returns the change for the leader to begin in `epoch`, or `None` while the edit waits for a
    /// node.
    #[must_use]
    pub fn change(&self, epoch: &Epoch) -> Option<ChangeMembers> {
        self.waits_for.is_empty().then(|| ChangeMembers {
            epoch: epoch.number(),
            members: self.next.clone(),
            renewed: BTreeSet::new(),
        })
    }

    /// Returns the nodes that the edit adds to the members of `epoch`, and the nodes that it
    /// removes.
    #[must_use]
    pub fn against(&self, epoch: &Epoch) -> (Vec<NodeId>, Vec<NodeId>) {
        let present = member_node_ids(&Members::of(epoch));
        let next = member_node_ids(&self.next);
        let added = next.difference(&present).copied().collect();
        (added, present.difference(&next).copied().collect())
    }
}

/// Returns the ids of all acceptors and learners in `members`.
fn member_node_ids(members: &Members) -> BTreeSet<NodeId> {
    let acceptors = members.acceptors.iter().map(|it| it.node());
    acceptors.chain(members.learners.iter().map(|it| it.node())).collect()
}

impl fmt::Display for GossipReport {
    /// Writes the digest, the epoch number, and the ids of the added and removed nodes. For
    /// example: `83b1c20f5a6d7e94 1 +11 -4`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { listed_members_digest: listed, epoch_number, difference } = self;
        write!(f, "{listed:016x} {epoch_number}")?;
        let added = difference.added.iter().map(|node| ('+', node));
        let removed = difference.removed.iter().map(|node| ('-', node));
        added
            .chain(removed)
            .take(REPORTED_NODES_MAX)
            .try_for_each(|(sign, node)| write!(f, " {sign}{node}"))
    }
}

impl FromStr for GossipReport {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.split(' ');
        let listed = words.next().and_then(|word| u64::from_str_radix(word, 16).ok()).ok_or(())?;
        let epoch_number = words.next().and_then(|word| word.parse().ok()).ok_or(())?;
        let mut difference = MembersDifference::default();
        for word in words {
            let (is_added, node) = match word.strip_prefix('+') {
                Some(node) => (true, node),
                None => (false, word.strip_prefix('-').ok_or(())?),
            };
            let node = NodeId::new(node.parse().map_err(|_| ())?).map_err(|_| ())?;
            let side = if is_added { &mut difference.added } else { &mut difference.removed };
            side.insert(node);
        }
        Ok(Self { listed_members_digest: listed, epoch_number, difference })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Ballot, Incarnation, LogLimits, ProposerId, Slot, StorageId, Succession};

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn members(acceptors: &[u64], learners: &[u64]) -> Members {
        Members {
            acceptors: acceptors.iter().map(|&id| AcceptorId(node(id))).collect(),
            learners: learners.iter().map(|&id| LearnerId(node(id))).collect(),
        }
    }

    fn epoch(acceptors: &[u64], learners: &[u64]) -> Epoch {
        let Members { acceptors, learners } = members(acceptors, learners);
        let storage = StorageId(uuid::Uuid::nil());
        Epoch {
            cluster: "paxos".to_owned(),
            acceptors: acceptors.into_iter().map(|id| (id, storage)).collect(),
            learners,
            limits: LogLimits { idempotency_window: 1, session_window: 1, sessions_max: 1 },
            succession: None,
            machines: None,
        }
    }

    /// A file that listed the acceptors `before`, and now lists `now`.
    fn edited(before: &[u64], now: &[u64]) -> Edits {
        Edits {
            listed_before_edit: members(before, &[7]),
            listed_now: members(now, &[7]),
            epoch_number: 1,
            acceptors_ever_seen: BTreeSet::new(),
        }
    }

    /// Returns the pending edit, for a file that also lists the proposers 2 and 3. `nodes` are the
    /// nodes that are up, each with its gossip report.
    fn pending(
        edits: &Edits,
        epoch: &Epoch,
        nodes: &[(u64, Option<GossipReport>)],
    ) -> Option<Edit> {
        let text = |(id, report): &(u64, Option<GossipReport>)| {
            Some((node(*id), report.as_ref()?.to_string()))
        };
        let texts: Vec<_> = nodes.iter().filter_map(text).collect();
        let reports = texts.iter().map(|(id, text)| (*id, text.as_str())).collect();
        let up = nodes.iter().map(|(id, _)| node(*id)).collect();
        edits.pending(epoch, &OtherNodes { reports, up, ..others() })
    }

    fn others() -> OtherNodes<'static> {
        OtherNodes { proposers: [node(2), node(3)].into(), ..OtherNodes::default() }
    }

    #[test]
    fn an_edit_waits_for_every_proposer_and_for_new_acceptors() {
        let (old, new) = (edited(&[4, 5, 6], &[4, 5, 6]), edited(&[4, 5, 6], &[5, 6, 10]));
        let epoch = epoch(&[4, 5, 6], &[7]);
        let pending = |nodes: &[(u64, Option<GossipReport>)]| {
            let edit = pending(&new, &epoch, nodes).unwrap();
            assert_eq!(edit.change(&epoch).is_some(), edit.waits_for.is_empty());
            assert_eq!(edit.next, members(&[5, 6, 10], &[7]));
            assert_eq!(edit.against(&epoch), (vec![node(10)], vec![node(4)]));
            edit.waits_for.iter().map(|it| it.get()).collect::<Vec<_>>()
        };
        let (behind, same) = (Some(old.own_report(1)), Some(new.own_report(1)));
        assert_eq!(pending(&[(2, same.clone()), (3, behind)]), [3, 10]);
        assert_eq!(pending(&[(2, same.clone()), (3, None), (10, None)]), [3]);
        assert_eq!(pending(&[(2, same.clone()), (3, same), (10, None)]), [0; 0]);
    }

    #[test]
    fn an_edit_waits_for_a_leader_that_the_file_does_not_list() {
        let others = OtherNodes { unlisted_leader: Some(node(3)), ..OtherNodes::default() };
        let edit = edited(&[4, 5], &[4]).pending(&epoch(&[4, 5], &[7]), &others).unwrap();
        assert_eq!(edit.waits_for, [node(3)].into());
    }

    #[test]
    fn a_file_that_differs_from_the_cluster_changes_nothing_by_itself() {
        let edits = edited(&[4, 5, 6], &[4, 5, 6]);
        let all = [(2, Some(edits.own_report(2))), (3, Some(edits.own_report(2)))];
        assert_eq!(pending(&edits, &epoch(&[5, 6, 10], &[7, 8]), &all), None);
    }

    #[test]
    fn a_leader_that_started_after_the_edit_hears_of_it() {
        let (started, saw_edit) = (edited(&[4, 5], &[4, 5]), edited(&[4, 5, 6], &[4, 5]));
        let present = epoch(&[4, 5, 6], &[7]);
        let heard = |epoch: u64| {
            let reports = [(2, Some(saw_edit.own_report(epoch))), (3, Some(started.own_report(1)))];
            pending(&started, &present, &reports)
        };
        assert_eq!(heard(1).unwrap().next, members(&[4, 5], &[7]));
        // A report from an earlier epoch is ignored: its proposer may yet find the edit applied.
        assert_eq!(heard(0), None);
    }

    #[test]
    fn an_edit_that_was_carried_out_or_taken_back_is_forgotten() {
        let mut edits = edited(&[4, 5, 6], &[4, 5, 6, 10]);
        edits.settle(&epoch(&[4, 5, 6], &[7]));
        assert_eq!(edits.pending_difference().added, [node(10)].into());
        edits.settle(&epoch(&[4, 5, 6, 10], &[7]));
        assert_eq!(edits.pending_difference(), MembersDifference::default());
        // A command removes acceptor 10 again, although the file lists it.
        assert_eq!(edits.pending(&epoch(&[4, 5, 6], &[7]), &OtherNodes::default()), None);
        let mut late = edited(&[4, 5, 6], &[4, 5, 6, 10]);
        let mut third = epoch(&[4, 5, 6], &[7]);
        let proposer = ProposerId(node(1));
        let ballot = Ballot { round: 1, proposer, incarnation: Incarnation(1) };
        third.succession = Some(Succession {
            number: 3,
            founded: third.digest(),
            seal: Slot::FIRST,
            ballot,
            file: None,
        });
        late.settle(&third);
        assert_eq!(
            late.pending_difference(),
            MembersDifference::default(),
            "the second epoch may have had it"
        );
        let back = Edits { listed_now: members(&[4, 5, 6], &[7]), ..edited(&[4, 5, 6], &[4, 5]) };
        assert_eq!(back.pending_difference(), MembersDifference::default());
    }

    #[test]
    fn a_report_reads_back_and_fits_into_gossip() {
        let all: Vec<u64> = (4..=99).collect();
        let long = edited(&all, &[1]).own_report(u64::MAX).to_string();
        assert!(long.len() <= 128, "{long}");
        assert_eq!(long.parse::<GossipReport>().unwrap().difference.removed.len(), 19);
        let report = edited(&[4, 5, 6], &[5, 6, 10]).own_report(2);
        assert!(report.to_string().ends_with(" 2 +10 -4"), "{report}");
        assert_eq!(report.to_string().parse(), Ok(report));
        for wrong in ["", "12", "12 x", "12 1 10", "12 1 +0", "12 1 +10 "] {
            assert_eq!(wrong.parse::<GossipReport>(), Err(()), "{wrong:?}");
        }
        let others = OtherNodes { reports: [(node(2), "wrong")].into(), ..others() };
        let edit = edited(&[4], &[5]).pending(&epoch(&[4], &[7]), &others).unwrap();
        assert_eq!(edit.waits_for, [node(2), node(3), node(5)].into());
    }
}
