//! The members of a cluster whose machines are those of a [`super::Network`], as YAML.

use super::address;

/// The port at which every machine takes calls.
pub const PORT: u16 = 6001;

/// The ten nodes in the order of their ids, as in `config/cluster.yaml`.
pub const TEN_NODES: [&str; 10] = [
    "proposer1",
    "proposer2",
    "proposer3",
    "acceptor1",
    "acceptor2",
    "acceptor3",
    "learner1",
    "learner2",
    "client1",
    "client2",
];

/// The section `machines:` with `m1`, `m2` and `m3`.
pub fn machines_file() -> String {
    let entries = (1..=3).map(|number| {
        let host = address(number);
        format!("  - {{name: m{number}, host: {host}, number: {number}, port: {PORT}}}\n")
    });
    format!("machines:\n{}", entries.collect::<String>())
}

/// The section `nodes:` with [`TEN_NODES`]. The id of a node is the number of its machine.
pub fn ten_nodes_file() -> String {
    let entries = (1..).zip(TEN_NODES).map(|(id, name)| {
        let role = name.trim_end_matches(char::is_numeric);
        format!(
            "  - {{name: {name}, id: {id}, role: {role}, host: {}, api_port: {PORT}, \
             monitor_port: 8000}}\n",
            address(id)
        )
    });
    format!("nodes:\n{}", entries.collect::<String>())
}
