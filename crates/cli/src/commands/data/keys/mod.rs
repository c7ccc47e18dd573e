//! `paxosd keys`: writes, prints, lists, deletes, watches, compacts, exports and imports keys.

mod change;
mod export;
mod history;
mod import;
mod list;
mod usage;
mod watch;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use paxosd_config::Env;

use crate::args::{Format, KeysArgs, KeysCommand};
use crate::connect::client::hints::read_failure;
use crate::connect::connect;
use crate::input::read_stdin_bytes;
use crate::output;
use crate::output::exit::Failure;

/// Runs a subcommand of `paxosd keys`.
pub(crate) async fn keys(args: KeysArgs, env: &Env) -> Result<(), Failure> {
    match args.command {
        KeysCommand::Put { key, value, if_absent, if_revision, lease, ttl, gateways } => {
            let value = if value == "-" { read_stdin_bytes()? } else { value.into_bytes().into() };
            let client = connect(&gateways, env).await?;
            let mut put = client.put(key, value);
            if if_absent {
                put = put.if_absent();
            }
            if let Some(revision) = if_revision {
                put = put.if_revision(revision);
            }
            if let Some(ttl) = ttl {
                return change::put_with_new_lease(
                    &client,
                    put,
                    Duration::from_secs(ttl),
                    &gateways,
                )
                .await;
            }
            if let Some(lease) = lease {
                put = put.lease(lease);
            }
            change::print_write_result(put.await, gateways.output)
        }
        KeysCommand::Delete { key, prefix: true, gateways, .. } => {
            change::delete_prefix(&key, &gateways, env).await
        }
        KeysCommand::Delete { key, prefix: false, if_revision, gateways } => {
            let client = connect(&gateways, env).await?;
            let mut delete = client.delete(key);
            if let Some(revision) = if_revision {
                delete = delete.if_revision(revision);
            }
            change::print_write_result(delete.await, gateways.output)
        }
        KeysCommand::Compact { revision, gateways } => {
            change::compact(revision, &gateways, env).await
        }
        KeysCommand::Get { key, revision, stale, gateways } => {
            let client = connect(&gateways, env).await?.with_stale_reads(stale);
            let entry = client.entry(key.as_bytes(), revision).await.map_err(read_failure);
            if gateways.output == Format::Json {
                return output::print_json_response(entry);
            }
            let mut value = Vec::from(entry?.into_inner().value);
            // End the line, so that the shell's prompt does not follow the value directly.
            if io::stdout().is_terminal() && !value.ends_with(b"\n") {
                value.push(b'\n');
            }
            output::print_untrusted(&value)
        }
        KeysCommand::List { prefix, limit, values, revision, stale, gateways } => {
            let client = connect(&gateways, env).await?.with_stale_reads(stale);
            let keys = client.keys(prefix).at(revision).limit(limit.unwrap_or(u64::MAX));
            list::list(keys, values, gateways.output).await
        }
        KeysCommand::Watch { prefix, from, gateways } => {
            watch::watch(&prefix, from, &gateways, env).await
        }
        KeysCommand::Export { prefix, revision, stale, gateways } => {
            let client = connect(&gateways, env).await?.with_stale_reads(stale);
            export::export(&client, &prefix, revision).await
        }
        KeysCommand::Usage(args) => usage::usage(&args, env).await,
        KeysCommand::History(args) => history::history(&args, env).await,
        KeysCommand::Import(args) => import::import(&args, env).await,
    }
}
