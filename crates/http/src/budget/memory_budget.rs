//! A single memory budget, its permits, and the queue of tasks that wait for a permit.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Limits the total bytes that many requests or messages hold. An unused budget grants a permit of
/// any size, so that a single item above the limit does not wait forever.
///
/// While there are no waiters, taking and dropping a permit need no lock. Waiters get their permits
/// in order of arrival, so many small requests cannot starve a large one. The thread that frees
/// bytes assigns them to the next waiter, so a waiter whose future is not being polled does not
/// block the queue.
#[derive(Debug)]
pub struct MemoryBudget {
    bytes_max: usize,
    /// The total bytes of all permits.
    used: AtomicUsize,
    /// Whether `queue` has waiters. A new waiter sets this flag and then reads `used`, while a
    /// released permit lowers `used` and then reads this flag. So at least one of the two sees the
    /// other's change, and no wake-up is lost.
    has_waiters: AtomicBool,
    /// The tasks that wait for a permit.
    queue: Mutex<WaiterQueue>,
}

/// A reservation of bytes in a [`MemoryBudget`]. Dropping the permit releases them.
#[derive(Debug)]
pub struct Permit<B: Deref<Target = MemoryBudget> = &'static MemoryBudget> {
    budget: B,
    bytes: usize,
}

/// A permit that holds its budget through an `Arc`. Budgets that belong to a single node use this
/// type.
pub type OwnedPermit = Permit<Arc<MemoryBudget>>;

/// The tasks that wait for a permit.
#[derive(Debug)]
struct WaiterQueue {
    /// The key that the next waiter gets in `waiters`. Keys increase, so they give the order of
    /// arrival.
    next_ticket: u64,
    /// The waiters by ticket number, and so in order of arrival.
    waiters: BTreeMap<u64, Waiter>,
}

/// A task that waits for a permit of `bytes` bytes.
#[derive(Debug)]
struct Waiter {
    bytes: usize,
    /// Dropped once the bytes are granted, which wakes the waiting task.
    _wake_on_drop: oneshot::Sender<()>,
}

/// A guard that removes a waiter from the queue if its future is cancelled, and releases any bytes
/// that the waiter was already granted.
struct WaiterGuard<'a> {
    budget: &'a MemoryBudget,
    /// The waiter's key in the queue. `None` once a permit has taken over the bytes.
    ticket: Option<u64>,
    /// The number of bytes that the waiter has requested.
    bytes: usize,
}

impl MemoryBudget {
    /// Creates a budget of `bytes_max` bytes.
    #[must_use]
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            used: AtomicUsize::new(0),
            has_waiters: AtomicBool::new(false),
            queue: Mutex::new(WaiterQueue { next_ticket: 0, waiters: BTreeMap::new() }),
        }
    }

    /// Takes `bytes` if they fit now, even ahead of waiters.
    #[must_use]
    pub fn try_take(&'static self, bytes: usize) -> Option<Permit> {
        // Do not use `then_some`: it would create the permit eagerly, and dropping that would
        // release bytes that were never taken.
        if self.try_reserve_bytes(bytes) { Some(Permit { budget: self, bytes }) } else { None }
    }

    /// Takes `bytes` as soon as they fit, after all earlier waiters. Cancel-safe.
    pub async fn take(&'static self, bytes: usize) -> Permit {
        self.reserve_bytes_or_wait(bytes).await;
        Permit { budget: self, bytes }
    }

    /// Like [`MemoryBudget::try_take`], for a budget in an `Arc`.
    #[must_use]
    pub fn try_take_owned(self: &Arc<Self>, bytes: usize) -> Option<OwnedPermit> {
        self.try_reserve_bytes(bytes).then(|| Permit { budget: Arc::clone(self), bytes })
    }

    /// Like [`MemoryBudget::take`], for a budget in an `Arc`.
    pub async fn take_owned(self: &Arc<Self>, bytes: usize) -> OwnedPermit {
        self.reserve_bytes_or_wait(bytes).await;
        Permit { budget: Arc::clone(self), bytes }
    }

    /// Returns a permit for zero bytes, which can [grow](Permit::grow).
    #[must_use]
    pub fn empty_permit(self: &Arc<Self>) -> OwnedPermit {
        Permit { budget: Arc::clone(self), bytes: 0 }
    }

    /// Returns the limit, in bytes.
    #[must_use]
    pub const fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns the total bytes of all permits. A thread that sees this number fall also sees
    /// everything that the permit's holder wrote before releasing the bytes.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.used.load(SeqCst)
    }

    /// Returns the bytes that are available now, which is 0 while any task waits for a permit.
    #[must_use]
    pub fn free_bytes(&self) -> usize {
        if self.has_waiters() { 0 } else { self.bytes_max.saturating_sub(self.used_bytes()) }
    }

    /// Returns whether any task waits for a permit.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.has_waiters.load(SeqCst)
    }

    /// Adds `bytes` to `used` if they fit or the budget is unused, and returns whether it did.
    fn try_reserve_bytes(&self, bytes: usize) -> bool {
        let added = self.used.try_update(SeqCst, SeqCst, |used| {
            let sum = used.saturating_add(bytes);
            (used == 0 || sum <= self.bytes_max).then_some(sum)
        });
        added.is_ok()
    }

    /// Adds `bytes` to `used`, queueing behind earlier waiters if necessary.
    async fn reserve_bytes_or_wait(&self, bytes: usize) {
        if !self.has_waiters() && self.try_reserve_bytes(bytes) {
            return;
        }
        let (wake, woken) = oneshot::channel();
        let mut waiting = self.enqueue_waiter(Waiter { bytes, _wake_on_drop: wake });
        woken.await.unwrap_or(());
        waiting.ticket = None;
    }

    fn enqueue_waiter(&self, waiter: Waiter) -> WaiterGuard<'_> {
        let mut queue = self.queue.lock();
        let ticket = queue.next_ticket;
        let bytes = waiter.bytes;
        queue.next_ticket += 1;
        queue.waiters.insert(ticket, waiter);
        self.has_waiters.store(true, SeqCst);
        // A permit that was dropped just before `has_waiters` was set did not see this waiter, so
        // check for free bytes now.
        self.grant_bytes_to_waiters(queue);
        WaiterGuard { budget: self, ticket: Some(ticket), bytes }
    }

    fn release_bytes(&self, bytes: usize) {
        self.used.fetch_sub(bytes, SeqCst);
        if self.has_waiters() {
            self.grant_bytes_to_waiters(self.queue.lock());
        }
    }

    /// Grants bytes to the waiters in order of arrival, and stops at the first one that does not
    /// fit.
    fn grant_bytes_to_waiters(&self, mut queue: MutexGuard<'_, WaiterQueue>) {
        let mut granted = Vec::new();
        while let Some(first) = queue.waiters.first_entry()
            && self.try_reserve_bytes(first.get().bytes)
        {
            granted.push(first.remove());
        }
        self.has_waiters.store(!queue.waiters.is_empty(), SeqCst);
        // Unlock first, because the woken tasks may need the lock at once.
        drop(queue);
        drop(granted);
    }
}

impl<B: Deref<Target = MemoryBudget>> Permit<B> {
    /// Returns the size of the permit, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the budget that the permit belongs to.
    #[must_use]
    pub fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// Releases all but `bytes` of the permit. Does nothing if the permit is already smaller.
    pub fn shrink_to(&mut self, bytes: usize) {
        let excess = self.bytes.saturating_sub(bytes);
        self.bytes -= excess;
        self.budget.release_bytes(excess);
    }

    /// Adds `bytes` to the permit even if that exceeds the budget. The holder must enforce its own
    /// limit.
    pub fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.budget.used.fetch_add(bytes, SeqCst);
    }
}

impl<B: Deref<Target = MemoryBudget>> Drop for Permit<B> {
    fn drop(&mut self) {
        self.budget.release_bytes(self.bytes);
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut queue = self.budget.queue.lock();
        if queue.waiters.remove(&ticket).is_none() {
            // The waiter was granted its bytes, but was cancelled before it could create its
            // permit.
            self.budget.used.fetch_sub(self.bytes, SeqCst);
        }
        self.budget.grant_bytes_to_waiters(queue);
    }
}

/// Attaches `permit` to `bytes`. The permit is dropped with the last slice of the result, for
/// example when the socket has taken all of a response.
#[must_use]
pub fn hold(bytes: Bytes, permit: impl Send + 'static) -> Bytes {
    Bytes::from_owner(BytesWithPermit { bytes, _permit: permit })
}

/// Bytes together with the permit that reserves their memory, so that both are dropped together.
struct BytesWithPermit<T> {
    bytes: Bytes,
    _permit: T,
}

impl<T> AsRef<[u8]> for BytesWithPermit<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use super::*;

    #[test]
    fn permits_stay_within_the_limit_but_a_single_one_always_fits() {
        let budget = budget(10);
        let long = budget.try_take(100).unwrap();
        assert!(budget.try_take(1).is_none());
        drop(long);
        let _first = budget.try_take(6).unwrap();
        assert!(budget.try_take(5).is_none());
        let _second = budget.try_take(4).unwrap();
    }

    #[test]
    fn a_waiter_gets_its_permit_when_another_is_dropped_or_shrinks() {
        let budget = budget(10);
        let mut held = budget.try_take(10).unwrap();
        let (mut first, mut second) = (waiter(budget, 4), waiter(budget, 6));
        held.shrink_to(6);
        let first = poll(&mut first).unwrap();
        assert!(poll(&mut second).is_none() && budget.has_waiters());
        drop(held);
        drop((first, poll(&mut second).unwrap()));
        assert_eq!(budget.free_bytes(), 10);
    }

    #[test]
    fn a_waiter_that_nobody_polls_does_not_block_the_next() {
        let budget = budget(10);
        let held = budget.try_take(10).unwrap();
        let (neglected, mut next) = (waiter(budget, 5), waiter(budget, 5));
        drop(held);
        assert!(poll(&mut next).is_some());
        drop(neglected);
        assert_eq!(budget.free_bytes(), 10);
    }

    #[test]
    fn small_waiters_do_not_starve_a_large_one() {
        let budget = budget(10);
        let (first, second) = (budget.try_take(5).unwrap(), budget.try_take(5).unwrap());
        let mut large = waiter(budget, 8);
        drop(first);
        let mut small = waiter(budget, 1);
        assert_eq!(budget.free_bytes(), 0);
        assert!(budget.try_take(1).is_some(), "a caller that cannot wait need not queue");
        drop(second);
        assert!(poll(&mut large).is_some() && poll(&mut small).is_some());
    }

    #[test]
    fn a_waiter_that_gives_up_lets_the_next_one_in() {
        let budget = budget(10);
        let _held = budget.try_take(5).unwrap();
        let (large, mut small) = (waiter(budget, 8), waiter(budget, 1));
        drop(large);
        assert!(poll(&mut small).is_some());
        assert_eq!(budget.free_bytes(), 5);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn threads_that_wait_and_give_up_lose_no_bytes_and_no_wake_up() {
        let budget = Arc::new(MemoryBudget::new(10));
        let mut tasks = tokio::task::JoinSet::new();
        for bytes in 1..=8 {
            let budget = Arc::clone(&budget);
            tasks.spawn(async move {
                for _ in 0..2000 {
                    drop(poll(&mut Box::pin(budget.take_owned(bytes))));
                    let _permit = budget.take_owned(bytes).await;
                    assert!(budget.used_bytes() <= 10);
                    tokio::task::yield_now().await;
                }
            });
        }
        tokio::time::timeout(Duration::from_secs(60), tasks.join_all()).await.unwrap();
        assert_eq!(budget.free_bytes(), 10);
    }

    fn budget(bytes_max: usize) -> &'static MemoryBudget {
        Box::leak(Box::new(MemoryBudget::new(bytes_max)))
    }

    /// Returns a `take` future that has been polled once, and so is queued.
    fn waiter(budget: &'static MemoryBudget, bytes: usize) -> impl Future<Output = Permit> + Unpin {
        let mut future = Box::pin(budget.take(bytes));
        assert!(poll(&mut future).is_none());
        future
    }

    fn poll<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
        match Pin::new(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }
}
