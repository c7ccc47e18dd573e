//! Reads the overviews below `/store`: leases, locks, and the sizes of folders.

use percent_encoding::{percent_encode, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{SPECIAL, look_up, nodes, read, with_option};
use crate::cli::args::OverviewArgs;
use crate::cli::exit::Failure;
use crate::config::Env;
use crate::http::Reply;

/// The longest name after which a list goes on, in encoded bytes. The name must fit into a URL.
const AFTER_BYTES_MAX: usize = 32 << 10;

#[derive(Deserialize)]
struct Page<T> {
    #[serde(rename = "leases", alias = "locks")]
    items: Vec<T>,
    has_more: bool,
}

/// Reads the first page of the overview at `path`.
pub(in crate::cli) async fn first_page(
    path: &str,
    args: &OverviewArgs,
    env: &Env,
) -> Result<Reply, Failure> {
    let path = page_path(path, args, args.limit);
    look_up(&mut nodes(&args.gateways, env).await?, &path, args.stale).await
}

/// Passes the leases or locks at `path` to `visit`, up to the limit. That can take several pages,
/// because long keys end a page early. `visit` returns the id or name of its item.
///
/// Returns whether there are more items.
pub(in crate::cli) async fn for_each<T: DeserializeOwned>(
    path: &str,
    args: &OverviewArgs,
    env: &Env,
    mut visit: impl FnMut(T) -> Result<Vec<u8>, Failure>,
) -> Result<bool, Failure> {
    let mut nodes = nodes(&args.gateways, env).await?;
    let (mut left, mut after) = (args.limit, None);
    loop {
        let path = with_option(page_path(path, args, left), "after", after);
        let Page { items, has_more } = read(&look_up(&mut nodes, &path, args.stale).await?)?;
        let mut last = Vec::new();
        for item in items {
            last = visit(item)?;
            left = left.saturating_sub(1);
        }
        let last = percent_encode(&last, SPECIAL).to_string();
        // An empty name would ask for the first page again.
        if !has_more || left == 0 || !(1..=AFTER_BYTES_MAX).contains(&last.len()) {
            return Ok(has_more);
        }
        after = Some(last);
    }
}

fn page_path(path: &str, args: &OverviewArgs, limit: u64) -> String {
    format!("{path}?limit={limit}&prefix={}", utf8_percent_encode(&args.prefix, SPECIAL))
}
