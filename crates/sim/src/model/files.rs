//! Directed cases about configuration files that list other proposers, which random runs do not
//! have.

use std::collections::BTreeMap;

use paxosd_core::paxos::edits::{KnownFile, OtherNodes};
use paxosd_core::types::{FileRecord, Listing, NodeId, Role};

use super::ground;

/// The cluster has grown from one machine to three. The first one starts with its old file.
pub(super) fn an_old_file_of_one_proposer_changes_nothing() {
    let record = FileRecord::after(None, ground::epoch().digest(), file(3, 3));
    let old = KnownFile::new(ground::proposer(0).node(), file(1, 1), Some(record));
    assert!(!is_applied(old, &BTreeMap::new(), 1), "one proposer takes the members back");
}

/// An edit has replaced proposer 2, which still runs with the old file and is elected. Its gossip
/// has only what the others listed before the edit.
pub(super) fn late_gossip_does_not_bring_an_old_file_back() {
    let (founded, old) = (ground::epoch().digest(), file(3, 2));
    let first = FileRecord::after(None, founded, old);
    let late = KnownFile::new(ground::proposer(0).node(), old, Some(first)).report();
    let second = FileRecord::after(Some(first), founded, file(2, 3));
    let leader = KnownFile::new(ground::proposer(2).node(), old, Some(second));
    let reports = [0, 1].map(|place| (ground::proposer(place).node(), late.as_str())).into();
    assert!(!is_applied(leader, &reports, 2), "old reports take the members back");
}

/// Whether a leader applies its `file`, if that needs the first `proposers`.
fn is_applied(file: KnownFile, reports: &BTreeMap<NodeId, &str>, proposers: usize) -> bool {
    let proposers = (0..proposers).map(|place| ground::proposer(place).node()).collect();
    let others = OtherNodes { proposers, ..OtherNodes::default() };
    file.plan(&ground::epoch(), None, &others, reports).is_some_and(|plan| plan.is_ready())
}

/// A file with so many proposers and acceptors, and the learner.
fn file(proposers: usize, acceptors: usize) -> Listing {
    let proposers = (0..proposers).map(|place| (ground::proposer(place).node(), Role::Proposer));
    let acceptors = (0..acceptors).map(|place| (ground::acceptor(place).node(), Role::Acceptor));
    proposers.chain(acceptors).chain([(ground::learner().node(), Role::Learner)]).collect()
}
