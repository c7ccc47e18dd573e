//! Reads the small buckets of a member's database, and its revision.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek, SeekFrom};

use bytes::{Buf as _, Bytes};
use paxosd_core::types::Revision;
use prost::Message as _;

use super::members::Membership;
use super::{Damage, Directory, FileName, StoppedError, minor_version_of};
use crate::SavedError;
use crate::bolt::{BoltError, Pair, Reader};
use crate::messages::{AlarmMember, AlarmType, StoredLease};
pub(super) use crate::snapshot::{CLUSTER_BUCKET, CLUSTER_VERSION_KEY};
use crate::snapshot::{
    KEYS_BUCKET, LEASES_BUCKET, META_BUCKET, StoredUsers, read_compacted_revision,
};

pub(super) const ALARMS_BUCKET: &str = "alarm";
pub(super) const MEMBERS_BUCKET: &str = "members";
pub(super) const REMOVED_MEMBERS_BUCKET: &str = "members_removed";

/// The key of the consistent index in `META_BUCKET`.
pub(super) const CONSISTENT_INDEX_KEY: &str = "consistent_index";

/// What a database contains besides keys and leases.
#[derive(Debug)]
pub(super) struct DatabaseState {
    /// The index of the last entry that the database is known to contain.
    pub(super) consistent_index: u64,
    pub(super) revision: u64,
    /// The revision of the last compaction, or 0.
    pub(super) compacted: u64,
    /// The minor version of the cluster, once its members have agreed on a version.
    pub(super) minor_version: Option<u64>,
    pub(super) membership: Membership,
    pub(super) users: StoredUsers,
    pub(super) alarms: Alarms,
    /// The remaining time to live at the last checkpoint of each lease, in seconds.
    pub(super) remaining_ttls: BTreeMap<i64, i64>,
}

/// The ids of the members for which each alarm is active.
#[derive(Debug, Clone, Default)]
pub(super) struct Alarms {
    pub(super) no_space: BTreeSet<u64>,
    pub(super) corrupt: BTreeSet<u64>,
}

impl DatabaseState {
    pub(super) fn read(directory: &impl Directory, name: &FileName) -> Result<Self, StoppedError> {
        let file = directory.open(name).map_err(Damage::Io);
        file.and_then(Self::read_file).map_err(|damage| damage.in_file(name))
    }

    fn read_file(file: impl Read + Seek) -> Result<Self, Damage> {
        let database = &mut open_complete(file)?;
        let compacted = read_compacted_revision(database)?;
        let last_key = database.last_key(KEYS_BUCKET)?;
        let number = |bytes: Option<Bytes>| bytes.and_then(|mut it| it.try_get_u64().ok());
        let consistent_index = value_of(database, META_BUCKET, CONSISTENT_INDEX_KEY)?;
        let version = value_of(database, CLUSTER_BUCKET, CLUSTER_VERSION_KEY)?;
        let members = pairs_of(database, MEMBERS_BUCKET)?;
        let removed = pairs_of(database, REMOVED_MEMBERS_BUCKET)?;
        let mut alarms = Alarms::default();
        for (key, _) in pairs_of(database, ALARMS_BUCKET)? {
            let alarm = AlarmMember::decode(key).map_err(SavedError::from)?;
            if let Some(members) = alarms.members_with(alarm.alarm) {
                members.insert(alarm.memberID);
            }
        }
        let mut remaining_ttls = BTreeMap::new();
        for pair in database.bucket(LEASES_BUCKET)? {
            let lease = StoredLease::decode(pair?.1).map_err(SavedError::from)?;
            remaining_ttls.insert(lease.ID, lease.RemainingTTL);
        }
        Ok(Self {
            consistent_index: number(consistent_index).unwrap_or(0),
            revision: number(last_key).unwrap_or(0).max(compacted).max(Revision::FIRST.get()),
            compacted,
            minor_version: version.and_then(|version| minor_version_of(&version)),
            membership: Membership::of_buckets(&members, &removed).ok_or(Damage::Members)?,
            users: StoredUsers::read(database)?,
            alarms,
            remaining_ttls,
        })
    }
}

impl Alarms {
    /// Returns the members for which `alarm` is active, or `None` if that alarm has no effect.
    pub(super) const fn members_with(&mut self, alarm: AlarmType) -> Option<&mut BTreeSet<u64>> {
        match alarm {
            AlarmType::NoSpace => Some(&mut self.no_space),
            AlarmType::Corrupt => Some(&mut self.corrupt),
            AlarmType::None | AlarmType::Other(_) => None,
        }
    }
}

impl From<BoltError> for Damage {
    fn from(error: BoltError) -> Self {
        if let BoltError::Io(error) = error {
            Self::Io(error)
        } else {
            Self::Database(error.into())
        }
    }
}

/// Opens a database, and checks that its file is not truncated and belongs to etcd.
pub(super) fn open_complete<R: Read + Seek>(mut file: R) -> Result<Reader<R>, Damage> {
    let length = file.seek(SeekFrom::End(0))?;
    let mut database = Reader::open(file)?;
    if length < database.bytes() {
        return Err(SavedError::Cut.into());
    }
    if !database.has_bucket(KEYS_BUCKET)? {
        return Err(SavedError::OtherProgram.into());
    }
    Ok(database)
}

pub(super) fn pairs_of(
    database: &mut Reader<impl Read + Seek>,
    bucket: &str,
) -> Result<Vec<Pair>, BoltError> {
    database.bucket(bucket)?.collect()
}

fn value_of(
    database: &mut Reader<impl Read + Seek>,
    bucket: &str,
    key: &str,
) -> Result<Option<Bytes>, BoltError> {
    let pair = pairs_of(database, bucket)?.into_iter().find(|(found, _)| found == key);
    Ok(pair.map(|(_, value)| value))
}
