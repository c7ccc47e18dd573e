//! The metrics of the recent figures from which a slow disk, a process that stalls and a lossy link
//! are diagnosed.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use paxosd_core::types::NodeId;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::Shared;

type FloatGauge = Gauge<f64, AtomicU64>;

/// Gauges that are set just before each scrape.
#[derive(Debug, Clone, Default)]
pub struct SlownessGauges {
    recent_sync_seconds: FloatGauge,
    timer_delay_seconds: FloatGauge,
    recent_pauses: Gauge,
    cpu_throttled_ratio: FloatGauge,
    /// The share of lost packets, by the machine or node that they were sent to.
    packet_loss: Family<[(&'static str, String); 1], FloatGauge>,
}

impl SlownessGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "disk_sync_recent_seconds",
            "Median time of the recent syncs, including those of the disk probe",
            self.recent_sync_seconds.clone(),
        );
        registry.register(
            "timer_delay_seconds",
            "How late the timers of this process have recently fired, on average",
            self.timer_delay_seconds.clone(),
        );
        registry.register(
            "recent_pauses",
            "How often a timer of this process has fired at least a second late in the last minute",
            self.recent_pauses.clone(),
        );
        registry.register(
            "cpu_throttled_ratio",
            "Share of the recent periods in which its CPU limit has stopped this process",
            self.cpu_throttled_ratio.clone(),
        );
        registry.register(
            "packet_loss_ratio",
            "Share of the recent packets to another process that were lost",
            self.packet_loss.clone(),
        );
    }

    /// Sets the gauges to the current figures of the node.
    pub fn update(&self, shared: &Shared) {
        let slowness = &shared.neighbours.slowness;
        self.recent_sync_seconds.set(shared.metrics.recent_sync_time().as_secs_f64());
        let stalls = slowness.stalls();
        self.timer_delay_seconds.set(Duration::from_micros(stalls.timer_delay_us).as_secs_f64());
        self.recent_pauses.set(stalls.pauses.try_into().unwrap_or(i64::MAX));
        self.cpu_throttled_ratio.set(slowness.throttling().unwrap_or_default().ratio());
        let config = shared.config();
        self.packet_loss.clear();
        for loss in slowness.link_losses() {
            let Ok(node) = NodeId::new(loss.to.into()) else { continue };
            let name = shared.name_of(node);
            let to = config.machine_of(&name).map_or(name, |machine| machine.name.clone());
            self.packet_loss.get_or_create(&[("to", to)]).set(loss.ratio());
        }
    }
}
