//! Brings a new cluster into a situation, and measures it.
//!
//! No situation moves the leader by hand, because that suspends the automatic handover of paxosd.
//! The machines get their parts after the first election instead.

use std::any::Any;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow};
use bytes::Bytes;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use testkit::distant::{Link, SlowDisk, Throttle};
use testkit::procfs;
use tokio::time::{Instant, sleep};

use crate::loads::paced::Callers;
use crate::plan::slow::{
    CONTINENTS_MS, FAR_MS, HANGING_SYNC_MS, LARGE_VALUE_BYTES, LOSS_PERCENT, NARROW_LINK_MEGABITS,
    NARROW_LINK_MS, REGIONS_MS, SLOW_SYNC_MS, Situation, ZONES_MS,
};
use crate::plan::system::System;
use crate::results::slow::{Calls, Figures};
use crate::systems::programs::Programs;
use crate::systems::routed::{Cluster, MACHINES, client_address};
use crate::units::{as_f64, micros};
use crate::wire::etcd::Client;

/// The large values for each second of `--seconds`.
const LARGE_VALUES_PER_SECOND: u64 = 4;

/// An idle cluster is watched for this multiple of `--seconds`, because the kernel counts CPU time
/// in steps of 10 ms.
const IDLE_SPANS: u32 = 12;

/// The measurement of one cluster.
pub(super) struct Trial<'a> {
    pub(super) system: System,
    pub(super) programs: &'a Programs,
    pub(super) dir: PathBuf,
    /// How long the cluster runs after a change, before it is measured.
    pub(super) adaptation: Duration,
    /// How long each kind of call is measured.
    pub(super) span: Duration,
}

/// Three machines that serve, by their parts.
struct Three {
    cluster: Cluster,
    leader: u8,
    /// The follower with the lower number.
    first: u8,
    second: u8,
}

impl Trial<'_> {
    pub(super) async fn measure(&self, situation: Situation) -> Result<Figures> {
        let regions = Link::with_round_trip_ms(REGIONS_MS);
        match situation {
            Situation::Restart => {
                let mut three = self.three_with_a_far_follower().await?;
                three.cluster.restart(three.leader).await?;
                let (far, near) = (three.first, [three.leader, three.second]);
                self.beside(three, far, &near, None).await
            }
            Situation::LeaderCpu => {
                let three = self.three(regions).await?;
                let throttle = Throttle::start(three.cluster.pid(three.leader)?)?;
                self.beside_the_leader(three, Box::new(throttle)).await
            }
            Situation::LeaderDisk => {
                let three = self.three(regions).await?;
                let delay = Duration::from_millis(SLOW_SYNC_MS);
                let disk = SlowDisk::start(three.cluster.pid(three.leader)?, delay)?;
                self.beside_the_leader(three, Box::new(disk)).await
            }
            Situation::FollowerDisk => {
                let three = self.three_with_a_far_follower().await?;
                let (leader, near) = (three.leader, three.second);
                let delay = Duration::from_millis(HANGING_SYNC_MS);
                let disk = SlowDisk::start(three.cluster.pid(near)?, delay)?;
                self.beside(three, near, &[leader], Some(Box::new(disk))).await
            }
            Situation::FollowerLoss => {
                let three = self.three(regions).await?;
                let (lossy, healthy) = (three.first, [three.leader, three.second]);
                let link = Link { loss_percent: LOSS_PERCENT, ..regions };
                three.cluster.network.connect(&[lossy], &healthy, link);
                self.beside(three, lossy, &healthy, None).await
            }
            Situation::FarLearner => self.far_learner().await,
            Situation::FarQuorum => self.far_quorum().await,
            Situation::LargeValues => self.large_values().await,
            Situation::Idle => self.idle().await,
        }
    }

    /// Starts three machines with `link` between each two, and lets them measure it.
    async fn three(&self, link: Link) -> Result<Three> {
        let mut cluster = Cluster::three(self.system, self.programs, &self.dir)?;
        cluster.network.connect(&MACHINES, &MACHINES, link);
        cluster.start(&MACHINES).await?;
        Callers::new(&MACHINES).keep_busy(self.adaptation / 6).await;
        let leader = cluster.leader().await?;
        let first = if leader == 1 { 2 } else { 1 };
        let second = if leader == 3 { 2 } else { 3 };
        Ok(Three { cluster, leader, first, second })
    }

    /// The first follower is far, and the other two machines stand together.
    async fn three_with_a_far_follower(&self) -> Result<Three> {
        let three = self.three(Link::default()).await?;
        let near = [three.leader, three.second];
        three.cluster.network.connect(&[three.first], &near, Link::with_round_trip_ms(FAR_MS));
        Callers::new(&near).keep_busy(self.adaptation / 3).await;
        Ok(three)
    }

    async fn beside_the_leader(&self, three: Three, fault: Box<dyn Any>) -> Result<Figures> {
        let (leader, followers) = (three.leader, [three.first, three.second]);
        self.beside(three, leader, &followers, Some(fault)).await
    }

    /// Measures the calls at the `healthy` machines, first beside the `slow` one and then without
    /// it. `fault` keeps that machine slow until it is dropped.
    async fn beside(
        &self,
        mut three: Three,
        slow: u8,
        healthy: &[u8],
        fault: Option<Box<dyn Any>>,
    ) -> Result<Figures> {
        let running = self.adapted_calls(&mut three.cluster, healthy).await?;
        let has_leader_moved = Some(three.cluster.leader().await? != three.leader);
        drop(fault);
        three.cluster.kill(slow).await?;
        let stopped = Some(self.adapted_calls(&mut three.cluster, healthy).await?);
        Ok(Figures::Calls { running, stopped, has_leader_moved })
    }

    async fn adapted_calls(&self, cluster: &mut Cluster, machines: &[u8]) -> Result<Calls> {
        let callers = Callers::new(machines);
        callers.keep_busy(self.adaptation).await;
        let calls = callers.measure(self.span).await?;
        cluster.check().map(|()| calls)
    }

    /// The calls are those of client1, whose id would make it ask the far learner.
    async fn far_learner(&self) -> Result<Figures> {
        let [learner1, learner2, client1, client2] = [7, 8, 9, 10];
        let mut cluster = Cluster::ten(self.programs, &self.dir)?;
        let (with_quorum, far) = ([1, 2, 4, 5, learner1, client1], [3, 6, learner2, client2]);
        cluster.network.connect(&with_quorum, &far, Link::with_round_trip_ms(FAR_MS));
        cluster.start(&[client1, client2]).await?;
        let running = self.adapted_calls(&mut cluster, &[client1]).await?;
        cluster.kill(learner2).await?;
        let stopped = Some(self.adapted_calls(&mut cluster, &[client1]).await?);
        Ok(Figures::Calls { running, stopped, has_leader_moved: None })
    }

    async fn far_quorum(&self) -> Result<Figures> {
        let Three { mut cluster, leader, .. } =
            self.three(Link::with_round_trip_ms(CONTINENTS_MS)).await?;
        let running = self.adapted_calls(&mut cluster, &[leader]).await?;
        let has_leader_moved = Some(cluster.leader().await? != leader);
        Ok(Figures::Calls { running, stopped: None, has_leader_moved })
    }

    /// One caller at the leader puts random values, one after the other.
    async fn large_values(&self) -> Result<Figures> {
        let megabits_per_second = Some(NARROW_LINK_MEGABITS);
        let link = Link { megabits_per_second, ..Link::with_round_trip_ms(NARROW_LINK_MS) };
        let Three { mut cluster, leader, .. } = self.three(link).await?;
        sleep(self.adaptation / 3).await;
        let idle_rate = bytes_per_second(&cluster, self.span).await;

        let client = Client::new(client_address(leader));
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let count = LARGE_VALUES_PER_SECOND * self.span.as_secs();
        let (began, bytes_before) = (Instant::now(), cluster.network.bytes_between_machines());
        for _ in 0..count {
            let mut value = vec![0; LARGE_VALUE_BYTES];
            rng.fill_bytes(&mut value);
            let put = client.put(Bytes::from_static(b"large"), value.into()).await;
            put.map_err(|setback| anyhow!("a put has failed: {}", setback.why()))?;
        }
        // Copies can still be on their way.
        sleep(self.span).await;
        cluster.check()?;
        let bytes = as_f64(cluster.network.bytes_between_machines() - bytes_before);
        let idle_bytes = idle_rate * began.elapsed().as_secs_f64();
        Ok(Figures::LargeValues { bytes_per_value: (bytes - idle_bytes) / as_f64(count) })
    }

    async fn idle(&self) -> Result<Figures> {
        let Three { mut cluster, .. } = self.three(Link::with_round_trip_ms(ZONES_MS)).await?;
        let pids: Vec<u32> = MACHINES.iter().map(|it| cluster.pid(*it)).collect::<Result<_>>()?;
        sleep(self.adaptation).await;
        let (began, cpu_before) = (Instant::now(), procfs::cpu(&pids)?);
        let bytes_per_second = bytes_per_second(&cluster, IDLE_SPANS * self.span).await;
        let cpu_us = as_f64(micros(procfs::cpu(&pids)?.saturating_sub(cpu_before)));
        let cpu_us_per_second = cpu_us / began.elapsed().as_secs_f64();
        cluster.check().map(|()| Figures::Idle { bytes_per_second, cpu_us_per_second })
    }
}

/// Watches the traffic between the machines for `span`.
async fn bytes_per_second(cluster: &Cluster, span: Duration) -> f64 {
    let (began, before) = (Instant::now(), cluster.network.bytes_between_machines());
    sleep(span).await;
    as_f64(cluster.network.bytes_between_machines() - before) / began.elapsed().as_secs_f64()
}
