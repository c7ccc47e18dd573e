//! Fetches the sizes of the store and of its folders from a learner.
//!
//! A learner visits every version in a folder to find its size. So the result is kept for a while,
//! and the viewers of one node wait for each other.

use std::time::{Duration, Instant};

use paxosd_node::client::LearnerClient;
use paxosd_survey::top::{PrefixRow, ROWS_MAX, SKIPPED_FOLDERS, StoreSize};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::routes::LIST_SIZES_PATH;

/// How long the sizes within a folder are reused.
const KEPT_FOR: Duration = Duration::from_secs(15);

/// The sizes within this many folders are kept.
const KEPT_FOLDERS_MAX: usize = 8;

/// If a learner takes longer than this, the report has no sizes.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(2);

/// The options of `GET /store/usage` that are the same for all folders.
const USAGE_OPTIONS: &str = "folders=true&consistency=stale";

/// The recently fetched sizes.
pub(super) struct SizeCache {
    learners: LearnerClient,
    /// The oldest come first.
    folders: Mutex<Vec<FolderSizes>>,
}

/// The sizes within one folder, as the rows of a report.
struct FolderSizes {
    prefix: String,
    fetched_at: Instant,
    rows: Vec<PrefixRow>,
}

/// The response of `GET /store/usage`.
#[derive(Deserialize)]
struct Usage {
    count: u64,
    bytes: u64,
    largest: Vec<Share>,
    /// The keys in no subfolder. An older learner lists each of them in `largest` instead.
    direct: Option<Share>,
    /// Whether the response is about the history. An older learner always reports the keys.
    #[serde(default)]
    is_history: bool,
}

/// Which versions a size counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Counted {
    Keys,
    History,
}

impl Counted {
    /// Returns `row` with the size of `count` such versions, which take `bytes`.
    fn in_row(self, row: PrefixRow, count: u64, bytes: u64) -> PrefixRow {
        match self {
            Self::Keys => PrefixRow { keys: Some(count), bytes: Some(bytes), ..row },
            Self::History => PrefixRow { history_bytes: Some(bytes), ..row },
        }
    }
}

/// A key or a subfolder in that response.
#[derive(Deserialize)]
struct Share {
    /// `None` if the name is not UTF-8.
    name: Option<String>,
    count: u64,
    bytes: u64,
}

impl SizeCache {
    pub(super) fn new(learners: LearnerClient) -> Self {
        Self { learners, folders: Mutex::default() }
    }

    /// Returns the size of the whole store, which a learner knows without visiting any key.
    pub(super) async fn of_store(&self) -> Option<StoreSize> {
        self.learners.get_json("/store?counts=true&consistency=stale", LEARNER_TIMEOUT).await
    }

    /// Returns the rows with the sizes within the folder `prefix`. They are missing if there is no
    /// such prefix, or if no learner responds.
    pub(super) async fn of_folder(&self, prefix: Option<&str>) -> Vec<PrefixRow> {
        let Some(prefix) = prefix else { return Vec::new() };
        let mut folders = self.folders.lock().await;
        folders.retain(|folder| folder.fetched_at.elapsed() < KEPT_FOR);
        if let Some(folder) = folders.iter().find(|folder| folder.prefix == prefix) {
            return folder.rows.clone();
        }
        // A failure is kept too, so that viewers do not add to the load of a slow learner.
        let (keys, history, events) = tokio::join!(
            self.fetch_rows(prefix, Counted::Keys),
            self.fetch_rows(prefix, Counted::History),
            self.fetch_event_rows(prefix)
        );
        let rows: Vec<_> = keys.into_iter().chain(history).chain(events).flatten().collect();
        if folders.len() == KEPT_FOLDERS_MAX {
            folders.remove(0);
        }
        let prefix = prefix.to_owned();
        folders.push(FolderSizes { prefix, fetched_at: Instant::now(), rows: rows.clone() });
        rows
    }

    async fn fetch_event_rows(&self, prefix: &str) -> Option<Vec<PrefixRow>> {
        let prefix = utf8_percent_encode(prefix, NON_ALPHANUMERIC);
        self.learners.get_json(&format!("{LIST_SIZES_PATH}?prefix={prefix}"), LEARNER_TIMEOUT).await
    }

    async fn fetch_rows(&self, prefix: &str, counted: Counted) -> Option<Vec<PrefixRow>> {
        let is_history = counted == Counted::History;
        let options = format!("{USAGE_OPTIONS}&limit={ROWS_MAX}&history={is_history}");
        let mut rows = Vec::new();
        let mut unvisited = vec![prefix.to_owned()];
        while let Some(folder) = unvisited.pop() {
            let encoded = utf8_percent_encode(&folder, NON_ALPHANUMERIC);
            let path = format!("/store/usage?prefix={encoded}&{options}");
            let mut rest: Usage = self.learners.get_json(&path, LEARNER_TIMEOUT).await?;
            if rest.is_history != is_history {
                return None;
            }
            let direct = rest.direct.filter(|direct| direct.count > 0);
            for Share { name, count, bytes } in rest.largest.into_iter().chain(direct) {
                let Some(name) = name else { continue };
                rest.count = rest.count.saturating_sub(count);
                rest.bytes = rest.bytes.saturating_sub(bytes);
                // The keys directly in a folder have the name of that folder.
                if prefix.is_empty() && name != folder && SKIPPED_FOLDERS.contains(&&*name) {
                    unvisited.push(name);
                } else {
                    rows.push(counted.in_row(PrefixRow::containing(prefix, &name)?, count, bytes));
                }
            }
            if rest.count > 0 {
                rows.push(counted.in_row(PrefixRow::default(), rest.count, rest.bytes));
            }
        }
        Some(rows)
    }
}
