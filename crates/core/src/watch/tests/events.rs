//! Tests of current watches: how they begin, what they get, and how they end.

use super::*;
use crate::kv::Entry;

#[test]
fn a_compaction_in_the_same_slot_takes_nothing_from_a_current_watch() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);

    cluster.apply(&[put("a", 1), put("a", 2), put("b", 3), compact(4)]);

    let events = events_in(cluster.read(stream));
    let length = |entry: &Entry| entry.value().len();
    let lengths = events.iter().map(|it| (length(&it.entry), it.previous.as_ref().map(length)));
    assert_eq!(lengths.collect::<Vec<_>>(), [(1, None), (2, Some(1))]);
}

#[test]
fn an_event_crosses_the_channel_once_and_shares_its_value_with_the_store() {
    let mut cluster = Cluster::new();
    let streams = [cluster.open(), cluster.open()];
    let ids = streams.map(|stream| cluster.watch(stream, "a", None));
    cluster.watch(streams[0], "b", None);
    cluster.received.clear();

    cluster.apply(&[put("a", 100)]);

    let [FromHub::Events { matches, .. }] = &cluster.received[..] else { panic!() };
    assert_eq!(matches.iter().map(|it| &it.watches[..]).collect::<Vec<_>>(), [ids]);
    let (_, entries) =
        cluster.learners[0].store.entries_by_revision(Revision::ZERO).next().unwrap();
    let stored = entries[0].value().as_ptr();
    for stream in streams {
        assert_eq!(events_in(cluster.read(stream))[0].entry.value().as_ptr(), stored);
    }
}

#[test]
fn each_watch_gets_only_what_it_has_asked_for() {
    let mut cluster = Cluster::new();
    let (all, waiter) = (cluster.open(), cluster.open());
    cluster.watch(all, "a", None);
    let id = WatchId { stream: waiter, number: 0 };
    let watch = Watch { puts: false, ..Watch::of(KeyRange::One("a".into())) };
    cluster.input(client::Input::Create { id, watch, from: None, quiet: None });
    assert_eq!(cluster.read(waiter), [Notice::Created(id, Revision::FIRST)]);

    cluster.apply(&[put("a", 1), put("ab", 1), delete("a")]);

    assert_eq!(cluster.read_revisions(all), [2, 3, 4, 4]);
    let entry = Entry::deletion(crate::kv::Key::new(b"a"), Revision::new(4));
    assert_eq!(cluster.read(waiter), [Notice::Events(id, vec![Event { entry, previous: None }])]);
}

#[test]
fn a_watch_without_a_start_waits_for_a_quorum_and_later_ones_wait_behind_it() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.learners[0].is_connected = false;
    cluster.apply(&[put("a", 1)]);

    let ids = [cluster.request(stream, "a", None), cluster.request(stream, "b", Some(1))];
    cluster.settle();
    assert_eq!(cluster.read(stream), []);

    cluster.learners[0].is_connected = true;
    cluster.settle();
    assert_eq!(cluster.read(stream), ids.map(|id| Notice::Created(id, Revision::new(2))));
}

#[test]
fn a_watch_that_begins_in_the_future_gets_nothing_before() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", Some(4));
    cluster.apply(&[put("a", 1), put("a", 1), put("a", 1)]);
    assert_eq!(cluster.read_revisions(stream), [4]);
}

#[test]
fn a_watch_that_is_canceled_at_once_begins_and_ends() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    let id = cluster.request(stream, "a", None);
    cluster.input(client::Input::Cancel(id));
    cluster.received.clear();

    cluster.apply(&[put("a", 1)]);

    let first = Revision::FIRST;
    assert_eq!(cluster.read(stream), [Notice::Created(id, first), Notice::Canceled(id, first)]);
    assert_eq!(cluster.received, []);
}

#[test]
fn a_node_without_streams_closes_its_channel_and_nothing_is_due() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);

    cluster.input(client::Input::Close(stream));
    cluster.wait(SECOND);

    assert!(cluster.channels.is_empty());
    assert_eq!((cluster.client.deadline(), cluster.learners[0].hub.deadline()), (None, None));
    let stream = cluster.open();
    cluster.watch(stream, "a", Some(1));
    cluster.apply(&[put("a", 1)]);
    assert_eq!(cluster.read_revisions(stream), [2]);
}
