//! Groups nodes by machine, so that advice names machines, and a machine that is down gets one
//! finding instead of four.

use std::collections::BTreeSet;

use super::words::{command_argument, join_with_conjunction, start_nodes_sentence};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::{QueriedNode, QueryFailure};
use crate::cluster::{Finding, Machine};
use crate::{MachineStage, TableMachine};

impl ClusterView<'_> {
    /// Returns the machine that runs `node`, if the configuration groups its nodes into machines.
    pub(super) fn machine_of(&self, node: &QueriedNode) -> Option<&Machine> {
        self.plan.machines.iter().find(|machine| machine.nodes.contains(&node.target.name))
    }

    /// Returns the arguments of `paxosd members` that add or remove `nodes`, separated by spaces.
    ///
    /// A node that belongs to a machine is replaced by the machine's name, so that the command
    /// affects the whole machine. With only some nodes of a machine as members, the cluster would
    /// survive fewer failures than it seems to.
    pub(super) fn members_command_arguments(&self, nodes: &[&QueriedNode]) -> String {
        let name = |node| {
            self.machine_of(node).map_or_else(|| command_argument(node), |it| it.name.clone())
        };
        deduplicate_in_order(nodes.iter().copied().map(name)).join(" ")
    }

    /// Returns the subject of a sentence about `nodes`, and the matching form of the verb: `one` or
    /// `many`. If `nodes` has all nodes of a machine, the machine's name replaces them.
    pub(super) fn subject_and_verb(
        &self,
        nodes: &[&QueriedNode],
        one: &'static str,
        many: &'static str,
    ) -> (String, &'static str) {
        let is_included = |name: &String| nodes.iter().any(|node| node.target.name == *name);
        let names =
            self.node_or_machine_names(nodes, |machine| machine.nodes.iter().all(is_included));
        (join_with_conjunction(&names, "and"), if names.len() == 1 { one } else { many })
    }

    /// Returns the advice to start `enough` of these unresponsive nodes. If all nodes of a machine
    /// are down, the advice names the machine instead of its nodes.
    pub(super) fn start_advice(&self, nodes: &[&QueriedNode], enough: usize) -> String {
        start_nodes_sentence(
            nodes,
            &self.node_or_machine_names(nodes, |machine| self.is_machine_down(machine)),
            enough,
        )
    }

    /// Returns the names of `nodes`. The nodes of a machine for which `is_whole` holds are replaced
    /// by the machine's name.
    fn node_or_machine_names(
        &self,
        nodes: &[&QueriedNode],
        is_whole: impl Fn(&Machine) -> bool,
    ) -> Vec<String> {
        deduplicate_in_order(nodes.iter().map(|node| {
            let machine = self.machine_of(node).filter(|machine| is_whole(machine));
            machine.map_or(&node.target.name, |machine| &machine.name).clone()
        }))
    }

    /// Returns the advice to start all of these unresponsive nodes, or else to check the network:
    /// they may be running behind a firewall.
    pub(super) fn start_or_network_advice(&self, nodes: &[&QueriedNode]) -> String {
        let start = self.start_advice(nodes, usize::MAX);
        if nodes.iter().all(|node| node.target.is_paused) {
            return start;
        }
        start + " If that does not help, check the network."
    }

    /// Returns the advice to replace a machine, with `etcdctl` if the cluster was started with
    /// etcd's flags.
    pub(super) fn replace_advice(&self, machine: &Machine) -> String {
        let Machine { name, nodes: [.., client], .. } = machine;
        let id = self
            .table_entry(machine)
            .map(|it| it.id.clone())
            .or_else(|| Some(format!("{:x}", self.node_named(client)?.target.id.get())));
        if let Some(id) = id.filter(|_| self.was_started_with_etcd_flags()) {
            return format!(
                "run `etcdctl member remove {id}` and `etcdctl member add NAME --peer-urls URL`. \
                 Then start the new machine with `--initial-cluster-state existing`."
            );
        }
        format!("`paxosd init HOST --replace {name}` prepares another machine.")
    }

    /// Returns the advice for machines that are waiting to join the cluster.
    ///
    /// A machine without data contacts only the machines in its own configuration, and those may
    /// all have been replaced. So it may need a newer list and a restart. But the advice suggests
    /// waiting first: after a restore, a machine waits a while by design, and a restart would begin
    /// that wait again.
    fn join_advice(&self, names: &str) -> String {
        let list = if self.was_started_with_etcd_flags() {
            "today's members in `--initial-cluster`"
        } else {
            "the same file as the newest machine"
        };
        format!(
            "Check the network. If this lasts 30 seconds, give {names} {list}, and restart it. If \
             no member has data, restore a backup on one of them."
        )
    }

    /// Returns whether `paxosd init` has already prepared a replacement for `machine`. The state of
    /// that replacement is reported separately.
    fn is_being_replaced(&self, machine: &Machine) -> bool {
        self.table_entry(machine).is_some_and(|entry| {
            entry.has_successor
                || (entry.stage == MachineStage::Unstarted && !self.was_started_with_etcd_flags())
        })
    }

    /// Returns the advice for machines that are down. A machine that has a successor need not start
    /// again, unless the cluster has no quorum, without which the successor cannot join.
    fn down_machines_advice(&self, down: &[&Machine]) -> String {
        let (leaving, needed): (Vec<_>, Vec<_>) = down.iter().copied().partition(|machine| {
            self.has_quorum() && self.table_entry(machine).is_some_and(|entry| entry.has_successor)
        });
        let mut sentences = Vec::new();
        if !needed.is_empty() {
            let names = machine_names(&needed);
            sentences.push(format!("Start paxosd on {names}, or check the network."));
        }
        for Machine { name, .. } in leaving {
            sentences.push(format!("{name} leaves the cluster when its replacement votes."));
        }
        sentences.join(" ")
    }

    /// Returns the entry for `machine` in the newest table of machines that any node has reported.
    fn table_entry(&self, machine: &Machine) -> Option<&TableMachine> {
        self.newest_machine_table()?.machines.iter().find(|entry| entry.name == machine.name)
    }

    pub(super) fn was_started_with_etcd_flags(&self) -> bool {
        self.nodes
            .iter()
            .filter_map(QueriedNode::state)
            .any(|state| state.has_etcd_flags == Some(true))
    }

    /// Returns whether all nodes of `machine` are unreachable.
    fn is_machine_down(&self, machine: &Machine) -> bool {
        machine
            .nodes
            .iter()
            .all(|name| self.node_named(name).is_some_and(QueriedNode::is_unreachable))
    }

    /// Reports the machines whose nodes are all down in one finding, and removes the warnings about
    /// their individual nodes. Findings of severity `Error` stay, because they say what no longer
    /// works.
    pub(super) fn check_machines_down(&self, found: &mut Findings) {
        let down: Vec<&Machine> =
            self.plan.machines.iter().filter(|machine| self.is_machine_down(machine)).collect();
        if down.is_empty() {
            return;
        }
        let is_down = |name: &String| down.iter().any(|machine| machine.nodes.contains(name));
        let is_replaced = |finding: &Finding, kind: Kind| {
            finding.kind == kind.word() && finding.nodes.iter().all(is_down)
        };
        let has_no_spare =
            found.confirmed.iter().any(|finding| is_replaced(finding, Kind::NoSpareAcceptor));
        found.confirmed.retain(|finding| {
            !is_replaced(finding, Kind::NodeDown) && !is_replaced(finding, Kind::NoSpareAcceptor)
        });

        let names = machine_names(&down);
        let label = |machine: &&Machine| {
            self.table_entry(machine).map_or_else(|| machine.name.clone(), TableMachine::label)
        };
        let labels = join_with_conjunction(&down.iter().map(label).collect::<Vec<_>>(), "and");
        let nodes: Vec<&QueriedNode> =
            self.nodes.iter().filter(|node| is_down(&node.target.name)).collect();
        let are = if down.len() == 1 { "is" } else { "are" };
        let (mut text, mut advice) =
            if nodes.iter().all(|node| matches!(node.result, Err(QueryFailure::Joining))) {
                (format!("{labels} {are} waiting to join the cluster."), self.join_advice(&names))
            } else {
                (format!("{labels} {are} down."), self.down_machines_advice(&down))
            };
        if has_no_spare {
            text += " If one more machine fails, nothing can be written.";
        }
        // Suggest a replacement only if there is a quorum, because the members cannot be changed
        // without one.
        if self.has_quorum()
            && let Some(first) = down.iter().find(|machine| !self.is_being_replaced(machine))
        {
            advice = format!("{advice} If {} is lost, {}", first.name, self.replace_advice(first));
        }
        found.confirmed.insert(0, finding(Kind::MachineDown, &nodes, text, advice));
    }
}

/// Returns the names of `machines` as a list in a sentence.
fn machine_names(machines: &[&Machine]) -> String {
    join_with_conjunction(&machines.iter().map(|it| it.name.clone()).collect::<Vec<_>>(), "and")
}

/// `names` in their order, each once.
fn deduplicate_in_order(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut used = BTreeSet::new();
    names.filter(|name| used.insert(name.clone())).collect()
}
