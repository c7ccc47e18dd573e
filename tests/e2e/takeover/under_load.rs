//! Takeovers with TLS and users, while writers, watchers and holders of a lock keep calling.

use std::collections::BTreeMap;
use std::thread;

use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::client::{Event, items};
use super::history::{History, PROTECTED};
use super::rounds::{Plan, Replacement, run_rounds};
use super::workload::{
    EXPIRING, LAST_KEY, RENEWED_KEY, Worker, Workload, grant_renewed_lease, watch_until_last_key,
};
use crate::machines::group::Group;
use crate::machines::site::Site;
use crate::security::permissions::base64;

const ROUNDS: u64 = 20;

/// A situation that some round must reach, because a check would be pointless without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    /// etcd has confirmed a revision that the database of the source lacks.
    WriteOnlyInLog,
    /// etcd has confirmed writes while a member was paused.
    LaggingMember,
    /// A client has acquired the lock from etcd, and has released it at paxosd.
    LockHeldAcross,
    /// etcd has confirmed a key whose lease has expired in paxosd.
    LeaseExpiredAcross,
}

#[test]
#[ignore = "needs some minutes, etcd and etcdctl"]
fn one_member_loses_nothing_after_sigterm() {
    take_over_repeatedly::<1>("one_member_loses_nothing_after_sigterm", Signal::TERM);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn one_member_loses_nothing_after_sigkill() {
    take_over_repeatedly::<1>("one_member_loses_nothing_after_sigkill", Signal::KILL);
}

#[test]
#[ignore = "needs some minutes, etcd and etcdctl"]
fn three_members_lose_nothing_after_sigterm() {
    take_over_repeatedly::<3>("three_members_lose_nothing_after_sigterm", Signal::TERM);
}

#[test]
#[ignore = "needs some minutes, etcd and etcdctl"]
fn three_members_lose_nothing_after_sigkill() {
    take_over_repeatedly::<3>("three_members_lose_nothing_after_sigkill", Signal::KILL);
}

fn take_over_repeatedly<const N: usize>(test: &str, signal: Signal) {
    let rounds = run_rounds(test, ROUNDS, |site, rng| take_over_once::<N>(site, rng, signal));
    let mut reached = BTreeMap::new();
    for situation in rounds.into_iter().flatten() {
        *reached.entry(situation).or_insert(0) += 1;
    }
    eprintln!("{test}: of {ROUNDS} rounds, these many have reached {reached:?}");
    let mut required = vec![Situation::LockHeldAcross, Situation::LeaseExpiredAcross];
    required.extend((signal == Signal::KILL).then_some(Situation::WriteOnlyInLog));
    required.extend((N > 1).then_some(Situation::LaggingMember));
    for situation in required {
        assert!(reached.contains_key(&situation), "no round has reached {situation:?}");
    }
}

fn take_over_once<const N: usize>(
    site: Site,
    rng: &mut ChaCha8Rng,
    signal: Signal,
) -> Vec<Situation> {
    let plan = Plan::draw(rng, N);
    let mut group = Group::of_etcd::<N>(site, "https", &plan.flags);
    group.enable_users();
    let mut root = group.client(Some("root"));
    let lease = grant_renewed_lease(&mut root);
    let first_revision = root.put(&format!("{PROTECTED}kept"), "x") + 1;
    // etcd waits for open connections when it stops.
    root.move_on();
    let watchers = [0, 1].map(|at| {
        let mut client = group.client(Some("reader"));
        (0..at).for_each(|_| client.move_on());
        thread::spawn(move || watch_until_last_key(&mut client, first_revision))
    });
    let workload = start_clients(&group, lease.clone());
    // This client stops earlier than the others, so that the round waits less for its leases.
    let mut granter = Workload::default();
    granter.spawn(group.client(Some("writer")), Worker::put_expiring_key);
    granter.wait_for_progress(&group);
    workload.wait_for_progress(&group);

    let replacement = plan.carry_out(&mut group, signal, |group, at| group.start_paxosd(at, ""));
    let mut seen = granter.finish();
    workload.wait_for_progress(&group);
    seen.merge(workload.finish());
    group.site.wait("the leases expire", || root.range(EXPIRING).is_empty());
    // This put is not repeated blindly, because the watchers end at its first event.
    let is_absent = json!({ "key": base64(LAST_KEY), "target": "VERSION", "version": 0 });
    let put = json!({ "request_put": { "key": base64(LAST_KEY) } });
    root.must("kv/txn", &json!({ "compare": [is_absent], "success": [put] }));
    seen.watches = watchers.map(|watcher| watcher.join().unwrap()).into();

    let history = History {
        seen,
        cutover: replacement.cutover,
        events: watch_until_last_key(&mut root, first_revision),
        final_keys: (0..N).map(|at| keys_since(&group, at, first_revision)).collect(),
    };
    let violations = history.violations();
    assert!(violations.is_empty(), "{violations:#?}\n{}", group.site.logs());
    let renewed = root.must("lease/timetolive", &json!({ "ID": lease, "keys": true }));
    assert_eq!(items(&renewed["keys"]), [base64(RENEWED_KEY)]);
    assert_eq!(root.range(PROTECTED).len(), 1);
    situations(&history, &replacement, group.source())
}

fn start_clients(group: &Group, lease: Value) -> Workload {
    let writer = || group.client(Some("writer"));
    let mut workload = Workload::default();
    workload.spawn(writer(), Worker::put_and_delete);
    workload.spawn(group.client(Some("reader")), Worker::write_without_permission);
    workload.spawn(writer(), move |worker| worker.renew(&lease));
    for _ in 0..2 {
        workload.spawn(writer(), Worker::increment);
        workload.spawn(writer(), Worker::hold_lock);
    }
    workload
}

/// Returns the keys of a member that were written at `first_revision` or later.
fn keys_since(group: &Group, at: usize, first_revision: u64) -> Vec<Event> {
    let keys = group.client_at(at, Some("reader")).range("load/");
    let events = keys.into_iter().map(|key| Event::from_json(&json!({ "kv": key })));
    events.filter(|event| event.revision >= first_revision).collect()
}

fn situations(history: &History, replacement: &Replacement, source: usize) -> Vec<Situation> {
    let cutover = history.cutover;
    let by_etcd = || history.seen.writes.iter().filter(|write| write.confirmed < cutover);
    let in_database = replacement.database_revisions[source];
    let is_only_in_log = by_etcd().any(|write| write.event.revision > in_database);
    let while_paused = |paused| by_etcd().filter(|write| write.confirmed > paused).count();
    // A few writes may have been in flight at the pause.
    let has_lagged = replacement.paused.is_some_and(|paused| while_paused(paused) > 10);
    let mut holds = history.seen.holds.iter();
    let is_held_across = holds.any(|hold| (hold.acquired..hold.released).contains(&cutover));
    // etcd may have applied a few more revisions than it has confirmed, so a revision counts as
    // paxosd's only from the first write that paxosd has confirmed.
    let by_paxosd = history.seen.writes.iter().filter(|write| write.confirmed > cutover);
    let first_of_paxosd = by_paxosd.map(|write| write.event.revision).min().unwrap();
    let has_expired_across = history.events.iter().any(|event| {
        event.revision > first_of_paxosd
            && event.key.starts_with(EXPIRING)
            && by_etcd().any(|write| write.event.key == event.key)
    });
    let situations = [
        is_only_in_log.then_some(Situation::WriteOnlyInLog),
        has_lagged.then_some(Situation::LaggingMember),
        is_held_across.then_some(Situation::LockHeldAcross),
        has_expired_across.then_some(Situation::LeaseExpiredAcross),
    ];
    situations.into_iter().flatten().collect()
}
