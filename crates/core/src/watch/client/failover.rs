//! Chooses the learner whose *hub*, its server for watches, serves this client node.
//!
//! A hub that is cut off from the cluster sends no events, which looks the same as an idle store.
//! So a hub serves only as long as it keeps confirming with a quorum that it is up to date. When
//! the confirmations stop, the node tries one learner after another. It keeps the old channel until
//! another hub has confirmed, because the node itself may have been paused.
//!
//! The node also leaves a hub that works, if another learner is clearly faster. That move needs a
//! confirmation of the new hub too.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Effect;
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, LearnerId};
use crate::watch::{ChannelId, Settings};

/// After a connection to a new learner has failed, the next attempt waits for the failover timeout
/// divided by this.
const RETRY_DELAY_DIVISOR: u32 = 20;

/// The longest wait for a newly connected learner to confirm that it is up to date, in failover
/// timeouts. The wait begins at one timeout, and grows by one each time all learners have been
/// tried. So a node also finds a learner on a slow network.
const TIMEOUTS_PER_CONNECT_ATTEMPT_MAX: u32 = 4;

/// While events keep arriving, a learner may go this many failover timeouts without confirming that
/// it is up to date. Its confirmations may be queued behind the events.
const TIMEOUTS_WITHOUT_CONFIRMATION_MAX: u32 = 5;

/// Attempts to move to a faster learner are at least this many failover timeouts apart, because
/// each move creates all watches again.
const TIMEOUTS_BETWEEN_MOVES: u32 = 10;

/// Chooses the learner that serves a client node's watches. Holds the connection in use, and a
/// candidate that may replace it.
#[derive(Debug)]
pub(super) struct Failover {
    /// How long a learner may go without confirming that it is up to date.
    timeout: Duration,
    /// The learners that can serve watches, in order of preference.
    learners: Vec<LearnerId>,
    /// The learners that were already tried, including the serving learner. Cleared once all have
    /// been tried.
    tried_learners: BTreeSet<LearnerId>,
    /// The connection that carries the watches now.
    serving_channel: Option<Channel>,
    /// A new connection whose learner has not confirmed yet that it is up to date.
    candidate_channel: Option<Channel>,
    /// A connection to a faster learner, which is to replace a serving channel that still works.
    faster_channel: Option<Channel>,
    /// No connection to a faster learner is opened before this time.
    next_move_at: Instant,
    /// When to try the next learner, unless a connected one confirms before then that it is up to
    /// date.
    next_attempt_at: Instant,
    /// When the current search for another learner began. `None` while the serving learner confirms
    /// in time that it is up to date.
    searching_since: Option<Instant>,
    /// How many times the current search has gone through the whole list of learners, up to a cap.
    /// Each time lengthens the wait for a learner's confirmation.
    passes_over_all_learners: u32,
    /// When the serving learner last confirmed that it is up to date.
    confirmed_at: Instant,
    /// The id of the most recently opened connection to a learner. Ids are never reused.
    last_channel_id: ChannelId,
}

/// A connection to a learner that can serve watches.
#[derive(Debug, Clone, Copy)]
struct Channel {
    id: ChannelId,
    learner: LearnerId,
}

impl Failover {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            timeout: settings.failover_timeout,
            learners: Vec::new(),
            tried_learners: BTreeSet::new(),
            serving_channel: None,
            candidate_channel: None,
            faster_channel: None,
            next_move_at: Instant::default(),
            next_attempt_at: Instant::default(),
            searching_since: None,
            passes_over_all_learners: 0,
            confirmed_at: Instant::default(),
            last_channel_id: ChannelId(0),
        }
    }

    pub(super) fn set_learners(&mut self, learners: Vec<LearnerId>) {
        self.learners = learners;
    }

    /// The channel that carries the watches.
    pub(super) fn serving_channel(&self) -> Option<ChannelId> {
        self.serving_channel.map(|channel| channel.id)
    }

    /// The learner that serves the watches.
    pub(super) fn serving_learner(&self) -> Option<LearnerId> {
        self.serving_channel.map(|channel| channel.learner)
    }

    /// Returns whether `id` is the channel to a faster learner, which does not serve yet.
    pub(super) fn is_faster_channel(&self, id: ChannelId) -> bool {
        self.faster_channel.is_some_and(|channel| channel.id == id)
    }

    /// Connects to `faster`, a learner that is clearly faster than the serving one. Closes an
    /// earlier such connection if its learner is no longer the one to move to.
    pub(super) fn move_to(
        &mut self,
        now: Instant,
        faster: Option<LearnerId>,
        out: &mut Vec<Effect>,
    ) {
        close_channel(self.faster_channel.take_if(|it| Some(it.learner) != faster), out);
        if let Some(learner) = faster
            && self.serving_learner().is_some_and(|serving| serving != learner)
            && self.searching_since.is_none()
            && self.faster_channel.is_none()
            && now >= self.next_move_at
            && !planted(Bug::WatchAtSlowLearner)
        {
            self.next_move_at = now + self.timeout * TIMEOUTS_BETWEEN_MOVES;
            self.faster_channel = Some(self.connect(learner, out));
        }
    }

    /// Returns how long the node has been searching for a learner to serve its watches, or `None`
    /// if it is not searching.
    pub(super) fn search_duration(&self, now: Instant) -> Option<Duration> {
        self.searching_since.map(|since| now.since(since))
    }

    /// Returns when to call `try_next_learner_if_due`.
    pub(super) const fn deadline(&self) -> Instant {
        self.next_attempt_at
    }

    /// Connects to the next learner, if neither the serving learner nor the candidate has confirmed
    /// in time that it is up to date.
    pub(super) fn try_next_learner_if_due(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.next_attempt_at {
            return;
        }
        self.searching_since.get_or_insert(now);
        close_channel(self.faster_channel.take(), out);
        close_channel(self.candidate_channel.take(), out);
        if self.learners.iter().all(|learner| self.tried_learners.contains(learner)) {
            self.tried_learners.clear();
            self.passes_over_all_learners = self
                .passes_over_all_learners
                .saturating_add(1)
                .min(TIMEOUTS_PER_CONNECT_ATTEMPT_MAX - 1);
        }
        self.next_attempt_at = now + self.timeout * (1 + self.passes_over_all_learners);
        let Some(&learner) =
            self.learners.iter().find(|learner| !self.tried_learners.contains(learner))
        else {
            // No learner that can serve watches is known yet.
            return;
        };
        self.tried_learners.insert(learner);
        self.candidate_channel = Some(self.connect(learner, out));
    }

    /// Handles a learner's confirmation on the channel `id` that it is up to date. Returns `true`
    /// if that was the candidate channel or the faster one, which now replaces the serving channel.
    pub(super) fn on_confirmed(
        &mut self,
        now: Instant,
        id: ChannelId,
        out: &mut Vec<Effect>,
    ) -> bool {
        let candidate = self.candidate_channel.take_if(|channel| channel.id == id);
        let successor = candidate.or_else(|| self.faster_channel.take_if(|it| it.id == id));
        if let Some(successor) = successor {
            close_channel(self.serving_channel.replace(successor), out);
        }
        if let Some(serving) = self.serving_channel.filter(|channel| channel.id == id) {
            close_channel(self.candidate_channel.take(), out);
            self.tried_learners = BTreeSet::from([serving.learner]);
            self.next_attempt_at = now + self.timeout;
            self.searching_since = None;
            self.passes_over_all_learners = 0;
            self.confirmed_at = now;
        }
        successor.is_some()
    }

    /// Postpones the failover, because events have arrived on the serving channel. See
    /// [`TIMEOUTS_WITHOUT_CONFIRMATION_MAX`].
    pub(super) fn on_events(&mut self, now: Instant) {
        if self.searching_since.is_none() {
            let latest = self.confirmed_at + self.timeout * TIMEOUTS_WITHOUT_CONFIRMATION_MAX;
            self.next_attempt_at = latest.min(now + self.timeout);
        }
    }

    /// Handles the failure of the channel `id`. Returns whether it was the serving channel.
    pub(super) fn on_disconnected(&mut self, now: Instant, id: ChannelId) -> bool {
        self.faster_channel.take_if(|channel| channel.id == id);
        if self.candidate_channel.take_if(|channel| channel.id == id).is_some() {
            self.next_attempt_at = now + self.timeout / RETRY_DELAY_DIVISOR;
        }
        let was_serving = self.serving_channel.take_if(|channel| channel.id == id).is_some();
        if was_serving && self.candidate_channel.is_none() {
            self.next_attempt_at = now;
        }
        was_serving
    }

    /// Closes all channels. The next search begins with the most preferred learner.
    pub(super) fn close_all_channels(&mut self, out: &mut Vec<Effect>) {
        close_channel(self.serving_channel.take(), out);
        close_channel(self.candidate_channel.take(), out);
        close_channel(self.faster_channel.take(), out);
        self.tried_learners.clear();
        self.next_attempt_at = Instant::default();
        self.searching_since = None;
        self.passes_over_all_learners = 0;
    }

    fn connect(&mut self, learner: LearnerId, out: &mut Vec<Effect>) -> Channel {
        self.last_channel_id.0 += 1;
        out.push(Effect::Connect(self.last_channel_id, learner));
        Channel { id: self.last_channel_id, learner }
    }
}

fn close_channel(channel: Option<Channel>, out: &mut Vec<Effect>) {
    out.extend(channel.map(|channel| Effect::Disconnect(channel.id)));
}
