//! Recognises the write-ahead log that `etcdutl snapshot restore` creates, and reads the members
//! from it.
//!
//! A freshly restored log has a fixed sequence of records. etcd appends to the log as soon as it
//! takes part in an election, so a log with any other sequence has been used since the restore.

use bytes::{Buf as _, Bytes};
use prost::Message;
use serde::Deserialize;

// The kinds of records.
const RECORD_KIND_METADATA: u64 = 1;
const RECORD_KIND_ENTRY: u64 = 2;
const RECORD_KIND_STATE: u64 = 3;
const RECORD_KIND_CHECKSUM: u64 = 4;
const RECORD_KIND_SNAPSHOT: u64 = 5;

/// A member of the cluster, as it was specified to `etcdutl snapshot restore`.
#[derive(Debug, Deserialize)]
pub struct RestoredMember {
    /// The member id that etcd has assigned.
    id: u64,
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Whether this is the member that the log belongs to.
    #[serde(skip)]
    pub is_own: bool,
}

/// One record of etcd's write-ahead log.
#[derive(Message)]
struct Record {
    /// One of the `RECORD_KIND_*` constants.
    #[prost(uint64, tag = "1")]
    kind: u64,
    /// The encoded protobuf message that the record holds.
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// The two fields that are needed from the protobuf messages inside the log's records.
///
/// In a metadata record, `number` is the member id. In a state record, it is the Raft term. In an
/// entry record, `content` is a change of members, whose own `content` is the member in JSON.
#[derive(Message)]
struct RecordPayload {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(bytes = "bytes", tag = "4")]
    content: Bytes,
}

/// Returns the members in `log`. `None` unless the log is exactly as a restore leaves it.
pub fn restored_members(log: Bytes) -> Option<Vec<RestoredMember>> {
    let records = records_in(log)?;
    let [
        (RECORD_KIND_CHECKSUM, _),
        (RECORD_KIND_METADATA, own),
        (RECORD_KIND_SNAPSHOT, _),
        entries @ ..,
        (RECORD_KIND_STATE, state),
        (RECORD_KIND_SNAPSHOT, _),
    ] = &records[..]
    else {
        return None;
    };
    let inner = |data: &Bytes| RecordPayload::decode(data.clone()).ok();
    let member = |(kind, entry): &(u64, Bytes)| {
        let change = inner(&inner(entry).filter(|_| *kind == RECORD_KIND_ENTRY)?.content)?;
        let member: RestoredMember = serde_json::from_slice(&change.content).ok()?;
        Some(RestoredMember { is_own: member.id == inner(own)?.number, ..member })
    };
    let members: Vec<_> = entries.iter().map(member).collect::<Option<_>>()?;
    (inner(state)?.number == 1 && members.iter().any(|it| it.is_own)).then_some(members)
}

/// Splits the log into pairs of record kind and data. Each record is preceded by its length, and
/// padded to eight bytes. Only zeros may follow the last record.
fn records_in(mut log: Bytes) -> Option<Vec<(u64, Bytes)>> {
    let mut records = Vec::new();
    while let Ok(head @ 1..) = log.try_get_u64_le() {
        let length = usize::try_from(head & (u64::MAX >> 8)).ok()?;
        let Record { kind, data } = Record::decode(log.get(..length)?).ok()?;
        log.advance(length.next_multiple_of(8).min(log.len()));
        records.push((kind, data));
    }
    log.iter().all(|byte| *byte == 0).then_some(records)
}
