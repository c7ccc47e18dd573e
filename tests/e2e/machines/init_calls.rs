//! `paxosd init` adds and replaces machines by a call, so the others keep their files.

use std::fs;
use std::path::Path;

use super::etcd_flags::shell;
use super::old_files::give_and_wait;
use super::site::{Site, text};

pub(super) const PROGRAM: &str = env!("CARGO_BIN_EXE_paxosd");
pub(super) const FIRST: [&str; 3] = ["machine1", "machine2", "machine3"];
pub(super) const ADMIN_FILE: &str = "paxosd-cluster/admin/cluster.yaml";

#[test]
#[ignore = "needs some minutes"]
fn why_helps_a_wiped_machine_whose_file_lists_only_former_ones() {
    let mut site = cluster(Path::new(PROGRAM));
    for (old, new, members) in [(3, 4, [1, 2, 4]), (2, 5, [1, 4, 5]), (1, 6, [4, 5, 6])] {
        add(&mut site, &format!("127.0.0.1{new} --replace machine{old}"), &format!("machine{new}"));
        fs::copy(site.path(ADMIN_FILE), site.path("cluster.yaml")).unwrap();
        site.wait_for_members(&members);
        site.kill(&format!("machine{old}"));
    }
    site.kill("machine4");
    fs::remove_dir_all(site.path("machine4/data")).unwrap();
    launch(&mut site, Path::new(PROGRAM), "machine4");
    let why = site.wait_for("why", "machine4 is waiting to join");
    assert!(!why.contains("users") && !why.contains("503"), "{why}");
    assert!(why.replace(char::is_whitespace, "").contains("lasts30seconds"), "{why}");

    site.kill("machine4");
    fs::copy(site.path("machine6/cluster.yaml"), site.path("machine4/cluster.yaml")).unwrap();
    launch(&mut site, Path::new(PROGRAM), "machine4");
    site.wait_for("get learner4 /keys/hello?consistency=stale", "world");
}

#[test]
fn an_added_machine_says_why_it_waits_after_a_restore() {
    let mut site = cluster(Path::new(PROGRAM));
    site.ok("backup saved");
    site.kill("machine3");
    add(&mut site, "127.0.0.13 --replace machine3", "machine4");
    site.wait_for_members(&[1, 2, 4]);
    let machines = ["machine1", "machine2", "machine4"];
    for name in machines {
        site.kill(name);
        shell(&site, &format!("rm -r {name}/data; cp {ADMIN_FILE} {name}"));
    }
    let restore = "restore ../saved --config cluster.yaml --name learner1";
    shell(&site, &format!("cp {ADMIN_FILE} .; cd machine1; {PROGRAM} {restore}"));
    for name in machines {
        launch(&mut site, Path::new(PROGRAM), name);
    }
    site.wait_for("get learner4 /keys/hello?consistency=stale", "world");
    let log = site.log("machine4");
    assert!(log.contains("starts from its file in a few seconds"), "{log}");
}

#[test]
fn a_machine_that_was_started_without_its_marker_joins_once_it_has_the_marker() {
    let mut site = cluster(Path::new(PROGRAM));
    site.kill("machine3");
    let mistyped = text(&site.run("init 127.0.0.13 --replace machin3"));
    assert!(mistyped.contains("If it has left, use --add"), "{mistyped}");
    site.ok("init 127.0.0.13 --replace machine3");
    let repeated = text(&site.run("init 127.0.0.13 --replace machine3"));
    assert!(repeated.contains("machine4 is listed at 127.0.0.13 already"), "{repeated}");

    shell(&site, "mv paxosd-cluster/machine4 .; mv machine4/machine4.joins .");
    launch(&mut site, Path::new(PROGRAM), "machine4");
    site.wait("the members refuse it", || site.log("machine4").contains("403 Forbidden"));
    site.wait("it logs the cause", || site.log("machine4").contains("without its .joins file"));
    site.wait_for("members", "has not started yet");
    site.kill("machine4");
    shell(&site, "mv machine4.joins machine4");

    // Without machine2 the cluster has no quorum, so it cannot admit machine4. The machine must
    // ask again when it is started the next time.
    site.kill("machine2");
    launch(&mut site, Path::new(PROGRAM), "machine4");
    site.wait("it asks in vain", || site.log("machine4").contains("no member has admitted"));
    site.kill("machine4");
    launch(&mut site, Path::new(PROGRAM), "machine2");
    site.wait_for("get learner2 /keys/hello", "world");
    launch(&mut site, Path::new(PROGRAM), "machine4");
    site.wait_for_members(&[1, 2, 4]);
    fs::copy(site.path(ADMIN_FILE), site.path("cluster.yaml")).unwrap();
    site.wait_for("get learner4 /keys/hello?consistency=stale", "world");
}

#[test]
fn a_refused_removal_of_several_machines_removes_none() {
    let mut site = cluster(Path::new(PROGRAM));
    add(&mut site, "127.0.0.14 --add", "machine4");
    fs::copy(site.path(ADMIN_FILE), site.path("cluster.yaml")).unwrap();
    site.wait_for_members(&[1, 2, 3, 4]);

    let refused = site.run("members remove machine1 machine2 machine3 machine4");
    assert_eq!(refused.status.code(), Some(4), "{}", text(&refused));
    assert!(site.ok("members").contains("members: machine1, machine2, machine3, machine4\n"));

    // The cluster can spare machine1. Without machine2 too, it would need the stopped machine.
    site.ok("members lead machine3");
    site.kill("machine4");
    site.wait_for("why", "machine4 is down");
    let refused = text(&site.run("members remove machine1 machine2"));
    assert!(refused.contains("would have no quorum"), "{refused}");
    assert!(site.ok("members").contains("members: machine1, machine2, machine3, machine4\n"));
}

#[test]
fn a_replacement_touches_only_the_new_machine_and_edits_still_work() {
    let mut site = cluster(Path::new(PROGRAM));
    site.kill("machine3");

    // The response is lost, and the command is repeated.
    let before = fs::read(site.path(ADMIN_FILE)).unwrap();
    let printed = site.ok("init 127.0.0.13 --replace machine3");
    assert!(printed.contains("admin/cluster.yaml now lists machine4."), "{printed}");
    fs::write(site.path(ADMIN_FILE), &before).unwrap();
    site.wait_for("members", "has not started yet, and will replace machine3\n");
    let why = site.wait_for("why", "has not started yet");
    assert!(!why.contains("--replace machine3"), "{why}");
    assert!(!why.contains("Start paxosd on machine3"), "{why}");
    add(&mut site, "127.0.0.13 --replace machine3", "machine4");
    // These commands have the first file too.
    site.wait_for_members(&[1, 2, 4]);

    site.ok("members lead machine2");
    add(&mut site, "127.0.0.15 --replace machine2", "machine5");
    site.wait_for_members(&[1, 4, 5]);
    site.kill("machine2");
    site.kill("machine1");
    launch(&mut site, Path::new(PROGRAM), "machine1");
    site.wait_for_members(&[1, 4, 5]);
    assert_eq!(fs::read(site.path("machine1/cluster.yaml")).unwrap(), before);

    let file = fs::read_to_string(site.path(ADMIN_FILE)).unwrap();
    fs::write(site.path("cluster.yaml"), &file).unwrap();
    let edited: String = file.split_inclusive('\n').filter(|it| !it.contains("machine1")).collect();
    fs::write(
        site.path("machine4/cluster.yaml"),
        format!("{edited}limits: {{sessions_max: 777}}\n"),
    )
    .unwrap();
    site.wait_for("logs proposer4 --limit 1000", "777");
    assert!(
        site.ok("get proposer4 /members").replace(' ', "").contains(r#""file":null"#),
        "a refused file is no edit"
    );
    fs::write(site.path("machine4/cluster.yaml"), &edited).unwrap();
    site.wait_for("why", "removes acceptor1");
    fs::write(site.path("machine5/cluster.yaml"), &edited).unwrap();
    site.wait_for("logs proposer4 --limit 1000", "the machines machine4 (votes), machine5 (votes)");
    site.kill("machine1");
    site.ok("members remove machine4");
    site.kill("machine4");
    add(&mut site, "127.0.0.16 --replace machine4", "machine6");
    site.wait_for_members(&[5, 6]);
    site.wait_for("keys get hello", "world");
}

#[test]
fn an_old_file_evicts_nobody_and_why_names_it() {
    let mut site = cluster(Path::new(PROGRAM));
    site.kill("machine3");
    add(&mut site, "127.0.0.13 --replace machine3", "machine4");
    site.wait_for_members(&[1, 2, 4]);
    give_and_wait(&site, ADMIN_FILE, &FIRST[..2]);
    give(&site, "cluster.yaml", &FIRST[..2]);
    site.wait_for("why", "file of machine1, machine2 do not count");
    site.ok("members lead machine1");
    let refused = site.run("members apply");
    assert!(text(&refused).contains("do not count") && !refused.status.success(), "{refused:?}");
    give(&site, ADMIN_FILE, &FIRST[..2]);
    site.wait_for_members(&[1, 2, 4]);
}

#[test]
fn an_edit_replaces_a_machine_that_only_the_table_had() {
    let mut site = cluster(Path::new(PROGRAM));
    site.kill("machine3");
    add(&mut site, "127.0.0.14 --replace machine3", "machine4");
    site.wait_for_members(&[1, 2, 4]);
    for name in ["machine1", "machine2", "machine4"] {
        site.kill(name);
    }
    assert!(site.ok("init 127.0.0.15 --replace machine4").contains("need the new file"));
    shell(&site, "mv paxosd-cluster/machine5 .");
    give(&site, ADMIN_FILE, &["machine1", "machine2", "."]);
    for name in ["machine1", "machine2", "machine5"] {
        launch(&mut site, Path::new(PROGRAM), name);
    }
    site.wait_for_members(&[1, 2, 5]);
}

#[test]
fn the_first_machine_of_a_grown_cluster_joins_again_after_a_lost_disk() {
    let (program, mut site) = (Path::new(PROGRAM), cluster_of(1, Path::new(PROGRAM)));
    let printed = site.ok("init 127.0.0.12 127.0.0.13 --add");
    assert!(printed.contains("machine1/machine1.joins to 127.0.0.11"), "{printed}");
    shell(&site, "cd paxosd-cluster; cp machine1/*.joins ../machine1; mv machine2 machine3 ..");
    launch(&mut site, program, "machine2");
    launch(&mut site, program, "machine3");
    site.wait_for_members(&[1, 2, 3]);
    for name in FIRST {
        site.kill(name);
    }
    fs::remove_dir_all(site.path("machine1/data")).unwrap();
    launch(&mut site, program, "machine1");
    site.wait("it asks the others", || site.log("machine1").contains("waiting to join"));
    launch(&mut site, program, "machine2");
    launch(&mut site, program, "machine3");
    site.wait_for("get learner1 /keys/hello?consistency=stale", "world");
}

#[test]
fn after_an_unknown_outcome_init_does_not_fall_back_to_the_file() {
    let site = Site::new();
    site.ok("init 127.0.0.11");
    fs::write(site.path("paxosd-cluster/admin/adding"), "").unwrap();
    let failed = site.run("init 127.0.0.12 --add");
    assert_eq!(failed.status.code(), Some(5), "{}", text(&failed));
    fs::remove_file(site.path("paxosd-cluster/admin/adding")).unwrap();
    assert!(site.ok("init 127.0.0.12 --add").contains("all machines need the new file"));
}

/// Three machines that `program` has prepared and runs. The administrator's file has their ports.
pub(super) fn cluster(program: &Path) -> Site {
    cluster_of(3, program)
}

pub(super) fn cluster_of(count: usize, program: &Path) -> Site {
    let mut site = Site::new();
    let hosts = ["127.0.0.11", "127.0.0.12", "127.0.0.13"][..count].join(" ");
    shell(&site, &format!("{} init {hosts}", program.display()));
    site.start(&[]);
    fs::copy(site.path("cluster.yaml"), site.path(ADMIN_FILE)).unwrap();
    for name in &FIRST[..count] {
        shell(&site, &format!("mv paxosd-cluster/{name} .; cp cluster.yaml {name}"));
        launch(&mut site, program, name);
    }
    site.wait_for("why", "All is well.");
    site.ok("keys put hello world --timeout-ms 60000");
    site
}

pub(super) fn add(site: &mut Site, words: &str, name: &str) {
    let printed = site.ok(&format!("init {words}"));
    assert!(printed.contains(name) && !printed.contains("Then copy"), "{printed}");
    shell(site, &format!("mv paxosd-cluster/{name} ."));
    launch(site, Path::new(PROGRAM), name);
}

pub(super) fn give(site: &Site, file: &str, machines: &[&str]) {
    for name in machines {
        shell(site, &format!("cp {file} {name}/new; mv {name}/new {name}/cluster.yaml"));
    }
}

pub(super) fn launch(site: &mut Site, program: &Path, name: &str) {
    site.launch(program, name, &site.path(name));
}
