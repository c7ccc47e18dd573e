//! Tests of progress notifications.

use super::*;

fn progress(revision: u64) -> Notice {
    Notice::Progress(Revision::new(revision))
}

#[test]
fn progress_is_answered_at_once_after_a_write_of_another_key() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.apply(&[put("b", 1)]);

    cluster.input(client::Input::AskProgress(stream, Revision::ZERO));

    assert_eq!(cluster.read(stream), [progress(2)]);
}

#[test]
fn progress_comes_once_and_behind_the_events_that_wait_for_credit() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.apply(&vec![put("a", 1_000); 100]);

    cluster.input(client::Input::AskProgress(stream, Revision::ZERO));
    cluster.input(client::Input::AskProgress(stream, Revision::ZERO));

    let mut notices = cluster.read(stream);
    assert_eq!(notices.pop(), Some(progress(101)));
    assert_eq!(events_in(notices).len(), 100);
}

#[test]
fn progress_waits_for_the_start_of_a_watch_that_was_created_after_the_request() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", Some(3));
    cluster.input(client::Input::AskProgress(stream, Revision::ZERO));
    cluster.watch(stream, "a", Some(4));

    cluster.apply(&[put("b", 1)]);
    assert_eq!(cluster.read(stream), []);
    cluster.apply(&[put("b", 1)]);
    assert_eq!(cluster.read(stream), [progress(3)]);
}

#[test]
fn progress_stops_waiting_for_a_watch_that_is_canceled() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    let id = cluster.watch(stream, "a", Some(100));
    cluster.input(client::Input::AskProgress(stream, Revision::ZERO));

    cluster.input(client::Input::Cancel(id));

    assert_eq!(cluster.read(stream), [Notice::Canceled(id, Revision::FIRST), progress(1)]);
}

#[test]
fn a_quiet_watch_gets_its_position_only_while_a_hub_confirms() {
    let mut cluster = Cluster::new();
    let id = WatchId { stream: cluster.open(), number: 0 };
    let watch = Watch::of(KeyRange::One("a".into()));
    cluster.input(client::Input::Create { id, watch, from: None, quiet: Some(SECOND * 5) });
    cluster.read(id.stream);
    cluster.apply(&[put("b", 1)]);

    cluster.wait(SECOND * 6);
    assert_eq!(cluster.read(id.stream), [Notice::Quiet(id, Revision::new(2))]);

    cluster.learners.iter_mut().for_each(|learner| learner.is_connected = false);
    cluster.wait(SECOND * 10);
    assert_eq!(cluster.read(id.stream), []);
}

#[test]
fn progress_waits_for_a_write_that_another_learner_has_answered() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    cluster.watch(stream, "a", None);
    cluster.learners[0].is_connected = false;
    cluster.apply(&[put("b", 1)]);

    cluster.input(client::Input::AskProgress(stream, Revision::new(2)));
    assert_eq!(cluster.read(stream), []);

    cluster.learners[0].is_connected = true;
    cluster.settle();
    assert_eq!(cluster.read(stream), [Notice::Progress(Revision::new(2))]);
}
