//! `paxosd locks`: lists the locks and elections, with their holders and waiters.

use paxosd_client::Entry;
use paxosd_client::internal::LockStatus;
use paxosd_config::Env;

use crate::args::{Format, OverviewArgs};
use crate::connect::client::hints::read_failure;
use crate::connect::overview;
use crate::output::exit::Failure;
use crate::output::{self, Cell, NOTHING, Table, shown};

/// Prints one row for each lock.
pub(crate) async fn locks(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let overview = overview(args, env).await?;
    if args.gateways.output == Format::Json {
        return output::json(overview.first_page::<LockStatus>().await.map_err(read_failure));
    }
    let mut table =
        Table::new([("NAME", 0), ("HOLDER", 0), ("LEASE", 2), ("WAITING", 1), ("NEXT", 3)]);
    let add_row = |LockStatus { name, holder, waiters, waiter_count }| {
        table.row([
            shown(&name.0).into(),
            owner(&holder).into(),
            holder.lease.unwrap_or_default().to_string().into(),
            Cell::number(Some(waiter_count)),
            waiters.first().map_or_else(|| NOTHING.to_owned(), owner).into(),
        ]);
    };
    let has_more = overview.for_each(add_row).await.map_err(read_failure)?;
    output::line(&table.render(output::should_use_colour(env), output::width()))?;
    if has_more {
        output::print_to_stderr("there are more locks; name a prefix, or see --limit");
    }
    Ok(())
}

/// Returns the name of the holder or waiter that wrote `key` into a lock's queue. `paxosd lock` and
/// elections store the name as the value. The locks of etcd's clients have no value, so their lease
/// is shown.
fn owner(key: &Entry) -> String {
    match key.text() {
        None | Some("") => format!("lease {}", key.lease.unwrap_or_default()),
        Some(value) => shown(value.as_bytes()),
    }
}
