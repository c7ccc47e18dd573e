//! Routes each message to the handler of the current phase.
//!
//! Ballots and votes mean something only among the acceptors of one epoch, so most messages are
//! valid only if sender and receiver are in the same epoch. Such a message first updates the shared
//! state, whatever the phase is. Then one `match` selects its handler. The remaining messages are
//! how nodes find the epoch in the first place, or come from nodes that need not know it.

use super::preparing::Preparing;
use super::promises::PromisePage;
use super::{Phase, Transition};
use crate::paxos::epochs::epoch_announcement;
use crate::paxos::event::Event;
use crate::paxos::message::{Identity, Outbound, Refusal, Submission, ToLearner, ToProposer};
use crate::paxos::pre_vote::UNSOLICITED_REPLY_NONCE;
use crate::paxos::proposer::Effect;
use crate::paxos::proposer::shared::{MessageId, Shared, Successor};
use crate::types::{
    AcceptorId, Epoch, EpochId, Instant, LearnerId, NodeId, ProposerId, Role, SessionId, Slot,
};

impl Phase {
    /// Handles a message from the node `from`, which is in `epoch`.
    pub(crate) fn on_message(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        from: NodeId,
        epoch: Option<EpochId>,
        message: ToProposer,
        out: &mut Vec<Effect>,
    ) {
        let transition = match message {
            ToProposer::Submit { session, number, commands } => {
                // Accept commands from any epoch of this cluster, or with no epoch. A gateway,
                // which submits its callers' commands, knows no epoch until it has heard from a
                // leader.
                if epoch.is_none_or(|theirs| shared.cluster.is_own_cluster(&theirs)) {
                    self.on_submit(shared, now, (from, number), session, commands, out);
                }
                return;
            }
            ToProposer::Space(space) => return shared.disk_space.on_report(now, from, space),
            ToProposer::AskEpoch => return self.on_ask_epoch(shared, from, out),
            ToProposer::Identity(identity) => self.on_identity(shared, now, identity, out),
            ToProposer::Epoch(theirs) => self.on_epoch(shared, from, theirs, out),
            ToProposer::Joins => {
                // A learner reports that it wants to join an existing cluster, so no new cluster
                // may be formed with it. That matters only while this proposer knows no epoch.
                let Self::Forming(formation) = self else { return };
                formation.on_learner_joins(shared, LearnerId(from), out)
            }
            ToProposer::Users(report) => {
                let Self::Forming(formation) = self else { return };
                formation.on_learner_users(shared, LearnerId(from), *report, out)
            }
            ToProposer::Promise { .. }
            | ToProposer::Vote(_)
            | ToProposer::Nack { .. }
            | ToProposer::LeaderAlive { .. }
            | ToProposer::HeartbeatAck { .. }
            | ToProposer::Heartbeat { .. }
            | ToProposer::Resign { .. }
            | ToProposer::ResolveSlots { .. }
            | ToProposer::Delivered { .. }
            | ToProposer::Stored { .. } => {
                if !shared.cluster.is_current_epoch(epoch) {
                    return on_other_epoch_message(shared, now, from, epoch, &message, out);
                }
                self.on_current_epoch_message(shared, now, from, message, out)
            }
        };
        if let Some(transition) = transition {
            self.apply_transition(shared, now, transition, out);
        }
    }

    /// Handles a message from the current epoch. The `match` lists every message that each phase
    /// reacts to.
    fn on_current_epoch_message(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        from: NodeId,
        message: ToProposer,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        use ToProposer::{
            Delivered, Heartbeat, HeartbeatAck, LeaderAlive, Nack, Promise, Resign, ResolveSlots,
            Stored, Vote,
        };

        let format_before = shared.log.format();
        self.update_shared_state(shared, now, from, &message, out);
        match (self, message) {
            (_, Heartbeat { ballot }) if shared.leadership.is_replaced(ballot) => None,

            (Self::Following(_) | Self::PreVoting(_), Heartbeat { ballot }) => {
                Some(Transition::FollowLeader(ballot))
            }
            (Self::Following(_) | Self::PreVoting(_), Resign { ballot }) => {
                let is_pinned = Successor::is_chosen_by_operator(shared.config.me, ballot);
                shared.may_lead().then_some(Transition::TakeOver { is_pinned })
            }
            (Self::PreVoting(pre_voting), LeaderAlive { acceptor, nonce, led, .. }) => {
                pre_voting.on_reply(shared, now, acceptor, nonce, led)
            }

            (
                Self::Preparing(preparing),
                Promise {
                    acceptor,
                    ballot,
                    from_slot,
                    accepted,
                    next_slot,
                    trimmed_slot,
                    learned_slot,
                    led,
                },
            ) => {
                let page = PromisePage {
                    from_slot,
                    accepted,
                    next_slot,
                    trimmed_slot,
                    learned_slot,
                    replaced_leader_ballots: led,
                };
                preparing.on_promise(shared, now, acceptor, ballot, page, out)
            }
            (Self::Preparing(preparing), Nack { ballot, .. }) => preparing.on_nack(ballot),
            (Self::Preparing(preparing), Heartbeat { ballot }) => preparing.on_heartbeat(ballot),

            (Self::Leading(leading), Vote(vote)) => leading.on_vote(shared, now, vote, out),
            (Self::Leading(leading), Nack { ballot, refusal, .. }) => {
                leading.on_nack(shared, now, ballot, refusal)
            }
            (Self::Leading(leading), Heartbeat { ballot }) => {
                leading.on_heartbeat(shared, now, ballot, out)
            }
            (
                Self::Leading(leading),
                LeaderAlive {
                    nonce: UNSOLICITED_REPLY_NONCE,
                    led: true,
                    promised: Some(promised),
                    ..
                },
            ) => leading.on_other_leader_heard(promised),
            (Self::Leading(leading), ResolveSlots { from_slot, through }) => {
                leading.on_resolve_slots(shared, now, LearnerId(from), from_slot, through)
            }
            (Self::Leading(leading), HeartbeatAck { acceptor, ballot, pressure }) => {
                leading.on_heartbeat_ack(acceptor, ballot, pressure);
                None
            }
            (Self::Leading(leading), Delivered { slot, format, .. }) => {
                leading.on_delivered(shared, now, slot, format > format_before, out);
                None
            }
            (Self::Leading(leading), Stored { learner, nonce }) => {
                leading.on_stored(learner, nonce);
                None
            }

            // A promise after the end of phase 1 is useless. A random timeout is still drawn and
            // discarded, because the simulator's recorded seeds depend on the sequence of random
            // numbers.
            (_, Promise { .. }) => {
                Preparing::random_phase1_timeout(shared);
                None
            }
            // Everything else is late, or was meant for the leader.
            _ => None,
        }
    }

    /// Records what a message from the current epoch says about the cluster, in any phase.
    fn update_shared_state(
        &self,
        shared: &mut Shared,
        now: Instant,
        from: NodeId,
        message: &ToProposer,
        out: &mut Vec<Effect>,
    ) {
        match *message {
            ToProposer::Promise { acceptor, ballot, .. } => {
                shared.voters.on_reply(now, acceptor);
                shared.voters.on_promise(acceptor);
                shared.high_water.record_reply(acceptor, ballot, Slot::ZERO);
            }
            ToProposer::Vote(ref vote) => {
                shared.voters.on_reply(now, vote.acceptor);
                shared.high_water.record_reply(vote.acceptor, vote.ballot, vote.slot);
            }
            ToProposer::Nack { acceptor, ballot, slot, refusal } => {
                shared.voters.on_reply(now, acceptor);
                out.push(Effect::Event(Event::Refused { ballot, slot, peer: acceptor.node() }));
                if let Refusal::Promised(promised) = refusal {
                    shared.leadership.observe_ballot(promised);
                }
            }
            ToProposer::LeaderAlive { acceptor, nonce, led, promised } => {
                shared.voters.on_reply(now, acceptor);
                self.on_probe_reply(shared, now, acceptor, nonce);
                if let Some(promised) = promised {
                    shared.leadership.observe_ballot(promised);
                    if led && nonce == UNSOLICITED_REPLY_NONCE {
                        // The acceptor has answered a heartbeat with `LeaderAlive` instead of
                        // `HeartbeatAck`. Count it as a reply all the same, for the detection of
                        // stalled processes.
                        shared.stalls.on_ack_without_ballot(
                            now,
                            acceptor.node(),
                            &shared.config.settings,
                        );
                    }
                }
            }
            ToProposer::HeartbeatAck { acceptor, ballot, .. } => {
                shared.voters.on_reply(now, acceptor);
                shared.stalls.on_heartbeat_or_ack(
                    now,
                    acceptor.node(),
                    ballot,
                    &shared.config.settings,
                );
            }
            ToProposer::Heartbeat { ballot } => {
                shared.leadership.observe_ballot(ballot);
                shared.stalls.on_heartbeat_or_ack(
                    now,
                    ballot.proposer.node(),
                    ballot,
                    &shared.config.settings,
                );
            }
            ToProposer::Resign { ballot } => {
                shared.leadership.observe_ballot(ballot);
                shared.leadership.on_resign(ballot);
            }
            ToProposer::ResolveSlots { from_slot, .. } => {
                shared.stuck_learners.on_request(
                    now,
                    LearnerId(from),
                    from_slot,
                    shared.config.settings.timeout,
                );
            }
            ToProposer::Delivered { learner, slot, format, quota, file } => {
                shared.learner_reports.on_delivered(now, learner, slot);
                shared.log.on_delivered(slot, format, quota, file);
            }
            ToProposer::Stored { .. }
            | ToProposer::Identity(_)
            | ToProposer::Submit { .. }
            | ToProposer::Epoch(_)
            | ToProposer::Space(_)
            | ToProposer::Joins
            | ToProposer::Users(_)
            | ToProposer::AskEpoch => {}
        }
    }

    /// Records the round trip to `acceptor`, if its `LeaderAlive` with `nonce` answers a probe.
    fn on_probe_reply(&self, shared: &mut Shared, now: Instant, acceptor: AcceptorId, nonce: u64) {
        let by_load = self.delay_by_load(shared);
        let Some(elapsed) = shared.probes.on_reply(now, acceptor, nonce, by_load) else { return };
        let is_busy = self.as_leading().is_some_and(|leading| leading.is_busy(shared));
        let vote_times = self.vote_times(shared);
        shared.distance.record_round_trip(acceptor, elapsed, is_busy);
        shared.distance.update_far_flags(&shared.cluster, &vote_times);
    }

    /// Handles the commands that a gateway or a learner submits to be proposed.
    fn on_submit(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        source: MessageId,
        session: SessionId,
        commands: Vec<Submission>,
        out: &mut Vec<Effect>,
    ) {
        if !shared.submissions.register_message(source, session, out) {
            // The message is a duplicate or was overtaken. This proposer may already have refused
            // its commands, and a refused command must never be proposed.
            return;
        }
        if !session.is_by_hand() {
            let admission = self.admission(shared, now);
            shared.submissions.queue_or_refuse(source, commands, &admission, out);
        } else if let Self::Leading(leading) = self {
            // These commands come from a learner and not from a gateway. Learners expect no
            // refusal, so only a leader handles their commands.
            leading.on_learner_commands(shared, now, source, commands);
        }
    }

    /// Handles an acceptor's report of which data directory it has, and which epoch it is in.
    fn on_identity(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        identity: Identity,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        shared.voters.on_reply(now, identity.acceptor);
        match self {
            Self::Forming(formation) => return formation.on_identity(shared, identity, out),
            Self::Leading(leading) => leading.on_identity(shared, now, &identity),
            Self::Following(_) | Self::PreVoting(_) | Self::Preparing(_) | Self::Left => {}
        }
        shared.reconcile_acceptor_identity(now, &identity, out).map(Transition::NextEpoch)
    }

    /// Handles another node's statement of its epoch. `None` means that the node knows no epoch.
    fn on_epoch(
        &mut self,
        shared: &Shared,
        from: NodeId,
        epoch: Option<Epoch>,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        if let Self::Forming(formation) = self {
            return formation.on_learner_epoch(shared, LearnerId(from), epoch.as_ref(), out);
        }
        // Even a leader can first hear of the next epoch here. A learner may count the votes for
        // the seal, which ends the current epoch, before the leader does.
        shared.cluster.membership_if_later_epoch(epoch?).map(Transition::NextEpoch)
    }

    /// Replies to a node that asks for the epoch. The request does not name the sender's role.
    fn on_ask_epoch(&self, shared: &Shared, from: NodeId, out: &mut Vec<Effect>) {
        let epoch = shared.cluster.known_membership().map(|membership| membership.epoch().clone());
        let peers = shared.cluster.peers();
        let acceptor = AcceptorId(from);
        if peers.acceptors.contains(&acceptor) || self.acceptors(shared).contains(&acceptor) {
            shared.send_epoch_with_reminder(
                epoch.and_then(|epoch| epoch_announcement(Role::Acceptor, from, &epoch)),
                out,
            );
        } else if peers.learners.contains(&LearnerId(from)) {
            out.push(Effect::Send(Outbound::Learner(LearnerId(from), ToLearner::Epoch(epoch))));
        } else {
            out.push(Effect::Send(Outbound::Proposer(ProposerId(from), ToProposer::Epoch(epoch))));
        }
    }
}

/// Drops a `message` from another epoch, and helps whichever side is behind to catch up.
fn on_other_epoch_message(
    shared: &mut Shared,
    now: Instant,
    from: NodeId,
    epoch: Option<EpochId>,
    message: &ToProposer,
    out: &mut Vec<Effect>,
) {
    if let Some(role) = message.sender() {
        let interval = shared.config.settings.resend;
        let reply = shared.cluster.reply_to_other_epoch(now, interval, role, from, epoch);
        shared.send_epoch_with_reminder(reply, out);
    }
}
