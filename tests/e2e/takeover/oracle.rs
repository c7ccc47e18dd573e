//! Compares the result of a takeover with an etcd that starts on copies of the same directories.

use std::thread::sleep;
use std::time::{Duration, Instant};

use paxosd_core::kv::{Request, Store};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::etcd::generator::Generator;

use super::client::{Failure, PASSWORD, prefix_range, revision_of};
use super::contents::Contents;
use super::rounds::{Plan, run_rounds};
use super::workload::{Worker, Workload};
use crate::machines::etcd_flags::shell;
use crate::machines::group::Group;
use crate::machines::site::Site;
use crate::security::permissions::base64;

/// The variable that chooses another number of rounds.
const ROUNDS: &str = "PAXOSD_ORACLE_ROUNDS";

/// With these flags, a member does not begin an election for 50 seconds.
const NEVER_CAMPAIGNS: &str = "--election-timeout 50000 --initial-election-tick-advance=false";

/// The most revisions that a compaction leaves.
const KEPT_REVISIONS: u64 = 100;

/// The time between two changes of the users and roles.
const USER_CHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// What one round has compared.
struct Comparison {
    contents: Contents,
    /// The number of revisions that were only in the log of the source.
    replayed: u64,
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn one_member_has_what_etcd_recovers() {
    compare_repeatedly::<1>("one_member_has_what_etcd_recovers");
}

#[test]
#[ignore = "needs some minutes, etcd and etcdctl"]
fn three_members_have_what_etcd_recovers() {
    compare_repeatedly::<3>("three_members_have_what_etcd_recovers");
}

fn compare_repeatedly<const N: usize>(test: &str) {
    let rounds = run_rounds(test, testkit::env_number(ROUNDS, 10), compare_once::<N>);
    let replayed: Vec<u64> = rounds.iter().map(|round| round.replayed).collect();
    eprintln!("{test}: revisions that were only in the log: {replayed:?}");
    assert!(replayed.iter().any(|count| *count > 0), "no round has replayed a revision");
    assert!(rounds.iter().any(|round| round.contents.compacted > 0), "no round has compacted");
    for name in rounds[0].contents.lists.keys() {
        let has_items = |round: &Comparison| !round.contents.lists[name].is_empty();
        assert!(rounds.iter().any(has_items), "no round has compared any {name}");
    }
}

fn compare_once<const N: usize>(site: Site, rng: &mut ChaCha8Rng) -> Comparison {
    let plan = Plan::draw(rng, N);
    let mut group = Group::of_etcd::<N>(site, "http", &plan.flags);
    group.enable_users();
    // A database can be as old as the last snapshot. With an old database, the replay includes the
    // requests after which etcd commits at once, such as compactions and changes of the users.
    let has_old_databases = !plan.flags.contains("--snapshot-count") && rng.random_ratio(1, 2);
    if has_old_databases {
        save_databases(&group);
    }
    let workload = start_clients(&group, rng.random());
    workload.wait_for_progress(&group);
    let signal = if rng.random_ratio(1, 4) { Signal::TERM } else { Signal::KILL };
    plan.carry_out(&mut group, signal, |_, _| {});
    workload.finish();
    if has_old_databases {
        shell(&group.site, "for old in *.db; do mv $old ${old%.db}.etcd/member/snap/db; done");
    }
    group.save_directories();

    group.take_over();
    let read = |group: &Group, at| Contents::read(&mut group.client_at(at, Some("root")));
    let of_paxosd: Vec<Contents> = (0..N).map(|at| read(&group, at)).collect();
    let source = group.source();
    group.stop_all();

    // Only the source can win the election. As the leader, it then commits its whole log.
    group.restore_directories();
    let database_revision = group.database_revision(source);
    for at in 0..N {
        group.start_etcd(at, if at == source { "" } else { NEVER_CAMPAIGNS });
    }
    let of_etcd = read(&group, source);
    for (member, contents) in group.members.iter().zip(of_paxosd) {
        assert_eq!(contents.difference(&of_etcd), None, "at {}", member.name);
    }
    Comparison { replayed: of_etcd.revision - database_revision, contents: of_etcd }
}

/// Copies the database of each running member to `NAME.db`.
fn save_databases(group: &Group) {
    for name in group.members.iter().map(|member| &member.name) {
        group.site.signal(name, Signal::STOP);
        shell(&group.site, &format!("cp {name}.etcd/member/snap/db {name}.db"));
        group.site.signal(name, Signal::CONT);
    }
}

/// Starts clients whose changes do not depend on time, so no lease expires.
fn start_clients(group: &Group, seed: u64) -> Workload {
    let mut workload = Workload::default();
    workload.spawn(group.client(Some("writer")), Worker::put_and_delete);
    workload.spawn(group.client(Some("writer")), Worker::increment);
    workload.spawn(group.client(Some("reader")), Worker::write_without_permission);
    workload.spawn(group.client(Some("root")), compact);
    let mut generator = Generator::of_seed(seed);
    let mut root = group.client(Some("root"));
    // The random requests use the leases 1 to 4.
    for lease in 1..=3 {
        root.ensure("lease/grant", &json!({ "ID": lease, "TTL": 900 }));
    }
    // One client sends the random requests and changes the users, so that the two never overlap. A
    // change outdates the login of a request in flight. Whether etcd then permits a revocation or a
    // nested transaction depends on its patch release, so the takeover refuses such a log.
    let mut user_changes = 0;
    let mut last_user_change = Instant::now();
    workload.spawn(root, move |worker| {
        if last_user_change.elapsed() < USER_CHANGE_INTERVAL {
            return send_random(worker, &mut generator);
        }
        user_changes += 1;
        let sent = change_users(worker, user_changes);
        last_user_change = Instant::now();
        sent
    });
    workload
}

fn compact(worker: &mut Worker) -> Option<()> {
    sleep(Duration::from_millis(250));
    let revision = revision_of(&worker.call("kv/range", &json!({ "key": "YQ==" }))?);
    let request = json!({ "revision": revision.saturating_sub(KEPT_REVISIONS).max(revision / 2) });
    send(worker, "kv/compaction", &request)
}

/// Sends one of six requests, chosen by `step`. In turn, they add a role, give it a permission, add
/// a user, grant the role to that user, change the user's password, and delete an earlier role.
fn change_users(worker: &mut Worker, step: u64) -> Option<()> {
    let name = format!("team{}", step / 6);
    let mut permission = prefix_range(&format!("{name}/"));
    permission["permType"] = "WRITE".into();
    let (path, request) = match step % 6 {
        1 => ("auth/role/add", json!({ "name": name })),
        2 => ("auth/role/grant", json!({ "name": name, "perm": permission })),
        3 => ("auth/user/add", json!({ "name": name, "password": PASSWORD })),
        4 => ("auth/user/grant", json!({ "user": name, "role": name })),
        5 => ("auth/user/changepw", json!({ "name": name, "password": base64(&name) })),
        _ => ("auth/role/delete", json!({ "role": format!("team{}", step / 12) })),
    };
    send(worker, path, &request)
}

/// Sends a random transaction, or grants or revokes a lease. Many of these requests are invalid.
fn send_random(worker: &mut Worker, generator: &mut Generator) -> Option<()> {
    let request = generator.request(&Store::default());
    let (path, mut body) = testkit::etcd::json::request(&request);
    // The files of etcd 3.4 do not always show whether a put came before the grant of its lease,
    // and the takeover then refuses them. So no grant has an id that a put may have used.
    if matches!(request, Request::Grant(_)) {
        body["ID"] = (worker.turn + 4).into();
    }
    let text = body.to_string();
    // A range without an end would delete the keys of the other clients.
    let has_open_range = text.contains(r#""range_end":"AA==""#);
    // Before etcd 3.7, a read of a compacted revision fails a transaction only at the member that
    // the client has called. Other members apply its writes, and so does etcd's own recovery.
    let reads_history = text.split(r#""revision":"#).skip(1).any(|rest| !rest.starts_with('0'));
    if has_open_range || reads_history || matches!(request, Request::Compact(_)) {
        return None;
    }
    send(worker, path.trim_start_matches("/v3/"), &body)
}

/// Sends a request that etcd may refuse. A refused request is often in the log too.
fn send(worker: &mut Worker, path: &str, request: &Value) -> Option<()> {
    let is_unknown = matches!(worker.client.call(path, request), Err(Failure::Unknown(_)));
    (!is_unknown).then_some(())
}
