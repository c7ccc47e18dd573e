//! With etcd's flags, the peer port admits only members, or a warning says who else could pass.

use std::fs;

use serde_json::{Value, json};

use super::etcd_flags::{CERTIFY, shell};
use super::group::Group;
use super::logins::{enable, start};
use super::member::Member;
use super::site::Site;
use crate::support::raw;

const WARNING: &str = "port gives all permissions";

/// Returns the status of a read at `port`, with the key and the proof in the directory of `name`.
fn read_with_disk_of(site: &Site, name: &str, port: u16, has_proof: bool) -> u16 {
    let read = |file| fs::read_to_string(site.path(&format!("{name}.etcd/{file}"))).unwrap();
    let key = format!("authorization: Bearer {}", read("node.key").trim());
    let proof = format!("paxos-proof: {}", read("member.proof").trim());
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
    let removed = group.members.remove(2);
    group.must("remove", &json!({ "ID": group.listed(&removed)["ID"] }));
    group.site.wait("the disk is void", || read(&group.site) == [403; 2]);
    group.wait_until_healthy();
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
