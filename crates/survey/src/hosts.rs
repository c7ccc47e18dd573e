//! Checks whether the DNS explains why nodes did not respond. If a host resolves slowly or not at
//! all, the usual advice to restart the node would not help.
//!
//! The resolver keeps the last addresses of a name that no longer resolves, such as that of a
//! deleted pod. Such an address may be silent, or may belong to another process by now. In both
//! cases the node is reported as down, and its host as unresolved.

use std::collections::BTreeSet;

use paxosd_http::resolver::{LOOKUP_TIMEOUT, RESOLVER};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ask::{
    ACCESS_CHECK_NAME, ADDRESS_CHECK_NAME, PROGRAM_CHECK_NAME, QueriedNode, QueryFailure,
};
use super::cluster::{Finding, Severity};
use super::{Kind, NODE_RESPONSE_TIMEOUT};

/// The results of resolving the hosts of the nodes that did not respond.
#[derive(Debug, Default)]
pub(super) struct DnsLookups {
    /// The hosts that do not resolve.
    unresolved_hosts: BTreeSet<String>,
    /// The hosts whose lookups timed out.
    timed_out_hosts: BTreeSet<String>,
    /// The hosts that resolve now, but whose lookup was too slow for the earlier request to their
    /// nodes.
    hosts_resolved_too_late: BTreeSet<String>,
}

impl DnsLookups {
    /// Resolves the hosts of those `nodes` that did not respond themselves.
    pub(super) async fn resolve_silent_hosts(nodes: &[QueriedNode]) -> Self {
        let silent = nodes.iter().filter(|node| is_absent(node) && node.target.has_address());
        let mut lookups = JoinSet::new();
        let known_slow = RESOLVER.slow_names();
        for host in silent.map(|it| it.target.ask_at.host.clone()).collect::<BTreeSet<_>>() {
            let wait =
                if known_slow.contains(&host) { NODE_RESPONSE_TIMEOUT } else { LOOKUP_TIMEOUT };
            lookups.spawn(async move { (timeout(wait, RESOLVER.resolve(&host, 0)).await, host) });
        }
        let results = lookups.join_all().await;
        let mut found = Self::default();
        let slow_hosts = RESOLVER.slow_names();
        for (result, host) in results {
            match result {
                Err(_) => found.timed_out_hosts.insert(host),
                Ok(Err(_)) => found.unresolved_hosts.insert(host),
                Ok(Ok(_)) if RESOLVER.failure(&host).is_some() => {
                    found.unresolved_hosts.insert(host)
                }
                Ok(Ok(_)) if slow_hosts.contains(&host) && !known_slow.contains(&host) => {
                    found.hosts_resolved_too_late.insert(host)
                }
                Ok(Ok(_)) => continue,
            };
        }
        found
    }

    /// Returns whether a DNS lookup succeeded only after the request to its nodes had timed out.
    /// The nodes should then be queried again.
    pub(super) fn has_late_lookups(&self) -> bool {
        !self.hosts_resolved_too_late.is_empty()
    }

    /// Marks the nodes whose host name did not resolve as down. They would otherwise count as
    /// hanging or as misconfigured, although the request never reached them.
    pub(super) fn mark_unresolved_as_down(&self, mut nodes: Vec<QueriedNode>) -> Vec<QueriedNode> {
        let unresolved = &self.unresolved_hosts | &self.timed_out_hosts;
        for node in nodes.iter_mut().filter(|node| unresolved.contains(&node.target.ask_at.host)) {
            if is_absent(node) && !matches!(node.result, Err(QueryFailure::Joining)) {
                node.result = Err(QueryFailure::Down);
            }
        }
        nodes
    }

    /// If no node's host resolves, nothing is known about the cluster. Returns a finding that says
    /// so, and that should replace all other findings.
    pub(super) fn all_unresolved_finding(&self, nodes: &[QueriedNode]) -> Option<Finding> {
        let unresolved = &self.unresolved_hosts | &self.timed_out_hosts;
        let are_all_unresolved = nodes
            .iter()
            .all(|node| is_absent(node) && unresolved.contains(&node.target.ask_at.host));
        let mut finding = self.finding(nodes).filter(|_| are_all_unresolved)?;
        finding.text.push_str(" So no node could be asked, and the cluster may well work.");
        Some(Finding { severity: Severity::Error, ..finding })
    }

    /// Returns the finding about hosts that do not resolve, or else about slow lookups.
    pub(super) fn finding(&self, nodes: &[QueriedNode]) -> Option<Finding> {
        let text = match self.unresolved_hosts.len() {
            0 => {
                return slow_lookups_finding(
                    &(&self.hosts_resolved_too_late | &self.timed_out_hosts),
                    nodes,
                );
            }
            1 => format!("The host {} does not resolve.", join_with_commas(&self.unresolved_hosts)),
            _ => format!("The hosts {} do not resolve.", join_with_commas(&self.unresolved_hosts)),
        };
        let advice = "Check `host` in the configuration, and the DNS. On Kubernetes, a host needs \
                      its Service and the right cluster domain. In Docker, its container must run.";
        Some(host_finding(&self.unresolved_hosts, nodes, text, advice))
    }
}

/// Returns whether `node` has not responded at its address: nothing has responded there, or a
/// process that has not identified itself as that node.
fn is_absent(node: &QueriedNode) -> bool {
    let identity_checks = [ADDRESS_CHECK_NAME, PROGRAM_CHECK_NAME, ACCESS_CHECK_NAME];
    node.result.is_err() || identity_checks.iter().any(|check| node.fails_health_check(check))
}

/// Returns a finding if DNS lookups of this process are slow.
#[must_use]
pub fn own_slow_lookups() -> Option<Finding> {
    slow_lookups_finding(&RESOLVER.slow_names().into_iter().collect(), &[])
}

/// Returns the finding about `hosts` whose lookups are slow. `None` if `hosts` is empty.
pub(super) fn slow_lookups_finding(
    hosts: &BTreeSet<String>,
    nodes: &[QueriedNode],
) -> Option<Finding> {
    let text = format!("The DNS needs seconds for {}.", join_with_commas(hosts));
    let advice = "Check the name servers in /etc/resolv.conf. Let the nodes run meanwhile: they \
                  remember the addresses.";
    (!hosts.is_empty()).then(|| host_finding(hosts, nodes, text, advice))
}

/// Builds a finding about the DNS that concerns the `nodes` on these `hosts`.
pub(super) fn host_finding(
    hosts: &BTreeSet<String>,
    nodes: &[QueriedNode],
    text: String,
    advice: &str,
) -> Finding {
    let affected = nodes.iter().filter(|node| hosts.contains(&node.target.ask_at.host));
    Finding {
        kind: Kind::HostUnresolved.word().to_owned(),
        severity: Kind::HostUnresolved.severity(),
        nodes: affected.map(|node| node.target.name.clone()).collect(),
        text,
        advice: advice.to_owned(),
        value: None,
    }
}

pub(super) fn join_with_commas(hosts: &BTreeSet<String>) -> String {
    hosts.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use paxosd_http::OtherCluster;

    use super::*;
    use crate::fixture::{healthy, with, with_failed_check};

    #[test]
    fn a_node_is_down_if_its_name_is_gone_and_another_process_has_its_last_address() {
        let other = OtherCluster::Name { found: "y".to_owned(), wanted: "x".to_owned() };
        let nodes = with(healthy(), "learner1", |it| it.result = Err(QueryFailure::Foreign(other)));
        let nodes = with_failed_check(nodes, "learner2", ADDRESS_CHECK_NAME, "client1 answers");
        // All nodes of the fixture have the same host.
        let unresolved_hosts = BTreeSet::from([nodes[0].target.ask_at.host.clone()]);
        let lookups = DnsLookups { unresolved_hosts, ..DnsLookups::default() };
        assert_eq!(lookups.all_unresolved_finding(&nodes), None, "most nodes have responded");
        let nodes = lookups.mark_unresolved_as_down(nodes);
        let down = nodes.iter().filter(|node| matches!(node.result, Err(QueryFailure::Down)));
        let names: Vec<_> = down.map(|node| &node.target.name).collect();
        assert_eq!(names, ["learner1", "learner2"]);
    }
}
