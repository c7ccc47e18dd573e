//! The results as text, tables and a chart. No report starts a system or runs a load.

pub(crate) mod baseline;
pub(crate) mod chart;
pub(crate) mod distance;
pub(crate) mod document;
pub(crate) mod failover;
pub(crate) mod growth;
pub(crate) mod keys;
pub(crate) mod kubernetes;
pub(crate) mod list;
pub(crate) mod members;
pub(crate) mod slow;
pub(crate) mod store;
pub(crate) mod targets;
mod text;
pub(crate) mod three;
