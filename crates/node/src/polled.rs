//! Caches a value that every node of a process polls, so that it is read only once for all of them.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// The last value that was read, and the time at which the read began.
#[derive(Debug)]
pub(super) struct Polled<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone + Send + 'static> Polled<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::const_new(None))
    }

    /// Returns the cached value if it is younger than `age_max`, and otherwise calls `read` on a
    /// thread that may block. Returns `None` when the runtime is shutting down.
    pub(super) async fn get(
        &self,
        age_max: Duration,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= age_max) {
            *last = Some((Instant::now(), tokio::task::spawn_blocking(read).await.ok()?));
        }
        last.as_ref().map(|(_, reading)| reading.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cached_value_is_used_until_it_is_too_old() {
        let polled = Polled::new();
        assert_eq!(polled.get(Duration::MAX, || 1).await, Some(1));
        assert_eq!(polled.get(Duration::MAX, || 2).await, Some(1));
        assert_eq!(polled.get(Duration::ZERO, || 3).await, Some(3));
    }
}
