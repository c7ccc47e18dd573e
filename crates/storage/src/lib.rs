//! Stores the state of acceptors and learners on disk, and restores it from backups.
//!
//! The core crate decides what to store and when. This crate implements the core's storage traits
//! on real files, and so determines what survives a crash.
//!
//! - [`Directory`] is the locked storage directory of one node. Start reading there.
//! - [`Segments`] holds the journal of an acceptor or the log of a learner. A [`Reader`] reads
//!   those files from other threads.
//! - A learner also has a checkpoint (its newest saved state), [`Snapshots`] (the saved states at
//!   which its log can begin), value files (the list's values from deleted slots), and an index of
//!   the names of events.
//! - [`restore_directory`] creates a learner's directory from a backup. [`Survivors`] builds a
//!   backup from the directories of a cluster that has lost its quorum.
//!
//! Two rules explain most of the syncs. A file's contents are durable only after the file is
//! synced, so a new file is synced before it is renamed into place. A file's name is durable only
//! after its directory is synced, so the directory is synced before anything relies on the name.

mod checkpoint;
mod direct;
mod directory;
mod durable;
mod end_marker;
mod error;
#[cfg(test)]
mod fixture;
mod identity;
mod incoming;
pub mod member_table;
mod name_files;
mod old_data;
mod old_learners;
mod parallel_decode;
mod quarantine;
mod reader;
mod recover;
mod restore;
pub mod restore_notes;
mod scan;
pub mod second_cluster;
mod segments;
mod snapshots;
mod standby;
mod stopped_nodes;
#[cfg(test)]
mod tests;
mod uncached;
mod unused;
mod value_files;

pub use checkpoint::read_checkpoint;
pub use directory::Directory;
pub use durable::{
    Replacement, TemporaryName, deny_other_users, directory_of, ignore_secrets_in_git,
    replace_file, replace_private,
};
pub use error::DiskError;
pub use error::is_full;
pub use identity::Identity;
pub use incoming::Incoming;
pub use name_files::{NameFile, NameFiles};
pub use old_data::OldData;
pub use old_learners::{FoundLearners, find_learners, read_learner};
pub use paxosd_core::backup::{
    Backup, BackupError, Contents, end_part, slots_part, snapshot_part, values_part,
};
pub use quarantine::{has_quarantined_state, outvoted_folders, quarantined_snapshot};
pub use reader::Reader;
pub use recover::{Survivors, SurvivorsError};
pub use restore::{RestoreError, check_target, restore_directory};
pub use scan::{PartsLeft, scan};
pub use segments::Segments;
pub use segments::free_bytes;
pub use snapshots::{Snapshot, Snapshots};
pub use uncached::is_bad_sector;
pub use unused::{CATCHING_UP_FILE, clear_if_unused};
