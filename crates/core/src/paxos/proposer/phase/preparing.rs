//! Phase 1 of Paxos: a proposer becomes the leader once a quorum has promised its ballot.
//!
//! Before a proposer may propose, it must stop lower ballots from choosing anything more, and find
//! out what they may have chosen. A single prepare request does both, for all slots that are not
//! known to be chosen (Paxos Made Simple §3). This module collects the promises, and `promises`
//! decides what follows from them.
//!
//! A promise arrives in pages, and must be on disk before it is sent. So phase 1 can take longer
//! than any fixed timeout, and a new attempt would only queue up behind the old one. The proposer
//! therefore waits while there are signs of progress, and sends heartbeats to the pre-vote
//! responders so that no other proposer interrupts it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Transition;
use super::leading::WonElection;
use super::promises::{KnownSlots, PromisePage, Promises, RecoveredSlots};
use crate::paxos::event::Event;
use crate::paxos::message::{Accepted, Outbound, ToAcceptor, ToPreVoteResponder};
use crate::paxos::proposer::shared::{Admission, Shared};
use crate::paxos::proposer::{Effect, ProposerSettings};
use crate::paxos::state_machine::Jump;
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Backoff, Ballot, Epoch, FormatVersion, Instant, Slot, Tally};

/// Phase 1 waits this many election timeouts for a promise, before any extension.
const PHASE1_WAIT_ELECTION_TIMEOUTS: u32 = 4;

/// One attempt at phase 1, with one ballot.
///
/// The attempt ends with [`Transition::Lead`] when a phase-1 quorum has sent the last page of its
/// promises, and [`Self::finish`] then yields what the new leader starts with. A refusal, a higher
/// leader or a long silence makes the proposer follow instead. Commands are queued meanwhile.
#[derive(Debug)]
pub(crate) struct Preparing {
    /// The ballot that the acceptors are asked to promise.
    ballot: Ballot,
    /// The first slot that the prepare request covers.
    from_slot: Slot,
    /// The acceptors that the prepare request is sent to: those of the epoch.
    acceptors: BTreeSet<AcceptorId>,
    /// For each acceptor that has sent only a part of its promise, where its next page begins.
    next_page_first_slots: BTreeMap<AcceptorId, Slot>,
    /// The acceptors that have sent their last page.
    promised_by: Tally,
    /// The earlier votes that the acceptors have reported in their promises so far.
    promises: Promises,
    began_at: Instant,
    /// When to repeat the prepare request to the acceptors whose promises are incomplete.
    resend_at: Instant,
    /// When this attempt at phase 1 times out, unless the timeout is extended.
    give_up_at: Instant,
    /// The earliest time for the next heartbeat.
    next_heartbeat_at: Instant,
    /// When to check again whether a quorum of the acceptors is still responsive.
    check_responders_at: Instant,
    /// Limits how often the timeout of phase 1 is extended. It is extended while a quorum replies
    /// to heartbeats, because the promises are then probably waiting for slow disks.
    timeout_extensions: Backoff<3>,
}

impl Preparing {
    /// Sends prepare requests with a higher ballot than any seen so far.
    pub(super) fn start(shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) -> Self {
        let ballot = shared.leadership.next_ballot(now, &shared.config);
        let from_slot =
            shared.log.first_slot_to_prepare().max(shared.cluster.first_slot_of_epoch());
        let preparing = Self {
            ballot,
            from_slot,
            acceptors: shared.cluster.acceptors().clone(),
            next_page_first_slots: BTreeMap::new(),
            promised_by: Tally::default(),
            promises: Promises::default(),
            began_at: now,
            resend_at: now + shared.config.settings.resend,
            give_up_at: now + Self::random_phase1_timeout(shared),
            next_heartbeat_at: now,
            check_responders_at: now + shared.config.settings.heartbeat,
            timeout_extensions: Backoff::default(),
        };
        out.push(Effect::Event(Event::Prepares { ballot, from_slot }));
        preparing.request_missing_pages(out);
        preparing
    }

    /// Returns how long phase 1 may wait for the next page of a promise. A part of that time is
    /// random.
    pub(super) fn random_phase1_timeout(shared: &mut Shared) -> Duration {
        let timeout = shared.config.settings.timeout;
        timeout * PHASE1_WAIT_ELECTION_TIMEOUTS + shared.random.jitter(timeout)
    }

    /// Returns how commands are treated during phase 1: they are queued until it ends. None is
    /// refused for lack of disk space or for an unsupported format version, because only a leader
    /// can decide that.
    pub(super) fn admission(shared: &Shared) -> Admission<'static> {
        let keys = shared.format_support(FormatVersion::KEYS, || true);
        Admission::Queue { space_shortage: None, key_value_support: keys, already_proposed: None }
    }

    pub(super) fn check_invariants(&self, seal: Slot) {
        assert!(self.from_slot > seal, "phase 1 covers only slots of its own epoch");
    }

    /// Returns when `tick` must be called next.
    pub(super) fn deadline(&self) -> Instant {
        self.resend_at.min(self.give_up_at).min(self.check_responders_at)
    }

    /// Applies new `settings` by shortening the pending timers. No timer then runs longer than it
    /// would in a phase 1 that starts now.
    pub(super) fn on_settings(&mut self, now: Instant, settings: &ProposerSettings) {
        self.resend_at = self.resend_at.min(now + settings.resend);
        self.give_up_at =
            self.give_up_at.min(now + settings.timeout * (PHASE1_WAIT_ELECTION_TIMEOUTS + 1));
        self.next_heartbeat_at = self.next_heartbeat_at.min(now + settings.heartbeat);
        self.check_responders_at = self.check_responders_at.min(now + settings.heartbeat);
    }

    /// Handles the timers of phase 1: repeats unanswered prepare requests, and extends the timeout
    /// or gives up when it has passed.
    pub(super) fn tick(
        &mut self,
        shared: &Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        let ProposerSettings { heartbeat, timeout, resend, .. } = shared.config.settings;
        // Acceptors reply to heartbeats without waiting for a disk. While a quorum of them replies,
        // the promises are probably being written, and a new ballot would only wait behind them.
        let missing = shared.missing_acceptors(now, &self.acceptors);
        let responsive = self.acceptors.difference(&missing).copied().collect();
        let has_quorum = shared.cluster.is_phase1_quorum(&responsive);
        let may_extend = !planted(Bug::KeepShortPhase1);
        if now >= self.give_up_at {
            if self.timeout_extensions.is_longest() && !planted(Bug::HoldElectionAgain) {
                // The timeout cannot be extended further, so an acceptor's disk probably hangs.
                // Wait longer before the next attempt, because another proposer may reach a quorum
                // without that acceptor.
                return Some(Transition::GiveUp {
                    extra_wait: timeout * PHASE1_WAIT_ELECTION_TIMEOUTS,
                });
            }
            if self.timeout_extensions.is_longest() || !has_quorum || !may_extend {
                return Some(Transition::GiveUp { extra_wait: Duration::ZERO });
            }
            self.timeout_extensions.grow();
            self.give_up_at =
                now + self.timeout_extensions.wait(timeout * PHASE1_WAIT_ELECTION_TIMEOUTS);
        }
        if now >= self.resend_at {
            self.resend_at = now + self.timeout_extensions.wait(resend);
            self.request_missing_pages(out);
        }
        if now >= self.check_responders_at {
            self.check_responders_at = now + heartbeat;
            // A proposer without a quorum must soon stop sending heartbeats, because they keep the
            // other proposers from starting an election.
            let is_recent = now.since(self.began_at) < timeout;
            if (has_quorum || is_recent) && may_extend && !planted(Bug::SucceedInSilence) {
                self.send_heartbeats(now, heartbeat, out);
            }
        }
        None
    }

    /// Handles one page of an acceptor's promise (phase 1b).
    pub(super) fn on_promise(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        acceptor: AcceptorId,
        ballot: Ballot,
        page: PromisePage,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        let give_up_at = now + Self::random_phase1_timeout(shared);
        if ballot != self.ballot && !planted(Bug::LatePromise) {
            // A promise for an earlier ballot does not report the votes that were cast since.
            return None;
        }
        if self.expected_page_first_slot(acceptor) != Some(page.from_slot) {
            // The page is a duplicate, or its sender is not an acceptor of the epoch.
            return None;
        }
        let next_slot = page.next_slot;
        self.promises.merge_page(acceptor, page);
        if let Some(next_slot) = next_slot {
            self.next_page_first_slots.insert(acceptor, next_slot);
            self.request_next_page(acceptor, out);
            // A promise may have many pages, so each page restarts the timers of phase 1.
            self.resend_at = now + shared.config.settings.resend;
            self.give_up_at = give_up_at;
        } else {
            self.next_page_first_slots.remove(&acceptor);
            self.promised_by.insert(acceptor);
            out.push(Effect::Event(Event::Promised { ballot, acceptor }));
        }
        if shared.cluster.is_phase1_quorum(&self.promised_by) {
            return Some(Transition::Lead);
        }
        if next_slot.is_some() {
            self.extend_timeout_and_send_heartbeats(shared, now, out);
        }
        None
    }

    /// Handles an acceptor's refusal of `ballot`, which may belong to an earlier attempt.
    pub(super) fn on_nack(&self, ballot: Ballot) -> Option<Transition> {
        // Acceptors refuse a prepare request only because they have promised a higher ballot. Give
        // up, and let the proposer of that ballot go first. The random wait before the next
        // election keeps the two proposers from competing again.
        (ballot == self.ballot).then_some(Transition::GiveUp { extra_wait: Duration::ZERO })
    }

    /// Handles the heartbeat of another leader. A leader with a lower ballot is ignored, because
    /// this phase 1 is about to replace it.
    pub(super) fn on_heartbeat(&self, ballot: Ballot) -> Option<Transition> {
        (ballot >= self.ballot).then_some(Transition::FollowLeader(ballot))
    }

    /// Restarts the timeout of phase 1, and sends heartbeats to the acceptors. The heartbeats make
    /// the acceptors report a live leader in pre-votes. Otherwise the other proposers would start
    /// elections of their own, and a long phase 1 would never finish.
    pub(super) fn extend_timeout_and_send_heartbeats(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        self.give_up_at = now + Self::random_phase1_timeout(shared);
        self.send_heartbeats(now, shared.config.settings.heartbeat, out);
    }

    /// Asks `acceptor` for the next page of its promise, unless the promise is complete.
    pub(super) fn request_next_page(&self, acceptor: AcceptorId, out: &mut Vec<Effect>) {
        if let Some(from_slot) = self.expected_page_first_slot(acceptor) {
            let prepare = ToAcceptor::Prepare { ballot: self.ballot, from_slot };
            out.push(Effect::Send(Outbound::Acceptor(acceptor, prepare)));
        }
    }

    /// Ends a successful phase 1. Returns what the new leader starts with. Also returns the next
    /// epoch, if the promises show that the current one has already ended.
    pub(super) fn finish(
        mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> (WonElection, Option<Epoch>) {
        let ballot = self.ballot;
        // In a cluster that was restored from a backup, the first slot skips indices and
        // revisions, so that none is reused. Propose that jump unless the slot has a value already.
        let jump = Jump::of(shared.cluster.epoch()).filter(|_| !planted(Bug::LeadWithoutJump));
        if let Some((slot, jump)) = jump {
            let batch = jump.batch(shared.config.me.node(), shared.config.clock_ms(now));
            self.promises.insert_if_vacant(Accepted { slot, ballot, batch });
        }
        let first = self.from_slot.max(self.promises.first_untrimmed_slot());
        shared.log.on_chosen_through(first.previous());
        let known = self.known_slots(shared, now);
        let RecoveredSlots { to_propose, chosen, next_slot, is_epoch_sealed, next_epoch } =
            self.promises.recover_slots(first, known, shared.cluster.quorum());
        out.push(Effect::Event(Event::Elected { ballot, next_slot }));
        shared.stuck_learners.send_recovered_slots(now, chosen, out);
        let duration =
            if planted(Bug::FightFarRival) { Duration::ZERO } else { now.since(self.began_at) };
        let promised = self.promised_by;
        (
            WonElection {
                ballot,
                promised_by: promised,
                phase1_duration: duration,
                to_propose,
                next_slot,
                is_epoch_sealed,
            },
            next_epoch,
        )
    }

    /// Records and returns what the promises say about the slots that learners have stored.
    ///
    /// The leader leaves these slots to the learners. It falls back on the votes only if a learner
    /// has asked for a slot in vain, and the learners that have the slot are silent. Otherwise the
    /// death of one learner could stop all others.
    fn known_slots(&self, shared: &mut Shared, now: Instant) -> KnownSlots {
        let learned = self.promises.learned_through();
        shared.log.on_chosen_through(learned);
        let left_to_learners_through = if !shared.log.has_unresolved_slot() {
            learned
        } else if planted(Bug::ProposeBesideLearner) {
            Slot::ZERO
        } else {
            shared.learner_reports.available_through(now, learned)
        };
        KnownSlots { chosen_through: shared.log.chosen_through(), left_to_learners_through }
    }

    /// Returns the first slot of the page that `acceptor` must send next, or `None` if nothing more
    /// is expected from it.
    fn expected_page_first_slot(&self, acceptor: AcceptorId) -> Option<Slot> {
        if self.promised_by.contains(acceptor) || !self.acceptors.contains(&acceptor) {
            return None;
        }
        Some(self.next_page_first_slots.get(&acceptor).copied().unwrap_or(self.from_slot))
    }

    /// Repeats the prepare request to each acceptor whose promise is not complete yet.
    fn request_missing_pages(&self, out: &mut Vec<Effect>) {
        for &acceptor in &self.acceptors {
            self.request_next_page(acceptor, out);
        }
    }

    /// Sends a heartbeat to the part of each acceptor that answers pre-votes, at most once in each
    /// `interval`.
    fn send_heartbeats(&mut self, now: Instant, interval: Duration, out: &mut Vec<Effect>) {
        if now < self.next_heartbeat_at {
            return;
        }
        self.next_heartbeat_at = now + interval;
        for &acceptor in &self.acceptors {
            let heartbeat = ToPreVoteResponder::Heartbeat { ballot: self.ballot };
            out.push(Effect::Send(Outbound::Witness(acceptor, heartbeat)));
        }
    }
}
