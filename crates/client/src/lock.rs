//! Distributed locks, compatible with those of etcd's clients.
//!
//! Each caller creates a key with a lease under the lock's name. These keys form a queue, and the
//! oldest key holds the lock. A waiter watches only the key directly before its own, so a release
//! wakes only one waiter. The holder watches its own key, to notice if it is deleted.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::{FOREVER, RETRY_PAUSE};
use crate::failover::Effect;
use crate::{
    ChangeKind, Client, Condition, Entry, Error, ErrorKind, Lease, Notice, Op, Outcome, Result,
    Txn, Watch,
};

impl Client {
    /// Prepares a request for the lock `name`. `paxosd lock` and etcd's clients contend for the
    /// same lock if they use the same name.
    ///
    /// Do not nest names, such as `report` and `report/daily`: all leased keys under `report/`
    /// count as the queue of `report`.
    pub fn lock(&self, name: impl Into<String>) -> LockRequest {
        LockRequest {
            client: self.with_stale_reads(false),
            name: name.into(),
            holder: String::new(),
            ttl: Duration::from_secs(15),
            wait_timeout: FOREVER,
        }
    }
}

/// The settings for acquiring a lock. Created by [`Client::lock`]; call [`run`](Self::run) to
/// acquire the lock.
#[derive(Debug, Clone)]
#[must_use = "it locks nothing until you call `run`"]
pub struct LockRequest {
    client: Client,
    /// The name of the lock.
    name: String,
    /// A description of the holder, which other callers can see.
    holder: String,
    /// The TTL of the lock's lease: how long the lock stays taken if this process dies.
    ttl: Duration,
    /// How long to wait for the lock before failing with `LockTaken`.
    wait_timeout: Duration,
}

impl LockRequest {
    /// Sets how long the lock stays taken if this process dies. The default is 15 s. Shorter times
    /// than 5 s are raised to 5 s, because the lock must outlast a leader election.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: ttl.max(Duration::from_secs(5)), ..self }
    }

    /// Sets how long to wait for the lock before failing with [`ErrorKind::LockTaken`]. By default,
    /// the request waits forever.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait_timeout: wait.min(FOREVER), ..self }
    }

    /// Sets a description of the holder, which `paxosd locks` and other waiters can see.
    pub fn holder(self, holder: impl Into<String>) -> Self {
        Self { holder: holder.into(), ..self }
    }

    /// Waits for the lock, runs `work`, and releases the lock.
    ///
    /// If the lock may be lost, `work` is dropped at its next `await`, and the call fails with
    /// [`ErrorKind::LockUnconfirmed`] or [`ErrorKind::LockLost`]. Requests that `work` has already
    /// sent can still arrive afterwards, so guard writes with [`Lock::is_held`] or
    /// [`Lock::fencing_token`].
    ///
    /// This future also renews the lease, so `work` must not block its thread. If you drop the
    /// future, a background task releases the lock. If no node responds to the release, the lock
    /// becomes free when its lease expires.
    pub async fn run<F: Future>(self, work: impl FnOnce(Lock) -> F) -> Result<F::Output> {
        let lease = self.grant().await?;
        // Declare this guard before the future of `work`. If `run` is cancelled, that future is
        // then dropped first, and the guard releases the lock afterwards.
        let mut revoke_guard = RevokeOnDrop(Some(lease.clone()));
        let output = match Box::pin(self.acquire(&lease)).await {
            Ok(lock) => {
                let held = Box::pin(lock.run_while_held(async { work(lock.clone()).await })).await;
                held.map_err(|why| {
                    self.lock_lost_error(why.kind(), &why).with_outcome(Outcome::Unknown)
                })
            }
            Err(error) => Err(error),
        };
        lease.end().await.ok();
        revoke_guard.0.take();
        output
    }

    /// Creates the lease for this request.
    #[doc(hidden)]
    pub async fn grant(&self) -> Result<Lease> {
        Ok(self.client.grant_as(Effect::None, self.ttl).await?.into_inner())
    }

    /// Waits for the lock, and keeps `lease` alive meanwhile.
    #[doc(hidden)]
    pub async fn acquire(&self, lease: &Lease) -> Result<Lock> {
        let lost_error = |why| self.lock_lost_error(ErrorKind::LockLost, &why);
        let lock = tokio::select! {
            biased;
            lock = self.wait_in_queue(lease) => lock?,
            why = lease.keep_alive() => return Err(lost_error(why)),
        };
        // The renewals may have been failing for a long time, so confirm that the lease still
        // exists.
        match lease.renew().await {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(lost_error(error)),
            renewed => renewed.map(|_| lock),
        }
    }

    fn lock_lost_error(&self, kind: ErrorKind, why: &Error) -> Error {
        Error::new(kind, format!("the lock {} may be lost: {why}", self.name))
    }

    /// Joins the lock's queue, and waits until no older key is left in it.
    async fn wait_in_queue(&self, lease: &Lease) -> Result<Lock> {
        let deadline = Instant::now() + self.wait_timeout;
        let lock = self.create_queue_key(lease).await?;
        let mut has_notified = false;
        loop {
            let found = lock.find_predecessor_in_queue(&self.name).await;
            let is_past_deadline = deadline <= Instant::now();
            match found {
                Ok(None) => return Ok(lock),
                Ok(Some(_)) if is_past_deadline => {
                    let message = format!("the lock {} is taken", self.name);
                    return Err(Error::new(ErrorKind::LockTaken, message));
                }
                Ok(Some((before, revision))) => {
                    if !std::mem::replace(&mut has_notified, true) {
                        self.client.notify(Notice::WaitingFor(&before));
                    }
                    timeout_at(deadline, lock.wait_for_change(&before.key, revision)).await.ok();
                }
                // Retry, because the lease keeps our place in the queue during a short outage.
                Err(error)
                    if !is_past_deadline
                        && (error.is_temporary() || error.kind() == ErrorKind::Gone) =>
                {
                    sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Creates this caller's key in the lock's queue.
    async fn create_queue_key(&self, lease: &Lease) -> Result<Lock> {
        let key = format!("{}/{:x}", self.name, lease.id());
        // The transaction is safe to retry: if the response to the first attempt is lost, the
        // second attempt finds the key and reads it.
        let txn = Txn::new()
            .when(Condition::absent(&key))
            .then(Op::put_leased(&key, &self.holder, lease.id()))
            .or_else(Op::get(&key));
        let taken = self.client.txn_body(Effect::None, &txn.0).await?;
        let created = match taken.results.first().and_then(|read| read.keys.first()) {
            None if taken.succeeded => taken.revision,
            Some(found) => found.created_revision,
            None => return Err(Error::invalid_response("it names no key")),
        };
        Ok(Lock {
            client: self.client.clone(),
            key,
            created_revision: created,
            lease: lease.clone(),
        })
    }
}

/// Revokes the lease in a background task if the future of `run` is dropped. That deletes the
/// caller's key, which releases the lock or leaves the queue.
struct RevokeOnDrop(Option<Lease>);

impl Drop for RevokeOnDrop {
    fn drop(&mut self) {
        if let (Some(lease), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(async move { lease.end().await.ok() });
        }
    }
}

/// A lock that this process holds while [`LockRequest::run`] runs.
#[derive(Debug, Clone)]
pub struct Lock {
    client: Client,
    /// The holder's key in the store.
    key: String,
    /// The revision that created `key`, which is its position in the queue.
    created_revision: u64,
    /// The lease to which `key` is attached. The lock is lost if the lease expires.
    lease: Lease,
}

impl Lock {
    /// Returns the key that represents this holder in the store.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the revision that created the holder's key. Every later holder of the lock has a
    /// higher token, so another system can reject requests with a lower token than it has already
    /// seen.
    #[must_use]
    pub const fn fencing_token(&self) -> u64 {
        self.created_revision
    }

    /// Returns a condition that lets a transaction succeed only while the holder's key exists.
    pub fn is_held(&self) -> Condition {
        Condition::created_revision(&self.key, self.created_revision)
    }

    /// Waits until the holder's key is deleted, replaced or detached from its lease, and returns a
    /// `LockLost` error.
    #[doc(hidden)]
    pub async fn until_removed(&self) -> Error {
        loop {
            // Read the holder's key with a prefix read instead of `get`. Only a prefix read returns
            // the store's revision, from which the watch must start.
            let own = self.client.keys(&self.key).with_values(false).limit(1);
            // While no node responds, keep trying. The lease limits how long the holder may
            // continue.
            let Ok(page) = own.all().await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let change = self.wait_for_change(self.key.as_bytes(), page.revision);
            if !page.keys.iter().any(|entry| self.is_own_key(entry))
                || change.await == Some(ChangeKind::Delete)
            {
                return self.key_removed_error();
            }
        }
    }

    /// Runs `work` while renewing the lease and watching the key. Drops `work` and fails as soon as
    /// the lock may be lost.
    async fn run_while_held<F: Future>(&self, work: F) -> Result<F::Output> {
        let mut work = pin!(work);
        let has_expired = || self.lease.time_left().is_zero();
        // Check the lease before every poll: after a suspend, the work can be woken before any
        // timer fires.
        let guarded = poll_fn(|cx| {
            if has_expired() { Poll::Ready(None) } else { work.as_mut().poll(cx).map(Some) }
        });
        let renewals = async {
            loop {
                if let Err(error) = self.lease.confirm().await {
                    return error;
                }
            }
        };
        let output = tokio::select! {
            biased;
            error = renewals => return Err(error),
            error = self.until_removed() => return Err(error),
            output = guarded => output,
        };
        let expired = || Error::new(ErrorKind::LockLost, "the lease of the lock has expired");
        output.filter(|_| !has_expired()).ok_or_else(expired)
    }

    /// Returns the key directly before ours in the queue, and the revision at which it was read.
    /// `None` means that we hold the lock. Fails if our own key is gone.
    async fn find_predecessor_in_queue(&self, name: &str) -> Result<Option<(Entry, u64)>> {
        let mut pages = self.client.keys(format!("{name}/"));
        let mut before = None;
        let mut has_own_key = false;
        while let Some(page) = pages.next_page().await? {
            has_own_key |= page.keys.iter().any(|entry| self.is_own_key(entry));
            // A key without a lease is not in the queue.
            let is_older = |entry: &Entry| {
                entry.lease.is_some() && entry.created_revision < self.created_revision
            };
            let older = page.keys.into_iter().filter(is_older).map(|entry| (entry, page.revision));
            before = older.chain(before).max_by_key(|(entry, _)| entry.created_revision);
        }
        has_own_key.then_some(before).ok_or_else(|| self.key_removed_error())
    }

    /// Waits for the first change of `key` after `revision`. Returns `None` if the watch failed, so
    /// that the caller must read the keys again.
    async fn wait_for_change(&self, key: &[u8], revision: u64) -> Option<ChangeKind> {
        let Ok(next) = Watch::new(&self.client, "key", key, revision + 1).next().await else {
            sleep(RETRY_PAUSE).await;
            return None;
        };
        next.changes.first().map(|change| change.kind)
    }

    /// Returns whether `found` is the holder's key. The lease must match too, because other callers
    /// skip a key that has lost its lease.
    fn is_own_key(&self, found: &Entry) -> bool {
        found.created_revision == self.created_revision && found.lease == Some(self.lease.id())
    }

    fn key_removed_error(&self) -> Error {
        let message = format!("somebody deleted or replaced {}, or ended its lease", self.key);
        Error::new(ErrorKind::LockLost, message)
    }
}
