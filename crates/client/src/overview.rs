//! Administration of the store: its leases, locks, sizes and revision.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use crate::failover::{Call, Effect};
use crate::wire::store::{LockStatus, Raised, Usage};
use crate::wire::{AFTER_BYTES_MAX, PAGE_ITEMS_MAX, encoded};
use crate::{Client, ErrorKind, LeaseStatus, Response, Result};

/// The most leases in one request to prune them.
const PRUNED_MAX: usize = 1000;

#[doc(hidden)]
impl Client {
    /// At most `limit` items about the keys with `prefix`.
    #[must_use]
    pub fn overview(&self, prefix: &str, limit: u64) -> Overview {
        Overview { client: self.clone(), prefix: encoded(prefix.as_bytes()), limit }
    }

    /// Revokes those of `leases` that still have no keys, and counts them.
    pub async fn prune(&self, leases: &[i64]) -> Result<u64> {
        #[derive(Deserialize)]
        struct Pruned {
            revoked: u64,
        }
        let mut revoked = 0;
        for some in leases.chunks(PRUNED_MAX) {
            let call = Call::post(Effect::None, "/store/prune", &json!({ "leases": some }))?;
            revoked += self.call::<Pruned>(call).await?.revoked;
        }
        Ok(revoked)
    }

    /// Raises the revision `above` this one. `None` if the cluster is too old for that.
    pub async fn raise_revision(&self, above: u64) -> Result<Option<Raised>> {
        let call = Call::post(Effect::Idempotent, "/revision", &json!({ "above": above }))?;
        for _ in 0..self.nodes.len() {
            match self.call::<Raised>(call.clone()).await {
                // A node of an older version does not know the call, but the next one may.
                Err(it) if it.kind() == ErrorKind::NotFound => self.avoid(self.preferred_node()),
                Err(it) if it.problem().is_some_and(|it| it.status == Some(409)) => break,
                raised => return Ok(Some(raised?.into_inner())),
            }
        }
        Ok(None)
    }
}

/// A lease or a lock.
#[doc(hidden)]
pub trait Item: DeserializeOwned {
    const PATH: &str;

    /// What the next page begins after.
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
        encoded(&self.name.0)
    }
}

#[derive(Deserialize)]
struct Page<T> {
    #[serde(rename = "leases", alias = "locks")]
    items: Vec<T>,
    has_more: bool,
}

/// What to read of the store.
#[derive(Debug)]
pub struct Overview {
    client: Client,
    prefix: String,
    limit: u64,
}

impl Overview {
    /// The largest folders and keys.
    pub async fn usage(&self) -> Result<Response<Usage>> {
        self.client.call(self.call("/store/usage", self.limit)).await
    }

    /// The first page, as the node has sent it.
    pub async fn first_page<T: Item>(&self) -> Result<Response<IgnoredAny>> {
        self.client.call(self.call(T::PATH, self.limit)).await
    }

    /// Passes the items to `visit`, and returns whether there are more. That can take several
    /// pages, because long keys end a page early.
    pub async fn for_each<T: Item>(&self, mut visit: impl FnMut(T)) -> Result<bool> {
        let (mut left, mut after) = (self.limit, None);
        loop {
            let call = self.call(T::PATH, left).option("after", after);
            let Page { items, has_more } = self.client.call::<Page<T>>(call).await?.into_inner();
            // An empty name would ask for the first page again.
            after =
                items.last().map(T::cursor).filter(|it| (1..=AFTER_BYTES_MAX).contains(&it.len()));
            for item in items {
                visit(item);
                left = left.saturating_sub(1);
            }
            if !has_more || left == 0 || after.is_none() {
                return Ok(has_more);
            }
        }
    }

    fn call(&self, path: &str, limit: u64) -> Call {
        let limit = limit.min(PAGE_ITEMS_MAX);
        self.client.look_up(format!("{path}?limit={limit}&prefix={}", self.prefix))
    }
}
