//! What is measured: kinds of work, at numbers of clients.

use serde::{Deserialize, Serialize};

use crate::units::grouped;

/// Bytes of a value, before any encoding.
pub(crate) const VALUE_BYTES: usize = 128;

/// Values in one request of bulk work.
pub(crate) const BULK_VALUES: u64 = 100;

/// What is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Work {
    /// One value, durable on a quorum when the answer comes.
    Write,
    /// The same, with all clients at the process that leads.
    Leader,
    /// One value as of now.
    Read,
    /// One value as some node knows it.
    Stale,
    /// Likewise, of paxosd's learners without a gateway between.
    Learner,
    /// Many values in a request, all or none.
    Bulk,
    /// Many who hear of each change, while one writes.
    Watch,
    /// A load of keys with callers of its own, which check each answer.
    #[serde(untagged)]
    Keys(Load),
}

impl Work {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Leader => "leader",
            Self::Read => "read",
            Self::Stale => "stale",
            Self::Learner => "learner",
            Self::Bulk => "bulk",
            Self::Watch => "watch",
            Self::Keys(load) => load.name(),
        }
    }

    /// The work of a peer that does the same for a caller.
    pub(crate) const fn of_peer(self) -> Self {
        match self {
            Self::Learner => Self::Stale,
            Self::Write
            | Self::Leader
            | Self::Read
            | Self::Stale
            | Self::Bulk
            | Self::Watch
            | Self::Keys(_) => self,
        }
    }

    /// Values in one request.
    pub(crate) const fn values(self) -> u64 {
        match self {
            Self::Bulk => BULK_VALUES,
            Self::Write
            | Self::Leader
            | Self::Read
            | Self::Stale
            | Self::Learner
            | Self::Watch
            | Self::Keys(_) => 1,
        }
    }
}

/// Some work by a number of clients, each of which waits for its answer before it asks again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Cell {
    pub(crate) work: Work,
    pub(crate) clients: u32,
}

/// All cells, in the order in which they are measured.
pub(crate) const CELLS: [Cell; 8] = [
    Cell { work: Work::Write, clients: 1 },
    Cell { work: Work::Write, clients: 16 },
    Cell { work: Work::Write, clients: 64 },
    Cell { work: Work::Write, clients: 256 },
    Cell { work: Work::Read, clients: 64 },
    Cell { work: Work::Stale, clients: 64 },
    Cell { work: Work::Learner, clients: 64 },
    Cell { work: Work::Bulk, clients: 8 },
];

impl Cell {
    /// How the command line names it.
    pub(crate) fn id(self) -> String {
        format!("{}-{}", self.work.name(), self.clients)
    }

    /// How the tables name it.
    pub(crate) fn title(self) -> String {
        let clients = self.clients;
        let work = match self.work {
            Work::Write => "writes",
            Work::Leader => "writes at the leader",
            Work::Read => "linearizable reads",
            Work::Stale => "stale reads",
            Work::Learner => "stale reads at the learner",
            Work::Watch => return format!("events to {} watchers", grouped(clients.into())),
            Work::Keys(load) if clients == 1 => return load.title().to_owned(),
            Work::Keys(load) => return format!("{}, {clients} callers", load.title()),
            Work::Bulk => return format!("values, {BULK_VALUES} a request, {clients} clients"),
        };
        let plural = if clients == 1 { "" } else { "s" };
        format!("{work}, {clients} client{plural}")
    }

    /// The cell of a peer to set beside it.
    pub(crate) const fn of_peer(self) -> Self {
        Self { work: self.work.of_peer(), clients: self.clients }
    }
}

/// What the callers ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Load {
    Event,
    Progress,
    Get,
    Range,
    Page,
    Put,
    Update,
    Idle,
    Fanout,
    Renew,
    Large,
}

impl Load {
    /// How the command line names it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Event => "event",
            Self::Progress => "progress",
            Self::Get => "get",
            Self::Range => "range",
            Self::Page => "page",
            Self::Put => "put",
            Self::Update => "update",
            Self::Idle => "idle",
            Self::Fanout => "fanout",
            Self::Renew => "renew",
            Self::Large => "large",
        }
    }

    /// How the table names it.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Event => "from a put until its event has arrived",
            Self::Progress => "progress request after a write of another key",
            Self::Get => "get of one key",
            Self::Range => "range of 5 keys",
            Self::Page => "page of 500 values of 4 KiB",
            Self::Put => "put of 128 bytes",
            Self::Update => "compare and put of 4 KiB, three watchers with previous values",
            Self::Idle => "100 ms without a request",
            Self::Fanout => "one event to 300 connections",
            Self::Renew => "renewal of a lease",
            Self::Large => "put of 500 KB",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_cells_share_a_name() {
        let ids: std::collections::BTreeSet<String> = CELLS.iter().map(|cell| cell.id()).collect();
        assert_eq!(ids.len(), CELLS.len());
        assert!(ids.contains("write-64") && ids.contains("bulk-8"), "{ids:?}");
    }

    #[test]
    fn every_cell_has_one_of_the_peers_beside_it() {
        for cell in CELLS {
            assert!(CELLS.contains(&cell.of_peer()), "{}", cell.id());
        }
    }
}
