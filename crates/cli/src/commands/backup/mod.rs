//! The subcommands that back up and repair a cluster.

pub(super) mod archive;
#[expect(clippy::module_inception, reason = "each module has the name of its subcommand")]
pub(super) mod backup;
pub(super) mod recover;
pub(super) mod restore;
pub(super) mod scrub;
