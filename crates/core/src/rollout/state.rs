//! The inputs of the planner: what the cluster should be, and what it is now.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::Role;

/// A set of names of Deployments.
pub type Names = BTreeSet<String>;

/// What the cluster should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Desired {
    /// Who performs the steps.
    pub operator: Operator,
    /// How the configuration file changes.
    pub file_change: FileChange,
    /// The Deployments that should run. One that the user has declared lost is not among them.
    pub nodes: BTreeMap<String, DesiredNode>,
    /// The Deployments that should be deleted, because the file no longer lists their nodes.
    pub leaving: Names,
}

/// Who performs the steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// The controller. No person is watching, so it never risks the quorum, and it leaves alone
    /// what a person has stopped.
    Controller,
    /// The deploy script. A person has asked for this run, so it also starts stopped nodes, and
    /// restarts the nodes of a cluster that does not work.
    Script,
    /// The deploy script with `--at-once`. The user accepts an outage.
    ScriptAtOnce,
}

/// How the configuration file changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileChange {
    /// There is no earlier file to compare with, for example in a new cluster. The planner does not
    /// wait for the file or for the members.
    Unchecked,
    /// At most settings change.
    Settings,
    /// The new file replaces a file that has a mistake.
    Repair,
    /// Nodes may be added, removed or moved to other ports.
    Topology,
}

/// A Deployment that should run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DesiredNode {
    /// The roles of its nodes. Empty if it runs something else, such as the archiver.
    pub roles: BTreeSet<Role>,
    /// Whether the change is incomplete until this node is a member of the epoch.
    pub must_be_member: bool,
}

/// What the cluster is now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// Whether the `ConfigMap` has the desired file.
    pub is_file_written: bool,
    /// Changes with every write of the `ConfigMap`, even one that restores an earlier text.
    pub file_version: String,
    /// The Deployments that exist.
    pub deployments: BTreeMap<String, Deployment>,
    /// The nodes whose volume claims are being deleted. Kubernetes keeps such a claim, and its
    /// data, only until the pod ends.
    pub deleted_claims: Names,
    /// The report of the leader, if a proposer says that it leads.
    pub leader: Option<Leader>,
}

/// The state of a Deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deployment {
    /// The state of its newest pod.
    pub pod: PodState,
    /// Whether the pod has to be replaced, whatever its node reports: its template or its image
    /// changes, or it fails to start and may be able to start with the new file.
    pub is_outdated: bool,
    /// Whether the operator may restart and delete it. The controller may not if a person made it.
    pub is_managed: bool,
    /// What its node reports, if the node has responded.
    pub report: Option<NodeReport>,
}

/// The state of the newest pod of a Deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodState {
    /// Somebody has scaled the Deployment to zero.
    ScaledDown,
    /// No process runs. The pod is pending, or its container fails to start.
    Down,
    /// A process runs, but is not ready, or is about to be replaced.
    Unready,
    /// The pod is ready. That is the pod's own word, and does not mean that others reach it.
    Ready,
}

/// What a running node reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    /// Whether the node has the desired file.
    pub file: FileState,
    /// The Deployments to which the node should have a link, and has none. A proposer should have a
    /// link to every node, and every node to each proposer.
    pub unlinked: Names,
}

/// Whether a node has the desired file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileState {
    /// The node has another file, or refuses the file in its pod.
    Other,
    /// The node has accepted the desired file, but some settings wait for a restart.
    NeedsRestart,
    /// The node runs with all of the desired file.
    InForce,
}

/// What the leader reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The Deployment of the leader.
    pub name: String,
    /// The Deployments to which the leader has no link, or whose acceptor it misses.
    pub unreached: Names,
    /// How many of the acceptors that the leader reaches could stop without ending the quorum.
    pub spare_votes: usize,
    /// The members, or `None` while a change of the members is under way, or a proposer of the
    /// desired file reports a pending edit. The leader's own report is not enough, because a leader
    /// does not see an edit that removes it.
    pub members: Option<Members>,
}

/// The acceptors and learners of the current epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The members whose names the leader knows.
    pub names: Names,
    /// Whether there is a member whose name the leader has forgotten. It may be any removed node.
    pub has_unnamed: bool,
}

impl Observed {
    /// Returns the state of the pod of `name`, or `None` if there is no such Deployment.
    #[must_use]
    pub fn pod(&self, name: &str) -> Option<PodState> {
        self.deployments.get(name).map(|deployment| deployment.pod)
    }

    /// Returns whether a process of `name` runs.
    #[must_use]
    pub fn is_running(&self, name: &str) -> bool {
        matches!(self.pod(name), Some(PodState::Unready | PodState::Ready))
    }

    /// Returns whether the node `name` reports that it has accepted the desired file.
    #[must_use]
    pub fn has_file(&self, name: &str) -> bool {
        self.report(name).is_some_and(|report| report.file != FileState::Other)
    }

    /// Returns whether the pod of `name` is not ready, or the leader does not reach it.
    #[must_use]
    pub fn is_away(&self, name: &str) -> bool {
        self.pod(name) != Some(PodState::Ready) || self.is_unreached(name)
    }

    /// Returns whether there is a leader, and that leader does not reach `name`.
    #[must_use]
    pub fn is_unreached(&self, name: &str) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.unreached.contains(name))
    }

    /// Returns what the node `name` reports, if it has responded.
    #[must_use]
    pub fn report(&self, name: &str) -> Option<&NodeReport> {
        self.deployments.get(name)?.report.as_ref()
    }
}
