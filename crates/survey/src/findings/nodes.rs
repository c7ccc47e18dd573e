//! Problems of single nodes.

use std::cmp::Ordering;

use paxosd_core::types::{NewerFormat, Role};

use super::directories::{directory_advice, is_in_same_named_cluster};
use super::words::{command_argument, describe_problems, join_names, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{
    ACCESS_CHECK_NAME, ADDRESS_CHECK_NAME, CAUGHT_UP_CHECK_NAME, EPOCH_CHECK_NAME,
    PROGRAM_CHECK_NAME, QueriedNode, QueryFailure,
};
use crate::cluster::Finding;
use crate::measured::count_as_f64;
use crate::progress::NodeActivity;

/// A learner is reported as behind only if it is missing at least this many values.
const VALUES_BEHIND_FOR_WARNING_MIN: u64 = 1000;

/// A learner is reported as behind only if it needs at least this many seconds to catch up.
const CATCH_UP_SECONDS_FOR_WARNING_MIN: f64 = 2.0;

impl ClusterView<'_> {
    /// Returns whether a node is unhealthy only because it waits for a quorum or a leader. A
    /// missing quorum or leader is reported separately.
    pub(super) fn is_waiting_for_cluster(&self, node: &QueriedNode) -> bool {
        let failed = node.report().map_or_default(|report| &report.failed_checks[..]);
        let is_new = node.state().is_some_and(|state| state.delivered_slot == Some(0));
        let needs_others =
            |name: &str| name == EPOCH_CHECK_NAME || is_new && name == CAUGHT_UP_CHECK_NAME;
        let waits = !failed.is_empty() && failed.iter().all(|check| needs_others(&check.name));
        waits && (!self.has_quorum() || self.leader.is_none())
    }

    /// Reports nodes that are down, fail a health check, or belong to another cluster.
    pub(super) fn check_unhealthy_nodes(&self, found: &mut Findings) {
        // Skip nodes that are already reported as having lost or mixed-up data directories, because
        // the advice for a single node would mislead.
        let explained = self.mixed_directories_finding().or_else(|| self.acceptors_lost_finding());
        let explained = explained.map_or_default(|finding| finding.nodes);
        for node in self.nodes.iter().filter(|node| !explained.contains(&node.target.name)) {
            match &node.result {
                Err(QueryFailure::Foreign(other)) => {
                    let name = &node.target.name;
                    let text = format!(
                        "At the address of {name} ({}) is a node that {other}.",
                        node.target.ask_at
                    );
                    let mut advice = format!("Correct the address of {name} in the configuration.");
                    if is_in_same_named_cluster(node) {
                        advice += " If the cluster was restored or formed again, restart the node.";
                    } else {
                        advice += " If the address is right, correct `cluster.name` in that \
                                   node's file.";
                    }
                    found.confirmed.push(finding(Kind::OtherCluster, &[node], text, advice));
                }
                Err(QueryFailure::Down | QueryFailure::Unresponsive | QueryFailure::Joining) => {}
                Ok(_) => found.confirmed.extend(self.diagnose_node(node)),
            }
        }
        for role in [Role::Acceptor, Role::Proposer, Role::Learner, Role::Client] {
            found.confirmed.extend(self.nodes_down_finding(role));
        }
        found.confirmed.extend(self.unlisted_members_finding());
        found.confirmed.extend(self.former_acceptors_finding());
    }

    /// Returns the problem of a node that has responded, if it has one.
    fn diagnose_node(&self, node: &QueriedNode) -> Option<Finding> {
        let name = &node.target.name;
        let state = node.state()?;
        let reason = node.unhealthy_reason().filter(|_| !self.is_waiting_for_cluster(node));
        if state.not_serving_because.is_some() {
            let text =
                format!("{name} has stopped serving: its values differ from another learner's.");
            let advice = "A majority of the learners decides this, so start those that are down. \
                          Without one, compare `state_hash` and `keys_hash` in their /view-logs, \
                          move the directory of the wrong one away, and start it again. Keep that \
                          directory: if an old copy of an acceptor's directory was put back, it \
                          has confirmed writes, which `paxosd recover DIR` can load into a \
                          separate cluster.";
            return Some(finding(Kind::LearnerDiverged, &[node], text, advice));
        }
        if node.fails_health_check(PROGRAM_CHECK_NAME) {
            return self.other_program_finding(node);
        }
        if node.fails_health_check(ADDRESS_CHECK_NAME) {
            let who = reason?.replacen("address: ", "", 1);
            let text = format!("{name} is not at its address {}: {who}.", node.target.ask_at);
            let advice = format!(
                "Stop what runs there, and start {}. Or correct the address in the configuration.",
                self.members_command_arguments(&[node])
            );
            return Some(finding(Kind::NodeUnhealthy, &[node], text, advice));
        }
        if let Some(finding) = self.separate_cluster_finding(node) {
            return Some(finding);
        }
        if node.fails_health_check(ACCESS_CHECK_NAME) {
            let why = reason?.replacen("access: ", "", 1);
            let text = format!("{name} runs, but cannot be asked: {why}.");
            let advice = "All nodes need the same key, tokens and CA, and valid certificates. On \
                          its machine, `paxosd check FILE` tests the files of the configuration. \
                          A node also refuses the machines that it does not list, so give all the \
                          same file.";
            return Some(finding(Kind::NodeUnhealthy, &[node], text, advice));
        }
        if node.target.role == Role::Acceptor && !node.target.votes {
            let text = format!("{name} runs, but it is not one of the acceptors that vote.");
            let whole = self.members_command_arguments(&[node]);
            let advice = format!(
                "{}`paxosd members add {whole}` lets it vote. If you do not need {}, stop it and \
                 remove it from the configuration.",
                self.removal_caveat(&[node]),
                self.machine_of(node).map_or("it", |machine| &machine.name)
            );
            return Some(finding(Kind::AcceptorNotVoting, &[node], text, advice));
        }
        if node.target.role == Role::Acceptor && state.files.has_aside {
            // The acceptor has damaged files. `check_damage` reports that, with the right advice.
            return None;
        }
        if node.target.role == Role::Acceptor {
            let why = state.not_voting_because.clone().or(reason)?;
            let why = why.trim_start_matches("journal: ").trim_start_matches("epoch: ");
            let why = why.trim_start_matches("this acceptor does not vote: ");
            let text = format!("{name} does not vote: {why}.");
            if why.contains(NewerFormat::WORDS) {
                let advice =
                    "Keep its directory, and start it with the version of the other nodes.";
                return Some(finding(Kind::AcceptorNotVoting, &[node], text, advice));
            }
            return Some(finding(Kind::AcceptorNotVoting, &[node], text, directory_advice(node)));
        }
        let reason = reason?;
        if node.fails_health_check(CAUGHT_UP_CHECK_NAME) {
            return Some(self.learner_behind_finding(node));
        }
        let text = format!("{name} is unhealthy: {reason}.");
        let argument = command_argument(node);
        let advice =
            format!("`paxosd logs {argument}` shows what it did. If it hangs, restart it.");
        Some(finding(Kind::NodeUnhealthy, &[node], text, advice))
    }

    /// Returns the finding for a node at whose address no node of paxosd runs. The nodes of a
    /// machine share one address, so only its acceptor gets the finding.
    fn other_program_finding(&self, node: &QueriedNode) -> Option<Finding> {
        let machine = self.machine_of(node);
        if machine.is_some() && node.target.role != Role::Acceptor {
            return None;
        }
        let name = machine.map_or(&node.target.name, |machine| &machine.name);
        let what = node.unhealthy_reason()?.replacen("program: ", "", 1);
        let text = format!("{name} ({}) runs no node of paxosd: {what}.", node.target.ask_at);
        let advice = "Check the address. paxosd and etcd cannot form one cluster, so all members \
                      must change together; keep their directories, and see \
                      docs/operate/takeover.md.";
        Some(finding(Kind::NodeUnhealthy, &[node], text, advice))
    }

    /// Reports the unresponsive nodes of `role`. Returns `None` if a more severe problem is
    /// reported for them instead: the role has no working node, or one more acceptor failure would
    /// stop writes.
    fn nodes_down_finding(&self, role: Role) -> Option<Finding> {
        let is_needed = |node: &&QueriedNode| role != Role::Acceptor || node.is_voting_acceptor();
        let is_down = |node: &&QueriedNode| node.is_unreachable() && node.target.has_address();
        let silent: Vec<&QueriedNode> =
            self.with_role(role).filter(is_needed).filter(is_down).collect();
        let has_other_finding = match role {
            Role::Acceptor => self.quorum.have <= self.quorum.need,
            Role::Proposer => !self.with_role(role).any(|node| node.report().is_some()),
            Role::Learner | Role::Client => !self.with_role(role).any(QueriedNode::is_healthy),
        };
        if silent.is_empty() || has_other_finding {
            return None;
        }
        let text = format!(
            "{}.{}",
            describe_problems(&silent, ("", "")),
            self.journal_risk_sentence(&silent)
        );
        Some(finding(Kind::NodeDown, &silent, text, self.start_or_network_advice(&silent)))
    }

    /// Returns a sentence that warns that the acceptors' journals may fill up, if `silent`, the
    /// unresponsive nodes, include member learners. Otherwise returns an empty string.
    fn journal_risk_sentence(&self, silent: &[&QueriedNode]) -> &'static str {
        let is_member_learner =
            |node: &&QueriedNode| node.target.role == Role::Learner && node.target.votes;
        let all = self.nodes.iter().filter(is_member_learner).count();
        let down = self
            .nodes
            .iter()
            .filter(is_member_learner)
            .filter(|node| node.is_unreachable())
            .count();
        match (all - down).cmp(&(all / 2 + 1)) {
            _ if !silent.iter().any(is_member_learner) => "",
            Ordering::Less => {
                " Until a majority of the learners is back, the acceptors keep every value, and \
                 their space is limited."
            }
            Ordering::Equal => {
                " If one more learner fails, the acceptors' journals fill up, and then writes stop."
            }
            Ordering::Greater => "",
        }
    }

    /// Returns the finding for members whose address is unknown.
    fn unlisted_members_finding(&self) -> Option<Finding> {
        let nodes: Vec<&QueriedNode> =
            self.nodes.iter().filter(|it| !it.target.has_address()).collect();
        if nodes.is_empty() {
            return None;
        }
        let them = singular_or_plural(&nodes, "it", "them");
        let text = format!(
            "{} {}, and the configuration does not list {them}.{}",
            join_names(&nodes),
            singular_or_plural(
                &nodes,
                "is still a member, but does not answer",
                "are still members, but do not answer"
            ),
            self.journal_risk_sentence(&nodes),
        );
        let again = format!("List {them} in the configuration again, and start {them}.");
        let advice = if self.has_quorum() {
            format!(
                "{again} Or remove {them} for good: `paxosd members remove {}`.",
                self.members_command_arguments(&nodes)
            )
        } else {
            again
        };
        Some(finding(Kind::MemberUnlisted, &nodes, text, advice))
    }

    /// Returns the finding for configured acceptors that are not members and do not respond.
    fn former_acceptors_finding(&self) -> Option<Finding> {
        let is_former = |node: &&QueriedNode| !node.is_voting_acceptor() && node.is_unreachable();
        let nodes: Vec<&QueriedNode> = self.with_role(Role::Acceptor).filter(is_former).collect();
        if nodes.is_empty() {
            return None;
        }
        let them = singular_or_plural(&nodes, "it", "them");
        let text = format!("{}. No write waits for {them}.", describe_problems(&nodes, ("", "")));
        let advice = format!(
            "{} If you do not need {them}, remove {them} from the configuration.",
            self.start_advice(&nodes, usize::MAX)
        );
        Some(finding(Kind::NodeDown, &nodes, text, advice))
    }

    /// Reports learners that are far behind, acceptors and client nodes that are cut off from the
    /// leader, and nodes that are reached only through a relay.
    pub(super) fn check_slow_nodes(&self, found: &mut Findings) {
        for node in self.with_role(Role::Learner).filter(|node| node.is_healthy()) {
            let rate = self.activity.get(&node.target.id).map_or(0.0, NodeActivity::values_per_s);
            let behind = self.values_behind(node);
            let seconds = count_as_f64(behind) / rate.max(1.0);
            if behind >= VALUES_BEHIND_FOR_WARNING_MIN
                && seconds >= CATCH_UP_SECONDS_FOR_WARNING_MIN
            {
                found.tentative.push(self.learner_behind_finding(node));
            }
        }
        found.tentative.extend(self.acceptors_cut_off_finding());
        found.tentative.extend(self.clients_cut_off_finding());
        found
            .tentative
            .extend(self.nodes.iter().filter_map(|node| self.relayed_links_finding(node)));
    }

    /// Returns the finding for client nodes that have no leader, although the cluster has one.
    fn clients_cut_off_finding(&self) -> Option<Finding> {
        let leader = self.nodes.iter().find(|node| Some(node.target.id) == self.leader)?;
        let is_cut_off = |node: &&QueriedNode| node.state().is_some_and(|state| state.is_cut_off);
        let nodes: Vec<&QueriedNode> = self.with_role(Role::Client).filter(is_cut_off).collect();
        if nodes.is_empty() || !self.has_quorum() {
            return None;
        }
        let text = format!(
            "{} {} cut off from the leader {}, and {} writes.",
            join_names(&nodes),
            singular_or_plural(&nodes, "is", "are"),
            leader.target.name,
            singular_or_plural(&nodes, "refuses", "refuse"),
        );
        let advice = format!(
            "Check the network and the firewalls between them; `paxosd logs {}` shows which links \
             are down. Until then, use other client nodes.",
            command_argument(nodes.first()?)
        );
        Some(finding(Kind::ClientCutOff, &nodes, text, advice))
    }

    /// Reports the running nodes that `node` reaches only through a third node, a relay. Both ends
    /// must report the relay, because a leader keeps using it for a while after the direct link has
    /// recovered.
    fn relayed_links_finding(&self, node: &QueriedNode) -> Option<Finding> {
        let uses_relay = |from: &QueriedNode, to: &QueriedNode| {
            from.state().is_some_and(|state| state.detours.contains(&to.target.id.get().into()))
        };
        let is_relayed = |other: &&QueriedNode| uses_relay(node, other) && uses_relay(other, node);
        let relayed: Vec<&QueriedNode> = self.nodes.iter().filter(is_relayed).collect();
        if relayed.is_empty() {
            return None;
        }
        let text = format!(
            "{} reaches {} only through another node.",
            node.target.name,
            join_names(&relayed)
        );
        let advice = "Check the network and the firewalls between them.";
        let nodes: Vec<&QueriedNode> = [node].into_iter().chain(relayed).collect();
        Some(finding(Kind::Detour, &nodes, text, advice))
    }

    /// Returns the finding for healthy acceptors that the leader cannot reach.
    fn acceptors_cut_off_finding(&self) -> Option<Finding> {
        let leader = self.nodes.iter().find(|node| Some(node.target.id) == self.leader)?;
        let missing = &leader.state()?.missing_acceptors;
        let is_cut_off =
            |node: &&QueriedNode| node.is_healthy() && missing.contains(&node.target.name);
        let cut_off: Vec<&QueriedNode> = self.voting_acceptors().filter(is_cut_off).collect();
        if cut_off.is_empty() {
            return None;
        }
        let text = format!(
            "{} leads and does not reach {}, which {} healthy.",
            leader.target.name,
            join_names(&cut_off),
            singular_or_plural(&cut_off, "is", "are")
        );
        let advice = "Check the network and the firewalls between them.";
        let nodes: Vec<&QueriedNode> = [leader].into_iter().chain(cut_off).collect();
        Some(finding(Kind::CutOff, &nodes, text, advice))
    }

    /// Returns by how many values a learner trails the learner that is furthest ahead.
    fn values_behind(&self, node: &QueriedNode) -> u64 {
        let index =
            |node: &QueriedNode| node.state().and_then(|state| state.delivered_index).unwrap_or(0);
        let most = self.with_role(Role::Learner).map(index).max().unwrap_or(0);
        most - index(node)
    }

    fn learner_behind_finding(&self, node: &QueriedNode) -> Finding {
        let name = &node.target.name;
        let behind = self.values_behind(node);
        let text = match behind {
            // The learner has as many list values as any other. So it is behind only on keys, or
            // all learners are behind. Its own health check has the details.
            0 => {
                let reason = node.unhealthy_reason().unwrap_or_default();
                format!("{name} has not caught up: {}.", reason.trim_start_matches("caught-up: "))
            }
            // A restore from a backup can skip a huge range of indices. Nothing else causes such a
            // large difference.
            _ if behind >= 1 << 40 => format!("{name} does not have the restored data yet."),
            _ => format!("{name} is {} values behind.", with_thousands_separators(behind)),
        };
        let advice = if node.state().is_some_and(|state| state.files.is_full) {
            "It catches up when its disk has space."
        } else if node.state().is_some_and(|state| state.is_stranded) {
            "The acceptors have deleted these writes. Start a learner that has them, and check the \
             network to it. If there is none, begin a new cluster: `paxosd recover DIR` takes what \
             is left, and `paxosd restore FILE` a backup."
        } else {
            "It catches up by itself. If the number does not fall, look at its disk, its processor \
             and its network."
        };
        finding(Kind::LearnerBehind, &[node], text, advice).with_value(behind)
    }
}

/// Formats a number with thousands separators.
fn with_thousands_separators(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
