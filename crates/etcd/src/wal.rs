//! Recognises the write-ahead log that `etcdutl snapshot restore` creates, and reads the members
//! from it.
//!
//! A freshly restored log has a fixed sequence of records. etcd appends to the log as soon as it
//! takes part in an election, so a log with any other sequence has been used since the restore.

use bytes::Bytes;
use prost::Message as _;
use serde::Deserialize;

use crate::stopped::raft::{ConfChange, Entry, HardState, Metadata};
use crate::stopped::records::{RecordKind, Records};

/// A member of the cluster, as it was specified to `etcdutl snapshot restore`.
#[derive(Debug, Deserialize)]
pub struct RestoredMember {
    /// The member id that etcd has assigned.
    id: u64,
    /// The name of the member.
    pub name: String,
    /// The URLs at which the other members reach it.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Whether this is the member that the log belongs to.
    #[serde(skip)]
    pub is_own: bool,
}

/// Returns the members in `log`. `None` unless the log is exactly as a restore leaves it.
pub fn restored_members(log: &Bytes) -> Option<Vec<RestoredMember>> {
    let records = records_in(log)?;
    let [
        (RecordKind::Metadata, metadata),
        (RecordKind::Snapshot, _),
        entries @ ..,
        (RecordKind::State, state),
        (RecordKind::Snapshot, _),
    ] = &records[..]
    else {
        return None;
    };
    let own_id = Metadata::decode(&**metadata).ok()?.member_id;
    let member = |(kind, entry): &(RecordKind, Bytes)| {
        let entry = Entry::decode(&**entry).ok().filter(|_| *kind == RecordKind::Entry)?;
        let change = ConfChange::decode(entry.data).ok()?;
        let member: RestoredMember = serde_json::from_slice(&change.context).ok()?;
        Some(RestoredMember { is_own: member.id == own_id, ..member })
    };
    let members: Vec<_> = entries.iter().map(member).collect::<Option<_>>()?;
    let is_first_term = HardState::decode(&**state).ok()?.term == 1;
    (is_first_term && members.iter().any(|it| it.is_own)).then_some(members)
}

/// Splits the log into pairs of record kind and data. Only zeros may follow the last record.
fn records_in(log: &[u8]) -> Option<Vec<(RecordKind, Bytes)>> {
    let mut reader = Records::open(log, None).ok()?;
    let mut records = Vec::new();
    while let Some(record) = reader.next_record().ok()? {
        records.push(record);
    }
    let rest = log.get(usize::try_from(reader.offset()).ok()?..)?;
    rest.iter().all(|byte| *byte == 0).then_some(records)
}
