//! A process that runs one or more nodes. A task of its own starts it, sends it signals, and waits
//! for its end.

use std::fs::{self, File};
use std::io;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

use super::process::Process;
use crate::connect::dev::folder::Folder;
use crate::process::program;

/// How many signals may wait to be sent.
const SIGNALS_MAX: usize = 8;

/// Variables, besides `PAXOSD_*`, that tell a node who it is. The nodes must not inherit them from
/// us.
const IDENTITY: [&str; 4] = ["NODE_ID", "NODE_ROLE", "PORT", "SEED_NODES"];

/// A process of nodes, running or ended. Clones stand for the same process.
#[derive(Debug, Clone)]
pub(super) struct Child {
    pub(super) name: String,
    pub(super) pid: u32,
    /// How long its log was before it started, in bytes.
    pub(super) log_start: u64,
    signals: mpsc::Sender<Signal>,
    end: watch::Receiver<Option<ExitStatus>>,
}

/// A process that ended.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) name: String,
    pub(super) pid: u32,
    pub(super) log_start: u64,
    pub(super) status: ExitStatus,
}

impl Child {
    /// Starts `process` of the cluster at `folder`. When it ends, `ended` gets a message.
    ///
    /// # Errors
    /// When its log cannot be opened, or the process cannot be started.
    pub(super) fn start(
        process: &Process,
        folder: &Folder,
        ended: mpsc::Sender<Ended>,
        tasks: &TaskTracker,
    ) -> io::Result<Self> {
        let Process { name, .. } = process;
        let log = File::options().create(true).append(true).open(folder.log_file(name))?;
        let log_start = log.metadata()?.len();
        let mut command = Command::new(program()?);
        command
            .arg("run")
            .arg("--config")
            .arg(folder.config_file())
            .args(["--name", &process.node_names()])
            .args(["--parent", &std::process::id().to_string()])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // The process gets a group of its own, so that Ctrl-C reaches only us. We stop the
            // nodes in the right order.
            .process_group(0)
            .kill_on_drop(true);
        for (variable, _) in std::env::vars_os() {
            let ours = variable.to_str().is_some_and(|variable| {
                variable.starts_with("PAXOSD_") || IDENTITY.contains(&variable)
            });
            if ours {
                command.env_remove(variable);
            }
        }
        let mut running = command.spawn()?;
        let pid = running.id().ok_or_else(|| io::Error::other("it ended before it began"))?;
        fs::write(folder.pid_file(name), format!("{pid}\n"))?;
        let (signals, mut to_send) = mpsc::channel(SIGNALS_MAX);
        let (tell, end) = watch::channel(None);
        let child = Self { name: name.clone(), pid, log_start, signals, end };
        let name = child.name.clone();
        tasks.spawn(async move {
            let status = loop {
                tokio::select! {
                    status = running.wait() => break status,
                    Some(signal) = to_send.recv() => send(signal, running.id()),
                }
            };
            // Waiting for a child of ours cannot fail.
            if let Ok(status) = status {
                tell.send_replace(Some(status));
                // While the whole cluster stops, nobody receives this.
                drop(ended.send(Ended { name, pid, log_start, status }).await);
            }
        });
        Ok(child)
    }

    /// Whether it still runs, as far as we know.
    pub(super) fn runs(&self) -> bool {
        self.end.borrow().is_none()
    }

    /// Sends it `signal`. Nothing happens if it has ended.
    pub(super) fn signal(&self, signal: Signal) {
        self.signals.try_send(signal).ok();
    }

    /// Waits for its end.
    pub(super) async fn end(&self) -> Option<ExitStatus> {
        let mut end = self.end.clone();
        end.wait_for(Option::is_some).await.ok().and_then(|status| *status)
    }
}

/// Sends `signal` to the process `pid`. Nobody has waited for it yet, so no other process can have
/// this number.
fn send(signal: Signal, pid: Option<u32>) {
    let pid = pid.and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // A process that has just ended needs no signal.
        kill_process(pid, signal).ok();
    }
}
