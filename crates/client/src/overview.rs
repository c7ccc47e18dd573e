//! Administration of the store: its leases, locks, sizes and revision.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use crate::failover::{Call, Effect};
use crate::wire::store::{LockStatus, Raised, Usage};
use crate::wire::{AFTER_PARAMETER_BYTES_MAX, PAGE_ITEMS_MAX, url_encode};
use crate::{Client, ErrorKind, LeaseStatus, Response, Result};

/// The maximum number of leases in one request to revoke unused leases.
const PRUNE_LEASES_MAX: usize = 1000;

#[doc(hidden)]
impl Client {
    /// Prepares to read at most `limit` leases, locks or sizes for the keys with `prefix`.
    #[must_use]
    pub fn overview(&self, prefix: &str, limit: u64) -> Overview {
        Overview { client: self.clone(), prefix: url_encode(prefix.as_bytes()), limit }
    }

    /// Revokes those of `leases` that still have no keys, and returns how many were revoked.
    pub async fn prune(&self, leases: &[i64]) -> Result<u64> {
        /// The response, with the number of revoked leases.
        #[derive(Deserialize)]
        struct Pruned {
            revoked: u64,
        }
        let mut revoked = 0;
        for chunk in leases.chunks(PRUNE_LEASES_MAX) {
            let call = Call::post(Effect::None, "/store/prune", &json!({ "leases": chunk }))?;
            revoked += self.call::<Pruned>(call).await?.revoked;
        }
        Ok(revoked)
    }

    /// Raises the store's revision so that it is higher than `above`. Returns `None` if the
    /// cluster's version does not support that.
    pub async fn raise_revision(&self, above: u64) -> Result<Option<Raised>> {
        let call = Call::post(Effect::Idempotent, "/revision", &json!({ "above": above }))?;
        for _ in 0..self.nodes.len() {
            match self.call::<Raised>(call.clone()).await {
                // A node of an older version does not know the call, but the next one may.
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    self.stop_preferring_node(self.preferred_node());
                }
                Err(error)
                    if error.problem().is_some_and(|problem| problem.status == Some(409)) =>
                {
                    break;
                }
                raised => return Ok(Some(raised?.into_inner())),
            }
        }
        Ok(None)
    }
}

/// An item that an [`Overview`] lists page by page: a lease or a lock.
#[doc(hidden)]
pub trait Item: DeserializeOwned {
    const PATH: &str;

    /// Returns the `after` parameter that requests the page following this item.
    fn cursor(&self) -> String;
}

impl Item for LeaseStatus {
    const PATH: &str = "/store/leases";

    fn cursor(&self) -> String {
        self.id.to_string()
    }
}

impl Item for LockStatus {
    const PATH: &str = "/store/locks";

    fn cursor(&self) -> String {
        url_encode(&self.name.0)
    }
}

/// One response with leases or locks.
#[derive(Deserialize)]
struct Page<T> {
    #[serde(rename = "leases", alias = "locks")]
    items: Vec<T>,
    has_more: bool,
}

/// Reads the leases, locks or sizes under one key prefix, up to a limit.
#[derive(Debug)]
pub struct Overview {
    client: Client,
    /// The key prefix, already URL-encoded.
    prefix: String,
    /// The maximum number of items to read in total.
    limit: u64,
}

impl Overview {
    /// Reads the sizes of the largest folders and keys.
    pub async fn usage(&self) -> Result<Response<Usage>> {
        self.client.call(self.page_request("/store/usage", self.limit)).await
    }

    /// Reads the first page without decoding it, for callers that only need its JSON.
    pub async fn first_page<T: Item>(&self) -> Result<Response<IgnoredAny>> {
        self.client.call(self.page_request(T::PATH, self.limit)).await
    }

    /// Passes up to `limit` items to `visit`, and returns whether the store has more. This can take
    /// several requests, because long keys make a page shorter.
    pub async fn for_each<T: Item>(&self, mut visit: impl FnMut(T)) -> Result<bool> {
        let mut left = self.limit;
        let mut after = None;
        loop {
            let call = self.page_request(T::PATH, left).with_query_parameter("after", after);
            let Page { items, has_more } = self.client.call::<Page<T>>(call).await?.into_inner();
            // Stop paging if the cursor is too long for a URL. Also stop if it is empty, because
            // that would request the first page again.
            after = items
                .last()
                .map(T::cursor)
                .filter(|cursor| (1..=AFTER_PARAMETER_BYTES_MAX).contains(&cursor.len()));
            for item in items {
                visit(item);
                left = left.saturating_sub(1);
            }
            if !has_more || left == 0 || after.is_none() {
                return Ok(has_more);
            }
        }
    }

    fn page_request(&self, path: &str, limit: u64) -> Call {
        let limit = limit.min(PAGE_ITEMS_MAX);
        self.client
            .get_request_with_consistency(format!("{path}?limit={limit}&prefix={}", self.prefix))
    }
}
