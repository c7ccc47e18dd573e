//! What callers wait for when the machines are in different zones or regions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use bytes::Bytes;
use futures_util::future::try_join_all;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::failover::send;
use super::setup::{Setup, carry_out};
use crate::options::Options;
use crate::plan::tables::PAIR;
use crate::results::Spread;
use crate::results::distance::{Call, Distances, Sample};
use crate::systems::distant::{self, Member};
use crate::units::{as_f64, micros};
use crate::wire::etcd::Client;
use crate::wire::messages::RangeRequest;

/// How long a new cluster runs before the first call.
const WARM_UP: Duration = Duration::from_secs(4);

/// How long a cluster may take to replace a leader that hangs.
const PAUSE_MAX: Duration = Duration::from_secs(60);

const KEY: Bytes = Bytes::from_static(b"key");

/// Measures each round trip that `options` name.
pub(crate) fn measure(options: &Options) -> Result<Distances> {
    let (setup, sync_ms) = (Setup::new(options, &PAIR)?, options.sync_ms);
    let mut all = Distances { conditions: setup.conditions.clone(), sync_ms, samples: Vec::new() };
    let turns = (0..options.rounds).flat_map(|_| &options.distance);
    carry_out(async {
        for (&round_trip, &system) in
            turns.flat_map(|it| setup.systems.iter().map(move |its| (it, its)))
        {
            println!("{} with a round trip of {round_trip:?}", system.title());
            let dir = setup.dir.join(format!("{}-{}", system.id(), all.samples.len()));
            let delays = (round_trip, Duration::from_millis(sync_ms));
            let members = distant::start((system, &setup.programs), &dir, delays)?;
            let medians_us = load(members, delays, options).await?;
            all.samples.push(Sample { round_trip_us: micros(round_trip), system, medians_us });
            setup.save(&all)?;
            std::fs::remove_dir_all(dir.join("data"))?;
        }
        Ok(())
    })?;
    Ok(all)
}

async fn load(
    mut members: Vec<Member>,
    (round_trip, sync): (Duration, Duration),
    options: &Options,
) -> Result<BTreeMap<Call, [Option<f64>; 2]>> {
    sleep(WARM_UP + 20 * round_trip).await;
    distant::put_leader_first(&mut members).await?;
    let clients = members.iter().map(|it| Client::new(it.address)).collect();
    let value = vec![b'x'; options.put_bytes].into();
    let callers = &Callers { clients, value, times: RefCell::default() };
    for turn in 0..3 * options.lone_puts {
        callers.call(Call::LonePut, turn, Instant::now()).await?;
        sleep(round_trip).await;
    }

    let (mut rng, span) = (ChaCha8Rng::seed_from_u64(1), Duration::from_secs(options.seconds));
    let calls = (0..100 * options.seconds)
        .flat_map(|_| [Call::SteadyPut, Call::SteadyPut, Call::SteadyGet]);
    let planned = calls.map(|it| (it, rng.random_range(0..3), span.mul_f64(rng.random())));
    try_join_all(planned.map(|(call, turn, wait)| async move {
        sleep(wait).await;
        callers.call(call, turn, Instant::now()).await
    }))
    .await?;

    let end = Instant::now() + span;
    try_join_all((0..24).map(|turn| async move {
        while Instant::now() < end {
            callers.call(Call::CrowdedPut, turn, Instant::now()).await?;
        }
        anyhow::Ok(())
    }))
    .await?;

    send(Signal::STOP, members.first().context("a cluster has members")?.server.pid())?;
    let (hung_at, attempt) =
        (Instant::now(), Duration::from_millis(50) + 5 * round_trip + 4 * sync);
    let again = async {
        while !matches!(timeout(attempt, callers.call(Call::Pause, 1, hung_at)).await, Ok(Ok(()))) {
        }
    };
    timeout(PAUSE_MAX, again).await.context("wait for a new leader")?;
    let median = |times| Spread::of(times).map(|it| it.median);
    Ok(callers.times.take().into_iter().map(|(call, times)| (call, times.map(median))).collect())
}

struct Callers {
    /// That of the leader comes first.
    clients: Vec<Client>,
    value: Bytes,
    /// In microseconds, at the followers and at the leader.
    times: RefCell<BTreeMap<Call, [Vec<f64>; 2]>>,
}

impl Callers {
    /// Calls the member whose `turn` it is, and notes the time `since` then.
    async fn call(&self, call: Call, turn: usize, since: Instant) -> Result<()> {
        let place = turn % self.clients.len();
        let client = self.clients.get(place).context("a cluster has members")?;
        let answered = if call == Call::SteadyGet {
            client.range(&RangeRequest { key: KEY, ..Default::default() }).await.map(drop)
        } else {
            client.put(KEY, self.value.clone()).await.map(drop)
        };
        answered.map_err(|it| anyhow!("a call has failed: {}", it.why()))?;
        let mut times = self.times.borrow_mut();
        let [followers, leader] = times.entry(call).or_default();
        let its = if place == 0 { leader } else { followers };
        its.push(as_f64(micros(since.elapsed())));
        Ok(())
    }
}
