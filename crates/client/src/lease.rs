//! Grants and renews leases, and tracks until when the holder can rely on a lease.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::client::Outage;
use crate::clock::uptime;
use crate::failover::{Call, Effect};
use crate::{Client, Error, ErrorKind, Granted, LeaseStatus, Response, Result, Written};

/// How often to check whether a renewal is due. Timers stop while the machine is suspended, so one
/// long timer could fire far too late.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The safety margin of a lock is its lease's TTL divided by this number. The holder must stop
/// working when only that margin is left.
const SAFETY_MARGIN_DIVISOR: u32 = 5;

/// One attempt to renew a lock's lease may take the lease's TTL divided by this number. After that,
/// the next attempt goes to another node first.
const RENEWAL_TIMEOUT_DIVISOR: u32 = 8;

impl Client {
    /// Creates a lease that expires after `ttl`, rounded up to whole seconds. Nothing renews the
    /// lease automatically: see [`Lease::keep_alive`].
    pub async fn grant(&self, ttl: Duration) -> Result<Response<Lease>> {
        self.grant_as(Effect::Write, ttl).await
    }

    /// Renews the lease with this `id`, and returns a [`Lease`] for it. Fails with
    /// [`ErrorKind::NotFound`] if the lease has expired or was revoked.
    pub async fn renew(&self, id: i64) -> Result<Response<Lease>> {
        self.request_lease(renewal_request(id), 0).await
    }

    /// Revokes a lease, which deletes all keys that are attached to it.
    pub async fn revoke(&self, id: i64) -> Result<Response<Written>> {
        self.call(Call::new(Effect::Write, Method::DELETE, lease_url_path(id))).await
    }

    /// Reads the remaining time of a lease, and the keys that are attached to it.
    pub async fn lease_status(&self, id: i64) -> Result<Response<LeaseStatus>> {
        self.call(Call::get(lease_url_path(id))).await
    }

    /// Creates a lease, and retries as `effect` allows. Locks pass `Effect::None`, which retries
    /// freely, because a surplus lease has no keys and simply expires.
    #[doc(hidden)]
    pub async fn grant_as(&self, effect: Effect, ttl: Duration) -> Result<Response<Lease>> {
        let seconds = ttl.as_secs().saturating_add((ttl.subsec_nanos() > 0).into());
        self.request_lease(Call::post(effect, "/leases", &json!({ "ttl": seconds }))?, seconds)
            .await
    }

    /// Sends a grant or a renewal, and returns a handle for the lease. `seconds` is the requested
    /// TTL, or 0 for a renewal.
    async fn request_lease(&self, call: Call, seconds: u64) -> Result<Response<Lease>> {
        let sent = uptime();
        let Response { content: Granted { id, ttl }, json } = self.call(call).await?;
        let term = LeaseLifetime { ttl: Duration::from_secs(seconds), earliest_expiry: sent };
        let lease = Lease {
            client: self.with_separate_preferred_node(),
            id,
            lifetime: Arc::new(Mutex::new(term)),
        };
        lease.lock_lifetime().record_renewal(sent, ttl);
        Ok(Response { content: lease, json })
    }
}

/// A lease that this process holds. The lease expires unless you renew it, and dropping this handle
/// does not revoke it. A renewal through one clone also counts for the other clones.
#[derive(Debug, Clone)]
pub struct Lease {
    client: Client,
    id: i64,
    /// The lease's TTL and earliest expiry, which all clones share.
    lifetime: Arc<Mutex<LeaseLifetime>>,
}

/// The local, conservative view of a lease's lifetime.
#[derive(Debug)]
struct LeaseLifetime {
    /// How long the lease lasts after a renewal.
    ttl: Duration,
    /// The earliest time at which the lease can expire, on the clock of [`uptime`].
    earliest_expiry: Duration,
}

impl LeaseLifetime {
    /// Records a grant or renewal of `seconds`. The time counts from when the request was `sent`,
    /// because the cluster may have applied the request long before its response arrived.
    fn record_renewal(&mut self, sent: Duration, seconds: u64) {
        let ttl = Duration::from_secs(seconds);
        self.ttl = self.ttl.max(ttl);
        self.earliest_expiry = self.earliest_expiry.max(sent.saturating_add(ttl));
    }
}

impl Lease {
    /// Returns the id of the lease, for [`crate::Put::lease`] and [`Client::revoke`].
    #[must_use]
    pub const fn id(&self) -> i64 {
        self.id
    }

    /// Returns how long the lease lasts after a renewal.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.lock_lifetime().ttl
    }

    /// Returns how much longer the lease is guaranteed to last, unless it is revoked. Time in which
    /// this machine was suspended counts as elapsed.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        self.expires().saturating_sub(uptime())
    }

    /// Renews the lease once. Fails with [`ErrorKind::NotFound`] if the lease has expired or was
    /// revoked.
    pub async fn renew(&self) -> Result<Response<Granted>> {
        let sent = uptime();
        let granted: Response<Granted> = self.client.call(renewal_request(self.id)).await?;
        self.lock_lifetime().record_renewal(sent, granted.ttl);
        Ok(granted)
    }

    /// Renews the lease whenever a third of its TTL has passed. Drop this future to stop renewing.
    ///
    /// Returns only if a node reports that the lease no longer exists, or if the nodes have refused
    /// the renewals until the lease ran out. While no node responds, it keeps trying, so check
    /// [`Lease::time_left`] before you rely on the lease.
    pub async fn keep_alive(&self) -> Error {
        loop {
            // Give up only if the lease is gone or has run out. Other refusals may be transient,
            // for example while tokens are being rotated.
            if let Err(error) = self.next_renewal().await
                && (error.kind() == ErrorKind::NotFound || self.time_left().is_zero())
            {
                return error;
            }
        }
    }

    fn lock_lifetime(&self) -> MutexGuard<'_, LeaseLifetime> {
        self.lifetime.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a third of the TTL has passed since the last renewal.
    fn is_renewal_due(&self) -> bool {
        self.time_left() <= self.ttl() / 3 * 2
    }
}

#[doc(hidden)]
impl Lease {
    /// Returns the earliest time at which the lease can expire, as an uptime of this machine.
    #[must_use]
    pub fn expires(&self) -> Duration {
        self.lock_lifetime().earliest_expiry
    }

    /// Waits until a renewal is due, and renews the lease once. Retries after temporary errors.
    pub async fn next_renewal(&self) -> Result<Response<Granted>> {
        let mut outage = Outage::default();
        loop {
            sleep(RENEWAL_CHECK_INTERVAL).await;
            if !self.is_renewal_due() {
                continue;
            }
            match self.renew().await {
                Err(error) if error.is_temporary() => outage.record_failure(&self.client, &error),
                renewed => return renewed.inspect(|_| outage.record_success(&self.client)),
            };
        }
    }

    /// Like [`Lease::next_renewal`], but for the holder of a lock, which must stop working before
    /// its lease expires.
    ///
    /// Fails with `LockLost` if the lease no longer exists. Fails with `LockUnconfirmed` if no
    /// renewal has succeeded by the time that the holder must begin to stop. Cancel-safe: the next
    /// call continues.
    pub async fn confirm(&self) -> Result<()> {
        let mut why = "it was not renewed in time".to_owned();
        let safe_time_left = || self.time_left().saturating_sub(self.ttl() / SAFETY_MARGIN_DIVISOR);
        while !safe_time_left().is_zero() {
            if self.is_renewal_due() {
                let preferred = self.client.preferred_node();
                match timeout(
                    safe_time_left().min(self.ttl() / RENEWAL_TIMEOUT_DIVISOR),
                    self.renew(),
                )
                .await
                {
                    Ok(Ok(_)) => return Ok(()),
                    Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {
                        return Err(Error::new(ErrorKind::LockLost, error));
                    }
                    Ok(Err(error)) => why = error.to_string(),
                    Err(_) => self.client.stop_preferring_node(preferred),
                }
            }
            sleep(RENEWAL_CHECK_INTERVAL.min(safe_time_left())).await;
        }
        Err(Error::new(ErrorKind::LockUnconfirmed, why))
    }

    /// Revokes the lease of a lock. Waits no longer than the lease would last anyway. Succeeds if
    /// the lease is already gone.
    pub async fn end(&self) -> Result<()> {
        let client = self.client.with_timeout(self.client.timeout.min(self.time_left()));
        if client.timeout.is_zero() {
            return Ok(());
        }
        match client.ask(&Call::new(Effect::None, Method::DELETE, lease_url_path(self.id))).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

fn renewal_request(id: i64) -> Call {
    Call::new(Effect::None, Method::POST, lease_url_path(id))
}

fn lease_url_path(id: i64) -> String {
    format!("/leases/{id}")
}
