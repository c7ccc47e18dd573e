//! The types that a learner exchanges with the code that runs it: settings, inputs, effects and
//! status.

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

/// The configuration with which a learner is created.
#[derive(Debug, Clone)]
pub struct LearnerConfig {
    /// The learner's id.
    pub me: LearnerId,
    /// The cluster's name.
    pub cluster: String,
    /// The id of the learner's storage directory.
    pub storage: StorageId,
    /// The acceptors to ask for the epoch. Ignored when the epoch is already known.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The first nonce for the learner's queries to the acceptors for linearizable reads. Draw it
    /// at random at each start, so that a late reply from before the restart cannot match a new
    /// request.
    pub first_nonce: u64,
    /// Identifies the clock that this learner reads for leases. Draw it at random at each start,
    /// because readings from before a restart cannot be compared with new ones.
    pub clock: u64,
    /// Settings that can change while the learner runs.
    pub settings: LearnerSettings,
}

/// Settings that can change while the learner runs. They set timeouts, limits, and how often
/// learners compare their states. They never affect safety.
#[derive(Debug, Clone)]
pub struct LearnerSettings {
    /// The learner counts votes for this many slots after the last delivered one. It ignores votes
    /// for later slots, and fetches those slots when it reaches them.
    pub window_slots: u64,
    /// How long to wait for a missing slot before fetching it.
    pub gap: Duration,
    /// How long to wait for a missing slot before asking the leader to decide it.
    pub fill_after: Duration,
    /// The *resend interval*: how long to wait for a reply before a request is repeated. Several
    /// longer timeouts are multiples of it.
    pub resend: Duration,
    /// The *report interval*: how often to report to the other nodes which slots are delivered and
    /// durable.
    pub report: Duration,
    /// How many values and key-value requests are delivered between two comparisons of the
    /// learners' state hashes. Used only before format version 8.
    pub checkpoint_indices: u64,
    /// How many bytes of missing slots to fetch from another learner at full speed. If more is
    /// missing, the learner pauses between its requests.
    pub prompt_bytes: usize,
    /// How many bytes clients may write while this learner catches up. The acceptors must keep
    /// those writes until this learner has them, and their journals have a size limit.
    pub kept_bytes_max: usize,
}

impl LearnerSettings {
    /// Returns the value of `kept_bytes_max` for journals of `journal_bytes_max` bytes. This is
    /// only three quarters of their size, because it is compared with an estimate, and because
    /// journals are trimmed one file at a time.
    #[must_use]
    pub fn kept_bytes_of(journal_bytes_max: u64) -> usize {
        usize::try_from(journal_bytes_max / 4 * 3).unwrap_or(usize::MAX)
    }
}

/// An input for [`Learner::step`](super::Learner::step).
#[derive(Debug, Clone)]
pub enum Input {
    /// A message has arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The epoch that the sender was in, if it knew one.
        epoch: Option<EpochId>,
        /// The message.
        message: ToLearner,
    },
    /// The link to this node has come up. Earlier messages to the node may have been lost.
    LinkUp(NodeId),
    /// The other nodes have changed, according to the configuration or gossip.
    Peers {
        /// The other learners.
        learners: BTreeSet<LearnerId>,
        /// The proposers.
        proposers: BTreeSet<ProposerId>,
        /// The acceptors. A learner that does not know its epoch yet asks them for it.
        acceptors: BTreeSet<AcceptorId>,
    },
    /// The settings have changed.
    Settings(LearnerSettings),
    /// Every slot through this one is synced to disk.
    Durable(Slot),
    /// The log is deleted through this slot, and a snapshot of the state after that slot is on
    /// disk. The values of the list are deleted through this index.
    Deleted(Slot, Index),
    /// A linearizable read has arrived.
    Read(ReadToken),
    /// The caller of this read has given up, so no [`Effect::Ready`] is needed for it.
    Forget(ReadToken),
}

/// An action that the caller of the learner must carry out. The order of effects matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message.
    Send(Outbound),
    /// Read the monotonic clock that leases use, pass the reading to [`DueTick::read_at`], and send
    /// the message that it returns.
    Tick(DueTick),
    /// Report this event.
    Event(Event),
    /// The learner has entered this epoch. Store the epoch before any slot that is delivered from
    /// now on. All messages after this effect belong to this epoch.
    Epoch(Epoch),
    /// A slot was delivered, and must be stored. Callers may get their responses before the slot is
    /// durable here, because a quorum of acceptors already has it on disk.
    Deliver(Delivered),
    /// A linearizable read may now be served.
    Ready {
        /// The read to serve.
        token: ReadToken,
        /// The highest index in the list of values that the response may contain.
        index: Index,
    },
    /// Read a page of entries from the log, and send it to another learner. See
    /// [`find_entries`](super::Learner::find_entries).
    SendEntries {
        /// The learner that requested the entries.
        to: LearnerId,
        /// The first slot to send.
        from_slot: Slot,
    },
    /// Send a part of a snapshot to another learner. Read the part from disk, or through
    /// `Learner::lend_stream` if the snapshot is of the current state.
    SendSnapshot {
        /// The learner that requested the part.
        to: LearnerId,
        /// Where the part begins.
        part: SnapshotPart,
    },
    /// Store this part of a snapshot that another learner is sending. A part at offset 0 begins a
    /// new snapshot. This effect occurs only after
    /// [`keep_parts_on_disk`](super::Learner::keep_parts_on_disk).
    KeepPart {
        /// The byte offset of the part in the snapshot: the end of the previous part, or 0.
        offset: u64,
        /// The content of the part.
        bytes: Bytes,
    },
    /// Delete the stored parts of a snapshot, if there are any. They are no longer needed.
    DropParts,
    /// The learner has replaced its state with this snapshot from another learner. Store the
    /// snapshot before any slot that is delivered from now on, and delete everything before it.
    Restore(Box<Snapshot>),
    /// The next slot needs a newer binary, so the process must stop.
    Unreadable(UnreadableSlot),
    /// This learner's state differs from another learner's. Stop serving reads.
    Diverged {
        /// The other learner.
        learner: LearnerId,
        /// The index at which their states differ.
        index: Index,
    },
    /// The learner was restored from a backup, but its cluster did not begin with that backup. Do
    /// not serve reads.
    Foreign,
}

/// The state of a learner, for status pages and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LearnerStatus {
    /// The epoch, if known.
    pub epoch: Option<EpochId>,
    /// The last delivered slot.
    pub delivered_slot: Slot,
    /// The index of the last delivered value in the list.
    pub delivered_index: Index,
    /// The index of the oldest value in the list that is not deleted.
    pub oldest_index: Index,
    /// The highest slot that the learner knows of.
    pub highest_seen: Slot,
    /// The last slot that is synced to disk.
    pub durable_slot: Slot,
    /// The hash of the list of values, up to and including `delivered_index`.
    pub state_hash: u128,
    /// The newest revision of the keys.
    pub keys_revision: Revision,
    /// The hash of the key-value store at `keys_revision`.
    pub keys_hash: u128,
    /// How full the key-value store is. `None` while the learner has no state yet.
    pub keys_usage: Option<Usage>,
    /// Whether the learner is unlikely to deliver the newest slot soon. See
    /// [`is_far_behind`](super::Learner::is_far_behind).
    pub is_far_behind: bool,
    /// Whether the learner's state differs from another learner's, or was restored from a backup
    /// that the cluster did not begin with. Such a learner serves no reads.
    pub diverged: bool,
    /// The highest ballot that the learner has seen in a vote, a chosen value or a heartbeat.
    pub leader: Option<Ballot>,
    /// The number of linearizable reads that are waiting.
    pub reads_waiting: usize,
    /// The format version that the cluster uses as of `delivered_slot`.
    pub format: FormatVersion,
    /// The [cluster id](crate::kv::Store::cluster_id) of the key-value store. `None` until the
    /// cluster uses a format version that supports keys.
    pub cluster_id: Option<u64>,
}
