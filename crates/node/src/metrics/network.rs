//! Metrics about the network between the nodes. Their values are collected at each scrape.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use paxosd_http::link::damaged_records;
use paxosd_http::resolver::RESOLVER;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::sync::watch;

/// Collects the network metrics at each scrape.
#[derive(Debug)]
pub(super) struct NetworkMetrics(pub(super) RoundTrips);

/// The round-trip times from a proposer to the acceptors, by acceptor name. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct RoundTrips(watch::Sender<BTreeMap<String, Duration>>);

impl RoundTrips {
    /// Replaces all round-trip times with `all`, which pairs each with an acceptor's name.
    pub(crate) fn set(&self, all: impl Iterator<Item = (String, Duration)>) {
        self.0.send_replace(all.collect());
    }

    /// Returns the round-trip times in microseconds, by acceptor name.
    #[must_use]
    pub fn micros(&self) -> BTreeMap<String, u64> {
        let micros = |time: &Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.0.borrow().iter().map(|(name, time)| (name.clone(), micros(time))).collect()
    }
}

impl Collector for NetworkMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut put = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let damaged = ConstCounter::new(damaged_records().map_or(0, |(count, _)| count));
        put("link_checksum_errors", "Damaged records that this process has received.", &damaged)?;
        let slow = ConstGauge::new(i64::try_from(RESOLVER.slow_names().len()).unwrap_or(i64::MAX));
        put("slow_names", "Host names whose lookups take seconds.", &slow)?;
        let name = "round_trip_seconds";
        let help = "The shortest recent round trip to an acceptor.";
        let mut family = encoder.encode_descriptor(name, help, None, slow.metric_type())?;
        self.0.0.borrow().iter().try_for_each(|(to, time)| {
            ConstGauge::new(time.as_secs_f64())
                .encode(family.encode_family(&[("to", to.as_str())])?)
        })
    }
}
