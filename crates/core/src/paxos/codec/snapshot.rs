//! The Protobuf messages that hold a learner's state in checkpoints and snapshots.
//!
//! A type whose name ends in `Bytes` is the stored form of the type with the rest of that name.
//! Older binaries skip unknown fields, so a field that they may safely lose needs no new format
//! version.

use std::collections::BTreeMap;

use bytes::Bytes;
use uuid::Uuid;

use crate::types::{
    FormatVersion, IdempotencyKey, Index, KeyOwner, NodeId, Revision, Sequence, SessionId, Slot,
    ValueDigest,
};

use crate::kv::{Receipt, Refusal, Store};
use crate::paxos::state_machine::{
    FileId, FileProgress, Gap, Gaps, IdempotencyKeyUse, LastUse, Outcome, Session,
};

/// The head of a learner's checkpoint: everything except the keys. The pieces of the keys follow as
/// field 6, and a digest of all earlier bytes as field 7. `log_file/checkpoint.rs` writes and reads
/// those two fields.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct CheckpointBytes {
    /// The number of the log segment from which a restart replays the records.
    #[prost(uint64, tag = "1")]
    pub(in crate::paxos) generation: u64,
    /// The learner's encoded `Summary` record, which contains its epoch and the identity of its
    /// data directory.
    #[prost(bytes = "bytes", tag = "2")]
    pub(in crate::paxos) summary: Bytes,
    /// The learner's state machine, without the key-value store.
    #[prost(message, optional, tag = "3")]
    pub(in crate::paxos) log: Option<StateMachineBytes>,
    /// The last slot that the learner has deleted; 0 if it has all slots.
    #[prost(uint64, tag = "4")]
    pub(in crate::paxos) deleted_slot: u64,
    /// The last index that the list of values had reached at `deleted_slot`.
    #[prost(uint64, tag = "5")]
    pub(in crate::paxos) deleted_index: u64,
    /// When old slots are deleted from the log, the values that they appended move to separate
    /// files. This describes those files. From format version 7 on.
    #[prost(message, repeated, tag = "8")]
    pub(in crate::paxos) volumes: Vec<ValueFileBytes>,
    /// A checksum of the key-value store: the sum of the digests of its keys. Older binaries
    /// neither write nor read it.
    #[prost(uint64, optional, tag = "9")]
    pub(in crate::paxos) keys_sum: Option<u64>,
}

/// Describes where a learner's log begins after old slots were deleted. This is the stored form of
/// a [`LogStart`](crate::paxos::log_file::LogStart).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct LogStartBytes {
    #[prost(uint64, tag = "1")]
    pub(in crate::paxos) slot: u64,
    #[prost(uint64, tag = "2")]
    pub(in crate::paxos) index: u64,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::paxos) volumes: Vec<ValueFileBytes>,
}

/// Describes a file that keeps a range of the list of values after its slots were deleted from the
/// log. This is the stored form of a [`ValueFile`](crate::paxos::log_file::Volume).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct ValueFileBytes {
    #[prost(uint64, tag = "1")]
    pub(in crate::paxos) number: u64,
    #[prost(uint64, tag = "2")]
    pub(in crate::paxos) slot: u64,
    #[prost(uint64, tag = "3")]
    pub(in crate::paxos) first: u64,
    #[prost(uint64, tag = "4")]
    pub(in crate::paxos) last: u64,
    #[prost(uint64, tag = "5")]
    pub(in crate::paxos) bytes: u64,
    #[prost(uint64, tag = "6")]
    pub(in crate::paxos) at_ms: u64,
}

/// A copy of a learner's complete state after one slot.
/// [`StateMachine::snapshot`](crate::paxos::state_machine::StateMachine::snapshot) creates it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The learner's state machine, without the key-value store.
    pub(in crate::paxos) log: StateMachineBytes,
    /// The key-value store. This copy shares its memory with the learner's store, which can
    /// continue to change.
    pub(in crate::paxos) store: Store,
}

/// The stored form of a learner's state, without the key-value store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct StateMachineBytes {
    #[prost(uint64, tag = "1")]
    pub(in crate::paxos) slot: u64,
    #[prost(uint64, tag = "2")]
    pub(in crate::paxos) index: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(in crate::paxos) hash: Bytes,
    #[prost(message, repeated, tag = "4")]
    pub(in crate::paxos) sessions: Vec<SessionBytes>,
    /// The idempotency keys of recent writes to the list of values.
    #[prost(message, repeated, tag = "5")]
    pub(in crate::paxos) keys: Vec<IdempotencyKeyBytes>,
    /// Counts the uses of all sessions. Each session stores the count at its last use, so that the
    /// least recently used one can be evicted.
    #[prost(uint64, tag = "6")]
    pub(in crate::paxos) total_use_count: u64,
    /// The cluster's format version; 0 stands for the first version.
    #[prost(uint32, tag = "7")]
    pub(in crate::paxos) format: u32,
    /// The ranges of indices in the list of values that were skipped, and have no values.
    #[prost(message, repeated, tag = "8")]
    pub(in crate::paxos) gaps: Vec<GapBytes>,
    /// The key-value store in its old encoding, or an empty placeholder. Absent if the store was
    /// never used.
    #[prost(message, optional, tag = "9")]
    pub(in crate::paxos) store: Option<StoreBytes>,
    /// How many requests to the key-value store were delivered.
    #[prost(uint64, tag = "10")]
    pub(in crate::paxos) requests: u64,
    /// The hash over all changes of the keys. Empty if there was none.
    #[prost(bytes = "bytes", tag = "11")]
    pub(in crate::paxos) keys_hash: Bytes,
    /// When a restore last skipped key revisions, in milliseconds since 1970. A restore skips
    /// revisions so that none is reused, and skips more the longer ago this time is. An older
    /// binary drops this field, which only makes the next skip larger than necessary.
    #[prost(uint64, tag = "12")]
    pub(in crate::paxos) jumped_ms: u64,
    /// The encoded record of the last applied configuration file. From format version 8 on.
    #[prost(bytes = "bytes", optional, tag = "13")]
    pub(in crate::paxos) file: Option<Bytes>,
    /// How many values transactions have appended to the list of values. From format version 9 on.
    #[prost(uint64, tag = "14")]
    pub(in crate::paxos) txn_values: u64,
    /// The encoded idempotency keys of transactions. From format version 9 on.
    #[prost(bytes = "bytes", tag = "15")]
    pub(in crate::paxos) receipts: Bytes,
    /// The current leader's term, as `Term::to_numbers` encodes it. From format version 10 on.
    #[prost(uint64, repeated, tag = "16")]
    pub(in crate::paxos) term: Vec<u64>,
    /// The last revision that was imported from etcd. An older binary drops this field. The
    /// imported versions then have an unknown author, and nothing else changes.
    #[prost(uint64, tag = "17")]
    pub(in crate::paxos) imported_through: u64,
    /// How far the most recent files were appended. From format version 12 on.
    #[prost(message, repeated, tag = "18")]
    pub(in crate::paxos) files: Vec<FileProgressBytes>,
    /// The slots near the recent changes of the leader. From format version 12 on.
    #[prost(uint64, repeated, tag = "19")]
    pub(in crate::paxos) landmark_slots: Vec<u64>,
    /// The digest of the batch in each of the `landmark_slots`.
    #[prost(fixed64, repeated, tag = "20")]
    pub(in crate::paxos) landmark_digests: Vec<u64>,
}

/// The key-value store, as binaries of format version 5 wrote it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct StoreBytes {
    /// The encoded store, or empty if the store follows in separate pieces. A binary of format
    /// version 5 cannot decode the empty field, so it refuses the checkpoint instead of starting
    /// without keys.
    #[prost(bytes = "bytes", tag = "1")]
    pub(in crate::paxos) whole: Bytes,
}

impl Snapshot {
    /// Returns the last slot that the snapshot includes.
    #[must_use]
    pub fn slot(&self) -> Slot {
        Slot::new(self.log.slot)
    }

    /// Returns the highest index that the snapshot includes.
    #[must_use]
    pub fn index(&self) -> Index {
        Index::new(self.log.index)
    }

    /// Returns the ranges of indices in the list of values that were skipped, and so have no
    /// values. The result is empty if the stored ranges are out of order.
    #[must_use]
    pub fn gaps(&self) -> Gaps {
        Gaps::restore(self.log.gaps.iter().map(decode_gap)).unwrap_or_default()
    }

    /// Returns the cluster's format version after the snapshot's last slot.
    #[must_use]
    pub const fn format(&self) -> FormatVersion {
        FormatVersion::new(self.log.format)
    }
}

/// The stored form of a gateway's session.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct SessionBytes {
    #[prost(bytes = "bytes", tag = "1")]
    id: Bytes,
    #[prost(uint32, tag = "2")]
    origin: u32,
    #[prost(uint64, tag = "3")]
    opened_slot: u64,
    #[prost(uint64, tag = "4")]
    last_use_age: u64,
    #[prost(uint64, tag = "5")]
    lowest_open: u64,
    #[prost(message, repeated, tag = "6")]
    outcomes: Vec<CommandOutcomeBytes>,
    #[prost(uint64, tag = "7")]
    last_use_number: u64,
    #[prost(bool, tag = "8")]
    is_used: bool,
    /// The outcomes of the session's transactions that use the list of values or an idempotency
    /// key. From format version 9 on.
    #[prost(message, repeated, tag = "9")]
    receipts: Vec<ReceiptBytes>,
}

/// The stored outcome of a transaction that uses the list of values or an idempotency key. Its
/// revisions are not repeated here, because the stored outcome of its command has them.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct ReceiptBytes {
    /// The sequence number of the transaction's command in its session.
    #[prost(uint64, tag = "1")]
    sequence: u64,
    /// Whether all conditions of the transaction held.
    #[prost(bool, tag = "2")]
    succeeded: bool,
    /// The last index of the list of values after the transaction.
    #[prost(uint64, tag = "3")]
    last_index: u64,
    /// Whether this is the outcome of an earlier transaction with the same idempotency key.
    #[prost(bool, tag = "4")]
    is_repeat: bool,
}

/// The stored outcome of one command of a session.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct CommandOutcomeBytes {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    /// One of the outcome constants below, such as [`OUTCOME_APPLIED`].
    #[prost(uint32, tag = "2")]
    kind: u32,
    /// Depends on `kind`: the index of the first appended value, the store's revision before the
    /// command, the code of a refusal, or the last appended line of a file.
    #[prost(uint64, tag = "3")]
    first: u64,
    /// Depends on `kind`: the index of the last appended value, or the store's revision after the
    /// command.
    #[prost(uint64, tag = "4")]
    last: u64,
}

/// A stored idempotency key, with the digest and the indices of the values that were written with
/// it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct IdempotencyKeyBytes {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    digest: Bytes,
    #[prost(uint64, tag = "3")]
    first: u64,
    #[prost(uint64, tag = "4")]
    last: u64,
    /// The value of the counter `StateMachineBytes::txn_values` when this idempotency key was used.
    /// That counter counts the values that transactions have appended. From format version 9 on.
    #[prost(uint64, tag = "5")]
    pub(in crate::paxos) txn_values: u64,
    /// The caller to whom the key belongs, or 0 if that is unknown. From format version 12 on.
    #[prost(fixed64, tag = "6")]
    owner: u64,
}

/// The stored progress of a file whose lines are appended to the list of values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct FileProgressBytes {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(fixed64, tag = "2")]
    owner: u64,
    #[prost(uint64, tag = "3")]
    last_line: u64,
    #[prost(uint64, tag = "4")]
    advanced_at: u64,
}

/// A range of skipped indices in the list of values.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(in crate::paxos) struct GapBytes {
    #[prost(uint64, tag = "1")]
    from: u64,
    #[prost(uint64, tag = "2")]
    until: u64,
}

// The values of `CommandOutcomeBytes::kind`, one for each stored variant of `Outcome`.
const OUTCOME_APPLIED: u32 = 1;
/// An earlier command with the same idempotency key has written the same values.
const OUTCOME_REPEATED: u32 = 2;
/// An earlier command with the same idempotency key has written other values.
const OUTCOME_KEY_REUSED: u32 = 3;
/// The command was not applied, and never will be.
const OUTCOME_NOT_APPLIED: u32 = 4;
/// The command's session was not open.
const OUTCOME_REFUSED: u32 = 5;
/// The command opened its session.
const OUTCOME_OPENED: u32 = 6;
/// The command tried to cancel a write, but that write was already applied.
const OUTCOME_TARGET_APPLIED: u32 = 7;
/// The command cancelled another command, which will never be applied.
const OUTCOME_TARGET_NOT_APPLIED: u32 = 8;
/// The command tried to cancel another command, whose outcome is no longer known.
const OUTCOME_TARGET_FORGOTTEN: u32 = 9;
/// The key-value store applied the command's request.
const OUTCOME_KEYS: u32 = 10;
/// The key-value store refused the command's request.
const OUTCOME_KEYS_REFUSED: u32 = 11;
/// The command tried to cancel a key-value request, but that request was already applied.
const OUTCOME_TARGET_KEYS: u32 = 12;
/// The command had lines of a file that was already past them.
const OUTCOME_ALREADY_SENT: u32 = 13;

pub(in crate::paxos) fn encode_session(id: SessionId, session: &Session) -> SessionBytes {
    SessionBytes {
        id: Bytes::copy_from_slice(id.0.as_bytes()),
        origin: u32::from(session.origin.get()),
        opened_slot: session.opened.get(),
        last_use_age: session.last_use.logical_time.get(),
        last_use_number: session.last_use.number,
        is_used: session.is_used,
        lowest_open: session.lowest_open.0,
        outcomes: session
            .outcomes
            .iter()
            .map(|(sequence, outcome)| encode_outcome(*sequence, *outcome))
            .collect(),
        receipts: session
            .receipts
            .iter()
            .map(|(sequence, stored)| encode_receipt(*sequence, stored))
            .collect(),
    }
}

const fn encode_receipt(Sequence(sequence): Sequence, receipt: &Receipt) -> ReceiptBytes {
    let Receipt { succeeded, last_index, is_repeat, .. } = *receipt;
    ReceiptBytes { sequence, succeeded, last_index: last_index.get(), is_repeat }
}

fn encode_outcome(sequence: Sequence, outcome: Outcome) -> CommandOutcomeBytes {
    let (kind, first, last) = match outcome {
        Outcome::Applied { first, last } => (OUTCOME_APPLIED, first, last),
        Outcome::Repeated { first, last } => (OUTCOME_REPEATED, first, last),
        Outcome::KeyReused => (OUTCOME_KEY_REUSED, Index::ZERO, Index::ZERO),
        Outcome::AlreadySent { last_line } => {
            (OUTCOME_ALREADY_SENT, Index::new(last_line), Index::ZERO)
        }
        Outcome::Keys { before, after } => {
            (OUTCOME_KEYS, revision_as_index(before), revision_as_index(after))
        }
        Outcome::KeysRefused(refusal) => {
            (OUTCOME_KEYS_REFUSED, Index::new(u64::from(refusal.number())), Index::ZERO)
        }
        Outcome::TargetKeys { before, after } => {
            (OUTCOME_TARGET_KEYS, revision_as_index(before), revision_as_index(after))
        }
        Outcome::NotApplied => (OUTCOME_NOT_APPLIED, Index::ZERO, Index::ZERO),
        // A session stores only the final outcomes of delivered commands, so all but `Refused`
        // never occur here.
        Outcome::Refused
        | Outcome::OutOfOrder
        | Outcome::Pending
        | Outcome::Unknown
        | Outcome::Forgotten => (OUTCOME_REFUSED, Index::ZERO, Index::ZERO),
        Outcome::Opened => (OUTCOME_OPENED, Index::ZERO, Index::ZERO),
        Outcome::TargetApplied { first, last } => (OUTCOME_TARGET_APPLIED, first, last),
        Outcome::TargetNotApplied => (OUTCOME_TARGET_NOT_APPLIED, Index::ZERO, Index::ZERO),
        Outcome::TargetForgotten => (OUTCOME_TARGET_FORGOTTEN, Index::ZERO, Index::ZERO),
    };
    CommandOutcomeBytes { sequence: sequence.0, kind, first: first.get(), last: last.get() }
}

/// Wraps a revision as an index, because [`CommandOutcomeBytes`] stores both in the same fields.
fn revision_as_index(revision: Revision) -> Index {
    Index::new(revision.get())
}

pub(in crate::paxos) fn decode_session(bytes: SessionBytes) -> Option<(SessionId, Session)> {
    let mut outcomes = BTreeMap::new();
    for stored in bytes.outcomes {
        outcomes.insert(Sequence(stored.sequence), decode_outcome(stored)?);
    }
    let mut receipts = BTreeMap::new();
    for ReceiptBytes { sequence, succeeded, last_index, is_repeat } in bytes.receipts {
        let sequence = Sequence(sequence);
        let last_index = Index::new(last_index);
        let Outcome::Keys { before, after } = *outcomes.get(&sequence)? else { return None };
        receipts.insert(sequence, Receipt { succeeded, before, after, last_index, is_repeat });
    }
    let session = Session {
        origin: NodeId::new(u64::from(bytes.origin)).ok()?,
        opened: Slot::new(bytes.opened_slot),
        last_use: LastUse {
            number: bytes.last_use_number,
            logical_time: Index::new(bytes.last_use_age),
        },
        is_used: bytes.is_used,
        lowest_open: Sequence(bytes.lowest_open),
        outcomes,
        receipts,
    };
    Some((SessionId(Uuid::from_slice(&bytes.id).ok()?), session))
}

fn decode_outcome(bytes: CommandOutcomeBytes) -> Option<Outcome> {
    let first = Index::new(bytes.first);
    let last = Index::new(bytes.last);
    let before = Revision::new(bytes.first);
    let after = Revision::new(bytes.last);
    Some(match bytes.kind {
        OUTCOME_KEYS => Outcome::Keys { before, after },
        OUTCOME_KEYS_REFUSED => {
            Outcome::KeysRefused(Refusal::of_number(u32::try_from(bytes.first).ok()?)?)
        }
        OUTCOME_TARGET_KEYS => Outcome::TargetKeys { before, after },
        OUTCOME_APPLIED => Outcome::Applied { first, last },
        OUTCOME_REPEATED => Outcome::Repeated { first, last },
        OUTCOME_KEY_REUSED => Outcome::KeyReused,
        OUTCOME_ALREADY_SENT => Outcome::AlreadySent { last_line: bytes.first },
        OUTCOME_NOT_APPLIED => Outcome::NotApplied,
        OUTCOME_REFUSED => Outcome::Refused,
        OUTCOME_OPENED => Outcome::Opened,
        OUTCOME_TARGET_APPLIED => Outcome::TargetApplied { first, last },
        OUTCOME_TARGET_NOT_APPLIED => Outcome::TargetNotApplied,
        OUTCOME_TARGET_FORGOTTEN => Outcome::TargetForgotten,
        _ => return None,
    })
}

pub(in crate::paxos) fn encode_gap(gap: &Gap) -> GapBytes {
    GapBytes { from: gap.from.get(), until: gap.until.get() }
}

pub(in crate::paxos) fn decode_gap(bytes: &GapBytes) -> Gap {
    Gap { from: Index::new(bytes.from), until: Index::new(bytes.until) }
}

pub(in crate::paxos) fn encode_idempotency_key(
    key: IdempotencyKey,
    owner: KeyOwner,
    used: &IdempotencyKeyUse,
    txn_values: u64,
) -> IdempotencyKeyBytes {
    IdempotencyKeyBytes {
        key: Bytes::copy_from_slice(&key.0.to_le_bytes()),
        digest: Bytes::copy_from_slice(&used.digest.0.to_le_bytes()),
        first: used.first.get(),
        last: used.last.get(),
        txn_values,
        owner: owner.0,
    }
}

pub(in crate::paxos) fn decode_idempotency_key(
    bytes: &IdempotencyKeyBytes,
) -> Option<(IdempotencyKey, KeyOwner, IdempotencyKeyUse)> {
    let key = IdempotencyKey(u128::from_le_bytes(bytes.key.as_ref().try_into().ok()?));
    let digest = ValueDigest(u128::from_le_bytes(bytes.digest.as_ref().try_into().ok()?));
    let first = Index::new(bytes.first);
    let last = Index::new(bytes.last);
    Some((key, KeyOwner(bytes.owner), IdempotencyKeyUse { digest, first, last }))
}

pub(in crate::paxos) fn encode_file((id, progress): (FileId, FileProgress)) -> FileProgressBytes {
    FileProgressBytes {
        key: Bytes::copy_from_slice(&id.key.0.to_le_bytes()),
        owner: id.owner.0,
        last_line: progress.last_line,
        advanced_at: progress.advanced_at.get(),
    }
}

pub(in crate::paxos) fn decode_file(bytes: &FileProgressBytes) -> Option<(FileId, FileProgress)> {
    let key = IdempotencyKey(u128::from_le_bytes(bytes.key.as_ref().try_into().ok()?));
    let advanced_at = Index::new(bytes.advanced_at);
    let progress = FileProgress { last_line: bytes.last_line, advanced_at };
    Some((FileId { key, owner: KeyOwner(bytes.owner) }, progress))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::*;
    use crate::paxos::state_machine::StateMachine;
    use crate::types::Batch;

    #[test]
    fn without_requests_to_the_keys_a_snapshot_has_no_new_field() {
        let mut log = StateMachine::new(LIMITS);
        let mut deliver = |commands: &[_]| {
            log.deliver(log.slot().next(), ballot(5, 1), Batch::of(commands)).unwrap();
            log.snapshot()
        };
        deliver(&[open(1), write(1, 1, &["a", "b"])]);
        let Snapshot { log: StateMachineBytes { requests, keys_hash, .. }, store } =
            deliver(&[write_once(1, 2, "k", &["c", "d"]), write(1, 3, &["e"])]);
        assert_eq!((store, requests, keys_hash), (Store::default(), 0, Bytes::new()));
        let later = deliver(&[put(1, 4, "a", "1")]);
        assert!(later.store.len() == 1 && later.log.requests == 1);
    }
}
