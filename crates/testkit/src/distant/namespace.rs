//! A network namespace without a name, so that none is left behind when this process is killed.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context as _, Result};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::process::Process;

/// Keeps a network namespace alive.
#[derive(Debug)]
pub(super) struct Namespace(File);

impl Namespace {
    /// Creates an empty namespace.
    pub(super) fn new() -> Result<Self> {
        // The system call is unsafe in Rust, so a child makes it, and prints a line afterwards.
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo; read -r line"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = Process::from(command.spawn().context("run unshare")?);
        let output = child.stdout.as_mut().context("read the output of unshare")?;
        output.read_exact(&mut [0]).context("create a network namespace, which needs root")?;
        Self::of(&child.id().to_string())
    }

    /// The namespace of the calling thread.
    pub(super) fn current() -> Result<Self> {
        Self::of("thread-self")
    }

    fn of(process: &str) -> Result<Self> {
        let path = format!("/proc/{process}/ns/net");
        File::open(&path).map(Self).with_context(|| format!("open {path}"))
    }

    /// Moves the calling thread here. The threads and processes that it then starts are here too.
    pub(super) fn enter(&self) -> Result<()> {
        move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))
            .context("enter a network namespace")
    }

    /// Runs `work` on a thread in this namespace, and waits for its result.
    pub(super) fn run<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        thread::scope(|scope| scope.spawn(|| self.enter().and_then(|()| work())).join().unwrap())
    }

    /// The path by which another process can enter this namespace.
    pub(super) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}
