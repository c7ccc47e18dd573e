//! Serves other learners that are catching up.
//!
//! A learner that is behind asks for the slots from some point on. Usually it gets a page of
//! entries (`entries`). If those slots are deleted, it gets the snapshot at which the log begins,
//! and then the slots after that. If the current state is the cheaper thing to send, it gets that
//! instead (`offers`). A snapshot takes many requests, so the log after it must not be deleted
//! meanwhile (`holds`).

mod entries;
mod holds;
mod offers;

pub use self::entries::{DiskEntries, EntriesSource};
use self::holds::LogHolds;
use self::offers::StateOffers;
use super::audit::StateAudit;
use super::context::Context;
use super::replica::Replica;
use super::{Effect, LearnerSettings};
use crate::paxos::message::{Accepted, Outbound, SnapshotPart, ToLearner};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, Index, Instant, LearnerId, Slot};

/// Another learner's request for the slots that it is missing.
#[derive(Debug, Clone, Copy)]
pub(super) struct FetchRequest {
    /// The learner that sent the request.
    pub(super) learner: LearnerId,
    /// The first slot that the requesting learner is missing.
    pub(super) from_slot: Slot,
    /// The next part to send, if the requesting learner is downloading a snapshot from this
    /// learner.
    pub(super) part: Option<SnapshotPart>,
}

/// The transfers of snapshots to other learners.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// The copies of the current state that other learners are downloading.
    state_offers: StateOffers,
    /// Keeps the log from being deleted while other learners download it.
    log_holds: LogHolds,
}

impl Uploads {
    /// Decides how to reply to `request`.
    pub(super) fn on_fetch(
        &mut self,
        now: Instant,
        context: &Context,
        epoch: &Epoch,
        replica: &Replica,
        audit: &StateAudit,
        request: FetchRequest,
    ) -> Effect {
        let FetchRequest { learner: to, from_slot, part } = request;
        let disk = &context.disk;
        let resend = context.settings().resend;
        // Even an empty page is sent at once, so that the other learner can ask elsewhere.
        let empty_page =
            || Effect::Send(Outbound::Learner(to, entries_message(context, Vec::new())));
        if disk.condition.awaits_epoch && !planted(Bug::ShareBackupEarly) {
            // Send nothing yet: this learner was restored from a backup, and has not stored the new
            // cluster's first epoch. Only that epoch shows which backup the cluster began with. If
            // other learners got the data now, the cluster could move on to a later epoch. After a
            // crash, this learner could then no longer verify that it belongs to the cluster.
            return empty_page();
        }
        let may_copy_state = audit.may_send_state_to(to);
        if may_copy_state
            && let Some(part) =
                self.state_offers.offer_state_part(now, context, epoch, replica, request)
        {
            // The current state is sent together with the list's values, which are read from the
            // entire log. So keep all of the log from being deleted.
            self.log_holds.hold_log_for_part(
                now,
                resend,
                to,
                SnapshotPart { slot: disk.deleted_slot, ..part },
            );
            return Effect::SendSnapshot { to, part };
        }
        // Send a snapshot in place of deleted slots. The files with old values may still have
        // entries for those slots. But these entries omit the writes to the keys, so the receiver
        // would build a different store from them.
        let sends_value_files =
            disk.deleted_index == Index::ZERO && planted(Bug::SendVolumeAsSlots);
        if from_slot <= disk.deleted_slot && !sends_value_files {
            if !may_copy_state {
                return empty_page();
            }
            // If the requested part belongs to another snapshot, the transfer starts over.
            let part = part.filter(|part| part.slot == disk.deleted_slot);
            let part = part.unwrap_or(SnapshotPart { slot: disk.deleted_slot, offset: 0 });
            self.log_holds.hold_log_for_part(now, resend, to, part);
            return Effect::SendSnapshot { to, part };
        }
        self.log_holds.hold_log_for_slots(now, resend, to, from_slot);
        if from_slot <= disk.durable_slot {
            Effect::SendEntries { to, from_slot }
        } else {
            empty_page()
        }
    }

    /// Returns the slot after which the log must be kept for other learners, if any need it.
    pub(super) fn held_slot(&self, now: Instant) -> Option<Slot> {
        self.log_holds.held_slot(now)
    }

    /// Returns the copies of the current state that other learners are downloading.
    pub(super) const fn state_offers_mut(&mut self) -> &mut StateOffers {
        &mut self.state_offers
    }

    /// Drops the copies of the state whose download by another learner has stalled. Call this once
    /// per report interval.
    pub(super) fn expire_offers(&mut self, now: Instant, settings: &LearnerSettings) {
        // Before the first part is sent, the size of the state is measured, which takes a while if
        // it is large. The receiver cannot make progress meanwhile, so keep the log for it that
        // much longer.
        for learner in self.state_offers.learners_awaiting_first_part() {
            self.log_holds.extend_hold(now, learner, settings.report);
        }
        self.state_offers.drop_stalled(now, settings.resend);
    }
}

/// Returns the message that carries `entries`, and names the last slot that this learner can send.
pub(super) fn entries_message(context: &Context, entries: Vec<Accepted>) -> ToLearner {
    ToLearner::Entries { learner: context.me(), entries, delivered_slot: context.disk.durable_slot }
}
