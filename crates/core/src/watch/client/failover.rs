//! Chooses the learner whose hub serves this client node.
//!
//! A hub that is cut off from the cluster sends no events, which looks the same as an idle store.
//! So a hub serves only as long as it keeps confirming with a quorum. When the confirmations stop,
//! the node tries one learner after another. It keeps the old channel until another hub has
//! confirmed, because the node itself may have been paused.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Effect;
use crate::types::{Instant, LearnerId};
use crate::watch::{ChannelId, Settings};

/// After a new channel has failed, the next attempt waits for the failover timeout divided by this.
const RETRY_DELAY_DIVISOR: u32 = 20;

/// After each pass over all learners, a new channel gets one more failover timeout in which to
/// confirm, up to this many. So a node also finds a hub on a slow network.
const TIMEOUTS_PER_CONNECT_ATTEMPT_MAX: u32 = 4;

/// Confirmations queue behind events on the channel. While events keep arriving, a hub may go
/// without confirming for up to this many failover timeouts.
const TIMEOUTS_WITHOUT_CONFIRMATION_MAX: u32 = 5;

/// The channels of a client node: the serving channel, and a candidate that may replace it.
#[derive(Debug)]
pub(super) struct Failover {
    timeout: Duration,
    /// The learners that have a hub, in order of preference.
    learners: Vec<LearnerId>,
    /// The learners that were already tried in this pass, including the serving learner.
    tried_learners: BTreeSet<LearnerId>,
    serving_channel: Option<Channel>,
    /// A new channel whose hub has not confirmed yet.
    candidate_channel: Option<Channel>,
    /// When to try the next learner, unless a hub confirms before.
    next_attempt_at: Instant,
    /// When the current search for a hub began. `None` while the serving hub confirms in time.
    searching_since: Option<Instant>,
    /// How many passes over all learners the current search has completed, up to a cap.
    passes_over_all_learners: u32,
    /// When the serving hub last confirmed.
    confirmed_at: Instant,
    last_channel_id: ChannelId,
}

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

    /// Returns how long the node has been searching for a hub, or `None` if it is not searching.
    pub(super) fn search_duration(&self, now: Instant) -> Option<Duration> {
        self.searching_since.map(|since| now.since(since))
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.next_attempt_at
    }

    /// Connects to the next learner if the serving hub or the candidate has not confirmed in time.
    pub(super) fn try_next_learner_if_due(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.next_attempt_at {
            return;
        }
        self.searching_since.get_or_insert(now);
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
            // No learner with a hub is known yet.
            return;
        };
        self.tried_learners.insert(learner);
        self.last_channel_id.0 += 1;
        self.candidate_channel = Some(Channel { id: self.last_channel_id, learner });
        out.push(Effect::Connect(self.last_channel_id, learner));
    }

    /// Handles a confirmation on the channel `id`. Returns `true` if that was the candidate, which
    /// now replaces the serving channel.
    pub(super) fn on_confirmed(
        &mut self,
        now: Instant,
        id: ChannelId,
        out: &mut Vec<Effect>,
    ) -> bool {
        let successor = self.candidate_channel.take_if(|channel| channel.id == id);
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
        self.tried_learners.clear();
        self.next_attempt_at = Instant::default();
        self.searching_since = None;
        self.passes_over_all_learners = 0;
    }
}

fn close_channel(channel: Option<Channel>, out: &mut Vec<Effect>) {
    out.extend(channel.map(|channel| Effect::Disconnect(channel.id)));
}
