//! Determines the members: the acceptors that vote, and the learners that count as copies of the
//! data. The epoch defines the members. The configuration may list more nodes or fewer.

use std::collections::BTreeSet;

use paxosd_core::types::{NodeId, Role};
use paxosd_http::Address;

use super::Target;
use super::ask::{NodeState, QueriedNode, QueryFailure};
use super::cluster::Votes;

/// Sets the `votes` flag of each acceptor and learner, which says whether it is a member of the
/// newest epoch that any node reports. Members that are not in `nodes` are added as nodes that are
/// down. If no node reports the members, all configured nodes remain members.
pub(super) fn mark_members(nodes: &mut Vec<QueriedNode>) {
    let Some(newest) = state_with_newest_epoch(nodes) else { return };
    let acceptors = newest.voters.clone();
    let learners = member_learner_ids(newest, nodes);
    mark_members_of_role(nodes, Role::Acceptor, &acceptors);
    if let Some(learners) = learners {
        mark_members_of_role(nodes, Role::Learner, &learners);
    }
    nodes.sort_by_key(|node| node.target.id);
}

/// Drops the nodes that have left: they do not respond, and neither the configuration nor the epoch
/// lists them. Gossip takes a while to declare such a node dead.
pub(super) fn drop_departed(nodes: &mut Vec<QueriedNode>, unlisted: &BTreeSet<NodeId>) {
    let Some(newest) = state_with_newest_epoch(nodes) else { return };
    let Some(mut needed) = member_learner_ids(newest, nodes) else { return };
    needed.extend(&newest.voters);
    // A proposer that the file no longer lists may still lead.
    needed.extend(nodes.iter().filter_map(|node| node.state()?.current_leader));
    nodes.retain(|node| {
        let id = node.target.id;
        !node.is_unreachable() || !unlisted.contains(&id) || needed.contains(&id.get().into())
    });
}

fn state_with_newest_epoch(nodes: &[QueriedNode]) -> Option<&NodeState> {
    let knowing =
        nodes.iter().filter_map(QueriedNode::state).filter(|state| !state.voters.is_empty());
    knowing.max_by_key(|state| (state.epoch_number, state.counted_learners.is_some()))
}

/// Returns the ids of the learners that are members of the epoch. Proposers of older versions
/// report only their names.
fn member_learner_ids(state: &NodeState, nodes: &[QueriedNode]) -> Option<Vec<u64>> {
    let id = |name: &String| {
        let named = nodes.iter().find(|node| node.target.name == *name);
        named.map(|node| node.target.id.get().into()).or_else(|| id_in(name))
    };
    state
        .counted_learners
        .clone()
        .or_else(|| state.learner_names.as_ref()?.iter().map(id).collect())
}

/// Marks the nodes of `role` as members if their id is in `members`, and adds entries for members
/// that are missing from `nodes`.
fn mark_members_of_role(nodes: &mut Vec<QueriedNode>, role: Role, members: &[u64]) {
    for node in nodes.iter_mut().filter(|node| node.target.role == role) {
        node.target.votes = members.contains(&node.target.id.get().into());
    }
    for id in members.iter().filter_map(|id| NodeId::new(*id).ok()) {
        if !nodes.iter().any(|node| (node.target.id, node.target.role) == (id, role)) {
            nodes.push(placeholder_for_unlisted_member(id, role, nodes));
        }
    }
}

/// Creates an entry for a member that neither the configuration nor gossip knows. Uses its real
/// name if one of the `nodes` has reported it.
fn placeholder_for_unlisted_member(id: NodeId, role: Role, nodes: &[QueriedNode]) -> QueriedNode {
    let is_free = |name: &String| nodes.iter().all(|node| node.target.name != *name);
    let mut reported = nodes
        .iter()
        .filter_map(QueriedNode::state)
        .flat_map(|state| state.unlisted.iter().chain(&state.member_names));
    let known = reported.find(|(name, reported_id)| {
        **reported_id == u64::from(id.get()) && id_in(name).is_none() && is_free(name)
    });
    let nowhere = Address::new("", 0);
    let target = Target {
        id,
        name: known.map_or_else(|| format!("{role} {id}"), |(name, _)| name.clone()),
        role,
        scheme: "http",
        api: nowhere.clone(),
        monitor: None,
        ask_at: nowhere,
        prefix: String::new(),
        votes: true,
        is_paused: false,
    };
    QueriedNode { target, result: Err(QueryFailure::Down) }
}

/// Extracts the id from the placeholder name of an unlisted node, such as `acceptor 11` or
/// `node 11`.
#[must_use]
pub fn id_in(name: &str) -> Option<u64> {
    name.split_once(' ')?.1.parse().ok()
}

/// Counts how many members of `role` are healthy, and how many are needed for a majority.
pub(super) fn count_members(nodes: &[QueriedNode], role: Role) -> Votes {
    let members = nodes.iter().filter(|node| node.target.role == role && node.target.votes);
    let (healthy, missing): (Vec<&QueriedNode>, Vec<&QueriedNode>) =
        members.partition(|node| node.is_healthy());
    let all = healthy.len() + missing.len();
    Votes {
        need: all / 2 + 1,
        have: healthy.len(),
        missing: missing.iter().map(|node| node.target.name.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{healthy, report, with};

    fn marked(states: &[(&str, &str)]) -> Vec<QueriedNode> {
        let tell = |nodes, (name, state): &(&str, &str)| {
            with(nodes, name, |node| node.result = Ok(report(state)))
        };
        let mut nodes = states.iter().fold(healthy(), tell);
        mark_members(&mut nodes);
        nodes
    }

    fn votes(need: usize, have: usize, missing: &[&str]) -> Votes {
        Votes { need, have, missing: missing.iter().map(|&name| name.to_owned()).collect() }
    }

    #[test]
    fn the_newest_epoch_says_who_counts_even_if_only_a_learner_knows_it() {
        let nodes = marked(&[
            ("proposer1", r#"{"epoch_number":1,"voters":[4,5,6],"counted_learners":[7,8]}"#),
            ("learner1", r#"{"epoch_number":2,"voters":[5,6,11,12],"counted_learners":[7,13]}"#),
        ]);
        assert_eq!(
            count_members(&nodes, Role::Acceptor),
            votes(3, 2, &["acceptor 11", "acceptor 12"])
        );
        assert_eq!(count_members(&nodes, Role::Learner), votes(2, 1, &["learner 13"]));
    }

    #[test]
    fn an_unlisted_member_has_the_name_that_any_node_remembers() {
        let nodes = marked(&[
            ("proposer1", r#"{"voters":[4,11,12,13],"unlisted":{"node 11":11,"acceptor1":12}}"#),
            ("proposer2", r#"{"member_names":{"listed_there":13}}"#),
            ("learner1", r#"{"unlisted":{"old":11}}"#),
        ]);
        assert_eq!(
            count_members(&nodes, Role::Acceptor).missing,
            ["old", "acceptor 12", "listed_there"]
        );
    }

    #[test]
    fn a_silent_node_has_left_only_if_neither_the_file_nor_the_epoch_lists_it() {
        let state = r#"{"voters":[4,5,6],"counted_learners":[7],"current_leader":2}"#;
        let mut nodes = with(healthy(), "proposer1", |node| node.result = Ok(report(state)));
        for silent in ["proposer2", "acceptor1", "learner1", "learner2", "client1"] {
            nodes = with(nodes, silent, |node| node.result = Err(QueryFailure::Down));
        }
        let unlisted = [2, 4, 7, 8, 10].map(|id| NodeId::new(id).unwrap());
        drop_departed(&mut nodes, &unlisted.into());
        assert_eq!(nodes.len(), 9);
        assert!(nodes.iter().all(|node| node.target.name != "learner2"));
    }

    #[test]
    fn an_older_proposer_names_the_learners() {
        let state = r#"{"epoch_number":1,"voters":[4],"learner_names":["learner2","node 13"]}"#;
        let nodes = marked(&[("proposer1", state)]);
        assert_eq!(count_members(&nodes, Role::Learner), votes(2, 1, &["learner 13"]));
    }

    #[test]
    fn until_a_node_knows_the_members_those_of_the_configuration_count() {
        assert_eq!(count_members(&marked(&[]), Role::Acceptor), votes(2, 3, &[]));
        assert_eq!(count_members(&marked(&[]), Role::Learner), votes(2, 2, &[]));
    }
}
