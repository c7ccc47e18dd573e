//! Machines that a call has added or moved, and that are not there yet.

use paxosd_core::types::Role;

use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{ACCESS, AskedNode};
use crate::cluster::Finding;
use crate::{MachineStage, TableMachine, TableReport};

impl ClusterView<'_> {
    /// The newest table of machines that a node knows.
    pub(crate) fn table(&self) -> Option<&TableReport> {
        self.nodes.iter().filter_map(|it| it.state()?.table.as_ref()).max_by_key(|it| it.epoch)
    }

    /// Replaces the findings about the single nodes of machines that do not vote.
    pub(super) fn waiting_members(&self, found: &mut Findings) {
        let Some(table) = self.table() else { return };
        for member in &table.machines {
            let machine = self.plan.machines.iter().find(|it| it.name == member.name);
            let names = machine.map_or(&[][..], |it| &it.nodes);
            let nodes: Vec<&AskedNode> = names.iter().filter_map(|it| self.named(it)).collect();
            let Some(advice) = self.next_step(member) else { continue };
            let kinds = [Kind::AcceptorNotVoting, Kind::LearnerNotCounted].map(Kind::word);
            let is_replaced = |it: &Finding| {
                kinds.contains(&&*it.kind) && it.nodes.iter().all(|it| names.contains(it))
            };
            found.certain.retain(|it| !is_replaced(it) || member.stage == MachineStage::Moving);
            let text = format!("{}.", member.sentence());
            found.certain.push(finding(Kind::MemberWaits, &nodes, text, advice));
        }
        found.doubtful.extend(self.sleepers(table.epoch));
        found.certain.extend(self.void_files());
    }

    /// The machines that ignore the edit of their file.
    fn void_files(&self) -> Option<Finding> {
        let why = |seen: &AskedNode| seen.state()?.table.as_ref()?.void_line.clone();
        let first = self.nodes.iter().find_map(why)?;
        let nodes = self.with_role(Role::Proposer).filter(|it| why(it).as_ref() == Some(&first));
        let nodes: Vec<&AskedNode> = nodes.collect();
        let names = self.whole(&nodes).replace(' ', ", ");
        let text = format!("The machines in the file of {names} do not count: {first}.");
        let advice = "If the file is old, put the current one back. Otherwise correct or delete \
                      that line; a new machine needs a new number. `paxosd members` shows \
                      today's machines.";
        Some(finding(Kind::EditWaits, &nodes, text, advice))
    }

    /// Says that machines which still run were removed. If nobody else answers them, that is all
    /// they know.
    pub(super) fn removed_machines(&self, found: &mut Findings) {
        let is_removed = |it: &&AskedNode| it.state().is_some_and(|it| it.is_removed == Some(true));
        let removed: Vec<&AskedNode> = self.nodes.iter().filter(is_removed).collect();
        if removed.is_empty() {
            return;
        }
        let name = self.whole(&removed).replace(' ', ", ");
        let text =
            format!("The cluster has removed {name}. A removed machine refuses all callers.");
        let is_asked = removed.iter().any(|it| Some(&it.target.name) == self.plan.asked.as_ref());
        if is_asked && !self.has_quorum() {
            *found = Findings::default();
        }
        let advice = format!("Stop {name}, and ask a member.");
        found.certain.insert(0, finding(Kind::MemberWaits, &removed, text, advice));
    }

    /// A removed machine does not learn the addresses of its successors. It must not call them
    /// lost, so its other findings go.
    pub(super) fn outdated_view(&self, found: &mut Findings) {
        let Some(table) = self.table().filter(|_| self.leader.is_some()) else { return };
        let (known, today) = (&self.plan.machines, &table.machines);
        let is_unknown = |new: &TableMachine| known.iter().all(|it| it.name != new.name);
        let is_removed = |seen: &&AskedNode| {
            let machine = self.machine_of(seen).filter(|_| seen.report().is_some());
            machine.is_some_and(|old| today.iter().all(|it| it.name != old.name))
        };
        let removed: Vec<&AskedNode> = self.nodes.iter().filter(is_removed).collect();
        if self.has_quorum() || removed.is_empty() || !today.iter().any(is_unknown) {
            return;
        }
        let name = self.whole(&removed);
        let text = format!("{name} was removed, and this report lacks some of today's machines.");
        let advice = format!("Stop {name}, and ask a member.");
        let certain = vec![finding(Kind::MemberWaits, &removed, text, advice)];
        *found = Findings { certain, doubtful: Vec::new() };
    }

    /// A machine that knows none of the living refuses their certificates.
    fn sleepers(&self, epoch: u64) -> Option<Finding> {
        let is_behind = |seen: &&AskedNode| {
            seen.fails(ACCESS)
                || seen.state().is_some_and(|it| {
                    it.is_cut_off && it.table.as_ref().is_none_or(|it| it.epoch < epoch)
                })
        };
        let nodes: Vec<&AskedNode> = self.nodes.iter().filter(is_behind).collect();
        let text = format!(
            "{} refuses the others, or misses them. It may not know today's machines.",
            self.whole(nodes.get(..1)?)
        );
        Some(finding(Kind::MemberWaits, &nodes, text, self.wake()))
    }

    /// Says how a machine that has missed changes finds the others.
    fn wake(&self) -> &'static str {
        if self.has_etcd_flags() {
            "If it was down while the other members were replaced, restart it with today's members \
             in `--initial-cluster`."
        } else {
            "If it was down while the other machines were replaced, give it a file with today's \
             machines."
        }
    }

    fn next_step(&self, TableMachine { id, name, stage, .. }: &TableMachine) -> Option<String> {
        let (start, promote, remove) = if self.has_etcd_flags() {
            let command = |verb| format!("etcdctl member {verb} {id}");
            (
                "with an empty directory, and the flags that `etcdctl member add` has printed",
                command("promote"),
                command("remove"),
            )
        } else {
            (
                "with the folder that `init` has written",
                format!("paxosd members add {name}"),
                format!("paxosd members remove {name}"),
            )
        };
        Some(match stage {
            MachineStage::Unstarted => {
                format!("Start {name} {start}. If it is lost, run `{remove}`.")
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
