//! Decides how to change a cluster that runs on Kubernetes, one safe step at a time (ADR 0074).
//!
//! Kubernetes starts and stops pods when it is told to, and knows nothing about quorums. So
//! something has to decide when a node may restart, and when a removed node may stop. Two programs
//! need these decisions: the deploy script, and the controller that follows edits of the
//! `ConfigMap`. Both run the same loop:
//!
//! ```text
//!  observe Kubernetes and the nodes ──► Observed ──┐
//!            ▲                           Desired ──┴─► Planner::plan ──► Step
//!            └────────────────────── perform the step ◄──────────────────┘
//! ```
//!
//! - `state` describes the cluster: [`Desired`] and [`Observed`].
//! - `planner` chooses the next [`Step`]. `comparison` has the conditions that it waits for.
//! - `controller` adds the rules for a program that acts without a person: what it accepts, what it
//!   creates, and when it only reports.
//! - `ledger` records which nodes were deployed, so that each node is created only once.
//! - `lease` keeps the script and the controller from acting at the same time.
//!
//! All names are those of Deployments. A Deployment usually runs one node, and has its name.
//! Everything that these types keep in memory may be lost at any time. Losing it only delays the
//! next step.

mod comparison;
mod controller;
mod lease;
mod ledger;
mod planner;
mod state;
mod step;

pub use self::controller::{Action, Controller, Obstacle, Outcome, Situation};
pub use self::lease::{Lease, LeaseWatch};
pub use self::ledger::{Identity, Ledger, Listing, Reuse, Stage};
pub use self::planner::{CONFIRMATION_INTERVAL, Confirmed, Planner, SETTLE_TIME};
pub use self::state::{
    Deployment, Desired, DesiredNode, FileChange, FileState, Leader, Members, Names, NodeReport,
    Observed, Operator, PodState,
};
pub use self::step::{Step, Wait};
