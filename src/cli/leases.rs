//! `paxosd leases`: grants, lists, shows, renews and revokes leases.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

use super::args::{Format, GatewayArgs, LeaseArgs, LeasesArgs, LeasesCommand, OverviewArgs};
use super::ask::Effect;
use super::exit::{Exit, Failure};
use super::keys::change::{Change, Changed};
use super::keys::overview::{self, Overview};
use super::keys::{KeyFields, nodes, read, shown};
use super::output::{self, Cell, NOTHING, Table};
use crate::config::Env;

/// How long `--keep` waits after a renewal that no node has answered.
const RETRY: Duration = Duration::from_millis(200);

/// How often `--keep` renews a lease within its time.
const RENEWALS_PER_TTL: u32 = 3;

/// The most leases in one request of `prune`.
const PRUNED_MAX: usize = 1000;

#[derive(Deserialize)]
struct Pruned {
    revoked: u64,
}

/// What the answers say about a lease. Times are in seconds.
#[derive(Deserialize)]
struct Lease {
    id: i64,
    ttl: u64,
    #[serde(default)]
    left: u64,
    #[serde(default)]
    idle: u64,
    #[serde(default)]
    key_count: u64,
    #[serde(default)]
    keys: Vec<KeyFields>,
}

/// Does what `args` say.
pub(super) async fn leases(args: LeasesArgs, env: &Env) -> Result<(), Failure> {
    match args.order {
        LeasesCommand::Grant { ttl, gateways } => {
            let body = json!({ "ttl": ttl }).to_string();
            let doubt = ("a lease was created", "try again; an unused lease expires by itself");
            let change = Change::new(Method::POST, "/leases".to_owned(), body);
            change.apply(doubt, |lease: Lease| lease.id.to_string(), &gateways, env).await
        }
        LeasesCommand::Revoke(args) => {
            let doubt = ("the lease has ended", "it is safe to try again");
            let change = Change::new(Method::DELETE, path(&args), Bytes::new());
            change.apply(doubt, Changed::text, &args.gateways, env).await
        }
        LeasesCommand::Renew { lease, keep } => renew(&lease, keep, env).await,
        LeasesCommand::Show(args) => show(&args, env).await,
        LeasesCommand::List(args) => list(&args, env).await,
        LeasesCommand::Prune { idle, gateways } => prune(idle, &gateways, env).await,
    }
}

/// Renews a lease once, or with `keeps` until it has ended.
async fn renew(args: &LeaseArgs, keeps: bool, env: &Env) -> Result<(), Failure> {
    let mut nodes = nodes(&args.gateways, env).await?;
    let (mut has_renewed, mut is_away) = (false, false);
    loop {
        let reply = nodes.call(Effect::None, Method::POST, &path(args), Bytes::new()).await;
        let reply = match reply {
            Ok(reply) => reply,
            Err(failure) if has_renewed && failure.exit == Exit::Unavailable => {
                if !std::mem::replace(&mut is_away, true) {
                    output::complain(&failure.message);
                }
                sleep(RETRY).await;
                continue;
            }
            Err(failure) if args.gateways.output == Format::Json => {
                return output::raw(Err(failure));
            }
            Err(failure) => return Err(failure),
        };
        (has_renewed, is_away) = (true, false);
        let Lease { ttl, .. } = read(&reply)?;
        match args.gateways.output {
            Format::Json => output::raw(Ok(reply))?,
            Format::Text => output::line(&format!("ok: it lasts {ttl} s"))?,
        }
        if !keeps {
            return Ok(());
        }
        sleep(Duration::from_secs(ttl) / RENEWALS_PER_TTL).await;
    }
}

async fn show(args: &LeaseArgs, env: &Env) -> Result<(), Failure> {
    let reply = nodes(&args.gateways, env).await?.get(&path(args)).await;
    if args.gateways.output == Format::Json {
        return output::raw(reply);
    }
    let Lease { id, ttl, left, keys, .. } = read(&reply?)?;
    let mut lines = vec![format!("lease {id}: {left} of {ttl} s left")];
    for key in keys {
        lines.push(shown(&key.bytes_of_key()?));
    }
    output::line(&lines.join("\n"))
}

async fn list(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let path = "/store/leases";
    if args.gateways.output == Format::Json {
        return output::raw(overview::first_page(path, args, env).await);
    }
    let mut table = Table::new([("ID", 0), ("LEFT", 0), ("TTL", 2), ("KEYS", 1), ("FIRST KEY", 0)]);
    let add_row = |Lease { id, ttl, left, key_count, keys, .. }| {
        let first = keys.first().map(KeyFields::bytes_of_key).transpose()?;
        table.row([
            id.to_string().into(),
            format!("{left}s").into(),
            format!("{ttl}s").into(),
            Cell::number(Some(key_count)),
            first.map_or_else(|| NOTHING.to_owned(), |key| shown(&key)).into(),
        ]);
        Ok(id.to_string().into_bytes())
    };
    let mut nodes = nodes(&args.gateways, env).await?;
    let has_more = Overview::new(path, args).for_each(&mut nodes, add_row).await?;
    output::line(&table.render(output::takes_colour(env), output::width()))?;
    if has_more {
        output::complain("there are more leases; name a prefix, or see --limit");
    }
    Ok(())
}

/// Ends the leases without keys that have been idle for at `least` so many seconds.
async fn prune(least: Option<u64>, args: &GatewayArgs, env: &Env) -> Result<(), Failure> {
    let (mut unused, mut recent, mut revoked) = (Vec::new(), 0_u64, 0);
    let sort = |Lease { id, ttl, idle, key_count, .. }| {
        // Holders renew after a third of the time.
        if key_count == 0 && idle >= least.unwrap_or(ttl.div_ceil(2)) {
            unused.push(id);
        } else if key_count == 0 {
            recent += 1;
        }
        Ok(id.to_string().into_bytes())
    };
    let mut nodes = nodes(args, env).await?;
    Overview::whole("/store/leases").for_each(&mut nodes, sort).await?;
    for some in unused.chunks(PRUNED_MAX) {
        let body = json!({ "leases": some }).to_string().into();
        let reply = nodes.call(Effect::None, Method::POST, "/store/prune", body).await?;
        revoked += read::<Pruned>(&reply)?.revoked;
    }
    output::line(&match args.output {
        Format::Json => json!({ "revoked": revoked, "recent": recent }).to_string(),
        Format::Text if recent == 0 => format!("ok: {revoked} ended"),
        Format::Text => format!(
            "ok: {revoked} ended; {recent} more without keys may still have holders\n  hint: \
             --idle 60 ends all that were not renewed for 60 s"
        ),
    })
}

fn path(args: &LeaseArgs) -> String {
    format!("/leases/{}", args.id)
}
