//! Keeps the gossip of twins out, and reports them in the log and the metrics.
//!
//! A twin is a second process with the id of a node. The links find it (`http/link/twins.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use paxosd_core::gossip::{GossipMessage, Refusal};
use paxosd_core::types::{Incarnation, NodeId};
use paxosd_http::Address;
use paxosd_http::link::Claimant;
use tracing::warn;

use super::Shared;

/// What the gossip task knows about twins.
pub(super) struct TwinWatch {
    shared: Arc<Shared>,
    /// The nodes whose twins are in the log already.
    reported: BTreeSet<NodeId>,
}

impl TwinWatch {
    /// Tells the links which nodes run in this process.
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        let config = shared.config();
        let others = shared.neighbours.others(shared.me.id);
        for node in others.iter().filter_map(|id| config.node(*id)).chain([&shared.me]) {
            shared.links.twins().runs(node.id, Address::new(&node.host, node.api_port));
        }
        Self { shared: shared.clone(), reported: BTreeSet::new() }
    }

    /// Checks that `message` does not come from a twin.
    pub(super) fn admit(&self, message: &GossipMessage) -> Result<(), Refusal> {
        // Gossip refuses such a message itself, with a better reason.
        let Some(node) = message.sender_id.and_then(|id| NodeId::new(id).ok()) else {
            return Ok(());
        };
        let own = message.nodes.get(&node.to_string());
        let address = own.map(|own| Address::new(&own.address, own.port));
        let twins = self.shared.links.twins();
        let is_admitted = match message.process.map(Incarnation) {
            Some(incarnation) => {
                twins.admit(Claimant { node, incarnation, address, from: None }).is_ok()
            }
            // A message without records changes nothing.
            None => message.nodes.is_empty() || twins.admits_unknown(node, address.as_ref()),
        };
        if is_admitted { Ok(()) } else { Err(Refusal::Twin(node)) }
    }

    fn called_at(&self, address: String) -> String {
        let parsed = address.parse::<Address>();
        parsed.map_or(address, |it| self.shared.called_at(&it.host, it.port).to_string())
    }

    /// Logs each new twin once, and sets the metric.
    pub(super) fn report(&mut self) {
        let twins = self.shared.links.twins().all();
        self.shared.metrics.twins(twins.len());
        let before = std::mem::take(&mut self.reported);
        for twin in twins {
            let Ok(node) = NodeId::new(twin.id.into()) else { continue };
            if !self.reported.insert(node) || before.contains(&node) {
                continue;
            }
            let from = twin.from.map(|from| format!(", which calls from {from}"));
            let text = format!(
                "{} is at {}, so this node ignores a second process with its id{}{}",
                self.shared.name_of(node),
                self.called_at(twin.node_address),
                twin.address.map(|it| format!(" at {}", self.called_at(it))).unwrap_or_default(),
                from.unwrap_or_default(),
            );
            warn!(kind = "contested", peer = %node, "{text}");
            self.shared.ring.note("contested", Some(node), text);
        }
    }
}
