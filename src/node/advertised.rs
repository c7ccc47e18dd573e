//! The URLs at which callers reach each machine. With `callers.separate`, only a machine's own file
//! may have them, so gossip spreads them.

use crate::config::{Config, MachineConfig, NodeConfig, Url};
use crate::gossip::View;
use crate::types::Role;

/// The keys in gossip, one for each URL.
const KEYS: [&str; 4] = ["url1", "url2", "url3", "url4"];

/// What the node `me` tells the others.
pub(super) fn facts(config: &Config, me: &NodeConfig) -> Vec<(&'static str, String)> {
    if !config.callers.separate || me.role != Role::Client {
        return Vec::new();
    }
    let mut urls = config.machine_of(&me.name).into_iter().flat_map(|it| config.client_urls(it));
    KEYS.map(|key| (key, urls.next().map(|url| url.to_string()).unwrap_or_default())).into()
}

/// The URLs of `machine`, as the node `me` knows them. There are none until it has heard of them.
pub(crate) fn client_urls(
    (config, me): (&Config, &NodeConfig),
    view: &View,
    machine: &MachineConfig,
) -> Vec<Url> {
    let is_in_file = !config.callers.separate
        || !machine.client_urls.is_empty()
        || machine.node_names().contains(&me.name);
    if is_in_file {
        return config.client_urls(machine);
    }
    let id = config.named(&machine.node_name(Role::Client)).map(|client| client.id);
    let told = view.nodes.iter().find(|node| Some(node.member.id) == id);
    KEYS.iter().filter_map(|key| told?.metadata.get(*key)?.parse().ok()).collect()
}
