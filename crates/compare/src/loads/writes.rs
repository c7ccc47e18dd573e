//! The writers that fill a store and overwrite it.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::driver::Asks;
use super::series::Series;
use super::targets::clients;
use crate::plan::store::FILLERS;
use crate::results::Failed;
use crate::units::as_f64;
use crate::wire::Setback;
use crate::wire::etcd::Client;

/// How long one large request may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// How often a batch is tried, and the pause between two tries.
const TRIES_MAX: u32 = 20;
const RETRY: Duration = Duration::from_millis(100);

/// Writes all keys of `series`. Returns the failures of requests that were then repeated.
pub(crate) async fn fill(doors: &[SocketAddr], series: Series) -> Result<Failed> {
    let batches = Rc::new(RefCell::new(series.batches()));
    let failed = Rc::new(RefCell::new(Failed::new()));
    let mut fillers = JoinSet::new();
    for client in clients(FILLERS, doors) {
        let (batches, failed) = (Rc::clone(&batches), Rc::clone(&failed));
        fillers.spawn_local(async move {
            let next = || batches.borrow_mut().next();
            while let Some(batch) = next() {
                let puts = || batch.clone().map(|number| series.put(number));
                let mut tries = 1;
                while let Err(setback) = in_time(client.put_all(puts())).await {
                    ensure!(tries < TRIES_MAX, "the store cannot be filled: {setback}");
                    tries += 1;
                    *failed.borrow_mut().entry(setback.why()).or_default() += 1;
                    sleep(RETRY).await;
                }
            }
            Ok(())
        });
    }
    while let Some(filled) = fillers.join_next().await {
        filled??;
    }
    Ok(failed.take())
}

/// The answer to a large request.
pub(crate) async fn in_time<T>(
    request: impl Future<Output = Result<T, Setback>>,
) -> Result<T, Setback> {
    timeout(TIMEOUT, request).await.unwrap_or(Err(Setback::LATE))
}

/// Overwrites the keys of a series in their order.
#[derive(Debug, Clone)]
pub(crate) struct Overwriter {
    pub(crate) client: Client,
    pub(crate) series: Series,
    /// Keys in one transaction.
    pub(crate) batch_keys: u64,
    /// When request 0 is due, and the time between two requests of all callers. Without it, they
    /// write as fast as they can.
    pub(crate) pace: Option<(Instant, Duration)>,
}

impl Asks for Overwriter {
    async fn prepare(&mut self, number: u64) -> Result<(), Setback> {
        if let Some((start, every)) = self.pace {
            sleep_until(start + every.mul_f64(as_f64(number))).await;
        }
        Ok(())
    }

    async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let numbers = number * self.batch_keys..(number + 1) * self.batch_keys;
        self.client.put_all(numbers.map(|number| self.series.put(number))).await.map(drop)
    }

    fn hang_up(&mut self) {
        self.client.hang_up();
    }
}
