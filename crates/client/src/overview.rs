//! Administration of the store: its leases, locks, sizes and revision.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::failover::{Call, Effect};
use crate::wire::store::{LockStatus, Raised, Usage};
use crate::wire::{AFTER_PARAMETER_BYTES_MAX, PAGE_ITEMS_MAX, url_encode};
use crate::{Client, Error, ErrorKind, LeaseStatus, Response, Result};

/// The maximum number of leases in one request to revoke unused leases.
const PRUNE_LEASES_MAX: usize = 1000;

#[doc(hidden)]
impl Client {
    /// Prepares to read at most `limit` leases, locks or sizes for the keys with `prefix`.
    #[must_use]
    pub fn overview(&self, prefix: &str, limit: u64) -> Overview {
        let prefix = url_encode(prefix.as_bytes());
        Overview { client: self.clone(), prefix, limit, after: None }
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
    /// The last segment of the route below `/store`, and the field of a page with the items.
    const PLURAL: &str;

    /// Returns the `after` parameter that requests the page following this item.
    fn cursor(&self) -> String;
}

impl Item for LeaseStatus {
    const PLURAL: &str = "leases";

    fn cursor(&self) -> String {
        self.id.to_string()
    }
}

impl Item for LockStatus {
    const PLURAL: &str = "locks";

    fn cursor(&self) -> String {
        url_encode(&self.name.0)
    }
}

/// One response with leases or locks.
#[doc(hidden)]
#[derive(Debug, Deserialize)]
pub struct OverviewPage<T> {
    #[serde(rename = "leases", alias = "locks")]
    pub items: Vec<T>,
    pub has_more: bool,
}

/// Reads the leases, locks or sizes under one key prefix, up to a limit.
#[derive(Debug)]
pub struct Overview {
    client: Client,
    /// The key prefix, already URL-encoded.
    prefix: String,
    /// How many more items to read at most. It is 0 after the last page.
    limit: u64,
    /// The cursor of the last item that was read.
    after: Option<String>,
}

impl Overview {
    /// Reads the sizes of the largest folders and keys.
    pub async fn usage(&self) -> Result<Response<Usage>> {
        self.client.call(self.page_request("usage")).await
    }

    /// Returns the next page, or `None` at the end or at the limit. The first page may be empty.
    pub async fn next_page<T: Item>(&mut self) -> Result<Option<Response<OverviewPage<T>>>> {
        if self.limit == 0 {
            return Ok(None);
        }
        // An empty cursor would request the first page again.
        let fits_url = |cursor: &String| (1..=AFTER_PARAMETER_BYTES_MAX).contains(&cursor.len());
        if !self.after.as_ref().is_none_or(fits_url) {
            let why = "the list cannot continue after a name of this length; name a longer prefix";
            return Err(Error::new(ErrorKind::Refused, why));
        }
        let call = self.page_request(T::PLURAL).with_query_parameter("after", self.after.clone());
        let page = self.client.call::<OverviewPage<T>>(call).await?;
        self.after = page.items.last().filter(|_| page.has_more).map(T::cursor);
        let count = u64::try_from(page.items.len()).unwrap_or(u64::MAX);
        self.limit = if self.after.is_some() { self.limit.saturating_sub(count) } else { 0 };
        Ok(Some(page))
    }

    /// Passes all items up to the limit to `visit`.
    pub async fn for_each<T: Item>(mut self, mut visit: impl FnMut(T)) -> Result<()> {
        while let Some(page) = self.next_page().await? {
            page.into_inner().items.into_iter().for_each(&mut visit);
        }
        Ok(())
    }

    fn page_request(&self, report: &str) -> Call {
        let limit = self.limit.min(PAGE_ITEMS_MAX);
        let path = format!("/store/{report}?limit={limit}&prefix={}", self.prefix);
        self.client.get_request_with_consistency(path)
    }
}
