//! A store is filled, read, restarted, copied and half deleted. Each step has its time and its
//! peak of memory.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use testkit::procfs;
use tokio::time::{Instant, sleep};

use super::{in_turn, series};
use crate::host::disk::drop_from_cache;
use crate::loads::driver::{self, WARM_UP};
use crate::loads::series::Series;
use crate::loads::tally::Summary;
use crate::loads::targets::{clients, putters};
use crate::loads::writes::{Overwriter, fill, in_time};
use crate::options::Options;
use crate::plan::store::{BATCH_KEYS, FILLERS, STEP_WRITERS, STEPS, Step};
use crate::reports::store::{progress, title};
use crate::results::Failed;
use crate::results::store::{Measured, Taken};
use crate::runs::setup::Setup;
use crate::systems::Cluster;
use crate::units::micros;
use crate::wire::Setback;
use crate::wire::etcd::Client;
use crate::wire::messages::{RangeRequest, revision};

/// What paxosd reserves for its history.
const HISTORY_BYTES: u64 = 64 << 20;

/// The files in a learner's directory: its checkpoint, and the next one while it is written.
const CHECKPOINT: &str = "checkpoint";
const DRAFT: &str = "checkpoint.tmp";

/// Between two looks at them.
const LOOK: Duration = Duration::from_millis(2);

/// What a step itself finds out.
#[derive(Debug, Default)]
struct Outcome {
    took: Duration,
    gap_us: Option<u64>,
    p99_us: Option<u64>,
    failed: Failed,
}

impl Outcome {
    fn after(took: Duration) -> Self {
        Self { took, ..Self::default() }
    }

    fn beside(took: Duration, writers: Summary) -> Self {
        let Summary { gap_us, p99_us, failed, .. } = writers;
        Self { took, gap_us: Some(gap_us), p99_us: Some(p99_us), failed }
    }
}

/// Takes each system through all steps with so many `keys`.
pub(crate) fn measure(options: &Options, keys: u64) -> Result<Measured<Vec<Taken>>> {
    let series = series(options, keys);
    in_turn(options, (series, HISTORY_BYTES), &async |cluster, setup| {
        let mut steps =
            Steps { cluster, setup, series, page_keys: options.page_keys, killed: None };
        steps.all().await
    })
}

struct Steps<'a> {
    cluster: &'a mut Cluster,
    setup: &'a Setup,
    series: Series,
    page_keys: u64,
    /// The machine that was killed last, and when the checkpoint that it had then was written.
    killed: Option<(usize, Option<SystemTime>)>,
}

impl Steps<'_> {
    async fn all(&mut self) -> Result<Vec<Taken>> {
        let mut all = Vec::new();
        let mut before = self.cluster.store_bytes().await?;
        for step in STEPS {
            let is_ours =
                matches!(step, Step::BeginCheckpoint | Step::EndCheckpoint | Step::Backup);
            if is_ours && !self.cluster.is_paxosd() {
                continue;
            }
            procfs::forget_peaks(&self.cluster.machines())?;
            let Outcome { took, gap_us, p99_us, failed } =
                self.take(step).await.with_context(|| title(step))?;
            self.cluster.check()?;
            let peak_bytes = procfs::largest_peak(&self.cluster.machines())?;
            // Nothing follows the deletion, and etcd may be busy with it for long.
            let after = if step == Step::Delete { 0 } else { self.cluster.store_bytes().await? };
            let store_bytes = std::mem::replace(&mut before, after).max(after);
            let taken = Taken {
                step,
                took_us: micros(took),
                peak_bytes,
                store_bytes,
                gap_us,
                p99_us,
                failed,
            };
            println!("{}", progress(&taken));
            all.push(taken);
        }
        Ok(all)
    }

    async fn take(&mut self, step: Step) -> Result<Outcome> {
        let started = Instant::now();
        let failed = match step {
            Step::Fill => fill(self.cluster.doors(), self.series).await?,
            Step::Read => self.read().await.map(|()| Failed::new())?,
            Step::BeginCheckpoint => {
                let draft = self.cluster.keys_dir(self.victim().await?)?.join(DRAFT);
                self.overwrite_until(|| draft.exists()).await?
            }
            Step::EndCheckpoint => {
                let (machine, old) = self.killed.context("a restart comes first")?;
                let dir = self.cluster.keys_dir(machine)?;
                self.overwrite_until(|| checkpoint_time(&dir) != old).await?
            }
            Step::Backup => {
                let file = self.setup.dir.join("store.backup");
                self.cluster.back_up(&self.setup.programs, &file).await?;
                let took = started.elapsed();
                fs::remove_file(&file).with_context(|| format!("remove {}", file.display()))?;
                return Ok(Outcome::after(took));
            }
            Step::RestartBeforeCheckpoint | Step::RestartAfterCheckpoint | Step::RestartWarm => {
                let machine = self.kill().await?;
                if step != Step::RestartWarm {
                    drop_from_cache(&self.cluster.keys_dir(machine)?)?;
                }
                return self.restart(machine).await.map(Outcome::after);
            }
            Step::CatchUp => return self.catch_up().await,
            Step::Delete => return self.delete_half().await,
        };
        Ok(Outcome { failed, ..Outcome::after(started.elapsed()) })
    }

    /// Reads all keys of one revision, page by page.
    async fn read(&self) -> Result<()> {
        let (client, keys) = (self.client()?, self.series.keys);
        let (mut first, mut pinned) = (0, 0);
        while first < keys {
            let request =
                RangeRequest { revision: pinned, ..self.series.page(first, self.page_keys) };
            let page = in_time(client.range(&request)).await?;
            let end = keys.min(first + self.page_keys);
            self.series.check(&page, first..end, keys - first)?;
            if first == 0 {
                pinned = revision(page.header.as_ref());
            }
            first = end;
        }
        Ok(())
    }

    async fn overwrite_until(&self, is_done: impl Fn() -> bool) -> Result<Failed> {
        let series = self.series;
        let writer = |client| Overwriter { client, series, batch_keys: BATCH_KEYS, pace: None };
        let writers = clients(FILLERS, self.cluster.doors()).into_iter().map(writer).collect();
        let next = Rc::new(Cell::new(0));
        let bytes_max = 4 * series.bytes_of(series.keys) + (1 << 30);
        let done = async {
            while !is_done() {
                let bytes = series.bytes_of(next.get() * BATCH_KEYS);
                ensure!(bytes < bytes_max, "no checkpoint after {} MiB of writes", bytes >> 20);
                sleep(LOOK).await;
            }
            Ok(())
        };
        Ok(driver::during(writers, &next, done).await?.1.failed)
    }

    /// The machine that is killed: the same one each time, and at first a follower.
    async fn victim(&self) -> Result<usize> {
        match self.killed {
            Some((machine, _)) => Ok(machine),
            None => self.cluster.follower().await,
        }
    }

    async fn kill(&mut self) -> Result<usize> {
        let machine = self.victim().await?;
        self.cluster.kill(machine).await?;
        self.killed = Some((machine, checkpoint_time(&self.cluster.keys_dir(machine)?)));
        Ok(machine)
    }

    async fn restart(&mut self, machine: usize) -> Result<Duration> {
        let key = self.series.key(self.series.keys - 1);
        self.cluster.restart(&self.setup.programs, machine, key).await
    }

    /// A follower starts without its keys, while callers write at the other two machines.
    async fn catch_up(&mut self) -> Result<Outcome> {
        // The last victim may lead by now.
        self.killed = None;
        let machine = self.kill().await?;
        self.cluster.wipe(machine).await?;
        let mut doors = self.cluster.doors().to_vec();
        doors.remove(machine);
        let restart = async {
            sleep(WARM_UP).await;
            self.restart(machine).await
        };
        let (took, seen) =
            driver::during(putters(clients(STEP_WRITERS, &doors)), &Rc::default(), restart).await?;
        Ok(Outcome::beside(took, seen))
    }

    /// One request deletes half of the keys, while callers write other keys.
    async fn delete_half(&self) -> Result<Outcome> {
        let (client, half) = (self.client()?, self.series.keys / 2);
        let delete = async {
            sleep(WARM_UP).await;
            let started = Instant::now();
            let deleted = in_time(client.delete(self.series.key(0), self.series.key(half))).await;
            let took = started.elapsed();
            // The other machines may still be at it.
            sleep(took.max(WARM_UP)).await;
            Ok((took, deleted))
        };
        let writers = putters(clients(STEP_WRITERS, self.cluster.doors()));
        let ((took, deleted), mut seen) = driver::during(writers, &Rc::default(), delete).await?;
        let deleted = deleted.and_then(|keys| Setback::unless(keys == half, "a wrong count"));
        if let Err(setback) = deleted {
            seen.failed.insert(format!("the deletion: {setback}"), 1);
        }
        Ok(Outcome::beside(took, seen))
    }

    fn client(&self) -> Result<Client> {
        self.cluster.doors().first().copied().map(Client::new).context("a cluster has nodes")
    }
}

/// When the checkpoint in `dir` was written, if there is one.
fn checkpoint_time(dir: &Path) -> Option<SystemTime> {
    fs::metadata(dir.join(CHECKPOINT)).and_then(|file| file.modified()).ok()
}
