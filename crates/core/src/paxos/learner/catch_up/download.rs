//! Tracks the download of a snapshot from a learner that has deleted the slots that are missing
//! here.
//!
//! A snapshot replaces this learner's log, so the older values of the list are lost unless the
//! sender includes them. A learner therefore accepts a snapshot only if no other learner sends the
//! missing slots.
//!
//! A snapshot arrives in parts. The learner requests each part after it has the previous one, so a
//! download resumes where it was interrupted. The documentation of `Learner` describes how the host
//! installs the result.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::SnapshotReply;
use crate::paxos::learner::Effect;
use crate::paxos::learner::context::Context;
use crate::paxos::log_file::Unpacked;
use crate::paxos::message::SnapshotPart;
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, LearnerId, Slot};

/// How many times a part is requested before the learner turns to another sender.
const REQUESTS_PER_PART_MAX: u32 = 5;

/// A download that is far along gets extra retries, because another sender would have to start from
/// the beginning. Each MiB that has arrived allows one more request for a missing part, up to this
/// many.
const EXTRA_REQUESTS_PER_PART_MAX: u64 = 40;

/// After a snapshot that was damaged or unusable, its sender's snapshots are ignored for this many
/// resend intervals. The sender of a damaged snapshot needs that time to write a new one.
const IGNORE_SENDER_RESEND_INTERVALS: u32 = 10;

/// A snapshot of which all parts have arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrived {
    /// The learner that sent the snapshot.
    pub from: LearnerId,
    /// The last slot in the snapshot, according to its sender. Verify this before installing the
    /// snapshot.
    pub slot: Slot,
}

/// The snapshot that is being downloaded, if any, and the senders to avoid.
#[derive(Debug, Default)]
pub(crate) struct SnapshotDownload {
    /// The current download, if there is one.
    partial: Option<PartialSnapshot>,
    /// The learners whose snapshots are ignored, and until when.
    ignored_senders_until: BTreeMap<LearnerId, Instant>,
}

/// A snapshot of which some parts have arrived.
#[derive(Debug)]
struct PartialSnapshot {
    /// The learner that sends the snapshot.
    from: LearnerId,
    /// The last slot that the snapshot covers.
    slot: Slot,
    /// The size of the complete snapshot in bytes.
    total_bytes: u64,
    /// How many bytes have arrived, which is the offset of the next part.
    received_bytes: u64,
    /// How many times the next part was requested.
    requests_for_next_part: u32,
    /// The bytes that have arrived. Empty if the parts are stored on disk instead.
    bytes: Vec<u8>,
}

impl SnapshotDownload {
    /// Returns the learner that is sending a snapshot beyond `delivered`, unless it has left too
    /// many requests without a reply. In that case its parts are still kept until another download
    /// begins, so that it can resume.
    pub(crate) fn active_sender(&self, delivered: Slot) -> Option<LearnerId> {
        let partial = self.partial.as_ref().filter(|partial| partial.slot > delivered)?;
        let requests_max = u64::from(REQUESTS_PER_PART_MAX)
            + (partial.received_bytes >> 20).min(EXTRA_REQUESTS_PER_PART_MAX);
        (u64::from(partial.requests_for_next_part) < requests_max).then_some(partial.from)
    }

    /// Ends the download if it is complete, and returns the snapshot to install.
    pub(crate) fn take_arrived(&mut self) -> Option<Arrived> {
        let complete = self.partial.take_if(|partial| partial.is_complete())?;
        Some(Arrived { from: complete.from, slot: complete.slot })
    }

    /// Ignores the snapshots of `learner` for a while.
    pub(crate) fn ignore_sender(&mut self, now: Instant, learner: LearnerId, resend: Duration) {
        self.ignored_senders_until.insert(learner, now + resend * IGNORE_SENDER_RESEND_INTERVALS);
    }

    /// Drops the download if its slots have been delivered in another way.
    pub(crate) fn drop_if_already_delivered(
        &mut self,
        context: &Context,
        delivered: Slot,
        out: &mut Vec<Effect>,
    ) {
        let is_overtaken = |partial: &mut PartialSnapshot| {
            partial.slot <= delivered && !planted(Bug::RestoreOldSnapshot)
        };
        self.drop_if(context, is_overtaken, out);
    }

    /// Drops the download, if there is one.
    pub(crate) fn abandon(&mut self, out: &mut Vec<Effect>) {
        if self.partial.take().is_some() {
            out.push(Effect::DropParts);
        }
    }

    pub(crate) fn check_invariants(&self, delivered: Slot) {
        let is_newer = self.partial.as_ref().is_none_or(|partial| partial.slot > delivered);
        assert!(is_newer, "a learner takes no old snapshot");
    }

    /// Whether snapshots from `learner` are ignored now. While this learner is paused for lack of
    /// disk space, it ignores all snapshots.
    pub(super) fn is_ignoring_sender(
        &self,
        now: Instant,
        context: &Context,
        learner: LearnerId,
    ) -> bool {
        context.disk.is_paused
            || self.ignored_senders_until.get(&learner).is_some_and(|until| now < *until)
    }

    /// Whether `reply` belongs to the current download.
    pub(super) fn is_part_of_download(&self, reply: &SnapshotReply) -> bool {
        let partial = self.partial.as_ref();
        partial.is_some_and(|partial| {
            partial.has_same_sender_and_slot(reply) && partial.total_bytes == reply.length
        })
    }

    /// Drops the download if `reply` reports another total length for the same snapshot. The
    /// transfer includes the sender's files of old values. A new length means that the sender has
    /// deleted some of them, so the offsets no longer match.
    pub(super) fn drop_if_length_changed(
        &mut self,
        context: &Context,
        reply: &SnapshotReply,
        out: &mut Vec<Effect>,
    ) {
        let is_resized = |partial: &mut PartialSnapshot| {
            partial.has_same_sender_and_slot(reply) && partial.total_bytes != reply.length
        };
        self.drop_if(context, is_resized, out);
    }

    /// Begins to download the snapshot in `reply`, in place of any other.
    pub(super) fn begin(&mut self, reply: &SnapshotReply) {
        self.partial = Some(PartialSnapshot {
            from: reply.from,
            slot: reply.part.slot,
            total_bytes: reply.length,
            received_bytes: 0,
            requests_for_next_part: 0,
            bytes: Vec::new(),
        });
    }

    /// Adds the part at `offset` to the download. Returns `false`, and changes nothing, if it is
    /// empty or not the next part.
    pub(super) fn append_part(
        &mut self,
        context: &Context,
        offset: u64,
        bytes: Bytes,
        out: &mut Vec<Effect>,
    ) -> bool {
        let is_next =
            |partial: &&mut PartialSnapshot| partial.received_bytes == offset && !bytes.is_empty();
        let Some(partial) = self.partial.as_mut().filter(is_next) else { return false };
        partial.received_bytes += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        partial.requests_for_next_part = 0;
        if context.keeps_parts_on_disk {
            out.push(Effect::KeepPart { offset, bytes });
        } else {
            partial.bytes.extend_from_slice(&bytes);
        }
        true
    }

    pub(super) fn is_complete(&self) -> bool {
        self.partial.as_ref().is_some_and(PartialSnapshot::is_complete)
    }

    /// Ends a complete download whose parts are in memory, and decodes it. Returns `None` if it is
    /// damaged, or if its parts are on disk. `take_arrived` handles the latter case.
    pub(super) fn take_unpacked(&mut self) -> Option<Unpacked> {
        let complete = self.partial.take_if(|partial| !partial.bytes.is_empty())?;
        Unpacked::in_memory(complete.slot, &complete.bytes.into())
    }

    /// Counts a request to `learner`, and returns the part that it should send next. Returns `None`
    /// if no download from that learner is running.
    pub(super) fn note_request_for_next_part(
        &mut self,
        learner: LearnerId,
    ) -> Option<SnapshotPart> {
        let partial = self.partial.as_mut().filter(|partial| partial.from == learner)?;
        partial.requests_for_next_part = partial.requests_for_next_part.saturating_add(1);
        Some(SnapshotPart { slot: partial.slot, offset: partial.received_bytes })
    }

    /// Drops the partial download if `condition` holds for it, and has its parts on disk deleted.
    fn drop_if(
        &mut self,
        context: &Context,
        condition: impl FnOnce(&mut PartialSnapshot) -> bool,
        out: &mut Vec<Effect>,
    ) {
        if self.partial.take_if(condition).is_some() && context.keeps_parts_on_disk {
            out.push(Effect::DropParts);
        }
    }
}

impl PartialSnapshot {
    const fn is_complete(&self) -> bool {
        self.received_bytes >= self.total_bytes
    }

    /// Whether `reply` has the same sender and the same slot as this snapshot.
    fn has_same_sender_and_slot(&self, reply: &SnapshotReply) -> bool {
        self.from == reply.from && self.slot == reply.part.slot
    }
}
