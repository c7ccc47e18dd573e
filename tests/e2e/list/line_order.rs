//! The lines of a stream are appended in their order, or the stream ends with an error.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::layout::{apart, processes};
use testkit::network::{Direction, Network, Passage};

use super::streamed_writes::{in_flight, open, send_all};
use crate::Cluster;

const LEARNERS: [&str; 2] = ["learner1", "learner2"];

#[test]
fn a_line_does_not_overtake_one_that_was_lost_with_the_leader() {
    lose_a_line_with_the_leader(12);
}

#[test]
fn a_line_does_not_overtake_a_lost_one_before_learners_can_check_the_order() {
    lose_a_line_with_the_leader(11);
}

/// Line 1 reaches only a leader that dies. Line 2 can reach the next leader before line 1 is sent
/// again, because the client node does not hear that leader's announcement.
fn lose_a_line_with_the_leader(format_max: u64) {
    apart("it stops single nodes");
    let mut cluster = Cluster::prepare(|config| {
        config.cluster.format_max = format_max;
        config.election.timeout_ms = 2000;
        config.client.timeout_ms = 120_000;
        config.client.retry_ms = 40_000;
    });
    cluster.deadline = Instant::now() + Duration::from_secs(300);
    let names = processes(cluster.names());
    let mut network = Network::start(&mut cluster, &names);
    cluster.wait_for_format();
    assert_eq!(cluster.client(1).send("before").unwrap().status, 200);
    let leader = cluster.leader();
    let mut followers = vec!["proposer1", "proposer2", "proposer3"];
    followers.retain(|name| *name != leader);
    let [successor, third] = followers[..] else { panic!("{followers:?}") };
    cluster.kill9(third);
    let (mut sender, mut answers) = open(&cluster, "", "", 1 << 20);
    answers.head();
    sender.0.set_read_timeout(Some(Duration::from_secs(100))).unwrap();

    let announcements = Direction { from: successor.to_owned(), to: "client1".to_owned() };
    let silence = network.begin(&[announcements], Passage::Held);
    cluster.pause(&leader);
    sender.send(b"1\n");
    cluster.poll("line 1 is sent", || (in_flight(&cluster) == 1).then_some(()));
    cluster.kill9(&leader);
    cluster.poll("the successor leads", || cluster.leader_of(&[successor.to_owned()]));
    sender.send(b"2\n");
    // Give line 2 the time to be chosen, and the leader the time to hear that it is delivered.
    // Otherwise the leader ignores the next attempt, and the line waits for its long retry timer.
    thread::sleep(Duration::from_secs(2));
    network.heal(silence);
    sender.send(b"3\n");
    sender.finish();

    let indices: Vec<Value> = answers.rest().iter().map(|line| line["index"].clone()).collect();
    assert_eq!(indices, [2, 3, 4]);
    assert_eq!(cluster.agreed_values(&LEARNERS), [json!("before"), json!(1), json!(2), json!(3)]);
}

#[test]
fn lines_keep_their_order_when_queues_are_full() {
    let cluster = Cluster::start_with(|config| {
        config.client.in_flight_max = 24;
        config.client.retry_ms = 20;
        config.proposer.queue_commands_max = 16;
        config.proposer.batch_commands_max = 16;
    });
    cluster.wait_for_format();
    let numbers: Vec<u64> = (1..=600).collect();

    let answers = send_all(&cluster, "?timeout_ms=30000", "", &numbers);

    let indices: Vec<Value> = answers.iter().map(|line| line["index"].clone()).collect();
    assert_eq!(indices, numbers);
}

#[test]
fn a_stream_ends_at_the_first_line_that_times_out() {
    apart("it pauses single nodes");
    let cluster = Cluster::ten();
    cluster.wait_for_format();
    let (mut sender, mut answers) = open(&cluster, "?timeout_ms=2000", "", 1 << 20);
    answers.head();
    sender.send(b"1\n");
    assert_eq!(answers.next().unwrap()["index"], 1);

    for acceptor in ["acceptor1", "acceptor2"] {
        cluster.pause(acceptor);
    }
    sender.send(b"2\n3\n");
    let failed = answers.rest();
    for acceptor in ["acceptor1", "acceptor2"] {
        cluster.resume(acceptor);
    }

    assert_eq!(failed.len(), 3, "{failed:?}");
    for (line, answer) in (2..).zip(&failed) {
        assert_eq!((&answer["ok"], &answer["line"]), (&json!(false), &json!(line)), "{answer}");
    }
    assert_eq!(failed[2]["error"], "An earlier line has failed");
    cluster.poll("the outcomes are settled", || (in_flight(&cluster) == 0).then_some(()));
    let values = cluster.agreed_values(&LEARNERS);
    assert!([json!(1), json!(2), json!(3)].starts_with(&values), "{values:?}");
}
