//! A store is overwritten at a fixed rate and compacted at fixed times: what that writes to the
//! disk, and whether memory and disk stay flat.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use testkit::procfs;
use tokio::time::{Instant, sleep_until};

use super::{in_turn, series};
use crate::loads::driver;
use crate::loads::series::Series;
use crate::loads::targets::clients;
use crate::loads::writes::{Overwriter, fill, in_time};
use crate::options::Options;
use crate::plan::store::{STEADY_BATCH_KEYS, STEADY_WRITERS};
use crate::results::store::{Measured, Period, Steady};
use crate::systems::Cluster;
use crate::units::{as_f64, mebibytes};
use crate::wire::etcd::Client;
use crate::wire::messages::revision;

/// Fills each system with so many `keys`, and overwrites them as `options` say.
pub(crate) fn measure(options: &Options, keys: u64) -> Result<Measured<Steady>> {
    let series = series(options, keys);
    let history_bytes = bytes_per_second(options) * options.period_seconds;
    in_turn(options, (series, history_bytes), &async |cluster, _| {
        overwrite(cluster, series, options).await
    })
}

fn bytes_per_second(options: &Options) -> u64 {
    options.megabytes_per_second * 1_000_000
}

async fn overwrite(cluster: &Cluster, series: Series, options: &Options) -> Result<Steady> {
    let mut failed = fill(cluster.doors(), series).await?;
    let machines = cluster.machines();
    let written =
        || machines.iter().copied().map(procfs::written_bytes).collect::<Result<Vec<_>>>();
    let before = written()?;
    let every = as_f64(series.bytes_of(STEADY_BATCH_KEYS)) / as_f64(bytes_per_second(options));
    let start = Instant::now();
    let pace = Some((start, Duration::from_secs_f64(every)));
    let writer = |client| Overwriter { client, series, batch_keys: STEADY_BATCH_KEYS, pace };
    let writers = clients(STEADY_WRITERS, cluster.doors()).into_iter().map(writer).collect();
    let periods = watch_and_compact(cluster, series, start, options);
    let (periods, seen) = driver::during(writers, &Rc::default(), periods).await?;
    let written = written()?.into_iter().zip(before).map(|(after, before)| after - before);
    for (why, count) in seen.failed {
        *failed.entry(why).or_default() += count;
    }
    Ok(Steady {
        value_bytes: series.bytes_of(seen.granted * STEADY_BATCH_KEYS),
        seconds: options.periods * options.period_seconds,
        written_bytes: written.max().unwrap_or(0),
        gap_us: seen.gap_us,
        p99_us: seen.p99_us,
        periods,
        failed,
    })
}

/// Looks at the disks each second, and drops all history between two periods.
async fn watch_and_compact(
    cluster: &Cluster,
    series: Series,
    start: Instant,
    options: &Options,
) -> Result<Vec<Period>> {
    let client = Client::new(*cluster.doors().first().context("a cluster has nodes")?);
    let (mut periods, mut due) = (Vec::new(), start);
    for number in 1..=options.periods {
        procfs::forget_peaks(&cluster.machines())?;
        if number > 1 {
            let newest = in_time(client.range(&series.page(series.keys - 1, 1))).await;
            let newest = revision(newest.context("ask for the revision")?.header.as_ref());
            in_time(client.compact(newest)).await.context("compact")?;
        }
        let mut disk_bytes = 0;
        for _ in 0..options.period_seconds {
            due += Duration::from_secs(1);
            sleep_until(due).await;
            disk_bytes = cluster.largest_disk()?.max(disk_bytes);
        }
        let peak_bytes = procfs::largest_peak(&cluster.machines())?;
        let [memory, disk] = [peak_bytes, disk_bytes].map(|bytes| mebibytes(as_f64(bytes)));
        println!("  period {number:>3}  memory {memory:>9}  disk {disk:>9}");
        periods.push(Period { peak_bytes, disk_bytes });
    }
    Ok(periods)
}
