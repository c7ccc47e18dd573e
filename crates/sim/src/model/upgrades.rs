//! Directed cases for what format versions 8 to 12 change in the store of keys.

use paxosd_core::kv::users::{Credential, Edit};
use paxosd_core::kv::{Author, Delete, KeyRange, Op, Put, Request, Store, Txn, TxnLimits, Writer};
use paxosd_core::paxos::learner::{Input, Learner};
use paxosd_core::paxos::message::{Accepted, ToLearner};
use paxosd_core::types::{Batch, Command, FormatVersion, Operation, Sequence, Slot};

use super::directed::{ballot, formed_learner};
use super::ground::{self, NOW};
use super::renewals::id;
use crate::bank::Transfer;
use crate::rng::SimRng;

/// The leader's time in every batch.
const STAMP_MS: u64 = 1_800_000_000_000;

pub(super) fn a_large_transaction_waits_for_its_format() {
    let puts = (0..200).map(|number| Op::Put(Put::new(number.to_string(), "")));
    assert_waits_for_format(
        Request::LargeTxn(TxnLimits::new(200, 0), Txn::of(puts.collect())),
        8,
        200,
    );
}

/// Asserts that `request` is refused before the format version `needed`, and then writes `count`
/// keys.
fn assert_waits_for_format(request: Request, needed: u32, count: usize) {
    for request in [request.clone(), Request::Within(Vec::new(), Box::new(request))] {
        let keys = |format| {
            let write = Operation::Keys { request: request.to_bytes() };
            after([raise(format), Operation::Open, write]).log().map(|log| log.store().len())
        };
        assert!(keys(needed - 1) == Some(0), "a learner applies what an older one refuses");
        assert_eq!(keys(needed), Some(count));
    }
}

pub(super) fn a_repeated_change_waits_for_its_format() {
    let delete = Op::Delete(Delete { keys: KeyRange::From("a".into()), returns_previous: false });
    assert_waits_for_format(Request::Txn(Txn::of(vec![delete, Op::Put(Put::new("b", ""))])), 12, 1);
}

pub(super) fn a_transaction_with_extras_waits_for_its_format() {
    // The second transfer has a name.
    for (number, needed) in [(1, 9), (2, 10)] {
        let request = Transfer::new(number, &Store::default(), &mut SimRng::of_seed(1)).request();
        let sizes = |format| {
            let write = Operation::Keys { request: request.to_bytes() };
            let learner = after([raise(format), Operation::Open, write]);
            learner.log().map(|log| (log.store().len(), log.count()))
        };
        assert!(sizes(needed - 1) == Some((0, 0)), "a learner applies what an older one refuses");
        assert_eq!(sizes(needed), Some((2, 1)));
    }
}

pub(super) fn authors_wait_for_their_format() {
    let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("a", "1"))]));
    let authors = |format, writer: Writer<'_>| {
        let write = Operation::Keys { request: put.to_signed_bytes(&writer.to_signature()) };
        let learner = after([raise(format), Operation::Open, write]);
        let store = learner.log().expect("the learner has formed").store();
        store.all_versions().map(|version| store.author_of(&version)).collect::<Vec<_>>()
    };
    let ana = Writer::Named("ana");
    assert!(authors(10, ana).is_empty(), "a learner applies what an older one refuses");
    let is_unknown = authors(10, Writer::Unknown) == [Author::default()];
    assert!(is_unknown, "a learner stores what an older one cannot read");
    let recorded = authors(11, ana);
    let recorded: Vec<_> = recorded.iter().map(|it| (it.time_ms(), it.writer())).collect();
    assert_eq!(recorded, [(Some(STAMP_MS), ana)]);
}

pub(super) fn an_old_token_works_until_its_rotation_is_finished() {
    let [old, new] = [[1; 32], [2; 32]];
    let rotate = |to| Edit::Rotate("a".into(), to);
    let edits =
        [Edit::AddUser("a".into(), Credential::Token(old)), rotate(Some(new)), rotate(None)];
    let edits = edits.map(|it| Operation::Keys { request: Request::Users(it.into()).to_bytes() });
    let [early, during, finished] = [(9, 3), (10, 2), (10, 3)].map(|(format, count)| {
        let first = [raise(format), Operation::Open].into_iter();
        let learner = after(first.chain(edits.iter().take(count).cloned()));
        let user = learner.log().and_then(|it| it.store().users().users.get("a"));
        user.map(|it| (it.credential.tokens(), it.pass())).expect("the user was added")
    });
    assert!(early.0 == [old], "a learner applies what an older one refuses");
    assert_eq!(during, (vec![old, new], early.1));
    assert!(finished.0 == [new] && finished.1 != early.1, "the pass of an ended token is valid");
}

pub(super) fn only_a_new_store_gets_an_id_of_its_own() {
    let id = |formats: &[u32]| after(formats.iter().copied().map(raise)).status().cluster_id;
    assert_eq!(id(&[4]), None);
    assert!(id(&[7]) == id(&[7, 8]), "an upgrade changes the cluster id");
    assert_ne!(id(&[7]), id(&[8]));
}

const fn raise(format: u32) -> Operation {
    Operation::RaiseFormat { version: FormatVersion::new(format) }
}

/// A learner that has delivered one slot for each of these operations.
pub(super) fn after(operations: impl IntoIterator<Item = Operation>) -> Learner {
    let mut learner = formed_learner();
    for (number, operation) in (1..).zip(operations) {
        let origin = ground::gateway();
        let command = Command { id: id(number), lowest_open: Sequence(0), origin, operation };
        let (slot, batch) = (Slot::new(number), Batch::stamped(&[command], Some(STAMP_MS)));
        let message = ToLearner::Chosen(Accepted { slot, ballot: ballot(5), batch });
        let (from, epoch) = (ground::proposer(0).node(), learner.epoch());
        learner.step(NOW, Input::Received { from, epoch, message }, &mut Vec::new());
        learner.flush(NOW, &mut Vec::new());
    }
    learner
}
