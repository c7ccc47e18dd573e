//! The two states of a learner, and the components that exist in both.
//!
//! ```text
//!  empty directory, or       a quorum of acceptors
//!  a restored backup         confirms an epoch
//! ────────────────► Joining ───────────────────────► Member ──┐ a later epoch
//!                                                     ▲  ▲────┘
//!  an epoch on disk ──────────────────────────────────┘
//! ```
//!
//! A member never returns to joining: to start over, the caller creates a new learner. Slots that
//! take long to apply need no state of their own, because the caller moves the entire learner to
//! another thread.

mod joining;
mod member;

use self::joining::Joining;
pub(super) use self::member::Member;
use super::catch_up::{CatchUp, Fetcher, SnapshotDownload};
use super::context::Context;
use super::history::HistoryCompactor;
use super::reads::Reads;
use super::repair::Repairs;
use super::replica::Replica;
use super::reports::ReportTimer;
use super::ticks::LeaseTicks;
use super::{LearnerConfig, LearnerSettings};
use crate::kv::Store;
use crate::paxos::state_machine::StateMachine;
use crate::types::{Epoch, Index, Instant, Membership, Slot};

/// Whether the learner knows its epoch, with the data that exists only in that state.
#[derive(Debug)]
pub(super) enum State {
    Joining(Joining),
    Member(Box<Member>),
}

impl State {
    /// Returns the state in which a learner starts, given what it has `kept` on disk.
    pub(super) fn new(kept: Option<(Epoch, StateMachine)>) -> Self {
        let Some((epoch, state_machine)) = kept else { return Self::Joining(Joining::default()) };
        let replica = Replica::new(state_machine);
        if !epoch.has_members() {
            // This learner was restored from a backup. Its epoch has no members, because the new
            // cluster is not formed yet.
            return Self::Joining(Joining::restored(epoch, replica));
        }
        let membership = Membership::new(epoch).expect("an epoch with acceptors has a majority");
        Self::Member(Member::new(membership, replica))
    }

    #[inline]
    pub(super) fn member(&self) -> Option<&Member> {
        match self {
            Self::Member(member) => Some(member),
            Self::Joining(_) => None,
        }
    }

    pub(super) fn member_mut(&mut self) -> Option<&mut Member> {
        match self {
            Self::Member(member) => Some(member),
            Self::Joining(_) => None,
        }
    }

    /// Returns the state machine, or `None` while the learner is joining without a backup.
    #[inline]
    pub(super) fn state_machine(&self) -> Option<&StateMachine> {
        match self {
            Self::Member(member) => Some(member.state_machine()),
            Self::Joining(joining) => joining.replica().map(Replica::state_machine),
        }
    }

    /// Returns the last delivered slot, or zero if the learner has no state machine yet.
    #[inline]
    pub(super) fn delivered_slot(&self) -> Slot {
        self.state_machine().map_or(Slot::ZERO, StateMachine::slot)
    }

    /// Returns the index of the last delivered value in the list, or zero without a state machine.
    pub(super) fn delivered_index(&self) -> Index {
        self.state_machine().map_or(Index::ZERO, StateMachine::index)
    }

    /// Whether the state machine may be wrong, so that the learner must not serve from it.
    pub(super) fn is_faulty(&self) -> bool {
        match self {
            Self::Member(member) => member.is_faulty(),
            Self::Joining(joining) => joining.replica().is_some_and(Replica::has_diverged),
        }
    }
}

/// The components that a learner has both while joining and as a member. They keep their data when
/// the learner joins an epoch. Even a joining learner queues reads, is told of damaged files, and
/// may have a state from a backup.
#[derive(Debug)]
pub(super) struct CommonState {
    /// The configuration, the other nodes, and the state of the disk.
    pub(super) context: Context,
    /// The timer for progress reports and the other periodic work.
    pub(super) report_timer: ReportTimer,
    /// The linearizable reads that are waiting.
    pub(super) reads: Reads,
    /// Tracks how far the learner is behind, and schedules the requests for missing slots.
    pub(super) catch_up: CatchUp,
    /// The snapshot that is being received from another learner, if any.
    pub(super) download: SnapshotDownload,
    /// Fetches the values that were lost to disk damage, and queues repair actions.
    pub(super) repair: Repairs,
    /// Proposes the clock readings that make leases expire.
    pub(super) ticks: LeaseTicks,
    /// Compacts the old revisions of the key-value store.
    pub(super) history: HistoryCompactor,
}

impl CommonState {
    pub(super) fn new(config: LearnerConfig, now: Instant) -> Self {
        Self {
            report_timer: ReportTimer::new(now),
            reads: Reads::new(config.first_nonce),
            catch_up: CatchUp::new(now),
            download: SnapshotDownload::default(),
            repair: Repairs::default(),
            ticks: LeaseTicks::new(config.clock, now),
            history: HistoryCompactor::default(),
            context: Context::new(config),
        }
    }

    /// Applies new settings, and shortens the running waits that would exceed them.
    pub(super) fn on_settings(&mut self, now: Instant, settings: LearnerSettings) {
        self.report_timer.make_due_by(now + settings.report);
        self.reads.shorten_waits(now + settings.resend);
        self.catch_up.shorten_waits(now, &settings);
        self.context.config.settings = settings;
    }

    /// Returns the deadline of the work that a learner does both while joining and as a member:
    /// periodic reports, and freeing compacted history.
    #[inline]
    pub(super) fn deadline(&self) -> Instant {
        let report_at = self.report_timer.deadline();
        self.history.deadline().map_or(report_at, |free_at| report_at.min(free_at))
    }

    /// Whether a new learner has caught up, and the slots that it needed for that are durable.
    #[inline]
    pub(super) fn has_stored_catch_up(&self) -> bool {
        self.reads.has_caught_up_by(self.context.disk.durable_slot)
    }

    /// Borrows the components that request missing slots. `delivered` is the last delivered slot.
    fn fetcher(&mut self, delivered: Slot) -> Fetcher<'_> {
        Fetcher::new(&mut self.catch_up, &mut self.download, &self.context, delivered)
    }

    /// Tells the writer of the log files that the learner has caught up, as soon as the slots that
    /// it needed for that are durable. The notification is queued only once.
    #[inline]
    fn report_caught_up(&mut self) {
        if self.has_stored_catch_up() {
            self.repair.on_caught_up();
        }
    }

    /// Reschedules the timers that depend on the keys, which may have changed.
    #[inline]
    fn on_keys_changed(&mut self, now: Instant, keys: &Store) {
        self.ticks.on_keys_changed(now, keys);
        self.history.on_keys_changed(now, keys);
    }
}
