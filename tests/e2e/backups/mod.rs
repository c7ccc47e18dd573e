//! Backups, continuous archives, and the recovery of a cluster without a quorum.

pub(crate) mod archive;
pub(crate) mod backup_files;
mod recover;
mod safe_restores;
mod series;
