//! The former paths of modules that were moved or renamed, for code that was written against a
//! released version. Nothing in this program uses them.

pub(crate) mod gateway;
pub(crate) mod handlers;
pub(crate) mod http;
pub(crate) mod node;
pub mod paxos;
