//! Finds the silent nodes whose host resolves slowly, or not at all. It would not help to restart
//! them.

use std::collections::BTreeSet;

use paxosd_http::resolver::{LOOKUP_TIMEOUT, RESOLVER};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ask::{AskedNode, Silence};
use super::cluster::{Finding, Severity};
use super::{Kind, TIMEOUT};

/// What the DNS says about the hosts of silent nodes.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    failed: BTreeSet<String>,
    /// Their lookups still run.
    hanging: BTreeSet<String>,
    /// These have resolved, but too late for the survey.
    late: BTreeSet<String>,
}

impl Lookups {
    pub(super) async fn of(nodes: &[AskedNode]) -> Self {
        let silent = nodes.iter().filter(|it| it.is_silent() && it.target.has_address());
        let (mut lookups, known) = (JoinSet::new(), RESOLVER.slow_names());
        for host in silent.map(|it| it.target.ask_at.host.clone()).collect::<BTreeSet<_>>() {
            let wait = if known.contains(&host) { TIMEOUT } else { LOOKUP_TIMEOUT };
            lookups.spawn(async move { (timeout(wait, RESOLVER.resolve(&host, 0)).await, host) });
        }
        let (results, mut found) = (lookups.join_all().await, Self::default());
        let slow = RESOLVER.slow_names();
        for (result, host) in results {
            match result {
                Err(_) => found.hanging.insert(host),
                Ok(Err(_)) => found.failed.insert(host),
                Ok(Ok(_)) if slow.contains(&host) && !known.contains(&host) => {
                    found.late.insert(host)
                }
                Ok(Ok(_)) => continue,
            };
        }
        found
    }

    /// Whether the nodes should be asked again.
    pub(super) fn were_late(&self) -> bool {
        !self.late.is_empty()
    }

    /// A node that could not be called does not count as hung.
    pub(super) fn excuse(&self, mut nodes: Vec<AskedNode>) -> Vec<AskedNode> {
        let uncalled = &self.failed | &self.hanging;
        for node in nodes.iter_mut().filter(|it| uncalled.contains(&it.target.ask_at.host)) {
            if matches!(node.answer, Err(Silence::Mute)) {
                node.answer = Err(Silence::Down);
            }
        }
        nodes
    }

    /// If no node could be called, nothing is known about the cluster. This says so.
    pub(super) fn only_finding(&self, nodes: &[AskedNode]) -> Option<Finding> {
        let uncalled = &self.failed | &self.hanging;
        let is_blind = nodes.iter().all(|it| uncalled.contains(&it.target.ask_at.host));
        let mut finding = self.finding(nodes).filter(|_| is_blind)?;
        finding.text.push_str(" So no node could be asked, and the cluster may well work.");
        Some(Finding { severity: Severity::Error, ..finding })
    }

    pub(super) fn finding(&self, nodes: &[AskedNode]) -> Option<Finding> {
        let text = match self.failed.len() {
            0 => return slow(&(&self.late | &self.hanging), nodes),
            1 => format!("The host {} does not resolve.", joined(&self.failed)),
            _ => format!("The hosts {} do not resolve.", joined(&self.failed)),
        };
        let advice = "Check `host` in the configuration, and the DNS. On Kubernetes, a host needs \
                      its Service and the right cluster domain. In Docker, its container must run.";
        Some(about(&self.failed, nodes, text, advice))
    }
}

/// The finding about the slow lookups of this process, if there are any.
#[must_use]
pub fn own_slow_lookups() -> Option<Finding> {
    slow(&RESOLVER.slow_names().into_iter().collect(), &[])
}

/// The finding about `hosts` whose lookups are slow, if there are any.
pub(super) fn slow(hosts: &BTreeSet<String>, nodes: &[AskedNode]) -> Option<Finding> {
    let text = format!("The DNS needs seconds for {}.", joined(hosts));
    let advice = "Check the name servers in /etc/resolv.conf. Let the nodes run meanwhile: they \
                  remember the addresses.";
    (!hosts.is_empty()).then(|| about(hosts, nodes, text, advice))
}

fn about(hosts: &BTreeSet<String>, nodes: &[AskedNode], text: String, advice: &str) -> Finding {
    let theirs = nodes.iter().filter(|it| hosts.contains(&it.target.ask_at.host));
    Finding {
        kind: Kind::HostUnresolved.word().to_owned(),
        severity: Kind::HostUnresolved.severity(),
        nodes: theirs.map(|it| it.target.name.clone()).collect(),
        text,
        advice: advice.to_owned(),
        value: None,
    }
}

fn joined(hosts: &BTreeSet<String>) -> String {
    hosts.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}
