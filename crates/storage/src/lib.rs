//! Files on disk: a locked directory for each node, with the segment files of its journal, a
//! checkpoint, snapshots and volumes. And backups.

mod ahead;
mod aside;
mod checkpoint;
mod direct;
mod directory;
mod durable;
mod error;
#[cfg(test)]
mod fixture;
mod identity;
mod incoming;
mod newest;
mod old;
mod reader;
mod restore;
#[doc(hidden)]
pub mod roster;
mod scan;
mod segments;
mod snapshots;
mod standby;
mod survivors;
#[cfg(test)]
mod tests;
mod volumes;
mod whole;

#[doc(hidden)]
pub use aside::{has_state_aside, outvoted_folders, snapshot_aside};
pub use checkpoint::read_checkpoint;
pub use directory::Directory;
#[doc(hidden)]
pub use durable::{Replacement, TemporaryName, directory_of, replace_file, replace_private};
pub use error::DiskError;
#[doc(hidden)]
pub use error::is_full;
pub use identity::Identity;
#[doc(hidden)]
pub use incoming::Incoming;
pub use paxosd_core::backup::{
    Backup, BackupError, Contents, Continuation, end_part, skip, slots_part, snapshot_part,
    values_part,
};
pub use reader::Reader;
#[doc(hidden)]
pub use restore::begin as begin_restore;
pub use restore::{RestoreError, check_target, restore_directory};
#[expect(deprecated, reason = "the former names stay")]
pub use restore::{fill, restore};
pub use scan::{PartsLeft, scan};
pub use segments::Segments;
#[doc(hidden)]
pub use segments::free_bytes;
pub use snapshots::{Snapshot, Snapshots};
pub use survivors::{Survivors, SurvivorsError};
#[doc(hidden)]
pub use whole::is_bad_sector;
