//! `paxosd keys export`: prints keys as lines of JSON, which `paxosd keys import` reads.

use std::collections::BTreeMap;

use paxosd_client::internal::KeyFields;
use paxosd_client::{Client, Entry, Error, LeaseStatus};
use serde::Serialize;

use crate::connect::client::hints::read_failure;
use crate::output;
use crate::output::exit::Failure;

/// One line of an export: a key with the fields of `GET /keys`, and `ttl`. The import does not
/// restore the revisions and the version.
#[derive(Debug, Serialize)]
struct ExportedKey {
    /// The key, if it is valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in Base64, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The value, if it is valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// The value in Base64, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The revision of the key's last change.
    revision: u64,
    created_revision: u64,
    /// The key's version in etcd's sense: how often it was written since its creation.
    version: u64,
    /// The id of the key's lease, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<i64>,
    /// The TTL of the lease, in seconds. Absent if the lease no longer exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<i64>,
}

impl ExportedKey {
    fn new(entry: &Entry, ttl: Option<i64>) -> Self {
        let fields = KeyFields::new(&entry.key, Some(&entry.value));
        Self {
            key: fields.key.map(String::from),
            key_base64: fields.key_base64,
            value: fields.value.map(String::from),
            value_base64: fields.value_base64,
            revision: entry.revision,
            created_revision: entry.created_revision,
            version: entry.version,
            lease: entry.lease,
            ttl,
        }
    }
}

/// Prints all keys with `prefix`, as they were at one revision.
pub(super) async fn export(
    client: &Client,
    prefix: &str,
    revision: Option<u64>,
) -> Result<(), Failure> {
    let mut keys = client.keys(prefix).at(revision);
    let mut ttls = None;
    let mut is_first = true;
    loop {
        let to_failure = |error| {
            if is_first {
                read_failure(error)
            } else {
                read_failure(error).with_headline("the export is not complete")
            }
        };
        let Some(page) = keys.next_page().await.map_err(to_failure)? else { return Ok(()) };
        if is_first && page.keys.is_empty() {
            output::print_to_stderr("no keys were found; check the prefix and the revision");
        }
        if ttls.is_none() && page.keys.iter().any(|entry| entry.lease.is_some()) {
            ttls = Some(lease_ttls(client, prefix).await.map_err(to_failure)?);
        }
        let mut text = String::new();
        for entry in &page.keys {
            let line = ExportedKey::new(
                entry,
                entry.lease.and_then(|id| ttls.as_ref()?.get(&id).copied()),
            );
            let json = serde_json::to_string(&line).expect("a line has only texts and numbers");
            text.push_str(&output::json_line(&json));
            text.push('\n');
        }
        if !output::print_bytes_unless_pipe_closed(text.as_bytes())? {
            return Ok(());
        }
        is_first = false;
    }
}

/// Returns the TTL in seconds of each lease that has keys with `prefix`, by lease id.
async fn lease_ttls(client: &Client, prefix: &str) -> Result<BTreeMap<i64, i64>, Error> {
    let mut ttls = BTreeMap::new();
    let record = |LeaseStatus { id, ttl, .. }| {
        ttls.insert(id, ttl.cast_signed());
    };
    client.overview(prefix, u64::MAX).for_each(record).await?;
    Ok(ttls)
}
