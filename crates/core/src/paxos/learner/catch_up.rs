//! Fetches missing slots from the acceptors or from another learner. If they cannot tell what was
//! chosen, asks the leader to decide.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::log_file::Transfer;
use crate::types::{AcceptorId, Backoff, Ballot, Bug, Index, Instant, LearnerId, Slot, planted};

use super::{
    Accepted, Effect, Event, Learner, LearnerSettings, Outbound, ToAcceptor, ToLearner, ToProposer,
};
use crate::paxos::message::Vote;

/// The wait for a page grows to at most so many times the configured one.
const WAIT_FACTOR_MAX: u32 = 8;

/// After so many fetches, each kind of source was asked.
const FETCHES_PER_ROUND: usize = 4;

/// Votes that the leader awaits too may take so many times the wait for a page.
const VOTES_RESENDS: u32 = 2;

/// After each page of a long lag, the learner pauses for this many times as long as the page took.
/// So both learners have most of their time for new writes.
const PAUSE_FACTOR: u32 = 15;

/// Maximum total length of all pauses while catching up.
const PAUSED_MAX: Duration = Duration::from_secs(60);

/// After so many questions without an answer, a learner that needs another one is not ready.
const STRANDED_RESENDS: u32 = 8;

/// If more slots are missing, all other sources come before the leader. It would propose each of
/// them again, and new writes would wait behind that.
const RESOLVED_SLOTS_MAX: u64 = 16;

/// A learner is far behind when pages have come for so many times the wait for one.
const FAR_RESENDS: u32 = 16;

/// The slots that are missing, and the plan to get them.
#[derive(Debug)]
pub(super) struct CatchUp {
    /// The highest slot that the learner knows of.
    pub(super) target: Slot,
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
    /// Whether the next slot is trimmed, and no learner has sent it for a while.
    is_stranded: bool,
}

/// Limits how fast the learner fetches from another one, so that writes stay fast.
#[derive(Debug)]
struct Pace {
    /// Bytes fetched from other learners.
    fetched_bytes: usize,
    /// When the last page was requested.
    asked_at: Instant,
    /// When the page before it arrived.
    page_at: Instant,
    /// Bytes of new values from the leader since then.
    live_bytes: usize,
    /// Number and size of new values from the leader since the learner fell behind.
    kept_slots: u64,
    kept_bytes: usize,
    /// When to request the next page, and from which learner. `None` if there is no pause.
    next_page: Option<(Instant, LearnerId)>,
    /// Total length of all pauses so far.
    paused: Duration,
    /// Since when a page has been wanted, and how long the last one took.
    wanted_since: Option<Instant>,
    page_took: Duration,
    /// Since when the acceptors have been asked for it. The wait for a dead learner before that
    /// says nothing about the length of their pages.
    votes_wanted_since: Option<Instant>,
    /// Whether the last request to a learner has no response.
    awaits_learner: bool,
    /// Whether another learner was asked since the learner fell behind, or a node came back.
    has_asked_learner: bool,
    /// Whether more than one page was missing.
    has_more_pages: bool,
    /// When the first and the last page of another learner came, if that has more.
    pages: Option<(Instant, Instant)>,
}

impl Pace {
    const fn new(now: Instant) -> Self {
        Self {
            fetched_bytes: 0,
            asked_at: now,
            page_at: now,
            live_bytes: 0,
            kept_slots: 0,
            kept_bytes: 0,
            next_page: None,
            paused: Duration::ZERO,
            wanted_since: None,
            page_took: Duration::ZERO,
            votes_wanted_since: None,
            awaits_learner: false,
            has_asked_learner: false,
            has_more_pages: false,
            pages: None,
        }
    }

    /// How long to wait before the next page.
    ///
    /// There is no pause if little is missing, if nobody writes, or if the pauses together have
    /// reached [`PAUSED_MAX`]. In a pause, clients may write at most half as much as this page
    /// contained, so the learner gets closer with each page. It must also catch up before the
    /// acceptors' journals are full.
    fn pause_after(
        &mut self,
        page: EntriesPage,
        now: Instant,
        settings: &LearnerSettings,
    ) -> Duration {
        let EntriesPage { bytes, part, left, held_slots } = page;
        let live_bytes = std::mem::take(&mut self.live_bytes);
        let live_for = now.since(std::mem::replace(&mut self.page_at, now));
        self.fetched_bytes = self.fetched_bytes.saturating_add(bytes);
        if self.fetched_bytes <= settings.prompt_bytes || live_bytes == 0 {
            return Duration::ZERO;
        }
        let took = now.since(self.asked_at);
        let until_half = scaled(live_for, bytes, live_bytes.saturating_mul(2));
        // The slots that the acceptors already kept when the lag began need room too.
        let held_bytes = u64::try_from(self.kept_bytes)
            .unwrap_or(u64::MAX)
            .saturating_mul(held_slots.max(self.kept_slots))
            / self.kept_slots.max(1);
        let held_bytes = usize::try_from(held_bytes).unwrap_or(usize::MAX);
        let free_bytes = settings.kept_bytes_max.saturating_sub(held_bytes);
        let until_full = scaled(scaled(live_for, free_bytes, live_bytes), part, left.max(1));
        let pause = (took * PAUSE_FACTOR)
            .min(settings.resend)
            .min(until_half.min(until_full).saturating_sub(took))
            .min(PAUSED_MAX.saturating_sub(self.paused));
        self.paused += pause;
        pause
    }
}

/// A page of entries from another learner.
#[derive(Debug, Clone, Copy)]
struct EntriesPage {
    bytes: usize,
    /// How much of the missing part this page contained, and how much is left. Both count values if
    /// known, otherwise slots.
    part: u64,
    left: u64,
    /// How many slots the acceptors keep for this learner, as far as it knows.
    held_slots: u64,
}

/// `span * by / of`. `of` must not be zero.
fn scaled<N: TryInto<u128>>(span: Duration, by: N, of: N) -> Duration {
    let wide = |number: N| number.try_into().unwrap_or(u128::MAX);
    let nanos = span.as_nanos().saturating_mul(wide(by)) / wide(of);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

impl CatchUp {
    pub(super) fn new(now: Instant) -> Self {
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
            is_stranded: false,
        }
    }

    pub(super) fn aim(&mut self, slot: Slot) {
        self.target = self.target.max(slot);
    }

    pub(super) fn on_heartbeat(&mut self, ballot: Ballot, first_unchosen: Slot) {
        self.aim(first_unchosen.previous());
        if self.leader.is_some_and(|before| before < ballot) && !planted(Bug::AwaitOldLeader) {
            self.inherited = first_unchosen.previous();
        }
        if self.leader <= Some(ballot) {
            (self.leader, self.unchosen) = (Some(ballot), Some(first_unchosen));
        }
    }

    /// A later epoch has begun after `seal`. Its acceptors know nothing of what was before.
    pub(super) fn on_epoch(&mut self, seal: Slot) {
        self.trimmed = self.trimmed.max(seal);
        self.aim(seal);
    }

    /// Another learner has delivered `index`.
    pub(super) fn aim_index(&mut self, index: Index) {
        self.target_index = self.target_index.max(index);
    }

    pub(super) fn deadline(&self) -> Instant {
        let at = self.fetch_at.min(self.fill_at);
        self.pace.next_page.map_or(at, |(next_page, _)| at.min(next_page))
    }

    /// Slots are missing from now on. They may still be on their way.
    pub(super) fn on_lag(&mut self, now: Instant, settings: &LearnerSettings) {
        self.stuck_since = now;
        self.fetch_at = now + settings.gap;
        self.expects_until = now + settings.gap;
        self.fill_at = now + settings.fill_after;
        self.pace = Pace::new(now);
    }

    /// The leader has sent a new value of this size.
    pub(super) fn on_live(&mut self, bytes: usize) {
        self.pace.live_bytes = self.pace.live_bytes.saturating_add(bytes);
        self.pace.kept_bytes = self.pace.kept_bytes.saturating_add(bytes);
        self.pace.kept_slots += 1;
    }

    /// Applies new settings. Waits that would now be too long are shortened.
    pub(super) fn shorten_waits(&mut self, now: Instant, settings: &LearnerSettings) {
        self.fetch_at = self.fetch_at.min(now + settings.gap.max(settings.resend));
        self.fill_at = self.fill_at.min(now + settings.fill_after);
        self.stuck_since = self.stuck_since.min(now);
        if let Some((at, _)) = &mut self.pace.next_page {
            *at = now.min(*at);
        }
    }

    /// A page is requested. It gets twice as long as the last one took, and more after each round
    /// in vain.
    fn on_request(&mut self, now: Instant, resend: Duration) {
        let rounds = u32::try_from(self.attempts / FETCHES_PER_ROUND).unwrap_or(u32::MAX);
        let wait = resend.saturating_mul(rounds.max(1)).max(self.pace.page_took * 2);
        self.fetch_at = now + wait.min(resend * WAIT_FACTOR_MAX);
        self.expects_until = self.fetch_at;
        self.pace.wanted_since.get_or_insert(now);
    }

    /// A node is back, so earlier failures say nothing about the next fetch.
    pub(super) fn on_link_up(&mut self, now: Instant, resend: Duration) {
        self.attempts %= FETCHES_PER_ROUND;
        self.fetch_at = self.fetch_at.min(now + resend);
        (self.pace.wanted_since, self.pace.votes_wanted_since) = (None, None);
        self.pace.has_asked_learner = false;
    }

    /// Votes have brought the next slots.
    pub(super) fn on_voted(&mut self, now: Instant) {
        self.pace.pages = None;
        self.pace.wanted_since = self.pace.votes_wanted_since.or(self.pace.wanted_since);
        self.on_progress(now);
    }

    pub(super) fn on_progress(&mut self, now: Instant) {
        if let Some(since) = self.pace.wanted_since.take() {
            self.pace.page_took = now.since(since);
        }
        self.pace.votes_wanted_since = None;
        self.expects_until = self.expects_until.max(self.fetch_at).max(now);
        self.stuck_since = now;
        self.attempts = 0;
        self.is_stranded = false;
        self.offers.clear();
        self.fills = Backoff::default();
        self.fill_at = self.fill_at.min(now);
    }
}

impl Learner {
    /// The highest known slot, if it is not delivered yet and the learner has space for it.
    pub(super) fn lag_through(&self) -> Option<Slot> {
        self.membership.as_ref().filter(|_| !self.mending.is_paused)?;
        let target = self.catch_up.target;
        (target > self.delivered_slot()).then_some(target)
    }

    /// A long message to this process has been arriving for `span`, and is not complete. Call this
    /// before [`Learner::tick`]. If it may be the awaited one, the learner does not ask again.
    #[doc(hidden)]
    pub fn on_arriving(&mut self, now: Instant, span: Duration) {
        self.mending.on_arriving(now - span, now + self.config.settings.resend);
        if now - span <= self.catch_up.expects_until && !planted(Bug::AskWhileArriving) {
            self.catch_up.arriving_at = now;
        }
    }

    /// Whether the learner lacks slots that the acceptors have trimmed, and no learner sends them.
    #[must_use]
    pub const fn is_stranded(&self) -> bool {
        self.catch_up.is_stranded
    }

    /// Whether to put off a sound `transfer`, because it lacks values that the acceptors still
    /// have. They may have the last copy, and would trim it.
    #[must_use]
    pub fn prefers_acceptors_to(&self, transfer: &Transfer) -> bool {
        self.catch_up.trimmed <= self.delivered_slot()
            && transfer.has_hole_after(self.delivered_index())
    }

    /// Ends the wait for slots that nobody will send, unless the learner is fetching already.
    pub(super) fn hasten_fetch(&mut self, now: Instant) {
        if self.lacks_inherited() {
            self.catch_up.fetch_at = now;
        }
    }

    fn lacks_inherited(&self) -> bool {
        let Pace { wanted_since, next_page, .. } = self.catch_up.pace;
        self.catch_up.inherited > self.delivered_slot()
            && wanted_since.is_none()
            && next_page.is_none()
    }

    /// Whether it has the next value, and the leader still waits for the votes too. A fetch would
    /// bring that value again from each acceptor.
    fn awaits_only_votes(&self) -> bool {
        let next = self.delivered_slot().next();
        self.catch_up.unchosen.is_some_and(|it| it <= next)
            && self.leader.is_some_and(|ballot| self.votes.has_value(next, ballot))
            && !planted(Bug::FetchOwnValue)
    }

    pub(super) fn tick_catch_up(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Some(target) = self.lag_through() else { return };
        if let Some((at, learner)) = self.catch_up.pace.next_page
            && now >= at
        {
            self.fetch_entries(now, learner, out);
        }
        let stuck = now.since(self.catch_up.stuck_since);
        // Pages that never help must not hide that it is stuck.
        let is_arriving = now.since(self.catch_up.arriving_at) < self.config.settings.gap;
        self.catch_up.is_stranded = self.catch_up.trimmed > self.delivered_slot()
            && stuck >= self.config.settings.resend * STRANDED_RESENDS
            && (self.catch_up.is_stranded || !is_arriving);
        if now >= self.catch_up.fetch_at {
            self.catch_up.fetch_at = now + self.config.settings.gap;
            let LearnerSettings { gap, resend, .. } = self.config.settings;
            let wait = if self.awaits_only_votes() { resend * VOTES_RESENDS } else { gap };
            if (stuck >= wait || self.lacks_inherited()) && !is_arriving {
                self.fetch(now, out);
            }
            self.catch_up.inherited = Slot::ZERO;
        }
        if now >= self.catch_up.fill_at {
            // The leader may need a new phase 1 to decide the slot. This does not help a learner
            // that the acceptors cannot reach, so it asks less and less often.
            let timeout = self.catch_up.fills.wait(self.config.settings.fill_after);
            self.catch_up.fill_at = now + timeout;
            let slot = self.delivered_slot().next();
            // No leader can decide a trimmed slot, so do not disturb it.
            if stuck >= self.config.settings.fill_after
                && slot > self.catch_up.trimmed
                && !is_arriving
                && !self.has_untried_sources(target)
            {
                self.catch_up.fills.grow();
                out.push(Effect::Event(Event::AsksFill { slot }));
                for &proposer in &self.proposers {
                    let fill = ToProposer::ResolveSlots { from_slot: slot, through: target };
                    out.push(Effect::Send(Outbound::Proposer(proposer, fill)));
                }
            }
        }
    }

    /// Whether much is missing, and the other learners have not all had their chance.
    fn has_untried_sources(&self, target: Slot) -> bool {
        let is_much = self.catch_up.pace.has_more_pages
            || target.beyond(self.delivered_slot()) > RESOLVED_SLOTS_MAX;
        is_much
            && self.catch_up.attempts <= 2 * self.learners.len()
            && !planted(Bug::ResolveLongLag)
    }

    /// Whether a snapshot is arriving, or pages have been for seconds. Slots can be few and large.
    pub(super) fn is_in_long_transfer(&self) -> bool {
        let long = self.config.settings.resend * FAR_RESENDS;
        self.snapshot_source().is_some()
            || self.catch_up.pace.pages.is_some_and(|(first, last)| last.since(first) > long)
    }

    /// Asks for the next missing slots. It asks another learner if the acceptors have trimmed them
    /// or if many are missing: one learner's answer is enough, but votes are needed from several
    /// acceptors.
    fn fetch(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if let Some(learner) = self.snapshot_source() {
            return self.fetch_entries(now, learner, out);
        }
        self.catch_up.on_request(now, self.config.settings.resend);
        let from_slot = self.delivered_slot().next();
        let is_long =
            self.catch_up.target.beyond(from_slot) > self.config.settings.window_slots / 2;
        let is_trimmed = self.catch_up.trimmed >= from_slot;
        let attempt = self.catch_up.attempts;
        self.catch_up.attempts += 1;
        let is_learners_turn = if is_trimmed {
            attempt % 4 != 3
        } else if self.catch_up.pace.pages.is_some() || !self.catch_up.offers.is_empty() {
            attempt % (self.learners.len() + 1) < self.learners.len()
        } else {
            attempt % 2 == usize::from(!is_long)
        };
        if is_learners_turn && !self.learners.is_empty() {
            return self.ask_next_learner(now, out);
        }
        // While the leader waits for a quorum, the acceptors would only send the same votes again.
        let is_unchosen = self.catch_up.unchosen.take() == Some(from_slot);
        if !is_unchosen || attempt < FETCHES_PER_ROUND || planted(Bug::FetchUnchosen) {
            self.fetch_votes(now, out);
        }
    }

    fn fetch_votes(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.catch_up.pace.votes_wanted_since.get_or_insert(now);
        let from_slot = self.delivered_slot().next();
        out.push(Effect::Event(Event::Fetches { slot: from_slot, peer: None }));
        for acceptor in self.acceptors() {
            out.push(Effect::Send(Outbound::Acceptor(acceptor, ToAcceptor::Fetch { from_slot })));
        }
    }

    fn ask_next_learner(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let turn = self.catch_up.learners_asked % self.learners.len();
        self.catch_up.learners_asked += 1;
        if let Some(learner) = self.learners.iter().copied().nth(turn) {
            self.fetch_entries(now, learner, out);
        }
    }

    /// Whether to ask the other learners for entries before the snapshot of this one is taken. If
    /// it offers one again, they were asked in the meantime, and none has sent any.
    pub(super) fn asks_others_first(&mut self, now: Instant, learner: LearnerId) -> bool {
        let is_first = self.catch_up.offers.insert(learner);
        let asks = is_first && !self.learners.is_subset(&self.catch_up.offers);
        if asks {
            self.catch_up.fetch_at = now;
            // The next turn must be a learner's. Votes would bring all that the snapshot saves.
            // But if a snapshot was just put off, only the acceptors may be able to help.
            let is_put_off = self.learners.iter().any(|it| self.mending.shuns(now, *it));
            if self.catch_up.offers.len() == 1
                && self.catch_up.trimmed <= self.delivered_slot()
                && (!is_put_off || planted(Bug::TakeOffersForEver))
                && !planted(Bug::FetchDespiteOffer)
            {
                self.catch_up.attempts = 0;
            }
        }
        asks
    }

    pub(super) fn fetch_entries(
        &mut self,
        now: Instant,
        learner: LearnerId,
        out: &mut Vec<Effect>,
    ) {
        self.catch_up.on_request(now, self.config.settings.resend);
        self.catch_up.pace.asked_at = now;
        self.catch_up.pace.has_asked_learner = true;
        self.catch_up.pace.awaits_learner = true;
        self.catch_up.pace.next_page = None;
        let from_slot = self.delivered_slot().next();
        out.push(Effect::Event(Event::Fetches { slot: from_slot, peer: Some(learner.node()) }));
        let part = self.next_part(learner);
        let fetch = ToLearner::FetchEntries { learner: self.config.me, from_slot, part };
        out.push(Effect::Send(Outbound::Learner(learner, fetch)));
    }

    pub(super) fn on_votes(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        votes: Vec<Accepted>,
        next_slot: Option<Slot>,
        trimmed_slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        self.catch_up.trimmed = self.catch_up.trimmed.max(trimmed_slot);
        self.catch_up.aim(trimmed_slot);
        if let Some(more) = next_slot {
            self.catch_up.aim(more);
        }
        let before = self.delivered_slot();
        let has_more = next_slot.is_some();
        // A page is bounded, and votes beyond the window would only come again. But after a gap or
        // in a pause, one page after the other would pile up.
        let is_of_use = trimmed_slot <= before && !self.mending.is_paused;
        let window_end = before.next().plus(self.window_slots());
        for accepted in votes {
            self.catch_up.aim(accepted.slot);
            if accepted.slot <= before || accepted.slot >= window_end && !is_of_use {
                continue;
            }
            let Accepted { slot, ballot, ref batch } = accepted;
            self.votes.count(Vote { acceptor, slot, ballot, digest: batch.digest() });
            self.votes.keep(accepted);
        }
        self.deliver(now, out);
        self.catch_up.pace.has_more_pages |= has_more;
        // If the page helped and there are more, request the next one at once.
        if has_more && self.delivered_slot() > before {
            // Each acceptor would send every page. But the learners may be down.
            let Pace { has_asked_learner, asked_at, .. } = self.catch_up.pace;
            let is_due = !has_asked_learner
                || now.since(asked_at) >= self.config.settings.resend * WAIT_FACTOR_MAX;
            if is_due && !self.learners.is_empty() && !planted(Bug::FetchFromAll) {
                self.ask_next_learner(now, out);
            } else if self.catch_up.pace.awaits_learner {
                self.catch_up.on_request(now, self.config.settings.resend);
                self.fetch_votes(now, out);
            } else {
                self.fetch(now, out);
            }
        }
    }

    pub(super) fn on_entries(
        &mut self,
        now: Instant,
        learner: LearnerId,
        entries: Vec<Accepted>,
        delivered_slot: Slot,
        out: &mut Vec<Effect>,
    ) {
        self.catch_up.aim(delivered_slot);
        self.catch_up.pace.awaits_learner = false;
        if self.mending.is_paused && learner != self.config.me {
            return;
        }
        let (before, index_before) = (self.delivered_slot(), self.delivered_index());
        let bytes = entries.iter().map(|entry| entry.batch.len()).sum();
        let mut notices = BTreeMap::new();
        for entry in entries {
            // Another learner delivers only chosen values. Take only the next slot, so that there
            // is no gap.
            let is_next = entry.slot == self.delivered_slot().next() || planted(Bug::TakeAnyEntry);
            if is_next && !self.deliver_one(now, (entry.ballot, entry.batch), &mut notices, out) {
                return;
            }
        }
        let (after, index) = (self.delivered_slot(), self.delivered_index());
        if after == before {
            if delivered_slot <= before {
                // This learner has nothing new either, so ask the next one at once.
                self.catch_up.fetch_at = now;
            }
            return;
        }
        // For old slots, the gateways need no notice: the other learner has notified them, or they
        // have asked again.
        if delivered_slot.beyond(after) <= self.config.settings.window_slots {
            self.confirm(notices, out);
        }
        // This learner still has the slots, so no snapshot is needed.
        out.extend(self.arriving.take().map(|_| Effect::DropParts));
        self.votes.forget_through(after);
        self.catch_up.on_progress(now);
        self.reads.release(after, index, out);
        self.share_checkpoints(out);
        let first_page = self.catch_up.pace.pages.take().map_or(now, |(first, _)| first);
        if delivered_slot > after {
            self.catch_up.pace.pages = Some((first_page, now));
            self.catch_up.pace.has_more_pages = true;
            let target = self.catch_up.target;
            let values = (index.beyond(index_before), self.catch_up.target_index.beyond(index));
            let slots = (after.beyond(before), target.beyond(after));
            let is_known = values.0 > 0 && values.1 > 0;
            let (part, left) = if is_known { values } else { slots };
            // This is unknown until an acceptor has said what it has trimmed.
            let trimmed = Some(self.catch_up.trimmed).filter(|slot| *slot > Slot::ZERO);
            let held_slots = trimmed.map_or(0, |slot| target.beyond(slot.max(self.durable)));
            let page = EntriesPage { bytes, part, left, held_slots };
            // Pages with only keys come at full speed (ADR 0018).
            let pause = if index == index_before {
                Duration::ZERO
            } else {
                self.catch_up.pace.pause_after(page, now, &self.config.settings)
            };
            if pause.is_zero() {
                self.fetch_entries(now, learner, out);
            } else {
                self.catch_up.pace.next_page = Some((now + pause, learner));
                // Do not ask anybody else during the pause.
                self.catch_up.fetch_at = now + pause + self.config.settings.resend;
                self.catch_up.stuck_since = now + pause;
            }
        }
    }
}
