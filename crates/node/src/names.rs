//! Finds a display name for each node, including nodes that the configuration does not list.
//!
//! Showing the id instead would mislead people: the acceptor with id 2 may be named `acceptor1`,
//! while `acceptor2` is another node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use paxosd_config::Config;
use paxosd_core::types::NodeId;
use paxosd_http::access::is_name;

use super::peers::Directory;

/// The key under which each node publishes its name in gossip.
pub(super) const NAME_GOSSIP_KEY: &str = "name";

/// The last known name of each node id, from earlier configurations and from gossip. Clones share
/// the map.
#[derive(Debug, Clone, Default)]
pub(super) struct KnownNames(Arc<Mutex<BTreeMap<NodeId, String>>>);

impl KnownNames {
    /// Stores the valid names among `names`, and returns all known names. A name that moves to
    /// another id is removed from its old id.
    pub(super) fn remember<'n>(
        &self,
        names: impl Iterator<Item = (NodeId, &'n str)>,
    ) -> BTreeMap<NodeId, String> {
        let mut known = self.0.lock();
        for (node, name) in names.filter(|(_, name)| is_name(name)) {
            known.retain(|_, known_name| known_name != name);
            known.insert(node, name.to_owned());
        }
        known.clone()
    }

    /// Returns the display name of `node`. Falls back to its role and id if no name is known, or if
    /// the configuration now gives its old name to another node.
    pub(super) fn display_name(
        &self,
        config: &Config,
        directory: &Directory,
        node: NodeId,
    ) -> String {
        if let Some(node) = config.node(node) {
            return node.name.clone();
        }
        let known = self.0.lock().get(&node).cloned();
        let name = known.or_else(|| config.default_node_name(node));
        let name = name.or_else(|| exclusive_host(config, directory, node));
        name.filter(|name| config.named(name).is_none()).unwrap_or_else(|| {
            let role = directory.0.get(&node).map_or("node", |peer| peer.role.as_str());
            format!("{role} {node}")
        })
    }
}

/// Returns the host name of `node` if no other node runs on that host, as on Kubernetes.
fn exclusive_host(config: &Config, directory: &Directory, node: NodeId) -> Option<String> {
    let host = directory.0.get(&node)?.address.host.as_str();
    let is_name = host.parse::<IpAddr>().is_err() && host != "localhost";
    let hosts = config.nodes.iter().map(|peer| (peer.id, peer.host.as_str()));
    let mut hosts =
        hosts.chain(directory.0.values().map(|peer| (peer.id, peer.address.host.as_str())));
    (is_name && !hosts.any(|(id, other)| other == host && id != node)).then(|| host.to_owned())
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;

    #[test]
    fn an_unlisted_node_has_its_last_name_unless_a_listed_one_has_that() {
        let (names, no_peers) = (KnownNames::default(), Directory(BTreeMap::new()));
        let id = |id| NodeId::new(id).unwrap();
        let of = |machine: &str, node| {
            let text = format!("machines: [{{name: m, host: h, {machine}}}]");
            names.display_name(
                &Config::parse(String::new(), text, &Env::new()).unwrap(),
                &no_peers,
                id(node),
            )
        };
        assert_eq!(of("number: 2", 2), "acceptor1");
        assert_eq!(of("ids: [5, 7, 9, 11]", 2), "node 2");
        names.remember([(id(2), "old"), (id(3), "learner5"), (id(4), "no name")].into_iter());
        let found = [2, 3, 4].map(|node| of("ids: [5, 7, 9, 11]", node));
        assert_eq!(found, ["old", "node 3", "node 4"]);
    }
}
