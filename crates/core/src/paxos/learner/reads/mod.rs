//! Linearizable reads: each includes all writes confirmed before it, and none needs the leader.
//! The learner asks a quorum of acceptors for their highest vote, delivers every slot through the
//! highest answer, and then answers the reads. Reads that arrive during a round share the next one.
//! If the quorum is far, that one does not wait for the end of the last.
//!
//! A learner that began with an empty directory makes one such read for itself. Until a read is
//! answered it has not caught up, and must not answer stale reads either.

pub(super) mod admission;
pub(super) mod queue;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::types::{AcceptorId, Bug, Index, Instant, Slot, Tally, planted};

use super::{Effect, Learner, Outbound, ToAcceptor};
use crate::paxos::least::{FAR, Least};
use crate::paxos::state_machine::Jump;

/// A round that begins within this time of the last one asks only the quorum that answered then. It
/// asks the other acceptors after the same time.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(5);

/// One round of so many asks all acceptors at once, to find the quickest ones again.
const ASK_ALL_EVERY: u64 = 16;

/// So many rounds begin within one round trip to a far quorum, at most.
const OVERLAP_MAX: u32 = 16;

/// The most rounds that wait for their answers.
const ROUNDS_MAX: usize = 32;

/// After so many rounds in a row that take so long, they count although they may have met a sync.
const SLOW_ROUNDS: u8 = 16;
const SLOW_ROUND: Duration = FAR.saturating_mul(10);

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
    /// When it began, and the last slot that was delivered then.
    began_at: Instant,
    delivered: Slot,
    resend_at: Instant,
}

/// All waiting reads.
#[derive(Debug)]
pub(super) struct Reads {
    nonce: u64,
    /// Reads that arrived during a round. They need the next one, because this one may have asked
    /// the acceptors before they arrived.
    next_round: BTreeSet<ReadToken>,
    /// The oldest first. Each also counts for the reads of all before it.
    rounds: VecDeque<Round>,
    round_time: Least,
    slow_rounds: u8,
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
            rounds: VecDeque::new(),
            round_time: Least::default(),
            slow_rounds: 0,
            last_quorum: None,
            until_delivered: BTreeMap::new(),
            caught_up_at: Some(Slot::ZERO),
        }
    }

    pub(super) fn wait(&mut self, token: ReadToken) {
        match self.rounds.back_mut() {
            Some(round) if planted(Bug::ReadJoinsRound) => round.tokens.insert(token),
            Some(_) | None => self.next_round.insert(token),
        };
    }

    /// The learner has left its epoch. Answers of the old acceptors do not cover what is written in
    /// the new one, so all reads wait for a new round.
    pub(super) fn restart(&mut self) {
        (self.last_quorum, self.round_time) = Default::default();
        self.next_round.extend(self.rounds.drain(..).flat_map(|round| round.tokens));
        if !planted(Bug::AnswerAtSeal) {
            let waiting = std::mem::take(&mut self.until_delivered);
            self.next_round.extend(waiting.into_values().flatten());
        }
    }

    pub(super) fn forget(&mut self, token: ReadToken) {
        self.next_round.remove(&token);
        for round in &mut self.rounds {
            round.tokens.remove(&token);
        }
        self.until_delivered.retain(|_, tokens| {
            tokens.remove(&token);
            !tokens.is_empty()
        });
    }

    pub(super) fn waiting(&self) -> usize {
        self.next_round.len()
            + self.rounds.iter().map(|round| round.tokens.len()).sum::<usize>()
            + self.until_delivered.values().map(BTreeSet::len).sum::<usize>()
            - usize::from(self.caught_up_at.is_none())
    }

    pub(super) fn check_invariants(&self, delivered: Slot) {
        assert!(self.rounds.len() <= ROUNDS_MAX, "the rounds of reads are bounded");
        assert!(self.rounds.iter().is_sorted_by_key(|it| it.nonce), "the oldest round is first");
        let first = self.until_delivered.keys().next();
        assert!(first.is_none_or(|it| *it > delivered), "no read waits for a delivered slot");
    }

    /// Repeats the question no later than at `resend_at`.
    pub(super) fn shorten_waits(&mut self, resend_at: Instant) {
        for round in &mut self.rounds {
            round.resend_at = round.resend_at.min(resend_at);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let resend_at = self.rounds.back()?.resend_at;
        Some(self.next_round_at().map_or(resend_at, |at| at.min(resend_at)))
    }

    /// When the waiting reads get their round, unless they must wait for the end of another.
    fn next_round_at(&self) -> Option<Instant> {
        self.next_round.first()?;
        let Some(last) = self.rounds.back() else { return Some(Instant::default()) };
        let time = self.round_time.certain();
        let overlaps = time >= FAR && self.rounds.len() < ROUNDS_MAX && !planted(Bug::ReadInTurn);
        overlaps.then(|| last.began_at + time / OVERLAP_MAX)
    }

    /// Beside writes, acceptors answer only after a sync. That makes no near quorum a far one,
    /// unless it stays slow: the near acceptor may be gone, and the writes may never pause.
    fn measure(&mut self, took: Duration, is_beside_writes: bool) {
        self.slow_rounds = if took >= SLOW_ROUND { self.slow_rounds.saturating_add(1) } else { 0 };
        let stays_slow = self.slow_rounds > SLOW_ROUNDS && !planted(Bug::StayNearBesideWrites);
        if !is_beside_writes || stays_slow || self.round_time.so_far().is_none_or(|it| it >= FAR) {
            self.round_time.add(took);
        }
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

    /// Starts a round for the waiting reads, if it is time and the epoch is known.
    pub(super) fn start_round(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.membership.is_none() || self.reads.next_round_at().is_none_or(|at| now < at) {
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
            .filter(|_| self.reads.round_time.certain() < FAR)
            .filter(|_| !self.reads.nonce.is_multiple_of(ASK_ALL_EVERY));
        let resend = self.config.settings.resend;
        let round = Round {
            nonce: self.reads.nonce,
            tokens: std::mem::take(&mut self.reads.next_round),
            answers: Tally::default(),
            highest: Slot::ZERO,
            began_at: now,
            delivered: self.delivered_slot(),
            resend_at: now + quorum.map_or(resend, |_| resend.min(QUORUM_TIMEOUT)),
        };
        let is_asked = |acceptor| quorum.is_none_or(|quorum| quorum.contains(acceptor));
        self.ask_highest_votes(round.nonce, is_asked, out);
        self.reads.rounds.push_back(round);
    }

    pub(super) fn tick_round(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.reads.rounds.iter().all(|round| round.tokens.is_empty()) {
            self.reads.rounds.clear();
        }
        if let Some(round) = self.reads.rounds.back_mut().filter(|it| now >= it.resend_at) {
            round.resend_at = now + self.config.settings.resend;
            let Round { nonce, answers, .. } = *round;
            self.ask_highest_votes(nonce, |it| !answers.contains(it), out);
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
        let mut rounds = self.reads.rounds.iter_mut().enumerate();
        let Some((place, round)) = rounds.find(|(_, it)| it.nonce == nonce) else { return };
        if !round.answers.insert(acceptor) {
            return;
        }
        round.highest = round.highest.max(slot).max(Jump::slot_for_reads(membership.epoch()));
        if !membership.quorum().is_phase1(&round.answers) && !planted(Bug::ReadFromOne) {
            return;
        }
        let Round { highest, answers, began_at, delivered, .. } = *round;
        self.reads.measure(now.since(began_at), highest > delivered);
        self.catch_up.aim(highest);
        let until = if planted(Bug::ReadUndelivered) { Slot::ZERO } else { highest };
        let ended = if planted(Bug::CountOlderRound) { self.reads.rounds.len() } else { place + 1 };
        let waiting = self.reads.until_delivered.entry(until).or_default();
        self.reads.rounds.drain(..ended).for_each(|round| waiting.extend(round.tokens));
        if let Some(log) = &self.log {
            self.reads.release(log.slot(), log.index(), out);
        }
        self.reads.last_quorum = Some((answers, now));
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
