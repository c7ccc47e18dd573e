//! Calls that begin at a fixed rate, however long the earlier ones take.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures_util::future::join_all;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, timeout};

use crate::plan::slow::CALLS_PER_SECOND;
use crate::results::Spread;
use crate::results::slow::{Calls, Times};
use crate::systems::routed::client_address;
use crate::units::{as_f64, micros};
use crate::wire::etcd::Client;
use crate::wire::messages::RangeRequest;

/// A call that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(10);

const KEY: Bytes = Bytes::from_static(b"key");
const VALUE: Bytes = Bytes::from_static(&[b'x'; 128]);

/// One connection to each of some machines.
pub(crate) struct Callers(Vec<Client>);

#[derive(Debug, Clone, Copy)]
enum Call {
    Put,
    Get,
}

impl Callers {
    pub(crate) fn new(machines: &[u8]) -> Self {
        Self(machines.iter().map(|machine| Client::new(client_address(*machine))).collect())
    }

    /// Makes puts and gets for `span`, so that the cluster can adapt. These calls may fail.
    pub(crate) async fn keep_busy(&self, span: Duration) {
        let calls = async { tokio::join!(self.run(Call::Put, span), self.run(Call::Get, span)) };
        // The last calls are not awaited, because their times do not count.
        drop(tokio::join!(timeout(span, calls), sleep(span)));
    }

    /// Measures puts for `span`, and then gets.
    pub(crate) async fn measure(&self, span: Duration) -> Result<Calls> {
        let put = summary(self.run(Call::Put, span).await)?;
        let get = summary(self.run(Call::Get, span).await)?;
        Ok(Calls { put, get })
    }

    /// Returns the times of the calls at each machine, with `None` for a failed call.
    async fn run(&self, call: Call, span: Duration) -> Vec<Vec<Option<Duration>>> {
        // Random times cannot fall into step with the heartbeats, or with a throttled process.
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let count = span.as_secs() * u64::from(CALLS_PER_SECOND);
        let at_machine =
            |client| join_all((0..count).map(|_| timed(client, call, span.mul_f64(rng.random()))));
        join_all(self.0.iter().map(at_machine)).await
    }
}

/// Makes one call after `wait`, and returns its time unless it fails.
async fn timed(client: &Client, call: Call, wait: Duration) -> Option<Duration> {
    sleep(wait).await;
    let began = Instant::now();
    let response = async {
        match call {
            Call::Put => client.put(KEY, VALUE).await.map(drop),
            Call::Get => {
                client.range(&RangeRequest { key: KEY, ..Default::default() }).await.map(drop)
            }
        }
    };
    timeout(TIMEOUT, response).await.ok()?.ok()?;
    Some(began.elapsed())
}

fn summary(by_machine: Vec<Vec<Option<Duration>>>) -> Result<Times> {
    let mut worst = Times::default();
    for calls in by_machine {
        let all_us = calls.iter().map(|took| as_f64(micros(took.unwrap_or(TIMEOUT))));
        let spread = Spread::of(all_us.collect()).context("no call was made")?;
        worst.median_us = worst.median_us.max(spread.median);
        worst.max_us = worst.max_us.max(spread.max);
        worst.failed += u64::try_from(calls.iter().filter(|took| took.is_none()).count())?;
    }
    Ok(worst)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slower_machine_counts_and_a_failed_call_is_not_a_fast_one() {
        let ms = |ms| Some(Duration::from_millis(ms));
        let times = summary(vec![vec![ms(1), ms(7), None], vec![ms(2), ms(3), ms(4)]]).unwrap();
        assert_eq!((times.median_us, times.max_us, times.failed), (7e3, 10e6, 1));
    }
}
