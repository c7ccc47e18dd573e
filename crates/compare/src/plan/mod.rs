//! What is measured: the names and sizes that loads, systems and reports share.

pub(crate) mod cell;
pub(crate) mod failover;
pub(crate) mod growth;
pub(crate) mod kubernetes;
pub(crate) mod members;
pub(crate) mod slow;
pub(crate) mod store;
pub(crate) mod system;
pub(crate) mod tables;
pub(crate) mod value;
