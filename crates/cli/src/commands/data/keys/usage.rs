//! `paxosd keys usage`: shows which prefixes fill the store.

use bytesize::ByteSize;
use paxosd_client::internal::Share;
use paxosd_config::Env;

use crate::args::{Format, OverviewArgs};
use crate::connect::client::hints;
use crate::connect::connect_for_overview;
use crate::output::exit::Failure;
use crate::output::{self, Cell, Table, escape_for_display};

/// Prints one row for each folder or key, and the total.
pub(super) async fn usage(args: &OverviewArgs, env: &Env) -> Result<(), Failure> {
    let reply = connect_for_overview(args, env).await?.usage().await.map_err(hints::read_failure);
    if args.gateways.output == Format::Json {
        return output::print_json_response(reply);
    }
    let usage = reply?.into_inner();
    let mut table = Table::new([("SIZE", 0), ("KEYS", 0), ("PREFIX", 0)]);
    let mut row = |bytes, count, name: String| {
        table.add_row([
            format!("{:>10}", ByteSize(bytes).to_string()).into(),
            Cell::number(Some(count)),
            name.into(),
        ]);
    };
    for Share { name, count, bytes } in usage.largest {
        row(bytes, count, escape_for_display(&name.0));
    }
    if usage.leases > 0 {
        row(usage.lease_bytes, 0, format!("(leases: {})", usage.leases));
    }
    row(usage.bytes + usage.lease_bytes, usage.count, "(total)".to_owned());
    output::print_line(&table.render(output::should_use_colour(env), output::terminal_width()))?;
    if usage.leases > usage.count {
        output::print_to_stderr("some leases have no keys; `paxosd leases prune` ends them");
    }
    if usage.has_more {
        output::print_to_stderr("smaller prefixes appear only in the total");
    }
    Ok(())
}
