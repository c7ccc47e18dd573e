//! Reads the keys with a prefix page by page, all at one revision.

use bytes::Bytes;

use crate::failover::{Call, Effect};
use crate::wire::range::{KeyValue, RangeRequest, RangeResponse};
use crate::wire::{AFTER_PARAMETER_BYTES_MAX, PAGE_ITEMS_MAX, url_encode};
use crate::{Client, ErrorKind, KeysPage, Result};

/// The maximum number of keys in a page that is read through etcd's API. It is small, because that
/// API does not limit the bytes of a page.
const ETCD_RANGE_PAGE_KEYS_MAX: u64 = 8;

impl Client {
    /// Returns a reader of the keys that begin with `prefix`.
    pub fn keys(&self, prefix: impl AsRef<[u8]>) -> Keys {
        Keys {
            client: self.clone(),
            prefix: prefix.as_ref().to_vec(),
            with_values: true,
            revision: None,
            remaining_key_limit: u64::MAX,
            last_returned_key: Some(Bytes::new()),
        }
    }
}

/// Reads keys page by page, in ascending order. All pages are read at the revision of the first
/// page, so together they are a consistent snapshot. If the cluster compacts that revision
/// meanwhile, the next page fails with [`ErrorKind::Gone`].
#[derive(Debug)]
#[must_use = "it reads nothing until you call `next_page` or `all`"]
pub struct Keys {
    client: Client,
    prefix: Vec<u8>,
    with_values: bool,
    /// The revision at which all pages are read. If the caller sets none, the first page sets it.
    revision: Option<u64>,
    /// How many more keys the caller's limit allows.
    remaining_key_limit: u64,
    /// The last key returned so far. Empty before the first page, and `None` after the last page.
    last_returned_key: Option<Bytes>,
}

impl Keys {
    /// Sets whether to read the values too. The default is `true`.
    pub fn with_values(self, with_values: bool) -> Self {
        Self { with_values, ..self }
    }

    /// Reads the keys as they were at `revision`.
    pub fn at(self, revision: impl Into<Option<u64>>) -> Self {
        Self { revision: revision.into(), ..self }
    }

    /// Reads at most `keys_max` keys in total. Nodes refuse a limit of 0.
    pub fn limit(self, keys_max: u64) -> Self {
        Self { remaining_key_limit: keys_max, ..self }
    }

    /// Returns the next page, or `None` at the end. The first page may be empty. After an error,
    /// the next call requests the same page again.
    pub async fn next_page(&mut self) -> Result<Option<KeysPage>> {
        let Some(after) = self.last_returned_key.clone() else { return Ok(None) };
        let mut page = match self.read_page_after(&after).await {
            // A stale read may have reached a learner that does not have the first page's revision
            // yet. Continue with linearizable reads.
            Err(error)
                if error.kind() == ErrorKind::Refused
                    && self.client.allows_stale_reads
                    && !after.is_empty() =>
            {
                self.client.allows_stale_reads = false;
                self.read_page_after(&after).await?
            }
            page => page?,
        };
        page.revision = *self.revision.get_or_insert(page.revision);
        self.remaining_key_limit = self
            .remaining_key_limit
            .saturating_sub(u64::try_from(page.keys.len()).unwrap_or(u64::MAX));
        let last = page.keys.last().filter(|_| page.has_more && self.remaining_key_limit > 0);
        self.last_returned_key = last.map(|it| it.key.clone());
        Ok(Some(page))
    }

    /// Reads all remaining pages, and returns them as one page.
    pub async fn all(mut self) -> Result<KeysPage> {
        let mut all = KeysPage { revision: self.revision.unwrap_or(0), ..KeysPage::default() };
        while let Some(page) = self.next_page().await? {
            all.keys.extend(page.keys);
            all.revision = page.revision;
            all.has_more = page.has_more;
        }
        Ok(all)
    }

    async fn read_page_after(&self, after: &[u8]) -> Result<KeysPage> {
        let call = self.page_request(after, self.remaining_key_limit.min(PAGE_ITEMS_MAX));
        if after.is_empty() || call.path.len() <= AFTER_PARAMETER_BYTES_MAX {
            return Ok(self.client.call::<KeysPage>(call).await?.into_inner());
        }
        Box::pin(self.read_page_through_etcd_api(after)).await
    }

    fn page_request(&self, after: &[u8], limit: u64) -> Call {
        let prefix = url_encode(&self.prefix);
        let after = url_encode(after);
        let values = self.with_values;
        let path = format!("/keys?values={values}&limit={limit}&prefix={prefix}&after={after}");
        self.client
            .get_request_with_consistency(path)
            .with_query_parameter("revision", self.revision)
    }

    /// Reads the page after a key that is too long for a URL. Uses etcd's API, which takes the key
    /// in the request body.
    async fn read_page_through_etcd_api(&self, after: &[u8]) -> Result<KeysPage> {
        let wanted = self.remaining_key_limit.min(ETCD_RANGE_PAGE_KEYS_MAX);
        let revision = self.revision.unwrap_or(0);
        let mut range = RangeRequest {
            prefix: &self.prefix,
            after,
            limit: wanted,
            revision,
            allows_stale_reads: self.client.allows_stale_reads,
            with_values: self.with_values,
        };
        loop {
            let call = Call::post(Effect::None, "/v3/kv/range", &range.to_json())?;
            let found = self.client.call::<RangeResponse>(call).await;
            // The key after which the page starts can be too long even for a request body. In that
            // case, shorten it to its first half. The shorter key sorts earlier, so no key is
            // missed.
            let (half, _) = range.after.split_at(range.after.len() / 2);
            let is_too_large =
                found.as_ref().is_err_and(|error| error.kind() == ErrorKind::RequestTooLarge);
            if is_too_large && half.len() > self.prefix.len() {
                range.after = half;
                continue;
            }
            let RangeResponse { kvs, more } = found?.into_inner();
            let is_last = !more || kvs.is_empty();
            let mut keys = kvs.into_iter().map(KeyValue::into_entry).collect::<Result<Vec<_>>>()?;
            // If the start key was shortened above, the response also contains the key `after`, and
            // possibly earlier keys. They were returned before, so remove them.
            keys.retain(|entry| entry.key > after);
            if is_last || !keys.is_empty() {
                let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
                let has_more = more || keys.len() > wanted;
                keys.truncate(wanted);
                return Ok(KeysPage { keys, revision, has_more });
            }
            range.limit *= 2;
        }
    }
}
