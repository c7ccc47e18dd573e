//! Shows the state of a cluster by machine, for `paxosd status`.

use paxosd_core::types::Role;
use paxosd_survey::Cluster;
use paxosd_survey::cluster::{Machine, Node};

use super::{UNRESPONSIVE_STATES, node_state_tone, notes_below_table};
use crate::output::{Cell, EMPTY_CELL, Table, Tone, printable};

/// How many machines are healthy, in words. `None` if the configuration has no machines.
pub(crate) fn healthy_machines_summary(cluster: &Cluster) -> Option<String> {
    let is_healthy =
        |machine: &&Machine| nodes_of(cluster, machine).iter().all(|node| node.healthy);
    let healthy = cluster.machines.iter().filter(is_healthy).count();
    let all = cluster.machines.len();
    (all > 0).then(|| format!("{healthy} of {all} machines healthy"))
}

/// A table with a row for each machine, and for each node that belongs to none.
pub(crate) fn format_machine_table(
    cluster: &Cluster,
    colour: bool,
    width: Option<usize>,
) -> String {
    let mut table = Table::new([("MACHINE", 0), ("API", 2), ("STATE", 0), ("SLOT", 1)]);
    for machine in &cluster.machines {
        let nodes = nodes_of(cluster, machine);
        let with_role = |role| nodes.iter().copied().find(|node| node.role == role);
        let name = match &machine.member_name {
            Some(member) => format!("{member} ({})", machine.name),
            None => machine.name.clone(),
        };
        table.add_row([
            printable(&name).into_owned().into(),
            api_address_cell(with_role(Role::Client)),
            machine_state_cell(&nodes),
            Cell::number(with_role(Role::Learner).and_then(|learner| learner.slot)),
        ]);
    }
    let is_alone =
        |node: &&Node| cluster.machines.iter().all(|machine| !machine.nodes.contains(&node.name));
    for node in cluster.nodes.iter().filter(is_alone) {
        let name = printable(&node.name);
        let state = Cell::new(printable(&node.state), node_state_tone(node));
        table.add_row([
            name.into_owned().into(),
            api_address_cell(Some(node)),
            state,
            Cell::number(node.slot),
        ]);
    }
    table.render(colour, width) + &notes_below_table(cluster, width)
}

fn nodes_of<'c>(cluster: &'c Cluster, machine: &Machine) -> Vec<&'c Node> {
    cluster.nodes.iter().filter(|node| machine.nodes.contains(&node.name)).collect()
}

fn api_address_cell(node: Option<&Node>) -> Cell {
    let address = node.and_then(|node| node.api.split_once("://"));
    printable(address.map_or(EMPTY_CELL, |(_, address)| address)).into_owned().into()
}

/// Returns the state of a machine as a table cell. If only some of its `nodes` have a problem, the
/// cell names those nodes.
fn machine_state_cell(nodes: &[&Node]) -> Cell {
    if nodes.iter().all(|node| UNRESPONSIVE_STATES.contains(&&*node.state)) {
        return Cell::new("down", Tone::Bad);
    }
    let unhealthy = nodes.iter().filter(|node| !node.healthy);
    let unhealthy: Vec<String> =
        unhealthy.map(|node| format!("{} {}", node.name, node.state)).collect();
    if !unhealthy.is_empty() {
        Cell::new(printable(&unhealthy.join(", ")), Tone::Bad)
    } else if nodes.iter().any(|node| node.state == "leader") {
        Cell::new("leader", Tone::Good)
    } else {
        "healthy".into()
    }
}
