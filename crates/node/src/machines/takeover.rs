//! Tells a member that is taking over from etcd what this machine has instead of etcd's log.
//!
//! The caller must not go on if this machine could not form the new cluster with it: because it
//! has other data, lists other members, or refuses the caller's credentials.

use paxosd_core::takeover::{Report, Response};
use paxosd_core::types::Epoch;
use serde::{Deserialize, Serialize};

use crate::Shared;

/// The path of the call at a learner.
pub const PATH: &str = "/peer/takeover";

/// The path of the call at a machine's peer port.
pub const PATH_AT_MACHINE: &str = "/learner/peer/takeover";

/// The response of any paxosd to a member that is taking over from etcd.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind", content = "value")]
pub enum TakeoverReply {
    /// The machine has etcd's log, and takes part in the takeover.
    Report(Box<Report>),
    /// The machine has no data, and waits for a cluster.
    Empty {
        /// The name of that cluster, which follows from the names of its members.
        cluster: String,
        /// Whether the machine accepts the caller as a node.
        accepts_caller: bool,
    },
    /// The machine has data of paxosd, such as a restored snapshot, but no cluster has formed.
    OtherData,
    /// The machine belongs to a cluster that has formed.
    InCluster,
}

impl TakeoverReply {
    /// Converts the reply into the input of the core. `new_cluster` is the name that the cluster
    /// will have after the takeover.
    #[must_use]
    pub fn into_response(self, new_cluster: &str) -> Response {
        match self {
            Self::Report(report) => Response::Report(report),
            Self::Empty { cluster, .. } if cluster != new_cluster => Response::OtherMembers,
            Self::Empty { accepts_caller: false, .. } => Response::Refused,
            Self::Empty { .. } => Response::WithoutLog,
            Self::OtherData => Response::OtherData,
            Self::InCluster => Response::InCluster,
        }
    }
}

/// Handles the call at a learner. Returns `None` until the learner has read its directory.
///
/// `is_node` says whether the guard accepts the caller as a node. `is_proven` says whether the
/// caller has shown the key of the nodes, or any certificate of a peer.
#[must_use]
pub fn answer(shared: &Shared, is_node: bool, is_proven: bool) -> Option<TakeoverReply> {
    let notes = shared.restore_notes.get()?;
    if is_proven {
        shared.update_membership_state(|life, _| life.on_takeover_peer());
    }
    Some(if shared.epoch.borrow().as_ref().is_some_and(Epoch::has_members) {
        TakeoverReply::InCluster
    } else if notes.had_data {
        TakeoverReply::OtherData
    } else {
        let cluster = shared.config().cluster.name.clone();
        TakeoverReply::Empty { cluster, accepts_caller: is_node }
    })
}
