//! Tests of gossip between several nodes, with a simulated network and clock. Seeds determine lost
//! messages and partitions.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::abbreviation::{Abbreviator, expand_reply};
use super::*;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn ten_nodes_started_together_all_find_each_other() {
    let mut net = Net::of_ten(1);
    net.run(Duration::from_secs(3));
    for gossip in net.nodes.values() {
        assert!(gossip.members().all(|(_, state)| state == State::Alive));
        assert_eq!(gossip.members().count(), 9);
    }
}

#[test]
fn twenty_percent_loss_never_makes_a_live_node_dead() {
    for seed in 0..3 {
        let mut net = Net::of_ten(seed);
        net.run(Duration::from_secs(5));
        net.loss_percent = 20;
        net.events.clear();
        net.run(5 * MINUTE);
        let dead = net.count_events(|event| matches!(event, Event::Dead { .. }));
        assert_eq!(dead, 0, "seed {seed}");
    }
}

#[test]
fn a_silent_node_is_suspect_after_about_one_and_dead_after_about_three_seconds() {
    let mut net = Net::of_ten(2);
    net.run(Duration::from_secs(20));
    net.kill(7);
    net.run(Duration::from_millis(900));
    assert!(net.states_seen_by_others(7).iter().all(|state| *state == State::Alive));
    net.run(Duration::from_millis(1400));
    assert!(net.states_seen_by_others(7).iter().all(|state| *state == State::Suspect));
    net.run(Duration::from_secs(4));
    assert!(net.states_seen_by_others(7).iter().all(|state| *state == State::Dead));
}

#[test]
fn a_restarted_node_is_recognised_although_its_version_starts_at_zero() {
    let mut net = Net::of_ten(3);
    net.nodes.get_mut(&7).unwrap().publish("delivered_index", "5").unwrap();
    net.run(Duration::from_secs(20));
    net.kill(7);
    net.run(Duration::from_secs(10));
    net.events.clear();
    net.start(7, 200);
    net.run(Duration::from_secs(3));
    assert!(net.states_seen_by_others(7).iter().all(|state| *state == State::Alive));
    assert_eq!(
        net.count_events(|event| matches!(event, Event::Restarted { incarnation: 200, .. })),
        9
    );
    assert!(net.status(1, 7).metadata.is_empty());
}

#[test]
fn a_node_whose_clock_was_set_back_gets_a_larger_incarnation() {
    let mut net = Net::of_ten(4);
    net.run(Duration::from_secs(5));
    net.kill(7);
    net.start(7, 3);
    net.run(Duration::from_secs(5));
    assert_eq!(net.nodes[&7].incarnation(), 101);
    assert_eq!(net.status(1, 7).incarnation, 101);
    assert!(net.states_seen_by_others(7).iter().all(|state| *state == State::Alive));
}

#[test]
fn a_partition_is_noticed_on_both_sides_and_heals() {
    let mut net = Net::of_ten(5);
    net.run(Duration::from_secs(10));
    net.cut_off = BTreeSet::from([1, 2, 3]);
    net.run(Duration::from_secs(20));
    assert_eq!(net.status(1, 9).state, State::Dead);
    assert_eq!(net.status(9, 1).state, State::Dead);
    assert_eq!(net.status(1, 2).state, State::Alive);
    net.cut_off.clear();
    net.run(Duration::from_secs(5));
    for gossip in net.nodes.values() {
        assert!(gossip.members().all(|(_, state)| state == State::Alive));
    }
}

#[test]
fn a_learner_that_joins_is_known_everywhere_and_forgotten_after_its_time() {
    let mut net = Net::of_ten(6);
    assert_eq!(GossipConfig::new("test").forget_after, 60 * MINUTE);
    for gossip in net.nodes.values_mut() {
        gossip.config.forget_after = MINUTE;
    }
    net.run(Duration::from_secs(3));
    net.start(11, 100);
    net.run(Duration::from_secs(3));
    assert!(net.states_seen_by_others(11).iter().all(|state| *state == State::Alive));
    assert_eq!(net.states_seen_by_others(11).len(), 10);
    assert!(!net.status(1, 11).configured);
    net.kill(11);
    net.run(Duration::from_secs(59));
    assert_eq!(net.states_seen_by_others(11).len(), 10);
    net.events.clear();
    net.run(Duration::from_secs(30));
    assert!(net.states_seen_by_others(11).is_empty());
    assert_eq!(net.count_events(|event| matches!(event, Event::Forgotten { .. })), 10);
    assert_eq!(net.count_events(|event| matches!(event, Event::Joined { .. })), 0);
    // Configured nodes stay, even if they are dead.
    net.kill(7);
    net.run(2 * MINUTE);
    assert_eq!(net.states_seen_by_others(7).len(), 9);
    // Forgotten nodes can come back.
    net.start(11, 101);
    net.run(Duration::from_secs(3));
    assert_eq!(net.states_seen_by_others(11).len(), 9);
}

#[test]
fn metadata_and_the_leader_reach_all_nodes() {
    let mut net = Net::of_ten(7);
    net.run(Duration::from_secs(3));
    net.nodes.get_mut(&7).unwrap().publish("delivered_index", "41").unwrap();
    net.run(Duration::from_secs(1));
    net.nodes.get_mut(&7).unwrap().publish("delivered_index", "42").unwrap();
    for (node, hint) in [(1, hint(501, 1)), (2, hint(402, 2))] {
        net.feed(node, Input::LeaderSeen(hint));
    }
    net.run(Duration::from_secs(2));
    for (id, gossip) in &net.nodes {
        assert_eq!(net.status(*id, 7).metadata["delivered_index"], "42");
        assert_eq!(gossip.leader(), Some(id_of(1)));
    }
    net.kill(1);
    net.run(Duration::from_secs(8));
    assert_eq!(net.nodes[&2].leader(), None);
}

#[test]
fn nodes_that_share_a_process_send_little_and_suspect_no_node() {
    let requests = |mut net: Net| {
        net.run(Duration::from_secs(3));
        net.events = Vec::new();
        net.remote_requests = Vec::new();
        net.run(2 * MINUTE);
        assert_eq!(net.events, []);
        net.remote_requests
    };
    let (shared, alone) = (requests(Net::of_machines(1)), requests(Net::of_ten(1)));
    assert!(shared.len() * 14 < alone.len(), "{} against {}", shared.len(), alone.len());
    assert_eq!(BTreeSet::from_iter(shared).len(), 10, "each address is still called");
}

#[test]
fn the_nodes_of_a_process_have_their_rounds_when_their_speaker_asks() {
    let mut net = Net::of_machines(1);
    net.run(Duration::from_secs(3));
    net.timer_wakeups = 0;
    net.run(MINUTE);
    let rounds_of_three_speakers = 3 * 300;
    assert!(net.timer_wakeups < rounds_of_three_speakers * 5 / 4, "{}", net.timer_wakeups);
}

#[test]
fn nodes_ask_for_themselves_when_their_speaker_is_silent() {
    for seed in 0..5 {
        let mut net = Net::of_machines(seed);
        net.run(Duration::from_secs(20));
        net.events.clear();
        net.kill(1);
        net.run(Duration::from_millis(2800));
        assert_eq!(net.states_seen_by_others(1), [State::Suspect; 9], "seed {seed}");
        net.run(Duration::from_secs(4));
        assert_eq!(net.states_seen_by_others(1), [State::Dead; 9], "seed {seed}");
        assert_eq!(net.events.len(), 2 * 9, "seed {seed}: {:?}", net.events);
    }
}

#[test]
fn no_live_node_is_suspected_when_a_machine_fails_after_another_node() {
    for seed in 0..10 {
        let mut net = Net::of_machines(seed);
        net.run(Duration::from_secs(1));
        net.kill(10);
        net.run(Duration::from_secs(7));
        net.events.clear();
        for number in [2, 5, 8] {
            net.kill(number);
        }
        net.run(Duration::from_secs(8));
        assert_eq!(net.states_seen_by_others(5), [State::Dead; 6], "seed {seed}");
        assert_eq!(net.events.len(), 2 * 3 * 6, "seed {seed}: {:?}", net.events);
    }
}

#[test]
fn machines_learn_of_a_new_node_and_find_each_other_after_a_partition() {
    let mut net = Net::of_machines(2);
    net.run(Duration::from_secs(5));
    net.start(11, 100);
    net.run(Duration::from_secs(2));
    assert_eq!(net.states_seen_by_others(11), [State::Alive; 10]);
    net.cut_off = BTreeSet::from([2, 5, 8]);
    net.run(Duration::from_secs(20));
    assert_eq!((net.status(7, 8).state, net.status(5, 8).state), (State::Dead, State::Alive));
    net.cut_off.clear();
    net.run(Duration::from_secs(5));
    assert!(net.nodes.values().flat_map(Gossip::members).all(|(_, state)| state == State::Alive));
}

#[test]
fn a_message_in_the_simple_form_is_accepted() {
    let mut gossip = single_node();
    let body = br#"{"sender_id":"12","sender_role":"client","timestamp":1.5,"leader_id":2,"nodes":{
        "12":{"id":12,"role":"client","address":"client12","port":6012,"last_seen":1.5,
              "metadata":{"n":1},"version":4}}}"#;
    let (answer, events) = ask(&mut gossip, 0, GossipMessage::parse(body).unwrap());
    let reply = answer.unwrap();
    assert_eq!((reply.status.as_str(), reply.updates, reply.node_count), ("ok", 1, 4));
    assert_matches!(&events[..], [Event::Joined { member }] if member.id.get() == 12);
    // A `leader_id` without a ballot has no effect.
    assert_eq!(gossip.leader(), None);
}

#[test]
fn a_message_without_a_sender_is_refused_with_its_reason() {
    let (answer, _) = ask(&mut single_node(), 0, GossipMessage::parse(b"{}").unwrap());
    let refusal = answer.unwrap_err();
    assert_eq!(refusal.status(), 400);
    assert_eq!(
        serde_json::to_string(&refusal.body()).unwrap(),
        r#"{"status":"error","message":"Missing sender_id"}"#
    );
}

#[test]
fn other_wrong_messages_are_refused_completely() {
    let cases: [(&str, u16); 5] = [
        (r#"{"sender_id":0}"#, 400),
        (r#"{"sender_id":100}"#, 400),
        (r#"{"sender_id":9,"sender_role":"king"}"#, 400),
        (r#"{"sender_id":2,"sender_role":"learner"}"#, 409),
        (r#"{"sender_id":9,"cluster":"other"}"#, 409),
    ];
    for (body, status) in cases {
        let (answer, _) =
            ask(&mut single_node(), 0, GossipMessage::parse(body.as_bytes()).unwrap());
        assert_eq!(answer.unwrap_err().status(), status, "{body}");
    }
    for body in ["", "3", r#"{"sender_id":-1}"#, r#"{"sender_id":"x"}"#, r#"{"nodes":3}"#] {
        assert_eq!(GossipMessage::parse(body.as_bytes()).unwrap_err().status(), 400, "{body}");
    }
    let lines: Vec<_> = (0..100).map(|id| format!(r#""{id}":[1,1,1,0]"#)).collect();
    let body = format!(r#"{{"sender_id":9,"digest":{{{}}}}}"#, lines.join(","));
    assert_eq!(GossipMessage::parse(body.as_bytes()), Err(Refusal::TooManyNodes));
}

#[test]
fn a_message_longer_than_any_real_one_is_not_read() {
    let numbers = "0,".repeat(1 << 20);
    let body = format!(r#"{{"sender_id":9,"extra":[{numbers}0]}}"#);
    let Err(Refusal::Malformed(why)) = GossipMessage::parse(body.as_bytes()) else { panic!() };
    assert!(why.contains("bytes, but only"), "{why}");
    assert!(GossipReply::parse(body.as_bytes()).is_err());
}

#[test]
fn gossip_does_not_change_the_address_or_role_of_a_configured_node() {
    let mut gossip = single_node();
    let gossip_about_2 =
        |role: &str, host: &str| message(BTreeMap::from([("2", record(role, host, 50))]));
    let events = tell(&mut gossip, 0, gossip_about_2("acceptor", "node2"));
    assert_eq!(events, [Event::Refused { id: id_of(2), fault: Fault::Role }]);
    let events = tell(&mut gossip, 0, gossip_about_2("proposer", "elsewhere"));
    assert!(events.contains(&Event::Refused { id: id_of(2), fault: Fault::Address }));
    let kept = gossip.members().find(|(member, _)| member.id == id_of(2)).unwrap().0;
    assert_eq!((kept.role, kept.address.host.as_str()), (Role::Proposer, "node2"));
    // This is reported once, not for every message.
    assert_eq!(tell(&mut gossip, 0, gossip_about_2("proposer", "elsewhere")), []);
}

#[test]
fn an_unknown_acceptor_is_not_listed_as_configured() {
    let mut gossip = single_node();
    tell(&mut gossip, 0, message(BTreeMap::from([("50", record("acceptor", "evil", 1))])));
    let view = gossip.view(Instant::default());
    let listed = view.nodes.iter().find(|node| node.member.id == id_of(50)).unwrap();
    assert!(!listed.configured);
}

#[test]
fn repeated_news_does_not_show_that_a_node_is_alive() {
    let mut gossip = single_node();
    let stale = || message(BTreeMap::from([("50", record("learner", "l50", 1))]));
    tell(&mut gossip, 0, stale());
    let mut events = Vec::new();
    for second in 1..20 {
        let now = at(second);
        let mut out = Vec::new();
        gossip.tick(now, &mut out);
        gossip.step(now, Input::Asked { ticket: Ticket(1), message: stale() }, &mut out);
        events.extend(changes(out));
    }
    assert!(events.contains(&Event::Dead { id: id_of(50) }));
    assert!(!events.iter().any(|event| matches!(event, Event::Revived { .. })));
}

#[test]
fn old_gossip_does_not_bring_back_a_forgotten_node_but_a_restart_does() {
    let mut gossip = single_node();
    gossip.config.forget_after = Duration::from_secs(10);
    let gossip_about_50 = |incarnation, version| {
        let record = NodeRecord { incarnation, ..record("learner", "l50", version) };
        message(BTreeMap::from([("50", record)]))
    };
    tell(&mut gossip, 0, gossip_about_50(1, 5));
    let mut out = Vec::new();
    for second in 1..=20 {
        gossip.tick(at(second), &mut out);
    }
    assert!(changes(out).contains(&Event::Forgotten { id: id_of(50) }));
    assert_eq!(tell(&mut gossip, 21, gossip_about_50(1, 5)), []);
    assert_eq!(tell(&mut gossip, 21, gossip_about_50(0, 9)), []);
    assert_matches!(tell(&mut gossip, 22, gossip_about_50(2, 1))[..], [Event::Joined { .. }]);
}

#[test]
fn gossip_is_abbreviated_although_only_one_side_has_a_tombstone() {
    let mut gossip = single_node();
    gossip.config.forget_after = Duration::from_secs(10);
    tell(&mut gossip, 0, message(BTreeMap::from([("50", record("learner", "l50", 5))])));
    gossip.tick(at(20), &mut Vec::new());
    let with_tombstone = gossip.table.digest(at(20));
    let mut restarted = with_tombstone.clone();
    restarted.remove(&50).unwrap();

    for (sent, replied) in [(&with_tombstone, &restarted), (&restarted, &with_tombstone)] {
        let request = GossipMessage {
            digest: Some(sent.clone()),
            process: Some(7),
            ..message(BTreeMap::new())
        };
        let reply = GossipReply { digest: Some(replied.clone()), ..GossipReply::default() };
        let mut caller = Abbreviator::default();
        let mut peer = Abbreviator::<u8>::default();
        assert_eq!(caller.abbreviate_request(at(20), &2, &request), None);
        assert_eq!(peer.abbreviate_reply(at(20), None, &reply), None);
        caller.on_full_reply(at(20), 2, &reply);

        let body = caller.abbreviate_request(at(23), &2, &request).unwrap();
        let (received, hash) = peer.expand_request(&body).unwrap();
        let reply_body = peer.abbreviate_reply(at(23), Some(hash), &reply).unwrap();

        assert_eq!(received.digest.unwrap(), restarted);
        assert_eq!(expand_reply(&request, &reply_body).unwrap().digest.unwrap(), restarted);
    }
}

#[test]
fn old_news_does_not_make_a_dead_node_alive() {
    let mut gossip = single_node();
    let gossip_about_50 = |version, age_ms| {
        let record = NodeRecord { age_ms, ..record("learner", "l50", version) };
        message(BTreeMap::from([("50", record)]))
    };
    tell(&mut gossip, 0, gossip_about_50(1, 0));
    gossip.tick(at(10), &mut Vec::new());
    assert_eq!(tell(&mut gossip, 10, gossip_about_50(2, 5000)), []);
    let revived = Event::Revived { id: id_of(50), from: State::Dead };
    assert_eq!(tell(&mut gossip, 10, gossip_about_50(3, 500)), [revived]);
}

#[test]
fn a_node_recovers_even_from_the_largest_incarnation() {
    let mut gossip = single_node();
    let forged = NodeRecord { incarnation: NUMBER_MAX, ..record("proposer", "node1", 70) };
    let forged = message(BTreeMap::from([("1", forged)]));
    let contested = Event::Contested { heard: NUMBER_MAX, now: NUMBER_MAX };
    assert!(tell(&mut gossip, 0, forged.clone()).contains(&contested));
    assert!(!tell(&mut gossip, 0, forged).contains(&contested));
    assert_eq!(gossip.view(at(0)).nodes[0].version, 71);
}

#[test]
fn a_full_table_accepts_no_new_node() {
    let mut gossip = single_node();
    gossip.config.members_max = 3;
    let (answer, events) =
        ask(&mut gossip, 0, message(BTreeMap::from([("50", record("learner", "l50", 1))])));
    assert_eq!(answer.unwrap().node_count, 3);
    assert_eq!(events, [Event::Refused { id: id_of(50), fault: Fault::TableFull }]);
}

#[test]
fn a_large_delta_is_split_and_begins_with_the_oldest_records() {
    let mut gossip = single_node();
    for (key, version) in [("50", 9), ("51", 30), ("52", 2)] {
        let mut sent = record("learner", "host", version);
        sent.metadata.insert("state".into(), "x".repeat(100).into());
        tell(&mut gossip, 0, message(BTreeMap::from([(key, sent)])));
    }
    gossip.config.records_bytes_max = 700;
    let line = |version| DigestLine::from([1, version, version, 0]);
    let mut digest: Digest =
        BTreeMap::from([(1, DigestLine::from([100, 0, 0, 0])), (50, line(8)), (51, line(5))]);
    let mut ask_with = |digest: &Digest| {
        let message = GossipMessage { digest: Some(digest.clone()), ..message(BTreeMap::new()) };
        ask(&mut gossip, 0, message).0.unwrap().delta
    };
    let first: Vec<_> = ask_with(&digest).into_keys().collect();
    assert_eq!(first, ["51", "52"]);
    digest.extend([(51, line(30)), (52, line(2))]);
    let second: Vec<_> = ask_with(&digest).into_keys().collect();
    assert_eq!(second, ["50"]);
}

#[test]
fn seeds_that_contradict_each_other_are_refused() {
    let twice = [seed(2, Role::Proposer), seed(2, Role::Learner)];
    let config = GossipConfig::new("test");
    let new = |seeds: &[Seed], incarnation| {
        let me = member(1, Role::Proposer);
        Gossip::new(Instant::default(), config.clone(), me, incarnation, seeds, [0; 32]).map(drop)
    };
    assert_eq!(new(&twice, 1), Err(GossipError::Conflict(id_of(2))));
    assert_eq!(new(&[seed(1, Role::Client)], 1), Err(GossipError::Conflict(id_of(1))));
    assert_eq!(new(&[], 0), Err(GossipError::Incarnation(0)));
    assert_eq!(new(&[seed(1, Role::Proposer)], 1), Ok(()));
}

#[test]
fn a_node_that_is_configured_later_is_contacted_and_stays() {
    let mut gossip = single_node();
    assert_eq!(reconfigure(&mut gossip, at(1), &[2, 3, 9]), []);
    assert_eq!(known(&gossip), [2, 3, 9]);
    let mut asked = BTreeSet::new();
    for second in 1..20 {
        let mut out = Vec::new();
        gossip.tick(at(second), &mut out);
        asked.extend(out.into_iter().filter_map(|effect| match effect {
            Effect::Exchange { to, .. } => Some(to),
            Effect::Reply { .. } | Effect::Changed(_) => None,
        }));
    }
    assert!(asked.contains(&address(9)));
    gossip.tick(at(20_000), &mut Vec::new());
    assert_eq!(known(&gossip), [2, 3, 9], "the configured are not forgotten");
}

#[test]
fn a_configured_node_can_move_and_keeps_its_state() {
    let mut gossip = single_node();
    let old = record("proposer", "node2", 5);
    tell(&mut gossip, 1, message(BTreeMap::from([("2", old)])));
    let moved = Seed { address: address(42), ..seed(2, Role::Proposer) };
    let seeds = [moved, seed(3, Role::Proposer)];
    gossip.reconfigure(at(2), GossipConfig::new("test"), &seeds, &mut Vec::new());
    let view = gossip.view(at(2));
    let node = view.nodes.iter().find(|node| node.member.id == id_of(2)).unwrap();
    assert_eq!(node.member.address, address(42));
    assert_eq!((node.version, node.state, node.incarnation), (5, State::Alive, 1));
}

#[test]
fn a_node_that_is_no_longer_configured_is_known_while_it_is_alive() {
    let mut gossip = single_node();
    let alive = record("proposer", "node2", 5);
    tell(&mut gossip, 1, message(BTreeMap::from([("2", alive)])));
    // There was never any news from node 3.
    assert_eq!(reconfigure(&mut gossip, at(2), &[]), [Event::Forgotten { id: id_of(3) }]);
    assert_eq!(known(&gossip), [2]);
    gossip.tick(at(3_700), &mut Vec::new());
    assert_eq!(known(&gossip), [0; 0], "dead for more than an hour");
    // Both can come back.
    reconfigure(&mut gossip, at(3_701), &[2, 3]);
    assert_eq!(known(&gossip), [2, 3]);
}

#[test]
fn an_id_that_is_configured_for_another_role_is_another_node() {
    let mut gossip = single_node();
    tell(&mut gossip, 1, message(BTreeMap::from([("9", record("learner", "node9", 5))])));
    reconfigure(&mut gossip, at(2), &[2, 3, 9]);
    let (member, state) = gossip.members().find(|(it, _)| it.id == id_of(9)).unwrap();
    assert_eq!((member.role, state), (Role::Client, State::Suspect));
}

/// Configures the nodes with these ids, with the same roles as among the ten nodes.
fn reconfigure(gossip: &mut Gossip, now: Instant, numbers: &[u8]) -> Vec<Event> {
    let seeds: Vec<Seed> = numbers.iter().map(|number| seed(*number, role_of(*number))).collect();
    let mut out = Vec::new();
    gossip.reconfigure(now, GossipConfig::new("test"), &seeds, &mut out);
    changes(out)
}

fn known(gossip: &Gossip) -> Vec<u8> {
    gossip.members().map(|(member, _)| member.id.get()).collect()
}

#[test]
fn metadata_is_limited() {
    let mut gossip = single_node();
    for key in 0..METADATA_KEYS_MAX {
        gossip.publish(&format!("key{key}"), "v").unwrap();
    }
    gossip.publish("key0", "w").unwrap();
    for (key, value) in [("one_more", "v"), ("key0", "a\nb"), ("", "v"), ("a b", "v")] {
        assert_eq!(gossip.publish(key, value), Err(GossipError::Metadata(key.to_owned())));
    }
}

#[test]
fn the_view_has_the_fields_of_the_contract() {
    let mut gossip = single_node();
    gossip.publish("state", "ready").unwrap();
    let body = gossip.view(at(1)).render(Duration::from_secs(1000));
    let json = serde_json::to_value(&body).unwrap();
    assert_eq!(json["total"], 3);
    assert_eq!(json["leader_id"], serde_json::Value::Null);
    assert_eq!(
        json["nodes"]["1"],
        serde_json::json!({"id": 1, "role": "proposer", "address": "node1", "port": 6001,
            "last_seen": 1000.0, "metadata": {"state": "ready"}, "version": 1, "state": "alive",
            "incarnation": 100})
    );
    assert_eq!(json["nodes"]["2"]["last_seen"], serde_json::Value::Null);
}

#[test]
fn a_later_start_has_a_larger_incarnation_that_json_can_represent() {
    assert!(incarnation_at(1_800_000_000_000, 255) < incarnation_at(1_800_000_000_001, 0));
    assert!(incarnation_at(u64::MAX, 255) <= NUMBER_MAX);
    assert!(incarnation_at(0, 0) > 0);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let history = || {
        let mut net = Net::of_ten(8);
        net.loss_percent = 30;
        net.run(Duration::from_secs(30));
        net.events
    };
    assert_eq!(history(), history());
}

fn id_of(number: u8) -> NodeId {
    NodeId::new(u64::from(number)).unwrap()
}

fn at(second: u64) -> Instant {
    Instant::from_nanos(second * 1_000_000_000)
}

fn hint(proposal_number: u64, leader_id: u8) -> LeaderHint {
    LeaderHint { proposal_number, leader_id }
}

fn role_of(number: u8) -> Role {
    match number {
        1..=3 => Role::Proposer,
        4..=6 => Role::Acceptor,
        7 | 8 => Role::Learner,
        _ => Role::Client,
    }
}

fn address(number: u8) -> Address {
    Address {
        host: format!("node{number}").parse().unwrap(),
        port: NonZeroU16::new(6000 + u16::from(number)).unwrap(),
    }
}

fn member(number: u8, role: Role) -> Member {
    Member { id: id_of(number), role, address: address(number), monitor_port: None }
}

fn seed(number: u8, role: Role) -> Seed {
    Seed { id: Some(id_of(number)), role: Some(role), address: address(number) }
}

/// Node 1, with nodes 2 and 3 configured.
fn single_node() -> Gossip {
    let seeds = [seed(2, Role::Proposer), seed(3, Role::Proposer)];
    let me = member(1, Role::Proposer);
    Gossip::new(Instant::default(), GossipConfig::new("test"), me, 100, &seeds, [0; 32]).unwrap()
}

fn record(role: &str, host: &str, version: u64) -> NodeRecord {
    NodeRecord {
        role: role.into(),
        address: host.into(),
        port: 7000,
        version,
        incarnation: 1,
        ..NodeRecord::default()
    }
}

fn message(nodes: BTreeMap<&str, NodeRecord>) -> GossipMessage {
    let nodes = nodes.into_iter().map(|(key, record)| (key.to_owned(), record)).collect();
    GossipMessage { sender_id: Some(60), nodes, ..GossipMessage::default() }
}

fn changes(out: Vec<Effect>) -> Vec<Event> {
    out.into_iter()
        .filter_map(|effect| match effect {
            Effect::Changed(event) => Some(event),
            Effect::Exchange { .. } | Effect::Reply { .. } => None,
        })
        .collect()
}

fn ask(
    gossip: &mut Gossip,
    second: u64,
    message: GossipMessage,
) -> (Result<GossipReply, Refusal>, Vec<Event>) {
    let mut out = Vec::new();
    gossip.step(at(second), Input::Asked { ticket: Ticket(7), message }, &mut out);
    let Some(Effect::Reply { ticket: Ticket(7), answer }) = out.pop() else {
        panic!("no reply in {out:?}");
    };
    (answer, changes(out))
}

fn tell(gossip: &mut Gossip, second: u64, message: GossipMessage) -> Vec<Event> {
    ask(gossip, second, message).1
}

/// A message in flight: a request, or the reply or failure that ends an exchange.
#[derive(Debug)]
enum Flight {
    Request { from: u8, to: u8, request: GossipMessage },
    End { from: u8, to: u8, reply: Option<GossipReply> },
}

#[derive(Debug)]
struct Net {
    now: Instant,
    rng: ChaCha8Rng,
    nodes: BTreeMap<u8, Gossip>,
    flights: BTreeMap<(Instant, u64), Flight>,
    sent: u64,
    /// Whether the first ten nodes run in three processes.
    has_machines: bool,
    /// The receiver of each request that went from one process to another.
    remote_requests: Vec<u8>,
    /// How often the deadline of some node was reached.
    timer_wakeups: u32,
    loss_percent: u32,
    /// The nodes on one side of a network partition. They can reach only each other.
    cut_off: BTreeSet<u8>,
    events: Vec<(u8, Event)>,
}

impl Net {
    fn of_ten(seed: u64) -> Self {
        Self::new(seed, false)
    }

    fn of_machines(seed: u64) -> Self {
        Self::new(seed, true)
    }

    fn new(seed: u64, has_machines: bool) -> Self {
        let mut net = Self {
            now: at(10),
            rng: ChaCha8Rng::seed_from_u64(seed),
            nodes: BTreeMap::new(),
            flights: BTreeMap::new(),
            sent: 0,
            has_machines,
            remote_requests: Vec::new(),
            timer_wakeups: 0,
            loss_percent: 0,
            cut_off: BTreeSet::new(),
            events: Vec::new(),
        };
        for number in 1..=10 {
            net.start(number, 100);
        }
        net
    }

    fn start(&mut self, number: u8, incarnation: u64) {
        let seeds: Vec<Seed> = (1..=10).map(|other| seed(other, role_of(other))).collect();
        let config = GossipConfig::new("test");
        let me = member(number, role_of(number));
        let rng_seed = self.rng.random();
        let gossip = Gossip::new(self.now, config, me, incarnation, &seeds, rng_seed).unwrap();
        let neighbours = (1..=10).filter(|other| self.are_neighbours(number, *other)).map(id_of);
        self.nodes.insert(number, gossip.with_neighbours(neighbours.collect()));
    }

    fn are_neighbours(&self, one: u8, other: u8) -> bool {
        self.has_machines && one != other && one.max(other) <= 10 && one % 3 == other % 3
    }

    fn kill(&mut self, number: u8) {
        self.nodes.remove(&number).unwrap();
    }

    fn run(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let due = self.nodes.values().filter_map(Gossip::deadline).min();
            let landing = self.flights.first_key_value().map(|((at, _), _)| *at);
            let Some(next) = due.into_iter().chain(landing).min().filter(|at| *at <= end) else {
                break;
            };
            self.now = next;
            if landing == Some(next) {
                let (_, flight) = self.flights.pop_first().unwrap();
                self.land(flight);
                continue;
            }
            self.timer_wakeups += 1;
            let numbers: Vec<u8> = self.nodes.keys().copied().collect();
            for number in numbers {
                let mut out = Vec::new();
                self.nodes.get_mut(&number).unwrap().tick(next, &mut out);
                self.apply_effects(number, None, out);
            }
        }
        self.now = end;
    }

    fn land(&mut self, flight: Flight) {
        match flight {
            Flight::Request { from, to, request } => {
                let body = serde_json::to_vec(&request).unwrap();
                let message = GossipMessage::parse(&body).unwrap();
                let mut out = Vec::new();
                if let Some(gossip) = self.nodes.get_mut(&to) {
                    let ticket = Ticket(0);
                    gossip.step(self.now, Input::Asked { ticket, message }, &mut out);
                }
                self.apply_effects(to, Some(from), out);
            }
            Flight::End { from, to, reply } => {
                let to = address(to);
                let input = match reply {
                    Some(reply) => Input::Answered { to, reply },
                    None => Input::Failed { to },
                };
                self.feed(from, input);
            }
        }
    }

    fn feed(&mut self, number: u8, input: Input) {
        let mut out = Vec::new();
        if let Some(gossip) = self.nodes.get_mut(&number) {
            gossip.step(self.now, input, &mut out);
        }
        self.apply_effects(number, None, out);
    }

    fn apply_effects(&mut self, number: u8, asked_by: Option<u8>, out: Vec<Effect>) {
        for effect in out {
            match effect {
                Effect::Exchange { to, request } => {
                    let to = u8::try_from(to.port.get() - 6000).unwrap();
                    if !self.are_neighbours(number, to) {
                        self.remote_requests.push(to);
                    }
                    let is_lost = self.loses(number, to) || !self.nodes.contains_key(&to);
                    let (wait, flight) = if is_lost {
                        (1000, Flight::End { from: number, to, reply: None })
                    } else {
                        (self.latency(), Flight::Request { from: number, to, request })
                    };
                    self.launch(wait, flight);
                }
                Effect::Reply { answer, .. } => {
                    let from = asked_by.expect("only a request is answered");
                    let reply = (!self.loses(number, from)).then_some(answer.unwrap());
                    let wait = if reply.is_some() { self.latency() } else { 1000 };
                    self.launch(wait, Flight::End { from, to: number, reply });
                }
                Effect::Changed(event) => self.events.push((number, event)),
            }
        }
    }

    fn loses(&mut self, from: u8, to: u8) -> bool {
        let is_cut = self.cut_off.contains(&from) != self.cut_off.contains(&to);
        is_cut || self.rng.random_range(0..100) < self.loss_percent
    }

    fn latency(&mut self) -> u64 {
        self.rng.random_range(1..20)
    }

    fn launch(&mut self, wait_ms: u64, flight: Flight) {
        self.sent += 1;
        let at = self.now + Duration::from_millis(wait_ms);
        self.flights.insert((at, self.sent), flight);
    }

    fn states_seen_by_others(&self, number: u8) -> Vec<State> {
        let id = id_of(number);
        let of = |gossip: &Gossip| gossip.members().find(|(it, _)| it.id == id).map(|it| it.1);
        self.nodes.values().filter_map(of).collect()
    }

    fn status(&self, at: u8, about: u8) -> NodeStatus {
        let view = self.nodes[&at].view(self.now);
        view.nodes.into_iter().find(|node| node.member.id == id_of(about)).unwrap()
    }

    fn count_events(&self, is_match: impl Fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|(_, event)| is_match(event)).count()
    }
}
