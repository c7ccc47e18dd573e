//! Refuses a write of keys if the proposer runs a version of paxosd that is too old to read it.

use paxosd_core::paxos::gateway::Input;
use paxosd_core::paxos::message::{Outbound, RejectReason, Submission, ToGateway, ToProposer};
use paxosd_core::types::{FormatVersion, NodeId};

use super::Task;

impl Task {
    /// Queues a message for sending. If its receiver is too old to decode the commands in it,
    /// passes a refusal to the core instead.
    pub(super) fn queue_or_refuse(&mut self, outbound: Outbound) {
        let peers = &self.shared.peers;
        let refusal = refusal_if_proposer_too_old(&outbound, |node, format| {
            peers.is_too_old(node, || format)
        });
        let Some(message) = refusal else { return self.outgoing_messages.push(outbound) };
        let input = Input::Received { from: outbound.to(), epoch: None, message };
        self.gateway.step(self.shared.clock.now(), input, &mut self.pending_effects);
    }
}

/// If `outbound` submits commands that the proposer is too old to decode, returns a refusal that
/// stands in for the proposer's reply. Without it, the link would silently drop the message, and
/// the callers would wait until their timeout.
fn refusal_if_proposer_too_old(
    outbound: &Outbound,
    is_too_old: impl FnOnce(NodeId, FormatVersion) -> bool,
) -> Option<ToGateway> {
    let &Outbound::Proposer(proposer, ToProposer::Submit { number, ref commands, .. }) = outbound
    else {
        return None;
    };
    let format = commands.iter().map(Submission::format).max()?;
    if !is_too_old(proposer.node(), format) {
        return None;
    }
    let ids = commands.iter().map(|it| it.id).collect();
    Some(ToGateway::Refused { proposer, number, ids, reason: RejectReason::OldPrograms })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use paxosd_core::types::{Command, CommandId, Operation, ProposerId, Sequence, SessionId};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_requests_to_the_keys_are_refused_for_an_old_proposer() {
        let old = NodeId::new(1).unwrap();
        let session = SessionId(Uuid::from_u128(7));
        let refused = |operation| {
            let id = CommandId { session, sequence: Sequence(3) };
            let command = Command { id, lowest_open: Sequence(1), origin: old, operation };
            let commands = vec![Submission { id, command: command.to_bytes() }];
            let submit = ToProposer::Submit { session, number: 5, commands };
            let outbound = Outbound::Proposer(ProposerId(old), submit);
            let refusal = refusal_if_proposer_too_old(&outbound, |node, format| {
                node == old && format > FormatVersion::FIRST
            });
            refusal.map(|refusal| (id, refusal))
        };
        let write =
            Operation::Write { key: None, guards: None, values: vec![Bytes::from_static(b"1")] };
        assert_eq!(refused(write), None);
        let (id, refusal) = refused(Operation::Keys { request: Bytes::new() }).unwrap();
        let proposer = ProposerId(old);
        let reason = RejectReason::OldPrograms;
        assert_eq!(refusal, ToGateway::Refused { proposer, number: 5, ids: vec![id], reason });
    }
}
