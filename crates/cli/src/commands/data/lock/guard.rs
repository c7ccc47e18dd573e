//! The guard: a process between `paxosd lock` and its command, which ensures that no process of the
//! command outlives the lock.
//!
//! `paxosd lock` sends messages to the guard through a pipe. The guard kills the command and its
//! descendants when the pipe closes or the lease expires. So they are also killed if `paxosd lock`
//! is itself killed or suspended. When all of them have exited, the guard exits with the command's
//! exit code.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fmt, io, thread};

use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

use super::backstop::run_backstop;
use super::processes::{Descendants, Process, exit_code_of, may_signal};
use super::signals::{FORWARDED_SIGNALS, Signals};
use super::{exit_code_to_result, uptime};
use crate::args::LockChildArgs;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::{block_on, current_binary_path, die_with_parent};

/// The process name of the guard. It differs from the binary's, so that `killall paxosd` does not
/// kill the guard.
const GUARD_PROCESS_NAME: &str = "lock-guard";

/// How often the guard process checks whether its deadline for killing the command has passed. One
/// long timer would not do, because timers pause while the machine is suspended.
const DEADLINE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often to poll while the last processes are exiting.
pub(super) const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How many consecutive scans of `/proc` must find no process. A single scan can miss a process
/// that forks and exits at that moment.
pub(super) const EMPTY_PROC_SCANS_BEFORE_EXIT: u8 = 5;

/// The signals that the keyboard of a terminal sends to all processes of a group.
const KEYBOARD_SIGNALS: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// When `paxosd lock` forwards a keyboard signal such as Ctrl-C, the guard process waits this long
/// to see whether it gets that signal directly too. If so, the signal went to the whole process
/// group.
const OWN_KEYBOARD_SIGNAL_TIMEOUT: Duration = Duration::from_millis(100);

/// If processes outlive the command by this long in a terminal, the user is told that they keep
/// the lock held.
const SURVIVORS_REPORTED_AFTER: Duration = Duration::from_secs(1);

/// The signals with which a terminal suspends a job. The guard catches them, because it must keep
/// running.
const JOB_CONTROL_SIGNALS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// The exit codes that shells use for a command that cannot be executed, and for a command that is
/// not found.
const EXIT_CODE_CANNOT_RUN: u8 = 126;
const EXIT_CODE_NOT_FOUND: u8 = 127;

/// A message from `paxosd lock` to its guard. Each is one line, and the first must be `KillAt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GuardMessage {
    /// Forward this signal to the command.
    Signal(Signal),
    /// Kill all processes at this uptime of the machine, unless a later `KillAt` moves the
    /// deadline.
    KillAt(Duration),
}

/// The state of the guard process.
struct Guard {
    /// Finds and signals the command's process, and all processes that the command has started.
    descendants: Descendants,
    /// The process id of the command, which is the guard's child.
    command_pid: Pid,
    /// Whether there is a controlling terminal. If so, the command stays in our process group, so
    /// that it can read from the terminal.
    has_terminal: bool,
    /// How and when the command has exited, once it has.
    command_exit: Option<CommandExit>,
    /// Whether the user has been told that processes outlive the command.
    has_reported_survivors: bool,
    /// A descendant that has outlived the command. While it runs, the lock stays held and `/proc`
    /// need not be scanned again.
    surviving_descendant: Option<(Pid, Process)>,
    /// How many consecutive scans of `/proc` have found no remaining process of the command.
    empty_proc_scans: u8,
}

/// The end of the command itself. Processes that it has started may still run.
#[derive(Debug, Clone, Copy)]
struct CommandExit {
    code: u8,
    /// The machine's uptime when the command was reaped.
    at: Duration,
}

/// Runs the hidden subcommand `paxosd under`. With `--orders`, this process becomes the guard, or
/// its backstop. Without it, this process is the guard's child, and becomes the command.
pub(crate) fn run_guard_or_exec_command(args: &LockChildArgs) -> Result<(), Failure> {
    if let Some(pipe_path) = &args.orders {
        if args.backstop {
            return block_on(run_backstop(pipe_path, &args.command));
        }
        return block_on(run_guard(pipe_path, &args.command));
    }
    // Have the kernel kill the command if the guard is killed together with `paxosd lock`.
    die_with_parent(args.parent)?;
    let Some((program, arguments)) = args.command.split_first() else { return Ok(()) };
    // `exec` returns only if it fails.
    let error = Command::new(program).args(arguments).exec();
    let code = if error.kind() == io::ErrorKind::NotFound {
        EXIT_CODE_NOT_FOUND
    } else {
        EXIT_CODE_CANNOT_RUN
    };
    let message = format!("cannot run {}: {error}", program.to_string_lossy());
    Err(Failure::new(Exit::Command(code), message))
}

/// Spawns the hidden subcommand `paxosd under`, which runs `command`. `prepare` adds the
/// subcommand's options. Without a terminal, the child gets its own process group.
pub(super) fn spawn_under_subcommand(
    command: &[OsString],
    prepare: impl FnOnce(&mut Command),
) -> Result<Pid, Failure> {
    let failed = |error| Failure::io("start the command", &error);
    let mut child = Command::new(current_binary_path().map_err(failed)?);
    prepare(child.args(["under", &std::process::id().to_string()]));
    if !has_terminal() {
        child.process_group(0);
    }
    Ok(Pid::from_child(&child.arg("--").args(command).spawn().map_err(failed)?))
}

/// Returns whether this process has a controlling terminal.
pub(super) fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Gives this process the name of the guard.
pub(super) fn rename_process() {
    // A failure is harmless: the guard also works under its original name.
    std::fs::write("/proc/self/comm", GUARD_PROCESS_NAME).ok();
}

/// Runs the guard: starts `command`, and follows the messages from the pipe at `pipe_path` until
/// all processes have exited.
async fn run_guard(pipe_path: &Path, command: &[OsString]) -> Result<(), Failure> {
    rename_process();
    let mut keyboard = Signals::listen(&KEYBOARD_SIGNALS)?;
    // Catch and ignore these signals. `paxosd lock` receives them too, and decides what to forward.
    let _others = (Signals::listen(&FORWARDED_SIGNALS)?, Signals::listen(&JOB_CONTROL_SIGNALS)?);
    let receiver = pipe::OpenOptions::new().open_receiver(pipe_path);
    let receiver =
        receiver.map_err(|error| Failure::io("reach the process that holds the lock", &error))?;
    let mut messages = BufReader::new(receiver).lines();
    let mut kill_at =
        match messages.next_line().await.ok().flatten().as_deref().and_then(GuardMessage::parse) {
            Some(GuardMessage::KillAt(at)) if uptime() < at => at,
            Some(_) | None => {
                return Err(Failure::new(Exit::Error, "the lock has expired already"));
            }
        };
    let mut guard = Guard::spawn_command(command)?;
    loop {
        let is_past_deadline = uptime() >= kill_at;
        if is_past_deadline {
            guard.signal_command_processes(Signal::KILL);
        }
        if let Some(code) = guard.reap_and_poll_exit_code() {
            return exit_code_to_result(code);
        }
        guard.report_survivors();
        let pause = if is_past_deadline || guard.empty_proc_scans > 0 {
            EXIT_POLL_INTERVAL
        } else {
            DEADLINE_POLL_INTERVAL
        };
        tokio::select! {
            line = messages.next_line(), if !is_past_deadline => {
                match line.ok().flatten().as_deref().and_then(GuardMessage::parse) {
                    Some(GuardMessage::Signal(signal)) => {
                        guard.forward_signal(signal, &mut keyboard).await;
                    }
                    Some(GuardMessage::KillAt(at)) => kill_at = at,
                    // `paxosd lock` has closed the pipe, so the lease is no longer renewed. Kill
                    // the command now.
                    None => kill_at = Duration::ZERO,
                }
            }
            () = guard.descendants.wait_for_sigchld() => {}
            () = sleep(pause) => {}
        }
    }
}

impl Guard {
    /// Makes this process a subreaper, starts `command` as its child, and returns the guard's
    /// state.
    fn spawn_command(command: &[OsString]) -> Result<Self, Failure> {
        Ok(Self {
            descendants: Descendants::become_subreaper()?,
            command_pid: spawn_under_subcommand(command, |_| {})?,
            has_terminal: has_terminal(),
            command_exit: None,
            has_reported_survivors: false,
            surviving_descendant: None,
            empty_proc_scans: 0,
        })
    }

    /// Forwards a `signal` that `paxosd lock` has received. `keyboard` yields the signals that the
    /// guard has received itself.
    async fn forward_signal(&self, signal: Signal, keyboard: &mut Signals) {
        if !self.has_terminal || !KEYBOARD_SIGNALS.contains(&signal) {
            return self.signal_command_processes(signal);
        }
        let same = async { while keyboard.next().await != signal {} };
        let is_for_group = timeout(OWN_KEYBOARD_SIGNAL_TIMEOUT, same).await.is_ok();
        if self.has_reported_survivors {
            // A shell makes its background processes ignore the signals of the keyboard.
            self.signal_command_processes(Signal::TERM);
        } else if is_for_group {
            // The guard has received the signal too, so it went to the whole process group, as with
            // Ctrl-C. Do not send it there again: many programs skip their cleanup on a second one.
            self.descendants.signal_outside_own_group(signal);
        } else {
            self.signal_command_processes(signal);
        }
    }

    /// Sends `signal` to the command and all its descendants.
    fn signal_command_processes(&self, signal: Signal) {
        self.descendants.signal_all(signal, Some(self.command_pid));
    }

    /// In a terminal, explains once why `paxosd lock` goes on although the command has exited.
    fn report_survivors(&mut self) {
        if self.has_terminal
            && !self.has_reported_survivors
            && let Some((id, _)) = &self.surviving_descendant
            && self.command_exit.is_some_and(|exit| uptime() >= exit.at + SURVIVORS_REPORTED_AFTER)
        {
            self.has_reported_survivors = true;
            let message = format!(
                "the command has exited, but its process {} still runs under the lock\n  hint: \
                 Ctrl-C stops it",
                id.as_raw_pid()
            );
            // Printing blocks after Ctrl-S, and the guard must never block.
            thread::Builder::new().spawn(move || output::print_to_stderr(&message)).ok();
        }
    }

    /// Reaps exited children. Returns the command's exit code once the command and all descendants
    /// that the guard waits for have exited.
    fn reap_and_poll_exit_code(&mut self) -> Option<u8> {
        let has_children = self.descendants.reap(|id, status| {
            self.empty_proc_scans = 0;
            if id == self.command_pid {
                self.command_exit
                    .get_or_insert(CommandExit { code: exit_code_of(status), at: uptime() });
            }
        });
        let code = self.command_exit?.code;
        if !has_children {
            return Some(code);
        }
        // Forget the remembered descendant if it has exited, or has changed its parent or process
        // group. Also forget it if this process may no longer signal it, as after `sudo` has
        // changed its user.
        self.surviving_descendant.take_if(|(id, process)| {
            !process.runs_with_same_parent_and_group() || !may_signal(*id)
        });
        if self.surviving_descendant.is_none() {
            self.surviving_descendant = self.descendants.list_signalable().pop();
        }
        // Count the scans that found no remaining process. A process that this guard may not signal
        // does not count as remaining: the guard could not stop it, so it does not keep the lock
        // held.
        self.empty_proc_scans =
            if self.surviving_descendant.is_some() { 0 } else { self.empty_proc_scans + 1 };
        (self.empty_proc_scans >= EMPTY_PROC_SCANS_BEFORE_EXIT).then_some(code)
    }
}

impl GuardMessage {
    /// Parses a line in the format that `Display` writes. Returns `None` for any other line.
    fn parse(line: &str) -> Option<Self> {
        match line.split_once(' ')? {
            ("signal", number) => Signal::from_named_raw(number.parse().ok()?).map(Self::Signal),
            ("kill-at", millis) => Some(Self::KillAt(Duration::from_millis(millis.parse().ok()?))),
            _ => None,
        }
    }
}

impl fmt::Display for GuardMessage {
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
    fn a_message_is_read_as_it_was_written() {
        let signals = FORWARDED_SIGNALS.map(GuardMessage::Signal);
        for message in
            signals.into_iter().chain([GuardMessage::KillAt(Duration::from_millis(71_500))])
        {
            assert_eq!(GuardMessage::parse(&message.to_string()), Some(message));
        }
    }
}
