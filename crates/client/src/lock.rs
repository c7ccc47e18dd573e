//! Locks. Each caller has a key with a lease under the lock's name, and the oldest key holds the
//! lock. A waiter watches only the key before its own. The holder watches its own key.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::{FOREVER, PAUSE};
use crate::failover::Effect;
use crate::{
    ChangeKind, Client, Condition, Entry, Error, ErrorKind, Lease, Notice, Op, Outcome, Result,
    Txn, Watch,
};

impl Client {
    /// The lock `name`, which `paxosd lock` and etcd's clients share. Do not nest names, such as
    /// `report` and `report/daily`.
    pub fn lock(&self, name: impl Into<String>) -> LockRequest {
        LockRequest {
            client: self.with_stale_reads(false),
            name: name.into(),
            holder: String::new(),
            ttl: Duration::from_secs(15),
            wait: FOREVER,
        }
    }
}

/// A lock that is not held yet.
#[derive(Debug, Clone)]
#[must_use = "it locks nothing until you call `run`"]
pub struct LockRequest {
    client: Client,
    name: String,
    holder: String,
    ttl: Duration,
    wait: Duration,
}

impl LockRequest {
    /// How long the lock stays taken if this program dies. The default is 15 s. Less than 5 s
    /// counts as 5 s, because the lock must outlast an election.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: ttl.max(Duration::from_secs(5)), ..self }
    }

    /// Fails with [`ErrorKind::LockTaken`] after this time. By default, it waits without end.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait: wait.min(FOREVER), ..self }
    }

    /// Who holds the lock, for `paxosd locks` and for those who wait.
    pub fn holder(self, holder: impl Into<String>) -> Self {
        Self { holder: holder.into(), ..self }
    }

    /// Waits for the lock, runs `work`, and gives the lock back.
    ///
    /// If the lock may be lost, `work` is dropped at its next `await`. The error then is
    /// [`ErrorKind::LockUnconfirmed`] or [`ErrorKind::LockLost`]. Requests that are on their way
    /// can still arrive, so guard writes with [`Lock::is_held`] or [`Lock::fencing_token`].
    ///
    /// This future also renews the lease, so `work` must not block its thread. If you drop the
    /// future, a task gives the lock back. If no node answers, it is free when its lease expires.
    pub async fn run<F: Future>(self, work: impl FnOnce(Lock) -> F) -> Result<F::Output> {
        let lease = self.grant().await?;
        // It is dropped after the work.
        let mut unless_ended = EndOnDrop(Some(lease.clone()));
        let output = match Box::pin(self.acquire(&lease)).await {
            Ok(lock) => {
                let held = Box::pin(lock.hold(async { work(lock.clone()).await })).await;
                held.map_err(|why| self.lost(why.kind(), &why).with_outcome(Outcome::Unknown))
            }
            Err(error) => Err(error),
        };
        lease.end().await.ok();
        unless_ended.0.take();
        output
    }

    #[doc(hidden)]
    pub async fn grant(&self) -> Result<Lease> {
        Ok(self.client.grant_as(Effect::None, self.ttl).await?.into_inner())
    }

    /// Waits for the lock, and keeps `lease` alive meanwhile.
    #[doc(hidden)]
    pub async fn acquire(&self, lease: &Lease) -> Result<Lock> {
        let lost = |why| self.lost(ErrorKind::LockLost, &why);
        let lock = tokio::select! {
            biased;
            lock = self.take_turn(lease) => lock?,
            why = lease.keep_alive() => return Err(lost(why)),
        };
        // There may have been no answer for long.
        match lease.renew().await {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(lost(error)),
            renewed => renewed.map(|_| lock),
        }
    }

    fn lost(&self, kind: ErrorKind, why: &Error) -> Error {
        Error::new(kind, format!("the lock {} may be lost: {why}", self.name))
    }

    async fn take_turn(&self, lease: &Lease) -> Result<Lock> {
        let until = Instant::now() + self.wait;
        let (lock, mut has_told) = (self.enqueue(lease).await?, false);
        loop {
            let found = lock.predecessor(&self.name).await;
            let is_late = until <= Instant::now();
            match found {
                Ok(None) => return Ok(lock),
                Ok(Some(_)) if is_late => {
                    let message = format!("the lock {} is taken", self.name);
                    return Err(Error::new(ErrorKind::LockTaken, message));
                }
                Ok(Some((before, revision))) => {
                    if !std::mem::replace(&mut has_told, true) {
                        self.client.notify(Notice::WaitingFor(&before));
                    }
                    timeout_at(until, lock.change_of(&before.key, revision)).await.ok();
                }
                // The lease lasts a while without an answer.
                Err(it) if !is_late && (it.is_temporary() || it.kind() == ErrorKind::Gone) => {
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn enqueue(&self, lease: &Lease) -> Result<Lock> {
        let key = format!("{}/{:x}", self.name, lease.id());
        // If the answer to the first attempt is lost, the second one finds the key.
        let txn = Txn::new()
            .when(Condition::absent(&key))
            .then(Op::put_leased(&key, &self.holder, lease.id()))
            .or_else(Op::get(&key));
        let taken = self.client.txn_body(Effect::None, &txn.0).await?;
        let created = match taken.results.first().and_then(|read| read.keys.first()) {
            None if taken.succeeded => taken.revision,
            Some(found) => found.created_revision,
            None => return Err(Error::not_understood("it names no key")),
        };
        Ok(Lock { client: self.client.clone(), key, created, lease: lease.clone() })
    }
}

/// Leaves the queue when a caller gives up.
struct EndOnDrop(Option<Lease>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        if let (Some(lease), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(async move { lease.end().await.ok() });
        }
    }
}

/// A lock that this program holds while [`LockRequest::run`] runs.
#[derive(Debug, Clone)]
pub struct Lock {
    client: Client,
    key: String,
    created: u64,
    lease: Lease,
}

impl Lock {
    /// The holder's key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The revision that created the key. Whoever gets the lock later has a higher one.
    #[must_use]
    pub const fn fencing_token(&self) -> u64 {
        self.created
    }

    /// Lets a transaction succeed only while the holder's key exists.
    pub fn is_held(&self) -> Condition {
        Condition::created_revision(&self.key, self.created)
    }

    /// Returns when the key is not in the queue any more.
    #[doc(hidden)]
    pub async fn until_removed(&self) -> Error {
        loop {
            // The key is the first one with this prefix, and only a list names the revision.
            let own = self.client.keys(&self.key).with_values(false).limit(1);
            // While no node answers, the lease decides how long the holder may go on.
            let Ok(page) = own.all().await else {
                sleep(PAUSE).await;
                continue;
            };
            let change = self.change_of(self.key.as_bytes(), page.revision);
            if !page.keys.iter().any(|it| self.is(it)) || change.await == Some(ChangeKind::Delete) {
                return self.removal();
            }
        }
    }

    async fn hold<F: Future>(&self, work: F) -> Result<F::Output> {
        let mut work = pin!(work);
        let has_expired = || self.lease.time_left().is_zero();
        // After a suspend, the work can be due before any timer.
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

    /// The newest of the older keys, if there are any, and the revision at which it was there.
    async fn predecessor(&self, name: &str) -> Result<Option<(Entry, u64)>> {
        let mut pages = self.client.keys(format!("{name}/"));
        let (mut before, mut is_there) = (None, false);
        while let Some(page) = pages.next_page().await? {
            is_there |= page.keys.iter().any(|it| self.is(it));
            // A key without a lease is not in the queue.
            let is_older = |it: &Entry| it.lease.is_some() && it.created_revision < self.created;
            let older = page.keys.into_iter().filter(is_older).map(|it| (it, page.revision));
            before = older.chain(before).max_by_key(|(it, _)| it.created_revision);
        }
        is_there.then_some(before).ok_or_else(|| self.removal())
    }

    /// Waits for the first change of `key` after `revision`. `None` if it is time to look again.
    async fn change_of(&self, key: &[u8], revision: u64) -> Option<ChangeKind> {
        let Ok(next) = Watch::new(&self.client, "key", key, revision + 1).next().await else {
            sleep(PAUSE).await;
            return None;
        };
        next.changes.first().map(|change| change.kind)
    }

    /// Whether `found` is the holder's key. The others pass a key that has lost its lease.
    fn is(&self, found: &Entry) -> bool {
        found.created_revision == self.created && found.lease == Some(self.lease.id())
    }

    fn removal(&self) -> Error {
        let message = format!("somebody deleted or replaced {}, or ended its lease", self.key);
        Error::new(ErrorKind::LockLost, message)
    }
}
