//! The report on who uses the store: the JSON document of `GET /top` and of `paxosd top`.
//!
//! Each client node reports the calls that it has served. The node that answers `GET /top` adds
//! these reports up, and adds the sizes that a learner reports.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The most rows that a report has in each of its lists, besides the row for the rest.
pub const ROWS_MAX: usize = 200;

/// At the top level, the report skips these folders and shows their subfolders. All keys of
/// Kubernetes are in the first, and many other programs begin each key with a slash.
pub const SKIPPED_FOLDERS: [&str; 2] = ["/registry/", "/"];

/// The load of the whole cluster or of one node, within one folder.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Top {
    /// The folder that the report covers. It is empty, or ends with a slash.
    pub prefix: String,
    /// The only caller whose load is counted, if the reader has chosen one.
    pub caller: Option<String>,
    /// The rates are averages over at most this many recent seconds.
    pub seconds: f64,
    /// How many client nodes have contributed.
    pub nodes: usize,
    /// The client nodes whose load is missing, because they do not respond or are too old.
    pub missing_nodes: Vec<String>,
    /// Whether light callers or folders were merged to save memory. The total is still exact at the
    /// top level, but each row is then a lower bound.
    pub is_estimate: bool,
    /// The load of all rows together.
    pub total: Load,
    /// The load by caller.
    pub callers: Vec<CallerRow>,
    /// The load by folder.
    pub prefixes: Vec<PrefixRow>,
    /// `None` if no learner has responded.
    pub store: Option<StoreSize>,
}

/// What some callers do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// Each put, deletion, appended value and change of a lease counts as one write.
    pub writes_per_s: f64,
    /// Each read of a key, of a range or of the list counts as one read.
    pub reads_per_s: f64,
    /// The bytes of the written keys and values.
    pub written_bytes_per_s: f64,
    /// Includes the events that watches and streams deliver.
    pub read_bytes_per_s: f64,
    /// The open watches of keys.
    pub watches: u64,
    /// The open streams of watches, of values and of events.
    pub streams: u64,
}

/// The load of one caller.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CallerRow {
    /// The name of a user or of a certificate, or else an address. `None` stands for all callers
    /// without a row of their own.
    pub name: Option<String>,
    /// The load of this row.
    #[serde(flatten)]
    pub load: Load,
}

/// The load and the size of one part of the store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PrefixRow {
    /// The folder, for the kinds `Folder` and `Keys`. Otherwise it is empty.
    pub name: String,
    /// What the row covers.
    pub kind: RowKind,
    /// How many keys there are, if that is known.
    pub keys: Option<u64>,
    /// Their size as the quota counts it, if that is known.
    pub bytes: Option<u64>,
    /// The size of the replaced versions and the deletions in the history, if there are any.
    pub history_bytes: Option<u64>,
    /// The size of the values in the list, estimated from a sample. `None` if the sample has none.
    pub event_bytes: Option<u64>,
    /// The load of this row.
    #[serde(flatten)]
    pub load: Load,
}

/// What a [`PrefixRow`] covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RowKind {
    /// A subfolder, with everything in it.
    Folder,
    /// The keys directly in the report's folder, and the calls that address that whole folder.
    Keys,
    /// The values of the list that have no name.
    List,
    /// The calls for leases.
    Leases,
    /// Everything without a row of its own.
    #[default]
    #[serde(other)]
    Other,
}

/// The size of the whole store, as one learner has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreSize {
    /// How many keys there are. `GET /store` calls this `count`.
    #[serde(alias = "count")]
    pub keys: u64,
    /// Their size as the quota counts it.
    pub bytes: u64,
    /// The quota.
    pub bytes_max: u64,
    /// The size of the replaced versions and the deletions.
    pub history_bytes: u64,
    /// See [`ListSize`](crate::capacity::ListSize). Older learners do not report it.
    pub list_values: Option<u64>,
    /// See [`ListSize`](crate::capacity::ListSize). Older learners do not report it.
    pub log_bytes: Option<u64>,
}

/// The figure by which the rows are sorted, highest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sort {
    /// Writes and reads together.
    #[default]
    Calls,
    /// Only the writes.
    Writes,
    /// Only the reads.
    Reads,
    /// Written and read bytes together.
    Bytes,
    /// Watches and streams together.
    Watches,
    /// The size of a folder's keys, history and events. Callers are sorted by the bytes that they
    /// write.
    Size,
}

/// The text names no [`Sort`].
#[derive(Debug, thiserror::Error)]
#[error("sort by calls, writes, reads, bytes, watches or size")]
pub struct UnknownSort;

impl Top {
    /// Adds the load that another node has reported. Call [`Top::rank`] afterwards.
    pub fn add(&mut self, other: Self) {
        self.seconds = self.seconds.max(other.seconds);
        self.nodes += other.nodes;
        self.is_estimate |= other.is_estimate;
        self.total += other.total;
        self.callers.extend(other.callers);
        self.prefixes.extend(other.prefixes);
    }

    /// Adds up the rows that have the same name, sorts them, and keeps the first `limit` of each
    /// list. One more row then has the rest.
    pub fn rank(&mut self, sort: Sort, limit: usize) {
        self.rank_callers(sort, limit);
        self.rank_prefixes(sort, limit);
    }

    fn rank_callers(&mut self, sort: Sort, limit: usize) {
        let mut loads = BTreeMap::<Option<String>, Load>::new();
        for CallerRow { name, load } in self.callers.drain(..) {
            *loads.entry(name).or_default() += load;
        }
        let mut rest = loads.remove(&None);
        self.callers.extend(loads.into_iter().map(|(name, load)| CallerRow { name, load }));
        self.callers.sort_by(|a, b| sort.figure_of(&b.load).total_cmp(&sort.figure_of(&a.load)));
        for row in self.callers.drain(limit.min(self.callers.len())..) {
            *rest.get_or_insert_default() += row.load;
        }
        self.callers.extend(rest.map(|load| CallerRow { name: None, load }));
    }

    fn rank_prefixes(&mut self, sort: Sort, limit: usize) {
        let mut rows = BTreeMap::<(RowKind, String), PrefixRow>::new();
        for row in self.prefixes.drain(..) {
            let empty = || PrefixRow::new(row.kind, &row.name);
            rows.entry((row.kind, row.name.clone())).or_insert_with(empty).add(&row);
        }
        let mut rest = rows.remove(&(RowKind::Other, String::new()));
        self.prefixes.extend(rows.into_values());
        self.prefixes.sort_by(|a, b| {
            let by_load = sort.figure_of(&b.load).total_cmp(&sort.figure_of(&a.load));
            let by_size = b.total_bytes().cmp(&a.total_bytes());
            if sort == Sort::Size { by_size.then(by_load) } else { by_load.then(by_size) }
        });
        for row in self.prefixes.drain(limit.min(self.prefixes.len())..) {
            rest.get_or_insert_default().add(&row);
        }
        self.prefixes.extend(rest);
    }
}

impl PrefixRow {
    /// Creates a row without load, whose size is unknown.
    #[must_use]
    pub fn new(kind: RowKind, name: &str) -> Self {
        Self { name: name.to_owned(), kind, ..Self::default() }
    }

    /// Creates the row to which the key or folder `name` belongs in a report on `prefix`. Returns
    /// `None` if `name` lies outside `prefix`.
    #[must_use]
    pub fn containing(prefix: &str, name: &str) -> Option<Self> {
        let skipped = SKIPPED_FOLDERS.into_iter().filter(|_| prefix.is_empty());
        let (parent, rest) = skipped
            .chain([prefix])
            .find_map(|parent| Some((parent, name.strip_prefix(parent)?)))?;
        Some(match rest.split_once('/') {
            Some((subfolder, _)) => Self::new(RowKind::Folder, &format!("{parent}{subfolder}/")),
            None => Self::new(RowKind::Keys, parent),
        })
    }

    /// The size of the keys, their history and the events together.
    fn total_bytes(&self) -> u64 {
        let sizes = [self.bytes, self.history_bytes, self.event_bytes];
        sizes.into_iter().flatten().fold(0, u64::saturating_add)
    }

    fn add(&mut self, other: &Self) {
        let sum =
            |a: Option<u64>, b: Option<u64>| a.into_iter().chain(b).reduce(u64::saturating_add);
        self.keys = sum(self.keys, other.keys);
        self.bytes = sum(self.bytes, other.bytes);
        self.history_bytes = sum(self.history_bytes, other.history_bytes);
        self.event_bytes = sum(self.event_bytes, other.event_bytes);
        self.load += other.load;
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.writes_per_s += other.writes_per_s;
        self.reads_per_s += other.reads_per_s;
        self.written_bytes_per_s += other.written_bytes_per_s;
        self.read_bytes_per_s += other.read_bytes_per_s;
        self.watches += other.watches;
        self.streams += other.streams;
    }
}

impl Sort {
    /// All orders, with the default first.
    pub const ALL: [Self; 6] =
        [Self::Calls, Self::Writes, Self::Reads, Self::Bytes, Self::Watches, Self::Size];

    /// Returns the word that selects this order in a query and on the command line.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Calls => "calls",
            Self::Writes => "writes",
            Self::Reads => "reads",
            Self::Bytes => "bytes",
            Self::Watches => "watches",
            Self::Size => "size",
        }
    }

    fn figure_of(self, load: &Load) -> f64 {
        match self {
            Self::Calls => load.writes_per_s + load.reads_per_s,
            Self::Writes => load.writes_per_s,
            Self::Reads => load.reads_per_s,
            Self::Bytes => load.written_bytes_per_s + load.read_bytes_per_s,
            Self::Watches => u32::try_from(load.watches + load.streams).unwrap_or(u32::MAX).into(),
            Self::Size => load.written_bytes_per_s,
        }
    }
}

impl FromStr for Sort {
    type Err = UnknownSort;

    fn from_str(word: &str) -> Result<Self, UnknownSort> {
        Self::ALL.into_iter().find(|sort| sort.word() == word).ok_or(UnknownSort)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_belongs_to_the_next_folder_below_the_prefix() {
        let row = |prefix, name| PrefixRow::containing(prefix, name).map(|it| (it.kind, it.name));
        let folder = |name: &str| Some((RowKind::Folder, name.to_owned()));
        assert_eq!(row("", "orders/7/items/"), folder("orders/"));
        assert_eq!(row("orders/", "orders/7/items/"), folder("orders/7/"));
        assert_eq!(row("orders/", "orders/7"), Some((RowKind::Keys, "orders/".to_owned())));
        assert_eq!(row("orders/", "carts/7/"), None);
    }

    #[test]
    fn the_top_level_shows_the_resources_of_kubernetes() {
        let name = |prefix, name| PrefixRow::containing(prefix, name).unwrap().name;
        assert_eq!(name("", "/registry/pods/default/"), "/registry/pods/");
        assert_eq!(name("", "/apisix/routes/"), "/apisix/");
        assert_eq!(name("/", "/registry/pods/default/"), "/registry/");
    }

    #[test]
    fn the_reports_of_nodes_are_added_up_before_the_limit_applies() {
        let report = |callers: [(&str, f64); 2]| {
            let row = |(name, writes_per_s): (&str, f64)| CallerRow {
                name: Some(name.to_owned()),
                load: Load { writes_per_s, ..Load::default() },
            };
            Top { nodes: 1, callers: callers.map(row).into(), ..Top::default() }
        };
        let mut top = report([("first", 5.0), ("both", 4.0)]);
        top.add(report([("second", 6.0), ("both", 4.0)]));
        top.rank(Sort::Writes, 1);

        let rows = top.callers.iter().map(|row| (row.name.as_deref(), row.load.writes_per_s));
        assert_eq!(rows.collect::<Vec<_>>(), [(Some("both"), 8.0), (None, 11.0)]);
        assert_eq!(top.nodes, 2);
    }

    #[test]
    fn rows_are_sorted_by_size_only_on_request() {
        let row = |name, bytes, reads_per_s| PrefixRow {
            bytes: Some(bytes),
            load: Load { reads_per_s, ..Load::default() },
            ..PrefixRow::new(RowKind::Folder, name)
        };
        for (sort, first) in [(Sort::Calls, "busy/"), (Sort::Size, "large/")] {
            let prefixes = vec![row("large/", 900, 1.0), row("busy/", 10, 50.0)];
            let mut top = Top { prefixes, ..Top::default() };
            top.rank(sort, 1);
            assert_eq!((&*top.prefixes[0].name, top.prefixes[1].kind), (first, RowKind::Other));
        }
    }
}
