//! Sends the requests with which a lagging learner fetches missing slots, or the next part of a
//! snapshot.

use super::plan::SlotSource;
use super::{CatchUp, NextSlot, PageProgress, SnapshotDownload, SnapshotReply};
use crate::paxos::event::Event;
use crate::paxos::learner::Effect;
use crate::paxos::learner::context::Context;
use crate::paxos::log_file::Unpacked;
use crate::paxos::message::{Outbound, ToAcceptor, ToLearner, ToProposer};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, Instant, LearnerId, Slot};

/// Borrows everything that is needed to request the slots after `delivered`. A fetcher lives for
/// one call, and has no state of its own.
#[derive(Debug)]
pub(crate) struct Fetcher<'a> {
    /// Decides which node to ask for the missing slots, and when.
    catch_up: &'a mut CatchUp,
    /// The snapshot that is being downloaded from another learner, if any.
    download: &'a mut SnapshotDownload,
    /// The learner's configuration, the other nodes, and the state of its disk.
    context: &'a Context,
    /// The last delivered slot.
    delivered: Slot,
}

impl<'a> Fetcher<'a> {
    pub(crate) const fn new(
        catch_up: &'a mut CatchUp,
        download: &'a mut SnapshotDownload,
        context: &'a Context,
        delivered: Slot,
    ) -> Self {
        Self { catch_up, download, context, delivered }
    }

    /// Sends the requests that are due. Call this only while slots are missing.
    pub(crate) fn tick(
        &mut self,
        now: Instant,
        epoch: &Epoch,
        next: NextSlot,
        out: &mut Vec<Effect>,
    ) {
        assert!(
            self.catch_up.highest_known_slot() > self.delivered,
            "a learner fetches only what it is missing"
        );
        if let Some(learner) = self.catch_up.learner_to_ask_if_pause_ended(now) {
            self.request_entries(now, learner, out);
        }
        let settings = self.context.settings();
        let is_in_transit = self.catch_up.is_in_transit(now, next, settings);
        if self.catch_up.poll_fetch_due(now, self.delivered, is_in_transit, settings) {
            self.request_from_next_source(now, epoch, out);
        }
        // A slot that this leader has not proposed may hold a vote from an earlier leader. Only a
        // request makes the leader decide it.
        let is_being_decided = is_in_transit && next.is_proposed;
        if self.catch_up.poll_ask_leader_due(now, self.delivered, is_being_decided, self.context) {
            self.ask_leader_to_decide_slots(out);
        }
    }

    /// Requests more slots, after a page of votes that let the learner deliver slots and was not
    /// the last page.
    pub(crate) fn continue_after_votes(
        &mut self,
        now: Instant,
        epoch: &Epoch,
        out: &mut Vec<Effect>,
    ) {
        match self.catch_up.source_after_votes(now, self.context) {
            Some(source) => self.request_from(now, source, epoch, out),
            None => self.request_from_next_source(now, epoch, out),
        }
    }

    /// Requests the next page from the same learner, after a page of entries that delivered slots.
    /// Does nothing if that learner has no more, or if a pause is due.
    pub(crate) fn continue_after_entries(
        &mut self,
        now: Instant,
        progress: &PageProgress,
        out: &mut Vec<Effect>,
    ) {
        if self.catch_up.on_entries_delivered(now, progress, self.context) {
            self.request_entries(now, progress.from, out);
        }
    }

    /// Handles a part of a snapshot, and requests the next part. Returns the state to install if
    /// the snapshot is now complete in memory, and intact.
    pub(crate) fn on_snapshot(
        &mut self,
        now: Instant,
        reply: SnapshotReply,
        out: &mut Vec<Effect>,
    ) -> Option<Unpacked> {
        let from = reply.from;
        if reply.part.slot <= self.delivered && !planted(Bug::RestoreOldSnapshot) {
            // A snapshot may only replace an older state, or delivered slots would be undone.
            return None;
        }
        if self.download.is_ignoring_sender(now, self.context, from) {
            // This sender's last snapshot was unusable, or the disk has no space for any snapshot.
            return None;
        }
        if !self.download.is_part_of_download(&reply) && !self.try_begin_download(now, &reply, out)
        {
            return None;
        }
        if !self.download.append_part(self.context, reply.part.offset, reply.bytes, out) {
            // The part is repeated, early or empty. The timer asks for the right one again.
            return None;
        }
        if self.download.is_complete() {
            return self.download.take_unpacked();
        }
        self.catch_up.on_progress(now);
        self.request_entries(now, from, out);
        None
    }

    /// Asks `learner` for the next slots, or for the next part of the snapshot that it is sending.
    pub(crate) fn request_entries(
        &mut self,
        now: Instant,
        learner: LearnerId,
        out: &mut Vec<Effect>,
    ) {
        self.catch_up.on_entries_request(now, self.context.settings().resend);
        let from_slot = self.delivered.next();
        out.push(Effect::Event(Event::Fetches { slot: from_slot, peer: Some(learner.node()) }));
        let part = self.download.note_request_for_next_part(learner);
        let fetch = ToLearner::FetchEntries { learner: self.context.me(), from_slot, part };
        out.push(Effect::Send(Outbound::Learner(learner, fetch)));
    }

    /// Decides whether to download the snapshot in `reply`, which is not the current download.
    /// Either no download is running, or a sender has moved on to another snapshot. Returns whether
    /// the download has begun.
    fn try_begin_download(
        &mut self,
        now: Instant,
        reply: &SnapshotReply,
        out: &mut Vec<Effect>,
    ) -> bool {
        let source = self.download.active_sender(self.delivered);
        self.download.drop_if_length_changed(self.context, reply, out);
        let begins = reply.part.offset == 0
            && match source {
                // Do not switch away from a sender that is still responding.
                Some(source) => source == reply.from,
                None => !self.record_offer_and_defer(now, reply.from),
            };
        if begins {
            self.download.begin(reply);
        }
        begins
    }

    /// Records that `learner` offers a snapshot in place of the missing slots. Returns `true` if
    /// the other learners must first be asked whether they still have those slots.
    fn record_offer_and_defer(&mut self, now: Instant, learner: LearnerId) -> bool {
        let learners = &self.context.peers.learners;
        let is_any_sender_ignored = learners
            .iter()
            .any(|other| self.download.is_ignoring_sender(now, self.context, *other));
        self.catch_up.on_snapshot_offer(
            now,
            learner,
            learners,
            self.delivered,
            is_any_sender_ignored,
        )
    }

    /// Requests the next part of the current snapshot download. If there is none, requests the
    /// missing slots from the next source: the acceptors or another learner.
    fn request_from_next_source(&mut self, now: Instant, epoch: &Epoch, out: &mut Vec<Effect>) {
        if let Some(learner) = self.download.active_sender(self.delivered) {
            self.request_entries(now, learner, out);
        } else if let Some(source) =
            self.catch_up.begin_fetch_attempt(now, self.delivered, self.context)
        {
            self.request_from(now, source, epoch, out);
        }
    }

    /// Requests the missing slots from all acceptors or from the next learner, as `source` says.
    fn request_from(
        &mut self,
        now: Instant,
        source: SlotSource,
        epoch: &Epoch,
        out: &mut Vec<Effect>,
    ) {
        match source {
            SlotSource::Acceptors => self.request_votes(now, epoch, out),
            SlotSource::NextLearner => {
                if let Some(learner) = self.catch_up.next_learner(&self.context.peers.learners) {
                    self.request_entries(now, learner, out);
                }
            }
        }
    }

    /// Asks all acceptors of `epoch` for their votes in the missing slots.
    fn request_votes(&mut self, now: Instant, epoch: &Epoch, out: &mut Vec<Effect>) {
        self.catch_up.on_votes_request(now);
        let from_slot = self.delivered.next();
        out.push(Effect::Event(Event::Fetches { slot: from_slot, peer: None }));
        for &acceptor in epoch.acceptors.keys() {
            out.push(Effect::Send(Outbound::Acceptor(acceptor, ToAcceptor::Fetch { from_slot })));
        }
    }

    /// Asks the leader to decide the missing slots. Every proposer gets the request, because the
    /// learner may not know which one leads.
    fn ask_leader_to_decide_slots(&self, out: &mut Vec<Effect>) {
        let from_slot = self.delivered.next();
        out.push(Effect::Event(Event::AsksFill { slot: from_slot }));
        for &proposer in &self.context.peers.proposers {
            let fill =
                ToProposer::ResolveSlots { from_slot, through: self.catch_up.highest_known_slot() };
            out.push(Effect::Send(Outbound::Proposer(proposer, fill)));
        }
    }
}
