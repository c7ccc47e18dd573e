//! The loads that programs made for etcd live on, each with a target: three processes of paxosd
//! beside three members of etcd, over gRPC.
//!
//! - `plain`: reads and puts. `watched`: an event, and a progress request. `update`: compare and
//!   put with watchers.
//! - `report`: the table.

mod plain;
mod report;
mod update;
mod watched;

use std::cell::Cell as Counter;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::cell::{Cell, Work};
use crate::load::{self, Borne};
use crate::series::Series;
use crate::systems::System;
use crate::wire::Setback;
use crate::wire::etcd::Client;

pub(crate) use plain::putters;
pub(crate) use report::markdown;

/// They take turns in this order.
pub(crate) const SYSTEMS: [System; 2] = [System::ThreeGrpc, System::EtcdGrpc];

/// One cluster bears all of them in this order. Those that write much come last, so that no other
/// load pays for their checkpoints and compactions.
pub(crate) const CELLS: [Cell; 11] = [
    Cell { work: Work::Keys(Load::Idle), clients: 1 },
    Cell { work: Work::Keys(Load::Event), clients: 1 },
    Cell { work: Work::Keys(Load::Progress), clients: 1 },
    Cell { work: Work::Keys(Load::Get), clients: 64 },
    Cell { work: Work::Keys(Load::Range), clients: 64 },
    Cell { work: Work::Keys(Load::Page), clients: 3 },
    Cell { work: Work::Keys(Load::Fanout), clients: 1 },
    Cell { work: Work::Keys(Load::Renew), clients: 64 },
    Cell { work: Work::Keys(Load::Put), clients: 64 },
    Cell { work: Work::Keys(Load::Update), clients: 64 },
    Cell { work: Work::Keys(Load::Large), clients: 3 },
];

/// How `--cells` names all of them.
pub(crate) const ALL: &str = "targets";

/// The size of a usual object of Kubernetes.
const LARGE_VALUE_BYTES: usize = 4096;

/// How long it may take to write the keys of a load, or to create its watches.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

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

/// Prepares what `load` needs, and lets `callers` ask at `doors` for `counted`.
pub(crate) async fn run(
    (load, callers): (Load, u32),
    doors: &[SocketAddr],
    next: &Rc<Counter<u64>>,
    counted: Duration,
    cpu: impl Fn() -> Result<Duration>,
) -> Result<Borne> {
    let nodes: Vec<Client> = doors.iter().copied().map(Client::new).collect();
    let first = nodes.first().context("a cluster has nodes")?;
    let clients = clients(callers, doors);
    let reads = match load {
        Load::Event => {
            let caller = prepared(watched::Events::begin(&nodes)).await?;
            return load::run(vec![caller], next, counted, cpu).await;
        }
        Load::Progress => {
            let caller = prepared(watched::Progress::begin(&nodes)).await?;
            return load::run(vec![caller], next, counted, cpu).await;
        }
        Load::Fanout => {
            let caller = prepared(watched::Fanout::begin(first.clone(), doors)).await?;
            return load::run(vec![caller], next, counted, cpu).await;
        }
        Load::Renew => {
            let mut leases = Vec::new();
            for client in clients {
                leases.push(prepared(client.grant(60)).await?);
            }
            return load::run(leases, next, counted, cpu).await;
        }
        Load::Idle => return load::run(vec![plain::Idler], next, counted, cpu).await,
        Load::Large => return load::run(plain::large_putters(clients), next, counted, cpu).await,
        Load::Put => return load::run(putters(clients), next, counted, cpu).await,
        Load::Update => return update::run((clients, &nodes), next, counted, cpu).await,
        Load::Get => plain::GETS,
        Load::Range => plain::RANGES,
        Load::Page => plain::PAGES,
    };
    prepared(fill(first, reads.series)).await?;
    load::run(plain::readers(clients, reads), next, counted, cpu).await
}

/// A client for each of `callers`. They share three connections to each of the `doors`.
pub(crate) fn clients(callers: u32, doors: &[SocketAddr]) -> Vec<Client> {
    let shared: Vec<Client> = doors.repeat(3).into_iter().map(Client::new).collect();
    (0..callers).zip(shared.iter().cycle()).map(|(_, client)| client.clone()).collect()
}

/// Writes all keys of `series`, and returns the last revision.
async fn fill(client: &Client, series: Series) -> Result<i64, Setback> {
    let mut revision = 0;
    for batch in series.batches() {
        revision = client.put_all(batch.map(|number| series.put(number))).await?;
    }
    Ok(revision)
}

async fn prepared<T>(step: impl Future<Output = Result<T, Setback>>) -> Result<T> {
    let done = timeout(PREPARE_TIMEOUT, step).await.unwrap_or(Err(Setback::LATE));
    done.context("prepare the load")
}
