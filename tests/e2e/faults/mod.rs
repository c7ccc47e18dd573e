//! Crashes, cut links, and processes that do not belong to the cluster.

pub(crate) mod cli_failover;
mod crashes;
pub(crate) mod duplicate_processes;
mod foreign_nodes;
mod lost_quorum;
mod partitions;
mod random;
