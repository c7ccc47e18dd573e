//! Sends each write at once to just enough acceptors, and a little later to the others, the spares.
//!
//! Any phase-2 quorum can choose a value (Paxos Made Simple §2.2), so the leader sends each request
//! at once only to one such quorum, the *front*. The spares get the requests of many slots
//! together.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::paxos::message::{Outbound, ToAcceptor};
use crate::paxos::proposer::Effect;
use crate::types::{AcceptorId, Instant, Quorum, Slot, Tally};

/// When this many requests wait, they are sent to the spares.
const OWED_SLOTS_MAX: usize = 64;

/// When this many bytes wait, they are sent to the spares. Up to this size, one write costs an
/// acceptor the same. Larger ones would only make the load on its disk uneven.
const OWED_BYTES_MAX: usize = 64 << 10;

/// Requests for slots that are chosen already may wait this many times as long. Only a learner that
/// is cut from the front waits for them. At a few hundred slots a second, the spares would
/// otherwise get each one by itself.
pub(super) const CHOSEN_DELAYS: u32 = 4;

/// How long requests may wait for the spares.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delays {
    /// While their slot is not chosen. If the front cannot choose it, the slot waits this long.
    pub(super) open: Duration,
    pub(super) chosen: Duration,
}

/// The acceptors that get requests at once, and the requests that wait for the others.
#[derive(Debug)]
pub(super) struct Spares {
    /// A phase-2 quorum. If no quorum can vote, all acceptors.
    front: BTreeSet<AcceptorId>,
    owed: Vec<ToAcceptor>,
    bytes: usize,
    /// The slot of the oldest waiting request, and when it was proposed.
    first: Slot,
    since: Instant,
    /// Set while the front alone chooses no slot: when the first of these slots was proposed.
    late_since: Option<Instant>,
}

impl Spares {
    /// Starts with a front of acceptors that have `promised`, because they answered first. One that
    /// is `near` comes before them, even if a slow disk has delayed its promise.
    pub(super) fn new(
        quorum: &Quorum,
        promised: &Tally,
        near: impl Fn(AcceptorId) -> bool,
    ) -> Self {
        let mut spares = Self {
            front: BTreeSet::new(),
            owed: Vec::new(),
            bytes: 0,
            first: Slot::ZERO,
            since: Instant::default(),
            late_since: None,
        };
        let all = quorum.acceptors().iter().copied();
        spares.front = all.filter(|&acceptor| near(acceptor)).take(quorum.phase2()).collect();
        spares.choose(quorum, |acceptor| near(acceptor) || promised.contains(acceptor));
        spares
    }

    /// Chooses a front of acceptors that `can` vote, and keeps current members if possible.
    pub(super) fn choose(&mut self, quorum: &Quorum, can: impl Fn(AcceptorId) -> bool) {
        let all = quorum.acceptors();
        if self.front.len() == quorum.phase2() && self.front.iter().all(|&it| can(it)) {
            return;
        }
        let (stay, join): (Vec<_>, Vec<_>) =
            all.iter().filter(|&&it| can(it)).partition(|it| self.front.contains(it));
        let front: BTreeSet<_> =
            stay.into_iter().chain(join).copied().take(quorum.phase2()).collect();
        self.late_since = None;
        self.front = if front.len() == quorum.phase2() { front } else { all.clone() };
    }

    /// Whether there are any spares.
    pub(super) fn exist(&self, quorum: &Quorum) -> bool {
        self.front.len() < quorum.acceptors().len()
    }

    /// Notes that a slot was chosen, which was proposed at `since`. Returns whether an acceptor of
    /// the front has been late for longer than `timeout`. A single late vote does not matter: a
    /// spare can get a new request early, together with older ones, and be faster by chance.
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

    /// Whether `acceptor` gets its requests later.
    pub(super) fn contains(&self, acceptor: AcceptorId) -> bool {
        !self.front.contains(&acceptor)
    }

    /// Stores the request `accept` for `slot`. It has this many `bytes`.
    pub(super) fn owe(&mut self, slot: Slot, accept: ToAcceptor, bytes: usize, now: Instant) {
        if self.owed.is_empty() {
            (self.first, self.since) = (slot, now);
        }
        self.bytes += bytes;
        self.owed.push(accept);
    }

    /// When to send the waiting requests, if there are any. `open_since` tells when the first slot
    /// from a given one on that is not chosen was proposed.
    pub(super) fn due_at(
        &self,
        delays: Delays,
        open_since: impl FnOnce(Slot) -> Option<Instant>,
    ) -> Option<Instant> {
        if self.owed.is_empty() {
            return None;
        }
        if self.owed.len() >= OWED_SLOTS_MAX || self.bytes >= OWED_BYTES_MAX {
            return Some(self.since);
        }
        let latest = self.since + delays.chosen;
        Some(open_since(self.first).map_or(latest, |since| latest.min(since + delays.open)))
    }

    /// Sends all waiting requests to the spares.
    pub(super) fn tell(&mut self, quorum: &Quorum, out: &mut Vec<Effect>) {
        self.bytes = 0;
        for accept in self.owed.drain(..) {
            let spares = quorum.acceptors().iter().filter(|it| !self.front.contains(it));
            for &spare in spares {
                out.push(Effect::Send(Outbound::Acceptor(spare, accept.clone())));
            }
        }
    }
}
