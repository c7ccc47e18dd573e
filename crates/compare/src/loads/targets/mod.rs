//! The usual loads of programs that were made for etcd, over gRPC.
//!
//! - `plain`: reads and puts. `watched`: an event, and a progress request. `update`: compare and
//!   put with watchers.

mod plain;
mod update;
mod watched;

use std::cell::Cell as Counter;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::timeout;

use super::driver::{self, LoadResult};
use super::series::Series;
use crate::plan::cell::Load;
use crate::wire::Setback;
use crate::wire::etcd::Client;

pub(crate) use plain::putters;

/// The size of a usual object of Kubernetes.
const LARGE_VALUE_BYTES: usize = 4096;

/// How long it may take to write the keys of a load, or to create its watches.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

/// Prepares what `load` needs, and lets `callers` ask at `doors` for `counted`.
pub(crate) async fn run(
    (load, callers): (Load, u32),
    doors: &[SocketAddr],
    next: &Rc<Counter<u64>>,
    counted: Duration,
    cpu: impl Fn() -> Result<Duration>,
) -> Result<LoadResult> {
    let nodes: Vec<Client> = doors.iter().copied().map(Client::new).collect();
    let first = nodes.first().context("a cluster has nodes")?;
    let clients = clients(callers, doors);
    let reads = match load {
        Load::Event => {
            let caller = prepared(watched::Events::begin(&nodes)).await?;
            return driver::run(vec![caller], next, counted, cpu).await;
        }
        Load::Progress => {
            let caller = prepared(watched::Progress::begin(&nodes)).await?;
            return driver::run(vec![caller], next, counted, cpu).await;
        }
        Load::Fanout => {
            let caller = prepared(watched::Fanout::begin(first.clone(), doors)).await?;
            return driver::run(vec![caller], next, counted, cpu).await;
        }
        Load::Renew => {
            let mut leases = Vec::new();
            for client in clients {
                leases.push(prepared(client.grant(60)).await?);
            }
            return driver::run(leases, next, counted, cpu).await;
        }
        Load::Idle => return driver::run(vec![plain::Idler], next, counted, cpu).await,
        Load::Large => return driver::run(plain::large_putters(clients), next, counted, cpu).await,
        Load::Put => return driver::run(putters(clients), next, counted, cpu).await,
        Load::Update => return update::run((clients, &nodes), next, counted, cpu).await,
        Load::Get => plain::GETS,
        Load::Range => plain::RANGES,
        Load::Page => plain::PAGES,
    };
    prepared(fill(first, reads.series)).await?;
    driver::run(plain::readers(clients, reads), next, counted, cpu).await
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
