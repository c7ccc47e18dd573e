//! Knows where the configuration lists each node, and where it has last listed a removed one.
//!
//! A member that an edit has deleted from the file must still prove its address, because the change
//! that removes it may need its vote. That also holds if the other nodes restart meanwhile. So
//! acceptors and learners store the addresses, and call back for the nodes that have no disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use parking_lot::{Mutex, MutexGuard};
use paxosd_core::types::{NodeId, Role};
use paxosd_http::Address;
use paxosd_storage::replace_private;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::departed::{Credential, credentials_of_nodes};
use crate::Shared;

/// Where a node is called.
#[derive(Debug, Clone)]
pub(super) struct Location {
    pub(super) address: Address,
    /// The path prefix of the node, if it shares its port.
    pub(super) prefix: String,
}

/// What is stored about a node that is or was listed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) host: String,
    port: u16,
    prefix: String,
    /// The credentials that the nodes accepted when this node left the configuration. `None` while
    /// it is listed.
    pub(super) left_with: Option<Vec<Credential>>,
}

/// The last listing of each node.
#[derive(Debug, Default)]
pub(super) struct LastListed(Mutex<BTreeMap<NodeId, Listing>>);

impl Listing {
    fn location(&self) -> Location {
        Location { address: Address::new(&self.host, self.port), prefix: self.prefix.clone() }
    }
}

impl LastListed {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Listing>> {
        self.0.lock()
    }

    /// Records that exactly the nodes in `listed` are listed now.
    pub(super) fn update(&self, shared: &Shared, listed: &BTreeMap<NodeId, Location>) {
        let mut listings = self.lock();
        for (id, location) in listed {
            let Location { address: Address { host, port }, prefix } = location.clone();
            listings.insert(*id, Listing { host, port, prefix, left_with: None });
        }
        for (_, listing) in listings.iter_mut().filter(|(id, _)| !listed.contains_key(id)) {
            listing.left_with.get_or_insert_with(|| credentials_of_nodes(shared));
        }
    }

    /// Adds the listings that the node of `shared` has stored. Blocks.
    pub(super) fn load(&self, shared: &Shared) {
        let bytes = file_of(shared).and_then(|file| fs::read(file).ok()).unwrap_or_default();
        let stored: BTreeMap<u64, Listing> = serde_json::from_slice(&bytes).unwrap_or_default();
        let mut listings = self.lock();
        for (id, listing) in stored {
            if let Ok(id) = NodeId::new(id) {
                listings.entry(id).or_insert(listing);
            }
        }
    }

    /// Stores the listings for the node of `shared`, unless its file already has them.
    pub(super) async fn store(&self, shared: &Shared) {
        let Some(file) = file_of(shared) else { return };
        let text = {
            let listings = self.lock();
            let by_id: BTreeMap<_, _> = listings.iter().map(|(id, it)| (id.get(), it)).collect();
            serde_json::json!(by_id).to_string()
        };
        let write = move || match fs::read_to_string(&file) {
            Ok(old) if old == text => Ok(()),
            Ok(_) | Err(_) => replace_private(&file, text.as_bytes()),
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            warn!(%error, "cannot store the addresses of the nodes");
        }
    }
}

/// Returns the nodes that the configuration lists, including its seeds.
pub(super) fn configured_locations(shared: &Shared) -> BTreeMap<NodeId, Location> {
    let config = shared.config();
    let seeds = config.seeds.iter().map(|seed| (seed.id, &seed.host, seed.port));
    let nodes = config.nodes.iter().map(|node| (node.id, &node.host, node.api_port));
    let locate = |(id, host, port): (NodeId, &String, u16)| {
        let entrance = config.peer_entrance(&shared.me.host, host, port);
        let (port, prefix) = entrance.map_or((port, ""), |it| (it.port, it.prefix));
        (id, Location { address: Address::new(host, port), prefix: prefix.to_owned() })
    };
    seeds.chain(nodes).map(locate).collect()
}

/// Returns where `node` is listed. A member of the epoch keeps its last listed address, because the
/// change that removes it may need its vote. So does a proposer that has yet to confirm the edit
/// that removes it.
pub(super) fn listed_location(shared: &Shared, node: NodeId) -> Option<Location> {
    if let Some(location) = configured_locations(shared).remove(&node) {
        return Some(location);
    }
    let members = shared.member_nodes();
    let verifier = &shared.neighbours.verifier;
    let last_listed = verifier.last_listed.lock();
    let location = last_listed.get(&node)?.location();
    let is_member = members
        .iter()
        .filter_map(|member| last_listed.get(member))
        .any(|member| member.location().address == location.address);
    (is_member || verifier.awaited.lock().contains(&node)).then_some(location)
}

/// Returns the file of a node that stores the listings. It is not in the node's directory, where it
/// would count as data. With a separate peer port, the table of machines has the same facts.
fn file_of(shared: &Shared) -> Option<PathBuf> {
    let config = shared.config();
    let has_disk = matches!(shared.me.role, Role::Acceptor | Role::Learner);
    let name = format!("{}.addresses", shared.me.name);
    (has_disk && !config.callers.separate).then(|| config.data_dir.join(name))
}
