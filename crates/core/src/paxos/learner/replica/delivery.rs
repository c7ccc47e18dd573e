//! Delivers chosen slots in their order, and tells the gateways the outcomes.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::paxos::learner::{Effect, Event, Learner};
use crate::paxos::message::{Notice, Outbound, ToGateway};
use crate::types::{Ballot, Batch, Bug, Instant, LearnerId, NodeId, planted};

/// Maximum number of notices in one message. Each has about 100 bytes.
pub(crate) const NOTICES_PER_MESSAGE: usize = 4096;

/// Maximum bytes of answers in one message, if it has more than one notice.
const ANSWERS_PER_MESSAGE_BYTES: usize = 1 << 20;

impl Learner {
    /// Delivers all slots that are ready, in order.
    pub(crate) fn deliver(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let mut notices: BTreeMap<NodeId, Vec<Notice>> = BTreeMap::new();
        let mut advanced = false;
        while let Some(chosen) = self.next_chosen() {
            advanced = true;
            if !self.deliver_one(now, chosen, &mut notices, out) {
                return;
            }
        }
        if !advanced {
            return;
        }
        self.confirm(notices, out);
        self.catch_up.on_voted(now);
        self.reads.release(self.delivered_slot(), self.delivered_index(), out);
        self.share_checkpoints(out);
    }

    /// The chosen batch for the next slot, if the learner has it.
    fn next_chosen(&mut self) -> Option<(Ballot, Batch)> {
        let membership = self.membership.as_ref()?;
        let next = self.log.as_ref()?.slot().next();
        if let Some(succession) = membership.epoch().succession
            && next <= succession.seal
        {
            // The other learners have what is before the seal. The epoch itself tells the seal. A
            // restored cluster begins without one.
            let is_seal = next == succession.seal && succession.number > 1;
            return is_seal.then(|| (succession.ballot, Batch::seal(membership.epoch())));
        }
        let chosen = self.votes.take_chosen(next, membership.quorum());
        if planted(Bug::DeliverOverGap) {
            return chosen.or_else(|| self.votes.take_chosen(next.next(), membership.quorum()));
        }
        chosen
    }

    /// Delivers the batch that was chosen for the next slot. Returns whether this program can read
    /// it.
    pub(crate) fn deliver_one(
        &mut self,
        now: Instant,
        (ballot, batch): (Ballot, Batch),
        notices: &mut BTreeMap<NodeId, Vec<Notice>>,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(log) = &mut self.log else { return false };
        let (slot, before, format) = (log.slot().next(), log.position(), log.format());
        out.push(Effect::Event(Event::Learned { ballot, slot }));
        let mut delivered = match log.deliver(slot, ballot, batch) {
            Ok(delivered) => delivered,
            Err(error) => {
                out.push(Effect::Unreadable(error));
                return false;
            }
        };
        assert!(log.position() >= before, "the position of the log only rises");
        assert!(log.format() >= format, "the format version only rises");
        if log.format() > format {
            // Requests wait at the leader for this.
            self.reports.hasten(now);
        }
        let every = self.config.settings.checkpoint_indices;
        self.hashes.note(every, before, log);
        self.audit.note(log);
        self.offers.count(&delivered);
        for delivery in &mut delivered.deliveries {
            // All learners would copy a large answer. Its gateway fetches it from one of them.
            let answer = delivery.answer.take();
            let answer =
                answer.and_then(|it| if it.is_large() { it.shortened() } else { Some(*it) });
            let keys = answer.map_or_else(Bytes::new, |it| it.to_bytes());
            let (id, outcome) = (delivery.id, delivery.outcome);
            let notice = Notice { id, outcome, slot, ballot, keys };
            notices.entry(delivery.origin).or_default().push(notice);
        }
        if let Some(epoch) = delivered.begins.take() {
            // Before the slot, so that a restart with the slot on disk is in the right epoch.
            self.on_epoch(now, Some(*epoch), out);
        }
        out.push(Effect::Event(Event::Delivered { slot, ballot, index: delivered.last_index }));
        out.push(Effect::Deliver(delivered));
        true
    }

    /// Tells the gateways their outcomes, unless these come from a state that may be wrong.
    pub(crate) fn confirm(&self, notices: BTreeMap<NodeId, Vec<Notice>>, out: &mut Vec<Effect>) {
        if !self.is_faulty() || planted(Bug::ConfirmInDispute) {
            tell(self.config.me, notices, out);
        }
    }
}

/// Notifies each gateway of the outcomes of its commands, in messages of limited size.
pub(crate) fn tell(
    learner: LearnerId,
    notices: BTreeMap<NodeId, Vec<Notice>>,
    out: &mut Vec<Effect>,
) {
    for (origin, notices) in notices {
        let (mut page, mut bytes) = (Vec::new(), 0);
        let mut send = |notices| {
            let message = ToGateway::Notices { learner, notices };
            out.push(Effect::Send(Outbound::Gateway(origin, message)));
        };
        for notice in notices {
            bytes += notice.keys.len();
            let is_long = page.len() == NOTICES_PER_MESSAGE || bytes > ANSWERS_PER_MESSAGE_BYTES;
            if is_long && !page.is_empty() {
                bytes = notice.keys.len();
                send(std::mem::take(&mut page));
            }
            page.push(notice);
        }
        send(page);
    }
}
