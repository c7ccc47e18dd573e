//! Exchanges epochs over HTTP with the machines to which there is no link.
//!
//! This lets a machine find out why it has no links:
//!
//! - The members refuse links from a removed machine. That machine learns of its removal from the
//!   epoch in their HTTP response.
//! - A machine that has formed a second cluster by mistake refuses the members' links. It learns of
//!   the original cluster from the epoch in their HTTP request.

use paxosd_core::types::machines::Machine;
use paxosd_storage::member_table::TableEpoch;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{PEER_RESPONSE_TIMEOUT, client_without_node_key, dialled};
use crate::Shared;

/// The path at which a proposer exchanges a [`KnownEpoch`].
pub const PATH: &str = "/members/epoch";

/// What one machine knows about the members.
#[derive(Debug, Serialize, Deserialize)]
pub struct KnownEpoch {
    /// The machine's newest epoch, or `None` while it knows no table of machines.
    pub epoch: Option<TableEpoch>,
    /// Whether the machine belongs to a cluster with etcd's flags that began with restored data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
}

impl KnownEpoch {
    fn of(shared: &Shared) -> Self {
        let epoch = shared.member_table.borrow().as_ref().map(TableEpoch::of);
        let has_succession =
            shared.epoch.borrow().as_ref().is_some_and(|it| it.succession.is_some());
        let is_restored = epoch.is_none() && has_succession && shared.config().is_from_flags();
        Self { epoch, is_restored }
    }
}

/// Handles another machine's request to exchange epochs, and returns this machine's epoch. `proven`
/// is the sender's epoch, if the sender has authenticated as a node.
pub fn answer(shared: &Shared, proven: Option<&TableEpoch>) -> KnownEpoch {
    if let Some(theirs) = proven {
        shared.update_membership_state(|life, own| life.on_proven_peer(own, theirs.epoch()));
    }
    KnownEpoch::of(shared)
}

/// Records a request with `is_restored` from a caller that has authenticated as a machine.
pub fn on_restored_peer(shared: &Shared) {
    shared.update_membership_state(|life, _| life.on_takeover_peer());
}

/// Sends this machine's epoch to `machine`, and adopts the epoch in the response if it is newer.
pub(super) async fn exchange_epoch_with(shared: &Shared, machine: &Machine) -> Option<()> {
    // Identify neither this node nor its cluster in the request, because the receiver may refuse a
    // node or a cluster that it does not know.
    let bearer = shared.neighbours.verifier.bearer_of(shared.me.id, &shared.access);
    let client = client_without_node_key(shared).showing(bearer);
    let path = format!("/proposer{PATH}");
    let body = json!(KnownEpoch::of(shared)).to_string();
    let reply = client
        .post_json(&dialled(&machine.address), &path, body.into(), PEER_RESPONSE_TIMEOUT)
        .await
        .ok()?;
    let theirs = serde_json::from_slice::<KnownEpoch>(&reply.body).ok()?.epoch?;
    let is_newer = shared.life.get().is_news(theirs.epoch());
    is_newer.then(|| shared.take_table(theirs.epoch()))
}
