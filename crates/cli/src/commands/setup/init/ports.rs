//! Gives new machines the ports of the others.

use paxosd_config::{Config, MachineConfig};

/// Returns the YAML fields for the ports of a new machine, each with a leading comma. They are
/// copied from the machine `replaced`, or else from the last machine of `old`.
pub(super) fn inherited_port_fields(old: &Config, replaced: Option<&str>) -> String {
    let model = replaced.and_then(|name| old.machine(name)).or(old.machines.last());
    let Some(MachineConfig { port, peer_port, monitor_port, api_ports, monitor_ports, .. }) = model
    else {
        return String::new();
    };
    let single = [("port", port), ("peer_port", peer_port), ("monitor_port", monitor_port)];
    let single = single.map(|(key, port)| port.map(|port| format!(", {key}: {port}")));
    let lists = [("api_ports", api_ports), ("monitor_ports", monitor_ports)];
    let lists = lists.map(|(key, ports)| ports.map(|ports| format!(", {key}: {ports:?}")));
    single.into_iter().chain(lists).flatten().collect()
}
