//! The Protobuf bodies of the messages about full and damaged disks: [`Space`] and [`Repair`].

use bytes::{Bytes, BytesMut};
use prost::{Message, Oneof};

use super::WireError;
use crate::paxos::codec::record::Record;
use crate::paxos::log_file::StoredEntry;
use crate::paxos::message::{Repair, Space};
use crate::types::{Index, Slot};

/// Reports how full the sender's disk is, and so which kinds of commands it can still store.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct SpaceBody {
    /// The variant of `Space`, from 0 for enough space to 3 for a full disk.
    #[prost(uint32, tag = "1")]
    level: u32,
}

/// A message that learners exchange to detect damaged data, and to fetch an intact copy.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RepairBody {
    /// The kind of the message, with its fields.
    #[prost(oneof = "Subject", tags = "1, 2, 3, 4, 5")]
    subject: Option<Subject>,
}

/// The kinds of repair messages, with their fields.
#[derive(Clone, PartialEq, Oneof)]
enum Subject {
    #[prost(uint64, tag = "1")]
    AskHash(u64),
    #[prost(message, tag = "2")]
    Hash(Hash),
    #[prost(message, tag = "3")]
    FetchValues(FetchValues),
    #[prost(message, tag = "4")]
    Values(Values),
    #[prost(message, tag = "5")]
    BadSnapshot(()),
}

/// A learner's hash of its state after `slot`.
#[derive(Clone, PartialEq, Message)]
struct Hash {
    #[prost(uint64, tag = "1")]
    slot: u64,
    /// The 128-bit hash, little-endian.
    #[prost(bytes = "vec", tag = "2")]
    bytes: Vec<u8>,
}

/// Asks another learner for a range of the list of values: the indices `from` through `last`.
#[derive(Clone, Copy, PartialEq, Message)]
struct FetchValues {
    #[prost(uint64, tag = "1")]
    from: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
}

/// The reply to `FetchValues`. It contains the beginning of the requested range of values.
#[derive(Clone, PartialEq, Message)]
struct Values {
    /// The first index that was requested.
    #[prost(uint64, tag = "1")]
    from: u64,
    /// The sender has deleted its values through this index.
    #[prost(uint64, tag = "2")]
    deleted: u64,
    /// The log entries that contain the values, each encoded as a `Record::Entry`.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    entries: Vec<Bytes>,
}

impl From<Space> for SpaceBody {
    fn from(space: Space) -> Self {
        let level = match space {
            Space::Enough => 0,
            Space::Short => 1,
            Space::JournalFull => 2,
            Space::Exhausted => 3,
        };
        Self { level }
    }
}

impl From<SpaceBody> for Space {
    fn from(body: SpaceBody) -> Self {
        match body.level {
            0 => Self::Enough,
            1 => Self::Short,
            2 => Self::JournalFull,
            _ => Self::Exhausted,
        }
    }
}

impl From<&Repair> for RepairBody {
    fn from(repair: &Repair) -> Self {
        let encoded = |entry: &StoredEntry| {
            let mut bytes = BytesMut::new();
            entry.clone().into_record().encode(&mut bytes);
            bytes.freeze()
        };
        let subject = match repair {
            Repair::AskHash(slot) => Subject::AskHash(slot.get()),
            Repair::Hash(slot, hash) => {
                Subject::Hash(Hash { slot: slot.get(), bytes: hash.to_le_bytes().into() })
            }
            Repair::FetchValues(from, last) => {
                Subject::FetchValues(FetchValues { from: from.get(), last: last.get() })
            }
            Repair::Values { from, deleted, entries } => Subject::Values(Values {
                from: from.get(),
                deleted: deleted.get(),
                entries: entries.iter().map(encoded).collect(),
            }),
            Repair::BadSnapshot => Subject::BadSnapshot(()),
        };
        Self { subject: Some(subject) }
    }
}

impl TryFrom<RepairBody> for Repair {
    type Error = WireError;

    fn try_from(body: RepairBody) -> Result<Self, WireError> {
        let decoded = |bytes| {
            Record::decode(bytes)
                .ok()
                .and_then(StoredEntry::from_record)
                .ok_or(WireError::Missing("entry"))
        };
        Ok(match body.subject.ok_or(WireError::Missing("subject"))? {
            Subject::AskHash(slot) => Self::AskHash(Slot::new(slot)),
            Subject::Hash(Hash { slot, bytes }) => {
                let bytes = bytes.try_into().map_err(|_| WireError::Missing("hash"))?;
                Self::Hash(Slot::new(slot), u128::from_le_bytes(bytes))
            }
            Subject::FetchValues(FetchValues { from, last }) => {
                Self::FetchValues(Index::new(from), Index::new(last))
            }
            Subject::Values(Values { from, deleted, entries }) => Self::Values {
                from: Index::new(from),
                deleted: Index::new(deleted),
                entries: entries.into_iter().map(decoded).collect::<Result<_, _>>()?,
            },
            Subject::BadSnapshot(()) => Self::BadSnapshot,
        })
    }
}
