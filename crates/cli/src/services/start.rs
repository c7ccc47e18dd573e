//! Carries out the core's [`Start`] for a machine, before any of its nodes runs. `etcd/facts.rs`
//! gathers the facts of `paxosd etcd`, and this file those of `paxosd run`.

use std::fs;

use paxosd_config::{Config, MachineConfig, Url};
use paxosd_core::paxos::machines::{Directory, Intent, List, Order, Peers, Start, StartRefusal};
use paxosd_core::types::Role;
use paxosd_storage::roster;

use crate::output::exit::{Exit, Failure};
use crate::services::join::Joining;

/// Begins the lines of a join marker that have the URLs of peers.
pub(crate) const PEER_LINE: &str = "peer: ";

/// Decides, and lets `ask` call the peers for as long as the decision needs them.
pub(crate) fn decide(
    (directory, order): (Directory, Order),
    mut ask: impl FnMut() -> Result<Peers, Failure>,
) -> Result<Start, Failure> {
    let mut peers = Peers::NotAsked;
    loop {
        match Start::decide(directory, order, peers) {
            Start::Ask => peers = ask()?,
            start @ (Start::Form | Start::Join | Start::Resume | Start::Refuse(_)) => {
                return Ok(start);
            }
        }
    }
}

/// Prepares a machine of `paxosd run`. Its folders have its number, so they are never those of
/// another machine. And its file reaches new machines without a question.
pub(crate) fn prepare(config: &Config, own: &MachineConfig) -> Result<(), Failure> {
    let file = config.roster_file(&own.name);
    let directory = if roster::has_data(&config.data_dir, own.number()) {
        Directory::Member
    } else if roster::load(&file).is_some_and(|it| it.machines().len() > 1) {
        Directory::Wiped
    } else {
        Directory::Empty
    };
    let marker = config.join_marker(&own.node_name(Role::Learner));
    let text = marker.as_ref().and_then(|it| fs::read_to_string(it).ok()).unwrap_or_default();
    let urls = text.lines().filter_map(|it| it.strip_prefix(PEER_LINE)?.parse().ok());
    let peers: Vec<_> = urls.map(Url::peer_address).collect();
    let intent = match marker {
        None => Intent::New,
        Some(_) if peers.is_empty() => Intent::JoinByFile,
        Some(_) => Intent::JoinByCall,
    };
    let list = if config.machines.len() + peers.len() > 1 { List::Others } else { List::Alone };
    let order = Order { intent, list, has_address_of_another: false };
    let mut told = None;
    let ask = || Joining { config, own, has_number: true, peers: peers.clone() }.join(&mut told);
    match decide((directory, order), ask)? {
        Start::Resume => Ok(()),
        Start::Refuse(StartRefusal::NotListed) => {
            Err(Failure::new(Exit::Refused, format!("the cluster does not list {}", own.name))
                .hint("a removed machine needs a new folder from `paxosd init HOST --add`"))
        }
        Start::Refuse(why) => Err(Failure::new(Exit::Refused, why.to_string())
            .hint("give it a file with today's machines")
            .also_hint(&format!("for a new, empty cluster, delete {}", file.display()))),
        // An old table is void, because a restored cluster may be about to form.
        Start::Ask | Start::Form | Start::Join => {
            roster::store(&file, told.as_ref()).map_err(|it| anyhow::Error::new(it).into())
        }
    }
}
