//! The values that a learner exchanges with its host: settings, inputs, effects and status.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::reads::ReadToken;
use super::ticks::DueTick;
use crate::kv::Usage;
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::event::Event;
use crate::paxos::message::{Outbound, SnapshotPart, ToLearner};
use crate::paxos::state_machine::{Delivered, UnreadableSlot};
use crate::types::{
    AcceptorId, Ballot, Epoch, EpochId, FormatVersion, Index, LearnerId, NodeId, ProposerId,
    Revision, Slot, StorageId,
};

/// Settings of a learner.
#[derive(Debug, Clone)]
pub struct LearnerConfig {
    /// The learner's id.
    pub me: LearnerId,
    /// The cluster's name.
    pub cluster: String,
    /// The id of its storage directory.
    pub storage: StorageId,
    /// The acceptors to ask for the epoch. Ignored when the epoch is already known.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The number of its first question to the acceptors. It is drawn at each start, so that a late
    /// answer from before the restart cannot match a new question.
    pub first_nonce: u64,
    /// A random number for the clock that this learner reads for leases. It is drawn at each start.
    pub clock: u64,
    /// Settings that can change while the learner runs.
    pub settings: LearnerSettings,
}

/// Settings that can change while the learner runs. They set waiting times, limits, and how often
/// learners compare their states. They never affect safety.
#[derive(Debug, Clone)]
pub struct LearnerSettings {
    /// How many slots after the next one are counted. Later slots are fetched when it is their
    /// turn.
    pub window_slots: u64,
    /// How long to wait for a missing slot before fetching it.
    pub gap: Duration,
    /// How long to wait for a missing slot before asking the leader to decide it.
    pub fill_after: Duration,
    /// How long to wait for an answer before a question is repeated.
    pub resend: Duration,
    /// How often to tell the other nodes which slots are delivered and on disk.
    pub report: Duration,
    /// How many indices lie between two comparisons of the learners' state hashes.
    pub checkpoint_indices: u64,
    /// How many bytes to fetch from another learner without a pause. If more is missing, the
    /// learner pauses between pages.
    pub prompt_bytes: usize,
    /// How many bytes clients may write while this learner catches up. The acceptors must keep them
    /// for this learner, and their journals have a limit.
    pub kept_bytes_max: usize,
}

impl LearnerSettings {
    /// The value of `kept_bytes_max` for journals of `journal_bytes_max` bytes. It is only three
    /// quarters of them, because it is compared with an estimate, and journals are deleted in whole
    /// files.
    #[must_use]
    pub fn kept_bytes_of(journal_bytes_max: u64) -> usize {
        usize::try_from(journal_bytes_max / 4 * 3).unwrap_or(usize::MAX)
    }
}

/// Inputs of a learner.
#[derive(Debug, Clone)]
pub enum Input {
    /// A message has arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The epoch of the message.
        epoch: Option<EpochId>,
        /// The message.
        message: ToLearner,
    },
    /// The link to this node is up. Earlier messages to it may be lost.
    LinkUp(NodeId),
    /// The other nodes have changed, according to the configuration or gossip.
    Peers {
        /// The other learners.
        learners: BTreeSet<LearnerId>,
        /// The proposers.
        proposers: BTreeSet<ProposerId>,
        /// The acceptors. A learner that knows no epoch yet asks them for it.
        acceptors: BTreeSet<AcceptorId>,
    },
    /// The settings have changed.
    Settings(LearnerSettings),
    /// Every slot through this one is on disk.
    Durable(Slot),
    /// The slots through this one are deleted, and there is a snapshot of the state after it. The
    /// values are deleted through this index.
    Deleted(Slot, Index),
    /// A linearizable read has arrived.
    Read(ReadToken),
    /// The caller of this read has gone.
    Forget(ReadToken),
}

/// What the learner's host must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message.
    Send(Outbound),
    /// Read the clock for leases, and send this tick with what it shows.
    Tick(DueTick),
    /// Report this event.
    Event(Event),
    /// This epoch is known, or has begun. Store it before all slots that are delivered from now on.
    /// Messages after this effect belong to it.
    Epoch(Epoch),
    /// A slot was delivered. Store it. Callers can get their answers before it is on disk, because
    /// a quorum of acceptors has it on disk already.
    Deliver(Delivered),
    /// The read can be answered now, with the values through this index.
    Ready {
        /// The read to answer.
        token: ReadToken,
        /// The last index that the answer may contain.
        index: Index,
    },
    /// Read entries from disk and send them to another learner.
    SendEntries {
        /// The learner that asked.
        to: LearnerId,
        /// The first slot to send.
        from_slot: Slot,
    },
    /// Read a part of a snapshot from disk, and send it to another learner.
    SendSnapshot {
        /// The learner that asked.
        to: LearnerId,
        /// Where the part begins.
        part: SnapshotPart,
    },
    /// Keep these bytes of a transfer from another learner. At offset 0, a new one begins. Only
    /// after [`keep_parts_on_disk`](super::Learner::keep_parts_on_disk).
    KeepPart {
        /// Where they begin: after the previous part, or at 0.
        offset: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// The parts that were kept are not needed any more.
    DropParts,
    /// The learner continues after this snapshot of another learner. Store it before all slots that
    /// are delivered from now on, and delete everything before it.
    Restore(Box<Snapshot>),
    /// The next slot needs a newer program: this one must stop.
    Unreadable(UnreadableSlot),
    /// The states of two learners differ. This learner must not answer reads any more.
    Diverged {
        /// The other learner.
        learner: LearnerId,
        /// The index at which their states differ.
        index: Index,
    },
    /// The learner was restored from another backup than its cluster. It must not answer reads.
    Foreign,
}

/// The state of a learner, for status pages and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LearnerStatus {
    /// The epoch, if known.
    pub epoch: Option<EpochId>,
    /// The last delivered slot.
    pub delivered_slot: Slot,
    /// The highest delivered index.
    pub delivered_index: Index,
    /// The lowest index that is not deleted.
    pub oldest_index: Index,
    /// The highest slot that the learner knows of.
    pub highest_seen: Slot,
    /// The last slot on disk.
    pub durable_slot: Slot,
    /// The hash of the list at `delivered_index`.
    pub state_hash: u128,
    /// The newest revision of the keys.
    pub keys_revision: Revision,
    /// The hash of the keys at that revision.
    pub keys_hash: u128,
    /// How full the store of the keys is. Absent until the epoch is known.
    pub keys_usage: Option<Usage>,
    /// Whether so many slots are missing that the learner does not count new votes yet.
    pub is_far_behind: bool,
    /// Whether its state differs from another learner's. Then it answers no reads.
    pub diverged: bool,
    /// The highest ballot in a vote or heartbeat.
    pub leader: Option<Ballot>,
    /// Number of waiting reads.
    pub reads_waiting: usize,
    /// The format version in force.
    pub format: FormatVersion,
    /// [`Store::cluster_id`](crate::kv::Store::cluster_id).
    /// Absent until a format version with keys is in force.
    pub cluster_id: Option<u64>,
}
