//! `paxosd leases`: grants, lists, shows, renews and revokes leases.

use std::time::Duration;

use paxosd_client::{LeaseStatus, Notice};
use paxosd_config::Env;
use serde_json::json;

use crate::args::{Format, GatewayArgs, LeaseArgs, LeasesArgs, LeasesCommand, OverviewArgs};
use crate::connect::client::hints::TIMEOUT_OPTION;
use crate::connect::connect;
use crate::output::changes::{format_written_revision, write_error_mapper};
use crate::output::exit::Failure;
use crate::output::{self, Cell, EMPTY_CELL, escape_for_display};
use crate::services::overview::print_overview;

/// Runs a subcommand of `paxosd leases`.
pub(crate) async fn leases(args: LeasesArgs, env: &Env) -> Result<(), Failure> {
    match args.command {
        LeasesCommand::Grant { ttl, gateways } => {
            let granted = connect(&gateways, env).await?.grant(Duration::from_secs(ttl)).await;
            let doubt = write_error_mapper(
                "a lease was created",
                "try again; an unused lease expires by itself",
            );
            output::print_response(gateways.output, granted.map_err(doubt), |lease| {
                lease.id().to_string()
            })
        }
        LeasesCommand::Revoke(args) => {
            let revoked = connect(&args.gateways, env).await?.revoke(args.id).await;
            let doubt = write_error_mapper("the lease has ended", "it is safe to try again");
            output::print_response(
                args.gateways.output,
                revoked.map_err(doubt),
                format_written_revision,
            )
        }
        LeasesCommand::Renew { lease, keep } => renew_lease(&lease, keep, env).await,
        LeasesCommand::Show(args) => show_lease(&args, env).await,
        LeasesCommand::List(args) => list_leases(&args, env).await,
        LeasesCommand::Prune { idle, gateways } => {
            revoke_idle_empty_leases(idle, &gateways, env).await
        }
    }
}

/// Renews a lease once. With `keep_renewing`, continues to renew it until it expires or is revoked.
async fn renew_lease(args: &LeaseArgs, keep_renewing: bool, env: &Env) -> Result<(), Failure> {
    let client = connect(&args.gateways, env).await?.on_notice(|notice| {
        if let Notice::Disconnected(error) = notice {
            output::print_to_stderr(&error.to_string());
        }
    });
    let format = args.gateways.output;
    let text = |ttl| format!("ok: it lasts {ttl} s");
    let renewed = client.renew(args.id).await;
    output::print_response(format, renewed.clone(), |lease| text(lease.ttl().as_secs()))?;
    let (true, Ok(lease)) = (keep_renewing, renewed) else { return Ok(()) };
    loop {
        output::print_response(format, lease.next_renewal().await, |granted| text(granted.ttl))?;
    }
}

async fn show_lease(args: &LeaseArgs, env: &Env) -> Result<(), Failure> {
    let status = connect(&args.gateways, env).await?.lease_status(args.id).await;
    output::print_response(
        args.gateways.output,
        status,
        |LeaseStatus { id, ttl, left, keys, .. }| {
            let mut lines = vec![format!("lease {id}: {left} of {ttl} s left")];
            lines.extend(keys.iter().map(|entry| escape_for_display(&entry.key)));
            lines.join("\n")
        },
    )
}

async fn list_leases(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let columns = [("ID", 0), ("LEFT", 0), ("TTL", 2), ("KEYS", 1), ("FIRST KEY", 0)];
    print_overview(args, env, columns, lease_row).await
}

fn lease_row(LeaseStatus { id, ttl, left, key_count, keys, .. }: &LeaseStatus) -> [Cell; 5] {
    let first_key = keys.first().map(|entry| escape_for_display(&entry.key));
    [
        id.to_string().into(),
        format!("{left}s").into(),
        format!("{ttl}s").into(),
        Cell::number(Some(*key_count)),
        first_key.unwrap_or_else(|| EMPTY_CELL.to_owned()).into(),
    ]
}

/// Revokes the leases without keys that have not been renewed for `idle_min_s` seconds. The default
/// is half of each lease's TTL.
async fn revoke_idle_empty_leases(
    idle_min_s: Option<u64>,
    args: &GatewayArgs,
    env: &Env,
) -> Result<(), Failure> {
    let mut unused = Vec::new();
    let mut recent = 0_u64;
    let classify = |LeaseStatus { id, ttl, idle, key_count, .. }| {
        // A holder renews after a third of the TTL, so a lease that has been idle for half of it is
        // probably abandoned.
        if key_count == 0 && idle >= idle_min_s.unwrap_or(ttl.div_ceil(2)) {
            unused.push(id);
        } else if key_count == 0 {
            recent += 1;
        }
    };
    let client = connect(args, env).await?;
    let classified = client.overview("", u64::MAX).for_each(classify).await;
    classified.map_err(|error| Failure::from(error).with_option_hints(&[TIMEOUT_OPTION]))?;
    let revoked = client.prune(&unused).await?;
    output::print_line(&match args.output {
        Format::Json => json!({ "revoked": revoked, "recent": recent }).to_string(),
        Format::Text if recent == 0 => format!("ok: {revoked} ended"),
        Format::Text => format!(
            "ok: {revoked} ended; {recent} more without keys may still have holders\n  hint: \
             --idle 60 ends all that were not renewed for 60 s"
        ),
    })
}
