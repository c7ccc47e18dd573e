//! The byte format of the records in a journal.
//!
//! Numbers are little-endian. Each record begins with one byte for its *kind* and one byte for its
//! *layout*. A batch comes last and has no length field. Sizes are in bytes:
//!
//! | kind | record | fields |
//! |---|---|---|
//! | 1 | acceptor's summary | storage id (16), promise?, trimmed (8), highest voted (8), epoch? |
//! | 2 | learner's summary | storage id (16), epoch?, slot (8), index (8) |
//! | 3 | `Epoch` | epoch, active (1) |
//! | 4 | `Promise` | ballot |
//! | 5 | `Vote` | ballot, slot (8), batch |
//! | 6 | `Trim` | slot (8) |
//! | 7 | `Entry` | slot (8), ballot, first index (8), time (8), skipped positions, batch |
//! | 8 | `Format` | version (4) |
//!
//! - A field with `?` is preceded by a byte that says whether it is present. In an acceptor's
//!   summary, the epoch is followed by its `active` flag.
//! - A ballot is its round (8), its proposer (1) and its incarnation (8).
//! - The skipped positions are a count (4), and then each position (4).
//! - An epoch is the cluster's name after its length (2), the number of acceptors (1) with each id
//!   (1) and storage id (16), the number of learners (1) with each id (1), and three limits (8
//!   each).
//!
//! A record uses the oldest layout that can express it. So an older binary can read a directory
//! until it has something new, and then refuses it instead of misreading it.
//!
//! | layout | used for | adds |
//! |---|---|---|
//! | 1 | all that the first release writes | |
//! | 2 | a summary in a later format version | the version (4) at the end, as in layouts 3 to 5 |
//! | 3 | a vote in a later epoch | the epoch's number (8) before the ballot |
//! | 3 | a record with a later epoch | the epoch's [`Succession`] after its limits |
//! | 4 | an epoch whose seal applied a configuration file | the file's listing after that |
//! | 5 | an epoch with a table of machines | instead, the table after its length (4) |

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use uuid::Uuid;

use crate::types::machines::SealedTable;
use crate::types::{
    AcceptorId, Ballot, Batch, Epoch, EpochDigest, FileRecord, FormatVersion, Incarnation, Index,
    LearnerId, Listing, LogLimits, NewerFormat, NodeId, ProposerId, Slot, StorageId, Succession,
};

/// One record of a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The first record of a segment, which summarizes all segments before it.
    Summary(Summary),
    /// The acceptor has joined this epoch.
    Epoch {
        /// The voting members.
        epoch: Epoch,
        /// Whether the epoch has begun, which means that every acceptor has joined it.
        active: bool,
    },
    /// The acceptor has promised to accept no lower ballot (Paxos Made Simple §2.2, P1a).
    Promise {
        /// The promised ballot.
        ballot: Ballot,
    },
    /// The acceptor has accepted a value. This is also a promise for its ballot.
    Vote {
        /// The number of the epoch in which the acceptor voted. Votes of earlier epochs are void.
        epoch: u64,
        /// The ballot of the proposal.
        ballot: Ballot,
        /// The slot of the value.
        slot: Slot,
        /// The accepted value.
        batch: Batch,
    },
    /// The acceptor has deleted its votes up to and including this slot.
    Trim {
        /// The last trimmed slot.
        slot: Slot,
    },
    /// A learner delivered a slot.
    Entry {
        /// The delivered slot.
        slot: Slot,
        /// The ballot at which the value was chosen.
        ballot: Ballot,
        /// The index of the first value in this slot. If the slot has no value, the next free
        /// index.
        first_index: Index,
        /// The positions of the commands in the batch that added no value: control commands, and
        /// repeated or refused ones.
        skipped: Vec<u32>,
        /// When this learner delivered the slot, in milliseconds since 1970. It is only shown to
        /// people, and differs between learners.
        delivered_at_ms: u64,
        /// The chosen value.
        batch: Batch,
    },
    /// The cluster has switched to this format version, and later records may need it.
    Format {
        /// The version.
        version: FormatVersion,
    },
}

/// The first record of a journal segment. It repeats the state from all earlier segments, apart
/// from their votes and entries, so that those segments can be deleted.
///
/// A summary describes the state *after* the journal write that created the segment. The other
/// records of that write follow the summary, but can describe an older state. So a replay keeps the
/// higher of the two values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Summary {
    /// The state of an acceptor.
    Acceptor {
        /// The id of the storage directory.
        storage: StorageId,
        /// The highest promised ballot.
        promised: Option<Ballot>,
        /// The last trimmed slot.
        trimmed_slot: Slot,
        /// The highest slot that the acceptor has voted in. A new epoch resets this to the slot
        /// that ended the previous epoch.
        highest_voted: Slot,
        /// The epoch that the acceptor has joined, and whether that epoch has begun.
        epoch: Option<(Epoch, bool)>,
        /// The cluster's format version, as far as the acceptor knows.
        format: FormatVersion,
    },
    /// The state of a learner.
    Learner {
        /// The id of the storage directory.
        storage: StorageId,
        /// The epoch.
        epoch: Option<Epoch>,
        /// The last delivered slot.
        slot: Slot,
        /// The index of the last delivered value.
        index: Index,
        /// The cluster's current format version.
        format: FormatVersion,
    },
}

/// The bytes are not a valid record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The bytes end too early.
    #[error("the record ends {0} bytes early")]
    Truncated(usize),
    /// This version does not know the kind of record.
    #[error("unknown record kind {0}")]
    Kind(u8),
    /// This version does not know the layout.
    #[error("unknown version {version} of record kind {kind}")]
    Version {
        /// The record's kind.
        kind: u8,
        /// The version of its layout.
        version: u8,
    },
    /// A newer binary wrote the record.
    #[error("it has format version {0}, which this version of paxosd cannot read: run a newer one")]
    Format(FormatVersion),
    /// A byte that must be 0 or 1 has another value.
    #[error("a flag is {0} instead of 0 or 1")]
    Flag(u8),
    /// The node id is not between 1 and 99.
    #[error("node id {0} is not between 1 and 99")]
    Node(u8),
    /// The cluster's name is not valid UTF-8.
    #[error("the cluster's name is not UTF-8")]
    Cluster,
    /// The members of an epoch are not in strictly ascending order.
    #[error("the members of the epoch are not in order")]
    Order,
    /// There are more bytes than the record needs.
    #[error("{0} unexpected bytes after the end of the record")]
    Trailing(usize),
}

impl RecordError {
    /// Returns the newer format, if this error means that a newer binary wrote the record. The
    /// caller must have verified the record's checksum.
    pub(crate) const fn newer_format(self) -> Option<NewerFormat> {
        match self {
            Self::Format(version) => Some(NewerFormat(Some(version))),
            Self::Kind(_) | Self::Version { .. } => Some(NewerFormat(None)),
            Self::Truncated(_)
            | Self::Flag(_)
            | Self::Node(_)
            | Self::Cluster
            | Self::Order
            | Self::Trailing(_) => None,
        }
    }
}

impl From<TryGetError> for RecordError {
    fn from(error: TryGetError) -> Self {
        Self::Truncated(error.requested.saturating_sub(error.available))
    }
}

/// The layout of the first release.
const FIRST_LAYOUT: u8 = 1;

/// The layout (encoding version) of a summary record that includes the cluster's format version.
const LAYOUT_WITH_FORMAT: u8 = 2;

/// The layout of a record that belongs to the second or a later epoch.
pub(super) const LAYOUT_LATER_EPOCH: u8 = 3;

/// The layout of a record whose epoch began by applying a configuration file. The record includes
/// the nodes that the file lists.
pub(super) const LAYOUT_WITH_CONFIG_FILE: u8 = 4;

/// The layout of a record whose epoch includes a table of the machines and their addresses. This
/// table replaces the list of nodes from the configuration file.
pub(super) const LAYOUT_WITH_MACHINES: u8 = 5;

// The kinds of records.
const ACCEPTOR_SUMMARY: u8 = 1;
const LEARNER_SUMMARY: u8 = 2;
const EPOCH: u8 = 3;
const PROMISE: u8 = 4;
const VOTE: u8 = 5;
/// The acceptor has deleted its votes through some slot.
const TRIM: u8 = 6;
/// A learner has delivered a slot.
const ENTRY: u8 = 7;
/// The cluster has switched to a new format version.
const FORMAT: u8 = 8;

impl Record {
    /// Appends the encoded record to `out`.
    ///
    /// # Panics
    /// When a list is longer than the limits of the configuration allow.
    pub fn encode(&self, out: &mut BytesMut) {
        if let Some(batch) = self.encode_head(out) {
            out.put_slice(batch);
        }
    }

    /// Appends the encoded record to `out`, except for its batch. Returns the batch, if the record
    /// has one; the caller must write it next.
    pub(crate) fn encode_head(&self, out: &mut BytesMut) -> Option<&Bytes> {
        out.put_u8(self.kind());
        out.put_u8(self.layout());
        match self {
            Self::Summary(summary) => put_summary(out, summary),
            Self::Epoch { epoch, active } => {
                put_epoch(out, epoch);
                out.put_u8(u8::from(*active));
            }
            Self::Promise { ballot } => put_ballot(out, *ballot),
            Self::Vote { epoch, ballot, slot, batch } => {
                if *epoch > 1 {
                    out.put_u64_le(*epoch);
                }
                put_ballot(out, *ballot);
                out.put_u64_le(slot.get());
                return Some(batch.bytes());
            }
            Self::Trim { slot } => out.put_u64_le(slot.get()),
            Self::Format { version } => out.put_u32_le(version.get()),
            Self::Entry { slot, ballot, first_index, skipped, delivered_at_ms, batch } => {
                out.put_u64_le(slot.get());
                put_ballot(out, *ballot);
                out.put_u64_le(first_index.get());
                out.put_u64_le(*delivered_at_ms);
                let count = u32::try_from(skipped.len()).expect("limits bound a batch's commands");
                out.put_u32_le(count);
                for position in skipped {
                    out.put_u32_le(*position);
                }
                return Some(batch.bytes());
            }
        }
        None
    }

    /// Decodes one record, which must use all of `bytes`. Its batch shares the memory of `bytes`.
    ///
    /// # Errors
    /// When `bytes` is not exactly one record. The contents of a batch are not checked here.
    pub fn decode(mut bytes: Bytes) -> Result<Self, RecordError> {
        let kind = bytes.try_get_u8()?;
        let version = bytes.try_get_u8()?;
        let is_known = match version {
            FIRST_LAYOUT => true,
            LAYOUT_WITH_FORMAT => matches!(kind, ACCEPTOR_SUMMARY | LEARNER_SUMMARY),
            LAYOUT_LATER_EPOCH => matches!(kind, ACCEPTOR_SUMMARY | LEARNER_SUMMARY | EPOCH | VOTE),
            LAYOUT_WITH_CONFIG_FILE | LAYOUT_WITH_MACHINES => {
                matches!(kind, ACCEPTOR_SUMMARY | LEARNER_SUMMARY | EPOCH)
            }
            _ => false,
        };
        if !is_known {
            return Err(RecordError::Version { kind, version });
        }
        let has_epoch_number = version == LAYOUT_LATER_EPOCH;
        let record = match kind {
            ACCEPTOR_SUMMARY | LEARNER_SUMMARY => {
                Self::Summary(take_summary(kind, version, &mut bytes)?)
            }
            EPOCH => Self::Epoch {
                epoch: take_epoch(&mut bytes, version)?,
                active: take_flag(&mut bytes)?,
            },
            PROMISE => Self::Promise { ballot: take_ballot(&mut bytes)? },
            VOTE => Self::Vote {
                epoch: if has_epoch_number { bytes.try_get_u64_le()? } else { 1 },
                ballot: take_ballot(&mut bytes)?,
                slot: take_slot(&mut bytes)?,
                batch: Batch::from_bytes(std::mem::take(&mut bytes)),
            },
            TRIM => Self::Trim { slot: take_slot(&mut bytes)? },
            ENTRY => Self::Entry {
                slot: take_slot(&mut bytes)?,
                ballot: take_ballot(&mut bytes)?,
                first_index: take_index(&mut bytes)?,
                delivered_at_ms: bytes.try_get_u64_le()?,
                skipped: take_skipped_positions(&mut bytes)?,
                batch: Batch::from_bytes(std::mem::take(&mut bytes)),
            },
            FORMAT => Self::Format { version: take_format(&mut bytes)? },
            other => return Err(RecordError::Kind(other)),
        };
        if bytes.is_empty() { Ok(record) } else { Err(RecordError::Trailing(bytes.len())) }
    }

    /// Returns the ballot that this record promises, if any. A vote is also a promise.
    #[must_use]
    pub const fn promises(&self) -> Option<Ballot> {
        match self {
            Self::Promise { ballot } | Self::Vote { ballot, .. } => Some(*ballot),
            Self::Summary(_)
            | Self::Epoch { .. }
            | Self::Trim { .. }
            | Self::Entry { .. }
            | Self::Format { .. } => None,
        }
    }

    /// Returns the byte that identifies the type of this record on disk.
    const fn kind(&self) -> u8 {
        match self {
            Self::Summary(Summary::Acceptor { .. }) => ACCEPTOR_SUMMARY,
            Self::Summary(Summary::Learner { .. }) => LEARNER_SUMMARY,
            Self::Epoch { .. } => EPOCH,
            Self::Promise { .. } => PROMISE,
            Self::Vote { .. } => VOTE,
            Self::Trim { .. } => TRIM,
            Self::Entry { .. } => ENTRY,
            Self::Format { .. } => FORMAT,
        }
    }

    /// Returns the layout (encoding version) in which this record is stored.
    fn layout(&self) -> u8 {
        match self {
            Self::Summary(summary) => summary.layout(),
            Self::Epoch { epoch, .. } => layout_of(epoch),
            Self::Vote { epoch, .. } if *epoch > 1 => LAYOUT_LATER_EPOCH,
            Self::Promise { .. }
            | Self::Vote { .. }
            | Self::Trim { .. }
            | Self::Entry { .. }
            | Self::Format { .. } => FIRST_LAYOUT,
        }
    }
}

impl Summary {
    /// Returns the cluster's format version according to this summary.
    #[must_use]
    pub const fn format(&self) -> FormatVersion {
        match self {
            Self::Acceptor { format, .. } | Self::Learner { format, .. } => *format,
        }
    }

    /// Returns the layout (encoding version) in which this record is stored.
    fn layout(&self) -> u8 {
        let epoch = match self {
            Self::Acceptor { epoch, .. } => epoch.as_ref().map(|(epoch, _)| epoch),
            Self::Learner { epoch, .. } => epoch.as_ref(),
        };
        let oldest_layout =
            if self.format() > FormatVersion::FIRST { LAYOUT_WITH_FORMAT } else { FIRST_LAYOUT };
        epoch.map_or(oldest_layout, |epoch| oldest_layout.max(layout_of(epoch)))
    }
}

/// Returns the oldest layout that can express `epoch`.
pub(super) const fn layout_of(epoch: &Epoch) -> u8 {
    match (epoch.succession, &epoch.machines) {
        (None, _) => FIRST_LAYOUT,
        (Some(_), Some(_)) => LAYOUT_WITH_MACHINES,
        (Some(Succession { file: Some(_), .. }), None) => LAYOUT_WITH_CONFIG_FILE,
        (Some(_), None) => LAYOUT_LATER_EPOCH,
    }
}

fn put_summary(out: &mut BytesMut, summary: &Summary) {
    match summary {
        Summary::Acceptor { storage, promised, trimmed_slot, highest_voted, epoch, .. } => {
            out.put_slice(storage.0.as_bytes());
            out.put_u8(u8::from(promised.is_some()));
            if let Some(ballot) = promised {
                put_ballot(out, *ballot);
            }
            out.put_u64_le(trimmed_slot.get());
            out.put_u64_le(highest_voted.get());
            out.put_u8(u8::from(epoch.is_some()));
            if let Some((epoch, active)) = epoch {
                put_epoch(out, epoch);
                out.put_u8(u8::from(*active));
            }
        }
        Summary::Learner { storage, epoch, slot, index, .. } => {
            out.put_slice(storage.0.as_bytes());
            out.put_u8(u8::from(epoch.is_some()));
            if let Some(epoch) = epoch {
                put_epoch(out, epoch);
            }
            out.put_u64_le(slot.get());
            out.put_u64_le(index.get());
        }
    }
    if summary.layout() != FIRST_LAYOUT {
        out.put_u32_le(summary.format().get());
    }
}

fn take_summary(kind: u8, layout: u8, bytes: &mut Bytes) -> Result<Summary, RecordError> {
    let format = |bytes: &mut Bytes| {
        if layout == FIRST_LAYOUT { Ok(FormatVersion::FIRST) } else { take_format(bytes) }
    };
    let storage = take_storage_id(bytes)?;
    if kind == ACCEPTOR_SUMMARY {
        let promised = if take_flag(bytes)? { Some(take_ballot(bytes)?) } else { None };
        let trimmed_slot = take_slot(bytes)?;
        let highest_voted = take_slot(bytes)?;
        let epoch = if take_flag(bytes)? {
            Some((take_epoch(bytes, layout)?, take_flag(bytes)?))
        } else {
            None
        };
        let format = format(bytes)?;
        return Ok(Summary::Acceptor {
            storage,
            promised,
            trimmed_slot,
            highest_voted,
            epoch,
            format,
        });
    }
    let epoch = if take_flag(bytes)? { Some(take_epoch(bytes, layout)?) } else { None };
    let slot = take_slot(bytes)?;
    let index = take_index(bytes)?;
    Ok(Summary::Learner { storage, epoch, slot, index, format: format(bytes)? })
}

fn take_format(bytes: &mut Bytes) -> Result<FormatVersion, RecordError> {
    let version = FormatVersion::new(bytes.try_get_u32_le()?);
    if version > FormatVersion::NEWEST { Err(RecordError::Format(version)) } else { Ok(version) }
}

/// Decodes the positions of those commands in a batch that have added no value. A position with its
/// highest bit set instead marks a transaction that added the values of its `else` branch.
fn take_skipped_positions(bytes: &mut Bytes) -> Result<Vec<u32>, RecordError> {
    let count = usize::try_from(bytes.try_get_u32_le()?).unwrap_or(usize::MAX);
    // The count may be corrupt, so reserve no more than `bytes` can contain.
    let mut positions = Vec::with_capacity(count.min(bytes.len() / 4));
    for _ in 0..count {
        positions.push(bytes.try_get_u32_le()?);
    }
    Ok(positions)
}

pub(super) fn put_epoch(out: &mut BytesMut, epoch: &Epoch) {
    let length = u16::try_from(epoch.cluster.len()).expect("configuration bounds cluster names");
    out.put_u16_le(length);
    out.put_slice(epoch.cluster.as_bytes());
    out.put_u8(u8::try_from(epoch.acceptors.len()).expect("there are at most 99 node ids"));
    for (acceptor, storage) in &epoch.acceptors {
        out.put_u8(acceptor.node().get());
        out.put_slice(storage.0.as_bytes());
    }
    out.put_u8(u8::try_from(epoch.learners.len()).expect("there are at most 99 node ids"));
    for learner in &epoch.learners {
        out.put_u8(learner.node().get());
    }
    out.put_u64_le(epoch.limits.idempotency_window);
    out.put_u64_le(epoch.limits.session_window);
    out.put_u64_le(epoch.limits.sessions_max);
    if let Some(Succession { number, founded, seal, ballot, file }) = epoch.succession {
        out.put_u64_le(number);
        out.put_u64_le(founded.0);
        out.put_u64_le(seal.get());
        put_ballot(out, ballot);
        if let Some(file) = file {
            out.put_slice(file.bytes());
        }
        if let Some(table) = &epoch.machines {
            assert!(file.is_none(), "a table replaces the record of the file");
            out.put_u32_le(u32::try_from(table.bytes().len()).expect("there are few machines"));
            out.put_slice(table.bytes());
        }
    }
}

/// Decodes an epoch. The record's `layout` determines which optional fields follow: how the
/// previous epoch ended, and then either the nodes of a configuration file or a table of machines.
pub(super) fn take_epoch(bytes: &mut Bytes, layout: u8) -> Result<Epoch, RecordError> {
    let length = usize::from(bytes.try_get_u16_le()?);
    if bytes.len() < length {
        return Err(RecordError::Truncated(length - bytes.len()));
    }
    let cluster =
        String::from_utf8(bytes.split_to(length).into()).map_err(|_| RecordError::Cluster)?;
    let mut acceptors = BTreeMap::new();
    for _ in 0..bytes.try_get_u8()? {
        let id = AcceptorId(take_node(bytes)?);
        if acceptors.last_key_value().is_some_and(|(last, _)| *last >= id) {
            return Err(RecordError::Order);
        }
        acceptors.insert(id, take_storage_id(bytes)?);
    }
    let mut learners = BTreeSet::new();
    for _ in 0..bytes.try_get_u8()? {
        let id = LearnerId(take_node(bytes)?);
        if learners.last().is_some_and(|last| *last >= id) {
            return Err(RecordError::Order);
        }
        learners.insert(id);
    }
    let limits = LogLimits {
        idempotency_window: bytes.try_get_u64_le()?,
        session_window: bytes.try_get_u64_le()?,
        sessions_max: bytes.try_get_u64_le()?,
    };
    let succession =
        (layout >= LAYOUT_LATER_EPOCH).then(|| take_succession(bytes, layout)).transpose()?;
    let machines =
        (layout == LAYOUT_WITH_MACHINES).then(|| take_machine_table(bytes)).transpose()?;
    Ok(Epoch { cluster, acceptors, learners, limits, succession, machines })
}

fn take_machine_table(bytes: &mut Bytes) -> Result<SealedTable, RecordError> {
    let length = usize::try_from(bytes.try_get_u32_le()?).unwrap_or(usize::MAX);
    if bytes.len() < length {
        return Err(RecordError::Truncated(length - bytes.len()));
    }
    SealedTable::decode(&bytes.split_to(length))
        .ok_or(RecordError::Version { kind: EPOCH, version: LAYOUT_WITH_MACHINES })
}

/// Decodes the description of how the previous epoch ended.
fn take_succession(bytes: &mut Bytes, layout: u8) -> Result<Succession, RecordError> {
    Ok(Succession {
        number: bytes.try_get_u64_le()?,
        founded: EpochDigest(bytes.try_get_u64_le()?),
        seal: take_slot(bytes)?,
        ballot: take_ballot(bytes)?,
        file: (layout == LAYOUT_WITH_CONFIG_FILE).then(|| take_listing(bytes)).transpose()?,
    })
}

/// Encodes `record`, which says which configuration file the cluster has applied last. Commands,
/// messages and snapshots all use this encoding.
pub(in crate::paxos) fn file_record_bytes(record: FileRecord) -> Bytes {
    let FileRecord { founded, number, listing } = record;
    [&founded.0.to_le_bytes()[..], &number.to_le_bytes(), listing.bytes()].concat().into()
}

/// Decodes the bytes that [`file_record_bytes`] has written.
pub(in crate::paxos) fn take_file_record(bytes: &mut Bytes) -> Result<FileRecord, RecordError> {
    Ok(FileRecord {
        founded: EpochDigest(bytes.try_get_u64_le()?),
        number: bytes.try_get_u64_le()?,
        listing: take_listing(bytes)?,
    })
}

/// Decodes the nodes that a configuration file lists.
pub(super) fn take_listing(bytes: &mut Bytes) -> Result<Listing, RecordError> {
    let mut listing = [0; Listing::BYTES];
    bytes.try_copy_to_slice(&mut listing)?;
    Ok(Listing::from_bytes(listing))
}

fn put_ballot(out: &mut BytesMut, ballot: Ballot) {
    out.put_u64_le(ballot.round);
    out.put_u8(ballot.proposer.node().get());
    out.put_u64_le(ballot.incarnation.0);
}

fn take_ballot(bytes: &mut Bytes) -> Result<Ballot, RecordError> {
    Ok(Ballot {
        round: bytes.try_get_u64_le()?,
        proposer: ProposerId(take_node(bytes)?),
        incarnation: Incarnation(bytes.try_get_u64_le()?),
    })
}

fn take_slot(bytes: &mut Bytes) -> Result<Slot, RecordError> {
    Ok(Slot::new(bytes.try_get_u64_le()?))
}

fn take_index(bytes: &mut Bytes) -> Result<Index, RecordError> {
    Ok(Index::new(bytes.try_get_u64_le()?))
}

fn take_storage_id(bytes: &mut Bytes) -> Result<StorageId, RecordError> {
    // UUIDs are written in big-endian order, as in their text form.
    Ok(StorageId(Uuid::from_u128(bytes.try_get_u128()?)))
}

fn take_node(bytes: &mut Bytes) -> Result<NodeId, RecordError> {
    let id = bytes.try_get_u8()?;
    NodeId::new(u64::from(id)).map_err(|_| RecordError::Node(id))
}

fn take_flag(bytes: &mut Bytes) -> Result<bool, RecordError> {
    match bytes.try_get_u8()? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(RecordError::Flag(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_record_decodes_to_itself(record in record()) {
            prop_assert_eq!(Record::decode(encoded(&record)), Ok(record));
        }

        #[test]
        fn a_record_of_another_length_is_refused_or_has_another_batch(
            record in record(), cut in 0..64_usize, more in 1..8_usize,
        ) {
            let whole = encoded(&record);
            let short = whole.slice(..whole.len() - cut.min(whole.len()).max(1));
            prop_assert_ne!(Record::decode(short), Ok(record.clone()));
            let mut long = BytesMut::from(&whole[..]);
            long.resize(whole.len() + more, 0);
            prop_assert_ne!(Record::decode(long.freeze()), Ok(record));
        }

        #[test]
        fn garbage_is_refused_without_a_panic(
            mut bytes in prop::collection::vec(any::<u8>(), 0..200),
            kind in 0..9_u8,
            layout in FIRST_LAYOUT..=LAYOUT_WITH_MACHINES,
        ) {
            if let [first, version, ..] = &mut bytes[..] {
                (*first, *version) = (kind, layout);
            }
            if let Ok(record) = Record::decode(Bytes::from(bytes)) {
                prop_assert_eq!(Record::decode(encoded(&record)), Ok(record));
            }
        }
    }

    #[test]
    fn an_unknown_kind_or_version_is_named() {
        assert_eq!(
            Record::decode(Bytes::from_static(&[99, FIRST_LAYOUT])),
            Err(RecordError::Kind(99))
        );
        let unknown = RecordError::Version { kind: TRIM, version: 9 };
        assert_eq!(Record::decode(Bytes::from_static(&[TRIM, 9])), Err(unknown));
    }

    #[test]
    fn a_batch_shares_the_memory_it_was_read_from() {
        let record = Record::Entry {
            slot: Slot::FIRST,
            ballot: Ballot::from_proposal_number(101).unwrap(),
            first_index: Index::FIRST,
            skipped: vec![1, 3],
            delivered_at_ms: 7,
            batch: Batch::from_bytes(Bytes::from_static(b"value")),
        };
        let whole = encoded(&record);
        let Ok(Record::Entry { batch, .. }) = Record::decode(whole.clone()) else {
            panic!("an entry")
        };
        assert_eq!(batch.bytes().as_ptr(), whole[whole.len() - 5..].as_ptr());
    }

    fn encoded(record: &Record) -> Bytes {
        let mut out = BytesMut::new();
        record.encode(&mut out);
        out.freeze()
    }

    fn node() -> impl Strategy<Value = NodeId> {
        (1..=u64::from(NodeId::MAX)).prop_map(|id| NodeId::new(id).unwrap())
    }

    fn ballot() -> impl Strategy<Value = Ballot> {
        (any::<u64>(), node(), any::<u64>()).prop_map(|(round, id, incarnation)| Ballot {
            round,
            proposer: ProposerId(id),
            incarnation: Incarnation(incarnation),
        })
    }

    fn slot() -> impl Strategy<Value = Slot> {
        any::<u64>().prop_map(Slot::new)
    }

    fn index() -> impl Strategy<Value = Index> {
        any::<u64>().prop_map(Index::new)
    }

    fn storage() -> impl Strategy<Value = StorageId> {
        any::<u128>().prop_map(|id| StorageId(Uuid::from_u128(id)))
    }

    fn batch() -> impl Strategy<Value = Batch> {
        prop::collection::vec(any::<u8>(), 0..50).prop_map(|b| Batch::from_bytes(Bytes::from(b)))
    }

    fn epoch() -> impl Strategy<Value = Epoch> {
        (
            ".{0,12}",
            prop::collection::btree_map(node().prop_map(AcceptorId), storage(), 0..5),
            prop::collection::btree_set(node().prop_map(LearnerId), 0..5),
            (any::<u64>(), any::<u64>(), any::<u64>()),
            prop::option::of(succession()),
        )
            .prop_map(
                |(cluster, acceptors, learners, (keys, sessions, most), succession)| Epoch {
                    cluster,
                    acceptors,
                    learners,
                    limits: LogLimits {
                        idempotency_window: keys,
                        session_window: sessions,
                        sessions_max: most,
                    },
                    succession,
                    machines: None,
                },
            )
    }

    fn succession() -> impl Strategy<Value = Succession> {
        (any::<u64>(), any::<u64>(), slot(), ballot(), any::<Option<[u8; Listing::BYTES]>>())
            .prop_map(|(number, founded, seal, ballot, file)| Succession {
                file: file.map(Listing::from_bytes),
                number,
                founded: EpochDigest(founded),
                seal,
                ballot,
            })
    }

    fn format() -> impl Strategy<Value = FormatVersion> {
        (1..=FormatVersion::NEWEST.get()).prop_map(FormatVersion::new)
    }

    fn record() -> impl Strategy<Value = Record> {
        let acceptor = (
            storage(),
            prop::option::of(ballot()),
            slot(),
            slot(),
            prop::option::of((epoch(), any::<bool>())),
            format(),
        )
            .prop_map(|(storage, promised, trimmed_slot, highest_voted, epoch, format)| {
                Summary::Acceptor { storage, promised, trimmed_slot, highest_voted, epoch, format }
            });
        let learner = (storage(), prop::option::of(epoch()), slot(), index(), format()).prop_map(
            |(storage, epoch, slot, index, format)| Summary::Learner {
                storage,
                epoch,
                slot,
                index,
                format,
            },
        );
        prop_oneof![
            acceptor.prop_map(Record::Summary),
            learner.prop_map(Record::Summary),
            (epoch(), any::<bool>()).prop_map(|(epoch, active)| Record::Epoch { epoch, active }),
            ballot().prop_map(|ballot| Record::Promise { ballot }),
            (1..9_u64, ballot(), slot(), batch()).prop_map(|(epoch, ballot, slot, batch)| {
                Record::Vote { epoch, ballot, slot, batch }
            }),
            slot().prop_map(|slot| Record::Trim { slot }),
            format().prop_map(|version| Record::Format { version }),
            (
                (slot(), ballot(), index(), batch()),
                prop::collection::vec(any::<u32>(), 0..4),
                any::<u64>()
            )
                .prop_map(
                    |((slot, ballot, first_index, batch), skipped, delivered_at_ms)| {
                        Record::Entry { slot, ballot, first_index, skipped, delivered_at_ms, batch }
                    }
                ),
        ]
    }
}
