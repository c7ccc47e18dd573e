//! Findings about a change of members that a configuration file requests, and that the cluster has
//! not applied yet.

use paxosd_core::types::Role;

use super::words::{join_names, join_with_conjunction};
use super::{ClusterView, Findings, Kind, finding};
use crate::PendingEdit;
use crate::ask::{ADDRESS_CHECK_NAME, QueriedNode};
use crate::cluster::Finding;

impl ClusterView<'_> {
    /// Reports a change of members that a configuration file requests, and that is not applied yet.
    /// Removes the other findings about the nodes that the change will add, because their advice to
    /// add them by command would be wrong.
    pub(super) fn check_pending_edit(&self, found: &mut Findings) {
        // Without a leader, report nothing here. Other checks report the missing leader, which must
        // be fixed first.
        let Some(leader) = self.leader else { return };
        let edits = self
            .with_role(Role::Proposer)
            .filter_map(|proposer| Some((proposer, proposer.state()?.file.as_ref()?)));
        let own_edits = edits.filter(|(_, edit)| !edit.is_of_others);
        let Some((node, edit)) = own_edits.min_by_key(|(node, _)| node.target.id != leader) else {
            return;
        };
        let kinds = [Kind::AcceptorNotVoting, Kind::LearnerNotCounted].map(Kind::word);
        let is_replaced = |finding: &Finding| {
            kinds.contains(&finding.kind.as_str())
                && finding.nodes.iter().all(|name| edit.adds.contains(name))
        };
        found.confirmed.retain(|finding| !is_replaced(finding));
        let (why, advice) = self.explain_why_edit_waits(node, edit);
        let text = format!("The file of {} {}{why}.", node.target.name, edit.described());
        let nodes = edit.adds.iter().chain(&edit.removes).filter_map(|name| self.node_named(name));
        found.confirmed.push(finding(Kind::EditWaits, &nodes.collect::<Vec<_>>(), text, advice));
    }

    /// Reports a running machine that is not a member because the leader's configuration file does
    /// not list it. Replaces all other findings about that machine.
    pub(super) fn check_unlisted_machines(&self, found: &mut Findings) {
        for machine in &self.plan.machines {
            let nodes: Vec<&QueriedNode> =
                machine.nodes.iter().filter_map(|name| self.node_named(name)).collect();
            let stores_data =
                |node: &&&QueriedNode| matches!(node.target.role, Role::Acceptor | Role::Learner);
            let is_excluded = nodes.iter().all(|node| {
                self.is_unlisted_by_leader(node)
                    && !node.is_unreachable()
                    && !node.fails_health_check(ADDRESS_CHECK_NAME)
            }) && nodes.iter().filter(stores_data).all(|node| !node.target.votes);
            if !is_excluded || nodes.is_empty() {
                continue;
            }
            let is_about_machine = |finding: &Finding| {
                !finding.nodes.is_empty()
                    && finding.nodes.iter().all(|node| machine.nodes.contains(node))
            };
            found.confirmed.retain(|finding| !is_about_machine(finding));
            found.tentative.retain(|finding| !is_about_machine(finding));
            let name = &machine.name;
            let text = format!("{name} runs, but the file of the leader does not list it.");
            let advice = format!(
                "If you have removed {name}, stop {name}. Otherwise give all nodes the same file."
            );
            found.confirmed.push(finding(Kind::EditWaits, &nodes, text, advice));
        }
    }

    /// Returns whether the leader has reported that its configuration file does not list this node.
    pub(super) fn is_unlisted_by_leader(&self, node: &QueriedNode) -> bool {
        let leader = self.nodes.iter().find(|other| Some(other.target.id) == self.leader);
        let listed = leader.and_then(|leader| leader.state()?.listed.as_ref());
        listed.is_some_and(|ids| !ids.contains(&node.target.id.get()))
    }

    /// Returns a sentence to put before the advice to add `nodes` as members. If the leader's
    /// configuration file does not list them, the operator may have removed them on purpose, and
    /// the sentence says so. Otherwise returns an empty string.
    pub(super) fn removal_caveat(&self, nodes: &[&QueriedNode]) -> String {
        let unlisted: Vec<&QueriedNode> =
            nodes.iter().copied().filter(|node| self.is_unlisted_by_leader(node)).collect();
        if unlisted.is_empty() {
            return String::new();
        }
        format!("If you have removed {0}, stop {0}. Otherwise ", join_names(&unlisted))
    }

    /// Explains why the cluster has not applied the member change in the configuration file of the
    /// proposer `node`. Returns the reason, as the end of a sentence, and the advice.
    fn explain_why_edit_waits(&self, node: &QueriedNode, edit: &PendingEdit) -> (String, String) {
        let name = &node.target.name;
        let leader = self.nodes.iter().find(|other| Some(other.target.id) == self.leader);
        let leader = &leader.unwrap_or(node).target.name;
        let same_file = format!(
            "Give all nodes the same file, and start those that it lists. If {name} has an old \
             file, give it the new one."
        );
        if let Some(explanation) = explain_protected_removal(name, edit) {
            return explanation;
        }
        if !edit.waits_for.is_empty() {
            let lacking = edit.unconfirmed_by.iter().filter(|name| !edit.waits_for.contains(name));
            let waited: Vec<String> = edit.waits_for.iter().chain(lacking).cloned().collect();
            let waited = join_with_conjunction(&waited, "and");
            // If the changed configuration file removes the leader, the leader normally hands over
            // leadership by itself. A leader of an older version does not, so also advise
            // restarting it.
            let advice = if edit.waits_for == [leader.clone()] && edit.unconfirmed_by.is_empty() {
                format!("{same_file} If that does not help, restart {leader}.")
            } else {
                same_file
            };
            return (format!(", but this waits for {waited}"), advice);
        }
        if !edit.unconfirmed_by.is_empty() {
            let lacking = join_with_conjunction(&edit.unconfirmed_by, "and");
            let why =
                format!(", but too few proposers of the previous file have it: not {lacking}");
            let runs =
                |name: &String| self.node_named(name).is_some_and(|node| !node.is_unreachable());
            if edit.unconfirmed_by.iter().all(runs) {
                return (why, same_file);
            }
            let advice = format!(
                "If this file is right, run `paxosd members apply`. If it is an old one, give \
                 {name} the new one."
            );
            return (why, advice);
        }
        let advice = format!(
            "Wait until new learners catch up. If this lasts, `paxosd logs {leader}` says why."
        );
        (", and the members have not changed yet".to_owned(), advice)
    }
}

/// Explains why the file of the proposer `name` does not remove machines that a call has added.
/// Returns the reason, as the end of a sentence, and the advice. Returns `None` if the edit removes
/// no such machine.
fn explain_protected_removal(name: &str, edit: &PendingEdit) -> Option<(String, String)> {
    let put_back = format!(
        "If the file of {name} is an old one, put the current file back on every machine that has \
         the old one."
    );
    if !edit.held.is_empty() {
        let machines = join_with_conjunction(&edit.held, "and");
        let why = format!(
            ", but a call has added {machines}, and a file alone does not remove such a machine \
             unless it was down before the edit"
        );
        let arguments = edit.held.join(" ");
        return Some((
            why,
            format!("{put_back} Otherwise run `paxosd members remove {arguments}`."),
        ));
    }
    if edit.may_be_restarting.is_empty() {
        return None;
    }
    let machines = join_with_conjunction(&edit.may_be_restarting, "and");
    let why = format!(", but {machines} may only be restarting");
    Some((why, format!("{put_back} Otherwise wait half a minute.")))
}
