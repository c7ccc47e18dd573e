//! `paxosd locks`: lists the locks and elections, with their holders and waiters.

use paxosd_client::Entry;
use paxosd_client::internal::LockStatus;
use paxosd_config::Env;

use crate::args::OverviewArgs;
use crate::output::exit::Failure;
use crate::output::{Cell, EMPTY_CELL, escape_for_display};
use crate::services::overview::print_overview;

/// Prints one row for each lock.
pub(crate) async fn locks(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let columns = [("NAME", 0), ("HOLDER", 0), ("LEASE", 2), ("WAITING", 1), ("NEXT", 3)];
    print_overview(args, env, columns, lock_row).await
}

fn lock_row(LockStatus { name, holder, waiters, waiter_count }: &LockStatus) -> [Cell; 5] {
    [
        escape_for_display(&name.0).into(),
        describe_holder_or_waiter(holder).into(),
        holder.lease.unwrap_or_default().to_string().into(),
        Cell::number(Some(*waiter_count)),
        waiters.first().map_or_else(|| EMPTY_CELL.to_owned(), describe_holder_or_waiter).into(),
    ]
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
