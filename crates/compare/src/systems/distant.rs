//! Three members with etcd's flags, with a delay between them and slower syncs.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use testkit::relay::Relay;
use tokio::time::{Instant, sleep};

use super::programs::Programs;
use super::{RETRY, START_TIMEOUT, etcd};
use crate::host::server::{Server, free_ports, local};
use crate::plan::system::{Product, System};

/// It ends when it is dropped.
pub(crate) struct Member {
    pub(crate) server: Server,
    /// Where it takes calls.
    pub(crate) address: SocketAddr,
    _relay: Relay,
}

/// Starts the members in `dir`.
pub(crate) fn start(
    (system, programs): (System, &Programs),
    dir: &Path,
    (round_trip, sync): (Duration, Duration),
) -> Result<Vec<Member>> {
    std::fs::create_dir_all(dir.join("data"))?;
    let (ports, mut places, mut list) = (free_ports(6)?, Vec::new(), Vec::new());
    for (number, &[client, peer]) in ports.as_chunks().0.iter().enumerate() {
        let relay = Relay::start(local(peer), Arc::new(move |_, _| round_trip / 2))?;
        list.push(format!("m{number}=http://{}", relay.address()));
        places.push((format!("m{number}"), local(client), local(peer), relay));
    }
    let (program, verb) = match system.product() {
        Product::Paxosd => (&programs.paxosd, "etcd"),
        Product::Etcd | Product::Zookeeper => (&programs.etcd, ""),
    };
    // No library can slow the calls of a Go program. With -D, the member keeps its process id.
    let slow = format!(
        "-D -f --seccomp-bpf -o /dev/null -e signal=none -e trace=fsync,fdatasync \
         -e inject=fsync,fdatasync:delay_exit={}",
        sync.as_micros()
    );
    let launch = |(name, address, peer, relay): (String, SocketAddr, SocketAddr, Relay)| {
        let flags = format!(
            "{verb} --name {name} --listen-client-urls http://{address} --advertise-client-urls \
             http://{address} --listen-peer-urls http://{peer} --initial-advertise-peer-urls \
             http://{} --initial-cluster {} --data-dir",
            relay.address(),
            list.join(",")
        );
        let (data, log) = (dir.join("data").join(&name), dir.join(format!("{name}.log")));
        let [before, after] = [&slow, &flags].map(|it| it.split_whitespace().map(OsStr::new));
        let words = before.chain([program.as_os_str()]).chain(after).chain([data.as_os_str()]);
        let server = Server::start(&name, log, Path::new("strace"), words)?;
        Ok(Member { server, address, _relay: relay })
    };
    places.into_iter().map(launch).collect()
}

/// Waits for a leader, and makes it the first of the `members`.
pub(crate) async fn put_leader_first(members: &mut [Member]) -> Result<()> {
    let began = Instant::now();
    loop {
        let first = members.first_mut().context("a cluster has members")?;
        first.server.check()?;
        if etcd::leads(first.address).await {
            return Ok(());
        }
        ensure!(began.elapsed() < START_TIMEOUT, "nobody leads; {}", first.server.hint());
        members.rotate_left(1);
        sleep(RETRY).await;
    }
}
