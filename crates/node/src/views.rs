//! The parts of [`Shared`] that most services of the API need, without the rest.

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

/// Runs the tasks that write long responses.
#[derive(Debug, Clone)]
pub struct Streams {
    /// The node waits for these tasks when it stops.
    pub tracker: Tasks,
    /// Cancelled when the node takes no more requests. Streams to callers end then.
    pub closing: CancellationToken,
    /// Cancelled when the node stops. Streams to other nodes end then.
    pub stop: CancellationToken,
}

impl Settings {
    /// The settings of this node.
    pub fn of(shared: &Arc<Shared>) -> Self {
        Self(shared.clone())
    }

    /// The configuration can change, so ask again instead of keeping it.
    #[must_use]
    pub fn config(&self) -> Arc<Config> {
        self.0.config()
    }

    /// How long a call may take, unless its caller says otherwise.
    #[must_use]
    pub fn client_timeout(&self) -> Duration {
        self.0.client_timeout()
    }

    /// The id of this node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.0.me.id
    }

    /// The name of a node, for people.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.0.name_of(node)
    }
}

impl Streams {
    /// What the streams of this node need.
    pub fn of(shared: &Shared) -> Self {
        let (closing, stop) = (shared.closing.clone(), shared.stop.clone());
        Self { tracker: shared.tracker.clone(), closing, stop }
    }
}
