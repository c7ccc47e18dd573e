//! Tests of how a client node moves its watches to another learner.

use super::*;

fn learners_in_use(cluster: &Cluster) -> Vec<usize> {
    cluster.channels.values().copied().collect()
}

#[test]
fn watches_leave_a_learner_that_is_cut_off_and_miss_nothing() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.apply(&[put("a", 1)]);

    cluster.learners[0].is_connected = false;
    cluster.apply(&[put("a", 1)]);
    cluster.wait(SECOND);

    assert_eq!(learners_in_use(&cluster), [1]);
    assert_eq!(cluster.read_revisions(stream), [2, 3]);
}

#[test]
fn watches_move_to_a_faster_learner_once_it_confirms_and_miss_nothing() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.learners[1].is_connected = false;

    let mut effects = Vec::new();
    let faster = LearnerId(NodeId::new(2).unwrap());
    cluster.client.on_faster_learner(cluster.now, Some(faster), &mut effects);
    let [client::Effect::Connect(id, _)] = effects[..] else { panic!("{effects:?}") };
    cluster.channels.insert(id, 1);
    cluster.step_hub(1, hub::Input::Connected(id));
    cluster.apply(&[put("a", 1)]);
    cluster.wait(3 * SECOND);
    assert_eq!(learners_in_use(&cluster), [0, 1]);
    cluster.learners[1].is_connected = true;
    cluster.apply(&[put("a", 1)]);
    cluster.wait(SECOND);

    assert_eq!(learners_in_use(&cluster), [1]);
    assert_eq!(cluster.read_revisions(stream), [2, 3]);
}

#[test]
fn an_idle_watch_survives_a_failover_right_after_a_compaction() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.apply(&[put("b", 1), put("b", 1), compact(3)]);

    cluster.break_channels(0);
    cluster.apply(&[put("a", 1)]);

    assert_eq!(cluster.read_revisions(stream), [4]);
}

#[test]
fn a_watch_that_is_catching_up_continues_at_its_own_position() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.apply(&vec![put("a", 1_000); 100]);
    cluster.wait(SECOND);

    cluster.break_channels(0);
    cluster.settle();

    assert_eq!(cluster.read_revisions(stream), (2..=101).collect::<Vec<_>>());
}

#[test]
fn the_old_channel_stays_until_another_learner_confirms() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.sent.clear();

    cluster.learners.iter_mut().for_each(|learner| learner.is_connected = false);
    cluster.wait(SECOND);
    assert_eq!(learners_in_use(&cluster), [0, 1]);

    cluster.learners[0].is_connected = true;
    cluster.apply(&[put("a", 1)]);
    assert_eq!(learners_in_use(&cluster), [0]);
    assert_eq!(cluster.sent, []);
    assert_eq!(cluster.read_revisions(stream), [2]);
}

#[test]
fn a_failover_in_the_middle_of_a_revision_ends_the_stream() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.apply(&[put("a", 1 << 20)]);

    cluster.break_channels(0);
    cluster.settle();

    assert_eq!(cluster.read(stream).pop(), Some(Notice::Ended(Reason::Interrupted)));
}

#[test]
fn without_a_quorum_only_the_streams_that_need_a_leader_end() {
    let mut cluster = Cluster::new();
    let (ends, waits) = (cluster.open_with(true), cluster.open());

    // A pause of the client node itself must not end the stream.
    cluster.now = cluster.now + SECOND * 10;
    cluster.settle();
    assert_eq!(cluster.read(ends), []);

    cluster.learners.iter_mut().for_each(|learner| learner.is_connected = false);
    cluster.wait(SECOND * 5);
    assert_eq!(cluster.read(ends), [Notice::Ended(Reason::NoLeader)]);
    assert_eq!(cluster.read(waits), []);
}

#[test]
fn fifty_thousand_watches_move_in_batches_and_all_get_the_next_event() {
    let mut cluster = Cluster::new();
    let streams: Vec<StreamId> = (0..100).map(|_| cluster.open()).collect();
    for &stream in streams.iter().cycle().take(50_000) {
        cluster.request(stream, "a", None);
    }
    cluster.settle();
    assert!(streams.iter().all(|stream| cluster.read(*stream).len() == 500));
    cluster.sent.clear();

    cluster.break_channels(0);
    cluster.run_client();
    cluster.run_learner(1);
    cluster.run_client();
    let is_create = |it: &&ToHub| matches!(it, ToHub::Create { .. });
    assert_eq!(cluster.sent.iter().filter(is_create).count(), 1_000);

    cluster.apply(&[put("a", 100)]);
    assert!(streams.iter().all(|stream| cluster.read_revisions(*stream) == [2; 500]));
}

#[test]
fn a_hub_that_sends_events_has_five_seconds_to_confirm() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.apply(&vec![put("a", 1_000); 5_000]);
    cluster.learners[0].is_connected = false;
    let read_for = |cluster: &mut Cluster, halves: u32| {
        for _ in 0..halves {
            // Some bytes stay unread, so the stream borrows no credit.
            cluster.input(client::Input::Read(stream, 32 << 10));
            cluster.wait(SECOND / 2);
        }
    };

    read_for(&mut cluster, 9);
    assert_eq!(learners_in_use(&cluster), [0]);
    read_for(&mut cluster, 2);
    assert_eq!(learners_in_use(&cluster), [1]);
}

#[test]
fn a_node_finds_a_hub_that_takes_three_seconds_to_confirm() {
    let mut client = Client::new(Settings::new(Event::bytes));
    let (mut now, mut out) = (Instant::default(), Vec::new());
    let learners = vec![LearnerId(NodeId::new(1).unwrap())];
    client.step(now, client::Input::Learners(learners), &mut out);
    client.step(now, client::Input::Open { id: StreamId(1), needs_leader: false }, &mut out);

    let mut attempts = Vec::new();
    for second in 0..15 {
        client.flush(now, &mut out);
        let connects = out.drain(..).any(|effect| matches!(effect, client::Effect::Connect(..)));
        attempts.extend(connects.then_some(second));
        now = now + SECOND;
    }
    assert_eq!(attempts, [0, 1, 3, 6, 10, 14]);
}

#[test]
fn at_a_lagging_learner_no_watch_begins_or_ends_below_a_revision_its_node_returned() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.apply(&[put("a", 1), put("a", 1), compact(3)]);
    cluster.learners[0].is_connected = false;
    cluster.apply(&[put("a", 1), put("a", 1)]);
    let answered = Revision::new(5);
    cluster.client.on_answer(answered);

    let [late, gone] = [4, 1].map(|from| cluster.request(stream, "b", Some(from)));
    cluster.input(client::Input::Cancel(late));
    let kept = cluster.request(stream, "a", Some(4));
    cluster.settle();

    let expected = [
        Notice::Created(late, answered),
        Notice::Canceled(late, answered),
        Notice::Created(gone, answered),
        Notice::Compacted { id: gone, revision: answered, oldest: Revision::new(3) },
        Notice::Created(kept, answered),
    ];
    assert_eq!(cluster.read(stream), expected);
    cluster.wait(SECOND);
    assert_eq!(cluster.read_revisions(stream), [4, 5]);
}
