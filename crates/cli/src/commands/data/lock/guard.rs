//! The guard: a process between `paxosd lock` and its command, which ensures that no process of the
//! command outlives the lock.
//!
//! `paxosd lock` sends orders to the guard through a pipe. The guard kills the command and its
//! descendants when the pipe closes or the lease expires. So they are also killed if `paxosd lock`
//! is itself killed or suspended. When all of them have exited, the guard exits with the command's
//! exit code.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fmt, io};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

use super::processes::{Descendants, Process, exit_code_of, may_signal};
use super::signals::{FORWARDED, Signals};
use super::{exit_with, uptime};
use crate::args::LockChildArgs;
use crate::output::exit::{Exit, Failure};
use crate::process::{die_with, program, wait_for};

/// The process name of the guard. It differs from the binary's, so that `killall paxosd` does not
/// kill the guard.
const PROCESS_NAME: &str = "lock-guard";

/// How often the guard compares the uptime with its deadline. One long timer would not do, because
/// timers pause while the machine is suspended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often to poll while the last processes are exiting.
pub(super) const FAST_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How many consecutive scans of `/proc` must find no process. A single scan can miss a process
/// that forks and exits at that moment.
pub(super) const EMPTY_SCANS_MIN: u8 = 5;

/// The signals that the keyboard of a terminal sends to all processes of a group.
const FROM_KEYBOARD: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// How long the guard waits for its own copy of a keyboard signal (such as Ctrl-C) that
/// `paxosd lock` has forwarded.
const KEYBOARD_DELAY: Duration = Duration::from_millis(100);

/// The signals with which a terminal suspends a job. The guard catches them, because it must keep
/// running.
const JOB_CONTROL_STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// The exit codes that shells use for a command that cannot be executed, and for a command that is
/// not found.
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// A message from `paxosd lock` to its guard. Each is one line, and the first must be `KillAt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Forward this signal to the command.
    Signal(Signal),
    /// Kill all processes at this uptime of the machine, unless a later `KillAt` moves the
    /// deadline.
    KillAt(Duration),
}

/// The state of the guard process.
struct Guard {
    descendants: Descendants,
    command: Pid,
    /// Whether there is a controlling terminal. If so, the command stays in our process group, so
    /// that it can read from the terminal, and its descendants are neither signalled nor waited
    /// for.
    has_terminal: bool,
    /// The exit code of the command, once it has ended.
    code: Option<u8>,
    /// A descendant that has outlived the command. While it runs, the lock stays held and `/proc`
    /// need not be scanned again.
    leftover: Option<(Pid, Process)>,
    /// How many consecutive scans have found no descendant.
    empty_scans: u8,
}

/// Runs the hidden subcommand `paxosd under`. With `--orders`, this process becomes the guard.
/// Without it, this process is the guard's child, and replaces itself with the command.
pub(crate) fn under(args: &LockChildArgs) -> Result<(), Failure> {
    if let Some(orders) = &args.orders {
        return wait_for(guard(orders, &args.command));
    }
    // Have the kernel kill the command if the guard is killed together with `paxosd lock`.
    die_with(args.parent)?;
    let Some((program, arguments)) = args.command.split_first() else { return Ok(()) };
    // `exec` returns only if it fails.
    let error = Command::new(program).args(arguments).exec();
    let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
    let message = format!("cannot run {}: {error}", program.to_string_lossy());
    Err(Failure::new(Exit::Command(code), message))
}

/// Spawns `paxosd under` for `command`, after `prepare` has added its options. Without a terminal,
/// the child gets its own process group.
pub(super) fn start_under(
    command: &[OsString],
    prepare: impl FnOnce(&mut Command),
) -> Result<Pid, Failure> {
    let failed = |error| Failure::io("start the command", &error);
    let mut child = Command::new(program().map_err(failed)?);
    prepare(child.args(["under", &std::process::id().to_string()]));
    if !has_terminal() {
        child.process_group(0);
    }
    Ok(Pid::from_child(&child.arg("--").args(command).spawn().map_err(failed)?))
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Runs the guard: starts `command`, and follows the orders from the pipe at `orders` until all
/// processes have exited.
async fn guard(orders: &Path, command: &[OsString]) -> Result<(), Failure> {
    // A failure is harmless: the guard also works under its original name.
    std::fs::write("/proc/self/comm", PROCESS_NAME).ok();
    let mut keyboard = Signals::listen(&FROM_KEYBOARD)?;
    // Catch and ignore these signals. `paxosd lock` receives them too, and decides what to forward.
    let _others = (Signals::listen(&FORWARDED)?, Signals::listen(&JOB_CONTROL_STOPS)?);
    let orders = pipe::OpenOptions::new().open_receiver(orders);
    let orders =
        orders.map_err(|error| Failure::io("reach the process that holds the lock", &error))?;
    let mut orders = BufReader::new(orders).lines();
    let mut kill_at =
        match orders.next_line().await.ok().flatten().as_deref().and_then(Order::parse) {
            Some(Order::KillAt(at)) if uptime() < at => at,
            Some(_) | None => {
                return Err(Failure::new(Exit::Error, "the lock has expired already"));
            }
        };
    let mut guard = Guard::start(command)?;
    loop {
        let is_past_deadline = uptime() >= kill_at;
        if is_past_deadline {
            guard.signal(Signal::KILL);
        }
        if let Some(code) = guard.outcome() {
            return exit_with(code);
        }
        let pause = if is_past_deadline || guard.empty_scans > 0 {
            FAST_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };
        tokio::select! {
            line = orders.next_line(), if !is_past_deadline => {
                match line.ok().flatten().as_deref().and_then(Order::parse) {
                    Some(Order::Signal(signal)) => guard.forward(signal, &mut keyboard).await,
                    Some(Order::KillAt(at)) => kill_at = at,
                    // The pipe is closed, so the lease is no longer renewed.
                    None => kill_at = Duration::ZERO,
                }
            }
            () = guard.descendants.changed() => {}
            () = sleep(pause) => {}
        }
    }
}

impl Guard {
    fn start(command: &[OsString]) -> Result<Self, Failure> {
        Ok(Self {
            descendants: Descendants::adopt()?,
            command: start_under(command, |_| {})?,
            has_terminal: has_terminal(),
            code: None,
            leftover: None,
            empty_scans: 0,
        })
    }

    /// Forwards a `signal` that `paxosd lock` has received. `keyboard` yields the signals that the
    /// guard has received itself.
    async fn forward(&self, signal: Signal, keyboard: &mut Signals) {
        // If the guard has received the signal too, it went to the whole process group, as with
        // Ctrl-C, and the command already has it. Do not send it again: many programs skip their
        // cleanup on a second signal.
        if self.has_terminal && FROM_KEYBOARD.contains(&signal) {
            let same = async { while keyboard.next().await != signal {} };
            let is_for_group = timeout(KEYBOARD_DELAY, same).await.is_ok();
            if is_for_group && self.descendants.shares_group(self.command) {
                return;
            }
        }
        self.signal(signal);
    }

    fn signal(&self, signal: Signal) {
        if !self.has_terminal {
            self.descendants.signal(signal, Some(self.command));
        } else if self.code.is_none() {
            // This fails only without permission to signal the command.
            kill_process(self.command, signal).ok();
        }
    }

    /// Reaps exited children. Returns the command's exit code once the command and all descendants
    /// that the guard waits for have exited.
    fn outcome(&mut self) -> Option<u8> {
        let has_children = self.descendants.reap(|id, status| {
            self.empty_scans = 0;
            if id == self.command {
                self.code = self.code.or(Some(exit_code_of(status)));
            }
        });
        let code = self.code?;
        if self.has_terminal || !has_children {
            return Some(code);
        }
        // The leftover process may have changed its user since, as `sudo` does.
        self.leftover.take_if(|(id, process)| !process.is_unchanged() || !may_signal(*id));
        if self.leftover.is_none() {
            self.leftover = self.descendants.signalable().pop();
        }
        // Processes that we may not signal do not keep the lock held, because the guard could not
        // stop them.
        self.empty_scans = if self.leftover.is_some() { 0 } else { self.empty_scans + 1 };
        (self.empty_scans >= EMPTY_SCANS_MIN).then_some(code)
    }
}

impl Order {
    fn parse(line: &str) -> Option<Self> {
        match line.split_once(' ')? {
            ("signal", number) => Signal::from_named_raw(number.parse().ok()?).map(Self::Signal),
            ("kill-at", millis) => Some(Self::KillAt(Duration::from_millis(millis.parse().ok()?))),
            _ => None,
        }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signal(signal) => write!(f, "signal {}", signal.as_raw()),
            Self::KillAt(at) => write!(f, "kill-at {}", at.as_millis()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_read_as_it_was_written() {
        let signals = FORWARDED.map(Order::Signal);
        for order in signals.into_iter().chain([Order::KillAt(Duration::from_millis(71_500))]) {
            assert_eq!(Order::parse(&order.to_string()), Some(order));
        }
    }
}
