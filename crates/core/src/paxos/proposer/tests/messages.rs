//! Constructors of the messages that a proposer receives, and filters for its effects.

use super::*;

pub(super) fn identity(id: u64) -> Identity {
    Identity {
        nonce: 0,
        acceptor: acceptor(id),
        storage: directory(id),
        epoch: None,
        active: false,
    }
}

/// Returns the identity of an acceptor that has not joined an epoch.
pub(super) fn blank_identity(id: u64) -> ToProposer {
    ToProposer::Identity(identity(id))
}

/// Returns the identity of an acceptor that has joined the first epoch.
pub(super) fn joined_identity(id: u64) -> ToProposer {
    ToProposer::Identity(Identity { epoch: Some(epoch()), ..identity(id) })
}

/// Returns the identity of an acceptor that knows that the first epoch is in force.
pub(super) fn active_identity(id: u64) -> ToProposer {
    ToProposer::Identity(Identity { epoch: Some(epoch()), active: true, ..identity(id) })
}

/// Returns the reply of acceptor `id` to a pre-vote. `led` says whether it hears a leader.
pub(super) fn pre_vote_reply(id: u64, nonce: u64, led: bool) -> ToProposer {
    ToProposer::LeaderAlive { acceptor: acceptor(id), nonce, led, promised: None }
}

pub(super) fn nack(id: u64, ballot: Ballot, refusal: Refusal) -> ToProposer {
    ToProposer::Nack { acceptor: acceptor(id), ballot, slot: None, refusal }
}

pub(super) fn nack_slot(id: u64, ballot: Ballot, number: u64, refusal: Refusal) -> ToProposer {
    ToProposer::Nack { acceptor: acceptor(id), ballot, slot: Some(slot(number)), refusal }
}

pub(super) fn heartbeat_ack(id: u64, ballot: Ballot, pressure: JournalPressure) -> ToProposer {
    ToProposer::HeartbeatAck { acceptor: acceptor(id), ballot, pressure }
}

/// Returns a ballot of an earlier leader.
pub(super) fn earlier_ballot() -> Ballot {
    ballot(5, 2)
}

/// Returns the page of a promise that begins at the slot `from`. Each of the `votes` is a slot, a
/// ballot and a value. `next` is where the next page begins, if there is one.
pub(super) fn promise_page(
    id: u64,
    ballot: Ballot,
    from: u64,
    votes: &[(u64, Ballot, &str)],
    next: Option<u64>,
) -> ToProposer {
    let accepted = votes
        .iter()
        .map(|&(number, ballot, text)| Accepted { slot: slot(number), ballot, batch: batch(text) })
        .collect();
    ToProposer::Promise {
        acceptor: acceptor(id),
        ballot,
        from_slot: slot(from),
        accepted,
        next_slot: next.map(slot),
        trimmed_slot: Slot::ZERO,
        learned_slot: Slot::ZERO,
        led: Vec::new(),
    }
}

/// Returns a promise without votes, from an acceptor that has trimmed the slots through `trimmed`.
pub(super) fn trimmed_promise(id: u64, ballot: Ballot, trimmed: u64) -> ToProposer {
    ToProposer::Promise {
        acceptor: acceptor(id),
        ballot,
        from_slot: slot(1),
        accepted: vec![],
        next_slot: None,
        trimmed_slot: slot(trimmed),
        learned_slot: Slot::ZERO,
        led: Vec::new(),
    }
}

/// Returns a gateway's message. Its first command determines the session.
pub(super) fn submission(number: u64, commands: &[Command]) -> ToProposer {
    let session = commands[0].id.session;
    let commands = commands
        .iter()
        .map(|command| Submission { id: command.id, command: command.to_bytes() })
        .collect();
    ToProposer::Submit { session, number, commands }
}

pub(super) fn refused(number: u64, ids: Vec<CommandId>, reason: RejectReason) -> ToGateway {
    ToGateway::Refused { proposer: proposer(1), number, ids, reason }
}

pub(super) fn abandoned(number: u64, ids: Vec<CommandId>, reason: RejectReason) -> ToGateway {
    ToGateway::Abandoned { proposer: proposer(1), number, ids, reason }
}

pub(super) fn events(effects: &[Effect]) -> Vec<Event> {
    let event = |effect: &Effect| match effect {
        Effect::Event(event) => Some(event.clone()),
        Effect::Send(_) | Effect::Epoch(_) | Effect::Left => None,
    };
    effects.iter().filter_map(event).collect()
}

pub(super) fn to_acceptors(effects: &[Effect]) -> Vec<(u64, ToAcceptor)> {
    let sent = |effect: &Effect| {
        if let Effect::Send(Outbound::Acceptor(to, message)) = effect {
            Some((u64::from(to.node().get()), message.clone()))
        } else {
            None
        }
    };
    effects.iter().filter_map(sent).collect()
}

/// Returns the acceptor and the slot of each accept request.
pub(super) fn accepts(effects: &[Effect]) -> Vec<(u64, u64)> {
    let slot = |(to, message)| {
        if let ToAcceptor::Accept { slot, .. } = message { Some((to, slot.get())) } else { None }
    };
    to_acceptors(effects).into_iter().filter_map(slot).collect()
}

/// Returns the learner that must count the votes, according to the accept request.
pub(super) fn vote_counting_learner(accept: &ToAcceptor) -> Option<LearnerId> {
    let ToAcceptor::Accept { learner, .. } = accept else { panic!("an accept") };
    *learner
}

pub(super) fn to_learners(effects: &[Effect]) -> Vec<(u64, ToLearner)> {
    let sent = |effect: &Effect| {
        if let Effect::Send(Outbound::Learner(to, message)) = effect {
            Some((u64::from(to.node().get()), message.clone()))
        } else {
            None
        }
    };
    effects.iter().filter_map(sent).collect()
}

/// Returns the learner, the slot and the ballot of each `Chosen` message.
pub(super) fn chosen_notices(effects: &[Effect]) -> Vec<(u64, Slot, Ballot)> {
    let chosen = |(to, message)| {
        let ToLearner::Chosen(Accepted { slot, ballot, .. }) = message else { return None };
        Some((to, slot, ballot))
    };
    to_learners(effects).into_iter().filter_map(chosen).collect()
}

/// Returns the messages with which the proposer returns commands to the gateway.
pub(super) fn returned_to_gateway(effects: &[Effect]) -> Vec<ToGateway> {
    let sent = |effect: &Effect| {
        if let Effect::Send(Outbound::Gateway(
            _,
            message @ (ToGateway::Refused { .. } | ToGateway::Abandoned { .. }),
        )) = effect
        {
            Some(message.clone())
        } else {
            None
        }
    };
    effects.iter().filter_map(sent).collect()
}
