//! The subcommands that use the data.

pub(super) mod events;
pub(super) mod keys;
pub(super) mod leases;
pub(super) mod lock;
pub(super) mod locks;
pub(super) mod read;
pub(super) mod send;
pub(super) mod txn;
