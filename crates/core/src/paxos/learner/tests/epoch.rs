//! Tests of how a learner finds its epoch.

use super::*;

#[test]
fn the_first_message_of_a_new_cluster_makes_the_learner_ask_for_the_epoch_at_once() {
    let mut host = Host::new(None);
    host.advance(1);
    let asked = ACCEPTORS.map(|id| (id, ToAcceptor::Identify { nonce: 0 }));
    assert_eq!(to_acceptors(&host.receive(proposed(1))), asked);
    assert_eq!(host.receive(proposed(2)), [], "later requests wait for the timer");
}

#[test]
fn the_epoch_is_taken_from_a_quorum_where_it_is_in_force() {
    let mut host = Host::new(None);
    host.advance(REPORT_MS);
    let asked = to_acceptors(&host.effects);
    assert_eq!(asked[..3], ACCEPTORS.map(|id| (id, ToAcceptor::Identify { nonce: 0 })));
    let foreign = Epoch { cluster: "eleven".to_owned(), ..epoch() };
    for (theirs, active) in [(None, false), (Some(epoch()), false), (Some(foreign), true)] {
        assert_eq!(host.receive(identity(4, theirs, active)), []);
    }
    assert_eq!(host.receive(identity(4, Some(epoch()), true)), []);
    let learned = host.receive(identity(5, Some(epoch()), true));
    assert!(learned.contains(&Effect::Epoch(epoch())), "the host is told to store the epoch");
    assert_eq!(host.receive(identity(4, Some(other_epoch()), true)), []);
    assert_eq!(host.learner.epoch(), Some(epoch().id()));
}

#[test]
fn a_restored_learner_joins_only_a_cluster_that_begins_with_its_log() {
    let (_, log) = snapshot_after(30);
    let last = (slot(30), ballot(0, 1));
    let restored = Epoch::restored(CLUSTER.to_owned(), LIMITS, EpochDigest(1), last);
    let mut host = Host::new(Some((restored.clone(), log.clone())));
    let outgoing =
        host.step(Input::Received { from: node(1), epoch: None, message: ToLearner::AskEpoch });
    let answer = Outbound::Proposer(proposer(1), ToProposer::Epoch(Some(restored.clone())));
    assert_eq!(outgoing, [Effect::Send(answer)]);
    host.form();
    let unlike = Effect::Event(Event::RestoredUnlike { learner: learner(7) });
    assert_eq!(host.effects.iter().filter(|effect| **effect == unlike).count(), 1);
    assert!(host.effects.contains(&Effect::Foreign));
    assert_eq!((host.learner.epoch(), host.learner.log()), (None, Some(&log)));

    let formed = Epoch { succession: restored.succession, ..epoch() };
    for (id, kept) in [(7, Some((restored, log.clone()))), (8, None)] {
        let mut host = Host::new(kept);
        for id in ACCEPTORS {
            host.receive_in_epoch(formed.id(), identity(id, Some(formed.clone()), true));
        }
        assert_eq!(host.learner.epoch(), Some(formed.id()), "learner {id}");
        let mut delivered = host.status().delivered_slot;
        if id == 8 {
            // The empty learner fetches all slots from the restored learner.
            host.receive_in_epoch(formed.id(), entries_of(8, 1..=30, 30));
            delivered = host.status().delivered_slot;
        }
        assert_eq!(delivered, slot(30), "learner {id}");
    }
}

#[test]
fn a_restored_learner_delivers_salvaged_slots_before_it_knows_its_epoch() {
    let (_, log) = snapshot_after(30);
    let last = (slot(30), ballot(0, 1));
    let restored = Epoch::restored(CLUSTER.to_owned(), LIMITS, EpochDigest(1), last);
    let mut host = Host::new(Some((restored, log)));
    let effects = salvage(&mut host, 29..=32);
    assert_eq!(delivered(&effects), [31, 32]);
    assert_eq!(to_gateways(&effects).len(), 1);
    assert_eq!(host.learner.epoch(), None);
}

#[test]
fn an_empty_learner_fetches_salvaged_slots_after_it_has_joined() {
    let mut host = Host::new(None);
    assert_eq!(salvage(&mut host, 1..=2), []);
    assert_eq!(host.status().highest_seen, slot(2));
    host.form();
    assert_eq!(to_acceptors(&host.advance(GAP_MS)), ACCEPTORS.map(|id| (id, fetch(1))));
}

/// Passes the learner `slots` as if they had been recovered from its own damaged files.
fn salvage(host: &mut Host, slots: std::ops::RangeInclusive<u64>) -> Vec<Effect> {
    let entry = |number| {
        let Accepted { slot, ballot, batch } = accepted(ballot(5, 1), number);
        let first_index = index_of(number);
        StoredEntry { slot, ballot, first_index, skipped: Vec::new(), at_ms: 0, batch }
    };
    let mut out = Vec::new();
    host.learner.on_salvaged(at(host.now), slots.map(entry).collect(), &mut out);
    out
}
