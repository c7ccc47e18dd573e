//! The routes for operators and their tools: health, metrics, events, cluster status, members and
//! backups.

mod archive;
mod backup;
mod brief;
mod cluster;
mod exposition;
mod gossip;
mod health;
mod logs;
mod machines;
mod members;
mod metrics;
mod scrub;
mod state;

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use paxosd_node::gossip::GossipHandle;
use paxosd_node::{Roles, Shared};

pub(super) use self::archive::ArchiveService;
pub(crate) use self::cluster::start_surveys;
pub use self::cluster::{LiveCluster, Nodes};
pub(super) use self::cluster::{cluster, cluster_events};
pub(super) use self::members::MembersService;

/// Serves the routes by which a node of any role reports its own state.
#[derive(Debug)]
pub(super) struct AdminService {
    /// The state that all tasks of the node share.
    shared: Arc<Shared>,
    /// The handles of the node's role tasks, such as its proposer or its learner.
    roles: Roles,
    gossip: GossipHandle,
    /// On a client node: the highest data format version that a learner has reported, or 0 before
    /// the first report.
    highest_learner_format_version: AtomicU32,
}

impl AdminService {
    pub(super) const fn new(shared: Arc<Shared>, roles: Roles, gossip: GossipHandle) -> Self {
        Self { shared, roles, gossip, highest_learner_format_version: AtomicU32::new(0) }
    }
}
