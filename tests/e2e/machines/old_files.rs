//! A configuration file that lags behind the table of machines evicts no member, and a removal
//! needs no new file.

use std::fs;
use std::path::Path;

use super::init_calls::{ADMIN_FILE, FIRST, PROGRAM, add, cluster, give, launch};
use super::site::{Site, text};

#[test]
fn undoing_an_edit_removes_no_machine_that_a_call_has_added() {
    let mut site = grown_cluster();
    give(&site, "old.yaml", &FIRST);
    let why = wait_for_words(&site, "a call has added machine4");
    assert!(why.contains("`paxosd members remove machine4`"), "{why}");

    // The edit stays held although machine4 stops, and the others restart.
    for name in FIRST {
        let stored = site.path(&format!("{name}/data/{name}.roster"));
        site.wait("the hold is stored", || fs::read_to_string(&stored).unwrap().contains("held"));
    }
    for name in FIRST.into_iter().chain(["machine4"]) {
        site.kill(name);
    }
    for name in FIRST {
        launch(&mut site, Path::new(PROGRAM), name);
    }
    site.wait_for("members", "because a call has added: machine4\n");

    give(&site, ADMIN_FILE, &FIRST);
    launch(&mut site, Path::new(PROGRAM), "machine4");
    site.wait_for_members(&[1, 2, 3, 4]);
}

#[test]
fn a_restart_of_all_machines_with_an_old_file_removes_none() {
    let mut site = grown_cluster();
    let all = [&FIRST[..], &["machine4"]].concat();
    for name in &all {
        site.kill(name);
    }
    give(&site, "old.yaml", &all);
    for name in FIRST {
        launch(&mut site, Path::new(PROGRAM), name);
    }
    site.wait_for("members", "because a call has added: machine4\n");

    launch(&mut site, Path::new(PROGRAM), "machine4");
    site.ok("keys put hello again --timeout-ms 60000");
    site.wait_for("get learner4 /keys/hello?consistency=stale", "again");
    assert!(site.log("machine4").contains("does not list this machine"));

    give(&site, ADMIN_FILE, &all);
    site.wait_for_members(&[1, 2, 3, 4]);
}

#[test]
fn members_apply_carries_out_a_held_removal_even_of_the_leader() {
    let site = grown_cluster();
    site.ok("members lead machine4");
    give(&site, "old.yaml", &FIRST);
    site.wait_for("get proposer4 /members", "held");
    wait_for_words(&site, "The file of proposer1 removes acceptor4");

    for line in ["members apply --config cluster.yaml", "members apply"] {
        let refused = site.run(line);
        assert_eq!(refused.status.code(), Some(4), "the user's file lists it: {}", text(&refused));
    }
    let endpoints =
        format!("unset PAXOSD_CONFIG; export PAXOSD_ENDPOINTS=https://127.0.0.11:{}", site.port);
    let without_file = site.run_after(&endpoints, "members apply");
    assert!(text(&without_file).contains("name the right file"), "{}", text(&without_file));
    let applied = site.ok("members apply --config old.yaml");
    assert!(applied.contains("members: machine1, machine2, machine3\n"), "{applied}");
}

#[test]
fn a_file_removes_a_stopped_machine_that_a_call_has_added() {
    let mut site = grown_cluster();
    site.kill("machine4");
    site.wait_for("why", "machine4 is down");
    give(&site, "old.yaml", &[&FIRST[..], &["."]].concat());
    site.wait_for_members(&[1, 2, 3]);
}

#[test]
fn the_first_removal_revokes_the_certificate_and_members_add_restores_it() {
    let mut site = cluster(Path::new(PROGRAM));
    site.wait_for("get proposer1 /members", "first_table");
    site.wait_for("members", "table of machines: none");
    let as_machine3 = "unset PAXOSD_TOKEN_FILE; \
                       export PAXOSD_CERT_FILE=machine3/machine3.crt \
                       PAXOSD_KEY_FILE=machine3/machine3.key";
    let may_write = |site: &Site| site.run_after(as_machine3, "keys put a 1").status.success();
    assert!(may_write(&site));

    assert!(site.ok("members remove machine3").contains("table of machines: in the log"));
    site.kill("machine3");
    site.wait("the certificate is refused", || {
        site.run_after(as_machine3, "keys put a 1").status.code() == Some(4)
    });

    launch(&mut site, Path::new(PROGRAM), "machine3");
    site.ok("members add machine3");
    site.wait_for_members(&[1, 2, 3]);
    site.wait("the certificate is accepted", || may_write(&site));
}

/// Returns a cluster to which a call has added machine4. All machines have the current file, and
/// `old.yaml` is the file from before.
fn grown_cluster() -> Site {
    let mut site = cluster(Path::new(PROGRAM));
    fs::copy(site.path(ADMIN_FILE), site.path("old.yaml")).unwrap();
    add(&mut site, "127.0.0.14 --add", "machine4");
    site.wait_for_members(&[1, 2, 3, 4]);
    give_and_wait(&site, ADMIN_FILE, &FIRST);
    give(&site, ADMIN_FILE, &["."]);
    site
}

/// Gives `file`, which lists other machines than before, to `machines`, and waits until they have
/// read it.
pub(super) fn give_and_wait(site: &Site, file: &str, machines: &[&str]) {
    for name in machines {
        let stored = || fs::read(site.path(&format!("{name}/data/{name}.roster"))).unwrap();
        let before = stored();
        give(site, file, &[name]);
        site.wait("the machine has read the file", || stored() != before);
    }
}

/// Waits until `why` says `words`, however it breaks its lines. Returns its text in one line.
fn wait_for_words(site: &Site, words: &str) -> String {
    let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    one_line(&site.wait_until("why", |why| one_line(why).contains(words)))
}
