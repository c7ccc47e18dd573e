//! The read-only methods of a learner. They may be called whether or not the learner knows its
//! epoch.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::state::{Member, State};
use super::{
    EntriesSource, Known, Learner, LearnerStatus, Readiness, RenewalResponder, long_slots, upload,
};
use crate::paxos::log_file::{Condition, Marks, StoredEntry, Transfer};
use crate::paxos::message::{Accepted, SnapshotPart, ToLearner};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::types::{CommandId, Epoch, EpochId, FormatVersion, Index, Instant, Revision, Slot};

impl Learner {
    // The epoch and the state.

    /// Returns the id of the learner's epoch, or `None` until the epoch is known.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochId> {
        self.state.member().map(|member| member.membership().id())
    }

    /// Returns the learner's epoch, or `None` until the epoch is known.
    #[must_use]
    pub fn formed(&self) -> Option<&Epoch> {
        self.state.member().map(|member| member.membership().epoch())
    }

    /// Returns the state machine, which has applied the log through the last delivered slot. A
    /// learner that started with an empty directory returns `None` until the epoch is known.
    #[must_use]
    pub fn log(&self) -> Option<&StateMachine> {
        self.state.state_machine()
    }

    /// Returns a summary of the learner, for status pages and metrics.
    #[must_use]
    pub fn status(&self) -> LearnerStatus {
        let state_machine = self.log();
        let state_with_keys =
            state_machine.filter(|state_machine| state_machine.format() >= FormatVersion::KEYS);
        let disk = &self.common.context.disk;
        let delivered_slot = self.state.delivered_slot();
        LearnerStatus {
            epoch: self.epoch(),
            delivered_slot,
            delivered_index: self.state.delivered_index(),
            oldest_index: disk.deleted_index.next(),
            highest_seen: self.common.catch_up.highest_known_slot().max(delivered_slot),
            durable_slot: disk.durable_slot,
            state_hash: state_machine.map_or(0, StateMachine::list_hash),
            keys_revision: state_machine
                .map_or(Revision::FIRST, |state_machine| state_machine.store().revision()),
            keys_hash: state_machine.map_or(0, StateMachine::keys_hash),
            keys_usage: state_machine.map(|state_machine| state_machine.store().usage()),
            is_far_behind: self.is_far_behind(),
            diverged: self.state.is_faulty(),
            leader: self.state.member().and_then(Member::leader_ballot),
            reads_waiting: self.common.reads.waiting_count(),
            format: state_machine.map_or(FormatVersion::FIRST, StateMachine::format),
            cluster_id: state_with_keys
                .zip(self.formed())
                .map(|(state_machine, epoch)| state_machine.store().cluster_id(epoch)),
        }
    }

    /// Returns how many learners have a lower id. This rank is used to stagger the learners'
    /// checkpoints.
    #[must_use]
    pub fn place(&self) -> usize {
        let context = &self.common.context;
        context.peers.learners.range(..context.me()).count()
    }

    // Reads.

    /// Returns the facts that decide which reads this learner may serve now.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        Readiness {
            is_faulty: self.state.is_faulty(),
            has_caught_up: self.has_caught_up(),
            is_far_behind: self.is_far_behind(),
        }
    }

    /// Whether the learner has every write that was confirmed before it started with an empty
    /// directory. While this is `false`, the learner must refuse stale reads.
    #[must_use]
    pub const fn has_caught_up(&self) -> bool {
        self.common.reads.has_caught_up()
    }

    /// Whether the learner [has caught up](Self::has_caught_up), and the slots that it needed for
    /// that are durable. Until then, a marker on disk must record that the learner is catching up.
    #[must_use]
    pub fn has_stored_catch_up(&self) -> bool {
        self.common.has_stored_catch_up()
    }

    /// Whether the learner is unlikely to deliver the newest slot soon. That is the case if:
    ///
    /// - more than `window_slots` slots are missing,
    /// - it is [paused](Self::pause) by a full disk,
    /// - [no node supplies](Self::is_stranded) its next slot, or
    /// - it is in a download that takes seconds.
    #[must_use]
    pub fn is_far_behind(&self) -> bool {
        match &self.state {
            State::Member(member) => member.is_far_behind(&self.common),
            State::Joining(_) => self.common.context.disk.is_paused,
        }
    }

    /// Whether the learner needs slots that the acceptors have trimmed, and no other learner has
    /// sent them for a while.
    #[must_use]
    pub const fn is_stranded(&self) -> bool {
        self.common.catch_up.has_no_source_for_slots()
    }

    /// Looks up the outcome of the command with this request id in the state machine's table of
    /// sessions. Call this when a linearizable read is ready, and pass the result to
    /// [`Inquiry::of`](super::Inquiry::of).
    #[must_use]
    pub fn look_up(&self, request: CommandId) -> Known {
        let Some(state_machine) = self.log() else { return (Outcome::Unknown, None) };
        let outcome = state_machine.look_up(request);
        let orphan = if outcome == Outcome::Pending { state_machine.orphan(request) } else { None };
        (outcome, orphan)
    }

    // Slots that take long to apply.

    /// Returns the highest slot in `message`, if the undelivered slots in it would take long to
    /// apply to the current keys. This is an estimate, and only latency depends on it.
    #[must_use]
    pub fn long_slot_in(&self, message: &ToLearner) -> Option<Slot> {
        long_slots::highest_slot_if_slow_to_apply(message, self.log()?)
    }

    /// Creates a helper that confirms lease renewals while this learner is busy with a slot that
    /// takes long to apply. Returns `None` if the helper could confirm no renewal, for example
    /// because there are no leases.
    #[must_use]
    pub fn deputy(&self) -> Option<RenewalResponder> {
        self.state.member()?.renewal_responder(&self.common.context)
    }

    // Transfers between learners.

    /// Locates a page of about `bytes_max` bytes that begins at `from_slot`, for
    /// [`Effect::SendEntries`](super::Effect::SendEntries). `tail` holds the newest entries, which
    /// the caller keeps in memory, oldest first. Returns `None` if the slot is neither there nor on
    /// disk.
    #[must_use]
    pub fn find_entries(
        &self,
        from_slot: Slot,
        tail: &VecDeque<Arc<StoredEntry>>,
        marks: &Marks,
        bytes_max: usize,
    ) -> Option<EntriesSource> {
        EntriesSource::find(
            from_slot,
            self.common.context.disk.durable_slot,
            tail,
            marks,
            bytes_max,
        )
    }

    /// Returns the message that carries `entries` to another learner. The message also names the
    /// last durable slot, so that the receiver knows how much more it can fetch from here.
    #[must_use]
    pub fn entries_message(&self, entries: Vec<Accepted>) -> ToLearner {
        upload::entries_message(&self.common.context, entries)
    }

    /// Returns the message that carries one part of a snapshot to another learner. `length` is the
    /// size of the complete snapshot in bytes.
    #[must_use]
    pub fn snapshot_message(&self, part: SnapshotPart, length: u64, bytes: Bytes) -> ToLearner {
        ToLearner::Snapshot { learner: self.common.context.me(), part, length, bytes }
    }

    /// Returns a slot such that the log after it must not be deleted, because other learners are
    /// still fetching it. Returns `None` if no learner needs the log kept.
    #[must_use]
    pub fn held_slot(&self, now: Instant) -> Option<Slot> {
        self.state.member()?.uploads().held_slot(now)
    }

    /// Whether to [decline](Self::put_off_arrived) the intact snapshot in `transfer`, and fetch the
    /// slots from the acceptors instead. This is `true` if the sender has lost values that the
    /// acceptors still have. The acceptors may have the last copy of those values, and would trim
    /// it once this learner reported the snapshot as durable.
    #[must_use]
    pub fn prefers_acceptors_to(&self, transfer: &Transfer) -> bool {
        !self.common.catch_up.is_next_slot_trimmed(self.state.delivered_slot())
            && transfer.has_hole_after(self.state.delivered_index())
    }

    /// Whether this learner certainly does not have the value at `index`. Send an empty reply to a
    /// request for values only if this is `true`, because an empty reply allows this learner to be
    /// removed from the cluster. A failed disk read does not prove that the value is gone.
    #[must_use]
    pub fn lacks_value(&self, index: Index) -> bool {
        let disk = &self.common.context.disk;
        let Condition { holes, needs_others, .. } = &disk.condition;
        let is_kept = (disk.deleted_index.next()..=self.state.delivered_index()).contains(&index);
        *needs_others && (!is_kept || holes.iter().any(|hole| hole.contains(&index)))
    }
}
