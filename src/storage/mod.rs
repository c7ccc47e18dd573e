//! Files on disk: a locked directory for each node, with the segment files of its journal, a
//! checkpoint, snapshots and volumes. And backups.

mod checkpoint;
mod direct;
mod directory;
mod error;
#[cfg(test)]
mod fixture;
mod incoming;
mod old;
mod restore;
mod scan;
mod segments;
mod snapshots;
mod survivors;
#[cfg(test)]
mod tests;
mod volumes;

pub use crate::backup::{
    Backup, BackupError, Contents, Continuation, end_part, skip, slots_part, snapshot_part,
    values_part,
};
pub use checkpoint::read_checkpoint;
pub use directory::{Directory, Identity};
pub use error::DiskError;
pub(crate) use incoming::Incoming;
pub use restore::{RestoreError, check_target, restore_directory};
#[expect(deprecated, reason = "the former names stay")]
pub use restore::{fill, restore};
pub use scan::{PartsLeft, scan};
pub use segments::{Reader, Segments};
pub use snapshots::{Snapshot, Snapshots};
pub use survivors::{Survivors, SurvivorsError};
