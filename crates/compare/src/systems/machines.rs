//! The machines of a cluster of three processes, by their index: killed, wiped, started again and
//! looked at.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::Cluster;
use super::programs::Programs;
use crate::host::disk::bytes_in;
use crate::plan::system::Product;
use crate::wire::etcd::Client;
use crate::wire::http;
use crate::wire::messages::RangeRequest;

/// How long a machine may take until it serves.
const SERVE_TIMEOUT: Duration = Duration::from_mins(15);

/// How long one read may take meanwhile, and the pause between two.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const LOOK: Duration = Duration::from_millis(10);

impl Cluster {
    pub(crate) fn is_paxosd(&self) -> bool {
        self.system.product() == Product::Paxosd
    }

    /// Where each machine takes requests.
    pub(crate) fn doors(&self) -> &[SocketAddr] {
        &self.doors
    }

    /// The process of each machine.
    pub(crate) fn machines(&self) -> Vec<u32> {
        self.electors.iter().map(|elector| elector.pid).collect()
    }

    /// A machine that does not lead.
    pub(crate) async fn follower(&self) -> Result<usize> {
        let leader = self.leader().await?;
        self.machines().iter().rposition(|pid| *pid != leader).context("find a follower")
    }

    /// The size of the store as the status has it. For paxosd, these are its keys and history.
    pub(crate) async fn store_bytes(&self) -> Result<u64> {
        #[derive(Deserialize)]
        struct Status {
            #[serde(rename = "dbSize")]
            size: String,
        }
        let door = *self.doors.first().context("a cluster has nodes")?;
        let status = http::ask(door, ("POST", "/v3/maintenance/status"), b"{}").await;
        let status: Status = serde_json::from_slice(&status.context("ask for the status")?)?;
        status.size.parse().context("understand the size in the status")
    }

    /// The bytes of the files of the machine that has most.
    pub(crate) fn largest_disk(&self) -> Result<u64> {
        let mut largest = 0;
        for machine in 0..self.electors.len() {
            let mut dirs = vec![self.keys_dir(machine)?];
            if self.is_paxosd() {
                dirs.push(self.data().join(format!("acceptor{}", machine + 1)));
            }
            largest = largest.max(dirs.iter().map(|dir| bytes_in(dir)).sum::<Result<u64>>()?);
        }
        Ok(largest)
    }

    /// The directory in which `machine` keeps the keys: that of its learner, or of its member.
    pub(crate) fn keys_dir(&self, machine: usize) -> Result<PathBuf> {
        if self.is_paxosd() {
            Ok(self.data().join(format!("learner{}", machine + 1)))
        } else {
            Ok(self.data().join(self.member(machine)?.0))
        }
    }

    /// Ends the process of `machine` as `kill -9` does.
    pub(crate) async fn kill(&mut self, machine: usize) -> Result<()> {
        self.servers.get_mut(machine).context("no such machine")?.kill().await
    }

    /// Removes the keys of `machine`, which was killed. A member of etcd cannot come back without
    /// its directory, so it is removed from its cluster and added again.
    pub(crate) async fn wipe(&self, machine: usize) -> Result<()> {
        let dir = self.keys_dir(machine)?;
        fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
        if self.is_paxosd() { Ok(()) } else { self.renew_member(machine).await }
    }

    /// Starts `machine` again. Returns how long it takes until it answers a linearizable read of
    /// `key` from its own store.
    pub(crate) async fn restart(
        &mut self,
        programs: &Programs,
        machine: usize,
        key: Bytes,
    ) -> Result<Duration> {
        let started = Instant::now();
        let server = if self.is_paxosd() {
            super::paxosd::launch_machine(self, programs, machine + 1)?
        } else {
            self.launch_member(programs, machine, "existing")?
        };
        self.electors.get_mut(machine).context("no such machine")?.pid = server.pid();
        *self.servers.get_mut(machine).context("no such machine")? = server;
        let door = *self.doors.get(machine).context("no such machine")?;
        if self.is_paxosd() {
            let path = format!("/learner/keys/{}", String::from_utf8_lossy(&key));
            let read = async || http::ask(door, ("GET", &path), b"").await.is_ok();
            return self.serves(started, read).await;
        }
        let request = RangeRequest { key, ..Default::default() };
        let read = async || Client::new(door).range(&request).await.is_ok_and(|it| it.count == 1);
        self.serves(started, read).await
    }

    /// Lets `paxosd backup` write and check `file`.
    pub(crate) async fn back_up(&self, programs: &Programs, file: &Path) -> Result<()> {
        let door = self.doors.first().context("a cluster has nodes")?;
        let mut command = Command::new(&programs.paxosd);
        command.arg("backup").arg(file).args(["--url", &format!("http://{door}")]);
        let output = command.env_clear().kill_on_drop(true).output().await;
        let output = output.context("run paxosd backup")?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "paxosd backup: {}", said.trim());
        Ok(())
    }

    /// The time since `started` at which `read` succeeds.
    async fn serves(&self, started: Instant, read: impl AsyncFn() -> bool) -> Result<Duration> {
        while started.elapsed() < SERVE_TIMEOUT {
            if timeout(READ_TIMEOUT, read()).await == Ok(true) {
                return Ok(started.elapsed());
            }
            sleep(LOOK).await;
        }
        bail!("a machine does not serve after its start; the logs:\n{}", self.logs())
    }
}
