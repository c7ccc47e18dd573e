//! Reads the keys with a prefix page by page, for `keys list` and `keys export`.

use hyper::Method;
use percent_encoding::{percent_encode, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{AFTER_BYTES_MAX, SPECIAL, look_up, not_understood, read, with_option};
use crate::api::describe_key;
use crate::cli::ask::{Effect, Failover};
use crate::cli::exit::Failure;
use crate::etcd::messages::{RangeRequest, RangeResponse};
use crate::etcd::{self, range_end};
use crate::kv::{Entry, Key, KeyRange};

/// The most keys of a page from etcd's API. They are few, because it does not limit their bytes.
const RANGE_KEYS_MAX: u64 = 8;

/// Which keys to read, and how.
pub(super) struct Listing {
    pub(super) prefix: String,
    pub(super) with_values: bool,
    pub(super) revision: Option<u64>,
    pub(super) is_stale: bool,
}

/// An answer of `GET /keys`.
#[derive(Deserialize)]
pub(super) struct Page<T> {
    pub(super) keys: Vec<T>,
    pub(super) has_more: bool,
    pub(super) revision: u64,
}

impl Listing {
    /// The path for the next keys after `after`.
    pub(super) fn path(&self, after: &[u8], limit: u64) -> String {
        let prefix = utf8_percent_encode(&self.prefix, SPECIAL);
        let (after, values) = (percent_encode(after, SPECIAL), self.with_values);
        let path = format!("/keys?values={values}&limit={limit}&prefix={prefix}&after={after}");
        with_option(path, "revision", self.revision)
    }

    /// Reads the next keys after `after`.
    pub(super) async fn page<T: DeserializeOwned>(
        &self,
        nodes: &mut Failover,
        after: &[u8],
        limit: u64,
    ) -> Result<Page<T>, Failure> {
        let path = self.path(after, limit);
        if after.is_empty() || path.len() <= AFTER_BYTES_MAX {
            return read(&look_up(nodes, &path, self.is_stale).await?);
        }
        // The key is too long for a URL. etcd's API takes it in the body.
        let RangeResponse { header, kvs, more, .. } = self.range_after(nodes, after, limit).await?;
        let entries = kvs.iter().map(|it| Entry::new(Key::new(&it.key), it.head(), &it.value));
        let keys = entries.map(|entry| T::deserialize(describe_key(&entry, self.with_values)));
        Ok(Page {
            keys: keys.collect::<Result<_, _>>().map_err(not_understood)?,
            has_more: more,
            revision: header.map_or(0, |header| header.revision.unsigned_abs()),
        })
    }

    /// Reads at most `limit` keys after `after` through etcd's API.
    async fn range_after(
        &self,
        nodes: &mut Failover,
        after: &[u8],
        limit: u64,
    ) -> Result<RangeResponse, Failure> {
        let wanted = limit.min(RANGE_KEYS_MAX);
        let (mut start, mut asked) = (after, wanted);
        loop {
            let body = json!(self.range(start, asked)).to_string().into();
            let reply = nodes.call(Effect::None, Method::POST, "/v3/kv/range", body).await;
            // The store can have a key that no range request has space for. Its first half will do.
            let (half, _) = start.split_at(start.len() / 2);
            if reply.as_ref().is_err_and(is_too_large) && half.len() > self.prefix.len() {
                start = half;
                continue;
            }
            let mut found: RangeResponse = read(&reply?)?;
            let is_last = !found.more || found.kvs.is_empty();
            // The range then also has that key, and maybe earlier ones.
            found.kvs.retain(|it| it.key > after);
            if is_last || !found.kvs.is_empty() {
                let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
                found.more |= found.kvs.len() > wanted;
                found.kvs.truncate(wanted);
                return Ok(found);
            }
            asked *= 2;
        }
    }

    fn range(&self, after: &[u8], limit: u64) -> RangeRequest {
        RangeRequest {
            key: [after, b"\0"].concat().into(),
            range_end: range_end(&KeyRange::prefix(self.prefix.clone().into())),
            limit: limit.cast_signed(),
            revision: self.revision.unwrap_or(0).cast_signed(),
            serializable: self.is_stale,
            keys_only: !self.with_values,
            ..RangeRequest::default()
        }
    }
}

fn is_too_large(failure: &Failure) -> bool {
    failure.message.starts_with(&etcd::Error::too_large().to_string())
}
