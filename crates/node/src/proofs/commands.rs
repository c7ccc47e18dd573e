//! Lets a command prove that it can read the data directory of a listed node.
//!
//! The node stores a random proof there, and publishes its digest in each call back.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;
use paxosd_config::{Config, NodeConfig};
use paxosd_core::types::{NodeId, Role};
use paxosd_http::Address;
use paxosd_http::access::{Evidence, NodeClaim, Proof};
use paxosd_storage::{deny_other_users, directory_of, ignore_secrets_in_git, replace_private};
use tracing::warn;

use super::locations::{Location, configured_locations};
use super::random_proof;
use crate::Shared;

const FILE_NAME: &str = "member.proof";

/// The proofs for commands that a process knows.
#[derive(Debug, Default)]
pub(super) struct CommandProofs {
    /// The proof in this process's [`command_proof_file`].
    own: OnceLock<Proof>,
    /// The digest that each listed address has last reported. With it, commands on a machine still
    /// work while its nodes are stopped.
    digests: Mutex<BTreeMap<Address, String>>,
}

impl CommandProofs {
    pub(super) fn own_digest(&self) -> Option<String> {
        self.own.get().map(|proof| proof.digest())
    }

    pub(super) fn remember(&self, address: Address, digest: String) {
        self.digests.lock().insert(address, digest);
    }

    /// Forgets the digests of all addresses that are not `listed`.
    pub(super) fn forget_all_but(&self, listed: &BTreeMap<NodeId, Location>) {
        self.digests.lock().retain(|address, _| listed.values().any(|it| it.address == *address));
    }
}

/// Returns the file in which nodes store a proof for the commands on their machine. Returns `None`
/// if commands have better credentials with `config`.
#[must_use]
pub fn command_proof_file(config: &Config) -> Option<PathBuf> {
    let key_file = Path::new(&config.api.node_key_file);
    if config.has_derived_node_key() {
        return Some(key_file.with_file_name(FILE_NAME));
    }
    let has_credentials = !config.api.node_key_file.is_empty()
        || !config.api.tokens_file.is_empty()
        || config.callers.separate;
    (!has_credentials).then(|| config.data_dir.join(FILE_NAME))
}

/// Loads the proof for commands, and creates it if it is missing. It outlasts restarts, because an
/// archiver that has read it may run for longer. All nodes with the same data directory share it.
/// Blocks.
pub(crate) fn load_command_proof(shared: &Shared) {
    let config = shared.config();
    let Some(file) = command_proof_file(&config) else { return };
    // A copy of the directory may have wider permissions. With etcd's flags, it also has the keys.
    deny_other_users(if config.has_derived_node_key() { directory_of(&file) } else { &file });
    let is_on_this_host = |claim: &NodeClaim| {
        claim.node == shared.me.id
            || config.node(claim.node).is_some_and(|node| node.host == shared.me.host)
    };
    let stored = NodeClaim::parse(&fs::read_to_string(&file).unwrap_or_default());
    let own = &shared.neighbours.verifier.commands.own;
    if let Some(Evidence::Proof(proof)) = stored.filter(is_on_this_host).map(|it| it.evidence)
        && *own.get_or_init(|| proof) == proof
    {
        return;
    }
    let has_disk = |node: &NodeConfig| matches!(node.role, Role::Acceptor | Role::Learner);
    // Leave the directory to the nodes that keep data there, if this host has any.
    if !config.nodes.iter().any(|node| has_disk(node) && node.host == shared.me.host) {
        fs::create_dir_all(&config.data_dir).ok();
    }
    let text = format!("{}\n", own.get_or_init(random_proof).header_text(shared.me.id));
    // A full disk must not keep the node from starting.
    ignore_secrets_in_git(directory_of(&file)).ok();
    if let Err(error) = replace_private(&file, text.as_bytes())
        && has_disk(&shared.me)
        && !file.exists()
    {
        warn!(%error, "cannot store {}, which commands need", file.display());
    }
}

/// Returns whether `claim` has the proof for commands that a listed address has last reported.
pub(super) fn is_from_command(shared: &Shared, claim: NodeClaim) -> bool {
    let Evidence::Proof(proof) = claim.evidence else { return false };
    let commands = &shared.neighbours.verifier.commands;
    commands.forget_all_but(&configured_locations(shared));
    let digest = proof.digest();
    commands.digests.lock().values().any(|known| *known == digest)
}
