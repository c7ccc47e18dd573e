//! Three members with etcd's flags, with a delay between them and slower syncs.

use std::ffi::OsString;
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

/// The flags of etcd that place one member. paxosd takes the same.
pub(super) struct MemberFlags<'a> {
    pub(super) name: &'a str,
    pub(super) client: SocketAddr,
    /// Where it listens for the other members, and where they call it.
    pub(super) peer: SocketAddr,
    pub(super) advertised_peer: SocketAddr,
    pub(super) initial_cluster: &'a str,
}

impl MemberFlags<'_> {
    /// The program of `system` and its arguments. The member keeps its data below `dir`/data.
    pub(super) fn command(&self, system: System, programs: &Programs, dir: &Path) -> Vec<OsString> {
        let Self { name, client, peer, advertised_peer, initial_cluster } = self;
        let (program, verb) = match system.product() {
            Product::Paxosd => (&programs.paxosd, "etcd"),
            Product::Etcd | Product::Zookeeper => (&programs.etcd, ""),
        };
        let flags = format!(
            "{verb} --name {name} --listen-client-urls http://{client} --advertise-client-urls \
             http://{client} --listen-peer-urls http://{peer} --initial-advertise-peer-urls \
             http://{advertised_peer} --initial-cluster {initial_cluster} --data-dir"
        );
        let mut words = vec![program.into()];
        words.extend(flags.split_whitespace().map(OsString::from));
        words.push(dir.join("data").join(name).into());
        words
    }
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
    // No library can slow the calls of a Go program. With -D, the member keeps its process id.
    let slow = format!(
        "-D -f --seccomp-bpf -o /dev/null -e signal=none -e trace=fsync,fdatasync \
         -e inject=fsync,fdatasync:delay_exit={}",
        sync.as_micros()
    );
    let launch = |(name, address, peer, relay): (String, SocketAddr, SocketAddr, Relay)| {
        let flags = MemberFlags {
            name: &name,
            client: address,
            peer,
            advertised_peer: relay.address(),
            initial_cluster: &list.join(","),
        };
        let command = flags.command(system, programs, dir);
        let words = slow.split_whitespace().map(OsString::from).chain(command);
        let log = dir.join(format!("{name}.log"));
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
