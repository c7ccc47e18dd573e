//! The part of the learner's task that installs a snapshot from another learner.
//!
//! With many keys this takes a while, and the learner's state must not be used meanwhile. So the
//! task refuses reads, which then go to other learners, but still responds to health checks.

use std::pin::pin;

use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::learner::{Arrived, LearnerStatus};
use paxosd_core::paxos::message::ToLearner;
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::log_writer::{LogWrite, ReopenReason, TransferCheck};
use super::read::Tail;
use super::{Call, Task, TooManyReads};
use crate::inbox::Input;
use crate::send_reply;

pub(super) type Inbox = mpsc::Receiver<Input<ToLearner, Call>>;

impl Task {
    /// Checks the snapshot that has arrived, drops the old state, and loads the new one. Returns
    /// `None` if the node must stop.
    pub(super) async fn install_snapshot(
        &mut self,
        arrived: Arrived,
        inbox: &mut Inbox,
    ) -> Option<()> {
        self.published.loading.send_replace(true);
        let loaded = self.check_and_load_snapshot(arrived, inbox).await;
        self.published.loading.send_replace(false);
        loaded
    }

    /// Verifies a snapshot that another learner has sent, and loads it if it is intact and still
    /// wanted. Returns `None` if the node must stop.
    async fn check_and_load_snapshot(&mut self, arrived: Arrived, inbox: &mut Inbox) -> Option<()> {
        let Arrived { from, slot } = arrived;
        let status = self.learner.status();
        let learner = self.shared.name_of(from.node());
        let check =
            self.log_writer.clone().send_and_await_reply(|reply| LogWrite::Check(slot, reply));
        let transfer = match self.await_while_loading(check, status, inbox).await? {
            TransferCheck::Intact(transfer) if self.learner.prefers_acceptors_to(&transfer) => {
                self.learner.put_off_arrived(self.shared.clock.now(), arrived);
                self.log_writer.send(LogWrite::DropParts).await;
                return Some(());
            }
            TransferCheck::Intact(transfer) => transfer,
            TransferCheck::Damaged => {
                warn!(%slot, %learner, "the snapshot is damaged; fetching another one");
                self.learner.refuse_arrived(
                    self.shared.clock.now(),
                    arrived,
                    &mut self.pending_effects,
                );
                return Some(());
            }
            TransferCheck::Newer(newer) => {
                let act = format!("load the snapshot of {learner}");
                self.shared.failed.fail(anyhow::Error::new(newer).context(act));
                return None;
            }
            TransferCheck::NoSpace => {
                warn!(%slot, %learner, "the disk has no space for the snapshot");
                self.learner.put_off_arrived(self.shared.clock.now(), arrived);
                return Some(());
            }
        };
        if self.learner.begin_again_if_contradicted(&transfer) {
            warn!(%slot, %learner, "the snapshot contradicts writes that this learner has");
            return Some(());
        }
        info!(%slot, %learner, "loading a snapshot; reads go to other learners meanwhile");
        self.published.store_copy.send_replace(None);
        let old_keys = self.learner.begin_install();
        let unpack = self
            .log_writer
            .clone()
            .send_and_await_reply(|reply| LogWrite::Unpack(transfer, old_keys, reply));
        let Some(unpacked) = self.await_while_loading(unpack, status, inbox).await? else {
            self.reopen(ReopenReason::FailedTransfer, inbox).await?;
            self.learner.put_off_arrived(self.shared.clock.now(), arrived);
            return Some(());
        };
        self.learner.finish_install(
            self.shared.clock.now(),
            from,
            unpacked,
            &mut self.pending_effects,
        );
        self.perform_effects().await;
        // Wait until the snapshot is on disk, because no later entry can be written before that.
        let written = self.log_writer.clone().send_and_await_reply(LogWrite::Barrier);
        self.await_while_loading(written, self.learner.status(), inbox).await?;
        self.on_log_progress();
        Some(())
    }

    /// Resets the task to continue after `snapshot`, and passes the snapshot to the log writer.
    pub(super) async fn continue_after_snapshot(&mut self, snapshot: Snapshot) {
        let slot = snapshot.slot();
        let index = snapshot.index();
        self.tail = Tail::after(index);
        self.tail.set_gaps(snapshot.gaps());
        self.published.gaps.send_replace(snapshot.gaps());
        self.on_log_progress();
        info!(%slot, %index, oldest_index = %self.tail.oldest(), "continues after a snapshot");
        self.checkpoints.count_from(slot);
        self.log_writer.send(LogWrite::Restore(snapshot)).await;
        self.publish_delivered();
        self.serve_reads_awaiting_delivery();
    }

    /// Waits for `work` while the learner's state is unusable, and drains the inbox meanwhile.
    /// Status requests get `status`. Returns `None` if the node is stopping.
    pub(super) async fn await_while_loading<T>(
        &mut self,
        work: impl Future<Output = Option<T>>,
        status: LearnerStatus,
        inbox: &mut Inbox,
    ) -> Option<T> {
        let mut work = pin!(work);
        let stopping = self.shared.stop.clone();
        loop {
            tokio::select! {
                done = &mut work => return done,
                () = stopping.cancelled() => return None,
                // Drop protocol messages while loading. The learner later requests what it has
                // missed.
                input = inbox.recv() => if let Input::Call(call) = input? {
                    self.on_call_while_loading(call, status);
                    self.send_read_replies();
                },
            }
        }
    }

    /// Handles a call while the learner's state is being replaced. Calls that need that state are
    /// declined.
    fn on_call_while_loading(&mut self, call: Call, status: LearnerStatus) {
        match call {
            Call::Status(reply) => {
                send_reply(reply, LearnerStatus { is_far_behind: true, ..status });
            }
            Call::Read(_, asker) => self.decline_read(asker),
            Call::Ask(_, _, gateway, number) => {
                self.decline_read(super::Asker::Gateway { gateway, number });
            }
            Call::LookUp(_, reply) => send_reply(reply, Err(TooManyReads)),
            Call::Keys(_, reply) => send_reply(reply, Err(TooManyReads)),
            Call::OpenChannel(reply) => send_reply(reply, None),
            Call::Contents(reply) => send_reply(reply, None),
            Call::Copy(reply) => send_reply(reply, None),
            Call::Head(_, reply) => send_reply(reply, None),
            Call::Hint(_) => {}
            Call::ToHub(..)
            | Call::Find(..)
            | Call::Search(..)
            | Call::Entries(..)
            | Call::Part(..)
            | Call::Passed(_)
            | Call::Start(_) => self.on_call(self.shared.clock.now(), call),
        }
    }
}
