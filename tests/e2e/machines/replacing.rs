//! Machines that replace others, and those that were replaced.

use super::site::{Site, text};

#[test]
fn a_machine_that_was_made_to_join_forms_no_empty_cluster_but_a_restored_one() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    site.ok("keys put hello world --timeout-ms 60000");
    site.ok("backup backup");
    site.kill("machine1");

    site.ok("init 127.0.0.12 --replace machine1");
    site.start(&["machine2"]);
    let why = site.wait_for("why", "learner2 was made to join a cluster");
    assert!(why.contains("machine2.joins"), "{why}");
    site.wait_for("logs proposer2 --limit 100", "no new cluster is formed");
    assert!(!site.run("keys put new 1 --timeout-ms 500").status.success());

    site.kill("machine2");
    std::fs::remove_dir_all(site.path("machine2/data")).unwrap();
    let restored = site.run_after("cd machine2", "restore ../backup --name learner2");
    assert!(restored.status.success(), "{}", text(&restored));
    site.start(&["machine2"]);
    site.wait_for("keys get hello", "world");
}

#[test]
fn a_new_machine_works_with_the_address_and_the_ids_of_former_ones() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.ok("keys put a 1 --timeout-ms 60000");
    // Machine 3 still runs when it leaves the file. Its successor has the last of all ids.
    std::fs::write(site.path("paxosd-cluster/admin/last-number"), "23").unwrap();
    site.ok("init 127.0.0.14 --replace machine3");
    site.start(&["machine24"]);
    site.wait_for("logs proposer1 --limit 100", "removed");
    site.kill("machine3");
    site.wait_for_members(&[1, 2, 24]);

    site.kill("machine2");
    site.ok("init 127.0.0.13 --replace machine2");
    site.start(&["machine25"]);
    let file = std::fs::read_to_string(site.path("cluster.yaml")).unwrap();
    assert!(file.contains("number: 25, ids: [9, 10, 11, 12]"), "{file}");
    site.wait_for_members(&[1, 25, 24]);
    site.kill("machine24");
    site.ok("keys put b 2 --timeout-ms 60000");
    assert_eq!(site.ok("keys list --timeout-ms 60000"), "a\nb\n");
}

#[test]
fn a_removed_machine_is_out_until_it_is_listed_again() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.ok("keys put a 1 --timeout-ms 60000");
    let port = site.port;
    let at = |host: u8, line: &str| format!("{line} --url https://127.0.0.{host}:{port}");
    let as_machine3 = "unset PAXOSD_TOKEN_FILE PAXOSD_CONFIG; export \
                       PAXOSD_CERT_FILE=machine3/machine3.crt \
                       PAXOSD_KEY_FILE=machine3/machine3.key";
    assert!(site.run_after(as_machine3, &at(11, "keys get a")).status.success());
    let file = site.path("paxosd-cluster/admin/cluster.yaml");
    let before = std::fs::read_to_string(&file).unwrap();
    let line = before.lines().find(|line| line.contains("machine3")).unwrap();

    // It goes on running with its old file, and leads when it is removed.
    site.ok("members lead machine3");
    let old = site.running.remove("machine3").unwrap();
    site.ok("init 127.0.0.14 --replace machine3");
    site.start(&["machine4"]);
    site.running.insert("machine3".to_owned(), old);
    site.wait_for_members(&[1, 2, 4]);
    site.wait_until("get client1 /gossip/nodes", |nodes| {
        nodes.contains("127.0.0.14") && !nodes.contains("127.0.0.13")
    });
    site.wait_for(&at(13, "keys put b 2 --timeout-ms 500"), "paxosd: ");
    for line in ["keys get a", "keys put a 2"] {
        let refusal = text(&site.run_after(as_machine3, &at(11, line)));
        assert!(refusal.contains("token"), "{line}: {refusal}");
        assert!(refusal.contains("a machine that is not a member"), "{line}: {refusal}");
    }

    site.kill("machine3");
    site.launch(env!("CARGO_BIN_EXE_paxosd").as_ref(), "machine3", &site.path("machine3"));
    let log = site.path("machine3.log");
    site.wait_until("--version", |_| {
        std::fs::read_to_string(&log).unwrap().contains("refuses the link")
    });
    for line in ["keys put c 3 --timeout-ms 1000", "keys get a --timeout-ms 1000"] {
        assert!(!site.run(&at(13, line)).status.success(), "{line}");
    }
    site.wait_for("why", "All is well.");

    site.kill("machine3");
    std::fs::remove_dir_all(site.path("machine3/data")).unwrap();
    std::fs::write(&file, format!("{}{line}\n", std::fs::read_to_string(&file).unwrap())).unwrap();
    site.start(&["machine3"]);
    site.wait_for_members(&[1, 2, 3, 4]);
    site.wait_for(&at(13, "keys get a"), "1");
}

#[test]
fn why_is_right_in_the_middle_of_a_replacement() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.ok("members lead machine3");

    // Only the administrator has the new file, and machine 3 still runs at its successor's address.
    let running = std::mem::take(&mut site.running);
    site.ok("init 127.0.0.13 --replace machine3");
    site.start(&[]);
    site.running = running;
    let why = site.wait_for("why", "acceptor4 is not at its address");
    assert!(!why.contains("no leader") && !why.contains("members remove"), "{why}");
    assert!(site.ok("status").contains("leader: proposer3"));
}

#[test]
fn why_names_a_new_machine_that_the_others_have_not_heard_of() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    let first = std::mem::take(&mut site.running);
    site.ok("init 127.0.0.12 --add");
    site.start(&["machine2"]);
    site.running.extend(first);
    let why = site.wait_for("why", "machine2 runs, but the file of the leader does not list it.");
    assert!(!why.contains("members add"), "{why}");
    site.start(&[]);
    site.wait_for_members(&[1, 2]);
}
