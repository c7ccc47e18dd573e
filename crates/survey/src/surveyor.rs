//! Queries all nodes for their state, and combines the responses into one report.

use std::collections::BTreeMap;
use std::time::Duration;

use paxosd_core::types::{NodeId, Role};
use paxosd_http::{HttpClient, OtherCluster};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::ask::{NodeReport, NodeState, QueriedNode, QueryFailure, query_node};
use super::capacity::ListSize;
use super::cluster::{Cluster, Finding, Leader, Node, Value, Votes};
use super::findings::{ClusterView, Findings, Kind};
use super::members::{count_members, drop_departed, mark_members};
use super::progress::{NodeActivity, rates};
use super::{Plan, SLOW_NETWORK_TIMEOUT, hosts};

/// How long to wait before the nodes are queried again, to confirm a problem that may be transient.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(300);

/// Queries all nodes and diagnoses the cluster, which is called a survey. Keep one `Surveyor` for
/// repeated surveys: it compares each survey with the previous one, to compute rates and to confirm
/// problems that may be transient.
#[derive(Debug)]
pub struct Surveyor {
    client: HttpClient,
    /// The last report of each node.
    previous_reports: BTreeMap<NodeId, NodeReport>,
    /// The reports that preceded `previous_reports`. During the second round of a survey, these are
    /// the reports of the previous survey.
    earlier_reports: BTreeMap<NodeId, NodeReport>,
    /// The possibly transient problems that the previous round of queries found. They are reported
    /// only if the next round finds them again.
    previous_tentative_findings: Vec<Finding>,
    /// Whether the previous round of queries found lost data directories, or directories of two
    /// different clusters.
    had_directory_finding: bool,
    /// What the latest DNS lookups of this process have found.
    dns_finding: Option<Finding>,
}

impl Surveyor {
    /// Creates a surveyor that queries the nodes with `client`. If `client` is bound to a cluster
    /// name, a node that responds with another name is reported as belonging to another cluster.
    #[must_use]
    pub fn new(client: HttpClient) -> Self {
        Self {
            client,
            previous_reports: BTreeMap::new(),
            earlier_reports: BTreeMap::new(),
            previous_tentative_findings: Vec::new(),
            had_directory_finding: false,
            dns_finding: None,
        }
    }

    /// Queries all nodes of `plan` concurrently, and returns the report. May query them more than
    /// once, if the DNS or the network is slow, or to confirm a finding.
    pub async fn look(&mut self, plan: &Plan) -> Cluster {
        let mut nodes = self.query_all_nodes(plan, super::NODE_RESPONSE_TIMEOUT).await;
        let lookups = hosts::DnsLookups::resolve_silent_hosts(&nodes).await;
        if lookups.has_late_lookups() {
            nodes = self.query_all_nodes(plan, super::NODE_RESPONSE_TIMEOUT).await;
        }
        let sole_finding = lookups.all_unresolved_finding(&nodes);
        self.dns_finding = lookups.finding(&nodes);
        let nodes =
            self.retry_if_network_is_slow(plan, lookups.mark_unresolved_as_down(nodes)).await;
        let (mut cluster, needs_confirmation) = self.build_report(plan, nodes);
        if needs_confirmation {
            // Query the nodes again, so that a node that was only busy for a moment is not
            // reported.
            sleep(CONFIRMATION_DELAY).await;
            let nodes = lookups.mark_unresolved_as_down(
                self.query_all_nodes(plan, super::NODE_RESPONSE_TIMEOUT).await,
            );
            let nodes = self.retry_if_network_is_slow(plan, nodes).await;
            cluster = self.build_second_report(plan, nodes);
        }
        if let Some(sole_finding) = sole_finding {
            cluster.findings = vec![sole_finding];
        }
        cluster
    }

    /// Queries all nodes again with a longer timeout if a slow network may explain the missing
    /// responses. Otherwise returns `nodes` unchanged.
    async fn retry_if_network_is_slow(
        &self,
        plan: &Plan,
        nodes: Vec<QueriedNode>,
    ) -> Vec<QueriedNode> {
        if may_network_be_slow(&nodes) {
            self.query_all_nodes(plan, SLOW_NETWORK_TIMEOUT).await
        } else {
            nodes
        }
    }

    async fn query_all_nodes(&self, plan: &Plan, timeout: Duration) -> Vec<QueriedNode> {
        let mut asking = JoinSet::new();
        for target in plan.nodes.clone() {
            let client = self.client.clone();
            asking.spawn(async move { query_node(&client, target, timeout).await });
        }
        let mut nodes = asking.join_all().await;
        nodes.sort_by_key(|node| node.target.id);
        mark_foreign_epochs(&mut nodes, &plan.cluster);
        drop_departed(&mut nodes, &plan.unlisted);
        nodes
    }

    /// Builds the report of the second round of queries. The delay between the rounds is too short
    /// to show some problems, such as a slow disk. So this round measures the activity of each node
    /// since the previous survey, as the first round did, unless that survey is too old. The
    /// tentative findings of both rounds are remembered for the next survey.
    fn build_second_report(&mut self, plan: &Plan, nodes: Vec<QueriedNode>) -> Cluster {
        for node in &nodes {
            if let Some(earlier) = self.earlier_reports.remove(&node.target.id)
                && let Some(now) = node.report()
                && NodeActivity::between(&earlier, now).is_some()
            {
                self.previous_reports.insert(node.target.id, earlier);
            }
        }
        let first_tentative = self.previous_tentative_findings.clone();
        let (cluster, _) = self.build_report(plan, nodes);
        self.previous_tentative_findings.extend(first_tentative);
        cluster
    }

    /// Builds the cluster report. Also returns whether the nodes must be queried again, to confirm
    /// problems that may be transient.
    fn build_report(&mut self, plan: &Plan, mut nodes: Vec<QueriedNode>) -> (Cluster, bool) {
        mark_members(&mut nodes);
        let mut activity = BTreeMap::new();
        for node in &nodes {
            let reports = self.previous_reports.get(&node.target.id).zip(node.report());
            let between = reports.and_then(|(before, now)| NodeActivity::between(before, now));
            activity.extend(between.map(|between| (node.target.id, between)));
        }
        let leader = find_leader(&nodes);
        let quorum = count_acceptor_votes(&nodes);
        let view =
            ClusterView { plan, nodes: &nodes, leader, quorum: &quorum, activity: &activity };
        let Findings { mut confirmed, tentative } = view.findings(self.dns_finding.as_ref());
        // The nodes respond at different moments, so a cluster that is just forming can look as if
        // it had lost data directories. The advice for that is drastic, so confirm it with a second
        // round of queries.
        let directory_kinds = [Kind::AcceptorsLost, Kind::MixedDirectories].map(Kind::word);
        let has_directory_finding =
            confirmed.iter().any(|finding| directory_kinds.contains(&finding.kind.as_str()));
        let is_new_directory_finding =
            !std::mem::replace(&mut self.had_directory_finding, has_directory_finding)
                && has_directory_finding;
        // A problem that is new since the previous survey needs a second round too. The caller may
        // not ask again, and would take the incomplete report for a healthy cluster.
        let is_confirmed = |finding: &Finding| {
            let mut previous = self.previous_tentative_findings.iter();
            !activity.is_empty() && previous.any(|known| is_same_problem(known, finding))
        };
        let needs_confirmation = !tentative.iter().all(is_confirmed) || is_new_directory_finding;
        confirmed.extend(tentative.iter().filter(|finding| is_confirmed(finding)).cloned());
        confirmed.sort_by_key(Finding::order);
        let cluster = Cluster {
            leader: leader.and_then(|id| leader_entry(&nodes, id)),
            can_write: view.can_write(),
            cluster: plan.cluster.clone(),
            epoch: nodes.iter().find_map(|node| node.report()?.epoch.clone()),
            at: plan.at.clone(),
            asked: plan.asked.clone(),
            rates: rates(&nodes, &activity),
            values: newest_values(&nodes),
            nodes: nodes.iter().map(|node| node_entry(node, &activity)).collect(),
            machines: plan.machines.clone(),
            machines_in_log: view.newest_machine_table().is_some(),
            lists: nodes.iter().filter_map(list_size).collect(),
            learners: Some(count_members(&nodes, Role::Learner)),
            keys: view.newest_key_store_usage(),
            archive: view.newest_archive_report(),
            archives: view.newest_report_per_archive(),
            findings: confirmed,
            controls: plan.controls,
            send: None,
            quorum,
        };
        self.previous_tentative_findings = tentative;
        let answered =
            nodes.into_iter().filter_map(|node| Some((node.target.id, node.result.ok()?)));
        self.earlier_reports = std::mem::replace(&mut self.previous_reports, answered.collect());
        (cluster, needs_confirmation)
    }
}

/// Returns whether network latency may explain why nodes have timed out, so that the advice to
/// restart them would be wrong. There are two such cases:
///
/// - No node has responded. It is unlikely that all of them hang.
/// - Round trips are long. The first request over TLS takes three round trips.
fn may_network_be_slow(nodes: &[QueriedNode]) -> bool {
    let round_trips = nodes.iter().filter_map(QueriedNode::state).map(|it| &it.round_trips_us);
    let is_far = |us: &u64| Duration::from_micros(*us) >= super::NODE_RESPONSE_TIMEOUT / 4;
    nodes.iter().any(|node| matches!(node.result, Err(QueryFailure::Unresponsive)))
        && (nodes.iter().all(QueriedNode::is_unreachable)
            || round_trips.flat_map(BTreeMap::values).any(is_far))
}

/// Returns whether two findings are about the same problem.
fn is_same_problem(one: &Finding, other: &Finding) -> bool {
    one.kind == other.kind && one.nodes == other.nodes
}

/// Detects nodes that belong to another cluster with the same name, and replaces their reports with
/// an error. The epoch that most acceptors report identifies the right cluster. In a tie, the epoch
/// that most nodes of any role report wins.
fn mark_foreign_epochs(nodes: &mut [QueriedNode], cluster: &str) {
    let mut counts = BTreeMap::<String, (usize, usize)>::new();
    let epoch_of = |node: &QueriedNode| node.report()?.epoch.clone();
    for node in nodes.iter() {
        let Some(epoch) = epoch_of(node) else { continue };
        let (acceptors, all) = counts.entry(epoch).or_default();
        *acceptors += usize::from(node.target.role == Role::Acceptor);
        *all += 1;
    }
    let Some((wanted, _)) = counts.into_iter().max_by_key(|(_, count)| *count) else { return };
    for node in nodes {
        if let Some(found) = epoch_of(node).filter(|found| *found != wanted) {
            let name = cluster.to_owned();
            let wanted = wanted.clone();
            node.result = Err(QueryFailure::Foreign(OtherCluster::Epoch { name, found, wanted }));
        }
    }
}

/// Finds the leader. An old leader may not know yet that it was replaced, so if two proposers claim
/// to lead, the one with more followers wins.
pub(super) fn find_leader(nodes: &[QueriedNode]) -> Option<NodeId> {
    let followers = |leader: NodeId| {
        let id = Some(u64::from(leader.get()));
        let states = nodes.iter().filter_map(QueriedNode::state);
        states.filter(|state| state.current_leader == id).count()
    };
    let proposers = nodes.iter().filter(|node| node.target.role == Role::Proposer);
    proposers
        .filter(|node| node.state().is_some_and(|state| state.is_leader))
        .map(|node| node.target.id)
        .max_by_key(|id| followers(*id))
}

/// Builds the report's entry for the leader `id`. Its ballot comes from the acceptors' promises:
/// the last two digits of a ballot number are the proposer's id.
fn leader_entry(nodes: &[QueriedNode], id: NodeId) -> Option<Leader> {
    let node = nodes.iter().find(|node| node.target.id == id)?;
    let promised = nodes.iter().filter_map(|node| node.state()?.highest_promised_number);
    let own_ballots = promised.filter(|number| number % 100 == u64::from(id.get()));
    Some(Leader {
        id: id.get(),
        name: node.target.name.clone(),
        proposal_number: own_ballots.max(),
        is_pinned: node.state().is_some_and(|state| state.is_pinned_leader),
    })
}

/// Counts how many acceptors can vote, and how many are needed.
pub(super) fn count_acceptor_votes(nodes: &[QueriedNode]) -> Votes {
    count_members(nodes, Role::Acceptor)
}

/// Returns the newest values of the learner that is furthest ahead.
fn newest_values(nodes: &[QueriedNode]) -> Vec<Value> {
    let learners = nodes.iter().filter(|node| node.target.role == Role::Learner);
    let ahead = learners.filter_map(QueriedNode::state).max_by_key(|state| state.delivered_index);
    ahead.map_or_default(NodeState::recent_values)
}

/// Builds the report's entry for `node`. An acceptor's entry includes its median sync time.
fn node_entry(node: &QueriedNode, activity: &BTreeMap<NodeId, NodeActivity>) -> Node {
    let activity = activity.get(&node.target.id).filter(|_| node.target.role == Role::Acceptor);
    let sync_ms = activity.and_then(|activity| activity.syncs.quantile_ms(0.5));
    Node { sync_ms, ..node.to_report_entry() }
}

/// Returns the name of a learner and the size of its list.
fn list_size(node: &QueriedNode) -> Option<(String, ListSize)> {
    let state = node.state()?;
    Some((state.name.clone(), state.list?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{healthy, nodes_with_handshakes_of, nodes_with_states, plan, with};
    use crate::measured::Measured;

    #[test]
    fn an_unresponsive_node_gets_more_time_only_if_round_trips_are_long() {
        for (us, is_far) in [(40_000, false), (600_000, true)] {
            let nodes = with(healthy(), "proposer1", |it| {
                it.result.as_mut().unwrap().state.round_trips_us.insert("acceptor3".into(), us);
            });
            assert!(!may_network_be_slow(&nodes));
            let nodes = with(nodes, "acceptor3", |it| it.result = Err(QueryFailure::Unresponsive));
            assert_eq!(may_network_be_slow(&nodes), is_far);
        }
    }

    #[test]
    fn of_two_leaders_the_one_that_is_followed_counts() {
        let both = [
            ("proposer1", r#"{"is_leader":true,"current_leader":1}"#),
            ("proposer2", r#"{"is_leader":true,"current_leader":2}"#),
            ("acceptor1", r#"{"current_leader":1,"highest_promised_number":501}"#),
            ("acceptor2", r#"{"highest_promised_number":602}"#),
        ];
        let (cluster, _) = surveyor().build_report(&plan(), nodes_with_states(&both));
        let leader = cluster.leader.unwrap();
        assert_eq!((leader.id, leader.proposal_number), (1, Some(501)));
        let none = nodes_with_states(&[("proposer1", r#"{"current_leader":2}"#)]);
        assert_eq!(surveyor().build_report(&plan(), none).0.leader, None);
    }

    #[test]
    fn a_node_of_another_cluster_does_not_count() {
        let leads = r#"{"is_leader":true,"current_leader":1}"#;
        let names = ["proposer1", "acceptor1", "acceptor2", "acceptor3", "learner1", "client1"];
        let mut nodes = nodes_with_states(&names.map(|name| (name, leads)));
        for node in &mut nodes {
            let is_far = ["proposer1", "acceptor2"].contains(&node.target.name.as_str());
            if let Ok(report) = &mut node.result {
                report.epoch = Some(if is_far { "b" } else { "a" }.to_owned());
            }
        }
        mark_foreign_epochs(&mut nodes, "paxos");
        let (cluster, _) = surveyor().build_report(&plan(), nodes);
        assert_eq!((cluster.leader, cluster.quorum.have), (None, 2));
        assert_eq!(cluster.nodes[0].state, "other cluster");
        let reason = cluster.nodes[4].reason.clone().unwrap();
        assert!(reason.contains("belongs to another cluster that is also called `paxos`"));
    }

    #[test]
    fn a_tentative_finding_is_reported_when_it_is_found_again() {
        let behind = || {
            let mut nodes = nodes_with_states(&[
                ("learner1", r#"{"delivered_index":100000}"#),
                ("learner2", r#"{"delivered_index":5}"#),
            ]);
            nodes.retain(|node| node.target.role == Role::Learner);
            nodes
        };
        let is_found =
            |cluster: &Cluster| cluster.findings.iter().any(|it| it.kind == "learner_behind");
        let mut surveyor = surveyor();
        let (first, needs_confirmation) = surveyor.build_report(&plan(), behind());
        assert!(!is_found(&first) && needs_confirmation);
        std::thread::sleep(Duration::from_millis(1));
        let (second, needs_confirmation) = surveyor.build_report(&plan(), behind());
        assert!(is_found(&second) && !needs_confirmation);

        // A node keeps its surveyor, so the previous survey may be from before the problem.
        surveyor.previous_tentative_findings.clear();
        std::thread::sleep(Duration::from_millis(1));
        let (later, needs_confirmation) = surveyor.build_report(&plan(), behind());
        assert!(!is_found(&later) && needs_confirmation);
    }

    #[test]
    fn the_second_round_measures_the_activity_since_the_previous_survey() {
        let start = healthy()[0].report().unwrap().received_at;
        let round = |elapsed_ms: u64, slow_syncs: u64| {
            with(healthy(), "acceptor1", |node| {
                let report = node.result.as_mut().unwrap();
                report.received_at = start + Duration::from_millis(elapsed_ms);
                report.measured = Measured::read(&format!(
                    "paxosd_disk_sync_duration_seconds_bucket{{le=\"0.2\"}} 0\n\
                     paxosd_disk_sync_duration_seconds_bucket{{le=\"0.4\"}} {slow_syncs}\n\
                     paxosd_disk_sync_duration_seconds_bucket{{le=\"+Inf\"}} {slow_syncs}\n"
                ));
            })
        };
        let count_slow_disks = |first_round_ms: u64| {
            let mut surveyor = surveyor();
            surveyor.build_report(&plan(), round(0, 0));
            surveyor.build_report(&plan(), round(first_round_ms, 10));
            let second = surveyor.build_second_report(&plan(), round(first_round_ms + 300, 11));
            second.findings.iter().filter(|finding| finding.kind == "slow_disk").count()
        };
        assert_eq!(count_slow_disks(3000), 1);
        // The syncs since a survey of a minute ago say little about the present.
        assert_eq!(count_slow_disks(60_000), 0);
    }

    #[tokio::test]
    async fn a_cluster_whose_responses_are_all_slow_is_not_reported_as_down() {
        let plan = nodes_with_handshakes_of(&[1200]).await;
        assert!(!surveyor().ask_all(&plan).await[0].is_unreachable());
    }

    #[tokio::test]
    async fn a_slow_handshake_does_not_begin_again_with_each_survey() {
        let (plan, surveyor) = (nodes_with_handshakes_of(&[0, 1500]).await, surveyor());
        surveyor.ask_all(&plan).await;
        sleep(Duration::from_secs(1)).await;
        assert!(!surveyor.ask_all(&plan).await[1].is_unreachable());
    }

    impl Surveyor {
        async fn ask_all(&self, plan: &Plan) -> Vec<QueriedNode> {
            self.retry_if_network_is_slow(
                plan,
                self.query_all_nodes(plan, crate::NODE_RESPONSE_TIMEOUT).await,
            )
            .await
        }
    }

    fn surveyor() -> Surveyor {
        Surveyor::new(crate::fixture::client())
    }
}
