//! Appends values to the list, each exactly once.

use std::collections::BTreeMap;

use serde::Serialize;
use uuid::Uuid;

use crate::failover::{Call, Effect};
use crate::{Appended, AppendedAll, Client, Response, Result};

impl Client {
    /// Appends `value` as JSON. It is stored once, however many nodes the client has to ask.
    pub async fn append(&self, value: &(impl Serialize + ?Sized)) -> Result<Response<Appended>> {
        self.append_once(&Uuid::new_v4().to_string(), value).await
    }

    /// The same with your own idempotency key. After any error, you can repeat the call with that
    /// key, also from another process.
    pub async fn append_once(
        &self,
        key: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Response<Appended>> {
        self.call(self.send(key, "value", value)?).await
    }

    /// The same for several values. All are stored, one directly after the other, or none.
    pub async fn append_all_once(
        &self,
        key: &str,
        values: &[impl Serialize],
    ) -> Result<Response<AppendedAll>> {
        self.call(self.send(key, "values", values)?).await
    }

    fn send(&self, key: &str, field: &str, content: impl Serialize) -> Result<Call> {
        let path = if self.skips_gateways { "/propose" } else { "/send" };
        Call::post(Effect::Idempotent, path, &BTreeMap::from([(field, content)]))?.keyed(key)
    }
}
