//! `paxosd keys`: writes, prints, lists, deletes, watches, compacts, exports and imports keys.

pub(super) mod change;
mod export;
mod import;
mod listing;
pub(super) mod overview;
mod usage;
pub(super) mod watch;

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Read};
use std::str::Utf8Chunk;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use self::change::Change;
use self::listing::{Listing, Page};
use crate::cli::args::{Format, GatewayArgs, KeysArgs, KeysCommand};
use crate::cli::ask::{Failover, hints};
use crate::cli::endpoint::Call;
use crate::cli::exit::{Exit, Failure};
use crate::cli::input::INPUT_BYTES_MAX;
use crate::cli::output;
use crate::config::Env;
use crate::http::Reply;
use crate::types::Role;

const CALLS: [Call; 1] = [(Role::Client, "")];

/// What is written in a URL as something else.
pub(in crate::cli) const SPECIAL: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The most keys of one answer.
const PAGE_KEYS_MAX: u64 = 10_000;

/// The longest key or name that goes into the URL of the next page, in encoded bytes.
const AFTER_BYTES_MAX: usize = 32 << 10;

/// The fields of a key that are used.
#[derive(Debug, Deserialize)]
pub(in crate::cli) struct KeyFields {
    key: Option<String>,
    key_base64: Option<String>,
    pub(in crate::cli) value: Option<String>,
    value_base64: Option<String>,
    #[serde(default)]
    pub(in crate::cli) created_revision: u64,
    pub(in crate::cli) lease: Option<i64>,
}

impl KeyFields {
    /// The key itself.
    pub(in crate::cli) fn bytes_of_key(&self) -> Result<Vec<u8>, Failure> {
        bytes_of(self.key.as_deref(), self.key_base64.as_deref())
    }

    fn bytes_of_value(&self) -> Result<Vec<u8>, Failure> {
        bytes_of(self.value.as_deref(), self.value_base64.as_deref())
    }
}

/// Does what `args` say.
pub(super) async fn keys(args: KeysArgs, env: &Env) -> Result<(), Failure> {
    match args.order {
        KeysCommand::Put { key, value, if_absent, if_revision, lease, gateways } => {
            let value = if value == "-" { standard_input()? } else { value.into_bytes().into() };
            let path = with_option(path(&key), "lease", lease);
            let change = Change::new(Method::PUT, path, value).only_if(if_absent, if_revision);
            change.apply_to_key(&gateways, env).await
        }
        KeysCommand::Delete { key, prefix: true, gateways, .. } => {
            change::delete_prefix(&key, &gateways, env).await
        }
        KeysCommand::Delete { key, prefix: false, if_revision, gateways } => {
            let change = Change::new(Method::DELETE, path(&key), Bytes::new());
            change.only_if(false, if_revision).apply_to_key(&gateways, env).await
        }
        KeysCommand::Compact { revision, gateways } => {
            change::compact(revision, &gateways, env).await
        }
        KeysCommand::Get { key, revision, stale, gateways } => {
            let path = with_option(path(&key), "revision", revision);
            let reply = look_up(&mut nodes(&gateways, env).await?, &path, stale).await;
            if gateways.output == Format::Json {
                return output::raw(reply);
            }
            let mut value = read::<KeyFields>(&reply?)?.bytes_of_value()?;
            // So that the prompt begins on a line of its own.
            if io::stdout().is_terminal() && !value.ends_with(b"\n") {
                value.push(b'\n');
            }
            output::data(&value)
        }
        KeysCommand::List { prefix, limit, values, revision, stale, gateways } => {
            let mut nodes = nodes(&gateways, env).await?;
            let listing = Listing { prefix, with_values: values, revision, is_stale: stale };
            if gateways.output == Format::Json {
                return output::raw(look_up(&mut nodes, &listing.path(b"", limit), stale).await);
            }
            list(&mut nodes, &listing, limit).await
        }
        KeysCommand::Watch { prefix, from, gateways } => {
            watch::watch(&prefix, from, &gateways, env).await
        }
        KeysCommand::Export { prefix, revision, stale, gateways } => {
            let listing = Listing { prefix, with_values: true, revision, is_stale: stale };
            export::export(&mut nodes(&gateways, env).await?, listing).await
        }
        KeysCommand::Usage(args) => usage::usage(&args, env).await,
        KeysCommand::Import(args) => import::import(&args, env).await,
    }
}

/// Prints at most `limit` keys, page by page.
async fn list(nodes: &mut Failover, listing: &Listing, limit: u64) -> Result<(), Failure> {
    let (mut left, mut after) = (limit, Vec::new());
    loop {
        let found: Page<KeyFields> = listing.page(nodes, &after, left.min(PAGE_KEYS_MAX)).await?;
        let mut lines = String::new();
        for found in &found.keys {
            after = found.bytes_of_key()?;
            lines.push_str(&shown(&after));
            if listing.with_values {
                lines.push('\t');
                lines.push_str(&shown(&found.bytes_of_value()?));
            }
            lines.push('\n');
            left = left.saturating_sub(1);
        }
        output::bytes(lines.as_bytes())?;
        if !found.has_more || found.keys.is_empty() {
            return Ok(());
        }
        if left == 0 {
            output::complain(&format!("there are more than {limit} keys; see --limit"));
            return Ok(());
        }
    }
}

/// `path` with one more option, if that has a value.
fn with_option(path: String, name: &str, value: Option<impl Display>) -> String {
    let Some(value) = value else { return path };
    let mark = if path.contains('?') { '&' } else { '?' };
    format!("{path}{mark}{name}={value}")
}

/// A key or a value as a part of one line. Bytes that are not UTF-8 become \x escapes.
pub(super) fn shown(bytes: &[u8]) -> String {
    let chunk = |chunk: Utf8Chunk<'_>| {
        format!("{}{}", output::printable(chunk.valid()), chunk.invalid().escape_ascii())
    };
    bytes.utf8_chunks().map(chunk).collect()
}

fn path(key: &str) -> String {
    format!("/keys/{}", utf8_percent_encode(key, SPECIAL))
}

pub(super) async fn nodes(args: &GatewayArgs, env: &Env) -> Result<Failover, Failure> {
    Ok(Failover::named(args, &CALLS, env).await?.0)
}

/// Reads keys for a command that has `--stale`.
async fn look_up(nodes: &mut Failover, path: &str, is_stale: bool) -> Result<Reply, Failure> {
    let path = with_option(path.to_owned(), "consistency", is_stale.then_some("stale"));
    nodes.get(&path).await.map_err(|failure| failure.offering(&[hints::STALE, hints::TIMEOUT]))
}

pub(super) fn read<'r, T: Deserialize<'r>>(reply: &'r Reply) -> Result<T, Failure> {
    serde_json::from_slice(&reply.body).map_err(not_understood)
}

fn not_understood(error: impl Display) -> Failure {
    Failure::new(Exit::Error, format!("the answer is not understood: {error}"))
}

/// The bytes that an answer has as text or in base64.
pub(super) fn bytes_of(text: Option<&str>, base64: Option<&str>) -> Result<Vec<u8>, Failure> {
    match (text, base64) {
        (Some(text), _) => Ok(text.as_bytes().to_vec()),
        (None, coded) => STANDARD.decode(coded.unwrap_or_default()).map_err(not_understood),
    }
}

fn standard_input() -> Result<Bytes, Failure> {
    let mut bytes = Vec::new();
    let read = io::stdin().lock().take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::io("read standard input", &error))?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > INPUT_BYTES_MAX) {
        let message = format!("the value has more than {INPUT_BYTES_MAX} bytes");
        return Err(Failure::new(Exit::Refused, message).hint("store smaller values"));
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_its_slashes_in_a_path() {
        assert_eq!(path("config/my db?"), "/keys/config/my%20db%3F");
        assert_eq!(path("größe"), "/keys/gr%C3%B6%C3%9Fe");
    }

    #[test]
    fn keys_that_are_no_text_look_different() {
        assert_eq!([shown(b"a\xfe\n"), shown(b"a\xff")], ["a\\xfe\\u000a", "a\\xff"]);
    }

    #[test]
    fn bytes_come_as_text_or_in_base64() {
        assert_eq!(bytes_of(Some("a"), None).unwrap(), b"a");
        assert_eq!(bytes_of(None, Some("/w==")).unwrap(), b"\xff");
        assert_eq!(bytes_of(None, Some("?")).unwrap_err().exit, Exit::Error);
    }
}
