//! The output of the planner: the next step, or the reason why there is none.

use super::state::Names;

/// What the operator does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Write the desired file into the `ConfigMap`.
    WriteFile,
    /// Create, scale up or replace these Deployments, all at the same time.
    Start(Names),
    /// Replace the pod of this Deployment.
    Restart(String),
    /// Delete this Deployment and its Service. Its volume claim stays.
    Stop(String),
    /// Do nothing now, and observe again.
    Wait(Wait),
    /// The cluster is as desired.
    Done,
}

/// Why no step is possible now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// The pods of these Deployments are not ready, or do not exist.
    NotReady(Names),
    /// These pods are ready, but lack a link to the leader or to another node.
    Unreached(Names),
    /// No proposer says that it leads.
    NoLeader,
    /// These nodes run, but do not report the desired file.
    NoFile(Names),
    /// The leader does not report the members that the file lists.
    Members,
    /// The leader has confirmed the members once, and has to confirm them again.
    Confirmation,
    /// This acceptor needs a restart, but the quorum cannot do without its vote.
    NoSpareVote(String),
    /// These Deployments need a restart, but the operator may not touch them.
    RestartByHand(Names),
    /// These Deployments are no longer needed, but the operator may not touch them.
    StopByHand(Names),
    /// The next step would end the pods of these nodes, and so complete the deletion of their
    /// volume claims.
    ClaimDeleted(Names),
}
