//! Finds the port and path of a node that shares one port with the other nodes of its machine.

use std::fmt;
use std::sync::Arc;

use super::address::Address;

/// Maps a node's address to the shared port on its host, and the path prefix of the node there.
type SharedPortLookup = dyn Fn(&Address) -> Option<(u16, &'static str)> + Send + Sync;

/// Finds the port and path at which a node is called. By default, each node is called at its own
/// address.
#[derive(Clone, Default)]
pub struct SharedPorts(Option<Arc<SharedPortLookup>>);

impl SharedPorts {
    /// Creates a mapping from `look_up`, which returns the port and the path prefix of a node that
    /// shares a port, and `None` for other nodes.
    pub fn new(
        look_up: impl Fn(&Address) -> Option<(u16, &'static str)> + Send + Sync + 'static,
    ) -> Self {
        Self(Some(Arc::new(look_up)))
    }

    /// Returns the address and the full path for calling `path` on the node at `address`.
    pub(super) fn locate(&self, address: &Address, path: &str) -> (Address, String) {
        let shared = self.0.as_ref().and_then(|look_up| look_up(address));
        let (port, prefix) = shared.unwrap_or((address.port, ""));
        (Address::new(&address.host, port), format!("{prefix}{path}"))
    }
}

impl fmt::Debug for SharedPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedPorts")
    }
}
