//! Linearizable reads: each includes all writes confirmed before it, and none needs the leader.
//! The learner asks a quorum of acceptors for their highest vote, delivers every slot through the
//! highest answer, and then answers the reads. Reads that arrive during a round share the next one.
//!
//! A learner that began with an empty directory makes one such read for itself. Until a read is
//! answered it has not caught up, and must not answer stale reads either.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::types::{AcceptorId, Bug, Index, Instant, Slot, Tally, planted};

use super::{Effect, Learner, Outbound, ToAcceptor};
use crate::paxos::state_machine::Jump;

/// A round that begins within this time of the last one asks only the quorum that answered then. It
/// asks the other acceptors after the same time.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(5);

/// One round of so many asks all acceptors at once, to find the quickest ones again.
const ASK_ALL_EVERY: u64 = 16;

/// The number that the host uses for a waiting read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// The read with which a new learner finds out that it has caught up. No host counts so far.
const OWN_READ: ReadToken = ReadToken(u64::MAX);

#[derive(Debug)]
struct Round {
    nonce: u64,
    tokens: BTreeSet<ReadToken>,
    answers: Tally,
    highest: Slot,
    resend_at: Instant,
}

/// All waiting reads.
#[derive(Debug)]
pub(super) struct Reads {
    nonce: u64,
    /// Reads that arrived during a round. They need the next one, because this one may have asked
    /// the acceptors before they arrived.
    next_round: BTreeSet<ReadToken>,
    round: Option<Round>,
    /// Who answered the last round, and when.
    last_quorum: Option<(Tally, Instant)>,
    /// Reads that wait until a slot is delivered.
    until_delivered: BTreeMap<Slot, BTreeSet<ReadToken>>,
    /// The slot with which the learner has caught up. Absent while [`OWN_READ`] waits.
    caught_up_at: Option<Slot>,
}

impl Reads {
    pub(super) fn new(nonce: u64) -> Self {
        Self {
            nonce,
            next_round: BTreeSet::new(),
            round: None,
            last_quorum: None,
            until_delivered: BTreeMap::new(),
            caught_up_at: Some(Slot::ZERO),
        }
    }

    pub(super) fn wait(&mut self, token: ReadToken) {
        match &mut self.round {
            Some(round) if planted(Bug::ReadJoinsRound) => round.tokens.insert(token),
            Some(_) | None => self.next_round.insert(token),
        };
    }

    /// The learner has left its epoch. Answers of the old acceptors do not cover what is written in
    /// the new one, so all reads wait for a new round.
    pub(super) fn restart(&mut self) {
        self.last_quorum = None;
        self.next_round.extend(self.round.take().into_iter().flat_map(|round| round.tokens));
        if !planted(Bug::AnswerAtSeal) {
            let waiting = std::mem::take(&mut self.until_delivered);
            self.next_round.extend(waiting.into_values().flatten());
        }
    }

    pub(super) fn forget(&mut self, token: ReadToken) {
        self.next_round.remove(&token);
        if let Some(round) = &mut self.round {
            round.tokens.remove(&token);
        }
        self.until_delivered.retain(|_, tokens| {
            tokens.remove(&token);
            !tokens.is_empty()
        });
    }

    pub(super) fn waiting(&self) -> usize {
        self.next_round.len()
            + self.round.as_ref().map_or(0, |round| round.tokens.len())
            + self.until_delivered.values().map(BTreeSet::len).sum::<usize>()
            - usize::from(self.caught_up_at.is_none())
    }

    /// Repeats the question no later than at `resend_at`.
    pub(super) fn shorten_waits(&mut self, resend_at: Instant) {
        if let Some(round) = &mut self.round {
            round.resend_at = round.resend_at.min(resend_at);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.round.as_ref().map(|round| round.resend_at)
    }

    /// Answers the reads that wait for `slot` or an earlier one.
    pub(super) fn release(&mut self, slot: Slot, index: Index, out: &mut Vec<Effect>) {
        let rest = self.until_delivered.split_off(&slot.next());
        for token in std::mem::replace(&mut self.until_delivered, rest).into_values().flatten() {
            if self.caught_up_at.is_none() {
                // A caller's read proves it as well, and may be answered first.
                self.caught_up_at = Some(slot);
                self.forget(OWN_READ);
            }
            if token != OWN_READ {
                out.push(Effect::Ready { token, index });
            }
        }
    }
}

impl Learner {
    /// Makes a learner catch up before it serves, if it has no slots, or if it `was_catching_up`
    /// when it stopped. Call this once, after [`Learner::new`].
    ///
    /// A learner that has caught up before serves at once, also without a quorum of acceptors.
    pub fn begin_catching_up(&mut self, was_catching_up: bool) {
        let is_new = was_catching_up || self.delivered_slot() == Slot::ZERO;
        if is_new && !planted(Bug::ServeWhileEmpty) {
            self.reads.caught_up_at = None;
            self.reads.next_round.insert(OWN_READ);
        }
    }

    /// Whether the learner has every write that was confirmed before it began with an empty
    /// directory. Until then it must answer nothing but linearizable reads.
    #[must_use]
    pub const fn has_caught_up(&self) -> bool {
        self.reads.caught_up_at.is_some()
    }

    /// Whether these writes are also on its disk. Until then the host must remember on disk that
    /// the learner is catching up.
    #[must_use]
    pub fn has_stored_catch_up(&self) -> bool {
        self.reads.caught_up_at.is_some_and(|slot| slot <= self.durable)
    }

    /// Starts a round for the waiting reads, unless there is one already or the epoch is not known
    /// yet.
    pub(super) fn start_round(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let can_start = self.membership.is_some()
            && self.reads.round.is_none()
            && !self.reads.next_round.is_empty();
        if !can_start {
            return;
        }
        if planted(Bug::ReadWithoutRound) {
            let tokens = std::mem::take(&mut self.reads.next_round);
            self.reads.until_delivered.insert(Slot::ZERO, tokens);
            self.reads.release(self.delivered_slot(), self.delivered_index(), out);
            return;
        }
        self.reads.nonce += 1;
        let recent =
            self.reads.last_quorum.take().filter(|(_, at)| now.since(*at) < QUORUM_TIMEOUT);
        let quorum = recent
            .map(|(quorum, _)| quorum)
            .filter(|_| !self.reads.nonce.is_multiple_of(ASK_ALL_EVERY));
        let resend = self.config.settings.resend;
        let round = Round {
            nonce: self.reads.nonce,
            tokens: std::mem::take(&mut self.reads.next_round),
            answers: Tally::default(),
            highest: Slot::ZERO,
            resend_at: now + quorum.map_or(resend, |_| resend.min(QUORUM_TIMEOUT)),
        };
        let is_asked = |acceptor| quorum.is_none_or(|quorum| quorum.contains(acceptor));
        self.ask_highest_votes(round.nonce, is_asked, out);
        self.reads.round = Some(round);
    }

    pub(super) fn tick_round(&mut self, now: Instant, out: &mut Vec<Effect>) {
        match self.reads.round.take() {
            None => {}
            Some(round) if round.tokens.is_empty() => {}
            Some(mut round) => {
                if now >= round.resend_at {
                    round.resend_at = now + self.config.settings.resend;
                    self.ask_highest_votes(round.nonce, |it| !round.answers.contains(it), out);
                }
                self.reads.round = Some(round);
            }
        }
        self.start_round(now, out);
    }

    pub(super) fn on_highest_vote(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        nonce: u64,
        slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        let Some(membership) = &self.membership else { return };
        let Some(round) = &mut self.reads.round else { return };
        if round.nonce != nonce || !round.answers.insert(acceptor) {
            return;
        }
        round.highest = round.highest.max(slot).max(Jump::slot_for_reads(membership.epoch()));
        if !membership.quorum().is_phase1(&round.answers) && !planted(Bug::ReadFromOne) {
            return;
        }
        let Some(round) = self.reads.round.take() else { return };
        self.catch_up.aim(round.highest);
        let until = if planted(Bug::ReadUndelivered) { Slot::ZERO } else { round.highest };
        self.reads.until_delivered.entry(until).or_default().extend(round.tokens);
        if let Some(log) = &self.log {
            self.reads.release(log.slot(), log.index(), out);
        }
        self.reads.last_quorum = Some((round.answers, now));
        self.start_round(now, out);
    }

    fn ask_highest_votes(
        &self,
        nonce: u64,
        is_asked: impl Fn(AcceptorId) -> bool,
        out: &mut Vec<Effect>,
    ) {
        for acceptor in self.acceptors().filter(|&acceptor| is_asked(acceptor)) {
            let question = ToAcceptor::HighestVote { nonce };
            out.push(Effect::Send(Outbound::Acceptor(acceptor, question)));
        }
    }
}
