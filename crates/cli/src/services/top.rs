//! Fetches the report on who uses the store, for `paxosd top` and `paxosd why`.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_client::internal::Call;
use paxosd_core::types::Role;
use paxosd_survey::capacity::size;
use paxosd_survey::top::{RowKind, Sort, Top};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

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
    let endpoints = nodes.with_role(Role::Client).map(|node| &node.api);
    let client = client_for_endpoints(&nodes.client, endpoints, REPORT_TIMEOUT)?;
    let response = client.ask(&Call::get(&path).untimed()).await.map_err(|error| {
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

/// Says which folder is the largest, or with [`Sort::Writes`] gets the most writes, and who writes
/// most into it. Returns `None` if there is no such folder, or no report.
pub(crate) async fn describe_heaviest_user(nodes: &Nodes, sort: Sort) -> Option<String> {
    let quoted = |name: &str| format!("`{}`", escape_for_display(name.as_bytes()));
    let top = fetch_top(nodes, &Selection { sort, ..Selection::default() }, 1).await.ok()?;
    let folder = top.prefixes.first().filter(|row| row.kind == RowKind::Folder)?;
    let name = quoted(&folder.name);
    let about_folder = if sort == Sort::Size {
        format!("The largest folder is {name}, with {}.", size(folder.bytes?))
    } else if folder.load.writes_per_s > 0.0 {
        format!("The folder {name} gets the most writes.")
    } else {
        return None;
    };
    let within = Selection { prefix: folder.name.clone(), caller: None, sort };
    let callers = fetch_top(nodes, &within, 1).await.map(|top| top.callers).unwrap_or_default();
    let writer = callers.into_iter().next().filter(|row| row.load.writes_per_s > 0.0);
    Some(match writer.and_then(|row| row.name) {
        Some(caller) => format!("{about_folder} Its busiest writer is {}.", quoted(&caller)),
        None => about_folder,
    })
}
