//! Lets the nodes of a process make their short calls over a few shared connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, StatusCode};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Address, ClientError, HttpClient, Reply};

/// The maximum number of concurrent calls to one address. Each call needs its own connection.
const CONCURRENT_CALLS_PER_ADDRESS_MAX: usize = 2;

/// Lets the nodes of a process share a few connections to each address.
#[derive(Debug, Default)]
pub struct SharedPool(Mutex<BTreeMap<Address, AddressPool>>);

/// The state that all calls to one address share.
#[derive(Debug)]
struct AddressPool {
    /// Limits the number of concurrent calls.
    call_permits: Arc<Semaphore>,
    /// The client whose connection pool and certificate are used for all calls to this address. The
    /// field is cleared when a call fails or gets a 403, and the next call then stores its own
    /// client here.
    shared_client: Option<HttpClient>,
}

impl SharedPool {
    /// Like [`HttpClient::call`], but over the shared connections. The call may first wait up to
    /// `after` for a free connection, and then gets the full timeout again.
    ///
    /// # Errors
    /// When the call fails, or no connection becomes free in time.
    pub async fn call(
        &self,
        client: &HttpClient,
        (to, path): (&Address, &str),
        request: Request<Full<Bytes>>,
        after: Duration,
    ) -> Result<Reply, ClientError> {
        let address = client.shared_ports.locate(to, path).0;
        let permits = self.with_address_pool(&address, |entry| entry.call_permits.clone());
        let timed_out = |_| ClientError::Timeout { to: to.clone(), after };
        let _permit = timeout(after, permits.acquire()).await.map_err(timed_out)?;
        let client = self.with_address_pool(&address, |entry| {
            let HttpClient { pool, tls, .. } =
                entry.shared_client.get_or_insert_with(|| client.clone());
            HttpClient { pool: pool.clone(), tls: tls.clone(), ..client.clone() }
        });
        let reply = client.call(to, path, request, after).await;
        if !reply.as_ref().is_ok_and(|reply| reply.status != StatusCode::FORBIDDEN) {
            self.with_address_pool(&address, |entry| entry.shared_client = None);
        }
        reply
    }

    /// Runs `work` on the entry for `address`, which is created if necessary. Also removes unused
    /// entries.
    fn with_address_pool<T>(
        &self,
        address: &Address,
        work: impl FnOnce(&mut AddressPool) -> T,
    ) -> T {
        let mut entries = self.0.lock();
        entries.retain(|_, entry| {
            entry.shared_client.is_some() || Arc::strong_count(&entry.call_permits) > 1
        });
        let new = || AddressPool {
            call_permits: Arc::new(Semaphore::new(CONCURRENT_CALLS_PER_ADDRESS_MAX)),
            shared_client: None,
        };
        work(entries.entry(address.clone()).or_insert_with(new))
    }
}
