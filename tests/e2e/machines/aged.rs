//! Clusters with a past: grown from one machine, whose founder is replaced, and whose secrets have
//! changed. An archiver has run since the first day, with the address of the founder.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::archive::{run, shell};
use super::group::Group;
use super::init_calls::{ADMIN_FILE, PROGRAM, add, cluster_of, launch};
use super::member::Member;
use super::site::Site;
use crate::archive::tools::Running;
use crate::raw;

/// The machines of [`of_init`].
pub(super) const MACHINES: [&str; 3] = ["machine2", "machine3", "machine4"];

/// The archive and its key, as a command names them.
pub(super) const ARCHIVE: &str = "archive --key-file archiver/archive.key";

/// The archiver asks for the members twice in this time.
const LOOKS_AROUND: Duration = Duration::from_secs(11);

/// `revoked` has the first administrator's token, and `first.yaml` the file of the first day.
pub(super) fn of_init() -> (Site, Running) {
    let mut site = cluster_of(1, Path::new(PROGRAM));
    let archiver = start_archiver(&site, "cp cluster.yaml first.yaml; PAXOSD_CONFIG=first.yaml");
    add(&mut site, "127.0.0.12 127.0.0.13 --add", "machine2");
    sh(&site, "mv paxosd-cluster/machine3 .");
    launch(&mut site, Path::new(PROGRAM), "machine3");
    site.wait_for_members(&[1, 2, 3]);
    sleep(LOOKS_AROUND);
    add(&mut site, "127.0.0.14 --replace machine1", "machine4");
    fs::copy(site.path(ADMIN_FILE), site.path("cluster.yaml")).unwrap();
    site.wait_for_members(&[2, 3, 4]);
    site.kill("machine1");
    sh(
        &site,
        "cp -r machine[2-4] paxosd-cluster 2>/dev/null || :; rm -r paxosd-cluster/*/data
         cd paxosd-cluster/admin; cp token ../../revoked
         paxosd token second --may read,write,administer --file tokens.yaml > new; mv new token
         sed -i '/\"admin\"/d' tokens.yaml
         for machine in ../../machine[2-4]; do cp tokens.yaml $machine; done",
    );
    site.wait_for("why", "All is well.");
    (site, archiver)
}

/// `revoked` has the first key of the nodes, `fired` a revoked token, and `today` a valid one. The
/// members are `b`, `c` and `d`.
pub(super) fn of_flags() -> (Group, Running) {
    let mut group = Group::of::<1>("http");
    let archiver = start_archiver(&group.site, &calling(&group));
    group.grow(&["b", "c"]);
    sleep(LOOKS_AROUND);
    group.remove(0);
    // A drill gets the address that the archiver was given.
    let (port, peer_port) = group.free.pop().unwrap();
    let line = format!("etcd {}", Member::at("drill".into(), ("http", port, peer_port), "").flags);
    let mut drill = group.site.command("export PAXOSD__CLUSTER__NAME=etcd-drill", &line);
    group.site.spawn("drill", &mut drill);
    group.grow(&["d"]);
    sh(&group.site, "cp b.etcd/node.key revoked; paxosd token | tee ?.etcd/node.key");
    let is_revoked = |it| shows_key(&group.site, "revoked", it) == 403;
    group
        .site
        .wait("the key is replaced", || group.members.iter().all(|it| is_revoked(it.peer_port)));
    group.wait_until_healthy();
    let users = "for it in fired today; do paxosd users add $it --may read >$it; done";
    sh(&group.site, &format!("{}; {users}; paxosd users revoke fired", calling(&group)));
    (group, archiver)
}

/// The commands of the shell that let paxosd call the first member.
pub(super) fn calling(group: &Group) -> String {
    format!("unset PAXOSD_CONFIG; export PAXOSD_ENDPOINTS={}", group.url(group.members[0].port))
}

/// The status of a read at a peer port, with the key in `file`.
pub(super) fn shows_key(site: &Site, file: &str, port: u16) -> u16 {
    let key = fs::read_to_string(site.path(file)).unwrap();
    raw::call(port, "GET", "/keys", &[&format!("authorization: Bearer {}", key.trim())], b"").status
}

/// Runs `script` with the variables of the archiver.
pub(super) fn sh(site: &Site, script: &str) -> String {
    run(site, &[format!("ARCHIVE=$PWD/archive; {script}")])
}

pub(super) fn start_archiver(site: &Site, before: &str) -> Running {
    if !site.path("archiver").exists() {
        sh(
            site,
            "mkdir archiver; cd archiver; paxosd token >archive.key
             echo ARCHIVE=$ARCHIVE >archive.env",
        );
    }
    Running::archiver(shell(
        site,
        &format!("{before}; exec paxosd archive run {ARCHIVE} --interval-ms 500"),
    ))
}
