//! `paxosd lock`: runs a command while it holds a lock of the cluster.
//!
//! The lock is a key with a lease, in the same form as the locks of etcd's clients. `lease` renews
//! the lease, and `queue` waits until the key is the oldest one and then watches it. `command` runs
//! the command below a `guard`, which finds and stops its `processes`. Both catch `signals`.

mod args;
mod command;
mod guard;
mod lease;
mod processes;
mod queue;
mod signals;

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

pub use self::args::{LockArgs, LockChildArgs};
use self::command::Command;
pub(super) use self::guard::under;
use self::lease::{Lease, Loss};
use self::queue::QueueEntry;
use self::signals::{PASSED_ON, Signals};
use super::ask::{Effect, Failover};
use super::endpoint::Call;
use super::exit::{Exit, Failure};
use super::output;
use crate::config::Env;
use crate::node::clock::Clock;
use crate::types::Role;

const CALLS: [Call; 1] = [(Role::Client, "")];

/// Names the key of the lock to the command.
const PAXOSD_LOCK_KEY: &str = "PAXOSD_LOCK_KEY";

/// Names the revision that created the key. Whoever gets the lock later has a higher one.
const PAXOSD_LOCK_REVISION: &str = "PAXOSD_LOCK_REVISION";

/// How long a command may take to end when the lock is gone already. The next one may be running.
const GRACE: Duration = Duration::from_secs(1);

/// Runs the command that `args` name while it holds the lock.
pub(super) async fn lock(args: LockArgs, env: &Env) -> Result<(), Failure> {
    let mut signals = Signals::listen(&PASSED_ON)?;
    let (mut nodes, _) = Failover::named(&args.gateways, &CALLS, env).await?;
    let until = args.wait.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut lease = Lease::grant(nodes.clone(), args.ttl).await?;
    let turn = tokio::select! {
        turn = turn(&mut nodes, &args.name, lease.id(), until) => turn,
        why = lease.keep_alive() => Err(lost(&args.name, &why)),
        signal = signals.next() => Err(ended_by(signal)),
    };
    let outcome = match turn {
        Ok(entry) => run(&args, &entry, nodes, &mut lease, &mut signals).await,
        Err(failure) => Err(failure),
    };
    lease.end().await;
    outcome
}

/// Waits for the lock `name`, at most until `until`.
async fn turn(
    nodes: &mut Failover,
    name: &str,
    lease: i64,
    until: Option<Instant>,
) -> Result<QueueEntry, Failure> {
    let entry = QueueEntry::take(nodes, name, lease).await?;
    if entry.comes_first(nodes, until).await? {
        return Ok(entry);
    }
    Err(Failure::new(Exit::Unavailable, format!("the lock {name} is taken"))
        .hint("wait longer with --wait"))
}

/// Runs the command, and ends it if the lock may be lost.
async fn run(
    args: &LockArgs,
    entry: &QueueEntry,
    nodes: Failover,
    lease: &mut Lease,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let variables =
        [(PAXOSD_LOCK_KEY, entry.key.clone()), (PAXOSD_LOCK_REVISION, entry.created.to_string())];
    // There may have been no answer for long.
    lease.renew().await.map_err(|failure| match failure.status() {
        Some(404) => lost(&args.name, &failure.message),
        Some(_) | None => failure,
    })?;
    let mut command = Command::start(&args.command, variables, lease.expires())?;
    let mut removed = pin!(entry.until_removed(nodes));
    let loss = loop {
        tokio::select! {
            code = command.end() => match code {
                // This process was stopped, so the guard had to kill the command.
                1.. if lease.left().is_zero() => break Loss::Gone("its lease expired".to_owned()),
                code => return ended_with(code),
            },
            signal = signals.next() => command.signal(signal),
            why = &mut removed => break Loss::Gone(why),
            renewed = lease.keep() => match renewed {
                Ok(()) => command.kill_at(lease.expires()),
                Err(loss) => break loss,
            },
        }
    };
    let (grace, message) = match loss {
        Loss::Unconfirmed(why) => (lease.left(), lost(&args.name, &why).message),
        Loss::Gone(why) => {
            (lease.left().min(GRACE), format!("the lock {} is lost: {why}", args.name))
        }
    };
    // First, because printing can block.
    let stopped = command.stop(grace);
    output::complain(&format!("{message}; the command must stop"));
    stopped.await;
    Err(Failure::new(Exit::Error, "the command was stopped"))
}

fn lost(name: &str, why: &str) -> Failure {
    Failure::new(Exit::Error, format!("the lock {name} may be lost: {why}"))
}

/// A signal came while nothing was started yet.
fn ended_by(signal: Signal) -> Failure {
    let code = 128 + u8::try_from(signal.as_raw()).unwrap_or_default();
    Failure::new(Exit::Command(code), "")
}

/// Ends this process with the exit code of the command.
fn ended_with(code: u8) -> Result<(), Failure> {
    if code == 0 { Ok(()) } else { Err(Failure::new(Exit::Command(code), "")) }
}

/// Asks the clients. All calls of this command can be repeated without harm.
async fn call<T: DeserializeOwned>(
    nodes: &mut Failover,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<T, Failure> {
    let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
    let reply = nodes.call(Effect::None, method, path, body).await?;
    serde_json::from_slice(&reply.body).map_err(|error| {
        Failure::new(Exit::Error, format!("the answer is not understood: {error}"))
    })
}

/// How long the machine has been up. All its processes see the same time.
fn uptime() -> Duration {
    Clock::start().uptime()
}
