//! Tests of the proposer: they check every message that it sends, and give every answer themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::shared::{RECOVERED_SLOTS_MAX, SLOW_TIMEOUTS, STUCK_TIMEOUTS};
use super::{Effect, Input, Peers, Proposer, ProposerConfig, ProposerSettings};
use crate::kv::{Request as KeysRequest, Tick};
use crate::paxos::acceptor::{AcceptorConfig, EpochReply, Request};
use crate::paxos::durable::Durable;
use crate::paxos::event::{Event, StepDown};
use crate::paxos::fixture::*;
use crate::paxos::message::{
    Accepted, Envelope, Identity, JournalPressure, Message, Outbound, Refusal, RejectReason, Space,
    Submission, ToAcceptor, ToGateway, ToLearner, ToProposer, ToWitness, Vote,
};
use crate::paxos::window::{self, Window};
use crate::paxos::witness::Witness;
use crate::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, EpochDigest, EpochId, FormatVersion,
    Incarnation, LearnerId, LogLimits, NodeId, Operation, Role, Sequence, SessionId, Slot,
};

const HEARTBEAT: u64 = 50;
const TIMEOUT: u64 = 300;
const RESEND: u64 = 100;
const DRAIN: u64 = 1_000;
const WINDOW: usize = 4;
const BATCH_COMMANDS: usize = 3;
const BATCH_BYTES: usize = 400;
const QUEUE: usize = 10;
const FILL: u64 = 5;
const CLOCK: u64 = 1_000_000;

// Formation.

#[test]
fn the_cluster_is_formed_only_when_every_acceptor_has_answered() {
    let mut lab = Lab::unformed();
    assert_eq!(
        to_acceptors(&lab.pass(0)),
        ACCEPTORS.map(|id| (id, ToAcceptor::Identify { nonce: 0 }))
    );
    assert_eq!(lab.tell(blank(4)), []);
    assert_eq!(lab.tell(blank(5)), []);
    let form = ToAcceptor::Form { epoch: epoch() };
    assert_eq!(to_acceptors(&lab.tell(blank(6))), ACCEPTORS.map(|id| (id, form.clone())));
    lab.tell(joined(4));
    lab.tell(joined(5));
    assert_eq!(lab.proposer.epoch(), None, "an epoch is in force when all of it have it on disk");
    let last = lab.tell(joined(6));
    assert_eq!(events(&last), [Event::EpochKnown { epoch: epoch().id() }]);
}

#[test]
fn missing_acceptors_are_reported_once() {
    let mut lab = Lab::unformed();
    lab.tell(blank(4));
    let missing = vec![node(5), node(6)];
    assert_eq!(events(&lab.pass(10 * RESEND)), [Event::FormationWaits { missing }]);
    lab.tell(blank(5));
    let missing = vec![node(6)];
    assert_eq!(events(&lab.pass(10 * RESEND)), [Event::FormationWaits { missing }]);
    assert_eq!(lab.prepared(), None);
}

#[test]
fn a_proposer_finishes_the_formation_that_another_one_began() {
    let mut lab = Lab::unformed();
    let theirs = Identity { epoch: Some(other_epoch()), ..identity(5) };
    lab.tell(blank(4));
    lab.tell(ToProposer::Identity(theirs));
    let form = ToAcceptor::Form { epoch: other_epoch() };
    assert_eq!(to_acceptors(&lab.tell(blank(6))), [(4, form.clone()), (6, form)]);
}

#[test]
fn the_epoch_is_known_when_a_quorum_of_it_has_answered() {
    let mut lab = Lab::unformed();
    // It ignores acceptors of another cluster.
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    let identity = Identity { epoch: Some(foreign), active: true, ..identity(4) };
    lab.tell(ToProposer::Identity(identity));
    lab.tell(active(6));
    assert_eq!(lab.proposer.epoch(), None, "the only one may have been replaced long ago");
    lab.tell(active(5));
    assert_eq!(lab.proposer.epoch(), Some(epoch().id()));
}

#[test]
fn no_cluster_is_formed_while_a_learner_may_know_an_older_one() {
    let mut lab = Lab::with(config(1));
    for id in ACCEPTORS {
        assert_eq!(lab.tell(blank(id)), []);
    }
    let missing = LEARNERS.map(node).to_vec();
    assert_eq!(events(&lab.pass(10 * RESEND)), [Event::FormationWaits { missing }]);
    // A program that does not understand the question cannot know an epoch after the first one.
    lab.step(Input::Readable(node(7), FormatVersion::FIRST));
    let told = lab.tell_from(8, ToProposer::Epoch(None));
    let form = ToAcceptor::Form { epoch: epoch() };
    assert_eq!(to_acceptors(&told), ACCEPTORS.map(|id| (id, form.clone())));
    // This one names an epoch whose acceptors are not in the file.
    let elsewhere = successor(&epoch(), &[20, 21, 22], 9);
    lab.tell_from(8, ToProposer::Epoch(Some(elsewhere.clone())));
    let asked: BTreeSet<u64> = to_acceptors(&lab.pass(2 * RESEND)).iter().map(|it| it.0).collect();
    assert_eq!(asked, BTreeSet::from([4, 5, 6, 20, 21, 22]));
    for id in [20, 21] {
        let epoch = Some(elsewhere.clone());
        lab.tell(ToProposer::Identity(Identity { epoch, active: true, ..identity(id) }));
    }
    assert_eq!(lab.proposer.epoch(), Some(elsewhere.id()));
}

#[test]
fn a_cluster_begins_with_what_a_learner_has_restored() {
    let limits = LogLimits { sessions_max: 3, ..LIMITS };
    let restored = |digest| {
        let last = (slot(9), ballot(0, 1));
        Epoch::restored(CLUSTER.to_owned(), limits, EpochDigest(digest), last)
    };
    let mut lab = Lab::with(config(1));
    for id in ACCEPTORS {
        lab.tell(blank(id));
    }
    lab.tell_from(7, ToProposer::Epoch(Some(restored(1))));
    let unlike = lab.tell_from(8, ToProposer::Epoch(Some(restored(2))));
    assert_eq!(events(&unlike), [Event::RestoredUnlike { learner: learner(8) }]);
    assert_eq!(to_acceptors(&unlike), []);
    // Its directory is deleted.
    let formed = Epoch { limits, succession: restored(1).succession, ..epoch() };
    let told = lab.tell_from(8, ToProposer::Epoch(None));
    let form = ToAcceptor::Form { epoch: formed.clone() };
    assert_eq!(to_acceptors(&told), ACCEPTORS.map(|id| (id, form.clone())));
    let needs = Envelope::new(node(1), None, Message::Acceptor(form)).format();
    assert_eq!(needs, FormatVersion::SNAPSHOTS, "older programs would leave the log out");
    for id in ACCEPTORS {
        let epoch = Some(formed.clone());
        lab.tell(ToProposer::Identity(Identity { epoch, ..identity(id) }));
    }
    assert_eq!(lab.proposer.epoch(), Some(formed.id()));
}

#[test]
fn a_learner_that_joins_lets_only_a_restored_cluster_form() {
    let mut lab = Lab::with(config(1));
    for id in ACCEPTORS {
        lab.tell(blank(id));
    }
    lab.tell_from(7, ToProposer::Epoch(None));
    let told = lab.tell_from(8, ToProposer::Joins);
    assert_eq!(told, [Effect::Event(Event::LearnerJoins { learner: learner(8) })]);
    let last = (slot(9), ballot(0, 1));
    let restored = Epoch::restored(CLUSTER.to_owned(), LIMITS, EpochDigest(1), last);
    let told = lab.tell_from(7, ToProposer::Epoch(Some(restored)));
    assert_eq!(to_acceptors(&told).len(), ACCEPTORS.len());
}

#[test]
fn an_acceptor_of_another_cluster_is_ignored() {
    let mut lab = Lab::unformed();
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    lab.tell(ToProposer::Identity(Identity { epoch: Some(foreign), ..identity(4) }));
    lab.tell(blank(5));
    let told = lab.tell(blank(6));
    assert_eq!(events(&told), [Event::FormationConflict { acceptor: acceptor(4) }]);
}

#[test]
fn acceptors_with_different_epochs_are_reported_and_not_used() {
    let mut lab = Lab::unformed();
    lab.tell(joined(4));
    lab.tell(blank(5));
    let apart = Identity { epoch: Some(other_epoch()), ..identity(6) };
    let told = lab.tell(ToProposer::Identity(apart.clone()));
    assert_eq!(events(&told), [Event::FormationConflict { acceptor: acceptor(6) }]);
    assert_eq!(events(&lab.tell(ToProposer::Identity(apart))), []);
    assert_eq!(lab.proposer.epoch(), None);
}

#[test]
fn nobody_forms_a_cluster_with_an_acceptor_that_was_not_configured() {
    let mut lab = Lab::unformed();
    for id in [4, 5, 20] {
        assert_eq!(lab.tell(blank(id)), []);
    }
}

#[test]
fn an_acceptor_with_a_new_directory_counts_as_missing() {
    let mut lab = Lab::following();
    let stranger = Identity { storage: empty_directory(6), ..identity(6) };
    let told = lab.tell(ToProposer::Identity(stranger.clone()));
    assert_eq!(to_acceptors(&told), [(6, ToAcceptor::Form { epoch: epoch() })]);
    assert_eq!(events(&told), [Event::NotMember { acceptor: acceptor(6) }]);
    assert_eq!(lab.tell(ToProposer::Identity(stranger.clone())), []);
    assert_eq!(lab.missing(), [6]);
    lab.link_down(6);
    lab.link_up(6);
    assert_eq!(events(&lab.tell(ToProposer::Identity(stranger))).len(), 1);
    lab.tell(active(6));
    assert_eq!(lab.missing(), [0; 0]);
}

#[test]
fn an_acceptor_that_lost_its_directory_votes_again_after_a_while() {
    let mut lab = Lab::leading();
    let format = Some(FormatVersion::MEMBERS);
    lab.tell(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    });
    let after = Duration::from_millis(10 * HEARTBEAT);
    lab.step(Input::Settings(ProposerSettings {
        replace_after: Some(after),
        ..config(1).settings
    }));
    let stranger = |active| Identity { storage: empty_directory(6), active, ..identity(6) };
    let wait = |lab: &mut Lab, active, beats| {
        let mut seen = Vec::new();
        for _ in 0..beats {
            seen.extend(events(&lab.pass(HEARTBEAT)));
            for id in [4, 5] {
                lab.tell(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
            }
            lab.tell(ToProposer::Identity(stranger(active)));
        }
        seen
    };
    let again = Event::Readmits { acceptor: acceptor(6) };
    assert!(!wait(&mut lab, false, 20).contains(&again), "it does not ask for it");
    lab.tell(active(6));
    assert!(!wait(&mut lab, true, 9).contains(&again), "its old directory was just seen");
    assert!(wait(&mut lab, true, 3).contains(&again));
    assert_eq!(lab.status().change.unwrap().members, super::Members::of(&epoch()));
}

#[test]
fn an_acceptor_hears_what_it_answered_and_votes_again_if_it_has_forgotten() {
    let mut lab = Lab::leading();
    let format = Some(FormatVersion::MEMBERS);
    lab.tell(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    });
    let ballot = lab.ballot();
    lab.tell(trimmed_promise(6, ballot, 0));
    let replace_after = Some(Duration::from_millis(HEARTBEAT));
    lab.step(Input::Settings(ProposerSettings { replace_after, ..config(1).settings }));
    lab.link_down(6);
    let remembered = ToAcceptor::Remembered { ballot, slot: Slot::ZERO };
    assert!(to_acceptors(&lab.link_up(6)).contains(&(6, remembered.clone())));
    assert!(to_acceptors(&lab.tell(active(6))).contains(&(6, remembered)));
    let outdated = ToProposer::Identity(Identity { active: true, ..identity(6) });
    assert_eq!(events(&lab.tell(outdated)), [Event::NotMember { acceptor: acceptor(6) }]);
    let again = Event::Readmits { acceptor: acceptor(6) };
    assert!(events(&lab.pass(2 * HEARTBEAT)).contains(&again));
}

// Elections.

#[test]
fn it_starts_phase_1_only_if_a_quorum_says_that_there_is_no_leader() {
    let mut lab = Lab::following();
    let nonce = lab.asks();
    lab.tell(led(4, nonce, false));
    lab.tell(led(4, nonce, false));
    lab.tell(led(5, nonce, true));
    lab.tell(led(20, nonce, false));
    lab.tell(led(6, nonce - 1, false));
    assert_eq!(lab.prepared(), None);
    lab.tell(led(6, nonce, false));
    assert!(lab.prepared().is_some());
}

#[test]
fn while_a_quorum_has_a_leader_it_only_asks_again() {
    let mut lab = Lab::following();
    for _ in 0..20 {
        let nonce = lab.asks();
        lab.tell(led(4, nonce, true));
        lab.tell(led(5, nonce, true));
        lab.tell(led(6, nonce, false));
        assert_eq!(lab.prepared(), None);
    }
}

#[test]
fn a_follower_asks_only_if_heartbeats_stop() {
    let mut lab = Lab::following();
    for _ in 0..100 {
        lab.tell(ToProposer::Heartbeat { ballot: ballot(5, 2) });
        assert_eq!(lab.pass(HEARTBEAT), []);
    }
    assert_eq!(lab.status().leader, Some(ballot(5, 2)));
    let silence = lab.pass(TIMEOUT * 3 / 2);
    assert!(events(&silence).contains(&Event::Asks));
    assert_eq!(lab.status().leader, None);
}

#[test]
fn a_broken_link_to_the_leader_is_noticed_at_once() {
    let mut lab = Lab::following();
    lab.tell(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    lab.link_down(3);
    assert_eq!(lab.pass(HEARTBEAT / 2), []);
    lab.link_down(2);
    assert_eq!(events(&lab.pass(HEARTBEAT / 2)), [Event::Asks]);
}

#[test]
fn an_old_leader_is_not_followed_again() {
    let mut lab = Lab::following();
    lab.tell(ToProposer::Heartbeat { ballot: ballot(6, 3) });
    assert_eq!(events(&lab.tell(ToProposer::Heartbeat { ballot: ballot(5, 2) })), []);
    assert_eq!(lab.status().leader, Some(ballot(6, 3)));
}

#[test]
fn ballots_rise_with_the_clock_and_above_every_ballot_seen() {
    let mut lab = Lab::following();
    let nonce = lab.asks();
    let asked_at = CLOCK + lab.now;
    lab.unled(nonce);
    assert_eq!(lab.prepared().unwrap().round, asked_at);
    // Another node's clock is ahead. The next ballot is just above the one seen.
    let far = ballot(10 * CLOCK, 2);
    lab.tell(nack(4, lab.prepared().unwrap(), Refusal::Promised(far)));
    let nonce = lab.asks();
    lab.unled(nonce);
    assert_eq!(lab.prepared().unwrap().round, 10 * CLOCK + 1);
}

#[test]
fn two_starts_in_the_same_millisecond_have_different_ballots() {
    let lives = [1, 2].map(|life| {
        let config = ProposerConfig { incarnation: Incarnation(life), ..config(1) };
        let mut lab = Lab::with(config);
        lab.tell(active(4));
        lab.tell(active(5));
        let nonce = lab.asks();
        lab.unled(nonce);
        lab.prepared().unwrap()
    });
    assert_eq!(lives[0].round, lives[1].round);
    assert_ne!(lives[0], lives[1]);
}

#[test]
fn two_proposers_that_start_together_elect_one_leader() {
    for seed in 0..40 {
        let mut duel = Duel::new(seed);
        duel.run(3_000);
        let leaders: Vec<_> = duel.leaders().collect();
        assert_eq!(leaders.len(), 1, "seed {seed}");
        // The leader stays, because nobody replaces a leader that sends heartbeats.
        duel.run(3_000);
        assert_eq!(duel.leaders().collect::<Vec<_>>(), leaders, "seed {seed}");
    }
}

#[test]
fn two_proposers_that_collided_wait_for_different_times() {
    let waits: BTreeSet<u64> = (0..20)
        .map(|seed| {
            let mut lab = Lab::seeded(config(1), [seed; 32]);
            lab.tell(active(4));
            lab.tell(active(5));
            let nonce = lab.asks();
            lab.unled(nonce);
            let ballot = ballot(2 * CLOCK, 2);
            lab.tell(nack(4, lab.prepared().unwrap(), Refusal::Promised(ballot)));
            let collided = lab.now;
            lab.asks();
            lab.now - collided
        })
        .collect();
    assert!(waits.len() > 10, "{waits:?}");
    assert!(waits.iter().all(|wait| *wait <= TIMEOUT / 2 + 1), "{waits:?}");
}

#[test]
fn a_successor_prepares_at_once_without_asking() {
    let mut lab = Lab::following();
    lab.tell(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    let told = lab.tell(ToProposer::Resign { ballot: ballot(5, 2) });
    assert!(matches!(events(&told)[..], [Event::Prepares { .. }]));
    assert!(lab.prepared().unwrap() > ballot(5, 2));
}

// Phase 1.

#[test]
fn a_quorum_of_promises_counts_each_acceptor_of_the_epoch_once() {
    let mut lab = Lab::preparing();
    lab.tell(lab.promise(4, &[]));
    lab.tell(lab.promise(4, &[]));
    lab.tell(lab.promise(20, &[]));
    assert!(!lab.status().is_leader);
    lab.tell_under(other_epoch().id(), lab.promise(5, &[]));
    assert!(!lab.status().is_leader);
    lab.tell(lab.promise(5, &[]));
    assert!(lab.status().is_leader);
}

#[test]
fn a_promise_counts_with_its_last_page() {
    let mut lab = Lab::preparing();
    let ballot = lab.prepared().unwrap();
    lab.tell(lab.promise(4, &[]));
    let first = page(5, ballot, 1, &[(1, ballot_of_old(), "a")], Some(2));
    let more = lab.tell(first.clone());
    assert_eq!(to_acceptors(&more), [(5, ToAcceptor::Prepare { ballot, from_slot: slot(2) })]);
    assert_eq!(lab.tell(first), [], "a page sent twice is one page");
    assert!(!lab.status().is_leader);
    lab.tell(page(5, ballot, 2, &[(2, ballot_of_old(), "b")], None));
    assert_eq!(lab.proposals(), [(1, batch("a")), (2, batch("b"))]);
}

#[test]
fn the_value_rule() {
    let mut lab = Lab::preparing();
    let (low, high) = (ballot(5, 1), ballot(6, 2));
    // Slot 1 was accepted at two ballots, so the higher one wins. Nobody accepted slot 2, so it
    // gets a no-op. A quorum accepted slot 3 at one ballot, so it is chosen already. A quorum
    // accepted slot 4 too, but at two ballots, so it is not chosen.
    let promise = lab.promise(4, &[(1, low, "lower"), (3, low, "chosen"), (4, low, "lower")]);
    lab.tell(promise);
    let promise = lab.promise(5, &[(1, high, "higher"), (3, low, "chosen"), (4, high, "higher")]);
    lab.tell(promise);
    assert_eq!(lab.proposals(), [(1, batch("higher")), (2, Batch::noop()), (4, batch("higher"))]);
    lab.submit(1, &[write(1, 1, &["new"])]);
    assert_eq!(lab.proposals().last(), Some(&(5, Batch::of(&[write(1, 1, &["new"])]))));
}

#[test]
fn the_value_rule_does_not_depend_on_who_answers_first() {
    let (low, high) = (ballot(5, 1), ballot(6, 2));
    for order in [[4, 5], [5, 4]] {
        let mut lab = Lab::preparing();
        for id in order {
            let vote = if id == 4 { (1, high, "higher") } else { (1, low, "lower") };
            lab.tell(lab.promise(id, &[vote]));
        }
        assert_eq!(lab.proposals(), [(1, batch("higher"))]);
    }
}

#[test]
fn nothing_is_proposed_at_or_below_the_largest_trimmed_slot() {
    let mut lab = Lab::preparing();
    let ballot = lab.prepared().unwrap();
    lab.tell(lab.promise(4, &[(3, ballot_of_old(), "c"), (8, ballot_of_old(), "h")]));
    lab.tell(trimmed_promise(5, ballot, 6));
    assert_eq!(lab.proposals(), [(7, Batch::noop()), (8, batch("h"))]);
}

#[test]
fn a_late_promise_for_an_abandoned_ballot_changes_nothing() {
    let mut lab = Lab::preparing();
    let late = [4, 5].map(|id| lab.promise(id, &[]));
    lab.tell(nack(6, lab.prepared().unwrap(), Refusal::Promised(ballot(2 * CLOCK, 2))));
    let nonce = lab.asks();
    lab.unled(nonce);
    for promise in late {
        assert_eq!(lab.tell(promise), []);
    }
    assert!(!lab.status().is_leader);
}

#[test]
fn a_proposer_refused_in_phase_1_lets_the_other_go_first() {
    let mut lab = Lab::preparing();
    let refused =
        lab.tell(nack(4, lab.prepared().unwrap(), Refusal::Promised(ballot(2 * CLOCK, 2))));
    assert_eq!(to_acceptors(&refused), []);
    assert!(!lab.status().in_election);
    lab.tell(ToProposer::Heartbeat { ballot: ballot(2 * CLOCK, 2) });
    assert_eq!(events(&lab.pass(TIMEOUT)), []);
}

#[test]
fn a_prepare_is_sent_again_until_phase_1_times_out() {
    let mut lab = Lab::preparing();
    let ballot = lab.prepared().unwrap();
    lab.tell(lab.promise(4, &[]));
    let prepare = ToAcceptor::Prepare { ballot, from_slot: slot(1) };
    assert_eq!(to_acceptors(&lab.pass(RESEND)), [(5, prepare.clone()), (6, prepare.clone())]);
    assert_eq!(
        to_acceptors(&lab.link_up(6)),
        [(6, ToAcceptor::Identify { nonce: 0 }), (6, prepare)]
    );
    lab.pass(6 * TIMEOUT);
    assert!(events(&lab.seen).contains(&Event::Asks), "it starts over with a question");
}

#[test]
fn phase_1_begins_after_the_last_delivered_slot() {
    let mut lab = Lab::following();
    lab.tell(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(40),
        format: None,
        quota: None,
        file: None,
    });
    let nonce = lab.asks();
    let prepares = lab.unled(nonce);
    let ballot = lab.prepared().unwrap();
    assert_eq!(events(&prepares), [Event::Prepares { ballot, from_slot: slot(41) }]);
}

// Phase 2.

#[test]
fn one_learner_counts_the_votes_and_the_leader_tells_the_others() {
    let mut lab = Lab::leading();
    let batch = Batch::of(&[write(1, 1, &["a"])]);
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    let (ballot, slot) = (lab.ballot(), slot(1));
    let accept = ToAcceptor::Accept {
        ballot,
        slot,
        first_unchosen: slot,
        learner: Some(learner(7)),
        batch: batch.clone(),
    };
    assert_eq!(to_acceptors(&sent), ACCEPTORS.map(|id| (id, accept.clone())));
    let value = Accepted { slot, ballot, batch };
    assert_eq!(to_learners(&sent), [(7, ToLearner::Proposed(value.clone()))]);
    let first = lab.tell(ToProposer::Vote(lab.vote(4, 1)));
    assert_eq!(to_learners(&first), []);
    let second = lab.tell(ToProposer::Vote(lab.vote(6, 1)));
    assert_eq!(to_learners(&second), [(8, ToLearner::Chosen(value))]);
}

#[test]
fn learners_of_the_epoch_count_before_others() {
    let mut lab = Lab::leading();
    let with = |ids: &[u64]| {
        let learners = ids.iter().copied().map(learner).collect();
        Input::Peers(Peers { learners, ..Peers::default() })
    };
    let named = |sent: &[Effect]| -> BTreeSet<_> {
        to_acceptors(sent).iter().map(|(_, accept)| counting(accept)).collect()
    };
    lab.step(Input::LinkUp(node(2)));
    lab.step(with(&[2, 7, 8]));
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(named(&sent), [Some(learner(7))].into());
    // Without a learner of the epoch, another one counts.
    lab.step(with(&[2]));
    lab.choose(1);
    let sent = lab.submit(2, &[write(1, 2, &["b"])]);
    assert_eq!(named(&sent), [Some(learner(2))].into());
}

#[test]
fn nodes_near_the_leader_count_and_vote_first() {
    let mut lab = Lab::following();
    let near = [node(6), node(8)].into();
    lab.step(Input::Peers(Peers { learners: learners(), near, ..Peers::default() }));
    lab.promised();
    lab.step(Input::Settings(thrifty_settings()));
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&sent), [(4, 1), (6, 1)], "although 4 and 5 have promised first");
    assert!(to_acceptors(&sent).iter().all(|(_, it)| counting(it) == Some(learner(8))));
    // Like any other, it is replaced if it cannot be reached.
    assert_eq!(accepts(&lab.step(Input::LinkDown(node(6)))), [(5, 1)]);
}

#[test]
fn while_a_learner_cannot_be_reached_all_learners_count() {
    let mut lab = Lab::leading();
    lab.link_down(8);
    let sent = lab.submit(1, &[write(1, 1, &["a"])]);
    assert!(to_acceptors(&sent).into_iter().all(|(_, it)| counting(&it).is_none()));
    assert_eq!(to_learners(&sent).len(), LEARNERS.len());
    assert_eq!(to_learners(&lab.choose(1)), []);
}

/// How much later the spares get the request for a slot that is not chosen.
const SPARE_DELAY: u64 = 5;

/// A leader with acceptors 4 and 5 in front and 6 as a spare.
fn thrifty() -> Lab {
    let mut lab = Lab::leading();
    lab.step(Input::Settings(thrifty_settings()));
    lab
}

fn thrifty_settings() -> ProposerSettings {
    ProposerSettings {
        spare_delay: Duration::from_millis(SPARE_DELAY),
        queue_bytes_max: 1 << 20,
        ..config(1).settings
    }
}

#[test]
fn a_spare_gets_its_requests_when_a_slot_is_not_chosen_in_time() {
    let mut lab = thrifty();
    assert_eq!(accepts(&lab.submit(1, &[write(1, 1, &["a"])])), [(4, 1), (5, 1)]);
    lab.choose(1);
    lab.pass(SPARE_DELAY - 1);
    assert_eq!(accepts(&lab.submit(2, &[write(1, 2, &["a"])])), [(4, 2), (5, 2)]);
    assert_eq!(accepts(&lab.pass(SPARE_DELAY - 1)), []);
    assert_eq!(accepts(&lab.pass(1)), [(6, 1), (6, 2)]);
    assert_eq!(accepts(&lab.pass(2 * SPARE_DELAY)), []);
}

#[test]
fn a_spare_gets_the_slots_that_are_chosen_together_after_four_delays() {
    let mut lab = thrifty();
    for number in 1..=4 {
        lab.submit(number, &[write(1, number, &["a"])]);
        lab.choose(number);
        assert_eq!(accepts(&lab.pass(SPARE_DELAY - 1)), []);
    }
    assert_eq!(accepts(&lab.pass(3)), []);
    assert_eq!(accepts(&lab.pass(1)), [(6, 1), (6, 2), (6, 3), (6, 4)]);
}

#[test]
fn a_spare_gets_its_requests_at_once_when_many_wait() {
    let mut lab = thrifty();
    for number in 1..64 {
        let sent = lab.submit(number, &[write(1, number, &["a"])]);
        assert!(accepts(&sent).iter().all(|&(to, _)| to != 6));
        lab.choose(number);
    }
    let last = accepts(&lab.submit(64, &[write(1, 64, &["a"])]));
    assert_eq!(last.iter().filter(|&&(to, _)| to == 6).count(), 64);
    let large = write(1, 65, &["a".repeat(64 << 10).as_str()]);
    assert_eq!(accepts(&lab.submit(65, &[large])), [(4, 65), (5, 65), (6, 65)]);
}

#[test]
fn a_spare_takes_the_place_of_one_that_cannot_be_reached() {
    let mut lab = thrifty();
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.step(Input::LinkDown(node(5)))), [(6, 1)]);
    let next = accepts(&lab.submit(2, &[write(1, 2, &["a"])]));
    assert_eq!(next, [(4, 2), (6, 2)]);
    // If no quorum can be reached, there are no spares.
    lab.link_down(4);
    lab.pass(SPARE_DELAY);
    let next = accepts(&lab.submit(3, &[write(1, 3, &["a"])]));
    assert_eq!(next, [(4, 3), (5, 3), (6, 3)]);
}

#[test]
fn a_spare_replaces_a_slow_acceptor() {
    let mut lab = thrifty();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.submit(2, &[write(1, 2, &["a"])]);
    lab.pass(SPARE_DELAY);
    lab.submit(3, &[write(1, 3, &["a"])]);
    lab.pass(1);
    lab.tell(ToProposer::Vote(lab.vote(4, 1)));
    // When it moves to the front, it also gets the requests that waited for it.
    let chosen = lab.tell(ToProposer::Vote(lab.vote(6, 1)));
    assert_eq!(accepts(&chosen), [(6, 3)]);
    assert_eq!(accepts(&lab.submit(4, &[write(1, 4, &["a"])])), [(4, 4), (6, 4)]);
    assert_eq!(accepts(&lab.pass(SPARE_DELAY)), [(5, 4)]);
}

#[test]
fn a_spare_that_is_faster_by_chance_stays_a_spare() {
    let mut lab = thrifty();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    lab.pass(4 * SPARE_DELAY - 1);
    lab.submit(2, &[write(1, 2, &["a"])]);
    assert_eq!(accepts(&lab.pass(1)), [(6, 1), (6, 2)]);
    lab.tell(ToProposer::Vote(lab.vote(4, 2)));
    lab.tell(ToProposer::Vote(lab.vote(6, 2)));
    assert_eq!(lab.status().first_unchosen, slot(3));
    assert_eq!(accepts(&lab.submit(3, &[write(1, 3, &["a"])])), [(4, 3), (5, 3)]);
}

#[test]
fn a_silent_acceptor_is_noticed_even_if_spares_get_requests_early() {
    let mut lab = thrifty();
    let large = "a".repeat(64 << 10);
    for number in 1..=2 * SPARE_DELAY {
        let sent = lab.submit(number, &[write(1, number, &[large.as_str()])]);
        assert_eq!(accepts(&sent).len(), ACCEPTORS.len());
        lab.tell(ToProposer::Vote(lab.vote(4, number)));
        lab.tell(ToProposer::Vote(lab.vote(6, number)));
        lab.pass(1);
    }
    let number = 2 * SPARE_DELAY + 1;
    let sent = lab.submit(number, &[write(1, number, &["a"])]);
    assert_eq!(accepts(&sent), [(4, number), (6, number)]);
}

#[test]
fn waiting_requests_are_sent_when_spares_are_turned_off() {
    let mut lab = thrifty();
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.step(Input::Settings(config(1).settings))), [(6, 1)]);
    assert_eq!(accepts(&lab.submit(2, &[write(1, 2, &["a"])])), [(4, 2), (5, 2), (6, 2)]);
    // All acceptors got the second slot at once, so nothing is left to send.
    assert_eq!(accepts(&lab.pass(2 * SPARE_DELAY)), []);
}

#[test]
fn a_stopping_leader_sends_new_requests_to_all_acceptors_at_once() {
    let mut lab = thrifty();
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.step(Input::Leave)), [(6, 1)]);
    assert_eq!(lab.status().in_flight, 1);
}

#[test]
fn a_spare_waits_no_longer_than_a_heartbeat() {
    let mut lab = Lab::leading();
    let spare_delay = Duration::from_secs(1);
    lab.step(Input::Settings(ProposerSettings { spare_delay, ..config(1).settings }));
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(accepts(&lab.pass(HEARTBEAT)), [(6, 1)]);
}

#[test]
fn a_leader_sends_all_waiting_requests_before_it_stops() {
    let mut lab = thrifty();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    assert_eq!(accepts(&lab.step(Input::Leave)), [(6, 1)]);
}

#[test]
fn a_slot_is_chosen_by_votes_of_distinct_acceptors_for_this_ballot_and_value() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    let right = lab.vote(4, 1);
    lab.tell(ToProposer::Vote(right));
    lab.tell(ToProposer::Vote(right));
    let digest = batch("another").digest();
    lab.tell(ToProposer::Vote(Vote { acceptor: acceptor(5), digest, ..right }));
    let ballot = ballot(5, 1);
    lab.tell(ToProposer::Vote(Vote { acceptor: acceptor(5), ballot, ..right }));
    lab.tell(ToProposer::Vote(Vote { acceptor: acceptor(20), ..right }));
    lab.tell_under(other_epoch().id(), ToProposer::Vote(Vote { acceptor: acceptor(5), ..right }));
    assert_eq!((lab.status().in_flight, lab.status().first_unchosen), (1, slot(1)));
    let chosen = lab.tell(ToProposer::Vote(lab.vote(5, 1)));
    assert_eq!(events(&chosen), [Event::Chosen { ballot: lab.ballot(), slot: slot(1) }]);
    assert_eq!((lab.status().in_flight, lab.status().first_unchosen), (0, slot(2)));
}

#[test]
fn one_unreachable_acceptor_costs_nothing() {
    let mut lab = Lab::leading();
    lab.link_down(6);
    for number in 1..=20 {
        lab.submit(number, &[write(1, number, &["a"])]);
        lab.choose(number);
    }
    assert_eq!(lab.status().first_unchosen, slot(21));
}

#[test]
fn what_arrives_while_the_window_is_full_is_the_next_batch() {
    let mut lab = Lab::leading();
    for number in 1..=5 {
        lab.submit(number, &[write(1, number, &["a"])]);
    }
    lab.submit(6, &[write(1, 6, &["a"])]);
    assert_eq!((lab.proposals().len(), lab.status().queued), (WINDOW, 2));
    lab.choose(3);
    let both = Batch::of(&[write(1, 5, &["a"]), write(1, 6, &["a"])]);
    assert_eq!(lab.proposals().last(), Some(&(5, both)));
}

#[test]
fn few_slots_are_in_flight_if_their_batches_are_large() {
    let mut lab = Lab::leading();
    let settings = ProposerSettings { queue_bytes_max: 1 << 30, ..config(1).settings };
    lab.step(Input::Settings(settings));
    let long = "1".repeat(Window::default().room() / 5 * 2);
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
    let told = lab.submit(50, &many);
    let names = vec![command_id(1, 110), command_id(1, 111)];
    assert_eq!(to_client(&told), [refused(50, names, RejectReason::Busy)]);
    assert_eq!(lab.status().queued, QUEUE);
}

#[test]
fn a_retry_is_not_proposed_while_the_first_attempt_is_open() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    assert_eq!(lab.submit(51, &[write(1, 1, &["a"]), write(1, 50, &["waits"])]), []);
    assert_eq!(lab.status().queued, 1);
    // It is not proposed again before a learner has delivered it, or slow learners would fall
    // behind more.
    lab.choose(1);
    lab.choose(2);
    let before = lab.proposals().len();
    lab.submit(52, &[write(1, 1, &["a"])]);
    assert_eq!(lab.proposals().len(), before);
    // After that, a retry is proposed again, because the learners recognise it.
    lab.tell(ToProposer::Delivered {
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
    lab.tell_under(other_epoch().id(), submit.clone());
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
fn an_accept_is_sent_again_to_those_who_have_not_voted() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.tell(ToProposer::Vote(lab.vote(5, 1)));
    let again = lab.pass(RESEND + HEARTBEAT);
    assert_eq!(to_acceptors(&again).into_iter().map(|it| it.0).collect::<Vec<_>>(), [4, 6]);
    let link_up: Vec<_> = to_acceptors(&lab.link_up(6));
    assert!(matches!(
        link_up[..],
        [(6, ToAcceptor::Identify { nonce: 0 }), (6, ToAcceptor::Accept { .. })]
    ));
    let has_voted = to_acceptors(&lab.link_up(5));
    assert!(!has_voted.iter().any(|(_, message)| matches!(message, ToAcceptor::Accept { .. })));
}

#[test]
fn proposals_are_sent_again_less_and_less_often() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    let mut copies = 0;
    for _ in 0..40 {
        copies += to_acceptors(&lab.pass(HEARTBEAT)).len();
        for id in ACCEPTORS {
            let pressure = JournalPressure::default();
            let (acceptor, ballot) = (acceptor(id), lab.ballot());
            lab.tell(ToProposer::HeartbeatAck { acceptor, ballot, pressure });
        }
    }
    // It resends after 100, 300, 700 and 1500 ms, not every 100 ms.
    assert_eq!(copies, 4 * ACCEPTORS.len());
}

#[test]
fn a_slot_stays_in_flight_although_one_learner_has_delivered_it() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    // That learner may be gone when another one needs the slots, and a quorum may not have them at
    // one ballot.
    let told = lab.tell(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(3),
        format: None,
        quota: None,
        file: None,
    });
    assert!(!events(&told).iter().any(|it| matches!(it, Event::Proposed { .. })));
    assert_eq!(lab.status().first_unchosen, slot(1));
    lab.choose(1);
    assert_eq!(lab.status().first_unchosen, slot(2));
}

#[test]
fn a_slot_that_an_acceptor_has_trimmed_is_settled() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.tell(nack_slot(4, lab.ballot(), 2, Refusal::Trimmed(slot(2))));
    assert_eq!(lab.status().first_unchosen, slot(3));
    assert!(lab.status().is_leader);
}

#[test]
fn a_leader_sends_heartbeats_to_everyone() {
    let mut lab = Lab::leading();
    let beat = lab.pass(HEARTBEAT);
    let ballot = lab.ballot();
    let mut expected = BTreeSet::new();
    for effect in &beat {
        let Effect::Send(outbound) = effect else { continue };
        let (to, _) = outbound.clone().into_parts();
        expected.insert(u64::from(to.get()));
        let is_heartbeat = match outbound {
            Outbound::Witness(_, message) => *message == ToWitness::Heartbeat { ballot },
            Outbound::Proposer(_, message) => *message == ToProposer::Heartbeat { ballot },
            Outbound::Gateway(_, message) => *message == ToGateway::Leading { ballot },
            Outbound::Learner(_, message) => {
                *message == ToLearner::Heartbeat { ballot, first_unchosen: slot(1) }
            }
            Outbound::Acceptor(..) => false,
        };
        assert!(is_heartbeat, "{outbound:?}");
    }
    assert_eq!(expected, (2..=9).collect());
}

// Losing the leadership.

#[test]
fn a_refused_leader_starts_phase_1_again_and_reports_what_may_be_chosen() {
    let mut lab = Lab::leading();
    // Right after its election, it would yield.
    lab.pass_with_answers(100);
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    let former = lab.ballot();
    let by = ballot(2 * CLOCK, 2);
    let told = lab.tell(nack_slot(4, former, 1, Refusal::Promised(by)));
    let cause = StepDown::Deposed(by);
    assert!(events(&told).contains(&Event::SteppedDown { ballot: former, cause }));
    assert!(lab.prepared().unwrap() > by);
    // The proposed commands may still be chosen. The queued one stays in the queue.
    let told = to_client(&told);
    assert_eq!(told.len(), WINDOW);
    for message in told {
        assert!(matches!(message, ToGateway::Abandoned { .. }), "{message:?}");
    }
    assert_eq!(lab.status().queued, 1);
}

#[test]
fn a_leader_that_is_refused_twice_waits_for_its_rival() {
    let mut lab = Lab::leading();
    lab.tell(nack_slot(4, lab.ballot(), 1, Refusal::Promised(ballot(2 * CLOCK, 2))));
    lab.promised();
    let again = lab.tell(nack_slot(4, lab.ballot(), 1, Refusal::Promised(ballot(3 * CLOCK, 2))));
    assert!(!lab.status().is_leader && !lab.status().in_election);
    assert_eq!(to_acceptors(&again), []);
}

#[test]
fn a_leader_returns_all_commands_when_it_sees_a_higher_leader() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    let told = lab.tell(ToProposer::Heartbeat { ballot: ballot(2 * CLOCK, 2) });
    let reason = RejectReason::NotLeader { leader: Some(proposer(2)) };
    let mut expected: Vec<_> = (1..=4)
        .map(|number| abandoned(number, vec![command_id(1, number)], reason.clone()))
        .collect();
    expected.push(refused(50, vec![command_id(1, 50)], reason.clone()));
    assert_eq!(to_client(&told), expected);
    let told = lab.submit(51, &[write(1, 51, &["late"])]);
    assert_eq!(to_client(&told), [refused(51, vec![command_id(1, 51)], reason)]);
}

#[test]
fn a_leader_ignores_a_lower_heartbeat_and_the_refusal_of_another_ballot() {
    let mut lab = Lab::leading();
    lab.tell(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    lab.tell(nack_slot(4, ballot(6, 1), 1, Refusal::Promised(ballot(7, 2))));
    assert!(lab.status().is_leader);
}

#[test]
fn a_leader_that_no_quorum_answers_steps_down_and_names_the_missing() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    for _ in 0..40 {
        lab.pass(HEARTBEAT);
        lab.tell(heartbeat_ack(4, lab.ballot(), JournalPressure::default()));
    }
    assert!(!lab.status().is_leader);
    let ballot = lab.ballot();
    let cause = StepDown::NoQuorum;
    assert!(events(&lab.seen).contains(&Event::SteppedDown { ballot, cause }));
    let told = lab.submit(2, &[write(1, 2, &["b"])]);
    let missing = [acceptor(5), acceptor(6)].into();
    let reason = RejectReason::NoQuorum { need: 2, have: 1, missing };
    assert_eq!(to_client(&told), [refused(2, vec![command_id(1, 2)], reason)]);
}

#[test]
fn an_acceptor_without_its_directory_does_not_keep_a_leader_in_office() {
    let mut lab = Lab::leading();
    let ballot = lab.ballot();
    for _ in 0..40 {
        lab.pass(HEARTBEAT);
        lab.tell(heartbeat_ack(4, ballot, JournalPressure::default()));
        lab.tell(ToProposer::Identity(Identity { storage: empty_directory(6), ..identity(6) }));
    }
    let cause = StepDown::NoQuorum;
    assert!(events(&lab.seen).contains(&Event::SteppedDown { ballot, cause }));
}

#[test]
fn a_leader_asks_a_silent_acceptor_who_it_is_until_it_answers() {
    let mut lab = Lab::leading();
    let before = lab.seen.len();
    for _ in 0..20 {
        lab.pass(HEARTBEAT);
        for id in [4, 5] {
            lab.tell(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
        }
    }
    let asked = to_acceptors(&lab.seen[before..]);
    assert!(asked.len() > 1, "asked once, and that may be lost");
    assert!(asked.iter().all(|it| *it == (6, ToAcceptor::Identify { nonce: 0 })), "{asked:?}");
}

#[test]
fn a_leader_stays_while_a_quorum_answers() {
    let mut lab = Lab::leading();
    for _ in 0..40 {
        lab.pass(HEARTBEAT);
        for id in [4, 6] {
            lab.tell(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
        }
    }
    assert!(lab.status().is_leader);
}

// Stopping.

#[test]
fn an_idle_leader_that_leaves_resigns_to_the_witnesses_and_one_successor() {
    let mut lab = Lab::leading();
    lab.link_down(2);
    let ballot = lab.ballot();
    let told = lab.step(Input::Leave);
    let mut expected: Vec<_> = ACCEPTORS
        .map(|id| Effect::Send(Outbound::Witness(acceptor(id), ToWitness::Resign { ballot })))
        .into();
    // Proposer 2 cannot be reached, so proposer 3 is the successor.
    let resign = ToProposer::Resign { ballot };
    expected.push(Effect::Send(Outbound::Proposer(proposer(3), resign)));
    expected.push(Effect::Event(Event::SteppedDown { ballot, cause: StepDown::Resigned }));
    expected.push(Effect::Left);
    assert_eq!(told, expected);
    assert_eq!(lab.proposer.deadline(), None);
}

#[test]
fn a_busy_leader_finishes_what_it_has_and_takes_nothing_new() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    assert_eq!(lab.step(Input::Leave), []);
    let told = lab.submit(51, &[write(1, 51, &["late"])]);
    let reason = RejectReason::NotLeader { leader: None };
    assert_eq!(to_client(&told), [refused(51, vec![command_id(1, 51)], reason)]);
    for number in 1..=4 {
        lab.choose(number);
    }
    assert!(!lab.seen.contains(&Effect::Left));
    let last = lab.choose(5);
    assert_eq!(last.last(), Some(&Effect::Left));
    assert!(!to_client(&lab.seen).iter().any(|it| matches!(it, ToGateway::Abandoned { .. })));
}

#[test]
fn a_leader_drains_for_a_bounded_time() {
    let mut lab = Lab::leading();
    lab.fill_window();
    lab.submit(50, &[write(1, 50, &["waits"])]);
    lab.step(Input::Leave);
    for _ in 0..DRAIN / HEARTBEAT {
        for id in ACCEPTORS {
            lab.tell(heartbeat_ack(id, lab.ballot(), JournalPressure::default()));
        }
        lab.pass(HEARTBEAT);
    }
    assert_eq!(lab.seen.last(), Some(&Effect::Left));
    let told = to_client(&lab.seen);
    let abandoned = told.iter().filter(|it| matches!(it, ToGateway::Abandoned { .. })).count();
    assert_eq!(abandoned, WINDOW);
    assert!(matches!(told.last(), Some(ToGateway::Refused { number: 50, .. })));
}

#[test]
fn a_follower_stops_at_once() {
    let mut lab = Lab::following();
    assert_eq!(lab.step(Input::Leave), [Effect::Left]);
    assert_eq!(lab.pass(10 * TIMEOUT), []);
}

#[test]
fn a_leader_hands_over_to_the_named_proposer_after_its_slots_and_runs_on() {
    use super::HandOverRefusal::{Busy, Unreachable};
    use crate::types::ProposerId;
    let mut lab = Lab::leading();
    let (ballot, now) = (lab.ballot(), at(lab.now));
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.link_down(2);
    assert_eq!(lab.proposer.hand_over(now, ProposerId(node(2))), Err(Unreachable));
    lab.step(Input::LinkUp(node(2)));
    assert_eq!(lab.proposer.hand_over(now, ProposerId(node(3))), Ok(()));
    assert_eq!(lab.proposer.hand_over(now, ProposerId(node(2))), Err(Busy));
    let late = write(1, 2, &["b"]);
    let reason = RejectReason::NotLeader { leader: None };
    let told = lab.submit(2, std::slice::from_ref(&late));
    assert_eq!(to_client(&told), [refused(2, vec![late.id], reason)]);
    assert!(lab.status().is_leader);
    lab.choose(1);
    let resign = Outbound::Proposer(ProposerId(node(3)), ToProposer::Resign { ballot });
    assert!(lab.seen.contains(&Effect::Send(resign)) && !lab.seen.contains(&Effect::Left));
    assert_eq!(lab.pass(TIMEOUT - 1), []);
    assert!(events(&lab.pass(TIMEOUT)).contains(&Event::Asks), "the successor may have died");
}

#[test]
fn a_leader_that_is_replaced_while_it_stops_stops_at_once() {
    let mut lab = Lab::leading();
    lab.fill_window();
    assert_eq!(lab.step(Input::Leave), []);
    let higher = Ballot { round: lab.ballot().round + 1, ..ballot(5, 2) };
    let told = lab.tell(nack_slot(4, lab.ballot(), 1, Refusal::Promised(higher)));
    assert!(told.contains(&Effect::Left));
    assert_eq!(lab.pass(10 * TIMEOUT), []);
}

// Slots that learners cannot find out.

#[test]
fn a_slot_whose_votes_are_lost_is_decided_again() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    lab.submit(2, &[write(1, 2, &["b"])]);
    lab.link_down(6);
    // No learner got the votes for slot 1, and an acceptor that voted for it has lost its
    // directory.
    let told = lab.tell(ToProposer::ResolveSlots { from_slot: slot(1), through: slot(2) });
    let ballot = lab.prepared().unwrap();
    assert!(events(&told).contains(&Event::Prepares { ballot, from_slot: slot(1) }));
}

#[test]
fn a_learner_that_is_only_slow_does_not_depose_the_leader() {
    let mut lab = Lab::leading();
    for number in 1..=3 * u64::from(SLOW_TIMEOUTS) {
        lab.submit(number, &[write(1, number, &["a"])]);
        lab.choose(number);
        lab.pass_with_answers(TIMEOUT);
        assert!(!lab.is_deposed_for(number), "slot {number}");
    }
}

#[test]
fn a_learner_that_stays_at_one_slot_gets_a_new_phase_1() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    for timeouts in 0..=SLOW_TIMEOUTS {
        lab.pass_with_answers(TIMEOUT);
        assert_eq!(lab.is_deposed_for(1), timeouts == SLOW_TIMEOUTS, "after {timeouts} timeouts");
    }
}

#[test]
fn without_an_acceptor_a_learner_gets_a_new_phase_1_at_once() {
    let mut lab = Lab::leading();
    lab.submit(1, &[write(1, 1, &["a"])]);
    lab.choose(1);
    lab.pass_with_answers(TIMEOUT);
    lab.link_down(5);
    assert!(lab.is_deposed_for(1));
}

#[test]
fn a_learner_that_sees_too_few_votes_is_told_what_phase_1_finds_chosen() {
    let large = "x".repeat(window::BYTES_MAX / 2);
    let many = u64::try_from(RECOVERED_SLOTS_MAX).unwrap();
    for (value, found, told) in [("x", 2, 2), ("x", many + 1, many), (large.as_str(), 3, 2)] {
        let mut lab = Lab::following();
        lab.tell(ToProposer::Delivered {
            learner: learner(8),
            slot: slot(found),
            format: None,
            quota: None,
            file: None,
        });
        lab.promised();
        lab.link_down(6);
        lab.tell_from(7, ToProposer::ResolveSlots { from_slot: slot(1), through: slot(found) });
        let ballot = lab.prepared().unwrap();
        let mut votes: Vec<_> = (1..=found).map(|it| (it, ballot_of_old(), value)).collect();
        lab.tell(page(4, ballot, 1, &votes, None));
        // One vote does not make a value chosen.
        votes.push((found + 1, ballot_of_old(), "y"));
        let effects = lab.tell(page(5, ballot, 1, &votes, None));
        let expected: Vec<_> = (1..=told).map(|it| (7, slot(it), ballot_of_old())).collect();
        assert_eq!(told_chosen(&effects), expected);
    }
}

#[test]
fn votes_for_different_values_under_one_ballot_choose_nothing() {
    let mut lab = Lab::following();
    lab.tell(ToProposer::Delivered {
        learner: learner(8),
        slot: slot(1),
        format: None,
        quota: None,
        file: None,
    });
    lab.promised();
    lab.link_down(6);
    lab.tell_from(7, ToProposer::ResolveSlots { from_slot: slot(1), through: slot(1) });
    let ballot = lab.prepared().unwrap();
    lab.tell(page(4, ballot, 1, &[(1, ballot_of_old(), "x")], None));
    let effects = lab.tell(page(5, ballot, 1, &[(1, ballot_of_old(), "y")], None));
    assert_eq!(told_chosen(&effects), []);
    assert_eq!(told_chosen(&lab.choose(1)), [(7, slot(1), ballot), (8, slot(1), ballot)]);
}

#[test]
fn a_learner_that_sees_too_few_votes_is_told_what_is_chosen_for_a_while() {
    let mut lab = Lab::leading();
    // Without a link to each learner, the leader lets all of them count the votes.
    lab.link_down(8);
    lab.submit(1, &[write(1, 1, &["a"])]);
    assert_eq!(told_chosen(&lab.choose(1)), []);
    lab.submit(2, &[write(1, 2, &["b"])]);
    lab.tell_from(7, ToProposer::ResolveSlots { from_slot: slot(2), through: slot(2) });
    assert_eq!(told_chosen(&lab.choose(2)), [(7, slot(2), lab.ballot())]);

    lab.submit(3, &[write(1, 3, &["c"])]);
    lab.now += TIMEOUT * u64::from(STUCK_TIMEOUTS);
    let effects = lab.choose(3);
    assert!(events(&effects).contains(&Event::Chosen { ballot: lab.ballot(), slot: slot(3) }));
    assert_eq!(told_chosen(&effects), []);
}

#[test]
fn a_slot_to_decide_is_remembered_when_a_rival_interferes() {
    let mut lab = Lab::following();
    lab.tell(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(13),
        format: None,
        quota: None,
        file: None,
    });
    lab.promised();
    lab.link_down(6);
    lab.tell(ToProposer::ResolveSlots { from_slot: slot(12), through: slot(13) });
    let higher = Ballot { round: lab.ballot().round + 1, ..ballot(5, 2) };
    lab.tell(nack(4, lab.ballot(), Refusal::Promised(higher)));
    assert!(!lab.status().in_election);
    let nonce = lab.asks();
    lab.unled(nonce);
    assert_eq!(lab.prepares().map(|(_, from_slot)| from_slot), Some(slot(12)));
}

// Phase 1 in many pages.

#[test]
fn phase_1_continues_while_pages_arrive_and_sends_heartbeats() {
    let mut lab = Lab::preparing();
    let ballot = lab.ballot();
    for number in 1..=50 {
        let before = lab.seen.len();
        lab.pass(TIMEOUT / 2);
        lab.tell(page(4, ballot, number, &[(number, ballot_of_old(), "x")], Some(number + 1)));
        let heartbeat = Outbound::Witness(acceptor(4), ToWitness::Heartbeat { ballot });
        assert!(lab.seen[before..].contains(&Effect::Send(heartbeat)));
    }
    assert!(lab.status().in_election);
    assert_eq!(lab.ballot(), ballot);
    // Then no more pages arrive. It gives up, and asks before it tries again.
    assert!(events(&lab.pass(6 * TIMEOUT)).contains(&Event::Asks));
}

#[test]
fn slots_after_the_last_proposal_get_no_ops_a_few_at_a_time() {
    let mut lab = Lab::leading();
    lab.tell(ToProposer::ResolveSlots { from_slot: slot(1), through: slot(3) });
    assert_eq!(lab.proposals(), [1, 2, 3].map(|number| (number, Batch::noop())));
    lab.tell(ToProposer::ResolveSlots { from_slot: slot(1), through: slot(1_000_000_000_000_000) });
    let status = lab.status();
    assert_eq!(status.in_flight, 3 + usize::try_from(FILL).unwrap());
}

#[test]
fn an_earlier_slot_is_decided_by_a_new_phase_1_once_per_timeout() {
    let mut lab = Lab::following();
    lab.tell(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(13),
        format: None,
        quota: None,
        file: None,
    });
    lab.promised();
    lab.link_down(6);
    let former = lab.ballot();
    // Learner 8 never got slot 12, and the acceptors' votes do not show what was chosen.
    let fill = ToProposer::ResolveSlots { from_slot: slot(12), through: slot(13) };
    let told = lab.tell(fill.clone());
    let cause = StepDown::Fill;
    let ballot = lab.prepared().unwrap();
    let prepares = Event::Prepares { ballot, from_slot: slot(12) };
    assert_eq!(events(&told), [Event::SteppedDown { ballot: former, cause }, prepares]);
    assert!(ballot > former);
    lab.tell(page(4, ballot, 12, &[(12, ballot_of_old(), "x"), (13, ballot_of_old(), "y")], None));
    lab.tell(page(5, ballot, 12, &[(13, ballot_of_old(), "y")], None));
    assert_eq!(lab.proposals(), [(12, batch("x"))]);
    let asked_again = ToProposer::ResolveSlots { from_slot: slot(11), through: slot(13) };
    assert_eq!(events(&lab.tell(asked_again)), []);
    assert!(lab.status().is_leader);
}

// Full journals.

#[test]
fn with_full_journals_it_refuses_commands_and_names_the_learner() {
    let mut lab = Lab::leading();
    let full = JournalPressure { full: true, lagging: [learner(8)].into() };
    lab.tell(heartbeat_ack(4, lab.ballot(), full.clone()));
    assert_eq!(to_client(&lab.submit(1, &[write(1, 1, &["a"])])), []);
    lab.tell(heartbeat_ack(5, lab.ballot(), full));
    let reason = RejectReason::JournalFull { lagging: [learner(8)].into() };
    let told = lab.submit(2, &[write(1, 2, &["b"])]);
    assert_eq!(to_client(&told), [refused(2, vec![command_id(1, 2)], reason)]);
    lab.tell(heartbeat_ack(5, lab.ballot(), JournalPressure::default()));
    assert_eq!(to_client(&lab.submit(3, &[write(1, 3, &["c"])])), []);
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
    lab.tell_from(4, ToProposer::Space(Space::Exhausted));
    assert_eq!(to_client(&lab.submit(1, &commands(1))), []);
    lab.tell_from(5, ToProposer::Space(Space::Short));
    assert_eq!(to_client(&lab.submit(2, &commands(2))), no_space(2, 1));
    lab.tell_from(5, ToProposer::Space(Space::Exhausted));
    assert_eq!(to_client(&lab.submit(3, &commands(3))), no_space(3, 2));
    lab.tell_from(4, ToProposer::Space(Space::Enough));
    assert_eq!(to_client(&lab.submit(4, &commands(4))), []);
}

// Settings that change.

#[test]
fn a_shorter_timeout_does_not_replace_a_healthy_leader() {
    let mut lab = Lab::leading();
    lab.step(Input::Settings(slow()));
    // With the old timeout, the acceptors still have a lot of time to answer.
    lab.pass(1_000);
    lab.step(Input::Settings(config(1).settings));
    let told = lab.pass(HEARTBEAT);
    assert!(told.iter().any(|it| matches!(it, Effect::Send(Outbound::Witness(..)))), "{told:?}");
    lab.pass(TIMEOUT - HEARTBEAT);
    assert!(lab.status().is_leader);
    lab.pass(2 * HEARTBEAT);
    assert!(!lab.status().is_leader, "by the new settings nobody answers");
}

#[test]
fn a_follower_waits_for_exactly_its_new_timeout() {
    let mut lab = Lab::following();
    lab.step(Input::Settings(slow()));
    lab.tell(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    lab.pass(1_000);
    lab.step(Input::Settings(config(1).settings));
    let told_at = lab.now;
    assert_eq!(events(&lab.pass(TIMEOUT)), []);
    lab.asks();
    assert!(lab.now - told_at <= TIMEOUT * 3 / 2 + 1, "{}", lab.now - told_at);
}

#[test]
fn formation_and_phase_1_use_the_new_settings() {
    let mut lab = Lab::unformed();
    lab.step(Input::Settings(slow()));
    assert!(!to_acceptors(&lab.pass(0)).is_empty());
    lab.step(Input::Settings(config(1).settings));
    assert!(!to_acceptors(&lab.pass(RESEND)).is_empty(), "asked again");
    let mut lab = Lab::following();
    lab.step(Input::Settings(slow()));
    lab.tell(ToProposer::Resign { ballot: ballot(5, 2) });
    assert_eq!(to_acceptors(&lab.pass(1_000)), []);
    lab.step(Input::Settings(config(1).settings));
    assert!(!to_acceptors(&lab.pass(RESEND)).is_empty(), "asked again");
    assert!(lab.status().in_election);
    lab.pass(TIMEOUT * 5 - RESEND);
    assert!(!lab.status().in_election, "given up");
}

#[test]
fn a_smaller_queue_keeps_its_commands_and_a_larger_window_proposes_them() {
    let mut lab = Lab::leading();
    lab.fill_window();
    let waiting: Vec<Command> = (5..=10).map(|number| write(1, number, &["b"])).collect();
    lab.submit(5, &waiting);
    let narrow = ProposerSettings { queue_commands_max: 3, ..config(1).settings };
    lab.step(Input::Settings(narrow));
    assert_eq!(lab.status().queued, 6);
    let told = to_client(&lab.submit(6, &[write(1, 11, &["c"])]));
    assert_eq!(told, [refused(6, vec![command_id(1, 11)], RejectReason::Busy)]);
    let wide = ProposerSettings { window_slots: WINDOW + 2, ..config(1).settings };
    lab.step(Input::Settings(wide));
    assert_eq!((lab.status().queued, lab.status().in_flight), (0, WINDOW + 2));
}

/// Settings of a leader that rarely sends heartbeats.
fn slow() -> ProposerSettings {
    let seconds = Duration::from_secs;
    let (heartbeat, timeout) = (seconds(20), seconds(60));
    ProposerSettings { heartbeat, timeout, resend: timeout, ..config(1).settings }
}

// Helpers.

/// Proposer 1. `seen` contains all its effects.
struct Lab {
    proposer: Proposer,
    now: u64,
    seen: Vec<Effect>,
}

impl Lab {
    fn with(config: ProposerConfig) -> Self {
        Self::seeded(config, [7; 32])
    }

    fn seeded(config: ProposerConfig, seed: [u8; 32]) -> Self {
        let proposer = Proposer::new(config, at(0), seed).adapting();
        let mut lab = Self { proposer, now: 0, seen: Vec::new() };
        lab.step(Input::Peers(Peers {
            acceptors: acceptors(),
            proposers: proposers(),
            learners: learners(),
            gateways: [node(GATEWAY)].into(),
            near: BTreeSet::new(),
        }));
        lab
    }

    /// No learner knows an epoch.
    fn unformed() -> Self {
        let mut lab = Self::with(config(1));
        for id in LEARNERS {
            lab.tell_from(id, ToProposer::Epoch(None));
        }
        lab
    }

    /// It knows the epoch and can reach all nodes.
    fn following() -> Self {
        let mut lab = Self::unformed();
        for id in 2..=9 {
            lab.link_up(id);
        }
        for id in ACCEPTORS {
            lab.tell(active(id));
        }
        lab.seen.clear();
        lab
    }

    /// A quorum has said that there is no leader.
    fn preparing() -> Self {
        let mut lab = Self::following();
        let nonce = lab.asks();
        lab.unled(nonce);
        lab
    }

    /// A quorum has promised. Nothing was accepted before.
    fn leading() -> Self {
        let mut lab = Self::following();
        lab.promised();
        lab
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.proposer.step(at(self.now), input, &mut out);
        self.proposer.flush(at(self.now), &mut out);
        self.proposer.check_invariants();
        self.seen.extend(out.clone());
        out
    }

    fn tell(&mut self, message: ToProposer) -> Vec<Effect> {
        self.tell_under(epoch().id(), message)
    }

    fn tell_under(&mut self, digest: EpochId, message: ToProposer) -> Vec<Effect> {
        self.step(Input::Received { from: node(GATEWAY), epoch: Some(digest), message })
    }

    fn tell_from(&mut self, id: u64, message: ToProposer) -> Vec<Effect> {
        let epoch = self.proposer.epoch();
        self.step(Input::Received { from: node(id), epoch, message })
    }

    fn link_up(&mut self, id: u64) -> Vec<Effect> {
        self.step(Input::LinkUp(node(id)))
    }

    fn link_down(&mut self, id: u64) {
        self.step(Input::LinkDown(node(id)));
    }

    /// Lets time pass.
    fn pass(&mut self, ms: u64) -> Vec<Effect> {
        let until = self.now + ms;
        let mut out = Vec::new();
        while self.now <= until {
            if self.proposer.deadline().is_some_and(|due| due <= at(self.now)) {
                self.proposer.tick(at(self.now), &mut out);
                self.proposer.flush(at(self.now), &mut out);
            }
            self.now += 1;
        }
        self.now = until;
        self.seen.extend(out.clone());
        out
    }

    /// Lets time pass, while all acceptors answer its heartbeats.
    fn pass_with_answers(&mut self, ms: u64) {
        for _ in 0..2 {
            self.pass(ms / 2);
            for id in ACCEPTORS {
                self.tell(heartbeat_ack(id, self.ballot(), JournalPressure::default()));
            }
        }
    }

    /// Whether it steps down when a learner asks it to decide the slot `number`.
    fn is_deposed_for(&mut self, number: u64) -> bool {
        assert!(self.status().is_leader);
        let (from_slot, through) = (slot(number), slot(number));
        self.tell_from(7, ToProposer::ResolveSlots { from_slot, through });
        !self.status().is_leader
    }

    /// Waits until it asks for a leader. Returns the number of the question.
    fn asks(&mut self) -> u64 {
        for _ in 0..20 * TIMEOUT {
            let out = self.pass(1);
            let nonce = out.iter().find_map(|effect| {
                if let Effect::Send(Outbound::Witness(_, ToWitness::IsLeaderAlive { nonce })) =
                    effect
                {
                    Some(*nonce)
                } else {
                    None
                }
            });
            if let Some(nonce) = nonce {
                return nonce;
            }
        }
        panic!("it never asks");
    }

    /// A quorum says that there is no leader.
    fn unled(&mut self, nonce: u64) -> Vec<Effect> {
        self.tell(led(4, nonce, false));
        self.tell(led(5, nonce, false))
    }

    /// Makes it the leader. Nothing was accepted before.
    fn promised(&mut self) {
        if !self.status().in_election {
            let nonce = self.asks();
            self.unled(nonce);
        }
        for id in [4, 5] {
            self.tell(self.promise(id, &[]));
        }
        assert!(self.status().is_leader);
    }

    /// The ballot of its newest phase 1.
    fn prepared(&self) -> Option<Ballot> {
        self.prepares().map(|(ballot, _)| ballot)
    }

    fn prepares(&self) -> Option<(Ballot, Slot)> {
        events(&self.seen).into_iter().rev().find_map(|event| {
            if let Event::Prepares { ballot, from_slot } = event {
                Some((ballot, from_slot))
            } else {
                None
            }
        })
    }

    /// The complete promise of an acceptor in the newest phase 1.
    fn promise(&self, id: u64, votes: &[(u64, Ballot, &str)]) -> ToProposer {
        let (ballot, from_slot) = self.prepares().unwrap();
        page(id, ballot, from_slot.get(), votes, None)
    }

    /// The last ballot that it led with.
    fn ballot(&self) -> Ballot {
        self.prepared().unwrap()
    }

    fn status(&self) -> super::ProposerStatus {
        self.proposer.status(at(self.now))
    }

    fn missing(&self) -> Vec<u8> {
        self.status().missing.iter().map(|id| id.node().get()).collect()
    }

    fn submit(&mut self, number: u64, commands: &[Command]) -> Vec<Effect> {
        self.tell(submission(number, commands))
    }

    /// Fills the window. Each slot contains one write.
    fn fill_window(&mut self) {
        for number in 1..=4 {
            self.submit(number, &[write(1, number, &["a"])]);
        }
        assert_eq!(self.status().in_flight, WINDOW);
    }

    /// The proposals with its newest ballot, in order.
    fn proposals(&self) -> Vec<(u64, Batch)> {
        let newest = self.prepared();
        let proposed = |effect: &Effect| {
            if let Effect::Send(Outbound::Learner(to, ToLearner::Proposed(it))) = effect
                && *to == learner(7)
                && Some(it.ballot) == newest
            {
                Some((it.slot.get(), it.batch.clone()))
            } else {
                None
            }
        };
        self.seen.iter().filter_map(proposed).collect()
    }

    /// An acceptor's vote for the proposal in a slot.
    fn vote(&self, id: u64, number: u64) -> Vote {
        let proposals: BTreeMap<_, _> = self.proposals().into_iter().collect();
        let digest = proposals[&number].digest();
        Vote { acceptor: acceptor(id), slot: slot(number), ballot: self.ballot(), digest }
    }

    /// A quorum votes for the proposal in a slot.
    fn choose(&mut self, number: u64) -> Vec<Effect> {
        self.tell(ToProposer::Vote(self.vote(4, number)));
        self.tell(ToProposer::Vote(self.vote(5, number)))
    }
}

/// Two proposers and three acceptors with disks. Each message takes one millisecond.
struct Duel {
    now: u64,
    proposers: BTreeMap<NodeId, Proposer>,
    acceptors: BTreeMap<AcceptorId, (Option<Durable<Disk>>, Witness)>,
    under_way: Vec<(NodeId, Option<EpochId>, Outbound)>,
}

impl Duel {
    fn new(seed: u8) -> Self {
        let proposers = [1, 2].map(|id| {
            let mut rng = [seed; 32];
            rng[0] = u8::try_from(id).unwrap();
            let mut proposer = Proposer::new(config(id), at(0), rng).adapting();
            let peers = Peers { proposers: proposers(), ..Peers::default() };
            proposer.step(at(0), Input::Peers(peers), &mut Vec::new());
            for learner in LEARNERS {
                let (from, message) = (node(learner), ToProposer::Epoch(None));
                let unformed = Input::Received { from, epoch: None, message };
                proposer.step(at(0), unformed, &mut Vec::new());
            }
            (node(id), proposer)
        });
        let acceptors = ACCEPTORS.map(|id| {
            let config = AcceptorConfig {
                me: acceptor(id),
                cluster: CLUSTER.to_owned(),
                storage: directory(id),
                page_bytes: 1_000,
                accept_window_slots: 100,
                trim_slots: 10,
                asks_to_vote: false,
            };
            let (durable, _) = Durable::open(config, Disk::new(1 << 16)).unwrap();
            (acceptor(id), (Some(durable), Witness::new(at(0), Duration::from_millis(TIMEOUT))))
        });
        Self {
            now: 0,
            proposers: proposers.into(),
            acceptors: acceptors.into(),
            under_way: Vec::new(),
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now += 1;
            for (from, digest, outbound) in std::mem::take(&mut self.under_way) {
                self.arrive(from, digest, outbound);
            }
            let now = at(self.now);
            let mut sent = Vec::new();
            for (&id, proposer) in &mut self.proposers {
                let mut out = Vec::new();
                if proposer.deadline().is_some_and(|due| due <= now) {
                    proposer.tick(now, &mut out);
                    proposer.flush(now, &mut out);
                }
                sent.push((id, proposer.epoch(), out));
            }
            for (id, digest, out) in sent {
                self.send(id, digest, out);
            }
        }
    }

    fn send(&mut self, from: NodeId, digest: Option<EpochId>, out: Vec<Effect>) {
        for effect in out {
            if let Effect::Send(outbound) = effect {
                self.under_way.push((from, digest, outbound));
            }
        }
    }

    fn arrive(&mut self, from: NodeId, digest: Option<EpochId>, outbound: Outbound) {
        let now = at(self.now);
        match outbound {
            Outbound::Proposer(to, message) => {
                let Some(proposer) = self.proposers.get_mut(&to.node()) else { return };
                let mut out = Vec::new();
                let input = Input::Received { from, epoch: digest, message };
                proposer.step(now, input, &mut out);
                proposer.flush(now, &mut out);
                let digest = proposer.epoch();
                self.send(to.node(), digest, out);
            }
            Outbound::Acceptor(to, message) => {
                let (durable, _) = self.acceptors.get_mut(&to).unwrap();
                let request = Request { from, epoch: digest, message };
                let (next, answers) = durable.take().unwrap().turn([((), request)]).unwrap();
                *durable = Some(next);
                for ((), EpochReply { epoch, reply }) in answers {
                    let answer = reply.to_sender(to, from, Role::Proposer);
                    self.under_way.extend(answer.map(|answer| (to.node(), epoch, answer)));
                }
            }
            Outbound::Witness(to, message) => {
                let (durable, witness) = self.acceptors.get_mut(&to).unwrap();
                let voter = durable.as_ref().unwrap().voter(u64::MAX);
                let answer = witness.answer(now, (to, &voter), (from, digest), &message);
                self.under_way.extend(answer.map(|answer| (to.node(), digest, answer)));
            }
            Outbound::Learner(..) | Outbound::Gateway(..) => {}
        }
    }

    fn leaders(&self) -> impl Iterator<Item = Ballot> {
        let statuses = self.proposers.values().map(|it| it.status(at(self.now)));
        statuses.filter(|it| it.is_leader).filter_map(|it| it.leader)
    }
}

fn config(id: u64) -> ProposerConfig {
    ProposerConfig {
        me: proposer(id),
        incarnation: Incarnation(1),
        cluster: CLUSTER.to_owned(),
        acceptors: acceptors(),
        learners: learners(),
        limits: LIMITS,
        clock_ms_at_zero: CLOCK,
        settings: ProposerSettings {
            heartbeat: Duration::from_millis(HEARTBEAT),
            timeout: Duration::from_millis(TIMEOUT),
            resend: Duration::from_millis(RESEND),
            drain: Duration::from_millis(DRAIN),
            window_slots: WINDOW,
            spare_delay: Duration::ZERO,
            batch_bytes_min: 1,
            batch_bytes_max: BATCH_BYTES,
            batch_commands_max: BATCH_COMMANDS,
            queue_commands_max: QUEUE,
            queue_bytes_max: 10_000,
            replace_after: None,
            fill_slots_max: FILL,
            format_max: FormatVersion::NEWEST,
        },
    }
}

fn identity(id: u64) -> Identity {
    let (acceptor, storage) = (acceptor(id), directory(id));
    Identity { nonce: 0, acceptor, storage, epoch: None, active: false }
}

/// An acceptor that has not joined an epoch.
fn blank(id: u64) -> ToProposer {
    ToProposer::Identity(identity(id))
}

/// An acceptor that has joined the epoch.
fn joined(id: u64) -> ToProposer {
    ToProposer::Identity(Identity { epoch: Some(epoch()), ..identity(id) })
}

/// An acceptor that knows that the epoch is in force.
fn active(id: u64) -> ToProposer {
    ToProposer::Identity(Identity { epoch: Some(epoch()), active: true, ..identity(id) })
}

fn led(id: u64, nonce: u64, led: bool) -> ToProposer {
    ToProposer::LeaderAlive { acceptor: acceptor(id), nonce, led, promised: None }
}

fn nack(id: u64, ballot: Ballot, refusal: Refusal) -> ToProposer {
    ToProposer::Nack { acceptor: acceptor(id), ballot, slot: None, refusal }
}

fn nack_slot(id: u64, ballot: Ballot, number: u64, refusal: Refusal) -> ToProposer {
    ToProposer::Nack { acceptor: acceptor(id), ballot, slot: Some(slot(number)), refusal }
}

fn heartbeat_ack(id: u64, ballot: Ballot, pressure: JournalPressure) -> ToProposer {
    ToProposer::HeartbeatAck { acceptor: acceptor(id), ballot, pressure }
}

/// A ballot of an earlier leader.
fn ballot_of_old() -> Ballot {
    ballot(5, 2)
}

fn page(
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
        led: Vec::new(),
    }
}

fn trimmed_promise(id: u64, ballot: Ballot, trimmed: u64) -> ToProposer {
    ToProposer::Promise {
        acceptor: acceptor(id),
        ballot,
        from_slot: slot(1),
        accepted: vec![],
        next_slot: None,
        trimmed_slot: slot(trimmed),
        led: Vec::new(),
    }
}

/// A gateway's message. Its first command determines the session.
fn submission(number: u64, commands: &[Command]) -> ToProposer {
    let session = commands[0].id.session;
    let commands = commands
        .iter()
        .map(|command| Submission { id: command.id, command: command.to_bytes() })
        .collect();
    ToProposer::Submit { session, number, commands }
}

fn refused(number: u64, names: Vec<CommandId>, reason: RejectReason) -> ToGateway {
    ToGateway::Refused { proposer: proposer(1), number, ids: names, reason }
}

fn abandoned(number: u64, names: Vec<CommandId>, reason: RejectReason) -> ToGateway {
    ToGateway::Abandoned { proposer: proposer(1), number, ids: names, reason }
}

fn events(effects: &[Effect]) -> Vec<Event> {
    let event = |effect: &Effect| match effect {
        Effect::Event(event) => Some(event.clone()),
        Effect::Send(_) | Effect::Epoch(_) | Effect::Left => None,
    };
    effects.iter().filter_map(event).collect()
}

fn to_acceptors(effects: &[Effect]) -> Vec<(u64, ToAcceptor)> {
    let sent = |effect: &Effect| {
        if let Effect::Send(Outbound::Acceptor(to, message)) = effect {
            Some((u64::from(to.node().get()), message.clone()))
        } else {
            None
        }
    };
    effects.iter().filter_map(sent).collect()
}

/// The accept requests: each acceptor with its slot.
fn accepts(effects: &[Effect]) -> Vec<(u64, u64)> {
    let slot = |(to, message)| {
        if let ToAcceptor::Accept { slot, .. } = message { Some((to, slot.get())) } else { None }
    };
    to_acceptors(effects).into_iter().filter_map(slot).collect()
}

/// The learner that must count the votes, according to the accept request.
fn counting(accept: &ToAcceptor) -> Option<LearnerId> {
    let ToAcceptor::Accept { learner, .. } = accept else { panic!("an accept") };
    *learner
}

fn to_learners(effects: &[Effect]) -> Vec<(u64, ToLearner)> {
    let sent = |effect: &Effect| {
        if let Effect::Send(Outbound::Learner(to, message)) = effect {
            Some((u64::from(to.node().get()), message.clone()))
        } else {
            None
        }
    };
    effects.iter().filter_map(sent).collect()
}

/// The learners that are told that a slot is chosen, with the slot and its ballot.
fn told_chosen(effects: &[Effect]) -> Vec<(u64, Slot, Ballot)> {
    let chosen = |(to, message)| {
        let ToLearner::Chosen(Accepted { slot, ballot, .. }) = message else { return None };
        Some((to, slot, ballot))
    };
    to_learners(effects).into_iter().filter_map(chosen).collect()
}

fn to_client(effects: &[Effect]) -> Vec<ToGateway> {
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

// Format versions.

#[test]
fn requests_to_the_keys_wait_until_all_nodes_can_read_them() {
    let mut lab = Lab::leading();
    lab.step(Input::Readable(node(7), FormatVersion::FIRST));
    let command = put(1, 11, "a", "1");
    let told = lab.submit(6, std::slice::from_ref(&command));
    assert_eq!(to_client(&told), [refused(6, vec![command.id], RejectReason::OldPrograms)]);
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), FormatVersion::KEYS));
    }
    assert_eq!(to_client(&lab.submit(7, &[command])), []);
    assert_eq!(lab.proposals(), []);
}

#[test]
fn a_new_leader_lets_requests_to_the_keys_wait_until_it_knows_the_format_version() {
    let mut lab = Lab::preparing();
    let command = put(1, 11, "a", "1");
    lab.submit(6, std::slice::from_ref(&command));
    for id in ACCEPTORS {
        lab.tell(trimmed_promise(id, lab.ballot(), 5));
    }
    // The first learner has lost its newest slots in a crash, and no other node has a link.
    for (id, number, format) in [(7, 0, FormatVersion::FIRST), (8, 5, FormatVersion::NEWEST)] {
        wait_for_links(&mut lab);
        assert_eq!(lab.proposals(), []);
        let (slot, format) = (slot(number), Some(format));
        lab.tell(ToProposer::Delivered {
            learner: learner(id),
            slot,
            format,
            quota: None,
            file: None,
        });
    }
    // Its term comes first.
    assert_eq!(lab.proposals()[1..], [(7, Batch::of(&[command]))]);
    assert_eq!(to_client(&lab.seen), []);
}

#[test]
fn the_first_leader_refuses_requests_to_the_keys_only_if_a_node_stays_away() {
    let mut lab = Lab::leading();
    let command = put(1, 11, "a", "1");
    assert_eq!(to_client(&lab.submit(6, std::slice::from_ref(&command))), []);
    wait_for_links(&mut lab);
    assert_eq!(to_client(&lab.seen), [refused(6, vec![command.id], RejectReason::OldPrograms)]);
}

/// Lets more time pass than a new leader waits for links.
fn wait_for_links(lab: &mut Lab) {
    for _ in 0..=super::phase::LINKS_TIMEOUT.as_millis() / u128::from(HEARTBEAT) {
        lab.pass_with_answers(HEARTBEAT);
    }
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
        lab.tell(ToProposer::Delivered {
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
    assert_eq!(to_client(&lab.seen), []);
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
            lab.tell(ToProposer::Heartbeat { ballot: ballot(lab.ballot().round + 1, 2) });
        }
        assert_eq!(to_client(&lab.seen), [refused(6, vec![command.id], reason)]);
    }
}

#[test]
fn neither_a_command_nor_a_batch_exceeds_what_a_message_can_take() {
    let fitting = [write(1, 1, &["aa"]), write(1, 2, &["bb"])];
    let (most, too_large) = (fitting[0].to_bytes().len(), write(1, 3, &["ccc"]));
    assert!(2 * most < BATCH_BYTES);
    let mut lab = Lab::leading();
    lab.proposer = lab.proposer.with_command_bytes_max(most);
    let told = lab.submit(6, &[fitting[0].clone(), too_large.clone(), fitting[1].clone()]);
    assert_eq!(to_client(&told), [refused(6, vec![too_large.id], RejectReason::TooLarge)]);
    assert_eq!(lab.proposals(), [(1, Batch::of(&fitting[..1])), (2, Batch::of(&fitting[1..]))]);
}

#[test]
fn a_tick_gets_a_slot_of_its_own_and_no_answer() {
    let tick = |number| {
        let tick = KeysRequest::Tick(Tick { after: 0, clock: 1, reading_us: number });
        let id = CommandId { session: SessionId::by_hand(1 << 64), sequence: Sequence(number) };
        submission(number, &[Command { id, ..request(1, 1, &tick) }])
    };
    let mut lab = Lab::leading();
    assert_eq!(lab.tell_from(7, tick(1)), [], "it does not know whether all nodes can read it");
    let format = Some(FormatVersion::KEYS);
    lab.tell(ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    });
    lab.fill_window();
    assert_eq!(lab.tell_from(7, tick(2)), []);
    assert_eq!(lab.tell_from(8, tick(3)), [], "there is one that waits already");
    lab.choose(1);
    lab.choose(2);
    let proposals = lab.proposals();
    let [.., (5, batch)] = &proposals[..] else { panic!("one more slot: {proposals:?}") };
    let commands: Vec<Command> = batch.commands().flatten().collect();
    assert_eq!((commands.len(), commands[0].id.sequence), (1, Sequence(2)));
    let higher = ballot(lab.ballot().round + 1, 2);
    let returned = to_client(&lab.tell(ToProposer::Heartbeat { ballot: higher }));
    let ids = returned.iter().map(|told| {
        let ToGateway::Abandoned { ids, .. } = told else { panic!("{told:?}") };
        ids.clone()
    });
    assert_eq!(ids.collect::<Vec<_>>().concat(), [command_id(1, 3), command_id(1, 4)]);
    assert_eq!(lab.tell_from(7, tick(4)), [], "it does not lead any more");
}

#[test]
fn a_leader_that_leads_again_repeats_a_format_version_that_was_not_chosen() {
    let mut lab = Lab::leading();
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), FormatVersion::NEWEST));
    }
    let format = Some(FormatVersion::FIRST);
    lab.tell(ToProposer::Delivered {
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
    lab.pass(2 * HEARTBEAT);
    assert_eq!(raises(&lab), 1);
    // Another proposer has a higher ballot, and no acceptor has accepted the proposal.
    let higher = ballot(lab.ballot().round + 1, 2);
    lab.tell(nack(4, higher, Refusal::Promised(higher)));
    lab.seen.clear();
    lab.promised();
    lab.pass(2 * HEARTBEAT);
    assert_eq!(raises(&lab), 1, "it is proposed again");
}

#[test]
fn a_format_version_begins_when_all_nodes_can_read_it() {
    let mut lab = Lab::leading();
    let (first, newest) = (FormatVersion::FIRST, FormatVersion::NEWEST);
    for id in 1..=8 {
        lab.step(Input::Readable(node(id), newest));
    }
    assert_eq!(
        lab.proposer.shared.next_format(),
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
    lab.tell(in_force(first));
    for id in 2..=8 {
        lab.step(Input::Readable(node(id), first));
        assert_eq!(lab.proposer.shared.next_format(), None, "node {id} cannot read it");
        lab.step(Input::Readable(node(id), newest));
    }
    assert_eq!(lab.proposer.shared.next_format(), Some(newest));
    lab.pass(2 * HEARTBEAT);
    let proposals = lab.proposals();
    let commands: Vec<_> = proposals.iter().flat_map(|(_, batch)| batch.commands()).collect();
    let [Ok(command)] = &commands[..] else { panic!("it is proposed once, and alone") };
    assert_eq!(command.operation, Operation::RaiseFormat { version: newest });
    lab.tell(in_force(newest));
    assert_eq!(lab.proposer.shared.next_format(), None);
}
