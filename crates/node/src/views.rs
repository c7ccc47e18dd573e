//! Narrow views of [`Shared`]. They give the API's services only the parts of a node's state that
//! most of them need.

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::Config;
use paxosd_core::types::NodeId;
use tokio_util::sync::CancellationToken;

use super::Shared;
use super::tasks::Tasks;

/// Reads the current configuration, and the names of nodes.
#[derive(Debug, Clone)]
pub struct Settings(Arc<Shared>);

/// Runs the tasks that write streaming HTTP responses, and tells them when to stop.
#[derive(Debug, Clone)]
pub struct Streams {
    /// The node waits for these tasks when it stops.
    pub tracker: Tasks,
    /// Cancelled when the node stops accepting requests. Streams to callers are closed then.
    pub closing: CancellationToken,
    /// Cancelled when the node stops. Streams to other nodes are closed then.
    pub stop: CancellationToken,
}

impl Settings {
    /// The settings of this node.
    pub fn of(shared: &Arc<Shared>) -> Self {
        Self(shared.clone())
    }

    /// Returns the current configuration. It can change at any time, so do not keep the result.
    #[must_use]
    pub fn config(&self) -> Arc<Config> {
        self.0.config()
    }

    /// Returns the timeout for a request whose caller has not specified one.
    #[must_use]
    pub fn client_timeout(&self) -> Duration {
        self.0.client_timeout()
    }

    /// The id of this node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.0.me.id
    }

    /// Returns the display name of `node`.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.0.name_of(node)
    }
}

impl Streams {
    /// Takes the task tracker and the cancellation tokens from `shared`.
    pub fn of(shared: &Shared) -> Self {
        let closing = shared.closing.clone();
        let stop = shared.stop.clone();
        Self { tracker: shared.tracker.clone(), closing, stop }
    }
}
