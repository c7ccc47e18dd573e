//! Appends values to the cluster's replicated list, each exactly once.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use http::header::{HeaderName, HeaderValue};
use serde::Serialize;
use uuid::Uuid;

use crate::failover::{Call, Effect};
use crate::{Appended, AppendedAll, Client, Error, ErrorKind, Response, Result};

impl Client {
    /// Appends `value` to the list, as JSON. The value is stored at most once, even if the client
    /// retries the call on other nodes.
    pub async fn append(&self, value: &(impl Serialize + ?Sized)) -> Result<Response<Appended>> {
        self.append_once(&Uuid::new_v4().to_string(), value).await
    }

    /// Like [`Client::append`], but with your own idempotency key. After any error, you can safely
    /// repeat the call with the same key, even from another process.
    pub async fn append_once(
        &self,
        key: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Response<Appended>> {
        self.call(self.append_call(key, "value", value)?).await
    }

    /// Like [`Client::append_once`], but for several values. Either all values are stored, at
    /// consecutive indices, or none is.
    pub async fn append_all_once(
        &self,
        key: &str,
        values: &[impl Serialize],
    ) -> Result<Response<AppendedAll>> {
        self.call(self.append_call(key, "values", values)?).await
    }

    /// Like [`Client::append_all_once`], but for a part of a file. `key` identifies the whole file,
    /// and `lines` are the numbers of the part's first and last line, counted from 1. Send the
    /// parts in order, each after the previous one has succeeded.
    ///
    /// No line is stored twice, however long the file is and however much else is appended. A part
    /// that was stored too long ago to be compared fails with
    /// [`Error::last_line_sent`](crate::Error::last_line_sent).
    pub async fn append_lines_once(
        &self,
        key: &str,
        lines: RangeInclusive<u64>,
        values: &[impl Serialize],
    ) -> Result<Response<AppendedAll>> {
        let (first, last) = lines.into_inner();
        let range = HeaderValue::try_from(format!("{first}-{last}"))
            .map_err(|error| Error::new(ErrorKind::InvalidInput, error.to_string()))?;
        let call = self.append_call(&format!("{key}/{first}"), "values", values)?;
        self.call(call.header(HeaderName::from_static("paxos-lines"), range)).await
    }

    /// Builds an append request with the idempotency key `key`. Its JSON body has `content` in the
    /// field `field`.
    fn append_call(&self, key: &str, field: &str, content: impl Serialize) -> Result<Call> {
        let path = if self.skips_gateways { "/propose" } else { "/send" };
        Call::post(Effect::Idempotent, path, &BTreeMap::from([(field, content)]))?
            .with_idempotency_key(key)
    }
}
