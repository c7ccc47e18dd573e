//! Reads, writes and deletes single keys.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Method;
use http::header::{HeaderValue, IF_MATCH, IF_NONE_MATCH};
use serde_json::json;

use crate::failover::{Call, Effect};
use crate::wire::{PAGE_ITEMS_MAX, url_encode};
use crate::{Client, Entry, Error, ErrorKind, History, Response, Result, Written};

impl Client {
    /// Reads a key. Returns `None` if the key does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>> {
        none_if_not_found(self.entry(key.as_ref(), None).await)
    }

    /// Reads a key as it was at `revision`. Returns `None` if the key did not exist then, and fails
    /// with [`ErrorKind::Gone`] if the revision was compacted.
    pub async fn get_at(&self, key: impl AsRef<[u8]>, revision: u64) -> Result<Option<Entry>> {
        none_if_not_found(self.entry(key.as_ref(), Some(revision)).await)
    }

    /// Writes a key when you await the returned [`Put`]. The write is applied at most once, even if
    /// the client retries it on other nodes.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Put<'_> {
        let call = Call::new(Effect::Write, Method::PUT, key_url_path(key.as_ref()));
        Put { client: self, call: call.body(Bytes::copy_from_slice(value.as_ref())), lease: None }
    }

    /// Deletes a key when you await the returned [`Delete`]. The deletion is applied at most once,
    /// even if the client retries it. Fails with [`ErrorKind::NotFound`] if the key does not exist.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Delete<'_> {
        Delete {
            client: self,
            call: Call::new(Effect::Write, Method::DELETE, key_url_path(key.as_ref())),
        }
    }

    /// Reads up to `limit` versions of a key, newest first. With `before`, reads only versions
    /// older than that revision. Large values can make the page shorter than `limit`: check
    /// [`History::has_more`].
    pub async fn history(
        &self,
        key: impl AsRef<[u8]>,
        before: Option<u64>,
        limit: u64,
    ) -> Result<Response<History>> {
        let key = url_encode(key.as_ref());
        let limit = limit.min(PAGE_ITEMS_MAX);
        let call =
            self.get_request_with_consistency(format!("/store/history?key={key}&limit={limit}"));
        self.call(call.with_query_parameter("before", before)).await
    }

    /// Discards the history of all keys before `revision`. Reads and watches of earlier revisions
    /// then fail with [`ErrorKind::Gone`].
    pub async fn compact(&self, revision: u64) -> Result<Response<Written>> {
        self.call(Call::post(Effect::Write, "/compact", &json!({ "revision": revision }))?).await
    }

    /// Reads a key with its JSON. Fails with `NotFound` if the key does not exist.
    #[doc(hidden)]
    pub async fn entry(&self, key: &[u8], revision: Option<u64>) -> Result<Response<Entry>> {
        if key.is_empty() {
            return Err(Error::new(ErrorKind::InvalidInput, "a key cannot be empty"));
        }
        self.call(
            self.get_request_with_consistency(key_url_path(key))
                .with_query_parameter("revision", revision),
        )
        .await
    }
}

/// A write of one key, created by [`Client::put`]. Await it to send it. Fails with
/// [`ErrorKind::ConditionFailed`] if it has a condition that does not hold.
#[derive(Debug)]
#[must_use = "it does nothing until you await it"]
pub struct Put<'c> {
    client: &'c Client,
    /// The HTTP request to send.
    call: Call,
    /// The id of the lease to which the key is attached.
    lease: Option<i64>,
}

impl Put<'_> {
    /// Attaches the key to the lease `id`, so that the key is deleted when the lease ends.
    pub fn lease(self, id: i64) -> Self {
        Self { lease: Some(id), ..self }
    }

    /// Writes the key only if it does not exist.
    pub fn if_absent(self) -> Self {
        Self { call: self.call.header(IF_NONE_MATCH, HeaderValue::from_static("*")), ..self }
    }

    /// Writes the key only if it exists and was last changed at `revision`.
    pub fn if_revision(self, revision: u64) -> Self {
        Self { call: self.call.header(IF_MATCH, revision.into()), ..self }
    }
}

impl<'c> IntoFuture for Put<'c> {
    type Output = Result<Response<Written>>;
    type IntoFuture = BoxFuture<'c, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(
            self.client.write_with_idempotency_key(
                self.call.with_query_parameter("lease", self.lease),
                None,
            ),
        )
    }
}

/// A deletion of one key, created by [`Client::delete`]. Await it to send it.
#[derive(Debug)]
#[must_use = "it does nothing until you await it"]
pub struct Delete<'c> {
    client: &'c Client,
    /// The HTTP request to send.
    call: Call,
}

impl Delete<'_> {
    /// Deletes the key only if it exists and was last changed at `revision`.
    pub fn if_revision(self, revision: u64) -> Self {
        Self { call: self.call.header(IF_MATCH, revision.into()), ..self }
    }
}

impl<'c> IntoFuture for Delete<'c> {
    type Output = Result<Response<Written>>;
    type IntoFuture = BoxFuture<'c, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.client.write_with_idempotency_key(self.call, None))
    }
}

fn none_if_not_found(found: Result<Response<Entry>>) -> Result<Option<Entry>> {
    match found {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => Ok(Some(found?.into_inner())),
    }
}

/// Returns the URL path of `key`.
fn key_url_path(key: &[u8]) -> String {
    let key = url_encode(key);
    // HTTP clients and proxies would turn `a/../b` into `b`.
    let has_dots = key.split('/').any(|part| matches!(part, "." | ".."));
    format!("/keys/{}", if has_dots { key.replace('/', "%2F") } else { key })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_its_slashes_in_a_path() {
        assert_eq!(key_url_path(b"config/my db?"), "/keys/config/my%20db%3F");
        assert_eq!(key_url_path("größe".as_bytes()), "/keys/gr%C3%B6%C3%9Fe");
        assert_eq!(key_url_path(b"a/../b"), "/keys/a%2F..%2Fb");
    }
}
