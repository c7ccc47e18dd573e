//! The subcommands that inspect a cluster.

pub(super) mod bench;
pub(super) mod get;
pub(super) mod health;
pub(super) mod logs;
pub(super) mod status;
pub(super) mod top;
pub(super) mod why;
