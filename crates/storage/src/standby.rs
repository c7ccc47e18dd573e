//! The folder with an acceptor's standby identity, such as `standby-3`.
//!
//! It looks like the directory of an acceptor that has never voted. Its name has the newest epoch
//! that names the own identity, so a full disk can store that too. The core decides when the
//! acceptor switches: see `paxos/standby.rs`.

use std::path::{Path, PathBuf};

use paxosd_core::paxos::standby::Standby;

use super::aside::{DAMAGED, move_into, remove_folder, rename, unused_folder};
use super::identity::{IDENTITY, stored_identity};
use super::newest::Newest;
use super::segments::{self, names};
use super::{Directory, DiskError};

const PREFIX: &str = "standby-";

impl Directory {
    /// The standby identity, if there is one that can be read.
    #[doc(hidden)]
    pub fn standby(&self) -> Result<Option<Standby>, DiskError> {
        let Some(own_epoch) = find(self.path())? else { return Ok(None) };
        match stored_identity(&folder(self.path(), own_epoch)) {
            Err(error) if error.is_damage() => Ok(None),
            stored => Ok(stored?.map(|(_, storage)| Standby { storage, own_epoch })),
        }
    }

    /// Opens the folder of the standby, and makes it if necessary.
    #[doc(hidden)]
    pub fn open_standby(&self) -> Result<Self, DiskError> {
        let path = folder(self.path(), find(self.path())?.unwrap_or(0));
        Self::open_repairing(&path, self.identity()).map(|(standby, _)| standby)
    }

    /// Frees the space of the standby's empty journal, which is not open.
    #[doc(hidden)]
    pub fn close_standby(&self, standby: Standby) -> Result<(), DiskError> {
        remove_folder(&folder(self.path(), standby.own_epoch).join(segments::DIRECTORY))
    }

    /// Stores that `epoch` names the own identity. The standby's journal is not open.
    #[doc(hidden)]
    pub fn stay(&self, standby: Standby, epoch: u64) -> Result<(), DiskError> {
        rename(&folder(self.path(), standby.own_epoch), &folder(self.path(), epoch))
    }

    /// Sets the journal aside, and continues as the standby. No journal is open.
    #[doc(hidden)]
    pub fn adopt(&mut self, standby: Standby) -> Result<(), DiskError> {
        let (dir, mut storage) = (self.path(), self.lock_storage_id());
        if stored_identity(dir).ok().flatten().is_none_or(|(_, its)| its != standby.storage) {
            if dir.join(IDENTITY).exists() {
                rename(&dir.join(DAMAGED), &unused_folder(dir, DAMAGED))?;
            }
            // The old id must never be seen with an empty journal, so it goes first.
            move_into(dir, &[IDENTITY], &dir.join(DAMAGED))?;
            take_over(dir, &folder(dir, standby.own_epoch))?;
        }
        *storage = standby.storage;
        drop(storage);
        self.storage = standby.storage;
        Ok(())
    }
}

/// Finishes an adoption in `dir` that a crash has interrupted.
pub(super) fn finish_adoption(dir: &Path) -> Result<(), DiskError> {
    let Some(standby) = find(dir)?.map(|epoch| folder(dir, epoch)) else { return Ok(()) };
    let has_identity =
        |it: &Path| it.join(IDENTITY).try_exists().map_err(DiskError::io("list", it));
    if !has_identity(dir)? && has_identity(&dir.join(DAMAGED))? && has_identity(&standby)? {
        take_over(dir, &standby)?;
    }
    Ok(())
}

/// The number in the name of the standby's folder in `dir`, if there is one.
pub(super) fn find(dir: &Path) -> Result<Option<u64>, DiskError> {
    Ok(names(dir)?.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).max())
}

fn take_over(dir: &Path, standby: &Path) -> Result<(), DiskError> {
    move_into(dir, &[segments::DIRECTORY], &dir.join(DAMAGED))?;
    Newest::forget(dir)?;
    move_into(standby, &[IDENTITY], dir)?;
    remove_folder(standby)
}

fn folder(dir: &Path, own_epoch: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{own_epoch}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use paxosd_core::types::{NodeId, Role};

    use super::*;
    use crate::Identity;

    #[test]
    fn an_adoption_that_has_begun_is_finished_by_the_next_start() {
        let (node, role) = (NodeId::new(4).unwrap(), Role::Acceptor);
        let identity = Identity { cluster: "demo".to_owned(), node, role };
        for moved in 0..=2 {
            let temp = tempfile::tempdir().unwrap();
            let (dir, aside) = (temp.path(), temp.path().join(DAMAGED));
            let before = Directory::open(dir, &identity).unwrap();
            let (own, standby) = (before.storage_id(), before.open_standby().unwrap().storage_id());
            fs::create_dir(dir.join(segments::DIRECTORY)).unwrap();
            move_into(dir, &[IDENTITY, segments::DIRECTORY][..moved], &aside).unwrap();
            drop(before);
            let (after, _) = Directory::open_repairing(dir, &identity).unwrap();
            assert_eq!(after.storage_id(), if moved == 0 { own } else { standby });
            assert_eq!(aside.join(segments::DIRECTORY).exists(), moved > 0);
            assert_eq!(after.standby().unwrap().is_some(), moved == 0);
        }
    }
}
