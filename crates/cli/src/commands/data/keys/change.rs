//! The subcommands that change keys. Each prints the result, or reports that the outcome is
//! unknown.

use std::time::Duration;

use paxosd_client::internal::Effect;
use paxosd_client::{Client, Error, Op, Outcome, Put, Response, Txn, TxnResult, Written};
use paxosd_config::Env;

use crate::args::{Format, GatewayArgs};
use crate::connect::connect;
use crate::output;
use crate::output::changes::{format_written_revision, write_error_mapper};
use crate::output::exit::Failure;

/// Prints the result of a change of one key.
pub(super) fn print_write_result(
    written: Result<Response<Written>, Error>,
    format: Format,
) -> Result<(), Failure> {
    let doubt = write_error_mapper("the key was changed", "read the key before you try again");
    output::print_response(format, written.map_err(doubt), format_written_revision)
}

/// Writes a key with a new lease.
pub(super) async fn put_with_new_lease(
    client: &Client,
    put: Put<'_>,
    ttl: Duration,
    args: &GatewayArgs,
) -> Result<(), Failure> {
    // A duplicate lease is harmless, so the grant may be retried on any node.
    let lease = match client.grant_as(Effect::None, ttl).await {
        Ok(lease) => lease.into_inner(),
        Err(error) => {
            // The node's hint is about the failed grant, but the user asked for a write, so replace
            // the hint.
            let is_temporary = error.is_temporary();
            let failure = Failure::from(error).with_headline("the key was not written");
            let failure = if is_temporary { failure.hint("try again later") } else { failure };
            return output::print_response(args.output, Err(failure), format_written_revision);
        }
    };
    let written = put.lease(lease.id()).await;
    if written
        .as_ref()
        .is_err_and(|error| error.outcome() == Outcome::NotApplied && !error.is_temporary())
    {
        // Revoke the unused lease. It would expire by itself, but perhaps only after days.
        lease.end().await.ok();
    }
    print_write_result(written, args.output)
}

/// Deletes all keys that begin with `prefix`, and prints how many they were.
pub(super) async fn delete_prefix(
    prefix: &str,
    args: &GatewayArgs,
    env: &Env,
) -> Result<(), Failure> {
    let done = connect(args, env).await?.txn(&Txn::new().then(Op::delete_prefix(prefix))).await;
    let doubt = write_error_mapper("the keys were deleted", "list the keys before you try again");
    output::print_response(
        args.output,
        done.map_err(doubt),
        |TxnResult { revision, results, .. }| {
            let deleted: u64 = results.iter().map(|it| it.deleted).sum();
            let keys = if deleted == 1 { "key" } else { "keys" };
            format!("ok: revision {revision}, {deleted} {keys} deleted")
        },
    )
}

/// Drops the history before `revision`.
pub(super) async fn compact(revision: u64, args: &GatewayArgs, env: &Env) -> Result<(), Failure> {
    let doubt = write_error_mapper("the history was compacted", "it is safe to try again");
    let done = connect(args, env).await?.compact(revision).await.map_err(doubt);
    output::print_response(args.output, done, |_| {
        format!("ok: the history begins at revision {revision}")
    })
}
