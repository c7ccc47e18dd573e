//! Flags of public set-ups of etcd do what they say.

use super::etcd_flags::shell;
use super::logins::start;
use super::member::Member;
use super::site::Site;

const READY: &str = "ready to serve client requests";

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_member_serves_only_grpc_at_a_unix_socket_also_after_a_crash() {
    let mut site = Site::new();
    let [mut member] = Member::all(&mut site, "m", "http");
    member.flags = "--listen-client-urls unix://s:1 --advertise-client-urls unix://s:1 \
                    --listen-peer-urls http://127.0.0.1:0 --enable-grpc-gateway=false"
        .to_owned();
    for (line, wanted) in [("put a kept", "OK"), ("get a", "kept"), ("member list", "unix://s:1")] {
        member.start(&mut site, "");
        site.wait("it is ready", || site.log("m1").contains(READY));
        assert!(shell(&site, &format!("etcdctl --endpoints unix://s:1 {line}")).contains(wanted));
        let json =
            shell(&site, "curl -s --noproxy '*' --unix-socket s:1 -d {} localhost/v3/kv/range");
        assert!(json.contains("only over gRPC"), "{json}");
        site.kill("m1");
    }
}

#[test]
#[ignore = "needs openssl and curl"]
fn all_members_move_to_automatic_tls_with_fewer_suites() {
    let mut site = Site::new();
    let [mut a, mut b] = start(&mut site, "");
    a.put(&site);
    for (member, more) in [
        (&mut a, "--cipher-suites TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"),
        (&mut b, "--tls-min-version TLS1.3"),
    ] {
        site.kill(&member.name);
        member.flags = member.flags.replace("http:", "https:");
        member.start(&mut site, &format!("--auto-tls --peer-auto-tls {more}"));
    }
    site.wait("both are ready", || ["m1", "m2"].iter().all(|it| site.log(it).contains(READY)));
    for (port, options, status) in [
        (a.port, "--tls-max 1.2", "200"),
        (a.port, "--tls-max 1.2 --ciphers AESGCM", "000"),
        (b.port, "", "200"),
        (b.port, "--tls-max 1.2", "000"),
        (b.peer_port, "", "403"),
        (b.peer_port, "--cert m1.etcd/auto-cert.pem --key m1.etcd/auto-key.pem", "000"),
    ] {
        let curl = format!(
            "curl -sk --noproxy '*' -o answer -w '%{{http_code}}' {options} \
             https://127.0.0.1:{port}/keys/a || :"
        );
        assert_eq!(shell(&site, &curl), status, "{port} {options}");
    }
}
