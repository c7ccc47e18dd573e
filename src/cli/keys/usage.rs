//! `paxosd keys usage`: shows which prefixes fill the store.

use bytesize::ByteSize;
use serde::Deserialize;

use super::{bytes_of, overview, read, shown};
use crate::cli::args::{Format, OverviewArgs};
use crate::cli::exit::Failure;
use crate::cli::output::{self, Cell, Table};
use crate::config::Env;

#[derive(Deserialize)]
struct Usage {
    count: u64,
    bytes: u64,
    #[serde(default)]
    leases: u64,
    #[serde(default)]
    lease_bytes: u64,
    largest: Vec<Share>,
    has_more: bool,
}

#[derive(Deserialize)]
struct Share {
    name: Option<String>,
    name_base64: Option<String>,
    count: u64,
    bytes: u64,
}

/// Prints one row for each folder or key, and the total.
pub(super) async fn usage(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let reply = overview::first_page("/store/usage", args, env).await;
    if args.gateways.output == Format::Json {
        return output::raw(reply);
    }
    let all: Usage = read(&reply?)?;
    let mut table = Table::new([("SIZE", 0), ("KEYS", 0), ("PREFIX", 0)]);
    let mut row = |bytes, count, name: String| {
        table.row([
            format!("{:>10}", ByteSize(bytes).to_string()).into(),
            Cell::number(Some(count)),
            name.into(),
        ]);
    };
    for Share { name, name_base64, count, bytes } in all.largest {
        row(bytes, count, shown(&bytes_of(name.as_deref(), name_base64.as_deref())?));
    }
    if all.leases > 0 {
        row(all.lease_bytes, 0, format!("(leases: {})", all.leases));
    }
    row(all.bytes + all.lease_bytes, all.count, "(total)".to_owned());
    output::line(&table.render(output::takes_colour(env), output::width()))?;
    if all.leases > all.count {
        output::complain("some leases have no keys; `paxosd leases prune` ends them");
    }
    if all.has_more {
        output::complain("smaller ones count only in the total; see --limit");
    }
    Ok(())
}
