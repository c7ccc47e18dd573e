//! `paxosd read`: prints values in order, one per line.
//!
//! A single page is one request. `pages` reads everything that needs more than one.

mod pages;

use std::time::Duration;

use http_body_util::Full;
use hyper::Request;
use serde::Deserialize;
use serde_json::value::RawValue;

use self::pages::Pages;
use super::args::{Format, ReadArgs};
use super::ask::{Effect, ask, hints, http_client};
use super::endpoint::{Call, Gateways, find_gateways};
use super::exit::{Exit, Failure};
use super::output;
use crate::config::Env;
use crate::types::Role;

/// The roles that serve values, and their paths.
const CALLS: [Call; 2] = [(Role::Client, "/read"), (Role::Learner, "/get-values")];

/// The options that hints of nodes may name.
const OPTIONS: &[&str] = &[hints::STALE, hints::TIMEOUT];

/// How many values are printed by default. One request asks for no more than this.
const VALUES_DEFAULT: u64 = 1000;

/// The fields of an answer that are used. A value keeps its text, to the last digit.
#[derive(Deserialize)]
struct ValuesPage<'b> {
    #[serde(borrow)]
    values: Vec<&'b RawValue>,
    first_index: Option<u64>,
    delivered_index: Option<u64>,
}

/// How values are printed.
#[derive(Debug, Clone, Copy)]
struct Printer {
    format: Format,
    numbered: bool,
}

/// Reads the values and prints them.
pub(super) async fn read(args: ReadArgs, env: &Env) -> Result<(), Failure> {
    if args.limit == Some(0) && !args.follow {
        return Err(Failure::new(Exit::Usage, "--limit 0 prints nothing")
            .hint("add --follow to print new values only"));
    }
    let Gateways { endpoints, path: call, config } =
        find_gateways(&args.gateways, &CALLS, env).await?;
    let client = http_client(config.as_ref(), env)?;
    let printer = Printer { format: args.gateways.output, numbered: args.numbered };
    let is_long = args.limit.is_some_and(|limit| limit > VALUES_DEFAULT);
    if args.all || args.follow || (is_long && printer.format == Format::Text) {
        return Pages::new(&client, endpoints, call, &args, printer).print_wanted().await;
    }
    let timeout = Duration::from_millis(args.gateways.timeout_ms);
    let request = |left| (path(call, &args, left), Request::new(Full::default()));
    let reply = ask(&client, &endpoints, timeout, Effect::None, request).await;
    let reply = reply.map_err(|failure| failure.offering(OPTIONS));
    if printer.format == Format::Json {
        return output::raw(reply);
    }
    let body = reply?.body;
    let page = ValuesPage::parse(&body)?;
    if args.limit.is_some_and(|limit| page.is_cut_short(args.from, limit)) {
        // A node limits the bytes of one answer.
        return Pages::new(&client, endpoints, call, &args, printer).print_wanted().await;
    }
    output::bytes(page.lines(args.numbered)?.as_bytes())?;
    // A script sees that there is no line; a person may think that something is broken.
    if page.values.is_empty() && output::width().is_some() {
        output::complain(&page.why_empty());
    }
    if let (None, Some(left_out)) = (args.limit, page.left_out(args.from)) {
        output::complain(&left_out);
    }
    Ok(())
}

fn path(call: &str, args: &ReadArgs, left: Duration) -> String {
    let options = [
        args.from.map(|from| format!("from={from}")),
        args.limit.map(|limit| format!("limit={limit}")),
        args.stale.then(|| "consistency=stale".to_owned()),
        Some(format!("timeout_ms={}", left.as_millis().max(1))),
    ];
    let options: Vec<String> = options.into_iter().flatten().collect();
    format!("{call}?{}", options.join("&"))
}

/// A note that the `count` oldest values were not printed; `None` if there are none.
fn older_left_out(count: u64) -> Option<String> {
    let values = if count == 1 { "value is" } else { "values are" };
    (count > 0).then(|| format!("{count} older {values} not shown; use --all to print all values"))
}

impl<'b> ValuesPage<'b> {
    fn parse(body: &'b [u8]) -> Result<Self, Failure> {
        serde_json::from_slice(body).map_err(|error| {
            Failure::new(Exit::Error, format!("the answer is not a page of values: {error}"))
        })
    }

    /// The index after the last value.
    fn next_index(&self) -> Option<u64> {
        let count = u64::try_from(self.values.len()).unwrap_or(u64::MAX);
        self.first_index.map(|first| first.saturating_add(count))
    }

    /// Whether the node sent fewer values than the `limit`, although there are more.
    fn is_cut_short(&self, from: Option<u64>, limit: u64) -> bool {
        let Some((first, next)) = self.first_index.zip(self.next_index()) else { return false };
        let has_more = self.delivered_index.is_some_and(|newest| next <= newest);
        let is_short = next - first < limit;
        is_short && (has_more || (from.is_none() && first > 1))
    }

    /// What to say about a page without values.
    fn why_empty(&self) -> String {
        match self.delivered_index {
            None | Some(0) => "the list is empty; `paxosd send VALUE` writes a value".to_owned(),
            Some(newest) => format!("the newest value has index {newest}"),
        }
    }

    /// A note about the values that were not printed; `None` if there are none.
    fn left_out(&self, from: Option<u64>) -> Option<String> {
        let (first, next) = self.first_index.zip(self.next_index())?;
        if from.is_none() {
            return older_left_out(first.saturating_sub(1));
        }
        let newest = self.delivered_index.filter(|newest| next <= *newest)?;
        Some(format!(
            "values {next} to {newest} are not shown; use --from {next} to go on, or --all to \
             print them too"
        ))
    }

    /// The values, one per line; with the index in front if `numbered`.
    fn lines(&self, numbered: bool) -> Result<String, Failure> {
        let first = match self.first_index {
            None if numbered && !self.values.is_empty() => {
                return Err(Failure::new(Exit::Error, "the answer has no index"));
            }
            first => first.unwrap_or_default(),
        };
        let mut lines = String::new();
        for (index, value) in (first..).zip(&self.values) {
            if numbered {
                lines.push_str(&index.to_string());
                lines.push('\t');
            }
            lines.push_str(&output::json_line(value.get()));
            lines.push('\n');
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stands_on_one_line_as_it_was_sent() {
        let lines = |body: &[u8], numbered| ValuesPage::parse(body)?.lines(numbered);
        let body = b"{\"values\":[\"a\\nb\",1.10,{\"k\":\n[]}],\"first_index\":9}";
        assert_eq!(lines(body, false).unwrap(), "\"a\\nb\"\n1.10\n{\"k\": []}\n");
        assert_eq!(lines(body, true).unwrap(), "9\t\"a\\nb\"\n10\t1.10\n11\t{\"k\": []}\n");
        assert_eq!(lines(b"{\"values\":[]}", true).unwrap(), "");
        assert_eq!(lines(b"{\"values\":[1]}", true).unwrap_err().exit, Exit::Error);
        assert_eq!(lines(b"[]", false).unwrap_err().exit, Exit::Error);
    }

    #[test]
    fn what_is_left_out_is_counted() {
        let page = |first: u64, newest: u64| {
            format!(r#"{{"values":[1,2],"first_index":{first},"delivered_index":{newest}}}"#)
        };
        let left_out = |from, first, newest| {
            ValuesPage::parse(page(first, newest).as_bytes()).unwrap().left_out(from)
        };
        assert_eq!(left_out(None, 1, 2), None);
        assert!(left_out(None, 2, 3).unwrap().starts_with("1 older value is not shown"));
        assert!(left_out(None, 8, 9).unwrap().starts_with("7 older values are not shown"));
        assert_eq!(left_out(Some(8), 8, 9), None);
        assert!(left_out(Some(3), 3, 9).unwrap().starts_with("values 5 to 9 are not shown"));
    }

    #[test]
    fn a_page_without_values_says_why() {
        let why = |body: &str| ValuesPage::parse(body.as_bytes()).unwrap().why_empty();
        let empty = r#"{"values":[],"first_index":1,"delivered_index":0}"#;
        assert!(why(empty).starts_with("the list is empty"));
        let past_the_end = r#"{"values":[],"first_index":9,"delivered_index":7}"#;
        assert_eq!(why(past_the_end), "the newest value has index 7");
    }

    #[test]
    fn a_page_that_a_node_cut_short_is_known() {
        let is_cut_short = |first: u64, newest: u64, from, limit| {
            let body =
                format!(r#"{{"values":[1,2],"first_index":{first},"delivered_index":{newest}}}"#);
            ValuesPage::parse(body.as_bytes()).unwrap().is_cut_short(from, limit)
        };
        assert!(!is_cut_short(8, 9, None, 2), "all that was asked for");
        assert!(!is_cut_short(1, 2, None, 5), "all there is");
        assert!(!is_cut_short(8, 9, Some(8), 5), "all there is from there on");
        assert!(is_cut_short(8, 9, None, 5), "older ones are missing");
        assert!(is_cut_short(5, 9, Some(5), 5), "newer ones are missing");
    }
}
