//! Decides when a linearizable read may be served, without involving the leader.
//!
//! Such a read must include every write that was confirmed before it began, but the learner may not
//! have heard of the newest ones. So it runs a *round*: it asks the acceptors for their highest
//! vote, and waits for a quorum. Every chosen slot has a voter in that quorum. Once the learner has
//! delivered every slot through the highest reply, the read is ready.
//!
//! A round is valid only for reads that arrived before it began, so reads that arrive during a
//! round share the next one. Normally the next round begins when the current one ends. If the
//! quorum is far away, or a round takes unusually long, rounds overlap.
//!
//! A learner that started with an empty directory makes one such read for itself. Until some read
//! is ready, the learner has not caught up, and must not serve stale reads either.

mod admission;
mod queue;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub use self::admission::{ReadKind, ReadRefusal, Readiness};
pub use self::queue::ReadQueue;
use super::Effect;
use super::context::Context;
use crate::paxos::least::{FAR_ROUND_TRIP_MIN, RecentMinimum};
use crate::paxos::message::{Outbound, ToAcceptor};
use crate::paxos::state_machine::{Jump, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Instant, Membership, Slot, Tally};

/// How long a linearizable read relies on the acceptors that replied first last time. If they
/// replied less than this long ago, the learner asks only them. If they do not reply within this
/// time, it asks the other acceptors too.
const LAST_QUORUM_REUSE_TIME: Duration = Duration::from_millis(5);

/// Most queries for linearizable reads go only to the quorum that replied last. One in this many
/// goes to all acceptors, to find the fastest ones again.
const ASK_ALL_ACCEPTORS_EVERY_ROUNDS: u64 = 16;

/// Queries to distant acceptors (rounds) may overlap. At most this many rounds begin within one
/// round-trip time.
const ROUNDS_PER_ROUND_TRIP_MAX: u32 = 16;

/// The maximum number of queries to the acceptors (rounds) that wait for replies at the same time.
/// The first half may follow each other as the round-trip time allows. The second half is kept for
/// rounds that take much longer than that.
const CONCURRENT_ROUNDS_MAX: usize = 64;

/// While a round takes unusually long, further rounds begin at least this far apart.
const OVERDUE_ROUND_SPACING_MIN: Duration = Duration::from_millis(5);

/// While a round takes unusually long, further rounds begin at intervals of its duration divided by
/// this. So a limited number of rounds covers a long time, and adds little to the wait of a read.
const OVERDUE_ROUND_SPACING_DIVISOR: u32 = 8;

/// The round-trip time delays the repetition of a query by at most this long.
const RESEND_DELAY_MAX: Duration = Duration::from_secs(1);

/// Identifies a waiting read. The caller chooses the number, which must be less than `u64::MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// The token of the read that a new learner makes itself, to find out when it has caught up. The
/// tokens of other reads never reach this value.
const CATCH_UP_READ_TOKEN: ReadToken = ReadToken(u64::MAX);

/// An acceptor's reply to the query for a linearizable read: the highest `slot` that it has voted
/// in or trimmed.
#[derive(Debug, Clone, Copy)]
pub(super) struct HighestVoteReply {
    pub(super) acceptor: AcceptorId,
    /// The number that identifies the query to which the acceptor replies.
    pub(super) nonce: u64,
    pub(super) slot: Slot,
}

/// One request to the acceptors for their highest votes, and the reads that wait for it.
#[derive(Debug)]
struct ReadRound {
    /// Identifies this query. The acceptors repeat the number in their replies.
    nonce: u64,
    /// The reads that wait for the replies to this query.
    read_tokens: BTreeSet<ReadToken>,
    /// The acceptors that have replied.
    replied_acceptors: Tally,
    /// The highest slot in any reply so far.
    highest_voted_slot: Slot,
    /// When the query was first sent to the acceptors.
    began_at: Instant,
    /// The last slot that was delivered when the query was first sent.
    delivered_at_start: Slot,
    /// When to repeat the query if no quorum has replied.
    resend_at: Instant,
}

/// The linearizable reads that are waiting. A read moves from `awaiting_next_round` into one of the
/// `rounds`, and from there to `awaiting_delivery`.
#[derive(Debug)]
pub(super) struct Reads {
    /// The nonce of the newest round, that is, of the last query to the acceptors.
    nonce: u64,
    /// The reads that wait for the next query to the acceptors. A running query cannot serve them,
    /// because it may have been sent before they arrived.
    awaiting_next_round: BTreeSet<ReadToken>,
    /// The queries to the acceptors (rounds) that await a quorum, oldest first. Each also serves
    /// the reads of all earlier ones.
    rounds: VecDeque<ReadRound>,
    /// The shortest recent duration of a query to the acceptors, which shows whether the quorum is
    /// far away.
    shortest_round_time: RecentMinimum,
    /// The duration of the last query to the acceptors.
    last_round_time: Duration,
    /// The acceptors that formed the quorum for the last query, and when that quorum was complete.
    last_quorum: Option<(Tally, Instant)>,
    /// The reads for which a quorum of acceptors has replied, by the slot that must be delivered
    /// before they are ready.
    awaiting_delivery: BTreeMap<Slot, BTreeSet<ReadToken>>,
    /// The last delivered slot at the time when the learner caught up. `None` while
    /// [`CATCH_UP_READ_TOKEN`] is waiting.
    caught_up_at_slot: Option<Slot>,
}

impl Reads {
    pub(super) fn new(nonce: u64) -> Self {
        Self {
            nonce,
            awaiting_next_round: BTreeSet::new(),
            rounds: VecDeque::new(),
            shortest_round_time: RecentMinimum::default(),
            last_round_time: Duration::ZERO,
            last_quorum: None,
            awaiting_delivery: BTreeMap::new(),
            caught_up_at_slot: Some(Slot::ZERO),
        }
    }

    /// Queues a linearizable read that the learner makes for itself. Once this read or any other is
    /// ready, the learner has caught up.
    pub(super) fn begin_catching_up(&mut self) {
        self.caught_up_at_slot = None;
        self.awaiting_next_round.insert(CATCH_UP_READ_TOKEN);
    }

    /// Returns whether the learner has every write that was confirmed before it started empty.
    pub(super) const fn has_caught_up(&self) -> bool {
        self.caught_up_at_slot.is_some()
    }

    /// Whether the learner had caught up by the time it delivered `slot`.
    #[inline]
    pub(super) fn has_caught_up_by(&self, slot: Slot) -> bool {
        self.caught_up_at_slot.is_some_and(|caught_up_at_slot| caught_up_at_slot <= slot)
    }

    pub(super) const fn last_round_time(&self) -> Duration {
        self.last_round_time
    }

    /// Queues a read until the next query to the acceptors begins.
    pub(super) fn enqueue(&mut self, token: ReadToken) {
        match self.rounds.back_mut() {
            Some(round) if planted(Bug::ReadJoinsRound) => round.read_tokens.insert(token),
            Some(_) | None => self.awaiting_next_round.insert(token),
        };
    }

    /// Makes all reads wait for a new query to the acceptors, because the learner has entered a new
    /// epoch. Replies of the old acceptors do not cover what is written in the new epoch.
    pub(super) fn requeue_for_new_epoch(&mut self) {
        self.last_quorum = None;
        self.shortest_round_time = RecentMinimum::default();
        self.awaiting_next_round.extend(self.rounds.drain(..).flat_map(|round| round.read_tokens));
        if !planted(Bug::AnswerAtSeal) {
            let waiting = std::mem::take(&mut self.awaiting_delivery);
            self.awaiting_next_round.extend(waiting.into_values().flatten());
        }
    }

    /// Drops a read, wherever it is waiting.
    pub(super) fn forget(&mut self, token: ReadToken) {
        self.awaiting_next_round.remove(&token);
        for round in &mut self.rounds {
            round.read_tokens.remove(&token);
        }
        self.awaiting_delivery.retain(|_, tokens| {
            tokens.remove(&token);
            !tokens.is_empty()
        });
    }

    /// Returns the number of waiting reads, not counting the learner's own.
    pub(super) fn waiting_count(&self) -> usize {
        self.awaiting_next_round.len()
            + self.rounds.iter().map(|round| round.read_tokens.len()).sum::<usize>()
            + self.awaiting_delivery.values().map(BTreeSet::len).sum::<usize>()
            - usize::from(self.caught_up_at_slot.is_none())
    }

    pub(super) fn check_invariants(&self, delivered: Slot) {
        assert!(self.rounds.len() <= CONCURRENT_ROUNDS_MAX, "the rounds of reads are bounded");
        assert!(self.rounds.iter().is_sorted_by_key(|it| it.nonce), "the oldest round is first");
        let first = self.awaiting_delivery.keys().next();
        assert!(first.is_none_or(|slot| *slot > delivered), "no read waits for a delivered slot");
    }

    /// Makes each unanswered query to the acceptors repeat no later than `resend_at`.
    pub(super) fn shorten_waits(&mut self, resend_at: Instant) {
        for round in &mut self.rounds {
            round.resend_at = round.resend_at.min(resend_at);
        }
    }

    /// Returns when a query to the acceptors must next be started or repeated, if at all.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let resend_at = self.rounds.back()?.resend_at;
        Some(self.next_round_at().map_or(resend_at, |at| at.min(resend_at)))
    }

    /// Emits [`Effect::Ready`] for each read whose awaited slot `state_machine` has now
    /// applied.
    pub(super) fn release_ready_reads(
        &mut self,
        state_machine: &StateMachine,
        out: &mut Vec<Effect>,
    ) {
        let slot = state_machine.slot();
        let rest = self.awaiting_delivery.split_off(&slot.next());
        for token in std::mem::replace(&mut self.awaiting_delivery, rest).into_values().flatten() {
            if self.caught_up_at_slot.is_none() {
                // A new learner issues a read of its own to find out when it has caught up. But any
                // ready read proves that, and a caller's read may be ready first.
                self.caught_up_at_slot = Some(slot);
                self.forget(CATCH_UP_READ_TOKEN);
            }
            if token != CATCH_UP_READ_TOKEN {
                out.push(Effect::Ready { token, index: state_machine.index() });
            }
        }
    }

    /// Starts a round: asks the acceptors for their highest votes, on behalf of the queued reads.
    /// Does nothing if the reads must wait for the previous round.
    pub(super) fn start_round(
        &mut self,
        now: Instant,
        context: &Context,
        membership: &Membership,
        state_machine: &StateMachine,
        out: &mut Vec<Effect>,
    ) {
        if self.next_round_at().is_none_or(|at| now < at) {
            return;
        }
        if planted(Bug::ReadWithoutRound) {
            let tokens = std::mem::take(&mut self.awaiting_next_round);
            self.awaiting_delivery.insert(Slot::ZERO, tokens);
            self.release_ready_reads(state_machine, out);
            return;
        }
        self.nonce += 1;
        // A busy learner saves messages by asking only the quorum that has just replied. If the
        // quorum is far away, it always asks all acceptors.
        let recent =
            self.last_quorum.take().filter(|(_, at)| now.since(*at) < LAST_QUORUM_REUSE_TIME);
        let quorum = recent
            .map(|(quorum, _)| quorum)
            .filter(|_| self.shortest_round_time.confirmed_min_or_zero() < FAR_ROUND_TRIP_MIN)
            .filter(|_| !self.nonce.is_multiple_of(ASK_ALL_ACCEPTORS_EVERY_ROUNDS));
        let resend = self.resend_interval(context);
        let round = ReadRound {
            nonce: self.nonce,
            read_tokens: std::mem::take(&mut self.awaiting_next_round),
            replied_acceptors: Tally::default(),
            highest_voted_slot: Slot::ZERO,
            began_at: now,
            delivered_at_start: state_machine.slot(),
            resend_at: now + quorum.map_or(resend, |_| resend.min(LAST_QUORUM_REUSE_TIME)),
        };
        let is_asked = |acceptor| quorum.is_none_or(|quorum| quorum.contains(acceptor));
        request_highest_votes(membership, round.nonce, is_asked, out);
        self.rounds.push_back(round);
    }

    /// Repeats the newest query to the acceptors if its replies are overdue. Also starts the next
    /// query if it is due.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        context: &Context,
        membership: &Membership,
        state_machine: &StateMachine,
        out: &mut Vec<Effect>,
    ) {
        if self.rounds.iter().all(|round| round.read_tokens.is_empty()) {
            // All callers have given up, so stop asking.
            self.rounds.clear();
        }
        let resend = self.resend_interval(context);
        // Repeat only the newest query to the acceptors. Its replies also serve the reads of the
        // older queries.
        if let Some(round) = self.rounds.back_mut().filter(|round| now >= round.resend_at) {
            round.resend_at = now + resend;
            let is_silent = |acceptor| !round.replied_acceptors.contains(acceptor);
            request_highest_votes(membership, round.nonce, is_silent, out);
        }
        self.start_round(now, context, membership, state_machine, out);
    }

    /// Counts an acceptor's reply. If it completes a quorum, returns the slot that must be
    /// delivered before the reads of that round are ready.
    pub(super) fn on_highest_vote(
        &mut self,
        now: Instant,
        context: &Context,
        membership: &Membership,
        state_machine: &StateMachine,
        HighestVoteReply { acceptor, nonce, slot }: HighestVoteReply,
        out: &mut Vec<Effect>,
    ) -> Option<Slot> {
        // Ignore a reply whose query has already finished: it may predate the reads that are
        // waiting now.
        let (position, round) =
            self.rounds.iter_mut().enumerate().find(|(_, round)| round.nonce == nonce)?;
        if !round.replied_acceptors.insert(acceptor) {
            // The request was repeated, and each acceptor counts only once.
            return None;
        }
        // A cluster that was restored from a backup raises its revision in a special slot. Reads
        // must wait for that slot too, even if no acceptor has voted in it yet.
        round.highest_voted_slot =
            round.highest_voted_slot.max(slot).max(Jump::slot_for_reads(membership.epoch()));
        if !membership.quorum().is_phase1(&round.replied_acceptors) && !planted(Bug::ReadFromOne) {
            // Only a phase-1 quorum is sure to include a voter for every chosen slot.
            return None;
        }
        let ReadRound {
            highest_voted_slot,
            replied_acceptors: replied,
            began_at,
            delivered_at_start: delivered,
            ..
        } = *round;
        self.record_round_time(now.since(began_at), highest_voted_slot > delivered);
        let until = if planted(Bug::ReadUndelivered) { Slot::ZERO } else { highest_voted_slot };
        // This query was sent after the reads of all earlier queries had arrived, so its quorum
        // serves those reads too.
        let ended = if planted(Bug::CountOlderRound) { self.rounds.len() } else { position + 1 };
        let waiting = self.awaiting_delivery.entry(until).or_default();
        self.rounds.drain(..ended).for_each(|round| waiting.extend(round.read_tokens));
        self.release_ready_reads(state_machine, out);
        self.last_quorum = Some((replied, now));
        self.start_round(now, context, membership, state_machine, out);
        Some(highest_voted_slot)
    }

    /// Returns when the next query to the acceptors may begin. Returns `None` if no read needs one,
    /// or if a running query must end first.
    fn next_round_at(&self) -> Option<Instant> {
        self.awaiting_next_round.first()?;
        let Some(last) = self.rounds.back() else { return Some(Instant::default()) };
        if self.rounds.len() >= CONCURRENT_ROUNDS_MAX || planted(Bug::ReadInTurn) {
            return None;
        }
        let time = self.shortest_round_time.confirmed_min_or_zero();
        if time >= FAR_ROUND_TRIP_MIN && self.rounds.len() < CONCURRENT_ROUNDS_MAX / 2 {
            return Some(last.began_at + time / ROUNDS_PER_ROUND_TRIP_MAX);
        }
        // The running rounds may wait for a far acceptor, because a near one is down, has a slow
        // disk or has lost a packet. A read must then not wait for two such rounds in a row.
        let span = last.began_at.since(self.rounds.front()?.began_at);
        let spacing = OVERDUE_ROUND_SPACING_MIN.max(span / OVERDUE_ROUND_SPACING_DIVISOR);
        (!planted(Bug::StayNearBesideWrites)).then(|| last.began_at + spacing)
    }

    /// Returns how long to wait for the replies to a query before it is repeated.
    fn resend_interval(&self, context: &Context) -> Duration {
        let round_trip = self.shortest_round_time.confirmed_min_or_zero();
        context.settings().resend + round_trip.min(RESEND_DELAY_MAX)
    }

    /// Records how long a query to the acceptors `took`. While the quorum counts as near, a query
    /// that overlaps writes is ignored: acceptors then reply only after their disk sync, which
    /// would make the quorum look far away.
    fn record_round_time(&mut self, took: Duration, overlaps_writes: bool) {
        self.last_round_time = took;
        let shortest = self.shortest_round_time.provisional_min();
        if !overlaps_writes || shortest.is_none_or(|time| time >= FAR_ROUND_TRIP_MIN) {
            self.shortest_round_time.add(took);
        }
    }
}

/// Sends `HighestVote` with `nonce` to each acceptor for which `is_asked` returns `true`.
fn request_highest_votes(
    membership: &Membership,
    nonce: u64,
    is_asked: impl Fn(AcceptorId) -> bool,
    out: &mut Vec<Effect>,
) {
    for &acceptor in membership.epoch().acceptors.keys().filter(|acceptor| is_asked(**acceptor)) {
        out.push(Effect::Send(Outbound::Acceptor(acceptor, ToAcceptor::HighestVote { nonce })));
    }
}
