//! Explains why a caller was refused as a node, to the caller and to the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::NodeId;
use paxosd_http::Problem;
use tokio::time::Instant;
use tracing::warn;

use super::Lookup;
use super::locations::listed_location;
use crate::Shared;

/// How long a refusal is reported. A node that still runs calls again sooner.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// The nodes in whose name a caller was refused.
#[derive(Debug, Default)]
pub struct Refusals {
    /// The reasons that have been logged for each node.
    logged: Mutex<BTreeSet<(NodeId, String)>>,
    /// When each node was last refused because it is not listed.
    unlisted: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Refusals {
    /// Returns the nodes that keep calling although they are not listed.
    pub fn unlisted_callers(&self) -> Vec<NodeId> {
        let mut unlisted = self.unlisted.lock();
        unlisted.retain(|_, refused_at| refused_at.elapsed() < REPORTED_FOR);
        unlisted.keys().copied().collect()
    }

    /// Stops reporting `node`, which has been admitted.
    pub(super) fn forget(&self, node: NodeId) {
        self.unlisted.lock().remove(&node);
    }
}

/// Records that `lookup` has not confirmed a caller in the name of `node`, and returns the error
/// for that caller.
pub(super) fn refuse(shared: &Shared, node: NodeId, lookup: &Lookup) -> Problem {
    let name = shared.name_of(node);
    let why = match lookup {
        Lookup::Silent => {
            if listed_location(shared, node).is_none() {
                log_once(shared, node, &silence_text(shared, node));
            }
            return silent_error(shared, node);
        }
        Lookup::Unlisted if shared.config().has_derived_node_key() => {
            format!("{name} is not a member")
        }
        Lookup::Unlisted => {
            shared.neighbours.verifier.refusals.unlisted.lock().insert(node, Instant::now());
            format!(
                "no configuration lists {name}; add it to the file of the other nodes, or give \
                 all nodes the same api.node_key_file"
            )
        }
        Lookup::Node { .. } | Lookup::OldNode => {
            format!("another process responds at the listed address of {name}")
        }
    };
    log_once(shared, node, &why);
    Problem::forbidden("Not allowed").detail(why)
}

/// Returns the error for a caller that does not claim to be a node.
pub(super) fn no_claim_error(shared: &Shared) -> Problem {
    let problem = Problem::forbidden("Not allowed");
    if shared.config().has_derived_node_key() {
        return problem
            .detail("the key of the nodes is not enough at the peer port")
            .hint("also send the content of a member's file member.proof as Paxos-Proof");
    }
    problem.detail("only nodes make this call, and the caller is not known as a node")
}

/// Returns the error for a caller in the name of `node` that can be neither verified nor refuted.
pub(super) fn silent_error(shared: &Shared, node: NodeId) -> Problem {
    Problem::unavailable("The calling node is not verified", Duration::from_secs(1))
        .detail(silence_text(shared, node))
        .outcome(Outcome::NotApplied)
}

fn silence_text(shared: &Shared, node: NodeId) -> String {
    let name = shared.name_of(node);
    if listed_location(shared, node).is_some() {
        return format!("no node reaches {name} at a listed address");
    }
    format!(
        "{} does not list {name}, and reaches no node that does; if this lasts, give it the \
         current file, or the current --initial-cluster with --initial-cluster-state existing",
        shared.me.name
    )
}

fn log_once(shared: &Shared, node: NodeId, why: &str) {
    if shared.neighbours.verifier.refusals.logged.lock().insert((node, why.to_owned())) {
        let text = format!("refused a process that calls as a node: {why}");
        warn!("{text}");
        shared.ring.note("gossip-refused", Some(node), text);
    }
}
