//! The learner as the rest of the node sees it: its handle, and the calls to its task.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;
use paxosd_core::backup::archive::Head;
use paxosd_core::kv::{Lookup, PageCounts, Store};
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::learner::{Known, LearnerStatus};
use paxosd_core::paxos::log_file::{Cut, Mark, Marks, Search, ValueFile};
use paxosd_core::paxos::message::{Accepted, Reading, SnapshotPart, ToLearner};
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::resume::ListState;
use paxosd_core::types::{AcceptorId, CommandId, Index, LearnerId, NodeId, Slot};
use paxosd_core::watch::{ChannelId, ToHub};
use paxosd_storage::{Contents, Reader, Snapshots};
use paxosd_survey::capacity::ListSize;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::HubChannel;
use super::log_writer::LogProgress;
use super::names::NameIndex;
use super::read::{PieceBudget, Plan};
use crate::Shared;
use crate::inbox::Input;

/// The maximum number of watches that one learner serves for client nodes that run an older
/// release. Each such watch takes a connection, and some connections must remain for reads.
pub const WATCHES_MAX: usize = 2000;

/// A request to the learner's task from the rest of the node.
#[derive(Debug)]
pub enum Call {
    /// Reads values from the replicated list. The reply is sent as soon as the read may be served.
    Read(Reading, Asker),
    /// Looks up keys for a gateway. The fields are: whether the read is linearizable, the lookup,
    /// the gateway's node id, and the gateway's request number for this read.
    Ask(bool, Lookup, NodeId, u64),
    /// Requests the outcome of a command. This is a linearizable read.
    LookUp(CommandId, oneshot::Sender<Result<Known, TooManyReads>>),
    /// Requests a copy of the key-value store. If the flag is set, the read is linearizable.
    Keys(bool, oneshot::Sender<Result<Store, TooManyReads>>),
    /// Opens a channel from a client node to the hub, which serves this learner's watches. The
    /// reply is `None` if too many channels are open.
    OpenChannel(oneshot::Sender<Option<HubChannel>>),
    /// Passes a client node's messages to the hub, which serves this learner's watches.
    ToHub(ChannelId, Vec<ToHub>),
    /// Asks where the values in this half-open range of list indices are stored, in memory or on
    /// disk. The learner does no consistency check, so the caller must already know that it may
    /// read them.
    Find(Index, Index, oneshot::Sender<Plan>),
    /// Requests the location, on disk and in memory, of all values from this index on.
    Search(Index, oneshot::Sender<Search>),
    /// A hint that the given acceptor has voted. The learner then requests that acceptor's votes.
    Hint(AcceptorId),
    /// Requests the learner's status.
    Status(oneshot::Sender<LearnerStatus>),
    /// A background thread has read these delivered slots from disk for another learner.
    Entries(LearnerId, Vec<Accepted>),
    /// A background thread has read a part of a snapshot for another learner. The number is the
    /// length of the entire snapshot.
    Part(LearnerId, SnapshotPart, u64, Bytes),
    /// Reports positions of slots in the log's files, which a reader has found while scanning the
    /// log. The learner remembers them, so that later scans can start there.
    Passed(Vec<Mark>),
    /// Requests the header of a backup, which describes the delivered state. The reply is `None`
    /// while the learner does not know the cluster.
    Contents(oneshot::Sender<Option<Contents>>),
    /// Like [`Call::Contents`], but the reply also has a snapshot of the state. The reply is `None`
    /// if the backup should contain the log's slots instead of a snapshot.
    Copy(oneshot::Sender<Option<(Contents, Snapshot)>>),
    /// Requests where the log begins on disk, for a backup.
    Start(oneshot::Sender<Start>),
    /// Requests a description of the delivered state for an archiver, the process that continuously
    /// backs up the log. If the flag is set, the reply includes a snapshot of the state, as for
    /// [`Call::Copy`].
    Head(bool, oneshot::Sender<Option<(Head, Contents, Option<Snapshot>)>>),
}

/// Where the log begins on disk.
#[derive(Debug)]
pub struct Start {
    /// The point at which the log begins. All earlier slots are deleted.
    pub deleted: Cut,
    /// The positions of the slots in the files.
    pub marks: Marks,
    /// The snapshots on disk, including the snapshot at which the log begins.
    pub snapshots: Snapshots,
    /// The value files. When old slots are deleted from the log, the values that those slots
    /// appended to the replicated list are kept in these files.
    pub volumes: Arc<[ValueFile]>,
}

/// Who has requested a read of values from the replicated list.
#[derive(Debug)]
pub enum Asker {
    /// An HTTP handler. It receives the location of the values, and reads them itself.
    Handler(oneshot::Sender<Result<Plan, TooManyReads>>),
    /// A gateway, which has sent the read as a message over its link to this learner.
    Gateway {
        /// The gateway.
        gateway: NodeId,
        /// The gateway's request number for this read, which the reply repeats.
        number: u64,
    },
}

/// The read was refused because too many reads are already waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooManyReads;

/// A handle to the learner's task.
#[derive(Debug, Clone)]
pub struct LearnerHandle {
    /// The inbox of the task.
    pub inbox: mpsc::Sender<Input<ToLearner, Call>>,
    /// The highest delivered index.
    pub delivered: watch::Receiver<Index>,
    /// The lowest index that is not deleted.
    pub oldest: watch::Receiver<Index>,
    /// The ranges of list indices that have no values, because a restore from a backup skipped
    /// them.
    pub(crate) gaps: watch::Receiver<Gaps>,
    /// The last slot that was deleted from the log, or 0 if none was. Unlike `oldest`, this also
    /// advances if the deleted slots appended no values to the replicated list.
    pub deleted: watch::Receiver<Slot>,
    /// A copy of the key-value store. It serves the watches of client nodes that run an older
    /// release. `None` while there are no such watches.
    pub keys: watch::Sender<Option<Store>>,
    /// Reads the learner's files.
    pub reader: Reader,
    /// Why the learner must not serve reads; `None` while it may.
    pub fault: watch::Receiver<Option<String>>,
    /// Limits the memory of responses that their callers have not read yet.
    pub room: PieceBudget,
    /// Whether the learner has caught up with the cluster at least once. This returns to `false`
    /// only if the learner discards its state and rebuilds it.
    pub(super) caught_up: watch::Receiver<bool>,
    /// Whether the learner is stuck: it needs slots that the acceptors have trimmed, and no other
    /// learner sends them.
    pub stranded: watch::Receiver<bool>,
    /// Whether authentication is enabled, according to the learner's log.
    pub demands_users: watch::Receiver<bool>,
    /// Whether the learner is loading a snapshot or reloading its own state.
    pub(super) loading: watch::Receiver<bool>,
    /// The progress of the thread that writes the log: which slots it has written and deleted.
    pub(super) progress: Arc<LogProgress>,
    /// Allows one search of the log at a time.
    pub(super) log_search_permit: Arc<Semaphore>,
    /// Limits how many responses read the log at the same time, because each needs megabytes of
    /// memory.
    pub reading: Arc<Semaphore>,
    /// Limits how many watches this learner serves for client nodes that run an older release.
    pub watches: Arc<Semaphore>,
    /// For recent paginated range reads, caches how many keys remain after the page. The next page
    /// then need not count them again. Locked only to get or insert one entry.
    pub(crate) page_counts: Arc<Mutex<PageCounts>>,
    /// The index of event names.
    pub(super) names: Arc<NameIndex>,
    /// Allows one backup at a time.
    pub backups: Arc<Semaphore>,
}

impl LearnerHandle {
    /// Whether the learner has caught up once since its directory was empty.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        *self.caught_up.borrow()
    }

    /// Whether the learner loads the snapshot of another learner, and so declines all reads.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        *self.loading.borrow()
    }

    /// Returns which values the learner has, or `None` until the cluster is formed.
    pub(crate) fn list_state(&self, shared: &Shared) -> Option<ListState> {
        // The end is published after the gaps before it, so read it first.
        let end = self.delivered.borrow().next();
        let gaps = self.gaps.borrow().clone();
        let oldest = *self.oldest.borrow();
        Some(ListState { history: shared.cluster.founded()?, oldest, end, gaps })
    }

    /// Returns how many values this learner keeps, and the size of its log.
    #[must_use]
    pub fn list_size(&self) -> ListSize {
        let last = *self.delivered.borrow();
        let deleted = self.oldest.borrow().previous();
        ListSize {
            values: self.gaps.borrow().values_between(deleted, last),
            log_bytes: self.progress.log_bytes.load(Ordering::Relaxed),
        }
    }

    /// Returns how many values were ever appended through `last`. Unlike that index, the number
    /// leaves out the indices that restores have skipped.
    #[must_use]
    pub fn values_through(&self, last: Index) -> u64 {
        self.gaps.borrow().values_between(Index::ZERO, last)
    }

    /// Passes a client node's messages to the hub, which serves this learner's watches. Returns
    /// `None` if the node is stopping.
    pub async fn tell_hub(&self, channel: ChannelId, messages: Vec<ToHub>) -> Option<()> {
        self.inbox.send(Input::Call(Call::ToHub(channel, messages))).await.ok()
    }

    /// Sends a call to the task and waits for the result. Returns `None` if the node is stopping.
    pub async fn ask<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.inbox.send(Input::Call(call(reply))).await.ok()?;
        result.await.ok()
    }
}
