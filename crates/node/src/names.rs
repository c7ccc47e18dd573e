//! The names of nodes, also of those that the configuration does not list.
//!
//! An id misleads people: `acceptor 2` may be acceptor1, while acceptor2 votes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use paxosd_config::Config;
use paxosd_core::types::NodeId;
use paxosd_core::types::locks::Mutex;
use paxosd_http::access::is_name;

use super::peers::Directory;

/// The key under which each node publishes its name in gossip.
pub(super) const GOSSIP_KEY: &str = "name";

/// The last name of each id, from earlier configurations and from gossip. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct KnownNames(Arc<Mutex<BTreeMap<NodeId, String>>>);

impl KnownNames {
    /// Keeps `names`, as far as they are valid. Returns all that are known.
    pub(super) fn remember<'n>(
        &self,
        names: impl Iterator<Item = (NodeId, &'n str)>,
    ) -> BTreeMap<NodeId, String> {
        let mut known = self.0.lock();
        for (node, name) in names.filter(|(_, name)| is_name(name)) {
            known.retain(|_, its| its != name);
            known.insert(node, name.to_owned());
        }
        known.clone()
    }

    /// The name of `node`, for people. Only if none is known, it is called by its role and id.
    pub(super) fn of(&self, config: &Config, directory: &Directory, node: NodeId) -> String {
        if let Some(node) = config.node(node) {
            return node.name.clone();
        }
        let known = self.0.lock().get(&node).cloned();
        let name = known.or_else(|| config.usual_name(node));
        let name = name.or_else(|| own_host(config, directory, node));
        name.filter(|name| config.named(name).is_none()).unwrap_or_else(|| {
            let role = directory.0.get(&node).map_or("node", |peer| peer.role.as_str());
            format!("{role} {node}")
        })
    }
}

/// The host name of `node`, if it is the only node there, as on Kubernetes.
fn own_host(config: &Config, directory: &Directory, node: NodeId) -> Option<String> {
    let host = directory.0.get(&node)?.address.host.as_str();
    let is_name = host.parse::<IpAddr>().is_err() && host != "localhost";
    let here = config.nodes.iter().map(|it| (it.id, it.host.as_str()));
    let mut here = here.chain(directory.0.values().map(|it| (it.id, it.address.host.as_str())));
    (is_name && !here.any(|(id, other)| other == host && id != node)).then(|| host.to_owned())
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;

    #[test]
    fn an_unlisted_node_has_its_last_name_unless_a_listed_one_has_that() {
        let (names, nobody) = (KnownNames::default(), Directory(BTreeMap::new()));
        let id = |id| NodeId::new(id).unwrap();
        let of = |machine: &str, node| {
            let text = format!("machines: [{{name: m, host: h, {machine}}}]");
            names.of(&Config::parse(String::new(), text, &Env::new()).unwrap(), &nobody, id(node))
        };
        assert_eq!(of("number: 2", 2), "acceptor1");
        assert_eq!(of("ids: [5, 7, 9, 11]", 2), "node 2");
        names.remember([(id(2), "old"), (id(3), "learner5"), (id(4), "no name")].into_iter());
        let found = [2, 3, 4].map(|node| of("ids: [5, 7, 9, 11]", node));
        assert_eq!(found, ["old", "node 3", "node 4"]);
    }
}
