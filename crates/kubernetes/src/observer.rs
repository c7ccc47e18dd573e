//! Asks the nodes for their state, and builds the planner's view of the cluster.
//!
//! It reads only what released nodes already report, because the script also upgrades them.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_config::{Config, NodeConfig};
use paxosd_core::rollout::{Deployment, FileState, Leader, Members, Names, NodeReport, Observed};
use paxosd_core::types::Role;
use paxosd_survey::{Measured, MembersResponse, id_in};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::CONFIG_MAP;
use crate::json::{name_of, version_of};
use crate::objects::Objects;
use crate::workload::Workload;

const STATE_PATH: &str = "/view-logs?brief=true&limit=0";
pub(crate) const MEMBERS_PATH: &str = "/members";

/// The nodes that each Deployment runs.
pub(crate) type Placement = BTreeMap<String, Vec<NodeConfig>>;

/// A GET request for one node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Question<'q> {
    /// The Deployment that runs the node.
    pub(crate) deployment: &'q str,
    pub(crate) node: &'q NodeConfig,
    pub(crate) path: &'static str,
}

/// A way to reach the nodes.
pub(crate) trait AskNodes {
    /// Returns the body of each response, or `None` if the node gives no successful response.
    async fn ask(&self, questions: &[Question<'_>]) -> Vec<Option<String>>;
}

/// The fields of a node's brief state that a rollout needs.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeState {
    is_leader: bool,
    missing_acceptors: Vec<String>,
    voters: Vec<u64>,
    /// The change of the members that a proposer's file requests, if it is not in effect yet.
    file: Option<IgnoredAny>,
    linked: BTreeSet<u64>,
    /// The digest of the last file that the node has accepted.
    accepted_file: String,
    /// Why the node refuses the file in its pod.
    pub(crate) config_refusal: Option<String>,
    /// A few metrics as text.
    metrics: String,
    #[serde(skip)]
    pub(crate) measured: Measured,
}

/// The responses of the nodes at one moment.
#[derive(Debug, Default)]
pub(crate) struct Responses {
    /// The state of a node in each Deployment that has responded.
    pub(crate) states: BTreeMap<String, NodeState>,
    /// The Deployment of the leader.
    leader: Option<String>,
    /// The leader's response to `/members`.
    pub(crate) members: Option<MembersResponse>,
}

impl Responses {
    /// Asks one node of each Deployment that runs. In a Deployment with several nodes, that is the
    /// proposer.
    pub(crate) async fn collect(
        objects: &Objects,
        placement: &Placement,
        nodes: &impl AskNodes,
    ) -> Self {
        let question = |deployment, path| {
            let (deployment, nodes) = placement.get_key_value::<str>(deployment)?;
            let node = nodes.iter().min_by_key(|node| node.role != Role::Proposer)?;
            Some(Question { deployment, node, path })
        };
        let running = placement
            .keys()
            .filter(|name| Workload::named(objects, name).is_some_and(Workload::can_be_asked));
        let questions: Vec<_> = running.filter_map(|name| question(name, STATE_PATH)).collect();
        let mut responses = Self::default();
        for (asked, body) in questions.iter().zip(nodes.ask(&questions).await) {
            let state = body.and_then(|body| serde_json::from_str::<NodeState>(&body).ok());
            let Some(mut state) = state else { continue };
            state.measured = Measured::read(&state.metrics);
            responses.states.insert(asked.deployment.to_owned(), state);
        }
        // A deposed leader may not know it yet. Wait until only one proposer claims to lead.
        let mut leaders = responses.states.iter().filter(|(_, state)| state.is_leader);
        let leader = leaders.next().filter(|_| leaders.next().is_none());
        let leader = leader.map(|(name, _)| name.clone());
        if let Some(asked) = leader.as_deref().and_then(|name| question(name, MEMBERS_PATH)) {
            let body = nodes.ask(&[asked]).await.pop().flatten();
            responses.members = body.and_then(|body| serde_json::from_str(&body).ok());
        }
        responses.leader = leader;
        responses
    }

    /// Returns the planner's view. `desired` is the file that the nodes should have by now. No
    /// Deployment is outdated in the result, and all are managed.
    pub(crate) fn observed(
        &self,
        objects: &Objects,
        placement: &Placement,
        desired: Option<&Config>,
    ) -> Observed {
        let digest = desired.map(|config| format!("{:016x}", config.digest()));
        let deployments = objects.of_kind("Deployment").map(|object| {
            let name = name_of(object);
            let report = self.states.get(name).map(|state| NodeReport {
                file: digest.as_ref().map_or(FileState::Other, |digest| state.file_state(digest)),
                unlinked: state.unlinked(name, placement),
            });
            let pod = Workload::of(objects, object).state();
            (name.to_owned(), Deployment { pod, is_outdated: false, is_managed: true, report })
        });
        Observed {
            is_file_written: true,
            file_version: objects.get("ConfigMap", CONFIG_MAP).map_or("", version_of).to_owned(),
            deployments: deployments.collect(),
            deleted_claims: objects.nodes_with_deleted_claims(),
            leader: self.leader(placement, desired),
        }
    }

    fn leader(&self, placement: &Placement, desired: Option<&Config>) -> Option<Leader> {
        let name = self.leader.clone()?;
        let state = self.states.get(&name)?;
        let is_missed = |node: &NodeConfig| state.missing_acceptors.contains(&node.name);
        let missed = placement.iter().filter(|(_, nodes)| nodes.iter().any(is_missed));
        let mut unreached = state.unlinked(&name, placement);
        unreached.extend(missed.map(|(deployment, _)| deployment.clone()));
        let needed = state.voters.len() / 2 + 1;
        let spare_votes = state.voters.len().saturating_sub(state.missing_acceptors.len() + needed);
        // A leader does not see an edit that removes it, so all listed proposers are asked.
        let is_listed = |name: &str| desired.is_none_or(|config| config.named(name).is_some());
        let has_pending_edit =
            self.states.iter().any(|(name, state)| state.file.is_some() && is_listed(name));
        let members = self.members.as_ref().filter(|_| !has_pending_edit).and_then(settled_members);
        Some(Leader { name, unreached, spare_votes, members })
    }
}

impl NodeState {
    /// Returns whether the node has accepted a file, but applies none of it before its restart.
    pub(crate) fn has_blocked_reload(&self) -> bool {
        let Measured { config, config_waits, .. } = &self.measured;
        *config_waits > 0 && config.as_ref() != Some(&self.accepted_file)
    }

    fn file_state(&self, digest: &str) -> FileState {
        let Measured { config_waits, config_refused, .. } = &self.measured;
        if *config_refused || self.accepted_file != digest {
            FileState::Other
        } else if *config_waits > 0 {
            FileState::NeedsRestart
        } else {
            FileState::InForce
        }
    }

    /// Returns the Deployments to which this node of the Deployment `own` lacks a link.
    fn unlinked(&self, own: &str, placement: &Placement) -> Names {
        let has_proposer = |nodes: &Vec<NodeConfig>| nodes.iter().any(|n| n.role == Role::Proposer);
        let is_proposer = placement.get(own).is_some_and(has_proposer);
        let is_linked = |node: &NodeConfig| self.linked.contains(&node.id.get().into());
        let unlinked = placement.iter().filter(|(name, nodes)| {
            *name != own && (is_proposer || has_proposer(nodes)) && !nodes.iter().any(is_linked)
        });
        unlinked.map(|(name, _)| name.clone()).collect()
    }
}

/// Returns the members, unless a change is under way. Only the leader reports the unused
/// acceptors, and only while no change can still bring them in.
fn settled_members(response: &MembersResponse) -> Option<Members> {
    let is_changing = response.change.as_ref().is_some_and(|change| !change.given_up);
    if is_changing || response.unused_acceptors.is_none() {
        return None;
    }
    let names: Names = response.acceptors.iter().chain(&response.learners).cloned().collect();
    Some(Members { has_unnamed: names.iter().any(|name| id_in(name).is_some()), names })
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;
    use crate::accepted::parse_file;
    use crate::fixture::{shipped_file, without_node};

    #[test]
    fn the_members_are_not_settled_while_a_listed_proposer_has_a_pending_edit() {
        let desired = parse_file(&without_node(&shipped_file(), "proposer1"), &Env::new()).unwrap();
        let is_settled = |with_edit: &str| {
            let state = |name: &str| {
                let file = (name == with_edit).then_some(IgnoredAny);
                (name.to_owned(), NodeState { file, ..NodeState::default() })
            };
            let members = MembersResponse { unused_acceptors: Some(vec![]), ..Default::default() };
            let responses = Responses {
                states: ["proposer1", "proposer2"].map(state).into(),
                leader: Some("proposer1".to_owned()),
                members: Some(members),
            };
            responses.leader(&Placement::new(), Some(&desired)).unwrap().members.is_some()
        };
        assert!(is_settled("proposer1"));
        assert!(!is_settled("proposer2"));
    }

    #[test]
    fn a_restart_that_an_earlier_file_needs_does_not_show_that_the_node_has_this_file() {
        let file_state = |accepted_file: &str, config_waits, config_refused| {
            let config = Some("old".to_owned());
            let measured = Measured { config, config_waits, config_refused, ..Measured::default() };
            let accepted_file = accepted_file.to_owned();
            NodeState { accepted_file, measured, ..NodeState::default() }.file_state("new")
        };
        assert_eq!(file_state("old", 1, false), FileState::Other);
        assert_eq!(file_state("new", 1, false), FileState::NeedsRestart);
        assert_eq!(file_state("new", 0, false), FileState::InForce);
        assert_eq!(file_state("new", 0, true), FileState::Other);
    }
}
