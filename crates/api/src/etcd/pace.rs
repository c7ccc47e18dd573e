//! Limits how many large writes enter the cluster at the same time.
//!
//! Clients start hundreds of writes at once. Inside the cluster, they would all use up their
//! timeout in the same queue, and delay the lease renewals behind them. So large writes wait here
//! instead.

use std::time::Duration;

use paxosd_etcd::Error;
use paxosd_http::budget::{Budgets, Permit};
use paxosd_node::client::etcd_error::too_many_requests;
use tokio::time::timeout;

/// A write of up to this size starts at once. A larger write must first wait for a permit.
const UNTHROTTLED_WRITE_BYTES_MAX: usize = 32 << 10;

/// How long a large write waits for its permit before it fails.
const LARGE_WRITE_WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until a write of `bytes` bytes may start. The caller must hold the permit until the write
/// has finished. Returns `None` for a short write, which needs no permit.
pub(super) async fn acquire_large_write_permit(bytes: usize) -> Result<Option<Permit>, Error> {
    if bytes <= UNTHROTTLED_WRITE_BYTES_MAX {
        return Ok(None);
    }
    let permit = Budgets::of_process().etcd_writes.take(bytes);
    // Boxed, so that the wait does not enlarge the future of short writes.
    Box::pin(timeout(LARGE_WRITE_WAIT_TIMEOUT, permit))
        .await
        .map(Some)
        .map_err(|_| too_many_requests())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const REQUEST_BYTES_MAX: usize = 3 << 20;

    #[tokio::test]
    async fn large_writes_take_turns_and_short_ones_pass() {
        let first = acquire_large_write_permit(REQUEST_BYTES_MAX).await.unwrap();
        assert!(acquire_large_write_permit(REQUEST_BYTES_MAX).now_or_never().is_none());
        assert!(acquire_large_write_permit(UNTHROTTLED_WRITE_BYTES_MAX).await.unwrap().is_none());
        drop(first);
        assert!(acquire_large_write_permit(REQUEST_BYTES_MAX).await.unwrap().is_some());
    }
}
