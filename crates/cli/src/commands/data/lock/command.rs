//! The handle through which `paxosd lock` controls its command. All control goes through the guard
//! process.

use std::ffi::OsString;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitStatus, kill_process};
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

use super::guard::{EMPTY_SCANS_MIN, FAST_POLL_INTERVAL, Order, start_under};
use super::processes::{Descendants, exit_code_of};
use super::uptime;
use crate::output::exit::Failure;

/// How long the guard may take to kill all processes. After that, `paxosd lock` kills them itself.
const GUARD_TIMEOUT: Duration = Duration::from_millis(500);

/// A running command. Dropping it closes the pipe to the guard, which then kills the command.
#[derive(Debug)]
pub(super) struct Command {
    descendants: Descendants,
    guard: Pid,
    /// The exit status of the guard, once it has been reaped.
    status: Option<WaitStatus>,
    orders: pipe::Sender,
    /// The read end of the pipe. The guard opens it by its path in `/proc` instead of inheriting
    /// it, so that the command does not inherit it too.
    _reader: pipe::Receiver,
}

impl Command {
    /// Starts `command` with the additional environment `variables`. The guard kills it when the
    /// machine's uptime reaches `kill_at`.
    pub(super) fn start(
        command: &[OsString],
        variables: impl IntoIterator<Item = (&'static str, String)>,
        kill_at: Duration,
    ) -> Result<Self, Failure> {
        let descendants = Descendants::adopt()?;
        let (orders, reader) =
            pipe::pipe().map_err(|error| Failure::io("start the command", &error))?;
        send(&orders, Order::KillAt(kill_at));
        let path = format!("{}/fd/{}", descendants.own_directory(), reader.as_raw_fd());
        let guard = start_under(command, |guard| {
            guard.args(["--orders", &path]).envs(variables);
        })?;
        Ok(Self { descendants, guard, status: None, orders, _reader: reader })
    }

    /// Waits until the command and the processes that it has started have exited. Returns the
    /// command's exit code.
    ///
    /// This is cancel-safe: a later call continues the wait.
    pub(super) async fn end(&mut self) -> u8 {
        let status = loop {
            self.reap();
            match self.status {
                Some(status) => break status,
                None => self.descendants.changed().await,
            }
        };
        // If the guard was killed by a signal, only this process can still stop the processes that
        // it left behind.
        let mut empty_scans = 0;
        while status.signaled() && self.reap() && empty_scans < EMPTY_SCANS_MIN {
            let has_found = self.descendants.signal(Signal::KILL, None);
            empty_scans = if has_found { 0 } else { empty_scans + 1 };
            sleep(FAST_POLL_INTERVAL).await;
        }
        exit_code_of(status)
    }

    /// Forwards `signal` to the command.
    pub(super) fn signal(&self, signal: Signal) {
        send(&self.orders, Order::Signal(signal));
    }

    /// Sets the uptime of the machine at which the guard kills the command.
    pub(super) fn kill_at(&self, at: Duration) {
        send(&self.orders, Order::KillAt(at));
    }

    /// Stops the command: with SIGTERM now, and with SIGKILL after `grace`. SIGTERM is sent even if
    /// the future is not polled. The future completes when the command has exited.
    pub(super) fn stop(mut self, grace: Duration) -> impl Future<Output = ()> {
        self.signal(Signal::TERM);
        self.kill_at(uptime() + grace);
        async move {
            if timeout(grace + GUARD_TIMEOUT, self.end()).await.is_err() {
                if self.status.is_none() {
                    kill_process(self.guard, Signal::KILL).ok();
                }
                self.end().await;
            }
        }
    }

    /// Reaps the guard and any orphaned processes that have exited. As PID 1 of a container, this
    /// process inherits every orphan. Returns whether a child remains.
    fn reap(&mut self) -> bool {
        self.descendants.reap(|id, status| {
            if id == self.guard {
                self.status = self.status.or(Some(status));
            }
        })
    }
}

fn send(orders: &pipe::Sender, order: Order) {
    // The pipe is full only if the guard hangs. A short line is written completely or not at all.
    rustix::io::write(orders, format!("{order}\n").as_bytes()).ok();
}
