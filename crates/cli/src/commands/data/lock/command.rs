//! The handle through which `paxosd lock` controls its command. All control goes through the guard
//! process.

use std::ffi::OsString;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use rustix::process::Signal;
use tokio::net::unix::pipe;
use tokio::time::timeout;

use super::guard::{GuardMessage, has_terminal};
use super::guard_process::GuardProcess;
use super::processes::Descendants;
use super::uptime;
use crate::output::exit::Failure;

/// How long the guard process, which supervises the command, may take to kill all of the command's
/// processes. After that, `paxosd lock` kills them itself.
const GUARD_KILL_TIMEOUT: Duration = Duration::from_millis(500);

/// A running command, supervised by a separate guard process. Dropping this value closes the pipe
/// to the guard, which then kills the command.
#[derive(Debug)]
pub(super) struct GuardedCommand {
    guard: GuardProcess,
    /// The pipe through which messages are sent to the guard process.
    guard_pipe: pipe::Sender,
    /// The read end of `guard_pipe`. The guard process opens it by its path in `/proc`. If the
    /// guard inherited the descriptor instead, the command would inherit it too.
    _guard_pipe_reader: pipe::Receiver,
}

impl GuardedCommand {
    /// Starts `command` under a guard process, with the additional environment `variables`. The
    /// guard kills the command when the machine's uptime reaches `kill_at`.
    pub(super) fn start(
        command: &[OsString],
        variables: impl IntoIterator<Item = (&'static str, String)>,
        kill_at: Duration,
    ) -> Result<Self, Failure> {
        let descendants = Descendants::become_subreaper()?;
        let (sender, reader) =
            pipe::pipe().map_err(|error| Failure::io("start the command", &error))?;
        send_to_guard(&sender, GuardMessage::KillAt(kill_at));
        let path = format!("{}/fd/{}", descendants.own_proc_directory(), reader.as_raw_fd());
        let guard = GuardProcess::spawn(descendants, command, |guard| {
            guard.args(["--orders", &path]).args(has_terminal().then_some("--backstop"));
            guard.envs(variables);
        })?;
        Ok(Self { guard, guard_pipe: sender, _guard_pipe_reader: reader })
    }

    /// Waits until the command and the processes that it has started have exited. Returns the
    /// command's exit code.
    ///
    /// This is cancel-safe: a later call continues the wait.
    pub(super) async fn wait_for_exit(&mut self) -> u8 {
        self.guard.wait_for_exit().await
    }

    /// Forwards `signal` to the command.
    pub(super) fn forward_signal(&self, signal: Signal) {
        send_to_guard(&self.guard_pipe, GuardMessage::Signal(signal));
    }

    /// Tells the guard process to kill the command when the machine's uptime reaches `at`.
    pub(super) fn set_kill_deadline(&self, at: Duration) {
        send_to_guard(&self.guard_pipe, GuardMessage::KillAt(at));
    }

    /// Stops the command: with SIGTERM now, and with SIGKILL after `grace`. SIGTERM is sent even if
    /// the future is not polled. The future completes when the command has exited.
    pub(super) fn stop(mut self, grace: Duration) -> impl Future<Output = ()> {
        self.forward_signal(Signal::TERM);
        self.set_kill_deadline(uptime() + grace);
        async move {
            if timeout(grace + GUARD_KILL_TIMEOUT, self.wait_for_exit()).await.is_err() {
                self.guard.kill();
                self.wait_for_exit().await;
            }
        }
    }
}

fn send_to_guard(sender: &pipe::Sender, message: GuardMessage) {
    // Ignore a failure: the pipe is full only if the guard process hangs. A short line is written
    // completely or not at all.
    rustix::io::write(sender, format!("{message}\n").as_bytes()).ok();
}
