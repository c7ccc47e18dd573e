//! Tests of the refusals that full journals and disks cause.

use super::*;

#[test]
fn with_full_journals_the_leader_refuses_commands_and_names_the_lagging_learner() {
    let mut lab = Lab::leading();
    let full = JournalPressure { full: true, lagging: [learner(8)].into() };
    lab.receive(heartbeat_ack(4, lab.ballot(), full.clone()));
    assert_eq!(returned_to_gateway(&lab.submit(1, &[write(1, 1, &["a"])])), []);
    lab.receive(heartbeat_ack(5, lab.ballot(), full));
    let reason = RejectReason::JournalFull { lagging: [learner(8)].into() };
    let effects = lab.submit(2, &[write(1, 2, &["b"])]);
    assert_eq!(returned_to_gateway(&effects), [refused(2, vec![command_id(1, 2)], reason)]);
    lab.receive(heartbeat_ack(5, lab.ballot(), JournalPressure::default()));
    assert_eq!(returned_to_gateway(&lab.submit(3, &[write(1, 3, &["c"])])), []);
}

#[test]
fn full_disks_stop_new_data_first_and_other_commands_last() {
    let mut lab = Lab::leading();
    let commands =
        |number| [write(1, 2 * number, &["a"]), cancel(1, 2 * number + 1, command_id(2, 1))];
    let no_space = |number, count| {
        let ids = commands(number).iter().take(count).map(|it| it.id).collect();
        [refused(number, ids, RejectReason::NoSpace)]
    };
    lab.receive_from(4, ToProposer::Space(Space::Exhausted));
    assert_eq!(returned_to_gateway(&lab.submit(1, &commands(1))), []);
    lab.receive_from(5, ToProposer::Space(Space::Short));
    assert_eq!(returned_to_gateway(&lab.submit(2, &commands(2))), no_space(2, 1));
    lab.receive_from(5, ToProposer::Space(Space::Exhausted));
    assert_eq!(returned_to_gateway(&lab.submit(3, &commands(3))), no_space(3, 2));
    lab.receive_from(4, ToProposer::Space(Space::Enough));
    assert_eq!(returned_to_gateway(&lab.submit(4, &commands(4))), []);
}
