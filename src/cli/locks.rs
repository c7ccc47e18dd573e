//! `paxosd locks`: lists the locks and elections, with their holders and waiters.

use serde::Deserialize;

use super::args::{Format, OverviewArgs};
use super::exit::Failure;
use super::keys::overview::{self, Overview};
use super::keys::{KeyFields, bytes_of, nodes, shown};
use super::output::{self, Cell, NOTHING, Table};
use crate::config::Env;

#[derive(Deserialize)]
struct Lock {
    name: Option<String>,
    name_base64: Option<String>,
    holder: KeyFields,
    waiters: Vec<KeyFields>,
    waiter_count: u64,
}

/// Prints one row for each lock.
pub(super) async fn locks(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let path = "/store/locks";
    if args.gateways.output == Format::Json {
        return output::raw(overview::first_page(path, args, env).await);
    }
    let mut table =
        Table::new([("NAME", 0), ("HOLDER", 0), ("LEASE", 2), ("WAITING", 1), ("NEXT", 3)]);
    let add_row = |Lock { name, name_base64, holder, waiters, waiter_count }| {
        let name = bytes_of(name.as_deref(), name_base64.as_deref())?;
        table.row([
            shown(&name).into(),
            owner(&holder).into(),
            holder.lease.unwrap_or_default().to_string().into(),
            Cell::number(Some(waiter_count)),
            waiters.first().map_or_else(|| NOTHING.to_owned(), owner).into(),
        ]);
        Ok(name)
    };
    let mut nodes = nodes(&args.gateways, env).await?;
    let has_more = Overview::new(path, args).for_each(&mut nodes, add_row).await?;
    output::line(&table.render(output::takes_colour(env), output::width()))?;
    if has_more {
        output::complain("there are more locks; name a prefix, or see --limit");
    }
    Ok(())
}

/// Who has written a key of the queue. `paxosd lock` and elections say so in its value; locks of
/// etcd's clients have none.
fn owner(key: &KeyFields) -> String {
    match key.value.as_deref() {
        None | Some("") => format!("lease {}", key.lease.unwrap_or_default()),
        Some(value) => shown(value.as_bytes()),
    }
}
