//! Nodes that are reached through a port that they share with others.

use std::fmt;
use std::sync::Arc;

use super::address::Address;

/// A port of a node's host, and what comes before each path there.
type LookUp = dyn Fn(&Address) -> Option<(u16, &'static str)> + Send + Sync;

/// Finds where a call to the address of a node must go. By default, it goes to that address.
#[derive(Clone, Default)]
pub struct SharedPorts(Option<Arc<LookUp>>);

impl SharedPorts {
    /// `look_up` gives the port and the prefix of paths for each node that shares a port.
    pub fn new(
        look_up: impl Fn(&Address) -> Option<(u16, &'static str)> + Send + Sync + 'static,
    ) -> Self {
        Self(Some(Arc::new(look_up)))
    }

    /// The address and the path with which `path` of the node at `address` is called.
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
