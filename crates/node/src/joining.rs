//! Tracks whether this process has joined its cluster, and decides when it must start over.
//!
//! A process has joined once it has stored the cluster's epoch, or a node of the formed cluster has
//! responded to it. Until then, nothing confirms the file that it has started with. So it is not
//! ready, and follows any correction of the file. The cluster's name and a node's identity are part
//! of every link and directory, so following them takes a new start.

use std::sync::atomic::{AtomicBool, Ordering};

use paxosd_config::{Config, KnownName, NodeConfig, NodeIdentity};
use paxosd_core::types::Role;

use super::Shared;
use super::known::stores_data;

/// The error with which the nodes of a process stop, so that the process can start again with a
/// corrected configuration file.
#[derive(Debug, thiserror::Error)]
#[error("the corrected configuration needs a new start of this process")]
pub struct StartOver;

/// What the nodes of a process have learned about the cluster that their file names.
#[derive(Debug, Default)]
pub(super) struct Joining {
    /// Whether a node of this process has joined the cluster.
    has_joined: AtomicBool,
    /// Whether a learner of this process has data. A restored learner has data before it joins.
    has_learner_data: AtomicBool,
}

impl Joining {
    pub(super) fn set_joined(&self) {
        self.has_joined.store(true, Ordering::Relaxed);
    }

    pub(super) fn set_has_learner_data(&self) {
        self.has_learner_data.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    /// Returns whether this process has joined its cluster since it started.
    #[must_use]
    pub fn has_joined(&self) -> bool {
        // A client also learns the epoch from the leader's heartbeats.
        self.neighbours.joining.has_joined.load(Ordering::Relaxed)
            || self.cluster.founded().is_some()
    }

    /// Returns what this node knows about the cluster's name, for the verdict on `file`.
    pub(super) fn known_cluster_name(&self, file: &Config) -> KnownName {
        let running = self.config();
        if self.is_bound_to_cluster() {
            return KnownName::Formed(running.cluster.name.clone());
        }
        // A changed file may have corrected the addresses at which the other cluster responds.
        let other = self.other_cluster_name.lock().clone();
        let other = other.filter(|_| file.text() == running.text());
        other.map_or(KnownName::Unknown, KnownName::AtAddresses)
    }

    /// Returns whether this process has joined the cluster or has data of it.
    pub(super) fn is_bound_to_cluster(&self) -> bool {
        self.has_joined() || self.neighbours.joining.has_learner_data.load(Ordering::Relaxed)
    }

    /// Returns whether this node follows the file `new` by starting over. The cluster has no
    /// objection to `new`, which describes this node as `new_me`.
    pub(super) fn must_start_over(&self, new: &Config, new_me: &NodeConfig) -> bool {
        let running = self.config();
        let me = &self.me;
        let is_bound = self.is_bound_to_cluster();
        if NodeIdentity::from(new_me) != NodeIdentity::from(me) {
            let has_learner_data = me.role == Role::Learner
                && self.neighbours.joining.has_learner_data.load(Ordering::Relaxed);
            let has_epoch = stores_data(me.role) && self.epoch.borrow().is_some();
            return !has_learner_data && !has_epoch;
        }
        // A proposer forms the cluster with the members and limits that it has started with.
        let members = |config: &Config| {
            [Role::Acceptor, Role::Learner].map(|role| config.listing().with_role(role))
        };
        let forms_another_cluster = me.role == Role::Proposer
            && (new.log_limits() != running.log_limits() || members(new) != members(&running));
        !is_bound && (new.cluster.name != running.cluster.name || forms_another_cluster)
    }
}
