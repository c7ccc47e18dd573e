//! The learner as the rest of the node sees it: its handle, and the calls to its task.

use std::sync::Arc;

use bytes::Bytes;
use paxosd_core::backup::archive::Head;
use paxosd_core::kv::{Lookup, PageCounts, Store};
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::learner::{Known, LearnerStatus};
use paxosd_core::paxos::log_file::{Cut, Mark, Marks, Search, ValueFile};
use paxosd_core::paxos::message::{Accepted, Reading, SnapshotPart, ToLearner};
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::locks::Mutex;
use paxosd_core::types::{AcceptorId, CommandId, Index, LearnerId, NodeId, Slot};
use paxosd_core::watch::{ChannelId, ToHub};
use paxosd_storage::{Contents, Reader, Snapshots};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::HubChannel;
use super::log_writer::LogProgress;
use super::read::{PieceBudget, Plan};
use crate::inbox::Input;

/// The maximum number of watches that older client nodes may have at one learner. Each such watch
/// takes a connection, and some connections must remain for reads.
pub const WATCHES_MAX: usize = 2000;

/// A request to the learner's task from the rest of the node.
#[derive(Debug)]
pub enum Call {
    /// Reads list values. The reply is sent as soon as the read may be served.
    Read(Reading, Asker),
    /// Looks up keys for a gateway. The fields are whether the read is linearizable, the lookup,
    /// the gateway, and the number that it gave the read.
    Ask(bool, Lookup, NodeId, u64),
    /// Requests the outcome of a command. This is a linearizable read.
    LookUp(CommandId, oneshot::Sender<Result<Known, TooManyReads>>),
    /// Requests a copy of the key-value store. If the flag is set, the read is linearizable.
    Keys(bool, oneshot::Sender<Result<Store, TooManyReads>>),
    /// Opens a channel to the hub. The reply is `None` if the hub has too many channels.
    OpenChannel(oneshot::Sender<Option<HubChannel>>),
    /// Passes a client node's messages to the hub.
    ToHub(ChannelId, Vec<ToHub>),
    /// Requests the location of the values from the first index up to but excluding the second. The
    /// caller must already know that it may read them.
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
    /// The marks (positions of slots in the files) that a scan of the log has passed. Later scans
    /// can start there.
    Passed(Vec<Mark>),
    /// Requests a description of what is delivered, for a backup. The reply is `None` while the
    /// learner does not know the cluster.
    Contents(oneshot::Sender<Option<Contents>>),
    /// Like [`Call::Contents`], with a snapshot of the state. The reply is `None` if the backup
    /// should contain the slots instead.
    Copy(oneshot::Sender<Option<(Contents, Snapshot)>>),
    /// Requests where the log begins on disk, for a backup.
    Start(oneshot::Sender<Start>),
    /// Requests a description of the delivered state, for an archiver. If the flag is set, the
    /// reply includes a snapshot of the state, as for [`Call::Copy`].
    Head(bool, oneshot::Sender<Option<(Head, Contents, Option<Snapshot>)>>),
}

/// Where the log begins on disk.
#[derive(Debug)]
pub struct Start {
    /// The point at which the log begins. All earlier slots are deleted.
    #[doc(hidden)]
    pub deleted: Cut,
    /// The positions of the slots in the files.
    #[doc(hidden)]
    pub marks: Marks,
    /// The snapshots on disk, including the snapshot at which the log begins.
    #[doc(hidden)]
    pub snapshots: Snapshots,
    /// The value files, which hold the list's values from the deleted slots.
    #[doc(hidden)]
    pub volumes: Arc<[ValueFile]>,
}

/// The caller of a read of list values.
#[derive(Debug)]
pub enum Asker {
    /// An HTTP handler. It receives the location of the values, and reads them itself.
    Handler(oneshot::Sender<Result<Plan, TooManyReads>>),
    /// A gateway, over its link.
    Gateway {
        /// The gateway.
        gateway: NodeId,
        /// The number that the gateway gave the read.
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
    /// The indices that restores have skipped.
    pub(crate) gaps: watch::Receiver<Gaps>,
    /// The last deleted slot, or 0 if the log is complete. Slots without values are deleted too.
    pub deleted: watch::Receiver<Slot>,
    /// A copy of the store for the watches of older client nodes. `None` while there are no such
    /// watches.
    pub keys: watch::Sender<Option<Store>>,
    /// Reads the learner's files.
    pub reader: Reader,
    /// Why the learner must not serve reads; `None` while it may.
    pub fault: watch::Receiver<Option<String>>,
    /// Limits the memory of responses that their callers have not read yet.
    pub room: PieceBudget,
    /// Whether the learner has caught up once. Only a rebuild resets this to `false`.
    pub(super) caught_up: watch::Receiver<bool>,
    /// Whether the learner is missing slots that only other learners have, and none of them sends
    /// these slots.
    #[doc(hidden)]
    pub stranded: watch::Receiver<bool>,
    /// Whether authentication is enabled, according to the learner's log.
    #[doc(hidden)]
    pub demands_users: watch::Receiver<bool>,
    /// Whether the learner is loading a snapshot or reloading its own state.
    pub(super) loading: watch::Receiver<bool>,
    /// The progress of the log's thread: which slots it has written and deleted.
    pub(super) progress: Arc<LogProgress>,
    /// Allows one search of the log at a time.
    pub(super) log_search_permit: Arc<Semaphore>,
    /// Limits how many responses read the log at the same time, because each needs megabytes.
    #[doc(hidden)]
    pub reading: Arc<Semaphore>,
    /// Limits the watches of older client nodes.
    #[doc(hidden)]
    pub watches: Arc<Semaphore>,
    /// Caches how many keys follow the most recently read pages, so that the next page of a range
    /// need not count them again. Locked only to get or insert one entry.
    pub(crate) page_counts: Arc<Mutex<PageCounts>>,
    /// Allows one backup at a time.
    #[doc(hidden)]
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

    /// Passes a client node's messages to the hub. Returns `None` if the node is stopping.
    #[doc(hidden)]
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
