//! The processes of a system: started, looked after, and ended with this program.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use testkit::process::Process;
use testkit::procfs;
use tokio::time::{sleep, timeout};

/// How long a server may take to end in good order.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the children of one that was killed may take to end.
const CHILDREN_TIMEOUT: Duration = Duration::from_secs(5);

/// Between two looks at them.
const LOOK: Duration = Duration::from_millis(20);

/// The lowest port that is tried. Tests take lower ports first, and the kernel higher ones.
const PORT_MIN: u16 = 20_000;
const PORT_MAX: u16 = 32_000;

/// A server that was started.
#[derive(Debug)]
pub(crate) struct Server {
    name: String,
    log: PathBuf,
    process: Process,
}

impl Server {
    /// Starts `program`, which writes to the file `log`.
    ///
    /// It is a process group of its own, for Ctrl-C is for us; and setpriv makes the kernel kill it
    /// when this program ends, however that ends. It gets no variable of ours that could change
    /// how it works.
    pub(crate) fn start<A: AsRef<OsStr>>(
        name: &str,
        log: PathBuf,
        program: &Path,
        arguments: impl IntoIterator<Item = A>,
    ) -> Result<Self> {
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL", "--"])
            .arg(program)
            .args(arguments)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .stdin(Stdio::null())
            .process_group(0);
        let process = Process::start(&mut command, &log)
            .with_context(|| format!("start {name} by setpriv, with the log {}", log.display()))?;
        Ok(Self { name: name.to_owned(), log, process })
    }

    /// Its process.
    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// What to add to a complaint: where to read more.
    pub(crate) fn hint(&self) -> String {
        format!("{}: {}", self.name, self.log.display())
    }

    /// # Errors
    /// When it has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        let status = self.process.try_wait().with_context(|| format!("look at {}", self.name))?;
        if let Some(status) = status {
            bail!("{} has ended: {status}; its log is {}", self.name, self.log.display());
        }
        Ok(())
    }

    /// Ends it as `kill -9` does, and waits for that.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        self.process.kill().with_context(|| format!("kill {}", self.name))?;
        until(|| !self.process.runs()).await;
        Ok(())
    }

    /// Stops it in good order, or else kills it; returns when it, and the `children` that it may
    /// have, have ended.
    pub(crate) async fn stop(mut self, children: &[u32]) -> Result<()> {
        let children: Vec<Child> = children.iter().copied().filter_map(Child::find).collect();
        if self.process.runs() {
            self.process.signal(Signal::TERM);
        }
        if timeout(STOP_TIMEOUT, until(|| !self.process.runs())).await.is_err() {
            self.kill().await?;
        }
        timeout(CHILDREN_TIMEOUT, until(|| !children.iter().any(Child::runs)))
            .await
            .with_context(|| format!("wait for the nodes of {}", self.name))
    }
}

/// A child of a server. Once it has ended, a busy machine may give its id to another process.
#[derive(Debug, PartialEq, Eq)]
struct Child {
    pid: u32,
    /// When it started, in clock ticks since the boot.
    started: u64,
}

impl Child {
    fn find(pid: u32) -> Option<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let started = stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()?;
        Some(Self { pid, started })
    }

    fn runs(&self) -> bool {
        procfs::runs(self.pid) && Self::find(self.pid).as_ref() == Some(self)
    }
}

/// Waits without blocking the thread, on which a load may run.
async fn until(mut is_done: impl FnMut() -> bool) {
    while !is_done() {
        sleep(LOOK).await;
    }
}

/// So many ports of this machine that nobody has just now.
pub(crate) fn free_ports(count: usize) -> Result<Vec<u16>> {
    // All are held until the last is found, so that none is found twice.
    let held = (PORT_MIN..PORT_MAX).filter_map(|port| TcpListener::bind(local(port)).ok());
    let held: Vec<TcpListener> = held.take(count).collect();
    if held.len() < count {
        bail!("there are no {count} free ports between {PORT_MIN} and {PORT_MAX}");
    }
    let port = |listener: &TcpListener| Ok(listener.local_addr().context("ask for a port")?.port());
    held.iter().map(port).collect()
}

/// A port of this machine.
pub(crate) fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ports_are_all_different_and_can_be_taken() {
        let ports = free_ports(20).unwrap();
        let distinct: std::collections::BTreeSet<u16> = ports.iter().copied().collect();
        assert_eq!(distinct.len(), 20);
        // A child that another test has just forked has the sockets too, until it runs its program.
        let bind =
            |_| TcpListener::bind(local(ports[0])).inspect_err(|_| std::thread::sleep(LOOK)).ok();
        let held = (0..100).find_map(bind).unwrap();
        assert!(!free_ports(5).unwrap().contains(&ports[0]));
        drop(held);
    }

    #[test]
    fn a_later_process_with_the_same_id_is_not_the_child() {
        let this = Child::find(std::process::id()).unwrap();
        assert!(this.runs());
        assert!(!Child { started: this.started - 1, ..this }.runs());
    }

    #[test]
    fn a_server_that_ended_is_named_with_its_log() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let program = Path::new("/bin/sh");
        let mut server =
            Server::start("it", log.clone(), program, ["-c", "echo why; exit 3"]).unwrap();
        server.process.wait().unwrap();
        let error = server.check().unwrap_err().to_string();
        assert!(error.contains("it has ended") && error.contains("log"), "{error}");
        assert_eq!(std::fs::read_to_string(log).unwrap(), "why\n");
    }
}
