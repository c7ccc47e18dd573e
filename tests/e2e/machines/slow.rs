//! Three members with slow disks, slow links, a slow DNS, or faulty devices between them.

use std::fs;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use super::etcd_flags::shell;
use super::group::Group;
use super::logins::must;
use super::member::Member;
use super::site::{Site, text};
use crate::security::permissions::base64;

/// Each sync waits for the milliseconds in the file `delay`.
pub(crate) const SLOW_SYNCS: &str = r#"#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>
int fdatasync(int file) {
    int ms = 0;
    FILE *delay = fopen("delay", "r");
    if (delay) { fscanf(delay, "%d", &ms); fclose(delay); }
    usleep(ms * 1000);
    return syscall(SYS_fdatasync, file);
}"#;

/// Starts three machines in a network of their own. Their names are only in the hosts file.
const MACHINES: &str = r#"
ip link set lo mtu 9000 up
printf 'data_dir: data\nelection: {timeout_ms: 1000}\nmachines:\n' >cluster.yaml
for n in 1 2 3; do
    echo "127.0.0.$n m$n.test" >>hosts
    echo "  - {name: m$n, host: m$n.test, number: $n}" >>cluster.yaml
done
echo 'hosts: dns files' >nsswitch.conf
printf 'nameserver 127.0.0.1\nsearch .\noptions timeout:3 attempts:1\n' >resolv.conf
for it in hosts nsswitch.conf resolv.conf; do mount --bind $it /etc/$it; done
start() {
    PAXOSD__LISTEN_ADDRESS=127.0.0.$1 "$PAXOSD" run --config cluster.yaml --name m$1 2>>m$1.log &
}
put() { until "$PAXOSD" keys put a 1 --url http://127.0.0.$1:6001 >&2; do sleep 0.5; done; }
for n in 1 2 3; do start $n; done
for n in 1 2 3; do put $n; done
"#;

const DEAD_NAME_SERVER: &str = r#"
nft 'table ip test { chain in { type filter hook input priority 0; udp dport 53 drop; }; }'
"$PAXOSD" keys put a 2 --url http://m1.test:6001 --timeout-ms 2000
"$PAXOSD" why --url http://m1.test:6001 | grep 'The DNS needs seconds' >&2
kill $!; wait $! || :
start 3; put 3
"$PAXOSD" why --config cluster.yaml || :
echo 'hosts: files' >nsswitch.conf; : >hosts
"$PAXOSD" status --config cluster.yaml || :
"#;

/// All links between the machines share 40 Mbit/s.
const BULK_WRITES: &str = r#"
tc qdisc add dev lo root handle 1: htb
tc class add dev lo parent 1: classid 1:1 htb rate 40mbit quantum 9100
tc qdisc add dev lo parent 1:1 bfifo limit 250000
tc filter add dev lo prio 1 u32 match ip dport 7001 0xffff flowid 1:1
for n in 1 2 3; do
    ctl="etcdctl --endpoints 127.0.0.$n:6001 lease"
    { $ctl keep-alive $($ctl grant 10 | cut -d' ' -f2) >&2 || :; echo lost; } &
done
sleep 1; head -c 1000000 /dev/urandom >value
for n in $(seq 16); do
    while sleep 0.5; do etcdctl --endpoints 127.0.0.2:6001 put big <value 2>&- || :; done &
done
sleep 25
"#;

#[test]
#[ignore = "needs cc"]
fn slow_disks_stop_neither_puts_beside_a_lease_nor_an_election() {
    let mut site = Site::new();
    fs::write(site.path("slow.c"), SLOW_SYNCS).unwrap();
    shell(&site, "cc -w -shared -fPIC -o slow.so slow.c");
    let members = Member::all::<3>(&mut site, "m", "http");
    for Member { name, flags, .. } in &members {
        site.spawn(
            name,
            &mut site.command("export LD_PRELOAD=./slow.so", &format!("etcd {flags}")),
        );
    }
    let mut group = Group::running(site, members.into(), "http");
    let server = group.members[0].serving(&group.site);
    must(&server, "lease/grant", &json!({ "TTL": 600 }));
    fs::write(group.site.path("delay"), "700").unwrap();
    (0..6).for_each(|_| group.members[0].put(&group.site));
    group.why("ms for a sync");

    fs::write(group.site.path("delay"), "9000").unwrap();
    group.why("Writes time out, because a sync takes");

    fs::write(group.site.path("delay"), "1600").unwrap();
    let leader = group.members.remove(group.leader());
    group.site.kill(&leader.name);
    wait_for_a_put(&group);
}

#[test]
#[ignore = "needs unshare -rn, tc and etcdctl"]
fn holders_keep_their_leases_beside_bulk_writes() {
    let said = with_machines(BULK_WRITES);
    assert!(said.contains("OK") && !said.contains("lost"), "{said}");
}

#[test]
#[ignore = "needs unshare -rn, ip and nft"]
fn a_machine_comes_back_while_each_lookup_takes_seconds() {
    let said = with_machines(DEAD_NAME_SERVER);
    assert!(said.contains("The DNS needs seconds") && !said.contains("Restart"), "{said}");
    assert!(said.contains("no node could be asked") && !said.contains("Start"), "{said}");
}

#[test]
fn a_bit_that_flips_between_machines_is_not_stored() {
    let has_flipped = AtomicBool::new(false);
    let (group, _relays) = Group::behind(move |chunk, _| {
        let place = chunk.windows(8).position(|it| it == b"pay 1000");
        if let Some(at) = place.filter(|_| !has_flipped.swap(true, Ordering::Relaxed)) {
            chunk[at + 4] = b'9';
        }
        Duration::ZERO
    });
    let put = json!({ "key": "YQ==", "value": base64("pay 1000") });
    must(&group.members[(group.leader() + 1) % 3].serving(&group.site), "kv/put", &put);
    for member in &group.members {
        let found = must(&member.serving(&group.site), "kv/range", &json!({ "key": "YQ==" }));
        assert_eq!(found["kvs"][0]["value"], put["value"]);
    }
    group.why("The network has changed bytes");
}

#[test]
fn links_that_die_behind_a_proxy_are_dialled_again() {
    static CUT_AT: OnceLock<Instant> = OnceLock::new();
    let (group, _relays) = Group::behind(|_, opened| {
        Duration::from_secs(if CUT_AT.get().is_some_and(|at| opened < *at) { 600 } else { 0 })
    });
    CUT_AT.set(Instant::now()).unwrap();
    wait_for_a_put(&group);
    assert!(["m1", "m2", "m3"].iter().any(|it| group.site.log(it).contains("the peer is silent")));
}

#[test]
fn status_and_the_metrics_show_the_round_trips() {
    let (group, _relays) = Group::behind(|_, _| Duration::from_millis(10));
    let url = group.url(group.members[0].port);
    group.site.wait_for(&format!("status --url {url}"), "Round trips from the leader: m1 ");
    group.site.wait_until(&format!("get proposer1 /metrics --url {url}"), |text| {
        let name = "paxosd_round_trip_seconds{to=\"acceptor2\"} ";
        text.lines().find_map(|it| it.strip_prefix(name)?.parse().ok()) >= Some(0.02)
    });
}

fn wait_for_a_put(group: &Group) {
    let put = || group.members[0].server(&group.site).ask("/v3/kv/put", &json!({ "key": "YQ==" }));
    group.site.wait("a put works", || put()["error"].is_null());
}

fn with_machines(script: &str) -> String {
    in_namespaces(&format!("{MACHINES}{script}"))
}

/// What `script` prints, with a network, mounts and processes of its own. It must succeed.
pub(crate) fn in_namespaces(script: &str) -> String {
    let (site, mut command) = (Site::new(), Command::new("timeout"));
    command.args(["-s", "KILL", "120", "unshare", "-rnmp", "--kill-child", "--mount-proc"]);
    command.args(["sh", "-ec", script]).current_dir(site.path("")).env("no_proxy", "*");
    let output = command.env("PAXOSD", env!("CARGO_BIN_EXE_paxosd")).output().unwrap();
    assert!(output.status.success(), "{}\n{}", text(&output), site.log("m3"));
    String::from_utf8(output.stdout).unwrap()
}
