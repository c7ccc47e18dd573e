//! Fetches the report on who uses the store, for `paxosd top` and `paxosd why`.

use std::cmp::Reverse;
use std::time::Duration;

use hyper::StatusCode;
use paxosd_client::Client;
use paxosd_client::internal::Call;
use paxosd_core::types::Role;
use paxosd_survey::capacity::size;
use paxosd_survey::top::{ROWS_MAX, RowKind, Sort, Top};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::connect::client::client_for_endpoints;
use crate::connect::nodes::Nodes;
use crate::output::escape_for_display;
use crate::output::exit::{Exit, Failure};

/// How long a node may take. It waits for the other nodes and for a learner itself.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);

/// What a report covers, and how it is sorted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// Empty, or a folder that ends with a slash.
    pub(crate) prefix: String,
    pub(crate) caller: Option<String>,
    pub(crate) sort: Sort,
}

/// Asks any client node for a report with at most `limit` rows in each list.
pub(crate) async fn fetch_top(
    nodes: &Nodes,
    selection: &Selection,
    limit: usize,
) -> Result<Top, Failure> {
    let prefix = utf8_percent_encode(&selection.prefix, NON_ALPHANUMERIC);
    let caller = utf8_percent_encode(selection.caller.as_deref().unwrap_or(""), NON_ALPHANUMERIC);
    let sort = selection.sort.word();
    let path = format!("/top?prefix={prefix}&caller={caller}&sort={sort}&limit={limit}");
    let response = client_of(nodes)?.ask(&Call::get(&path).untimed()).await.map_err(|error| {
        if error.problem().is_some_and(|problem| problem.http_status == StatusCode::NOT_FOUND) {
            Failure::new(Exit::Refused, "this cluster runs a release that does not count its load")
                .hint("upgrade the client nodes; `paxosd keys usage` shows the sizes meanwhile")
        } else {
            error.into()
        }
    })?;
    serde_json::from_slice(&response.body)
        .map_err(|error| Failure::new(Exit::Error, format!("cannot read the report: {error}")))
}

/// Says which folder is the largest and who has written most of it. With [`Sort::Writes`], says
/// which folder gets the most writes now, and from whom. Returns `None` if there is no such folder,
/// or no report.
pub(crate) async fn describe_heaviest_user(nodes: &Nodes, sort: Sort) -> Option<String> {
    let mut top =
        fetch_top(nodes, &Selection { sort, ..Selection::default() }, ROWS_MAX).await.ok()?;
    if sort == Sort::Size {
        // Only the current keys can fill the store. The history gives way, and events are on disk.
        top.prefixes.retain(|row| row.kind != RowKind::Other);
        top.prefixes.sort_by_key(|row| Reverse(row.bytes));
    }
    let folder = top.prefixes.first().filter(|row| row.kind == RowKind::Folder)?;
    let name = quoted(&folder.name);
    let (about_folder, about_writer) = if sort == Sort::Size {
        let about_folder = format!("The largest folder is {name}, with {}.", size(folder.bytes?));
        (about_folder, describe_largest_writer(nodes, &folder.name).await)
    } else if folder.load.writes_per_s > 0.0 {
        let about_folder = format!("The folder {name} gets the most writes.");
        (about_folder, describe_busiest_writer(nodes, &folder.name).await)
    } else {
        return None;
    };
    Some([Some(about_folder), about_writer].into_iter().flatten().collect::<Vec<_>>().join(" "))
}

/// Says who has written most of the current keys in `folder`. That caller may be idle by now.
async fn describe_largest_writer(nodes: &Nodes, folder: &str) -> Option<String> {
    let prefix = utf8_percent_encode(folder, NON_ALPHANUMERIC);
    let path = format!("/store/usage?prefix={prefix}&limit=1&writer=true&consistency=stale");
    let response = client_of(nodes).ok()?.ask(&Call::get(&path).untimed()).await.ok()?;
    let usage: Value = serde_json::from_slice(&response.body).ok()?;
    let caller = usage.pointer("/writer/caller")?.as_str()?;
    let bytes = usage.pointer("/writer/bytes")?.as_u64()?;
    Some(format!("{} has written {} of it.", quoted(caller), size(bytes)))
}

/// Says who sends the most writes to `folder` now.
async fn describe_busiest_writer(nodes: &Nodes, folder: &str) -> Option<String> {
    let within = Selection { prefix: folder.to_owned(), caller: None, sort: Sort::Writes };
    let top = fetch_top(nodes, &within, 1).await.ok()?;
    let writer = top.callers.into_iter().next().filter(|row| row.load.writes_per_s > 0.0)?;
    Some(format!("Its busiest writer is {}.", quoted(&writer.name?)))
}

fn client_of(nodes: &Nodes) -> Result<Client, Failure> {
    let endpoints = nodes.with_role(Role::Client).map(|node| &node.api);
    client_for_endpoints(&nodes.client, endpoints, REPORT_TIMEOUT)
}

/// Returns `name` in backticks, escaped so that it stays text in a terminal.
pub(crate) fn quoted(name: &str) -> String {
    format!("`{}`", escape_for_display(name.as_bytes()))
}
