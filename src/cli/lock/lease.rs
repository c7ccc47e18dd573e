//! The lease of a lock: renews it, and knows until when the lock can be relied on.

use std::time::Duration;

use hyper::Method;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{call, uptime};
use crate::cli::ask::Failover;
use crate::cli::exit::Failure;
use crate::cli::output;

/// How often to look whether something is due. A timer does not run while the machine sleeps, so it
/// must not be a long one.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Which part of the lease is left when the command must stop. It gets this time to end by itself.
const RESERVE: u32 = 5;

/// A renewal may take this part of the lease. After that, another node is asked first.
const ATTEMPTS: u32 = 8;

/// What a node says about a lease.
#[derive(Deserialize)]
struct Told {
    id: i64,
    ttl: u64,
}

/// Why the holder of a lock must stop its command.
#[derive(Debug)]
pub(super) enum Loss {
    /// No node has confirmed the lease. Nobody else gets the lock until the lease expires.
    Unconfirmed(String),
    /// Somebody else may have the lock already.
    Gone(String),
}

/// A lease that this process holds.
#[derive(Debug)]
pub(super) struct Lease {
    nodes: Failover,
    id: i64,
    ttl: Duration,
    /// The uptime of the machine at which the lease may end. It counts from the moment when the
    /// request was sent.
    ends: Duration,
}

impl Lease {
    /// Gets a lease of `ttl` seconds.
    pub(super) async fn grant(mut nodes: Failover, ttl: u64) -> Result<Self, Failure> {
        let sent = uptime();
        let body = json!({ "ttl": ttl });
        let told: Told = call(&mut nodes, Method::POST, "/leases", Some(&body)).await?;
        let ends = sent + Duration::from_secs(told.ttl);
        Ok(Self { nodes, id: told.id, ttl: Duration::from_secs(ttl), ends })
    }

    pub(super) const fn id(&self) -> i64 {
        self.id
    }

    /// The uptime of the machine until which it lasts at least.
    pub(super) const fn expires(&self) -> Duration {
        self.ends
    }

    /// How long it lasts at least.
    pub(super) fn left(&self) -> Duration {
        self.ends.saturating_sub(uptime())
    }

    /// Renews the lease once, when that is due. If that fails, the lease has ended, or just enough
    /// is left to stop the command.
    ///
    /// If this future is dropped, the next one goes on.
    pub(super) async fn keep(&mut self) -> Result<(), Loss> {
        let mut why = "it was not renewed in time".to_owned();
        loop {
            let left = self.left();
            let safe = left.saturating_sub(self.ttl / RESERVE);
            if safe.is_zero() {
                return Err(Loss::Unconfirmed(why));
            }
            if left <= self.ttl * 2 / 3 {
                match timeout(safe.min(self.ttl / ATTEMPTS), self.renew()).await {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(failure)) if has_ended(&failure) => {
                        return Err(Loss::Gone(failure.message));
                    }
                    Ok(Err(failure)) => why = failure.message,
                    // Another node may answer.
                    Err(_) => self.nodes.skip_first(),
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Renews the lease until a node says that it has ended, and returns what it says. While
    /// nothing runs, nothing is lost if no node answers for some time.
    pub(super) async fn keep_alive(&mut self) -> String {
        loop {
            if self.left() <= self.ttl * 2 / 3
                && let Err(failure) = self.renew().await
                && has_ended(&failure)
            {
                return failure.message;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Lets the lease begin again.
    pub(super) async fn renew(&mut self) -> Result<(), Failure> {
        let sent = uptime();
        let path = format!("/leases/{}", self.id);
        let told: Told = call(&mut self.nodes, Method::POST, &path, None).await?;
        self.ends = sent + Duration::from_secs(told.ttl);
        Ok(())
    }

    /// Ends the lease, and so gives the lock back. If no node answers, it ends by itself.
    pub(super) async fn end(mut self) {
        self.nodes.timeout = self.nodes.timeout.min(self.left());
        if self.nodes.timeout.is_zero() {
            return;
        }
        let path = format!("/leases/{}", self.id);
        let ended: Result<serde_json::Value, _> =
            call(&mut self.nodes, Method::DELETE, &path, None).await;
        if let Err(failure) = ended
            && !has_ended(&failure)
        {
            let seconds = self.ttl.as_secs();
            output::complain(&format!(
                "{}\n  the lock is free in about {seconds} seconds",
                failure.message
            ));
        }
    }
}

/// Whether a node has said that there is no such lease.
fn has_ended(failure: &Failure) -> bool {
    failure.status() == Some(404)
}
