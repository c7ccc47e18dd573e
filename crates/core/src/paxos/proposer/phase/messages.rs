//! Passes each message to the part of the proposer that it is for, if it is of the same epoch.

use super::{Effect, Event, Phase, Proposer, prepare};
use crate::paxos::epochs::tell;
use crate::paxos::message::{Outbound, ToLearner, ToProposer};
use crate::types::{
    AcceptorId, EpochId, Instant, LearnerId, NodeId, ProposerId, Relation, Role, Slot,
};

impl Proposer {
    pub(super) fn receive(
        &mut self,
        now: Instant,
        from: NodeId,
        epoch: Option<EpochId>,
        message: ToProposer,
        out: &mut Vec<Effect>,
    ) {
        if let ToProposer::Identity(identity) = message {
            return self.on_identity(now, identity, out);
        }
        if let ToProposer::Submit { session, number, commands } = message {
            // A gateway does not know the epoch before it has met a leader, and serves all epochs
            // of its cluster.
            let is_ours = epoch
                .is_none_or(|theirs| self.epoch().is_some_and(|ours| ours.shares_cluster(&theirs)));
            if !is_ours || !self.is_new((from, number), session, out) {
                return;
            }
            if session.is_by_hand() {
                self.on_tick(now, (from, number), commands);
            } else {
                self.on_submit(now, (from, number), commands, out);
            }
            return;
        }
        if let ToProposer::Epoch(epoch) = message {
            return self.on_told_epoch(now, from, epoch, out);
        }
        if matches!(message, ToProposer::Joins) {
            return self.on_joins(now, LearnerId(from), out);
        }
        if let ToProposer::Space(space) = message {
            return self.spaces.on_report(now, from, space);
        }
        if matches!(message, ToProposer::AskEpoch) {
            return self.on_ask_epoch(from, out);
        }
        let Some(membership) = &self.membership else { return };
        let relation = membership.relation(epoch);
        if relation != Relation::Same {
            let pause = self.config.settings.resend;
            let answer = message.sender().and_then(|role| {
                self.announcer.answer(now, pause, membership, relation, (role, from))
            });
            let answers = answer.into_iter().flat_map(|it| self.high_water.with_reminder(it));
            out.extend(answers.map(Effect::Send));
            return;
        }
        match message {
            ToProposer::Identity(_)
            | ToProposer::Submit { .. }
            | ToProposer::Epoch(_)
            | ToProposer::Space(_)
            | ToProposer::Joins
            | ToProposer::AskEpoch => {}
            ToProposer::Stored { learner, nonce } => self.on_stored(learner, nonce),
            ToProposer::Promise {
                acceptor,
                ballot,
                from_slot,
                accepted,
                next_slot,
                trimmed_slot,
                led,
            } => {
                self.voters.on_answer(now, acceptor);
                self.high_water.note(acceptor, ballot, Slot::ZERO);
                self.voters.on_promise(acceptor);
                let page =
                    prepare::PromisePage { from_slot, accepted, next_slot, trimmed_slot, led };
                self.on_promise(now, acceptor, ballot, page, out);
            }
            ToProposer::Vote(vote) => {
                self.voters.on_answer(now, vote.acceptor);
                self.high_water.note(vote.acceptor, vote.ballot, vote.slot);
                self.on_vote(now, vote, out);
            }
            ToProposer::Nack { acceptor, ballot, slot, refusal } => {
                self.voters.on_answer(now, acceptor);
                out.push(Effect::Event(Event::Refused { ballot, slot, peer: acceptor.node() }));
                self.on_nack(now, ballot, refusal, out);
            }
            ToProposer::LeaderAlive { acceptor, nonce, led, promised } => {
                self.voters.on_answer(now, acceptor);
                self.on_echo(now, acceptor, nonce);
                self.on_led(now, acceptor, nonce, led, promised, out);
            }
            ToProposer::HeartbeatAck { acceptor, ballot, pressure } => {
                self.voters.on_answer(now, acceptor);
                self.stalls.on_heard(now, (acceptor.node(), ballot), &self.config.settings);
                if let Phase::Leading(leading) = &mut self.phase
                    && leading.ballot == ballot
                {
                    leading.on_pressure(acceptor, pressure);
                }
            }
            ToProposer::Heartbeat { ballot } => self.on_heartbeat(now, ballot, out),
            ToProposer::Resign { ballot } => self.on_resign(now, ballot, out),
            ToProposer::ResolveSlots { from_slot, through } => {
                self.on_fill(now, LearnerId(from), from_slot, through, out);
            }
            ToProposer::Delivered { slot, format, quota, file, .. } => {
                self.quotas.on_report(slot, quota);
                self.files.on_report(slot, file);
                self.on_format(now, format);
                self.record_first_file();
                self.on_delivered(slot);
            }
        }
    }

    /// Another proposer or learner asks for the epoch.
    fn on_ask_epoch(&self, from: NodeId, out: &mut Vec<Effect>) {
        let epoch = self.formed().cloned();
        let acceptor = AcceptorId(from);
        if self.peers.acceptors.contains(&acceptor) || self.candidates().contains(&acceptor) {
            let told = epoch.and_then(|epoch| tell(Role::Acceptor, from, &epoch));
            let told = told.into_iter().flat_map(|it| self.high_water.with_reminder(it));
            out.extend(told.map(Effect::Send));
            return;
        }
        out.push(Effect::Send(if self.peers.learners.contains(&LearnerId(from)) {
            Outbound::Learner(LearnerId(from), ToLearner::Epoch(epoch))
        } else {
            Outbound::Proposer(ProposerId(from), ToProposer::Epoch(epoch))
        }));
    }

    fn on_delivered(&mut self, slot: Slot) {
        // Keep the slots in flight although they are chosen, until a quorum has accepted them at
        // this ballot or an acceptor has trimmed them. The only learner that has them may be gone
        // when another one needs them.
        self.chosen_through = self.chosen_through.max(slot);
        if let Phase::Leading(leading) = &mut self.phase {
            leading.on_delivered(slot);
        }
    }
}
