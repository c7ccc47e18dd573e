//! The methods that change a learner outside its event loop. The code that runs the learner calls
//! them to set options, to report the state of the disk, and to transfer snapshots. [`Learner`]
//! describes their order.

use std::time::Duration;

use super::catch_up::EntriesReply;
use super::state::State;
use super::{Arrived, Effect, Learner, RepairAction};
use crate::kv::Store;
use crate::paxos::log_file::{
    Condition, LogStart, Search, StateStream, StoredEntry, Transfer, Unpacked,
};
use crate::paxos::message::{Accepted, Repair, SnapshotPart};
use crate::paxos::old_users::{ComparedUsers, UsersMark};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, LearnerId, Slot};

impl Learner {
    // Options.

    /// Declares that this learner was created to join an existing cluster. The proposers then do
    /// not form a new, empty cluster with it.
    pub fn only_join(&mut self) {
        if let State::Joining(joining) = &mut self.state {
            joining.forbid_forming_empty_cluster();
        }
    }

    /// Tells a restored learner which users its restore has taken into account.
    pub fn set_compared_users(&mut self, compared: ComparedUsers) {
        if let State::Joining(joining) = &mut self.state {
            joining.set_compared_users(compared);
        }
    }

    /// Tells an empty learner about the users in the old data on its machine. With `None`, they are
    /// not read yet, and a restored cluster waits for them. Call this after [`Learner::only_join`].
    pub fn set_old_users(&mut self, marks: Option<Vec<UsersMark>>) {
        if let State::Joining(joining) = &mut self.state {
            joining.set_old_users(marks);
        }
    }

    /// Makes the learner catch up before it serves stale reads, if it has no slots, or if it
    /// `was_catching_up` when it stopped. Call this once, after [`Learner::new`].
    ///
    /// A learner that has caught up before serves at once, even without a quorum of acceptors.
    pub fn begin_catching_up(&mut self, was_catching_up: bool) {
        let is_new = was_catching_up || self.state.delivered_slot() == Slot::ZERO;
        if is_new && !planted(Bug::ServeWhileEmpty) {
            self.common.reads.begin_catching_up();
        }
    }

    /// Makes the caller responsible for storing the parts of an incoming snapshot
    /// ([`Effect::KeepPart`]) and for installing it. With many keys this is necessary, because a
    /// snapshot may not fit into memory beside the current state.
    pub const fn keep_parts_on_disk(&mut self) {
        self.common.context.keeps_parts_on_disk = true;
    }

    /// Allows the learner to send its current state to other learners, in parts of at most
    /// `part_bytes_max` bytes. From now on, call [`Learner::lend_stream`] for each
    /// [`Effect::SendSnapshot`].
    pub const fn offer_current_state(&mut self, part_bytes_max: usize) {
        self.common.context.state_part_bytes_max = Some(part_bytes_max);
    }

    /// Limits the history of the keys to this many `revisions`. With 0, only age and size limit it.
    pub const fn keep_revisions(&mut self, revisions: u64) {
        self.common.history.set_revisions_max(revisions);
    }

    /// Tells the learner whether any node runs paxosd 0.2.0 or older. If so, the learner never
    /// lengthens the interval between its ticks (the clock readings that expire leases). An old
    /// learner would take the longer interval for a failure, and take over the ticks.
    pub const fn set_beside_older(&mut self, is_beside_older: bool) {
        self.common.ticks.set_has_peers_with_older_binary(is_beside_older);
    }

    // The network.

    /// Reports that a large message to this process has been arriving for `span`, and is only
    /// partly received. Call this before [`Learner::tick`]. If the message may be the reply that
    /// the learner is waiting for, the learner does not repeat its request.
    pub fn on_arriving(&mut self, now: Instant, span: Duration) {
        let began_at = now - span;
        let resend = self.common.context.settings().resend;
        self.common.repair.on_long_message_arriving(began_at, now + resend);
        self.common.catch_up.on_long_message_arriving(now, began_at, resend);
    }

    // The disk.

    /// Reports the current condition of the learner's files: which are damaged, and which values
    /// are missing.
    pub fn on_condition(&mut self, condition: Condition) {
        let disk = &mut self.common.context.disk;
        self.common.repair.on_lost_ranges_reported(&disk.condition.holes, &condition.holes);
        disk.condition = condition;
    }

    /// Stops or resumes taking slots from other nodes. Pause the learner while the disk is full and
    /// too many delivered slots are waiting to be written.
    pub const fn pause(&mut self, is_paused: bool) {
        self.common.context.disk.is_paused = is_paused;
    }

    /// Delivers slots that were recovered from the learner's own damaged files. `entries` must be
    /// in the order of their slots.
    pub fn on_salvaged(&mut self, now: Instant, entries: Vec<StoredEntry>, out: &mut Vec<Effect>) {
        let Some(sender_last_slot) = entries.last().map(|entry| entry.slot) else { return };
        let accepted = |StoredEntry { slot, ballot, batch, .. }| Accepted { slot, ballot, batch };
        let entries = entries.into_iter().map(accepted).collect();
        // This learner has delivered these slots before, so they are chosen. Handle them like
        // entries that another learner has sent.
        let reply = EntriesReply { from: self.common.context.me(), entries, sender_last_slot };
        match &mut self.state {
            State::Member(member) => member.on_entries(&mut self.common, now, reply, out),
            State::Joining(joining) => joining.on_salvaged(&mut self.common, now, reply, out),
        }
    }

    /// Takes the repair actions that the caller must carry out. Call this after [`Learner::flush`].
    pub fn take_duties(&mut self) -> Vec<RepairAction> {
        self.common.repair.take_actions()
    }

    // Installing a snapshot from another learner.

    /// Returns the snapshot to install, once all its parts have arrived. Call this after carrying
    /// out the effects of [`Learner::flush`], which may include the last part.
    pub fn take_arrived(&mut self) -> Option<Arrived> {
        self.common.download.take_arrived()
    }

    /// Rejects a snapshot that has arrived damaged. The learner notifies the sender, and turns to
    /// other learners for a while.
    pub fn refuse_arrived(&mut self, now: Instant, arrived: Arrived, out: &mut Vec<Effect>) {
        if !planted(Bug::RetrySameSender) {
            self.put_off_arrived(now, arrived);
            out.push(Repair::BadSnapshot.into_send_effect(arrived.from));
        }
    }

    /// Declines a snapshot that cannot be used now. The learner ignores snapshots from the same
    /// sender for a while, and then accepts them again.
    pub fn put_off_arrived(&mut self, now: Instant, arrived: Arrived) {
        self.common.download.ignore_sender(
            now,
            arrived.from,
            self.common.context.settings().resend,
        );
    }

    /// Checks that the intact snapshot in `transfer` continues this learner's log. Returns `true`
    /// if it does not. The caller must then not install it, and gets [`RepairAction::BeginAgain`].
    pub fn begin_again_if_contradicted(&mut self, transfer: &Transfer) -> bool {
        let Some(member) = self.state.member_mut() else { return false };
        member.begin_again_if_contradicted(&mut self.common, &transfer.landmarks)
    }

    /// Begins to install a snapshot: takes the old key-value store out of the learner, so that it
    /// is never in memory beside the new one. Returns `None` if the learner has no state yet.
    /// Afterwards the learner is unusable until [`Learner::finish_install`].
    pub fn begin_install(&mut self) -> Option<Store> {
        match &mut self.state {
            State::Member(member) => Some(member.begin_install()),
            State::Joining(joining) => joining.take_store(),
        }
    }

    /// Continues with the state in a snapshot that the learner `from` has sent. Call
    /// [`Learner::flush`] afterwards.
    ///
    /// # Panics
    /// If the learner does not know its epoch. [`Learner::take_arrived`] returns no snapshot then.
    pub fn finish_install(
        &mut self,
        now: Instant,
        from: LearnerId,
        unpacked: Unpacked,
        out: &mut Vec<Effect>,
    ) {
        let member = self.state.member_mut().expect("only a learner in an epoch gets a snapshot");
        member.install_snapshot(&mut self.common, now, from, unpacked, out);
    }

    // Sending the current state to another learner.

    /// Lends the caller the stream from which to read `part` of the current state, for the learner
    /// `to`. Give the stream back with [`Learner::return_stream`].
    ///
    /// Returns `None` if there is no such stream, for example because `part` belongs to a snapshot
    /// on disk. `log` says where the log begins, and where the values after that point are.
    pub fn lend_stream(
        &mut self,
        now: Instant,
        (to, part): (LearnerId, SnapshotPart),
        log: (LogStart, Search),
    ) -> Option<Box<StateStream>> {
        let part_bytes_max = self.common.context.state_part_bytes_max?;
        let offers = self.state.member_mut()?.uploads_mut().state_offers_mut();
        offers.lend_stream(now, to, part.slot, |state| StateStream::new(state, log, part_bytes_max))
    }

    /// Takes back the stream for the learner `to`. Pass `None` if reading from it has failed.
    pub fn return_stream(&mut self, now: Instant, to: LearnerId, stream: Option<Box<StateStream>>) {
        if let State::Member(member) = &mut self.state {
            member.uploads_mut().state_offers_mut().return_stream(now, to, stream);
        }
    }
}
