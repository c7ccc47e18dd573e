//! Tests of fetching missing slots from the acceptors, from other learners and from the leader.

use super::*;

#[test]
fn a_learner_that_was_down_fetches_everything_it_missed() {
    let mut lab = Lab::formed();
    // No more votes arrive, but the leader's heartbeat shows how many slots there are.
    lab.tell(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(4) });
    let asked = lab.pass(GAP + 1);
    assert_eq!(to_acceptors(&asked), ACCEPTORS.map(|id| (id, fetch(1))));
    lab.tell(votes_of(4, 1..=3, None));
    assert_eq!(delivered(&lab.tell(votes_of(6, 1..=3, None))), [1, 2, 3]);
    assert_eq!(to_acceptors(&lab.pass(REPORT)), []);
}

#[test]
fn a_gap_is_fetched_from_acceptors_and_learners_in_turn() {
    let mut lab = Lab::formed();
    lab.choose(2);
    lab.pass(4 * RESEND);
    assert_eq!(fetched_from(&lab.seen)[..3], [None, Some(node(8)), None]);
}

#[test]
fn learners_are_asked_in_turn_even_if_one_helps_a_little() {
    let mut lab = Lab::formed();
    let learners = [7, 8, 9, 10].map(learner).into();
    lab.step(Input::Peers { learners, proposers: proposers(), acceptors: acceptors() });
    lab.tell(trimmed_votes(4, 500));
    let mut asked = BTreeSet::new();
    for page in 1..=30 {
        let sources = fetched_from(&lab.pass(3 * RESEND));
        asked.extend(sources.into_iter().flatten());
        // Each learner that is asked has only one more slot.
        lab.tell(entries_of(8, page..=page, page));
    }
    assert_eq!(asked, [8, 9, 10].map(node).into());
}

#[test]
fn a_gap_that_closes_by_itself_is_not_fetched() {
    let mut lab = Lab::formed();
    for number in 1..=7 {
        lab.choose(2 * number);
        lab.pass(GAP / 2);
        lab.choose(2 * number - 1);
    }
    assert_eq!(fetched_from(&lab.seen), []);
}

#[test]
fn a_slot_that_was_just_proposed_is_not_a_gap() {
    let mut lab = Lab::formed();
    lab.choose(1);
    // A long idle period before the proposal does not count as time spent waiting.
    lab.pass(10 * FILL_AFTER);
    lab.tell(proposed(2));
    lab.tell(vote(4, 2));
    let early = lab.pass(GAP - 1);
    assert_eq!((fetched_from(&early), fills(&early)), (vec![], vec![]));
    assert_eq!(fetched_from(&lab.pass(1)), [None]);
}

#[test]
fn a_learner_that_gets_the_epoch_late_does_not_ask_the_leader() {
    let mut lab = Lab::new(None);
    lab.pass(10 * FILL_AFTER);
    lab.form();
    lab.tell(ToLearner::Heartbeat { ballot: ballot(5, 1), first_unchosen: slot(6) });
    assert_eq!(fills(&lab.pass(FILL_AFTER - 1)), []);
    assert_eq!(fills(&lab.pass(1)).len(), PROPOSERS.len(), "it asks in the end");
}

#[test]
fn the_next_page_is_fetched_at_once_after_progress() {
    let mut lab = Lab::formed();
    lab.tell(votes_of(4, 1..=2, Some(3)));
    let more = lab.tell(votes_of(5, 1..=2, Some(3)));
    assert_eq!(delivered(&more), [1, 2]);
    assert!(matches!(fetched_from(&more)[..], [Some(_)]), "one learner sends the rest");
    assert_eq!(to_acceptors(&more), []);
}

#[test]
fn trimmed_slots_are_fetched_from_another_learner() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 30));
    let asked = lab.pass(GAP + 1);
    assert_eq!(to_learners(&asked), [(8, fetch_entries(1))]);
    let more = lab.tell(entries_of(8, 1..=20, 30));
    assert_eq!(delivered(&more), (1..=20).collect::<Vec<_>>());
    assert!(to_learners(&more).contains(&(8, fetch_entries(21))));
    assert_eq!(delivered(&lab.tell(entries_of(8, 21..=30, 30))).len(), 10);
    assert_eq!(lab.learner.log().unwrap().index(), index(29));
}

#[test]
fn it_is_far_behind_when_the_newest_slots_are_not_counted() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, WINDOW));
    assert!(!lab.learner.is_far_behind());
    lab.tell(trimmed_votes(4, WINDOW + 1));
    assert!(lab.learner.is_far_behind());
    lab.tell(entries_of(8, 1..=1, WINDOW + 1));
    assert!(!lab.learner.is_far_behind());
}

#[test]
fn gateways_get_no_notices_for_old_slots() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 30));
    lab.pass(GAP + 1);
    let newest = 20 + WINDOW;
    assert_eq!(to_clients(&lab.tell(entries_of(8, 1..=19, newest))), []);
    assert_eq!(to_clients(&lab.tell(entries_of(8, 20..=20, newest))).len(), 1);
}

#[test]
fn entries_that_do_not_follow_are_not_delivered() {
    let mut lab = Lab::formed();
    assert_eq!(delivered(&lab.tell(entries_of(8, 2..=5, 5))), [0; 0]);
    lab.choose(1);
    assert_eq!(delivered(&lab.tell(entries_of(8, 1..=3, 3))), [2, 3]);
}

#[test]
fn the_leader_is_asked_to_decide_if_votes_show_no_quorum() {
    let mut lab = Lab::formed();
    lab.choose(1);
    lab.tell(vote_at(ballot(5, 1), 4, 2));
    lab.tell(vote_at(ballot(6, 2), 5, 2));
    lab.choose(3);
    assert_eq!(fills(&lab.pass(FILL_AFTER / 2)), []);
    let asked = fills(&lab.pass(FILL_AFTER));
    let fill = ToProposer::ResolveSlots { from_slot: slot(2), through: slot(3) };
    assert_eq!(asked, PROPOSERS.map(|id| (id, fill.clone())));
}

#[test]
fn a_leader_that_cannot_help_is_asked_less_and_less_often() {
    let mut lab = Lab::formed();
    lab.choose(1);
    lab.tell(vote_at(ballot(5, 1), 4, 2));
    let asked = fills(&lab.pass(40 * FILL_AFTER)).len() / PROPOSERS.len();
    assert!((5..=9).contains(&asked), "asked {asked} times");
    lab.choose(2);
    lab.tell(vote_at(ballot(5, 1), 4, 3));
    assert_eq!(fills(&lab.pass(3 * FILL_AFTER)).len() / PROPOSERS.len(), 2, "anew");
}

#[test]
fn notices_for_a_long_page_are_split_into_messages() {
    let mut lab = Lab::formed();
    let told = lab.tell(entries_of(8, 1..=5000, 5000));
    let length = |effect: &Effect| {
        if let Effect::Send(Outbound::Gateway(_, ToGateway::Notices { notices, .. })) = effect {
            Some(notices.len())
        } else {
            None
        }
    };
    let lengths: Vec<usize> = told.iter().filter_map(length).collect();
    assert!(lengths.iter().sum::<usize>() >= 5000, "{lengths:?}");
    assert!(lengths.iter().all(|&length| length <= NOTICES_PER_MESSAGE), "{lengths:?}");
}

#[test]
fn the_leader_is_not_asked_about_trimmed_slots() {
    let mut lab = Lab::formed();
    lab.tell(trimmed_votes(4, 30));
    assert_eq!(fills(&lab.pass(5 * FILL_AFTER)), []);
    lab.tell(entries_of(8, 1..=30, 30));
    lab.choose(32);
    assert_eq!(fills(&lab.pass(FILL_AFTER)).len(), PROPOSERS.len());
}
