//! Clusters with a past: grown from one machine, whose founder is replaced, and whose secrets have
//! changed. An archiver has run since the first day, with the address of the founder.

use std::assert_matches;
use std::fs;
use std::path::Path;

use super::archive::{run, shell};
use super::etcd_flags::CERTIFY;
use super::group::Group;
use super::init_calls::{ADMIN_FILE, PROGRAM, add, cluster_of, launch};
use super::member::Member;
use super::site::{Site, text};
use crate::backups::archive::tools::Running;
use crate::support::raw;

/// The machines of [`of_init`].
pub(super) const MACHINES: [&str; 3] = ["machine2", "machine3", "machine4"];

/// The archive and its key, as a command names them.
pub(super) const ARCHIVE: &str = "archive --key-file archiver/archive.key";

/// What the archiver logs when it knows the machines that the cluster has grown by.
const GROWN: &str = "learner1, learner2, learner3";

/// The files with the secrets that [`of_init`] has revoked: a token, and a key of the nodes.
pub(super) const REVOKED: [&str; 2] = ["revoked", "revoked.key"];

/// `first.yaml` is the file of the first day. `admin` still has the revoked key.
pub(super) fn of_init() -> (Site, Running) {
    let mut site = cluster_of(1, Path::new(PROGRAM));
    let mut archiver =
        start_archiver(&site, "cp cluster.yaml first.yaml; PAXOSD_CONFIG=first.yaml");
    add(&mut site, "127.0.0.12 127.0.0.13 --add", "machine2");
    sh(&site, "mv paxosd-cluster/machine3 .");
    launch(&mut site, Path::new(PROGRAM), "machine3");
    site.wait_for_members(&[1, 2, 3]);
    archiver.wait_until(|log| log.contains(GROWN));
    add(&mut site, "127.0.0.14 --replace machine1", "machine4");
    fs::copy(site.path(ADMIN_FILE), site.path("cluster.yaml")).unwrap();
    site.wait_for_members(&[2, 3, 4]);
    site.kill("machine1");
    sh(
        &site,
        "cp -r machine[2-4] paxosd-cluster 2>/dev/null || :; rm -r paxosd-cluster/*/data
         cd paxosd-cluster/admin; cp token ../../revoked
         paxosd token | tee node.key >../../revoked.key
         sed -i 's|^api:$|&\\n  node_key_file: ./node.key|' cluster.yaml
         paxosd token second --may read,write,administer --file tokens.yaml > new; mv new token
         sed -i '/\"admin\"/d' tokens.yaml
         for it in ../../machine[2-4]; do cp node.key tokens.yaml cluster.yaml $it; done",
    );
    let works = |file| reads(&site, "true", file);
    site.wait("the first key counts", || REVOKED.map(works) == [false, true]);
    sh(&site, "paxosd token | tee machine[2-4]/node.key");
    site.wait("the key is replaced", || !works("revoked.key") && works("machine2/node.key"));
    site.wait_for("why", "All is well.");
    (site, archiver)
}

/// `fired` has a revoked token, and `today` a valid one. The members are `b`, `c` and `d`. The
/// folder `first` has the secrets of the first day: the key of the nodes, or all certificates.
pub(super) fn of_flags(scheme: &'static str) -> (Group, Running) {
    let mut group = Group::of::<1>(scheme);
    let mut archiver = start_archiver(&group.site, &calling(&group));
    group.grow(&["b", "c"]);
    archiver.wait_until(|log| log.contains(GROWN));
    group.remove(0);
    // A drill gets the address that the archiver was given.
    let (port, peer_port) = group.free.pop().unwrap();
    let line = format!("etcd {}", Member::at("drill".into(), (scheme, port, peer_port), "").flags);
    let mut drill = group.site.command("export PAXOSD__CLUSTER__NAME=etcd-drill", &line);
    group.site.spawn("drill", &mut drill);
    group.grow(&["d"]);
    if scheme == "https" {
        replace_authorities(&group);
    } else {
        sh(
            &group.site,
            "mkdir first; cp b.etcd/node.key first; paxosd token | tee ?.etcd/node.key",
        );
    }
    group.site.wait("the first secret is void", || peers_admit(&group, "first") == 0);
    group.wait_until_healthy();
    let users = "for it in fired today; do paxosd users add $it --may read >$it; done";
    sh(&group.site, &format!("{}; {users}; paxosd users revoke fired", calling(&group)));
    (group, archiver)
}

/// The manual's three steps for a CA of one's own. All members read the same files.
fn replace_authorities(group: &Group) {
    let site = &group.site;
    sh(site, &format!("mkdir first next; cp peer* client* first; cd next; {CERTIFY}"));
    sh(site, "for it in *-ca.crt; do cat next/$it >>$it; done");
    site.wait("both CAs count", || peers_admit(group, "next") == 3);
    sh(site, "cp next/peer.* next/client.* .");
    let shows_next = |port| curl(site, port, "--cacert next/client-ca.crt") == "200";
    site.wait("the certificates are new", || group.members.iter().all(|it| shows_next(it.port)));
    sh(site, "cp next/*-ca.crt .");
}

/// How many peer ports take the secret of the nodes that is in `folder`.
pub(super) fn peers_admit(group: &Group, folder: &str) -> usize {
    let admits = |port| {
        if group.scheme == "https" {
            let files =
                format!("--cacert peer-ca.crt -E {folder}/peer.crt --key {folder}/peer.key");
            return curl(&group.site, port, &files) == "200";
        }
        let key = fs::read_to_string(group.site.path(folder).join("node.key")).unwrap();
        let header = format!("authorization: Bearer {}", key.trim());
        // This call needs no address proof, and so tests only the key.
        let status = raw::call(port, "GET", "/peer/users", &[&header], b"").status;
        assert_matches!(status, 200 | 403, "a peer port answers a key with {status}");
        status == 200
    };
    group.members.iter().filter(|it| admits(it.peer_port)).count()
}

/// The status of a read with TLS.
fn curl(site: &Site, port: u16, options: &str) -> String {
    let quiet = "-s --noproxy '*' -o /dev/null -w '%{http_code}'";
    sh(site, &format!("curl {quiet} {options} https://127.0.0.1:{port}/keys || :"))
}

/// Whether the token in `file` may read. It fails if the cluster does not answer.
pub(super) fn reads(site: &Site, before: &str, file: &str) -> bool {
    let before = format!("{before}; export PAXOSD_TOKEN_FILE={file}");
    let output = site.run_after(&before, "keys list --timeout-ms 60000");
    assert!(output.status.success() || text(&output).contains("401"), "{output:?}");
    output.status.success()
}

/// The commands of the shell that let paxosd call the first member.
pub(super) fn calling(group: &Group) -> String {
    let ca = if group.scheme == "https" { "PAXOSD_CA_FILE=client-ca.crt" } else { "" };
    let url = group.url(group.members[0].port);
    format!("unset PAXOSD_CONFIG; export PAXOSD_ENDPOINTS={url} {ca}")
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
