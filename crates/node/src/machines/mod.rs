//! The proposer's tasks for the table of machines. [`Roster`] decides; they store it, spread it,
//! and try new addresses.
//!
//! `calls` takes a call to the leader, `joins` lets a new machine in, and `report` tells people
//! what waits. `epochs` reaches the machines that have no link.

pub mod calls;
pub mod epochs;
pub mod joins;
pub mod report;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use paxosd_core::paxos::machines::{MACHINES_KEY, Roster, file_report};
use paxosd_core::types::Role;
use paxosd_core::types::machines::{Machine, PeerAddress};
use paxosd_http::{Address, ClusterId, HttpClient};
use paxosd_storage::roster::{TableEpoch, store};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tracing::{info, warn};

use super::Shared;
use super::clock::next_second;
use super::gossip::{Call, GossipHandle};
use super::start::client_limits;

/// Where a learner takes an epoch from a machine that it may not know.
pub const EPOCH_PATH: &str = "/peer/epoch";

/// How long another machine may take for a short response.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a machine that has answered is not told the same epoch again.
const TELL_PAUSE: Duration = Duration::from_secs(30);

/// How long one attempt to apply an edit may take.
const EDIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The kind of its events.
const KIND: &str = "machines";

pub(super) fn start(shared: &Arc<Shared>, gossip: &GossipHandle) {
    if shared.me.role != Role::Proposer {
        return;
    }
    let (node, gossip) = (shared.clone(), gossip.clone());
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("keeper of the machines");
        let all = async {
            tokio::join!(
                publish(&node, &gossip),
                keep(&node),
                epochs::compare(&node),
                look_around(&node, &gossip),
                apply_edits(&node, &gossip)
            )
        };
        node.stop.run_until_cancelled(Box::pin(all)).await;
    });
}

/// Tells the other proposers what this machine lists.
async fn publish(shared: &Shared, gossip: &GossipHandle) -> Option<()> {
    let (mut rosters, mut configs) = (shared.roster.subscribe(), shared.config_changes());
    loop {
        tokio::select! {
            changed = rosters.changed() => changed.ok()?,
            changed = configs.changed() => changed.ok()?,
        }
        let of_file = || Some(file_report(&shared.config().lines()?));
        if let Some(report) = shared.roster().map(|it| it.report()).or_else(of_file) {
            gossip.0.send(Call::Publish(vec![(MACHINES_KEY, report)])).await.ok()?;
        }
    }
}

/// Stores each change of the roster, and tells the other nodes of this machine its epoch.
async fn keep(shared: &Shared) -> Option<()> {
    let (mut rosters, mut announced, mut has_failed) = (shared.roster.subscribe(), None, false);
    loop {
        let (roster, config) = (rosters.borrow_and_update().clone(), shared.config());
        let epoch = roster.as_ref().map(|it| it.epoch().id());
        let has_started =
            |it: &&Roster| it.own().nodes.iter().all(|node| shared.neighbours.is_up(*node));
        if let Some(roster) = roster.as_ref().filter(|_| announced != epoch).filter(has_started) {
            announced = epoch;
            shared.send_now(epoch, roster.announcements().into());
            note(shared, report::described(roster));
        }
        let file = config.roster_file(&config.machine_of(&shared.me.name)?.name);
        let stored = spawn_blocking(move || store(&file, roster.as_ref())).await.ok()?;
        if let Some(error) = stored.as_ref().err().filter(|_| !has_failed) {
            warn!(%error, "cannot store the table of machines; this node keeps trying");
        }
        has_failed = stored.is_err();
        tokio::select! {
            changed = rosters.changed() => changed.ok()?,
            () = next_second(), if has_failed || epoch.is_some() && announced != epoch => {}
        }
    }
}

/// Tries the new addresses of machines, and tells the epoch to those that may have slept.
async fn look_around(shared: &Shared, gossip: &GossipHandle) -> Option<()> {
    let mut told = BTreeMap::<(u64, u64), Instant>::new();
    loop {
        let roster = next_roster(shared).await?;
        shared.metrics.members_pending(report::pending_nodes(&roster));
        told.retain(|_, at| at.elapsed() < TELL_PAUSE);
        let epoch = roster.epoch().number();
        let mut sleepers = roster.sleepers(&gossip.ask(Call::View).await?.published(MACHINES_KEY));
        sleepers.retain(|it| !told.contains_key(&(it.number, epoch)));
        let (answered, _) = tokio::join!(
            join_all(sleepers.iter().map(|it| tell(shared, &roster, it))),
            join_all(roster.moving().map(|it| try_address(shared, &roster, it)))
        );
        told.extend(answered.into_iter().flatten().map(|number| ((number, epoch), Instant::now())));
    }
}

/// Returns the number of `machine` if it has answered.
async fn tell(shared: &Shared, roster: &Roster, machine: &Machine) -> Option<u64> {
    // The call names no node, because that machine would refuse one that it does not list.
    let client = keyless_client(shared).showing(shared.access.bearer());
    let (path, body) =
        (format!("/learner{EPOCH_PATH}"), json!({ "epoch": TableEpoch::of(roster) }));
    let reply = client
        .post_json(&dialled(&machine.address), &path, body.to_string().into(), TIMEOUT)
        .await
        .ok()?;
    (!reply.status.is_server_error()).then_some(machine.number)
}

async fn try_address(shared: &Shared, roster: &Roster, machine: &Machine) -> Option<()> {
    let cluster = ClusterId::new(&roster.epoch().cluster);
    cluster.set_epoch(roster.epoch().id().founded);
    let client = keyless_client(shared).within(cluster);
    let reply = client.get(&dialled(&machine.address), "/proposer/health", TIMEOUT).await.ok()?;
    let health: Value = serde_json::from_slice(&reply.body).ok()?;
    if *health.get("name")? == format!("{}{}", Role::Proposer, machine.number) {
        shared.change_roster(|roster| roster.iter_mut().for_each(|it| it.on_arrived(machine)));
    }
    Some(())
}

/// Asks the leader to apply the edit of this machine, once most machines have it. The leader also
/// ends the moves whose machines have arrived.
async fn apply_edits(shared: &Shared, gossip: &GossipHandle) -> Option<()> {
    let mut last_refusal = None;
    loop {
        let roster = next_roster(shared).await?;
        if let Some(call) = roster.arrival().filter(|_| shared.leader_node() == Some(shared.me.id))
        {
            calls::ask_leader(shared, call, EDIT_TIMEOUT).await;
        }
        if roster.edit().is_empty() || roster.table().numbered(roster.own().number).is_none() {
            continue;
        }
        let view = gossip.ask(Call::View).await?;
        let Some(call) = roster.confirmed_edit(&view.published(MACHINES_KEY)) else { continue };
        let refusal = calls::ask_leader(shared, call, EDIT_TIMEOUT).await.result.err();
        if let Some(why) = refusal.as_ref().filter(|_| refusal != last_refusal) {
            note(shared, format!("the edit of the machines waits: {why}"));
        }
        last_refusal = refusal;
    }
}

/// The roster in about a second. A cluster without a table has no wake-ups.
async fn next_roster(shared: &Shared) -> Option<Roster> {
    next_second().await;
    shared.roster.subscribe().wait_for(Option::is_some).await.ok()?.clone()
}

/// A client for an address at which anybody may listen.
fn keyless_client(shared: &Shared) -> HttpClient {
    HttpClient::with_tls(&client_limits(&shared.config()), shared.access.tls()).reading(64 << 10)
}

#[must_use]
pub fn dialled(address: &PeerAddress) -> Address {
    Address::new(&address.host, address.port)
}

fn note(shared: &Shared, text: String) {
    info!(kind = KIND, "{text}");
    shared.ring.note(KIND, None, text);
}
