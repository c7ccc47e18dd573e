//! The proposer's tasks for the cluster's table of machines.
//!
//! The core's [`LocalMemberTable`], the local member table, makes the decisions. These tasks store
//! the table, spread it to other machines, probe changed addresses, and apply edits of the
//! configuration file.
//!
//! - `calls` forwards a call that changes the machines to the leader, and runs it there.
//! - `joins` admits a new machine.
//! - `epochs` exchanges epochs with the machines to which there is no link.
//! - `report` describes the table and pending changes for operators.

pub mod calls;
pub mod epochs;
pub mod joins;
pub mod report;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use paxosd_core::paxos::machines::{LocalMemberTable, MACHINES_KEY, file_report};
use paxosd_core::types::Role;
use paxosd_core::types::machines::{Machine, PeerAddress};
use paxosd_http::{Address, ClusterId, HttpClient};
use paxosd_storage::member_table::{TableEpoch, store};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tracing::{info, warn};

use super::Shared;
use super::clock::sleep_until_next_second;
use super::gossip::{Call, GossipHandle};
use super::start::client_limits;

/// The path at which a learner accepts a newer epoch. The sender may be a machine that the learner
/// does not know yet.
pub const EPOCH_PATH: &str = "/peer/epoch";

/// How long another machine may take for a short response.
const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// After a machine has acknowledged an epoch, the same epoch is not sent to it again for this long.
const EPOCH_RESEND_PAUSE: Duration = Duration::from_secs(30);

/// The timeout for one attempt to apply a change of the machines in the configuration file.
const EDIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The event kind under which changes of the machines are logged.
const EVENT_KIND: &str = "machines";

/// On a proposer, starts the task that maintains this machine's copy of the table of machines.
pub(super) fn start(shared: &Arc<Shared>, gossip: &GossipHandle) {
    if shared.me.role != Role::Proposer {
        return;
    }
    let node = shared.clone();
    let gossip = gossip.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("keeper of the machines");
        let all = async {
            tokio::join!(
                publish_machines(&node, &gossip),
                save_and_announce_member_table(&node),
                epochs::exchange_epochs_periodically(&node),
                probe_moving_and_update_outdated(&node, &gossip),
                apply_edits(&node, &gossip)
            )
        };
        node.stop.run_until_cancelled(Box::pin(all)).await;
    });
}

/// Gossips this machine's view of the cluster's machines, whenever its table of machines or its
/// configuration changes. The other proposers need it to see whether most machines have the same
/// edit in their configuration files.
async fn publish_machines(shared: &Shared, gossip: &GossipHandle) -> Option<()> {
    let mut member_tables = shared.member_table.subscribe();
    let mut configs = shared.config_changes();
    loop {
        tokio::select! {
            changed = member_tables.changed() => changed.ok()?,
            changed = configs.changed() => changed.ok()?,
        }
        let from_file = || Some(file_report(&shared.config().lines()?));
        if let Some(report) =
            shared.member_table().map(|member_table| member_table.report()).or_else(from_file)
        {
            gossip.0.send(Call::Publish(vec![(MACHINES_KEY, report)])).await.ok()?;
        }
    }
}

/// Saves each change of this machine's copy of the table of machines to disk. Also announces each
/// new epoch to this machine's nodes, once they have all started.
async fn save_and_announce_member_table(shared: &Shared) -> Option<()> {
    let mut member_tables = shared.member_table.subscribe();
    let mut announced = None;
    let mut has_failed = false;
    loop {
        let member_table = member_tables.borrow_and_update().clone();
        let config = shared.config();
        let epoch = member_table.as_ref().map(|member_table| member_table.epoch().id());
        let has_started = |member_table: &&LocalMemberTable| {
            member_table.own().nodes.iter().all(|node| shared.neighbours.is_up(*node))
        };
        if let Some(member_table) =
            member_table.as_ref().filter(|_| announced != epoch).filter(has_started)
        {
            announced = epoch;
            shared.send_now(epoch, member_table.announcements().into());
            log_machines_event(shared, report::describe_table(member_table));
        }
        let file = config.member_table_file(&config.machine_of(&shared.me.name)?.name);
        let stored = spawn_blocking(move || store(&file, member_table.as_ref())).await.ok()?;
        if let Some(error) = stored.as_ref().err().filter(|_| !has_failed) {
            warn!(%error, "cannot store the table of machines; this node keeps trying");
        }
        has_failed = stored.is_err();
        tokio::select! {
            changed = member_tables.changed() => changed.ok()?,
            () = sleep_until_next_second(),
                if has_failed || epoch.is_some() && announced != epoch => {}
        }
    }
}

/// Once a second, does two things:
///
/// - Checks whether machines that are changing their address respond at the new address.
/// - Sends the current epoch to machines that report an older one. Such a machine may have been
///   down for so long that it knows no current member to ask.
async fn probe_moving_and_update_outdated(shared: &Shared, gossip: &GossipHandle) -> Option<()> {
    // When each machine acknowledged an epoch, by machine number and epoch number.
    let mut acknowledged = BTreeMap::<(u64, u64), Instant>::new();
    loop {
        let member_table = poll_member_table(shared).await?;
        shared.metrics.members_pending(report::pending_node_count(&member_table));
        acknowledged.retain(|_, at| at.elapsed() < EPOCH_RESEND_PAUSE);
        let epoch = member_table.epoch().number();
        let mut outdated =
            member_table.sleepers(&gossip.ask(Call::View).await?.published(MACHINES_KEY));
        outdated.retain(|machine| !acknowledged.contains_key(&(machine.number, epoch)));
        let (responded, _) = tokio::join!(
            join_all(outdated.iter().map(|machine| send_epoch(shared, &member_table, machine))),
            join_all(member_table.moving().map(|machine| probe_new_address(
                shared,
                &member_table,
                machine
            )))
        );
        acknowledged.extend(
            responded.into_iter().flatten().map(|number| ((number, epoch), Instant::now())),
        );
    }
}

/// Sends the current epoch to `machine`. Returns the machine's number if it has responded.
async fn send_epoch(
    shared: &Shared,
    member_table: &LocalMemberTable,
    machine: &Machine,
) -> Option<u64> {
    // Do not identify this node in the request. The receiver's table of machines is outdated, and
    // it would refuse a node that it does not know.
    let client = client_without_node_key(shared).showing(shared.access.bearer());
    let path = format!("/learner{EPOCH_PATH}");
    let body = json!({ "epoch": TableEpoch::of(member_table) });
    let reply = client
        .post_json(
            &dialled(&machine.address),
            &path,
            body.to_string().into(),
            PEER_RESPONSE_TIMEOUT,
        )
        .await
        .ok()?;
    (!reply.status.is_server_error()).then_some(machine.number)
}

/// Checks whether `machine`, whose address is being changed, responds at the new address. If so,
/// records that in this machine's copy of the table of machines.
async fn probe_new_address(
    shared: &Shared,
    member_table: &LocalMemberTable,
    machine: &Machine,
) -> Option<()> {
    let cluster = ClusterId::new(&member_table.epoch().cluster);
    cluster.set_epoch(member_table.epoch().id().founded);
    let client = client_without_node_key(shared).within(cluster);
    let reply = client
        .get(&dialled(&machine.address), "/proposer/health", PEER_RESPONSE_TIMEOUT)
        .await
        .ok()?;
    let health: Value = serde_json::from_slice(&reply.body).ok()?;
    if *health.get("name")? == format!("{}{}", Role::Proposer, machine.number) {
        shared.change_member_table(|member_table| {
            if let Some(member_table) = member_table {
                member_table.on_arrived(machine);
            }
        });
    }
    Some(())
}

/// When the machines in the configuration file were edited, asks the leader to apply the edit, once
/// most machines have the same edit. On the leader, also completes the address change of each
/// machine that responds at its new address.
async fn apply_edits(shared: &Shared, gossip: &GossipHandle) -> Option<()> {
    let mut last_refusal = None;
    loop {
        let member_table = poll_member_table(shared).await?;
        if let Some(call) =
            member_table.arrival().filter(|_| shared.leader_node() == Some(shared.me.id))
        {
            calls::ask_leader(shared, call, EDIT_TIMEOUT).await;
        }
        if member_table.edit().is_empty()
            || member_table.table().numbered(member_table.own().number).is_none()
        {
            continue;
        }
        let view = gossip.ask(Call::View).await?;
        let Some(call) = member_table.confirmed_edit(&view.published(MACHINES_KEY)) else {
            continue;
        };
        let refusal = calls::ask_leader(shared, call, EDIT_TIMEOUT).await.result.err();
        if let Some(why) = refusal.as_ref().filter(|_| refusal != last_refusal) {
            log_machines_event(shared, format!("the edit of the machines waits: {why}"));
        }
        last_refusal = refusal;
    }
}

/// Waits about a second, and returns this machine's copy of the table of machines. If the cluster
/// has no such table yet, waits for one, so that polling loops do not wake up needlessly.
async fn poll_member_table(shared: &Shared) -> Option<LocalMemberTable> {
    sleep_until_next_second().await;
    shared.member_table.subscribe().wait_for(Option::is_some).await.ok()?.clone()
}

/// Creates an HTTP client that does not send the secret key with which nodes authenticate each
/// other. Use it for an address at which any process may be listening.
fn client_without_node_key(shared: &Shared) -> HttpClient {
    HttpClient::with_tls(&client_limits(&shared.config()), shared.access.tls()).reading(64 << 10)
}

/// Converts a machine's peer address into the address that the HTTP client dials.
#[must_use]
pub fn dialled(address: &PeerAddress) -> Address {
    Address::new(&address.host, address.port)
}

fn log_machines_event(shared: &Shared, text: String) {
    info!(kind = EVENT_KIND, "{text}");
    shared.ring.note(EVENT_KIND, None, text);
}
