//! A cluster whose machines each have a network namespace, so that their packets can be delayed,
//! dropped and counted. It needs root.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use testkit::distant::{Network, PORT, TEN_NODES, address, ten_nodes_file};
use testkit::process::run_arguments;
use tokio::time::{Instant, sleep, timeout};

use super::distant::MemberFlags;
use super::programs::Programs;
use super::{RETRY, START_TIMEOUT, etcd};
use crate::host::server::Server;
use crate::plan::system::System;
use crate::wire::etcd::Client;

/// The numbers of the machines of a cluster with three members.
pub(crate) const MACHINES: [u8; 3] = [1, 2, 3];

const PEER_PORT: u16 = 7001;

/// How long one attempt to reach a starting machine may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// The thread that creates it is in its network until the cluster is dropped.
pub(crate) struct Cluster {
    /// Declared before the network, so that the servers end first.
    servers: BTreeMap<u8, Server>,
    /// The program and the arguments of each machine.
    commands: BTreeMap<u8, Vec<OsString>>,
    pub(crate) network: Network,
    dir: PathBuf,
}

impl Cluster {
    /// Three members with etcd's flags, of which none runs yet.
    pub(crate) fn three(system: System, programs: &Programs, dir: &Path) -> Result<Self> {
        let peer = |machine| SocketAddr::from((address(machine), PEER_PORT));
        let list = MACHINES.map(|machine| format!("m{machine}=http://{}", peer(machine))).join(",");
        let command = |machine| {
            let flags = MemberFlags {
                name: &format!("m{machine}"),
                client: client_address(machine),
                peer: peer(machine),
                advertised_peer: peer(machine),
                initial_cluster: &list,
            };
            (machine, flags.command(system, programs, dir))
        };
        Self::new(MACHINES.map(command).into(), dir)
    }

    /// The ten nodes of paxosd, of which none runs yet. A node's id is the number of its machine.
    pub(crate) fn ten(programs: &Programs, dir: &Path) -> Result<Self> {
        let file = dir.join("cluster.yaml");
        let command = |name| {
            let words = [programs.paxosd.as_os_str()].into_iter().chain(run_arguments(&file, name));
            words.map(OsString::from).collect()
        };
        let cluster = Self::new((1..).zip(TEN_NODES.map(command)).collect(), dir)?;
        let data_dir = serde_json::to_string(&dir.join("data"))?;
        fs::write(&file, format!("data_dir: {data_dir}\n{}", ten_nodes_file()))?;
        Ok(cluster)
    }

    fn new(commands: BTreeMap<u8, Vec<OsString>>, dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir.join("data"))?;
        let network = Network::new(commands.len().try_into()?)?;
        Ok(Self { servers: BTreeMap::new(), commands, network, dir: dir.to_owned() })
    }

    /// Starts all machines, and waits until each of the `clients` takes a put.
    pub(crate) async fn start(&mut self, clients: &[u8]) -> Result<()> {
        for machine in self.commands.keys().copied().collect::<Vec<_>>() {
            self.start_machine(machine)?;
        }
        for &machine in clients {
            self.wait_for_a_put(machine).await?;
        }
        Ok(())
    }

    /// Stops `machine` with SIGTERM, starts it again, and waits until it takes a put.
    pub(crate) async fn restart(&mut self, machine: u8) -> Result<()> {
        self.remove(machine)?.stop(&[]).await?;
        self.start_machine(machine)?;
        self.wait_for_a_put(machine).await
    }

    pub(crate) async fn kill(&mut self, machine: u8) -> Result<()> {
        self.remove(machine)?.kill().await
    }

    pub(crate) fn pid(&self, machine: u8) -> Result<u32> {
        self.servers.get(&machine).map(Server::pid).context("the machine does not run")
    }

    /// Waits until one of three members leads, and returns its number.
    pub(crate) async fn leader(&mut self) -> Result<u8> {
        let began = Instant::now();
        loop {
            for machine in MACHINES {
                let leads = timeout(ATTEMPT_TIMEOUT, etcd::leads(client_address(machine))).await;
                if leads == Ok(true) {
                    return Ok(machine);
                }
            }
            self.pause_before_retry(began, "nobody leads").await?;
        }
    }

    /// Fails if a server has ended by itself.
    pub(crate) fn check(&mut self) -> Result<()> {
        self.servers.values_mut().try_for_each(Server::check)
    }

    fn start_machine(&mut self, machine: u8) -> Result<()> {
        let command = self.commands.get(&machine).context("there is no such machine")?;
        let [program, namespace] = self.network.command_prefix(machine);
        let words = [namespace.into()].into_iter().chain(command.iter().cloned());
        let name = format!("m{machine}");
        let log = self.dir.join(format!("{name}.log"));
        self.servers.insert(machine, Server::start(&name, log, Path::new(&program), words)?);
        Ok(())
    }

    fn remove(&mut self, machine: u8) -> Result<Server> {
        self.servers.remove(&machine).context("the machine does not run")
    }

    async fn wait_for_a_put(&mut self, machine: u8) -> Result<()> {
        let began = Instant::now();
        loop {
            let client = Client::new(client_address(machine));
            let put = client.put(Bytes::from_static(b"ready"), Bytes::new());
            if matches!(timeout(ATTEMPT_TIMEOUT, put).await, Ok(Ok(_))) {
                return Ok(());
            }
            self.pause_before_retry(began, "a machine takes no put").await?;
        }
    }

    /// Fails with `problem` if the wait that `began` then has lasted too long.
    async fn pause_before_retry(&mut self, began: Instant, problem: &str) -> Result<()> {
        self.check()?;
        ensure!(began.elapsed() < START_TIMEOUT, "{problem}; see {}", self.dir.display());
        sleep(RETRY).await;
        Ok(())
    }
}

/// Where `machine` takes calls.
pub(crate) fn client_address(machine: u8) -> SocketAddr {
    (address(machine), PORT).into()
}
