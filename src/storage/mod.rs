//! Files on disk: a locked directory for each node, with the segment files of its journal, a
//! checkpoint and snapshots. And backups.

mod backup;
mod checkpoint;
mod direct;
mod directory;
mod error;
mod old;
mod restore;
mod scan;
mod segments;
mod snapshots;
mod survivors;

pub use backup::{Backup, BackupError, Contents, end_part, slots_part, snapshot_part};
pub use checkpoint::read_checkpoint;
pub use directory::{Directory, Identity};
pub use error::DiskError;
pub use restore::{Continuation, RestoreError, check_target, fill, restore, skip};
pub use scan::{PartsLeft, scan};
pub use segments::{Reader, Segments};
pub use snapshots::{Snapshot, Snapshots};
pub use survivors::{Survivors, SurvivorsError};
