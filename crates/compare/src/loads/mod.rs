//! The loads: callers that ask a running cluster, and check its answers.
//!
//! - `driver`: runs callers for some time. `tally`: counts what they see.
//! - `pauses`: notices when the machine stands still.
//! - `targets`, `watch`, `writes`, `paced`, `kubernetes`: the callers. `series`: their keys.

pub(crate) mod driver;
pub(crate) mod kubernetes;
pub(crate) mod paced;
pub(crate) mod pauses;
pub(crate) mod series;
pub(crate) mod tally;
pub(crate) mod targets;
mod watch;
pub(crate) mod writes;

use std::time::Duration;

use anyhow::{Context, Result};
use testkit::procfs;

use self::driver::LoadResult;
use crate::plan::cell::{Cell, Work};
use crate::systems::Cluster;

/// Puts the load of `cell` on `cluster` for `counted`.
pub(crate) async fn apply(cluster: &Cluster, cell: Cell, counted: Duration) -> Result<LoadResult> {
    let pids = cluster.pids();
    run(cluster, cell, counted, || procfs::cpu(&pids)).await
}

/// Like [`apply`], but does not read the processor time, so nodes may end meanwhile.
pub(crate) async fn apply_without_cpu(
    cluster: &Cluster,
    cell: Cell,
    counted: Duration,
) -> Result<LoadResult> {
    run(cluster, cell, counted, || Ok(Duration::ZERO)).await
}

async fn run(
    cluster: &Cluster,
    cell: Cell,
    counted: Duration,
    cpu: impl Fn() -> Result<Duration>,
) -> Result<LoadResult> {
    let (doors, next) = (&cluster.doors_for(cell.work).await?, &cluster.next);
    let result = if let Work::Keys(load) = cell.work {
        targets::run((load, cell.clients), doors, next, counted, cpu).await
    } else if cell.work == Work::Watch {
        let writer = cluster.callers(Cell { clients: 1, ..cell }, doors).pop();
        let writer = writer.context("one client is one caller")?;
        watch::run((cell.clients, doors), writer, next, counted, cpu).await
    } else {
        driver::run(cluster.callers(cell, doors), next, counted, cpu).await
    };
    result.with_context(|| {
        format!("measure {}; its logs:\n{}", cluster.system.title(), cluster.logs())
    })
}
