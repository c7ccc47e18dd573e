//! Limits how many bytes callers or messages may hold in memory together.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{Notify, Semaphore};
use tokio_util::task::AbortOnDropHandle;

/// Bytes that many callers or messages may hold together. One that finds it empty always fits,
/// however long it is.
#[derive(Debug)]
pub struct Room {
    bytes_max: usize,
    taken: AtomicUsize,
    /// Who waits for bytes to be given back; while nobody does, giving back is one subtraction.
    waiting: AtomicUsize,
    freed: Notify,
    /// Held by the one who gets the next bytes: many who need little would else keep out one who
    /// needs much.
    turn: Semaphore,
}

/// Bytes held. They are given back when this is dropped.
#[derive(Debug)]
pub struct Place {
    room: &'static Room,
    bytes: usize,
}

/// Bytes, and what is kept for as long as anybody holds a part of them.
struct Held<T> {
    bytes: Bytes,
    _by: T,
}

impl<T> AsRef<[u8]> for Held<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes. `place` is dropped with the last part of them: when the socket has taken an
/// answer, for example.
#[must_use]
pub fn hold(bytes: Bytes, place: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Held { bytes, _by: place })
}

/// Counts one who waits.
struct Waits<'a>(&'a AtomicUsize);

impl Room {
    /// Room for `bytes_max` bytes.
    #[must_use]
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            taken: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            freed: Notify::const_new(),
            turn: Semaphore::const_new(1),
        }
    }

    /// Takes `bytes` where there is room for them now.
    #[must_use]
    pub fn try_take(&'static self, bytes: usize) -> Option<Place> {
        // A place that is made gives its bytes back, so none is made in vain.
        if self.try_add(bytes) { Some(Place { room: self, bytes }) } else { None }
    }

    /// Takes `bytes` as soon as there is room for them, behind those who have waited longer.
    pub async fn take(&'static self, bytes: usize) -> Place {
        if self.waiting.load(Ordering::SeqCst) > 0 || !self.try_add(bytes) {
            self.add(bytes).await;
        }
        Place { room: self, bytes }
    }

    /// The same for a future that may not be polled for a while. It waits in a task of its own, so
    /// it does not block those behind it. Returns `None` if the runtime stops.
    pub async fn take_in_task(&'static self, bytes: usize) -> Option<Place> {
        AbortOnDropHandle::new(tokio::spawn(self.take(bytes))).await.ok()
    }

    /// Whether anybody waits for bytes to be given back.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
    }

    fn try_add(&self, bytes: usize) -> bool {
        let added = self.taken.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |taken| {
            let sum = taken.saturating_add(bytes);
            (taken == 0 || sum <= self.bytes_max).then_some(sum)
        });
        added.is_ok()
    }

    /// Nothing is taken where this is given up.
    async fn add(&self, bytes: usize) {
        let _waits = Waits::new(&self.waiting);
        let _turn = self.turn.acquire().await;
        loop {
            // Made before the look, so that what is given back after it is noticed.
            let freed = self.freed.notified();
            if self.try_add(bytes) {
                return;
            }
            freed.await;
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.room.taken.fetch_sub(self.bytes, Ordering::SeqCst);
        if self.room.waiting.load(Ordering::SeqCst) > 0 {
            self.room.freed.notify_waiters();
        }
    }
}

impl<'a> Waits<'a> {
    fn new(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::SeqCst);
        Self(waiting)
    }
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::fixture::in_time;
    use std::task::Poll;

    fn room(bytes_max: usize) -> &'static Room {
        Box::leak(Box::new(Room::new(bytes_max)))
    }

    fn is_pending<F: Future>(future: std::pin::Pin<&mut F>) -> bool {
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        matches!(future.poll(&mut cx), Poll::Pending)
    }

    #[test]
    fn no_more_is_held_than_there_is_room_for_but_one_always_fits() {
        let room = room(10);
        let long = room.try_take(100).unwrap();
        assert!(room.try_take(1).is_none());
        drop(long);
        let _first = room.try_take(6).unwrap();
        assert!(room.try_take(5).is_none());
        let _second = room.try_take(4).unwrap();
    }

    #[tokio::test]
    async fn who_waits_goes_on_when_there_is_room_again() {
        let room = room(10);
        let held = room.take(10).await;
        let mut waits = std::pin::pin!(room.take(10));
        assert!(is_pending(waits.as_mut()));
        drop(held);
        in_time(waits).await;
        assert_eq!(room.waiting.load(Ordering::SeqCst), 0);
        assert_eq!(room.taken.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn a_waiter_that_nobody_polls_does_not_block_the_next() {
        let room = room(10);
        let held = room.take(10).await;
        let mut neglected = Box::pin(room.take_in_task(5));
        assert!(is_pending(neglected.as_mut()));
        tokio::task::yield_now().await;
        drop(held);
        drop(in_time(room.take(5)).await);
        drop(neglected);
        in_time(room.take(10)).await;
    }

    #[tokio::test]
    async fn who_needs_much_is_not_kept_waiting_by_those_who_need_little() {
        let room = room(10);
        let (first, second) = (room.take(5).await, room.take(5).await);
        let mut much = std::pin::pin!(room.take(8));
        assert!(is_pending(much.as_mut()));
        drop(first);
        let mut little = std::pin::pin!(room.take(1));
        assert!(is_pending(little.as_mut()) && is_pending(much.as_mut()));
        drop(second);
        let _much = in_time(much).await;
        in_time(little).await;
    }
}
