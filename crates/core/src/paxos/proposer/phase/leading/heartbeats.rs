//! Sends the leader's heartbeats, and keeps track of the acceptors that still reply.
//!
//! Heartbeats keep the other proposers from starting an election, and tell gateways and learners
//! who leads. So a leader that has lost its quorum must notice that and stop sending them, even if
//! it has no command to propose.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::paxos::message::{
    JournalPressure, Outbound, ToAcceptor, ToGateway, ToLearner, ToPreVoteResponder,
};
use crate::paxos::proposer::Effect;
use crate::paxos::proposer::shared::{Shared, Voters, stall_duration};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Ballot, Instant, LearnerId, Quorum, Slot, Tally};

/// The leader's heartbeat timer, and the replies of the acceptors.
#[derive(Debug)]
pub(super) struct Heartbeats {
    /// When the next heartbeat must be sent.
    due_at: Instant,
    /// When each acceptor last replied. If the leader's own process stalls, these times are moved
    /// forward by the stall, so that the acceptors do not seem silent.
    heard_at: BTreeMap<AcceptorId, Instant>,
    /// How full each acceptor's journal was at its last reply to a heartbeat.
    journal_pressure: BTreeMap<AcceptorId, JournalPressure>,
}

impl Heartbeats {
    pub(super) fn new(now: Instant, acceptors: &BTreeSet<AcceptorId>) -> Self {
        // Count all acceptors as just heard. A quorum has replied in phase 1, and the others get
        // one timeout before they count as silent.
        let heard_at = acceptors.iter().map(|&acceptor| (acceptor, now)).collect();
        Self { due_at: now, heard_at, journal_pressure: BTreeMap::new() }
    }

    /// Returns when the next heartbeat is due.
    pub(super) const fn due_at(&self) -> Instant {
        self.due_at
    }

    /// Makes the next heartbeat due no later than `latest`. `adjust_time` may move the recorded
    /// time of each acceptor's last reply forward.
    pub(super) fn on_settings(&mut self, latest: Instant, adjust_time: impl Fn(&mut Instant)) {
        self.due_at = self.due_at.min(latest);
        self.heard_at.values_mut().for_each(adjust_time);
    }

    /// Records how full the journal of `acceptor` is.
    pub(super) fn on_journal_pressure(
        &mut self,
        acceptor: AcceptorId,
        journal_pressure: JournalPressure,
    ) {
        self.journal_pressure.insert(acceptor, journal_pressure);
    }

    /// Updates `heard_at` from `voters`, which records the acceptors' replies to requests other
    /// than heartbeats.
    pub(super) fn merge_reply_times(&mut self, voters: &Voters) {
        for (acceptor, replied_at) in voters.last_reply_times() {
            let heard_at = self.heard_at.entry(acceptor).or_insert(replied_at);
            *heard_at = replied_at.max(*heard_at);
        }
    }

    /// Returns for how long this process was stalled, if the heartbeat is clearly overdue.
    pub(super) fn own_stall_duration(&self, now: Instant) -> Option<Duration> {
        stall_duration(now, self.due_at)
    }

    /// Moves the time of each acceptor's last reply forward by `stall`. The leader's process was
    /// stalled for that long, so the acceptors had nothing to reply to.
    pub(super) fn discount_stall(&mut self, now: Instant, stall: Duration) {
        for heard_at in self.heard_at.values_mut() {
            *heard_at = now.min(*heard_at + stall);
        }
    }

    /// Returns the acceptors that have replied within `timeout`. An acceptor that has lost its
    /// directory is left out: it replies with its identity, but never votes.
    pub(super) fn responsive_acceptors(
        &self,
        now: Instant,
        timeout: Duration,
        voters: &Voters,
    ) -> Tally {
        let recent = self.heard_at.iter().filter(|&(_, &heard_at)| now.since(heard_at) <= timeout);
        recent.map(|(&acceptor, _)| acceptor).filter(|&id| !voters.has_lost_directory(id)).collect()
    }

    /// Returns the lagging learners that keep the acceptors from trimming their full journals.
    /// Returns `None` while a phase-2 quorum of acceptors still has space.
    pub(super) fn learners_blocking_journals(
        &self,
        quorum: &Quorum,
    ) -> Option<BTreeSet<LearnerId>> {
        let has_space = |id: &AcceptorId| !self.journal_pressure.get(id).is_some_and(|it| it.full);
        let with_space: Tally = quorum.acceptors().iter().copied().filter(has_space).collect();
        if quorum.is_phase2(&with_space) {
            return None;
        }
        Some(
            self.journal_pressure
                .values()
                .flat_map(|journal_pressure| journal_pressure.lagging.iter().copied())
                .collect(),
        )
    }

    /// Sends a heartbeat to every other node, and schedules the next one.
    pub(super) fn send(
        &mut self,
        shared: &Shared,
        now: Instant,
        ballot: Ballot,
        first_unchosen: Slot,
        out: &mut Vec<Effect>,
    ) {
        let settings = &shared.config.settings;
        self.due_at = now + settings.heartbeat;
        for &acceptor in shared.cluster.acceptors() {
            // A silent acceptor may have lost its directory. Keep asking for its identity, because
            // earlier requests may have been lost too.
            let heard_at = self.heard_at.get(&acceptor);
            if heard_at.is_none_or(|&heard_at| now.since(heard_at) > settings.timeout) {
                let identify = ToAcceptor::Identify { nonce: 0 };
                out.push(Effect::Send(Outbound::Acceptor(acceptor, identify)));
            }
            out.push(Effect::Send(Outbound::Witness(
                acceptor,
                ToPreVoteResponder::Heartbeat { ballot },
            )));
        }
        inform_removed_acceptors(shared, out);
        let peers = shared.cluster.peers();
        out.extend(peers.heartbeats(ballot));
        for &learner in &peers.learners {
            let heartbeat = ToLearner::Heartbeat { ballot, first_unchosen };
            out.push(Effect::Send(Outbound::Learner(learner, heartbeat)));
        }
        announce_to_gateways(shared, ballot, out);
    }
}

/// Tells all gateways who leads, and which format version is in force.
pub(super) fn announce_to_gateways(shared: &Shared, ballot: Ballot, out: &mut Vec<Effect>) {
    let format = shared.log.format().unwrap_or_default();
    for &gateway in &shared.cluster.peers().gateways {
        out.push(Effect::Send(Outbound::Gateway(gateway, ToGateway::Leading { ballot, format })));
    }
}

/// Asks each connected acceptor that is not a member for its epoch, and sends it the current epoch
/// while it is behind. Call this repeatedly, because any of these messages may be lost.
///
/// A removed acceptor may have missed the announcement of its removal, and gets no other messages.
/// Its votes no longer count, but it would keep passing the health check of a voting machine.
fn inform_removed_acceptors(shared: &Shared, out: &mut Vec<Effect>) {
    let cluster = &shared.cluster;
    let epoch = cluster.epoch();
    if epoch.number() == 1 || planted(Bug::IgnoreRemovedAcceptor) {
        return;
    }
    let non_members = cluster.peers().acceptors.difference(cluster.acceptors());
    for &acceptor in non_members.filter(|acceptor| cluster.is_connected(acceptor.node())) {
        let is_too_old =
            cluster.readable_format(acceptor.node()).is_some_and(|format| format < epoch.format());
        let message = match shared.voters.is_non_member_behind(acceptor) {
            None => ToAcceptor::Identify { nonce: 0 },
            Some(true) if !is_too_old => ToAcceptor::Begun { epoch: epoch.clone() },
            Some(_) => continue,
        };
        out.push(Effect::Send(Outbound::Acceptor(acceptor, message)));
    }
}
