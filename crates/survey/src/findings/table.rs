//! Findings from the table of machines: machines that were added, moved or removed, and have not
//! completed that change.

use paxosd_core::types::Role;

use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{ACCESS_CHECK_NAME, QueriedNode};
use crate::cluster::Finding;
use crate::{MachineStage, TableMachine, TableReport};

impl ClusterView<'_> {
    /// Returns the newest table of machines that any node has reported.
    pub(crate) fn newest_machine_table(&self) -> Option<&TableReport> {
        self.nodes.iter().filter_map(|it| it.state()?.table.as_ref()).max_by_key(|it| it.epoch)
    }

    /// Reports each machine that has been added but does not vote yet, or is changing its address.
    /// For a machine that does not vote, this replaces the findings about its individual nodes.
    pub(super) fn check_joining_or_moving_machines(&self, found: &mut Findings) {
        let Some(table) = self.newest_machine_table() else { return };
        for member in &table.machines {
            let machine = self.plan.machines.iter().find(|machine| machine.name == member.name);
            let names = machine.map_or(&[][..], |it| &it.nodes);
            let nodes: Vec<&QueriedNode> =
                names.iter().filter_map(|name| self.node_named(name)).collect();
            let Some(advice) = self.next_step_advice(member) else { continue };
            let kinds = [Kind::AcceptorNotVoting, Kind::LearnerNotCounted].map(Kind::word);
            let is_replaced = |finding: &Finding| {
                kinds.contains(&&*finding.kind)
                    && finding.nodes.iter().all(|name| names.contains(name))
            };
            found
                .confirmed
                .retain(|finding| !is_replaced(finding) || member.stage == MachineStage::Moving);
            let text = format!("{}.", member.sentence());
            found.confirmed.push(finding(Kind::MemberWaits, &nodes, text, advice));
        }
        found.tentative.extend(self.outdated_machines_finding(table.epoch));
        found.confirmed.extend(self.ignored_machine_list_finding());
    }

    /// Reports a configuration file that has an invalid line in its list of machines. The nodes
    /// that use this file ignore that list until the line is corrected.
    fn ignored_machine_list_finding(&self) -> Option<Finding> {
        let why = |node: &QueriedNode| node.state()?.table.as_ref()?.void_line.clone();
        let first = self.nodes.iter().find_map(why)?;
        let nodes = self
            .with_role(Role::Proposer)
            .filter(|proposer| why(proposer).as_ref() == Some(&first));
        let nodes: Vec<&QueriedNode> = nodes.collect();
        let names = self.members_command_arguments(&nodes).replace(' ', ", ");
        let text = format!("The machines in the file of {names} do not count: {first}.");
        let advice = "If the file is old, put the current one back. Otherwise correct or delete \
                      that line; a new machine needs a new number. `paxosd members` shows \
                      today's machines.";
        Some(finding(Kind::EditWaits, &nodes, text, advice))
    }

    /// Reports removed machines that are still running.
    ///
    /// The queries may have been sent from such a machine. The members refuse them, so the cluster
    /// seems to have no quorum. All other findings are then wrong, and are dropped.
    pub(super) fn check_removed_machines(&self, found: &mut Findings) {
        let is_removed =
            |node: &&QueriedNode| node.state().is_some_and(|state| state.is_removed == Some(true));
        let removed: Vec<&QueriedNode> = self.nodes.iter().filter(is_removed).collect();
        if removed.is_empty() {
            return;
        }
        let name = self.members_command_arguments(&removed).replace(' ', ", ");
        let text =
            format!("The cluster has removed {name}. A removed machine refuses all callers.");
        let is_surveyor_removed =
            removed.iter().any(|node| Some(&node.target.name) == self.plan.asked.as_ref());
        if is_surveyor_removed && !self.has_quorum() {
            *found = Findings::default();
        }
        let advice = format!("Stop {name}, and ask a member.");
        found.confirmed.insert(0, finding(Kind::MemberWaits, &removed, text, advice));
    }

    /// Replaces all findings with one about the removal, if the queries were sent from a machine
    /// that the cluster has removed. Such a machine never learns the addresses of its replacements,
    /// and would wrongly report them as lost.
    pub(super) fn check_survey_on_removed_machine(&self, found: &mut Findings) {
        let Some(table) = self.newest_machine_table().filter(|_| self.leader.is_some()) else {
            return;
        };
        let known = &self.plan.machines;
        let current = &table.machines;
        let is_unknown = |new: &TableMachine| known.iter().all(|old| old.name != new.name);
        let is_removed = |node: &&QueriedNode| {
            let machine = self.machine_of(node).filter(|_| node.report().is_some());
            machine.is_some_and(|old| current.iter().all(|entry| entry.name != old.name))
        };
        let removed: Vec<&QueriedNode> = self.nodes.iter().filter(is_removed).collect();
        if self.has_quorum() || removed.is_empty() || !current.iter().any(is_unknown) {
            return;
        }
        let name = self.members_command_arguments(&removed);
        let text = format!("{name} was removed, and this report lacks some of today's machines.");
        let advice = format!("Stop {name}, and ask a member.");
        let confirmed = vec![finding(Kind::MemberWaits, &removed, text, advice)];
        *found = Findings { confirmed, tentative: Vec::new() };
    }

    /// Reports machines that may have missed changes of the members. One symptom is a failed TLS
    /// handshake, because a machine refuses the certificates of members that it does not know.
    fn outdated_machines_finding(&self, epoch: u64) -> Option<Finding> {
        let is_behind = |node: &&QueriedNode| {
            node.fails_health_check(ACCESS_CHECK_NAME)
                || node.state().is_some_and(|state| {
                    state.is_cut_off && state.table.as_ref().is_none_or(|table| table.epoch < epoch)
                })
        };
        let nodes: Vec<&QueriedNode> = self.nodes.iter().filter(is_behind).collect();
        let text = format!(
            "{} refuses the others, or misses them. It may not know today's machines.",
            self.members_command_arguments(nodes.get(..1)?)
        );
        Some(finding(Kind::MemberWaits, &nodes, text, self.rejoin_advice()))
    }

    /// Returns the advice for a machine that has missed changes of the members, and cannot find the
    /// others.
    fn rejoin_advice(&self) -> &'static str {
        if self.was_started_with_etcd_flags() {
            "If it was down while the other members were replaced, restart it with today's members \
             in `--initial-cluster`."
        } else {
            "If it was down while the other machines were replaced, give it a file with today's \
             machines."
        }
    }

    /// Returns the advice on what to do next so that a joining or moving machine becomes a regular
    /// voting member. Returns `None` if it already is one.
    fn next_step_advice(
        &self,
        TableMachine { id, name, stage, .. }: &TableMachine,
    ) -> Option<String> {
        let (start, promote, remove) = if self.was_started_with_etcd_flags() {
            let command = |subcommand| format!("etcdctl member {subcommand} {id}");
            (
                "with an empty directory, and the flags that `etcdctl member add` has printed",
                command("promote"),
                command("remove"),
            )
        } else {
            (
                "with all files that `init` has written for it, including the `.joins` file",
                format!("paxosd members add {name}"),
                format!("paxosd members remove {name}"),
            )
        };
        Some(match stage {
            MachineStage::Unstarted => {
                format!(
                    "Start {name} {start}. If it is running already, its log says why it cannot \
                     join. If it is lost, run `{remove}`."
                )
            }
            MachineStage::CatchingUp => format!("Wait. If it is lost, run `{remove}`."),
            MachineStage::NotVoting => format!("Run `{promote}`. Or take it out with `{remove}`."),
            MachineStage::Moving => {
                "Restart it there. Until then, its old address counts.".to_owned()
            }
            MachineStage::Voting => return None,
        })
    }
}
