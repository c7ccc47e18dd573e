//! `paxosd locks`: lists the locks and elections, with their holders and waiters.

use paxosd_client::Entry;
use paxosd_client::internal::LockStatus;
use paxosd_config::Env;

use crate::args::{Format, OverviewArgs};
use crate::connect::client::hints::read_failure;
use crate::connect::connect_for_overview;
use crate::output::exit::Failure;
use crate::output::{self, Cell, EMPTY_CELL, Table, escape_for_display};

/// Prints one row for each lock.
pub(crate) async fn locks(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let overview = connect_for_overview(args, env).await?;
    if args.gateways.output == Format::Json {
        return output::print_json_response(
            overview.first_page::<LockStatus>().await.map_err(read_failure),
        );
    }
    let mut table =
        Table::new([("NAME", 0), ("HOLDER", 0), ("LEASE", 2), ("WAITING", 1), ("NEXT", 3)]);
    let add_row = |LockStatus { name, holder, waiters, waiter_count }| {
        table.add_row([
            escape_for_display(&name.0).into(),
            describe_holder_or_waiter(&holder).into(),
            holder.lease.unwrap_or_default().to_string().into(),
            Cell::number(Some(waiter_count)),
            waiters.first().map_or_else(|| EMPTY_CELL.to_owned(), describe_holder_or_waiter).into(),
        ]);
    };
    let has_more = overview.for_each(add_row).await.map_err(read_failure)?;
    output::print_line(&table.render(output::should_use_colour(env), output::terminal_width()))?;
    if has_more {
        output::print_to_stderr("there are more locks; name a prefix, or see --limit");
    }
    Ok(())
}

/// Returns the name of the holder or waiter that wrote `key` into a lock's queue. `paxosd lock` and
/// elections store the name as the value. The locks of etcd's clients have no value, so their lease
/// is shown.
fn describe_holder_or_waiter(key: &Entry) -> String {
    match key.text() {
        None | Some("") => format!("lease {}", key.lease.unwrap_or_default()),
        Some(value) => escape_for_display(value.as_bytes()),
    }
}
