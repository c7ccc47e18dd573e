//! The daemon's part of the cluster's table of machines: storing it, and the HTTP calls about it.
//!
//! The core's coordinator, which the proposer's task hosts, decides when these calls are made.
//!
//! - `calls` sends a call that changes the machines to the leader.
//! - `contacts` sends epochs to other machines, and probes their new addresses.
//! - `epochs` exchanges epochs with a machine to which there is no link.
//! - `joins` admits a new machine.
//! - `report` describes the table and pending changes for operators.
//! - `takeover` responds to a member that is taking over from etcd.

pub mod calls;
pub(crate) mod contacts;
pub mod epochs;
pub mod joins;
pub mod report;
pub mod takeover;

use std::sync::Arc;
use std::time::Duration;

use paxosd_core::types::Role;
use paxosd_core::types::machines::PeerAddress;
use paxosd_http::{Address, HttpClient};
use paxosd_storage::member_table::store;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::Shared;
use super::clock::sleep_until_next_second;
use super::start::client_limits;

/// The path at which a learner accepts a newer epoch. The sender may be a machine that the learner
/// does not know yet.
pub const EPOCH_PATH: &str = "/peer/epoch";

/// How long another machine may take for a short response.
const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The event kind under which changes of the machines are logged.
const EVENT_KIND: &str = "machines";

/// On a proposer, starts the task that stores this machine's copy of the table of machines.
pub(super) fn start(shared: &Arc<Shared>) {
    if shared.me.role != Role::Proposer {
        return;
    }
    let node = shared.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("keeper of the machines");
        node.stop.run_until_cancelled(save_member_table(&node)).await;
    });
}

/// Saves each change of this machine's copy of the table of machines to disk.
async fn save_member_table(shared: &Shared) -> Option<()> {
    let mut member_tables = shared.member_table.subscribe();
    let mut has_failed = false;
    loop {
        let member_table = member_tables.borrow_and_update().clone();
        let config = shared.config();
        let file = config.member_table_file(&config.machine_of(&shared.me.name)?.name);
        let stored = spawn_blocking(move || store(&file, member_table.as_ref())).await.ok()?;
        if let Some(error) = stored.as_ref().err().filter(|_| !has_failed) {
            warn!(%error, "cannot store the table of machines; this node keeps trying");
        }
        has_failed = stored.is_err();
        tokio::select! {
            changed = member_tables.changed() => changed.ok()?,
            () = sleep_until_next_second(), if has_failed => {}
        }
    }
}

/// Creates an HTTP client that does not send the secret key with which nodes authenticate each
/// other. Use it for an address at which any process may be listening.
fn client_without_node_key(shared: &Shared) -> HttpClient {
    HttpClient::with_tls(&client_limits(&shared.config()), shared.access.tls()).reading(64 << 10)
}

/// Returns the cluster id of the etcd whose peer port is at `peer`, in hexadecimal digits. Returns
/// `None` if no etcd responds there.
pub async fn etcd_cluster_id(client: &HttpClient, peer: &Address) -> Option<String> {
    let reply = client.get(peer, "/members", PEER_RESPONSE_TIMEOUT).await.ok()?;
    Some(reply.headers.get("x-etcd-cluster-id")?.to_str().ok()?.to_owned())
}

/// Converts a machine's peer address into the address that the HTTP client dials.
#[must_use]
pub fn dialled(address: &PeerAddress) -> Address {
    Address::new(&address.host, address.port)
}

pub(crate) fn log_event(shared: &Shared, text: String) {
    info!(kind = EVENT_KIND, "{text}");
    shared.ring.note(EVENT_KIND, None, text);
}
