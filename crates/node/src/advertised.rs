//! Tracks the client URLs at which callers reach each machine.
//!
//! With `callers.separate`, a machine's URLs may appear only in its own configuration file, so
//! gossip spreads them to the other machines. Each node also caches them in a file, so that it can
//! still list a machine that is down.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use paxosd_config::{Config, MachineConfig, NodeConfig, Url};
use paxosd_core::gossip::View;
use paxosd_core::types::Role;
use paxosd_storage::replace_file;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::Shared;
use super::clock::sleep_until_next_second;
use super::gossip::{Call, GossipHandle};

/// The gossip keys under which a client node publishes its URLs, one key for each URL.
const URL_GOSSIP_KEYS: [&str; 4] = ["url1", "url2", "url3", "url4"];

/// The file in the data directory that caches the URLs.
const URL_CACHE_FILE: &str = "client-urls.json";

/// The last known client URLs of each machine, by machine name.
pub type LastUrls = BTreeMap<String, Vec<String>>;

/// Starts a task that tracks the client URLs of all machines and saves them across restarts.
/// Returns a receiver for the URLs. They are saved because `etcdctl --cluster` skips a member that
/// has no URL.
pub fn remember(shared: &Arc<Shared>, gossip: GossipHandle) -> watch::Receiver<LastUrls> {
    let (last, receiver) = watch::channel(LastUrls::new());
    if shared.config().callers.separate {
        let following = track_urls(shared.clone(), gossip, last);
        let stopping = shared.stop.clone().run_until_cancelled_owned(following);
        shared.tracker.spawn(async { stopping.await.flatten().unwrap_or(()) });
    }
    receiver
}

/// Once a second, publishes the current URLs in `last`, and saves them if they have changed.
/// Returns only when the node stops.
async fn track_urls(
    shared: Arc<Shared>,
    gossip: GossipHandle,
    last: watch::Sender<LastUrls>,
) -> Option<()> {
    let file = shared.config().data_dir.join(URL_CACHE_FILE);
    let path = file.clone();
    let read = move || serde_json::from_slice(&fs::read(path).ok()?).ok();
    let mut stored: LastUrls = spawn_blocking(read).await.ok()?.unwrap_or_default();
    loop {
        let view = gossip.ask(Call::View).await?;
        let config = shared.config();
        let urls_of = |machine: &MachineConfig| {
            let urls = listed_urls((&config, &shared.me), &view, machine, &stored);
            (machine.name.clone(), urls)
        };
        let known: LastUrls = config.machines.iter().map(urls_of).collect();
        last.send_replace(known.clone());
        if known != stored {
            let path = file.clone();
            let text = serde_json::to_vec(&known).ok()?;
            let write = move || replace_file(&path, &text);
            if spawn_blocking(write).await.ok()?.is_ok() {
                stored = known;
            }
        }
        sleep_until_next_second().await;
    }
}

/// Returns the gossip entries with which the node `me` advertises its client URLs. If there are
/// fewer URLs than gossip keys, the remaining keys get an empty value.
pub(super) fn gossip_entries(config: &Config, me: &NodeConfig) -> Vec<(&'static str, String)> {
    if !config.callers.separate || me.role != Role::Client {
        return Vec::new();
    }
    let mut urls = config
        .machine_of(&me.name)
        .into_iter()
        .flat_map(|machine| configured_urls(config, machine));
    URL_GOSSIP_KEYS.map(|key| (key, urls.next().unwrap_or_default())).into()
}

/// Returns the current client URLs of `machine` in parsed form, without using the cached ones.
#[must_use]
pub fn client_urls(me: (&Config, &NodeConfig), view: &View, machine: &MachineConfig) -> Vec<Url> {
    Url::all_in(&listed_urls(me, view, machine, &LastUrls::new())).collect()
}

/// Returns the client URLs of `machine`, as the node `me` knows them.
///
/// They come from the configuration if possible, otherwise from gossip, and otherwise from the
/// cache `last`. The result is empty if none of these has them.
#[must_use]
pub fn listed_urls(
    (config, me): (&Config, &NodeConfig),
    view: &View,
    machine: &MachineConfig,
    last: &LastUrls,
) -> Vec<String> {
    let is_in_file = !config.callers.separate
        || !machine.client_urls.is_empty()
        || machine.node_names().contains(&me.name);
    if is_in_file {
        return configured_urls(config, machine);
    }
    let id = config.named(&machine.node_name(Role::Client)).map(|client| client.id);
    let gossiped = view.nodes.iter().find(|node| Some(node.member.id) == id);
    let urls = URL_GOSSIP_KEYS.iter().filter_map(|key| gossiped?.metadata.get(*key));
    let urls: Vec<String> = urls.filter(|url| !url.is_empty()).cloned().collect();
    last.get(&machine.name).filter(|_| urls.is_empty()).cloned().unwrap_or(urls)
}

/// Returns the client URLs of `machine` according to this node's configuration file.
fn configured_urls(config: &Config, machine: &MachineConfig) -> Vec<String> {
    let sockets = &config.callers.sockets;
    if !sockets.is_empty() && machine.client_urls.is_empty() && machine.listen_urls.is_empty() {
        return sockets.iter().map(|path| format!("unix://{path}")).collect();
    }
    config.client_urls(machine).iter().map(Url::to_string).collect()
}
