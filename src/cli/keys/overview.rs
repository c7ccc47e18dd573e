//! Reads the overviews below `/store`: leases, locks, and the sizes of folders.

use percent_encoding::{percent_encode, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{AFTER_BYTES_MAX, PAGE_KEYS_MAX, SPECIAL, look_up, nodes, read, with_option};
use crate::cli::args::OverviewArgs;
use crate::cli::ask::Failover;
use crate::cli::exit::Failure;
use crate::config::Env;
use crate::http::Reply;

#[derive(Deserialize)]
struct Page<T> {
    #[serde(rename = "leases", alias = "locks")]
    items: Vec<T>,
    has_more: bool,
}

/// What to read of an overview.
pub(in crate::cli) struct Overview<'a> {
    pub(super) path: &'a str,
    pub(super) prefix: &'a str,
    pub(super) limit: u64,
    pub(super) is_stale: bool,
}

impl<'a> Overview<'a> {
    /// What `args` ask of the overview at `path`.
    pub(in crate::cli) fn new(path: &'a str, args: &'a OverviewArgs) -> Self {
        Self { path, prefix: &args.prefix, limit: args.limit, is_stale: args.stale }
    }

    /// All of the overview at `path`.
    pub(in crate::cli) const fn whole(path: &'a str) -> Self {
        Self { path, prefix: "", limit: u64::MAX, is_stale: false }
    }

    /// Passes the leases or locks to `visit`, up to the limit. That can take several pages, because
    /// long keys end a page early. `visit` returns the id or name of its item.
    ///
    /// Returns whether there are more items.
    pub(in crate::cli) async fn for_each<T: DeserializeOwned>(
        &self,
        nodes: &mut Failover,
        mut visit: impl FnMut(T) -> Result<Vec<u8>, Failure>,
    ) -> Result<bool, Failure> {
        let (mut left, mut after) = (self.limit, None);
        loop {
            let Page { items, has_more } = read(&self.page(nodes, left, after).await?)?;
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

    async fn page(
        &self,
        nodes: &mut Failover,
        limit: u64,
        after: Option<String>,
    ) -> Result<Reply, Failure> {
        let prefix = utf8_percent_encode(self.prefix, SPECIAL);
        let path = format!("{}?limit={}&prefix={prefix}", self.path, limit.min(PAGE_KEYS_MAX));
        look_up(nodes, &with_option(path, "after", after), self.is_stale).await
    }
}

/// Reads the first page of the overview at `path`.
pub(in crate::cli) async fn first_page(
    path: &str,
    args: &OverviewArgs,
    env: &Env,
) -> Result<Reply, Failure> {
    Overview::new(path, args).page(&mut nodes(&args.gateways, env).await?, args.limit, None).await
}
