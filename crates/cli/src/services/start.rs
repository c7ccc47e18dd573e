//! Decides whether a machine forms, joins or resumes a cluster, before any of its nodes runs.
//!
//! The decision itself is the core's [`Start`]. This file gathers its input for `paxosd run`, and
//! `etcd/facts.rs` does so for `paxosd etcd`.

use std::fs;

use paxosd_config::{Config, MachineConfig, Url};
use paxosd_core::paxos::machines::{Directory, Intent, List, Order, Peers, Start, StartRefusal};
use paxosd_core::types::Role;
use paxosd_storage::member_table;

use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::join::JoiningMachine;

/// The prefix of the lines in a join marker that contain the URL of a peer.
pub(crate) const PEER_LINE_PREFIX: &str = "peer: ";

/// What a machine with data prints when its single join request has failed.
const NOT_ADMITTED_NOTE: &str = "note: no member has admitted this machine, so it starts from its \
    own files. If `paxosd why` reports that it has not started, restart it while the cluster has a \
    leader";

/// Runs `Start::decide`, and calls `query_peers` whenever the decision needs a response from the
/// peers. Never returns `Start::Ask`.
pub(crate) fn decide_start_querying_peers(
    directory: Directory,
    order: Order,
    mut query_peers: impl FnMut() -> Result<Peers, Failure>,
) -> Result<Start, Failure> {
    let mut peers = Peers::NotAsked;
    loop {
        match Start::decide(directory, order, peers) {
            Start::Ask => peers = query_peers()?,
            start @ (Start::Form
            | Start::Join
            | Start::Resume
            | Start::ResumeAndAsk
            | Start::Refuse(_)) => {
                return Ok(start);
            }
        }
    }
}

/// Prepares a machine of `paxosd run`: joins the cluster if necessary, and stores the table of
/// machines.
///
/// `paxosd etcd` makes two further checks, which `paxosd run` does not need:
/// - Whether the data belongs to this machine. Here, the directory names contain the machine's
///   number.
/// - Whether the peers know of new machines. Here, the configuration file lists them.
pub(crate) fn prepare_machine_start(config: &Config, own: &MachineConfig) -> Result<(), Failure> {
    let file = config.member_table_file(&own.name);
    member_table::check_not_newer(&file).map_err(anyhow::Error::new)?;
    let stored_table = member_table::load(&file);
    let directory = if member_table::has_data(&config.data_dir, own.number()) {
        Directory::Member
    } else if stored_table.as_ref().is_some_and(|table| table.machines().len() > 1) {
        Directory::Wiped
    } else {
        Directory::Empty
    };
    let marker = config.join_marker(&own.node_name(Role::Learner));
    let text = marker.as_ref().and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
    let urls = text.lines().filter_map(|line| line.strip_prefix(PEER_LINE_PREFIX)?.parse().ok());
    let peers: Vec<_> = urls.map(Url::peer_address).collect();
    let intent = match marker {
        None => Intent::New,
        Some(_) if peers.is_empty() => Intent::JoinByFile,
        Some(_) => Intent::JoinByCall,
    };
    // A machine that has joined has a table of machines. Without one, the peers in the marker are
    // unknown to this directory. The machine may have been started without the marker before, in
    // which case it has files, but the members refuse it until it asks to join.
    let list = if intent == Intent::JoinByCall && stored_table.is_none() {
        List::Strangers
    } else if config.machines.len() + peers.len() > 1 {
        List::Others
    } else {
        List::Alone
    };
    let order = Order { intent, list, has_address_of_another: false };
    let mut received_table = None;
    let query_peers = || {
        let machine = JoiningMachine {
            config,
            own_machine: own,
            has_fixed_machine_number: true,
            peers: peers.clone(),
        };
        if !directory.has_data() {
            return machine.join(&mut received_table);
        }
        let response = machine.try_join_once(&mut received_table);
        if matches!(response, Peers::Silent | Peers::NotListed) {
            output::print_to_stderr(NOT_ADMITTED_NOTE);
        }
        Ok(response)
    };
    match decide_start_querying_peers(directory, order, query_peers)? {
        // Do not store a received table, because the data may be a restored backup, and the peer a
        // member of the old cluster. The nodes get the table when they connect.
        Start::Resume | Start::ResumeAndAsk => Ok(()),
        Start::Refuse(StartRefusal::NotListed) => {
            Err(Failure::new(Exit::Refused, format!("the cluster does not list {}", own.name))
                .hint("a removed machine needs a new folder from `paxosd init HOST --add`"))
        }
        Start::Refuse(why) => Err(Failure::new(Exit::Refused, why.to_string())
            .hint("give it a file with today's machines")
            .append_hint(&format!("for a new, empty cluster, delete {}", file.display()))),
        // Store the table of machines that a peer has sent. If no table was received, delete the
        // old local copy. A restored cluster may be about to form, and must not inherit the old
        // cluster's table.
        Start::Ask | Start::Form | Start::Join => {
            member_table::store(&file, received_table.as_ref())
                .map_err(|error| anyhow::Error::new(error).into())
        }
    }
}
