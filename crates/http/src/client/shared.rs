//! Lets the nodes of a process make their short calls over a few shared connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use paxosd_core::types::locks::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{Address, ClientError, HttpClient, Reply};

/// Calls to one address at the same time. Each needs a connection.
const CALLS_MAX: usize = 2;

/// Lets the nodes of a process share a few connections to each address.
#[derive(Debug, Default)]
pub struct SharedPool(Mutex<BTreeMap<Address, Line>>);

/// The calls to one address.
#[derive(Debug)]
struct Line {
    turns: Arc<Semaphore>,
    /// All use the connections and the certificate of this client, until a call fails.
    owner: Option<HttpClient>,
}

impl SharedPool {
    /// As [`HttpClient::post_json`]. The call may first wait as long again for its turn.
    ///
    /// # Errors
    /// When the call fails, or does not get its turn in time.
    pub async fn post_json(
        &self,
        client: &HttpClient,
        (to, path): (&Address, &str),
        json: Bytes,
        after: Duration,
    ) -> Result<Reply, ClientError> {
        let port = client.shared_ports.locate(to, path).0;
        let turns = self.with_line(&port, |line| line.turns.clone());
        let late = |_| ClientError::Timeout { to: to.clone(), after };
        let _turn = timeout(after, turns.acquire()).await.map_err(late)?;
        let client = self.with_line(&port, |line| {
            let HttpClient { pool, tls, .. } = line.owner.get_or_insert_with(|| client.clone());
            HttpClient { pool: pool.clone(), tls: tls.clone(), ..client.clone() }
        });
        let reply = client.post_json(to, path, json, after).await;
        if !reply.as_ref().is_ok_and(|reply| reply.status != StatusCode::FORBIDDEN) {
            self.with_line(&port, |line| line.owner = None);
        }
        reply
    }

    fn with_line<T>(&self, address: &Address, work: impl FnOnce(&mut Line) -> T) -> T {
        let mut lines = self.0.lock();
        lines.retain(|_, line| line.owner.is_some() || Arc::strong_count(&line.turns) > 1);
        let new = || Line { turns: Arc::new(Semaphore::new(CALLS_MAX)), owner: None };
        work(lines.entry(address.clone()).or_insert_with(new))
    }
}
