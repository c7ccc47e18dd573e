//! The pre-vote responder: the part of an acceptor that tells proposers whether a leader is alive.
//!
//! A proposer that is cut off from the leader, or that has just started, would depose a healthy
//! leader if it ran phase 1 at once. So it first asks these responders, and starts an election only
//! if a quorum of them knows no leader. A responder never waits for the journal, so a slow disk
//! does not look like a dead node.

use std::time::Duration;

use super::message::{JournalPressure, Outbound, ToPreVoteResponder, ToProposer};
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Ballot, EpochId, Instant, Membership, NodeId, ProposerId, Relation,
};

/// The nonce of the `LeaderAlive` that is sent in reply to a replaced leader's heartbeat. No
/// `IsLeaderAlive` request has this nonce.
pub(super) const UNSOLICITED_REPLY_NONCE: u64 = 0;

/// The state of an acceptor that its pre-vote responder needs.
///
/// The responder must get a new copy after each journal sync, before the acceptor's replies are
/// sent. Otherwise a proposer could act on a promise that the responder does not know.
#[derive(Debug, Clone, Default)]
pub struct Voter {
    /// The epoch that the acceptor is in.
    pub membership: Option<Membership>,
    /// Whether the acceptor votes.
    pub votes: bool,
    /// The highest promised ballot.
    pub promised: Option<Ballot>,
    /// Whether the acceptor's journal is full.
    pub pressure: JournalPressure,
}

/// Tracks the leader's heartbeats, and replies to pre-vote requests.
///
/// The responder reports a leader only if all of this is true: the last heartbeat is not older than
/// the timeout, its ballot is not below the acceptor's promise, the link is up, and the leader has
/// not resigned. The one exception is the grace period after a start; see
/// [`PreVoteResponder::new`].
///
/// The caller passes each message to [`PreVoteResponder::answer`], and each broken link to
/// [`PreVoteResponder::on_link_down`]. The responder has no timer, and stores nothing on disk.
/// Safety never depends on its replies, only on promises.
#[derive(Debug, Clone)]
pub struct PreVoteResponder {
    /// The election timeout.
    timeout: Duration,
    /// The end of the grace period after a start. Until then, the responder claims that a leader is
    /// alive if there can be one, because the heartbeats of a healthy leader may not have arrived
    /// yet.
    assume_leader_until: Instant,
    /// The epoch in which the responder last replied.
    epoch: Option<EpochId>,
    /// The highest ballot that the acceptor is known to have promised.
    promised: Option<Ballot>,
    /// The ballot and the arrival time of the last heartbeat that was not ignored.
    last_heartbeat: Option<(Ballot, Instant)>,
    /// The highest ballot whose leader has resigned. Late heartbeats with this ballot do not count.
    highest_resigned_ballot: Option<Ballot>,
}

impl PreVoteResponder {
    /// Creates the responder of an acceptor that has just started. For a grace period of one
    /// `timeout`, it claims that a leader is alive, because the heartbeats of a healthy leader may
    /// not have arrived yet.
    #[must_use]
    pub fn new(now: Instant, timeout: Duration) -> Self {
        Self {
            timeout,
            assume_leader_until: now + timeout,
            epoch: None,
            promised: None,
            last_heartbeat: None,
            highest_resigned_ballot: None,
        }
    }

    /// Handles a message that the proposer `from` sent in `epoch`, and returns the reply, if any.
    /// `me` is the responder's acceptor, and `voter` its current state.
    pub fn answer(
        &mut self,
        now: Instant,
        (me, voter): (AcceptorId, &Voter),
        (from, epoch): (NodeId, Option<EpochId>),
        message: &ToPreVoteResponder,
    ) -> Option<Outbound> {
        let reply = |message| Some(Outbound::Proposer(ProposerId(from), message));
        let Some(membership) = &voter.membership else {
            // This acceptor has no epoch. If the sender is past the first epoch, the acceptor is a
            // new member that has missed the start of its epoch, so ask for it. Otherwise the
            // cluster is still being formed.
            return epoch.filter(|it| it.number > 1).and_then(|_| reply(ToProposer::AskEpoch));
        };
        // A heartbeat or a pre-vote is valid only within one epoch. Whichever side is behind must
        // catch up first.
        match membership.relation(epoch) {
            Relation::Same => {}
            Relation::Older => return reply(ToProposer::Epoch(Some(membership.epoch().clone()))),
            Relation::Newer => return reply(ToProposer::AskEpoch),
            Relation::Foreign => return None,
        }
        // An acceptor that does not vote must not look like part of a quorum.
        if !voter.votes {
            return None;
        }
        if self.epoch.is_some_and(|before| before != membership.id()) {
            // Begin a new grace period, so that the leader of the new epoch has time to appear.
            *self = Self::new(now, self.timeout);
        }
        self.epoch = Some(membership.id());
        self.promised = self.promised.max(voter.promised);
        match *message {
            ToPreVoteResponder::Heartbeat { ballot } => {
                self.on_heartbeat(now, ballot);
                if self.promised > Some(ballot) && self.leader(now).is_some() {
                    // The sender has been replaced, and its successor is alive. Report that,
                    // because an idle leader sends no `Accept` whose refusal would reveal it.
                    return reply(ToProposer::LeaderAlive {
                        acceptor: me,
                        nonce: UNSOLICITED_REPLY_NONCE,
                        led: true,
                        promised: self.promised,
                    });
                }
                let pressure = voter.pressure.clone();
                reply(ToProposer::HeartbeatAck { acceptor: me, ballot, pressure })
            }
            ToPreVoteResponder::IsLeaderAlive { nonce } => reply(ToProposer::LeaderAlive {
                acceptor: me,
                nonce,
                led: self.leader(now).is_some()
                    || now < self.assume_leader_until && self.may_have_other_leader_than(from),
                promised: self.promised,
            }),
            ToPreVoteResponder::Resign { ballot } => {
                self.on_resign(ballot);
                None
            }
        }
    }

    /// Changes the election timeout. A leader whose last heartbeat was within the old timeout
    /// remains the leader.
    pub fn set_timeout(&mut self, now: Instant, timeout: Duration) {
        // If the timeout gets shorter, treat the last heartbeat as just received, so that a live
        // leader does not expire at once. Do not do so otherwise, because repeated changes of the
        // settings would keep a dead leader alive.
        if timeout < self.timeout
            && let Some((_, at)) = &mut self.last_heartbeat
            && now.since(*at) <= self.timeout
        {
            *at = now;
        }
        self.timeout = timeout;
        self.assume_leader_until = self.assume_leader_until.min(now + timeout);
    }

    /// Records that the acceptor has promised `ballot`. Call this once the promise is on disk.
    pub fn on_promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(Some(ballot));
    }

    /// Records a heartbeat of the leader with `ballot`.
    pub fn on_heartbeat(&mut self, now: Instant, ballot: Ballot) {
        // Accept a heartbeat with a lower ballot only if the leader with the higher ballot has been
        // silent for a timeout.
        let is_better =
            |(last, at): (Ballot, Instant)| ballot >= last || now.since(at) > self.timeout;
        if self.last_heartbeat.is_none_or(is_better) {
            self.last_heartbeat = Some((ballot, now));
        }
    }

    /// Records that the leader with `ballot` has stopped leading.
    pub fn on_resign(&mut self, ballot: Ballot) {
        self.highest_resigned_ballot = self.highest_resigned_ballot.max(Some(ballot));
    }

    /// Records that the link from `node` is broken. If `node` is the leader, the responder forgets
    /// it at once, without waiting for the timeout.
    pub fn on_link_down(&mut self, node: NodeId) {
        if self.last_heartbeat.is_some_and(|(ballot, _)| ballot.proposer.node() == node) {
            self.last_heartbeat = None;
        }
    }

    /// The ballot of the leader, if there is one.
    #[must_use]
    pub fn leader(&self, now: Instant) -> Option<Ballot> {
        let (ballot, at) = self.last_heartbeat?;
        let is_fresh = now.since(at) <= self.timeout;
        let is_current =
            Some(ballot) >= self.promised && Some(ballot) > self.highest_resigned_ballot;
        (is_fresh && is_current).then_some(ballot)
    }

    /// Returns whether a leader is alive, or the grace period after the start is still running. A
    /// proposer must not start an election then.
    #[must_use]
    pub fn is_led(&self, now: Instant) -> bool {
        self.leader(now).is_some() || now < self.assume_leader_until
    }

    /// Returns the highest promised ballot that the responder knows of.
    #[must_use]
    pub fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// Returns whether a proposer other than `asker` may be the leader. Only then does a newly
    /// started responder assume that a leader is alive.
    ///
    /// A leader has the promises of a quorum, so at least one responder in every quorum knows its
    /// ballot. The exception is an epoch after the first, which has a leader before any promise is
    /// made.
    fn may_have_other_leader_than(&self, asker: NodeId) -> bool {
        let is_later = self.epoch.is_some_and(|epoch| epoch.number > 1);
        let is_rival = |promised: Ballot| promised.proposer.node() != asker;
        self.promised.map_or(is_later, is_rival) && !planted(Bug::ForgetLeaderAtStart)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::{acceptor, epoch, node, proposer, successor};
    use crate::types::{Incarnation, ProposerId};

    #[test]
    fn a_longer_timeout_does_not_repeat_the_wait_after_the_start() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut responder = PreVoteResponder::new(at(0), Duration::from_millis(300));
        assert!(!responder.is_led(at(60_000)));
        responder.set_timeout(at(60_000), Duration::from_secs(120));
        assert!(!responder.is_led(at(60_001)));
    }

    #[test]
    fn repeated_settings_do_not_keep_a_dead_leader() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let timeout = Duration::from_millis(300);
        let mut responder = PreVoteResponder::new(at(0), timeout);
        responder.on_heartbeat(at(1_000), Ballot::from_proposal_number(501).unwrap());
        for ms in [1_100, 1_200, 1_300] {
            responder.set_timeout(at(ms), timeout);
        }
        assert!(responder.is_led(at(1_300)) && !responder.is_led(at(1_301)));
    }

    const TIMEOUT: Duration = Duration::from_millis(300);

    fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    fn ballot(round: u64) -> Ballot {
        let proposer = ProposerId(NodeId::new(1).unwrap());
        Ballot { round, proposer, incarnation: Incarnation(1) }
    }

    fn just_started() -> PreVoteResponder {
        PreVoteResponder::new(at(0), TIMEOUT)
    }

    #[test]
    fn an_acceptor_that_has_missed_the_beginning_of_an_epoch_asks_for_it() {
        let second = Membership::new(successor(&epoch(), &[4, 5, 6], 9)).unwrap();
        let first = Membership::new(epoch()).unwrap();
        let heartbeat = ToPreVoteResponder::Heartbeat { ballot: ballot(5) };
        let reply_for = |mine: Option<&Membership>, theirs: &Membership| {
            let voter = Voter { membership: mine.cloned(), votes: true, ..Voter::default() };
            let sender = (node(1), Some(theirs.id()));
            just_started().answer(at(1), (acceptor(4), &voter), sender, &heartbeat)
        };
        let asks = Some(Outbound::Proposer(proposer(1), ToProposer::AskEpoch));
        assert_eq!(reply_for(Some(&first), &second), asks);
        assert_eq!(reply_for(None, &second), asks, "it is a new member");
        assert_eq!(reply_for(None, &first), None, "the cluster is being formed");
        let tells = ToProposer::Epoch(Some(second.epoch().clone()));
        assert_eq!(reply_for(Some(&second), &first), Some(Outbound::Proposer(proposer(1), tells)));
    }

    #[test]
    fn after_a_start_a_leader_is_assumed_for_one_timeout() {
        let responder = just_started();
        assert!(responder.is_led(at(299)));
        assert!(!responder.is_led(at(300)));
    }

    #[test]
    fn after_a_start_only_a_possible_rival_makes_a_proposer_wait() {
        let is_led = |epoch, promised, asker| {
            let membership = Membership::new(epoch).unwrap();
            let sender = (node(asker), Some(membership.id()));
            let membership = Some(membership);
            let voter = Voter { membership, votes: true, promised, ..Voter::default() };
            let request = ToPreVoteResponder::IsLeaderAlive { nonce: 1 };
            match just_started().answer(at(1), (acceptor(4), &voter), sender, &request) {
                Some(Outbound::Proposer(_, ToProposer::LeaderAlive { led, .. })) => led,
                other => panic!("{other:?}"),
            }
        };
        assert!(!is_led(epoch(), None, 1), "the cluster is new");
        assert!(!is_led(epoch(), Some(ballot(5)), 1), "it was the leader itself");
        assert!(is_led(epoch(), Some(ballot(5)), 2));
        assert!(is_led(successor(&epoch(), &[4, 5, 6], 9), None, 1));
    }

    #[test]
    fn a_heartbeat_counts_for_one_timeout() {
        let mut responder = just_started();
        responder.on_heartbeat(at(1000), ballot(5));
        assert!(responder.is_led(at(1300)));
        assert!(!responder.is_led(at(1301)));
    }

    #[test]
    fn a_shorter_timeout_keeps_a_leader_that_was_in_time() {
        let mut responder = just_started();
        responder.on_heartbeat(at(1000), ballot(5));
        responder.set_timeout(at(1290), TIMEOUT / 3);
        assert!(responder.is_led(at(1390)));
        assert!(!responder.is_led(at(1391)));
        responder.on_heartbeat(at(2000), ballot(5));
        responder.set_timeout(at(2101), TIMEOUT);
        assert!(responder.is_led(at(2300)));
        assert!(!responder.is_led(at(2301)));
    }

    #[test]
    fn a_heartbeat_below_the_promise_does_not_count() {
        let mut responder = just_started();
        responder.on_promise(ballot(6));
        responder.on_heartbeat(at(1000), ballot(5));
        assert!(!responder.is_led(at(1000)));
    }

    #[test]
    fn a_leader_counts_again_when_the_higher_ballot_is_silent() {
        let mut responder = just_started();
        responder.on_heartbeat(at(1000), ballot(6));
        responder.on_heartbeat(at(1300), ballot(5));
        assert_eq!(responder.leader(at(1300)), Some(ballot(6)));
        responder.on_heartbeat(at(1301), ballot(5));
        assert_eq!(responder.leader(at(1301)), Some(ballot(5)));
    }

    #[test]
    fn a_leader_that_resigned_does_not_count() {
        let mut responder = just_started();
        responder.on_heartbeat(at(1000), ballot(5));
        responder.on_resign(ballot(5));
        responder.on_heartbeat(at(1001), ballot(5));
        assert!(!responder.is_led(at(1001)));
        responder.on_heartbeat(at(1002), ballot(6));
        assert!(responder.is_led(at(1002)));
    }

    #[test]
    fn a_leader_whose_link_is_broken_does_not_count() {
        let mut responder = just_started();
        responder.on_heartbeat(at(1000), ballot(5));
        responder.on_link_down(NodeId::new(2).unwrap());
        assert!(responder.is_led(at(1000)));
        responder.on_link_down(NodeId::new(1).unwrap());
        assert!(!responder.is_led(at(1000)));
    }
}
