//! The slots that a learner lacks, and whom it asks for them, and when.

use std::collections::BTreeSet;
use std::time::Duration;

use super::PageProgress;
use super::pace::{EntriesPage, Pace};
use crate::paxos::learner::LearnerSettings;
use crate::paxos::learner::context::Context;
use crate::types::{Backoff, Ballot, Bug, Index, Instant, LearnerId, Slot, planted};

/// The wait for a page grows to at most so many times the configured one.
const WAIT_FACTOR_MAX: u32 = 8;

/// After so many fetches, each kind of source was asked.
const FETCHES_PER_ROUND: usize = 4;

/// Votes that the leader awaits too may take so many times the wait for a page.
const VOTES_RESENDS: u32 = 2;

/// After so many questions without an answer, a learner that needs another one is not ready.
const STRANDED_RESENDS: u32 = 8;

/// If more slots are missing, all other sources come before the leader. It would propose each of
/// them again, and new writes would wait behind that.
const RESOLVED_SLOTS_MAX: u64 = 16;

/// A learner is far behind when pages have come for so many times the wait for one.
const FAR_RESENDS: u32 = 16;

/// The slots that are missing, and the plan to get them.
#[derive(Debug)]
pub(crate) struct CatchUp {
    /// The highest slot that the learner knows of.
    target: Slot,
    /// The highest index that another learner has reported.
    target_index: Index,
    /// The highest ballot of a heartbeat.
    leader: Option<Ballot>,
    /// The last slot that was chosen before this leader was heard, until the learner fetches. An
    /// earlier leader may have died before it told of these slots, and this one does not send them.
    inherited: Slot,
    /// The first slot that is not chosen, if this leader has named it since the acceptors' turn.
    unchosen: Option<Slot>,
    /// Since when the next slot has been missing.
    stuck_since: Instant,
    /// A message that begins to arrive until then may bring the next slot.
    expects_until: Instant,
    /// When such a message was last seen on its way.
    arriving_at: Instant,
    fetch_at: Instant,
    fill_at: Instant,
    /// The acceptors have trimmed every slot through this one. The other learners have them.
    trimmed: Slot,
    /// How many times missing slots were fetched since the last progress.
    attempts: usize,
    /// How many times another learner was asked since the start. The learners are asked in turn,
    /// whatever they answer. Otherwise two learners that miss the same slots might only ask each
    /// other.
    learners_asked: usize,
    /// The learners that have offered a snapshot since the last progress.
    offers: BTreeSet<LearnerId>,
    /// How many times the leader was asked to decide a slot since the last progress.
    fills: Backoff<3>,
    pace: Pace,
    pages: Pages,
    /// Whether the next slot is trimmed, and no learner has sent it for a while.
    is_stranded: bool,
}

/// The requests and answers since the learner fell behind.
#[derive(Debug, Default)]
struct Pages {
    /// When to request the next one, and from which learner. `None` if there is no pause.
    next: Option<(Instant, LearnerId)>,
    /// Since when one has been wanted, and how long the last one took.
    wanted_since: Option<Instant>,
    last_took: Duration,
    /// Since when the acceptors have been asked for it. The wait for a dead learner before that
    /// says nothing about the length of their pages.
    votes_wanted_since: Option<Instant>,
    /// Whether the last request to a learner has no response.
    awaits_learner: bool,
    /// Whether another learner was asked, and no node has come back since.
    has_asked_learner: bool,
    /// Whether more than one page was missing.
    are_several: bool,
    /// When the first and the last page of another learner came, if that has more.
    of_learner: Option<(Instant, Instant)>,
}

/// Who is asked for the next slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Supplier {
    NextLearner,
    Acceptors,
}

impl CatchUp {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            target: Slot::ZERO,
            target_index: Index::ZERO,
            leader: None,
            inherited: Slot::ZERO,
            unchosen: None,
            stuck_since: now,
            expects_until: now,
            arriving_at: now,
            fetch_at: now,
            fill_at: now,
            trimmed: Slot::ZERO,
            attempts: 0,
            learners_asked: 0,
            offers: BTreeSet::new(),
            fills: Backoff::default(),
            pace: Pace::new(now),
            pages: Pages::default(),
            is_stranded: false,
        }
    }

    pub(crate) fn aim(&mut self, slot: Slot) {
        self.target = self.target.max(slot);
    }

    pub(crate) fn on_heartbeat(&mut self, ballot: Ballot, first_unchosen: Slot) {
        self.aim(first_unchosen.previous());
        if self.leader.is_some_and(|before| before < ballot) && !planted(Bug::AwaitOldLeader) {
            self.inherited = first_unchosen.previous();
        }
        if self.leader <= Some(ballot) {
            (self.leader, self.unchosen) = (Some(ballot), Some(first_unchosen));
        }
    }

    /// A later epoch has begun after `seal`. Its acceptors know nothing of what was before.
    pub(crate) fn on_epoch(&mut self, seal: Slot) {
        self.trimmed = self.trimmed.max(seal);
        self.aim(seal);
    }

    /// Another learner has delivered `index`.
    pub(crate) fn aim_index(&mut self, index: Index) {
        self.target_index = self.target_index.max(index);
    }

    pub(crate) fn deadline(&self) -> Instant {
        let at = self.fetch_at.min(self.fill_at);
        self.pages.next.map_or(at, |(next_page, _)| at.min(next_page))
    }

    /// Slots are missing from now on. They may still be on their way.
    pub(crate) fn on_lag(&mut self, now: Instant, settings: &LearnerSettings) {
        self.stuck_since = now;
        self.fetch_at = now + settings.gap;
        self.expects_until = now + settings.gap;
        self.fill_at = now + settings.fill_after;
        (self.pace, self.pages) = (Pace::new(now), Pages::default());
    }

    /// The leader has sent a new value of this size.
    pub(crate) fn on_live(&mut self, bytes: usize) {
        self.pace.on_live(bytes);
    }

    /// Applies new settings. Waits that would now be too long are shortened.
    pub(crate) fn shorten_waits(&mut self, now: Instant, settings: &LearnerSettings) {
        self.fetch_at = self.fetch_at.min(now + settings.gap.max(settings.resend));
        self.fill_at = self.fill_at.min(now + settings.fill_after);
        self.stuck_since = self.stuck_since.min(now);
        if let Some((at, _)) = &mut self.pages.next {
            *at = now.min(*at);
        }
    }

    /// A page is requested. It gets twice as long as the last one took, and more after each round
    /// in vain.
    fn on_request(&mut self, now: Instant, resend: Duration) {
        let rounds = u32::try_from(self.attempts / FETCHES_PER_ROUND).unwrap_or(u32::MAX);
        let wait = resend.saturating_mul(rounds.max(1)).max(self.pages.last_took * 2);
        self.fetch_at = now + wait.min(resend * WAIT_FACTOR_MAX);
        self.expects_until = self.fetch_at;
        self.pages.wanted_since.get_or_insert(now);
    }

    /// A node is back, so earlier failures say nothing about the next fetch.
    pub(crate) fn on_link_up(&mut self, now: Instant, resend: Duration) {
        self.attempts %= FETCHES_PER_ROUND;
        self.fetch_at = self.fetch_at.min(now + resend);
        (self.pages.wanted_since, self.pages.votes_wanted_since) = (None, None);
        self.pages.has_asked_learner = false;
    }

    /// Votes have brought the next slots.
    pub(crate) fn on_voted(&mut self, now: Instant) {
        self.pages.of_learner = None;
        self.pages.wanted_since = self.pages.votes_wanted_since.or(self.pages.wanted_since);
        self.on_progress(now);
    }

    pub(crate) fn on_progress(&mut self, now: Instant) {
        if let Some(since) = self.pages.wanted_since.take() {
            self.pages.last_took = now.since(since);
        }
        self.pages.votes_wanted_since = None;
        self.expects_until = self.expects_until.max(self.fetch_at).max(now);
        self.stuck_since = now;
        self.attempts = 0;
        self.is_stranded = false;
        self.offers.clear();
        self.fills = Backoff::default();
        self.fill_at = self.fill_at.min(now);
    }

    pub(crate) const fn target(&self) -> Slot {
        self.target
    }

    pub(crate) const fn is_stranded(&self) -> bool {
        self.is_stranded
    }

    /// Whether only learners have the slot after `delivered`.
    pub(crate) fn is_next_trimmed(&self, delivered: Slot) -> bool {
        self.trimmed > delivered
    }

    /// Whether the leader waits for the votes of `slot` too.
    pub(super) fn is_unchosen(&self, slot: Slot) -> bool {
        self.unchosen.is_some_and(|it| it <= slot)
    }

    /// Whether pages of another learner have been coming for seconds.
    pub(crate) fn has_long_pages(&self, resend: Duration) -> bool {
        self.pages.of_learner.is_some_and(|(first, last)| last.since(first) > resend * FAR_RESENDS)
    }

    /// A message that `began` to arrive then is still not complete.
    pub(crate) fn on_arriving(&mut self, now: Instant, began: Instant) {
        if began <= self.expects_until && !planted(Bug::AskWhileArriving) {
            self.arriving_at = now;
        }
    }

    /// Ends the wait for slots that nobody will send, unless the learner is fetching already.
    pub(crate) fn hasten(&mut self, now: Instant, delivered: Slot) {
        if self.lacks_inherited(delivered) {
            self.fetch_at = now;
        }
    }

    fn lacks_inherited(&self, delivered: Slot) -> bool {
        self.inherited > delivered && self.pages.wanted_since.is_none() && self.pages.next.is_none()
    }

    /// The learner to ask, if a pause is over.
    pub(super) fn page_due(&self, now: Instant) -> Option<LearnerId> {
        self.pages.next.filter(|(at, _)| now >= *at).map(|(_, learner)| learner)
    }

    /// Whether to fetch now. A learner that `awaits_only_votes` waits longer.
    pub(super) fn begins_fetch(
        &mut self,
        now: Instant,
        delivered: Slot,
        awaits_only_votes: bool,
        settings: &LearnerSettings,
    ) -> bool {
        let LearnerSettings { gap, resend, .. } = *settings;
        let (stuck, is_arriving) = (now.since(self.stuck_since), now.since(self.arriving_at) < gap);
        // Pages that never help must not hide that it is stuck.
        self.is_stranded = self.is_next_trimmed(delivered)
            && stuck >= resend * STRANDED_RESENDS
            && (self.is_stranded || !is_arriving);
        if now < self.fetch_at {
            return false;
        }
        let wait = if awaits_only_votes { resend * VOTES_RESENDS } else { gap };
        let is_due = stuck >= wait || self.lacks_inherited(delivered);
        (self.fetch_at, self.inherited) = (now + gap, Slot::ZERO);
        is_due && !is_arriving
    }

    /// Whether to ask the leader now to decide the missing slots, beside so many other `learners`.
    pub(super) fn begins_fill(&mut self, now: Instant, delivered: Slot, context: &Context) -> bool {
        let settings = context.settings();
        let learners = context.peers.learners.len();
        if now < self.fill_at {
            return false;
        }
        // The leader may need a new phase 1 to decide the slot. This does not help a learner that
        // the acceptors cannot reach, so it asks less and less often.
        self.fill_at = now + self.fills.wait(settings.fill_after);
        let is_much = self.pages.are_several || self.target.beyond(delivered) > RESOLVED_SLOTS_MAX;
        let has_untried_sources =
            is_much && self.attempts <= 2 * learners && !planted(Bug::ResolveLongLag);
        // No leader can decide a trimmed slot, so do not disturb it.
        let is_due = now.since(self.stuck_since) >= settings.fill_after
            && !self.is_next_trimmed(delivered)
            && now.since(self.arriving_at) >= settings.gap
            && !has_untried_sources;
        if is_due {
            self.fills.grow();
        }
        is_due
    }

    /// Whom to ask, if anybody. It is another learner if the acceptors have trimmed the slots, or
    /// if many are missing. One learner's answer is enough, but votes need several acceptors.
    pub(super) fn next_supplier(
        &mut self,
        now: Instant,
        delivered: Slot,
        context: &Context,
    ) -> Option<Supplier> {
        let settings = context.settings();
        let learners = context.peers.learners.len();
        self.on_request(now, settings.resend);
        let is_long = self.target.beyond(delivered.next()) > settings.window_slots / 2;
        let attempt = self.attempts;
        self.attempts += 1;
        let is_learners_turn = if self.is_next_trimmed(delivered) {
            attempt % FETCHES_PER_ROUND != FETCHES_PER_ROUND - 1
        } else if self.pages.of_learner.is_some() || !self.offers.is_empty() {
            attempt % (learners + 1) < learners
        } else {
            attempt % 2 == usize::from(!is_long)
        };
        if is_learners_turn && learners > 0 {
            return Some(Supplier::NextLearner);
        }
        // While the leader waits for a quorum, the acceptors would only send the same votes again.
        let is_unchosen = self.unchosen.take() == Some(delivered.next());
        let is_of_use = !is_unchosen || attempt < FETCHES_PER_ROUND || planted(Bug::FetchUnchosen);
        is_of_use.then_some(Supplier::Acceptors)
    }

    /// Who comes out of turn after a page of votes that has helped, and was not the last.
    pub(super) fn supplier_after_votes(
        &mut self,
        now: Instant,
        context: &Context,
    ) -> Option<Supplier> {
        let settings = context.settings();
        // Each acceptor would send every page. But the learners may be down.
        let is_due = !self.pages.has_asked_learner
            || now.since(self.pace.asked_at()) >= settings.resend * WAIT_FACTOR_MAX;
        if is_due && !context.peers.learners.is_empty() && !planted(Bug::FetchFromAll) {
            Some(Supplier::NextLearner)
        } else if self.pages.awaits_learner {
            self.on_request(now, settings.resend);
            Some(Supplier::Acceptors)
        } else {
            None
        }
    }

    pub(super) fn next_learner(&mut self, learners: &BTreeSet<LearnerId>) -> Option<LearnerId> {
        let turn = self.learners_asked.checked_rem(learners.len())?;
        self.learners_asked += 1;
        learners.iter().copied().nth(turn)
    }

    /// `learner` offers a snapshot. Returns whether to ask the other `learners` first. If it offers
    /// one again, they were asked in the meantime, and none has sent any entries.
    pub(super) fn on_offer(
        &mut self,
        now: Instant,
        learner: LearnerId,
        learners: &BTreeSet<LearnerId>,
        delivered: Slot,
        is_any_shunned: bool,
    ) -> bool {
        let asks = self.offers.insert(learner) && !learners.is_subset(&self.offers);
        if asks {
            self.fetch_at = now;
            // The next turn must be a learner's. Votes would bring all that the snapshot saves.
            // But if a snapshot was just put off, only the acceptors may be able to help.
            if self.offers.len() == 1
                && !self.is_next_trimmed(delivered)
                && (!is_any_shunned || planted(Bug::TakeOffersForEver))
                && !planted(Bug::FetchDespiteOffer)
            {
                self.attempts = 0;
            }
        }
        asks
    }

    pub(super) fn on_votes_request(&mut self, now: Instant) {
        self.pages.votes_wanted_since.get_or_insert(now);
    }

    /// An acceptor has trimmed its journal, and may have more votes from `next_slot` on.
    pub(crate) fn on_votes(&mut self, trimmed: Slot, next_slot: Option<Slot>) {
        self.trimmed = self.trimmed.max(trimmed);
        self.aim(trimmed.max(next_slot.unwrap_or(Slot::ZERO)));
        self.pages.are_several |= next_slot.is_some();
    }

    pub(super) fn on_entries_request(&mut self, now: Instant, resend: Duration) {
        self.on_request(now, resend);
        self.pace.on_request(now);
        (self.pages.has_asked_learner, self.pages.awaits_learner) = (true, true);
        self.pages.next = None;
    }

    /// A learner has answered that it has delivered `slot`.
    pub(crate) fn on_entries(&mut self, slot: Slot) {
        self.aim(slot);
        self.pages.awaits_learner = false;
    }

    /// Handles a page of entries that has delivered nothing. If its sender has no later slots
    /// either, the next supplier is asked at once.
    pub(crate) fn on_useless_page(&mut self, now: Instant, progress: &PageProgress) {
        if !progress.sender_has_more() {
            self.fetch_at = now;
        }
    }

    /// A page of `learner` has helped. Returns whether to ask it again at once.
    pub(super) fn on_page(
        &mut self,
        now: Instant,
        progress: &PageProgress,
        context: &Context,
    ) -> bool {
        let settings = context.settings();
        self.on_progress(now);
        let first = self.pages.of_learner.take().map_or(now, |(first, _)| first);
        if !progress.sender_has_more() {
            return false;
        }
        (self.pages.of_learner, self.pages.are_several) = (Some((first, now)), true);
        // Pages with only keys come at full speed (ADR 0018).
        if progress.after.index == progress.before.index {
            return true;
        }
        let page = self.page_of(progress, context.disk.durable);
        let pause = self.pace.pause_after(page, now, settings);
        if !pause.is_zero() {
            self.pages.next = Some((now + pause, progress.from));
            // Do not ask anybody else during the pause.
            (self.fetch_at, self.stuck_since) = (now + pause + settings.resend, now + pause);
        }
        pause.is_zero()
    }

    fn page_of(&self, progress: &PageProgress, durable: Slot) -> EntriesPage {
        let PageProgress { bytes, before, after, .. } = *progress;
        let values = (after.index.beyond(before.index), self.target_index.beyond(after.index));
        let slots = (after.slot.beyond(before.slot), self.target.beyond(after.slot));
        let (part, left) = if values.0 > 0 && values.1 > 0 { values } else { slots };
        // This is unknown until an acceptor has said what it has trimmed.
        let trimmed = Some(self.trimmed).filter(|slot| *slot > Slot::ZERO);
        let held_slots = trimmed.map_or(0, |slot| self.target.beyond(slot.max(durable)));
        EntriesPage { bytes, part, left, held_slots }
    }
}
