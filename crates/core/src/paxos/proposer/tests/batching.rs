//! Tests of the leader's queue, and of how commands are packed into slots.

use super::*;

#[test]
fn commands_that_arrive_while_the_window_is_full_form_the_next_batch() {
    let mut lab = Lab::leading();
    for number in 1..=5 {
        lab.submit(number, &[write(1, number, &["a"])]);
    }
    lab.submit(6, &[write(1, 6, &["a"])]);
    assert_eq!((lab.proposals().len(), lab.status().queued), (WINDOW_SLOTS, 2));
    lab.choose(3);
    let both = Batch::of(&[write(1, 5, &["a"]), write(1, 6, &["a"])]);
    assert_eq!(lab.proposals().last(), Some(&(5, both)));
}

#[test]
fn few_slots_are_in_flight_if_their_batches_are_large() {
    let mut lab = Lab::leading();
    let settings = ProposerSettings { queue_bytes_max: 1 << 30, ..config(1).settings };
    lab.step(Input::Settings(settings));
    let long = "1".repeat(Window::default().free_bytes() / 5 * 2);
    for number in 1..=4 {
        lab.submit(number, &[write(1, number, &[&long])]);
    }
    assert_eq!((lab.status().in_flight, lab.status().queued), (2, 2));
    // The window grows, because this slot was quick.
    lab.choose(1);
    assert_eq!((lab.status().in_flight, lab.status().queued), (3, 0));
}

#[test]
fn too_few_bytes_for_another_slot_wait_for_the_next_batch() {
    let mut lab = Lab::leading();
    let first = write(1, 1, &["a"]);
    let bytes = first.to_bytes().len();
    let settings = ProposerSettings { batch_bytes_min: bytes + 1, ..config(1).settings };
    lab.step(Input::Settings(settings));
    // Nothing is in flight, so the first command is proposed at once.
    lab.submit(1, std::slice::from_ref(&first));
    assert_eq!(lab.status().in_flight, 1);
    lab.submit(2, &[write(1, 2, &["a"])]);
    assert_eq!((lab.status().in_flight, lab.status().queued), (1, 1));
    // These bytes are enough for a second slot, but not for a third.
    lab.submit(3, &[write(1, 3, &["a"])]);
    lab.submit(4, &[write(1, 4, &["a"]), write(1, 5, &["a"])]);
    assert_eq!((lab.status().in_flight, lab.status().queued), (2, 2));
    // One slot is left in flight, so the bytes are enough for another one.
    lab.choose(1);
    assert_eq!((lab.status().in_flight, lab.status().queued), (2, 0));
}

#[test]
fn a_full_batch_opens_a_slot_however_small_it_is() {
    let mut lab = Lab::leading();
    let settings = ProposerSettings { batch_bytes_min: 1 << 20, ..config(1).settings };
    // A batch cannot have as many bytes as the minimum, so it must not wait for them.
    assert!(settings.batch_bytes_min > BATCH_BYTES);
    lab.step(Input::Settings(settings));
    lab.submit(1, &[write(1, 1, &["a"])]);
    let batch: Vec<_> = (2..).take(BATCH_COMMANDS).map(|it| write(1, it, &["a"])).collect();
    let (last, others) = batch.split_last().unwrap();
    lab.submit(2, others);
    assert_eq!(lab.status().in_flight, 1);
    lab.submit(3, std::slice::from_ref(last));
    assert_eq!((lab.status().in_flight, lab.status().queued), (2, 0));
}

#[test]
fn one_round_of_inputs_becomes_one_batch_up_to_its_limits() {
    let mut lab = Lab::leading();
    let five: Vec<_> = (1..=5).map(|number| write(1, number, &["a"])).collect();
    lab.submit(1, &five);
    let (three, two) = five.split_at(BATCH_COMMANDS);
    assert_eq!(lab.proposals(), [(1, Batch::of(three)), (2, Batch::of(two))]);
}

#[test]
fn a_batch_ends_where_its_bytes_would_exceed_the_limit_and_one_command_always_fits() {
    let mut lab = Lab::leading();
    let huge = "x".repeat(2 * BATCH_BYTES);
    let half = "x".repeat(BATCH_BYTES / 2);
    let commands = [write(1, 1, &[&huge]), write(1, 2, &[&half]), write(1, 3, &[&half])];
    lab.submit(1, &commands);
    let each = commands.map(|command| Batch::of(&[command]));
    assert_eq!(lab.proposals().into_iter().map(|it| it.1).collect::<Vec<_>>(), each);
}

#[test]
fn a_full_queue_refuses_the_commands_that_do_not_fit() {
    let mut lab = Lab::leading();
    lab.fill_window();
    let many: Vec<_> = (100..112).map(|number| write(1, number, &["a"])).collect();
    let effects = lab.submit(50, &many);
    let ids = vec![command_id(1, 110), command_id(1, 111)];
    assert_eq!(returned_to_gateway(&effects), [refused(50, ids, RejectReason::Busy)]);
    assert_eq!(lab.status().queued, QUEUE_COMMANDS);
}

#[test]
fn a_retry_is_not_proposed_while_the_first_attempt_is_open() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    assert_eq!(lab.submit(51, &[write(1, 1, &["a"]), write(1, 50, &["waits"])]), []);
    assert_eq!(lab.status().queued, 1);
    // A chosen command is not proposed again before a learner has delivered it, or slow learners
    // would fall further behind.
    lab.choose(1);
    lab.choose(2);
    let before = lab.proposals().len();
    lab.submit(52, &[write(1, 1, &["a"])]);
    assert_eq!(lab.proposals().len(), before);
    // After the delivery, a retry is proposed again. The learners recognise it as a repetition.
    lab.receive(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format: None,
        quota: None,
        file: None,
    });
    lab.submit(53, &[write(1, 1, &["a"])]);
    assert_eq!(lab.proposals().last(), Some(&(6, Batch::of(&[write(1, 1, &["a"])]))));
}

#[test]
fn no_message_of_a_gateway_is_taken_twice() {
    let mut lab = Lab::leading();
    lab.submit(7, &[write(1, 1, &["a"])]);
    lab.choose(1);
    assert_eq!(lab.submit(7, &[write(1, 1, &["a"])]), []);
    assert_eq!(lab.submit(6, &[write(1, 2, &["b"])]), []);
    // After a restart, the gateway numbers its messages from 1 again.
    lab.submit(1, &[open(2)]);
    assert_eq!(lab.proposals().last(), Some(&(2, Batch::of(&[open(2)]))));
}

#[test]
fn commands_are_accepted_without_an_epoch_but_not_with_another_one() {
    let mut lab = Lab::leading();
    let submit = submission(1, &[write(1, 1, &["a"])]);
    lab.receive_in_epoch(other_epoch().id(), submit.clone());
    assert_eq!(lab.proposals(), []);
    let received = Input::Received { from: node(GATEWAY), epoch: None, message: submit };
    lab.step(received);
    assert_eq!(lab.proposals().len(), 1);
}

#[test]
fn a_value_that_looks_like_a_command_is_a_value() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["\"leader:2\""])]);
    lab.choose(1);
    assert!(lab.status().is_leader);
    assert_eq!(lab.status().leader, Some(lab.ballot()));
}

#[test]
fn neither_a_command_nor_a_batch_exceeds_what_a_message_can_take() {
    let fitting = [write(1, 1, &["aa"]), write(1, 2, &["bb"])];
    let bytes_max = fitting[0].to_bytes().len();
    let too_large = write(1, 3, &["ccc"]);
    assert!(2 * bytes_max < BATCH_BYTES);
    let mut lab = Lab::leading();
    lab.proposer = lab.proposer.with_command_bytes_max(bytes_max);
    let effects = lab.submit(6, &[fitting[0].clone(), too_large.clone(), fitting[1].clone()]);
    assert_eq!(
        returned_to_gateway(&effects),
        [refused(6, vec![too_large.id], RejectReason::TooLarge)]
    );
    assert_eq!(lab.proposals(), [(1, Batch::of(&fitting[..1])), (2, Batch::of(&fitting[1..]))]);
}
