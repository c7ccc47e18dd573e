//! Tests the replay of writes, leases, compactions and alarms.

use std::assert_matches;

use paxosd_core::kv::{Grant, LeaseId, Request};

use super::*;
use crate::messages::{AlarmMember, CompactionRequest, Compare, CompareResult};
use crate::stopped::request::{LeaseCheckpoint, LeaseCheckpoints};

#[test]
fn each_write_that_changes_a_key_takes_one_revision() {
    let mut member = Member::new("3.4.0");
    member.entry(0, Bytes::new());
    member.put("a b c");
    member.run([
        Operation::Delete(delete("b", "\0")),
        Operation::Delete(delete("missing", "")),
        Operation::Authenticate(Bytes::new()),
        checkpoint(7, 30),
        Operation::Range(Bytes::new()),
        alarm(AlarmAction::Get, AlarmType::NoSpace, 0),
        Operation::Put(PutRequest {
            key: "new".into(),
            ignore_value: true,
            ..PutRequest::default()
        }),
        txn(vec![put_op(put("x")), nested_op(vec![put_op(put("y"))])]),
    ]);
    assert_eq!((&*member.keys(), member.store().revision().get()), ("a x y", 6));
}

#[test]
fn nested_compares_see_the_state_before_the_transaction() {
    let exists =
        |key| Compare { key: bytes(key), result: CompareResult::Greater, ..Compare::default() };
    let choice = |compare, then, or_else| {
        let (success, failure) = (vec![put_op(put(then))], vec![put_op(put(or_else))]);
        let txn = TxnRequest { compare, success, failure };
        RequestOp { request_txn: Some(txn), ..RequestOp::default() }
    };
    let mut member = Member::new("3.5.0");
    member.put("a");
    member.run([txn(vec![
        put_op(put("b")),
        choice(vec![exists("a")], "has-a", "no-a"),
        choice(vec![exists("b"), exists("a")], "has-b", "no-b"),
    ])]);
    assert_eq!(member.keys(), "a b has-a no-b");
}

#[test]
fn the_limits_of_paxosd_do_not_apply() {
    let mut member = Member::new("3.7.0");
    let large = PutRequest { value: vec![0; 5 << 20].into(), prev_kv: true, ..put("large") };
    member.run([Operation::Put(large.clone()), Operation::Put(large)]);
    let puts = (0..500).map(|number| put_op(put(&number.to_string())));
    member.run([txn(puts.chain([range_op("large", 0)]).collect())]);
    assert_eq!((member.store().revision().get(), member.store().len()), (4, 501));
}

#[test]
fn leases_are_granted_once_and_a_missing_lease_fails_the_whole_request() {
    let mut member = Member::new("3.5.0");
    member.run([
        grant(1, 60),
        grant(1, 70),
        grant(2, -5),
        grant(3, i64::MAX),
        grant(4, 60),
        put_with_lease("kept", 1),
        put_with_lease("revoked", 4),
        put_with_lease("missing", 3),
        txn(vec![put_op(put("before")), put_op(PutRequest { lease: 3, ..put("missing") })]),
        revoke(4),
        revoke(4),
    ]);
    let store = member.store();
    let ttls = [1, 2, 3, 4].map(|id| store.lease(LeaseId::new(id).unwrap()).map(|it| it.ttl));
    assert_eq!((ttls, &*member.keys()), ([Some(60), Some(2), None, None], "kept"));
}

#[test]
fn a_compaction_is_applied_unless_its_revision_is_compacted_or_in_the_future() {
    let mut member = Member::new("3.5.0");
    member.put("a a a a");
    member.run([3, 2, 9, -1].map(compact));
    assert_eq!(member.store().compacted().get(), 3);
}

#[test]
fn a_failing_read_fails_its_transaction_on_the_only_member_and_from_3_7_on() {
    for (version, ids) in [("3.4.0", &[1][..]), ("3.6.0", &[1]), ("3.7.0", &[1, 2])] {
        for revision in [2, 99] {
            let mut member = Member::new(version);
            member.change_members(ADD_VOTER, ids);
            member.put("a a a");
            member.run([
                compact(3),
                txn(vec![put_op(put("outer")), range_op("a", revision)]),
                txn(vec![put_op(put("nested")), nested_op(vec![range_op("a", revision)])]),
                txn(vec![put_op(put("readable")), nested_op(vec![range_op("a", 3)])]),
            ]);
            assert_eq!(member.keys(), "a readable", "{version}, {revision}");
        }
    }
}

#[test]
fn a_failing_read_beside_a_change_is_refused_if_other_members_drop_the_read() {
    let mut member = Member::new("3.6.0");
    member.change_members(ADD_VOTER, &[1, 2]);
    let (success, failure) = (vec![put_op(put("a"))], vec![range_op("untaken", 99)]);
    member.run([
        Operation::Txn(TxnRequest { compare: Vec::new(), success, failure }),
        txn(vec![delete_op(delete("missing", "")), range_op("a", 99)]),
    ]);
    assert_eq!(member.keys(), "a");
    member.run([txn(vec![put_op(put("b")), range_op("a", 99)])]);
    assert_eq!(member.inexact(), Inexact::FailingRead);
    member.change_members(REMOVE_MEMBER, &[2]);
    assert_matches!(member.replay(), Err(StoppedError::Inexact { index: 5, .. }));
}

#[test]
fn the_alarm_nospace_rejects_puts_and_grants_until_all_members_are_cleared() {
    let mut member = Member::new("3.5.0");
    member.put("a b");
    member.run([1, 2].map(|id| alarm(AlarmAction::Activate, AlarmType::NoSpace, id)));
    let (success, failure) = (vec![delete_op(delete("b", ""))], vec![put_op(put("untaken"))]);
    member.run([
        Operation::Txn(TxnRequest { compare: Vec::new(), success, failure }),
        txn(vec![delete_op(delete("a", ""))]),
        grant(1, 60),
        alarm(AlarmAction::Deactivate, AlarmType::NoSpace, 1),
        Operation::Put(put("rejected")),
        alarm(AlarmAction::Deactivate, AlarmType::NoSpace, 2),
        Operation::Put(put("c")),
    ]);
    assert_eq!((&*member.keys(), member.store().has_leases()), ("b c", false));
}

#[test]
fn an_alarm_that_the_database_of_3_4_has_already_lost_is_taken_from_the_log() {
    let change = |action| alarm(action, AlarmType::NoSpace, 1);
    let mut member = Member::new("3.4.0");
    member.run([change(AlarmAction::Activate), change(AlarmAction::Get)]);
    member.set_database(2, Vec::new());
    member.run([Operation::Put(put("rejected")), grant(1, 60), change(AlarmAction::Deactivate)]);
    member.put("a");
    assert_eq!((&*member.keys(), member.store().has_leases()), ("a", false));

    // The alarm was cleared before the consistent index, so clearing it again proves nothing.
    member.set_database(5, Vec::new());
    member.run([change(AlarmAction::Deactivate)]);
    assert_eq!(member.keys(), "a");
}

#[test]
fn a_change_before_an_unknown_alarm_is_cleared_is_refused_in_3_4() {
    for kind in [AlarmType::NoSpace, AlarmType::Corrupt] {
        let replay = |version, first| {
            let mut member = Member::new(version);
            member.run([first, alarm(AlarmAction::Deactivate, kind, 1), Operation::Put(put("b"))]);
            member.replay().map(|(store, _)| store.len()).map_err(|error| error.to_string())
        };
        let refused = Err(Inexact::BeforeDisarm.at(1).to_string());
        assert_eq!(replay("3.4.0", Operation::Put(put("a"))), refused);
        assert_eq!(replay("3.4.0", grant(1, 60)), refused);
        assert_eq!(replay("3.4.0", Operation::Delete(delete("missing", ""))), Ok(1));
        assert_eq!(replay("3.5.0", Operation::Put(put("a"))), Ok(2));
    }
}

#[test]
fn a_put_with_a_lease_that_3_4_may_have_granted_later_is_refused() {
    let replay = |version, operations: Vec<Operation>| {
        let mut member = Member::new(version);
        member.run(operations);
        // The database has the lease 1, without keys.
        let mut store = empty_store(1);
        store.apply(&Request::Grant(Grant { lease: LeaseId::new(1).unwrap(), ttl: 60 })).unwrap();
        let result = member.read().tail.replay(&mut store);
        result.map(|_| store.len()).map_err(|error| error.to_string())
    };
    let leased = || put_with_lease("a", 1);
    let refused = Err(Inexact::BeforeGrant.at(1).to_string());
    assert_eq!(replay("3.4.0", vec![leased(), grant(1, 60)]), refused);
    assert_eq!(replay("3.5.0", vec![leased(), grant(1, 60)]), Ok(1));
    assert_eq!(replay("3.4.0", vec![grant(1, 60), leased()]), Ok(1));
    assert_eq!(replay("3.4.0", vec![Operation::Put(put("b")), leased(), grant(1, 60)]), Ok(2));
}

#[test]
fn a_nested_put_during_nospace_is_certain_only_in_3_4() {
    let member = |version| {
        let mut member = Member::new(version);
        member.set_database(0, vec![stored_alarm(AlarmType::NoSpace)]);
        member.run([Operation::Put(put("a")), txn(vec![nested_op(vec![put_op(put("b"))])])]);
        member
    };
    assert_eq!(member("3.4.0").keys(), "b");
    assert_eq!(member("3.5.0").inexact(), Inexact::NestedPutWithoutSpace);
}

#[test]
fn the_alarm_corrupt_is_refused_unless_it_was_cleared_before_any_other_request() {
    let clear = || alarm(AlarmAction::Deactivate, AlarmType::Corrupt, 5);
    let mut member = Member::new("3.5.0");
    member.set_database(0, vec![stored_alarm(AlarmType::Corrupt)]);
    let mut cleared = member.clone();
    cleared.run([clear(), Operation::Put(put("a"))]);
    assert_eq!(cleared.keys(), "a");
    member.put("a");
    assert_matches!(member.replay(), Err(StoppedError::CorruptAlarm { member_id: 5 }));
    member.run([clear()]);
    let reason = Inexact::DuringCorruptAlarm;
    assert_eq!(member.replay().unwrap_err().to_string(), reason.at(1).to_string());
}

#[test]
fn an_unknown_request_is_refused() {
    let mut member = Member::new("3.5.0");
    member.entry(0, &b"\x62\x00"[..]);
    assert_eq!(member.inexact(), Inexact::Unknown);
}

#[test]
fn a_key_can_be_put_and_deleted_in_one_revision() {
    let mut member = Member::new("3.5.0");
    member.put("a x");
    member.run([
        txn(vec![nested_op(vec![put_op(put("a"))]), nested_op(vec![delete_op(delete("a", ""))])]),
        txn(vec![delete_op(delete("b", "\0")), put_op(put("x")), put_op(put("y"))]),
    ]);
    assert_eq!((&*member.keys(), member.store().revision().get()), ("x y", 5));
    assert!(member.store().has_repeated_changes());
}

#[test]
fn a_lease_goes_on_with_the_time_of_its_last_checkpoint() {
    let grant = |id| Operation::Grant(LeaseGrantRequest { ID: id, TTL: 900 });
    let mut member = Member::new("3.6.0");
    member.run([1, 2, 3, 4].map(grant));
    member.run([checkpoint(1, 600), checkpoint(1, 300), checkpoint(2, 300), checkpoint(3, 300)]);
    // The second lease is renewed, and the id of the third is used again.
    member.run([checkpoint(2, 0), Operation::Revoke(LeaseRevokeRequest { ID: 3 }), grant(3)]);
    for (uses_checkpoints, left) in [(true, 301), (false, 900)] {
        let (mut tail, mut store) = (member.read().tail, empty_store(Revision::FIRST.get()));
        tail.uses_lease_checkpoints = uses_checkpoints;
        tail.replay(&mut store).unwrap();
        let leases = store.leases().filter_map(|id| store.lease(id));
        let times: Vec<_> = leases.map(|it| (it.ttl, it.left)).collect();
        assert_eq!(times, [(900, left), (900, 900), (900, 900), (900, 900)]);
    }
}

fn checkpoint(id: i64, remaining_ttl: i64) -> Operation {
    Operation::Checkpoint(LeaseCheckpoints { leases: vec![LeaseCheckpoint { id, remaining_ttl }] })
}

fn compact(revision: i64) -> Operation {
    Operation::Compact(CompactionRequest { revision, physical: false })
}

fn stored_alarm(alarm: AlarmType) -> (&'static str, Pair) {
    ("alarm", (AlarmMember { memberID: 5, alarm }.encode_to_vec().into(), Bytes::new()))
}
