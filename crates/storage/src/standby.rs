//! Stores an acceptor's standby identity, in a folder such as `standby-3`.
//!
//! An acceptor that cannot read its journal must not vote under its own storage id. It leaves the
//! journal in place, in case the error is temporary, and asks to be readmitted under a new id, the
//! standby. It *adopts* the standby once an epoch names that id. The core decides when: see
//! `paxos/standby.rs`. An acceptor whose directory was replaced by another one does the same.
//!
//! The folder looks like the directory of an acceptor that has never voted. The number in its name
//! is the newest epoch known to name the acceptor's original id. A rename updates that number,
//! which works even on a full disk.

use std::path::{Path, PathBuf};

use paxosd_core::paxos::standby::Standby;

use super::end_marker::EndMarker;
use super::identity::{IDENTITY_FILE, stored_identity};
use super::quarantine::{
    DAMAGED_FOLDER, move_into, remove_folder, rename_durably, unused_numbered_folder,
};
use super::segments::{self, list_names};
use super::{Directory, DiskError};

/// The start of the name of the folder with an acceptor's replacement identity. An epoch number
/// follows.
const NAME_PREFIX: &str = "standby-";

impl Directory {
    /// Returns the standby: the replacement identity under which an acceptor with a damaged journal
    /// asks to vote again. Returns `None` if there is none, or its identity file is damaged.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn standby(&self) -> Result<Option<Standby>, DiskError> {
        let Some(own_epoch) = standby_folder_epoch(self.path())? else { return Ok(None) };
        match stored_identity(&standby_folder(self.path(), own_epoch)) {
            Err(error) if error.is_damage() => Ok(None),
            stored => Ok(stored?.map(|(_, storage)| Standby { storage, own_epoch })),
        }
    }

    /// Opens the folder of the acceptor's standby (replacement) identity as a node directory,
    /// creating it if necessary.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn open_standby(&self) -> Result<Self, DiskError> {
        let path = standby_folder(self.path(), standby_folder_epoch(self.path())?.unwrap_or(0));
        Self::open_repairing(&path, self.identity()).map(|(standby, _)| standby)
    }

    /// Deletes the empty journal of the standby (replacement) identity to free its space, but keeps
    /// that identity. The journal must not be open.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn close_standby(&self, standby: Standby) -> Result<(), DiskError> {
        remove_folder(&standby_folder(self.path(), standby.own_epoch).join(segments::DIRECTORY))
    }

    /// Durably records that `epoch` still lists the acceptor under its original storage id, and not
    /// under its replacement id `standby`. This renames the folder of `standby`, so the journal in
    /// that folder must not be open.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn record_own_epoch(&self, standby: Standby, epoch: u64) -> Result<(), DiskError> {
        rename_durably(
            &standby_folder(self.path(), standby.own_epoch),
            &standby_folder(self.path(), epoch),
        )
    }

    /// Switches an acceptor with a damaged journal to its replacement identity `standby`. Moves the
    /// damaged journal into quarantine, and gives this directory the storage id of `standby`.
    ///
    /// The caller must first close both the damaged journal and the empty journal in the folder of
    /// `standby`. Can be called again after an error.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn adopt(&mut self, standby: Standby) -> Result<(), DiskError> {
        let dir = self.path();
        let mut storage = self.lock_storage_id();
        if stored_identity(dir)
            .ok()
            .flatten()
            .is_none_or(|(_, stored_id)| stored_id != standby.storage)
        {
            // Make way for the damaged journal: rename the quarantine folder if earlier damage has
            // left one. Skip this if the identity file is gone. An interrupted attempt at this same
            // identity switch has then created the folder, and is now resumed.
            if dir.join(IDENTITY_FILE).exists() {
                rename_durably(
                    &dir.join(DAMAGED_FOLDER),
                    &unused_numbered_folder(dir, DAMAGED_FOLDER),
                )?;
            }
            // Move the identity file before the journal. If a crash left the old id with an empty
            // journal, the acceptor would vote as if it had promised nothing.
            move_into(dir, &[IDENTITY_FILE], &dir.join(DAMAGED_FOLDER))?;
            install_standby(dir, &standby_folder(dir, standby.own_epoch))?;
        }
        *storage = standby.storage;
        drop(storage);
        self.storage = standby.storage;
        Ok(())
    }
}

/// Finishes an acceptor's switch to its standby (replacement) identity in `dir`, if a crash has
/// interrupted that switch.
pub(super) fn finish_standby_adoption(dir: &Path) -> Result<(), DiskError> {
    let Some(standby) = standby_folder_epoch(dir)?.map(|epoch| standby_folder(dir, epoch)) else {
        return Ok(());
    };
    let has_identity =
        |path: &Path| path.join(IDENTITY_FILE).try_exists().map_err(DiskError::io("list", path));
    // The switch begins by moving the old identity file into quarantine, and ends by moving the new
    // one into `dir`. This condition holds only between those two steps.
    if !has_identity(dir)? && has_identity(&dir.join(DAMAGED_FOLDER))? && has_identity(&standby)? {
        install_standby(dir, &standby)?;
    }
    Ok(())
}

/// Returns the epoch number in the name of the `standby-N` folder in `dir`, which holds an
/// acceptor's replacement identity. Returns `None` if there is no such folder.
pub(super) fn standby_folder_epoch(dir: &Path) -> Result<Option<u64>, DiskError> {
    Ok(list_names(dir)?
        .iter()
        .filter_map(|name| name.strip_prefix(NAME_PREFIX)?.parse().ok())
        .max())
}

/// Moves the old journal of `dir` into quarantine, and then installs the replacement identity file
/// from the folder `standby`. In the other order, a crash could pair the new storage id with the
/// old votes.
fn install_standby(dir: &Path, standby: &Path) -> Result<(), DiskError> {
    move_into(dir, &[segments::DIRECTORY], &dir.join(DAMAGED_FOLDER))?;
    EndMarker::delete(dir)?;
    move_into(standby, &[IDENTITY_FILE], dir)?;
    remove_folder(standby)
}

/// Returns the folder of an acceptor's replacement identity. `own_epoch` is the newest epoch known
/// to list its original identity.
fn standby_folder(dir: &Path, own_epoch: u64) -> PathBuf {
    dir.join(format!("{NAME_PREFIX}{own_epoch}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use paxosd_core::types::{NodeId, Role};

    use super::*;
    use crate::Identity;

    #[test]
    fn an_adoption_that_has_begun_is_finished_by_the_next_start() {
        let node = NodeId::new(4).unwrap();
        let role = Role::Acceptor;
        let identity = Identity { cluster: "demo".to_owned(), node, role };
        for moved in 0..=2 {
            let temp = tempfile::tempdir().unwrap();
            let dir = temp.path();
            let quarantine_dir = temp.path().join(DAMAGED_FOLDER);
            let before = Directory::open(dir, &identity).unwrap();
            let own = before.storage_id();
            let standby = before.open_standby().unwrap().storage_id();
            fs::create_dir(dir.join(segments::DIRECTORY)).unwrap();
            move_into(dir, &[IDENTITY_FILE, segments::DIRECTORY][..moved], &quarantine_dir)
                .unwrap();
            drop(before);
            let (after, _) = Directory::open_repairing(dir, &identity).unwrap();
            assert_eq!(after.storage_id(), if moved == 0 { own } else { standby });
            assert_eq!(quarantine_dir.join(segments::DIRECTORY).exists(), moved > 0);
            assert_eq!(after.standby().unwrap().is_some(), moved == 0);
        }
    }
}
