//! Carries out the leader's queries for the format version that another node allows.
//!
//! The query is a request for `/health`, which every release answers. A new kind of frame would
//! make an older binary close its link.

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::Config;
use paxosd_core::paxos::proposer::{FormatQuery, FormatReply};
use paxosd_core::types::{FormatVersion, NodeId};
use serde::Deserialize;
use tokio::sync::mpsc;
use tracing::debug;

use crate::Shared;

/// The path of the query. The option spares a client node its check of the quorum.
const QUERY_PATH: &str = "/health?serializable=true";

/// How long a node may take to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The fields of `/health` that the query needs.
#[derive(Deserialize)]
struct Health {
    /// The id of the responding node.
    id: u8,
    /// Absent up to version 0.4.0.
    format_version_allowed: Option<u32>,
}

/// Returns the highest format version that a node with `config` allows.
#[must_use]
pub fn allowed_by(config: &Config) -> FormatVersion {
    FormatVersion::new(u32::try_from(config.cluster.format_max).unwrap_or(u32::MAX))
}

/// Starts a task that carries out `query`, and sends the result to `replies`.
pub(super) fn start_query(
    shared: &Arc<Shared>,
    query: FormatQuery,
    replies: mpsc::Sender<(FormatQuery, FormatReply)>,
) {
    let node = shared.clone();
    shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(async move {
        let reply = ask(&node, query.node).await.unwrap_or(FormatReply::NoResponse);
        debug!(node = %query.node, ?reply, "asked which format version the node allows");
        replies.send((query, reply)).await.ok();
    }));
}

/// Asks `node`. Returns `None` if that node does not respond at its address.
async fn ask(shared: &Shared, node: NodeId) -> Option<FormatReply> {
    if shared.neighbours.has(node) {
        // The nodes of a process have the same file and the same environment.
        return Some(FormatReply::Allows(allowed_by(&shared.config())));
    }
    let address = shared.peers.known().0.get(&node)?.address.clone();
    // An unhealthy node responds with 503, but with the same fields.
    let response = shared.http.get(&address, QUERY_PATH, QUERY_TIMEOUT).await.ok()?;
    let health: Health = serde_json::from_slice(&response.body).ok()?;
    let allowed = health.format_version_allowed.map(FormatVersion::new);
    let reply = allowed.map_or(FormatReply::OldBinary, FormatReply::Allows);
    (health.id == node.get()).then_some(reply)
}
