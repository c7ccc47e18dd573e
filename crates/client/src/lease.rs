//! Grants and renews leases, and knows until when they can be relied on.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::client::Outage;
use crate::clock::uptime;
use crate::failover::{Call, Effect};
use crate::{Client, Error, ErrorKind, Granted, LeaseStatus, Response, Result, Written};

/// How often to look whether something is due. A timer does not run while the machine sleeps, so it
/// must not be a long one.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Which part of the lease is left when the holder of a lock must stop.
const RESERVE: u32 = 5;

/// A renewal for a lock may take this part of the lease. After that, another node is asked first.
const ATTEMPTS: u32 = 8;

impl Client {
    /// Creates a lease. `ttl` is rounded up to whole seconds.
    pub async fn grant(&self, ttl: Duration) -> Result<Response<Lease>> {
        self.grant_as(Effect::Write, ttl).await
    }

    /// Renews a lease of which you know only the id. Fails with [`ErrorKind::NotFound`] if it has
    /// ended.
    pub async fn renew(&self, id: i64) -> Result<Response<Lease>> {
        self.hold(renewal(id), 0).await
    }

    /// Ends a lease, and deletes its keys.
    pub async fn revoke(&self, id: i64) -> Result<Response<Written>> {
        self.call(Call::new(Effect::Write, Method::DELETE, path(id))).await
    }

    /// Reads a lease, with its keys.
    pub async fn lease_status(&self, id: i64) -> Result<Response<LeaseStatus>> {
        self.call(Call::get(path(id))).await
    }

    /// A lock repeats its grant, because an unused lease expires by itself.
    #[doc(hidden)]
    pub async fn grant_as(&self, effect: Effect, ttl: Duration) -> Result<Response<Lease>> {
        let seconds = ttl.as_secs().saturating_add((ttl.subsec_nanos() > 0).into());
        self.hold(Call::post(effect, "/leases", &json!({ "ttl": seconds }))?, seconds).await
    }

    async fn hold(&self, call: Call, seconds: u64) -> Result<Response<Lease>> {
        let sent = uptime();
        let Response { content: Granted { id, ttl }, json } = self.call(call).await?;
        let term = Term { ttl: Duration::from_secs(seconds), ends: sent };
        let lease = Lease { client: self.with_own_choice(), id, term: Arc::new(Mutex::new(term)) };
        lease.term().extend(sent, ttl);
        Ok(Response { content: lease, json })
    }
}

/// A lease that this program holds. It expires unless you renew it. Clones share their renewals.
#[derive(Debug, Clone)]
pub struct Lease {
    client: Client,
    id: i64,
    term: Arc<Mutex<Term>>,
}

#[derive(Debug)]
struct Term {
    ttl: Duration,
    /// The uptime at which the lease may end.
    ends: Duration,
}

impl Term {
    /// The time counts from when the request was `sent`, however late its response is.
    fn extend(&mut self, sent: Duration, seconds: u64) {
        let ttl = Duration::from_secs(seconds);
        (self.ttl, self.ends) = (self.ttl.max(ttl), self.ends.max(sent.saturating_add(ttl)));
    }
}

impl Lease {
    /// Names the lease in [`crate::Put::lease`] and [`Client::revoke`].
    #[must_use]
    pub const fn id(&self) -> i64 {
        self.id
    }

    /// How long it lasts without a renewal.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.term().ttl
    }

    /// How long it lasts at least, unless somebody revokes it. A suspend of this machine counts.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        self.expires().saturating_sub(uptime())
    }

    /// Renews it once. Fails with [`ErrorKind::NotFound`] if it has ended.
    pub async fn renew(&self) -> Result<Response<Granted>> {
        let sent = uptime();
        let granted: Response<Granted> = self.client.call(renewal(self.id)).await?;
        self.term().extend(sent, granted.ttl);
        Ok(granted)
    }

    /// Renews it after each third of its time. Returns when a node says that it has ended, or has
    /// refused to renew it until its time was up.
    /// While no node answers, it keeps trying: [`Lease::time_left`] tells what you can rely on.
    pub async fn keep_alive(&self) -> Error {
        loop {
            // Other refusals may pass, as when tokens are replaced.
            if let Err(error) = self.next_renewal().await
                && (error.kind() == ErrorKind::NotFound || self.time_left().is_zero())
            {
                return error;
            }
        }
    }

    fn term(&self) -> MutexGuard<'_, Term> {
        self.term.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_due(&self) -> bool {
        self.time_left() <= self.ttl() / 3 * 2
    }
}

#[doc(hidden)]
impl Lease {
    /// The uptime of the machine until which it lasts at least.
    #[must_use]
    pub fn expires(&self) -> Duration {
        self.term().ends
    }

    /// Renews it once, when that is due. Waits while no node answers.
    pub async fn next_renewal(&self) -> Result<Response<Granted>> {
        let mut outage = Outage::default();
        loop {
            sleep(LOOK_EVERY).await;
            if !self.is_due() {
                continue;
            }
            match self.renew().await {
                Err(error) if error.is_temporary() => outage.note(&self.client, &error),
                renewed => return renewed.inspect(|_| outage.end(&self.client)),
            };
        }
    }

    /// The same for the holder of a lock. If that fails, the lease has ended, or just enough is
    /// left to stop. If this future is dropped, the next one goes on.
    pub async fn confirm(&self) -> Result<()> {
        let mut why = "it was not renewed in time".to_owned();
        let safe = || self.time_left().saturating_sub(self.ttl() / RESERVE);
        while !safe().is_zero() {
            if self.is_due() {
                let first = self.client.preferred_node();
                match timeout(safe().min(self.ttl() / ATTEMPTS), self.renew()).await {
                    Ok(Ok(_)) => return Ok(()),
                    Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {
                        return Err(Error::new(ErrorKind::LockLost, error));
                    }
                    Ok(Err(error)) => why = error.to_string(),
                    Err(_) => self.client.avoid(first),
                }
            }
            sleep(LOOK_EVERY.min(safe())).await;
        }
        Err(Error::new(ErrorKind::LockUnconfirmed, why))
    }

    /// Ends the lease of a lock. It waits no longer than the lease would last.
    pub async fn end(&self) -> Result<()> {
        let client = self.client.with_timeout(self.client.timeout.min(self.time_left()));
        if client.timeout.is_zero() {
            return Ok(());
        }
        match client.ask(&Call::new(Effect::None, Method::DELETE, path(self.id))).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

fn renewal(id: i64) -> Call {
    Call::new(Effect::None, Method::POST, path(id))
}

fn path(id: i64) -> String {
    format!("/leases/{id}")
}
