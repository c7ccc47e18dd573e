//! `paxosd why` names a slow disk, a process that stalls, a lossy link and a failing DNS, and says
//! that all is well again once the cause is gone.

use crate::machines::slow::{SLOW_SYNCS, in_namespaces};

/// Defines the steps of a test, for three machines in a network of their own. `form` starts them,
/// and preloads its argument into m3. `why` waits until the command says a pattern.
const STEPS: &str = r#"
ip link set lo up
printf 'data_dir: data\nelection: {timeout_ms: 1000}\nmachines:\n' >cluster.yaml
for n in 1 2 3; do
    echo "127.0.0.$n m$n.test" >>hosts
    echo "  - {name: m$n, host: m$n.test, number: $n}" >>cluster.yaml
done
echo 'hosts: files' >nsswitch.conf
for it in hosts nsswitch.conf; do mount --bind $it /etc/$it; done
start() {
    PAXOSD__LISTEN_ADDRESS=127.0.0.$1 "$PAXOSD" run --config cluster.yaml --name m$1 2>>m$1.log &
}
put() { until "$PAXOSD" keys put a 1 --url http://127.0.0.$1:6001 >&2; do sleep 0.5; done; }
why() {
    until "$PAXOSD" why --url http://127.0.0.1:6001 2>&1 | tee said | grep -q "$1"; do
        cat said >&2; sleep 1
    done
    cat said
}
metric() { "$PAXOSD" get "$1" /metrics --url http://127.0.0.1:6001 | grep "^paxosd_$2"; }
form() {
    start 1; start 2
    export LD_PRELOAD=$1; start 3; pid3=$!; unset LD_PRELOAD
    put 1; put 2; put 3
    why 'All is well'
}
"#;

/// Nobody writes, so only the probes of the disk can notice the change.
const SLOW_DISK: &str = r"
cc -w -shared -fPIC -o slow.so slow.c
form ./slow.so
echo 300 >delay
why 'The disk of acceptor3 on m3'
metric acceptor3 disk_sync_recent_seconds
echo 0 >delay
why 'All is well'
";

/// The process runs for a tenth of the time, in the periods of a container's CPU limit.
const STALLS: &str = r"
form
touch stall
while [ -e stall ]; do
    kill -STOP $pid3; sleep 0.09; kill -CONT $pid3; sleep 0.01
done &
why 'm3 stalls'
metric client3 timer_delay_seconds
rm stall
why 'All is well'
";

/// The process freezes now and then, as under a hypervisor that pauses it.
const PAUSES: &str = r"
form
for pause in 1 2 3; do
    kill -STOP $pid3; sleep 2.5; kill -CONT $pid3; sleep 1
done
why 'm3 stalls'
metric client3 recent_pauses
";

const PACKET_LOSS: &str = r#"
form
nft 'table ip test { chain in { type filter hook input priority 0;
    ip daddr 127.0.0.3 tcp dport 7001 numgen inc mod 5 == 0 drop; }; }'
while :; do put 1; put 2; sleep 0.2; done 2>/dev/null &
why 'The link.* m3 .*of the packets'
for n in 1 2; do metric client$n 'packet_loss_ratio{to="m3"}'; done
nft delete table ip test
why 'All is well'
"#;

/// With an empty hosts file, glibc reports "no such name". It reports the same while the name
/// servers are down, if `nsswitch.conf` has another source after `dns`.
const DNS_OUTAGE: &str = r"
form
cp hosts all-hosts; : >hosts
nft 'table ip test { chain in { type filter hook input priority 0;
    tcp dport 7001 reject with tcp reset; }; }'
for n in 1 2 3; do until grep -q 'outbound link is lost' m$n.log; do sleep 0.2; done; done
nft delete table ip test
put 1; put 2; put 3
why 'The DNS has no address for m.*the last known addresses'
kill -KILL $pid3
why 'The host m3.test does not resolve'
cat all-hosts >hosts; start 3
why 'All is well'
";

#[test]
#[ignore = "needs unshare -rn, ip and cc"]
fn a_slow_disk_is_named_even_without_writes() {
    let said = run(&format!("cat >slow.c <<'END'\n{SLOW_SYNCS}\nEND\n{SLOW_DISK}"));
    assert!(said.contains("ms for a sync.") && said.contains("what else uses this disk"), "{said}");
    assert!(largest_value(&said, "disk_sync_recent_seconds") >= 0.3, "{said}");
}

#[test]
#[ignore = "needs unshare -rn and ip"]
fn a_process_that_runs_for_a_tenth_of_the_time_is_named() {
    let said = run(STALLS);
    assert!(said.contains("ms late") && said.contains("CPU limit"), "{said}");
    assert!(largest_value(&said, "timer_delay_seconds") >= 0.01, "{said}");
}

#[test]
#[ignore = "needs unshare -rn and ip"]
fn a_process_that_freezes_again_and_again_is_named() {
    let said = run(PAUSES);
    assert!(largest_value(&said, "recent_pauses") >= 3.0, "{said}");
}

#[test]
#[ignore = "needs unshare -rn, ip and nft"]
fn a_link_that_loses_packets_is_named() {
    let said = run(PACKET_LOSS);
    assert!(
        said.contains("Check the network cards") && !said.contains("m1 and m2 loses"),
        "{said}"
    );
    assert!(largest_value(&said, "packet_loss_ratio") >= 0.01, "{said}");
}

#[test]
#[ignore = "needs unshare -rn, ip and nft"]
fn machines_link_again_while_their_names_do_not_resolve() {
    let said = run(DNS_OUTAGE);
    assert!(said.contains("Let the nodes run") && said.contains("m3 is down"), "{said}");
}

fn run(script: &str) -> String {
    let said = in_namespaces(&format!("{STEPS}{script}"));
    eprintln!("{said}");
    said
}

/// Returns the largest value of `metric` that a script has printed.
fn largest_value(said: &str, metric: &str) -> f64 {
    let lines = said.lines().filter(|line| line.starts_with(&format!("paxosd_{metric}")));
    lines.map(|line| line.rsplit_once(' ').unwrap().1.parse().unwrap()).fold(0.0, f64::max)
}
