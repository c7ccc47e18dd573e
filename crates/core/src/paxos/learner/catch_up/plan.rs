//! Decides when a learner requests its missing slots, and from whom.
//!
//! A slot that seems to be missing is usually still in flight, and a reply that seems lost is often
//! just large. Asking too early doubles the traffic exactly when the network is slow. Asking the
//! same node again and again fails if that node is down, or is missing the slots too. So the plan
//! waits before the first request, adapts its timeout to the last reply, and rotates among the
//! acceptors and the other learners. This module sends nothing itself.

use std::collections::BTreeSet;
use std::time::Duration;

use super::PageProgress;
use super::in_transit::{InTransit, NextSlot};
use super::pace::{FetchThrottle, PageMeasurement};
use crate::paxos::learner::LearnerSettings;
use crate::paxos::learner::context::Context;
use crate::types::planted::{Bug, planted};
use crate::types::{Backoff, Ballot, Index, Instant, LearnerId, Slot};

/// The timeout for a requested page (one reply with missing slots) grows to at most this multiple
/// of the `resend` interval in the settings.
const PAGE_TIMEOUT_RESEND_INTERVALS_MAX: u32 = 8;

/// Attempts to fetch missing slots are counted in rounds of this many. Each round asks both the
/// acceptors and another learner.
const FETCH_ATTEMPTS_PER_ROUND: usize = 4;

/// How long the learner waits at most for a slot that the leader still calls unchosen. The slot may
/// be chosen nonetheless, if the leader keeps missing a vote.
const IN_TRANSIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// If the acceptors have trimmed the next slot, and no learner supplies it for this many resend
/// intervals, the learner is considered *stranded*: it has no source for the slot.
const NO_SOURCE_AFTER_RESEND_INTERVALS: u32 = 8;

/// If more slots than this are missing, the learner tries all other sources before it asks the
/// leader. The leader would propose each slot again, and new writes would wait behind them.
const SHORT_LAG_SLOTS_MAX: u64 = 16;

/// A learner counts as far behind once it has been receiving pages of entries for this many resend
/// intervals.
const LONG_TRANSFER_RESEND_INTERVALS: u32 = 16;

/// Tracks how far the learner is behind, and schedules its requests.
///
/// The learner calls the `on_` and `raise_` methods whenever it hears of a later slot or makes
/// progress. While slots are missing, it calls [`CatchUp::poll_fetch_due`] and
/// [`CatchUp::poll_ask_leader_due`] whenever its timer fires.
#[derive(Debug)]
pub(crate) struct CatchUp {
    /// The highest slot that the learner knows to exist.
    highest_known_slot: Slot,
    /// The highest index in the list of values that another learner has reported with its state
    /// hash.
    highest_known_index: Index,
    /// The highest ballot in any heartbeat.
    leader_ballot: Option<Ballot>,
    /// The last slot that was already chosen when a new leader's first heartbeat arrived. The
    /// previous leader may have died before it announced these slots, and the new one does not send
    /// them, so waiting for them is pointless. Reset to zero when a fetch is due.
    last_slot_of_previous_leader: Slot,
    /// The first unchosen slot, according to the leader's last heartbeat. Reset to `None` whenever
    /// `begin_fetch_attempt` picks the acceptors as the source to ask.
    first_unchosen: Option<Slot>,
    /// Tells whether the next slot is still on its way from the leader.
    in_transit: InTransit,
    /// Since when the next slot has been missing.
    next_slot_missing_since: Instant,
    /// The time until which the reply to the last request is expected. A large message that begins
    /// to arrive by then may be that reply, so no new request is sent while it arrives.
    reply_expected_until: Instant,
    /// The last time at which a large message, which may contain the next slot, was seen partly
    /// received.
    long_message_seen_at: Instant,
    /// When to consider the next fetch from the acceptors or from another learner.
    fetch_at: Instant,
    /// When to consider asking the leader to decide the missing slots.
    ask_leader_at: Instant,
    /// Some acceptor has trimmed the slots through this one, so they must come from other learners.
    trimmed_by_acceptors_through: Slot,
    /// How many times missing slots were fetched since the last progress.
    attempts_since_progress: usize,
    /// Selects the learner to ask next, in a round-robin. The position advances with every request,
    /// whatever the reply. Otherwise two learners that are missing the same slots might only ever
    /// ask each other.
    learner_round_robin: usize,
    /// The learners that have offered a snapshot since the last progress.
    learners_offering_snapshot: BTreeSet<LearnerId>,
    /// Lengthens the wait each time that the leader is asked to decide slots. Progress resets it.
    ask_leader_backoff: Backoff<3>,
    /// Computes the pauses between requests for pages of missing slots.
    throttle: FetchThrottle,
    /// The state of the requests for missing slots, and the timing of their replies.
    page_requests: PageRequests,
    /// Whether the acceptors have trimmed the next slot, and no other learner has sent it for a
    /// while.
    has_no_source_for_slots: bool,
}

/// Tracks the requests for pages of missing slots, and their replies, since the learner fell
/// behind.
#[derive(Debug, Default)]
struct PageRequests {
    /// While the learner pauses between pages: when to request the next page, and from which
    /// learner. `None` outside a pause.
    pause_end_and_next_learner: Option<(Instant, LearnerId)>,
    /// When the awaited page was first requested, from any source.
    first_requested_at: Option<Instant>,
    /// How long the previous page took, from its first request until it brought progress.
    last_page_duration: Duration,
    /// When the acceptors were first asked for the awaited page of slots. The duration of their
    /// reply is measured from here, so that it excludes any earlier wait for a dead learner.
    first_requested_from_acceptors_at: Option<Instant>,
    /// Whether the last request to a learner is still without a reply.
    awaits_learner_reply: bool,
    /// Whether missing slots were requested from another learner. Reset when any link comes up,
    /// because a learner that did not reply may be reachable again.
    has_asked_learner: bool,
    /// Whether the missing slots did not fit into one reply (a page).
    has_needed_several_pages: bool,
    /// The arrival times of the first and the latest page of slots from another learner. `None`
    /// unless the sender has more pages to send.
    first_and_last_entries_at: Option<(Instant, Instant)>,
}

/// The source from which the next slots are requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SlotSource {
    /// The next learner in the rotation.
    NextLearner,
    /// All acceptors of the epoch.
    Acceptors,
}

impl CatchUp {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            highest_known_slot: Slot::ZERO,
            highest_known_index: Index::ZERO,
            leader_ballot: None,
            last_slot_of_previous_leader: Slot::ZERO,
            first_unchosen: None,
            in_transit: InTransit::default(),
            next_slot_missing_since: now,
            reply_expected_until: now,
            long_message_seen_at: now,
            fetch_at: now,
            ask_leader_at: now,
            trimmed_by_acceptors_through: Slot::ZERO,
            attempts_since_progress: 0,
            learner_round_robin: 0,
            learners_offering_snapshot: BTreeSet::new(),
            ask_leader_backoff: Backoff::default(),
            throttle: FetchThrottle::new(now),
            page_requests: PageRequests::default(),
            has_no_source_for_slots: false,
        }
    }

    /// Records that `slot` exists, so that the learner must deliver at least that far.
    pub(crate) fn raise_highest_known_slot(&mut self, slot: Slot) {
        self.highest_known_slot = self.highest_known_slot.max(slot);
    }

    /// Handles a leader's heartbeat, which says that all slots before `first_unchosen` are chosen.
    pub(crate) fn on_heartbeat(
        &mut self,
        now: Instant,
        ballot: Ballot,
        first_unchosen: Slot,
        delivered: Slot,
    ) {
        self.raise_highest_known_slot(first_unchosen.previous());
        if self.leader_ballot.is_some_and(|before| before < ballot) && !planted(Bug::AwaitOldLeader)
        {
            self.last_slot_of_previous_leader = first_unchosen.previous();
        }
        if self.leader_ballot <= Some(ballot) {
            self.leader_ballot = Some(ballot);
            self.first_unchosen = Some(first_unchosen);
            if self.in_transit.on_heartbeat(now, ballot, first_unchosen, delivered.next()) {
                // The votes take other links than this heartbeat, so give them a moment more.
                self.next_slot_missing_since = self.next_slot_missing_since.max(now);
            }
        }
    }

    /// Handles a new epoch. `seal` is the slot that ended the previous epoch. The new acceptors
    /// have no votes up to and including that slot, so these slots are treated as trimmed.
    pub(crate) fn on_epoch(&mut self, seal: Slot) {
        self.trimmed_by_acceptors_through = self.trimmed_by_acceptors_through.max(seal);
        self.raise_highest_known_slot(seal);
    }

    /// Records that another learner has delivered the list of values through `index`.
    pub(crate) fn raise_highest_known_index(&mut self, index: Index) {
        self.highest_known_index = self.highest_known_index.max(index);
    }

    /// Returns when the next request may be due. Meaningful only while slots are missing.
    pub(crate) fn deadline(&self) -> Instant {
        let at = self.fetch_at.min(self.ask_leader_at);
        self.page_requests.pause_end_and_next_learner.map_or(at, |(next_page, _)| at.min(next_page))
    }

    /// Starts the timers, because slots have just begun to be missing. The first request waits,
    /// since the slots may still be in flight.
    pub(crate) fn on_fell_behind(&mut self, now: Instant, settings: &LearnerSettings) {
        self.next_slot_missing_since = now;
        self.fetch_at = now + settings.gap;
        self.reply_expected_until = now + settings.gap;
        self.ask_leader_at = now + settings.fill_after;
        self.throttle = FetchThrottle::new(now);
        self.page_requests = PageRequests::default();
    }

    /// Records that the leader has sent a new value of this many `bytes`. The pauses between
    /// fetches take such new writes into account.
    pub(crate) fn on_new_value(&mut self, now: Instant, bytes: usize) {
        self.in_transit.on_value(now, bytes);
        self.throttle.on_new_value(bytes);
    }

    /// Shortens the running timers that would exceed the new `settings`. If the learner is pausing
    /// between two pages of missing slots, the pause ends.
    pub(crate) fn shorten_waits(&mut self, now: Instant, settings: &LearnerSettings) {
        self.fetch_at = self.fetch_at.min(now + settings.gap.max(settings.resend));
        self.ask_leader_at = self.ask_leader_at.min(now + settings.fill_after);
        self.next_slot_missing_since = self.next_slot_missing_since.min(now);
        if let Some((at, _)) = &mut self.page_requests.pause_end_and_next_learner {
            *at = now.min(*at);
        }
    }

    /// Starts the timeout for a requested page of missing slots. The timeout is twice as long as
    /// the last page took. It also grows with every `FETCH_ATTEMPTS_PER_ROUND` failed attempts.
    fn start_page_timeout(&mut self, now: Instant, resend: Duration) {
        let rounds = u32::try_from(self.attempts_since_progress / FETCH_ATTEMPTS_PER_ROUND)
            .unwrap_or(u32::MAX);
        let wait =
            resend.saturating_mul(rounds.max(1)).max(self.page_requests.last_page_duration * 2);
        self.fetch_at = now + wait.min(resend * PAGE_TIMEOUT_RESEND_INTERVALS_MAX);
        self.reply_expected_until = self.fetch_at;
        self.page_requests.first_requested_at.get_or_insert(now);
    }

    /// Resets the timeouts when a link comes up, because earlier failures say nothing about a node
    /// that is reachable again.
    pub(crate) fn on_link_up(&mut self, now: Instant, resend: Duration) {
        self.attempts_since_progress %= FETCH_ATTEMPTS_PER_ROUND;
        self.fetch_at = self.fetch_at.min(now + resend);
        self.page_requests.first_requested_at = None;
        self.page_requests.first_requested_from_acceptors_at = None;
        self.page_requests.has_asked_learner = false;
    }

    /// Records that slots were delivered from votes, rather than from another learner's entries.
    pub(crate) fn on_delivered_from_votes(&mut self, now: Instant) {
        self.page_requests.first_and_last_entries_at = None;
        self.page_requests.first_requested_at = self
            .page_requests
            .first_requested_from_acceptors_at
            .or(self.page_requests.first_requested_at);
        self.on_progress(now);
    }

    /// Records that slots or a part of a snapshot have arrived, and resets all counts of failures.
    pub(crate) fn on_progress(&mut self, now: Instant) {
        if let Some(since) = self.page_requests.first_requested_at.take() {
            self.page_requests.last_page_duration = now.since(since);
        }
        self.page_requests.first_requested_from_acceptors_at = None;
        self.reply_expected_until = self.reply_expected_until.max(self.fetch_at).max(now);
        self.next_slot_missing_since = now;
        self.attempts_since_progress = 0;
        self.has_no_source_for_slots = false;
        self.learners_offering_snapshot.clear();
        self.ask_leader_backoff = Backoff::default();
        self.ask_leader_at = self.ask_leader_at.min(now);
    }

    #[inline]
    pub(crate) const fn highest_known_slot(&self) -> Slot {
        self.highest_known_slot
    }

    /// Returns whether the acceptors have trimmed the next slot, and no other learner has sent it
    /// for a while.
    #[inline]
    pub(crate) const fn has_no_source_for_slots(&self) -> bool {
        self.has_no_source_for_slots
    }

    /// Whether the slot after `delivered` is trimmed, so that it must come from another learner.
    pub(crate) fn is_next_slot_trimmed(&self, delivered: Slot) -> bool {
        self.trimmed_by_acceptors_through > delivered
    }

    /// Whether the `next` slot is still on its way, so that a fetch would only bring further copies
    /// of its value.
    pub(super) fn is_in_transit(
        &self,
        now: Instant,
        next: NextSlot,
        settings: &LearnerSettings,
    ) -> bool {
        let overdue_for = now.since(self.next_slot_missing_since + settings.gap);
        next.slot > self.trimmed_by_acceptors_through
            && overdue_for < IN_TRANSIT_WAIT_MAX
            && self.in_transit.is_expected(now, next, overdue_for, settings.resend)
    }

    /// Whether pages of entries have been arriving for more than [`LONG_TRANSFER_RESEND_INTERVALS`]
    /// resend intervals.
    pub(crate) fn is_in_long_transfer(&self, resend: Duration) -> bool {
        self.page_requests.first_and_last_entries_at.is_some_and(|(first, last)| {
            last.since(first) > resend * LONG_TRANSFER_RESEND_INTERVALS
        })
    }

    /// Handles a large message that began to arrive at `began_at`, and is only partly received. The
    /// message may be the reply with the missing slots. In that case, no new request is sent while
    /// it keeps arriving.
    pub(crate) fn on_long_message_arriving(
        &mut self,
        now: Instant,
        began_at: Instant,
        resend: Duration,
    ) {
        self.in_transit.on_long_message_arriving(now, began_at, resend);
        if began_at <= self.reply_expected_until && !planted(Bug::AskWhileArriving) {
            self.long_message_seen_at = now;
        }
    }

    /// Makes a fetch due at once if the missing slots were chosen under a previous leader, because
    /// no node will send them unasked.
    pub(crate) fn fetch_now_if_leader_changed(&mut self, now: Instant, delivered: Slot) {
        if self.needs_slots_of_previous_leader(delivered) {
            self.fetch_at = now;
        }
    }

    /// Whether slots chosen under a previous leader are missing, and no fetch is running or paused.
    fn needs_slots_of_previous_leader(&self, delivered: Slot) -> bool {
        self.last_slot_of_previous_leader > delivered
            && self.page_requests.first_requested_at.is_none()
            && self.page_requests.pause_end_and_next_learner.is_none()
    }

    /// Returns the learner to ask for the next page of missing slots, if the pause between two
    /// pages has ended.
    pub(super) fn learner_to_ask_if_pause_ended(&self, now: Instant) -> Option<LearnerId> {
        self.page_requests
            .pause_end_and_next_learner
            .filter(|(at, _)| now >= *at)
            .map(|(_, learner)| learner)
    }

    /// Returns whether to fetch missing slots now, and schedules the next check. Also updates
    /// `has_no_source_for_slots`. No fetch is due while the next slot `is_in_transit`.
    pub(super) fn poll_fetch_due(
        &mut self,
        now: Instant,
        delivered: Slot,
        is_in_transit: bool,
        settings: &LearnerSettings,
    ) -> bool {
        let LearnerSettings { gap, resend, .. } = *settings;
        let stuck_for = now.since(self.next_slot_missing_since);
        let is_arriving = now.since(self.long_message_seen_at) < gap;
        // Report that no node supplies the next slot, unless a long message is arriving that may
        // still bring it. Once the flag is set, only progress clears it. Otherwise a stream of
        // useless replies would hide the problem.
        self.has_no_source_for_slots = self.is_next_slot_trimmed(delivered)
            && stuck_for >= resend * NO_SOURCE_AFTER_RESEND_INTERVALS
            && (self.has_no_source_for_slots || !is_arriving);
        if now < self.fetch_at {
            return false;
        }
        let is_due =
            stuck_for >= gap && !is_in_transit || self.needs_slots_of_previous_leader(delivered);
        self.fetch_at = now + gap;
        self.last_slot_of_previous_leader = Slot::ZERO;
        is_due && !is_arriving
    }

    /// Returns whether to ask the leader now to decide the missing slots, and schedules the next
    /// check. `is_being_decided` says that the leader is known to work on the next slot already.
    pub(super) fn poll_ask_leader_due(
        &mut self,
        now: Instant,
        delivered: Slot,
        is_being_decided: bool,
        context: &Context,
    ) -> bool {
        let settings = context.settings();
        let learners = context.peers.learners.len();
        if now < self.ask_leader_at {
            return false;
        }
        // Ask the leader less and less often. Each request may cost it a new phase 1, and that does
        // not help if the acceptors cannot reach this learner.
        self.ask_leader_at = now + self.ask_leader_backoff.wait(settings.fill_after);
        let is_long_lag = self.page_requests.has_needed_several_pages
            || self.highest_known_slot.beyond(delivered) > SHORT_LAG_SLOTS_MAX;
        let has_untried_sources = is_long_lag
            && self.attempts_since_progress <= 2 * learners
            && !planted(Bug::ResolveLongLag);
        // No leader can decide a trimmed slot, so do not disturb the leader for one.
        let is_due = now.since(self.next_slot_missing_since) >= settings.fill_after
            && !self.is_next_slot_trimmed(delivered)
            && now.since(self.long_message_seen_at) >= settings.gap
            && !has_untried_sources
            && !is_being_decided;
        if is_due {
            self.ask_leader_backoff.grow();
        }
        is_due
    }

    /// Begins an attempt to fetch missing slots, and returns the source to ask: a learner, or the
    /// acceptors. Returns `None` if asking would be useless now.
    ///
    /// Another learner is preferred if the acceptors have trimmed the slots, or if many are
    /// missing. A single learner's reply is enough, whereas votes must come from several acceptors.
    pub(super) fn begin_fetch_attempt(
        &mut self,
        now: Instant,
        delivered: Slot,
        context: &Context,
    ) -> Option<SlotSource> {
        let settings = context.settings();
        let learners = context.peers.learners.len();
        self.start_page_timeout(now, settings.resend);
        let is_long = self.highest_known_slot.beyond(delivered.next()) > settings.window_slots / 2;
        let attempt = self.attempts_since_progress;
        self.attempts_since_progress += 1;
        let is_learners_turn = if self.is_next_slot_trimmed(delivered) {
            // The acceptors have trimmed the slots, so mostly ask learners. Only one in
            // `FETCH_ATTEMPTS_PER_ROUND` attempts goes to the acceptors.
            attempt % FETCH_ATTEMPTS_PER_ROUND != FETCH_ATTEMPTS_PER_ROUND - 1
        } else if self.page_requests.first_and_last_entries_at.is_some()
            || !self.learners_offering_snapshot.is_empty()
        {
            // A learner is supplying pages, or has offered a snapshot. Ask each learner once before
            // the acceptors.
            attempt % (learners + 1) < learners
        } else {
            // Alternate between learners and acceptors. If many slots are missing, begin with a
            // learner.
            attempt % 2 == usize::from(!is_long)
        };
        if is_learners_turn && learners > 0 {
            return Some(SlotSource::NextLearner);
        }
        // While the leader waits for a quorum, the acceptors would only send the same votes again.
        let is_unchosen = self.first_unchosen.take() == Some(delivered.next());
        let is_useful =
            !is_unchosen || attempt < FETCH_ATTEMPTS_PER_ROUND || planted(Bug::FetchUnchosen);
        is_useful.then_some(SlotSource::Acceptors)
    }

    /// Returns the source to ask for the next slots, after an acceptor has sent a page of votes.
    /// Call this only if the page brought progress and more pages follow. `None` means that
    /// `begin_fetch_attempt` decides as usual.
    pub(super) fn source_after_votes(
        &mut self,
        now: Instant,
        context: &Context,
    ) -> Option<SlotSource> {
        let settings = context.settings();
        // Prefer a learner, because it sends each slot once, whereas every acceptor sends its own
        // copy. But the learners may be down, so try them only now and then.
        let is_due = !self.page_requests.has_asked_learner
            || now.since(self.throttle.page_requested_at())
                >= settings.resend * PAGE_TIMEOUT_RESEND_INTERVALS_MAX;
        if is_due && !context.peers.learners.is_empty() && !planted(Bug::FetchFromAll) {
            Some(SlotSource::NextLearner)
        } else if self.page_requests.awaits_learner_reply {
            // The learner that was asked has not replied, so stay with the acceptors.
            self.start_page_timeout(now, settings.resend);
            Some(SlotSource::Acceptors)
        } else {
            None
        }
    }

    /// Returns the next of `learners` in the rotation, or `None` if there are none.
    pub(super) fn next_learner(&mut self, learners: &BTreeSet<LearnerId>) -> Option<LearnerId> {
        let turn = self.learner_round_robin.checked_rem(learners.len())?;
        self.learner_round_robin += 1;
        learners.iter().copied().nth(turn)
    }

    /// Records that `learner` offers a snapshot in place of the missing slots. Returns `true` if
    /// the other `learners` should first be asked for those slots. A second offer from the same
    /// learner returns `false`, because the others were asked in the meantime and have sent
    /// nothing.
    pub(super) fn on_snapshot_offer(
        &mut self,
        now: Instant,
        learner: LearnerId,
        learners: &BTreeSet<LearnerId>,
        delivered: Slot,
        is_any_sender_ignored: bool,
    ) -> bool {
        let asks_others = self.learners_offering_snapshot.insert(learner)
            && !learners.is_subset(&self.learners_offering_snapshot);
        if asks_others {
            self.fetch_at = now;
            // Reset the count of attempts, so that the next attempt asks a learner. Fetching the
            // acceptors' votes instead would transfer every slot, which the snapshot avoids. But do
            // not reset it if this learner has just declined a snapshot: the acceptors may then be
            // the only useful source.
            if self.learners_offering_snapshot.len() == 1
                && !self.is_next_slot_trimmed(delivered)
                && (!is_any_sender_ignored || planted(Bug::TakeOffersForEver))
                && !planted(Bug::FetchDespiteOffer)
            {
                self.attempts_since_progress = 0;
            }
        }
        asks_others
    }

    /// Records that a page of votes was requested from the acceptors.
    pub(super) fn on_votes_request(&mut self, now: Instant) {
        self.page_requests.first_requested_from_acceptors_at.get_or_insert(now);
    }

    /// Handles a page of votes from an acceptor that has `trimmed` its journal through that slot,
    /// and has more votes from `next_slot` on.
    pub(crate) fn on_votes(&mut self, trimmed: Slot, next_slot: Option<Slot>) {
        self.trimmed_by_acceptors_through = self.trimmed_by_acceptors_through.max(trimmed);
        self.raise_highest_known_slot(trimmed.max(next_slot.unwrap_or(Slot::ZERO)));
        self.page_requests.has_needed_several_pages |= next_slot.is_some();
    }

    /// Records that missing slots were requested from another learner. This also ends the pause
    /// between two pages, if there is one.
    pub(super) fn on_entries_request(&mut self, now: Instant, resend: Duration) {
        self.start_page_timeout(now, resend);
        self.throttle.on_request(now);
        self.page_requests.has_asked_learner = true;
        self.page_requests.awaits_learner_reply = true;
        self.page_requests.pause_end_and_next_learner = None;
    }

    /// Handles a reply from a learner that can supply the slots through `slot`.
    pub(crate) fn on_entries(&mut self, slot: Slot) {
        self.raise_highest_known_slot(slot);
        self.page_requests.awaits_learner_reply = false;
    }

    /// Handles a page of entries from which no slot could be delivered. If its sender has no later
    /// slots either, the next source is asked at once.
    pub(crate) fn on_page_without_progress(&mut self, now: Instant, progress: &PageProgress) {
        if !progress.sender_has_more() {
            self.fetch_at = now;
        }
    }

    /// Handles a page of entries from which slots were delivered. Returns whether to ask its sender
    /// for the next page at once. Returns `false` if the sender has no more, or if the learner now
    /// pauses before the next page.
    pub(super) fn on_entries_delivered(
        &mut self,
        now: Instant,
        progress: &PageProgress,
        context: &Context,
    ) -> bool {
        let settings = context.settings();
        self.on_progress(now);
        let first =
            self.page_requests.first_and_last_entries_at.take().map_or(now, |(first, _)| first);
        if !progress.sender_has_more() {
            return false;
        }
        self.page_requests.first_and_last_entries_at = Some((first, now));
        self.page_requests.has_needed_several_pages = true;
        // Do not pause after a page that only wrote keys and added nothing to the list of values.
        // The sender deletes such slots soon, so there are never many of them to fetch (ADR 0018).
        if progress.log_end_after.index == progress.log_end_before.index {
            return true;
        }
        let page = self.measure_page(progress, context.disk.durable_slot);
        let pause = self.throttle.pause_after(page, now, settings);
        if !pause.is_zero() {
            self.page_requests.pause_end_and_next_learner = Some((now + pause, progress.from));
            // Ask no other source during the pause, and do not count the pause as being stuck.
            self.fetch_at = now + pause + settings.resend;
            self.next_slot_missing_since = now + pause;
        }
        pause.is_zero()
    }

    /// Returns the measurements of a page from which [`FetchThrottle`] computes the pause.
    fn measure_page(&self, progress: &PageProgress, durable: Slot) -> PageMeasurement {
        let PageProgress { bytes, log_end_before: before, log_end_after: after, .. } = *progress;
        let values_in_page = after.index.beyond(before.index);
        let values_left = self.highest_known_index.beyond(after.index);
        let (lag_covered, lag_remaining) = if values_in_page > 0 && values_left > 0 {
            (values_in_page, values_left)
        } else {
            (after.slot.beyond(before.slot), self.highest_known_slot.beyond(after.slot))
        };
        // How many slots the acceptors hold is unknown until one of them has reported what it has
        // trimmed.
        let trimmed = Some(self.trimmed_by_acceptors_through).filter(|slot| *slot > Slot::ZERO);
        let slots_held_by_acceptors =
            trimmed.map_or(0, |slot| self.highest_known_slot.beyond(slot.max(durable)));
        PageMeasurement { bytes, lag_covered, lag_remaining, slots_held_by_acceptors }
    }
}
