//! Rejects the gossip of duplicate processes, and reports them in the log and the metrics.
//!
//! A duplicate is a second process that uses the id of an existing node. The links detect it.

use std::collections::BTreeSet;
use std::sync::Arc;

use paxosd_core::gossip::{GossipMessage, Refusal};
use paxosd_core::types::{Incarnation, NodeId};
use paxosd_http::Address;
use paxosd_http::link::Claimant;
use tracing::warn;

use super::Shared;

/// The target of this module's log lines. It differs from the module's path, because users rely on
/// this name in `RUST_LOG` and in JSON logs.
const LOG_TARGET: &str = "paxosd_node::twins";

/// Rejects gossip from duplicates: second processes that use the id of an existing node.
pub(super) struct DuplicateGuard {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// The nodes whose duplicates have been logged already.
    logged_duplicates: BTreeSet<NodeId>,
}

impl DuplicateGuard {
    /// Creates the guard. Also registers this process as the real owner of its nodes' ids, so that
    /// any other process with one of these ids counts as a duplicate.
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        let config = shared.config();
        let others = shared.neighbours.others(shared.me.id);
        for node in others.iter().filter_map(|id| config.node(*id)).chain([&shared.me]) {
            shared.links.twins().runs(node.id, Address::new(&node.host, node.api_port));
        }
        Self { shared: shared.clone(), logged_duplicates: BTreeSet::new() }
    }

    /// Checks that `message` does not come from a duplicate process.
    pub(super) fn admit(&self, message: &GossipMessage) -> Result<(), Refusal> {
        // Let a message without a valid sender pass: gossip rejects it with a more precise reason.
        let Some(node) = message.sender_id.and_then(|id| NodeId::new(id).ok()) else {
            return Ok(());
        };
        let sender_record = message.nodes.get(&node.to_string());
        let address = sender_record
            .map(|sender_record| Address::new(&sender_record.address, sender_record.port));
        let twins = self.shared.links.twins();
        let is_admitted = match message.process.map(Incarnation) {
            Some(incarnation) => {
                twins.admit(Claimant { node, incarnation, address, from: None }).is_ok()
            }
            // Older releases do not say which process sent the message. Always accept such a
            // message if it has no node records, because it then changes nothing.
            None => message.nodes.is_empty() || twins.admits_unknown(node, address.as_ref()),
        };
        if is_admitted { Ok(()) } else { Err(Refusal::Twin(node)) }
    }

    /// Returns the address that this node really dials for `address`, for a log message. The two
    /// differ if the node there shares a port with the other nodes of its machine.
    fn dialled_address(&self, address: String) -> String {
        let parsed = address.parse::<Address>();
        parsed.map_or(address, |node| self.shared.called_at(&node.host, node.port).to_string())
    }

    /// Logs each new duplicate process once, and updates their metric.
    pub(super) fn log_new_duplicates(&mut self) {
        let twins = self.shared.links.twins().all();
        self.shared.metrics.twins(twins.len());
        let reported_before = std::mem::take(&mut self.logged_duplicates);
        for duplicate in twins {
            let Ok(node) = NodeId::new(duplicate.id.into()) else { continue };
            if !self.logged_duplicates.insert(node) || reported_before.contains(&node) {
                continue;
            }
            let from = duplicate.from.map(|from| format!(", which calls from {from}"));
            let text = format!(
                "{} is at {}, so this node ignores a second process with its id{}{}",
                self.shared.name_of(node),
                self.dialled_address(duplicate.node_address),
                duplicate
                    .address
                    .map_or_default(|address| format!(" at {}", self.dialled_address(address))),
                from.unwrap_or_default(),
            );
            warn!(target: LOG_TARGET, kind = "contested", peer = %node, "{text}");
            self.shared.ring.note("contested", Some(node), text);
        }
    }
}
