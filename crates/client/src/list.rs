//! Appends values to the cluster's replicated list, each exactly once.

use std::collections::BTreeMap;

use serde::Serialize;
use uuid::Uuid;

use crate::failover::{Call, Effect};
use crate::{Appended, AppendedAll, Client, Response, Result};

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

    /// Builds an append request with the idempotency key `key`. Its JSON body has `content` in the
    /// field `field`.
    fn append_call(&self, key: &str, field: &str, content: impl Serialize) -> Result<Call> {
        let path = if self.skips_gateways { "/propose" } else { "/send" };
        Call::post(Effect::Idempotent, path, &BTreeMap::from([(field, content)]))?
            .with_idempotency_key(key)
    }
}
