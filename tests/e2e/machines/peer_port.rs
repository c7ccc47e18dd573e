//! With etcd's flags, the peer port admits only members, or a warning says who else could pass.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use super::etcd_flags::{CERTIFY, shell};
use super::group::Group;
use super::logins::{enable, start};
use super::member::Member;
use super::site::Site;
use crate::support::raw;

const WARNING: &str = "port gives all permissions";

/// Returns the headers with the key and the proof in the directory of `name`.
fn headers_from_disk_of(site: &Site, name: &str) -> [String; 2] {
    let read = |file| fs::read_to_string(site.path(&format!("{name}.etcd/{file}"))).unwrap();
    let key = format!("authorization: Bearer {}", read("node.key").trim());
    [key, format!("paxos-proof: {}", read("member.proof").trim())]
}

/// Returns the status of a read at `port`, with the key and the proof in the directory of `name`.
fn read_with_disk_of(site: &Site, name: &str, port: u16, has_proof: bool) -> u16 {
    let [key, proof] = headers_from_disk_of(site, name);
    let headers = [key.as_str(), proof.as_str()];
    raw::call(port, "GET", "/keys", &headers[..=usize::from(has_proof)], b"").status
}

#[test]
fn the_key_from_the_default_token_does_not_open_the_peer_port() {
    let mut site = Site::new();
    let [a, b] = &start(&mut site, "");
    enable(&a.serving(&site));
    for port in [a.peer_port, b.peer_port] {
        assert_eq!(read_with_disk_of(&site, "m1", port, false), 403);
        site.wait("a command may read", || read_with_disk_of(&site, "m1", port, true) == 200);
    }
    let said = site.wait_for("why --config m1.etcd/from-flags.yaml", "All is well");
    assert!(!said.contains(WARNING), "{said}");
}

#[test]
fn the_disk_of_a_removed_member_grants_nothing() {
    let mut group = Group::of::<3>("http");
    let ports = [0, 1].map(|at| group.members[at].peer_port);
    let read = |site: &Site| ports.map(|port| read_with_disk_of(site, "m3", port, true));
    group.site.wait("the member's disk counts", || read(&group.site) == [200; 2]);
    let [key, _] = headers_from_disk_of(&group.site, "m3");
    let mut ticket = None;
    group.site.wait("it has the ticket of m1", || {
        ticket = ticket_header(&group.site, "m3", 1);
        ticket.is_some()
    });
    let ticket = ticket.unwrap();
    let read_with_ticket = || raw::call(ports[0], "GET", "/keys", &[&key, &ticket], b"").status;
    assert_eq!(read_with_ticket(), 200);
    let mut watch = open_watch(&group.site, "m3", ports[0]);

    let removed = group.members.remove(2);
    group.must("remove", &json!({ "ID": group.listed(&removed)["ID"] }));
    group.site.wait("the disk is void", || read(&group.site) == [403; 2]);
    group.site.wait("the ticket is void", || read_with_ticket() == 403);
    // Reading fails at its timeout if the stream stays open.
    watch.read_to_end(&mut Vec::new()).unwrap();
    group.wait_until_healthy();
}

/// Returns the header with the ticket of the machine `number`, from the directory of `name`.
fn ticket_header(site: &Site, name: &str, number: u8) -> Option<String> {
    let book = fs::read_to_string(site.path(&format!("{name}.etcd/member.tickets"))).ok()?;
    let (_, ticket) = book.split_once(&format!(r#""{number}":"#))?;
    let (secret, _) = ticket.split_once(r#""secret":"#)?.1.split_once('}')?;
    Some(format!("paxos-proof: 1.{:x}", secret.parse::<u128>().ok()?))
}

/// Opens a stream of values at `port`, with the key and the proof in the directory of `name`.
fn open_watch(site: &Site, name: &str, port: u16) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let headers = headers_from_disk_of(site, name).join("\r\n");
    let request = "GET /learner/watch HTTP/1.1\r\nhost: x\r\nconnection: close";
    write!(stream, "{request}\r\n{headers}\r\n\r\n").unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

#[test]
fn the_key_alone_shows_no_values_in_a_report() {
    let group = Group::of::<1>("http");
    let member = &group.members[0];
    assert_eq!(raw::post(member.port, "/send", r#"{"value": "secret"}"#).status, 200);
    let [key, proof] = headers_from_disk_of(&group.site, "m1");
    let report = |headers: &[&str]| {
        raw::call(member.peer_port, "GET", "/learner/view-logs?limit=0&brief=true", headers, b"")
    };
    assert_eq!(read_with_disk_of(&group.site, "m1", member.peer_port, true), 200);
    group.site.wait("a member sees the value", || report(&[&key, &proof]).body.contains("secret"));
    // The key alone counts only once the learner knows that no users are enabled.
    group.site.wait("the key gets a report", || report(&[&key]).status == 200);
    let report = report(&[&key]).body;
    assert!(report.contains("recent_learned_values") && !report.contains("secret"), "{report}");
}

#[test]
#[ignore = "needs openssl and curl"]
fn a_new_member_is_told_that_the_others_do_not_allow_its_common_name() {
    let mut group = Group::of::<1>("https");
    let certify = "openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 \
                   -subj /CN=new -keyout new.key -out new.crt -CA peer-ca.crt -CAkey peer-ca.key \
                   -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
    shell(&group.site, certify);
    let restart_allowing = |group: &mut Group, names: &str| {
        group.site.kill("m1");
        group.members[0].start(&mut group.site, &format!("--peer-cert-allowed-cn {names}"));
    };
    restart_allowing(&mut group, "peer");
    group.wait_until_healthy();
    let (mut new, _) = group.announce("b", false);
    // The new member also calls an address at which nothing listens. That must not hide the cause.
    let unused_port = group.site.reserved.take();
    let unused = group.url(unused_port);
    new.flags = new.flags.replace("peer.", "new.").replace(",b=", &format!(",gone={unused},b="));
    group.start(new);
    for name in ["b", "m1"] {
        let names_cause = || group.site.log(name).contains("add `new` to that list on all members");
        group.site.wait(&format!("{name} logs the cause"), names_cause);
    }

    restart_allowing(&mut group, "peer,new");
    group.wait_until_healthy();
}

#[test]
#[ignore = "needs openssl and curl"]
fn the_certificate_of_a_team_stands_for_its_user_and_for_no_node() {
    let mut site = Site::new();
    let certify = |name: &str, key: &str| {
        format!(
            "openssl req -x509 -noenc -newkey {key} -subj /CN=Users/CN=ann -keyout {name}.key \
             -out {name}.crt -CA peer-ca.crt -CAkey peer-ca.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName='IP:127.0.0.1,DNS:*.a.test'"
        )
    };
    shell(&site, &[CERTIFY, &certify("ann", "rsa:2048"), &certify("short", "rsa:1024")].join("\n"));
    let [member] = Member::all(&mut site, "m", "https");
    member.start(&mut site, "");
    enable(&member.serving(&site));
    let get = |site: &Site, name: &str, port: u16, prefix: &str| {
        let curl = format!(
            "curl -sk --noproxy '*' --cert {name}.crt --key {name}.key \
             https://127.0.0.1:{port}/keys?prefix={prefix} || :"
        );
        serde_json::from_str::<Value>(&shell(site, &curl)).is_ok_and(|it| it["error"].is_null())
    };
    for (more, is_open) in [("", true), ("--peer-cert-allowed-cn other,peer", false)] {
        site.kill("m1");
        member
            .start(&mut site, &format!("--client-cert-auth --trusted-ca-file peer-ca.crt {more}"));
        site.wait("ann reads her keys", || get(&site, "ann", member.port, "a/"));
        assert!(
            !get(&site, "ann", member.port, "b/") && get(&site, "peer", member.peer_port, "b/")
        );
        assert_eq!(get(&site, "ann", member.peer_port, "b/"), is_open);
        site.wait("only an opening is logged", || site.log("m1").contains(WARNING) == is_open);
    }
    let old = "openssl s_client -cipher DEFAULT@SECLEVEL=0 -cert short.crt -key short.key -tls1_2";
    shell(&site, &format!("{old} -connect 127.0.0.1:{} </dev/null || :", member.port));
    site.wait("the reason is logged", || site.log("m1").contains("RSA key below 2048 bits"));
    site.kill("m1");
    member.start(
        &mut site,
        "--peer-cert-file ann.crt --peer-key-file ann.key --peer-cert-allowed-hostname p.a.test",
    );
    site.wait("a wildcard does not fit", || site.log("m1").contains("does not fit"));
}
