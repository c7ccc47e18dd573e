//! Directed cases for long series of restores and recoveries. Callers remember everything that any
//! cluster of the series has told them.

use std::collections::BTreeMap;

use paxosd_core::backup::votes::OldVotes;
use paxosd_core::backup::{
    Authentication, Choices, Contents, Facts, Indices, Plan, PlanError, Revisions, Users,
};
use paxosd_core::kv::users::{Credential, Edit, ROOT};
use paxosd_core::kv::{Op, Put, Request, Store, Txn};
use paxosd_core::paxos::codec::record::Record;
use paxosd_core::paxos::state_machine::{Jump, StateMachine};
use paxosd_core::types::{
    Batch, Command, CommandId, FormatVersion, Index, Operation, Pass, Revision, Sequence, SessionId,
};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use uuid::Uuid;

use super::directed::ballot;
use super::ground;
use crate::rng::SimRng;

const START_MS: u64 = 1_790_000_000_000;
const DAY_MS: u64 = 86_400_000;

/// Restores any earlier backup, or recovers, again and again. In half of the series the clocks are
/// right and all old data is lost. In the others, clocks are wrong, and one of two restored
/// learners finds the old data.
pub(super) fn restores_in_any_order_reuse_nothing() {
    for seed in 0..40 {
        let has_right_clocks = seed % 2 == 0;
        let mut series = Series::new(seed);
        let mut backups = Vec::new();
        for _ in 0..12 {
            series.write();
            backups.push(series.log.clone());
            series.write();
            series.now_ms += series.rng.random_range(10..5_000);
            let now_ms = series.now_ms;
            let wrong = [now_ms, 5_000, now_ms - DAY_MS, now_ms + 300 * DAY_MS, u64::MAX];
            let wrong = wrong.choose(&mut series.rng).copied().unwrap_or_default();
            let clock_ms = if has_right_clocks { now_ms } else { wrong };
            let old_data = Vec::from_iter((!has_right_clocks).then(|| Facts::of(&series.log)));
            let saved = if series.rng.random_bool(0.3) {
                series.recover(clock_ms)
            } else {
                backups.choose(&mut series.rng).expect("one was just made").clone()
            };
            series.restore(saved, &old_data, clock_ms + u64::from(has_right_clocks));
            series.now_ms += 2;
        }
    }
}

pub(super) fn a_restore_opens_nothing_that_was_closed() {
    let mut series = Series::new(1);
    let token = |byte| Credential::Token([byte; 32]);
    series.edit_users([Edit::AddUser("gone".into(), token(1))]);
    let open = series.log.clone();
    let root = || ROOT.to_owned();
    let grant = Edit::GrantRole(root(), root());
    series.edit_users([Edit::AddUser(root(), token(2)), grant, Edit::Enable(true)]);
    let closed = series.log.clone();
    series.edit_users([Edit::DeleteUser("gone".into())]);
    // The revocation must also pass through the first restored cluster.
    for saved in [&open, &closed, &open] {
        series.now_ms += 1_000;
        series.restore(saved.clone(), &[Facts::of(&series.log)], series.now_ms);
        let users = series.log.store().users();
        assert!(!users.users.contains_key("gone"), "a revoked user is back");
        assert!(users.is_enabled, "authentication is off");
    }
    series.edit_users([Edit::Enable(false)]);
    series.restore(closed.clone(), &[Facts::of(&series.log)], series.now_ms + 1_000);
    assert!(series.log.store().users().is_enabled, "authentication is off");

    let without_setting = |users| {
        Plan::decide(
            Choices { users, ..Choices::default() },
            &Facts::of(&closed),
            &[],
            Authentication::TokenFile,
        )
    };
    assert!(
        without_setting(Users::Newest) == Err(PlanError::UsersIgnored),
        "the users are ignored"
    );
    assert!(without_setting(Users::Without).is_ok(), "the operator cannot leave the users out");
}

/// An older backup is restored with its revisions, and a user is revoked. The newer backup still
/// has that user, and the higher revision.
pub(super) fn kept_revisions_hide_no_revocation() {
    let mut series = Series::new(1);
    series.edit_users([Edit::AddUser("gone".into(), Credential::NoPassword)]);
    let older = series.log.clone();
    series.write();
    let newer = Facts::of(&series.log);
    let choices = Choices { revisions: Revisions::Keep, ..Choices::default() };
    let plan = Plan::decide(choices, &Facts::of(&older), &[], Authentication::Users);
    let jump = plan.ok().and_then(|plan| plan.jump).expect("it skips indices");
    series.log = older;
    series.choose(jump.batch(ground::proposer(0).node(), series.now_ms));
    series.edit_users([Edit::DeleteUser("gone".into())]);
    let old = Facts::of(&series.log);
    let plan = Plan::decide(Choices::default(), &newer, &[old], Authentication::Users);
    assert!(plan == Err(PlanError::UsersDiverge), "a revoked user is back");
}

/// The current cluster of a series, and what callers know from all its clusters.
struct Series {
    log: StateMachine,
    rng: SimRng,
    /// The true time.
    now_ms: u64,
    /// The number of the last batch. It makes each session unique.
    batches: u64,
    /// The batch whose value callers have read at each index.
    values: BTreeMap<Index, u64>,
    /// The highest revision that callers have seen.
    revision: Revision,
}

impl Series {
    fn new(seed: u64) -> Self {
        let mut series = Self {
            log: StateMachine::new(ground::epoch().limits),
            rng: SimRng::of_seed(seed),
            now_ms: START_MS,
            batches: 0,
            values: BTreeMap::new(),
            revision: Revision::ZERO,
        };
        let raise = series.batch([Operation::RaiseFormat { version: FormatVersion::NEWEST }]);
        series.choose(raise);
        series
    }

    /// Appends a few values, and writes a key with each.
    fn write(&mut self) {
        for _ in 0..self.rng.random_range(1..4) {
            let (batch, before) = (self.write_batch(), self.log.index());
            self.choose(batch);
            assert!(self.log.index() == before.next(), "the write has no effect");
            self.read(self.log.index());
            let revision = self.log.store().revision();
            assert!(revision > self.revision, "a revision falls");
            assert!(revision < Jump::SHORT_END, "revisions outgrow 14 digits");
            self.revision = revision;
        }
    }

    fn edit_users(&mut self, edits: impl IntoIterator<Item = Edit>) {
        for edit in edits {
            let request = Request::Users(Box::new(edit)).to_bytes();
            let operation = Box::new(Operation::Keys { request });
            let batch = self.batch([Operation::WithPass { pass: Pass::File, operation }]);
            self.choose(batch);
        }
    }

    /// Returns the state that a recovery finds. The lost majority has chosen further writes, while
    /// the surviving acceptor has voted for another one.
    fn recover(&mut self, clock_ms: u64) -> StateMachine {
        let mut survivor = self.log.clone();
        self.write();
        let (epoch, slot) = (ground::epoch(), survivor.slot().next());
        let batch = self.write_batch();
        let vote = Record::Vote { epoch: epoch.number(), ballot: ballot(1), slot, batch };
        let mut votes = OldVotes::of(epoch);
        votes.add(ground::acceptor(0), [vote]);
        let recovered = votes.continue_log(&mut survivor, Indices::Skip, clock_ms);
        self.read(recovered.ok().and_then(|it| it.first_index).expect("the vote has a value"));
        survivor
    }

    /// Restores `saved` on two learners, of which the second finds `old_data`. The cluster then
    /// forms, and its leader's clock shows `clock_ms`.
    fn restore(&mut self, saved: StateMachine, old_data: &[Facts], clock_ms: u64) {
        let contents = Contents::of(ground::epoch(), &saved);
        let facts = Facts::of(&saved);
        let begin = |found, mut log: StateMachine| {
            let plan = Plan::decide(Choices::default(), &facts, found, Authentication::Users);
            let (epoch, _) = plan.expect("it is valid").apply("new", &contents, &mut log, 0);
            (epoch, log)
        };
        let (first, _) = begin(&[], saved.clone());
        let (second, log) = begin(old_data, saved);
        let epoch = Jump::merge_restored(&first, &second);
        assert!(epoch.is_some() == (*log.store().users() == facts.users), "no cluster forms");
        let (slot, jump) = Jump::of(&epoch.unwrap_or(second)).expect("it is the default");
        assert!(slot == log.slot().next(), "the jump is not in the first slot");
        self.log = log;
        self.choose(jump.batch(ground::proposer(0).node(), clock_ms));
    }

    /// A caller reads the value of the last batch at `index`.
    fn read(&mut self, index: Index) {
        let earlier = self.values.insert(index, self.batches);
        assert!(earlier.is_none(), "an index gets a second value");
    }

    fn write_batch(&mut self) -> Batch {
        let values = vec![self.batches.to_string().into()];
        let request = Request::Txn(Txn::of(vec![Op::Put(Put::new("lock", "1"))])).to_bytes();
        self.batch([
            Operation::Write { key: None, guards: None, values },
            Operation::Keys { request },
        ])
    }

    /// Returns a batch that opens a new session, and has `operations` in it.
    fn batch(&mut self, operations: impl IntoIterator<Item = Operation>) -> Batch {
        self.batches += 1;
        let session = SessionId(Uuid::from_u128(u128::from(self.batches) << 80));
        let command = |(sequence, operation)| Command {
            id: CommandId { session, sequence: Sequence(sequence) },
            lowest_open: Sequence(1),
            origin: ground::gateway(),
            operation,
        };
        let operations = [Operation::Open].into_iter().chain(operations);
        Batch::of(&(1..).zip(operations).map(command).collect::<Vec<_>>())
    }

    fn choose(&mut self, batch: Batch) {
        let delivered = self.log.deliver(self.log.slot().next(), ballot(1), batch);
        delivered.expect("this program reads what it writes");
    }
}
/// A later state has revoked a user. The restore knows that this state exists, but cannot read it.
pub(super) fn an_unreadable_later_state_is_missed() {
    let mut store = Store::default();
    let add = Edit::AddUser("ann".to_owned(), Credential::NoPassword);
    store.apply(&Request::Users(Box::new(add))).expect("the user is new");
    let saved = Facts { users: store.users().clone(), ..Facts::default() };
    let later = Facts::unreadable(Revision::new(9));
    let decide = |found| Plan::decide(Choices::default(), &saved, found, Authentication::Users);
    let copy = Facts { revision: later.revision, ..saved.clone() };
    let found = [later, copy];
    assert!(decide(&found).is_ok(), "a readable copy of the later state is not enough");
    assert!(decide(&found[..1]).is_err(), "a revoked user is back");
}
