//! The learner as the rest of the node sees it: its handle, and the calls to its task.

use std::sync::Arc;

use bytes::Bytes;
use paxosd_core::backup::archive::Head;
use paxosd_core::kv::{Lookup, PageCounts, Store};
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::learner::{Known, LearnerStatus};
use paxosd_core::paxos::log_file::{Cut, Mark, Marks, Search, Volume};
use paxosd_core::paxos::message::{Accepted, Reading, SnapshotPart, ToLearner};
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::locks::Mutex;
use paxosd_core::types::{AcceptorId, CommandId, Index, LearnerId, NodeId, Slot};
use paxosd_core::watch::{ChannelId, ToHub};
use paxosd_storage::{Contents, Reader, Snapshots};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::HubChannel;
use super::log_writer::Progress;
use super::read::{PieceBudget, Plan};
use crate::inbox::Input;

/// The most watches of older client nodes at one learner. Each takes a connection, and reads
/// need some too.
pub const WATCHES_MAX: usize = 2000;

/// What the rest of the node asks of the learner's task.
#[derive(Debug)]
pub enum Call {
    /// Read values. The answer comes as soon as the read may be served.
    Read(Reading, Asker),
    /// Look up a key for a gateway, which gave the question this number. If the flag is set, with
    /// every change that was answered before.
    Ask(bool, Lookup, NodeId, u64),
    /// What became of a command. The answer comes when everything that was acknowledged before is
    /// delivered.
    LookUp(CommandId, oneshot::Sender<Result<Known, TooManyReads>>),
    /// The keys, as they are now. If the flag is set, with every write that was answered before.
    Keys(bool, oneshot::Sender<Result<Store, TooManyReads>>),
    /// Open a channel to the hub, unless it has too many.
    OpenChannel(oneshot::Sender<Option<HubChannel>>),
    /// Messages of a client node on its channel.
    ToHub(ChannelId, Vec<ToHub>),
    /// Where these values are. The caller already knows that it may read them.
    Find(Index, Index, oneshot::Sender<Plan>),
    /// Where everything is that was delivered from this index on.
    Search(Index, oneshot::Sender<Search>),
    /// A hint that an acceptor voted: ask that acceptor.
    Hint(AcceptorId),
    /// Report the state.
    Status(oneshot::Sender<LearnerStatus>),
    /// Delivered slots for another learner, read from disk.
    Entries(LearnerId, Vec<Accepted>),
    /// A part of a snapshot for another learner, read from disk, with the length of the whole.
    Part(LearnerId, SnapshotPart, u64, Bytes),
    /// Marks that a scan of the disk has found. Later scans can start there.
    Passed(Vec<Mark>),
    /// What is delivered, for a backup. Absent while the learner does not know the cluster.
    Contents(oneshot::Sender<Option<Contents>>),
    /// The same with a copy of the state. Absent if the backup should have the slots instead.
    Copy(oneshot::Sender<Option<(Contents, Snapshot)>>),
    /// Where the log begins on disk, for a backup.
    Start(oneshot::Sender<Start>),
    /// What is delivered, for an archive. If the flag is set, with the state of [`Call::Copy`].
    Head(bool, oneshot::Sender<Option<(Head, Contents, Option<Snapshot>)>>),
}

/// Where the log begins on disk.
#[derive(Debug)]
pub struct Start {
    /// Everything before this cut is deleted.
    #[doc(hidden)]
    pub deleted: Cut,
    /// Where the slots are.
    #[doc(hidden)]
    pub marks: Marks,
    /// The snapshots, with the one at the cut.
    #[doc(hidden)]
    pub snapshots: Snapshots,
    /// The volumes with the values before the cut.
    #[doc(hidden)]
    pub volumes: Arc<[Volume]>,
}

/// Who waits for values.
#[derive(Debug)]
pub enum Asker {
    /// An HTTP handler. It is told where the values are, and reads them itself.
    Handler(oneshot::Sender<Result<Plan, TooManyReads>>),
    /// A gateway, over its link.
    Gateway {
        /// The gateway.
        gateway: NodeId,
        /// The number that it gave the question.
        number: u64,
    },
}

/// Too many reads wait already. Nothing was done.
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
    /// The last slot that is deleted; 0 if the log is whole. Slots without values are deleted too.
    pub deleted: watch::Receiver<Slot>,
    /// The keys, for the watches of older client nodes. Absent while there are none.
    pub keys: watch::Sender<Option<Store>>,
    /// Reads what is on disk.
    pub reader: Reader,
    /// Why the learner must not serve reads; `None` while it may.
    pub fault: watch::Receiver<Option<String>>,
    /// Limits the memory of answers that callers have not read yet.
    pub room: PieceBudget,
    /// Whether the learner has caught up once. Only a rebuild makes it false again.
    pub(super) caught_up: watch::Receiver<bool>,
    /// Whether it lacks slots that only other learners have, and none sends them.
    #[doc(hidden)]
    pub stranded: watch::Receiver<bool>,
    /// Whether `auth enable` is in force, by its log.
    #[doc(hidden)]
    pub demands_users: watch::Receiver<bool>,
    /// Whether the learner loads a snapshot now.
    pub(super) loading: watch::Receiver<bool>,
    /// What the log's thread has written and deleted.
    pub(super) progress: Arc<Progress>,
    /// Allows one search of the log at a time.
    pub(super) searching: Arc<Semaphore>,
    /// Limits how many answers read the log at the same time, because each needs megabytes.
    #[doc(hidden)]
    pub reading: Arc<Semaphore>,
    /// Limits the watches of older client nodes.
    #[doc(hidden)]
    pub watches: Arc<Semaphore>,
    /// How many keys follow the pages that were read last. Locked only to get or add one.
    pub(crate) page_counts: Arc<Mutex<PageCounts>>,
    /// The backup that is being made.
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

    /// Passes messages of a client node to the hub; `None` while the node stops.
    #[doc(hidden)]
    pub async fn tell_hub(&self, channel: ChannelId, messages: Vec<ToHub>) -> Option<()> {
        self.inbox.send(Input::Call(Call::ToHub(channel, messages))).await.ok()
    }

    /// Asks the task; `None` while the node stops.
    pub async fn ask<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.inbox.send(Input::Call(call(reply))).await.ok()?;
        answer.await.ok()
    }
}
