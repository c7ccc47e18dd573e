//! `paxosd init` and `paxosd members` keep the administrator's file in step with the table of
//! machines.

use std::fs;
use std::path::Path;

use super::etcd_flags::shell;
use super::init_calls::{ADMIN_FILE, PROGRAM, add, cluster, cluster_of};
use super::site::Site;

#[test]
fn a_cancelled_replacement_gives_the_old_line_back() {
    let site = cluster(Path::new(PROGRAM));
    shell(&site, &format!("sed -i '/machine3/s/$/ # rack 7/' {ADMIN_FILE}"));
    let first = admin_file(&site);

    site.ok("init 127.0.0.14 --replace machine3");
    assert!(!members(&site, "").contains("follows") && !admin_file(&site).contains("machine3"));
    let printed = members(&site, "remove machine4");
    assert!(printed.contains("+ machine3 at") && printed.contains("- machine4 at"), "{printed}");
    assert_eq!(admin_file(&site), first);

    // This time it is cancelled with another file, which is never changed.
    let other = fs::read(site.path("cluster.yaml")).unwrap();
    site.ok("init 127.0.0.15 --replace machine3");
    site.ok("members remove machine5");
    assert_eq!(fs::read(site.path("cluster.yaml")).unwrap(), other);
    shell(&site, &format!("sed -i /machine5/d {ADMIN_FILE}; chmod 400 {ADMIN_FILE}"));
    let printed = members(&site, "");
    assert!(printed.contains("read-only") && printed.contains("+ machine3 at"), "{printed}");
    assert!(!admin_file(&site).contains("machine3"));
    shell(&site, &format!("chmod 600 {ADMIN_FILE}"));
    members(&site, "");
    assert_eq!(admin_file(&site), first);
}

#[test]
fn the_file_follows_removals_and_keeps_an_edit_that_is_not_installed() {
    let mut site = cluster_of(1, Path::new(PROGRAM));
    add(&mut site, "127.0.0.12 --add", "machine2");
    site.wait_for_members(&[1, 2]);
    site.ok("init 127.0.0.13 127.0.0.14 --add");
    let mine = "  - {name: mine, host: 127.0.0.19, number: 9}\n";
    fs::write(site.path(ADMIN_FILE), admin_file(&site) + mine).unwrap();

    let printed = members(&site, "remove machine2");
    assert!(printed.contains("- machine2 at") && printed.contains("have: mine"), "{printed}");
    assert!(admin_file(&site).ends_with(mine) && !admin_file(&site).contains("machine2"));

    // `init` notices a removal by somebody else, in a directory of version 0.4.0 too.
    site.ok("members remove machine3");
    shell(&site, &format!("rm paxosd-cluster/admin/last-table.json; sed -i /mine/d {ADMIN_FILE}"));
    assert!(site.ok("init 127.0.0.15 --replace machine3").contains("- machine3 at"));
    assert_eq!(site.run("init 127.0.0.16 --replace machine3").status.code(), Some(2));
    members(&site, "remove machine5");
    let copy = fs::read_to_string(site.path("paxosd-cluster/machine4/cluster.yaml")).unwrap();
    assert!(copy == admin_file(&site) && copy.matches("name: machine").count() == 2, "{copy}");
}

fn admin_file(site: &Site) -> String {
    fs::read_to_string(site.path(ADMIN_FILE)).unwrap()
}

/// Runs `paxosd members` with the administrator's file.
fn members(site: &Site, words: &str) -> String {
    site.ok(&format!("members {words} --config {ADMIN_FILE}"))
}
