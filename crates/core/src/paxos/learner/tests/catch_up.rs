//! Tests of fetching missing slots from the acceptors, from other learners and from the leader.

use std::assert_matches;

use super::*;

#[test]
fn a_learner_that_was_down_fetches_everything_it_missed() {
    let mut host = Host::formed();
    // No more votes arrive, but the leader's heartbeat shows how many slots there are.
    host.receive(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(4) });
    let asked = host.advance(GAP_MS + 1);
    assert_eq!(to_acceptors(&asked), ACCEPTORS.map(|id| (id, fetch(1))));
    host.receive(votes_of(4, 1..=3, None));
    assert_eq!(delivered(&host.receive(votes_of(6, 1..=3, None))), [1, 2, 3]);
    assert_eq!(to_acceptors(&host.advance(REPORT_MS)), []);
}

#[test]
fn a_gap_is_fetched_from_acceptors_and_learners_in_turn() {
    let mut host = Host::formed();
    host.choose(2);
    host.advance(4 * RESEND_MS);
    assert_eq!(fetched_from(&host.effects)[..3], [None, Some(node(8)), None]);
}

#[test]
fn learners_are_asked_in_turn_even_if_one_helps_a_little() {
    let mut host = Host::formed();
    let learners = [7, 8, 9, 10].map(learner).into();
    host.step(Input::Peers { learners, proposers: proposers(), acceptors: acceptors() });
    host.receive(trimmed_votes(4, 500));
    let mut asked = BTreeSet::new();
    for page in 1..=30 {
        let sources = fetched_from(&host.advance(3 * RESEND_MS));
        asked.extend(sources.into_iter().flatten());
        // Each learner that is asked has only one more slot.
        host.receive(entries_of(8, page..=page, page));
    }
    assert_eq!(asked, [8, 9, 10].map(node).into());
}

#[test]
fn a_gap_that_closes_by_itself_is_not_fetched() {
    let mut host = Host::formed();
    for number in 1..=7 {
        host.choose(2 * number);
        host.advance(GAP_MS / 2);
        host.choose(2 * number - 1);
    }
    assert_eq!(fetched_from(&host.effects), []);
}

#[test]
fn a_slot_that_was_just_proposed_is_not_a_gap() {
    let mut host = Host::formed();
    host.choose(1);
    // A long idle period before the proposal does not count as time spent waiting.
    host.advance(10 * FILL_AFTER_MS);
    host.receive(proposed(2));
    host.receive(vote(4, 2));
    let early = host.advance(GAP_MS - 1);
    assert_eq!((fetched_from(&early), fill_requests(&early)), (vec![], vec![]));
    assert_eq!(fetched_from(&host.advance(1)), [None]);
}

#[test]
fn a_slot_is_not_fetched_until_the_leader_says_that_it_is_chosen() {
    for first_news in [vec![vote(4, 1)], vec![proposed(1), vote(4, 1)]] {
        let mut host = Host::formed();
        host.receive(heartbeat(1));
        for message in first_news {
            host.receive(message);
        }
        for _ in 0..20 {
            host.advance(RESEND_MS);
            host.receive(heartbeat(1));
        }
        host.receive(heartbeat(2));
        host.advance(GAP_MS - 1);
        assert_eq!((fetched_from(&host.effects), fill_requests(&host.effects)), (vec![], vec![]));
        assert_eq!(fetched_from(&host.advance(GAP_MS + 1)), [None]);
    }
}

#[test]
fn a_slot_is_fetched_when_the_leader_falls_silent() {
    let mut host = Host::formed();
    host.receive(heartbeat(1));
    host.receive(vote(4, 1));
    assert_eq!(fetched_from(&host.advance(2 * RESEND_MS - 1)), []);
    assert_eq!(fetched_from(&host.advance(GAP_MS + 1)), [None]);
}

#[test]
fn a_leader_whose_values_are_large_may_be_silent_for_longer() {
    let mut host = Host::formed();
    host.choose(1);
    host.receive(heartbeat(2));
    host.receive(chosen_with_bytes(2, 200_000));
    host.receive(chosen_with_bytes(3, 10));
    host.receive(vote(4, 4));
    assert_eq!(fetched_from(&host.advance(1999)), []);
    assert_eq!(fetched_from(&host.advance(GAP_MS + 1)), [None]);
}

#[test]
fn a_read_waits_for_the_leader_only_while_values_are_large() {
    for (bytes, fetches) in [(10, 1), (2000, 0)] {
        let mut host = Host::formed();
        host.choose(1);
        host.receive(chosen_with_bytes(2, bytes));
        host.receive(heartbeat(3));
        let nonce = host.read(1);
        host.receive(highest_vote(4, nonce, 3));
        host.receive(highest_vote(5, nonce, 3));
        assert_eq!(fetched_from(&host.advance(2 * GAP_MS)).len(), fetches);
    }
}

#[test]
fn a_slot_that_a_slow_round_has_revealed_gets_as_long_to_arrive() {
    let mut host = Host::formed();
    let nonce = host.read(1);
    host.advance(2 * GAP_MS);
    host.receive(heartbeat(1));
    host.receive(highest_vote(4, nonce, 1));
    host.receive(highest_vote(5, nonce, 1));
    assert_eq!(fetched_from(&host.advance(3 * GAP_MS - 1)), []);
    assert_eq!(fetched_from(&host.advance(1)), [None]);
}

#[test]
fn a_learner_that_gets_the_epoch_late_does_not_ask_the_leader() {
    let mut host = Host::new(None);
    host.advance(10 * FILL_AFTER_MS);
    host.form();
    host.receive(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(6) });
    assert_eq!(fill_requests(&host.advance(FILL_AFTER_MS - 1)), []);
    assert_eq!(
        fill_requests(&host.advance(1)).len(),
        PROPOSERS.len(),
        "the leader is asked eventually"
    );
}

#[test]
fn the_next_page_is_fetched_at_once_after_progress() {
    let mut host = Host::formed();
    host.receive(votes_of(4, 1..=2, Some(3)));
    let more = host.receive(votes_of(5, 1..=2, Some(3)));
    assert_eq!(delivered(&more), [1, 2]);
    assert_matches!(fetched_from(&more)[..], [Some(_)], "one learner sends the rest");
    assert_eq!(to_acceptors(&more), []);
}

#[test]
fn trimmed_slots_are_fetched_from_another_learner() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 30));
    let asked = host.advance(GAP_MS + 1);
    assert_eq!(to_learners(&asked), [(8, fetch_entries(1))]);
    let more = host.receive(entries_of(8, 1..=20, 30));
    assert_eq!(delivered(&more), (1..=20).collect::<Vec<_>>());
    assert!(to_learners(&more).contains(&(8, fetch_entries(21))));
    assert_eq!(delivered(&host.receive(entries_of(8, 21..=30, 30))).len(), 10);
    assert_eq!(host.learner.log().unwrap().index(), index(29));
}

#[test]
fn a_learner_is_far_behind_when_more_than_a_window_of_slots_is_missing() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, WINDOW_SLOTS));
    assert!(!host.learner.is_far_behind());
    host.receive(trimmed_votes(4, WINDOW_SLOTS + 1));
    assert!(host.learner.is_far_behind());
    host.receive(entries_of(8, 1..=1, WINDOW_SLOTS + 1));
    assert!(!host.learner.is_far_behind());
}

#[test]
fn gateways_get_no_notices_for_old_slots() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 30));
    host.advance(GAP_MS + 1);
    let newest = 20 + WINDOW_SLOTS;
    assert_eq!(to_gateways(&host.receive(entries_of(8, 1..=19, newest))), []);
    assert_eq!(to_gateways(&host.receive(entries_of(8, 20..=20, newest))).len(), 1);
}

#[test]
fn entries_that_do_not_follow_are_not_delivered() {
    let mut host = Host::formed();
    assert_eq!(delivered(&host.receive(entries_of(8, 2..=5, 5))), [0; 0]);
    host.choose(1);
    assert_eq!(delivered(&host.receive(entries_of(8, 1..=3, 3))), [2, 3]);
}

#[test]
fn the_leader_is_asked_to_decide_if_votes_show_no_quorum() {
    let mut host = Host::formed();
    host.choose(1);
    host.receive(vote_at(ballot(5, 1), 4, 2));
    host.receive(vote_at(ballot(6, 2), 5, 2));
    host.choose(3);
    assert_eq!(fill_requests(&host.advance(FILL_AFTER_MS / 2)), []);
    let asked = fill_requests(&host.advance(FILL_AFTER_MS));
    let fill = ToProposer::ResolveSlots { from_slot: slot(2), through: slot(3) };
    assert_eq!(asked, PROPOSERS.map(|id| (id, fill.clone())));
}

#[test]
fn a_leader_that_cannot_help_is_asked_less_and_less_often() {
    let mut host = Host::formed();
    host.choose(1);
    host.receive(vote_at(ballot(5, 1), 4, 2));
    let asked = fill_requests(&host.advance(40 * FILL_AFTER_MS)).len() / PROPOSERS.len();
    assert!((5..=9).contains(&asked), "asked {asked} times");
    host.choose(2);
    host.receive(vote_at(ballot(5, 1), 4, 3));
    assert_eq!(
        fill_requests(&host.advance(3 * FILL_AFTER_MS)).len() / PROPOSERS.len(),
        2,
        "progress resets the backoff"
    );
}

#[test]
fn notices_for_a_long_page_are_split_into_messages() {
    let mut host = Host::formed();
    let outgoing = host.receive(entries_of(8, 1..=5000, 5000));
    let length = |effect: &Effect| {
        if let Effect::Send(Outbound::Gateway(_, ToGateway::Notices { notices, .. })) = effect {
            Some(notices.len())
        } else {
            None
        }
    };
    let lengths: Vec<usize> = outgoing.iter().filter_map(length).collect();
    assert!(lengths.iter().sum::<usize>() >= 5000, "{lengths:?}");
    assert!(lengths.iter().all(|&length| length <= NOTICES_PER_MESSAGE_MAX), "{lengths:?}");
}

#[test]
fn the_leader_is_not_asked_about_trimmed_slots() {
    let mut host = Host::formed();
    host.receive(trimmed_votes(4, 30));
    assert_eq!(fill_requests(&host.advance(5 * FILL_AFTER_MS)), []);
    host.receive(entries_of(8, 1..=30, 30));
    host.choose(32);
    assert_eq!(fill_requests(&host.advance(FILL_AFTER_MS)).len(), PROPOSERS.len());
}

fn heartbeat(first_unchosen: u64) -> ToLearner {
    ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(first_unchosen) }
}

fn chosen_with_bytes(number: u64, bytes: usize) -> ToLearner {
    let batch = Batch::of(&[write(1, number, &["x".repeat(bytes).as_str()])]);
    ToLearner::Chosen(Accepted { slot: slot(number), ballot: ballot(5, 1), batch })
}
