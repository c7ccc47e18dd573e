//! Takes the commands of gateways and learners into the leader's queue, or refuses them.

use std::collections::BTreeMap;

use super::queue::MessageId;
use super::space::adds_data;
use super::{Effect, Phase, Proposer};
use crate::paxos::codec::command::{BatchBuilder, is_for_keys};
use crate::paxos::codec::urgent::tick_after;
use crate::paxos::message::{Outbound, RejectReason, Space, Submission, ToGateway};
use crate::types::{Bug, CommandId, FormatVersion, Instant, NodeId, SessionId, planted};

/// A gateway that is fewer messages behind its newest one gets past that by its retries.
const RETRIES_BEHIND: u64 = 8;

/// The session and the number of the newest message of each gateway.
#[derive(Debug, Default)]
pub(super) struct Senders(BTreeMap<NodeId, (SessionId, u64)>);

impl Senders {
    /// Takes a message that is newer than all earlier ones. The error is the newest number.
    fn take(&mut self, (gateway, number): MessageId, session: SessionId) -> Result<(), u64> {
        let known = self.0.get(&gateway).filter(|_| !planted(Bug::TakeMessageTwice));
        if let Some(&(_, newest)) = known.filter(|it| it.0 == session && it.1 >= number) {
            return Err(newest);
        }
        self.0.insert(gateway, (session, number));
        Ok(())
    }
}

impl Proposer {
    /// Whether a gateway's message is newer than all earlier ones. A proposer never accepts a
    /// message twice. So when it refuses commands, no copy of that message can have been proposed.
    pub(super) fn is_new(
        &mut self,
        source @ (gateway, number): MessageId,
        session: SessionId,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Err(newest) = self.senders.take(source, session) else { return true };
        if newest - number >= RETRIES_BEHIND && !session.is_by_hand() {
            // The gateway may have gone back in time. It knows whether it has sent so many.
            let (proposer, ids, reason) =
                (self.config.me, vec![session.probe()], RejectReason::Busy);
            let told = ToGateway::Abandoned { proposer, number: newest, ids, reason };
            out.push(Effect::Send(Outbound::Gateway(gateway, told)));
        }
        false
    }

    /// Handles commands from a gateway. They go into the queue if this proposer leads or is in
    /// phase 1.
    pub(super) fn on_submit(
        &mut self,
        now: Instant,
        source: MessageId,
        commands: Vec<Submission>,
        out: &mut Vec<Effect>,
    ) {
        if let Some(reason) = self.refuses_commands(now) {
            let ids = commands.iter().map(|it| it.id).collect();
            self.refuse(source, ids, reason, out);
            return;
        }
        let (reads_keys, is_soon) = (self.reads_keys(), self.reads_soon(now, FormatVersion::KEYS));
        let (mut busy, mut unreadable, mut too_large) = (Vec::new(), Vec::new(), Vec::new());
        let (shortage, mut adding) = (self.lacks_space(now, Space::Short), Vec::new());
        for Submission { id, command } in commands {
            if shortage.is_some() && adds_data(&command) {
                adding.push(id);
                continue;
            }
            // An acceptor could not store it, and would end.
            if command.len() > self.command_bytes_max && !planted(Bug::ProposeTooLarge) {
                too_large.push(id);
                continue;
            }
            let is_early = !reads_keys && is_for_keys(&command);
            if is_early && !is_soon {
                unreadable.push(id);
                continue;
            }
            let is_in_flight = match &self.phase {
                Phase::Leading(leading) => leading.ids.contains(&id),
                Phase::Forming(_)
                | Phase::Following { .. }
                | Phase::Asking { .. }
                | Phase::Preparing(_)
                | Phase::Left => false,
            };
            let queue = if is_early { &mut self.early } else { &mut self.queue };
            if is_in_flight || queue.contains(id) {
                continue;
            }
            if let Err((_, id)) = queue.push((source, id), command) {
                busy.push(id);
            }
        }
        let refusals = [
            (busy, RejectReason::Busy),
            (unreadable, RejectReason::OldPrograms),
            (too_large, RejectReason::TooLarge),
        ];
        for (ids, reason) in refusals
            .into_iter()
            .chain(shortage.map(|it| (adding, it)))
            .filter(|(ids, _)| !ids.is_empty())
        {
            self.refuse(source, ids, reason, out);
        }
    }

    /// A learner proposes that time has passed, or that history is old. Nobody waits for the
    /// outcome, so a command that finds no place is dropped. The learner proposes another later.
    pub(super) fn on_tick(&mut self, now: Instant, source: MessageId, commands: Vec<Submission>) {
        if !self.reads_keys() || self.refuses_commands(now).is_some() {
            return;
        }
        let Phase::Leading(leading) = &mut self.phase else { return };
        if leading.is_draining() || leading.is_closed() {
            return;
        }
        leading.ticks.retain(|_, id| leading.ids.contains(id) || self.queue.contains(*id));
        for Submission { id, command } in commands {
            // Of all ticks that follow the same one, only the first counts.
            let after = tick_after(&command);
            if planted(Bug::TickAtOnce) {
                let mut batch = BatchBuilder::default();
                batch.push(&command);
                leading.propose_alone(batch.finish());
            } else if (!leading.ticks.contains_key(&after) || planted(Bug::KeepEveryTick))
                && command.len() <= self.command_bytes_max
                && self.queue.push((source, id), command).is_ok()
            {
                leading.ticks.insert(after, id);
            }
        }
    }

    fn refuse(
        &self,
        (gateway, number): MessageId,
        ids: Vec<CommandId>,
        reason: RejectReason,
        out: &mut Vec<Effect>,
    ) {
        let message = ToGateway::Refused { proposer: self.config.me, number, ids, reason };
        out.push(Effect::Send(Outbound::Gateway(gateway, message)));
    }

    pub(super) fn refuses_commands(&self, now: Instant) -> Option<RejectReason> {
        if self.leaving || self.successor.is_some() {
            return Some(RejectReason::NotLeader { leader: None });
        }
        match &self.phase {
            Phase::Preparing(_) => None,
            Phase::Leading(_) => self.lacks_space(now, Space::JournalFull),
            Phase::Forming(_) | Phase::Following { .. } | Phase::Asking { .. } | Phase::Left => {
                Some(self.reject_reason(now))
            }
        }
    }
}
