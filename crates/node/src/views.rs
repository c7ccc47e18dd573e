//! The parts of [`Shared`] that most services of the API need, without the rest.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Shared;
use super::tasks::Tasks;
use crate::config::Config;
use crate::types::NodeId;

/// Reads the current configuration, and the names of nodes.
#[derive(Debug, Clone)]
pub(crate) struct Settings(Arc<Shared>);

/// Runs the tasks that write long responses.
#[derive(Debug, Clone)]
pub(crate) struct Streams {
    /// The node waits for these tasks when it stops.
    pub(crate) tracker: Tasks,
    /// Cancelled when the node takes no more requests. Streams to callers end then.
    pub(crate) closing: CancellationToken,
    /// Cancelled when the node stops. Streams to other nodes end then.
    pub(crate) stop: CancellationToken,
}

impl Settings {
    pub(crate) fn of(shared: &Arc<Shared>) -> Self {
        Self(shared.clone())
    }

    /// The configuration can change, so ask again instead of keeping it.
    pub(crate) fn config(&self) -> Arc<Config> {
        self.0.config()
    }

    /// How long a call may take, unless its caller says otherwise.
    pub(crate) fn client_timeout(&self) -> Duration {
        self.0.client_timeout()
    }

    /// The id of this node.
    pub(crate) fn me(&self) -> NodeId {
        self.0.me.id
    }

    /// The name of a node, for people.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.0.name_of(node)
    }
}

impl Streams {
    pub(crate) fn of(shared: &Shared) -> Self {
        let (closing, stop) = (shared.closing.clone(), shared.stop.clone());
        Self { tracker: shared.tracker.clone(), closing, stop }
    }
}
