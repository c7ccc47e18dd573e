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
const RETRY_DIVISOR: u32 = 20;

/// After each pass over all learners, a new channel gets one more failover timeout in which to
/// confirm, up to this many. So a node also finds a hub on a slow network.
const ATTEMPT_TIMEOUTS_MAX: u32 = 4;

/// Confirmations queue behind events on the channel. While events keep arriving, a hub may go
/// without confirming for up to this many failover timeouts.
const BUSY_TIMEOUTS_MAX: u32 = 5;

/// The channels of a client node: the serving channel, and a candidate that may replace it.
#[derive(Debug)]
pub(super) struct Failover {
    timeout: Duration,
    /// The learners that have a hub, in order of preference.
    learners: Vec<LearnerId>,
    /// The learners that were already tried in this pass, including the serving learner.
    tried: BTreeSet<LearnerId>,
    serving: Option<Channel>,
    /// A new channel whose hub has not confirmed yet.
    candidate: Option<Channel>,
    /// When to try the next learner, unless a hub confirms before.
    attempt_at: Instant,
    /// When the current search for a hub began. `None` while the serving hub confirms in time.
    searching_since: Option<Instant>,
    /// How many passes over all learners the current search has completed, up to a cap.
    passes: u32,
    /// When the serving hub last confirmed.
    confirmed_at: Instant,
    last_id: ChannelId,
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
            tried: BTreeSet::new(),
            serving: None,
            candidate: None,
            attempt_at: Instant::default(),
            searching_since: None,
            passes: 0,
            confirmed_at: Instant::default(),
            last_id: ChannelId(0),
        }
    }

    pub(super) fn set_learners(&mut self, learners: Vec<LearnerId>) {
        self.learners = learners;
    }

    /// The channel that carries the watches.
    pub(super) fn serving(&self) -> Option<ChannelId> {
        self.serving.map(|channel| channel.id)
    }

    /// Returns how long the node has been searching for a hub, or `None` if it is not searching.
    pub(super) fn searching_for(&self, now: Instant) -> Option<Duration> {
        self.searching_since.map(|since| now.since(since))
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.attempt_at
    }

    /// Connects to the next learner if the serving hub or the candidate has not confirmed in time.
    pub(super) fn search(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.attempt_at {
            return;
        }
        self.searching_since.get_or_insert(now);
        close(self.candidate.take(), out);
        if self.learners.iter().all(|learner| self.tried.contains(learner)) {
            self.tried.clear();
            self.passes = self.passes.saturating_add(1).min(ATTEMPT_TIMEOUTS_MAX - 1);
        }
        self.attempt_at = now + self.timeout * (1 + self.passes);
        let Some(&learner) = self.learners.iter().find(|learner| !self.tried.contains(learner))
        else {
            // No learner with a hub is known yet.
            return;
        };
        self.tried.insert(learner);
        self.last_id.0 += 1;
        self.candidate = Some(Channel { id: self.last_id, learner });
        out.push(Effect::Connect(self.last_id, learner));
    }

    /// Handles a confirmation on the channel `id`. Returns `true` if that was the candidate, which
    /// now replaces the serving channel.
    pub(super) fn on_confirmed(
        &mut self,
        now: Instant,
        id: ChannelId,
        out: &mut Vec<Effect>,
    ) -> bool {
        let successor = self.candidate.take_if(|channel| channel.id == id);
        if let Some(successor) = successor {
            close(self.serving.replace(successor), out);
        }
        if let Some(serving) = self.serving.filter(|channel| channel.id == id) {
            close(self.candidate.take(), out);
            self.tried = BTreeSet::from([serving.learner]);
            self.attempt_at = now + self.timeout;
            self.searching_since = None;
            self.passes = 0;
            self.confirmed_at = now;
        }
        successor.is_some()
    }

    /// Postpones the failover, because events have arrived on the serving channel. See
    /// [`BUSY_TIMEOUTS_MAX`].
    pub(super) fn on_events(&mut self, now: Instant) {
        if self.searching_since.is_none() {
            let latest = self.confirmed_at + self.timeout * BUSY_TIMEOUTS_MAX;
            self.attempt_at = latest.min(now + self.timeout);
        }
    }

    /// Handles the failure of the channel `id`. Returns whether it was the serving channel.
    pub(super) fn on_disconnected(&mut self, now: Instant, id: ChannelId) -> bool {
        if self.candidate.take_if(|channel| channel.id == id).is_some() {
            self.attempt_at = now + self.timeout / RETRY_DIVISOR;
        }
        let was_serving = self.serving.take_if(|channel| channel.id == id).is_some();
        if was_serving && self.candidate.is_none() {
            self.attempt_at = now;
        }
        was_serving
    }

    /// Closes all channels. The next search begins with the most preferred learner.
    pub(super) fn stop(&mut self, out: &mut Vec<Effect>) {
        close(self.serving.take(), out);
        close(self.candidate.take(), out);
        self.tried.clear();
        self.attempt_at = Instant::default();
        self.searching_since = None;
        self.passes = 0;
    }
}

fn close(channel: Option<Channel>, out: &mut Vec<Effect>) {
    out.extend(channel.map(|channel| Effect::Disconnect(channel.id)));
}
