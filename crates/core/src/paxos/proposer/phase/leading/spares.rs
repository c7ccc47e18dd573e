//! Sends each write at once to just enough acceptors, and a little later to the others, the
//! *spares*.
//!
//! Every accept request costs an acceptor a message and a disk sync. Any phase-2 quorum can choose
//! a value (Paxos Made Simple §2.2), so the leader sends each request at once only to one such
//! quorum, the *primary quorum* (the "front" in ADR 0016). The spares get the requests of many
//! slots together. A spare joins the primary quorum if an acceptor there is unreachable or slow.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::paxos::message::{Outbound, ToAcceptor};
use crate::paxos::proposer::Effect;
use crate::types::{AcceptorId, Instant, Quorum, Slot, Tally};

/// The spare acceptors, which a quorum does not need, get their accept requests late and in bulk.
/// The deferred requests are sent as soon as there are this many.
const DEFERRED_SLOTS_MAX: usize = 64;

/// The deferred accept requests are sent to the spare acceptors (those beyond a quorum) as soon as
/// they have this many bytes. Up to this size, the cost of a disk write hardly depends on its
/// length. Larger writes would only make the load on the disk uneven.
const DEFERRED_BYTES_MAX: usize = 64 << 10;

/// An accept request to the spare acceptors (those beyond a quorum) may be deferred this many times
/// longer if its slot is already chosen. Their votes then only matter to a learner that cannot
/// reach the other acceptors. The longer delay lets requests be sent together even at a moderate
/// load of a few hundred slots a second.
pub(super) const CHOSEN_SLOT_DELAY_FACTOR: u32 = 4;

/// How long the leader may defer accept requests to the spare acceptors, which are those beyond a
/// quorum.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpareDelays {
    /// The delay for a slot that is not chosen yet. If one of the acceptors that were asked first
    /// fails to vote, the slot's writes wait this long.
    pub(super) for_unchosen_slot: Duration,
    /// The delay for a slot that is already chosen.
    pub(super) for_chosen_slot: Duration,
}

/// The acceptors that get requests at once, and the requests that are deferred for the others.
#[derive(Debug)]
pub(super) struct SpareAcceptors {
    /// The acceptors that get requests at once: a phase-2 quorum, or all acceptors if no quorum can
    /// vote.
    primary_quorum: BTreeSet<AcceptorId>,
    /// The accept requests that have not been sent yet to the acceptors outside `primary_quorum`.
    deferred_accepts: Vec<ToAcceptor>,
    /// The total size of the batches in `deferred_accepts`.
    deferred_bytes: usize,
    /// The slot of the oldest deferred request.
    oldest_deferred_slot: Slot,
    /// When the oldest deferred request was proposed.
    oldest_deferred_at: Instant,
    /// Since when slots have been chosen only with votes from outside `primary_quorum`: the time at
    /// which the first such slot was proposed. `None` while the primary quorum votes in time.
    needs_spares_since: Option<Instant>,
}

impl SpareAcceptors {
    /// Selects the first primary quorum: the acceptors that get each accept request at once. They
    /// are taken from the acceptors that have `promised`, because those replied first. An acceptor
    /// that is `near` is preferred, even if a slow disk has delayed its promise.
    pub(super) fn new(
        quorum: &Quorum,
        promised: &Tally,
        near: impl Fn(AcceptorId) -> bool,
    ) -> Self {
        let mut spares = Self {
            primary_quorum: BTreeSet::new(),
            deferred_accepts: Vec::new(),
            deferred_bytes: 0,
            oldest_deferred_slot: Slot::ZERO,
            oldest_deferred_at: Instant::default(),
            needs_spares_since: None,
        };
        let all = quorum.acceptors().iter().copied();
        spares.primary_quorum =
            all.filter(|&acceptor| near(acceptor)).take(quorum.phase2()).collect();
        spares.choose_primary_quorum(quorum, |acceptor| {
            near(acceptor) || promised.contains(acceptor)
        });
        spares
    }

    /// Selects the quorum that gets requests at once from the `eligible` acceptors. Its current
    /// members are kept if possible.
    pub(super) fn choose_primary_quorum(
        &mut self,
        quorum: &Quorum,
        eligible: impl Fn(AcceptorId) -> bool,
    ) {
        let all = quorum.acceptors();
        if self.primary_quorum.len() == quorum.phase2()
            && self.primary_quorum.iter().all(|&id| eligible(id))
        {
            return;
        }
        let (stay, join): (Vec<_>, Vec<_>) =
            all.iter().filter(|&&id| eligible(id)).partition(|id| self.primary_quorum.contains(id));
        let primary_quorum: BTreeSet<_> =
            stay.into_iter().chain(join).copied().take(quorum.phase2()).collect();
        self.needs_spares_since = None;
        self.primary_quorum =
            if primary_quorum.len() == quorum.phase2() { primary_quorum } else { all.clone() };
    }

    /// Returns whether any acceptor is outside the primary quorum, and so gets its requests late.
    pub(super) fn has_spares(&self, quorum: &Quorum) -> bool {
        self.primary_quorum.len() < quorum.acceptors().len()
    }

    /// Records that a slot, proposed at `since`, was chosen by `votes`. Returns whether the primary
    /// quorum (the acceptors that are asked first) has been too slow for longer than `timeout`, so
    /// that slots needed other votes. A single such slot means nothing: another acceptor can get a
    /// request early, together with older requests, and be faster by chance.
    pub(super) fn track_primary_quorum_lateness(
        &mut self,
        votes: &Tally,
        since: Instant,
        now: Instant,
        timeout: Duration,
    ) -> bool {
        if self.primary_quorum.iter().all(|&acceptor| votes.contains(acceptor)) {
            self.needs_spares_since = None;
            return false;
        }
        now.since(*self.needs_spares_since.get_or_insert(since)) > timeout
    }

    /// Returns whether `acceptor` is outside the primary quorum, and so gets its requests late.
    pub(super) fn is_spare(&self, acceptor: AcceptorId) -> bool {
        !self.primary_quorum.contains(&acceptor)
    }

    /// Keeps the request `accept`, to send it later to the acceptors outside the primary quorum.
    /// `bytes` is the size of its batch.
    pub(super) fn defer_accept(
        &mut self,
        slot: Slot,
        accept: ToAcceptor,
        bytes: usize,
        now: Instant,
    ) {
        if self.deferred_accepts.is_empty() {
            self.oldest_deferred_slot = slot;
            self.oldest_deferred_at = now;
        }
        self.deferred_bytes += bytes;
        self.deferred_accepts.push(accept);
    }

    /// Returns when to send the deferred requests, or `None` if there are none.
    /// `first_unchosen_sent_at(slot)` must return when the lowest unchosen slot at or above `slot`
    /// was proposed.
    pub(super) fn due_at(
        &self,
        delays: SpareDelays,
        first_unchosen_sent_at: impl FnOnce(Slot) -> Option<Instant>,
    ) -> Option<Instant> {
        if self.deferred_accepts.is_empty() {
            return None;
        }
        if self.deferred_accepts.len() >= DEFERRED_SLOTS_MAX
            || self.deferred_bytes >= DEFERRED_BYTES_MAX
        {
            return Some(self.oldest_deferred_at);
        }
        let latest = self.oldest_deferred_at + delays.for_chosen_slot;
        Some(
            first_unchosen_sent_at(self.oldest_deferred_slot)
                .map_or(latest, |since| latest.min(since + delays.for_unchosen_slot)),
        )
    }

    /// Sends all deferred accept requests to the acceptors that did not get them at once.
    pub(super) fn send_deferred_accepts(&mut self, quorum: &Quorum, out: &mut Vec<Effect>) {
        self.deferred_bytes = 0;
        for accept in self.deferred_accepts.drain(..) {
            let spares = quorum.acceptors().iter().filter(|id| !self.primary_quorum.contains(id));
            for &spare in spares {
                out.push(Effect::Send(Outbound::Acceptor(spare, accept.clone())));
            }
        }
    }
}
