//! Fetches missing slots from the acceptors or from another learner. If they cannot tell what was
//! chosen, asks the leader to decide. `plan` decides whom to ask and when, at the `pace` that
//! leaves room for writes.

pub(super) mod download;
mod pace;
mod plan;

use std::collections::BTreeMap;
use std::time::Duration;

pub(super) use self::plan::CatchUp;
use self::plan::{Progress, Supplier};
use super::{Accepted, Effect, Event, Learner, Outbound, ToAcceptor, ToLearner, ToProposer};
use crate::paxos::log_file::Transfer;
use crate::paxos::message::Vote;
use crate::types::{AcceptorId, Bug, Instant, LearnerId, Slot, planted};

impl Learner {
    /// The highest known slot, if it is not delivered yet and the learner has space for it.
    pub(super) fn lag_through(&self) -> Option<Slot> {
        self.membership.as_ref().filter(|_| !self.repairs.is_paused())?;
        let target = self.catch_up.target();
        (target > self.delivered_slot()).then_some(target)
    }

    /// A long message to this process has been arriving for `span`, and is not complete. Call this
    /// before [`Learner::tick`]. If it may be the awaited one, the learner does not ask again.
    #[doc(hidden)]
    pub fn on_arriving(&mut self, now: Instant, span: Duration) {
        self.repairs.on_arriving(now - span, now + self.config.settings.resend);
        self.catch_up.on_arriving(now, now - span);
    }

    /// Whether the learner lacks slots that the acceptors have trimmed, and no learner sends them.
    #[must_use]
    pub const fn is_stranded(&self) -> bool {
        self.catch_up.is_stranded()
    }

    /// Whether to put off a sound `transfer`, because it lacks values that the acceptors still
    /// have. They may have the last copy, and would trim it.
    #[must_use]
    pub fn prefers_acceptors_to(&self, transfer: &Transfer) -> bool {
        !self.catch_up.is_next_trimmed(self.delivered_slot())
            && transfer.has_hole_after(self.delivered_index())
    }

    /// Whether it has the next value, and the leader still waits for the votes too. A fetch would
    /// bring that value again from each acceptor.
    fn awaits_only_votes(&self) -> bool {
        let next = self.delivered_slot().next();
        self.catch_up.is_unchosen(next)
            && self.leader.is_some_and(|ballot| self.votes.has_value(next, ballot))
            && !planted(Bug::FetchOwnValue)
    }

    pub(super) fn tick_catch_up(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Some(target) = self.lag_through() else { return };
        if let Some(learner) = self.catch_up.page_due(now) {
            self.fetch_entries(now, learner, out);
        }
        let (delivered, awaits_only_votes) = (self.delivered_slot(), self.awaits_only_votes());
        if self.catch_up.begins_fetch(now, (delivered, awaits_only_votes), &self.config.settings) {
            self.fetch(now, out);
        }
        if self.catch_up.begins_fill(now, (delivered, self.learners.len()), &self.config.settings) {
            out.push(Effect::Event(Event::AsksFill { slot: delivered.next() }));
            for &proposer in &self.proposers {
                let fill =
                    ToProposer::ResolveSlots { from_slot: delivered.next(), through: target };
                out.push(Effect::Send(Outbound::Proposer(proposer, fill)));
            }
        }
    }

    /// Whether a snapshot is arriving, or pages have been for seconds. Slots can be few and large.
    pub(super) fn is_in_long_transfer(&self) -> bool {
        self.snapshot_source().is_some()
            || self.catch_up.has_long_pages(self.config.settings.resend)
    }

    /// Asks for the next missing slots.
    fn fetch(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if let Some(learner) = self.snapshot_source() {
            return self.fetch_entries(now, learner, out);
        }
        let known = (self.delivered_slot(), self.learners.len());
        if let Some(supplier) = self.catch_up.next_supplier(now, known, &self.config.settings) {
            self.fetch_from(now, supplier, out);
        }
    }

    fn fetch_from(&mut self, now: Instant, supplier: Supplier, out: &mut Vec<Effect>) {
        match supplier {
            Supplier::Acceptors => self.fetch_votes(now, out),
            Supplier::NextLearner => {
                if let Some(learner) = self.catch_up.next_learner(&self.learners) {
                    self.fetch_entries(now, learner, out);
                }
            }
        }
    }

    fn fetch_votes(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.catch_up.on_votes_request(now);
        let from_slot = self.delivered_slot().next();
        out.push(Effect::Event(Event::Fetches { slot: from_slot, peer: None }));
        for acceptor in self.acceptors() {
            out.push(Effect::Send(Outbound::Acceptor(acceptor, ToAcceptor::Fetch { from_slot })));
        }
    }

    /// Whether to ask the other learners for entries before the snapshot of this one is taken.
    pub(super) fn asks_others_first(&mut self, now: Instant, learner: LearnerId) -> bool {
        let is_one_put_off = self.learners.iter().any(|it| self.repairs.shuns(now, *it));
        let known = (self.delivered_slot(), is_one_put_off);
        self.catch_up.on_offer(now, (learner, &self.learners), known)
    }

    pub(super) fn fetch_entries(
        &mut self,
        now: Instant,
        learner: LearnerId,
        out: &mut Vec<Effect>,
    ) {
        self.catch_up.on_entries_request(now, self.config.settings.resend);
        let from_slot = self.delivered_slot().next();
        out.push(Effect::Event(Event::Fetches { slot: from_slot, peer: Some(learner.node()) }));
        let part = self.next_part(learner);
        let fetch = ToLearner::FetchEntries { learner: self.config.me, from_slot, part };
        out.push(Effect::Send(Outbound::Learner(learner, fetch)));
    }

    pub(super) fn on_votes(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        votes: Vec<Accepted>,
        next_slot: Option<Slot>,
        trimmed_slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        self.catch_up.on_votes(trimmed_slot, next_slot);
        let before = self.delivered_slot();
        // A page is bounded, and votes beyond the window would only come again. But after a gap or
        // in a pause, one page after the other would pile up.
        let is_of_use = trimmed_slot <= before && !self.repairs.is_paused();
        let window_end = before.next().plus(self.window_slots());
        for accepted in votes {
            self.catch_up.aim(accepted.slot);
            if accepted.slot <= before || accepted.slot >= window_end && !is_of_use {
                continue;
            }
            let Accepted { slot, ballot, ref batch } = accepted;
            self.votes.count(Vote { acceptor, slot, ballot, digest: batch.digest() });
            self.votes.keep(accepted);
        }
        self.deliver(now, out);
        // If the page helped and there are more, request the next one at once.
        if next_slot.is_some() && self.delivered_slot() > before {
            let learners = self.learners.len();
            match self.catch_up.supplier_after_votes(now, learners, &self.config.settings) {
                Some(supplier) => self.fetch_from(now, supplier, out),
                None => self.fetch(now, out),
            }
        }
    }

    pub(super) fn on_entries(
        &mut self,
        now: Instant,
        learner: LearnerId,
        entries: Vec<Accepted>,
        delivered_slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        self.catch_up.on_entries(delivered_slot);
        if self.repairs.is_paused() && learner != self.config.me {
            return;
        }
        let (before, index_before) = (self.delivered_slot(), self.delivered_index());
        let bytes = entries.iter().map(|entry| entry.batch.len()).sum();
        let mut notices = BTreeMap::new();
        for entry in entries {
            // Another learner delivers only chosen values. Take only the next slot, so that there
            // is no gap.
            let is_next = entry.slot == self.delivered_slot().next() || planted(Bug::TakeAnyEntry);
            if is_next && !self.deliver_one(now, (entry.ballot, entry.batch), &mut notices, out) {
                return;
            }
        }
        let (after, index) = (self.delivered_slot(), self.delivered_index());
        if after == before {
            if delivered_slot <= before {
                self.catch_up.on_no_entries(now);
            }
            return;
        }
        // For old slots, the gateways need no notice: the other learner has notified them, or they
        // have asked again.
        if delivered_slot.beyond(after) <= self.config.settings.window_slots {
            self.confirm(notices, out);
        }
        // This learner still has the slots, so no snapshot is needed.
        out.extend(self.arriving.take().map(|_| Effect::DropParts));
        self.votes.forget_through(after);
        self.reads.release(after, index, out);
        self.share_checkpoints(out);
        let (source, durable) = ((learner, delivered_slot > after), self.durable);
        let page =
            Progress { bytes, before: (before, index_before), after: (after, index), durable };
        if self.catch_up.on_page(now, source, page, &self.config.settings) {
            self.fetch_entries(now, learner, out);
        }
    }
}
