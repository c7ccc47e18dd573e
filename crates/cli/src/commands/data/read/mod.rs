//! `paxosd read`: prints values in order, one per line.
//!
//! A single page is one request. `pages` reads everything that needs more than one.

mod pages;

use paxosd_client::ValuesPage;
use paxosd_config::Env;
use paxosd_core::types::Role;

use crate::args::{Format, ReadArgs};
use crate::connect::client::hints::read_failure;
use crate::connect::find_gateways;
use crate::output;
use crate::output::exit::{Exit, Failure};

/// How many values are printed by default. One request asks for no more than this.
const DEFAULT_VALUE_LIMIT: u64 = 1000;

/// Reads the values and prints them.
pub(crate) async fn read(args: ReadArgs, env: &Env) -> Result<(), Failure> {
    let unnamed = args.unnamed;
    if args.limit == Some(0) && !args.follow {
        return Err(Failure::new(Exit::Usage, "--limit 0 prints nothing")
            .hint("add --follow to print new values only"));
    }
    let nodes = find_gateways(&args.gateways, &[Role::Client, Role::Learner], env).await?;
    let client = nodes.client(&args.gateways, env)?.with_stale_reads(args.stale);
    let is_long = args.limit.is_some_and(|limit| limit > DEFAULT_VALUE_LIMIT);
    if args.all || args.follow || unnamed || (is_long && args.gateways.output == Format::Text) {
        return pages::print_value_pages(&client, &args, unnamed).await;
    }
    let page = client.read(args.from, args.limit).await.map_err(read_failure);
    if args.gateways.output == Format::Json {
        return output::print_json_response(page);
    }
    let page = page?;
    if args.limit.is_some_and(|limit| is_truncated(&page, args.from, limit)) {
        // A node limits the size of a response, so the rest needs more requests.
        return pages::print_value_pages(&client, &args, unnamed).await;
    }
    output::print_bytes(format_value_lines(&page, args.numbered)?.as_bytes())?;
    // Explain an empty result only on a terminal. A script needs no notice, but a person may think
    // that something is broken.
    if page.values.is_empty() && output::terminal_width().is_some() {
        output::print_to_stderr(&empty_page_notice(&page));
    }
    report_named_values(&page);
    if let (None, Some(omitted_notice)) = (args.limit, omitted_values_notice(&page, args.from)) {
        output::print_to_stderr(&omitted_notice);
    }
    Ok(())
}

/// Tells a person that `page` has values with a name, because the lines do not show names. Returns
/// whether there are such values.
fn report_named_values(page: &ValuesPage) -> bool {
    let Some(first) = page.keys.first() else { return false };
    if output::terminal_width().is_some() {
        output::print_to_stderr(&format!(
            "some values have a name, such as that at index {}; `paxosd events` shows their names, \
             and --unnamed leaves them out",
            first.index
        ));
    }
    true
}

/// Returns a notice that the `count` oldest values were not printed, or `None` if `count` is 0.
fn older_omitted_notice(count: u64) -> Option<String> {
    // A restore from a backup can skip a huge range of indices, and `count` includes that gap. A
    // count this high is therefore not the real number of values, so do not print it.
    if count >= 1 << 40 {
        return Some("older values are not shown; use --all to print all values".to_owned());
    }
    let values = if count == 1 { "value is" } else { "values are" };
    (count > 0).then(|| format!("{count} older {values} not shown; use --all to print all values"))
}

/// Returns whether the node sent fewer values than `limit` although there are more.
fn is_truncated(page: &ValuesPage, from: Option<u64>, limit: u64) -> bool {
    let first = page.first_index;
    let next = page.next_index();
    let has_more = next <= page.delivered_index;
    let is_short = next - first < limit;
    is_short && (has_more || (from.is_none() && first > 1))
}

/// Returns the notice for a page without values.
fn empty_page_notice(page: &ValuesPage) -> String {
    match page.delivered_index {
        0 => "the list is empty; `paxosd send VALUE` writes a value".to_owned(),
        newest => format!("the newest value has index {newest}"),
    }
}

/// Returns a notice about the values that were not printed, or `None` if there are none.
fn omitted_values_notice(page: &ValuesPage, from: Option<u64>) -> Option<String> {
    let first = page.first_index;
    let next = page.next_index();
    if from.is_none() {
        return older_omitted_notice(first.saturating_sub(1));
    }
    let newest = Some(page.delivered_index).filter(|newest| next <= *newest)?;
    Some(format!(
        "values {next} to {newest} are not shown; use --from {next} to go on, or --all to \
             print them too"
    ))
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
    fn omitted_values_are_counted() {
        let page = |first: u64, newest: u64| {
            format!(r#"{{"values":[1,2],"first_index":{first},"delivered_index":{newest}}}"#)
        };
        let omitted_notice = |from, first, newest| {
            omitted_values_notice(&parse(page(first, newest).as_bytes()), from)
        };
        assert_eq!(omitted_notice(None, 1, 2), None);
        assert!(omitted_notice(None, 2, 3).unwrap().starts_with("1 older value is not shown"));
        assert!(omitted_notice(None, 8, 9).unwrap().starts_with("7 older values are not shown"));
        assert_eq!(omitted_notice(Some(8), 8, 9), None);
        assert!(omitted_notice(Some(3), 3, 9).unwrap().starts_with("values 5 to 9 are not shown"));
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
