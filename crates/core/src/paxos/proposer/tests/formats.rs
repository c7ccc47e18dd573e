//! Tests of format versions, and of the commands that depend on them.

use super::*;
use crate::paxos::proposer::FormatReply;

#[test]
fn requests_to_the_keys_wait_until_all_nodes_can_read_them() {
    let mut lab = Lab::leading();
    lab.step(Input::Readable(node(7), FormatVersion::FIRST));
    let command = put(1, 11, "a", "1");
    let effects = lab.submit(6, std::slice::from_ref(&command));
    assert_eq!(
        returned_to_gateway(&effects),
        [refused(6, vec![command.id], RejectReason::OldPrograms)]
    );
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), FormatVersion::KEYS));
    }
    assert_eq!(returned_to_gateway(&lab.submit(7, &[command])), []);
    assert_eq!(lab.proposals(), []);
}

#[test]
fn a_new_leader_lets_requests_to_the_keys_wait_until_it_knows_the_format_version() {
    let mut lab = Lab::preparing();
    let command = put(1, 11, "a", "1");
    lab.submit(6, std::slice::from_ref(&command));
    for id in ACCEPTORS {
        lab.receive(trimmed_promise(id, lab.ballot(), 5));
    }
    // The first learner has lost its newest slots in a crash, and no other node has a link.
    for (id, number, format) in [(7, 0, FormatVersion::FIRST), (8, 5, FormatVersion::NEWEST)] {
        wait_for_links(&mut lab);
        assert_eq!(lab.proposals(), []);
        let (slot, format) = (slot(number), Some(format));
        lab.receive(ToProposer::Delivered {
            learner: learner(id),
            slot,
            format,
            quota: None,
            file: None,
        });
    }
    // The command that begins the leader's term comes first.
    let proposals = lab.proposals();
    let stamp_ms = proposals[1].1.stamp_ms();
    assert!(stamp_ms.is_some(), "a batch that changes keys has the leader's time");
    assert_eq!(proposals[1..], [(7, Batch::stamped(&[command], stamp_ms))]);
    assert_eq!(returned_to_gateway(&lab.seen), []);
}

#[test]
fn the_first_leader_refuses_requests_to_the_keys_only_if_a_node_stays_away() {
    let mut lab = Lab::leading();
    let command = put(1, 11, "a", "1");
    assert_eq!(returned_to_gateway(&lab.submit(6, std::slice::from_ref(&command))), []);
    wait_for_links(&mut lab);
    assert_eq!(
        returned_to_gateway(&lab.seen),
        [refused(6, vec![command.id], RejectReason::OldPrograms)]
    );
}

#[test]
fn the_first_request_to_the_keys_needs_no_second_attempt_and_no_timer() {
    let mut lab = Lab::leading();
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), FormatVersion::KEYS));
    }
    let command = put(1, 11, "a", "1");
    lab.submit(6, std::slice::from_ref(&command));
    for (number, format) in [(0, FormatVersion::FIRST), (1, FormatVersion::KEYS)] {
        let (slot, format) = (slot(number), Some(format));
        lab.receive(ToProposer::Delivered {
            learner: learner(7),
            slot,
            format,
            quota: None,
            file: None,
        });
        lab.choose(number + 1);
    }
    let proposals = lab.proposals();
    let commands = proposals.iter().flat_map(|(_, batch)| batch.commands()).flatten();
    let raise = Operation::RaiseFormat { version: FormatVersion::KEYS };
    assert_eq!(commands.map(|it| it.operation).collect::<Vec<_>>(), [raise, command.operation]);
    assert_eq!(returned_to_gateway(&lab.seen), []);
}

#[test]
fn a_request_that_waits_for_its_format_version_is_returned_if_that_cannot_come() {
    let leader = Some(proposer(2));
    for reason in [RejectReason::OldPrograms, RejectReason::NotLeader { leader }] {
        let mut lab = Lab::leading();
        for id in 1..=8 {
            lab.step(Input::Readable(node(id), FormatVersion::KEYS));
        }
        let command = put(1, 11, "a", "1");
        lab.submit(6, std::slice::from_ref(&command));
        if reason == RejectReason::OldPrograms {
            lab.step(Input::Readable(node(7), FormatVersion::FIRST));
        } else {
            lab.receive(ToProposer::Heartbeat { ballot: ballot(lab.ballot().round + 1, 2) });
        }
        assert_eq!(returned_to_gateway(&lab.seen), [refused(6, vec![command.id], reason)]);
    }
}

#[test]
fn a_tick_gets_a_slot_of_its_own_and_no_reply() {
    let tick = |number| {
        let tick = KeysRequest::Tick(Tick { after: 0, clock: 1, reading_us: number });
        let id = CommandId { session: SessionId::by_hand(1 << 64), sequence: Sequence(number) };
        submission(number, &[Command { id, ..request(1, 1, &tick) }])
    };
    let mut lab = Lab::leading();
    assert_eq!(lab.receive_from(7, tick(1)), [], "the format version is not known yet");
    let format = Some(FormatVersion::KEYS);
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: Slot::ZERO,
        format,
        quota: None,
        file: None,
    });
    lab.fill_window();
    assert_eq!(lab.receive_from(7, tick(2)), []);
    assert_eq!(lab.receive_from(8, tick(3)), [], "an equivalent tick is queued already");
    lab.choose(1);
    lab.choose(2);
    let proposals = lab.proposals();
    let [.., (5, batch)] = &proposals[..] else { panic!("one more slot: {proposals:?}") };
    let commands: Vec<Command> = batch.commands().flatten().collect();
    assert_eq!((commands.len(), commands[0].id.sequence), (1, Sequence(2)));
    let higher = ballot(lab.ballot().round + 1, 2);
    let returned = returned_to_gateway(&lab.receive(ToProposer::Heartbeat { ballot: higher }));
    let ids = returned.iter().map(|message| {
        let ToGateway::Abandoned { ids, .. } = message else { panic!("{message:?}") };
        ids.clone()
    });
    assert_eq!(ids.collect::<Vec<_>>().concat(), [command_id(1, 3), command_id(1, 4)]);
    assert_eq!(lab.receive_from(7, tick(4)), [], "the proposer no longer leads");
}

#[test]
fn a_leader_that_leads_again_repeats_a_format_version_that_was_not_chosen() {
    let mut lab = Lab::leading();
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), FormatVersion::NEWEST));
    }
    let format = Some(FormatVersion::FIRST);
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    });
    let raises = |lab: &Lab| {
        let proposals = lab.proposals();
        let commands = proposals.iter().flat_map(|(_, batch)| batch.commands()).flatten();
        commands.filter(|it| matches!(it.operation, Operation::RaiseFormat { .. })).count()
    };
    lab.advance(2 * HEARTBEAT);
    assert_eq!(raises(&lab), 1);
    // Another proposer has a higher ballot, and no acceptor has accepted the proposal.
    let higher = ballot(lab.ballot().round + 1, 2);
    lab.receive(nack(4, higher, Refusal::Promised(higher)));
    lab.seen.clear();
    lab.become_leader();
    lab.advance(2 * HEARTBEAT);
    assert_eq!(raises(&lab), 1, "the version is proposed again");
}

#[test]
fn a_format_version_begins_when_all_nodes_can_read_it() {
    let mut lab = Lab::leading();
    let (first, newest) = (FormatVersion::FIRST, FormatVersion::NEWEST);
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), newest));
    }
    assert_eq!(
        lab.proposer.shared.format_to_raise_to(),
        None,
        "no learner has said which version is in force"
    );
    let in_force = |format| ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format: Some(format),
        quota: None,
        file: None,
    };
    lab.receive(in_force(first));
    for id in 2..=8 {
        lab.step(Input::Readable(node(id), first));
        assert_eq!(lab.proposer.shared.format_to_raise_to(), None, "node {id} cannot read it");
        lab.step(Input::Readable(node(id), newest));
    }
    assert_eq!(lab.proposer.shared.format_to_raise_to(), Some(newest));
    lab.advance(2 * HEARTBEAT);
    let proposals = lab.proposals();
    let commands: Vec<_> = proposals.iter().flat_map(|(_, batch)| batch.commands()).collect();
    let [Ok(command)] = &commands[..] else { panic!("the version is proposed once, and alone") };
    assert_eq!(command.operation, Operation::RaiseFormat { version: newest });
    lab.receive(in_force(newest));
    assert_eq!(lab.proposer.shared.format_to_raise_to(), None);
}

#[test]
fn the_format_rises_only_as_far_as_every_node_allows() {
    for holder in other_nodes() {
        let mut lab = polling_leader(FormatVersion::KEYS);
        assert_eq!(poll(&mut lab, holder, FormatReply::Allows(FormatVersion::FIRST)), None);
        let allowed = FormatVersion::MACHINES;
        assert_eq!(poll(&mut lab, holder, FormatReply::Allows(allowed)), Some(allowed));
        assert_eq!(poll(&mut lab, holder, ALLOWS_ALL), Some(FormatVersion::NEWEST));
    }
}

#[test]
fn a_node_that_does_not_report_its_setting_holds_back_all_but_a_new_cluster() {
    for reply in [FormatReply::OldBinary, FormatReply::NoResponse] {
        let mut lab = polling_leader(FormatVersion::KEYS);
        lab.link_down(GATEWAY);
        assert_eq!(poll(&mut lab, node(GATEWAY), reply), None);
        let mut lab = polling_leader(FormatVersion::FIRST);
        lab.link_down(GATEWAY);
        assert_eq!(poll(&mut lab, node(GATEWAY), reply), Some(FormatVersion::NEWEST));
    }
}

#[test]
fn a_reply_to_an_earlier_poll_does_not_count() {
    let mut lab = polling_leader(FormatVersion::KEYS);
    let outdated = lab.proposer.take_format_queries();
    for _ in 0..6000 / HEARTBEAT {
        lab.advance_with_acks(HEARTBEAT);
    }
    for query in outdated {
        lab.proposer.on_format_reply(at(lab.now), query, ALLOWS_ALL);
    }
    lab.advance_with_acks(HEARTBEAT);
    assert_eq!(highest_proposed_format(&lab), None);
}

#[test]
fn a_request_to_the_keys_waits_for_a_slow_node_and_is_refused_if_a_node_forbids_keys() {
    let mut lab = polling_leader(FormatVersion::FIRST);
    lab.link_up(GATEWAY);
    let command = put(1, 11, "a", "1");
    lab.submit(6, std::slice::from_ref(&command));
    assert_eq!(poll(&mut lab, node(GATEWAY), FormatReply::NoResponse), None);
    assert_eq!(returned_to_gateway(&lab.seen), []);
    poll(&mut lab, node(GATEWAY), FormatReply::Allows(FormatVersion::SNAPSHOTS));
    assert_eq!(
        returned_to_gateway(&lab.seen),
        [refused(6, vec![command.id], RejectReason::OldPrograms)]
    );
}

const ALLOWS_ALL: FormatReply = FormatReply::Allows(FormatVersion::NEWEST);

/// Returns a leader that polls the other nodes, all of which can read the newest format version.
fn polling_leader(in_force: FormatVersion) -> Lab {
    let mut lab = Lab::leading();
    lab.proposer.shared.polls_formats = true;
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), FormatVersion::NEWEST));
    }
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(0),
        format: Some(in_force),
        quota: None,
        file: None,
    });
    lab
}

/// Returns the nodes that the leader polls, after checking that all roles are among them.
fn other_nodes() -> Vec<NodeId> {
    let queries = polling_leader(FormatVersion::KEYS).proposer.take_format_queries();
    let nodes: Vec<NodeId> = queries.iter().map(|query| query.node).collect();
    assert!([2, 4, 7, GATEWAY].iter().all(|id| nodes.contains(&node(*id))), "{nodes:?}");
    nodes
}

/// Runs the next poll, in which `special` sends `reply`, and all other nodes allow every version.
/// Returns the highest version that the leader has proposed since its election.
fn poll(lab: &mut Lab, special: NodeId, reply: FormatReply) -> Option<FormatVersion> {
    wait_for_links(lab);
    let queries = lab.proposer.take_format_queries();
    assert_ne!(queries, []);
    for query in queries {
        let reply = if query.node == special { reply } else { ALLOWS_ALL };
        lab.proposer.on_format_reply(at(lab.now), query, reply);
    }
    lab.advance_with_acks(HEARTBEAT);
    highest_proposed_format(lab)
}

fn highest_proposed_format(lab: &Lab) -> Option<FormatVersion> {
    let proposals = lab.proposals();
    let commands = proposals.iter().flat_map(|(_, batch)| batch.commands()).flatten();
    let raised = |command: Command| {
        let Operation::RaiseFormat { version } = command.operation else { return None };
        Some(version)
    };
    commands.filter_map(raised).max()
}

/// Advances the clock beyond the time for which a new leader expects further links.
fn wait_for_links(lab: &mut Lab) {
    for _ in 0..=WAIT_FOR_LINKS_AFTER_ELECTION.as_millis() / u128::from(HEARTBEAT) {
        lab.advance_with_acks(HEARTBEAT);
    }
}
