//! Keeps the leader on a busy computer, where processes stand still for a moment.
//!
//! A proposer blames nobody for the time in which it stood still itself. And when a node is heard
//! again after a silence that caused an election, or nearly did, the timeout grows for a while. A
//! process that dies breaks its links, so no timeout delays that failover.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::paxos::proposer::ProposerSettings;
use crate::types::{Ballot, Bug, Instant, NodeId, planted};

/// A timer that rings so much too late shows that the process stood still.
const STALL_MIN: Duration = Duration::from_millis(20);

/// After a longer silence, an election was not needless.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The timeout grows at most by this factor, and at most to [`GROWN_MAX`].
const GROWTH_MAX: u32 = 4;

/// A failover must still end before the gateways consider themselves cut off.
const GROWN_MAX: Duration = Duration::from_secs(1);

/// The configured timeout holds again after so long without a long silence.
const GROWN_FOR: Duration = Duration::from_secs(600);

/// The stalls that a proposer has noticed.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    /// The last heartbeat, or answer to one, of each node whose link has not broken since.
    heard: BTreeMap<NodeId, (Ballot, Instant)>,
    grown: Duration,
    grown_until: Instant,
    /// Whether this follower has put off an election since the last heartbeat.
    has_put_off: bool,
}

impl Stalls {
    /// The election timeout at `now`.
    pub(crate) fn timeout(&self, now: Instant, settings: &ProposerSettings) -> Duration {
        if now >= self.grown_until || planted(Bug::KeepShortTimeout) {
            return settings.timeout;
        }
        self.grown.clamp(settings.timeout, settings.timeout * GROWTH_MAX)
    }

    /// `node` has sent a heartbeat with `ballot`, or has answered one.
    pub(crate) fn on_heard(
        &mut self,
        now: Instant,
        (node, ballot): (NodeId, Ballot),
        settings: &ProposerSettings,
    ) {
        self.has_put_off = false;
        let before = self.heard.insert(node, (ballot, now)).filter(|(same, _)| *same == ballot);
        let silence = before.map_or(Duration::ZERO, |(_, at)| now.since(at));
        if silence > settings.timeout * 2 / 3 && silence <= SILENCE_MAX {
            self.grown = self.timeout(now, settings).max(silence * 2).min(GROWN_MAX);
            self.grown_until = now + GROWN_FOR;
        }
    }

    /// The same for an answer that does not name the ballot.
    pub(crate) fn on_heard_again(
        &mut self,
        now: Instant,
        node: NodeId,
        settings: &ProposerSettings,
    ) {
        if let Some(&(ballot, _)) = self.heard.get(&node) {
            self.on_heard(now, (node, ballot), settings);
        }
    }

    /// The silence of `node` is no stall.
    pub(crate) fn on_link_down(&mut self, node: NodeId) {
        self.heard.remove(&node);
    }

    /// Whether a follower puts off the election that was `due`, because it stood still. Heartbeats
    /// may wait in its sockets. It does so once, or a slow process would never elect anybody.
    pub(crate) fn puts_off(&mut self, now: Instant, due: Instant) -> bool {
        stall(now, due).is_some()
            && !std::mem::replace(&mut self.has_put_off, true)
            && !planted(Bug::BlameLeader)
    }
}

/// For how long the process stood still, if it handles at `now` what was `due` earlier.
pub(crate) fn stall(now: Instant, due: Instant) -> Option<Duration> {
    Some(now.since(due)).filter(|late| *late >= STALL_MIN)
}
