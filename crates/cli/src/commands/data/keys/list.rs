//! `paxosd keys list`: prints the keys with a prefix.

use paxosd_client::internal::KeyFields;
use paxosd_client::{Entry, Keys, KeysPage};
use serde_json::{Value, json};

use crate::args::Format;
use crate::connect::client::hints::read_failure;
use crate::output::exit::Failure;
use crate::output::listing::{Page, print_listing};
use crate::output::{self, escape_for_display};

/// Prints `keys` page by page.
pub(super) async fn list(keys: Keys, with_values: bool, format: Format) -> Result<(), Failure> {
    let mut keys = keys.with_values(with_values);
    let next_page = async || {
        let Some(page) = keys.next_page().await.map_err(read_failure)? else { return Ok(None) };
        let content: String = match format {
            Format::Json => page_json(&page, with_values).to_string(),
            Format::Text => page.keys.iter().map(|entry| key_line(entry, with_values)).collect(),
        };
        Ok(Some(Page { content: content.into_bytes(), has_more: page.has_more }))
    };
    if print_listing(format, "keys", next_page).await? {
        output::print_to_stderr("there are more keys; see --limit");
    }
    Ok(())
}

fn key_line(entry: &Entry, with_value: bool) -> String {
    let key = escape_for_display(&entry.key);
    if with_value { format!("{key}\t{}\n", escape_for_display(&entry.value)) } else { key + "\n" }
}

/// Formats `page` as `GET /keys` does. The node's own JSON is not always available, because the
/// page after a very long key is read through etcd's API.
fn page_json(page: &KeysPage, with_values: bool) -> Value {
    let keys: Value = page.keys.iter().map(|entry| key_json(entry, with_values)).collect();
    json!({ "revision": page.revision, "has_more": page.has_more, "keys": keys })
}

fn key_json(entry: &Entry, with_value: bool) -> Value {
    let mut key = json!(KeyFields {
        revision: entry.revision,
        created_revision: entry.created_revision,
        version: entry.version,
        lease: entry.lease,
        ..KeyFields::new(&entry.key, with_value.then_some(&entry.value))
    });
    let author = [
        ("time", json!(entry.time)),
        ("caller", json!(entry.caller)),
        ("cause", json!(entry.cause)),
    ];
    let known = author.into_iter().filter(|(_, value)| !value.is_null());
    if let Some(fields) = key.as_object_mut() {
        fields.extend(known.map(|(name, value)| (name.to_owned(), value)));
    }
    key
}
