//! Lets large writes into the cluster a few at a time.
//!
//! Clients start hundreds at once. Inside the cluster they would all use up their timeout in the
//! same queue, with the renewals of leases behind them. So they wait here instead.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::error::too_many_requests;
use crate::etcd::Error;

/// A write of up to this size never waits.
const SHORT_BYTES_MAX: usize = 32 << 10;

/// Bytes of longer writes that are in the cluster at the same time. The longest request fits.
static IN_FLIGHT: Semaphore = Semaphore::const_new(4 << 20);

/// How long a write waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until a write of `bytes` may begin. Keep the permit until it has its answer.
pub(super) async fn turn(bytes: usize) -> Result<Option<SemaphorePermit<'static>>, Error> {
    if bytes <= SHORT_BYTES_MAX {
        return Ok(None);
    }
    let permits = IN_FLIGHT.acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
    // In a box, so that short writes need not carry its memory.
    match Box::pin(timeout(TURN_TIMEOUT, permits)).await {
        Ok(Ok(permit)) => Ok(Some(permit)),
        Ok(Err(_)) | Err(_) => Err(too_many_requests()),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::super::REQUEST_BYTES_MAX;
    use super::*;

    #[tokio::test]
    async fn large_writes_take_turns_and_short_ones_pass() {
        let first = turn(REQUEST_BYTES_MAX).await.unwrap();
        assert!(turn(REQUEST_BYTES_MAX).now_or_never().is_none());
        assert!(turn(SHORT_BYTES_MAX).await.unwrap().is_none());
        drop(first);
        assert!(turn(REQUEST_BYTES_MAX).await.unwrap().is_some());
    }
}
