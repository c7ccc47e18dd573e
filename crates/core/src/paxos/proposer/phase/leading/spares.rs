//! Sends each write at once to just enough acceptors, and a little later to the others, the
//! *spares*.
//!
//! Every accept request costs an acceptor a message and a disk sync. Any phase-2 quorum can choose
//! a value (Paxos Made Simple §2.2), so the leader sends each request at once only to one such
//! quorum, the *front*. The spares get the requests of many slots together. A spare moves to the
//! front if an acceptor there is unreachable or slow.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::paxos::message::{Outbound, ToAcceptor};
use crate::paxos::proposer::Effect;
use crate::types::{AcceptorId, Instant, Quorum, Slot, Tally};

/// The deferred requests are sent to the spares as soon as there are this many.
const DEFERRED_SLOTS_MAX: usize = 64;

/// The deferred requests are sent to the spares as soon as they have this many bytes. Up to this
/// size, the cost of a disk write hardly depends on its length. Larger writes would only make the
/// load on the disk uneven.
const DEFERRED_BYTES_MAX: usize = 64 << 10;

/// A request to the spare acceptors may be deferred this many times longer if its slot is already
/// chosen. Such a request only matters to a learner that cannot reach the other acceptors. Without
/// the longer delay, the spares would get each request separately at a few hundred slots a second.
pub(super) const CHOSEN_DELAY_FACTOR: u32 = 4;

/// How long the requests to the spares may be deferred.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delays {
    /// The delay for a slot that is not chosen yet. If the slot needs a spare's vote, callers wait
    /// this long.
    pub(super) unchosen: Duration,
    /// The delay for a slot that is already chosen.
    pub(super) chosen: Duration,
}

/// The acceptors that get requests at once, and the requests that are deferred for the others.
#[derive(Debug)]
pub(super) struct Spares {
    /// The acceptors that get requests at once: a phase-2 quorum, or all acceptors if no quorum can
    /// vote.
    front: BTreeSet<AcceptorId>,
    /// The accept requests that the spares have not been sent yet.
    deferred: Vec<ToAcceptor>,
    /// The total size of the batches in those requests.
    deferred_bytes: usize,
    /// The slot of the oldest deferred request.
    oldest_slot: Slot,
    /// When the oldest deferred request was proposed.
    oldest_proposed_at: Instant,
    /// While slots keep needing a spare's vote to be chosen, the time at which the first of them
    /// was proposed. Otherwise `None`.
    late_since: Option<Instant>,
}

impl Spares {
    /// Selects the first front (the quorum that gets requests at once) from the acceptors that have
    /// `promised`, because those replied first. An acceptor that is `near` is preferred, even if a
    /// slow disk has delayed its promise.
    pub(super) fn new(
        quorum: &Quorum,
        promised: &Tally,
        near: impl Fn(AcceptorId) -> bool,
    ) -> Self {
        let mut spares = Self {
            front: BTreeSet::new(),
            deferred: Vec::new(),
            deferred_bytes: 0,
            oldest_slot: Slot::ZERO,
            oldest_proposed_at: Instant::default(),
            late_since: None,
        };
        let all = quorum.acceptors().iter().copied();
        spares.front = all.filter(|&acceptor| near(acceptor)).take(quorum.phase2()).collect();
        spares.choose_front(quorum, |acceptor| near(acceptor) || promised.contains(acceptor));
        spares
    }

    /// Selects the quorum that gets requests at once from the `eligible` acceptors. Its current
    /// members are kept if possible.
    pub(super) fn choose_front(&mut self, quorum: &Quorum, eligible: impl Fn(AcceptorId) -> bool) {
        let all = quorum.acceptors();
        if self.front.len() == quorum.phase2() && self.front.iter().all(|&id| eligible(id)) {
            return;
        }
        let (stay, join): (Vec<_>, Vec<_>) =
            all.iter().filter(|&&id| eligible(id)).partition(|id| self.front.contains(id));
        let front: BTreeSet<_> =
            stay.into_iter().chain(join).copied().take(quorum.phase2()).collect();
        self.late_since = None;
        self.front = if front.len() == quorum.phase2() { front } else { all.clone() };
    }

    /// Returns whether any acceptor is a spare.
    pub(super) fn has_spares(&self, quorum: &Quorum) -> bool {
        self.front.len() < quorum.acceptors().len()
    }

    /// Records that a slot, proposed at `since`, was chosen by `votes`. Returns whether an acceptor
    /// of the front has been late for longer than `timeout`. A single late vote does not matter: a
    /// spare can get a new request early, together with older requests, and be faster by chance.
    pub(super) fn is_front_late(
        &mut self,
        votes: &Tally,
        since: Instant,
        now: Instant,
        timeout: Duration,
    ) -> bool {
        if self.front.iter().all(|&acceptor| votes.contains(acceptor)) {
            self.late_since = None;
            return false;
        }
        now.since(*self.late_since.get_or_insert(since)) > timeout
    }

    /// Returns whether `acceptor` is a spare.
    pub(super) fn is_spare(&self, acceptor: AcceptorId) -> bool {
        !self.front.contains(&acceptor)
    }

    /// Keeps the request `accept` for the spares. `bytes` is the size of its batch.
    pub(super) fn defer(&mut self, slot: Slot, accept: ToAcceptor, bytes: usize, now: Instant) {
        if self.deferred.is_empty() {
            self.oldest_slot = slot;
            self.oldest_proposed_at = now;
        }
        self.deferred_bytes += bytes;
        self.deferred.push(accept);
    }

    /// Returns when to send the deferred requests, or `None` if there are none.
    /// `first_unchosen_sent_at(slot)` must return when the lowest unchosen slot at or above `slot`
    /// was proposed.
    pub(super) fn due_at(
        &self,
        delays: Delays,
        first_unchosen_sent_at: impl FnOnce(Slot) -> Option<Instant>,
    ) -> Option<Instant> {
        if self.deferred.is_empty() {
            return None;
        }
        if self.deferred.len() >= DEFERRED_SLOTS_MAX || self.deferred_bytes >= DEFERRED_BYTES_MAX {
            return Some(self.oldest_proposed_at);
        }
        let latest = self.oldest_proposed_at + delays.chosen;
        Some(
            first_unchosen_sent_at(self.oldest_slot)
                .map_or(latest, |since| latest.min(since + delays.unchosen)),
        )
    }

    /// Sends all deferred requests to the spares.
    pub(super) fn send_deferred(&mut self, quorum: &Quorum, out: &mut Vec<Effect>) {
        self.deferred_bytes = 0;
        for accept in self.deferred.drain(..) {
            let spares = quorum.acceptors().iter().filter(|id| !self.front.contains(id));
            for &spare in spares {
                out.push(Effect::Send(Outbound::Acceptor(spare, accept.clone())));
            }
        }
    }
}
