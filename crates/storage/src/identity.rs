//! The file that says which node a directory belongs to, and which storage id it has.

use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::codec::record::Summary;
use paxosd_core::paxos::scrub::newest_summary;
use paxosd_core::types::{NodeId, Role, StorageId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::checkpoint::has_checkpoint;
use super::durable::{replace, sync_directory};
use super::segments::holds_segments;
use super::{DiskError, Reader};

pub(super) const IDENTITY: &str = "identity.json";
const FORMAT: u32 = 2;

/// The node that a directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// The node's id.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
}

impl Identity {
    /// The node that the directory `path` belongs to. Returns `None` if it belongs to none.
    ///
    /// # Errors
    /// When this cannot be read, or is damaged.
    pub fn of(path: &Path) -> Result<Option<Self>, DiskError> {
        Ok(stored_identity(path)?.map(|(identity, _)| identity))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} of cluster `{}`", self.role, self.node, self.cluster)
    }
}

/// The contents of `identity.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    format: u32,
    cluster: String,
    node: u64,
    role: String,
    storage: String,
    /// A CRC32C of the other fields. Without it, a changed digit in the storage id would not be
    /// noticed.
    check: u32,
}

/// The field that all formats have, so that errors can name an unknown format.
#[derive(Deserialize)]
struct AnyFormat {
    format: u32,
}

impl Stored {
    fn checksum(&self) -> u32 {
        let Self { format, cluster, node, role, storage, check: _ } = self;
        crc32c::crc32c(format!("{format}\n{cluster}\n{node}\n{role}\n{storage}").as_bytes())
    }
}

/// Reads the storage id, and checks that the directory belongs to `expected`. Returns `None` if the
/// directory is empty.
pub(super) fn read_identity(
    dir: &Path,
    expected: &Identity,
) -> Result<Option<StorageId>, DiskError> {
    let Some((found, storage)) = stored_identity(dir)? else {
        let unidentified = |found| DiskError::Unidentified { path: dir.to_owned(), found };
        return data_in(dir)?.map_or(Ok(None), |found| Err(unidentified(found)));
    };
    if found != *expected {
        return Err(DiskError::Mismatch {
            path: dir.to_owned(),
            found: found.to_string(),
            expected: expected.to_string(),
        });
    }
    Ok(Some(storage))
}

/// Which data of a node the directory contains, if any.
pub(super) fn data_in(dir: &Path) -> Result<Option<&'static str>, DiskError> {
    Ok(if holds_segments(dir)? {
        Some("segments")
    } else if has_checkpoint(dir) {
        Some("a checkpoint")
    } else {
        None
    })
}

/// Reads the identity file. Returns `None` if there is none.
pub(super) fn stored_identity(dir: &Path) -> Result<Option<(Identity, StorageId)>, DiskError> {
    let path = dir.join(IDENTITY);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DiskError::io("read", &path)(error)),
    };
    let damaged = |reason: String| DiskError::Damaged { path: path.clone(), reason };
    let AnyFormat { format } = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
    if format != FORMAT {
        return Err(damaged(format!("its format is {format}, not {FORMAT}")));
    }
    let stored: Stored = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
    if stored.check != stored.checksum() {
        return Err(damaged("its checksum is wrong".to_owned()));
    }
    let found = Identity {
        cluster: stored.cluster,
        node: NodeId::new(stored.node).map_err(|e| damaged(e.to_string()))?,
        role: stored
            .role
            .parse()
            .map_err(|e: paxosd_core::types::RoleError| damaged(e.to_string()))?,
    };
    let storage = Uuid::try_parse(&stored.storage).map_err(|e| damaged(e.to_string()))?;
    Ok(Some((found, StorageId(storage))))
}

/// The parent directories of `dir` in the same file system, the nearest first. A directory that
/// this process may not read is left out, because it cannot be new.
pub(super) fn above(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let dir = fs::canonicalize(dir)?;
    let device = fs::metadata(&dir)?.dev();
    let is_beside = |above: &&Path| fs::metadata(above).is_ok_and(|found| found.dev() == device);
    let above = dir.ancestors().skip(1).take_while(is_beside);
    Ok(above.filter(|above| fs::read_dir(above).is_ok()).map(Path::to_owned).collect())
}

/// Writes the identity file, and returns the id in it.
pub(super) fn write_identity(
    dir: &Path,
    identity: &Identity,
    StorageId(storage): StorageId,
) -> Result<StorageId, DiskError> {
    // The directory's name must be durable before its contents count. The parent directories may be
    // new as well, so sync them too.
    for above in above(dir).map_err(DiskError::io("list the directories above", dir))? {
        sync_directory(&above)?;
    }
    let mut stored = Stored {
        format: FORMAT,
        cluster: identity.cluster.clone(),
        node: u64::from(identity.node.get()),
        role: identity.role.to_string(),
        storage: storage.to_string(),
        check: 0,
    };
    stored.check = stored.checksum();
    let path = dir.join(IDENTITY);
    let text = serde_json::to_vec_pretty(&stored)
        .map_err(|error| DiskError::io("encode", &path)(io::Error::from(error)))?;
    replace(dir, IDENTITY, &[&text, b"\n"])?;
    Ok(StorageId(storage))
}

/// The storage id for the directory of `expected`, whose identity file is lost or damaged: that in
/// its journal, or else a new one. `None` if the directory may be that of another node or program.
pub(super) fn lost_storage_id(dir: &Path, expected: &Identity) -> Option<StorageId> {
    let text = fs::read(dir.join(IDENTITY));
    // A read error may pass. A new id would overwrite the one that fits the journal.
    let may_return = text.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
    let text = text.unwrap_or_default();
    let is_other_format =
        serde_json::from_slice(&text).is_ok_and(|AnyFormat { format }| format != FORMAT);
    let has_flipped =
        |stored: Stored| stored.check == Stored { format: FORMAT, ..stored }.checksum();
    if is_other_format && !serde_json::from_slice(&text).is_ok_and(has_flipped) {
        return None;
    }
    let (reader, segments) = Reader::of(dir).ok()?;
    let (role, storage, epoch) =
        match newest_summary(&reader, &Vec::from_iter(segments)).ok()?.ok()? {
            Some(Summary::Acceptor { storage, epoch, .. }) => {
                (Role::Acceptor, storage, epoch.map(|(it, _)| it))
            }
            Some(Summary::Learner { storage, epoch, .. }) => (Role::Learner, storage, epoch),
            None => return (!may_return).then(new_storage_id),
        };
    let is_ours = epoch.is_none_or(|epoch| {
        let mut owners = epoch.acceptors.iter().filter(|(_, its)| **its == storage);
        epoch.cluster == expected.cluster && owners.all(|(owner, _)| owner.node() == expected.node)
    });
    (role == expected.role && is_ours).then_some(storage)
}

pub(super) fn new_storage_id() -> StorageId {
    StorageId(Uuid::new_v4())
}
