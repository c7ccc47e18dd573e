//! `paxosd read`: prints values in order, one per line.

use paxosd_client::{Client, Error, Values, ValuesPage};
use paxosd_config::Env;
use paxosd_core::types::Role;

use crate::args::{Format, ReadArgs, ReadFilter};
use crate::connect::client::hints::read_failure;
use crate::connect::find_gateways;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::output::pages::{json_on_one_line, report_connection_change};

/// Up to this `--limit`, the command first tries to get all values with one request.
const ONE_PAGE_VALUES_MAX: u64 = 1000;

/// Reads the values and prints them.
pub(crate) async fn read(mut args: ReadArgs, env: &Env) -> Result<(), Failure> {
    if args.limit == Some(0) && !args.follow {
        return Err(Failure::new(Exit::Usage, "--limit 0 prints nothing")
            .hint("add --follow to print new values only"));
    }
    args.filter = args.filter.or_else(|| args.unnamed.then_some(ReadFilter::Unnamed));
    let nodes = find_gateways(&args.gateways, &[Role::Client, Role::Learner], env).await?;
    let client = nodes.client(&args.gateways, env)?.with_stale_reads(args.stale);
    match print_values(&client, &args).await {
        Err(failure) if args.gateways.output == Format::Json => {
            output::print_response_body(Err(failure))
        }
        result => result,
    }
}

/// Prints the values that `args` select, with one request if that is enough.
async fn print_values(client: &Client, args: &ReadArgs) -> Result<(), Failure> {
    let is_plain = !args.all && !args.follow && args.filter.is_none();
    if let Some(limit) = args.limit.filter(|limit| is_plain && *limit <= ONE_PAGE_VALUES_MAX) {
        let page = client.read(args.from, Some(limit)).await.map_err(read_failure)?;
        if !is_truncated(&page, args.from, limit) {
            let mut printer = Printer { args, has_printed: false, has_omitted: false };
            return printer.print(&page, page.json()).map(drop);
        }
    }
    print_pages(client, args).await
}

/// Prints the values that `args` select, with as many requests as that takes.
async fn print_pages(client: &Client, args: &ReadArgs) -> Result<(), Failure> {
    let mut values = reader(client, args).await.map_err(read_failure)?;
    let mut printer = Printer { args, has_printed: false, has_omitted: false };
    loop {
        let next = values.next_index();
        let page = match values.next_page().await {
            Ok(Some(page)) => page,
            Ok(None) => return Ok(()),
            Err(error) if printer.has_printed && error.is_temporary() => {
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
        if !printer.print(&page, page.json())? {
            return Ok(());
        }
    }
}

/// Returns a reader of the values that `args` select.
async fn reader(client: &Client, args: &ReadArgs) -> Result<Values, Error> {
    let mut values = client.on_notice(report_connection_change).values(args.from.unwrap_or(1));
    if args.follow {
        values = values.follow();
    }
    match args.filter {
        Some(ReadFilter::All) => values = values.unfiltered(),
        Some(ReadFilter::Unnamed) => values = values.unnamed(),
        None => {}
    }
    let Some(limit) = args.limit else { return Ok(values) };
    let wants_newest = args.from.is_none() && !args.all;
    if wants_newest {
        values.skip_to_last(limit).await?;
    }
    Ok(if wants_newest && args.follow { values } else { values.limit(limit) })
}

/// Prints pages, and tells the user once what they leave out.
struct Printer<'a> {
    args: &'a ReadArgs,
    has_printed: bool,
    has_omitted: bool,
}

impl Printer<'_> {
    /// Prints `page`, whose text is `json`. Returns whether the output still has a reader.
    fn print(&mut self, page: &ValuesPage, json: &[u8]) -> Result<bool, Failure> {
        if page.omitted > 0 && self.args.filter.is_none() && !self.has_omitted {
            self.has_omitted = true;
            output::print_to_stderr(
                "events are left out, because their callers are limited to prefixes, or were not \
                 recorded before version 0.6.0; --filter all prints them too",
            );
        }
        let is_first = !std::mem::replace(&mut self.has_printed, true);
        if self.args.gateways.output == Format::Json {
            return output::print_untrusted_unless_pipe_closed(&json_on_one_line(json));
        }
        // Explain an empty result only on a terminal. A script needs no notice, but a person may
        // think that something is broken.
        let is_empty = is_first && page.values.is_empty() && page.omitted == 0;
        if is_empty && output::terminal_width().is_some() {
            output::print_to_stderr(&empty_page_notice(page));
        }
        let lines = format_value_lines(page, self.args.numbered)?;
        output::print_bytes_unless_pipe_closed(lines.as_bytes())
    }
}

/// Returns whether the node sent fewer values than `limit` although there may be more.
fn is_truncated(page: &ValuesPage, from: Option<u64>, limit: u64) -> bool {
    let is_short = u64::try_from(page.values.len()).is_ok_and(|count| count < limit);
    is_short && (page.has_more() || (from.is_none() && page.first_index > 1))
}

/// Returns the notice for a page without values.
fn empty_page_notice(page: &ValuesPage) -> String {
    match page.delivered_index {
        0 => "the list is empty; `paxosd send VALUE` writes a value".to_owned(),
        newest => format!("the newest value has index {newest}"),
    }
}

/// Formats the values, one per line. With `numbered`, each line begins with the index.
fn format_value_lines(page: &ValuesPage, numbered: bool) -> Result<String, Failure> {
    let first = page.first_index;
    if first == 0 && numbered && !page.values.is_empty() {
        return Err(Failure::new(Exit::Error, "the answer has no index"));
    }
    let mut lines = String::new();
    for (index, value) in page.indices().zip(&page.values) {
        if numbered {
            lines.push_str(&index.to_string());
            lines.push('\t');
        }
        lines.push_str(&output::json_line(value.get()));
        lines.push('\n');
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stands_on_one_line_as_it_was_sent() {
        let lines = |body: &[u8], numbered| format_value_lines(&parse(body), numbered);
        let body = b"{\"values\":[\"a\\nb\",1.10,{\"k\":\n[]}],\"first_index\":9}";
        assert_eq!(lines(body, false).unwrap(), "\"a\\nb\"\n1.10\n{\"k\": []}\n");
        assert_eq!(lines(body, true).unwrap(), "9\t\"a\\nb\"\n10\t1.10\n11\t{\"k\": []}\n");
        assert_eq!(lines(b"{\"values\":[]}", true).unwrap(), "");
        assert_eq!(lines(b"{\"values\":[1]}", true).unwrap_err().exit, Exit::Error);
        assert!(serde_json::from_str::<ValuesPage>("[]").is_err());
    }

    #[test]
    fn a_page_without_values_says_why() {
        let why = |body: &str| empty_page_notice(&parse(body.as_bytes()));
        let empty = r#"{"values":[],"first_index":1,"delivered_index":0}"#;
        assert!(why(empty).starts_with("the list is empty"));
        let past_the_end = r#"{"values":[],"first_index":9,"delivered_index":7}"#;
        assert_eq!(why(past_the_end), "the newest value has index 7");
    }

    #[test]
    fn a_truncated_page_is_detected() {
        let is_truncated = |first: u64, newest: u64, from, limit| {
            let body =
                format!(r#"{{"values":[1,2],"first_index":{first},"delivered_index":{newest}}}"#);
            is_truncated(&parse(body.as_bytes()), from, limit)
        };
        assert!(!is_truncated(8, 9, None, 2), "all that was asked for");
        assert!(!is_truncated(1, 2, None, 5), "all there is");
        assert!(!is_truncated(8, 9, Some(8), 5), "all there is from there on");
        assert!(is_truncated(8, 9, None, 5), "older ones are missing");
        assert!(is_truncated(5, 9, Some(5), 5), "newer ones are missing");
    }

    fn parse(body: &[u8]) -> ValuesPage {
        serde_json::from_slice(body).unwrap()
    }
}
