//! `paxosd lock`: runs a command while it holds a lock of the cluster.
//!
//! The client library acquires the lock and renews its lease. The command must not outlive the
//! lock, even if `paxosd lock` is killed, so it runs as the child of a separate guard process.
//!
//! - `command`: the handle through which `paxosd lock` controls the guard.
//! - `guard`: the guard process. `guard_process`: that process as its parent sees it.
//! - `backstop`: the guard's parent in a terminal.
//! - `processes`: finds and signals the descendants of a process.
//! - `signals`: catches signals, in all of these processes.

mod backstop;
mod command;
mod guard;
mod guard_process;
mod processes;
mod signals;

use std::pin::pin;
use std::time::Duration;

use paxosd_client::internal::uptime;
use paxosd_client::{ErrorKind, Lease, Lock, Notice};
use paxosd_config::Env;
use rustix::process::Signal;
use rustix::system::uname;

use self::command::GuardedCommand;
pub(crate) use self::guard::run_guard_or_exec_command;
use self::signals::{FORWARDED_SIGNALS, Signals};
use crate::args::LockArgs;
use crate::connect::connect;
use crate::output;
use crate::output::exit::{Exit, Failure};

/// The environment variable that passes the key of the lock to the command.
const PAXOSD_LOCK_KEY: &str = "PAXOSD_LOCK_KEY";

/// The environment variable that passes the fencing token to the command: the revision that created
/// the lock's key. Each later holder gets a higher token.
const PAXOSD_LOCK_REVISION: &str = "PAXOSD_LOCK_REVISION";

/// How long the command may take to exit if the lock is already lost. It is short, because the next
/// holder may be running.
const EXIT_GRACE_AFTER_LOCK_LOST: Duration = Duration::from_secs(1);

/// Runs the command that `args` name while it holds the lock.
pub(crate) async fn lock(args: LockArgs, env: &Env) -> Result<(), Failure> {
    let mut signals = Signals::listen(&FORWARDED_SIGNALS)?;
    let client = connect(&args.gateways, env).await?.on_notice(|notice| {
        if let Notice::WaitingFor(predecessor) = notice {
            let holder = predecessor.text().filter(|name| !name.is_empty());
            output::print_to_stderr(&format!(
                "waiting for {}",
                holder.unwrap_or("another process")
            ));
        }
    });
    let request = client
        .lock(&args.name)
        .holder(format!("{}:{}", uname().nodename().to_string_lossy(), std::process::id()))
        .ttl(Duration::from_secs(args.ttl))
        .wait(args.wait.map_or(Duration::MAX, Duration::from_secs));
    let lease = request.grant().await?;
    let acquired = tokio::select! {
        acquired = request.acquire(&lease) => acquired.map_err(Failure::from),
        signal = signals.next() => Err(interrupted_by(signal)),
    };
    let outcome = match acquired {
        Ok(lock) => run_command_while_locked(&args, &lock, &lease, &mut signals).await,
        Err(failure) => Err(failure),
    };
    if let Err(error) = lease.end().await {
        output::print_to_stderr(&format!(
            "{error}\n  the lock is free in about {} seconds",
            args.ttl
        ));
    }
    outcome
}

/// Runs the command until it exits, and stops it if the lock is or may be lost.
async fn run_command_while_locked(
    args: &LockArgs,
    lock: &Lock,
    lease: &Lease,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let variables = [
        (PAXOSD_LOCK_KEY, lock.key().to_owned()),
        (PAXOSD_LOCK_REVISION, lock.fencing_token().to_string()),
    ];
    let mut command = GuardedCommand::start(&args.command, variables, lease.expires())?;
    let mut removed = pin!(lock.until_removed());
    let (why, is_gone) = loop {
        tokio::select! {
            code = command.wait_for_exit() => match code {
                // The lease expired while this process was suspended, so the guard process, which
                // supervises the command, killed it.
                1.. if lease.time_left().is_zero() => break ("its lease expired".to_owned(), true),
                code => return exit_code_to_result(code),
            },
            signal = signals.next() => command.forward_signal(signal),
            why = &mut removed => break (why.to_string(), true),
            renewed = lease.confirm() => match renewed {
                Ok(()) => command.set_kill_deadline(lease.expires()),
                Err(why) => break (why.to_string(), why.kind() == ErrorKind::LockLost),
            },
        }
    };
    let (grace, state) = if is_gone {
        (lease.time_left().min(EXIT_GRACE_AFTER_LOCK_LOST), "is")
    } else {
        (lease.time_left(), "may be")
    };
    // Signal the command before printing, because printing can block.
    let stopped = command.stop(grace);
    output::print_to_stderr(&format!(
        "the lock {} {state} lost: {why}; the command must stop",
        args.name
    ));
    stopped.await;
    Err(Failure::new(Exit::Error, "the command was stopped"))
}

/// Returns the failure for a `signal` that arrived before the command was started. As in shells,
/// the exit code is 128 plus the signal's number.
fn interrupted_by(signal: Signal) -> Failure {
    let code = 128 + u8::try_from(signal.as_raw()).unwrap_or_default();
    Failure::new(Exit::Command(code), "")
}

/// Returns the result that makes this process exit with the command's exit `code`.
fn exit_code_to_result(code: u8) -> Result<(), Failure> {
    if code == 0 { Ok(()) } else { Err(Failure::new(Exit::Command(code), "")) }
}
