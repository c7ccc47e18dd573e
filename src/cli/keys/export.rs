//! `paxosd keys export`: prints keys as lines of JSON, which `paxosd keys import` reads.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::listing::{Listing, Page};
use super::overview::Overview;
use super::{PAGE_KEYS_MAX, bytes_of};
use crate::cli::ask::Failover;
use crate::cli::exit::Failure;
use crate::cli::output;

/// One key, with the fields of `GET /keys`, and `ttl`. The import ignores the revisions and the
/// version.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct KeyLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_base64: Option<String>,
    revision: Option<u64>,
    pub(super) created_revision: Option<i64>,
    version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lease: Option<i64>,
    /// How long the lease lasts, in seconds. Absent if it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ttl: Option<i64>,
    /// The fields that this version does not know.
    #[serde(flatten, skip_serializing)]
    pub(super) unknown: BTreeMap<String, serde_json::Value>,
}

#[derive(Deserialize)]
struct Lease {
    id: i64,
    ttl: i64,
}

/// Prints all keys of `listing`. Each page has the revision of the first.
pub(super) async fn export(nodes: &mut Failover, mut listing: Listing) -> Result<(), Failure> {
    let (mut after, mut ttls) = (Vec::new(), None);
    loop {
        let is_first = after.is_empty();
        let cut = |it: Failure| if is_first { it } else { it.about("the export is not complete") };
        let page: Page<KeyLine> = listing.page(nodes, &after, PAGE_KEYS_MAX).await.map_err(cut)?;
        listing.revision.get_or_insert(page.revision);
        if ttls.is_none() && page.keys.iter().any(|line| line.lease.is_some()) {
            ttls = Some(lease_ttls(nodes, &listing.prefix, listing.is_stale).await.map_err(cut)?);
        }
        let mut text = String::new();
        for mut line in page.keys {
            after = bytes_of(line.key.as_deref(), line.key_base64.as_deref())?;
            line.ttl = line.lease.and_then(|id| ttls.as_ref()?.get(&id).copied());
            let json = serde_json::to_string(&line).expect("a line has only texts and numbers");
            text.push_str(&output::json_line(&json));
            text.push('\n');
        }
        if !output::bytes_if_read(text.as_bytes())? || !page.has_more || text.is_empty() {
            return Ok(());
        }
    }
}

/// How long each lease lasts that has keys with `prefix`.
async fn lease_ttls(
    nodes: &mut Failover,
    prefix: &str,
    is_stale: bool,
) -> Result<BTreeMap<i64, i64>, Failure> {
    let mut ttls = BTreeMap::new();
    let note = |Lease { id, ttl }| {
        ttls.insert(id, ttl);
        Ok(id.to_string().into_bytes())
    };
    let leases = Overview { path: "/store/leases", prefix, limit: u64::MAX, is_stale };
    leases.for_each(nodes, note).await?;
    Ok(ttls)
}
