//! Avoids needless elections on a busy computer, where a process can stall for a moment.
//!
//! To a timeout, a stalled process looks like a failed one. So a proposer does not count its own
//! stalls as silence of other nodes. And when a node is heard again after a silence that caused an
//! election, or nearly did, the election timeout grows for a while. The longer timeout does not
//! delay the failover from a process that has died, because its links break.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::paxos::proposer::ProposerSettings;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Instant, NodeId};

/// A timer that fires at least this late shows that the process was stalled.
const STALL_DURATION_MIN: Duration = Duration::from_millis(20);

/// A gap between heartbeats that is longer than this is a real outage, and does not make the
/// election timeout grow.
const STALL_SILENCE_MAX: Duration = Duration::from_secs(2);

/// After stalls, the election timeout grows at most by this factor, and at most to
/// [`GROWN_TIMEOUT_MAX`].
const TIMEOUT_GROWTH_FACTOR_MAX: u32 = 4;

/// The upper limit of an election timeout that has grown after stalls. A failover must still finish
/// before the client nodes consider themselves cut off from the leader.
const GROWN_TIMEOUT_MAX: Duration = Duration::from_secs(1);

/// A grown election timeout returns to its configured value after this much time without a long gap
/// between heartbeats.
const GROWN_TIMEOUT_LIFETIME: Duration = Duration::from_secs(600);

/// The short pauses of busy processes that a proposer has noticed, and the election timeout that
/// follows from them.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    /// The ballot and the arrival time of the last heartbeat, or reply to a heartbeat, from each
    /// node. A node's entry is removed when its link breaks.
    last_heartbeats: BTreeMap<NodeId, (Ballot, Instant)>,
    /// The lengthened election timeout that applies after a stall, until `grown_until`.
    grown_timeout: Duration,
    /// When the election timeout returns to its configured value.
    grown_until: Instant,
    /// Whether this follower has postponed an election since the last heartbeat.
    has_postponed_election: bool,
}

impl Stalls {
    /// Returns the election timeout at `now`.
    pub(crate) fn election_timeout(&self, now: Instant, settings: &ProposerSettings) -> Duration {
        if now >= self.grown_until || planted(Bug::KeepShortTimeout) {
            return settings.timeout;
        }
        self.grown_timeout.clamp(settings.timeout, settings.timeout * TIMEOUT_GROWTH_FACTOR_MAX)
    }

    /// Records that `node` has sent a heartbeat with `ballot`, or has replied to one. If that ends
    /// a long silence under the same ballot, the timeout grows to twice that silence.
    pub(crate) fn on_heartbeat_or_ack(
        &mut self,
        now: Instant,
        node: NodeId,
        ballot: Ballot,
        settings: &ProposerSettings,
    ) {
        self.has_postponed_election = false;
        let previous = self
            .last_heartbeats
            .insert(node, (ballot, now))
            .filter(|(earlier, _)| *earlier == ballot);
        let silence = previous.map_or(Duration::ZERO, |(_, at)| now.since(at));
        if silence > settings.timeout * 2 / 3 && silence <= STALL_SILENCE_MAX {
            self.grown_timeout =
                self.election_timeout(now, settings).max(silence * 2).min(GROWN_TIMEOUT_MAX);
            self.grown_until = now + GROWN_TIMEOUT_LIFETIME;
        }
    }

    /// Like [`Self::on_heartbeat_or_ack`], for a reply that does not name the ballot of the
    /// heartbeat.
    pub(crate) fn on_ack_without_ballot(
        &mut self,
        now: Instant,
        node: NodeId,
        settings: &ProposerSettings,
    ) {
        if let Some(&(ballot, _)) = self.last_heartbeats.get(&node) {
            self.on_heartbeat_or_ack(now, node, ballot, settings);
        }
    }

    /// Forgets the last heartbeat of `node`, so that the silence on its broken link is not mistaken
    /// for a stalled process.
    pub(crate) fn on_link_down(&mut self, node: NodeId) {
        self.last_heartbeats.remove(&node);
    }

    /// Returns whether a follower should postpone the election that was `due`, because its own
    /// process was stalled and heartbeats may be waiting in its sockets. Returns `true` only once
    /// after each heartbeat, or a slow process would never start an election.
    pub(crate) fn should_postpone_election(&mut self, now: Instant, due: Instant) -> bool {
        stall_duration(now, due).is_some()
            && !std::mem::replace(&mut self.has_postponed_election, true)
            && !planted(Bug::BlameLeader)
    }
}

/// Returns for how long this process was stalled, judging by a timer that was `due` earlier and is
/// handled only `now`. Returns `None` for an ordinary delay.
pub(crate) fn stall_duration(now: Instant, due: Instant) -> Option<Duration> {
    Some(now.since(due)).filter(|late| *late >= STALL_DURATION_MIN)
}
