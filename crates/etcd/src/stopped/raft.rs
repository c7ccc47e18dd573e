//! The protobuf messages of etcd's WAL records and `.snap` files. Only the fields that are needed
//! are defined.

#![allow(missing_docs, reason = "the fields have the meaning that they have in etcd")]

use bytes::Bytes;
use prost::Message;

// The kinds of entries.
pub const ENTRY_NORMAL: u64 = 0;
pub const ENTRY_CONF_CHANGE: u64 = 1;

// The kinds of changes of the members. A promotion has the kind `ADD_VOTER`.
pub const ADD_VOTER: u64 = 0;
pub const REMOVE_MEMBER: u64 = 1;
pub const UPDATE_MEMBER: u64 = 2;
pub const ADD_LEARNER: u64 = 3;

/// One record of a WAL file.
#[derive(Message)]
pub(super) struct Record {
    #[prost(uint64, tag = "1")]
    pub(super) kind: u64,
    /// The CRC-32C of the data of all records up to this record, including earlier files.
    #[prost(uint32, tag = "2")]
    pub(super) checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) data: Bytes,
}

/// The owner of a WAL. Every file repeats it.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Metadata {
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
}

/// An entry of the Raft log.
#[derive(Clone, Message)]
pub struct Entry {
    /// One of the `ENTRY_*` constants.
    #[prost(uint64, tag = "1")]
    pub kind: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// A request or a [`ConfChange`]. It is empty in the first entry of a leader.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// The durable state of Raft. The last such record counts.
#[derive(Clone, Copy, Message)]
pub struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The commit index. etcd does not flush it, so later entries may be committed too.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// The record of a snapshot that the member has taken or received.
#[derive(Clone, Copy, Message)]
pub struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

/// A change of the members.
#[derive(Clone, Message)]
pub struct ConfChange {
    #[prost(uint64, tag = "2")]
    pub kind: u64,
    #[prost(uint64, tag = "3")]
    pub member_id: u64,
    /// The member in JSON, unless it is removed.
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}

/// The whole content of a `.snap` file.
#[derive(Message)]
pub(super) struct SnapFile {
    /// The CRC-32C of `snapshot`.
    #[prost(uint32, tag = "1")]
    pub(super) checksum: u32,
    /// An encoded [`RaftSnapshot`].
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) snapshot: Bytes,
}

#[derive(Message)]
pub(super) struct RaftSnapshot {
    /// The v2 store in JSON.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) store: Bytes,
    #[prost(message, optional, tag = "2")]
    pub(super) metadata: Option<SnapshotMetadata>,
}

#[derive(PartialEq, Message)]
pub(super) struct SnapshotMetadata {
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
    #[prost(uint64, tag = "3")]
    pub(super) term: u64,
}
