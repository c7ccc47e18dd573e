//! The subcommands that set up and change a cluster.

pub(super) mod check;
pub(super) mod completions;
pub(super) mod deploy_steps;
pub(super) mod diff;
pub(super) mod init;
pub(super) mod man;
pub(super) mod manifests;
pub(super) mod members;
