//! Phase 1: a proposer becomes the leader once a majority of the acceptors has promised to follow
//! it, for all slots that may not be chosen yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::types::{
    AcceptorId, Backoff, Ballot, Batch, Bug, Epoch, FormatVersion, Instant, Quorum, Slot, Tally,
    planted,
};

use super::accept::Leading;
use super::{Effect, Event, Phase, Proposer, ProposerSettings};
use crate::paxos::message::{Accepted, Outbound, ToAcceptor, ToWitness};
use crate::paxos::state_machine::Jump;

/// Phase 1 first waits for so many election timeouts.
const TIMEOUTS: u32 = 4;

/// One page of a promise.
#[derive(Debug)]
pub(super) struct PromisePage {
    pub(super) from_slot: Slot,
    pub(super) accepted: Vec<Accepted>,
    pub(super) next_slot: Option<Slot>,
    pub(super) trimmed_slot: Slot,
    pub(super) led: Vec<(Slot, Ballot)>,
}

/// The state of phase 1.
#[derive(Debug)]
pub(super) struct Preparing {
    pub(super) ballot: Ballot,
    from_slot: Slot,
    /// The next page of each acceptor that has promised but has more pages to send.
    pages: BTreeMap<AcceptorId, Slot>,
    /// The acceptors that have sent their last page.
    complete: Tally,
    /// The acceptors that were asked.
    asked: BTreeSet<AcceptorId>,
    /// For each slot, the accepted proposal with the highest ballot, and the acceptors that
    /// reported it.
    best: BTreeMap<Slot, (Accepted, Tally)>,
    /// For each slot, the highest ballot of a leader at which an acceptor accepted something there.
    /// Ballots written by hand do not count.
    led: BTreeMap<Slot, Ballot>,
    trimmed: Slot,
    began_at: Instant,
    resend_at: Instant,
    give_up_at: Instant,
    heartbeat_at: Instant,
    /// When to see again whether the witnesses answer.
    look_at: Instant,
    /// How often it has gone on waiting, because only the disks were silent.
    extensions: Backoff<3>,
}

impl Preparing {
    pub(super) fn check_invariants(&self, seal: Slot) {
        assert!(self.from_slot > seal, "phase 1 covers only slots of its own epoch");
    }

    pub(super) fn deadline(&self) -> Instant {
        self.resend_at.min(self.give_up_at).min(self.look_at)
    }

    /// Makes sure that the next resend, the end of phase 1 and the next heartbeat are no later than
    /// these times.
    pub(super) fn shorten_waits(
        &mut self,
        resend_at: Instant,
        give_up_at: Instant,
        heartbeat_at: Instant,
    ) {
        self.resend_at = self.resend_at.min(resend_at);
        self.give_up_at = self.give_up_at.min(give_up_at);
        self.heartbeat_at = self.heartbeat_at.min(heartbeat_at);
        self.look_at = self.look_at.min(heartbeat_at);
    }

    fn wanted_from(&self, acceptor: AcceptorId) -> Option<Slot> {
        if self.complete.contains(acceptor) || !self.asked.contains(&acceptor) {
            return None;
        }
        Some(self.pages.get(&acceptor).copied().unwrap_or(self.from_slot))
    }

    /// Asks `acceptor` for the next page that it has not sent yet.
    pub(super) fn resend_to(&self, acceptor: AcceptorId, out: &mut Vec<Effect>) {
        if let Some(from_slot) = self.wanted_from(acceptor) {
            let prepare = ToAcceptor::Prepare { ballot: self.ballot, from_slot };
            out.push(Effect::Send(Outbound::Acceptor(acceptor, prepare)));
        }
    }

    /// Sends the witnesses a heartbeat, at most one in each `period`.
    fn announce(&mut self, now: Instant, period: Duration, out: &mut Vec<Effect>) {
        if now < self.heartbeat_at {
            return;
        }
        self.heartbeat_at = now + period;
        let heartbeat = |&to| Outbound::Witness(to, ToWitness::Heartbeat { ballot: self.ballot });
        out.extend(self.asked.iter().map(heartbeat).map(Effect::Send));
    }

    fn take(&mut self, acceptor: AcceptorId, page: PromisePage) {
        if !planted(Bug::ProposeBelowTrimmed) {
            self.trimmed = self.trimmed.max(page.trimmed_slot);
        }
        let by_leaders = page.accepted.iter().map(|it| (it.slot, it.ballot));
        let by_leaders = by_leaders.filter(|(_, ballot)| !ballot.is_manual()).chain(page.led);
        for (slot, ballot) in by_leaders {
            let highest = self.led.entry(slot).or_insert(ballot);
            *highest = ballot.max(*highest);
        }
        for accepted in page.accepted {
            match self.best.get_mut(&accepted.slot) {
                Some((best, voters)) if best.ballot == accepted.ballot => {
                    // A person can give acceptors different values under one ballot.
                    if best.batch == accepted.batch {
                        voters.insert(acceptor);
                    }
                }
                Some((best, _)) if best.ballot > accepted.ballot => {}
                Some(_) if planted(Bug::SkipHighestAccepted) => {}
                Some(_) | None => {
                    let voters = Tally::from_iter([acceptor]);
                    self.best.insert(accepted.slot, (accepted, voters));
                }
            }
        }
        if let Some(next) = page.next_slot {
            self.pages.insert(acceptor, next);
        } else {
            self.pages.remove(&acceptor);
            self.complete.insert(acceptor);
        }
    }

    /// The value rule (PMS §2.2, P2c). Each open slot gets the accepted value with the highest
    /// ballot, or a no-op if there is none. If a whole quorum accepted a slot at that ballot, it is
    /// already chosen and needs no new proposal.
    ///
    /// A seal that stands is proposed again, and nothing above it.
    fn settle(self, quorum: &Quorum) -> Settled {
        let first = self.from_slot.max(self.trimmed.next());
        let seal = self.standing_seal(first);
        let highest = self.best.keys().next_back().filter(|_| !planted(Bug::StartInOpenSlots));
        let last = seal.as_ref().map(|(slot, _)| slot).or(highest);
        let next_slot = last.map_or(first, |&last| first.max(last.next()));
        let mut open = BTreeMap::new();
        let mut chosen = Vec::new();
        let mut best = self.best;
        let mut begins = None;
        let mut slot = first;
        while slot < next_slot {
            let is_seal = seal.as_ref().is_some_and(|(at, _)| *at == slot);
            match best.remove(&slot) {
                Some((accepted, voters)) if quorum.is_phase2(&voters) => {
                    begins = seal.as_ref().filter(|_| is_seal).map(|(_, epoch)| epoch.clone());
                    chosen.push(accepted);
                }
                Some((accepted, _))
                    if (is_seal || accepted.batch.sealed().is_none())
                        && !planted(Bug::NoopOverAccepted) =>
                {
                    open.insert(slot, accepted.batch);
                }
                Some(_) | None => {
                    open.insert(slot, Batch::noop());
                }
            }
            slot = slot.next();
        }
        Settled { open, chosen, next_slot, is_sealed: seal.is_some(), begins }
    }

    /// The seal that was accepted in a slot from `first` on, and may be chosen. It is void if a
    /// later leader got something accepted above it: that leader knew that it was not chosen.
    fn standing_seal(&self, first: Slot) -> Option<(Slot, Epoch)> {
        let first = if planted(Bug::ProposeTrimmedSeal) { Slot::ZERO } else { first };
        self.best.range(first..).find_map(|(&slot, (accepted, _))| {
            let epoch = accepted.batch.sealed()?;
            let above = self.led.range(slot.next()..);
            let is_void = above.clone().any(|(_, &ballot)| ballot > accepted.ballot)
                && !planted(Bug::ProposeVoidSeal);
            (!is_void).then_some((slot, epoch))
        })
    }
}

/// What phase 1 has found.
struct Settled {
    /// What to propose again.
    open: BTreeMap<Slot, Batch>,
    /// What a whole quorum has accepted already, in the order of the slots.
    chosen: Vec<Accepted>,
    /// The first slot for new commands.
    next_slot: Slot,
    /// Whether the last slot before that one has a seal: there are no new commands.
    is_sealed: bool,
    /// The next epoch, if its seal is chosen already.
    begins: Option<Epoch>,
}

impl Proposer {
    /// Starts phase 1 with a higher ballot than any seen so far.
    pub(super) fn prepare(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let clock_ms = if planted(Bug::ReuseBallot) { 0 } else { self.config.clock_ms(now) };
        self.highest_round = clock_ms.max(self.highest_round.saturating_add(1));
        assert!(self.highest_round <= Ballot::ROUND_MAX, "the ballot space is used up");
        let ballot = Ballot {
            round: self.highest_round,
            proposer: self.config.me,
            incarnation: self.config.incarnation,
        };
        let unchosen = self.chosen_through.next();
        let from_slot = self.settle_from.map_or(unchosen, |slot| slot.min(unchosen));
        let from_slot = from_slot.max(self.first_slot());
        let preparing = Preparing {
            ballot,
            from_slot,
            pages: BTreeMap::new(),
            complete: Tally::default(),
            asked: self.candidates(),
            best: BTreeMap::new(),
            led: BTreeMap::new(),
            trimmed: Slot::ZERO,
            began_at: now,
            resend_at: now + self.config.settings.resend,
            give_up_at: now + self.timeout(),
            heartbeat_at: now,
            look_at: now + self.config.settings.heartbeat,
            extensions: Backoff::default(),
        };
        out.push(Effect::Event(Event::Prepares { ballot, from_slot }));
        for &acceptor in &preparing.asked {
            preparing.resend_to(acceptor, out);
        }
        self.phase = Phase::Preparing(preparing);
    }

    /// Witnesses answer without a disk. While a quorum of them does, the promises are probably
    /// being written, and a new ballot would only wait behind them.
    pub(super) fn tick_preparing(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let ProposerSettings { heartbeat, timeout, resend, .. } = self.config.settings;
        let missing = self.missing(now);
        let is_answered =
            self.is_phase1(&self.candidates().difference(&missing).copied().collect());
        let Phase::Preparing(preparing) = &mut self.phase else { return };
        let (age, may_wait) = (now.since(preparing.began_at), !planted(Bug::KeepShortPhase1));
        if now >= preparing.give_up_at {
            if !is_answered || !may_wait || preparing.extensions.is_longest() {
                let has_waited = preparing.extensions.is_longest();
                self.follow(now, out);
                // One of its acceptors hangs. Another proposer may reach a quorum without it.
                if has_waited
                    && !planted(Bug::HoldElectionAgain)
                    && let Phase::Following { ask_at } = &mut self.phase
                {
                    *ask_at = *ask_at + timeout * TIMEOUTS;
                }
                return;
            }
            preparing.extensions.grow();
            preparing.give_up_at = now + preparing.extensions.wait(timeout * TIMEOUTS);
        }
        if now >= preparing.resend_at {
            preparing.resend_at = now + preparing.extensions.wait(resend);
            for &acceptor in &preparing.asked {
                preparing.resend_to(acceptor, out);
            }
        }
        if now >= preparing.look_at {
            preparing.look_at = now + heartbeat;
            if (is_answered || age < timeout) && may_wait && !planted(Bug::SucceedInSilence) {
                preparing.announce(now, heartbeat, out);
            }
        }
    }

    pub(super) fn on_promise(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        ballot: Ballot,
        page: PromisePage,
        out: &mut Vec<Effect>,
    ) {
        let give_up_at = now + self.timeout();
        // Ignore late promises for an earlier ballot, and repeated pages.
        let Phase::Preparing(preparing) = &mut self.phase else { return };
        let is_late = preparing.ballot != ballot && !planted(Bug::LatePromise);
        if is_late || preparing.wanted_from(acceptor) != Some(page.from_slot) {
            return;
        }
        preparing.take(acceptor, page);
        let is_complete = preparing.complete.contains(acceptor);
        if is_complete {
            out.push(Effect::Event(Event::Promised { ballot, acceptor }));
        } else {
            preparing.resend_to(acceptor, out);
            // Phase 1 may have many pages. Only silence ends it.
            preparing.resend_at = now + self.config.settings.resend;
            preparing.give_up_at = give_up_at;
        }
        let complete = preparing.complete;
        if self.is_phase1(&complete) {
            self.lead(now, out);
        } else if !is_complete {
            self.announce_phase_1(now, out);
        }
    }

    /// A promise with many pages can take longer than any timeout. Meanwhile, this proposer sends
    /// heartbeats to the witnesses. Otherwise the other proposers would start elections too, and no
    /// phase 1 would ever finish.
    pub(super) fn announce_phase_1(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let give_up_at = now + self.timeout();
        let Phase::Preparing(preparing) = &mut self.phase else { return };
        preparing.give_up_at = give_up_at;
        preparing.announce(now, self.config.settings.heartbeat, out);
    }

    /// How long phase 1 may continue without a new answer.
    fn timeout(&mut self) -> Duration {
        self.config.settings.timeout * TIMEOUTS + self.jitter(self.config.settings.timeout)
    }

    pub(super) fn lead(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Some(membership) = &self.membership else { return };
        let phase = std::mem::replace(&mut self.phase, Phase::Left);
        let Phase::Preparing(mut preparing) = phase else {
            unreachable!("only a proposer in phase 1 becomes leader")
        };
        let ballot = preparing.ballot;
        // A restored cluster begins with a jump of the revisions, unless the slot has a value.
        let jump = Jump::of(membership.epoch()).filter(|_| !planted(Bug::LeadWithoutJump));
        if let Some((slot, jump)) = jump {
            let batch = jump.batch(self.config.me.node(), self.config.clock_ms(now));
            let unvoted = (Accepted { slot, ballot, batch }, Tally::default());
            preparing.best.entry(slot).or_insert(unvoted);
        }
        let first = preparing.from_slot.max(preparing.trimmed.next());
        self.chosen_through = self.chosen_through.max(first.previous());
        let promised = preparing.complete;
        let took = if planted(Bug::FightFarRival) {
            Duration::ZERO
        } else {
            now.since(preparing.began_at)
        };
        let quorum = membership.quorum();
        let Settled { open, chosen, next_slot, is_sealed, begins } = preparing.settle(quorum);
        out.push(Effect::Event(Event::Elected { ballot, next_slot }));
        self.stuck.tell(now, chosen, out);
        let near = &self.peers.near;
        let mut leading = Leading::new(now, ballot, open, next_slot, quorum, &promised, near);
        leading.is_sealed = is_sealed;
        // A refusal crosses the same links and disks as the promises did.
        leading.contested_until = now + self.config.settings.heartbeat + took * 2;
        // Requests that arrive now are older than the answers, and writes need their time too.
        if self.settle_from.is_some() && !planted(Bug::RepeatPhase1AtOnce) {
            let pause_max = self.config.settings.timeout * super::stuck::SLOW_TIMEOUTS;
            leading.settled_until = now + pause_max.min(took * 2);
        }
        self.phase = Phase::Leading(leading);
        self.formats.on_elected();
        // An earlier leader may have proposed a seal that no acceptor of this quorum has seen. When
        // a slot of this leader is chosen, that seal is void, and the nodes that it would have
        // added are not needed.
        if !is_sealed
            && self.formats.in_force() >= Some(FormatVersion::MEMBERS)
            && !planted(Bug::LeadInSilence)
            && !self.begin_term(now)
            && let Phase::Leading(leading) = &mut self.phase
        {
            leading.propose_noop();
        }
        self.quotas.on_elected();
        self.files.on_elected(next_slot.previous());
        self.record_first_file();
        self.leadership.on_elected();
        self.settle_from = None;
        if let Some(epoch) = begins {
            self.begin(now, epoch, out);
        } else {
            self.send_heartbeats(now, out);
        }
    }
}
