//! The command that runs under a lock, as `paxosd lock` sees it: through its guard.

use std::ffi::OsString;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitStatus, kill_process};
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

use super::guard::{EMPTY_SEARCHES, LOOK_SOON, Order, start_under};
use super::processes::{Descendants, code_of};
use super::uptime;
use crate::output::exit::Failure;

/// How long the guard may take to kill everything. Then this process does it.
const GUARD_TIMEOUT: Duration = Duration::from_millis(500);

/// A command that runs. If this is dropped, its guard kills it.
#[derive(Debug)]
pub(super) struct Command {
    descendants: Descendants,
    guard: Pid,
    /// How the guard has ended.
    status: Option<WaitStatus>,
    orders: pipe::Sender,
    /// The guard opens this end by its path in `/proc`, so that the command does not inherit it.
    _reader: pipe::Receiver,
}

impl Command {
    /// Starts the command with these variables. It is killed at the uptime `kill_at`.
    pub(super) fn start(
        command: &[OsString],
        variables: impl IntoIterator<Item = (&'static str, String)>,
        kill_at: Duration,
    ) -> Result<Self, Failure> {
        let descendants = Descendants::adopt()?;
        let (orders, reader) = pipe::pipe().map_err(|it| Failure::io("start the command", &it))?;
        send(&orders, Order::KillAt(kill_at));
        let path = format!("{}/fd/{}", descendants.own_directory(), reader.as_raw_fd());
        let guard = start_under(command, |guard| {
            guard.args(["--orders", &path]).envs(variables);
        })?;
        Ok(Self { descendants, guard, status: None, orders, _reader: reader })
    }

    /// Waits for its end, and for that of the processes that it has started. Returns its exit code.
    ///
    /// If this future is dropped, the next one goes on.
    pub(super) async fn end(&mut self) -> u8 {
        let status = loop {
            self.reap();
            match self.status {
                Some(status) => break status,
                None => self.descendants.changed().await,
            }
        };
        // Somebody has killed the guard. Nobody else could stop what it leaves behind.
        let mut empty_searches = 0;
        while status.signaled() && self.reap() && empty_searches < EMPTY_SEARCHES {
            let has_found = self.descendants.signal(Signal::KILL, None);
            empty_searches = if has_found { 0 } else { empty_searches + 1 };
            sleep(LOOK_SOON).await;
        }
        code_of(status)
    }

    /// Passes a signal on.
    pub(super) fn signal(&self, signal: Signal) {
        send(&self.orders, Order::Signal(signal));
    }

    /// Moves the uptime at which it is killed.
    pub(super) fn kill_at(&self, at: Duration) {
        send(&self.orders, Order::KillAt(at));
    }

    /// Begins to stop it: with SIGTERM now, and with SIGKILL after `grace`. The future is ready
    /// when it has ended.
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

    /// Reaps the guard, and orphans: process 1 of a container gets all of them. Returns whether a
    /// child is left.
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
