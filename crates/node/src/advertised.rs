//! The URLs at which callers reach each machine. With `callers.separate`, only a machine's own file
//! may have them, so gossip spreads them. A file keeps them for the time when a machine is down.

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
use super::clock::next_second;
use super::gossip::{Call, GossipHandle};

/// The keys in gossip, one for each URL.
const KEYS: [&str; 4] = ["url1", "url2", "url3", "url4"];

const FILE: &str = "client-urls.json";

/// The URLs that each machine had when this one last heard of it, by its name.
pub type LastUrls = BTreeMap<String, Vec<String>>;

/// Keeps these URLs across restarts. `etcdctl --cluster` skips a member that has none.
pub fn remember(shared: &Arc<Shared>, gossip: GossipHandle) -> watch::Receiver<LastUrls> {
    let (last, receiver) = watch::channel(LastUrls::new());
    if shared.config().callers.separate {
        let following = follow(shared.clone(), gossip, last);
        let stopping = shared.stop.clone().run_until_cancelled_owned(following);
        shared.tracker.spawn(async { stopping.await.flatten().unwrap_or(()) });
    }
    receiver
}

async fn follow(
    shared: Arc<Shared>,
    gossip: GossipHandle,
    last: watch::Sender<LastUrls>,
) -> Option<()> {
    let file = shared.config().data_dir.join(FILE);
    let path = file.clone();
    let read = move || serde_json::from_slice(&fs::read(path).ok()?).ok();
    let mut stored: LastUrls = spawn_blocking(read).await.ok()?.unwrap_or_default();
    loop {
        let (view, config) = (gossip.ask(Call::View).await?, shared.config());
        let urls_of = |machine: &MachineConfig| {
            let urls = listed_urls((&config, &shared.me), &view, machine, &stored);
            (machine.name.clone(), urls)
        };
        let known: LastUrls = config.machines.iter().map(urls_of).collect();
        last.send_replace(known.clone());
        if known != stored {
            let (path, text) = (file.clone(), serde_json::to_vec(&known).ok()?);
            let write = move || replace_file(&path, &text);
            if spawn_blocking(write).await.ok()?.is_ok() {
                stored = known;
            }
        }
        next_second().await;
    }
}

/// What the node `me` tells the others.
pub(super) fn facts(config: &Config, me: &NodeConfig) -> Vec<(&'static str, String)> {
    if !config.callers.separate || me.role != Role::Client {
        return Vec::new();
    }
    let mut urls = config.machine_of(&me.name).into_iter().flat_map(|it| in_file(config, it));
    KEYS.map(|key| (key, urls.next().unwrap_or_default())).into()
}

/// The ports at which callers reach `machine` now.
#[must_use]
pub fn client_urls(me: (&Config, &NodeConfig), view: &View, machine: &MachineConfig) -> Vec<Url> {
    Url::all_in(&listed_urls(me, view, machine, &LastUrls::new())).collect()
}

/// The URLs of `machine`, as the node `me` knows them. There are none until it has heard of them.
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
        return in_file(config, machine);
    }
    let id = config.named(&machine.node_name(Role::Client)).map(|client| client.id);
    let told = view.nodes.iter().find(|node| Some(node.member.id) == id);
    let urls = KEYS.iter().filter_map(|key| told?.metadata.get(*key));
    let urls: Vec<String> = urls.filter(|url| !url.is_empty()).cloned().collect();
    last.get(&machine.name).filter(|_| urls.is_empty()).cloned().unwrap_or(urls)
}

fn in_file(config: &Config, machine: &MachineConfig) -> Vec<String> {
    let sockets = &config.callers.sockets;
    if !sockets.is_empty() && machine.client_urls.is_empty() && machine.listen_urls.is_empty() {
        return sockets.iter().map(|path| format!("unix://{path}")).collect();
    }
    config.client_urls(machine).iter().map(Url::to_string).collect()
}
