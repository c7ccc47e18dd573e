//! Tests of watches that read from the history.

use std::assert_matches;

use super::*;

fn with_short_pages() -> Cluster {
    Cluster::with(Settings { page_changes: 2, ..Settings::new(Event::bytes) })
}

#[test]
fn a_watch_from_the_past_gets_every_event_once_and_becomes_current() {
    let mut cluster = with_short_pages();
    cluster.apply(&vec![put("a", 1); 6]);
    let stream = cluster.open();

    let id = cluster.watch(stream, "a", Some(3));
    assert_eq!(cluster.received.last(), Some(&FromHub::Current(id, Revision::new(8))));
    cluster.apply(&[put("a", 1)]);

    let events = events_in(cluster.read(stream));
    let previous = events.iter().map(|it| it.previous.as_ref().unwrap().modified().get());
    assert_eq!(previous.collect::<Vec<_>>(), [2, 3, 4, 5, 6, 7]);
}

#[test]
fn watches_share_a_pass_over_the_history() {
    let mut cluster = Cluster::new();
    cluster.apply(&vec![put("a", 1); 3]);
    let (first, second) = (cluster.open(), cluster.open());

    cluster.request(first, "a", Some(2));
    cluster.request(second, "a", Some(3));
    cluster.settle();

    let watches = cluster.received.iter().filter_map(|message| {
        let FromHub::Events { matches, .. } = message else { return None };
        Some(matches[0].watches.len())
    });
    assert_eq!(watches.collect::<Vec<_>>(), [1, 2, 2]);
}

#[test]
fn a_watch_from_long_ago_does_not_hold_up_a_recent_one() {
    let mut cluster = with_short_pages();
    cluster.apply(&vec![put("a", 1); 100]);
    let stream = cluster.open();

    cluster.request(stream, "a", Some(2));
    let recent = cluster.request(stream, "a", Some(101));
    cluster.settle();

    let is_recent = |it: &Notice| matches!(it, Notice::Events(id, _) if *id == recent);
    assert_eq!(cluster.read(stream).iter().position(is_recent), Some(4));
}

#[test]
fn a_watch_from_before_the_history_ends_as_compacted() {
    let mut cluster = Cluster::new();
    cluster.apply(&[put("a", 1), put("a", 1), put("a", 1), compact(3)]);
    let (late, timely) = (cluster.open(), cluster.open());

    let id = cluster.watch(late, "a", Some(2));
    cluster.watch(timely, "a", Some(3));

    let (revision, oldest) = (Revision::new(4), Revision::new(3));
    assert_eq!(cluster.read(late), [Notice::Compacted { id, revision, oldest }]);
    assert_eq!(cluster.read_revisions(timely), [3, 4]);
}

#[test]
fn a_watch_gets_the_events_that_a_snapshot_has_skipped() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.learners[0].is_connected = false;
    cluster.apply(&[put("a", 1), put("a", 1)]);

    cluster.learners[0].store = cluster.learners[1].store.clone();
    cluster.learners[0].missed.clear();
    cluster.learners[0].is_connected = true;
    cluster.apply(&[put("a", 1)]);

    assert_eq!(cluster.read_revisions(stream), [2, 3, 4]);
}

#[test]
fn an_import_ends_a_watch_that_waits_for_a_revision_of_the_old_store() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    let watch = cluster.watch(stream, "a", Some(5_000_000));

    cluster.apply(&[Request::Raise(Revision::new(5_000_000)), put("b", 1)]);

    assert_matches!(cluster.read(stream)[..], [Notice::Compacted { id, .. }] if id == watch);
}
