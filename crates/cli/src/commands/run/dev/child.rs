//! A child process that runs one or more nodes. Each child has a task that sends it signals and
//! waits for its exit.

use std::fs::{self, File};
use std::io;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

use super::process::Process;
use crate::connect::dev::folder::DevFolder;
use crate::process::current_binary_path;

/// How many signals may wait to be sent.
const QUEUED_SIGNALS_MAX: usize = 8;

/// The variables, besides `PAXOSD_*`, that set the identity of a node. The children must not
/// inherit them.
const IDENTITY_VARIABLES: [&str; 4] = ["NODE_ID", "NODE_ROLE", "PORT", "SEED_NODES"];

/// A handle to a child process, which may have exited. Clones refer to the same process.
#[derive(Debug, Clone)]
pub(super) struct Child {
    /// The name of the process: that of its only node, or the host of its nodes.
    pub(super) name: String,
    pub(super) pid: u32,
    /// The length of the log file before this process started, in bytes.
    pub(super) log_start_offset: u64,
    /// Passes signals to the task that owns the process, which sends them to it.
    signals: mpsc::Sender<Signal>,
    /// The exit status, or `None` while the process runs.
    exit_status: watch::Receiver<Option<ExitStatus>>,
}

/// The notice that a child process has exited.
#[derive(Debug)]
pub(super) struct ChildExit {
    pub(super) name: String,
    pub(super) pid: u32,
    /// The length of the log file before this process started, in bytes.
    pub(super) log_start_offset: u64,
    pub(super) status: ExitStatus,
}

impl Child {
    /// Starts `process` of the cluster at `folder`. When it exits, a notice is sent to `ended`.
    ///
    /// # Errors
    /// When its log cannot be opened, or the process cannot be started.
    pub(super) fn start(
        process: &Process,
        folder: &DevFolder,
        ended: mpsc::Sender<ChildExit>,
        tasks: &TaskTracker,
    ) -> io::Result<Self> {
        let Process { name, .. } = process;
        let log = File::options().create(true).append(true).open(folder.log_file(name))?;
        let log_start = log.metadata()?.len();
        let mut command = Command::new(current_binary_path()?);
        command
            .arg("run")
            .arg("--config")
            .arg(folder.config_file())
            .args(["--name", &process.node_names()])
            .args(["--parent", &std::process::id().to_string()])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Give the child its own process group, so that Ctrl-C reaches only the supervisor,
            // which stops the nodes in the right order.
            .process_group(0)
            .kill_on_drop(true);
        for (variable, _) in std::env::vars_os() {
            let is_node_variable = variable.to_str().is_some_and(|variable| {
                variable.starts_with("PAXOSD_") || IDENTITY_VARIABLES.contains(&variable)
            });
            if is_node_variable {
                command.env_remove(variable);
            }
        }
        let mut running = command.spawn()?;
        let pid = running.id().ok_or_else(|| io::Error::other("the process exited immediately"))?;
        fs::write(folder.pid_file(name), format!("{pid}\n"))?;
        let (signals, mut to_send) = mpsc::channel(QUEUED_SIGNALS_MAX);
        let (status_sender, end) = watch::channel(None);
        let child = Self {
            name: name.clone(),
            pid,
            log_start_offset: log_start,
            signals,
            exit_status: end,
        };
        let name = child.name.clone();
        tasks.spawn(async move {
            let status = loop {
                tokio::select! {
                    status = running.wait() => break status,
                    Some(signal) = to_send.recv() => send_signal(signal, running.id()),
                }
            };
            // Waiting for a child of ours cannot fail.
            if let Ok(status) = status {
                status_sender.send_replace(Some(status));
                // Ignore a failure to report the exit. The supervisor no longer listens for exits
                // while it stops the whole cluster.
                drop(
                    ended.send(ChildExit { name, pid, log_start_offset: log_start, status }).await,
                );
            }
        });
        Ok(child)
    }

    /// Returns `true` until the exit of the process has been observed.
    pub(super) fn is_running(&self) -> bool {
        self.exit_status.borrow().is_none()
    }

    /// Sends `signal` to the process. Does nothing if it has exited.
    pub(super) fn signal(&self, signal: Signal) {
        self.signals.try_send(signal).ok();
    }

    /// Waits until the process exits, and returns its status.
    pub(super) async fn wait_for_exit(&self) -> Option<ExitStatus> {
        let mut end = self.exit_status.clone();
        end.wait_for(Option::is_some).await.ok().and_then(|status| *status)
    }
}

/// Sends `signal` to the child `pid`. The child has not been reaped yet, so its id cannot have been
/// reused.
fn send_signal(signal: Signal, pid: Option<u32>) {
    let pid = pid.and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // This fails if the process has just exited, which is harmless.
        kill_process(pid, signal).ok();
    }
}
