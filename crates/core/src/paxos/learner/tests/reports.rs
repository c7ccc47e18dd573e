//! Tests of the progress reports to acceptors and proposers.

use super::*;

#[test]
fn the_proposers_hear_of_a_new_format_version_at_once() {
    let mut lab = Lab::formed();
    lab.pass(1);
    let operation = Operation::RaiseFormat { version: FormatVersion::KEYS };
    let batch = Batch::of(&[Command { operation, ..write(1, 1, &[]) }]);
    lab.tell(ToLearner::Chosen(Accepted { batch, ..accepted(ballot(1, 1), 1) }));
    let format = Some(FormatVersion::KEYS);
    let report = ToProposer::Delivered {
        learner: config().me,
        slot: slot(1),
        format,
        quota: None,
        file: None,
    };
    assert!(to_proposers(&lab.pass(1)).contains(&(1, report)));
}

#[test]
fn acceptors_get_a_report_after_progress_and_when_they_return() {
    let mut lab = Lab::formed();
    lab.pass(REPORT);
    lab.choose(1);
    lab.choose(2);
    assert_eq!(to_acceptors(&lab.pass(REPORT)), []);
    lab.step(Input::Durable(slot(2)));
    assert_eq!(to_acceptors(&lab.pass(REPORT)), ACCEPTORS.map(|id| (id, durable(2))));
    assert_eq!(to_acceptors(&lab.pass(REPORT)), []);
    // Now and then the learner repeats the report, so that an acceptor whose journal has grown can
    // trim it.
    let later: Vec<_> = (0..10).flat_map(|_| to_acceptors(&lab.pass(REPORT))).collect();
    assert_eq!(later, ACCEPTORS.map(|id| (id, durable(2))));
    // A returning acceptor is also reminded of its highest vote, because its directory may be an
    // old copy.
    let remembered = ToAcceptor::Remembered { ballot: ballot(5, 1), slot: slot(2) };
    let told = to_acceptors(&lab.step(Input::LinkUp(node(5))));
    assert_eq!(told, [(5, remembered), (5, durable(2)), (5, fetch(3))]);
}

#[test]
fn proposers_get_a_report_of_what_is_delivered() {
    let mut lab = Lab::formed();
    lab.choose(1);
    let format = Some(FormatVersion::FIRST);
    let delivered = ToProposer::Delivered {
        learner: learner(7),
        slot: slot(1),
        format,
        quota: None,
        file: None,
    };
    let told = to_proposers(&lab.pass(REPORT));
    assert_eq!(told, PROPOSERS.map(|id| (id, delivered.clone())));
    assert_eq!(to_proposers(&lab.step(Input::LinkUp(node(2)))), [(2, delivered)]);
}

#[test]
#[should_panic(expected = "only delivered slots are on disk")]
fn a_host_must_not_report_more_than_was_delivered() {
    Lab::formed().step(Input::Durable(slot(1)));
}
