//! Recognises the write-ahead log that `etcdutl snapshot restore` leaves, and reads its members.
//!
//! That log has a fixed form. As soon as etcd takes part in an election, it appends to it.

use bytes::{Buf as _, Bytes};
use prost::Message;
use serde::Deserialize;

// The kinds of records.
const METADATA: u64 = 1;
const ENTRY: u64 = 2;
const STATE: u64 = 3;
const CHECKSUM: u64 = 4;
const SNAPSHOT: u64 = 5;

/// A member that the restore was told of.
#[derive(Debug, Deserialize)]
pub struct RestoredMember {
    id: u64,
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(skip)]
    pub is_own: bool,
}

#[derive(Message)]
struct Record {
    #[prost(uint64, tag = "1")]
    kind: u64,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// The messages inside records begin with a number: the member's id, or the term of a state. An
/// entry has a change of members as its content, and that has the member in JSON.
#[derive(Message)]
struct Inner {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(bytes = "bytes", tag = "4")]
    content: Bytes,
}

/// The members in the `log`. `None` unless a restore has written all of it.
pub fn restored_members(log: Bytes) -> Option<Vec<RestoredMember>> {
    let records = records_in(log)?;
    let [
        (CHECKSUM, _),
        (METADATA, own),
        (SNAPSHOT, _),
        entries @ ..,
        (STATE, state),
        (SNAPSHOT, _),
    ] = &records[..]
    else {
        return None;
    };
    let inner = |data: &Bytes| Inner::decode(data.clone()).ok();
    let member = |(kind, entry): &(u64, Bytes)| {
        let change = inner(&inner(entry).filter(|_| *kind == ENTRY)?.content)?;
        let member: RestoredMember = serde_json::from_slice(&change.content).ok()?;
        Some(RestoredMember { is_own: member.id == inner(own)?.number, ..member })
    };
    let members: Vec<_> = entries.iter().map(member).collect::<Option<_>>()?;
    (inner(state)?.number == 1 && members.iter().any(|it| it.is_own)).then_some(members)
}

/// Each record follows its length, and is padded to eight bytes. Only zeros follow the last one.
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
