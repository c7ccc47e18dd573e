//! Explains a quorum that was lost because Helm has deleted the pods of members.
//!
//! `helm upgrade` runs a Job that removes machines from the members before their pods stop.
//! `helm rollback` skips that Job. The volumes stay, so the pods only have to come back.

use super::words::join_names;
use super::{ClusterView, Findings, Kind};
use crate::ask::QueriedNode;

/// How to bring the deleted pods back, and how to shrink safely afterwards.
const UNDO_ADVICE: &str = "\
    find the last revision with more machines in `helm history RELEASE`, and run `helm rollback \
    RELEASE REVISION`. Keep the volumes: the pods return with their data. To shrink afterwards, \
    use `helm upgrade`, which removes the members first.";

impl ClusterView<'_> {
    /// Adds the likely cause and its remedy to the finding about a missing quorum, if the Helm
    /// chart runs this cluster.
    pub(super) fn check_helm_rollback(&self, found: &mut Findings) {
        // A StatefulSet deletes its last pods, and their acceptors have the highest ids.
        let last = self.voting_acceptors().max_by_key(|node| node.target.id);
        if !self.is_run_by_chart() || !last.is_some_and(QueriedNode::is_unreachable) {
            return;
        }
        let mut findings = found.confirmed.iter_mut();
        let Some(no_quorum) = findings.find(|it| it.kind == Kind::NoQuorum.word()) else { return };
        let unlisted: Vec<&QueriedNode> =
            self.voting_acceptors().filter(|node| !node.target.has_address()).collect();
        if unlisted.is_empty() {
            // The pods may be down for another reason. But a pod sees a new ConfigMap up to 90
            // seconds late, and a table of machines keeps the addresses of deleted pods.
            no_quorum.advice = format!(
                "If `helm rollback` has deleted the pods, {UNDO_ADVICE} Otherwise: {}",
                no_quorum.advice
            );
            return;
        }
        no_quorum.text = format!(
            "{} The Helm release no longer has a pod for {}, but the members have not changed. \
             A `helm rollback` to fewer machines does that.",
            no_quorum.text,
            join_names(&unlisted)
        );
        no_quorum.advice = format!("To recover, {UNDO_ADVICE}");
    }

    /// Returns whether the first machine has the name and host that the chart gives it: `NAME-1`
    /// and `NAME-1.NAMESPACE.svc.DOMAIN`.
    fn is_run_by_chart(&self) -> bool {
        self.nodes.iter().any(|node| {
            let mut labels = node.target.api.host.split('.');
            let (service, kind) = (labels.next(), labels.nth(1));
            let machine = self.machine_of(node).map(|machine| machine.name.as_str());
            kind == Some("svc")
                && service == machine
                && machine.is_some_and(|it| it.ends_with("-1"))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Plan;
    use crate::ask::QueryFailure;
    use crate::cluster::{Finding, Machine};
    use crate::fixture::{healthy, plan, with};
    use crate::surveyor::count_acceptor_votes;

    const CHART_HOST: &str = "store-1.shop.svc.cluster.local";

    #[test]
    fn members_that_the_release_has_dropped_are_brought_back_and_not_recovered() {
        let finding = no_quorum(CHART_HOST, ["acceptor2", "acceptor3"], false);
        assert!(finding.text.contains("no longer has a pod for acceptor2 and acceptor3"));
        assert!(finding.advice.contains("`helm rollback RELEASE REVISION`"));
        assert!(!finding.advice.contains("paxosd recover"));
    }

    #[test]
    fn a_rollback_is_only_a_possible_cause_while_the_machines_are_listed() {
        let finding = no_quorum(CHART_HOST, ["acceptor2", "acceptor3"], true);
        assert!(!finding.text.contains("Helm"));
        assert!(finding.advice.starts_with("If `helm rollback` has deleted the pods"));
        assert!(finding.advice.contains("Otherwise: Start acceptor2 or acceptor3."));
    }

    #[test]
    fn helm_is_not_blamed_without_the_chart_or_while_the_last_machine_runs() {
        let elsewhere = no_quorum("store-1.example.com", ["acceptor2", "acceptor3"], false);
        assert!(!elsewhere.advice.contains("helm"));
        assert!(!no_quorum(CHART_HOST, ["acceptor1", "acceptor2"], true).advice.contains("helm"));
    }

    /// Returns the finding about the quorum, if the first machine has this `host` and the acceptors
    /// `down` do not respond.
    fn no_quorum(host: &str, down: [&str; 2], are_listed: bool) -> Finding {
        let mut nodes = with(healthy(), "client1", |node| node.target.api.host = host.to_owned());
        for name in down {
            nodes = with(nodes, name, |node| {
                node.result = Err(QueryFailure::Down);
                if !are_listed {
                    node.target.api.port = 0;
                }
            });
        }
        let names = ["proposer1", "acceptor1", "learner1", "client1"].map(str::to_owned);
        let machines =
            vec![Machine { name: "store-1".to_owned(), nodes: names, member_name: None }];
        let view = ClusterView {
            plan: &Plan { machines, ..plan() },
            nodes: &nodes,
            leader: None,
            quorum: &count_acceptor_votes(&nodes),
            activity: &BTreeMap::new(),
        };
        let mut findings = view.findings(None).confirmed.into_iter();
        findings.find(|finding| finding.kind == Kind::NoQuorum.word()).unwrap()
    }
}
