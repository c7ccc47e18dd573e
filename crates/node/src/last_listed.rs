//! Remembers where the configuration has last listed each node.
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
use tracing::warn;

use super::Shared;

/// Where a node is called.
#[derive(Debug, Clone)]
pub(super) struct Location {
    pub(super) address: Address,
    /// The path prefix of the node, if it shares its port.
    pub(super) prefix: String,
}

/// The stored form of the locations: each node's id, host, port and prefix.
type Stored = Vec<(u8, String, u16, String)>;

/// Where each node was last listed.
#[derive(Debug, Default)]
pub(super) struct LastListed(Mutex<BTreeMap<NodeId, Location>>);

impl LastListed {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Location>> {
        self.0.lock()
    }

    /// Adds the locations that the node of `shared` has stored. Blocks.
    pub(super) fn load(&self, shared: &Shared) {
        let bytes = file_of(shared).and_then(|file| fs::read(file).ok()).unwrap_or_default();
        let stored: Stored = serde_json::from_slice(&bytes).unwrap_or_default();
        let mut locations = self.lock();
        for (id, host, port, prefix) in stored {
            if let Ok(id) = NodeId::new(id.into()) {
                locations.entry(id).or_insert(Location { address: Address { host, port }, prefix });
            }
        }
    }

    /// Stores the locations for the node of `shared`, unless its file already has them.
    pub(super) async fn store(&self, shared: &Shared) {
        let Some(file) = file_of(shared) else { return };
        let row = |(id, Location { address, prefix }): (&NodeId, &Location)| {
            (id.get(), address.host.clone(), address.port, prefix.clone())
        };
        let stored: Stored = self.lock().iter().map(row).collect();
        let text = serde_json::json!(stored).to_string();
        let write = move || match fs::read_to_string(&file) {
            Ok(old) if old == text => Ok(()),
            Ok(_) | Err(_) => replace_private(&file, text.as_bytes()),
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            warn!(%error, "cannot store the addresses of the nodes");
        }
    }
}

/// Returns the file of a node that stores the locations. With a node key or certificates, the nodes
/// either need no address proofs, or have the addresses in their table of machines. The file is not
/// in the node's directory, where it would count as data.
fn file_of(shared: &Shared) -> Option<PathBuf> {
    let config = shared.config();
    let has_disk = matches!(shared.me.role, Role::Acceptor | Role::Learner);
    let has_credentials = !config.api.node_key_file.is_empty() || !config.tls.ca_file.is_empty();
    let name = format!("{}.addresses", shared.me.name);
    (has_disk && !has_credentials).then(|| config.data_dir.join(name))
}
