//! The manual's steps for backups, restores and recovery, on clusters with a past.

use std::fs;
use std::path::Path;
use std::time::Duration;

use paxosd_client::{Client, ErrorKind, Values};
use serde_json::json;
use testkit::documents::{commands, read};
use tokio::time::timeout;

use super::aged::{
    self, ARCHIVE, MACHINES, REVOKED, calling, peers_admit, reads, sh, start_archiver,
};
use super::archive::shell;
use super::group::Group;
use super::init_calls::{ADMIN_FILE, PROGRAM, add, cluster_of, launch};
use super::logins::must;
use super::member::Member;
use super::site::{Site, text};
use crate::backups::archive::tools::Running;
use crate::support::raw;

#[test]
fn an_aged_cluster_of_init_comes_back_with_todays_machines_and_tokens() {
    let (mut site, archiver) = aged::of_init();
    let renew = shown("security", "paxosd certs paxosd-cluster");
    sh(
        &site,
        &format!(
            "{renew}; for it in machine[2-4]; do cp paxosd-cluster/$it/*.[ck][re][ty] $it; done"
        ),
    );
    site.wait_for("why", "All is well.");
    undo_and_back_up(&site, "true");
    archiver.stop();
    for from in ["monday.backup".to_owned(), format!("{ARCHIVE} --revision 2")] {
        let said = sh(
            &site,
            &format!("paxosd restore {from} --config first.yaml --name machine1; rm -r data"),
        );
        assert!(
            said.contains("lacks machine2, machine3, machine4; it also lists machine1"),
            "{said}"
        );
    }

    let restore = shown("archive", "sh -ac").replace("NAME", "machine2");
    reinstall(&mut site, "", &format!("cp ../archiver/* .; {restore}"));
    start_archiver(&site, "true").stop();
    assert!(!sh(&site, &shown("archive", "archive check")).contains("warning"));

    sh(&site, &format!("sed -i 's/\"paxos\"/paxos-2/' {ADMIN_FILE}"));
    let recover = shown("backup", "paxosd recover").replace("/var/lib/paxosd", "..");
    let hosts = "127.0.0.22 127.0.0.23 127.0.0.24";
    reinstall(&mut site, hosts, &format!("{} --yes", recover.replace("learner1", "machine2")));
}

#[test]
fn an_aged_cluster_with_flags_comes_back_with_todays_members_and_a_new_key() {
    bring_back_members("http");
}

#[test]
#[ignore = "needs openssl and curl"]
fn an_aged_cluster_with_flags_comes_back_with_todays_certificates() {
    bring_back_members("https");
}

fn bring_back_members(scheme: &'static str) {
    let (mut group, archiver) = aged::of_flags(scheme);
    undo_and_back_up(&group.site, &calling(&group));
    let restore = shown("archive", "--config member.yaml");
    let said = begin_on_first(&mut group, &restore);
    assert!(said.contains("lacks c, d; it also lists m1"), "{said}");
    let prepare = said.lines().find(|it| it.contains("paxosd init --restore")).unwrap().to_owned();

    let recover = "paxosd recover old --config member.yaml --name NAME --yes";
    for (prepare, begin) in [(prepare.clone(), &*restore), (prepare.replace("d=", "e="), recover)] {
        let printed = sh(&group.site, &prepare);
        let blocks = printed.split("\n\n").skip(1).map(|it| it.split_once(":\n").unwrap());
        for (member, (name, flags)) in group.members.iter_mut().zip(blocks) {
            let place = (scheme, member.port, member.peer_port);
            *member = Member::at(name.to_owned(), place, &flags.replace('\n', " "));
        }
        begin_on_first(&mut group, begin);
        group.start_all();
        group.wait_until_healthy();
        group.members[2].assert_has_key(&group.site);
        let today = if scheme == "https" { "next" } else { "b.etcd" };
        assert_eq!(["first", today].map(|it| peers_admit(&group, it)), [0, 3]);
    }
    // It has followed the machines into their new clusters.
    group.site.wait("a new chain", || {
        text(&group.site.run(&format!("archive check {ARCHIVE}"))).contains("several clusters")
    });
    drop(archiver);

    let (server, root) = (group.members[0].serving(&group.site), "root");
    must(&server, "auth/user/add", &json!({ "name": root, "password": "secret" }));
    must(&server, "auth/user/grant", &json!({ "user": root, "role": root }));
    must(&server, "auth/enable", &json!({}));
    let works = |file| reads(&group.site, &calling(&group), file);
    group.site.wait("only today's token works", || ["fired", "today"].map(works) == [false, true]);
}

#[test]
fn a_drill_leaves_the_running_cluster_its_files_and_its_archive_alone() {
    let mut site = cluster_of(1, Path::new(PROGRAM));
    add(&mut site, "127.0.0.12 --add", "machine2");
    site.wait_for_members(&[1, 2]);
    start_archiver(&site, "true").stop();
    let urls = r#"s|host: "127.0.0.12"|&, client_urls: ["https://real.test:1"]|"#;
    sh(&site, &format!("sed -i '{urls}' {ADMIN_FILE}"));
    site.ok(&format!("members --config {ADMIN_FILE}"));
    let files = "find paxosd-cluster archive -type f | sort | xargs cksum";
    let before = sh(&site, files);
    let refused = text(&site.run("init --restore --drill 127.0.0.21 127.0.0.12"));
    assert!(refused.contains("is the host of machine2"), "{refused}");
    let key = "paxosd-cluster/admin/tls/ca.key";
    sh(&site, &format!("mv {key} .; ! paxosd init --restore a b; mv ca.key {key}"));
    assert!(site.ok("init --restore --drill 127.0.0.21 127.0.0.22").contains("will work: admin."));
    sh(&site, "grep https://127.0.0.22:1 paxosd-cluster-drill/admin/cluster.yaml");
    let first = "paxosd-cluster-drill/machine1";
    sh(
        &site,
        &format!(
            "cp archiver/* {first}; cd {first}; {}",
            shown("archive", "sh -ac").replace("NAME", "machine1")
        ),
    );
    for name in ["machine1", "machine2"] {
        let there = format!("cd paxosd-cluster-drill/{name}");
        site.spawn(
            &format!("drill-{name}"),
            &mut site.command(&there, &format!("run --name {name}")),
        );
    }
    let real = format!("export PAXOSD_ENDPOINTS=https://127.0.0.11:{}", site.port);
    let drill = &format!("{real}; . paxosd-cluster-drill/admin/env");
    site.wait("it has the key", || text(&site.run_after(drill, "keys get hello")) == "world");
    sh(&site, &format!("{drill}; paxosd keys put hello drill --timeout-ms 60000"));
    let archiver = format!("{drill}; exec paxosd archive run {ARCHIVE}");
    Running::start(&mut shell(&site, &archiver)).wait_until(|log| log.contains("is a copy"));
    assert_eq!((site.ok("keys get hello"), sh(&site, files)), ("world".to_owned(), before));

    // On a machine, too, `certs` takes the hosts of its file.
    sh(
        &site,
        &format!(
            "sed -i 's/127.0.0.12/moved.test/; s/dir: data/dir: machine1\\/data/' {ADMIN_FILE}"
        ),
    );
    site.ok("certs paxosd-cluster");
    sh(
        &site,
        "grep -v -- ---- paxosd-cluster/machine2/machine2.crt | base64 -d | grep -a -c moved.test",
    );
}

#[test]
fn a_dead_archiver_is_missed_by_later_members_until_it_is_retired() {
    let mut group = Group::of::<1>("http");
    let archiver = start_archiver(&group.site, &calling(&group));
    let reports = "m1.etcd/learner1/archives.json";
    group.site.wait("it has reported", || group.site.path(reports).exists());
    drop(archiver);
    group.stop_all();
    // As if that was long ago.
    sh(&group.site, &format!("sed -i 's/\\[[0-9]*,/[1600000000000,/g' {reports}"));
    group.start_all();
    group.grow(&["b"]);
    group
        .site
        .wait("b has heard of it", || group.site.path("b.etcd/learner2/archives.json").exists());
    group.remove(0);
    group.members[0].put(&group.site);
    group.why("paxosd archive retire");
    let at = calling(&group);
    let run = |site: &Site, line: &str| site.run_after(&at, line);
    assert!(!run(&group.site, "why").status.success());
    let check = format!("archive check {ARCHIVE}");
    let late = run(&group.site, &check);
    assert!(!late.status.success() && text(&late).contains("lose the newer writes"), "{late:?}");

    group.stop_all();
    let line = format!("etcd {}", group.members[0].flags);
    group.site.spawn("b", &mut group.site.command("export PAXOSD__BACKUP__MAX_AGE_S=60", &line));
    group.why("Warning: The archive");
    assert_eq!(run(&group.site, &check).status.code(), Some(1));
    assert!(text(&run(&group.site, "archive retire")).contains("backup.max_age_s still demands"));
    group.stop_all();
    group.start_all();
    group.why("All is well.");

    // Nobody starts an archiver for the restored cluster.
    let [new] = Member::all(&mut group.site, "new", "http");
    group.stop_all();
    group.members = vec![new];
    sh(&group.site, "mv b.etcd new1.etcd");
    let restore = shown("archive", "--config member.yaml");
    begin_on_first(&mut group, &format!("! {}", restore.replace("$ARCHIVE", "mistyped")));
    assert!(group.site.path("new1.etcd/restore-failed").exists());
    begin_on_first(&mut group, &restore);
    assert!(group.site.path("new1.etcd/learner1/archives.json").exists(), "it expects an archiver");
    let line = format!("etcd {}", group.members[0].flags);
    group.site.spawn("new1", &mut group.site.command("export PAXOSD__BACKUP__MAX_AGE_S=1", &line));
    let fails = || group.site.run_after(&calling(&group), &check).status.code() == Some(1);
    group.site.wait("the check fails", fails);
}

#[test]
fn readers_go_on_after_a_restore_unless_it_took_values_from_them() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let next = |values: &mut Values| {
        runtime.block_on(values.next_page()).map(Option::unwrap).map_err(|it| it.kind())
    };
    for has_gap in [true, false] {
        let mut group = Group::of::<1>("http");
        let (port, at) = (group.members[0].port, calling(&group));
        let client = Client::builder([group.url(port)])
            .build()
            .unwrap()
            .with_timeout(Duration::from_secs(60));
        let [mut early, mut late] = [(); 2].map(|()| client.values(1).follow());
        sh(&group.site, &format!("{at}; paxosd send saved; paxosd backup saved"));
        let saved = next(&mut early).unwrap().last_request_id.clone().unwrap();
        sh(&group.site, &format!("{at}; paxosd send same"));
        let lost = next(&mut late).unwrap().last_request_id.clone().unwrap();

        let follow = format!("{at}; paxosd read --follow --from 1 || echo exit $?; exec sleep 600");
        let mut command = Running::start(&mut shell(&group.site, &follow));
        command.wait_until(|log| log.contains("same"));
        let mut waiting = client.values(1).follow();
        runtime.block_on(waiting.skip_to_last(0)).unwrap();

        let restore = "paxosd restore saved --config member.yaml --name NAME";
        // The first reader steps over the gap of a restore that is then repeated, or not.
        let (gap, skip) = if has_gap { ("", "") } else { ("--skip-to 3", "--keep-indices") };
        begin_on_first(&mut group, &format!("{restore} {gap}"));
        group.start_all();
        while early.next_index() == 2 {
            runtime.block_on(timeout(Duration::from_secs(1), early.next_page())).unwrap_err();
        }
        assert_eq!(sh(&group.site, &format!("{at}; paxosd read --limit 5")), "\"saved\"\n");
        let stood_at = if has_gap { early.next_index() } else { 2 };
        let resumed = client.values(stood_at).after_request(&saved);
        let said = begin_on_first(&mut group, &format!("{restore} {skip}"));
        assert!(said.contains("The old token brings back"), "{said}");
        assert_eq!(said.contains("may have seen before"), !has_gap, "{said}");
        group.start_all();
        group.wait_until_healthy();
        let read = sh(
            &group.site,
            &format!("{at}; paxosd send same; paxosd send new; paxosd read --from 2"),
        );
        assert!(read.ends_with("\"same\"\n\"new\"\n"), "{read}");
        for mut reader in [early, resumed, client.values(2).after_request(&saved)] {
            assert_eq!(json!(next(&mut reader).unwrap().values), json!(["same", "new"]));
        }
        for mut reader in [late, waiting, client.values(3).after_request(&lost)] {
            assert_eq!(next(&mut reader).err(), Some(ErrorKind::ListReplaced));
        }
        command.wait_until(|log| log.contains("restore") && log.ends_with("exit 1\n"));
        let history = runtime.block_on(client.read(None, None)).unwrap().history.clone().unwrap();
        let watch = raw::call(port, "HEAD", "/watch", &[], b"");
        assert_eq!(watch.header("paxos-history"), Some(&*history));
        if has_gap {
            let gone = raw::get(port, "/watch?from=3").problem(410, "Value deleted");
            assert_eq!(gone["skipped"]["first_index"], 2);
        }
    }
}

/// The first command of a `page` of the manual that has this `part`, as it runs here.
fn shown(page: &str, part: &str) -> String {
    let all = commands(&read(&format!("docs/operate/{page}.md")));
    let command = all.iter().find(|it| it.contains(part)).expect("the manual shows it");
    command.replace("sudo -u paxosd ", "").replace("/etc/paxosd", ".")
}

/// Deletes `orders/1`, brings it back from the archive, and saves `monday.backup`.
fn undo_and_back_up(site: &Site, before: &str) {
    let sh = |script: &str| sh(site, &format!("{before}; {script}"));
    let put = sh("paxosd keys put orders/1 open --timeout-ms 60000 --output json");
    let revision = put.parse::<serde_json::Value>().unwrap()["revision"].as_u64().unwrap();
    sh("paxosd keys delete orders/1 --timeout-ms 60000");
    site.wait_for(
        &format!("archive check {ARCHIVE} --revision {}", revision + 1),
        "can be restored",
    );
    sh(&shown("archive", "archive extract").replace("42", &(revision + 1).to_string()));
    assert!(sh(&shown("archive", "keys import")).contains("imported 1 key"));
    sh(&shown("backup", "paxosd backup"));
}

/// Gives all machines new files, empty disks and perhaps other `hosts`, and lets the first one
/// `begin` their cluster.
fn reinstall(site: &mut Site, hosts: &str, begin: &str) {
    for name in MACHINES {
        site.kill(name);
    }
    let prepare = shown("archive", "paxosd init --restore");
    sh(site, "rm -rf old; mv machine2/data old; rm -r machine[34]/data");
    let said = sh(
        site,
        &format!("{prepare} {hosts}; cp -r paxosd-cluster/machine[2-4] .; cd machine2; {begin}"),
    );
    assert!(!said.contains("warning"), "{said}");
    fs::copy(site.path(ADMIN_FILE), site.path("cluster.yaml")).unwrap();
    for name in MACHINES {
        launch(site, Path::new(PROGRAM), name);
    }
    site.wait_for_members(&[2, 3, 4]);
    assert_eq!(site.ok("keys get orders/1"), "open");
    assert_eq!(REVOKED.map(|it| reads(site, "true", it)), [false; 2]);
    assert!(reads(site, "true", "machine2/node.key"));
}

/// Wipes all members, and lets the first one `begin` their cluster. Its data stays in `old`.
fn begin_on_first(group: &mut Group, begin: &str) -> String {
    group.stop_all();
    let Member { name, flags, .. } = &group.members[0];
    let print = shown("archive", "--print-config").replace("FLAGS", flags);
    let wipe = format!("rm -rf old; mv {name}.etcd old; rm -rf *.etcd");
    sh(&group.site, &format!("{wipe}; {print}; {}", begin.replace("NAME", name)))
}
