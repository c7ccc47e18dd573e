//! The measurements. Each starts systems, puts loads on them, and collects the results.

pub(crate) mod distance;
pub(crate) mod failover;
pub(crate) mod growth;
pub(crate) mod kubernetes;
pub(crate) mod members;
pub(crate) mod rounds;
pub(crate) mod setup;
pub(crate) mod slow;
pub(crate) mod store;
