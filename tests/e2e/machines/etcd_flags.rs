//! Machines on one host that start with the command lines of etcd.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::http::Http;

use super::logins::{must, start};
use super::member::Member;
use super::site::{Site, text};
use crate::backups::backup_files::done;
use crate::security::permissions::users_of_etcd::compare_users;

/// One CA and one certificate for the callers' ports, and others for the peer ports.
pub(crate) const CERTIFY: &str = "for port in client peer; do
    new='openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    $new -subj /CN=$port-ca -keyout $port-ca.key -out $port-ca.crt
    $new -subj /CN=$port -keyout $port.key -out $port.crt -CA $port-ca.crt -CAkey $port-ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
done";

pub(crate) fn shell(site: &Site, script: &str) -> String {
    done(&Command::new("sh").args(["-ec", script]).current_dir(site.path("")).output().unwrap())
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_same_flags_start_three_of_each_that_answer_the_same() {
    for scheme in ["http", "https"] {
        let mut site = Site::new();
        shell(&site, CERTIFY);
        let [theirs, ours] = ["e", "p"].map(|prefix| Member::all::<3>(&mut site, prefix, scheme));
        for (theirs, ours) in theirs.iter().zip(&ours) {
            theirs.start_program(&mut site, Path::new("etcd"), "");
            ours.start(&mut site, "");
        }
        compare_users(theirs[0].serving(&site), [ours[0].serving(&site), ours[2].serving(&site)]);
    }
}

#[test]
fn members_keep_their_first_list_and_a_wiped_one_joins_again() {
    let mut site = Site::new();
    let systemd = UnixDatagram::bind(site.path("systemd")).unwrap();
    let members @ [a, b, c] = &Member::all(&mut site, "m", "http");
    for member in members {
        member.start(&mut site, "");
    }
    a.put(&site);
    systemd.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    assert_eq!(systemd.recv(&mut [0; 20]).unwrap(), "READY=1".len());
    let (server, url) = (a.serving(&site), |port| json!([format!("http://127.0.0.1:{port}")]));
    site.wait("the list has the URLs of the last member", || {
        let last: &Value = &server.ask("/v3/cluster/member/list", &json!({}))["members"][2];
        last["clientURLs"] == url(c.port) && last["peerURLs"] == url(c.peer_port)
    });

    site.kill("m3");
    fs::remove_dir_all(site.path("m3.etcd")).unwrap();
    c.start(&mut site, "--initial-cluster-state existing");
    site.wait("it is healthy", || c.status_of("/health") == Some(200));
    assert_eq!(c.status_of("/acceptor/health"), Some(200), "it does not vote yet");
    c.assert_has_key(&site);
    site.wait_for("why --config m1.etcd/from-flags.yaml", "All is well.");
    site.wait_for(&format!("why --url http://127.0.0.1:{}", a.port), "All is well.");

    site.kill("m1");
    site.kill("m2");
    assert_eq!([c.status_of("/health"), c.status_of("/readyz")], [Some(503); 2]);
    assert_eq!(c.status_of("/livez"), Some(200));
    let alone = Http::default().to(c.port).get("/health?serializable=true").unwrap();
    assert_eq!(alone.json["health"], "true");
    b.start(&mut site, &format!("--initial-cluster m2=http://127.0.0.1:{}", b.peer_port));
    b.assert_has_key(&site);
    assert!(site.log("m2").contains("those of the first start count"));
    site.wait("it is healthy again", || c.status_of("/health") == Some(200));
}

#[test]
fn neither_a_dead_member_nor_one_without_a_vote_passes_for_healthy() {
    let mut site = Site::new();
    let [a, b, c] = &start(&mut site, "");
    c.put(&site);
    let url = format!("http://127.0.0.1:{}", c.port);
    let stored = || fs::read_to_string(site.path("m1.etcd/client-urls.json")).unwrap_or_default();
    site.wait("m1 has heard of m3", || stored().contains(&url));
    for name in ["m1", "m2", "m3"] {
        site.kill(name);
    }
    a.start(&mut site, "");
    b.start(&mut site, "");
    let listed = must(&a.serving(&site), "cluster/member/list", &json!({}));
    assert_eq!(listed["members"][2]["clientURLs"], json!([url]));
    site.wait_for("why --config m1.etcd/from-flags.yaml", "--initial-cluster-state");

    site.ok("members remove acceptor3 --config m1.etcd/from-flags.yaml");
    c.start(&mut site, "");
    let check =
        |member: &Member| member.serving(&site).ask("/v3/kv/range", &json!({ "key": "aGVhbHRo" }));
    site.wait("m3 fails the check", || check(c).to_string().contains("does not vote"));
    assert_eq!(check(a)["error"], Value::Null);
}

#[test]
fn the_flag_for_the_data_wins_over_the_image_but_passes_over_no_data() {
    let mut site = Site::new();
    let [member] = Member::all(&mut site, "m", "http");
    let line = format!("etcd {} --data-dir volume", member.flags);
    let in_image = |site: &Site| site.command("export PAXOSD__DATA_DIR=image", &line);
    site.spawn("m1", &mut in_image(&site));
    member.put(&site);
    site.kill("m1");
    assert!(!site.path("image").exists());

    shell(&site, "mkdir image; mv volume/acceptor1 volume/learner1 image; mkdir volume/learner1");
    let unset = site.command("true", &format!("{line} --print-config")).output().unwrap();
    assert!(text(&unset).contains("starts without data"), "{unset:?}");
    site.spawn("m1", &mut in_image(&site));
    member.assert_has_key(&site);
    site.wait("it warns", || site.log("m1").contains("move acceptor1 and learner1 to"));
    site.kill("m1");

    shell(&site, "cp -r image/learner1 volume");
    let refused = in_image(&site).output().unwrap();
    assert!(!refused.status.success() && text(&refused).contains("have data"), "{refused:?}");
}

#[test]
fn the_files_of_a_drill_work_without_its_variable() {
    let mut site = Site::new();
    let [member] = Member::all(&mut site, "m", "http");
    let drill = "export PAXOSD__CLUSTER__NAME=etcd-drill";
    let printed = site.run_after(drill, &format!("etcd {} --print-config", member.flags));
    assert!(done(&printed).contains("name: etcd-drill"), "{printed:?}");
    site.spawn("m1", &mut site.command(drill, &format!("etcd {}", member.flags)));
    member.put(&site);
    site.wait_for("why --config m1.etcd/from-flags.yaml", "All is well.");

    // Under another name, the file is an ordinary configuration with a file for the node key.
    site.ok("backup saved --config m1.etcd/from-flags.yaml");
    let ordinary = "export PAXOSD__CLUSTER__NAME=other PAXOSD__DATA_DIR=restored";
    let said = site.run_after(ordinary, "restore saved --config m1.etcd/from-flags.yaml --name m1");
    assert!(text(&said).contains("a replaced key works again"), "{said:?}");
}

#[test]
fn the_state_existing_forms_no_cluster() {
    let mut site = Site::new();
    let members: [_; 3] = Member::all(&mut site, "m", "http");
    for member in &members {
        member.start(&mut site, "--initial-cluster-state existing");
    }
    site.wait("all run", || members.iter().all(|it| it.status_of("/livez") == Some(200)));
    // A new cluster forms within a second or two.
    sleep(Duration::from_secs(4));
    site.wait_for(&format!("why --url http://127.0.0.1:{}", members[0].port), "waits to join");
    for (path, status) in [
        ("/health", 503),
        ("/readyz", 503),
        ("/health?serializable=true", 200),
        ("/learner/livez", 200),
    ] {
        assert_eq!(members.each_ref().map(|it| it.status_of(path)), [Some(status); 3], "{path}");
    }
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_data_of_an_etcd_moves_by_a_snapshot_into_a_new_directory() {
    let mut site = Site::new();
    let [member] = Member::all(&mut site, "m", "http");
    member.start_program(&mut site, Path::new("etcd"), "");
    member.put(&site);
    shell(&site, &format!("etcdctl --endpoints 127.0.0.1:{} snapshot save etcd.db", member.port));
    assert!(site.ok(&format!("etcd {} -help", member.flags)).contains("--print-config"));
    let beside = text(&site.run(&format!("etcd {} --data-dir new", member.flags)));
    assert!(beside.contains("listen at") && !site.path("new").exists(), "{beside}");
    site.kill("m1");

    fs::rename(site.path("m1.etcd"), site.path("old")).unwrap();
    let [first, second] = ["new", "existing"].map(|state| {
        site.ok(&format!("etcd {} --print-config > cluster.yaml", member.flags));
        site.ok("restore etcd.db --config cluster.yaml --name m1");
        member.start(&mut site, &format!("--initial-cluster-state {state}"));
        member.assert_has_key(&site);
        let status = Http::default().to(member.port).post("/v3/maintenance/status", &json!({}));
        site.kill("m1");
        fs::remove_dir_all(site.path("m1.etcd")).unwrap();
        status.unwrap().json["header"]["cluster_id"].take()
    });
    assert_ne!(first, second);
}

#[test]
#[ignore = "needs openssl and curl"]
fn each_port_takes_only_its_own_certificates_and_nobody_is_a_node_among_callers() {
    let mut site = Site::new();
    shell(&site, CERTIFY);
    let [member] = Member::all(&mut site, "m", "https");
    let (port, peer_port, monitor) = (member.port, member.peer_port, site.monitor_port);
    // kubeadm has one CA for both ports.
    let more = "--client-cert-auth --trusted-ca-file peer-ca.crt --listen-metrics-urls";
    member.start(&mut site, &format!("{more} http://127.0.0.1:{monitor}"));
    site.wait("it is ready", || site.log("m1").contains("ready to serve client requests"));
    for (url, certificate, status) in [
        (format!("https://127.0.0.1:{port}/keys"), Some("peer"), "200"),
        (format!("https://127.0.0.1:{port}/keys"), Some("client"), "000"),
        (format!("https://127.0.0.1:{port}/keys"), None, "403"),
        (format!("http://127.0.0.1:{port}/keys"), None, "403"),
        (format!("https://127.0.0.1:{port}/gossip -d {{}}"), Some("peer"), "403"),
        (format!("https://127.0.0.1:{peer_port}/learner/peer/store"), Some("peer"), "200"),
        (format!("https://127.0.0.1:{peer_port}/keys"), None, "403"),
        (format!("https://127.0.0.1:{peer_port}/v3/auth/authenticate -d {{}}"), None, "403"),
        (format!("http://127.0.0.1:{monitor}/metrics"), None, "200"),
        (format!("http://127.0.0.1:{monitor}/learner/view-logs"), None, "403"),
    ] {
        let shown = certificate.map_or_default(|it| format!("--cert {it}.crt --key {it}.key"));
        // With HTTP/2, curl 7.88 drops a refusal that arrives before it has sent its body.
        let version = if url.contains(" -d ") { "--http1.1" } else { "" };
        let curl = format!(
            "curl -sk {version} --noproxy '*' -o answer -w '%{{http_code}}' {shown} {url} || :"
        );
        assert_eq!(shell(&site, &curl), status, "{url} {shown}");
    }

    // Authentication is not enabled, but the certificate names the caller.
    let curl = format!(
        "curl -sk --noproxy '*' --cert peer.crt --key peer.key https://127.0.0.1:{port}/keys/a"
    );
    let version = shell(&site, &format!("{curl} -X PUT -d 1 -o answer && {curl}"));
    assert!(version.contains(r#""caller":"peer""#), "{version}");
}
