//! Tests that all memory budgets of a process fit into the limit of its pod at the same time.

use paxosd::budget::Budgets;
use paxosd::config::{Config, Env};
use paxosd::kv;
use paxosd::types::Role;
use serde_json::Value;
use testkit::documents::read;

use super::rules::{KEY_BYTES, PROCESS_BYTES};
use super::set::{Set, bytes, container};
use super::{base, configuration};

#[test]
fn the_budgets_of_each_role_fit_into_its_pods() {
    let (set, config) = (base(), parse(configuration()));
    for node in &config.nodes {
        let deployment = set.get("Deployment", &node.name).expect("each node has a Deployment");
        let (needed, limit) = (needed(&config, &[node.role]), limit(deployment));
        assert!(needed <= limit, "{} may need {needed} bytes, and has {limit}", node.name);
    }
}

#[test]
fn the_budgets_of_a_whole_machine_fit_into_its_pod() {
    let config = parse(read("k8s/overlays/three/cluster.yaml"));
    let set = Set::parse(&read("k8s/overlays/three/machine/machine.yaml"));
    let limit = limit(set.of("Deployment").next().expect("the machine has a Deployment"));
    for host in config.nodes.iter().map(|node| &node.host) {
        let nodes = config.nodes.iter().filter(|node| node.host == *host);
        let needed = needed(&config, &nodes.map(|node| node.role).collect::<Vec<_>>());
        assert!(needed <= limit, "{host} may need {needed} bytes, and has {limit}");
    }
}

#[test]
fn the_documentation_shows_the_sums_and_the_limits() {
    let (set, config, text) = (base(), parse(configuration()), read("docs/reference/memory.md"));
    for node in &config.nodes {
        let role = node.role;
        let limit = limit(set.get("Deployment", &node.name).expect("each node has a Deployment"));
        let [budgets, other, sum, limit] =
            [budgets(&[role]), other_limits(&config, role), needed(&config, &[role]), limit]
                .map(|bytes| bytes.div_ceil(1 << 20));
        let row = format!("| {role} | {budgets} | {other} | {sum} | {limit} |");
        assert!(text.contains(&row), "docs/reference/memory.md lacks the row\n{row}");
    }
}

/// The bytes that a process with nodes of these `roles` holds when everything is full.
fn needed(config: &Config, roles: &[Role]) -> u64 {
    let other: u64 = roles.iter().map(|&role| other_limits(config, role)).sum();
    budgets(roles) + other + PROCESS_BYTES
}

fn budgets(roles: &[Role]) -> u64 {
    wide(Budgets::of_process().total_bytes(roles))
}

/// The bytes that the configuration and the key-value store allow a node of `role`.
fn other_limits(config: &Config, role: Role) -> u64 {
    let in_flight = wide(config.client.in_flight_bytes_max);
    match role {
        Role::Client => in_flight,
        Role::Proposer => in_flight + wide(config.proposer.queue_bytes_max),
        // In memory, a small vote takes up to three times its record.
        Role::Acceptor => 3 * config.journal.max_bytes,
        Role::Learner => {
            let keys_bytes = config.keys.max_bytes.unwrap_or(kv::Quota::NEW.max_bytes);
            keys_bytes + config.limits.idempotency_window * KEY_BYTES
        }
    }
}

fn limit(deployment: &Value) -> u64 {
    bytes(&container(deployment)["resources"]["limits"]["memory"]).expect("a memory limit")
}

fn parse(text: String) -> Config {
    Config::parse("cluster.yaml".to_owned(), text, &Env::new()).expect("it is valid")
}

fn wide(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("a usize fits")
}
