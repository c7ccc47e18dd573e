//! Directed cases for the removal of tokens from the token files.

use std::collections::BTreeMap;

use paxosd_core::backup::{Authentication, Backup, Choices, Facts, Plan};
use paxosd_core::kv::users::{Edit, Removals, TokenHash, TokenMemory};
use paxosd_core::kv::{Request, Store};
use paxosd_core::types::{AcceptorId, FormatVersion, LogLimits, NodeId, Operation};

use super::upgrades::after;

/// The letters of the callers in each file that a machine has had, from the first to the last.
type Files<'a> = &'a [&'a str];

const B: TokenHash = [b'b'; 32];

pub(super) fn only_a_majority_that_had_a_token_removes_it() {
    let removed = |machines: &[Files<'_>]| {
        let removals = to_record(&Removals::default(), machines);
        removals.names().map(String::as_str).collect::<String>()
    };
    for wrong in ["", "x", "a"] {
        assert_eq!(removed(&[&["ab", wrong], &["ab"], &["ab"]]), "", "a minority removes a token");
    }
    // The token `b` is being added, and one machine that had it gets an empty file.
    assert_eq!(removed(&[&["a", "ab"], &["a"], &["a"]]), "");
    assert_eq!(removed(&[&["a", "ab", ""], &["a", "ab"], &["a"]]), "");
    // Two machines make the same mistake, but not at the same time.
    assert_eq!(removed(&[&["ab", "", "ab"], &["ab", ""], &["ab"]]), "");
    assert_eq!(removed(&[&["ab", "a"], &["ab", "a"], &["ab"]]), "b");
    assert_eq!(removed(&[&["ab", ""], &["ab", ""], &["ab"]]), "ab");
    for wrong in ["", "x"] {
        assert_eq!(removed(&[&["ab", wrong, wrong]]), "", "a wrong file removes tokens");
        assert_eq!(removed(&[&["ab", wrong, "a"]]), "b");
    }
}

pub(super) fn a_readmission_outlasts_the_votes_before_it() {
    let mut removals = removal_of_b();
    removals.merge(&removals.readmission(&B).expect("the token is removed"));
    assert!(to_record(&removals, &[&["ab", "a"]]).is_empty(), "a readmission is undone");

    let mut memory = TokenMemory::default();
    memory.learn(&removals);
    let again = removals.to_record(&[acceptor(1)].into(), &[(acceptor(1), memory.clone())].into());
    assert!(again.is_empty());
    let reports = [(acceptor(1), report(memory, &["ab", "a"]))].into();
    removals.merge(&removals.to_record(&[acceptor(1)].into(), &reports));
    assert_eq!(removals.resolve(&B), None, "a readmitted token cannot be removed");
}

pub(super) fn a_removal_outlasts_snapshots_and_restores() {
    let [early, recorded] = [11, 12].map(|format| {
        let request = Request::Users(Box::new(Edit::MergeRemovals(removal_of_b()))).to_bytes();
        let raise = Operation::RaiseFormat { version: FormatVersion::new(format) };
        let learner = after([raise, Operation::Open, Operation::Keys { request }]);
        learner.log().expect("the learner has formed").clone()
    });
    assert!(early.store().removals().is_empty(), "a learner applies what an older one refuses");
    assert!(!recorded.store().users().is_used(), "a removal closes backups to readers");
    let loaded = Store::decode(recorded.store().to_bytes()).expect("the snapshot is valid");
    assert!(loaded.removals().resolve(&B).is_none(), "a snapshot revives a token");

    let found = [Facts::of(&recorded)];
    let plan = Plan::decide(Choices::default(), &Facts::of(&early), &found, Authentication::Off);
    let limits = LogLimits { idempotency_window: 1, session_window: 1, sessions_max: 1 };
    let backup = Backup::of_keys(Store::default(), limits);
    let mut restored = early;
    plan.expect("nothing conflicts").apply("restored", backup.contents(), &mut restored, 0);
    assert!(restored.store().removals().resolve(&B).is_none(), "a restore revives a token");
}

fn removal_of_b() -> Removals {
    to_record(&Removals::default(), &[&["ab", "a"]])
}

/// Returns what a leader adds to the removals `in_log`, if its acceptors have had these files.
fn to_record(in_log: &Removals, machines: &[Files<'_>]) -> Removals {
    let reports = machines.iter().map(|files| report(TokenMemory::default(), files));
    let reports: BTreeMap<_, _> = (1..=u8::MAX).map(acceptor).zip(reports).collect();
    in_log.to_record(&reports.keys().copied().collect(), &reports)
}

fn report(mut memory: TokenMemory, files: Files<'_>) -> TokenMemory {
    for file in files {
        let entry = |letter: u8| ([letter; 32], char::from(letter).to_string());
        memory.observe(&file.bytes().map(entry).collect());
    }
    memory.report(true, None)
}

fn acceptor(id: u8) -> AcceptorId {
    AcceptorId(NodeId::new(id.into()).expect("the id is not 0"))
}
