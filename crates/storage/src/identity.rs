//! Reads and writes `identity.json`, which records the node that owns a directory and the
//! directory's storage id.
//!
//! The storage id is a random number chosen when the directory is created. An epoch names the
//! storage id of each acceptor, so an acceptor that has lost its directory, and with it its
//! promises, cannot vote as if nothing had happened.

use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use paxosd_core::paxos::codec::record::Summary;
use paxosd_core::paxos::scrub::newest_summary;
use paxosd_core::types::{NewerFormat, NodeId, Role, StorageId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::checkpoint::has_checkpoint;
use super::durable::{replace, sync_directory};
use super::segments::has_segments_in;
use super::{DiskError, Reader};

pub(super) const IDENTITY_FILE: &str = "identity.json";
/// The version of the layout of `identity.json`. It is unrelated to the cluster's format version.
const IDENTITY_FILE_VERSION: u32 = 2;

/// The node that a directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// The node's id.
    pub node: NodeId,
    /// The node's role.
    pub role: Role,
}

impl Identity {
    /// Reads the identity of the node that owns the directory `path`. Returns `None` if the
    /// directory has no identity file.
    ///
    /// # Errors
    /// When the identity file cannot be read or is damaged.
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
struct IdentityFile {
    /// The version of this file's layout.
    format: u32,
    cluster: String,
    /// The node's id.
    node: u64,
    role: String,
    /// The directory's storage id, a random UUID.
    storage: String,
    /// A CRC32C of the other fields. Without it, a changed digit in the storage id would not be
    /// noticed.
    check: u32,
}

/// The version field of `identity.json`, which every layout of the file has. It is parsed first, so
/// that the error for an unknown version can name that version.
#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

impl IdentityFile {
    /// Computes the value for the `check` field from the other fields.
    fn checksum(&self) -> u32 {
        let Self { format, cluster, node, role, storage, check: _ } = self;
        crc32c::crc32c(format!("{format}\n{cluster}\n{node}\n{role}\n{storage}").as_bytes())
    }
}

/// Reads the storage id, and checks that the directory belongs to `expected`. Returns `None` if the
/// directory has neither an identity file nor data. Data without an identity file is an error.
pub(super) fn read_identity(
    dir: &Path,
    expected: &Identity,
) -> Result<Option<StorageId>, DiskError> {
    let Some((found, storage)) = stored_identity(dir)? else {
        let unidentified = |found| DiskError::Unidentified { path: dir.to_owned(), found };
        return kind_of_data_in(dir)?.map_or(Ok(None), |found| Err(unidentified(found)));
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

/// Returns which kind of node data `dir` contains, worded for an error message, or `None`.
pub(super) fn kind_of_data_in(dir: &Path) -> Result<Option<&'static str>, DiskError> {
    Ok(if has_segments_in(dir)? {
        Some("segments")
    } else if has_checkpoint(dir) {
        Some("a checkpoint")
    } else {
        None
    })
}

/// Reads the identity file. Returns `None` if there is none.
pub(super) fn stored_identity(dir: &Path) -> Result<Option<(Identity, StorageId)>, DiskError> {
    let path = dir.join(IDENTITY_FILE);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DiskError::io("read", &path)(error)),
    };
    let damaged = |reason: String| DiskError::Damaged { path: path.clone(), reason };
    let FormatOnly { format } =
        serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
    if format > IDENTITY_FILE_VERSION && is_of_other_layout(&text) {
        return Err(DiskError::newer(&path, NewerFormat(None)));
    }
    if format != IDENTITY_FILE_VERSION {
        return Err(damaged(format!("its format is {format}, not {IDENTITY_FILE_VERSION}")));
    }
    let stored: IdentityFile = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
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

/// Returns the ancestors of `dir` on the same file system, nearest first. Omits those that this
/// process may not read, because it cannot have created them.
pub(super) fn ancestors_to_sync(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let dir = fs::canonicalize(dir)?;
    let device = fs::metadata(&dir)?.dev();
    let is_on_same_device =
        |ancestor: &&Path| fs::metadata(ancestor).is_ok_and(|found| found.dev() == device);
    let ancestors = dir.ancestors().skip(1).take_while(is_on_same_device);
    Ok(ancestors.filter(|ancestor| fs::read_dir(ancestor).is_ok()).map(Path::to_owned).collect())
}

/// Durably writes the identity file, and returns the storage id that was written.
pub(super) fn write_identity(
    dir: &Path,
    identity: &Identity,
    StorageId(storage): StorageId,
) -> Result<StorageId, DiskError> {
    // A crash must not lose the whole directory after the node has begun to use it. The directory
    // and any of its ancestors may be new, so sync all ancestors first.
    for ancestor in
        ancestors_to_sync(dir).map_err(DiskError::io("list the directories above", dir))?
    {
        sync_directory(&ancestor)?;
    }
    let mut stored = IdentityFile {
        format: IDENTITY_FILE_VERSION,
        cluster: identity.cluster.clone(),
        node: u64::from(identity.node.get()),
        role: identity.role.to_string(),
        storage: storage.to_string(),
        check: 0,
    };
    stored.check = stored.checksum();
    let path = dir.join(IDENTITY_FILE);
    let text = serde_json::to_vec_pretty(&stored)
        .map_err(|error| DiskError::io("encode", &path)(io::Error::from(error)))?;
    replace(dir, IDENTITY_FILE, &[&text, b"\n"])?;
    Ok(StorageId(storage))
}

/// Chooses the storage id for a directory whose identity file is missing or damaged: the id
/// recorded in the journal, or a new id if the journal has none.
///
/// Returns `None` if rewriting the file is unsafe: if the directory may belong to a node other than
/// `expected`, if another version of paxosd may have written it, or if it cannot be read right now.
pub(super) fn recover_storage_id(dir: &Path, expected: &Identity) -> Option<StorageId> {
    let text = fs::read(dir.join(IDENTITY_FILE));
    // A read error may be temporary. Do not choose a new storage id then, because it would
    // overwrite the correct one.
    let may_be_readable_later =
        text.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
    let text = text.unwrap_or_default();
    if is_of_other_layout(&text) {
        return None;
    }
    let (reader, segments) = Reader::open_in(dir).ok()?;
    let (role, storage, epoch) =
        match newest_summary(&reader, &Vec::from_iter(segments)).ok()?.ok()? {
            Some(Summary::Acceptor { storage, epoch, .. }) => {
                (Role::Acceptor, storage, epoch.map(|(epoch, _)| epoch))
            }
            Some(Summary::Learner { storage, epoch, .. }) => (Role::Learner, storage, epoch),
            None => return (!may_be_readable_later).then(new_storage_id),
        };
    // The journal's epoch must belong to this cluster, and must not assign this storage id to
    // another acceptor.
    let is_ours = epoch.is_none_or(|epoch| {
        let mut owners =
            epoch.acceptors.iter().filter(|(_, owner_storage)| **owner_storage == storage);
        epoch.cluster == expected.cluster && owners.all(|(owner, _)| owner.node() == expected.node)
    });
    (role == expected.role && is_ours).then_some(storage)
}

/// Returns whether another version of paxosd wrote the identity file `text`.
fn is_of_other_layout(text: &[u8]) -> bool {
    let has_other_number = serde_json::from_slice(text)
        .is_ok_and(|FormatOnly { format }| format != IDENTITY_FILE_VERSION);
    // An unknown version number may just be corruption. That is the case if the stored checksum
    // matches after the number is replaced with `IDENTITY_FILE_VERSION`.
    let is_only_number_corrupt = |stored: IdentityFile| {
        stored.check == IdentityFile { format: IDENTITY_FILE_VERSION, ..stored }.checksum()
    };
    has_other_number && !serde_json::from_slice(text).is_ok_and(is_only_number_corrupt)
}

pub(super) fn new_storage_id() -> StorageId {
    StorageId(Uuid::new_v4())
}
