//! Prints the leases or the locks of a cluster, as a table or as JSON.

use paxosd_client::internal::Item;
use paxosd_config::Env;

use crate::args::{Format, OverviewArgs};
use crate::connect::client::hints::read_failure;
use crate::connect::connect_for_overview;
use crate::output::exit::Failure;
use crate::output::listing::{Page, print_listing};
use crate::output::{self, Cell, Table};

/// Prints the items that `args` select. The table has these `columns`, as `Table::new` takes them,
/// and `to_row` formats an item.
pub(crate) async fn print_overview<T: Item, const COLUMNS: usize>(
    args: &OverviewArgs,
    env: &Env,
    columns: [(&str, u8); COLUMNS],
    to_row: impl Fn(&T) -> [Cell; COLUMNS],
) -> Result<(), Failure> {
    let mut overview = connect_for_overview(args, env).await?;
    let format = args.gateways.output;
    let width = output::terminal_width();
    let mut is_first = true;
    let next_page = async || {
        let Some(page) = overview.next_page::<T>().await.map_err(read_failure)? else {
            return Ok(None);
        };
        if format == Format::Json {
            return Ok(Some(Page { content: page.json().to_vec(), has_more: page.has_more }));
        }
        let mut table = Table::new(columns);
        for item in &page.items {
            table.add_row(to_row(item));
        }
        let mut text = table.render(output::should_use_colour(env), width) + "\n";
        // Each page chooses the columns that fit a terminal, so it repeats the headings there.
        if !is_first && width.is_none() {
            text = text.split_inclusive('\n').skip(1).collect();
        }
        is_first = false;
        Ok(Some(Page { content: text.into_bytes(), has_more: page.has_more }))
    };
    if print_listing(format, T::PLURAL, next_page).await? {
        output::print_to_stderr(&format!("there are more {}; see --limit", T::PLURAL));
    }
    Ok(())
}
