//! `paxosd read --all` and `--follow`: prints page after page.

use paxosd_client::Client;

use super::{DEFAULT_VALUE_LIMIT, format_value_lines, older_omitted_notice, report_named_values};
use crate::args::{Format, ReadArgs};
use crate::connect::client::hints::read_failure;
use crate::output;
use crate::output::exit::Failure;
use crate::output::pages::{json_on_one_line, report_connection_change};

/// Prints the values that `args` select, with as many requests as that takes. With `unnamed`,
/// leaves out those that have a name.
pub(super) async fn print_value_pages(
    client: &Client,
    args: &ReadArgs,
    unnamed: bool,
) -> Result<(), Failure> {
    let mut values = client.on_notice(report_connection_change).values(args.from.unwrap_or(1));
    if args.follow {
        values = values.follow();
    }
    if unnamed {
        values = values.unnamed();
    }
    let mut has_begun = args.from.is_none() && !args.all;
    if has_begun {
        values
            .skip_to_last(args.limit.unwrap_or(DEFAULT_VALUE_LIMIT))
            .await
            .map_err(read_failure)?;
        if let (None, Some(omitted_notice)) =
            (args.limit, older_omitted_notice(values.next_index() - 1))
        {
            output::print_to_stderr(&omitted_notice);
        }
    } else if let Some(limit) = args.limit {
        values = values.limit(limit);
    }
    let mut knows_of_names = unnamed || args.gateways.output == Format::Json;
    loop {
        let next = values.next_index();
        let page = match values.next_page().await {
            Ok(Some(page)) => page,
            Ok(None) => return Ok(()),
            Err(error) if has_begun && error.is_temporary() => {
                return Err(read_failure(error).append_hint(&format!("go on with --from {next}")));
            }
            Err(error) => {
                // If the values at `next` do not exist, continue after the gap, unless `--from`
                // names exactly that index.
                let next = values.next_index();
                let gap = values.skip_gap(&error).filter(|_| args.from != Some(next));
                let last = gap.ok_or_else(|| read_failure(error))?.end - 1;
                output::print_to_stderr(&format!("there are no values from {next} to {last}"));
                continue;
            }
        };
        has_begun = true;
        knows_of_names = knows_of_names || report_named_values(&page);
        let has_reader = match args.gateways.output {
            Format::Text => output::print_bytes_unless_pipe_closed(
                format_value_lines(&page, args.numbered)?.as_bytes(),
            )?,
            Format::Json => {
                output::print_untrusted_unless_pipe_closed(&json_on_one_line(page.json()))?
            }
        };
        if !has_reader {
            return Ok(());
        }
    }
}
