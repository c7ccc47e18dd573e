//! Tests of the progress reports to acceptors and proposers.

use super::*;

#[test]
fn the_proposers_hear_of_a_new_format_version_at_once() {
    let mut host = Host::formed();
    host.advance(1);
    let operation = Operation::RaiseFormat { version: FormatVersion::KEYS };
    let batch = Batch::of(&[Command { operation, ..write(1, 1, &[]) }]);
    host.receive(ToLearner::Chosen(Accepted { batch, ..accepted(ballot(1, 1), 1) }));
    let format = Some(FormatVersion::KEYS);
    let report = ToProposer::Delivered {
        learner: config().me,
        slot: slot(1),
        format,
        quota: None,
        file: None,
    };
    assert!(to_proposers(&host.advance(1)).contains(&(1, report)));
}

#[test]
fn acceptors_get_a_report_after_progress_and_when_they_return() {
    let mut host = Host::formed();
    host.advance(REPORT_MS);
    host.choose(1);
    host.choose(2);
    assert_eq!(to_acceptors(&host.advance(REPORT_MS)), []);
    host.step(Input::Durable(slot(2)));
    assert_eq!(to_acceptors(&host.advance(REPORT_MS)), ACCEPTORS.map(|id| (id, durable(2))));
    assert_eq!(to_acceptors(&host.advance(REPORT_MS)), []);
    // Now and then the learner repeats the report, so that an acceptor whose journal has grown can
    // trim it.
    let later: Vec<_> = (0..10).flat_map(|_| to_acceptors(&host.advance(REPORT_MS))).collect();
    assert_eq!(later, ACCEPTORS.map(|id| (id, durable(2))));
    // A returning acceptor is also reminded of its highest vote, because its directory may be an
    // old copy.
    let remembered = ToAcceptor::Remembered { ballot: ballot(5, 1), slot: slot(2) };
    let outgoing = to_acceptors(&host.step(Input::LinkUp(node(5))));
    assert_eq!(outgoing, [(5, remembered), (5, durable(2)), (5, fetch(3))]);
}

#[test]
fn proposers_get_a_report_of_what_is_delivered() {
    let mut host = Host::formed();
    host.choose(1);
    let format = Some(FormatVersion::FIRST);
    let delivered = ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    };
    let outgoing = to_proposers(&host.advance(REPORT_MS));
    assert_eq!(outgoing, PROPOSERS.map(|id| (id, delivered.clone())));
    assert_eq!(to_proposers(&host.step(Input::LinkUp(node(2)))), [(2, delivered)]);
}

#[test]
#[should_panic(expected = "only delivered slots are on disk")]
fn a_host_must_not_report_more_than_was_delivered() {
    Host::formed().step(Input::Durable(slot(1)));
}
