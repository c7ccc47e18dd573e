//! Chooses the learner whose hub serves this client node.
//!
//! A hub serves for as long as it confirms with a quorum. When it stops, the node tries one learner
//! after the other. It keeps the old channel until another hub has confirmed, because the pause may
//! have been its own.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Effect;
use crate::types::{Instant, LearnerId};
use crate::watch::{ChannelId, Settings};

/// After a channel has failed, the next attempt waits for this part of the failover timeout.
const RETRY_DIVISOR: u32 = 20;

/// After each pass over all learners, a new channel gets one more failover timeout to confirm, up
/// to this many. So a node finds a hub on a slow network too.
const ATTEMPT_TIMEOUTS_MAX: u32 = 4;

/// Confirmations wait behind events. While these arrive, a hub keeps its channel for up to this
/// many failover timeouts.
const BUSY_TIMEOUTS_MAX: u32 = 5;

/// The channels of a client node: the one that serves, and the one that it tries.
#[derive(Debug)]
pub(super) struct Failover {
    timeout: Duration,
    /// The best one first.
    learners: Vec<LearnerId>,
    /// The learners whose turn is over, including the one that serves.
    tried: BTreeSet<LearnerId>,
    serving: Option<Channel>,
    candidate: Option<Channel>,
    /// When to try the next learner, unless a hub confirms before.
    attempt_at: Instant,
    /// When the first attempt after the last confirmation began.
    searching_since: Option<Instant>,
    /// How many passes over all learners have ended since then.
    passes: u32,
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

    /// For how long the node has been looking for a hub, if it is.
    pub(super) fn searching_for(&self, now: Instant) -> Option<Duration> {
        self.searching_since.map(|since| now.since(since))
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.attempt_at
    }

    /// Tries the next learner, if it is time for that.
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
        let Some(&learner) = self.learners.iter().find(|it| !self.tried.contains(it)) else {
            return;
        };
        self.tried.insert(learner);
        self.last_id.0 += 1;
        self.candidate = Some(Channel { id: self.last_id, learner });
        out.push(Effect::Connect(self.last_id, learner));
    }

    /// The hub of a channel has confirmed. Returns whether that channel takes over.
    pub(super) fn on_confirmed(
        &mut self,
        now: Instant,
        id: ChannelId,
        out: &mut Vec<Effect>,
    ) -> bool {
        let successor = self.candidate.take_if(|it| it.id == id);
        if let Some(successor) = successor {
            close(self.serving.replace(successor), out);
        }
        if let Some(serving) = self.serving.filter(|it| it.id == id) {
            close(self.candidate.take(), out);
            self.tried = BTreeSet::from([serving.learner]);
            self.attempt_at = now + self.timeout;
            (self.searching_since, self.passes, self.confirmed_at) = (None, 0, now);
        }
        successor.is_some()
    }

    /// Events have arrived on the channel that serves.
    pub(super) fn on_events(&mut self, now: Instant) {
        if self.searching_since.is_none() {
            let latest = self.confirmed_at + self.timeout * BUSY_TIMEOUTS_MAX;
            self.attempt_at = latest.min(now + self.timeout);
        }
    }

    /// A channel has failed. Returns whether it carried the watches.
    pub(super) fn on_disconnected(&mut self, now: Instant, id: ChannelId) -> bool {
        if self.candidate.take_if(|it| it.id == id).is_some() {
            self.attempt_at = now + self.timeout / RETRY_DIVISOR;
        }
        let has_served = self.serving.take_if(|it| it.id == id).is_some();
        if has_served && self.candidate.is_none() {
            self.attempt_at = now;
        }
        has_served
    }

    /// Closes all channels. The next search begins with the best learner.
    pub(super) fn stop(&mut self, out: &mut Vec<Effect>) {
        close(self.serving.take(), out);
        close(self.candidate.take(), out);
        self.tried.clear();
        self.attempt_at = Instant::default();
        (self.searching_since, self.passes) = (None, 0);
    }
}

fn close(channel: Option<Channel>, out: &mut Vec<Effect>) {
    out.extend(channel.map(|channel| Effect::Disconnect(channel.id)));
}
