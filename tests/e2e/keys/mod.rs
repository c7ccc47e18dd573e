//! The key-value store: keys, transactions, leases and locks.

mod authors;
pub(crate) mod basics;
pub(crate) mod commands;
mod imports;
mod large_deletions;
mod leases;
mod listings;
mod locks;
mod quota;
mod revisions;
mod transactions;
