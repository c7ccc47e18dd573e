//! The subcommands that run nodes.

pub(super) mod controller;
pub(super) mod dev;
pub(super) mod etcd;
#[expect(clippy::module_inception, reason = "each module has the name of its subcommand")]
pub(super) mod run;
